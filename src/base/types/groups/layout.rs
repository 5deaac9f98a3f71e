//! The layout: what the log of one group says about the groups of its cluster, the owners of the
//! slots, and the moves that the group takes part in.
//!
//! About its own slots a layout is the truth. About all others it is a hint that may be old.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{GROUPS_MAX, Participant, SlotMap, SlotRange, SlotSet};
use crate::codec::{ByteForm, Malformed, Reader, byte_form};
use crate::types::{Founding, GroupId, Index, NodeId, UnixTime, Version};

/// The group that owns a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The group.
    pub group: GroupId,
    /// Grows with each move of the slot. Of two owners the one with the higher epoch is the later.
    pub epoch: u64,
}

impl Owner {
    /// The later one of two owners of a slot.
    pub fn later(self, other: Owner) -> Owner {
        if other.epoch > self.epoch { other } else { self }
    }
}

/// A group, as other groups find it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The founding of its log. A restored group keeps its number and has a later founding.
    pub founding: Founding,
    /// The number of changes of its members.
    pub members_epoch: u64,
    /// Its members with their addresses, ascending.
    pub members: Vec<(NodeId, String)>,
}

impl Group {
    /// True if it was restored after `other` was founded.
    pub fn replaces(&self, other: &Group) -> bool {
        self.founding.id != other.founding.id && self.founding.at_ms > other.founding.at_ms
    }

    /// True if both have the same log and the same members, at any addresses.
    pub fn has_same_members(&self, other: &Group) -> bool {
        (self.founding, self.members_epoch) == (other.founding, other.members_epoch)
    }
}

/// Whether a group may serve the slots that its log gives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ownership {
    /// It may.
    Valid,
    /// It was restored, so its log may have missed moves. These groups have told it of theirs.
    Unconfirmed(Vec<GroupId>),
    /// A restored copy of it has taken its place.
    Replaced,
    /// It has left the cluster for good. Its nodes only forward.
    Removed,
}

/// An operator's wish that a group gives slots away. The group moves them in portions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order {
    /// The group gives those of them that it owns.
    pub slots: SlotRange,
    /// The destination.
    pub to: GroupId,
    /// The most bytes that are copied in a second; 0 for no limit.
    pub rate: u64,
}

/// A portion of slots at its source, from `begin` until the destination owns it or `keep`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leaving {
    /// The index of `begin`, which names the attempt.
    pub attempt: Index,
    /// The slots.
    pub slots: SlotRange,
    /// The destination, and the epoch at which it will own them.
    pub to: Owner,
    /// How far the move has come.
    pub stage: Stage,
}

/// The stages of a move at its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The source serves the slots while it copies them.
    Copying,
    /// No group serves the slots.
    Frozen {
        /// The index of `freeze`.
        index: Index,
        /// The time of the log then. Keys that had expired by then do not move.
        time: UnixTime,
    },
    /// The slots are the destination's, which may not know it yet.
    Given,
}

/// A portion of slots at its destination, until the source has decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arriving {
    /// The source.
    pub from: GroupId,
    /// See [`Leaving::attempt`].
    pub attempt: Index,
    /// The slots.
    pub slots: SlotRange,
    /// The epoch at which this group will own them.
    pub epoch: u64,
    /// The version of this log when the attempt came.
    pub since: Version,
    /// After `ready`: the source's latest version, and its time at `freeze`.
    pub ready: Option<(Version, UnixTime)>,
}

/// What the log of a group says about its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Names the cluster: the id of the first group when the second one came.
    pub cluster: u64,
    /// This group.
    pub own: GroupId,
    /// Whether it may serve.
    pub ownership: Ownership,
    /// All groups that are not removed, and this one in any case.
    pub groups: BTreeMap<GroupId, Group>,
    /// The owner of each slot.
    pub owners: SlotMap<Owner>,
    /// The order that this group works on.
    pub order: Option<Order>,
    /// The order is done for all slots below this one. So it ends even if another order brings
    /// slots back.
    pub order_from: u16,
    /// Why the latest order has ended early; empty if it has not.
    pub failure: String,
    /// The portion that this group gives away.
    pub leaving: Option<Leaving>,
    /// The portion that this group takes.
    pub arriving: Option<Arriving>,
    /// The latest attempt that each group has offered.
    pub offered: BTreeMap<GroupId, Index>,
    /// The age of this group's copy of the metadata: the time of its source's founding, and an
    /// index of that log.
    pub metadata_age: (u64, Index),
    /// The ids of the latest logs that were replaced by restored copies or removed, oldest first.
    pub retired: Vec<u64>,
    /// The highest number of a removed group; 0 if none is removed.
    pub last_removed: GroupId,
    /// The group from whose log this group's copy of the metadata stems.
    pub metadata_source: GroupId,
}

