//! Tombstones take a bounded share of memory, and WATCH does not depend on them.

use std::ops::Range;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::{SOON, busy, eventually, shared};
use crate::storage::damage::take_snapshot;

fn number(client: &mut Resp, field: &str) -> u64 {
    client.info(field).parse().unwrap()
}

/// Writes and deletes a key for each job, as a queue does. No command may fail.
#[track_caller]
fn run_jobs(client: &mut Resp, prefix: &str, jobs: Range<u64>) {
    for first in jobs.clone().step_by(500) {
        let keys: Vec<_> =
            (first..jobs.end).take(500).map(|job| format!("{prefix}{job}")).collect();
        let job = |key| [vec!["SET", key, "1"], vec!["DEL", key]];
        let commands: Vec<_> = keys.iter().map(String::as_str).flat_map(job).collect();
        let replies = client.pipeline(&commands).unwrap();
        assert_eq!(replies.iter().find_map(Reply::error), None, "job {first}");
    }
}

#[track_caller]
fn await_fewer_tombstones(node: &Node, count: u64) {
    let client = &mut node.resp();
    eventually("tombstones go", SOON, || (number(client, "tombstones") < count).then_some(()));
}

/// Waits until the cluster has left its first feature level.
fn await_level(node: &Node) {
    let client = &mut node.resp();
    eventually("the newest level", SOON, || {
        (ask(client, "JSON.GET none") == Reply::Nil).then_some(())
    });
}

/// Leaves the first of three nodes dead, with eventual writes that no other node has.
fn strand_writes(cluster: &mut Cluster, keys: &[&str]) {
    await_level(&cluster.nodes[0]);
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    let client = &mut cluster.nodes[0].resp();
    for key in keys {
        let set = format!("WITH eventual SET {key} stranded");
        eventually("the survivor stamps", SOON, || ask(client, &set).is_ok().then_some(()));
    }
    let is_synced = || (number(client, "eventual_unsynced_writes") == 0).then_some(());
    eventually("the writes are on its disk", SOON, is_synced);
    cluster.nodes[0].kill();
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.nodes[1..].iter().for_each(Node::wait_until_ready);
}

/// Starts the first node again, and waits for its write to the key `present`.
fn drain_stranded(cluster: &mut Cluster) {
    cluster.nodes[0].start();
    let client = &mut cluster.nodes[2].resp();
    let has_drained = || (ask(client, "GET present") == *"stranded").then_some(());
    eventually("the writes drain", SOON, has_drained);
}

#[test]
fn a_queue_outlives_a_dead_member_whose_late_writes_are_counted() {
    let _busy = busy();
    let mut cluster = Cluster::start(3, &["--maxmemory=4mb"]);
    cluster.nodes[2].resp().set("present", "old");
    strand_writes(&mut cluster, &["job-7", "missing", "present"]);
    let client = &mut cluster.nodes[2].resp();
    assert!(ask(client, "CONFIG SET maxmemory-policy 1:allkeys-lru").is_ok());
    assert_eq!(ask(client, "COPY present cached DB 1").number(), Some(1));
    run_jobs(client, "job-", 0..70_000);
    await_fewer_tombstones(&cluster.nodes[1], 20_000);
    assert_eq!(number(client, "evicted_keys"), 0);

    drain_stranded(&mut cluster);
    assert_eq!(ask(client, "EXISTS job-7 missing").number(), Some(0));
    assert!(number(client, "eventual_late_writes") >= 2);
    for line in ["Tombstones take too much space", "Eventual writes to missing keys were refused"] {
        eventually(line, SOON, || cluster.nodes.iter().find(|node| node.log().contains(line)));
    }
}

#[test]
fn tombstones_wait_for_a_dead_member_while_they_have_memory() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &["--maxmemory=16mb"]);
    strand_writes(&mut cluster, &["job-7", "present"]);
    let client = &mut cluster.nodes[2].resp();
    run_jobs(client, "job-", 0..2_000);
    let before = client.info("mark_digest");
    eventually("a checkpoint", SOON, || {
        // The leadership may still move, and a new leader's idle log gets no checkpoint.
        client.set("last", "write");
        (client.info("mark_digest") != before).then_some(())
    });
    assert_eq!(number(client, "tombstones"), 2_000);
    drain_stranded(&mut cluster);
    assert_eq!(client.get("job-7"), None);
    await_fewer_tombstones(&cluster.nodes[2], 1);
}

#[test]
fn tombstones_go_when_a_member_returns_although_nobody_writes() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &["--maxmemory=16mb"]);
    await_level(&cluster.nodes[0]);
    cluster.nodes[0].kill();
    let client = &mut cluster.nodes[2].resp();
    run_jobs(client, "job-", 0..2_000);
    eventually("a checkpoint ends the log", SOON, || {
        (number(client, "mark_index") == number(client, "raft_applied_index")).then_some(())
    });
    assert_eq!(number(client, "tombstones"), 2_000);
    cluster.nodes[0].start();
    await_fewer_tombstones(&cluster.nodes[2], 1);
}

