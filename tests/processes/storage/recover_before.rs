//! `nodesync recover --before INDEX`. `crash_loop.rs` uses it after real crashes.

use crate::backups::backup::for_node;
use crate::common::client::{Reply, ask};
use crate::common::cluster::{Cluster, Node, contents};
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};

fn next_index(node: &Node) -> u64 {
    node.resp().info("raft_last_index").parse::<u64>().unwrap() + 1
}

/// Returns all that the command prints.
#[track_caller]
pub fn recover_before(node: &Node, index: u64, flags: &[&str], exit_code: i32) -> String {
    let index = index.to_string();
    let (code, page, errors) =
        for_node(&[&["recover", "--before", &index][..], flags].concat(), node);
    assert_eq!(code, Some(exit_code), "{page}{errors}");
    page + &errors
}

#[track_caller]
pub fn assert_says(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

#[test]
fn the_dropped_writes_are_listed_without_their_values_and_are_gone() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &[]);
    let node = &mut cluster.nodes[0];
    let client = &mut node.resp();
    client.set("kept", "old");
    let first = next_index(node);
    client.set("kept", "secret");
    client.set("a\n\x1b[2J", "secret");
    for line in [
        "WITH eventual SET later secret",
        "ACL SETUSER ann on >secret",
        "EVAL redis.call('sadd','scripted','secret') 0",
        "SELECT 3",
        "MULTI",
        "GET only-read",
        "HSET hash field secret",
        "EXEC",
    ] {
        assert_eq!(ask(client, line).error(), None, "{line}");
    }
    eventually("the eventual write is in the log", SOON, || node.resp().get("later"));
    node.kill();

    let files = contents(&node.dir);
    assert_says(&recover_before(node, first + 1000, &["--yes"], 1), &["the log ends at"]);
    recover_before(node, 1, &["--yes"], 2);
    let page = recover_before(node, first, &[], 2);
    assert!(contents(&node.dir) == files, "the directory was changed without a confirmation");
    let writes = [r#"Set "kept""#, r#"Set "a\n\x1b[2J""#, r#"Set "later" (eventual)"#];
    assert_says(&page, &writes);
    assert_says(&page, &[r#"SAdd "scripted""#, r#"HSet "hash" (database 3)"#]);
    assert_says(&page, &[r#"ChangeUser "ann""#, "former passwords work again"]);
    assert!(["secret", "only-read", "\"ready\""].iter().all(|it| !page.contains(it)), "{page}");

    assert_says(&recover_before(node, first, &["--yes"], 0), &["Recovered 2 keys"]);
    assert_says(&recover_before(node, first, &["--yes"], 1), &["already in the snapshot"]);
    node.start();
    node.wait_until_ready();
    let client = &mut node.resp();
    assert_eq!(client.get("kept").as_deref(), Some("old"));
    assert_eq!(ask(client, "ACL GETUSER ann"), Reply::Nil);
}

#[test]
fn a_group_that_is_cut_within_a_transaction_returns_to_its_cluster() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &[]);
    let keys = [1, 2].map(|group| groups.key_of(group, "k"));
    let client = &mut groups.node(1).resp();
    keys.iter().for_each(|key| client.set(key, "old"));
    assert!(client.call(&["MSET", &keys[0], "new", &keys[1], "new"]).unwrap().is_ok());
    keys.iter().for_each(|key| client.set(key, "newest"));
    let mut nodes = [&mut groups.first.nodes[0], &mut groups.second.nodes[0]];
    nodes.iter_mut().for_each(|node| node.kill());

    // Either group may have been the decider. The other one has logged two steps.
    let mut participant = None;
    for (at, node) in nodes.iter().enumerate() {
        let page = recover_before(node, 2, &["--yes"], 1);
        assert_says(&page, &["--alone"]);
        let Some(line) = page.lines().find(|it| it.ends_with("prepared earlier")) else { continue };
        let commit: u64 = line.split_whitespace().next().unwrap().parse().unwrap();
        let page = recover_before(node, commit, &["--yes"], 0);
        assert_says(
            &page,
            &["commit, prepared at", "remain in the other groups", "place of group"],
        );
        let prepared_write = page.lines().skip_while(|it| !it.contains("prepared at")).nth(1);
        assert_says(prepared_write.unwrap(), &[&format!("  {commit}  "), &keys[at]]);
        participant = Some(at);
    }
    let at = participant.expect("a group has prepared");
    groups.start_all();
    groups.wait_until_ready();
    let client = &mut groups.node(1).resp();
    let value = eventually("the key is unlocked", SOON, || {
        Some(client.call(&["GET", &keys[at]]).unwrap()).filter(|reply| reply.error().is_none())
    });
    // The decider may have forgotten its decision already.
    assert!(value == *"old" || value == *"new", "{value:?}");
    assert_eq!(client.get(&keys[1 - at]).as_deref(), Some("newest"));
}
