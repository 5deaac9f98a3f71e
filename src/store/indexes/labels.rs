//! The indexes of labels, one for each database with time series.
//!
//! Series change all the time, and their labels hardly ever. So unlike an index of documents, this
//! one holds only names, and the writer itself updates it at the end of an entry. Series that come
//! by a snapshot or a move may be many, and cold. They stay *unread* until the thread `index` or a
//! query takes them, and no query of their database is answered before that.
//!
//! The writer holds the lock of these indexes during each entry. So a query finds index and records
//! at the same entry (`series_snapshot.rs`). This lock comes before all others.

use std::collections::BTreeSet;
use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::types::{Database, Index, Key, KeyType, Record};
use nodesync_base::values::{CollectionRef, Kind, ObjectType};
use nodesync_commands::Event;
use nodesync_search::IndexFailure;
use nodesync_search::labels::LabelIndex;
use nodesync_search::shared::CompactBytes;
use parking_lot::{RwLock, RwLockWriteGuard};

use super::builder::Lag;
use crate::Store;
use crate::records::garbage::Garbage;

const SERIES: Option<KeyType> = Some(KeyType::Object(ObjectType::Collection(Kind::TimeSeries)));

/// The events of the edits that may change the labels of an existing series.
const LABEL_EVENTS: [&str; 2] = ["ts.alter", "ts.loadchunk"];

/// The unread series of one turn, during which the writer waits.
const TURN_LEN: usize = 128;

/// The longest wait for the end of an entry. Then a thread does its other work first.
pub(super) const ENTRY_LOCK_TIMEOUT: Duration = Duration::from_millis(20);

/// The indexes of labels as all threads see them.
#[derive(Default)]
pub(crate) struct SharedLabels {
    pub(super) state: RwLock<LabelState>,
    memory: AtomicU64,
    has_unread: AtomicBool,
}

#[derive(Default)]
pub(crate) struct LabelState {
    /// By the number of the database.
    pub(super) databases: Vec<DatabaseLabels>,
    /// The latest entry in which a transaction across groups has written a series, or in which
    /// slots were replaced.
    pub(super) crossed_at: Index,
    /// True if the writer has stopped in the middle of an entry.
    pub(super) is_torn: bool,
}

#[derive(Default)]
pub(super) struct DatabaseLabels {
    pub index: LabelIndex,
    /// The stored names for which the index may be wrong.
    pub unread: BTreeSet<CompactBytes>,
}

/// The changes of the current entry that concern labels.
#[derive(Debug, Default)]
pub(crate) struct LabelFeeder {
    /// False if this store derives no indexes.
    is_started: bool,
    has_seen_series: bool,
    has_changes: bool,
    has_crossing: bool,
    /// The databases that were cleared. `None` stands for all.
    cleared: Vec<Option<Database>>,
    /// The keys whose labels may have changed, …
    written: BTreeSet<Key>,
    /// … and those that have come in bulk.
    reloaded: BTreeSet<CompactBytes>,
}

/// The writer's lock for one entry.
pub(crate) type EntryLock<'a> = RwLockWriteGuard<'a, LabelState>;

