//! Ways to fill and compare stores, for tests and the simulator.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

pub mod indexes;
pub mod large_values;
pub mod logged;
pub mod replay;
pub mod requests;