/// What a node says of its group's applied log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GossipReport {
    /// The layout, as of `applied` or later.
    pub layout: Layout,
    /// An applied index.
    pub applied: Index,
    /// The group with its present members.
    pub group: Group,
    /// The encoded metadata as of `applied`: see `store/metadata/copy.rs`. From the metadata group
    /// to one whose copy differs, and from any group to one that has missed a removal.
    pub metadata: Option<Bytes>,
}

byte_form!(struct Owner { group, epoch });
byte_form!(struct Group { founding, members_epoch, members });
byte_form!(enum Ownership { 0 Valid, 1 Unconfirmed(by), 2 Replaced, 3 Removed });
byte_form!(struct Order { slots, to, rate });
byte_form!(struct Leaving { attempt, slots, to, stage });
byte_form!(enum Stage { 0 Copying, 1 Frozen { index, time }, 2 Given });
byte_form!(struct Arriving { from, attempt, slots, epoch, since, ready });
byte_form!(struct GossipReport { layout, applied, group, metadata });

/// Replaces the tag of [`Ownership`], before the fields that only removals need. So a layout
/// without removals has the bytes that a program below feature level 8 reads.
const REMOVALS: u8 = 100;

impl ByteForm for Layout {
    fn put(&self, out: &mut Vec<u8>) {
        (self.cluster, self.own).put(out);
        if self.has_removals() {
            (REMOVALS, (self.last_removed, self.metadata_source)).put(out);
        }
        self.ownership.put(out);
        self.groups.put(out);
        self.owners.put(out);
        (self.order, self.order_from).put(out);
        self.failure.put(out);
        (self.leaving, self.arriving).put(out);
        self.offered.put(out);
        self.metadata_age.put(out);
        self.retired.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Layout, Malformed> {
        let (cluster, own) = ByteForm::take(reader)?;
        let has_removals = reader.rest().first() == Some(&REMOVALS);
        let none = (REMOVALS, (GroupId(0), GroupId::FIRST));
        let (_, (last_removed, metadata_source)) =
            if has_removals { ByteForm::take(reader)? } else { none };
        let (ownership, (groups, owners)) = ByteForm::take(reader)?;
        let ((order, order_from), failure) = ByteForm::take(reader)?;
        let ((leaving, arriving), (offered, (metadata_age, retired))) = ByteForm::take(reader)?;
        let layout = Layout {
            cluster,
            own,
            ownership,
            groups,
            owners,
            order,
            order_from,
            failure,
            leaving,
            arriving,
            offered,
            metadata_age,
            retired,
            last_removed,
            metadata_source,
        };
        let is_sound = layout.has_removals() == has_removals
            && (layout.ownership != Ownership::Removed || own <= last_removed && has_removals);
        is_sound.then_some(layout).ok_or(Malformed("removals of a layout"))
    }
}

impl Layout {
    /// The layout of a cluster's first group, which owns all slots.
    pub fn first(group: Group) -> Layout {
        let owners = SlotMap::new(Owner { group: GroupId::FIRST, epoch: 0 });
        let cluster = group.founding.id;
        Layout::new(cluster, GroupId::FIRST, BTreeMap::from([(GroupId::FIRST, group)]), owners)
    }

    fn new(
        cluster: u64,
        own: GroupId,
        groups: BTreeMap<GroupId, Group>,
        owners: SlotMap<Owner>,
    ) -> Layout {
        let (order, failure, leaving, arriving, offered, metadata_age) = Default::default();
        let ownership = Ownership::Valid;
        Layout {
            cluster,
            own,
            ownership,
            groups,
            owners,
            order,
            order_from: 0,
            failure,
            leaving,
            arriving,
            offered,
            metadata_age,
            retired: Vec::new(),
            last_removed: GroupId(0),
            metadata_source: GroupId::FIRST,
        }
    }

    /// Gives a new group the next number, unless it has one or there are too many.
    pub fn admit(&mut self, newcomer: Group) {
        let id = newcomer.founding.id;
        // A group's request may come again after the group was restored. It would get a second
        // number, which no node answers to, and no restored group could be confirmed any more.
        let is_known = self.number_of(id).is_some() || self.retired.contains(&id);
        if !is_known && self.groups.len() < GROUPS_MAX && self.keeps_metadata() {
            let last = self.groups.keys().fold(self.last_removed, |last, it| last.max(*it)).0;
            self.groups.insert(GroupId(last + 1), newcomer);
        }
    }

