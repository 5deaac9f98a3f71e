//! The figures that the writer updates with every write, so that they need no scan of the records.
//!
//! Begin with `keyspace.rs`, whose `Accounting` owns the others.
//!
//! | module | holds |
//! |---|---|
//! | `keyspace` | the version and time of the current entry, and all figures below |
//! | `totals`, `digest` | sizes and digests, which are equal on all replicas |
//! | `tombstones`, `changed_keys` | the work for the next purge and the next snapshot |
//! | `residency`, `huge_values` | the use of memory on this node |
//! | `published` | the copies of these figures that other threads read |

pub mod changed_keys;
pub mod digest;
mod huge_values;
pub mod keyspace;
pub mod published;
pub mod residency;
pub mod tombstones;
pub mod totals;
