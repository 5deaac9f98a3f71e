//! The platform on other Unix systems. Each function is documented in full in `linux`; the comments
//! here say what differs.

pub mod files;
pub mod machine;
pub mod own_process;
pub mod processes;
pub mod sockets;
