//! The residency policy: when values leave the memory, and when that needs a snapshot.
//!
//! Only a snapshot writes values, and while it runs it keeps all records alive. So the policy
//! demotes between two snapshots, and new values gather in the write buffer meanwhile. A leader
//! holds writes back when that is full. Committed entries cannot be held back, so the apply thread
//! [waits](ResidencyPolicy::must_wait) too: at a slow follower, in a replay, and when short
//! commands load long values.

use std::collections::VecDeque;
use std::mem;
use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::types::{Index, Record, TieringMode, UnixTime, Version};
use nodesync_base::values::StoredPages;

use super::victims::{Hand, Search};
use crate::Store;
use crate::read::reader_job::{Pending, ReaderJob};
use crate::writer::Writer;

/// A step visits about this many records and slots. Entries wait meanwhile.
const STEP_VISITS: usize = 4 << 10;

/// The pause between two steps of a lap that only counts.
const SURVEY_PAUSE_MS: u64 = 20;

/// What the policy must know of the node.
pub struct PolicyInput<'a> {
    /// The blocks that snapshots have given to the pages in memory.
    pub pages: &'a dyn StoredPages,
    /// Measures the bytes of the cold pages that commands have loaded.
    pub loaded_page_bytes: &'a dyn Fn() -> u64,
    /// The node's clock.
    pub clock: UnixTime,
}

/// What the apply thread should do after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advice {
    /// Take the next step after further entries, a snapshot or a heartbeat.
    Rest,
    /// Take the next step soon.
    Continue,
    /// Take a snapshot.
    Snapshot,
}

/// The state of a node's residency policy. It depends on the store and its inputs alone.
#[derive(Default)]
pub struct ResidencyPolicy {
    hand: Hand,
    /// The latest version in each snapshot that is being written, the oldest first.
    running: VecDeque<Version>,
    /// That of the last snapshot that has ended, …
    written: Version,
    /// … and of the one before. A large document gets its block only in its second snapshot.
    settled: Version,
    /// The index of the latest snapshot.
    snapshot_index: Index,
    /// True if that has failed. The replica repeats it after a pause.
    has_failed: bool,
    /// The size of the cache when a whole lap found nothing to demote; `None` after a snapshot.
    exhausted_at: Option<u64>,
    /// True if a snapshot has ended during the present lap, so that it has missed victims.
    is_lap_stale: bool,
    /// True if the latest lap has met values that wait for a snapshot.
    has_dirty: bool,
    /// The applied index when the present lap began, and when the latest whole one did.
    lap_index: Index,
    surveyed_index: Index,
    surveyed_at: UnixTime,
    /// The bytes by which writes have enlarged the cache since the latest snapshot began.
    growth: u64,
    /// The movable bytes after the latest step.
    movable: u64,
    /// The mode and `maxmemory` at the latest step, …
    settings: (TieringMode, u64),
    /// … and the least excess of the cache since they changed.
    excess_least: u64,
    warming: Option<Pending<()>>,
}

/// The mode that holds for the applied state. An older program could not start from stubs.
fn mode_of(writer: &Writer) -> Option<TieringMode> {
    let has_level = writer.members().is_some_and(|members| members.level().rules().has_tiering);
    (has_level && !writer.is_torn()).then(|| writer.store.tiering.mode())
}

impl ResidencyPolicy {
    /// Promotes and demotes some values. Call it between entries, and at each heartbeat.
    pub fn step(&mut self, writer: &mut Writer, input: &PolicyInput<'_>) -> Advice {
        let store = writer.store();
        store.tiering.loaded_page_bytes.store((input.loaded_page_bytes)(), Relaxed);
        writer.promote_documents();
        let Some(mode) = mode_of(writer) else { return Advice::Rest };
        self.follow_settings(&store, mode);
        // The documents of a failed index count as stuck, and a full node applies no entry that
        // would start a lap. Its large hashes need a new snapshot too, however old they are.
        if store.indexes().documents.take_release() {
            self.forget_state(&store);
            self.excess_least = store.value_cache().budget().excess();
        }
        self.growth += store.published.residency.movable_bytes().saturating_sub(self.movable);
        // After a flush, new values must not be taken for the stuck ones.
        store.tiering.stuck_bytes.fetch_min(store.published.residency.movable_bytes(), Relaxed);
        writer.promote_offered();
        let advice = match mode {
            TieringMode::Off => self.promote_all(writer),
            TieringMode::On => {
                store.value_cache().grant_notes(input.clock.max(store.time()));
                self.keep_within_budget(writer, input)
            }
            TieringMode::Always => self.demote_all(writer, input),
        };
        self.movable = store.published.residency.movable_bytes();
        self.excess_least = self.excess_least.min(store.value_cache().budget().excess());
        if advice == Advice::Snapshot && self.has_failed { Advice::Rest } else { advice }
    }

