//! The simulator and the test support of the other crates, for the project's tests and benches.

pub use nodesync_persistence::testing::{SimObjects, cold, restore};
pub use nodesync_raft::testing::{MemoryDisk, Observer, ReadFault};
pub use nodesync_sim::{
    self as sim, Decision, Decisions, LogJob, bank, linearizability, name_of, pipelines, search,
    serializability,
};
pub use nodesync_store::testing::{indexes, large_values, replay, requests};
