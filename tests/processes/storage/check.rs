//! `nodesync check` against real starts, after harm to each file of a directory in turn.

use std::fs;
use std::path::{Path, PathBuf};

use crate::common::client::ask;
use crate::common::cluster::{Cluster, Node, contents};
use crate::common::tool::run;
use crate::common::{SOON, busy, eventually};
use crate::storage::damage::{take_snapshot, value};
use crate::storage::key_files::await_level;

type Files = Vec<(PathBuf, Vec<u8>)>;

/// The exit code with which the node refuses its directory; `None` if it starts.
fn refusal(node: &mut Node) -> Option<i32> {
    let starts = |node: &Node| node.log().matches("Recovered up to index").count();
    let before = starts(node);
    node.start();
    eventually("the node starts or ends", SOON, || {
        (starts(node) > before || !node.runs()).then_some(())
    });
    if starts(node) > before {
        node.kill();
        return None;
    }
    node.wait(SOON).code()
}

/// Gives the node these files. Returns a description if `check` and the start disagree.
fn disagreement(node: &mut Node, files: &Files, harm: &str) -> Option<String> {
    fs::remove_dir_all(&node.dir).unwrap();
    fs::create_dir(&node.dir).unwrap();
    files.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
    let (code, page, _) = run(&format!("check {}", node.dir.display()));
    assert!(contents(&node.dir) == *files, "{harm}: check has changed the directory");
    let can_start = page.contains(": can start");
    let refusal = refusal(node);
    let agrees = match refusal {
        None => can_start && code == Some(if page.contains("DAMAGED") { 65 } else { 0 }),
        Some(_) => !can_start && code == refusal,
    };
    (!agrees)
        .then(|| format!("{harm}: the start ends with {refusal:?}, check with {code:?}: {page}"))
}

fn has_prefix(path: &Path, prefix: &str) -> bool {
    path.file_name().unwrap().to_str().unwrap().starts_with(prefix)
}

/// The directory after each kind of harm, with a description.
fn harmed(sound: &Files, dir: &Path) -> Vec<(String, Files)> {
    let mut all = vec![("no harm".to_owned(), sound.clone())];
    for (at, (path, bytes)) in sound.iter().enumerate() {
        let mut with = |harm: &str, bytes: Option<Vec<u8>>| {
            let mut files = sound.clone();
            files.splice(at..=at, bytes.map(|bytes| (path.clone(), bytes)));
            all.push((format!("{} is {harm}", path.display()), files));
        };
        with("removed", None);
        if !bytes.is_empty() {
            with("emptied", Some(Vec::new()));
            let mut damaged = bytes.clone();
            damaged[bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) / 2] ^= 0x55;
            with("damaged", Some(damaged));
        }
    }
    let without_log = sound.iter().filter(|(path, _)| !has_prefix(path, "wal-"));
    all.push(("the log is removed".into(), without_log.cloned().collect()));
    for name in ["preloading", "void-entries", "starting"] {
        let mut files = [&sound[..], &[(dir.join(name), b"nonsense".to_vec())]].concat();
        files.sort();
        all.push((format!("{name} is added"), files));
    }
    all
}

/// Stops the cluster, and harms the files of its first node. They include one for each of `kinds`.
fn assert_agreement(mut cluster: Cluster, kinds: &[&str]) {
    for node in &mut cluster.nodes {
        if node.runs() {
            node.stop();
        }
    }
    let node = &mut cluster.nodes[0];
    let sound = contents(&node.dir);
    for kind in kinds {
        assert!(sound.iter().any(|(path, _)| path.to_str().unwrap().contains(kind)), "no {kind}");
    }
    let cases = harmed(&sound, &node.dir);
    let wrong = cases.iter().filter_map(|(harm, files)| disagreement(node, files, harm));
    let wrong = Vec::from_iter(wrong);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A cluster whose first node has a snapshot, and several segments after it.
fn filled(size: usize, flags: &[&str]) -> Cluster {
    let cluster = Cluster::start(size, &[&["--segment-size=64kb"], flags].concat());
    let node = &cluster.nodes[0];
    await_level(node, 9);
    let client = &mut node.resp();
    (0..10).for_each(|key| client.set(&key.to_string(), &value(key, 0)));
    take_snapshot(node);
    (10..30).for_each(|key| client.set(&key.to_string(), &value(key, 0)));
    assert!(ask(client, "GET 29") == *value(29, 0));
    cluster
}

#[test]
fn check_agrees_with_the_start_of_a_single_node() {
    let _busy = busy();
    assert_agreement(filled(1, &[]), &["identity", "wal-", "segments-", ".image"]);
}

#[test]
fn check_agrees_with_the_start_of_a_single_node_with_cold_values() {
    let _busy = busy();
    assert_agreement(filled(1, &["--maxmemory=64mb", "--maxdisk=1gb"]), &[".keys", ".values"]);
}

#[test]
fn check_agrees_with_the_start_of_a_member_that_its_peers_can_mend() {
    let _busy = busy();
    assert_agreement(filled(2, &["--maxmemory=64mb", "--maxdisk=1gb"]), &[".keys", ".values"]);
}

#[test]
fn check_agrees_with_the_start_of_a_node_that_has_not_met_its_peers() {
    let _busy = busy();
    let mut cluster = Cluster::new(2, &["--segment-size=64kb"]);
    assert_eq!(refusal(&mut cluster.nodes[0]), None);
    assert_agreement(cluster, &["identity", "wal-"]);
}

#[test]
fn check_agrees_with_the_start_of_a_member_that_keeps_old_segments_for_a_peer() {
    let _busy = busy();
    let mut cluster = Cluster::start(3, &["--segment-size=64kb"]);
    let leader = &cluster.nodes[2];
    await_level(leader, 9);
    // A log is kept only while it is shorter than the data.
    assert!(ask(&mut leader.resp(), "SETRANGE large 2000000 x").error().is_none());
    take_snapshot(leader);
    cluster.nodes.swap(0, 2);
    cluster.nodes[2].kill();
    let client = &mut cluster.nodes[0].resp();
    (0..8).for_each(|_| client.set("key", &"x".repeat(40_000)));
    take_snapshot(&cluster.nodes[0]);
    client.set("key", "last");
    assert_agreement(cluster, &[".index"]);
}
