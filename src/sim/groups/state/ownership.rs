//! The committed state of each group, with the slots that it has given and a cache of its keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use nodesync_base::types::groups::{Layout, Owner, SlotRange};
use nodesync_base::types::{Database, Key, Outcome, UnixTime};
use nodesync_commands::{Command, Get};
use nodesync_protocol::{RunKeys, Tracking};
use nodesync_service::{ChangeSource, Stale, TrackedKeys, stale_after};
use nodesync_store::slot::slot_number;
use nodesync_store::{Change, SlotCopy, Snapshot, Writer};

use crate::oracle::eventual::Versions;

/// The encoded value and the deadline of each key.
pub type Records = BTreeMap<Key, (Vec<u8>, Option<UnixTime>)>;

/// The committed states, and the slots between two of them.
#[derive(Debug)]
pub struct OwnershipHistory {
    /// By the place of their group.
    pub states: Vec<Writer>,
    /// For each group: the versions that its eventual writes had reached when their slots left.
    pub handed_on: Vec<Versions>,
    /// For each group: a client that caches its keys.
    pub caches: Vec<Cache>,
    pub given: Vec<Given>,
    /// The digests of all metadata that a metadata group has had.
    pub metadata_digests: BTreeSet<u64>,
}

/// A portion at its `give`.
#[derive(Debug)]
pub struct Given {
    pub slots: SlotRange,
    pub to: Owner,
    /// The time of the source's log. It may have swept keys that have expired by then.
    pub time: UnixTime,
    pub records: Records,
    /// Keys whose latest write is an eventual one without an answer. It may have come too late for
    /// the copy.
    pub doubtful: Vec<Key>,
}

impl OwnershipHistory {
    /// Groups with empty logs.
    pub fn new(groups: usize) -> OwnershipHistory {
        let states = (0..groups).map(|_| new_state()).collect();
        let caches = (0..groups).map(|_| Cache::default()).collect();
        OwnershipHistory {
            states,
            handed_on: vec![Versions::new(); groups],
            caches,
            given: Vec::new(),
            metadata_digests: BTreeSet::new(),
        }
    }

    /// A group begins anew with a backup.
    pub fn restore(&mut self, place: usize, backup: Snapshot) {
        self.states[place] = new_state();
        self.states[place].restore(backup);
        self.handed_on[place].clear();
        self.caches[place] = Cache::default();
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
}

fn new_state() -> Writer {
    let mut state = Writer::new();
    state.want_changes(true);
    state
}

/// The number of the one client in a table of tracked keys.
const CLIENT: u64 = 1;

/// A client's cache, and its node's table of tracked keys.
#[derive(Debug)]
pub struct Cache {
    table: TrackedKeys<()>,
    pub keys: BTreeSet<Key>,
}

impl Default for Cache {
    fn default() -> Cache {
        let mut table = TrackedKeys::default();
        table.change(CLIENT, (), Some(Tracking::default()));
        Cache { table, keys: BTreeSet::new() }
    }
}

impl Cache {
    /// Forgets what the node says is stale, and reads the written keys that are `held`.
    pub fn follow(&mut self, changes: &[Change], held: impl Fn(&Key) -> bool) {
        let Cache { table, keys } = self;
        let forget = |stale: Stale, _| match stale {
            Some(stale) => stale.iter().for_each(|key| _ = keys.remove(key)),
            None => keys.clear(),
        };
        match stale_after(changes, &[]) {
            Some(stale) => table.changed(&stale, ChangeSource::Other, forget),
            None => table.all_changed(forget),
        }
        let written =
            changes.iter().filter(|it| it.is_new && Database::of(&it.key) == Database::ZERO);
        let read: Vec<Key> = written.map(|it| Key::from(&it.key[..])).filter(held).collect();
        keys.extend(read.iter().cloned());
        table.note(CLIENT, &RunKeys { read, ..RunKeys::default() });
    }
}
