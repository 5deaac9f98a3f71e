//! Starts the loads of entries before their turn. The reads then overlap with each other and with
//! the sync of the log, and the writer seldom waits for the disk. No result depends on it.

use std::collections::VecDeque;

use nodesync_base::types::{Entry, Index};

use super::preload::{Load, Loads};
use crate::Store;
use crate::apply::purpose::Purpose;
use crate::changes::bursts::ReadAhead;
use crate::read::reader_job::ReaderJob;

/// The loads of one job. More would save wake-ups, but leave the disk's queue shorter.
const LOADS_PER_JOB: usize = 4;

/// The memory that a load counts for beside a whole value: about a page, with its command.
const LOAD_BYTES: u64 = 4 << 10;

/// The values of the entries that are about to be applied.
#[derive(Default)]
pub struct LookAhead {
    /// In the order of their entries.
    waiting: VecDeque<(Index, Loads)>,
    bytes: u64,
    /// The loads of all entries up to this one have been started.
    planned: Index,
}

fn bytes_of(loads: &Loads) -> u64 {
    loads.bytes() + loads.loads.len() as u64 * LOAD_BYTES
}

impl LookAhead {
    /// Returns the jobs for the next ones among these entries, as far as their values fit. An entry
    /// that a new leader replaces is not planned again, and the writer loads its values itself.
    pub fn plan(&mut self, store: &Store, entries: &[Entry]) -> Vec<ReaderJob> {
        self.release(store);
        let mut jobs = Vec::new();
        for entry in &entries[entries.partition_point(|entry| entry.index <= self.planned)..] {
            // Stop at a gap: the missing entries come first, and must find memory for their values.
            if entry.index != self.planned + 1 || self.bytes >= store.memory.waiting_bytes_max() {
                break;
            }
            self.planned = entry.index;
            let plan = store.plan_entry(entry, false);
            if plan.loads.is_empty() {
                continue;
            }
            let missing: Vec<Load> =
                plan.loads.iter().filter(|it| it.is_missing()).cloned().collect();
            for loads in missing.chunks(LOADS_PER_JOB).map(<[Load]>::to_vec) {
                let is_long = loads.iter().any(|load| load.is_long);
                // Ignore a failed load: the writer repeats it, and handles the error.
                let work = move |store: &Store| loads.iter().for_each(|it| _ = it.run(store));
                let (mut job, _) = ReaderJob::new(work);
                job.is_long = is_long;
                jobs.push(job);
            }
            self.bytes += bytes_of(&plan);
            self.waiting.push_back((entry.index, plan));
        }
        jobs
    }

    /// Frees the values of the entries that are applied.
    pub fn release(&mut self, store: &Store) {
        let applied = store.applied();
        self.planned = self.planned.max(applied);
        while let Some((_, loads)) = self.waiting.pop_front_if(|(index, _)| *index <= applied) {
            self.bytes -= bytes_of(&loads);
        }
    }
}

impl Purpose<'_> {
    /// Lets a reader thread run `load` after this entry. A dry run drops it.
    pub fn read_ahead(&self, load: impl FnOnce() + Send + 'static) {
        if let Some(changes) = self.changes() {
            changes.read_ahead.lock().push(ReadAhead(Box::new(load)));
        }
    }
}
