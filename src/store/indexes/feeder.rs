//! The writer's side of the indexes: it collects the records that an entry writes, and adds them to
//! the backlogs at the end of the entry.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use nodesync_base::types::groups::{SlotRange, SlotSet};
use nodesync_base::types::{Database, Index, KeyType, Record, WorkingMemory};
use nodesync_base::values::{Kind, ObjectType};
use nodesync_search::{Catalog, Definition};

use super::backlog::{Backlog, LogPosition, Reload};
use super::build_limit::FitHistory;
use super::shared::{DerivedIndex, is_same};
use crate::accounting::keyspace::Accounting;
use crate::records::map::{Map, TABLE_BYTES_PER_RECORD};
use crate::records::slot::slot_number;
use crate::{Store, optional_memory};

/// The memory to note a record for one index: in the entry's table, and in the backlog's.
const NOTE_BYTES: usize = 2 * TABLE_BYTES_PER_RECORD;

/// An entry may note this many records without a look at the memory.
const NOTES_MIN: usize = 1 << 10;

/// The changes of the current entry that concern indexes.
#[derive(Debug, Default)]
pub(crate) struct Feeder {
    /// False if this store derives no indexes.
    is_started: bool,
    /// The catalog as of the previous entry, and its revision.
    catalog: Arc<Catalog>,
    catalog_revision: u64,
    /// By the name of the index. Only the latest record of a key: a long transaction may write one
    /// document again and again.
    changed: BTreeMap<Bytes, Changed>,
    /// The number of those records, …
    count: usize,
    /// … and the number for which the process has memory.
    count_max: usize,
    reloaded: Option<SlotSet>,
    /// The indexes that the current entry has [emptied](Feeder::empty_indexes), with their past.
    emptied: Vec<(Arc<Definition>, FitHistory)>,
    /// Set while it takes the catalog of a snapshot: the past of those indexes.
    inherited: Option<FitHistory>,
    /// True while a transaction across groups writes.
    pub is_crossing: bool,
}

/// The changes of the current entry for one index.
#[derive(Debug, Default)]
struct Changed {
    records: Map,
    /// True if a transaction across groups has written one of them.
    has_crossing: bool,
}

impl Feeder {
    /// Derives indexes from the next [`Feeder::end_entry`] on.
    pub fn start(&mut self) {
        self.is_started = true;
    }

    /// Does [`Feeder::end_entry`] for a state that stems from a snapshot.
    pub fn end_snapshot(&mut self, store: &Store, applied: Index, accounting: &Accounting) {
        self.inherited = Some(FitHistory::of_snapshot(store.published.rules()));
        self.end_entry(store, applied, accounting);
        self.inherited = None;
    }

    /// True if there is an index.
    #[inline]
    pub fn is_active(&self) -> bool {
        !self.catalog.is_empty()
    }

    /// Notes the new record of a key, whose value has had the `former` type.
    pub fn note_write(&mut self, record: &Record, former: Option<KeyType>) {
        if is_document(record.key_type()) {
            self.note(record.key(), || record.clone());
        } else {
            self.note_removal(record, former);
        }
    }

    /// Notes that the key of `record` has lost a value of this type.
    pub fn note_removal(&mut self, record: &Record, former: Option<KeyType>) {
        if is_document(former) {
            // A tombstone serves as it is, so that its name is not copied.
            let copy = || Record::new(record.version(), record.key(), None);
            self.note(record.key(), || if record.has_value() { copy() } else { record.clone() });
        }
    }

    fn note(&mut self, key: &[u8], record: impl FnOnce() -> Record) {
        let is_reloaded = self.reloaded.as_ref().is_some_and(|it| it.get(slot_number(key)));
        if Database::of(key) == Database::ZERO && !is_reloaded {
            let record = LazyCell::new(record);
            for definition in self.catalog.covering(key) {
                let changed = self.changed.entry(definition.name.clone()).or_default();
                self.count += usize::from(changed.records.put(Record::clone(&record)).is_none());
                changed.has_crossing |= self.is_crossing;
            }
        }
    }