    fn follow_settings(&mut self, store: &Store, mode: TieringMode) {
        let settings = (mode, store.memory.max());
        if self.settings.0 != mode {
            self.forget_state(store);
        }
        if mem::replace(&mut self.settings, settings) != settings {
            self.excess_least = store.value_cache().budget().excess();
        }
    }

    /// Forgets all findings. Call it also after the writer has restored another state.
    pub fn forget_state(&mut self, store: &Store) {
        // The running snapshots are of the former state, or make no stubs.
        let running = self.running.iter().map(|_| Version::default()).collect();
        let settings = self.settings;
        let movable = store.published.residency.movable_bytes();
        *self = ResidencyPolicy { running, settings, movable, ..ResidencyPolicy::default() };
        store.tiering.stuck_bytes.store(0, Relaxed);
    }

    fn keep_within_budget(&mut self, writer: &mut Writer, input: &PolicyInput<'_>) -> Advice {
        if !self.running.is_empty() {
            return Advice::Rest;
        }
        if self.free_memory(writer, input) {
            return Advice::Continue;
        }
        // Deletions or a dropped index may have freed stuck values, and a full node must see that.
        if writer.store.tiering.stuck_bytes.load(Relaxed) > 0
            && self.surveyed_index != writer.applied().index
            && input.clock.0.abs_diff(self.surveyed_at.0) >= SURVEY_PAUSE_MS
        {
            self.surveyed_at = input.clock;
            self.turn_hand(writer, input, &|_| Some(0));
        }
        let budget = writer.store.value_cache().budget();
        let is_starved = budget.excess() > 0 && self.may_have_dirty(writer);
        // The log would be too short for a snapshot if its commands load or build long values.
        let is_due = self.growth > budget.write_buffer / 2 && budget.cached > budget.cache_max / 2;
        if is_starved || is_due { Advice::Snapshot } else { Advice::Rest }
    }

    fn may_have_dirty(&self, writer: &Writer) -> bool {
        self.has_dirty || writer.applied().index != self.snapshot_index
    }

    /// Demotes values for one step, if the cache is too full. True if further steps would help.
    fn free_memory(&mut self, writer: &mut Writer, input: &PolicyInput<'_>) -> bool {
        let budget = writer.store.value_cache().budget();
        // Reads may have brought values that can leave again.
        self.exhausted_at.take_if(|cached| budget.cached > *cached + budget.promotion_buffer() / 2);
        if self.exhausted_at.is_none() {
            self.turn_hand(writer, input, &|store| {
                Some(store.value_cache().budget().excess()).filter(|it| *it > 0)
            });
        }
        self.exhausted_at.is_none() && writer.store.value_cache().budget().excess() > 0
    }

    /// Visits slots for one step, as long as `wanted` names the bytes to demote.
    fn turn_hand(
        &mut self,
        writer: &mut Writer,
        input: &PolicyInput<'_>,
        wanted: &dyn Fn(&Store) -> Option<u64>,
    ) {
        let store = writer.store();
        let now = input.clock.max(store.time());
        let search = Search { pages: input.pages, now, settled: self.settled };
        let mut visits = 0;
        let mut missing = wanted(&store);
        while let Some(bytes) = missing.filter(|_| visits < STEP_VISITS) {
            let records = self.hand.visit(writer, &search, bytes);
            visits += 1 + records;
            if records > 0 {
                store.tiering.loaded_page_bytes.store((input.loaded_page_bytes)(), Relaxed);
                missing = wanted(&store);
            }
            if self.hand.advance(&store) {
                let end = self.hand.end_lap(&store, missing.unwrap_or(0));
                let is_stale = mem::take(&mut self.is_lap_stale);
                let is_exhausted = (end.is_exhausted || bytes == u64::MAX) && !is_stale;
                self.exhausted_at = is_exhausted.then(|| store.value_cache().budget().cached);
                self.has_dirty = end.has_dirty;
                self.surveyed_index = mem::replace(&mut self.lap_index, writer.applied().index);
                return;
            }
        }
    }

