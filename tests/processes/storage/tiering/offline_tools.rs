//! The tools that read a directory or an archive have less memory than the log and the data take.

use super::helpers::{noise, send_all};
use crate::backups::undo::wait_until_archived;
use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::tool::{command, limited, result_of};
use crate::common::{busy, shared};
use crate::storage::key_files::await_level;

/// The memory of a tool.
const LIMIT_MB: u64 = 100;

#[track_caller]
fn succeed_in_little_memory(line: &str) -> String {
    let output = limited(&command(line), "-d", LIMIT_MB).output().unwrap();
    let (code, output, errors) = result_of(output);
    assert_eq!(code, Some(0), "{line}: {errors}");
    output
}

#[test]
fn check_and_recover_read_a_log_that_is_longer_than_their_memory() {
    const WRITES: usize = 2_000;
    let _shared = shared();
    let flags = ["--snapshot-log=1gb", "--maxmemory=0", "--segment-size=1mb"];
    let mut cluster = Cluster::start(1, &flags);
    let (node, long) = (&mut cluster.nodes[0], noise(0, 60_000));
    let write = |it: usize| [format!("SET long {it}{long}"), "INCR writes".to_string()];
    for first in (0..WRITES).step_by(10) {
        send_all(node, (first..first + 10).flat_map(write));
    }
    let cut = node.info_number("raft_commit_index") + 1;
    send_all(node, (0..100).flat_map(write));
    node.kill();

    let dir = node.dir.display();
    let report = succeed_in_little_memory(&format!("check {dir}"));
    assert!(report.contains("at index 0,"), "{report}");
    let recover = format!("recover --yes --before {cut} {} --dir {dir}", node.port);
    assert_eq!(succeed_in_little_memory(&recover).matches("\"long\"").count(), 100);
    node.start();
    node.wait_until_ready();
    assert_eq!(ask(&mut node.resp(), "GET writes").number(), Some(WRITES as u64));
    assert!(node.resp().get("long") == Some(format!("{}{long}", WRITES - 1)));
}

#[test]
#[ignore = "it replays 150 MB several times: .ci/release"]
fn a_replay_keeps_no_pages_that_its_writes_have_only_read() {
    const FIELDS: usize = 15_000;
    let (_busy, scratch) = (busy(), tempfile::tempdir().unwrap());
    let archive = scratch.path().to_str().unwrap();
    let flags = ["--maxmemory=64mb", "--maxdisk=2gb", "--segment-size=1mb", "--archive", archive];
    let mut cluster = Cluster::start(1, &flags);
    let (node, long) = (&mut cluster.nodes[0], noise(0, 10_000));
    await_level(node, 9);
    for first in (0..FIELDS).step_by(100) {
        send_all(node, (first..first + 100).map(|it| format!("HSET hash {it} {long}")));
    }
    send_all(node, (0..FIELDS).map(|it| format!("HSETNX hash {it} other")));
    wait_until_archived(node);
    node.kill();
    let (port, dir) = (node.port, node.dir.display());
    for line in [
        format!("archive verify {archive}"),
        format!("archive log {archive}"),
        format!("restore --archive {archive} {port} --dir {dir}.restored"),
        format!("recover --yes {port} --dir {dir}"),
    ] {
        succeed_in_little_memory(&line);
    }
    node.start();
    node.wait_until_ready();
    assert_eq!(ask(&mut node.resp(), "HLEN hash").number(), Some(FIELDS as u64));
    assert!(ask(&mut node.resp(), "HGET hash 7") == *long);
}
