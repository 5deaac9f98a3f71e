//! The committed state of each group, which the checkers and the scripts read.
//!
//! No node can serve for that: each may lag, or be dead. So one more store for each group applies
//! an entry as soon as any node knows that it is committed. No node's store is ahead of it.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use nodesync_base::types::groups::{Layout, Owner, Participant, SlotRange};
use nodesync_base::types::{Entry, GroupId, Key, Level, Members, Outcome, UnixTime};
use nodesync_commands::{Command, Get};
use nodesync_store::slot::slot_number;
use nodesync_store::{OpenTransaction, SlotCopy, Snapshot, Writer};

/// The encoded value and the deadline of each key.
pub type Records = BTreeMap<Key, (Vec<u8>, Option<UnixTime>)>;

/// The state of each group after its committed entries, by the group's place.
pub struct CommittedStates {
    states: Vec<Writer>,
}

impl CommittedStates {
    /// Groups with empty logs.
    pub(super) fn new(groups: usize) -> CommittedStates {
        CommittedStates { states: (0..groups).map(|_| new_state()).collect() }
    }

    /// A group begins anew with a backup.
    pub(super) fn restore(&mut self, place: usize, backup: Snapshot) {
        self.states[place] = new_state();
        self.states[place].restore(backup);
    }

    /// Applies the next committed entry of a group.
    pub(super) fn apply(&mut self, place: usize, entry: &Entry) -> Result<(), String> {
        self.states[place].apply(entry, false).map(drop).map_err(|error| error.to_string())
    }

    /// The committed layout of a group.
    pub fn layout(&self, place: usize) -> Option<Arc<Layout>> {
        self.states[place].store().layout()
    }

    /// The committed layouts of the groups that have one, with their places.
    pub fn layouts(&self) -> impl Iterator<Item = (usize, Arc<Layout>)> {
        (0..self.states.len()).filter_map(|place| Some((place, self.layout(place)?)))
    }

    /// The committed string of a key, at the group that holds it.
    pub fn value(&self, key: &str) -> Option<Vec<u8>> {
        let get = Command::Get(Get { key: key.as_bytes() });
        self.states.iter().find_map(|state| match state.store().read(&get) {
            Outcome::Value(value) => Some(value.to_vec()),
            _ => None,
        })
    }

    /// A string in the group that serves its slot, if one does. An absent key is empty.
    pub fn served_value(&self, key: &str) -> Option<Vec<u8>> {
        let key = key.as_bytes();
        let (place, _) = self.layouts().find(|(_, layout)| layout.serves(slot_number(key)))?;
        match self.states[place].store().read(&Command::Get(Get { key })) {
            Outcome::Value(value) => Some(value.to_vec()),
            _ => Some(Vec::new()),
        }
    }

    /// The keys of these slots that exist at `time`.
    pub fn records(&self, place: usize, slots: SlotRange, time: UnixTime) -> Records {
        let copy = self.states[place].store().slots.copy_slots(slots);
        let mut records = Records::new();
        for record in copy.changes_since(&SlotCopy::default(), time) {
            let mut value = vec![record.code()];
            record.encode_value(&mut value);
            records.insert(record.share_key(), (value, record.deadline()));
        }
        records
    }

    /// True if every group knows all groups, or their removals.
    pub fn all_have_entered(&self) -> bool {
        let groups = self.states.len();
        let last = GroupId(groups as u32);
        let knows_all = |it: &Layout| it.groups.contains_key(&last) || it.is_removed(last);
        self.layouts().filter(|(_, it)| knows_all(it)).count() == groups
    }

    /// The layout of the group that holds a slot.
    pub fn holder(&self, slot: u16) -> Option<Arc<Layout>> {
        self.layouts().map(|(_, layout)| layout).find(|layout| layout.holds(slot))
    }

    /// The places of the groups that no committed layout has removed.
    pub fn remaining(&self) -> Vec<usize> {
        let is_removed = |own: GroupId| self.layouts().any(|(_, it)| it.is_removed(own));
        let remains = |place: &usize| self.layout(*place).is_none_or(|it| !is_removed(it.own));
        (0..self.states.len()).filter(remains).collect()
    }

    /// True if every slot is served, and no move is ordered or under way.
    pub fn is_at_rest(&self) -> bool {
        let is_idle =
            |it: &Layout| it.order.is_none() && it.leaving.is_none() && it.arriving.is_none();
        let served: usize = self.layouts().map(|(_, it)| it.served().len()).sum();
        served == SlotRange::ALL.slots().len() && self.layouts().all(|(_, it)| is_idle(&it))
    }

    /// The transactions that a group has prepared and not finished.
    pub fn in_doubt(&self, place: usize) -> Vec<OpenTransaction> {
        let mut open = self.states[place].store().groups.locks.open_transactions();
        open.retain(|transaction| transaction.is_prepared);
        open
    }

    /// True if no group has a lock.
    pub fn are_unlocked(&self) -> bool {
        self.states.iter().all(|state| state.store().groups.locks.open_transactions().is_empty())
    }

    /// True if no group keeps a decision for another one.
    pub fn have_forgotten_decisions(&self) -> bool {
        self.states.iter().all(|state| state.store().groups.locks.decisions().is_empty())
    }

    /// The id of a group's log.
    pub fn log_of(&self, place: usize) -> u64 {
        self.states[place].founding().map_or(0, |founding| founding.id)
    }

    /// The place of a participant; `None` once it is restored.
    pub fn place_of(&self, participant: Participant) -> Option<usize> {
        (0..self.states.len()).find(|place| self.log_of(*place) == participant.log)
    }

    /// The committed list of a key, unless it moves or is locked. A decided transaction is
    /// committed before its groups have written its keys.
    pub fn settled_list(&self, key: &str) -> Option<Vec<u8>> {
        let is_locked =
            self.states.iter().any(|it| it.store().groups.locks.is_locked(key.as_bytes()));
        self.served_value(key).filter(|_| !is_locked)
    }

    /// The committed feature level of a group.
    pub fn level(&self, place: usize) -> Level {
        self.states[place].members().map_or(Level::FIRST, Members::level)
    }

    /// The level of a group that lacks some. A new or restored group has none yet.
    pub fn lower_level(&self, place: usize) -> Option<Level> {
        Some(self.level(place)).filter(|level| (Level::GROUPS..Level::NEWEST).contains(level))
    }

    /// The digest of all committed metadata of a group.
    pub fn metadata_digest(&self, place: usize) -> u64 {
        self.states[place].store().metadata().copy_digest(Level::NEWEST)
    }
}

impl Deref for CommittedStates {
    type Target = [Writer];

    fn deref(&self) -> &[Writer] {
        &self.states
    }
}

fn new_state() -> Writer {
    let mut state = Writer::new();
    state.want_changes(true);
    state
}

/// A layout in one line.
pub fn layout_line(layout: &Layout) -> String {
    let Layout { own, ownership, order, leaving, arriving, failure, .. } = layout;
    let groups: Vec<u32> = layout.remaining().map(|group| group.0).collect();
    let owner = |(slots, Owner { group, epoch })| format!("{slots}:{group}@{epoch}");
    let owners: Vec<String> = layout.owners.runs().map(owner).collect();
    format!(
        "group {own} of {groups:?} {ownership:?} {order:?} {leaving:?} {arriving:?} {failure} {}",
        owners.join(" ")
    )
}
