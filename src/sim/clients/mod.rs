//! Simulated clients. `requests` sends commands and reads replies; the other files add workloads.

mod bursts;
pub mod cache;
mod changes;
mod documents;
mod hash_fields;
mod heavy_transactions;
mod large_values;
pub mod memory;
mod pipeliners;
mod pubsub;
mod queues;
pub mod requests;
mod samplers;
mod script_calls;
mod searchers;
mod temporary;
