//! The promises about disks: a majority holds each commit, and each node keeps the entries and
//! snapshot files that it relies on.

use nodesync_base::types::{Index, Members, NodeId, SnapshotMeta, Term};
use nodesync_raft::replica::Chunk;
use nodesync_raft::wal::{KEY_FILE, VALUE_FILE};

use crate::features::Feature;
use crate::journal::Checked;
use crate::plan::Plan;
use crate::report::Coverage;
use crate::state::node::SimNode;
use crate::words;

/// A committed entry is on the disks of a majority, by the node that is the first to learn of
/// it.
pub fn check_majority(
    nodes: &[&SimNode],
    node: &SimNode,
    committed: &Members,
    index: Index,
    term: Term,
) -> Checked {
    let lists = [&node.members, committed];
    if !is_on_majority(nodes, &lists, index, term) {
        let holders: Vec<NodeId> = holders(nodes, index, term).collect();
        let members = words::members(&node.members);
        let how = format!("entry {index} of term {term} is on {holders:?} only; {members}");
        return Err(("what is committed is durable on a majority", how));
    }
    Ok(())
}

/// An acknowledged write is on the disks of a majority by some list that a node goes by. Any
/// two such majorities have a node in common, so the write survives.
pub fn check_survives(nodes: &[&SimNode], lists: &[&Members], index: Index, term: Term) -> Checked {
    if !is_on_majority(nodes, lists, index, term) {
        let holders: Vec<NodeId> = holders(nodes, index, term).collect();
        let how = format!("entry {index} of term {term} is on {holders:?} only");
        return Err(("what is acknowledged is durable on a majority", how));
    }
    Ok(())
}

fn is_on_majority(nodes: &[&SimNode], lists: &[&Members], index: Index, term: Term) -> bool {
    let holders: Vec<NodeId> = holders(nodes, index, term).collect();
    lists
        .iter()
        .any(|list| list.voter_ids().filter(|id| holders.contains(id)).count() > list.voters() / 2)
}

/// The nodes that hold an entry durably. A lost directory still counts until its node has
/// caught up.
fn holders(nodes: &[&SimNode], index: Index, term: Term) -> impl Iterator<Item = NodeId> {
    let holds = move |node: &&SimNode| {
        node.disk.synced.holds(index, term)
            || node.ghosts.iter().any(|ghost| ghost.holds(index, term))
    };
    nodes.iter().copied().filter(holds).map(|node| node.id)
}

/// However long a transfer takes, the follower can go on with the log after it.
pub fn check_transfer(from: &SimNode, to: NodeId, chunk: &Chunk, plan: &Plan) -> Checked {
    let may_give_way = plan.settings.retained_log_max.is_some()
        || plan.snapshots_failed > 0
        || from.disk.was_small
        || from.may_have_lost_entries();
    let Some(process) = from.process.as_ref().filter(|_| !may_give_way) else {
        return Ok(());
    };
    let status = process.shell.replica().status();
    let reach = process.shell.replica().log_reach();
    let peer = status.peers.iter().find(|peer| peer.id == to);
    let is_awaited = matches!(peer.and_then(|peer| peer.progress), Some((_, "snapshot")));
    if is_awaited && status.term == chunk.term && reach > chunk.meta.index {
        let how = format!("{from} sends {:?}, and its log begins after {reach}", chunk.meta);
        return Err(("the log outlasts a transfer", how));
    }
    Ok(())
}

/// A node has written a snapshot. Until the log has its record, a start needs the earlier one.
pub fn check_key_files(
    node: &SimNode,
    meta: SnapshotMeta,
    plan: &Plan,
    coverage: &mut Coverage,
) -> Checked {
    if plan.snapshot_limits.is_none() || !plan.reads_back(meta.index) || node.has_flipped_bit() {
        return Ok(());
    }
    let id = node.id;
    let disk = &node.disk;
    let _observer = disk.files.observe();
    let verify = |meta| nodesync_persistence::visit(disk.files.clone(), meta, &mut |_| true).err();
    let relied_on = Some(disk.synced.snapshot).filter(|it| it.index > 0);
    if let Some(error) = verify(meta) {
        return Err(("the files of a snapshot hold its state", format!("{id}: {error}")));
    } else if let Some(error) = relied_on.and_then(verify) {
        return Err(("the snapshot of the log stays whole", format!("{id}: {error}")));
    } else if let Ok(pinned) = disk.snapshots().pin(meta) {
        for (feature, suffix) in [(Feature::KeyFiles, KEY_FILE), (Feature::ValueFiles, VALUE_FILE)]
        {
            let has_file = pinned.files().iter().any(|file| file.name.ends_with(suffix));
            if has_file && plan.has(feature) {
                coverage.exercise(feature);
            }
        }
    }
    Ok(())
}
