//! Admission: whether the group has the memory and the disk space for a write, and a follower for
//! the leader's entries.

pub mod disk_space;
pub mod disk_watch;
pub mod eviction;
pub mod memory;
