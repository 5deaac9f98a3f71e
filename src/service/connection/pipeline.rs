//! The queue of a connection's runs: their requests in flight, and answers that have come early.
//!
//! Writes and jobs in flight form a chain, in which each names the one before it. If one does not
//! take effect whole, all later ones do nothing and come back (go-back-N). The chain is *broken*
//! then. Nothing is sent until all of it has come back, so that no request can follow a new attempt
//! of a run while an old attempt is in flight.
//!
//! An early ReadIndex stays valid while the runs before it are sent again: this node has applied a
//! run before it is answered. Only a run that another group serves voids it.

use std::collections::VecDeque;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Outcome, Rejected, Unserved, Value};
use nodesync_protocol::{JobEnd, JobHandle, Reply};

use super::InFlight;
use super::context::RunContext;
use super::reading::ReadWait;
use super::retrying::is_sent_back;
use super::scripting::JobWait;
use super::waiting::RunWait;
use super::writing::WriteWait;
use crate::batching::coalescer::{RequestTag, Requester};
use crate::completion::ClientAnswer;
use crate::connection::session::{Session, Work};
use crate::node_view::NodeView;

/// The way by which a run was sent.
#[derive(Clone)]
pub(super) enum SentAs {
    /// It has asked for a ReadIndex, and reads once it is the oldest.
    ReadIndex,
    /// It is a part of a proposal. A later run keeps its commands here for a retry.
    Log(Option<Bytes>),
    /// The node's scripts have it.
    Job(JobHandle),
    /// Any other request of the oldest run. No run can follow it.
    Exclusive,
}

impl SentAs {
    /// The wait of a run that was sent ahead in this way.
    pub fn waiting(&self) -> RunWait {
        match self {
            SentAs::ReadIndex => RunWait::Read(ReadWait::Strong),
            SentAs::Log(commands) => RunWait::Write(WriteWait::Whole(commands.clone())),
            SentAs::Job(_) => RunWait::Job(JobWait::default()),
            SentAs::Exclusive => unreachable!("no run is sent ahead like that"),
        }
    }

    fn is_in_chain(&self) -> bool {
        matches!(self, SentAs::Log(_) | SentAs::Job(_))
    }
}

/// A request or a job in flight.
pub(super) struct SentRun {
    tag: RequestTag,
    pub way: SentAs,
}

/// A run after the oldest one.
pub(super) struct LaterRun {
    /// What it needs if it becomes the oldest before it is sent.
    pub work: Work,
    pub launched: Now,
    pub state: RunState,
}

/// How far a later run has come.
pub(super) enum RunState {
    /// It was never sent, or has come back untouched.
    Unsent,
    Sent(SentRun),
    Answered(SentAs, ClientAnswer<'static>),
}

impl LaterRun {
    /// True if it was sent as a write.
    pub fn is_proposed(&self) -> bool {
        matches!(
            self.state,
            RunState::Sent(SentRun { way: SentAs::Log(_), .. })
                | RunState::Answered(SentAs::Log(_), _)
        )
    }

    fn sent(&self) -> Option<&SentRun> {
        if let RunState::Sent(sent) = &self.state { Some(sent) } else { None }
    }

    fn has_asked_to_read(&self) -> bool {
        match &self.state {
            RunState::Sent(SentRun { way, .. }) | RunState::Answered(way, _) => !way.is_in_chain(),
            RunState::Unsent => false,
        }
    }

    /// The outcomes and the replies of its answer.
    fn results(&self) -> (&[Outcome], &[Reply]) {
        match &self.state {
            RunState::Answered(_, ClientAnswer::Outcomes(outcomes, _)) => (outcomes, &[]),
            RunState::Answered(_, ClientAnswer::Job(end)) => match &**end {
                JobEnd::Done { outcomes, replies, .. } => (outcomes, replies),
                _ => (&[], &[]),
            },
            _ => (&[], &[]),
        }
    }
}

/// The end of the runs that are sent. Positions count from the oldest run, as in the session.
pub(super) struct SendPoint {
    /// The position of the first unsent run, which may not be parsed yet.
    pub unsent: usize,
    /// The position of the first run before it whose reads are still to be executed.
    pub first_reads: Option<usize>,
    /// The last link of the chain, unless that is complete.
    pub last_link: Option<SentAs>,
}

/// The runs of one connection.
#[derive(Default)]
pub(super) struct Pipeline {
    /// The request that the oldest run waits for.
    oldest: Option<SentRun>,
    later: VecDeque<LaterRun>,
    /// The later runs up to this position are known to be sent, and to need no other attempt.
    sent_end: usize,
    /// The position of the last of those that is in the chain; 0 if they only read.
    linked_end: usize,
    /// The number of jobs in flight.
    jobs: usize,
    /// True from an incomplete answer until the rest of the chain has come back.
    is_broken: bool,
    /// True if the next run cannot be sent while the oldest run waits for this request.
    is_stalled: bool,
    /// The latest request, without its client.
    pub latest: Requester,
    /// The number of early answers so far.
    pub answers_kept: u64,
    /// The number of runs that have become jobs since the latest script.
    pub plain_jobs: usize,
}

impl Pipeline {
    /// True while the oldest run cannot go on before an answer comes.
    pub fn must_wait(&self) -> bool {
        self.oldest.is_some() || self.is_broken
    }

