//! The clients' side of the event loop. `requests` sends the commands whose history must be
//! linearizable, and `turns` runs the [workloads](crate::workloads).

mod documents;
mod hash_fields;
pub mod memory;
mod pubsub;
mod queues;
pub mod requests;
mod script_calls;
mod turns;
