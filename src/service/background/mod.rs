//! The proposals that a node makes without a client's request.
//!
//! | module | job |
//! |---|---|
//! | `sweeper` | active expiry: the leader logs the time, and removes expired keys |
//! | `evictor` | eviction: the leader chooses the keys that make way for new data |
//! | `declarer` | declares a node's values of the settings that hold for the whole cluster |

pub mod declarer;
pub mod evictor;
pub mod sweeper;
