//! Groups that are down, removed or restored.

use std::fs;

use rustix::process::Signal;

use super::Kind;
use super::raised::{Ended, Raised, succeed, write_kept};
use crate::backups::backup::for_node;
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{Groups, key_in};
use crate::groups::views::pause_the_decider_before_a_finish;

/// Two groups of one node. The second one has slots, unless the kind needs one without.
fn groups(kind: Kind) -> Groups {
    let is_empty = matches!(kind, Kind::EmptyGroupDown | Kind::Removed);
    let groups = if is_empty { Groups::start([1, 1], &[]) } else { Groups::halved([1, 1], &[]) };
    write_kept(&mut groups.node(1).resp());
    groups
}

/// Backs up the node's group. Returns the file.
fn back_up(node: &Node) -> String {
    let file = node.dir.with_extension("backup").display().to_string();
    succeed(&format!("backup --single-group --node {} {file}", node.port));
    file
}

fn restore(file: &str, node: &Node) {
    let (code, out, errors) = for_node(&["restore", file], node);
    assert_eq!(code, Some(0), "{out}{errors}");
}

pub fn start_the_group(kind: Kind) -> Option<Ended> {
    let mut groups = groups(kind);
    groups.second.nodes[0].kill();
    let raised = Raised::at(groups.node(1), kind, "start its nodes");
    groups.start_all();
    raised.ends(groups.node(1))
}

pub fn start_the_other_groups(kind: Kind) -> Option<Ended> {
    let mut groups = groups(kind);
    let file = back_up(groups.node(2));
    groups.first.nodes[0].kill();
    groups.second.nodes[0].kill();
    fs::remove_dir_all(&groups.node(2).dir).unwrap();
    restore(&file, groups.node(2));
    groups.second.start_all();
    let raised = Raised::at(groups.node(2), kind, "start the other groups");
    groups.start_all();
    raised.ends(groups.node(2))
}

pub fn stop_the_replaced_group(kind: Kind) -> Option<Ended> {
    let mut groups = groups(kind);
    let file = back_up(groups.node(2));
    groups.second.nodes[0].kill();
    let mut old = std::mem::replace(&mut groups.second, Cluster::new(1, &[]));
    restore(&file, groups.node(2));
    groups.start_all();
    groups.wait_until_ready();
    old.start_all();
    let raised = Raised::at(&old.nodes[0], kind, "stop these nodes");
    assert!(raised.cause.contains("a restored copy has its place"), "{}", raised.cause);
    old.nodes[0].stop();
    raised.ends(groups.node(1))
}

pub fn go_back_to_the_replaced_group(kind: Kind) -> Option<Ended> {
    let mut groups = Groups::halved([1, 1], &[]);
    let file = back_up(groups.node(2));
    write_kept(&mut groups.node(1).resp());
    let dir = groups.node(2).dir.clone();
    groups.second.nodes[0].kill();
    fs::rename(&dir, dir.with_extension("old")).unwrap();
    restore(&file, groups.node(2));
    groups.start_all();
    groups.wait_until_ready();
    groups.second.nodes[0].kill();
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(dir.with_extension("old"), &dir).unwrap();
    groups.start_all();
    let raised = Raised::at(groups.node(2), kind, "run `nodesync recover`");
    groups.second.nodes[0].stop();
    let (code, out, errors) = for_node(&["recover", "--yes"], groups.node(2));
    assert_eq!(code, Some(0), "{out}{errors}");
    groups.start_all();
    raised.ends(groups.node(1))
}

pub fn restore_the_lost_group(kind: Kind) -> Option<Ended> {
    let mut groups = groups(kind);
    // The nodes of the first group found another cluster, and those of the second one wait.
    let number = if kind == Kind::ForeignNode { 1 } else { 2 };
    let file = back_up(groups.node(number));
    let lost = if number == 1 { &mut groups.first } else { &mut groups.second };
    lost.nodes[0].kill();
    fs::remove_dir_all(&lost.nodes[0].dir).unwrap();
    groups.start_all();
    let raised = Raised::at(groups.node(2), kind, &format!("restore group {number}"));
    let lost = if number == 1 { &mut groups.first } else { &mut groups.second };
    lost.nodes[0].stop();
    fs::remove_dir_all(&lost.nodes[0].dir).unwrap();
    restore(&file, &lost.nodes[0]);
    groups.start_all();
    raised.ends(groups.node(2))
}

pub fn start_the_group_that_the_backup_lacks(kind: Kind) -> Option<Ended> {
    let scratch = tempfile::tempdir().unwrap();
    let dir = format!("--backup-dir={}", scratch.path().display());
    let mut groups = Groups::halved([1, 1], &["--backup-every=1s", "--request-timeout=500", &dir]);
    write_kept(&mut groups.node(1).resp());
    groups.second.nodes[0].kill();
    let raised = Raised::at(groups.node(1), kind, "make all groups serve");
    groups.start_all();
    raised.ends(groups.node(1))
}

pub fn stop_the_removed_group(kind: Kind) -> Option<Ended> {
    let mut groups = groups(kind);
    succeed(&format!("slots remove 2 --node {}", groups.node(1).port));
    let raised = Raised::at(groups.node(2), kind, "stop ");
    groups.second.nodes[0].stop();
    raised.ends(groups.node(1))
}

pub fn give_the_decider_a_majority(kind: Kind) -> Option<Ended> {
    let groups = groups(kind);
    pause_the_decider_before_a_finish(groups.node(1), groups.node(2));
    let raised = Raised::at(groups.node(2), kind, "give the deciding group a majority");
    groups.node(1).signal(Signal::CONT);
    raised.ends(groups.node(2))
}

pub fn accept_the_empty_slots(kind: Kind) -> Option<Ended> {
    let mut groups = groups(kind);
    groups.node(1).resp().set(&key_in(8_190..=8_191, "lost"), "value");
    // The slots move between the backups, so that neither has them.
    let second = back_up(groups.node(2));
    groups.move_slots(8_190..=8_191, 2);
    let first = back_up(groups.node(1));
    for (file, cluster) in [(first, &mut groups.first), (second, &mut groups.second)] {
        cluster.nodes[0].kill();
        fs::remove_dir_all(&cluster.nodes[0].dir).unwrap();
        restore(&file, &cluster.nodes[0]);
    }
    groups.start_all();
    let raised = Raised::at(groups.node(1), kind, "give them up");
    raised.run("nodesync slots accept", &[("NODE", &groups.node(1).port.to_string())]);
    raised.ends(groups.node(1))
}
