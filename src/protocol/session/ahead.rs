//! Several runs in flight: the session launches later requests while its oldest run waits.
//!
//! A run is named by its position; 0 is the oldest. Only the oldest run takes results and writes
//! replies. The driver keeps the order of the runs in the log, and holds the answer to a later run
//! until [`Work::Resume`].

use std::{iter, mem};

use super::run::{Phase, Run};
use super::work::Work;
use super::{InProgress, Session, Taken, WriteResults};
use crate::connection::tracking::RunKeys;

/// The most runs after the oldest one. Each transaction with a script is a run.
const RUNS_MAX: usize = 255;

/// No further run begins once the runs hold this much memory. It counts for `--max-client-memory`,
/// and batches of this size gain little from overlapping.
const RUN_BYTES_MAX: usize = 512 << 10;

/// A longer request or transaction is read only after all replies, because it may need working
/// memory.
const UNREAD_BYTES_MAX: usize = 64 << 10;

/// The room for runs that a session keeps while it has none.
const KEPT_RUNS: usize = 4;

impl Session {
    /// Launches the next run while the work of the oldest one is unfinished. The work is a `Read`,
    /// a `Write` or a `Script`, and its run is at [`Session::later_runs`]. `None` if the next
    /// request is incomplete or a barrier, or if too much is in flight.
    ///
    /// The work may also be a question for [`Session::finish_tracking`], which launches no run.
    pub fn next_ahead(&mut self) -> Option<Work> {
        if self.input.unread().is_empty() && self.later_runs() == self.others.len() {
            return None;
        }
        self.conn.follow_users();
        if !self.may_run_ahead() || self.expects_long_replies() {
            return None;
        }
        // Requests always join `self.run`, so the newest run takes that place for a moment.
        let open =
            if self.later_runs() < self.others.len() { self.others.pop_back() } else { None };
        let oldest = self.switch_to(open.unwrap_or_default());
        self.others.push_front(oldest);
        self.other_reply_bytes = self.others.iter().map(|run| run.reply_bytes).sum();
        let mut taken = Taken::Done;
        while !self.input.unread().is_empty() && matches!(taken, Taken::Done) {
            taken = self.take_request();
        }
        // The next run needs the estimate for the last command too.
        self.expects_long_replies();
        self.other_reply_bytes = 0;
        let work = match taken {
            Taken::Ask(question) => Some(Work::Ask(question)),
            _ => self.launch_ahead(),
        };
        let oldest = self.others.pop_front().expect("it was put there above");
        let newest = self.switch_to(oldest);
        if !newest.is_empty() {
            self.others.push_back(newest);
        }
        work
    }

    /// Launches the newest run, unless it has to wait until it is the oldest.
    fn launch_ahead(&mut self) -> Option<Work> {
        // Messages alone stay out of the log, unless they hold up a request that cannot join them.
        let holds_up = self.run.has_only_messages() && !self.input.unread().is_empty();
        // A scan cannot go through the log before a write, and must not see that write.
        let may_launch = (self.run.needs_majority() || holds_up)
            && (self.run.only_reads() && !holds_up || !self.others.iter().any(Run::is_unlogged));
        if !may_launch {
            return None;
        }
        let work =
            if holds_up { self.run.as_write() } else { self.run.launch(true, self.conn.clock) };
        self.run.phase = Phase::Ahead;
        Some(work)
    }

    /// True if more bytes of the client may give [`Session::next_ahead`] a run.
    pub fn wants_input(&self) -> bool {
        self.input.unread().len() < UNREAD_BYTES_MAX && self.may_run_ahead()
    }

    /// True if the current request or transaction is too long to overlap with others.
    fn is_long(&self) -> bool {
        self.long.permit.is_some() || self.transaction.queued_len() >= UNREAD_BYTES_MAX
    }

