//! The records as commands that only read see them, on any thread.

use std::sync::Arc;

use nodesync_base::rng::Rng;
use nodesync_base::types::{
    Database, EvictionPolicy, Failure, KeyState, Outcome, Record, UnixTime, Version, WorkingMemory,
};
use nodesync_base::values::cold;
use nodesync_commands::{Command, Find, Headroom, Ran, Records};

use super::walk::Walk;
use crate::Store;
use crate::records::entropy::random;
use crate::records::layers::Layers;
use crate::records::map::Map;
use crate::records::slot::{LockOrder, SLOTS, slot_of, slots_of};
use crate::records::view::View;

/// Reads outside the log stop once their outcomes take this much memory.
const READ_BYTES_MAX: usize = 4 << 20;

/// RANDOMKEY chooses among this many neighbours in a table. The first key from a random position on
/// would favour the keys after gaps.
const RANDOM_CANDIDATES: usize = 32;

/// True for the record of an eventual write. No other write has its version.
fn is_stamped(record: &Record) -> bool {
    record.version().origin() != Version::LOG
}

impl Records for View<'_> {
    fn node_memory(&self) -> &Arc<WorkingMemory> {
        self.store.working_memory()
    }

    fn headroom(&self) -> Headroom {
        Headroom(self.reserved_bytes.max(self.store.working_memory().small_bytes()) as u64)
    }

    fn reserved(&self) -> Headroom {
        self.headroom()
    }

    /// The remaining time of a key is told by the later of the log's time and the node's clock,
    /// because an idle log brings none.
    fn now(&self) -> UnixTime {
        self.clock.max(self.store.time())
    }

    fn time_of_fields(&self) -> UnixTime {
        self.time_of_expiry()
    }

    fn see<T>(&self, key: &[u8], see: impl FnOnce(Option<&Record>) -> T) -> T {
        let slot = self.store.slots[slot_of(key)].read();
        match self.live(&slot, key) {
            Some(stored) if stored.is_cold() => {
                let stored = stored.clone();
                drop(slot);
                see(self.load(stored).as_ref())
            }
            held => see(held),
        }
    }

    fn see_all(&self, keys: &[&[u8]], mut see: impl FnMut(Option<&Record>)) {
        // The records from the first cold one on wait until the locks are released.
        let mut rest = Vec::new();
        self.see_all_stored(keys, |held| {
            if rest.is_empty() && !held.is_some_and(Record::is_cold) {
                return see(held);
            }
            rest.push(held.cloned());
        });
        if !rest.is_empty() {
            self.load_each(rest, &mut see);
        }
    }

    /// `None` within [`cold::without_reads`], which drops the outcome.
    fn load(&self, stored: Record) -> Option<Record> {
        if !stored.is_stub() {
            return Some(stored);
        }
        if cold::declines_read() {
            return None;
        }
        let loaded = stored.clone().loaded();
        self.store.access_tracker().note_cold_read(&stored, &loaded);
        Some(loaded)
    }

    fn see_stored<T>(&self, key: &[u8], see: impl FnOnce(Option<&Record>) -> T) -> T {
        let slot = self.store.slots[slot_of(key)].read();
        see(self.live(&slot, key))
    }

    fn see_all_stored(&self, keys: &[&[u8]], mut see: impl FnMut(Option<&Record>)) {
        if let [key] = keys {
            return self.see_stored(key, see);
        }
        let order = LockOrder::of(keys.iter().copied());
        // All locks are held before the first record is read: no write of several keys is seen
        // half.
        let slots: Vec<_> = order.slots.iter().map(|&slot| self.store.slots[slot].read()).collect();
        for (key, place) in keys.iter().zip(order.places) {
            see(self.live(&slots[place], key));
        }
    }

    fn see_dependent(
        &self,
        first: &[u8],
        in_one_slot: bool,
        read: &dyn Fn(Find<'_>) -> Ran,
    ) -> Ran {
        let slot = slot_of(first);
        let slots = if in_one_slot { slot..slot + 1 } else { slots_of(Database::of(first)) };
        self.read_optimistically(read).unwrap_or_else(|| self.read_shares(slots, read))
    }

    fn read_linked(&self, command: &Command<'_>) -> Ran {
        Ok(self.capture_linked(command).evaluate(self.store, Some(self.headroom())))
    }

    fn scan(&self, command: &Command<'_>) -> Outcome {
        match (command.without_database(), Walk::new(command, self.is_newest, self.clock)) {
            (_, Some(mut walk)) => {
                self.walk(&mut walk, u64::MAX).expect("no walk has that much work")
            }
            ((database, Command::RandomKey(_)), _) => self.random_key(database),
            ((database, _), _) => Outcome::Integer(self.count(database)),
        }
    }

    fn states(&self, keys: &[&[u8]]) -> Outcome {
        // Read the latest version before the records: later writes have a higher one.
        let latest = self.store.latest();
        // An eventual deletion may be ahead of the log, and is no change when it gets there.
        let deletion = |key: &&[u8]| {
            let newest = if self.is_newest { self.store.overlays().newest(key) } else { None };
            newest.filter(|it| !it.has_value() && is_stamped(it)).map(|it| it.version())
        };
        let seen = |key| deletion(key).map_or(latest, |it| it.max(latest));
        let mut states: Vec<_> = keys.iter().map(|key| KeyState::Absent(seen(key))).collect();
        let mut unseen = states.iter_mut();
        let mut stubs = Vec::new();
        // Also before the records: a field that expires meanwhile counts as a change.
        let time = self.store.time();
        self.see_all_stored(keys, |held| {
            let (Some(state), Some(record)) = (unseen.next(), held) else { return };
            // A batch under way may write the key again with the same version. Version 0 matches no
            // record, so the transaction will not run, and its client tries again.
            let may_change = record.version() > self.store.latest() && !is_stamped(record);
            *state = if may_change {
                KeyState::Present(Version::default())
            } else if record.is_stub() && record.has_expired_fields(time) {
                // Its next expiry is on the disk, which no lock may wait for.
                return stubs.push((state, record.clone()));
            } else {
                KeyState::of(record, time)
            };
        });
        stubs.into_iter().for_each(|(state, stub)| *state = KeyState::of(&stub, time));
        Outcome::States(states)
    }

    fn eviction_policy(&self, database: Database) -> EvictionPolicy {
        self.store.metadata.policies.of(database)
    }

    fn random(&self) -> u64 {
        random()
    }
}

