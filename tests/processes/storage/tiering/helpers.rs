//! Starts nodes with tiering, fills them, and looks at their counters and files.

use std::ops::Range;

pub use nodesync::testing::cold::noise;

use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually};
use crate::storage::key_files::await_level;
pub use crate::storage::key_files::files;

/// The length of each [`value`].
pub const VALUE_LEN: usize = 1_000;

/// The requests of one pipeline. Their replies fit the buffers of a socket.
const PIPELINE_LEN: usize = 50;

/// From its next start on, the node moves each value to the disk at once, and promotes none.
pub fn force_cold(node: &mut Node) {
    node.env.push(("NODESYNC_TIERING", "always".into()));
}

/// Starts an empty cluster with [`force_cold`], and waits until all nodes can demote values.
pub fn cold_cluster(size: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(size, flags);
    cluster.nodes.iter_mut().for_each(force_cold);
    cluster.start_all();
    cluster.wait_until_ready();
    cluster.nodes.iter().for_each(|node| await_level(node, 9));
    // The key of the readiness check would count as a cold one.
    send_all(&cluster.nodes[size - 1], ["DEL ready".into()]);
    cluster
}

/// The key that [`fill`] writes for a number.
pub fn key(number: usize) -> String {
    format!("key:{number}")
}

/// The value that [`fill`] writes for a number.
pub fn value(number: usize) -> String {
    noise(number, VALUE_LEN)
}

/// Sends lines of blank-separated words in pipelines. No reply may be an error.
#[track_caller]
pub fn send_all(node: &Node, lines: impl IntoIterator<Item = String>) {
    let mut client = node.resp();
    for part in Vec::from_iter(lines).chunks(PIPELINE_LEN) {
        let requests: Vec<Vec<&str>> = part.iter().map(|line| line.split(' ').collect()).collect();
        for (line, reply) in part.iter().zip(client.pipeline(&requests).unwrap()) {
            assert!(reply.error().is_none(), "{line:.60}: {reply:?}");
        }
    }
}

/// Sets the [`key`] of each number to its [`value`].
#[track_caller]
pub fn fill(node: &Node, numbers: Range<usize>) {
    send_all(node, numbers.map(|it| format!("SET {} {}", key(it), value(it))));
}

/// Reads each key that [`fill`] wrote.
#[track_caller]
pub fn assert_filled(node: &Node, numbers: Range<usize>) {
    let mut client = node.resp();
    for part in Vec::from_iter(numbers).chunks(PIPELINE_LEN) {
        let requests = Vec::from_iter(part.iter().map(|it| vec!["GET".to_string(), key(*it)]));
        for (number, reply) in part.iter().zip(client.pipeline(&requests).unwrap()) {
            assert!(reply == *value(*number), "{} at {}: {reply:?}", key(*number), node.port);
        }
    }
}

/// Waits until a numeric field of INFO is at least `min`.
#[track_caller]
pub fn await_info(node: &Node, field: &str, min: u64) {
    let what = format!("{field} of {} reaches {min}", node.port);
    eventually(&what, SOON, || (node.info_number(field) >= min).then_some(()));
}

/// Waits until at least this many keys are cold.
#[track_caller]
pub fn await_cold(node: &Node, keys: usize) {
    await_info(node, "cold_keys", keys as u64);
}

/// Asserts that the node has read no value on a client loop or under a slot lock.
#[track_caller]
pub fn assert_no_blocking_reads(node: &Node) {
    assert_eq!(node.info_number("blocking_cold_reads"), 0, "blocking reads at {}", node.port);
}
