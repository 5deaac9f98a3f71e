//! The reader threads. Each job is an event with a delay of its own, so jobs overtake each other,
//! and meet writes, flushes and moves.

use std::time::Duration;

use nodesync_groups::GroupInput;
use nodesync_store::ReaderJob;

use super::threads::Threads;
use crate::features::Feature;
use crate::state::{ReadOwner, SimEvent};

/// The longest usual delay of a job, in microseconds, …
const READ_MICROS: u64 = 300;

/// … and that of a slow one. In a batch half are slow, so that writes come between them.
const SLOW_READ_MICROS: u64 = 20_000;

impl Threads<'_> {
    /// Hands a job to the readers of a node.
    pub(super) fn submit_read(&mut self, job: ReaderJob, owner: ReadOwner) {
        let Some(life) = self.machine.life() else { return };
        let is_slow =
            !self.nemesis.is_calm() && self.rng.chance(1, if job.is_in_batch() { 2 } else { 8 });
        let micros = 1 + self.rng.below(if is_slow { SLOW_READ_MICROS } else { READ_MICROS });
        let computation = if job.is_long { self.plan.long_read } else { Duration::ZERO };
        self.coverage.long_reads += u64::from(job.is_long);
        let event = SimEvent::ColdRead { node: self.position, life, job, owner };
        self.scheduler.after(computation + Duration::from_micros(micros), event);
    }

    /// A reader runs a job, and wakes its owner.
    pub fn run_read(&mut self, job: ReaderJob, owner: ReadOwner) {
        let Some(process) = &self.machine.process else { return };
        self.coverage.exercise(Feature::Tiering);
        if !job.run(&process.writer.store()) {
            return;
        }
        match owner {
            ReadOwner::Apply => {}
            ReadOwner::Connection(connection) => self.has_turn_soon(connection),
            ReadOwner::Groups => {
                self.machine.tell_groups(GroupInput::Loaded);
                self.wake_groups();
            }
            ReadOwner::Pops(key) => {
                process.pops.borrow_mut().changed(&key);
                self.wake_pops();
            }
        }
    }
}
