//! A backup takes each Raft group's snapshot at one instant, when transactions and slot moves may
//! be half done. This file checks that the groups' states form a whole cluster. It then computes
//! each group's *resolution*: the commits and the slot handover, known from other groups, that
//! complete its snapshot. It also lists the groups and their slots in the backup's *manifest*.
//!
//! A `HeldGroup` is a group's state at that instant. Its *layout* is its log's record of the
//! groups, the slot owners, and the move under way.

use std::collections::BTreeMap;

use nodesync_base::types::GroupId;
use nodesync_base::types::groups::{GossipReport, Layout, Ownership};
use nodesync_store::{Manifest, ManifestEntry, Resolution};

use crate::wire::message::HeldGroup;

/// The manifest of a backup, and the resolution of each group's snapshot.
#[derive(Debug)]
pub(super) struct Cut {
    /// The manifest, still without the lengths of the snapshots.
    pub manifest: Manifest,
    pub resolutions: BTreeMap<GroupId, Resolution>,
}

impl Cut {
    /// Resolves the groups' held states. An error says why they do not form a whole cluster.
    pub fn of(all: &BTreeMap<GroupId, &HeldGroup>) -> Result<Cut, String> {
        all.values().try_for_each(|held| check(&held.layout, all))?;
        // A decision is kept until each participant has finished, so some group still has it.
        let mut committed: Vec<_> = all.values().flat_map(|held| held.committed.clone()).collect();
        committed.sort_unstable();
        committed.dedup();
        let (mut entries, mut resolutions) = (Vec::new(), BTreeMap::new());
        for (&group, HeldGroup { layout, index, .. }) in all {
            // If the source of a move has given the slots away already, they belong to this group,
            // although its own log may not say so yet.
            let source = layout.arriving.and_then(|arriving| all.get(&arriving.from));
            let giver = source.and_then(|source| gossip_report(source));
            let giver = giver.filter(|report| layout.after(report).held() != layout.held());
            let slots = giver.as_ref().map_or(layout.held(), |report| layout.after(report).held());
            entries.push(ManifestEntry { group, index: *index, slots, len: 0 });
            resolutions.insert(group, Resolution { giver, committed: committed.clone() });
        }
        // The metadata group (the owner of users, libraries and index definitions) comes first.
        // While that role moves, no group has it, and the latest copy is as good.
        entries.sort_by_key(|entry| {
            let layout = &all[&entry.group].layout;
            std::cmp::Reverse((layout.keeps_metadata(), layout.metadata_version()))
        });
        let manifest = Manifest(entries);
        if !manifest.is_whole() {
            return Err("the groups do not agree on the owners of the slots".into());
        }
        Ok(Cut { manifest, resolutions })
    }
}

/// Fails unless the group serves its slots, and every group in its layout is held with the same
/// log.
fn check(layout: &Layout, all: &BTreeMap<GroupId, &HeldGroup>) -> Result<(), String> {
    let own = layout.own;
    if layout.ownership != Ownership::Valid {
        return Err(format!("group {own} serves no slots: see `nodesync status`"));
    }
    let is_held = |group: GroupId| {
        all.get(&group).is_some_and(|held| held.layout.id_of(group) == layout.id_of(group))
    };
    match layout.groups.keys().find(|group| !is_held(**group)) {
        Some(group) => Err(format!("group {own} and this node do not agree on group {group}")),
        None => Ok(()),
    }
}

fn gossip_report(held: &HeldGroup) -> Option<GossipReport> {
    let group = held.layout.groups.get(&held.layout.own)?.clone();
    Some(GossipReport { layout: held.layout.clone(), applied: held.index, group, metadata: None })
}
