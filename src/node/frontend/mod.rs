//! The front ends: the code that reads clients' sockets and writes their replies.
//!
//! There are two, chosen by `--io`: event loops, and a blocking thread for each client. Both drive
//! the same state machine of a connection, from `nodesync_service`, which does no I/O. A thread's
//! client moves to a loop when it subscribes, blocks, stalls or overlaps requests. A peer's
//! connection always gets a thread of the pool (`peers/receiver.rs`).
//!
//! | file | idea |
//! |---|---|
//! | `listener` | accepts, counts, gives each connection to a front end |
//! | `unix_socket` | the socket of `--unixsocket`, and its file |
//! | `socket_rules` | rules for a new socket; the first bytes tell its kind |
//! | `loops` | `--io poll`: a few event loops, each of which serves many clients |
//! | `loop_socket` | one socket of a loop, and what it waits for |
//! | `watched` | the connections of a loop that have a deadline |
//! | `threads` | `--io threads`: a blocking pool thread for each client, and the thread `reply` |
//! | `external` | clients of a front end outside this crate |
//! | `view` | a client's view of its node |

pub mod external;
pub mod listener;
mod loop_socket;
pub mod loops;
mod socket_rules;
#[cfg(test)]
mod tests;
pub mod threads;
pub mod unix_socket;
mod view;
mod watched;