impl Store {
    /// The outcome of a command that reads the records that the log has applied.
    pub fn read(&self, command: &Command<'_>) -> Outcome {
        self.applied_view(UnixTime::default()).read(command)
    }

    /// The outcome of the same commands for an eventual session.
    pub fn read_newest(&self, command: &Command<'_>) -> Outcome {
        self.newest_view(UnixTime::default()).read(command)
    }

    /// The version of a key, as of the last applied entry: that of its record, or the floor.
    pub fn version(&self, key: &[u8]) -> Version {
        let slot = self.slots[slot_of(key)].read();
        slot.base.get(key).map_or(self.published.floor_of(Database::of(key)), Record::version)
    }

    /// True if the log has left a key as it was found. Versions only grow: so if this holds for
    /// several keys, one after the other, there was a moment at which all had their states.
    pub fn is_unchanged(&self, key: &[u8], state: KeyState) -> bool {
        let state = self.completions.resolved(state);
        let holds = match self.slots[slot_of(key)].read().base.get(key) {
            // No disk is read under the lock. A repeated run finds the version of the key instead.
            Some(held) if matches!(state, KeyState::Content(..)) && held.is_stub() => false,
            held => state.holds(held, self.time()),
        };
        // Check ownership after the read: a key whose slot has moved away looks absent.
        holds && self.groups.serves_key(key)
    }

    /// True if the index with this name or alias may hold an overdue key.
    pub fn index_has_overdue(&self, index: &[u8], clock: UnixTime) -> bool {
        self.overdue().is_possible(clock)
            && self.catalog().get(index).is_some_and(|definition| {
                let covers = |key: &[u8]| definition.covers(key);
                self.indexes.may_have_expiries(definition, self.applied())
                    && self.overdue().any_in_slots(slots_of(Database::ZERO), clock, &covers)
            })
    }

