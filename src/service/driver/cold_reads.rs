//! The reads of a run that wait for reader threads.
//!
//! When a read needs the disk, the cold reads after it begin too, so their waits overlap. Such an
//! early outcome counts only if its keys are unchanged when its turn comes. The first read needs no
//! such luck, so each wait brings at least one reply.

use std::collections::VecDeque;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Failure, Outcome, Rejected, Reserved, Shortage};
use nodesync_commands::Command;
use nodesync_protocol::Session;
use nodesync_store::{ColdRead, ReaderJob, Store, View};

use crate::node_view::NodeView;
use crate::write_loads::RepairWait;

/// The most later reads that are looked at, …
const AHEAD_READS_MAX: usize = 256;

/// … the most jobs for them, …
const AHEAD_JOBS_MAX: usize = 32;

/// … and the most bytes that they load. Each client may hold this much without a reservation.
const AHEAD_BYTES_MAX: usize = 256 << 10;

/// The assumed length of the pages that a short query loads.
const PAGES_BYTES: usize = 8 << 10;

/// A later read that has begun early.
struct EarlyRead {
    /// The number of reads from this one to the end of the run.
    rest: usize,
    encoded: Vec<u8>,
    bytes: usize,
    read: ColdRead,
}

/// The cold reads of one run.
#[derive(Default)]
pub(super) struct ColdReads {
    /// The read whose reply comes next, …
    first: Option<ColdRead>,
    /// … or its outcome, if that has needed no reader after all.
    outcome: Option<Outcome>,
    early: VecDeque<EarlyRead>,
    /// True if the next read has run in vain. Its keys may change all the time.
    is_repeated: bool,
    /// True if it has met a damaged block.
    is_damaged: bool,
    repair: RepairWait,
    /// The time at which the readers got the next read, unless that may scan for any time.
    pub began: Option<Now>,
    /// The end of the next read's wait for working memory, which outlasts its attempts.
    pub memory_until: Option<Now>,
}

impl ColdReads {
    /// Begins the next read of the session, which needs the disk, and the cold ones after it.
    ///
    /// # Errors
    /// Other requests hold the memory for its values, and it `may_wait`.
    pub fn begin(
        &mut self,
        session: &Session,
        view: &impl NodeView,
        is_local: bool,
        may_wait: bool,
    ) -> Result<(), Shortage> {
        let store = view.store().expect("only a store has cold values");
        let (records, mut jobs) = (store.view(is_local, view.clock()), Vec::new());
        let mut reads = session.next_reads();
        let Some(first) = reads.next() else { return Ok(()) };
        self.began = (!first.may_take_long()).then(|| view.now());
        self.begin_first(store, &records, &first, may_wait, &mut jobs)?;
        if !jobs.is_empty() && self.early.is_empty() {
            self.begin_early(&records, &mut reads, session.commands_under_way(), &mut jobs);
        }
        ReaderJob::batch(&mut jobs);
        jobs.into_iter().for_each(|job| view.submit_read(job));
        Ok(())
    }

    fn begin_first(
        &mut self,
        store: &Store,
        records: &View<'_>,
        read: &Command<'_>,
        may_wait: bool,
        jobs: &mut Vec<ReaderJob>,
    ) -> Result<(), Shortage> {
        // The run holds TYPE as a GET.
        if matches!(read, Command::Type(_)) {
            self.outcome = Some(records.read(read));
            return Ok(());
        }
        let before = records.read_set(read);
        if before.is_too_much(store, read) {
            self.outcome = Some(Outcome::Failed(Failure::TooMuchToRead));
            return Ok(());
        }
        match store.admit_load(before.loaded_bytes(), may_wait) {
            Ok(reserved) => {
                let may_split = !self.is_repeated;
                self.first = Some(records.begin_cold_read(read, before, reserved, may_split, jobs));
            }
            Err(shortage) if may_wait => return Err(shortage),
            Err(_) => self.outcome = Some(Rejected::Busy.into()),
        }
        Ok(())
    }

    /// Begins the short cold reads among those that follow the first of `count`.
    fn begin_early(
        &mut self,
        records: &View<'_>,
        later: &mut dyn Iterator<Item = Command<'_>>,
        count: usize,
        jobs: &mut Vec<ReaderJob>,
    ) {
        let mut total = 0;
        for (command, rest) in later.take(AHEAD_READS_MAX).zip((1..count).rev()) {
            // A long read may compute a large result, or depend on keys that it does not name.
            if command.may_take_long() {
                continue;
            }
            let before = records.read_set(&command);
            if !before.has_cold() || records.read_resident(&command).is_some() {
                continue;
            }
            let bytes = if before.stub_count() > 0 { before.loaded_bytes() } else { PAGES_BYTES };
            total += bytes;
            if total > AHEAD_BYTES_MAX || jobs.len() >= AHEAD_JOBS_MAX {
                return;
            }
            let read = records.begin_cold_read(&command, before, Reserved::default(), true, jobs);
            self.early.push_back(EarlyRead { rest, encoded: command.to_vec(), bytes, read });
        }
    }

    /// True once the readers have done all its jobs.
    pub fn is_ready(&self) -> bool {
        self.first.iter().chain(self.early.iter().map(|it| &it.read)).all(ColdRead::is_ready)
    }

    /// True if the next read may still wait for working memory.
    pub fn may_wait(&self, now: Now) -> bool {
        self.memory_until.is_none_or(|until| now < until)
    }

    /// The result of the next read, which has `rest` reads up to the end of its run. `None` if it
    /// has not run, or must run again.
    pub fn take(
        &mut self,
        records: &View<'_>,
        command: &Command<'_>,
        rest: usize,
        now: Now,
    ) -> Option<Result<Outcome, Shortage>> {
        if let Some(outcome) = self.outcome.take() {
            return Some(Ok(outcome));
        }
        let result = if let Some(first) = self.first.take() {
            first.finish(records, command, true)
        } else {
            let early = self.early.pop_front_if(|early| early.rest >= rest)?;
            // A refusal may have answered some reads, or the whole run.
            if early.rest != rest || early.encoded != command.to_vec() {
                self.early.clear();
                return None;
            }
            early.read.finish(records, command, false)
        };
        self.is_repeated = result.is_none();
        self.is_damaged = matches!(result, Some(Ok(Outcome::Failed(Failure::Unreadable))))
            && self.repair.goes_on(now);
        result.filter(|_| !self.is_damaged)
    }

    /// The pause before the next attempt, if the latest one has met a damaged block.
    pub fn take_pause(&mut self) -> Option<Duration> {
        std::mem::take(&mut self.is_damaged).then_some(RepairWait::PAUSE)
    }

    /// About the memory of the early outcomes.
    pub fn own_bytes(&self) -> usize {
        self.early.iter().map(|early| early.bytes).sum()
    }
}