    /// Call it after each note. If the process has no memory for as many notes again, the indexes
    /// read all slots anew, as after a snapshot.
    #[inline]
    pub fn stay_within(&mut self, memory: &WorkingMemory) {
        if self.count <= self.count_max {
            return;
        }
        self.count_max = (2 * self.count).max(NOTES_MIN);
        if !optional_memory::try_take(memory, self.count * NOTE_BYTES, 0) {
            self.changed.clear();
            self.note_reload(SlotRange::ALL);
        }
    }

    /// Frees the indexes before a command replaces all their documents, and builds them anew after
    /// the entry. They would keep each old record until then, and a running build would grow.
    /// Returns a function that is true while a query or the saver still reads one of them.
    pub fn empty_indexes(&mut self, store: &Store) -> impl Fn() -> bool + use<> {
        let mut backlogs = store.indexes.backlogs.lock();
        // A discarded index holds nothing, and must stay failed.
        let working = backlogs.indexes.iter().filter(|(_, (index, _))| !index.is_discarded());
        let names = Vec::from_iter(working.map(|(name, _)| name.clone()));
        let taken = Vec::from_iter(names.iter().filter_map(|name| backlogs.remove(name)));
        drop(backlogs);
        self.changed.clear();
        self.note_reload(SlotRange::ALL);
        let mut shares = Vec::new();
        for (index, _backlog) in taken {
            self.emptied.push((Arc::clone(index.definition()), index.history(store)));
            shares.push(index.abandon());
        }
        move || shares.iter().any(|share| share.strong_count() > 0)
    }

    /// Notes that the records of these slots were replaced as a whole.
    pub fn note_reload(&mut self, slots: SlotRange) {
        self.reloaded.get_or_insert_default().set(slots, true);
    }

    /// Hands the changes of an entry or a snapshot to the indexes, and follows the catalog.
    #[inline]
    pub fn end_entry(&mut self, store: &Store, applied: Index, accounting: &Accounting) {
        let has_new_catalog = store.metadata.catalog.revision() != self.catalog_revision;
        if self.is_started && (self.is_active() || has_new_catalog) {
            let position = LogPosition {
                applied,
                locks_revision: store.groups.locks.revision(),
                is_copying: store.following.is_copying(),
                data_bytes: accounting.totals.stats.memory(),
                time: accounting.time(),
                layout: store.layout(),
            };
            self.feed(store, has_new_catalog, position);
        }
    }

    fn feed(&mut self, store: &Store, has_new_catalog: bool, position: LogPosition) {
        let (dropped, created) = if has_new_catalog { self.follow(store) } else { <_>::default() };
        let reload = self.reloaded.take().filter(|_| self.is_active());
        let reload = reload.map(|slots| share_slots(store, slots));
        let for_created = (!created.is_empty()).then(|| share_slots(store, SlotSet::new(true)));
        let changed = mem::take(&mut self.changed);
        (self.count, self.count_max) = (0, NOTES_MIN);
        if reload.is_some() || !changed.is_empty() || !dropped.is_empty() || !created.is_empty() {
            store.indexes.has_news.store(true, Ordering::Relaxed);
        }

        let mut backlogs = store.indexes.backlogs.lock();
        let applied = position.applied;
        let data_growth = position.data_bytes.saturating_sub(backlogs.position.data_bytes);
        if has_new_catalog {
            backlogs.catalog = Arc::clone(&self.catalog);
        }
        if !dropped.is_empty() || !created.is_empty() {
            backlogs.overlap_max = self.catalog.overlap_max() as u64;
        }
        dropped.iter().for_each(|it| store.indexes.documents.forget_release(&it.name));
        // Under the lock that also adds their reload, so no query takes them for complete.
        for (definition, history) in self.emptied.drain(..) {
            let index = DerivedIndex::new(definition, history, &store.indexes);
            backlogs.insert(index, Backlog::default());
        }
        for definition in &dropped {
            let removed = backlogs.remove(&definition.name);
            backlogs.dropped.extend(removed);
        }
        if let Some(reload) = &reload {
            for name in Vec::from_iter(backlogs.indexes.keys().cloned()) {
                let backlog = backlogs.wake(&name).expect("the name was just listed");
                backlog.reload(Arc::clone(reload));
                backlog.crossed_at = applied;
            }
        }
        // The shares are of the end of the entry. They have its writes, unless the slot has left.
        let is_reloaded =
            |key: &[u8]| reload.as_ref().is_some_and(|it| it.slots.get(slot_number(key)));
        for (name, Changed { records, has_crossing }) in changed {
            let Some(backlog) = backlogs.wake(&name) else { continue };
            if has_crossing {
                backlog.crossed_at = applied;
            }
            backlog.data_growth += data_growth;
            for record in records.into_records().filter(|record| !is_reloaded(record.key())) {
                backlog.put(record);
            }
        }
        let history = self.inherited.unwrap_or(FitHistory::NeverFitted);
        for definition in created {
            let backlog = Backlog::of_reloads(Vec::from_iter(for_created.clone()), applied);
            backlogs.insert(DerivedIndex::new(definition, history, &store.indexes), backlog);
        }
        // Last: an index that wakes was complete at the former position.
        backlogs.position = position;
    }

