//! Sends the later runs of a connection while the oldest one waits, so that they share its commit.
//!
//! | run | after a write in flight | after a job in flight |
//! |---|---|---|
//! | reads | ask for a ReadIndex | ask for a ReadIndex |
//! | with a write | joins the write's batch, or names its proposal | becomes a job that names it |
//! | with a script | a job that names the write's proposal | a job that names it |
//!
//! Reads are executed only when their run is the oldest. They must not see a later write, so they
//! go through the log after all if one comes before then.

use std::ops::Deref;

use bytes::Bytes;
use nodesync_protocol::{JobAfter, ReadConsistency};

use super::admission::is_too_early;
use super::context::RunContext;
use super::pipeline::{Pipeline, SendPoint, SentAs};
use super::waiting::RunWait;
use super::{Next, reading, routing, scripting, writing};
use crate::batching::coalescer::{Coalescer, LoopClient, WHOLE_ENTRY};
use crate::connection::session::Work;
use crate::node_view::{Kind, NodeView};
use crate::shell::Request;

/// After this many jobs without a script, the chain drains once. Otherwise a single script would
/// send all further commands of a busy connection through the thread for scripts.
const PLAIN_JOBS_MAX: usize = 256;

/// A job predicts the results of at most this many bytes of the writes before it.
const PREDICTED_BYTES_MAX: usize = 64 << 10;

/// The result of an attempt to send a run.
enum SendResult {
    /// The node's scripts have it.
    Submitted,
    /// The front end must act first.
    Need(Next),
    /// It waits until a run before it has its answer.
    Stalled,
}

/// A client of a loop whose oldest run waits.
pub(super) struct Lookahead<'a, C> {
    pub cx: &'a mut RunContext,
    pub pipeline: &'a mut Pipeline,
    pub waiting: &'a mut RunWait,
    pub coalescer: &'a dyn Fn() -> C,
    pub client: LoopClient,
}

