//! A *run* is a batch of consecutive commands with the same route. A pipeline of several runs would
//! wait for one commit after the other. So a connection of an event loop sends its later runs while
//! the oldest run waits, and they share its commit.
//!
//! Writes and script jobs in flight form a *chain*: each names its predecessor, and takes effect
//! only after it. A run is sent like this:
//!
//! | run | after a write in flight | after a script job in flight |
//! |---|---|---|
//! | reads | ask for a ReadIndex | ask for a ReadIndex |
//! | with a write | joins the write's batch, or names its proposal | becomes a job that names it |
//! | with a script | a job that names the write's proposal | a job that names it |
//!
//! Reads are executed only when their run is the oldest. They must not see a later write, so they
//! go through the log after all if such a write is sent before then.

use std::ops::Deref;

use bytes::Bytes;
use nodesync_protocol::{JobPredecessor, ReadConsistency};

use super::runs::in_flight::SendPoint;
use super::runs::phase::SentAs;
use super::waits::{Wait, admission, reading, scripting, writing};
use super::{Connection, Next};
use crate::batching::coalescer::{Coalescer, LoopClient, WHOLE_ENTRY};
use crate::node_view::{NodeView, RunKind};
use crate::shell::Request;

/// After this many jobs without a script, sending stalls until the jobs in flight have ended.
/// Otherwise one script would send all further commands of a busy connection through the script
/// thread.
const PLAIN_JOBS_MAX: usize = 256;

/// A job predicts the results of at most this many bytes of the writes before it.
const PREDICTED_BYTES_MAX: usize = 64 << 10;

/// Sends the later runs of a connection whose oldest run waits. The oldest run has position 0.
pub(super) struct Lookahead<'a, C> {
    pub conn: &'a mut Connection,
    pub coalescer: &'a dyn Fn() -> C,
    pub client: LoopClient,
}