    pub fn in_flight(&self) -> InFlight {
        match self.oldest {
            Some(SentRun { way: SentAs::Exclusive, .. }) => InFlight::Exclusive,
            _ if self.must_wait() => InFlight::Runs,
            _ => InFlight::Nothing,
        }
    }

    /// True if a further run may be sent.
    pub fn is_open(&self) -> bool {
        self.in_flight() == InFlight::Runs && !self.is_broken && !self.is_stalled
    }

    /// Sends no further run until the oldest one has its answer.
    pub fn stall(&mut self) {
        self.is_stalled = true;
    }

    pub fn has_later_runs(&self) -> bool {
        !self.later.is_empty()
    }

    /// The work of the later run at this position.
    pub fn work_at(&self, at: usize) -> Option<&Work> {
        self.later.get(at - 1).map(|run| &run.work)
    }

    /// Lets the session parse ahead, and adds its next run. False if it gets no further.
    pub fn parse_ahead(&mut self, cx: &mut RunContext, view: &impl NodeView) -> bool {
        match cx.parse(view, Session::next_ahead) {
            Some(Work::Ask(question)) => {
                let answer = view.answer(cx.session.profile(), &question);
                cx.session.finish_tracking(question, answer);
            }
            Some(work) => {
                let launched = view.turn();
                self.later.push_back(LaterRun { work, launched, state: RunState::Unsent });
            }
            None => return false,
        }
        true
    }

    /// Takes the run that becomes the oldest.
    pub fn pop(&mut self) -> LaterRun {
        let run = self.later.pop_front().expect("the session resumes only runs that it gave ahead");
        self.sent_end = self.sent_end.saturating_sub(1);
        self.linked_end = self.linked_end.saturating_sub(1);
        if self.later.is_empty() {
            // An idle connection keeps no queue.
            self.later = VecDeque::new();
        }
        run
    }

    /// Lets the oldest run wait for this request.
    pub fn set_oldest(&mut self, sent: SentRun) {
        self.oldest = Some(sent);
        self.is_stalled = false;
    }

    /// Notes a request of the run at this position, with the facts for its [`Requester`]. The
    /// answer to an earlier request of that run will be ignored.
    #[inline]
    pub fn send(&mut self, at: usize, way: SentAs, count: usize, follows: bool) {
        let tag = self.latest.tag.wrapping_add(1);
        self.latest = Requester { count, tag, follows, ..self.latest };
        self.jobs += usize::from(matches!(way, SentAs::Job(_)));
        if at > 0 {
            if way.is_in_chain() {
                self.linked_end = at;
            }
            return self.later[at - 1].state = RunState::Sent(SentRun { tag, way });
        }
        // The run may take effect in another group. Later reads must be newer than that moment.
        if self.has_later_runs() && matches!(way, SentAs::Exclusive) {
            let reads = self.later.iter_mut().filter(|run| run.has_asked_to_read());
            reads.for_each(|run| run.state = RunState::Unsent);
            self.sent_end = 0;
            self.linked_end = 0;
        }
        self.set_oldest(SentRun { tag, way });
    }

    /// Finds where the next run would be sent. `None` if a run before it needs another attempt.
    pub fn send_point(&mut self) -> Option<SendPoint> {
        for run in self.later.range(self.sent_end..) {
            match &run.state {
                RunState::Unsent => break,
                _ if run.has_asked_to_read() => {}
                RunState::Answered(way, answer) if !is_complete(way, answer) => return None,
                _ => self.linked_end = self.sent_end + 1,
            }
            self.sent_end += 1;
        }
        let oldest = Some(self.oldest.as_ref()?).filter(|sent| sent.way.is_in_chain());
        let (last_link, reads_from) = match self.linked_end {
            0 => (oldest, usize::from(oldest.is_some())),
            at => (self.later[at - 1].sent(), at + 1),
        };
        Some(SendPoint {
            unsent: self.sent_end + 1,
            first_reads: (reads_from <= self.sent_end).then_some(reads_from),
            last_link: last_link.map(|sent| sent.way.clone()),
        })
    }

