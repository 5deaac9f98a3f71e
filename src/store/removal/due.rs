//! Records whose deadlines have passed: a bound for each slot, by which the leader finds them.
//!
//! A list of all records by deadline would take as much memory for a key as its record's head. The
//! leader needs no order and no hurry: a key is gone when its deadline has passed, and its record
//! only takes memory until it is removed. So each slot has a bound below its earliest deadline, and
//! only slots whose bounds have passed are searched. A hash is due when one of its fields is.
//!
//! Bounds are a node's own and may be too low, never too high: a write lowers them, a search that
//! finds nothing due raises them.

use std::fmt;
use std::mem;
use std::sync::atomic::{AtomicU64, Ordering, fence};

use nodesync_base::types::{Key, Record, UnixTime};

use crate::groups::SharedLocks;
use crate::read::prefetch::{GROUP, prefetch_whole_slots};
use crate::records::by_slot::BySlot;
use crate::records::slot::{Maps, SLOTS, slot_of, slots_of};
use crate::records::slots::{SlotLock, Slots};

/// No record has a deadline.
const NEVER: u64 = u64::MAX;

/// The bounds of a store. Their accesses are relaxed, because a bound that is too low only costs a
/// search, and [`Due::search`] says why none is too high.
pub struct Due {
    /// Made for a database at its first deadline.
    slots: BySlot<AtomicU64>,
    /// Not above any of `slots`.
    earliest: AtomicU64,
    /// Counts the beginnings and the ends of searches, so it is odd during one.
    searches: AtomicU64,
}

impl Default for Due {
    fn default() -> Due {
        let slots = BySlot::new(|| (0..SLOTS).map(|_| AtomicU64::new(NEVER)).collect());
        Due { slots, earliest: AtomicU64::new(NEVER), searches: AtomicU64::new(0) }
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

    /// No key has an earlier deadline; `None` if no key has one.
    pub fn earliest(&self) -> Option<UnixTime> {
        let earliest = self.earliest.load(Ordering::Relaxed);
        (earliest != NEVER).then_some(UnixTime(earliest))
    }

    /// Keys whose deadlines lie before `time`. Searches slots from `cursor` on, which moves, and
    /// ends when it has found `keys_max` keys or visited `records_max` records, or at the end of a
    /// slot beyond that. Only one thread may search at a time.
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
        let mut keys = Vec::new();
        let mut visited = 0;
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
            if keys.len() < keys_max && visited < records_max {
                if number % GROUP == 0 {
                    prefetch_whole_slots(due[number..].iter().map(|at| place(*at).0));
                }
                bound.store(NEVER, Ordering::Relaxed);
                next = search_slot(slot, locks, time, (&mut keys, keys_max), &mut visited);
                bound.fetch_min(next, Ordering::Relaxed);
            } else if !mem::replace(&mut is_any_left, true) {
                // The first slot that is left for the next search.
                *cursor = at;
            }
            earliest = earliest.min(next);
        }
        self.earliest.fetch_min(earliest, Ordering::Relaxed);
        self.searches.fetch_add(1, Ordering::Release);
        keys
    }
}

/// Searches one slot; returns its earliest deadline, due ones included, because their records
/// stay until the log removes them.
fn search_slot(
    slot: &SlotLock,
    locks: &SharedLocks,
    time: UnixTime,
    (keys, keys_max): (&mut Vec<Key>, usize),
    visited: &mut usize,
) -> u64 {
    // Share the map, as KEYS does, so that no writer waits while a large slot is searched.
    let (base, delta): (_, Vec<Record>) = {
        let slot = slot.read();
        let (base, delta) = slot.base.parts();
        (base, delta.cloned().collect())
    };
    *visited += base.len() + delta.len();
    let mut earliest = NEVER;
    // A record of the base that the delta replaces may be among them. The log removes only
    // records whose own deadlines have passed.
    for record in base.iter().chain(&delta) {
        let Some(deadline) = record.first_deadline() else { continue };
        earliest = earliest.min(deadline.0);
        // The log would skip a locked key, and the leader would propose it again at once.
        if deadline < time && keys.len() < keys_max && !locks.is_locked(record.key()) {
            keys.push(record.share_key());
        }
    }
    earliest
}
