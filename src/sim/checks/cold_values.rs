//! The promises about cold values: only time shows where a value lives, and damage is healed.

use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::codec::ByteForm;
use nodesync_base::types::{Failure, Index, Outcome, Record, Unknown, Unserved};
use nodesync_store::{Applied, Store};

use super::ending::RECOVERY_MAX;
use crate::features::Feature;
use crate::state::node::SimNode;
use crate::trace::{mix, mix_bytes};
use crate::world::World;

/// The promise that each failed read of a sound disk breaks.
const STAYS_READABLE: &str = "a cold value stays readable";

/// The promise that [`World::is_healed`] comes true in calm.
pub const IS_HEALED: &str = "damaged values are healed";

/// The hash of outcomes with their values. `None` if this node could not give one of them.
fn hash_outcomes(outcomes: &[Outcome]) -> Option<u64> {
    hash_from(0, outcomes)
}

fn hash_from(first: u64, outcomes: &[Outcome]) -> Option<u64> {
    outcomes.iter().try_fold(first, |hash, outcome| match outcome {
        Outcome::Failed(Failure::Unreadable) => None,
        // The outcomes for other groups are kept within each node's own memory.
        Outcome::Failed(Failure::Unserved(Unserved::Unknown(Unknown::Forgotten))) => None,
        Outcome::All(inner) => Some(mix(hash, hash_outcomes(inner)?)),
        Outcome::Deferred(read) => hash_from(hash, &[read.outcome()]),
        // These depend on a node's hash tables, on its reads or on its memory.
        Outcome::Names(_) | Outcome::Page(..) | Outcome::Lifetime(_) | Outcome::Streamed(_) => {
            Some(hash)
        }
        _ => Some(mix_bytes(hash, &outcome.to_bytes())),
    })
}

impl World {
    /// Every node gets the same outcomes from an entry.
    pub fn check_outcomes(&mut self, node: usize, index: Index, applied: &Applied) {
        let (Applied::Done(outcomes), true) = (applied, self.plan.has(Feature::Tiering)) else {
            return;
        };
        if let Some(hash) = hash_outcomes(outcomes)
            && *self.oracle.outcomes.entry(index).or_insert(hash) != hash
        {
            let how = format!("#{node} at {index}: {outcomes:?}");
            self.fail("no outcome depends on residency", how);
        }
    }

    /// A writer has stopped at an entry, which only a fault of its disk excuses.
    pub fn check_blocked(&mut self, node: usize) {
        let blocked = self.nodes[node].process.as_ref().and_then(|it| it.writer.blocked().cloned());
        self.note(node, [52, 0, 0], || format!("-- {blocked:?}"));
        self.coverage.blocked_entries += 1;
        // A promise not to apply the entry outlives the damage, which a restart may have removed.
        let stopped = self.nodes[node].process.as_ref().zip(blocked.as_ref());
        let has_promised = stopped.is_some_and(|(process, blocked)| {
            process.writer.store().promise_for(blocked.index).is_some()
        });
        if self.nodes[node].is_sound() && !has_promised {
            self.fail(STAYS_READABLE, format!("#{node}: {blocked:?}"));
        }
    }

    /// No read has failed on a sound disk.
    pub fn check_failed_reads(&mut self, node: usize) {
        if self.plan.has(Feature::Tiering)
            && self.nodes[node].is_sound()
            && let Some(failure) = self.nodes[node].disk.snapshots().take_failures().first()
        {
            self.fail(STAYS_READABLE, format!("#{node}: {failure}"));
        }
    }

    /// No thread has read the disk while others waited for it.
    pub fn check_blocking_reads(&mut self) {
        let count = |node: &SimNode| node.disk.snapshots().counters().blocking_reads.load(Relaxed);
        if let Some(node) = self.nodes.iter().position(|node| count(node) > 0) {
            self.fail("a cold read delays only its client", format!("#{node}"));
        }
    }

    /// Runs until no node depends on a damaged block.
    pub fn await_healing(&mut self) {
        self.wait(IS_HEALED, RECOVERY_MAX, World::is_healed);
    }

    /// True if each node applies entries, and neither its snapshot nor its store needs a bad block.
    pub fn is_healed(&self) -> bool {
        self.nodes.iter().filter(|node| !node.is_sound() && !node.is_out).all(|node| {
            let Some(process) = &node.process else { return false };
            let damaged = node.disk.files.damaged_files();
            let snapshot_is_damaged = || {
                let pinned = node.disk.snapshots().pin(node.disk.synced.snapshot);
                pinned.is_ok_and(|it| it.files().iter().any(|file| damaged.contains(&file.name)))
            };
            // Last, because a failed read tells repair what the scrubber should find by itself.
            let store_is_damaged = || has_damaged_block(&process.writer.store());
            process.writer.blocked().is_none()
                && (damaged.is_empty() || !snapshot_is_damaged() && !store_is_damaged())
        })
    }

    /// Each store has counted its cold keys and bytes rightly.
    pub fn check_residency(&mut self) {
        for node in self.running() {
            let is_on = self.plan.has(Feature::Tiering);
            let Some(process) = self.nodes[node].process.as_ref().filter(|_| is_on) else { return };
            let store = process.writer.store();
            let (records, counted) = (store.base_records(), store.residency());
            let sum = |of: fn(&Record) -> usize| records.iter().map(of).sum::<usize>() as u64;
            let found =
                [sum(|it| it.is_cold().into()), sum(Record::cold_bytes), sum(Record::stub_bytes)];
            if found != [counted.cold_keys, counted.cold_bytes, counted.stub_bytes] {
                let how = format!("#{node}: {counted:?}, but the records have {found:?}");
                self.fail("a store knows its cold bytes", how);
            }
        }
    }
}

fn has_damaged_block(store: &Store) -> bool {
    let mut has_failed = false;
    for record in
        store.occupied_slots().flat_map(|slot| store.sorted_slot(slot, &mut Record::is_cold))
    {
        record.cold_blocks(&mut |block| has_failed |= block.read().is_err());
    }
    has_failed
}
