//! The vocabulary of all other crates: encodings, time, values, and the types that they exchange.
//!
//! | module | holds |
//! |---|---|
//! | [`types`] | log entries, records, outcomes, members, users, slots and feature levels |
//! | [`values`] | collections and each `ValueType`, as data structures |
//! | [`codec`] | the byte forms of which the log, snapshots and peer frames are made |
//! | [`clock`], [`rng`] | time and seeded randomness, which pure code takes as inputs |
//! | [`platform`] | the calls and files that only Linux has, and their fallbacks for macOS |
//! | [`allocations`] | for tests: the check of estimates against real allocations |
//!
//! Begin with [`types::Entry`], the unit of the log, and [`types::Record`], a key with its value.
//! An edit here rebuilds nearly everything, so a type that only one crate uses belongs there.

#![warn(clippy::unwrap_used)]

#[cfg(panic = "abort")]
compile_error!("NodeSync needs `panic = \"unwind\"`: reads of values on disk unwind");

pub mod allocations;
pub mod clock;
pub mod codec;
pub mod platform;
pub mod rng;
#[cfg(any(test, feature = "test-support"))]
pub mod testing;
pub mod types;
pub mod values;
