//! Tests of the whole server: the simulator, the judges of histories, a disk that loses power.

mod bad_sectors;
pub mod bank;
pub mod cold;
mod decisions;
pub mod large_values;
pub mod linearizability;
mod memory_disk;
pub mod pipelines;
pub mod replay;
#[cfg(test)]
pub(crate) mod requests;
pub mod restore;
pub mod search;
pub mod serializability;
pub mod sim;
mod sim_objects;

pub use bad_sectors::ReadFault;
pub use decisions::{Decision, Decisions, LogJob};
pub use memory_disk::{MemoryDisk, Observer};
pub use sim_objects::SimObjects;

/// The name of a fault, a mutant or another value on the command line.
pub fn name_of(value: impl clap::ValueEnum) -> String {
    value.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
}

/// The rounds of a long unit test: a quarter of them, unless `NODESYNC_LONG=1` asks for all.
#[cfg(test)]
pub(crate) fn rounds(all: u64) -> u64 {
    if std::env::var("NODESYNC_LONG").is_ok_and(|value| value == "1") { all } else { all / 4 }
}
