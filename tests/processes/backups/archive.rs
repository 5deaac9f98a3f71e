//! `--archive` on real nodes. The unit tests of `src/persistence/archive/upload` prove its times.

use std::fs;
use std::process::Command;

use crate::backups::undo::catalogs;
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::monitoring::web::get;

/// Writes this many values of 10 KB. Returns the commit index after them.
pub fn write(node: &Node, count: usize) -> u64 {
    let mut client = node.resp();
    for number in 0..count {
        let request = ["SET", "key", &format!("{number:10}").repeat(1_000)];
        eventually("a write succeeds", SOON, || {
            client.call(&request).unwrap().is_ok().then_some(())
        });
    }
    node.info_number("raft_commit_index")
}

pub fn wait_until_archived(node: &Node) {
    let index = node.info_number("raft_commit_index");
    eventually("the archive has all writes, and a snapshot", 2 * SOON, || {
        let has_all = node.info_number("archive_last_index") >= index;
        let has_snapshot = node.info_number("archive_snapshot_index") > 0;
        (has_all && has_snapshot && node.resp().info("archive_restorable") == "yes").then_some(())
    });
}

fn wait_for_condition(node: &Node, kind: &str) {
    eventually(kind, SOON, || {
        let metrics = get(node.port, "/metrics", "").1;
        let label = format!("kind=\"{kind}\"");
        metrics.lines().any(|line| line.contains(&label) && line.ends_with(" 1")).then_some(())
    });
}

#[test]
fn the_archive_gets_each_entry_through_an_outage_a_failover_and_a_stop() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let (dir, away) = (scratch.path().join("archive"), scratch.path().join("away"));
    fs::create_dir(&dir).unwrap();
    let flags = ["--archive", dir.to_str().unwrap(), "--snapshot-log=64kb"];
    let mut cluster = Cluster::start(3, &flags);
    cluster.nodes.iter().for_each(wait_until_archived);

    fs::rename(&dir, &away).unwrap();
    let written = write(&cluster.nodes[0], 50);
    for node in &cluster.nodes {
        eventually("the outage shows, and a snapshot covers entries", SOON, || {
            let is_named = node.resp().info("archive_error").contains(dir.to_str().unwrap());
            let is_covered =
                node.info_number("snapshot_index") > node.info_number("archive_last_index");
            (is_named && is_covered).then_some(())
        });
    }
    // Only the disks of the former followers have those entries then.
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[..2].iter_mut().for_each(Node::start);
    cluster.nodes[..2].iter().for_each(Node::wait_until_ready);
    fs::rename(&away, &dir).unwrap();
    cluster.nodes[..2].iter().for_each(wait_until_archived);
    assert!(catalogs(&dir)[0].reach(0) >= written, "{:?}", catalogs(&dir)[0].spans());
    assert_eq!(cluster.nodes[1].info_number("archive_gap_time"), 0);

    let last = write(&cluster.nodes[1], 1);
    cluster.nodes[0].kill();
    cluster.nodes[1].stop();
    let has_given_up = cluster.nodes[1].log().contains("before the archive has");
    assert!(catalogs(&dir)[0].reach(0) >= last || has_given_up);
}

#[test]
fn an_outage_beyond_the_bound_fills_no_disk_and_leaves_a_reported_gap() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let (dir, away) = (scratch.path().join("archive"), scratch.path().join("away"));
    fs::create_dir(&dir).unwrap();
    let archive = format!("--archive={}", dir.display());
    let flags =
        [&*archive, "--snapshot-log=64kb", "--segment-size=64kb", "--max-retained-log=100kb"];
    let cluster = Cluster::start(1, &flags);
    let node = &cluster.nodes[0];
    wait_until_archived(node);

    fs::rename(&dir, &away).unwrap();
    let (code, _, errors) = run(&format!("config check {} {archive}", node.port));
    assert!(code == Some(78) && errors.contains("--archive"), "{errors}");
    let lost = write(node, 10);
    write(node, 800);
    eventually("the log is dropped", SOON, || {
        write(node, 1);
        (node.info_number("dir_bytes") < 4 << 20).then_some(())
    });
    wait_for_condition(node, "archive_behind");
    let (code, page, _) = run(&format!("status --node {}", node.port));
    assert!(code != Some(0) && page.contains(dir.to_str().unwrap()), "{page}");

    fs::rename(&away, &dir).unwrap();
    wait_for_condition(node, "archive_gap");
    wait_until_archived(node);
    eventually("the gap is logged", SOON, || node.log().find("Gap in the archive"));
    let catalog = &catalogs(&dir)[0];
    assert_eq!(catalog.spans().len(), 2, "{:?}", catalog.spans());
    assert!(catalog.object_with(lost).unwrap_err().to_string().contains("never archived"));
}

#[test]
fn each_group_has_its_folder_marks_its_progress_and_deletes_old_history() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let archive = format!("--archive={}", scratch.path().display());
    let groups =
        Groups::start([1, 1], &[&archive, "--archive-keep=1s", "--archive-snapshot-every=1s"]);
    let written = write(groups.node(1), 3);
    groups.nodes().for_each(wait_until_archived);
    eventually("the heads name their groups, and old entries are deleted", SOON, || {
        let found = catalogs(scratch.path());
        let [first, second] = [0, 1].map(|at| found[at].head.identity);
        if (first.group.0, second.group.0, first.cluster) != (1, 2, second.cluster) {
            return None;
        }
        let has_base = found[0].snapshots.first().is_some_and(|name| name.index >= written);
        (has_base && found[0].entries.iter().all(|name| name.last > written)).then_some(())
    });
}

#[test]
fn an_archive_that_hangs_stops_no_write_and_no_shutdown() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let mut cluster = Cluster::start(1, &["--archive", scratch.path().to_str().unwrap()]);
    let node = &mut cluster.nodes[0];
    wait_until_archived(node);
    let head =
        scratch.path().join(node.resp().info("cluster_id")).join(format!("heads/{:020}", 999));
    node.kill();
    // Opening a pipe without a writer blocks like a dead network mount.
    fs::create_dir_all(head.parent().unwrap()).unwrap();
    assert!(Command::new("mkfifo").arg(&head).status().unwrap().success());
    node.start();
    node.wait_until_ready();
    write(node, 1);
    node.stop();
    assert!(node.log().contains("Stopping before the archive has"), "{}", node.log());
}
