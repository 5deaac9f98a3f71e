//! Nodes that return after an absence, and the bound of the log on disk.

use std::fs;
use std::os::unix::fs::FileExt;

use crate::common::client::Resp;
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually, shared};

/// Small logs, so that snapshots are taken soon.
const SMALL: [&str; 3] = ["--snapshot-log=256kb", "--segment-size=64kb", "--max-retained-log=1mb"];

/// Overwrites `keys` keys with values of 1 KiB, `rounds` times.
fn overwrite(client: &mut Resp, keys: usize, rounds: usize, name: &str) {
    for round in 0..rounds {
        let value = format!("{name} {round} {}", "x".repeat(1000));
        let requests: Vec<Vec<String>> =
            (0..keys).map(|key| vec!["SET".into(), format!("k{key}"), value.clone()]).collect();
        let replies = client.pipeline(&requests).unwrap();
        assert!(replies.iter().all(|reply| reply.is_ok()), "{:?}", replies[0]);
    }
}

fn check(node: &Node, keys: usize, name: &str, round: usize) {
    let mut client = node.resp();
    for key in 0..keys {
        let value = client.get(&format!("k{key}")).unwrap_or_default();
        assert!(value.starts_with(&format!("{name} {round} ")), "k{key} on {}", node.port);
    }
}

#[test]
fn a_node_that_was_away_for_long_gets_a_snapshot() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &SMALL);
    for away in [0, 2] {
        let name = format!("without {away}");
        cluster.nodes[away].kill();
        let mut client = cluster.nodes[1].resp();
        overwrite(&mut client, 100, 20, &name);
        cluster.nodes[away].start();
        cluster.wait_until_ready();
        check(&cluster.nodes[away], 100, &name, 19);
        let log = cluster.nodes[away].log();
        assert!(log.contains(" received from "), "no snapshot was sent: {log}");
    }
    // The state of an installed snapshot survives the process.
    for node in &mut cluster.nodes {
        node.kill();
    }
    cluster.start_all();
    cluster.wait_until_ready();
    cluster.nodes.iter().for_each(|node| check(node, 100, "without 2", 19));
}

/// A cluster whose first node has missed 12 MB of entries, which have left the leader's memory.
fn with_evicted_entries() -> Cluster {
    let mut cluster = Cluster::start(3, &["--segment-size", "1mb"]);
    cluster.nodes[0].kill();
    let mut client = cluster.nodes[2].resp();
    overwrite(&mut client, 200, 60, "missed");
    eventually("the eviction of the log", SOON, || {
        (client.info("used_memory_log").parse::<u64>().unwrap() <= 4 << 20).then_some(())
    });
    cluster
}

#[test]
fn a_node_that_was_away_gets_the_log_from_the_leaders_disk() {
    let _shared = shared();
    let mut cluster = with_evicted_entries();
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    check(&cluster.nodes[0], 200, "missed", 59);
    assert!(!cluster.nodes[0].log().contains(" received from "));
}

#[test]
fn a_node_that_has_missed_little_of_much_data_gets_the_log_also_after_restarts() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &SMALL[..2]);
    let mut client = cluster.nodes[2].resp();
    assert_eq!(client.call(&["SETRANGE", "large", "16000000", "x"]).unwrap().error(), None);
    overwrite(&mut client, 100, 1, "before");
    for node in &cluster.nodes {
        check(node, 100, "before", 0);
    }
    cluster.nodes[0].kill();
    overwrite(&mut client, 100, 30, "missed");
    for node in &cluster.nodes[1..] {
        eventually("a snapshot covers the missed entries", SOON, || {
            // A write with much work makes a snapshot due, and adds little to the log.
            assert_eq!(client.call(&["BITOP", "NOT", "large", "large"]).unwrap().error(), None);
            (node.resp().info("retained_log_bytes").parse::<u64>().unwrap() > 1 << 20).then_some(())
        });
    }
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    cluster.start_all();
    cluster.wait_until_ready();
    cluster.nodes.iter().for_each(|node| check(node, 100, "missed", 29));
    assert!(!cluster.nodes[0].log().contains(" received from "));
}

#[test]
fn a_start_replays_a_long_log_in_little_memory() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &["--segment-size=1mb"]);
    overwrite(&mut cluster.nodes[0].resp(), 200, 120, "logged");
    cluster.nodes[0].kill();
    cluster.start_all();
    cluster.wait_until_ready();
    check(&cluster.nodes[0], 200, "logged", 119);
    let peak: u64 = cluster.nodes[0].resp().info("used_memory_peak").parse().unwrap();
    assert!(peak < 12 << 20, "{peak} bytes for a log of 24 MB");
}

