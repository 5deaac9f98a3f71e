//! Commands that only read, on any thread.

use parking_lot::RwLock;

use super::Store;
use super::admission::Headroom;
use super::databases::slots_of;
use super::slot::{LockOrder, SLOTS, Slot, slot_of};
use super::stage::Stage;
use super::walk::Walk;
use super::{bits, collections, computed, lcs::lcs};
use crate::clock::HybridClock;
use crate::types::{
    Aspect, Command, Content, Database, Failure, KeyState, LcsForm, Lifetime, Outcome, Query,
    Record, UnixTime, Value, Version,
};
use crate::values::Kind;

/// The records that a command reads.
pub(super) trait Records {
    /// Keys whose deadlines lie before this are gone.
    fn now(&self) -> UnixTime;

    /// Fields whose deadlines lie before this are gone. A reader beside the writer must ask while
    /// it sees the record, so that both are of one moment.
    fn time_of_fields(&self) -> UnixTime;

    /// Calls `see` with the record of `key`, if the key exists.
    fn see<T>(&self, key: &[u8], see: impl FnOnce(Option<&Record>) -> T) -> T;

    /// Calls `see` with the record of each key in turn, if the key exists, all of one moment.
    fn see_all(&self, keys: &[&[u8]], see: impl FnMut(Option<&Record>));

    /// The number of keys in a database.
    fn count(&self, database: Database) -> i64;

    /// The memory that the result of a read may take.
    fn headroom(&self) -> Headroom;
}

/// The outcome of a command that reads keys which it names, or counts them.
pub(super) fn answer(records: &impl Records, command: &Command<'_>) -> Outcome {
    match command {
        Command::Get { key } => records.see(key, collections::whole),
        Command::GetMany { keys } => {
            let mut values = Vec::with_capacity(keys.len());
            records.see_all(keys, |held| values.push(held.and_then(Record::share_value)));
            Outcome::Values(values)
        }
        Command::Length { key } => {
            let len = |held: Option<&Record>| match held {
                Some(held) => held.content().map(Content::len).ok_or(Failure::WrongType),
                None => Ok(0),
            };
            let len = records.see(key, len);
            len.map_or_else(Outcome::Failed, |len| Outcome::Integer(len as i64))
        }
        Command::TypeOf { key } => {
            let name = |held: &Record| held.collection().map_or("string", |it| it.kind().name());
            let name = records.see(key, |held| held.map_or("none", name));
            Outcome::Names(vec![name.as_bytes().into()])
        }
        Command::Exists { keys } => {
            let mut found = 0;
            records.see_all(keys, |held| found += i64::from(held.is_some()));
            Outcome::Integer(found)
        }
        Command::Lifetime { key } => {
            let times = |held: &Record| (written_at(held.version()), held.deadline());
            match records.see(key, |held| held.map(times)) {
                None => Outcome::Nil,
                Some((written, deadline)) => {
                    Outcome::Lifetime(Lifetime { written, deadline, now: records.now() })
                }
            }
        }
        Command::Inspect { key, aspect } => {
            // A share, so that no lock is held while a long value is read.
            let held = records.see(key, |held| held.cloned());
            match held {
                Some(held) if !held.is_text() => Outcome::Failed(Failure::WrongType),
                held => inspect(held.as_ref().and_then(Record::content), aspect),
            }
        }
        Command::Query { key, kind, query } => ask(records, key, *kind, query),
        Command::Across(across) => {
            let (mut keys, mut held) = (Vec::new(), Vec::new());
            across.for_each_key(&mut |key| keys.push(key));
            records.see_all(&keys, |record| held.push(record.cloned()));
            collections::read_across(across, &held, records.headroom())
        }
        Command::Computed(command) => computed::read(records, command),
        Command::Lcs { keys, form } => common_subsequence(records, keys, *form),
        Command::Count | Command::InDatabase { .. } => count(records, command),
        _ => unreachable!("other commands write, or walk the store"),
    }
}

/// The outcome of a question about a collection.
fn ask(records: &impl Records, key: &[u8], kind: Kind, query: &Query<'_>) -> Outcome {
    let plain = |held: Option<&Record>| match query {
        Query::Stream(query) => collections::query_stream(key, held, query, records.now()),
        _ => collections::query(held, kind, query, records.now(), random),
    };
    // Long work is done with a share of the record, so that no lock is held.
    let answered = records.see(key, |held| {
        let time = held.and_then(Record::timed_hash).and_then(|hash| {
            Some(records.time_of_fields()).filter(|time| hash.has_expired(time.0))
        });
        match time.is_some() || query.touches_many_entries() {
            false => Ok(plain(held)),
            true => Err((held.cloned(), time)),
        }
    });
    answered.unwrap_or_else(|(held, time)| match held.as_ref().zip(time) {
        Some((held, time)) => {
            collections::query_at(held, kind, query, (time, records.now()), random())
        }
        None => plain(held.as_ref()),
    })
}

