//! Brings the changes of a backlog into an index, in turns of about a millisecond.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::groups::{SlotRange, SlotSet};
use nodesync_base::types::{Consumer, NoMemory, Record};
use nodesync_base::values::{PathCopy, Relocatable};
use nodesync_search::{Budget, Definition, Index, IndexFailure, MemoryRefusal};

use super::backlog::{Backlog, LogPosition, remove_slots};
use super::cache::IndexCache;
use super::cache_load::{BuildRecords, CacheLoad, LoadProgress};
use super::documents::{LoadError, is_document_of};
use super::stack::RecordStack;
use super::survey::Survey;
use crate::Store;
use crate::records::base::Base;
use crate::records::map::Map;
use crate::records::slot::slot_number;

/// A turn ends after records of this many bytes, …
const TURN_BYTES: usize = 128 << 10;

/// … where each record counts this much more.
const RECORD_BYTES: usize = 512;

/// A read of the disk takes as long as indexing this many bytes.
const READ_BYTES: usize = 8 << 10;

/// The longest list of addresses for one slot, which may hold millions of keys.
const ADDRESSES_MAX: usize = 16 << 10;

/// A step in a graph counts as this many bytes of work that the cache lacks.
const GRAPH_STEP_BYTES: usize = 8 << 10;

/// A document for which the process had no memory or no block is tried again after this many turns.
/// No event tells that the process has more.
const BLOCK_RETRY_TURNS: usize = 16;

/// After this many failed attempts to remove a document, the index is built anew.
const REMOVAL_ATTEMPTS_MAX: usize = 16;

/// An index with all changes up to the end of an entry. Later changes leave it alone.
#[derive(Clone)]
pub struct IndexVersion {
    /// The index.
    pub index: Arc<Index>,
    /// The entry.
    pub position: LogPosition,
    /// The latest *crossing*: an entry in which a transaction across groups has changed documents,
    /// or in which slots were reloaded, whose records may stem from such a transaction.
    pub crossed_at: u64,
}

/// Why there is no version of an index that is recent enough.
#[derive(Clone, Debug, PartialEq)]
pub enum Lag {
    /// The index reads existing keys, and has this fraction of them.
    Building(f64),
    /// It lacks recent writes.
    Behind,
    /// The indexes take all the memory that they may.
    OutOfMemory,
    /// The index has failed at this node.
    Failed(IndexFailure),
}

/// The limits of one turn.
pub(super) struct TurnLimits<'a> {
    pub store: &'a Store,
    pub cache: Option<&'a IndexCache>,
    /// The most memory for putting in one document. With `None` the turn stops before the first.
    pub document_bytes: Option<usize>,
    /// True if the turn takes only one document.
    pub is_short: bool,
}

impl TurnLimits<'_> {
    fn budget(&self, bytes_max: usize) -> Budget<'static> {
        let reserved = self.store.working_memory().empty(Consumer::Index);
        Budget::new(&|| false, bytes_max).backed_by(reserved)
    }
}

/// When a document that was set aside is tried again.
enum Retry {
    /// With an eighth more than these bytes, because a try may take seconds.
    AboveBytes(usize),
    AfterTurns(usize),
    /// The document is damaged, and may be healed after this many turns.
    AfterRepair(usize),
}

/// The use of the cache in a build.
enum CacheUse {
    None,
    /// The build has read nothing yet.
    Wanted,
    Loading(Box<CacheLoad>),
    /// The index has some of the records that the build is about to read.
    Loaded,
}

/// An index, and the changes that it is about to get.
pub(super) struct Builder {
    /// It reaches `position` once all records below are in it. They go in in this order.
    index: Arc<Index>,
    position: LogPosition,
    crossed_at: u64,
    /// Only the keys of these records count: they leave the index.
    leaving: RecordStack,
    /// A document that has not fitted, or could not be loaded.
    set_aside: Option<(Record, Retry)>,
    reading: RecordStack,
    unread: Vec<(u16, Base)>,
    changed: Map,
    /// About the bytes by which the changes that it has yet to put in enlarge the documents.
    added_bytes: u64,
    /// `None` once the build may load documents.
    survey: Option<Survey>,
    /// The result of the survey so far, until the build ends.
    surveyed_bytes: u64,
    /// The most slots that were unread during this build; 0 if there is no build.
    slots_to_read: usize,
    /// True if the latest turn has ended to wait: for working memory, or for the end of a replay.
    is_starved: bool,
    /// A document for whose removal the latest turn has found no memory even alone.
    stuck: Option<Record>,
    /// The number of such turns since the index was last complete.
    stuck_turns: usize,
    /// True if a query has missed a version since the latest one was complete.
    is_awaited: bool,
    /// That version. Under steady writes the next turn begins before such a query returns.
    kept: Option<IndexVersion>,
    cache_use: CacheUse,
    file_id: u64,
    /// The work that a load of its file would have to repeat, in the bytes of a turn.
    pub unsaved_work: u64,
}

