//! The apply thread's part in tiering, with the real policy: `node/workers/residency.rs` does the
//! same with a thread that waits. No function here acts without [`Feature::Tiering`].
//!
//! A snapshot and a lap of the policy each visit all slots, however few keys there are. So the
//! policy steps only at heartbeats and around snapshots, and most values go cold by a spill.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use nodesync_base::types::{Entry, TieringMode, UnixTime};
use nodesync_raft::replica::{Input, WalRecord};
use nodesync_raft::wal::Disk;
use nodesync_storage::testing::cold::spill_changed;
use nodesync_store::{Advice, PolicyInput, ResidencyPolicy, Writer};

use crate::features::Feature;
use crate::oracle::cold_values::check_failed_reads;
use crate::state::ReadOwner;
use crate::state::residency::TierSettings;
use crate::world::World;

/// Before the calm, the pause between two advised snapshots of a node whose writes wait for them.
const ADVISED_PAUSE: Duration = Duration::from_millis(200);

/// The interval between two looks for garbage.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);

/// An operator changes the settings of a running node at one of this many heartbeats.
const CHANGE_EVERY: u64 = 200;

impl World {
    /// Gives a node new settings, at a start or while it runs.
    pub fn draw_tier_settings(&mut self, node: usize) {
        if self.plan.has(Feature::Tiering) {
            let drawn = TierSettings::draw(&mut self.rng, self.plan.settings.memory_max);
            self.set_tier_settings(
                node,
                if self.nemesis.is_calm() { drawn.unbounded() } else { drawn },
            );
        }
    }

    /// Passes settings to the files of a node, and to its store if it runs.
    pub fn set_tier_settings(&mut self, node: usize, settings: TierSettings) {
        if !self.plan.has(Feature::Tiering) {
            return;
        }
        let machine = &mut self.nodes[node];
        machine.tier = settings;
        machine.disk.snapshots().set_tiering(settings.of_files());
        let Some(process) = &machine.process else { return };
        let store = process.writer.store();
        store.groups.set_spill(machine.disk.snapshots().spill());
        store.memory.set_max(settings.memory_max);
        store.value_cache().set_tiering(settings.mode, settings.disk_max);
        let measured = process.measure_store();
        self.note(node, [50, settings.memory_max, settings.disk_max], || {
            format!("-- {settings:?}")
        });
        self.step(node, vec![measured]);
    }

