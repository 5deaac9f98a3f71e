//! The overlays of all slots: takes eventual writes, and finds those that a command must bring into
//! the log.

use std::array;
use std::collections::{BTreeMap, HashMap, HashSet};

use nodesync_base::types::{Database, Record, Version, Write};
use nodesync_base::values::cold;
use nodesync_commands::{Command, Exec, KeyPattern};

use crate::accounting::published::Published;
use crate::following::Following;
use crate::merges::Merges;
use crate::read::prefetch::{GROUP, Prefetcher};
use crate::records::slot::{database_of, slot_of, slots_of};
use crate::records::slots::Slots;
use crate::slot_writer::SlotWriter;

/// The most patterns of SORT with which the keys of the overlay are compared.
const PATTERNS_MAX: usize = 64;

/// Adds the patterns of a SORT, or of those in a transaction, to those of their databases. A
/// listing, such as KEYS or DBSIZE, counts as the pattern `*`.
fn add_patterns<'a>(command: &Command<'a>, all: &mut BTreeMap<Database, Vec<KeyPattern<'a>>>) {
    let mut add = |command: &Command<'a>| {
        if let Command::Sort(sort) = command
            && sort.has_patterns()
        {
            all.entry(Database::of(sort.key)).or_default().extend(sort.patterns());
        } else if command.is_listing() && !command.is_eventual_size() {
            all.entry(command.without_database().0).or_default().extend(KeyPattern::of(b"*"));
        }
    };
    match command {
        Command::Exec(Exec { commands, .. }) => {
            Command::decode_all(commands).flatten().for_each(|command| add(&command));
        }
        command => add(command),
    }
}

/// The eventual writes of this node that the log has not applied yet.
///
/// Invariant: a write enters an overlay only if it is newer than its key's record, or than the
/// floor if the key has none.
#[derive(Clone, Copy)]
pub struct Overlays<'a> {
    slots: &'a Slots,
    published: &'a Published,
    following: &'a Following,
}

