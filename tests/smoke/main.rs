//! The main promises, with real processes: failover, durability, netcat, Redis's clients, and
//! hundreds of threads. `cargo test` runs these; `tests/processes` has all other features.
//!
//! `NODESYNC_LONG=1` makes the loads as long and heavy as the project promises to bear: 30 seconds,
//! 64 clients.

mod bad_input;
#[path = "../common/mod.rs"]
mod common;
mod eventual;
mod failover;
mod line_protocol;
mod outage;
mod redis_client;
mod rejoin;
mod stopping;
mod stress;