    /// Calls `act` with the policy of a running node, its writer and its present input.
    fn with_policy<T>(
        &mut self,
        node: usize,
        act: impl FnOnce(&mut ResidencyPolicy, &mut Writer, &PolicyInput<'_>) -> T,
    ) -> Option<T> {
        let clock = UnixTime(self.wall(node) / 1_000);
        let machine = &mut self.nodes[node];
        let process = machine.process.as_mut().filter(|_| self.plan.has(Feature::Tiering))?;
        while let Some(stubs) = process.cold.ended.pop_front() {
            process.cold.policy.end_snapshot(&mut process.writer, stubs.as_deref());
        }
        // Deleted values would keep their files.
        drop(process.writer.take_garbage());
        let snapshots = machine.disk.snapshots();
        let loaded = || snapshots.counters().loaded_page_bytes.load(Relaxed).max(0).cast_unsigned();
        let pages = snapshots.stored_pages();
        let input = PolicyInput { pages: &*pages, loaded_page_bytes: &loaded, clock };
        Some(act(&mut process.cold.policy, &mut process.writer, &input))
    }

    /// Takes the policy's steps until it rests or advises a snapshot.
    fn tend(&mut self, node: usize) {
        let advice = self.with_policy(node, |policy, writer, input| {
            std::iter::repeat_with(|| policy.step(writer, input)).find(|it| *it != Advice::Continue)
        });
        let machine = &mut self.nodes[node];
        let (Some(advice), Some(process)) = (advice.flatten(), &mut machine.process) else {
            return;
        };
        let store = process.writer.store();
        let cold = &mut process.cold;
        let warming = cold.policy.warming_job(&store);
        // Without `maxdisk` nothing waits for a snapshot, and those of the log suffice.
        if machine.tier.disk_max > 0 {
            let is_due = self.nemesis.is_calm()
                || self.scheduler.now() >= cold.advised_at
                || cold.policy.must_wait(&store);
            let takes_snapshot = advice == Advice::Snapshot && is_due;
            if takes_snapshot {
                cold.advised_at = self.scheduler.now() + ADVISED_PAUSE;
            }
            let measured = process.measure_store();
            if takes_snapshot {
                self.take_own_snapshot(node);
            }
            self.step(node, vec![measured]);
        }
        if let Some(job) = warming {
            self.submit_read(node, job, ReadOwner::Apply);
        }
    }

    /// Takes a snapshot that the replica has not ordered.
    fn take_own_snapshot(&mut self, node: usize) {
        self.step(node, vec![Input::SnapshotBegun]);
        if let Some(process) = &self.nodes[node].process {
            self.take_snapshot(node, process.writer.applied());
        }
    }

    /// The work that a heartbeat brings: hints, the policy's steps, and the collection of garbage.
    pub fn tend_at_heartbeat(&mut self, node: usize) {
        if !self.plan.has(Feature::Tiering) {
            return;
        }
        if !self.nemesis.is_calm() && self.rng.chance(1, CHANGE_EVERY) {
            self.draw_tier_settings(node);
        }
        self.damage_now_and_then(node);
        let clock = UnixTime(self.wall(node) / 1_000);
        if let Some(process) = &self.nodes[node].process {
            let has_tiered_peer = process.shell.replica().has_tiered_peer();
            process.writer.store().value_cache().sample_for_peers(has_tiered_peer, clock);
        }
        self.send_hints(node);
        self.tend(node);
        self.journal.check(check_failed_reads(&self.nodes[node], &self.plan));
        let machine = &mut self.nodes[node];
        let is_due = |at| self.scheduler.now() >= at;
        let Some(process) = machine.process.as_mut().filter(|it| is_due(it.cold.collect_at)) else {
            return;
        };
        process.cold.collect_at = self.scheduler.now() + COLLECT_INTERVAL;
        let snapshots = machine.disk.snapshots();
        let status = process.shell.replica().status();
        // `synced` may have come too early for this. A real node waits for the snapshot's record.
        let relied_on = machine.disk.synced.snapshot.index;
        if std::mem::replace(&mut process.cold.tidied, relied_on) != relied_on {
            machine.disk.remove_older_snapshots();
        }
        let _ = snapshots.remove_unpinned();
        let is_idle = !status.is_taking_snapshot && !status.snapshot_failed;
        let data_bytes = process.writer.store().stats().memory();
        // No run has enough data for a fast drain, so garbage must go even from the largest disk.
        snapshots.note_drain(0, u64::MAX);
        if is_idle && !process.writer.is_torn() && snapshots.wants_snapshot(data_bytes) {
            self.take_own_snapshot(node);
        }
    }

    /// Tells the policy that a snapshot of the node's own state begins.
    pub fn prepare_snapshot(&mut self, node: usize) {
        self.with_policy(node, ResidencyPolicy::begin_snapshot);
    }

    /// The snapshot thread passes on the stubs of a snapshot, or its failure.
    pub fn pass_stubs(&mut self, node: usize, is_written: bool) {
        let machine = &mut self.nodes[node];
        let is_on = self.plan.has(Feature::Tiering);
        let Some(process) = machine.process.as_mut().filter(|_| is_on) else { return };
        process.cold.ended.push_back(is_written.then(|| machine.disk.snapshots().take_stubs()));
        // Replaced records keep their files until then. Elsewhere the next snapshot is soon enough.
        if self.nemesis.is_calm() && machine.tier.disk_max > 0 {
            drop(process.writer.store().slots.fold_deltas());
        }
        if std::mem::take(&mut process.cold.is_waiting) {
            process.apply_is_busy = true;
            self.schedule_apply(node);
        } else if self.rng.chance(1, 2) {
            // Otherwise further entries come first.
            self.tend(node);
        }
    }

    /// Frees memory for the next entry. False if the apply thread must wait for a snapshot.
    pub fn free_memory(&mut self, node: usize) -> bool {
        let is_full = |world: &World| {
            let process = world.nodes[node].process.as_ref();
            process.is_some_and(|it| it.cold.policy.must_wait(&it.writer.store()))
        };
        if self.nodes[node].tier.disk_max == 0 {
            return true;
        }
        if self.nemesis.is_calm() || is_full(self) {
            self.tend(node);
        }
        // If snapshots fail, only the deletions in later entries can help.
        !is_full(self) || self.storage(node).is_none_or(|storage| storage.snapshots.is_empty())
    }

    /// Lets readers load the values of the entries that the log is about to write.
    pub fn load_appended(&mut self, node: usize, records: &[WalRecord]) {
        for record in records {
            if let WalRecord::Entry(entry) = record {
                self.load_ahead(node, std::slice::from_ref(entry));
            }
        }
    }

    /// Lets readers load the values of these entries, and the next pages of queues.
    pub fn load_ahead(&mut self, node: usize, entries: &[Entry]) {
        let is_on = self.plan.has(Feature::Tiering);
        let Some(process) = self.nodes[node].process.as_mut().filter(|_| is_on) else { return };
        let mut jobs = process.writer.take_read_ahead();
        jobs.append(&mut process.cold.look_ahead.plan(&process.writer.store(), entries));
        jobs.into_iter().for_each(|job| self.submit_read(node, job, ReadOwner::Apply));
    }

    /// Spills the values that the latest entry has written, by chance.
    pub fn spill_now_and_then(&mut self, node: usize) {
        let machine = &mut self.nodes[node];
        let is_on = machine.tier.mode != TieringMode::Off;
        let Some(process) = machine.process.as_mut().filter(|_| is_on) else { return };
        let has_level = process.writer.members().is_some_and(|it| it.level().rules().has_tiering);
        // A server spills far less, so no reserve of disk space allows for this.
        let has_space = !self.nemesis.is_calm() || machine.disk.files.free_bytes().is_none();
        if has_level && has_space && self.rng.chance(machine.tier.spill_share, 4) {
            let before = machine.disk.files.used_bytes();
            spill_changed(&mut process.writer, &*machine.disk.snapshots().spill());
            machine.spilled_bytes += machine.disk.files.used_bytes() - before;
        }
    }
}
