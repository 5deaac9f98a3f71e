//! The program as users run it: real processes, real sockets, real files.
//!
//! Eight tests run side by side (`.cargo/config.toml`): most of them wait. Each first calls
//! [`common::shared`], or [`common::busy`] if it keeps all processors busy.

mod address_space;
mod backpressure;
mod backup;
mod bad_input;
mod bench_command;
mod browser;
mod caches;
mod changes;
mod cli;
mod client;
mod cluster;
mod cluster_script;
mod command_line;
#[path = "../common/mod.rs"]
mod common;
mod databases;
mod eviction;
mod examples;
mod fields;
mod figures;
mod functions;
mod groups;
mod groups_tools;
mod json;
mod lab;
mod last_words;
mod libraries;
mod line_protocol;
mod load_balancer;
mod memory;
mod memory_matrix;
mod node_flag;
mod page_data;
mod page_socket;
mod platform;
mod pubsub;
mod queues;
mod rdb;
mod real_redis;
mod redis_client;
mod redis_twin;
mod released;
mod replicaof;
mod scripts;
mod search;
mod secrets;
mod sentinel;
mod service_manager;
mod shard;
mod sim_command;
mod sketches;
mod statistics;
mod status;
mod streams;
mod stress;
mod terminal;
mod tls;
mod tombstones;
mod tools;
mod transfer;
mod verify;
mod waiting;
mod web;