impl Builder {
    /// The builder of an index that has no version yet.
    pub fn new(definition: Arc<Definition>) -> Builder {
        Builder {
            file_id: definition.digest(),
            index: Arc::new(Index::new(definition)),
            position: LogPosition::default(),
            crossed_at: 0,
            leaving: RecordStack::default(),
            set_aside: None,
            reading: RecordStack::default(),
            unread: Vec::new(),
            changed: Map::default(),
            added_bytes: 0,
            survey: None,
            surveyed_bytes: 0,
            slots_to_read: 0,
            is_starved: false,
            stuck: None,
            stuck_turns: 0,
            is_awaited: false,
            kept: None,
            cache_use: CacheUse::None,
            unsaved_work: 0,
        }
    }

    /// The index as it is, which may be in the middle of an entry or of a build.
    pub fn current(&self) -> IndexVersion {
        IndexVersion {
            index: Arc::clone(&self.index),
            position: self.position.clone(),
            crossed_at: self.crossed_at,
        }
    }

    /// The memory of all records at its position.
    pub fn data_bytes(&self) -> u64 {
        self.position.data_bytes
    }

    /// The last entry of its position.
    pub fn applied(&self) -> u64 {
        self.position.applied
    }

    /// The memory of the index, with the links that its new vectors will get. No write waits for
    /// these links, so they must count from the start.
    pub fn memory(&self) -> usize {
        let index = self.growing_index();
        index.memory() + index.unlinked_bytes()
    }

    pub fn pinned_bytes(&self) -> usize {
        self.growing_index().pinned_bytes()
    }

    pub fn document_bytes(&self) -> usize {
        self.growing_index().document_bytes()
    }

    /// About the bytes by which its remaining changes enlarge the documents, without a build.
    pub fn added_bytes(&self) -> u64 {
        self.added_bytes
    }

    /// The memory of the cold documents that its build has found.
    pub fn surveyed_bytes(&self) -> u64 {
        self.surveyed_bytes
    }

    fn growing_index(&self) -> &Index {
        if let CacheUse::Loading(load) = &self.cache_use {
            load.loader.index()
        } else {
            &self.index
        }
    }

    /// The id of its file in the cache.
    pub fn file_id(&self) -> u64 {
        self.file_id
    }

    /// The work of a build without the cache, in the bytes of a turn.
    pub fn whole_work(&self) -> u64 {
        self.document_work() + (self.index.node_count() * GRAPH_STEP_BYTES) as u64
    }

    /// The part of that work that reads documents. The time of a load is proportional to it.
    pub fn document_work(&self) -> u64 {
        (self.index.document_bytes() + self.index.record_count() * RECORD_BYTES) as u64
    }

    /// True until it has read the existing keys.
    pub fn is_building(&self) -> bool {
        self.position.applied == 0
            || !self.is_complete() && (self.slots_to_read > 0 || self.wants_cache())
            || self.is_loading()
    }

    /// True if a build is about to look for its file. That fits best after all changes.
    pub fn wants_cache(&self) -> bool {
        matches!(self.cache_use, CacheUse::Wanted)
    }

    /// True while it reads its file, and so must take no changes.
    pub fn is_loading(&self) -> bool {
        matches!(self.cache_use, CacheUse::Loading(_))
    }

    /// True if it has vectors to free.
    pub fn has_removed_vectors(&self) -> bool {
        self.index.has_removed_vectors()
    }

    /// True if the index has reached its position.
    pub fn is_complete(&self) -> bool {
        let has_all = self.reading.is_empty() && self.unread.is_empty() && self.changed.is_empty();
        has_all
            && self.leaving.is_empty()
            && self.set_aside.is_none()
            && self.index.due(self.position.time).is_none()
    }

    /// True if it needs no turn before its next change.
    pub fn is_idle(&self) -> bool {
        self.is_complete()
            && !self.is_building()
            && !self.is_starved
            && self.kept.is_none()
            && !self.index.has_work()
    }

    /// True if a document of the index, or a field of one, has an expiry.
    pub fn has_expiries(&self) -> bool {
        self.index.has_expiries()
    }

    pub fn is_starved(&self) -> bool {
        self.is_starved
    }

