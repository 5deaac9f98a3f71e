//! The program as users run it: real processes, real sockets, real files. `.ci/run` runs
//! these tests; a plain `cargo test` runs only those of `tests/smoke`.
//!
//! Each folder covers one subject, which the head of its `mod.rs` describes. `cut_off` holds only
//! the client programs of `connections/shard.rs`.
//!
//! Eight tests run side by side (`.cargo/config.toml`): most of them wait. Each first calls
//! [`common::shared`], or [`common::busy`] if it keeps all processors busy.

mod backups;
mod cluster;
#[path = "../common/mod.rs"]
mod common;
mod compatibility;
mod connections;
mod data;
mod groups;
mod indexes;
mod libraries;
mod memory;
mod monitoring;
mod security;
mod sentinel;
mod storage;
mod subcommands;
