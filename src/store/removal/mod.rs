//! Removes records that no client has deleted: expired keys, evicted keys and old tombstones. The
//! leader chooses them and names them in the log, so all replicas remove the same ones.
//!
//! Begin with `due.rs`.
//!
//! | module | holds |
//! |---|---|
//! | `due`, `overdue` | the search for expired keys |
//! | `eviction` | the keys that may be evicted, and their removal |
//! | `purge`, `deletions` | the end of tombstones, and what WATCH still needs of them |

pub mod deletions;
pub mod due;
pub mod eviction;
pub mod overdue;
pub mod purge;