    /// The failure of an index that waits because a document is too large, or damaged.
    pub fn failure(&self) -> Option<IndexFailure> {
        if let Some((record, Retry::AfterRepair(_))) = &self.set_aside {
            return Some(IndexFailure::DocumentDamaged(Bytes::copy_from_slice(record.key())));
        }
        let record = self.set_aside.as_ref().map(|(record, _)| record).or(self.stuck.as_ref())?;
        Some(IndexFailure::DocumentTooLarge(Bytes::copy_from_slice(record.key())))
    }

    /// True if a removal has long found no memory. The document's own postings may hold the memory
    /// that the removal needs, so further waiting need not help.
    pub fn needs_rebuild(&self) -> bool {
        self.stuck_turns >= REMOVAL_ATTEMPTS_MAX
    }

    /// True if documents may go in, given this much memory for each.
    pub fn resume(&mut self, document_bytes: usize) -> bool {
        let retried = self.set_aside.take_if(|(_, retry)| match retry {
            Retry::AboveBytes(tried) => document_bytes / 9 > *tried / 8,
            Retry::AfterTurns(turns) | Retry::AfterRepair(turns) => {
                *turns -= 1;
                *turns == 0
            }
        });
        self.reading.extend(retried.map(|(record, _)| record));
        self.set_aside.is_none()
    }

    /// A complete version that has reached `wanted`.
    pub fn version(&self, wanted: &LogPosition) -> Option<IndexVersion> {
        // A new builder is complete too, but has not taken its first backlog.
        if self.is_complete() && self.position.applied > 0 && self.position.has_reached(wanted) {
            return Some(self.current());
        }
        self.kept.clone().filter(|kept| kept.position.has_reached(wanted))
    }

    /// Notes that a query will ask again. Returns the reason.
    pub fn note_miss(&mut self) -> Lag {
        self.is_awaited = true;
        match self.slots_to_read {
            0 if self.is_loading() => Lag::Building(0.0),
            0 => Lag::Behind,
            // The last slot may have all keys, so a build never shows as done.
            all => Lag::Building(((all - self.unread.len()) as f64 / all as f64).min(0.99)),
        }
    }

    /// Takes the changes up to `position`.
    pub fn take(&mut self, backlog: Backlog, position: LogPosition) {
        if !backlog.reloads.is_empty() || position.layout != self.position.layout {
            Arc::make_mut(&mut self.index).begin_numbering();
        }
        self.crossed_at = self.crossed_at.max(backlog.crossed_at);
        self.added_bytes += backlog.added_bytes();
        for reload in backlog.reloads {
            self.survey = Some(Survey::default());
            self.surveyed_bytes = 0;
            self.drop_slots(&reload.slots);
            self.unread.extend(reload.bases.iter().cloned());
            self.slots_to_read = self.slots_to_read.max(self.unread.len());
        }
        self.set_aside.take_if(|(record, _)| backlog.changed.contains(record.key()));
        if self.changed.is_empty() {
            self.changed = backlog.changed;
        } else {
            backlog.changed.into_records().for_each(|record| _ = self.changed.put(record));
        }
        self.position = position;
    }

    /// Takes records that defragmentation has moved, so that their originals are freed.
    pub fn take_moved(&mut self, records: &Map) {
        let is_complete = self.is_complete();
        for record in records.iter() {
            // The original may still wait for its turn. As a change, the copy takes its place.
            if !Arc::make_mut(&mut self.index).take_moved(record) && !is_complete {
                self.changed.put(record.clone());
            }
        }
    }

    /// Shows the allocations of the index. Running queries keep their own versions of it.
    pub fn relocate(&mut self, walk: &mut PathCopy<'_, '_>) {
        if let Some(index) = self.index.relocated(walk) {
            self.index = Arc::new(index);
        }
    }

    fn drop_slots(&mut self, slots: &SlotSet) {
        self.set_aside.take_if(|(record, _)| slots.get(slot_number(record.key())));
        self.reading.retain(|record| !slots.get(slot_number(record.key())));
        self.unread.retain(|(slot, _)| !slots.get(*slot));
        remove_slots(&mut self.changed, slots);
        if *slots == SlotSet::new(true) {
            self.index = Arc::new(Index::new(Arc::clone(self.index.definition())));
            (self.leaving, self.slots_to_read) = Default::default();
            self.cache_use = CacheUse::Wanted;
        } else {
            self.leaving
                .extend(slots.ranges().flat_map(|range| self.index.in_slots(range)).cloned());
        }
    }

    /// Removes the documents of keys that have changed. That frees memory while no document may be
    /// added.
    pub fn remove(&mut self, changed: &Map) {
        Arc::make_mut(&mut self.index).begin_numbering();
        self.leaving.extend(changed.iter().cloned());
    }

