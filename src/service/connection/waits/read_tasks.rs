//! A read that is slow or *cold* (needs the disk) must not stall the client's thread, so reader
//! threads run it.
//!
//! A pipeline of cold reads would wait for the disk once for each read. So the cold reads after the
//! first one begin early, and their waits overlap. An early outcome counts only if its keys are
//! unchanged when its turn comes. The first read always counts, so each wait brings at least one
//! reply.

use std::collections::VecDeque;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Failure, Outcome, Rejected, Reserved, Shortage};
use nodesync_commands::Command;
use nodesync_store::{ReadPosition, ReaderJob, RunningRead, Store, View};

use crate::cold::write_loads::RepairWait;
use crate::connection::runs::run::Run;
use crate::node_view::{NodeView, RunKind};

/// The most later reads that are checked for an early start.
const AHEAD_READS_MAX: usize = 256;

/// The most reader jobs for early reads.
const AHEAD_JOBS_MAX: usize = 32;

/// The most bytes that early reads load. Each client may hold this much without a reservation.
const AHEAD_BYTES_MAX: usize = 256 << 10;

/// The assumed length of the pages that a short query loads.
const PAGES_BYTES: usize = 8 << 10;

/// A later read that has begun early.
struct EarlyRead {
    /// The number of reads from this one to the end of the run.
    rest: usize,
    encoded: Vec<u8>,
    bytes: usize,
    read: RunningRead,
}

/// The slow and the cold reads of one run (a batch of commands).
#[derive(Default)]
pub(crate) struct ReadTasks {
    /// The read whose reply comes next, while reader threads have it.
    first: Option<RunningRead>,
    /// The outcome of the next read, if it has needed no reader thread after all.
    outcome: Option<Outcome>,
    early: VecDeque<EarlyRead>,
    /// True if the next read has met a damaged block.
    is_damaged: bool,
    repair: RepairWait,
    /// The time at which the reader threads got the next read. `None` for a long read, which has no
    /// time-out.
    pub began: Option<Now>,
    /// The deadline of the next read's wait for working memory, over all its attempts.
    pub memory_until: Option<Now>,
}

/// A read that the reader threads have run.
pub(crate) struct FinishedRead {
    /// The outcome, or the working memory that the read has lacked.
    pub result: Result<Outcome, Shortage>,
    pub was_cold: bool,
}

impl ReadTasks {
    /// Begins the next read of the run, and the cold reads after it. Returns their jobs.
    ///
    /// # Errors
    /// Other requests hold the memory for the read's values, and the read `may_wait`.
    pub fn begin(
        &mut self,
        run: &Run,
        view: &impl NodeView,
        position: ReadPosition<'_>,
        may_wait: bool,
    ) -> Result<Vec<ReaderJob>, Shortage> {
        let store = view.store();
        let records = store.view(run.kind() == RunKind::LocalRead, view.clock());
        let mut jobs = Vec::new();
        let mut reads = run.reads();
        let Some(first) = reads.next() else { return Ok(jobs) };
        // The run encodes TYPE as a GET, which has met a cold value. TYPE itself needs no value.
        if matches!(first, Command::Type(_)) {
            self.outcome = Some(records.read(&first));
            return Ok(jobs);
        }

        self.began = (!first.may_take_long()).then(|| view.now());
        let mut task = records.read_task(&first, position);
        match store.memory.admit_load(task.load_bytes(store), may_wait) {
            Ok(reserved) => {
                // A read that holds the memory for its loads must not wait for more.
                task.count_captured(store, may_wait && reserved.bytes() == 0)?;
                self.first = Some(task.start(reserved, &mut jobs));
            }
            Err(shortage) if may_wait => return Err(shortage),
            Err(_) => self.outcome = Some(Rejected::Busy.into()),
        }
        if self.first.is_some() && self.early.is_empty() && store.has_cold() {
            let later = &mut reads.zip((1..run.command_count()).rev());
            self.begin_early(store, &records, position, later, &mut jobs);
        }
        ReaderJob::batch(&mut jobs);
        Ok(jobs)
    }

    /// Begins the short cold reads among `later`. Each comes with its distance to the run's end.
    fn begin_early(
        &mut self,
        store: &Store,
        records: &View<'_>,
        position: ReadPosition<'_>,
        later: &mut dyn Iterator<Item = (Command<'_>, usize)>,
        jobs: &mut Vec<ReaderJob>,
    ) {
        let mut total = 0;
        for (command, rest) in later.take(AHEAD_READS_MAX) {
            // A long read may compute a large result, or depend on keys that it does not name.
            if command.may_take_long()
                || !records.meets_cold(&command)
                || records.read_resident(&command).is_some()
            {
                continue;
            }
            let task = records.read_task(&command, position);
            let bytes = match task.load_bytes(store) {
                0 => PAGES_BYTES,
                bytes => bytes,
            };
            total += bytes;
            if total > AHEAD_BYTES_MAX || jobs.len() >= AHEAD_JOBS_MAX {
                return;
            }
            let read = task.start(Reserved::default(), jobs);
            self.early.push_back(EarlyRead { rest, encoded: command.to_vec(), bytes, read });
        }
    }

    /// True once the reader threads have finished all begun reads.
    pub fn is_ready(&self) -> bool {
        self.first.iter().chain(self.early.iter().map(|it| &it.read)).all(RunningRead::is_ready)
    }

    /// True if the next read may still wait for working memory.
    pub fn may_wait(&self, now: Now) -> bool {
        self.memory_until.is_none_or(|until| now < until)
    }

    /// The result of the next read, which is `rest` reads from the end of its run. `None` if the
    /// read has not run, or must run again.
    pub fn take(
        &mut self,
        records: &View<'_>,
        command: &Command<'_>,
        rest: usize,
        now: Now,
    ) -> Option<FinishedRead> {
        if let Some(outcome) = self.outcome.take() {
            return Some(FinishedRead { result: Ok(outcome), was_cold: false });
        }
        let read = self.first.take().or_else(|| self.take_early(records, command, rest))?;
        let was_cold = read.has_cold();
        let result = read.finish()?;
        self.is_damaged =
            matches!(result, Ok(Outcome::Failed(Failure::Unreadable))) && self.repair.goes_on(now);
        (!self.is_damaged).then_some(FinishedRead { result, was_cold })
    }

    fn take_early(
        &mut self,
        records: &View<'_>,
        command: &Command<'_>,
        rest: usize,
    ) -> Option<RunningRead> {
        let early = self.early.pop_front_if(|early| early.rest >= rest)?;
        // A refusal may have answered some reads, or the whole run.
        if early.rest != rest || early.encoded != command.to_vec() {
            self.early.clear();
            return None;
        }
        // The reads before this one have run after it, and it must not show an older state than
        // they do.
        early.read.is_current(records).then_some(early.read)
    }

    /// The pause before the next attempt, if the latest one has met a damaged block.
    pub fn take_pause(&mut self) -> Option<Duration> {
        std::mem::take(&mut self.is_damaged).then_some(RepairWait::PAUSE)
    }

    /// An estimate of the memory of the early outcomes.
    pub fn own_bytes(&self) -> usize {
        self.early.iter().map(|early| early.bytes).sum()
    }
}
