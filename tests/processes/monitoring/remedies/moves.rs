//! Clusters that have moved to other addresses, and copies that still name the original's stores.

use std::fs;

use super::Kind;
use super::raised::{Ended, Raised, cluster, restart_with, say};
use crate::backups::archive::wait_until_archived;
use crate::backups::moved_cluster::take_over;
use crate::cluster::volume::await_backup;
use crate::common::cluster::{Cluster, Node};

/// The flag of the store that the kind is about.
fn store_flag(kind: Kind) -> &'static str {
    if kind == Kind::MoveUnconfirmed { "--backup-dir" } else { "--archive" }
}

/// Restarts the node with a new, empty store.
fn give_new_store(node: &mut Node, kind: Kind) {
    let dir = node.dir.with_extension(format!("store-{}", node.pid()));
    fs::create_dir(&dir).unwrap();
    restart_with(node, &format!("{}={}", store_flag(kind), dir.display()));
}

/// A stopped node that has used a store, and a copy of it at another port that has not started.
fn original_and_copy(kind: Kind) -> (Cluster, Cluster) {
    let mut original = cluster(1, &[]);
    let node = &mut original.nodes[0];
    if kind == Kind::MoveUnconfirmed {
        node.flags.push("--backup-every=1s".into());
        give_new_store(node, kind);
        await_backup(node);
    } else {
        give_new_store(node, kind);
        wait_until_archived(node);
    }
    node.stop();
    let mut copy = Cluster::new(1, &[]);
    copy.nodes[0].flags.clone_from(&node.flags);
    take_over(&mut copy, &original);
    (original, copy)
}

fn confirm(node: &Node, kind: Kind) -> Raised {
    let raised = Raised::at(node, kind, "if the cluster has moved");
    raised.run("nodesync member confirm-move", &[("NODE", &node.port.to_string())]);
    raised
}

pub fn confirm_the_move(kind: Kind) -> Option<Ended> {
    let (_original, mut moved) = original_and_copy(kind);
    moved.start_all();
    confirm(&moved.nodes[0], kind).ends(&moved.nodes[0])
}

pub fn give_the_copy_another_store(kind: Kind) -> Option<Ended> {
    let (_original, mut copy) = original_and_copy(kind);
    copy.start_all();
    let raised = Raised::at(&copy.nodes[0], kind, &format!("another {}", store_flag(kind)));
    give_new_store(&mut copy.nodes[0], kind);
    raised.ends(&copy.nodes[0])
}

pub fn give_the_old_directory_another_archive(kind: Kind) -> Option<Ended> {
    let (mut old, mut moved) = original_and_copy(kind);
    moved.start_all();
    confirm(&moved.nodes[0], kind);
    (0..10).for_each(|_| drop(say(&moved.nodes[0], "INCR later")));
    wait_until_archived(&moved.nodes[0]);
    old.start_all();
    let raised = Raised::at(&old.nodes[0], kind, "stop this copy, or give it another --archive");
    give_new_store(&mut old.nodes[0], kind);
    raised.ends(&old.nodes[0])
}