fn common_subsequence(records: &impl Records, keys: &[&[u8]; 2], form: LcsForm) -> Outcome {
    let (mut values, mut are_texts) = (Vec::new(), true);
    records.see_all(keys, |held| {
        are_texts &= held.is_none_or(Record::is_text);
        values.push(held.and_then(Record::share_value));
    });
    if !are_texts {
        return Outcome::Failed(Failure::NoTextsForLcs);
    }
    let value = |at: usize| values[at].as_ref().map(Value::content).unwrap_or_default();
    lcs(value(0), value(1), form).unwrap_or_else(Outcome::Failed)
}

/// DBSIZE. The other reads of a whole database walk it, and do not come here.
fn count(records: &impl Records, command: &Command<'_>) -> Outcome {
    let (database, read) = command.without_database();
    debug_assert_eq!(*read, Command::Count);
    Outcome::Integer(records.count(database))
}

/// The time of a write. Versions of the log follow the clock of its leader.
fn written_at(version: Version) -> UnixTime {
    UnixTime(version.tick() / HybridClock::TICKS / 1000)
}

/// The outcome of a question about a value; `None` if the key does not exist.
fn inspect(value: Option<Content<'_>>, aspect: &Aspect) -> Outcome {
    let bytes = value.unwrap_or_default();
    match aspect {
        Aspect::Range { start, end } => {
            let range = bits::clip(bytes.len(), *start, *end);
            let range = range.filter(|_| !bits::is_reversed(*start, *end));
            let (first, len) = range.map_or((0, 0), |(first, last)| (first, last - first + 1));
            Outcome::Value(Value::filled(len, |to| _ = bytes.read(first, to)))
        }
        Aspect::Bit { offset } => Outcome::Integer(bits::bit(bytes, *offset as usize).into()),
        Aspect::Digest => {
            value.map_or(Outcome::Nil, |it| Outcome::Value(it.digest().as_bytes().into()))
        }
        Aspect::CountBits(span) => Outcome::Integer(bits::count(bytes, *span)),
        // A missing key is an endless row of zeros.
        Aspect::FindBit { bit, .. } if value.is_none() => Outcome::Integer(-i64::from(*bit)),
        Aspect::FindBit { bit, span } => Outcome::Integer(bits::find(bytes, *bit, *span)),
        Aspect::BitField { operations } => {
            let integer = |operation| Outcome::Integer(bits::integer(bytes, operation));
            Outcome::All(operations.iter().map(integer).collect())
        }
    }
}

/// The records that a reader beside the writer sees.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub(super) store: &'a Store,
    /// For each key the newer of the log's record and the overlay's; else only the log's.
    pub(super) is_newest: bool,
    /// The node's own clock.
    pub(super) clock: UnixTime,
    /// For the commands of a transaction: its writes, which are in no slot yet. Only walks over
    /// names need them here.
    pub(super) stage: Option<&'a Stage>,
}

impl Records for View<'_> {
    fn headroom(&self) -> Headroom {
        self.store.headroom()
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
        see(self.live(&slot, key))
    }

    fn see_all(&self, keys: &[&[u8]], mut see: impl FnMut(Option<&Record>)) {
        if let [key] = keys {
            return self.see(key, see);
        }
        let order = LockOrder::of(keys.iter().copied());
        // All locks are held before the first record is read: no write of several keys is seen
        // half.
        let slots: Vec<_> = order.slots.iter().map(|&slot| self.store.slots[slot].read()).collect();
        for (key, place) in keys.iter().zip(order.places) {
            see(self.live(&slots[place], key));
        }
    }

    fn count(&self, database: Database) -> i64 {
        let ahead = if self.is_newest { self.store.keys_ahead(database) } else { 0 };
        // The two numbers may be of two moments, so their sum may fall below zero.
        (self.store.stats_of(database).keys.cast_signed() + ahead).max(0)
    }
}

impl View<'_> {
    /// The record of a key that exists, in a slot whose lock is held.
    #[inline]
    fn live<'s>(&self, slot: &'s Slot, key: &[u8]) -> Option<&'s Record> {
        let record = match self.is_newest && !slot.overlay.is_empty() {
            false => slot.base.get(key),
            true => slot.newest(key, self.store.floor_of(Database::of(key))),
        };
        record.filter(|record| self.is_live(record))
    }

    /// True if the key of this record exists. Under a slot's lock.
    pub(super) fn is_live(&self, record: &Record) -> bool {
        record.is_live(self.time_of_expiry())
    }

    /// Keys and fields whose deadlines lie before this are gone. It is the log's time alone, so
    /// that no strong reader sees one vanish and come back. An eventual reader, who may be alone
    /// with this node, also goes by its clock.
    fn time_of_expiry(&self) -> UnixTime {
        if self.is_newest { self.now() } else { self.store.time() }
    }
}