    /// The layout of a new group whose log has this id, if this one has admitted it.
    pub fn for_newcomer(&self, id: u64) -> Option<Layout> {
        let own = self.number_of(id).filter(|own| *own != self.own)?;
        let layout = Layout::new(self.cluster, own, self.groups.clone(), self.owners.clone());
        Some(Layout { last_removed: self.last_removed, ..layout })
    }

    pub(super) fn number_of(&self, id: u64) -> Option<GroupId> {
        self.groups.iter().find(|(_, group)| group.founding.id == id).map(|(number, _)| *number)
    }

    /// The layout of a group that is restored with this founding.
    pub fn restored(mut self, founding: Founding) -> Layout {
        self.groups.insert(self.own, Group { founding, members_epoch: 0, members: Vec::new() });
        if self.ownership != Ownership::Removed {
            self.ownership = Ownership::Unconfirmed(Vec::new());
        }
        Layout { order: None, ..self }
    }

    /// The id of a group's log.
    pub fn id_of(&self, group: GroupId) -> Option<u64> {
        self.groups.get(&group).map(|group| group.founding.id)
    }

    /// True if this is the present log of its group. A restore or a removal ends that for good.
    pub fn has_log(&self, Participant { group, log }: Participant) -> bool {
        self.id_of(group) == Some(log)
    }

    /// Adds logs to [`Layout::retired`], which keeps the latest ones.
    pub(super) fn retire(&mut self, logs: impl IntoIterator<Item = u64>) {
        self.retired.extend(logs);
        self.retired.drain(..self.retired.len().saturating_sub(GROUPS_MAX));
    }

    /// True if this group has the records of the slot.
    pub fn holds(&self, slot: u16) -> bool {
        self.owners.get(slot).group == self.own
    }

    /// The slots whose records this group has.
    pub fn held(&self) -> SlotSet {
        self.owners.map(|owner| owner.group == self.own)
    }

    /// This group, for people: `group 2 of 3`. After a removal numbers no longer count the groups.
    pub fn own_in_words(&self) -> String {
        let of = if self.has_removals() { ", one of" } else { " of" };
        format!("group {}{of} {}", self.own, self.groups.len())
    }

    /// This group and its slots, for people: `group 2 of 3 (slots: 0-99,512)`.
    pub fn share(&self) -> String {
        format!("{} (slots: {})", self.own_in_words(), self.held())
    }

    /// The slots that wait for the decision of a move.
    pub fn frozen(&self) -> Option<SlotRange> {
        let is_frozen = |leaving: &Leaving| matches!(leaving.stage, Stage::Frozen { .. });
        self.leaving.filter(is_frozen).map(|leaving| leaving.slots)
    }

    /// True if this group serves the slot.
    pub fn serves(&self, slot: u16) -> bool {
        let is_frozen = self.frozen().is_some_and(|slots| slots.contains(slot));
        self.ownership == Ownership::Valid && !is_frozen && self.holds(slot)
    }

    /// The slots that this group serves.
    pub fn served(&self) -> SlotSet {
        let mut served =
            if self.ownership == Ownership::Valid { self.held() } else { SlotSet::default() };
        self.frozen().into_iter().for_each(|slots| served.set(slots, false));
        served
    }

    /// The slots that this group still has to give away by its order.
    pub fn ordered(&self) -> SlotSet {
        let rest = self.order.and_then(|order| SlotRange::new(self.order_from, order.slots.last));
        rest.map(SlotSet::of).unwrap_or_default().and(&self.held())
    }

    /// True if the report comes from another group of this cluster, and neither a restored copy
    /// nor the removal of that group is known.
    pub fn believes(&self, report: &GossipReport) -> bool {
        let is_current = |known: &Group| {
            known.founding.id == report.group.founding.id || report.group.replaces(known)
        };
        report.layout.cluster == self.cluster
            && report.layout.own != self.own
            && !self.is_removed(report.layout.own)
            && self.groups.get(&report.layout.own).is_none_or(is_current)
    }