    /// The outcomes that the log would give to the [reads](crate::ReadWriteSet::reads) now. They
    /// count if the states of the read set still hold afterwards. A read that needs more care is
    /// sent back.
    pub fn outcomes_without_entry(&self, reads: &[u8], clock: UnixTime) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        let mut bytes = 0;
        for command in Command::decode_all(reads).flatten() {
            if matches!(command, Command::Scripted(_)) {
                outcomes.push(Outcome::Done);
                continue;
            }
            // The locks first: a key that is unlocked later has got its new value before.
            let mut counts = bytes <= READ_BYTES_MAX;
            command.for_each_key(&mut |key| counts &= !self.groups.locks.is_locked(key));
            let outcome = self.applied_view(clock).read_resident(&command);
            // Check ownership after the read: a key whose slot has moved away looks absent.
            command.for_each_key(&mut |key| counts &= self.groups.serves_key(key));
            counts &= self.following.refusal(&command).is_none();
            let Some(outcome) = outcome.filter(|it| counts && *it != Outcome::OUT_OF_MEMORY) else {
                outcomes.push(Outcome::Elsewhere(command.to_vec().into()));
                return outcomes;
            };
            if self.policies().wants_notes() {
                self.access_tracker().note(&command, clock);
            }
            bytes += outcome.weight();
            outcomes.push(outcome);
        }
        // The last segment is not among the bytes.
        outcomes.push(Outcome::Done);
        outcomes
    }
}

impl View<'_> {
    /// The outcome of a command that reads. With writes under way at the same time it sees:
    ///
    /// | command | sees |
    /// |---|---|
    /// | of one key | the key's latest value |
    /// | of several keys | all keys at one point in time |
    /// | DBSIZE | the store after the last applied entry; no lock, no walk |
    /// | KEYS | each slot at a time of its own: every key that is there the whole time, once |
    /// | KEYRANGE | the same, of the keys up to the end of its page |
    /// | SCAN | the same over all its pages |
    ///
    /// Names come by slot, then by key. A page of SCAN ends at the first boundary of slots where
    /// `count` records or more have been visited, matching or not, tombstones among them. A slot is
    /// never split, so the page may be longer by nearly one slot. A cursor beyond the last slot
    /// finds nothing and ends the scan. For an eventual session DBSIZE locks and counts all slots
    /// while eventual writes drain.
    ///
    /// A read that computes a large result gets OOM: [`View::read_large`] continues it.
    /// A read of a cold value waits for the disk, without a lock.
    ///
    /// # Panics
    /// On a command that writes: those go through the log.
    pub fn read(&self, command: &Command<'_>) -> Outcome {
        if command.is_timed() {
            self.read_timed(command)
        } else if self.store.has_cold() {
            self.read_catching(command)
        } else {
            self.read_untimed(command)
        }
    }

    /// The outcome of [`View::read`], unless that needs the disk.
    pub fn read_resident(&self, command: &Command<'_>) -> Option<Outcome> {
        cold::without_reads(|| self.read(command))
    }

    #[cold]
    fn read_timed(&self, command: &Command<'_>) -> Outcome {
        let read = if self.store.has_cold() { Self::read_catching } else { Self::read_untimed };
        self.store.timer.time(command, &mut || read(self, command))
    }

    /// Turns a failed load into an outcome. A store without cold values must not pay for that.
    #[inline(never)]
    fn read_catching(&self, command: &Command<'_>) -> Outcome {
        cold::catch(|| self.read_untimed(command)).unwrap_or(Outcome::Failed(Failure::Unreadable))
    }

    fn read_untimed(&self, command: &Command<'_>) -> Outcome {
        command.read(self)
    }

    /// Calls `see` with each record, loaded. A key that comes several times is loaded once.
    #[cold]
    fn load_each(&self, records: Vec<Option<Record>>, see: &mut dyn FnMut(Option<&Record>)) {
        let mut loaded = Map::default();
        for stored in records {
            let held =
                stored.and_then(|it| loaded.get(it.key()).cloned().or_else(|| self.load(it)));
            see(held.as_ref());
            if let Some(held) = held {
                loaded.put(held);
            }
        }
    }

    /// The number of keys in a database.
    fn count(&self, database: Database) -> i64 {
        self.store.overlays().count_keys(database, self.is_newest).cast_signed()
    }

    /// A random key of the first slot that has one, from a random slot on.
    pub(crate) fn random_key(&self, database: Database) -> Outcome {
        let mut rng = Rng::new(random());
        let from = rng.below(SLOTS as u64) as usize;
        for slot in (from..SLOTS).chain(0..from) {
            let (base, over) = self.slot_maps(slots_of(database).start + slot);
            if base.is_empty() && over.is_empty() {
                continue;
            }
            let records = Layers::new(&base, Some(&over)).starting_anywhere(rng.bits());
            let live = records.filter(|record| self.is_live(record));
            let candidates = Vec::from_iter(live.take(RANDOM_CANDIDATES));
            if !candidates.is_empty() {
                let chosen = candidates[rng.below(candidates.len() as u64) as usize];
                return Outcome::Value(Database::client_key(chosen.share_key()));
            }
        }
        Outcome::Nil
    }
}