impl Store {
    /// The records that the log has applied, for a node whose clock shows `clock`.
    pub fn applied_view(&self, clock: UnixTime) -> View<'_> {
        View { store: self, is_newest: false, clock, stage: None }
    }

    /// The same for an eventual session, which sees of each key the newer of the log's record and
    /// this node's overlay's.
    pub fn newest_view(&self, clock: UnixTime) -> View<'_> {
        View { store: self, is_newest: true, clock, stage: None }
    }

    /// The outcome of a command that reads the records that the log has applied.
    pub fn read(&self, command: &Command<'_>) -> Outcome {
        self.applied_view(UnixTime::default()).read(command)
    }

    /// The outcome of the same commands for an eventual session.
    pub fn read_newest(&self, command: &Command<'_>) -> Outcome {
        self.newest_view(UnixTime::default()).read(command)
    }

    /// The record that an eventual read of a key finds, a tombstone too.
    pub fn newest(&self, key: &[u8]) -> Option<Record> {
        self.slots[slot_of(key)].read().newest(key, self.floor_of(Database::of(key))).cloned()
    }

    /// Every record that the log has applied, tombstones among them, slot by slot. For a view of
    /// small stores.
    pub fn base_records(&self) -> Vec<Record> {
        let records = |slot: &RwLock<Slot>| slot.read().base.iter().cloned().collect::<Vec<_>>();
        self.slots.iter().flat_map(records).collect()
    }

    /// Every record of the overlays, slot by slot. For a view of small stores.
    pub fn overlay_records(&self) -> Vec<Record> {
        let records = |slot: &RwLock<Slot>| slot.read().overlay.iter().cloned().collect::<Vec<_>>();
        self.slots.iter().flat_map(records).collect()
    }
}

impl View<'_> {
    /// The outcome of a command that reads. With writes under way at the same time it sees:
    ///
    /// | command | sees |
    /// |---|---|
    /// | `Get` `Length` `Lifetime` `Inspect` | the key's latest value |
    /// | `GetMany` `Exists` `Lcs` `Computed` | all keys at one moment |
    /// | `Count` | the store after the last applied entry; no lock, no walk |
    /// | `Keys` | each slot at a moment of its own: every key that is there the whole time, once |
    /// | `Range` | the same, of the keys up to the end of its page |
    /// | `Scan` | the same over all its pages |
    ///
    /// Names come by slot, then by key. A page of `Scan` ends at the first boundary of slots where
    /// `count` records or more have been visited, matching or not, tombstones among them. A slot is
    /// never split, so the page may be longer by nearly one slot. A cursor beyond the last slot
    /// finds nothing and ends the scan. For an eventual session `Count` walks the slots while the
    /// overlay holds records.
    ///
    /// # Panics
    /// On a command that writes: those go through the log.
    pub fn read(&self, command: &Command<'_>) -> Outcome {
        match command {
            Command::Keys { .. } | Command::Scan { .. } | Command::RandomKey => self.seek(command),
            Command::InDatabase { .. } | Command::Range(_) if command.seeks_names() => {
                self.seek(command)
            }
            Command::Computed(it) if let Some((key, sort)) = it.with_patterns() => {
                self.sort(key, sort)
            }
            Command::States { keys } => self.states(keys),
            command => answer(self, command),
        }
    }

    /// The outcome of a command that goes through the names of a database.
    fn seek(&self, command: &Command<'_>) -> Outcome {
        match Walk::new(command, self.is_newest, self.clock) {
            Some(mut walk) => self.walk(&mut walk, u64::MAX).expect("no walk takes 2^64 steps"),
            None => self.random_key(command.without_database().0),
        }
    }

    /// The first key that exists from a random slot on, among its neighbours a random one.
    pub(super) fn random_key(&self, database: Database) -> Outcome {
        let random = random();
        let (from, nth) = (random as usize % SLOTS, (random >> 32) as usize);
        for slot in (from..SLOTS).chain(0..from) {
            let mut names = self.names(slots_of(database).start + slot);
            if !names.is_empty() {
                return Outcome::Value(names.swap_remove(nth % names.len()));
            }
        }
        Outcome::Nil
    }

    fn states(&self, keys: &[&[u8]]) -> Outcome {
        // Read the latest version before the records: later writes have a higher one.
        let latest = self.store.latest();
        let mut states = Vec::with_capacity(keys.len());
        // Also before the records: a field that expires meanwhile counts as a change.
        let time = self.store.time();
        self.see_all(keys, |held| {
            let end = held.and_then(Record::timed_hash).and_then(|hash| hash.next_deadline(time.0));
            states.push(match held.map(Record::version) {
                None => KeyState::Absent(latest),
                // The record is of a batch under way, which may write the key again with the same
                // version. Version 0 matches no record, so the transaction will not run, and its
                // client tries again.
                Some(version) if version > self.store.latest() => {
                    KeyState::Present(Version::default())
                }
                Some(version) if let Some(end) = end => {
                    KeyState::PresentUntil(version, UnixTime(end))
                }
                Some(version) => KeyState::Present(version),
            });
        });
        Outcome::States(states)
    }
}

/// A random number: the hash of no bytes under a new random seed.
fn random() -> u64 {
    std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ())
}
