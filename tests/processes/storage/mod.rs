//! A node's data directory: snapshots, values on disk, damaged files, and the tools that repair
//! them.

mod check;
pub mod crash_loop;
pub mod damage;
pub mod key_files;
mod owner;
mod recover_before;
pub mod tiering;