impl SharedLabels {
    /// Keeps queries away until [`LabelFeeder::end_entry`].
    #[inline]
    pub fn begin_entry(&self) -> EntryLock<'_> {
        let mut state = self.state.write();
        state.is_torn = true;
        state
    }

    pub(crate) fn memory(&self) -> u64 {
        self.memory.load(Ordering::Relaxed)
    }

    /// Publishes the figures of a changed state. Returns true if it has unread series.
    fn publish(&self, state: &LabelState) -> bool {
        let memory: usize = state.databases.iter().map(|it| it.index.memory()).sum();
        self.memory.store(memory as u64, Ordering::Relaxed);
        let has_unread = state.databases.iter().any(|it| !it.unread.is_empty());
        self.has_unread.store(has_unread, Ordering::Relaxed);
        has_unread
    }

    /// Gives each database with unread series one turn. Returns false if there was nothing to do.
    pub(super) fn work(&self, store: &Store) -> bool {
        let mut has_worked = false;
        if self.has_unread.load(Ordering::Relaxed) {
            for database in store.slots.used_databases() {
                has_worked |= matches!(self.read(store, database), Ok(1..) | Err(Lag::Behind));
            }
        }
        has_worked
    }

    /// Indexes some unread series of a database, and returns their number.
    pub(super) fn read(&self, store: &Store, database: Database) -> Result<usize, Lag> {
        let len = if store.indexes.has_short_turns.load(Ordering::Relaxed) { 1 } else { TURN_LEN };
        let state = self.state.try_read_for(ENTRY_LOCK_TIMEOUT).ok_or(Lag::Behind)?;
        let Some(labels) = state.databases.get(usize::from(database.0)) else { return Ok(0) };
        let keys = Vec::from_iter(labels.unread.iter().take(len).cloned());
        drop(state);

        // No lock waits for the disk.
        let mut loaded = Vec::new();
        let mut lag = Lag::OutOfMemory;
        for key in &keys {
            let stub = store.stored(key).filter(|it| it.is_stub() && it.key_type() == SERIES);
            let result = stub.map(|stub| stub.load());
            if matches!(result, Some(Err(_))) {
                lag = Lag::Failed(IndexFailure::DocumentDamaged(Bytes::copy_from_slice(key)));
            }
            loaded.push(result);
        }

        let mut state = self.state.try_write_for(ENTRY_LOCK_TIMEOUT).ok_or(Lag::Behind)?;
        let mut count = 0;
        for (key, loaded) in keys.iter().zip(loaded) {
            let record = match (store.stored(key), loaded) {
                (Some(stored), Some(Ok(loaded))) if stored.is_same(&loaded) => Some(loaded),
                (stored, Some(Err(_))) => stored,
                (stored, _) => {
                    // It may have gone cold since the look above.
                    if stored.as_ref().is_some_and(Record::is_stub) {
                        lag = Lag::Behind;
                    }
                    stored
                }
            };
            count += usize::from(state.refresh(store, key.clone(), record.as_ref()));
        }
        self.publish(&state);
        RwLockWriteGuard::unlock_fair(state);
        if count > 0 || keys.is_empty() { Ok(count) } else { Err(lag) }
    }
}

impl LabelState {
    fn of_key(&mut self, key: &[u8]) -> &mut DatabaseLabels {
        let at = usize::from(Database::of(key).0);
        if self.databases.len() <= at {
            self.databases.resize_with(at + 1, DatabaseLabels::default);
        }
        &mut self.databases[at]
    }

    /// Brings the index up to date with a key's record. If that needs the disk or more memory, the
    /// key is unread afterwards, and this returns false.
    fn refresh(&mut self, store: &Store, key: CompactBytes, record: Option<&Record>) -> bool {
        let labels = self.of_key(&key);
        let record = record.filter(|it| it.key_type() == SERIES);
        let has_memory =
            || store.indexes_may_grow() && store.indexes.process_has_memory(store.working_memory());
        if record.is_some_and(|it| it.is_stub() || !has_memory()) {
            labels.unread.insert(key);
            return false;
        }
        let former_bytes = labels.index.memory();
        match record.and_then(Record::collection).and_then(CollectionRef::series) {
            Some(series) => labels.index.put(&key, &mut series.labels()),
            None => labels.index.remove(&key),
        }
        labels.unread.remove(&key);
        // The check for the next key of a long entry must count this one.
        let growth = labels.index.memory().saturating_sub(former_bytes);
        store.indexes.labels.memory.fetch_add(growth as u64, Ordering::Relaxed);
        true
    }
}

