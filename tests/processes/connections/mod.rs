//! How clients reach a node and talk to it: sockets, pipelines, waits, pushed messages, the routes
//! to the leader, and the example programs.

mod backpressure;
pub mod caches;
mod client;
pub mod examples;
pub mod frozen_majority;
mod in_flight;
mod last_words;
pub mod limits;
mod load_balancer;
mod overlap;
mod pubsub;
mod server_commands;
mod shard;
mod unix_socket;
mod waiting;
