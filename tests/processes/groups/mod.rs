//! Clusters of two groups, as plain clients and operators see them. A group has one node wherever
//! replication is not the point, and checks share their clusters: processes are dear.

mod across;
mod backup;
mod balance;
mod cluster_clients;
mod compactions;
mod computed;
mod copies;
mod export;
mod keyspace;
mod levels;
mod lexicon;
mod listeners;
mod load;
mod long_replies;
mod lost;
mod moves;
mod operators;
mod outage;
mod pipelines;
mod pops;
mod query_cuts;
mod removal;
mod replies;
mod restore;
mod scripts;
mod search;
mod slow_reads;
mod suspended_scripts;
mod tools;
mod transactions;
mod users;
pub mod views;
mod whole_cluster;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use nodesync::store::slot::slot_number;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Node;
use crate::common::groups::{Groups, LOWER, UPPER, key_in};
use crate::common::{SOON, eventually};

/// A cluster of [`Groups::halved`], as the clients of one group see it.
struct Side<'a> {
    node: &'a Node,
    /// A node of the other group.
    other: &'a Node,
    own_slots: RangeInclusive<u16>,
    foreign_slots: RangeInclusive<u16>,
}

impl Side<'_> {
    /// The sides of group 1 and of group 2.
    fn both(groups: &Groups) -> [Side<'_>; 2] {
        let (first, second) = (groups.node(1), groups.node(2));
        [
            Side { node: first, other: second, own_slots: LOWER, foreign_slots: UPPER },
            Side { node: second, other: first, own_slots: UPPER, foreign_slots: LOWER },
        ]
    }

    /// A key of the node's group. The other side has other keys.
    fn own(&self, name: &str) -> String {
        key_in(self.own_slots.clone(), &format!("{name}:own"))
    }

    /// A key of the other group.
    fn foreign(&self, name: &str) -> String {
        key_in(self.foreign_slots.clone(), &format!("{name}:foreign"))
    }
}

/// Fails unless the reply to a line prints as `expected`: `+OK`, `:1`, `["a", nil]`.
#[track_caller]
pub fn expect(client: &mut Resp, line: &str, expected: &str) {
    assert_eq!(format!("{:?}", ask(client, line)), expected, "{line}");
}

/// Fails unless the reply is an error with all of these parts.
#[track_caller]
pub fn assert_error(reply: &Reply, parts: &[&str]) {
    let has_parts = |text: &str| parts.iter().all(|part| text.contains(part));
    assert!(reply.error().is_some_and(has_parts), "{reply:?}, expected {parts:?}");
}

/// Sends lines as a transaction, and returns the reply to EXEC.
#[track_caller]
pub fn transaction(client: &mut Resp, lines: &[&str]) -> Reply {
    expect(client, "MULTI", "+OK");
    lines.iter().for_each(|line| expect(client, line, "+QUEUED"));
    ask(client, "EXEC")
}

/// Writes this many keys, all over the slots. Each has its own name as its value.
fn fill(client: &mut Resp, count: usize) -> BTreeSet<String> {
    let keys: BTreeSet<String> = (0..count).map(|number| format!("key:{number}")).collect();
    let sets: Vec<_> = keys.iter().map(|key| vec!["SET", key, key]).collect();
    assert!(client.pipeline(&sets).unwrap().iter().all(Reply::is_ok));
    keys
}

/// Fails unless the keys of [`fill`] have their values.
#[track_caller]
fn assert_filled(client: &mut Resp, keys: &BTreeSet<String>) {
    let words: Vec<&str> = ["MGET"].into_iter().chain(keys.iter().map(String::as_str)).collect();
    let values = client.call(&words).unwrap();
    assert_eq!(values.items().iter().map(Reply::text).collect::<Vec<_>>(), words[1..]);
}

/// The slot of a key, as a range to move.
fn slot_of(key: &str) -> RangeInclusive<u16> {
    let slot = slot_number(key.as_bytes());
    slot..=slot
}

/// Waits until the log of a node has this text.
#[track_caller]
fn wait_for_line(node: &Node, text: &str) {
    eventually(&format!("a line with {text:?}"), SOON, || node.log().contains(text).then_some(()));
}
