//! Directories with incremental snapshots: restarts, the tools, the feature level and transfers.

use std::fs;
use std::path::{Path, PathBuf};

use crate::backups::backup::for_node;
use crate::common::client::ask;
use crate::common::cluster::{Cluster, Node, run_to_end};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};

const VALUE_LEN: usize = 10_000;

fn value(number: usize) -> String {
    format!("{number:x<VALUE_LEN$}")
}

pub fn await_level(node: &Node, level: u8) {
    let is_reached = || node.resp().info("feature_level").parse::<u8>().unwrap() >= level;
    eventually("the feature level rises", SOON, || is_reached().then_some(()));
}

/// Writes this many strings, and a large hash.
fn fill(node: &Node, keys: usize) {
    let strings = (0..keys).map(|it| vec!["SET".into(), format!("k{it}"), value(it)]);
    let fields = (0..20).map(|it| vec!["HSET".into(), "hash".into(), it.to_string(), value(it)]);
    let (requests, mut client) =
        (Vec::<Vec<String>>::from_iter(strings.chain(fields)), node.resp());
    for part in requests.chunks(20) {
        let replies = client.pipeline(part).unwrap();
        assert!(replies.iter().all(|reply| reply.error().is_none()), "{replies:?}");
    }
}

#[track_caller]
fn assert_filled(node: &Node, keys: usize) {
    node.wait_until_ready();
    let client = &mut node.resp();
    for number in (0..keys).step_by(37) {
        assert!(client.get(&format!("k{number}")) == Some(value(number)), "k{number}");
    }
    assert!(ask(client, "HGET hash 19").text() == value(19));
}

#[track_caller]
fn succeed(line: &str) -> String {
    let (code, page, errors) = run(line);
    assert_eq!(code, Some(0), "{line}: {page}{errors}");
    page
}

/// Makes a backup, for which the node also takes a snapshot. Returns the path of the backup.
pub fn back_up(node: &Node) -> String {
    let index = |field| node.resp().info(field).parse::<u64>().unwrap();
    let (applied, file) = (index("raft_applied_index"), format!("{}.backup", node.dir.display()));
    succeed(&format!("backup --from 127.0.0.1:{} {file}", node.port));
    let is_recorded = || index("snapshot_index") >= applied && files(node, "image").len() == 1;
    eventually("the snapshot replaces the older one", SOON, || is_recorded().then_some(()));
    // This write follows the snapshot's record in the log.
    node.resp().set("synced", "yes");
    file
}

/// The files with this extension, from the oldest to the newest.
pub fn files(node: &Node, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(&node.dir).unwrap().map(|item| item.unwrap().path());
    let mut paths: Vec<_> = paths.filter(|it| it.extension() == Some(extension.as_ref())).collect();
    paths.sort();
    paths
}

#[test]
fn a_directory_is_converted_with_its_level_and_all_tools_read_it() {
    const KEYS: usize = 1_200;
    let _shared = shared();
    let mut cluster = Cluster::start(1, &["--feature-level", "8"]);
    let node = &mut cluster.nodes[0];
    await_level(node, 8);
    fill(node, KEYS);
    node.resp().set("deleted", "later");
    back_up(node);
    assert_eq!((files(node, "keys").len(), files(node, "values").len()), (0, 0));
    succeed(&format!("backup inspect {}", files(node, "image")[0].display()));

    node.kill();
    let flag = node.flags.iter().position(|it| it == "--feature-level").unwrap();
    node.flags.drain(flag..flag + 2);
    node.start();
    assert_filled(node, KEYS);
    await_level(node, 9);
    back_up(node);
    let (first, values) = (files(node, "keys"), files(node, "values"));
    assert_eq!((first.len(), values.len()), (1, 1));

    node.kill();
    node.start();
    assert_filled(node, KEYS);
    ask(&mut node.resp(), "DEL deleted");
    let backup = back_up(node);
    let second = files(node, "keys");
    assert_eq!((second.len(), &second[0], files(node, "values")), (2, &first[0], values));
    assert!(fs::metadata(&second[1]).unwrap().len() < 5 << 20);
    succeed(&format!("backup inspect {backup}"));

    node.kill();
    let check = format!("check {}", node.dir.display());
    let (aside, name) = (PathBuf::from(backup), first[0].display().to_string());
    fs::rename(&first[0], &aside).unwrap();
    let (code, page, _) = run(&check);
    for (code, text) in [(code, page), run_to_end(node.command(), SOON)] {
        assert!(code == Some(65) && text.contains(&format!("{name}: missing")), "{text}");
    }
    fs::rename(&aside, &first[0]).unwrap();
    assert!(succeed(&check).contains("can start"));
    let (code, page, errors) = for_node(&["recover", "--yes"], node);
    assert_eq!(code, Some(0), "{page}{errors}");
    node.start();
    assert_filled(node, KEYS);
    assert_eq!(node.resp().get("deleted"), None);
}

/// Wipes a member and lets it catch up, after `prepare` has seen the newest key file of each other.
fn catch_up_after(prepare: &dyn Fn(&Path)) -> Cluster {
    const KEYS: usize = 600;
    let flags = ["--snapshot-log=1mb", "--max-retained-log=0"];
    let mut cluster = Cluster::start(3, &flags);
    await_level(&cluster.nodes[2], 9);
    fill(&cluster.nodes[2], KEYS);
    cluster.nodes[0].kill();
    fs::remove_dir_all(&cluster.nodes[0].dir).unwrap();
    for node in &cluster.nodes[1..] {
        assert_filled(node, KEYS);
        // Its latest snapshot may be an image from the leader.
        node.resp().set("after", "it");
        back_up(node);
        prepare(files(node, "keys").last().expect("a key file"));
    }
    let wiped = &mut cluster.nodes[0];
    wiped.start();
    // A leader waits for 40 election timeouts before it suspects its snapshot.
    let has_snapshot =
        || wiped.log().contains(" received from ") && !files(wiped, "image").is_empty();
    eventually("a snapshot arrives", 4 * SOON, || has_snapshot().then_some(()));
    assert_filled(wiped, KEYS);
    cluster
}

#[test]
fn an_empty_member_gets_an_image_of_the_key_files() {
    let _shared = shared();
    catch_up_after(&|_| {});
}

#[test]
#[ignore = "long: .ci/release"]
fn an_empty_member_catches_up_although_the_key_files_of_the_others_have_rotted() {
    let _shared = shared();
    let cluster = catch_up_after(&|file| {
        fs::write(file, vec![0; fs::metadata(file).unwrap().len() as usize]).unwrap();
    });
    assert!(cluster.nodes.iter().any(|node| node.log().contains(".keys: snapshot damaged")));
}

#[test]
fn check_does_not_take_an_archive_for_an_unused_directory() {
    let archive = tempfile::tempdir().unwrap();
    let log = archive.path().join("0123456789abcdef");
    fs::create_dir(&log).unwrap();
    fs::write(log.join("head"), "any").unwrap();
    let (code, page, _) = run(&format!("check {}", archive.path().display()));
    assert!(code == Some(2) && page.contains("archive verify"), "{code:?}: {page}");
}