#[test]
fn the_keys_of_tombstones_count_against_their_budget() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &["--maxmemory=4mb"]);
    cluster.nodes[0].kill();
    let client = &mut cluster.nodes[1].resp();
    for job in 0..100 {
        assert_eq!(ask(client, &format!("DEL {job:050000}")).number(), Some(0));
    }
    await_fewer_tombstones(&cluster.nodes[1], 50);
    assert!(number(client, "used_memory_tombstones") < 50 * 51_000);
}

#[test]
#[ignore = "long: .ci/release"]
fn ten_million_jobs_pass_through_64_mb_with_a_dead_member() {
    let _busy = busy();
    let mut cluster = Cluster::start(3, &["--maxmemory=64mb"]);
    cluster.nodes[0].kill();
    let (client, mut peak) = (&mut cluster.nodes[1].resp(), 0);
    for first in (0..10_000_000).step_by(50_000) {
        run_jobs(client, "job-", first..first + 50_000);
        peak = peak.max(number(client, "used_memory_rss"));
    }
    println!("at most {} MB were resident", peak >> 20);
    // By default, maxmemory is half of the memory of the process.
    assert!(peak < 128 << 20, "{peak}");
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    assert!(ask(&mut cluster.nodes[0].resp(), "KEYS job-*").items().is_empty());
}

fn watch(node: &Node, key: &str) -> Resp {
    let mut client = node.resp();
    assert!(ask(&mut client, &format!("WATCH {key}")).is_ok());
    client
}

/// True if a transaction with this command commits.
#[track_caller]
fn commits(mut client: Resp, command: &str) -> bool {
    let [.., reply] = ["MULTI", command, "EXEC"].map(|line| ask(&mut client, line));
    assert_eq!(reply.error(), None, "{command}");
    reply != Reply::Nil
}

#[test]
fn watch_notices_a_key_whose_tombstone_is_gone_and_no_other_key() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &["--maxmemory=4mb"]);
    let [near, far] = [1, 2].map(|group| format!("{{{}}}", groups.key_of(group, "tag")));
    let client = &mut groups.node(1).resp();
    let mut watches = Vec::new();
    for tag in [&near, &far] {
        run_jobs(client, &format!("{tag}earlier"), 0..1);
        for command in [
            format!("SET {tag} 1"),
            format!("MSET {near} 1 {far} 1"),
            format!("EVAL redis.call('SET',KEYS[1],1) 1 {tag}"),
        ] {
            for (key, is_unchanged) in [("job0", false), ("earlier0", true), ("never", true)] {
                let key = format!("{tag}{key}");
                watches.push((watch(groups.node(1), &key), key, command.clone(), is_unchanged));
            }
        }
        run_jobs(client, &format!("{tag}job"), 0..3_000);
    }
    groups.nodes().for_each(|node| await_fewer_tombstones(node, 1));
    // The history must be in the snapshot.
    take_snapshot(groups.node(2));
    groups.second.nodes[0].kill();
    groups.second.nodes[0].start();
    eventually("group 2 serves", SOON, || {
        (ask(client, &format!("GET {far}")) == Reply::Nil).then_some(())
    });
    for (client, key, command, is_unchanged) in watches {
        assert_eq!(commits(client, &command), is_unchanged, "WATCH {key}, {command}");
    }
}

#[test]
fn watch_notices_a_key_that_was_set_and_flushed() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    await_level(node);
    for flush in ["FLUSHDB", "FLUSHALL"] {
        let [visited, spared] = ["visitor", "nobody"].map(|key| watch(node, key));
        client.set("visitor", "1");
        assert!(ask(client, flush).is_ok());
        assert!(!commits(visited, "PING") && commits(spared, "SET other 1"), "{flush}");

        let [visited, spared] = ["visitor", "nobody"].map(|key| watch(node, key));
        for line in ["MULTI", "SET visitor 1", flush, "EXEC"] {
            assert_eq!(ask(client, line).error(), None, "{line}");
        }
        assert!(!commits(visited, "PING") && commits(spared, "SET other 1"), "{flush} in MULTI");
    }
    let visited = watch(node, "key7");
    let pairs: String = (0..20_000).map(|number| format!(" key{number} 1")).collect();
    assert!(ask(client, &format!("MSET{pairs}")).is_ok() && ask(client, "FLUSHALL").is_ok());
    assert!(!commits(visited, "SET other 1") && commits(watch(node, "key7"), "SET other 1"));
}