impl<C: Deref<Target = Coalescer>> Lookahead<'_, C> {
    /// Sends as many runs as it can. Returns the client's next need.
    #[inline(never)]
    pub fn send(mut self, view: &impl NodeView) -> Next {
        let has_capacity = view.may_overlap_more(self.cx.session.own_bytes());
        // The request for a rest may leave another rest, which later runs would overtake. And a
        // stop waits for the requests in flight.
        if self.cx.session.run().is_rest() || view.is_stopping() || !has_capacity {
            self.pipeline.stall();
        }
        while self.pipeline.is_open() {
            let Some(point) =
                self.pipeline.send_point().filter(|_| !(self.coalescer)().is_congested())
            else {
                self.pipeline.stall();
                break;
            };
            let Some(work) = self.work_at(view, point.unsent) else { break };
            match self.send_next(view, point, work) {
                SendResult::Submitted => {}
                SendResult::Need(next) => return next,
                SendResult::Stalled => self.pipeline.stall(),
            }
        }
        Next::Read
    }

    /// The work of a later run, which the session may have to parse first.
    fn work_at(&mut self, view: &impl NodeView, at: usize) -> Option<Work> {
        while self.pipeline.work_at(at).is_none() && self.pipeline.parse_ahead(self.cx, view) {}
        self.pipeline.work_at(at).cloned()
    }

    /// Sends the first unsent run, which has this work, or reads that must precede it in the log.
    fn send_next(&mut self, view: &impl NodeView, point: SendPoint, work: Work) -> SendResult {
        if !self.may_send(view, point.unsent, &work) {
            return SendResult::Stalled;
        }
        match work {
            Work::Read => {
                view.count(Kind::Read);
                self.pipeline.send(point.unsent, SentAs::ReadIndex, 0, false);
                return SendResult::Need(Next::Ask(Request::Read));
            }
            Work::Script { .. } => self.pipeline.plain_jobs = 0,
            _ => {}
        }
        let Some(at) = point.first_reads else {
            return self.link(view, point.unsent, work, point.last_link);
        };
        match self.cx.session.run_at(at).as_write() {
            Some(reads) if self.may_send(view, at, &reads) => {
                self.link(view, at, reads, point.last_link)
            }
            _ => SendResult::Stalled,
        }
    }

    /// True if the run at this position can begin now, and needs one request to this group.
    fn may_send(&self, view: &impl NodeView, at: usize, work: &Work) -> bool {
        let session = &self.cx.session;
        if view.paused_until(work).is_some() || is_too_early(view, work) {
            return false;
        }
        match work {
            Work::Read => reading::are_served(view, session.run_at(at).encoded()),
            Work::Write { commands, eventual, may_take_long } => {
                view.store().is_none_or(|it| !it.has_cold() || it.plan_loads(commands).is_none())
                    && writing::chunks_of(self.cx, view, commands, *may_take_long).is_none()
                    && (!eventual || view.undrained(commands).0.is_empty())
                    && view.store().and_then(|it| routing::unless_served(it, commands)).is_none()
            }
            work => matches!(work, Work::Script { .. }),
        }
    }

    /// Adds a run to the chain, after its `last` link.
    fn link(
        &mut self,
        view: &impl NodeView,
        at: usize,
        work: Work,
        last: Option<SentAs>,
    ) -> SendResult {
        match (work, last) {
            // Only the thread for scripts knows the proposal of a job.
            (_, Some(SentAs::Job(job))) if self.pipeline.plain_jobs < PLAIN_JOBS_MAX => {
                self.pipeline.plain_jobs += 1;
                self.submit(view, at, Some(JobAfter::Job(job)))
            }
            (_, Some(SentAs::Job(_))) => SendResult::Stalled,
            (Work::Write { commands, .. }, last) => {
                self.pipeline.plain_jobs = 0;
                self.propose(view, at, commands, last.is_some())
            }
            (_, None) => self.submit(view, at, None),
            (_, Some(_)) => {
                let latest_write = (self.coalescer)().latest_write(self.client);
                match latest_write {
                    Some(write) => self.submit(view, at, Some(JobAfter::Write(write))),
                    None => self.await_proposal(),
                }
            }
        }
    }

    fn propose(
        &mut self,
        view: &impl NodeView,
        at: usize,
        commands: Bytes,
        follows: bool,
    ) -> SendResult {
        // NOLOOP knows the client's own changes by their entry, which must hold nothing else.
        // Neither may a cancellation take the writes of other clients along.
        let is_alone = !self.cx.session.run_at(at).keys().written.is_empty()
            || self.cx.session.profile().cancels_on_close;
        let count = if is_alone { WHOLE_ENTRY } else { self.cx.session.run_at(at).command_count() };
        if follows && !(self.coalescer)().may_follow(self.client, &commands, count) {
            return self.await_proposal();
        }
        view.count(Kind::Write);
        let keys = self.cx.session.run_at(at).keys();
        if !keys.are_none() {
            view.track(keys);
        }
        self.note_sent(at, SentAs::Log(Some(commands.clone())), count, follows);
        SendResult::Need(Next::Ask(Request::Write(commands)))
    }

    fn submit(&mut self, view: &impl NodeView, at: usize, after: Option<JobAfter>) -> SendResult {
        let Some(mut job) = self.cx.session.job_of(at) else { return SendResult::Stalled };
        if job.consistency == ReadConsistency::Local || !scripting::is_served(view, &mut job) {
            self.cx.session.return_steps(at, job.steps);
            return SendResult::Stalled;
        }
        if matches!(after, Some(JobAfter::Write(_))) {
            let writes =
                self.pipeline.writes_in_flight().map(|at| self.cx.session.run_at(at).encoded());
            let writes: Vec<&[u8]> = writes.collect();
            if writes.iter().map(|it| it.len()).sum::<usize>() <= PREDICTED_BYTES_MAX {
                job.earlier_commands = writes.concat();
            }
        }
        job.after = after;
        let handle = scripting::submit(view, job, self.cx.session.run_at(at).keys());
        self.note_sent(at, SentAs::Job(handle), 0, false);
        SendResult::Submitted
    }

    fn note_sent(&mut self, at: usize, way: SentAs, count: usize, follows: bool) {
        if at == 0 {
            *self.waiting = way.waiting();
        }
        self.pipeline.send(at, way, count, follows);
    }

    /// Waits for the end of the loop's turn, at which the client's latest write gets its name.
    fn await_proposal(&self) -> SendResult {
        (self.coalescer)().hurry(self.client);
        SendResult::Need(Next::Yield)
    }
}
