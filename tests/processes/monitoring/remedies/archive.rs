//! Archives that fail or lack something, and flushes that can be undone.

use std::fs;
use std::path::PathBuf;

use super::Kind;
use super::raised::{Ended, Raised, cluster, restart, restart_with, say};
use crate::backups::archive::{wait_until_archived, write};
use crate::cluster::preload::{
    control_clock, control_syncs, delay_syncs, shift_clock, stall_syncs,
};
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually};
use crate::storage::damage::take_snapshot;

const FLAGS: [&str; 3] = ["--snapshot-log=64kb", "--segment-size=64kb", "--max-retained-log=100kb"];

/// Restarts the only node with a new archive. Returns its directory.
fn add_archive(cluster: &mut Cluster) -> PathBuf {
    let dir = cluster.scratch.path().join("archive");
    fs::create_dir(&dir).unwrap();
    restart_with(&mut cluster.nodes[0], &format!("--archive={}", dir.display()));
    dir
}

/// Lets hours pass for the only node.
fn pass(node: &mut Node, hours: i64) {
    control_clock(node);
    shift_clock(node, hours * 3600);
    restart(node);
}

pub fn mend_the_archive(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(1, &[]);
    let (dir, node) = (add_archive(&mut cluster), &cluster.nodes[0]);
    wait_until_archived(node);
    fs::rename(&dir, dir.with_extension("away")).unwrap();
    write(node, 1);
    let raised = Raised::at(node, kind, "check the archive");
    assert!(raised.cause.contains(dir.to_str().unwrap()), "{}", raised.cause);
    fs::rename(dir.with_extension("away"), &dir).unwrap();
    raised.ends(node)
}

pub fn wait_for_the_upload(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(1, &FLAGS);
    // The log no longer begins at its first entry, so the archive needs a snapshot.
    write(&cluster.nodes[0], 50);
    take_snapshot(&cluster.nodes[0]);
    control_syncs(&mut cluster.nodes[0]);
    stall_syncs(&cluster.nodes[0], "/snapshots/");
    add_archive(&mut cluster);
    let node = &cluster.nodes[0];
    let raised = Raised::at(node, kind, "wait for the upload");
    delay_syncs(node, 0);
    raised.ends(node)
}

pub fn look_at_the_gap(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(1, &FLAGS);
    let (dir, node) = (add_archive(&mut cluster), &mut cluster.nodes[0]);
    wait_until_archived(node);
    fs::rename(&dir, dir.with_extension("away")).unwrap();
    write(node, 800);
    eventually("the log is dropped", SOON, || {
        write(node, 1);
        (node.info_number("dir_bytes") < 4 << 20).then_some(())
    });
    fs::rename(dir.with_extension("away"), &dir).unwrap();
    let raised = Raised::at(node, kind, "The warning lasts a day");
    wait_until_archived(node);
    // Its exit code reports the gap too.
    let (_, history, _) =
        raised.result("nodesync archive log", &[("ARCHIVE", dir.to_str().unwrap())]);
    assert_eq!(history.matches("restorable from").count(), 2, "{history}");
    pass(node, 25);
    raised.ends(node)
}

pub fn undo_the_flush(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(1, &[]);
    let node = &mut cluster.nodes[0];
    say(node, "FLUSHALL");
    let raised = Raised::at(node, kind, "if it was a mistake");
    let [dir, file] =
        [&node.dir, &node.dir.with_extension("jsonl")].map(|it| it.display().to_string());
    let history = raised.run("nodesync archive log", &[("DIR", &dir)]);
    let flush = history.lines().find(|line| line.contains("FLUSHALL")).expect(&history);
    let (index, port) = (flush.split_whitespace().nth(1).unwrap(), node.port.to_string());
    let values = [("DIR", &*dir), ("INDEX", index), ("FILE", &file), ("NODE", &port)];
    raised.run("nodesync export", &values);
    raised.run("nodesync import", &values);
    // The cause says until when the warning lasts.
    pass(node, 2);
    raised.ends(node)
}
