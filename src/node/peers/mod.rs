//! The threads that connect to the other nodes, read from them and watch them.
//!
//! | file | idea |
//! |---|---|
//! | `sender` | the thread that owns a link: connects, and writes what may block |
//! | `receiver` | the thread that reads a peer's frames and steps the core |
//! | `dial` | connecting and the handshake's bytes, for `sender` and `receiver` |
//! | `group_handshake` | the handshake with a node of another group, or with one that joins |
//! | `credentials` | the thread that puts new secrets and certificates to use |
//! | `roster` | keeps links, detector and contacts in line with the members |
//! | `detector` | the thread that reports which peers are suspected and which have recovered |

pub mod credentials;
pub mod detector;
pub mod dial;
pub mod group_handshake;
pub mod receiver;
pub mod roster;
mod sender;
