//! What people see of several groups: `nodesync slots`, `status` and `top`, the figures of a node,
//! and the maps for clients of Redis Cluster.

use std::fs::{self, File};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::common::client::Reply;
use crate::common::cluster::{Cluster, KillOnDrop, Node};
use crate::common::groups::{Groups, extension_of, key_in};
use crate::common::tool::{command, run, wait};
use crate::common::{SOON, eventually, shared};
use crate::monitoring::web::get;

/// `nodesync slots` while it runs, with its output in a file.
struct Watcher {
    process: KillOnDrop,
    output: NamedTempFile,
}

impl Watcher {
    fn start(port: u16, words: &str) -> Watcher {
        let output = NamedTempFile::new().unwrap();
        let file = || File::options().append(true).open(output.path()).unwrap();
        let mut command = command(&format!("slots {words} --at 127.0.0.1:{port}"));
        let process = KillOnDrop(command.stdout(file()).stderr(file()).spawn().unwrap());
        Watcher { process, output }
    }

    #[track_caller]
    fn wait_for(&self, words: &str) {
        let said = || fs::read_to_string(self.output.path()).unwrap();
        eventually(words, SOON, || said().contains(words).then_some(()));
    }

    #[track_caller]
    fn ends_with(mut self, code: i32, words: &str) {
        let status = wait(&mut self.process.0);
        let said = fs::read_to_string(self.output.path()).unwrap();
        assert!(status.code() == Some(code) && said.contains(words), "{status}: {said}");
    }
}

fn slots(node: &Node, words: &str) -> (Option<i32>, String, String) {
    run(&format!("slots {words} --at 127.0.0.1:{}", node.port))
}

/// A page with one blank between its words.
fn squeezed(page: &str) -> String {
    let line = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ") + "\n";
    page.lines().map(line).collect()
}

#[track_caller]
fn text(node: &Node, words: &[&str]) -> String {
    match node.resp().call(words).unwrap() {
        Reply::Bulk(bytes) => String::from_utf8(bytes).unwrap(),
        other => panic!("{words:?}: {other:?}"),
    }
}

#[track_caller]
fn assert_has(page: &str, parts: &[&str]) {
    for part in parts {
        assert!(page.contains(part), "no {part:?} in:\n{page}");
    }
}

/// Starts two groups of one node. A move of slot 0 with `--rate 1` lasts for hours.
fn groups_with_a_long_value() -> Groups {
    let groups = Groups::start([1, 1], &[]);
    groups.node(1).resp().set(&key_in(0..=0, "long"), &"x".repeat(50_000));
    groups
}

#[test]
fn a_move_shows_everywhere_and_outlives_its_tool() {
    let _shared = shared();
    let groups = groups_with_a_long_value();
    let (first, second) = (groups.node(1), groups.node(2));
    let watcher = Watcher::start(first.port, "move 0-99 --to 2 --rate 1");
    // 50,000 bytes at one a second.
    watcher.wait_for("0 of 100 slots moved, 1b/s, 13h 5");
    kill_process(Pid::from_child(&watcher.process.0), Signal::INT).unwrap();
    watcher.ends_with(130, "the move goes on; `nodesync slots cancel --node ");

    let port = first.port;
    let row = format!("\n1 serving 0-16383 2 {port} 127.0.0.1:{port} 0-99 to group 2, 1b/s, 13h ");
    eventually("the other group hears of the move", SOON, || {
        squeezed(&slots(second, "").1).contains(&row).then_some(())
    });
    let member = format!("\n2 {0} 127.0.0.1:{0} leader ", second.port);
    for tool in ["status", "top -n 1"] {
        eventually(&format!("{tool} shows both groups"), SOON, || {
            let page = squeezed(&run(&format!("{tool} 127.0.0.1:{port}")).1);
            let parts = ["healthy: cluster nodesync ", ", 2 groups\n", &row, &member];
            parts.iter().all(|part| page.contains(part)).then_some(())
        });
    }
    let status = run(&format!("status -o json 127.0.0.1:{port}")).1;
    for json in [status, get(port, "/api/status", "").1] {
        let group = &serde_json::from_str::<Value>(&json).unwrap()["groups"][0];
        assert_eq!((&group["moving"], &group["to"]), (&json!([[0, 99]]), &json!(2)), "{json}");
        assert!(group["bytes_per_second"] == 1 && group["seconds_left"].is_u64(), "{json}");
    }
    assert_has(&text(second, &["INFO", "groups"]), &["group_id:2\r", ",moving=0-99,to=2,"]);
    eventually("the other group hears the rate", SOON, || {
        text(second, &["INFO", "groups"]).contains(",bytes_per_second=1,").then_some(())
    });
    let metrics = get(port, "/metrics", "").1;
    assert_has(&metrics, &["\nnodesync_slots_moving 100\n", "\nnodesync_groups_known 2\n"]);
    assert_has(&metrics, &["\nnodesync_move_bytes_per_second 1\n"]);
}