    /// Takes the store's catalog. Returns the definitions that it drops, and the new ones.
    fn follow(&mut self, store: &Store) -> (Vec<Arc<Definition>>, Vec<Arc<Definition>>) {
        self.catalog_revision = store.metadata.catalog.revision();
        let former = mem::replace(&mut self.catalog, store.catalog());
        (only_in(&former, &self.catalog), only_in(&self.catalog, &former))
    }
}

impl Store {
    /// Begins a new build of each index that has failed for lack of memory, and may fit now. Only
    /// the writer's thread may call it, between two entries.
    pub(crate) fn retry_indexes(&self) {
        let has_unfit = &self.indexes.has_unfit;
        // Pairs with the release in `request_rebuild`, which has set the condition before.
        if !has_unfit.load(Ordering::Relaxed) || !has_unfit.swap(false, Ordering::Acquire) {
            return;
        }
        // The memory of a running build comes and goes, so two failed ones would wake each other.
        if self.indexes.count_building() > 0 {
            return has_unfit.store(true, Ordering::Relaxed);
        }
        for failed in self.indexes.active().iter().filter(|it| it.retry.lock().is_some()) {
            let margin = failed.margin(self, self.stats().memory());
            if failed.retry.lock().as_mut().is_some_and(|it| it.is_due(margin, self.memory.max())) {
                self.rebuild(failed);
            } else {
                has_unfit.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Replaces an index by a new one with the same definition.
    fn rebuild(&self, failed: &DerivedIndex) {
        let (definition, history) =
            (Arc::clone(failed.definition()), failed.history_of_retry(self));
        let name = definition.name.clone();
        let index = DerivedIndex::new(definition, history, &self.indexes);
        let reload = share_slots(self, SlotSet::new(true));
        let mut backlogs = self.indexes.backlogs.lock();
        let backlog = Backlog::of_reloads(vec![reload], backlogs.position.applied);
        self.indexes.documents.forget_release(&name);
        let replaced = backlogs.insert(index, backlog);
        backlogs.dropped.extend(replaced);
        self.indexes.has_news.store(true, Ordering::Relaxed);
    }
}

/// The definitions of `catalog` that `other` lacks.
fn only_in(catalog: &Catalog, other: &Catalog) -> Vec<Arc<Definition>> {
    let is_in_other =
        |it: &Arc<Definition>| other.get(&it.name).is_some_and(|own| is_same(own, it));
    catalog.definitions().filter(|it| !is_in_other(it)).cloned().collect()
}

/// True for the types that an index may hold.
fn is_document(key_type: Option<KeyType>) -> bool {
    matches!(key_type, Some(KeyType::Object(ObjectType::Collection(Kind::Hash) | ObjectType::Json)))
}

/// Shares slots of database 0. That copies no record and no table.
fn share_slots(store: &Store, slots: SlotSet) -> Arc<Reload> {
    let share = |slot: u16| (slot, store.slots[usize::from(slot)].read().base.clone());
    let occupied = store.slots.occupied_from(0).map(|slot| slot as u16);
    let wanted = occupied.filter(|slot| slots.get(*slot));
    let bases = wanted.map(share).filter(|(_, base)| !base.is_empty()).collect();
    Arc::new(Reload { slots, bases, data_bytes: store.stats().memory() })
}
