//! The settings and counters of tiering. All accesses are relaxed: they only steer the policy.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};

use nodesync_base::types::{Record, SharedPolicies, TieringMode, UnixTime};
use parking_lot::Mutex;

use super::ghosts::Ghosts;
use crate::accounting::published::Published;
use crate::node_memory::NodeMemory;

/// Tiering notes this many commands a millisecond. A note costs a look-up and may send a hint, so a
/// busier node takes samples: a hot key is among them soon enough.
const NOTES_PER_MS: u64 = 32;

/// Fewer notes suffice while the hot values fit, …
const CALM_NOTES_PER_MS: u64 = 8;

/// … which is once no value has left for this long.
const CALM_AFTER_MS: u64 = 2_000;

/// Unused notes are saved for at most this long.
const NOTES_SAVED_MS: u64 = 2_000;

/// Notes are granted at most this often, because each grant writes a flag that all readers share.
const GRANT_INTERVAL_MS: u64 = 20;

/// The state of tiering that the threads of a node share.
#[derive(Default)]
pub struct TieringState {
    /// The values, or parts of values, that have left the memory since the process started.
    pub demotions: AtomicU64,
    /// The values that have come back.
    pub promotions: AtomicU64,
    is_on: AtomicBool,
    is_forced: AtomicBool,
    /// The bytes of long values that the latest search could not demote, such as indexed documents.
    pub(super) stuck_bytes: AtomicU64,
    /// The bytes of cold pages that commands have loaded. No record counts them.
    pub(super) loaded_page_bytes: AtomicU64,
    /// The memory of the store beside its records.
    pub(super) beside_bytes: AtomicU64,
    /// The bytes that the cache gives up, because the process is larger than its data explains.
    pub(super) yielded_bytes: AtomicU64,
    /// The commands that may still be noted, …
    notes_left: AtomicI64,
    /// … and the time of the latest grant.
    granted_at: AtomicU64,
    /// The time of the latest demotion.
    pub(super) demoted_at: AtomicU64,
    /// No other lock is taken while this one is held.
    pub(super) candidates: Mutex<Candidates>,
}

/// The cold values that may come back into memory.
#[derive(Default)]
pub(super) struct Candidates {
    pub ghosts: Ghosts,
    /// Those that are hot at other nodes, and that a reader has yet to load.
    pub hinted: Vec<Record>,
    /// Those that wait for the apply thread, …
    pub loaded: Vec<Record>,
    /// … and their weight.
    pub loaded_bytes: u64,
}

impl TieringState {
    /// Whether values leave the memory.
    pub fn mode(&self) -> TieringMode {
        match (self.is_on.load(Relaxed), self.is_forced.load(Relaxed)) {
            (_, true) => TieringMode::Always,
            (true, false) => TieringMode::On,
            (false, false) => TieringMode::Off,
        }
    }

    /// The node's clock, about as of the policy's latest step.
    pub(crate) fn clock(&self) -> UnixTime {
        UnixTime(self.granted_at.load(Relaxed))
    }
}

/// The values in memory that tiering may demote, and the figures that bound them.
///
/// Invariant: it only advises. No method changes a record, so any thread may call it.
#[derive(Clone, Copy)]
pub struct ValueCache<'a> {
    pub(super) tiering: &'a TieringState,
    pub(super) memory: &'a NodeMemory,
    pub(super) published: &'a Published,
    policies: &'a SharedPolicies,
}

impl<'a> ValueCache<'a> {
    #[inline]
    pub(crate) fn new(
        tiering: &'a TieringState,
        memory: &'a NodeMemory,
        published: &'a Published,
        policies: &'a SharedPolicies,
    ) -> ValueCache<'a> {
        ValueCache { tiering, memory, published, policies }
    }

    /// Turns tiering on or off, and sets `maxdisk`.
    pub fn set_tiering(&self, mode: TieringMode, disk_max: u64) {
        if mode != TieringMode::Off {
            self.published.residency.expect_cold();
        }
        self.memory.set_disk_max(disk_max);
        self.tiering.is_on.store(mode == TieringMode::On, Relaxed);
        self.tiering.is_forced.store(mode == TieringMode::Always, Relaxed);
        self.policies.set_tiered(mode == TieringMode::On);
    }

    /// Allows the notes for the time that has passed.
    pub(super) fn grant_notes(&self, now: UnixTime) {
        let TieringState { notes_left, granted_at, demoted_at, .. } = &self.tiering;
        // The clock may have been set back.
        let passed_ms = now.0.abs_diff(granted_at.load(Relaxed)).min(NOTES_SAVED_MS);
        if passed_ms >= GRANT_INTERVAL_MS {
            granted_at.store(now.0, Relaxed);
            let is_calm = now.0.abs_diff(demoted_at.load(Relaxed)) > CALM_AFTER_MS;
            let per_ms = if is_calm { CALM_NOTES_PER_MS } else { NOTES_PER_MS };
            let notes = notes_left.load(Relaxed).max(0).cast_unsigned() + passed_ms * per_ms;
            notes_left.store(notes.min(NOTES_SAVED_MS * per_ms).cast_signed(), Relaxed);
            self.policies.set_sampling(true);
        }
    }

    /// Call it at each heartbeat. A node without tiering takes notes only while a peer has tiering,
    /// which needs their hints to be warm after a failover.
    pub fn sample_for_peers(&self, has_tiered_peer: bool, clock: UnixTime) {
        let mode = self.tiering.mode();
        let is_for_peers = has_tiered_peer && mode == TieringMode::Off;
        // This also corrects a call that has raced with a change of the mode.
        let is_tiered = is_for_peers || mode == TieringMode::On;
        if is_tiered != self.policies.is_tiered() {
            self.policies.set_tiered(is_tiered);
        }
        if is_for_peers {
            self.grant_notes(clock.max(self.published.time()));
        }
    }

    /// True if tiering wants a note of the present command.
    pub(crate) fn take_note(&self) -> bool {
        if !self.policies.is_sampling() {
            return false;
        }
        if self.tiering.notes_left.fetch_sub(1, Relaxed) <= 1 {
            self.policies.set_sampling(false);
        }
        true
    }
}