    fn may_run_ahead(&self) -> bool {
        let is_waiting = self.in_progress == InProgress::Run && self.run.phase == Phase::Launched;
        let is_first_of_chain = is_waiting && self.run.needs_majority() && !self.run.is_barrier;
        // A client that does not read its replies must come to rest, where the session can end it.
        let is_reading = self.unread.min(self.output.len()) == 0 && !self.is_output_full();
        is_first_of_chain
            && self.conn.overlaps_runs()
            && !self.conn.closing
            && !self.is_long()
            && is_reading
            && self.others.len() < RUNS_MAX
            && self.run.own_bytes() + self.conn.calls.request_bytes() + self.later_bytes()
                < RUN_BYTES_MAX
    }

    /// The number of runs that [`Session::next_ahead`] has launched, and that follow the oldest.
    pub fn later_runs(&self) -> usize {
        let has_open = self.others.back().is_some_and(|run| run.phase == Phase::Open);
        self.others.len() - usize::from(has_open)
    }

    /// True if the current work is for commands that an earlier answer to their run has left.
    pub fn is_rest(&self) -> bool {
        self.run.phase == Phase::Rest
    }

    /// True if the current work has all commands of its run.
    pub fn is_whole_run(&self) -> bool {
        self.commands_under_way() == self.run.len()
    }

    /// The run at this position as a [`Work::Write`], even if it only reads. `None` for scripts,
    /// for a scan, and for a batch that was too long to keep.
    pub fn write_of(&self, at: usize) -> Option<Work> {
        let run = self.run_at(at);
        (!run.has_scripts() && !run.unanswered().is_empty()).then(|| run.as_write())
    }

    /// The number of outcomes that the run at this position needs.
    pub fn commands_of(&self, at: usize) -> usize {
        self.run_at(at).unanswered_shapes().len()
    }

    /// The encoded store commands of the run at this position.
    pub fn encoded_of(&self, at: usize) -> &[u8] {
        self.run_at(at).unanswered()
    }

    /// The keys of the run at this position, as far as the client's tracking needs them.
    pub fn keys_of(&self, at: usize) -> &RunKeys {
        &self.run_at(at).keys
    }

    pub(super) fn run_at(&self, at: usize) -> &Run {
        if at == 0 { &self.run } else { &self.others[at - 1] }
    }

    pub(super) fn run_at_mut(&mut self, at: usize) -> &mut Run {
        if at == 0 { &mut self.run } else { &mut self.others[at - 1] }
    }

    /// All runs.
    pub(super) fn runs(&self) -> impl Iterator<Item = &Run> {
        iter::once(&self.run).chain(&self.others)
    }

    /// True if an earlier request has no reply yet.
    pub(super) fn owes_replies(&self) -> bool {
        !self.run.is_empty() || !self.others.is_empty()
    }

    /// The memory of the runs after the oldest one.
    #[inline]
    pub(super) fn later_bytes(&self) -> usize {
        if self.others.is_empty() {
            return 0;
        }
        let bytes = |it: &Run| size_of::<Run>() + it.own_bytes() + it.calls.own_bytes();
        self.others.iter().map(bytes).sum()
    }

    /// Makes the next run the oldest, and answers the requests before its first command.
    #[inline(never)]
    pub(super) fn advance(&mut self) {
        let Some(next) = self.others.pop_front() else { return };
        if self.others.is_empty() {
            self.others.shrink_to(KEPT_RUNS);
        }
        self.switch_to(next);
        if self.run.phase == Phase::Open && self.run.messages > 0 && !self.run.needs_majority() {
            self.run.bypass_log();
        }
        self.write_replies(WriteResults::default());
    }

    /// Replaces `self.run` and its statistics. Returns the former run.
    fn switch_to(&mut self, mut run: Run) -> Run {
        self.save_requests();
        self.run.calls = mem::replace(&mut self.conn.calls.run, mem::take(&mut run.calls));
        // These are the bytes of requests that belong to no run.
        self.conn.calls.take_bytes();
        mem::replace(&mut self.run, run)
    }
}