    /// Works for one turn.
    pub fn work(&mut self, limits: &TurnLimits<'_>) {
        self.is_starved = false;
        self.stuck = None;
        if self.survey(limits.store) || self.load(limits) {
            return;
        }
        let waiting = |builder: &Builder| (builder.reading.len() + builder.changed.len()) as u128;
        let before = waiting(self);
        self.index_records(limits);
        // The changes follow the slots of a build.
        if self.unread.is_empty() {
            let left = u128::from(self.added_bytes) * waiting(self).min(before) / before.max(1);
            self.added_bytes = left as u64;
        }
    }

    /// Surveys the build for one turn. False if the turn is left to the rest of the build.
    fn survey(&mut self, store: &Store) -> bool {
        let Some(survey) = &mut self.survey else { return false };
        let is_unfinished = survey.work(store, self.index.definition(), &self.unread);
        let before = mem::replace(&mut self.surveyed_bytes, survey.cold_bytes);
        // The caller must see a new sum before the first load.
        if is_unfinished || survey.cold_bytes > before {
            return true;
        }
        self.survey = None;
        false
    }

    /// Brings records into the index for one turn.
    fn index_records(&mut self, limits: &TurnLimits<'_>) {
        let time = self.position.time;
        let mut bytes = 0;
        let is_loaded = matches!(self.cache_use, CacheUse::Loaded);
        while bytes < if limits.is_short { RECORD_BYTES } else { TURN_BYTES } {
            if let Some(record) = self.leaving.pop() {
                if !self.take_out(&record, limits) {
                    return self.leaving.push(record);
                }
                self.unsaved_work += RECORD_BYTES as u64;
            } else if let Some(record) = self.reading.pop() {
                // Skip it: a newer record of its key follows, and this one may be too large to
                // index.
                if self.changed.contains(record.key()) {
                    continue;
                }
                if is_loaded && self.index.holds(&record, time) {
                    bytes += RECORD_BYTES / 8;
                    continue;
                }
                bytes += record.value_weight();
                bytes += if record.is_cold() { READ_BYTES } else { RECORD_BYTES };
                if !self.put(&record, limits) {
                    return self.reading.push(record);
                }
                self.unsaved_work += (record.value_weight() + RECORD_BYTES) as u64;
            } else if let Some((slot, base)) = self.unread.pop() {
                let held = if is_loaded { self.addresses_in(slot) } else { Vec::new() };
                let records = base.iter().inspect(|_| bytes += RECORD_BYTES / 16);
                let records = records.filter(|it| held.binary_search(&it.address()).is_err());
                let definition = self.index.definition();
                let is_covered = |it: &&Record| it.has_value() && definition.covers(it.key());
                self.reading.extend(records.filter(is_covered).cloned());
            } else if !self.changed.is_empty() {
                self.reading.extend(mem::take(&mut self.changed).into_records());
                // The simulator must repeat its runs, whatever the order of a hash table.
                if limits.is_short {
                    self.reading.sort_by_key();
                }
            } else if let Some(record) = self.index.due(time) {
                self.reading.push(record.clone());
            } else if self.set_aside.is_some() {
                return;
            } else {
                return self.finish();
            }
        }
    }

    /// Loads from the cache for one turn. False if the turn is left to the rest of the build.
    fn load(&mut self, limits: &TurnLimits<'_>) -> bool {
        if self.wants_cache() {
            let file_len = limits.cache.and_then(|cache| cache.file_len(self.file_id));
            self.cache_use = match file_len {
                Some(_) if limits.cache.is_some_and(IndexCache::is_replaying) => {
                    self.is_starved = true;
                    return true;
                }
                Some(len) if !self.is_complete() => {
                    let load = CacheLoad::new(self.index.definition(), len, &self.unread);
                    CacheUse::Loading(Box::new(load))
                }
                _ => CacheUse::None,
            };
        }
        let (CacheUse::Loading(load), Some(cache)) = (&mut self.cache_use, limits.cache) else {
            return false;
        };
        // Only a plain build follows the deletions that free memory.
        let Some(bytes_max) = limits.document_bytes else {
            cache.reject(self.index.definition(), "memory is short");
            self.cache_use = CacheUse::None;
            return true;
        };
        let records =
            BuildRecords { bases: &self.unread, changed: &self.changed, time: self.position.time };
        let budget = &mut limits.budget(bytes_max);
        match load.work(limits.store, cache, &records, limits.is_short, budget) {
            LoadProgress::Unfinished => {}
            LoadProgress::Starved => self.is_starved = true,
            LoadProgress::Rejected => self.cache_use = CacheUse::None,
            LoadProgress::Done => {
                self.index = Arc::new(load.loader.index().clone());
                self.unsaved_work = (load.loader.stale_count() * RECORD_BYTES) as u64;
                self.cache_use = CacheUse::Loaded;
            }
        }
        true
    }

