//! The search for the coldest values. No list orders them, because that would cost bytes for each
//! key. Instead a *hand* goes round the slots while the cache is too full.
//!
//! Each value has a *coldness*. The hand demotes the values from a cutoff on, and counts the bytes
//! of each coldness. These counts give the cutoff for the next lap: the coldest quarter. All
//! victims of a visit leave together, so the order of a small slot's map decides nothing.

use std::mem;
use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::rng::Rng;
use nodesync_base::types::{Record, TieringMode, UnixTime, Version};
use nodesync_base::values::{Demotion, StoredPages};

use super::promotion::is_queue;
use crate::Store;
use crate::accounting::residency::movable_bytes_of;
use crate::records::map::prefetch;
use crate::records::slot::{SLOTS, slots_of};
use crate::writer::Writer;

/// The coldness of the values that leave in any lap.
const COLDEST: usize = 255;

/// The steps of coldness for each doubling of the idle time.
const DOUBLING: u32 = 4;

/// A value that was used after its first write counts as idle for 1/64 of its time. So a bulk load
/// displaces its own earlier values.
const USED_BONUS: u32 = 6 * DOUBLING;

/// Each further step of its frequency halves the time again, up to this many times.
const FREQUENCY_STEPS_MAX: u8 = 12;

/// A value counts as idle for longer in proportion to its size beyond this.
const LARGE_BYTES: u64 = 64 << 10;

/// The middle of a queue from this size on is a backlog, however busy its ends are.
const BACKLOG_BYTES_MIN: u64 = 1 << 20;

/// A lap demotes at least the bytes that could leave, divided by this.
const VICTIMS_PART: u64 = 4;

/// After this many laps in a row without a victim, the next one spares no value and no page.
const PATIENT_LAPS: u32 = 2;

/// The most positions of a slot in one visit. One hash tag may hold all keys, and entries wait.
const VISITED_POSITIONS_MAX: usize = 4 << 10;

/// The facts on which a step of the hand depends.
pub(super) struct Search<'a> {
    pub pages: &'a dyn StoredPages,
    pub now: UnixTime,
    /// Snapshots have written all that they will write of the records up to this version.
    pub settled: Version,
}

/// The findings of one lap, in bytes.
struct Lap {
    /// The values that could leave, also those that then did, by their coldness.
    by_coldness: Vec<u64>,
    freed: u64,
    /// The values that cannot leave before a snapshot, …
    dirty: u64,
    /// … and those that no snapshot helps.
    stuck: u64,
}

impl Default for Lap {
    fn default() -> Lap {
        Lap { by_coldness: vec![0; COLDEST + 1], freed: 0, dirty: 0, stuck: 0 }
    }
}

/// The result of a whole lap.
pub(super) struct LapEnd {
    /// True if another lap would find nothing to demote.
    pub is_exhausted: bool,
    /// True if a snapshot would let further values leave.
    pub has_dirty: bool,
}

/// The position of the search.
#[derive(Default)]
pub(super) struct Hand {
    /// The next slot, counted through all databases.
    pub slot: usize,
    /// The next position in that slot; 0 unless a visit has left a part of it.
    position: usize,
    /// `None` in the first lap.
    cutoff: Option<usize>,
    lap: Lap,
    laps: u64,
    fruitless_laps: u32,
}

/// The logarithm of a value's idle time, weighted by its frequency and by its resident bytes.
fn coldness(record: &Record, bytes: u64, now: UnixTime) -> usize {
    if bytes >= BACKLOG_BYTES_MIN && is_queue(record) {
        return COLDEST;
    }
    // In units of 16 ms. Differences below a quarter of a second say nothing.
    let idle = (now.0.saturating_sub(record.last_access().0) / 16 + 16).min(u32::MAX.into());
    let bonus = record
        .use_steps()
        .map_or(0, |steps| USED_BONUS + DOUBLING * u32::from(steps.min(FREQUENCY_STEPS_MAX)));
    let bonus_max = USED_BONUS + DOUBLING * u32::from(FREQUENCY_STEPS_MAX);
    let of_size = DOUBLING * (bytes / LARGE_BYTES + 1).ilog2();
    let steps = u128::from(idle).pow(DOUBLING).ilog2() + of_size + bonus_max - bonus;
    (steps as usize).min(COLDEST - 1)
}

/// The bytes of a record that can leave without a write.
fn demotable_bytes(store: &Store, record: &Record, pages: &dyn StoredPages) -> u64 {
    let bytes = if record.is_clean() {
        // An empty string counts too, or it could not be forced cold.
        record.value_weight().max(1)
    } else if record.is_large_object() {
        record.collection().map_or(0, |held| held.demotable_bytes(pages))
    } else {
        0
    };
    if bytes == 0 || store.indexes().documents.must_stay_resident(record) {
        0
    } else {
        bytes as u64
    }
}

impl Hand {
    /// True if it has visited nothing in this lap.
    pub fn is_at_start(&self) -> bool {
        (self.slot, self.position) == (0, 0)
    }

