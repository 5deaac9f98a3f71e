//! Spreads the keys of a backup over the groups of a new cluster.
//!
//! Each new group is restored on its own machine, and reads the whole file. So the slots of all
//! groups and the id of their cluster follow from the file and the number of groups alone.

use std::collections::BTreeMap;
use std::sync::Arc;

use nodesync_base::codec::ByteForm;
use nodesync_base::types::groups::{Group, Layout, Owner, SLOTS, SlotMap, SlotRange, SlotSet};
use nodesync_base::types::{Founding, GroupId, Record};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::backup_file::{BackupFile, Manifest};
use super::{Snapshot, SnapshotError};
use crate::accounting::keyspace::PerDatabase;
use crate::accounting::totals::Totals;
use crate::groups::GroupsSnapshot;
use crate::records::map::Map;
use crate::records::slot::{slot_number, slot_of};

impl BackupFile<'_> {
    /// The state of group `own` in a new cluster of this many `groups`, which count from 1. It
    /// needs only the memory of that group. `None` if the file holds just one group of several.
    pub fn read_resharded(
        self,
        own: GroupId,
        groups: u32,
    ) -> Result<Option<Snapshot>, SnapshotError> {
        let owners = owners(self.manifest(), groups);
        let has_manifest = self.manifest().is_some();
        let mut maps: BTreeMap<usize, Map> = BTreeMap::new();
        let mut totals = Totals::default();
        let mut parts = PerDatabase::default();
        let spill = self.spill.clone();
        let former = self.without_records(&mut |record: &Record| {
            if record.has_value() && owners.get(slot_number(record.key())).group == own {
                totals.add(record);
                parts.change(record.key(), |part| part.add(record));
                let map = maps.entry(slot_of(record.key())).or_default();
                // A value that cannot be spilled stays in memory.
                let spilled = spill.as_ref().and_then(|spill| spill.spill(record).ok());
                map.put(spilled.unwrap_or_else(|| record.clone()));
            }
            true
        })?;
        let layout = new_layout(&former, own, groups, owners);
        let mut former = former.into_iter();
        let is_only_group = |it: &Snapshot| it.layout().is_none_or(|it| it.groups.len() == 1);
        let Some(mut state) = former.next().filter(|it| has_manifest || is_only_group(it)) else {
            return Ok(None);
        };
        let mut restored_empty: SlotSet = state.restored_empty();
        totals.latest = state.totals.latest;
        totals.time = state.totals.time;
        for other in former {
            Arc::make_mut(&mut state.scripts).load_all(&other.scripts);
            restored_empty = restored_empty.or(&other.restored_empty());
            state.meta.index = state.meta.index.max(other.meta.index);
            totals.latest = totals.latest.max(other.totals.latest);
            totals.time = totals.time.max(other.totals.time);
        }
        // The floor stands in for the tombstones, which stay behind.
        totals.floor = totals.latest;
        let restored_empty = restored_empty.and(&layout.held());
        let groups = Some(GroupsSnapshot::new(layout, restored_empty));
        let slots = maps.into_iter().collect();
        Ok(Some(Snapshot { groups, source: None, slots, totals, parts, ..state }))
    }
}

/// The owners in a new cluster. With as many groups as before, the slots stay as the operator has
/// balanced them. Otherwise each group gets an equal range.
fn owners(manifest: Option<&Manifest>, groups: u32) -> SlotMap<Owner> {
    let owner = |group| Owner { group: GroupId(group), epoch: 0 };
    let mut owners = SlotMap::new(owner(1));
    let mut former: Vec<_> = manifest.iter().flat_map(|manifest| &manifest.0).collect();
    if former.len() == groups as usize {
        former.sort_unstable_by_key(|entry| entry.group);
        for (group, entry) in (1..).zip(former) {
            entry.slots.ranges().for_each(|slots| owners.set(slots, owner(group)));
        }
        return owners;
    }
    for group in 2..=groups {
        let first = (u32::from(SLOTS) * (group - 1) / groups) as u16;
        owners.set(SlotRange { first, ..SlotRange::ALL }, owner(group));
    }
    owners
}

/// A layout that knows the numbers of all groups, and no address. Each group is older there than
/// any real one, so gossip replaces it like the original of a restored group.
fn new_layout(former: &[Snapshot], own: GroupId, groups: u32, owners: SlotMap<Owner>) -> Layout {
    let origin: Vec<_> = former.iter().map(|it| (it.founding, it.meta.index)).collect();
    let founding = Founding { id: 0, at_ms: 0 };
    let unknown = Group { founding, members_epoch: 0, members: Vec::new() };
    Layout {
        cluster: xxh3_64_with_seed(&origin.to_bytes(), groups.into()),
        own,
        groups: (1..=groups).map(|number| (GroupId(number), unknown.clone())).collect(),
        owners,
        ..Layout::first(unknown)
    }
}
