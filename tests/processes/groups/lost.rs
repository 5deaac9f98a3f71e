//! A group loses all its data directories, and its nodes start with their former settings.

use std::fs;

use super::{expect, wait_for_line};
use crate::backups::backup::for_node;
use crate::common::cluster::Node;
use crate::common::groups::{Groups, UPPER, key_in, rows};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};

fn lose_directory(node: &mut Node) {
    node.kill();
    fs::remove_dir_all(&node.dir).unwrap();
}

/// Waits until `nodesync status` prints this text. Returns the exit code and the page.
#[track_caller]
fn await_status(nodes: &[&Node], text: &str) -> (Option<i32>, String) {
    let ports = Vec::from_iter(nodes.iter().map(|node| node.port.to_string())).join(",");
    eventually(text, SOON, || {
        let (code, page, _) = run(&format!("status --node {ports}"));
        page.contains(text).then_some((code, page))
    })
}

#[test]
fn tools_do_not_take_a_new_cluster_for_the_first_group() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &["--request-timeout=500"]);
    lose_directory(&mut groups.first.nodes[0]);
    groups.first.start_all();
    groups.first.wait_until_ready();
    let (foreign, survivor) = (groups.node(1), groups.node(2));
    for nodes in [&[survivor][..], &[foreign, survivor]] {
        let (code, page) = await_status(nodes, "restore group 1");
        let cause = format!("{} belongs to another cluster", foreign.port);
        assert!(code == Some(1) && page.contains(&cause), "{page}");
    }
    let (_, members, _) = run(&format!("member list --node {}", survivor.port));
    assert!(members.contains(" unknown "), "{members}");
    // The survivor cannot pass this order on, so the tool turns to the other address.
    let (code, out, said) = run(&format!("slots move 0-9 --to 2 --node {}", survivor.port));
    assert!(code != Some(0) && !said.contains("has one group"), "{out}{said}");
}

#[test]
fn a_group_restored_from_another_cluster_suspects_its_source() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &["--request-timeout=500"]);
    let file = groups.first.scratch.path().join("backup").display().to_string();
    assert_eq!(run(&format!("backup --node {} {file}", groups.node(1).port)).0, Some(0));
    lose_directory(&mut groups.first.nodes[0]);
    lose_directory(&mut groups.second.nodes[0]);
    groups.first.start_all();
    groups.first.wait_until_ready();

    let (code, page, said) = for_node(&["restore", &file, "--single-group", "2"], groups.node(2));
    assert_eq!(code, Some(0), "{page}{said}");
    groups.second.start_all();
    await_status(&[groups.node(2)], "if these nodes hold your data, restore group 2 again");
}

#[test]
fn a_lost_group_does_not_enter_again_and_is_restored() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &["--request-timeout=500"]);
    let key = key_in(UPPER, "key");
    groups.node(1).resp().set(&key, "kept");
    let file = groups.first.scratch.path().join("backup").display().to_string();
    assert_eq!(run(&format!("backup --node {} {file}", groups.node(1).port)).0, Some(0));

    lose_directory(&mut groups.second.nodes[0]);
    groups.second.start_all();
    wait_for_line(groups.node(2), "restore group 2");
    for group in [1, 2] {
        let (code, page) = await_status(&[groups.node(group)], "restore group 2");
        assert!(code != Some(0) && !page.contains("catching up"), "{page}");
    }
    assert_eq!(rows(&mut groups.node(1).resp()).len(), 2);

    lose_directory(&mut groups.second.nodes[0]);
    let (code, page, said) = for_node(&["restore", &file, "--single-group", "2"], groups.node(2));
    assert_eq!(code, Some(0), "{page}{said}");
    groups.second.start_all();
    await_status(&[groups.node(1)], "healthy");
    expect(&mut groups.node(1).resp(), &format!("GET {key}"), r#""kept""#);
}
