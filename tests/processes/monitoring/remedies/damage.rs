//! Damaged files.

use std::fs;

use super::Kind;
use super::raised::{Ended, KEPT_KEYS, Raised, restart, say, write_kept};
use crate::common::client::ask;
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually};
use crate::storage::key_files::files;
use crate::storage::tiering::helpers::{assert_filled, await_cold, cold_cluster, fill};
use crate::storage::tiering::repair::{damage, stop_with_snapshots};

/// Stopped nodes, which have the keys `key:0` to `key:9` in their files.
fn stopped(size: usize) -> Cluster {
    let mut cluster = cold_cluster(size, &[]);
    fill(&cluster.nodes[0], 0..10);
    cluster.nodes.iter().for_each(|node| await_cold(node, 10));
    write_kept(&mut cluster.nodes[0].resp());
    assert_eq!(say(&cluster.nodes[0], "DBSIZE").number(), Some(10 + KEPT_KEYS as u64));
    stop_with_snapshots(&mut cluster.nodes);
    cluster
}

/// The warning about the disk outlasts the repair. This follows its remedy too.
fn restart_after_repair(node: &mut Node) -> Raised {
    let raised = Raised::at(node, Kind::DiskDamage, "A restart ends the warning");
    // A start before the next snapshot would find the same damage again.
    let log = node.log();
    let words =
        log.lines().filter(|line| line.contains("Damage on")).flat_map(str::split_whitespace);
    let damaged = Vec::from_iter(words.filter(|word| word.ends_with(".values")));
    let is_replaced =
        || !files(node, "values").iter().any(|it| damaged.iter().any(|name| it.ends_with(name)));
    eventually("the damaged file is replaced", SOON, || is_replaced().then_some(()));
    restart(node);
    raised
}

fn read_damaged(node: &Node) {
    ask(&mut node.resp(), "GET key:0");
}

pub fn delete_the_keys_that_the_log_names(kind: Kind) -> Option<Ended> {
    let mut cluster = stopped(1);
    let node = &mut cluster.nodes[0];
    damage(node, "values", 0..1);
    node.start();
    node.wait_until_ready();
    let raised = Raised::by(node, kind, "delete or overwrite the keys", || read_damaged(node));
    eventually("the log names the key", SOON, || node.log().find("\"key:0\""));
    say(node, "DEL key:0");
    restart_after_repair(node);
    assert_filled(node, 1..10);
    raised.ends(node)
}

pub fn start_the_member_with_a_good_copy(kind: Kind) -> Option<Ended> {
    let mut cluster = stopped(3);
    let [good, damaged @ ..] = &mut cluster.nodes[..] else { unreachable!() };
    damaged.iter().for_each(|node| damage(node, "values", 0..1));
    damaged.iter_mut().for_each(Node::start);
    damaged.iter().for_each(Node::wait_until_ready);
    let read = || damaged.iter().for_each(read_damaged);
    let raised = Raised::by(&damaged[0], Kind::DamagedKeys, "start the other members", read);
    good.start();
    let warnings = Vec::from_iter(damaged.iter_mut().map(restart_after_repair));
    cluster.nodes.iter().for_each(|node| assert_filled(node, 0..10));
    let raised = if kind == Kind::DiskDamage { warnings.into_iter().next()? } else { raised };
    raised.ends(&cluster.nodes[0])
}

pub fn start_the_members_that_mend_the_state(kind: Kind) -> Option<Ended> {
    let mut cluster = stopped(3);
    let node = &mut cluster.nodes[0];
    let keys = files(node, "keys").pop().unwrap();
    let mut bytes = fs::read(&keys).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0xff;
    fs::write(keys, bytes).unwrap();
    node.start();
    let raised = Raised::at(node, kind, "start the other members");
    cluster.start_all();
    let node = &mut cluster.nodes[0];
    node.wait_until_ready();
    restart_after_repair(node);
    assert_filled(node, 0..10);
    raised.ends(node)
}