impl LabelFeeder {
    /// Derives the indexes from the next [`LabelFeeder::end_entry`] on.
    pub fn start(&mut self, store: &Store) {
        self.is_started = true;
        self.note_crossing();
        if self.has_seen_series {
            for slot in store.slots.occupied() {
                store.slots[slot].read().base.iter().for_each(|record| self.note_reloaded(record));
            }
        }
    }

    /// True if a write concerns a series. The key's value has had the `former` type.
    #[inline]
    pub fn concerns(record: &Record, former: Option<KeyType>) -> bool {
        former == SERIES || record.key_type() == SERIES
    }

    /// Notes such a write. `is_crossing`: it belongs to a transaction across groups.
    pub fn note_write(&mut self, event: Event, record: &Record, existed: bool, is_crossing: bool) {
        if is_crossing {
            self.note_crossing();
        }
        let keeps_labels = match event {
            Event::Collection(Kind::TimeSeries, name) => !LABEL_EVENTS.contains(&name),
            _ => matches!(event, Event::Expire | Event::Persist),
        };
        if !(keeps_labels && existed && record.has_value()) && self.takes_series() {
            // SWAPDB has no memory for a copy of all names. Other writes copy theirs, because a
            // share would keep the record after its next edit.
            let key = if event == Event::SwapTo { record.share_key() } else { record.key().into() };
            self.written.insert(key);
        }
    }

    /// Notes a record that has expired, or has left with its slot.
    #[inline]
    pub fn note_gone(&mut self, record: &Record) {
        if LabelFeeder::concerns(record, None) && self.takes_series() {
            self.written.insert(record.key().into());
        }
    }

    /// Notes a record that a snapshot or a move has brought.
    #[inline]
    pub fn note_reloaded(&mut self, record: &Record) {
        if LabelFeeder::concerns(record, None) && self.takes_series() {
            self.reloaded.insert(record.key().into());
        }
    }

    /// Notes that a database has lost all its keys, or that all databases have.
    pub fn note_cleared(&mut self, database: Option<Database>) {
        self.cleared.push(database);
        self.note_crossing();
    }

    /// Notes an entry that the shares of other groups may not fit.
    pub fn note_crossing(&mut self) {
        self.has_changes = true;
        self.has_crossing = true;
    }

    fn takes_series(&mut self) -> bool {
        self.has_changes = true;
        self.has_seen_series = true;
        self.is_started
    }

    /// Updates the indexes after an entry or a snapshot was published, and lets queries in.
    #[inline]
    pub fn end_entry(&mut self, mut state: EntryLock<'_>, store: &Store, garbage: &mut Garbage) {
        if self.has_changes {
            self.feed(&mut state, store, garbage);
        }
        state.is_torn = false;
        // A waiting query goes before the next entry.
        RwLockWriteGuard::unlock_fair(state);
    }

    #[cold]
    fn feed(&mut self, state: &mut LabelState, store: &Store, garbage: &mut Garbage) {
        self.has_changes = false;
        if mem::take(&mut self.has_crossing) {
            state.crossed_at = store.applied();
        }
        let cleared = mem::take(&mut self.cleared);
        for (database, labels) in Database::all().zip(&mut state.databases) {
            if cleared.contains(&None) || cleared.contains(&Some(database)) {
                garbage.add_other(mem::take(labels));
            }
        }
        for key in mem::take(&mut self.reloaded) {
            state.of_key(&key).unread.insert(key);
        }
        // Removals come first: their memory serves the series that have got another name.
        let mut written = mem::take(&mut self.written);
        let is_gone = |key: &Key| store.stored(key).is_none_or(|it| it.key_type() != SERIES);
        for key in written.extract_if(.., is_gone) {
            state.refresh(store, key[..].into(), None);
        }
        for key in written {
            state.refresh(store, key[..].into(), store.stored(&key).as_ref());
        }
        if store.indexes.labels.publish(state) {
            store.indexes.has_news.store(true, Ordering::Relaxed);
        }
    }
}