    /// The positions of the writes in flight.
    pub fn writes_in_flight(&self) -> impl Iterator<Item = usize> {
        let all = [self.oldest.as_ref()].into_iter().chain(self.later.iter().map(LaterRun::sent));
        all.enumerate().filter_map(|(at, sent)| matches!(sent?.way, SentAs::Log(_)).then_some(at))
    }

    /// The job in flight that ends next.
    pub fn oldest_job(&self) -> Option<RequestTag> {
        if self.jobs == 0 {
            return None;
        }
        let mut all = self.oldest.iter().chain(self.later.iter().filter_map(LaterRun::sent));
        all.find(|sent| matches!(sent.way, SentAs::Job(_))).map(|sent| sent.tag)
    }

    /// Ends the request of the oldest run. False if the answer belongs to another request.
    #[inline]
    pub fn end_oldest(&mut self, tag: RequestTag, answer: &ClientAnswer<'_>) -> bool {
        let Some(sent) = self.oldest.take_if(|sent| sent.tag == tag) else { return false };
        self.jobs -= usize::from(matches!(sent.way, SentAs::Job(_)));
        if self.has_later_runs() {
            self.note_answer(sent.way.is_in_chain() && !is_complete(&sent.way, answer));
        }
        true
    }

    /// Keeps the answer of a later run until that is the oldest.
    pub fn keep(&mut self, session: &mut Session, tag: RequestTag, answer: ClientAnswer<'_>) {
        let mut all = self.later.iter().enumerate().filter_map(|(at, it)| Some((at, it.sent()?)));
        // No run waits for a ReadIndex whose reads have gone through the log instead.
        let Some((index, sent)) = all.find(|(_, sent)| sent.tag == tag) else { return };
        let way = sent.way.clone();
        self.jobs -= usize::from(matches!(way, SentAs::Job(_)));
        let breaks_chain = way.is_in_chain() && !is_complete(&way, &answer);
        self.later[index].state = match answer {
            ClientAnswer::Outcomes(all, _) if all.iter().all(is_sent_back) => RunState::Unsent,
            // The client's own requests may have filled the node's queue.
            ClientAnswer::Unserved(Unserved::Rejected(Rejected::Busy)) if breaks_chain => {
                RunState::Unsent
            }
            ClientAnswer::Job(end) => match *end {
                JobEnd::Returned(job) => {
                    // Count from the end: the session moves on to a run before it resumes that.
                    let at = session.later_runs() + index + 1 - self.later.len();
                    session.return_steps(at, job.steps);
                    RunState::Unsent
                }
                _ => RunState::Answered(way, ClientAnswer::Job(end)),
            },
            ClientAnswer::Outcomes(all, entry) => {
                RunState::Answered(way, ClientAnswer::Outcomes(all, entry))
            }
            ClientAnswer::MayRead => RunState::Answered(way, ClientAnswer::MayRead),
            answer => RunState::Answered(way, ClientAnswer::Unserved(answer.unserved())),
        };
        self.answers_kept += 1;
        self.note_answer(breaks_chain);
    }

    fn note_answer(&mut self, breaks_chain: bool) {
        if breaks_chain {
            self.sent_end = 0;
            self.linked_end = 0;
        }
        let mut all = self.oldest.iter().chain(self.later.iter().filter_map(LaterRun::sent));
        self.is_broken = (self.is_broken || breaks_chain) && all.any(|it| it.way.is_in_chain());
    }

    /// The memory of the later runs, without the values of their answers.
    pub fn own_bytes(&self) -> usize {
        let mut bytes = self.later.capacity() * size_of::<LaterRun>();
        for run in &self.later {
            let (outcomes, replies) = run.results();
            bytes += size_of_val(outcomes) + size_of_val(replies);
        }
        bytes
    }

    /// Calls a function for each value in the early answers.
    pub fn for_each_held(&self, visit: &mut impl FnMut(&Value)) {
        for (outcomes, replies) in self.later.iter().map(LaterRun::results) {
            outcomes.iter().for_each(|outcome| outcome.for_each_value(visit));
            replies.iter().for_each(|reply| reply.for_each_share(visit));
        }
    }
}

/// True if each command of a write or a job has its final result, so that later ones take effect.
fn is_complete(way: &SentAs, answer: &ClientAnswer<'_>) -> bool {
    match answer {
        // A job whose last round was refused has an error for each step, and no rest.
        _ if matches!(way, SentAs::Job(job) if job.has_completed() == Some(false)) => false,
        ClientAnswer::Outcomes(outcomes, _) => !outcomes.iter().any(is_sent_back),
        ClientAnswer::Job(end) => match &**end {
            JobEnd::Done { rest, .. } => rest.is_empty(),
            end => matches!(end, JobEnd::Discarded),
        },
        _ => false,
    }
}
