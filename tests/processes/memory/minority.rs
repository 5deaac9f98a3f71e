//! One member that is slow, away or catching up causes no error and no eviction at the others, and
//! keeps its own memory limit. The nodes have 256 MB, and the default limits that follow from that.

use std::fs;
use std::ops::Range;

use rustix::process::Signal;

use crate::cluster::preload::{control_syncs, delay_syncs};
use crate::common::client::{Resp, ask};
use crate::common::cluster::{Cluster, Node, patient_client};
use crate::common::{SOON, busy, eventually, is_forced_cold};

const LIMIT_MB: u64 = 256;
const VALUE_LEN: usize = 4_000;
const KEYS_PER_MB: usize = 250;
const BATCH_LEN: usize = 100;

const CACHE: &str = "--maxmemory-policy=allkeys-lru";

/// The first node will have the trouble, and the last one leads.
fn start(flags: &[&str]) -> Cluster {
    let limit = format!("--process-memory={LIMIT_MB}mb");
    let mut cluster = Cluster::new(3, &[&[limit.as_str()], flags].concat());
    control_syncs(&mut cluster.nodes[0]);
    cluster.start_all();
    cluster.wait_until_ready();
    cluster
}

/// Writes the keys with these numbers. No write may get an error.
fn write(client: &mut Resp, keys: Range<usize>) {
    let set = |key| vec!["SET".into(), format!("k{key}"), "v".repeat(VALUE_LEN)];
    for batch in Vec::from_iter(keys.map(set)).chunks(BATCH_LEN) {
        let replies = client.pipeline(batch).unwrap();
        assert_eq!(replies.iter().find_map(|reply| reply.error()), None);
    }
}

/// Writes until the follower has applied all earlier writes, and then checks keys and memory.
fn write_until_caught_up(cluster: &Cluster, client: &mut Resp, keys: usize) {
    let (follower, leader) = (&cluster.nodes[0], &cluster.nodes[2]);
    let goal = leader.info_number("raft_commit_index");
    eventually("the follower catches up", 4 * SOON, || {
        write(client, 0..1);
        applied_by(follower).filter(|applied| *applied >= goal)
    });
    // Its measured limit counts from now on.
    write(client, 0..10 * KEYS_PER_MB);
    assert_eq!(leader.info_number("evicted_keys"), 0);
    // One key is that of the check for readiness.
    assert_eq!(ask(client, "DBSIZE").number(), Some(keys as u64 + 1));
    let peak = follower.peak_resident_bytes();
    assert!(peak <= LIMIT_MB << 20, "the follower has taken {} MB", peak >> 20);
}

/// `None` while the node restarts itself.
fn applied_by(node: &Node) -> Option<u64> {
    let info = Resp::connect(node.port).ok()?.call(&["INFO", "everything"]).ok()?;
    info.text().lines().find_map(|line| line.strip_prefix("raft_applied_index:"))?.parse().ok()
}

/// The data grows from 60 MB to this size while the follower is away.
fn grow_without_follower(
    flags: &[&str],
    megabytes: usize,
    leave: impl FnOnce(&mut Node),
    come_back: impl FnOnce(&mut Node),
) {
    if is_forced_cold() {
        return;
    }
    let _busy = busy();
    let mut cluster = start(flags);
    let client = &mut patient_client(&cluster.nodes[2]);
    write(client, 0..60 * KEYS_PER_MB);
    write_until_caught_up(&cluster, client, 60 * KEYS_PER_MB);
    leave(&mut cluster.nodes[0]);
    let keys = megabytes * KEYS_PER_MB;
    write(client, 0..keys);
    come_back(&mut cluster.nodes[0]);
    write_until_caught_up(&cluster, client, keys);
}

fn pause_follower(flags: &[&str]) {
    let [stop, go_on] =
        [Signal::STOP, Signal::CONT].map(|it| move |node: &mut Node| node.signal(it));
    grow_without_follower(flags, 108, stop, go_on);
}

#[test]
fn a_paused_follower_evicts_nothing() {
    pause_follower(&[CACHE]);
}

#[test]
#[ignore = "long: .ci/release"]
fn a_paused_follower_refuses_nothing() {
    pause_follower(&[]);
}

#[test]
#[ignore = "long: .ci/release"]
fn a_killed_follower_evicts_nothing() {
    grow_without_follower(&[CACHE], 108, Node::kill, Node::start);
}

#[test]
#[ignore = "long: .ci/release"]
fn an_empty_follower_evicts_nothing_with_a_high_maxmemory() {
    let wipe = |node: &mut Node| {
        node.kill();
        fs::remove_dir_all(&node.dir).unwrap();
    };
    grow_without_follower(&[CACHE, "--maxmemory=179mb"], 150, wipe, Node::start);
}

#[test]
fn a_follower_with_slow_syncs_refuses_nothing() {
    if is_forced_cold() {
        return;
    }
    let _busy = busy();
    let cluster = start(&[]);
    let (client, keys) = (&mut patient_client(&cluster.nodes[2]), 100 * KEYS_PER_MB);
    write(client, 0..keys);
    write_until_caught_up(&cluster, client, keys);
    delay_syncs(&cluster.nodes[0], 1_500);
    (0..2).for_each(|_| write(client, 0..keys));
    delay_syncs(&cluster.nodes[0], 0);
    write_until_caught_up(&cluster, client, keys);
}
