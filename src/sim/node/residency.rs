//! The apply thread's part in tiering, with the real policy: `node/workers/residency.rs` does the
//! same with a thread that waits. No function here acts without [`Feature::Tiering`].
//!
//! A snapshot and a lap of the policy each visit all slots, however few keys there are. So the
//! policy steps only at heartbeats and around snapshots, and most values go cold by a spill.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use nodesync_base::types::{Entry, TieringMode, UnixTime};
use nodesync_persistence::testing::cold::spill_changed;
use nodesync_raft::replica::{Input, WalRecord};
use nodesync_raft::wal::Disk;
use nodesync_store::{Advice, PolicyInput, ResidencyPolicy, Writer};

use super::handle::Node;
use super::threads::Threads;
use crate::features::Feature;
use crate::oracle::cold_values::check_failed_reads;
use crate::state::ReadOwner;
use crate::state::node::SimNode;
use crate::state::residency::TierSettings;

/// Before the calm, the pause between two advised snapshots of a node whose writes wait for them.
const ADVISED_PAUSE: Duration = Duration::from_millis(200);

/// The interval between two looks for garbage.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);

/// An operator changes the settings of a running node at one of this many heartbeats.
const CHANGE_EVERY: u64 = 200;

impl Node<'_> {
    /// Gives a node new settings, at a start or while it runs.
    pub(super) fn draw_tier_settings(&mut self) {
        if self.plan.keeps_tier_settings {
            self.set_tier_settings(self.machine.tier);
        } else if self.plan.has(Feature::Tiering) {
            let drawn = TierSettings::draw(self.rng, self.plan.settings.memory_max);
            self.set_tier_settings(if self.nemesis.is_calm() { drawn.unbounded() } else { drawn });
        }
    }

    /// Passes settings to the files of a node, and to its store if it runs.
    pub fn set_tier_settings(&mut self, settings: TierSettings) {
        if !self.plan.has(Feature::Tiering) {
            return;
        }
        let machine = &mut *self.machine;
        machine.tier = settings;
        machine.disk.snapshots().set_tiering(settings.of_files());
        let Some(process) = &machine.process else { return };
        let store = process.writer.store();
        store.groups.set_spill(machine.disk.snapshots().spill());
        store.memory.set_max(settings.memory_max);
        store.value_cache().set_tiering(settings.mode, settings.disk_max);
        let measured = process.measure_store();
        self.note([50, settings.memory_max, settings.disk_max], || format!("-- {settings:?}"));
        self.step(vec![measured]);
    }

    /// Takes the policy's steps until it rests or advises a snapshot.
    pub(super) fn tend(&mut self) {
        let advice = self.threads().with_policy(|policy, writer, input| {
            std::iter::repeat_with(|| policy.step(writer, input)).find(|it| *it != Advice::Continue)
        });
        self.threads().wake_search();
        let machine = &mut *self.machine;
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
                self.take_own_snapshot();
            }
            self.step(vec![measured]);
        }
        if let Some(job) = warming {
            self.threads().submit_read(job, ReadOwner::Apply);
        }
    }

    /// Takes a snapshot that the replica has not ordered.
    fn take_own_snapshot(&mut self) {
        self.step(vec![Input::SnapshotBegun]);
        if let Some(process) = &self.machine.process {
            self.take_snapshot(process.writer.applied());
        }
    }

    /// The work that a heartbeat brings: new builds of failed indexes, hints, the policy's steps,
    /// and the collection of garbage.
    pub fn tend_at_heartbeat(&mut self) {
        if let Some(process) = &self.machine.process
            && process.writer.store().indexes().awaits_rebuild()
        {
            process.writer.retry_indexes();
            self.threads().wake_search();
        }
        if !self.plan.has(Feature::Tiering) {
            return;
        }
        if !self.nemesis.is_calm() && self.rng.chance(1, CHANGE_EVERY) {
            self.draw_tier_settings();
        }
        self.damage_now_and_then();
        let clock = UnixTime(self.wall() / 1_000);
        if let Some(process) = &self.machine.process {
            let has_tiered_peer = process.shell.replica().has_tiered_peer();
            process.writer.store().value_cache().sample_for_peers(has_tiered_peer, clock);
        }
        self.send_hints();
        self.tend();
        self.journal.check(check_failed_reads(self.machine, self.plan));
        let machine = &mut *self.machine;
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
            self.take_own_snapshot();
        }
    }

    /// The snapshot thread passes on the stubs of a snapshot, or its failure.
    pub(super) fn pass_stubs(&mut self, is_written: bool) {
        let machine = &mut *self.machine;
        let is_on = self.plan.has(Feature::Tiering);
        let Some(process) = machine.process.as_mut().filter(|_| is_on) else { return };
        process.cold.ended.push_back(is_written.then(|| machine.disk.snapshots().take_stubs()));
        // Replaced records keep their files until then. Elsewhere the next snapshot is soon enough.
        if self.nemesis.is_calm() && machine.tier.disk_max > 0 {
            drop(process.writer.store().slots.fold_deltas());
        }
        if std::mem::take(&mut process.cold.is_waiting) {
            process.apply_is_busy = true;
            self.threads().schedule_apply();
        } else if self.rng.chance(1, 2) {
            // Otherwise further entries come first.
            self.tend();
        }
    }

    /// Frees memory for the next entry. False if the apply thread must wait for a snapshot.
    pub(super) fn free_memory(&mut self) -> bool {
        let is_full = |machine: &SimNode| {
            let process = machine.process.as_ref();
            process.is_some_and(|it| it.cold.policy.must_wait(&it.writer.store()))
        };
        if self.machine.tier.disk_max == 0 {
            return true;
        }
        if self.nemesis.is_calm() || is_full(self.machine) {
            self.tend();
        }
        // If snapshots fail, only the deletions in later entries can help.
        !is_full(self.machine)
            || self.machine.storage().is_none_or(|storage| storage.snapshots.is_empty())
    }
}

impl Threads<'_> {
    /// Calls `act` with the policy of a running node, its writer and its present input.
    fn with_policy<T>(
        &mut self,
        act: impl FnOnce(&mut ResidencyPolicy, &mut Writer, &PolicyInput<'_>) -> T,
    ) -> Option<T> {
        let clock = UnixTime(self.wall() / 1_000);
        let machine = &mut *self.machine;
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

    /// Tells the policy that a snapshot of the node's own state begins.
    pub(super) fn prepare_snapshot(&mut self) {
        self.with_policy(ResidencyPolicy::begin_snapshot);
    }

    /// Lets readers load the values of the entries that the log is about to write.
    pub(super) fn load_appended(&mut self, records: &[WalRecord]) {
        for record in records {
            if let WalRecord::Entry(entry) = record {
                self.load_ahead(std::slice::from_ref(entry));
            }
        }
    }

    /// Lets readers load the values of these entries, and the next pages of queues.
    pub(super) fn load_ahead(&mut self, entries: &[Entry]) {
        let is_on = self.plan.has(Feature::Tiering);
        let Some(process) = self.machine.process.as_mut().filter(|_| is_on) else { return };
        let mut jobs = process.writer.take_read_ahead();
        jobs.append(&mut process.cold.look_ahead.plan(&process.writer.store(), entries));
        jobs.into_iter().for_each(|job| self.submit_read(job, ReadOwner::Apply));
    }

    /// Spills the values that the latest entry has written, by chance.
    pub(super) fn spill_now_and_then(&mut self) {
        let machine = &mut *self.machine;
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
