//! The changes of keys, as the feeds of all nodes must have them.

use std::collections::BTreeMap;

use nodesync_base::types::{
    Entry, Index, NodeId, Payload, Proposal, RequestId, Stamp, UnixTime, Version,
};
use nodesync_store::testing::replay::{repeat, values};
use nodesync_store::{Change, Writer};

use super::states::is_founding_key;
use crate::journal::Checked;
use crate::state::node::SimNode;

/// The changes of each entry.
///
/// Invariant: all nodes note the same changes for an entry, and together they add up to the state.
#[derive(Debug, Default)]
pub struct ChangeHistory {
    /// The changes of each entry, as the first node that has applied it noted them.
    changes: BTreeMap<Index, Vec<Change>>,
}

impl ChangeHistory {
    /// The changes behind the entry `since`, up to the entry `last`.
    pub fn between(&self, since: Index, last: Index) -> impl Iterator<Item = &Change> {
        let entries = self.changes.range(since.saturating_add(1)..);
        entries.take_while(move |(index, _)| **index <= last).flat_map(|(_, changes)| changes)
    }

    /// A node has applied an entry. Its changes must equal those of every other node.
    pub fn check_entry(&mut self, node: &SimNode, index: Index) -> Checked {
        let Some(process) = &node.process else { return Ok(()) };
        let changes = process.writer.changes();
        let first = self.changes.entry(index).or_insert_with(|| changes.to_vec());
        if first.len() != changes.len() || !first.iter().zip(changes).all(|(a, b)| are_same(a, b)) {
            let how = format!("{node}, entry {index}: {changes:?}, not {first:?}");
            return Err(("all nodes note the same changes", how));
        }
        // The form that takes the most memory decides when a node may forget a change.
        for (kept, change) in first.iter_mut().zip(changes) {
            if change.bytes() > kept.bytes() {
                kept.clone_from(change);
            }
        }
        Ok(())
    }

    /// All changes since the beginning add up to the state.
    pub fn check_sum(&self, node: &SimNode) -> Checked {
        let Some(process) = &node.process else { return Ok(()) };
        let copy = self.repeated();
        let mut held = values(&process.writer);
        // What the cluster was founded from is in no change.
        held.retain(|key, _| !is_founding_key(key));
        let copy = copy.map(|copy| values(&copy)).unwrap_or_default();
        if copy != held {
            let differs = |key: &&Vec<u8>| copy.get(*key) != held.get(*key);
            let key = copy.keys().chain(held.keys()).find(differs);
            let how = key.map(|key| (key.escape_ascii(), copy.get(key), held.get(key)));
            return Err(("all changes add up to the state", format!("{how:?}")));
        }
        Ok(())
    }

    /// A store in which all changes are repeated. `None` if they cannot be.
    fn repeated(&self) -> Option<Writer> {
        let mut commands = Vec::new();
        for change in self.between(0, Index::MAX) {
            repeat(change, &mut |command| command.encode(&mut commands)).ok()?;
        }
        let id = RequestId { node: NodeId(0), boot: 1, seq: 1 };
        let proposal = Proposal { id, floor: 1, commands: commands.into() };
        let stamp = Stamp::new(Version(1), UnixTime(0));
        let payload = Payload::Batch { stamp, proposal };
        let mut copy = Writer::new();
        copy.apply(&Entry { index: 1, term: 1, payload }, false).ok().map(|_| copy)
    }
}

/// Compares objects by their elements. A list that has shrunk is still a tree on one node, and flat
/// on another one that has loaded it from an image.
fn are_same(one: &Change, other: &Change) -> bool {
    let without_value = |change: &Change| Change { value: None, ..change.clone() };
    match (&one.value, &other.value) {
        (Some(a), Some(b)) if a.object().is_some() || b.object().is_some() => {
            a.object() == b.object() && without_value(one) == without_value(other)
        }
        _ => one == other,
    }
}
