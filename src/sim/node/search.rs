//! The threads of search: real jobs, which wait for their indexes, and the thread `index`, of which
//! each turn is an event. A turn takes one document, so writes, queries and faults meet builds.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use nodesync_groups::GroupInput;
use nodesync_persistence::IndexFiles;
use nodesync_raft::wal::{Crashes, Disk};
use nodesync_search::{Cursors, IndexFailure};
use nodesync_service::{SearchProgress, Ticket};
use nodesync_store::{SaveContext, Store};

use super::threads::Threads;
use crate::features::Feature;
use crate::oracle::search::check_indexes;
use crate::plan::Plan;
use crate::search::run_once;
use crate::state::{FORWARDED, SimEvent};

/// The longest time between two turns of the thread `index`, in microseconds.
const TURN_MICROS: u64 = 3_000;

/// The rows of a batch with [`Feature::SearchBatches`].
const BATCH_LEN: usize = 4;

/// The pause between two turns while an index waits for a damaged document, or for a replay.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The most rows or keys of a batch.
pub(super) fn batch_len_max(plan: &Plan) -> usize {
    if plan.has(Feature::SearchBatches) { BATCH_LEN } else { usize::MAX }
}

impl Threads<'_> {
    /// Lets the threads wake up when there is work for them.
    pub fn wake_search(&mut self) {
        let Some(process) = &self.machine.process else { return };
        let life = process.life;
        let has_news = process.writer.store().indexes().take_news();
        let mut threads = process.search.borrow_mut();
        let begins_indexing = has_news && !std::mem::replace(&mut threads.is_indexing, true);
        let due = threads
            .jobs
            .iter()
            .map(|(at, ..)| self.machine.clock.true_time(*at).max(self.scheduler.now()))
            .min();
        let due = due.filter(|due| threads.job_at.is_none_or(|job_at| *due < job_at));
        threads.job_at = due.or(threads.job_at);
        drop(threads);
        if let Some(at) = due {
            let late = Duration::from_micros(1 + self.rng.below(self.plan.wake_micros));
            self.scheduler.at(at + late, SimEvent::Search { node: self.position, life });
        }
        if begins_indexing {
            self.schedule_indexer(life);
        }
    }

    /// The jobs of a node that are due run once.
    pub fn run_searches(&mut self) {
        let now = self.local();
        let timeout = self.plan.request_timeout;
        let batch_len_max = batch_len_max(self.plan);
        let Some(process) = &mut self.machine.process else { return };
        let store = process.writer.store();
        let threads = process.search.get_mut();
        threads.job_at = None;
        let cursors = threads
            .cursors
            .get_or_insert_with(|| RefCell::new(Cursors::new(self.rng.bits(), usize::MAX)));
        let due: Vec<_> = threads.jobs.extract_if(.., |(at, ..)| *at <= now).collect();
        let mut connections = Vec::new();
        let mut calls = Vec::new();
        for (_, way, mut job) in due {
            match run_once(&mut job, &store, cursors, now, timeout, batch_len_max) {
                SearchProgress::Later(at) => {
                    self.coverage.queries_parked += 1;
                    threads.jobs.push((at, way, job));
                }
                SearchProgress::Done(end) if way >= FORWARDED => {
                    calls.push(GroupInput::Searched((way - FORWARDED) as Ticket, end));
                }
                SearchProgress::Done(end) => {
                    threads.ends.insert(way, end);
                    connections.push(way);
                }
            }
        }
        calls.into_iter().for_each(|input| self.machine.tell_groups(input));
        connections.into_iter().for_each(|connection| self.has_turn_soon(connection));
        self.wake_search();
    }

    /// The thread `index` has a turn.
    pub fn run_indexer(&mut self) {
        self.tend_index_cache();
        let Some(process) = &mut self.machine.process else { return };
        let life = process.life;
        let has_worked = process.writer.store().work_on_indexes();
        let awaits_repair = (process.writer.store().indexes().all().iter())
            .any(|index| matches!(index.failure(), Some(IndexFailure::DocumentDamaged(_))));
        let waits = awaits_repair || process.writer.store().indexes().awaits_replay();
        process.search.get_mut().is_indexing = has_worked || waits;
        if has_worked {
            self.schedule_indexer(life);
        } else if waits {
            self.scheduler.after(RETRY_PAUSE, SimEvent::Index { node: self.position, life });
        } else if self.machine.traced_start.is_none() {
            // A node in a crash loop may lack its indexes.
            self.journal.check(check_indexes(self.machine, self.coverage));
        }
    }

    /// A starting node finds its files, and now and then a damaged one.
    pub(super) fn open_index_cache(&mut self, store: &Store) {
        let disk = Arc::clone(&self.machine.index_files);
        for (name, len) in disk.list().unwrap_or_default() {
            if self.plan.has(Feature::IndexCache) && self.rng.chance(1, 8) {
                disk.flip_bit(&name, self.rng.below(len * 8) as usize);
            }
        }
        let crashes = self.machine.traced_start.as_ref().and_then(|it| it.trace.crashes());
        let is_suspect = crashes.is_some_and(Crashes::disables_indexes);
        store.indexes().open_cache(Box::new(IndexFiles(disk)), is_suspect);
    }

    /// The thread `index-cache` may have a turn, also in the middle of an entry's changes.
    fn tend_index_cache(&mut self) {
        let now = self.local();
        let Some(process) = &mut self.machine.process else { return };
        let store = process.writer.store();
        let threads = process.search.get_mut();
        if store.applied() >= process.shell.replica().awaited() {
            store.indexes().end_replay();
        }
        let loads = store.indexes().cache_stats().loads;
        self.coverage.indexes_loaded +=
            loads - std::mem::replace(&mut threads.counted_loads, loads);
        let headroom = if self.rng.chance(1, 200) { 0 } else { u64::MAX };
        let is_cancelled = self.rng.chance(1, 50);
        let context = SaveContext {
            now,
            disk_headroom: &|| headroom,
            is_stopping: self.rng.chance(1, 4),
            is_cancelled: &|| is_cancelled,
        };
        let has_saved = self.rng.chance(1, 3) && threads.saver.tend(&store, &context);
        if has_saved && self.plan.has(Feature::IndexCache) {
            self.coverage.exercise(Feature::IndexCache);
        }
    }

    fn schedule_indexer(&mut self, life: u64) {
        let Some(process) = &self.machine.process else { return };
        let delay = process.search.borrow().turn_delay;
        let turn = delay + Duration::from_micros(1 + self.rng.below(TURN_MICROS));
        self.scheduler.after(turn, SimEvent::Index { node: self.position, life });
    }
}
