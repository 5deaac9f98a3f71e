//! Faults that strike at a certain point of a node's own work, and not at a random time.

use std::time::Duration;

use nodesync_base::types::{Entry, Payload};
use nodesync_commands::Command;
use nodesync_raft::testing::ReadFault;

use super::handle::Node;
use super::threads::Threads;
use crate::faults::{Fault, FaultStep};
use crate::features::Feature;
use crate::state::SimEvent;

/// A fault strikes at one of this many heartbeats, …
const DAMAGE_EVERY: u64 = 60;

/// … or of this many, in a run whose other files rot too.
const DAMAGE_AMID_ROT_EVERY: u64 = 15;

/// The key whose value all nodes with a doomed disk lose at its next edit.
const DOOMED_KEY: &[u8] = b"doomed";

impl Node<'_> {
    /// Has the next read of a value file fail, by chance. A majority keeps sound disks.
    pub(super) fn damage_now_and_then(&mut self) {
        let has_repair =
            self.plan.has(Feature::Repair) && self.oracle.members().level().rules().has_tiering;
        let rots = self.plan.faults.contains(&Fault::Rot);
        let every = if rots { DAMAGE_AMID_ROT_EVERY } else { DAMAGE_EVERY };
        if self.nemesis.is_calm()
            || !has_repair
            || !self.rng.chance(1, every)
            || !self.tolerance().may_lose_directory(self.position)
        {
            return;
        }
        let fault = ReadFault {
            is_reported: self.rng.chance(1, 3),
            len_max: [1, 512, 512, u64::MAX][self.rng.below(4) as usize],
            // A reader tries each block twice.
            reads: [Some(1), Some(2), Some(6), None, None][self.rng.below(5) as usize],
        };
        self.note([51, fault.len_max, 0], || format!("DAMAGE at the next read: {fault:?}"));
        self.machine.disk.files.fail_next_read(fault);
        self.machine.disk.has_failed_reads = true;
    }

    /// A node is about to apply an entry. If that is the edit, all doomed nodes lose the value.
    pub(super) fn strike_doomed_value(&mut self, entry: &Entry) {
        let Payload::Batch { proposal, .. } = &entry.payload else { return };
        let mut is_edit = false;
        if self.machine.disk.is_doomed {
            for command in Command::decode_all(&proposal.commands).flatten() {
                command.needs(&mut |key, _| is_edit |= key == DOOMED_KEY);
            }
        }
        if !is_edit {
            return;
        }
        for position in 0..self.peers.group_size() {
            let machine = self.peers.any_mut(self.machine, position);
            if machine.disk.is_doomed
                && let Some(process) = &mut machine.process
                && let Some(Ok(plain)) =
                    process.writer.store().stored(DOOMED_KEY).map(|it| it.load())
                && let Ok(cold) = machine.disk.snapshots().spill().spill(&plain)
                && cold.is_stub()
            {
                let fault = ReadFault { is_reported: false, len_max: u64::MAX, reads: None };
                machine.disk.files.fail_next_read(fault);
                machine.disk.is_doomed = false;
                machine.disk.has_failed_reads = true;
                let _ = cold.load();
                process.writer.heal(cold);
            }
        }
    }
}

impl Threads<'_> {
    /// Flips a bit in a sealed segment or in a snapshot.
    pub fn flip_bit(&mut self) {
        let rotten = self.machine.disk.rot(self.rng, self.plan.has(Feature::Tiering));
        self.journal.note(self.scheduler.age_micros(), self.position, [24, 0, 0], || {
            format!("ROT in {}", rotten.as_deref().unwrap_or("no file"))
        });
        self.machine.rotten.extend(rotten);
    }

    /// A vote has left its node. A crash now shows whether the vote is durable (§5.2).
    pub(super) fn after_vote(&mut self) {
        let strikes = !self.nemesis.is_calm() && self.plan.faults.contains(&Fault::CrashVoters);
        if strikes && self.rng.chance(1, 5) {
            self.scheduler.at_once(SimEvent::FaultStep(FaultStep::Crash(self.position)));
        }
    }

    /// A node has begun to lead, or has learnt of its first commits. A leader that dies at these
    /// moments leaves the most unfinished work behind.
    pub(super) fn after_leading(&mut self) {
        let strikes = !self.nemesis.is_calm() && self.plan.faults.contains(&Fault::CrashLeaders);
        if strikes && self.rng.chance(2, 5) {
            let now = self.rng.chance(2, 3);
            let micros = if now { 0 } else { self.rng.below(4 * self.plan.sync_micros) };
            let at = self.scheduler.now() + Duration::from_micros(micros);
            self.scheduler.at(at, SimEvent::FaultStep(FaultStep::Crash(self.position)));
        }
    }

    /// Plans a power cut while a node recovers, by chance. True if it has planned one.
    pub(super) fn interrupt_start(&mut self) -> bool {
        let strikes = !self.nemesis.is_calm() && self.plan.faults.contains(&Fault::Crash);
        let interrupted = strikes && self.rng.chance(1, 6);
        if interrupted {
            let files = &self.machine.disk.files;
            files.stop_after(files.changes() + self.rng.below(4));
        }
        interrupted
    }
}