#[test]
#[ignore = "long: .ci/release"]
fn a_follower_holds_no_second_copy_of_much_data() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &["--snapshot-log=8mb", "--max-retained-log=0"]);
    let mut client = cluster.nodes[2].resp();
    for key in 0..14 {
        let reply = client.call(&["SETRANGE", &key.to_string(), "10000000", "x"]).unwrap();
        assert_eq!(reply.error(), None);
    }
    let written: u64 = client.info("raft_commit_index").parse().unwrap();
    let mut wait_for_snapshot = |node: &Node, index: u64| {
        eventually("a snapshot", SOON, || {
            client.set("filler", &"x".repeat(3_000_000));
            (node.resp().info("snapshot_index").parse::<u64>().unwrap() > index).then_some(())
        });
    };
    wait_for_snapshot(&cluster.nodes[0], written);
    cluster.nodes[0].kill();
    // Too much differs for a catch-up by digests.
    for key in 0..14 {
        let reply = cluster.nodes[2].resp().call(&["APPEND", &key.to_string(), "y"]).unwrap();
        assert_eq!(reply.error(), None);
    }
    let left_at: u64 = cluster.nodes[2].resp().info("raft_commit_index").parse().unwrap();
    cluster.nodes[1..].iter().for_each(|node| wait_for_snapshot(node, left_at + 20));
    client.set("k", "new");
    cluster.nodes[0].start();
    eventually("the follower has caught up", SOON, || {
        let reply = Resp::connect(cluster.nodes[0].port).ok()?.call(&["GET", "k"]).ok()?;
        (reply == *"new").then_some(())
    });
    assert!(cluster.nodes[0].log().contains("Restarting, because"));
}

#[test]
fn a_snapshot_replaces_entries_that_are_damaged_on_the_leaders_disk() {
    let _shared = shared();
    let mut cluster = with_evicted_entries();
    for node in &cluster.nodes[1..] {
        let path = node.dir.join("wal-0000000000000003.log");
        let segment = fs::OpenOptions::new().write(true).open(path).unwrap();
        segment.write_all_at(&[0xff; 2_000], 10_000).unwrap();
    }
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    check(&cluster.nodes[0], 200, "missed", 59);
    assert!(cluster.nodes[0].log().contains(" received from "));
    assert!(cluster.nodes.iter().any(|node| node.log().contains("is missing or damaged")));
}

#[test]
fn a_log_of_many_overwrites_takes_a_bounded_part_of_the_disk() {
    let _shared = shared();
    let cluster = Cluster::start(3, &SMALL);
    let mut client = cluster.nodes[1].resp();
    let mut highest = 0;
    for round in 0..40 {
        overwrite(&mut client, 20, 20, &format!("part {round}"));
        let bytes = cluster.nodes.iter().map(Node::disk_bytes).max();
        highest = highest.max(bytes.unwrap());
    }
    println!("at most {highest} bytes of disk for 16 MB of overwrites");
    // The bound holds the log up to a snapshot, the part retained for followers, entries that come
    // while a snapshot is written, one current segment, spares and snapshots.
    let bound = 2 << 20;
    for node in &cluster.nodes {
        let what = format!("{} has dropped its old log", node.port);
        eventually(&what, SOON, || (node.disk_bytes() < bound).then_some(()));
    }
    assert!(highest < 2 * bound, "{highest} bytes");
}

#[test]
fn a_node_whose_directory_was_wiped_becomes_a_full_member_again() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &SMALL);
    for wiped in [2, 0] {
        let name = format!("wiped {wiped}");
        overwrite(&mut cluster.nodes[1].resp(), 100, 10, &name);
        cluster.nodes[wiped].kill();
        fs::remove_dir_all(&cluster.nodes[wiped].dir).unwrap();
        cluster.nodes[wiped].start();
        cluster.wait_until_ready();
        assert!(cluster.nodes[wiped].log().contains("Caught up with the log"));
        // The node counts again: with another one dead there is still a majority, which holds
        // everything.
        cluster.nodes[1].kill();
        let mut client = cluster.nodes[wiped].resp();
        client.set(&name, "a majority");
        check(&cluster.nodes[wiped], 100, &name, 9);
        cluster.nodes[1].start();
        cluster.wait_until_ready();
        check(&cluster.nodes[1], 100, &name, 9);
        assert_eq!(cluster.nodes[1].resp().get(&name).as_deref(), Some("a majority"));
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn a_large_snapshot_reaches_a_node_that_takes_a_while_to_verify_it() {
    let _shared = shared();
    let flags = ["--snapshot-log=16mb", "--segment-size=4mb"];
    let mut cluster = Cluster::start(3, &flags);
    cluster.nodes[0].kill();
    let mut client = cluster.nodes[1].resp();
    let value = "x".repeat(100_000);
    for round in 0..25 {
        let set = |key: i32| vec!["SET".into(), format!("large {round} {key}"), value.clone()];
        let replies = client.pipeline(&(0..20).map(set).collect::<Vec<_>>()).unwrap();
        assert!(replies.iter().all(|reply| reply.is_ok()), "{:?}", replies[0]);
    }
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    let mut client = cluster.nodes[0].resp();
    for round in 0..25 {
        let value = client.get(&format!("large {round} 19")).unwrap_or_default();
        assert_eq!(value.len(), 100_000, "round {round}");
    }
    let log = cluster.nodes[2].log();
    let sent = log.matches("Sending the snapshot").count();
    assert_eq!(sent, 1, "the snapshot was sent more than once");
}

#[test]
fn followers_that_are_up_need_no_snapshot_however_large_an_entry_is() {
    let _shared = shared();
    let cluster = Cluster::start(3, &SMALL[..2]);
    let mut clients = [cluster.nodes[0].resp(), cluster.nodes[1].resp()];
    let value = "x".repeat(300_000);
    for round in 0..100 {
        for client in &mut clients {
            client.set(&format!("k{}", round % 5), &value);
        }
    }
    for node in &cluster.nodes {
        assert!(!node.log().contains("Sending the snapshot"), "{} has sent one", node.port);
    }
}