#[test]
fn a_cancelled_move_fails_with_its_reason_and_the_next_one_succeeds() {
    let _shared = shared();
    let groups = groups_with_a_long_value();
    let (first, second) = (groups.node(1), groups.node(2));
    let watcher = Watcher::start(second.port, "move 0-99 --to 2 --rate 1");
    watcher.wait_for("0 of 100 slots moved");
    for (words, code) in [("move 0-9 --to 2", 1), ("move 0-9 --to 7", 1), ("move 9-0 --to 2", 2)] {
        assert_eq!(slots(first, words).0, Some(code), "{words}");
    }
    assert_eq!(slots(first, "cancel").0, Some(0));
    watcher.ends_with(1, "the move has ended early: cancelled. Not moved: 0-99\n");

    Watcher::start(second.port, "move 0-99 --to 2").ends_with(0, "group 2 owns slots 0-99\n");
    assert_has(&squeezed(&slots(second, "list").1), &["\n2 serving 0-99 1 "]);
    assert_eq!(slots(second, "move 0-99 --to 1 --no-wait").0, Some(0));
    groups.wait_until_owned(0..=99, 1);
}

#[test]
fn the_tool_outlasts_the_asked_node_and_the_leader_of_the_source() {
    let _shared = shared();
    let mut groups = Groups::start([3, 3], &[]);
    // No slot moves while a member of the source is away.
    groups.first.nodes[0].kill();
    let watcher = Watcher::start(groups.node(2).port, "move 0-99 --to 2");
    watcher.wait_for("; group 1 waits for ");
    groups.second.nodes[0].kill();
    groups.first.nodes[2].kill();
    groups.first.start_all();
    watcher.ends_with(0, "group 2 owns slots 0-99\n");

    let address = format!("127.0.0.1:{}", groups.node(1).port);
    let silent = format!("\n- group 2: {} is silent", groups.node(2).port);
    eventually("the other group's dead member needs care", SOON, || {
        let (code, page, _) = run(&format!("status {address}"));
        (code == Some(3) && page.contains(&silent)).then_some(())
    });
    groups.second.nodes[1].kill();
    eventually("the worst group counts", SOON, || {
        (run(&format!("status {address}")).0 == Some(1)).then_some(())
    });
    assert_eq!(slots(groups.node(2), "").0, Some(74));
}

#[test]
fn maps_name_the_owners_also_if_groups_have_equal_ids() {
    let _shared = shared();
    let first = Cluster::new(1, &["--id=1"]);
    let second = extension_of(&first, 1, &["--id=1"]);
    let mut groups = Groups { first, second };
    groups.first.start_all();
    let name = |node: &Node| ["MYID", "MYSHARDID"].map(|what| text(node, &["CLUSTER", what]));
    groups.node(1).wait_until_ready();
    let before = name(groups.node(1));
    assert_has(&slots(groups.node(1), "move 0 --to 2").2, &["this cluster has one group"]);
    groups.second.start_all();
    groups.node(2).wait_until_ready();
    assert_eq!(slots(groups.node(1), "move 100-199 --to 2").0, Some(0));
    groups.wait_until_owned(100..=199, 2);

    let names = [1, 2].map(|group| name(groups.node(group)));
    assert_eq!(names[0], before);
    assert!(names[1].iter().all(|name| !before.contains(name)), "{names:?}");
    let bulk = |text: &str| Reply::Bulk(text.into());
    let range = |first, last, group: u32| {
        let port = Reply::Integer(groups.node(group).port.into());
        let name = bulk(&names[group as usize - 1][0]);
        let master = Reply::Array(vec![bulk("127.0.0.1"), port, name, Reply::Array(Vec::new())]);
        Reply::Array(vec![Reply::Integer(first), Reply::Integer(last), master])
    };
    let map = Reply::Array(vec![range(0, 99, 1), range(100, 199, 2), range(200, 16_383, 1)]);
    for node in groups.nodes() {
        assert_eq!(node.resp().call(&["CLUSTER", "SLOTS"]).unwrap(), map);
        let shards = format!("{:?}", node.resp().call(&["CLUSTER", "SHARDS"]).unwrap());
        assert_has(&shards, &["[:0, :99, :200, :16383]", "[:100, :199]"]);
        assert_has(&text(node, &["CLUSTER", "NODES"]), &[" 0-99 200-16383\n", " 100-199\n"]);
        assert_has(&text(node, &["CLUSTER", "INFO"]), &["known_nodes:2\r", "cluster_size:2\r"]);
    }
}
