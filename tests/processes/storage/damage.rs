//! Damage to the files of a node that has no peer to mend it.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use nodesync::rng::Rng;

use crate::common::client::{Resp, ask};
use crate::common::cluster::{Cluster, Node, run_to_end};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::monitoring::health::condition;

pub const VALUE_LEN: usize = 4000;

/// A value that LZ4 cannot shorten.
pub fn value(key: usize, round: u64) -> String {
    let mut rng = Rng::new(key as u64 * 1000 + round);
    (0..VALUE_LEN / 8)
        .flat_map(|_| rng.bits().to_le_bytes())
        .map(|it| char::from(48 + it % 64))
        .collect()
}

fn write(node: &Node, keys: Range<usize>) {
    let mut client = node.resp();
    keys.for_each(|key| client.set(&key.to_string(), &value(key, 0)));
}

pub fn take_snapshot(node: &Node) {
    let index = node.info_number("raft_commit_index");
    eventually("the snapshot", SOON, || {
        ask(&mut node.resp(), "BGREWRITEAOF");
        (node.info_number("snapshot_index") >= index).then_some(())
    });
}

fn files(node: &Node, prefix: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(&node.dir).unwrap().flatten();
    let wanted = all.filter(|it| it.file_name().to_str().unwrap().starts_with(prefix));
    let mut paths: Vec<_> = wanted.map(|it| it.path()).collect();
    paths.sort();
    paths
}

/// Flips these bits in the value of a key, in each file with this prefix that has it.
fn flip(node: &Node, prefix: &str, key: usize, mask: u8) {
    let value = value(key, 0).into_bytes();
    let flip_in = |path: &PathBuf| {
        let at = memchr::memmem::find(&fs::read(path).ok()?, &value[..32])?;
        let file = fs::File::options().write(true).open(path).ok()?;
        file.write_all_at(&[value[0] ^ mask], at as u64).ok()
    };
    assert!(files(node, prefix).iter().filter_map(flip_in).count() > 0, "no {prefix} has {key}");
}

/// The keys that the node lacks. All others have their values.
fn missing(node: &Node, keys: Range<usize>) -> Vec<usize> {
    let mut client = node.resp();
    keys.filter(|key| {
        client.get(&key.to_string()).inspect(|it| assert!(*it == value(*key, 0))).is_none()
    })
    .collect()
}

/// Recovers a directory that is refused otherwise, and starts it. Returns the tool's report.
fn recover(node: &mut Node) -> String {
    let line = format!("recover --yes {} --dir {}", node.port, node.dir.display());
    assert_eq!(run(&format!("check {}", node.dir.display())).0, Some(65));
    assert_ne!(run(&line).0, Some(0));
    let (code, report, errors) = run(&format!("{line} --drop-damaged"));
    assert_eq!(code, Some(0), "{report}{errors}");
    node.start();
    node.wait_until_ready();
    report
}

#[test]
fn a_missing_newest_segment_is_refused_like_any_other_damage() {
    let _shared = shared();
    // With long segments it is the only one.
    for (flag, kept) in [("--segment-size=64kb", 70), ("--segment-size=1mb", 10)] {
        let mut cluster = Cluster::start(1, &[flag]);
        let node = &mut cluster.nodes[0];
        write(node, 0..10);
        take_snapshot(node);
        write(node, 10..100);
        node.kill();
        fs::remove_file(files(node, "wal-").pop().unwrap()).unwrap();
        let (code, said) = run_to_end(node.command(), SOON);
        assert!(
            code == Some(65) && said.contains("missing") && said.contains("--drop-damaged"),
            "{said}"
        );
        assert!(recover(node).contains("LOST"));
        let first = missing(node, 0..101)[0];
        assert!(first >= kept && missing(node, 0..100) == Vec::from_iter(first..100), "{first}");
    }
}

#[test]
fn the_scrubber_replaces_a_damaged_segment_before_a_start_needs_it() {
    let _shared = shared();
    // In a sealed segment, and in the one that is being written.
    for key in [3, 39] {
        let mut cluster = Cluster::start(1, &["--segment-size=128kb", "--scrub-every=1"]);
        let node = &mut cluster.nodes[0];
        write(node, 0..40);
        flip(node, "wal-", key, 4);
        condition(node, "disk_damage", 0);
        eventually("the segment goes", SOON, || {
            let log = node.log();
            let name = log.split_once("Damage on the disk: ")?.1.split_once(':')?.0;
            (!node.dir.join(name).exists()).then_some(())
        });
        node.kill();
        node.start();
        node.wait_until_ready();
        assert_eq!(missing(node, 0..40), [0; 0]);
    }
}