    /// The layout after a report. A report may be old, and may come any number of times.
    pub fn after(&self, report: &GossipReport) -> Layout {
        let mut next = self.clone();
        let (teller, theirs) = (report.layout.own, &report.layout);
        // This group may be the next to keep the metadata, so it takes no removal without a copy.
        let has_removals = self.lacks_removals_of(theirs);
        if !self.believes(report) || has_removals && report.metadata.is_none() {
            return next;
        }
        let known = self.groups.get(&teller);
        let is_restored = known.is_some_and(|known| report.group.replaces(known));
        if is_restored {
            next.retire(self.id_of(teller));
        }
        for (number, group) in theirs.groups.iter().filter(|(it, _)| !self.is_removed(**it)) {
            next.groups.entry(*number).or_insert_with(|| group.clone());
        }
        if is_restored || known.is_none_or(|known| report.group.members_epoch > known.members_epoch)
        {
            next.groups.insert(teller, report.group.clone());
        }
        // Hearsay about third groups stays out: it may come from a log that a restore has undone.
        // A restored group takes it, because any later epoch means that it must not serve.
        // It also counts with a removal: the removed group no longer says where its slots went.
        let counts = |ours: Owner, report: Owner| {
            matches!(self.ownership, Ownership::Unconfirmed(_) | Ownership::Replaced)
                || [teller, self.own].contains(&report.group)
                || has_removals && (ours.group != self.own || theirs.is_removed(self.own))
        };
        let later =
            |ours: Owner, report| if counts(ours, report) { ours.later(report) } else { ours };
        next.owners = self.owners.zip(&theirs.owners, later);
        next.settle_moves(report, is_restored);
        if has_removals {
            next.take_removals(theirs);
        }
        next.judge_ownership(report);
        let has_copy = report.metadata.is_some() && (theirs.keeps_metadata() || has_removals);
        if has_copy && !(self.keeps_metadata() && next.keeps_metadata()) {
            (next.metadata_source, next.metadata_age) =
                self.metadata_version().max(report.metadata_version());
        }
        next
    }

    /// Ends the moves whose end the report proves.
    fn settle_moves(&mut self, report: &GossipReport, is_restored: bool) {
        let (teller, theirs) = (report.layout.own, &report.layout);
        if let Some(Arriving { from, attempt, slots, epoch, .. }) = self.arriving {
            let is_given = self.owners.get(slots.first).epoch >= epoch;
            let goes_on = theirs.leaving.is_some_and(|leaving| leaving.attempt == attempt);
            let is_kept = report.applied >= attempt && !goes_on;
            // The former log of a restored source decides nothing any more.
            if is_given || from == teller && (is_kept || is_restored) {
                self.arriving = None;
            }
        }
        if let Some(Leaving { slots, to, stage, .. }) = self.leaving {
            let is_over = match stage {
                Stage::Given => {
                    to.group == teller && theirs.owners.get(slots.first).epoch >= to.epoch
                }
                // A restored destination may have lost its copy, and a restored source the slots.
                _ => to.group == teller && is_restored || !self.holds(slots.first),
            };
            self.leaving = self.leaving.filter(|_| !is_over);
        }
        if is_restored {
            self.offered.remove(&teller);
        }
    }

    /// Compares this group with the teller's entry for it.
    fn judge_ownership(&mut self, report: &GossipReport) {
        let entries = self.groups.get(&self.own).zip(report.layout.groups.get(&self.own));
        let Some((own, seen)) = entries else { return };
        if seen.replaces(own) && self.ownership != Ownership::Removed {
            self.ownership = Ownership::Replaced;
        }
        // The teller has logged this founding. So it takes nothing from the former log any more,
        // and its report has all that it ever took.
        if let Ownership::Unconfirmed(by) = &mut self.ownership
            && seen.founding.id == own.founding.id
        {
            by.extend(Some(report.layout.own).filter(|teller| !by.contains(teller)));
        }
        // A removal may have ended the wait for the last group.
        if let Ownership::Unconfirmed(by) = &self.ownership
            && self.groups.keys().all(|group| *group == self.own || by.contains(group))
        {
            self.ownership = Ownership::Valid;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(id: u64) -> Group {
        Group { founding: Founding { id, at_ms: id }, members_epoch: 0, members: Vec::new() }
    }

    #[test]
    fn a_late_request_of_a_group_that_was_restored_makes_no_further_group() {
        let mut first = Layout::first(group(1));
        first.admit(group(2));
        let layout = first.for_newcomer(2).unwrap().restored(group(3).founding);
        let mut first =
            first.after(&GossipReport { layout, applied: 1, group: group(3), metadata: None });
        first.admit(group(2));
        first.admit(group(4));
        let ids: Vec<u64> = first.groups.values().map(|group| group.founding.id).collect();
        assert_eq!(ids, [1, 3, 4]);
    }
}
