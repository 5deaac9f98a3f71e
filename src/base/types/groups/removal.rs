//! Removed groups in a layout, and the group that keeps the metadata.
//!
//! Groups are numbered without gaps, and a layout that knows a number knows all lower ones. So a
//! number up to [`Layout::last_removed`] is removed if its group is missing, and no list grows.
//!
//! A removal is never undone, so hearsay about it counts. It travels with all that the removed
//! group could have told: the owners of the slots, the other groups, and the metadata.

use super::layout::{GossipReport, Layout, Ownership};
use crate::types::{GroupId, Index};

/// Dates a copy of the metadata: the group that has kept it, the time of that group's founding, and
/// an index of its log. The role only moves to higher numbers, so the number is its epoch.
pub type MetadataVersion = (GroupId, (u64, Index));

impl Layout {
    /// True once a group is removed. Only a program of feature level 8 reads such a layout.
    pub fn has_removals(&self) -> bool {
        self.last_removed >= GroupId::FIRST
    }

    /// True if the cluster has had this group, and has it no more.
    pub fn is_removed(&self, group: GroupId) -> bool {
        if group == self.own {
            return self.ownership == Ownership::Removed;
        }
        (GroupId::FIRST..=self.last_removed).contains(&group) && !self.groups.contains_key(&group)
    }

    /// The groups of the cluster, ascending. A removed group is missing also in its own layout.
    pub fn remaining(&self) -> impl Iterator<Item = GroupId> {
        self.groups.keys().copied().filter(|group| !self.is_removed(*group))
    }

    /// True if all other groups are removed, and this one serves.
    pub fn is_last_group(&self) -> bool {
        self.ownership == Ownership::Valid && self.remaining().eq([self.own])
    }

    /// True if `theirs` knows of a removal that this layout does not know of.
    pub fn lacks_removals_of(&self, theirs: &Layout) -> bool {
        theirs.last_removed > self.last_removed || self.remaining().any(|it| theirs.is_removed(it))
    }

    /// The group whose log has the metadata, and which gives new groups their numbers: the one with
    /// the lowest number. Never assume [`GroupId::FIRST`].
    pub fn metadata_group(&self) -> GroupId {
        self.remaining().next().unwrap_or(self.own)
    }

    /// True if this group is the [`Layout::metadata_group`], and may change the metadata.
    pub fn keeps_metadata(&self) -> bool {
        self.metadata_group() == self.own
    }

    /// The version of this group's copy, unless it keeps the metadata itself.
    pub fn metadata_version(&self) -> MetadataVersion {
        (self.metadata_source, self.metadata_age)
    }

    /// This group leaves the cluster with the entry at `index`.
    pub fn leave(&mut self, index: Index) {
        // Its metadata is final, and newer than any copy that another group has.
        if self.keeps_metadata() {
            let founded = self.groups.get(&self.own).map_or(0, |own| own.founding.at_ms);
            (self.metadata_source, self.metadata_age) = (self.own, (founded, index));
        }
        (self.ownership, self.order) = (Ownership::Removed, None);
        self.last_removed = self.last_removed.max(self.own);
    }

    /// Drops the groups that `theirs` knows to be removed, and ends all moves with them.
    pub(super) fn take_removals(&mut self, theirs: &Layout) {
        let own = self.own;
        let removed = self.groups.extract_if(.., |it, _| *it != own && theirs.is_removed(*it));
        let logs: Vec<u64> = removed.map(|(_, group)| group.founding.id).collect();
        // A late request of such a log must not get a second number, from any later holder of the
        // role.
        for log in theirs.retired.iter().copied().chain(logs) {
            if self.number_of(log).is_none() && !self.retired.contains(&log) {
                self.retire([log]);
            }
        }
        self.last_removed = self.last_removed.max(theirs.last_removed);
        // This log stems from a backup that is older than the removal.
        if theirs.is_removed(own) {
            self.ownership = Ownership::Removed;
        }
        // The owners that came with the removal show how each of these moves has ended.
        let is_over = |other: GroupId| theirs.is_removed(other) || theirs.is_removed(own);
        self.leaving.take_if(|leaving| is_over(leaving.to.group));
        self.arriving.take_if(|arriving| is_over(arriving.from));
        self.offered.retain(|from, _| !is_over(*from));
        if let Some(order) = self.order.take_if(|order| is_over(order.to)) {
            self.failure = format!("group {} is removed", order.to);
        }
    }
}

impl GossipReport {
    /// The version of [`GossipReport::metadata`].
    pub fn metadata_version(&self) -> MetadataVersion {
        if self.layout.keeps_metadata() {
            return (self.layout.own, (self.group.founding.at_ms, self.applied));
        }
        self.layout.metadata_version()
    }
}
