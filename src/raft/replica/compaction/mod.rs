//! The size of the log, in memory and on the disk.

pub mod entry_cache;
pub mod retention;
pub mod snapshot_backoff;
pub mod snapshot_schedule;
