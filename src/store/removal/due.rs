//! Records whose deadlines have passed: a bound for each slot, by which the leader finds them.
//!
//! A list of all records by deadline would take as much memory for a key as its record's head. The
//! leader needs no order and no hurry: a key is gone when its deadline has passed, and its record
//! only takes memory until it is removed. So each slot has a bound below its earliest deadline, and
//! only slots whose bounds have passed are searched. A hash is due when one of its fields is.
//! One hash tag may put all keys into one slot, so a large slot has finer bounds of its own
//! (`records/expiry_bounds.rs`).
//!
//! Bounds are a node's own and may be too low, never too high: a write lowers them, a search that
//! finds nothing due raises them.

use std::fmt;
use std::mem;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering, fence};

use nodesync_base::types::{Key, Record, UnixTime};

use crate::groups::SharedLocks;
use crate::read::prefetch::{GROUP, prefetch_whole_slots};
use crate::records::base::Layer;
use crate::records::by_slot::BySlot;
use crate::records::expiry_bounds::NEVER;
use crate::records::slot::{Maps, SLOTS, slot_of, slots_of};
use crate::records::slots::{SlotLock, Slots};

/// A slot with more records is searched by blocks. Its writes then have to lower their bounds.
const SMALL_SLOT_RECORDS_MAX: usize = 1 << 10;

/// The bounds of a store. Their accesses are relaxed, because a bound that is too low only costs a
/// search, and [`Due::search`] says why none is too high.
pub struct Due {
    /// Made for a database at its first deadline.
    slots: BySlot<AtomicU64>,
    /// Not above any of `slots`.
    earliest: AtomicU64,
    /// Counts the beginnings and the ends of searches, so it is odd during one.
    searches: AtomicU64,
    small_slot_records_max: AtomicUsize,
}

impl Default for Due {
    fn default() -> Due {
        let slots = BySlot::new(|| (0..SLOTS).map(|_| AtomicU64::new(NEVER)).collect());
        Due {
            slots,
            earliest: AtomicU64::new(NEVER),
            searches: AtomicU64::new(0),
            small_slot_records_max: AtomicUsize::new(SMALL_SLOT_RECORDS_MAX),
        }
    }
}

impl fmt::Debug for Due {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Due").field("earliest", &self.earliest).finish_non_exhaustive()
    }
}

impl Due {
    /// False if no record has an expiry before `time`.
    #[inline]
    pub(crate) fn any_before(&self, time: UnixTime) -> bool {
        self.may_be_before(&self.earliest, time)
    }

    /// False if no record of this slot has an expiry before `time`.
    pub(crate) fn any_in_slot_before(&self, slot: usize, time: UnixTime) -> bool {
        self.may_be_before(&self.slots[slot], time)
    }

    /// A search resets bounds for a moment, so other threads read them as under a seqlock.
    #[inline]
    fn may_be_before(&self, bound: &AtomicU64, time: UnixTime) -> bool {
        // Pairs with the end of a search: its corrected bounds are visible.
        let searches = self.searches.load(Ordering::Acquire);
        let is_before = bound.load(Ordering::Relaxed) < time.0;
        // Pairs with the fence of a search: a reader of a reset bound sees that it has begun.
        fence(Ordering::Acquire);
        is_before || self.searches.load(Ordering::Relaxed) != (searches & !1)
    }

    /// Notes a deadline in a slot, after its record is in the slot's map.
    pub(crate) fn note(&self, slot: usize, deadline: Option<UnixTime>) {
        if let Some(UnixTime(deadline)) = deadline {
            self.slots[slot].fetch_min(deadline, Ordering::Relaxed);
            self.earliest.fetch_min(deadline, Ordering::Relaxed);
        }
    }

    /// Notes the first expiry of a record whose slot is not at hand.
    pub(crate) fn note_record(&self, record: &Record) {
        if let deadline @ Some(_) = record.first_deadline() {
            self.note(slot_of(record.key()), deadline);
        }
    }

    /// Notes the deadlines of restored records, and shows each to `visit` while it is in the cache.
    pub(crate) fn note_all(&self, slots: &Maps, mut visit: impl FnMut(&Record)) {
        for (slot, map) in slots {
            let records = map.iter().inspect(|record| visit(record));
            self.note(*slot, records.filter_map(Record::first_deadline).min());
        }
    }

    /// Lets each slot count as large, so that the few keys of a simulated node get fine bounds.
    pub fn search_by_blocks(&self) {
        self.small_slot_records_max.store(0, Ordering::Relaxed);
    }

    /// No key has an earlier deadline; `None` if no key has one.
    pub fn earliest(&self) -> Option<UnixTime> {
        let earliest = self.earliest.load(Ordering::Relaxed);
        (earliest != NEVER).then_some(UnixTime(earliest))
    }

