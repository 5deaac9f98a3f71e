//! Tests of the pure parts, which need no process, thread or file: the replica and the client
//! connections.

#[path = "common/allocator.rs"]
mod allocator;
#[path = "core/client_api.rs"]
mod client_api;
#[path = "core/delegation.rs"]
mod delegation;
#[path = "core/directories.rs"]
mod directories;
#[path = "core/flapping.rs"]
mod flapping;
#[path = "core/follow.rs"]
mod follow;
#[path = "core/long_messages.rs"]
mod long_messages;
#[path = "core/outage.rs"]
mod outage;
mod protocol;
#[path = "core/psync.rs"]
mod psync;
#[path = "core/released_bytes.rs"]
mod released_bytes;
#[path = "core/restart.rs"]
mod restart;
#[path = "core/retention.rs"]
mod retention;
mod scripts;
#[path = "core/series_budgets.rs"]
mod series_budgets;
#[path = "core/simulation_findings.rs"]
mod simulation_findings;
#[path = "core/test_replica.rs"]
mod test_replica;