    /// The sorted addresses of some records that the index has in a slot. They spare most records
    /// of a loaded index the search by key, which would take as long as the load.
    fn addresses_in(&self, slot: u16) -> Vec<usize> {
        let held = self.index.in_slots(SlotRange { first: slot, last: slot });
        let mut addresses: Vec<_> = held.take(ADDRESSES_MAX).map(Record::address).collect();
        addresses.sort_unstable();
        addresses
    }

    /// Puts a record into the index, or sets it aside. False if it must wait for memory.
    fn put(&mut self, record: &Record, limits: &TurnLimits<'_>) -> bool {
        let time = self.position.time;
        // A cold value of another type is not worth a read.
        let is_unwanted = record.is_cold() && !is_document_of(self.index.definition(), record);
        if !record.is_live(time) || is_unwanted {
            return self.take_out(record, limits);
        }
        let (Some(bytes_max), None) = (limits.document_bytes, &self.set_aside) else {
            return false;
        };
        if record.is_cold() {
            // Without `maxdisk`, a cold value counts against `maxmemory` already.
            let fits = limits.store.memory.disk_max() == 0 || record.cold_bytes() <= bytes_max;
            let retry = match fits.then(|| limits.store.load_document(record)) {
                Some(Ok(resident)) => return self.put(&resident, limits),
                Some(Err(LoadError::NoMemory(NoMemory::Busy(_)))) => {
                    self.is_starved = true;
                    return false;
                }
                Some(Err(LoadError::NoMemory(NoMemory::TooLarge))) => {
                    Retry::AfterTurns(BLOCK_RETRY_TURNS)
                }
                Some(Err(LoadError::Damaged)) => Retry::AfterRepair(BLOCK_RETRY_TURNS),
                None => Retry::AboveBytes(bytes_max),
            };
            self.set_aside = Some((record.clone(), retry));
            return true;
        }
        let refusal = loop {
            let mut budget = limits.budget(bytes_max);
            if Arc::make_mut(&mut self.index).try_put(record, time, &mut budget).is_ok() {
                return true;
            }
            let refusal = budget.refusal();
            drop(budget);
            if !self.index.contains(record.key()) {
                break refusal;
            }
            // The old and the new values may fit one after the other.
            Arc::make_mut(&mut self.index).begin_numbering();
            if !self.take_out(record, limits) {
                return false;
            }
        };
        let retry = match refusal {
            Some(MemoryRefusal::Busy(_)) => {
                self.is_starved = true;
                return false;
            }
            Some(MemoryRefusal::TooLarge(bytes)) if bytes > bytes_max => {
                Retry::AboveBytes(bytes_max)
            }
            Some(MemoryRefusal::NoBlock | MemoryRefusal::TooLarge(_)) => {
                Retry::AfterTurns(BLOCK_RETRY_TURNS)
            }
            None => Retry::AboveBytes(bytes_max),
        };
        self.set_aside = Some((record.clone(), retry));
        true
    }

    /// Removes the key of a record from the index. False if it must wait for working memory.
    fn take_out(&mut self, record: &Record, limits: &TurnLimits<'_>) -> bool {
        // The limit under which the document went in bounds its removal too.
        let budget = &mut limits.budget(usize::MAX).without_result();
        self.is_starved = Arc::make_mut(&mut self.index).remove(record.key(), budget).is_err();
        if matches!(budget.refusal(), Some(MemoryRefusal::NoBlock | MemoryRefusal::TooLarge(_))) {
            self.stuck = Some(record.clone());
            self.stuck_turns += 1;
        }
        !self.is_starved
    }

    fn finish(&mut self) {
        (self.leaving, self.reading, self.unread) = Default::default();
        self.slots_to_read = 0;
        self.surveyed_bytes = 0;
        self.stuck_turns = 0;
        self.cache_use = CacheUse::None;
        self.kept = mem::take(&mut self.is_awaited).then(|| self.current());
    }

    /// Call it once the index is complete and has no backlog. Returns true if there is work that no
    /// query waits for.
    pub fn rest(&mut self) -> bool {
        // Every query may have the index as it is.
        self.kept = None;
        self.index.has_work()
    }

    /// Does a step of that work.
    pub fn work_in_background(&mut self) {
        Arc::make_mut(&mut self.index).work();
        self.unsaved_work += GRAPH_STEP_BYTES as u64;
    }
}