    /// Counts the next records of the present slot, and demotes their victims if `wanted` bytes
    /// must leave. Returns the number of these records.
    pub fn visit(&mut self, writer: &mut Writer, search: &Search<'_>, wanted: u64) -> usize {
        let slot = writer.store.slots[self.slot].read();
        let layers = slot.base.layers();
        let end = self.position + VISITED_POSITIONS_MAX;
        let part = Vec::from_iter(layers.range(self.position..end).map(|(_, record)| record));
        self.position = if end < layers.positions() { end } else { 0 };
        // Most records are stubs that no command has touched for long.
        prefetch(part.iter().copied());
        let count = part.len();
        let resident = part.into_iter().filter(|record| record.may_go_cold() && !record.is_stub());
        let records = Vec::from_iter(resident.cloned());
        drop(slot);
        // Not under the slot's lock: a large collection has many branches.
        for record in records {
            self.judge(writer, search, &record, wanted);
        }
        count
    }

    fn judge(&mut self, writer: &mut Writer, search: &Search<'_>, record: &Record, wanted: u64) {
        let store = &*writer.store;
        let is_forced = store.tiering.mode() == TieringMode::Always;
        let bytes = demotable_bytes(store, record, search.pages);
        let rest = movable_bytes_of(record).saturating_sub(bytes);
        if rest > 0
            && record.version() > search.settled
            && !store.indexes().documents.must_stay_resident(record)
        {
            self.lap.dirty += rest;
        } else {
            self.lap.stuck += rest;
        }
        let spares_hot = !is_forced && self.fruitless_laps < PATIENT_LAPS;
        // Pages stay from their first read on, so a scan of a collection must displace its own.
        let is_flooding = record.is_partly_cold()
            && store.tiering.loaded_page_bytes.load(Relaxed)
                > store.value_cache().budget().cache_max / 4;
        // The reply to a stalled client must not go on to keep the pages that others load.
        if is_flooding && record.collection().is_some_and(|held| held.shares_cold_pages()) {
            writer.rearrange(record.key(), &mut |held| held.detach_cold());
        }
        // The ends of a queue do not count as demotable, but they can be forced to leave.
        if bytes == 0 && (spares_hot || !record.is_large_object()) {
            return;
        }
        let coldness = if is_flooding { COLDEST } else { coldness(record, bytes, search.now) };
        self.lap.by_coldness[coldness] += bytes;
        if wanted == 0 || spares_hot && coldness < self.cutoff.unwrap_or(COLDEST) {
            return;
        }
        let mut freed = 0;
        if record.is_clean() {
            freed = writer.demote(record.key());
        } else {
            // The scan returns to this key only after all others, so demote more than is needed
            // now. Keeping the rest of a mostly cold queue gains little, and its consumers need
            // memory.
            let is_backlog = is_queue(record) && record.cold_bytes() as u64 > bytes;
            let least = if is_backlog { bytes } else { bytes / VICTIMS_PART };
            let stored = search.pages;
            let bytes = wanted.max(least) as usize;
            let seed = Rng::new(self.laps).bits();
            let is_changed = writer.rearrange(record.key(), &mut |held| {
                freed = held.demote(Demotion { stored, bytes, seed, spares_hot }) as u64;
            });
            freed *= u64::from(is_changed);
        }
        self.lap.freed += freed;
        writer.store.tiering.demoted_at.store(search.now.0, Relaxed);
        writer.store.tiering.demotions.fetch_add(freed.min(1), Relaxed);
    }

    /// Moves on to the next slot, past empty ones, unless a part of this one is left. True if that
    /// begins a new lap.
    pub fn advance(&mut self, store: &Store) -> bool {
        if self.position > 0 {
            return false;
        }
        self.slot += 1;
        // With a few large keys, empty slots would take most of the time of a lap.
        if !self.slot.is_multiple_of(SLOTS) {
            let has_records = |slot: &usize| !store.slots[*slot].read().base.is_empty();
            let next = store.slots.occupied_from(self.slot).find(has_records);
            self.slot = next.unwrap_or(self.slot.next_multiple_of(SLOTS));
        }
        if self.slot.is_multiple_of(SLOTS) {
            let mut used = store.slots.used_databases().into_iter();
            let next = used.find(|it| {
                slots_of(*it).start >= self.slot && store.published.stats_of(*it).keys > 0
            });
            self.slot = next.map_or(0, |database| slots_of(database).start);
        }
        self.slot == 0
    }

    /// Sums up a lap, after which `wanted` bytes must still leave.
    pub fn end_lap(&mut self, store: &Store, wanted: u64) -> LapEnd {
        let Lap { by_coldness, freed, dirty, stuck } = mem::take(&mut self.lap);
        let demotable: u64 = by_coldness.iter().sum();
        let mut missing = wanted.max(demotable / VICTIMS_PART).min(demotable);
        self.cutoff = by_coldness.iter().rposition(|bytes| {
            missing = missing.saturating_sub(*bytes);
            missing == 0
        });
        self.laps += 1;
        let is_fruitless = freed == 0 && wanted > 0 && demotable > 0;
        self.fruitless_laps = if is_fruitless { self.fruitless_laps + 1 } else { 0 };
        let has_given_up = self.fruitless_laps > PATIENT_LAPS;
        // The branches of a busy collection look dirty in each lap, but never leave.
        let known = store.tiering.stuck_bytes.load(Relaxed).clamp(stuck, stuck + dirty);
        store.tiering.stuck_bytes.store(known + if has_given_up { demotable } else { 0 }, Relaxed);
        if has_given_up {
            self.fruitless_laps = 0;
        }
        LapEnd { is_exhausted: demotable == 0 || has_given_up, has_dirty: dirty > 0 }
    }
}
