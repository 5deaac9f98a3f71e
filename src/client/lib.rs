//! A blocking client of a NodeSync cluster. Begin with [`Client`].
//!
//! ```no_run
//! use nodesync::client::{Client, Result};
//!
//! fn main() -> Result<()> {
//!     let client = Client::connect(["127.0.0.1:5000", "127.0.0.1:5001", "127.0.0.1:5002"])?;
//!     client.set("greeting", "hello")?;
//!     let greeting: Option<String> = client.get("greeting")?;
//!     println!("{greeting:?}");
//!     Ok(())
//! }
//! ```
//!
//! The feature `client` builds it without the server:
//!
//! ```toml
//! nodesync = { path = "../nodesync", default-features = false, features = ["client"] }
//! ```
//!
//! | for | see |
//! |---|---|
//! | one round trip for many commands | [`Client::pipeline`] |
//! | writes that depend on reads | [`Client::transaction`], [`SetOptions::if_equal`] |
//! | messages of channels | [`Client::subscribe`] |
//! | every change of the store, in order | [`Client::changes`] |
//! | fast answers that need no majority | [`Client::with`] |
//! | users, TLS, databases, time-outs | [`Client::builder`] |
//! | commands without a method | [`Command`] |
//! | one connection to one node | [`Connection`] |
//!
//! # When a node fails
//!
//! A call goes to the first node of the list that works. If that node fails, the client tries the
//! others until the time of the call is over. It repeats reads, and writes that are certainly not
//! done. A write whose reply was lost may be done: the call returns [`ClientError::Unknown`].
//! [`Client::idempotent`] repeats such a write instead.
//!
//! # Compatibility
//!
//! A program that compiles with one version compiles with all later ones.
//! `tests/core/client_api.rs` uses every public item since the first release.
//!
//! | item | a later version may add |
//! |---|---|
//! | types with private fields, such as [`Client`] and [`Builder`] | methods |
//! | [`Argument`], [`FromReply`] | implementations, and methods with a default body |
//! | [`Options`], [`Message`], [`Change`] | methods, but no field |
//! | [`Reply`], [`Error`], [`ClientError`], [`Consistency`] | methods, but no variant |
//!
//! New enums, and new structs with public fields, are `#[non_exhaustive]`. A new setting becomes a
//! method of [`Builder`]. [`Options::tls`] keeps its type of `rustls` 0.23: a later `rustls` gets a
//! method beside it.

#![warn(clippy::unwrap_used)]

mod address;
mod calls;
mod changes;
mod cluster;
mod command;
mod connection;
mod consistency;
mod error;
#[cfg(feature = "server")]
mod long_request;
mod pipeline;
mod pool;
mod subscription;
#[cfg(test)]
mod tests;
#[cfg_attr(not(house), doc(hidden))]
pub mod tls;
mod transaction;
mod value;

pub use address::Addresses;
#[cfg(feature = "server")]
#[doc(hidden)] // For the node and its tools.
pub use address::Url;
pub use calls::Scan;
pub use changes::{Change, Changes};
pub use cluster::{Builder, Client};
pub use command::{Command, SetOptions};
use connection::after;
pub use connection::{Connection, Error, Options, Reply, encode};
#[cfg(feature = "server")]
#[doc(hidden)] // For the node and its tools.
pub use connection::{HandshakeFailed, dial, host_of};
pub use consistency::Consistency;
pub use error::{ClientError, Result};
#[cfg(feature = "server")]
#[doc(hidden)] // For the node and its tools.
pub use long_request::{write_long_request, write_request_around};
pub use pipeline::Pipeline;
pub use subscription::{Message, Subscription};
pub use transaction::Transaction;
pub use value::{Argument, FromReply};