    /// Keys whose deadlines lie before `time`. Searches slots from `cursor` on, which moves, and
    /// ends when it has found `keys_max` keys or visited `records_max` records, or at the end of a
    /// small slot or a block beyond that. Only one thread may search at a time.
    pub fn search(
        &self,
        slots: &Slots,
        locks: &SharedLocks,
        time: UnixTime,
        cursor: &mut usize,
        (keys_max, records_max): (usize, usize),
    ) -> Vec<Key> {
        self.searches.fetch_add(1, Ordering::Relaxed);
        fence(Ordering::Release);
        // Reset the bounds before reading the maps: a record that this search misses was put in
        // later, and its writer then lowers the bounds again.
        self.earliest.store(NEVER, Ordering::Relaxed);
        let small_max = self.small_slot_records_max.load(Ordering::Relaxed);
        let mut search =
            Search { locks, time, keys_max, records_max, keys: Vec::new(), visited: 0 };
        let mut earliest = NEVER;
        let mut is_any_left = false;
        // The cursor counts the slots of the databases that have had deadlines.
        let databases: Vec<_> = self.slots.used().collect();
        let first = *cursor;
        let place = |at: usize| {
            let (database, bounds) = databases[at / SLOTS];
            (&slots[slots_of(database).start + at % SLOTS], &bounds[at % SLOTS])
        };
        let mut due = Vec::new();
        for (first_at, (_, bounds)) in (0..).step_by(SLOTS).zip(&databases) {
            for (at, bound) in (first_at..).zip(bounds.iter()) {
                match bound.load(Ordering::Relaxed) {
                    next if next < time.0 => due.push(at),
                    next => earliest = earliest.min(next),
                }
            }
        }
        let before_cursor = due.partition_point(|at| *at < first);
        due.rotate_left(before_cursor);
        for (number, &at) in due.iter().enumerate() {
            let (slot, bound) = place(at);
            let mut next = bound.load(Ordering::Relaxed);
            if !search.is_over() {
                if number % GROUP == 0 {
                    prefetch_whole_slots(due[number..].iter().map(|at| place(*at).0));
                }
                bound.store(NEVER, Ordering::Relaxed);
                next = search.visit_slot(slot, small_max);
                bound.fetch_min(next, Ordering::Relaxed);
            } else if !mem::replace(&mut is_any_left, true) {
                // The first slot that is left for the next search.
                *cursor = at;
            }
            earliest = earliest.min(next);
        }
        self.earliest.fetch_min(earliest, Ordering::Relaxed);
        self.searches.fetch_add(1, Ordering::Release);
        search.keys
    }
}

/// A search under way.
struct Search<'a> {
    locks: &'a SharedLocks,
    time: UnixTime,
    keys_max: usize,
    records_max: usize,
    keys: Vec<Key>,
    visited: usize,
}

impl Search<'_> {
    fn is_over(&self) -> bool {
        self.keys.len() >= self.keys_max || self.visited >= self.records_max
    }

    /// Searches one slot. Returns a bound on its deadlines, due ones included, because their
    /// records stay until the log removes them.
    fn visit_slot(&mut self, lock: &SlotLock, small_max: usize) -> u64 {
        let first = self.keys.len();
        let slot = lock.read();
        let (map, delta) = slot.base.maps();
        if map.len() + delta.map_or(0, |delta| delta.len()) <= small_max {
            let earliest = slot.base.iter().map(|record| self.visit(record)).min();
            drop(slot);
            self.keep_removable(first);
            return earliest.unwrap_or(NEVER);
        }
        drop(slot);
        for layer in [Layer::Map, Layer::Delta] {
            let mut has_blocks = true;
            while has_blocks && !self.is_over() {
                let (first, time) = (self.keys.len(), self.time);
                // Lock the slot for one block at a time, so that its clients hardly wait.
                has_blocks = lock.write().base.search_block(layer, time, &mut |it| self.visit(it));
                self.keep_removable(first);
            }
        }
        lock.read().base.expiry_bound()
    }

    /// Takes the key of a record that is due. Returns the record's first deadline.
    fn visit(&mut self, record: &Record) -> u64 {
        self.visited += 1;
        let Some(deadline) = record.first_deadline() else { return NEVER };
        if deadline < self.time {
            self.keys.push(record.share_key());
        }
        deadline.0
    }

    /// Of the keys from `first` on, drops the locked ones and those beyond the limit. The log would
    /// skip a locked key, and the leader would propose it again at once.
    fn keep_removable(&mut self, first: usize) {
        self.keys.extract_if(first.., |key| self.locks.is_locked(key)).for_each(drop);
        self.keys.truncate(self.keys_max);
    }
}
