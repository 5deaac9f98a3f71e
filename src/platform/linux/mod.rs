//! The platform on Linux.

pub mod files;
pub mod machine;
pub mod own_process;
#[cfg(feature = "console")]
pub mod processes;
pub mod sockets;