impl<'a> Overlays<'a> {
    #[inline]
    pub(crate) fn new(
        slots: &'a Slots,
        published: &'a Published,
        following: &'a Following,
    ) -> Overlays<'a> {
        Overlays { slots, published, following }
    }

    /// Puts stamped writes into the overlay, one after the other, each only if it is newer than its
    /// key's newest record: a copy of a write that the log has applied leaves nothing behind.
    /// Returns for each write whether it deletes a key that existed just before it, as eventual
    /// readers see it. That is `None` for a deletion that the log or a peer has brought first,
    /// because the key's earlier state is gone: [`Overlays::would_delete`] finds it in time.
    ///
    /// Each write becomes visible by itself, also where several came from one command.
    pub fn put(&self, writes: &[Write]) -> Vec<Option<bool>> {
        let mut existed = Vec::with_capacity(writes.len());
        let last = writes.last().map(Write::version).unwrap_or_default();
        let prefetcher = Prefetcher::new(self.slots, self.published);
        for group in writes.chunks(GROUP) {
            let places = array::from_fn(|at| Some(slot_of(group.get(at)?.key())));
            if group.iter().any(|write| self.needs_record(write)) {
                let keys: [_; GROUP] =
                    array::from_fn(|at| group.get(at).map_or(&[][..], Write::key));
                prefetcher.prefetch_keys(&keys[..group.len()]);
            } else {
                prefetcher.prefetch_slots(&places);
            }
            let placed = group.iter().zip(places.into_iter().flatten());
            existed.extend(placed.map(|(write, place)| self.put_one(write, place, last)));
        }
        existed
    }

    /// For each of these unstamped writes, whether it would delete a key if they were all put now.
    /// The list is empty if there is no deletion among them.
    pub fn would_delete(&self, writes: &[Write]) -> Vec<bool> {
        if writes.iter().all(Write::has_value) {
            return Vec::new();
        }
        let is_live = |key| self.newest(key).is_some_and(|it| it.is_live(self.published.time()));
        let mut has_value = HashMap::with_capacity(writes.len());
        let mut deletes = Vec::with_capacity(writes.len());
        for write in writes {
            let earlier = has_value.insert(write.key(), write.has_value());
            deletes.push(!write.has_value() && earlier.unwrap_or_else(|| is_live(write.key())));
        }
        deletes
    }

    /// True if it matters whether the key of a write exists: DEL counts such keys, and an order of
    /// keys lists them. A plain SET saves the cache misses of that look-up.
    fn needs_record(&self, write: &Write) -> bool {
        !write.has_value() || self.slots.key_orders().are_used()
    }

    /// Puts one write of a request whose last write has the version `last`.
    fn put_one(&self, write: &Write, place: usize, last: Version) -> Option<bool> {
        let (key, version) = (write.key(), write.version());
        let mut slot = self.slots[place].write();
        let floor = self.published.floor_of(database_of(place));
        let is_live = |record: &Record| record.is_live(self.published.time());
        let existed = self.needs_record(write) && slot.newest(key, floor).is_some_and(is_live);
        let deletes = existed && !write.has_value();
        // Last writer wins; for a key without a record the floor decides. An equal version is the
        // same write: it came before, or the log has applied it already.
        let is_applied = slot.base.supersedes(key, version, floor);
        let held = slot.overlay.get(key).map(Record::version).filter(|held| version <= *held);
        // While the cluster follows a source the log drops the write, and may have done so already.
        if is_applied || held.is_some() || self.following.is_following() {
            self.slots.overlay_count().note_superseded(self.published.applied() + 1);
            let came_before = is_applied || held.is_some_and(|held| held <= last);
            return (write.has_value() || !came_before).then_some(deletes);
        }
        let replaced = slot.overlay.put(write.clone());
        if self.slots.key_orders().are_used() && existed != write.has_value() {
            SlotWriter::new(self.slots, self.published).note_name(&slot, key);
        }
        self.published.add_undrained(write);
        match &replaced {
            Some(older) => self.published.subtract_undrained(older),
            None => self.slots.overlay_count().add_one(),
        }
        drop(slot);
        drop(replaced);
        Some(deletes)
    }

    /// The record that an eventual read of a key finds, a tombstone too.
    pub fn newest(&self, key: &[u8]) -> Option<Record> {
        self.slots[slot_of(key)]
            .read()
            .newest(key, self.published.floor_of(Database::of(key)))
            .cloned()
    }

    /// The merges to put in front of encoded commands that go through the log, so that these
    /// commands see what eventual reads see on this node: one merge for each key that they name, or
    /// may find by a listing, a link or a pattern of SORT, and whose newest write the log has not
    /// applied yet. Cheap while the overlay is empty.
    pub fn undrained(&self, commands: &[u8]) -> Merges {
        // A connection's own writes are counted before their answer, so a connection that looks for
        // its own writes never stops here by mistake.
        if self.slots.overlaid() == 0 {
            return Merges::default();
        }
        let mut writes = Vec::new();
        let mut met = HashSet::new();
        let mut patterns = BTreeMap::new();
        // A malformed command is reported where it is applied.
        for command in Command::decode_all(commands).map_while(Result::ok) {
            command.for_each_key(&mut |key| {
                if met.insert(key) {
                    writes.extend(self.undrained_write(key));
                }
            });
            add_patterns(&command, &mut patterns);
            command.for_each_linking(&mut |linking| {
                let Some(linked) =
                    cold::without_reads(|| self.slots.linked_keys(linking, self.published.time()))
                else {
                    // The links of a stub may lead to any key.
                    return linking.for_each_key(&mut |key| {
                        patterns.entry(Database::of(key)).or_default().extend(KeyPattern::of(b"*"));
                    });
                };
                // A second merge of the same write changes nothing.
                writes.extend(linked.iter().filter_map(|key| self.undrained_write(key)));
            });
        }
        for (database, patterns) in patterns {
            for write in self.overlaid_by(database, &patterns) {
                if !met.contains(write.key()) {
                    writes.extend(self.undrained_write(write.key()));
                }
            }
        }
        Merges(writes)
    }

    /// The writes in the overlay whose keys one of these patterns of SORT may name.
    fn overlaid_by(&self, database: Database, patterns: &[KeyPattern<'_>]) -> Vec<Record> {
        let mut writes = Vec::new();
        for place in slots_of(database) {
            writes.extend(self.slots[place].read().overlay.iter().cloned());
        }
        // With very many patterns it takes less time to send all writes along.
        if patterns.len() <= PATTERNS_MAX {
            writes
                .retain(|it| patterns.iter().any(|own| own.may_name(Database::split(it.key()).1)));
        }
        writes
    }

    fn undrained_write(&self, key: &[u8]) -> Option<Write> {
        let slot = self.slots[slot_of(key)].read();
        slot.undrained(key, self.published.floor_of(Database::of(key))).cloned()
    }

    /// The number of keys in a database. With `is_newest`, those that eventual readers find.
    pub(crate) fn count_keys(&self, database: Database, is_newest: bool) -> u64 {
        if !is_newest
            || self
                .slots
                .overlay_count()
                .drained_by()
                .is_some_and(|it| it <= self.published.applied())
        {
            return self.published.stats_of(database).keys;
        }
        // The published size lags behind the slots until an entry ends, so only the slots count.
        // All are locked, in ascending order: a RENAME must not move a key past the count.
        let slots: Vec<_> = slots_of(database).map(|slot| self.slots[slot].read()).collect();
        let floor = self.published.floor_of(database);
        slots.into_iter().map(|slot| slot.newest_keys(floor)).sum()
    }
}
