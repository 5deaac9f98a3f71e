//! Value files and archives in memory, for tests and the simulator.

pub mod cold;
pub mod restore;
mod sim_objects;

pub use sim_objects::SimObjects;