#[test]
fn recover_skips_damage_that_the_snapshot_covers_and_stops_at_any_other() {
    let _shared = shared();
    for (key, lost) in [(5, 20..20), (15, 15..20)] {
        let mut cluster = Cluster::start(1, &["--segment-size=1mb"]);
        let node = &mut cluster.nodes[0];
        write(node, 0..10);
        take_snapshot(node);
        write(node, 10..20);
        node.stop();
        flip(node, "wal-", key, 4);
        // The log also tells whose it is.
        if key == 5 {
            fs::write(node.dir.join("identity"), "damaged").unwrap();
        }
        let report = recover(node);
        assert_eq!(report.contains("\"19\""), !lost.is_empty(), "{report}");
        assert_eq!(missing(node, 0..20), Vec::from_iter(lost));
    }
}

#[test]
fn recover_corrects_a_flipped_bit_in_a_snapshot_and_names_the_cost_of_worse_damage() {
    let _shared = shared();
    // An image, and key files.
    for (keys, mask) in [(300, 4), (300, 0xff), (1200, 4), (1200, 0xff)] {
        let mut cluster = Cluster::start(1, &["--segment-size=1mb"]);
        let node = &mut cluster.nodes[0];
        write(node, 0..keys);
        take_snapshot(node);
        write(node, keys..keys + 1);
        node.stop();
        flip(node, "snapshot-", 7, mask);
        let (report, lost) = (recover(node), missing(node, 0..keys + 1));
        if mask == 4 {
            assert!(lost.is_empty() && report.contains("whole again"), "{lost:?}: {report}");
        } else {
            assert!(lost.contains(&7) && lost.len() < 140 && !lost.contains(&keys), "{lost:?}");
            assert!(report.contains("Keys are LOST from slot"), "{report}");
        }
    }
}

#[test]
fn recover_goes_on_after_an_entry_that_needs_a_damaged_value() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &["--maxmemory=64mb", "--maxdisk=1gb"]);
    let node = &mut cluster.nodes[0];
    write(node, 0..10);
    take_snapshot(node);
    ask(&mut node.resp(), "APPEND 0 more");
    write(node, 10..20);
    node.kill();
    flip(node, "snapshot-", 0, 4);
    assert!(recover(node).contains("incomplete: '0'"));
    assert_eq!(missing(node, 1..20), [0; 0]);
}

#[test]
fn members_that_have_all_lost_their_logs_found_no_empty_cluster() {
    let _shared = shared();
    let mut cluster = Cluster::start(2, &[]);
    for (key, node) in cluster.nodes.iter().enumerate() {
        write(node, key..key + 1);
        take_snapshot(node);
    }
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster
        .nodes
        .iter()
        .flat_map(|it| files(it, "wal-"))
        .for_each(|it| fs::remove_file(it).unwrap());
    let [older, newer] = [0, 1].map(|it| cluster.nodes[it].dir.display().to_string());
    let (code, page, _) = run(&format!("check {older} {newer}"));
    assert!(code == Some(65) && page.contains(&format!("Most complete: {newer}")), "{page}");

    cluster.start_all();
    eventually("the refusal", SOON, || {
        let reply = Resp::connect(cluster.nodes[0].port).ok()?.call(&["DBSIZE"]).ok()?;
        assert!(reply.error().is_some(), "{reply:?}");
        cluster.nodes[0].log().find("nodesync recover")
    });
    cluster.nodes.iter_mut().for_each(Node::kill);
    let (_, report, errors) =
        run(&format!("recover --yes --drop-damaged {} --dir {newer}", cluster.nodes[1].port));
    assert!(report.contains("Recovered 3 keys"), "{report}{errors}");
}

#[test]
fn a_running_node_replaces_a_log_that_somebody_has_removed() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &["--segment-size=64kb"]);
    let node = &mut cluster.nodes[0];
    write(node, 0..40);
    files(node, "wal-").into_iter().for_each(|path| fs::remove_file(path).unwrap());
    eventually("a snapshot", SOON, || node.log().find("Snapshot at index"));
    node.stop();
    node.start();
    node.wait_until_ready();
    assert_eq!(missing(node, 0..40), [0; 0]);
}
