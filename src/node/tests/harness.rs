//! Nodes for tests: started on a free port, asked without a socket.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use nodesync_base::types::Unserved;
use nodesync_service::{Answer, Request};

use super::time::{SOON, eventually};
use crate::Node;
use crate::config::{Config, NodeArgs};
use crate::frontend::listener;
use crate::state::core::Core;
use crate::state::shared::Shared;
use crate::threading::waiter::Waiter;

/// Starts a cluster of one node, on a free port, with these arguments.
pub fn start(dir: &Path, words: &[&str]) -> Node {
    start_as(config(dir, words))
}

/// The configuration of a node in `dir` with these arguments.
pub fn config(dir: &Path, words: &[&str]) -> Config {
    let args = ["nodesync", "1"].iter().chain(words).copied();
    let args = args.chain(["--dir", dir.to_str().unwrap()]);
    Config::new(NodeArgs::try_parse_from(args).unwrap()).unwrap()
}

/// Starts a node on a free port.
pub fn start_as(config: Config) -> Node {
    // The standard library queues only 128 connections, and tests connect by the hundreds.
    let listener = listener::bind(([127, 0, 0, 1], 0).into(), false).unwrap();
    Node::start_on(listener, config, Arc::default()).unwrap()
}

/// Makes a request and waits for its answer; `Err` if the request is not served.
pub fn ask(
    core: &Core,
    request: Request,
    waiter: &Arc<Waiter>,
    wait_max: Duration,
) -> Result<Answer, Unserved> {
    match core.ask_and_wait(request, waiter, core.now() + wait_max) {
        Answer::Unserved(unserved) => Err(unserved),
        answer => Ok(answer),
    }
}

/// Waits until the node serves a strong read, so it leads or follows a leader.
#[track_caller]
pub fn wait_until_it_serves(shared: &Shared) {
    let waiter = Arc::default();
    eventually("it serves", || ask(&shared.core, Request::Read, &waiter, SOON).is_ok());
}