    /// Demotes all that can leave, and asks for snapshots until that is everything.
    fn demote_all(&mut self, writer: &mut Writer, input: &PolicyInput<'_>) -> Advice {
        if !self.running.is_empty() {
            return Advice::Rest;
        }
        // Reads have loaded pages.
        let has_pages = (input.loaded_page_bytes)() > 0;
        self.exhausted_at
            .take_if(|cached| has_pages && writer.store.value_cache().budget().cached != *cached);
        while self.exhausted_at.is_none() {
            self.turn_hand(writer, input, &|_| Some(u64::MAX));
        }
        let has_values = writer.store.stats().keys > 0;
        if has_values && self.may_have_dirty(writer) { Advice::Snapshot } else { Advice::Rest }
    }

    /// Loads the cold values of the next slot that has any.
    fn promote_all(&mut self, writer: &mut Writer) -> Advice {
        while self.exhausted_at.is_none() && writer.store.published.residency.counts().cold_keys > 0
        {
            let has_read = writer.promote_slot(self.hand.slot);
            if self.hand.advance(&writer.store) {
                self.exhausted_at = Some(0);
            } else if has_read {
                return Advice::Continue;
            }
        }
        Advice::Rest
    }

    /// Call it before each snapshot for the node's own disk. It empties the write buffer, because
    /// no demotion frees memory while the snapshot runs.
    pub fn begin_snapshot(&mut self, writer: &mut Writer, input: &PolicyInput<'_>) {
        let mode = mode_of(writer).unwrap_or_default();
        while mode != TieringMode::Off && self.step(writer, input) == Advice::Continue {}
        let makes_stubs = mode != TieringMode::Off;
        self.running.push_back(if makes_stubs {
            writer.latest().version
        } else {
            Version::default()
        });
        self.growth = 0;
        self.snapshot_index = writer.applied().index;
    }

    /// Takes the stubs of the oldest running snapshot, or `None` if it has failed.
    pub fn end_snapshot(&mut self, writer: &mut Writer, stubs: Option<&[Record]>) {
        let version = self.running.pop_front().unwrap_or_default();
        self.has_failed = stubs.is_none();
        let Some(stubs) = stubs.filter(|_| !writer.is_torn()) else { return };
        writer.adopt(stubs);
        self.settled = mem::replace(&mut self.written, version);
        self.exhausted_at = None;
        self.is_lap_stale = !self.hand.is_at_start();
    }

    /// True if no further entry should be applied before steps and snapshots have freed memory.
    pub fn must_wait(&self, store: &Store) -> bool {
        let budget = store.value_cache().budget();
        // An operator who lowers `maxmemory` must not stop all reads until the excess is on disk.
        let allowed = budget.write_buffer.max(self.excess_least) + budget.write_buffer / 4;
        // Nor must each step by which the cache yields.
        let allowed = allowed + budget.yielded.min(budget.write_buffer / 2);
        // A running snapshot keeps each page that the consumers of a queue load and pop.
        let pinned = if self.running.is_empty() { 0 } else { budget.overflow };
        self.settings == (store.tiering.mode(), store.memory.max())
            && store.memory.disk_max() > 0
            && budget.excess() + pinned > allowed
    }

    /// True if the running snapshots should not rest, because writes may soon wait for them.
    pub fn is_urgent(&self, store: &Store) -> bool {
        let budget = store.value_cache().budget();
        match self.settings.0 {
            TieringMode::Off => false,
            TieringMode::On => budget.excess() > budget.write_buffer / 8,
            TieringMode::Always => true,
        }
    }

    /// A job that loads the values that are hot at other nodes. One runs at a time.
    pub fn warming_job(&mut self, store: &Store) -> Option<ReaderJob> {
        if self.warming.as_ref().is_some_and(|running| !running.is_ready()) {
            return None;
        }
        let (job, pending) = store.value_cache().warming_job()?;
        self.warming = Some(pending);
        Some(job)
    }
}