impl<C: Deref<Target = Coalescer>> Lookahead<'_, C> {
    /// Sends as many runs as it can. Returns the front end's next task.
    #[inline(never)]
    pub fn send(mut self, view: &impl NodeView) -> Next {
        let has_capacity = view.may_overlap_more(self.conn.buffered_bytes());
        // The rest of a partly answered run may leave another rest, which later runs would
        // overtake. And a node that stops waits for all requests in flight.
        if self.conn.run().is_rest() || view.is_stopping() || !has_capacity {
            self.stall();
        }
        while self.conn.runs.may_send_more() {
            let point = self.conn.runs.send_point();
            let Some(point) = point.filter(|_| !(self.coalescer)().is_congested()) else {
                self.stall();
                break;
            };
            if !self.launch_up_to(view, point.unsent) {
                break;
            }
            if let Some(next) = self.send_next(view, point) {
                return next;
            }
        }
        Next::Read
    }

    /// Parses ahead until the run at this position is launched. False if that is not possible yet.
    fn launch_up_to(&mut self, view: &impl NodeView, at: usize) -> bool {
        let answer = |profile: &_, tracking: &_| view.answer(profile, tracking);
        while self.conn.runs.launched_ahead() < at {
            let launch = |conn: &mut Connection| conn.launch_early(view.turn(), answer);
            if !self.conn.parse(view, launch) {
                return false;
            }
        }
        true
    }

    /// Sends the first unsent run, or the reads that must precede it in the log.
    fn send_next(&mut self, view: &impl NodeView, point: SendPoint) -> Option<Next> {
        let run = self.conn.runs.at(point.unsent);
        let batch = match run.kind() {
            RunKind::Write => match self.batch_at(view, point.unsent) {
                None => return self.stall(),
                batch => batch,
            },
            kind if admission::holds_early_run(view, run, kind) => return self.stall(),
            RunKind::Read if reading::are_served(view, run.unanswered()) => {
                view.count(RunKind::Read);
                self.note_sent(point.unsent, SentAs::ReadIndex, 0, false);
                return Some(Next::Ask(Request::Read));
            }
            RunKind::Script => {
                self.conn.runs.plain_jobs = 0;
                None
            }
            _ => return self.stall(),
        };
        let Some(at) = point.first_reads else {
            return self.link(view, point.unsent, batch, point.last_link);
        };
        let Some(reads) = self.batch_at(view, at) else { return self.stall() };
        self.link(view, at, Some(reads), point.last_link)
    }

    /// The run at this position as a write batch, even if it only reads. `None` unless the batch
    /// may be sent now, and needs exactly one request to this node's group.
    fn batch_at(&mut self, view: &impl NodeView, at: usize) -> Option<Bytes> {
        let run = self.conn.runs.at(at);
        if !run.is_batch() || admission::holds_early_run(view, run, RunKind::Write) {
            return None;
        }
        let batch = self.conn.runs.at_mut(at).early_batch();
        let run = self.conn.runs.at(at);
        let store = view.store();
        let is_plain = (!store.has_cold() || store.plan_loads(&batch).is_none())
            && writing::chunks_of(self.conn, view, &batch, run.may_take_long()).is_none()
            && (!self.conn.sees_undrained(view, run) || view.undrained(&batch).is_empty())
            && writing::unless_served(store, &batch).is_none();
        is_plain.then_some(batch)
    }

    /// Sends a run as the successor of the chain's `last` link. A run with scripts has no `batch`.
    fn link(
        &mut self,
        view: &impl NodeView,
        at: usize,
        batch: Option<Bytes>,
        last: Option<SentAs>,
    ) -> Option<Next> {
        let plain_jobs = &mut self.conn.runs.plain_jobs;
        match (batch, last) {
            // Only the script thread knows the proposal of a job, so its successor must be a job
            // too.
            (_, Some(SentAs::Job(job))) if *plain_jobs < PLAIN_JOBS_MAX => {
                *plain_jobs += 1;
                self.submit(view, at, Some(JobPredecessor::Job(job)))
            }
            (_, Some(SentAs::Job(_))) => self.stall(),
            (Some(batch), last) => {
                *plain_jobs = 0;
                self.propose(view, at, batch, last.is_some())
            }
            (None, None) => self.submit(view, at, None),
            (None, Some(_)) => {
                let latest_write = (self.coalescer)().latest_write(self.client);
                match latest_write {
                    Some(write) => self.submit(view, at, Some(JobPredecessor::Write(write))),
                    None => self.await_proposal(),
                }
            }
        }
    }

    /// Sends a run as a write. `follows` is true if it must take effect after a write in flight.
    fn propose(
        &mut self,
        view: &impl NodeView,
        at: usize,
        batch: Bytes,
        follows: bool,
    ) -> Option<Next> {
        let run = self.conn.runs.at(at);
        // The write needs a log entry of its own in two cases. NOLOOP recognizes the client's own
        // changes by their entry. And a cancellation must not hit the writes of other clients.
        let is_alone = !run.keys.written.is_empty() || self.conn.profile().cancels_on_close;
        let count = if is_alone { WHOLE_ENTRY } else { run.command_count() };
        if follows && !(self.coalescer)().may_follow(self.client, &batch, count) {
            return self.await_proposal();
        }
        view.count(RunKind::Write);
        if !run.keys.are_none() {
            view.track(&run.keys);
        }
        self.note_sent(at, SentAs::Log(Some(batch.clone())), count, follows);
        Some(Next::Ask(Request::Write(batch)))
    }

    /// Sends a run as a script job, or stalls if the job cannot run here yet.
    fn submit(
        &mut self,
        view: &impl NodeView,
        at: usize,
        after: Option<JobPredecessor>,
    ) -> Option<Next> {
        let Some(mut job) = self.conn.job_of(at) else { return self.stall() };
        self.conn.show_undrained(view, at, &mut job);
        let runs = &mut self.conn.runs;
        if job.consistency == ReadConsistency::Local || !scripting::is_served(view, &mut job) {
            runs.at_mut(at).put_steps_back(job.steps);
            return self.stall();
        }
        if matches!(after, Some(JobPredecessor::Write(_))) {
            let writes: Vec<&[u8]> = runs.writes_in_flight().map(|run| run.unanswered()).collect();
            if writes.iter().map(|write| write.len()).sum::<usize>() <= PREDICTED_BYTES_MAX {
                job.earlier_commands = writes.concat();
            }
        }
        job.after = after;
        let handle = scripting::submit(view, job, &runs.at(at).keys);
        self.note_sent(at, SentAs::Job(handle), 0, false);
        None
    }

    fn note_sent(&mut self, at: usize, way: SentAs, count: usize, follows: bool) {
        if at == 0 {
            self.conn.wait = Wait::for_answer(&way);
        }
        self.conn.runs.note_sent(at, way, count, follows);
    }

    /// Sends nothing more until the oldest run has its answer.
    fn stall(&mut self) -> Option<Next> {
        self.conn.runs.stall();
        None
    }

    /// Yields until the end of the loop's turn, when the client's latest write becomes a proposal
    /// that a successor can name.
    fn await_proposal(&self) -> Option<Next> {
        (self.coalescer)().hurry(self.client);
        Some(Next::Yield)
    }
}
