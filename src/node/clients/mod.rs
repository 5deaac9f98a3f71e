//! The front ends: how clients' bytes come in and how replies go out.
//!
//! | file | idea |
//! |---|---|
//! | `listener` | accepts, counts, gives each connection to a front end |
//! | `connection` | rules for a new connection; the first bytes tell its kind |
//! | `loops` | `--io poll`: a few loops, each serves many clients through readiness |
//! | `lingering` | the gentle end of a connection, so that its last reply arrives |
//! | `conn` | one connection of a loop, and what it waits for |
//! | `watched` | the connections of a loop that have a deadline |
//! | `mailbox` | the way into a loop for other threads |
//! | `threads` | `--io threads`: a blocking pool thread for each live client |
//! | `waiter` | the inbox of such a thread |
//! | `pushes` | the messages that wait for one client |
//! | `pool` | the threads that serve connections |
//! | `external` | clients of a front end outside this crate |
//! | `relayed` | the session of a live page, which a loop serves like any other |
//! | `memory` | the memory of all clients, its limit, and which clients are closed above it |
//! | `descriptors` | how many connections there is room for |
//! | `strangers` | connections that have not authenticated yet |
//! | `registry` | the connected clients, for CLIENT LIST and INFO |
//! | `traffic` | the bytes from and to clients |
//! | `commands` | CLIENT KILL, CLIENT PAUSE and CLIENT UNBLOCK |
//! | `view` | a client's view of its node |
//!
//! Both front ends drive the same [`SessionDriver`](crate::service::SessionDriver). A peer's
//! connection always gets a thread of the pool (`peers/receiver.rs`).

mod commands;
mod conn;
mod connection;
mod descriptors;
mod external;
mod lingering;
pub mod listener;
mod loops;
mod mailbox;
mod memory;
mod pool;
mod pushes;
mod registry;
mod relayed;
mod strangers;
#[cfg(test)]
mod tests;
mod threads;
mod traffic;
mod view;
mod waiter;
mod watched;

pub use descriptors::Room;
pub use external::{ExternalClient, ExternalNext};
pub use lingering::close_gently;
pub use loops::PollLoop;
pub use mailbox::Loops;
pub use memory::ClientMemory;
pub use pool::Pool;
pub use pushes::Said;
pub use registry::{BackupState, Clients, ConnectedClient};
pub use relayed::Relayed;
pub use strangers::{PATIENCE, Place, Stranger, Strangers};
pub use waiter::Waiter;
