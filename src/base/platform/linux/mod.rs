//! The platform on Linux.

pub mod files;
pub mod machine;
pub mod own_process;
pub mod processes;
pub mod sockets;
