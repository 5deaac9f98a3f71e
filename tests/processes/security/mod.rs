//! Who may connect and what they may do: TLS, passwords, users and their rights.

pub mod credentials;
pub mod rights;
mod secrets;
pub mod tls;
