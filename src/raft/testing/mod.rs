//! A disk in memory that can lose power and rot, for tests and the simulator.

mod bad_sectors;
mod memory_disk;

pub use bad_sectors::ReadFault;
pub use memory_disk::{MemoryDisk, Observer, Shortage};
