//! A connection may have several runs (batches of pipelined commands) in flight, and they must
//! still take effect in order. Every run but the oldest is *early*, and keeps its answer until its
//! turn.
//!
//! Writes and script jobs in flight form a *chain*, in which each link names its predecessor. If a
//! link does not take effect completely, all later links do nothing and come back (go-back-N). The
//! chain is *broken* then. Nothing is sent until the whole chain has come back, so that no request
//! can follow a new attempt of a run while an old attempt is in flight.
//!
//! An early ReadIndex stays valid while the runs before it are sent again, because this node has
//! applied a run before it answers it. Only a run that another group serves voids the ReadIndex.
//!
//! The chain is needed because the log may reorder two proposals of one node, for example when they
//! are resent to a new leader. Buffering an early successor in the state machine would save the
//! retry. But every replica would have to keep it, and to agree on when its predecessor will never
//! come.

use std::mem;

use nodesync_base::types::{Outcome, Rejected, Unserved, Value};
use nodesync_protocol::{JobEnd, Reply};

use super::RunQueue;
use super::phase::{Phase, SentAs, SentRequest};
use super::run::Run;
use crate::batching::coalescer::{RequestTag, Requester};
use crate::completion::ClientAnswer;

/// The requests that a client waits for, after [`Next::Ask`](crate::Next::Ask) or
/// [`Next::Read`](crate::Next::Read).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InFlight {
    /// No request is in flight: the client has all its replies.
    Nothing,
    /// One request, during which the front end neither reads nor writes.
    Exclusive,
    /// Runs, during which the front end writes, and reads if the connection
    /// [wants input](crate::Connection::wants_input).
    Runs,
}

/// Where the next run would join the runs in flight. The oldest run has position 0.
pub struct SendPoint {
    /// The position of the first unsent run, which may not be parsed yet.
    pub unsent: usize,
    /// The position of the first run before `unsent` whose reads are still to be executed.
    pub first_reads: Option<usize>,
    /// The last link of the chain, unless that link has its answer already.
    pub last_link: Option<SentAs>,
}

/// The state of the requests in flight. An early run keeps its own request in its [`Phase`].
#[derive(Default)]
pub(super) struct Chain {
    /// The request that the connection waits for: that of the oldest run, or one for the node.
    oldest: Option<SentRequest>,
    /// The early runs up to this position are known to be sent, and to need no other attempt.
    sent_end: usize,
    /// The position of the last run up to `sent_end` that is in the chain; 0 if they all only read.
    linked_end: usize,
    /// The number of script jobs in flight.
    jobs: usize,
    /// True from an incomplete answer until the rest of the chain has come back.
    is_broken: bool,
    /// True if the next run cannot be sent before the oldest request has its answer.
    is_stalled: bool,
    /// The latest request as the coalescer needs it, except for the field `client`.
    latest: Requester,
    early_answer_count: u64,
}

impl RunQueue {
    /// True while the connection's wait cannot go on before an answer comes.
    #[inline]
    pub fn must_wait(&self) -> bool {
        self.chain.oldest.is_some() || self.chain.is_broken
    }

    pub fn in_flight(&self) -> InFlight {
        match self.chain.oldest {
            Some(SentRequest { way: SentAs::Exclusive, .. }) => InFlight::Exclusive,
            _ if self.must_wait() => InFlight::Runs,
            _ => InFlight::Nothing,
        }
    }

    /// True if a further run may be sent.
    pub fn may_send_more(&self) -> bool {
        self.in_flight() == InFlight::Runs && !self.chain.is_broken && !self.chain.is_stalled
    }

    /// Sends no further run until the oldest run has its answer.
    pub fn stall(&mut self) {
        self.chain.is_stalled = true;
    }

    /// The latest request as the coalescer needs it, except for the field `client`.
    #[inline]
    pub fn latest_request(&self) -> &Requester {
        &self.chain.latest
    }

    /// True if an early run waits for its turn. Even the oldest run may, while the deferred
    /// requests before its first command are answered.
    #[inline]
    pub fn has_early_runs(&self) -> bool {
        self.current.phase.is_early() || self.others.front().is_some_and(|run| run.phase.is_early())
    }

    /// Gives the oldest run its turn, although it was launched early. Returns its former phase.
    pub fn resume(&mut self) -> Phase {
        self.chain.sent_end = self.chain.sent_end.saturating_sub(1);
        self.chain.linked_end = self.chain.linked_end.saturating_sub(1);
        mem::replace(&mut self.current.phase, Phase::Launched)
    }

    /// Lets the connection wait for this request.
    pub fn await_answer(&mut self, sent: SentRequest) {
        self.chain.oldest = Some(sent);
        self.chain.is_stalled = false;
    }

    /// Notes that the run at this position has sent a request. `count` and `follows` go into its
    /// [`Requester`]. The answer to an earlier request of that run will be ignored.
    #[inline(always)]
    pub fn note_sent(&mut self, at: usize, way: SentAs, count: usize, follows: bool) {
        let tag = self.chain.latest.tag.wrapping_add(1);
        self.chain.latest = Requester { count, tag, follows, ..self.chain.latest };
        self.chain.jobs += usize::from(matches!(way, SentAs::Job(_)));
        if at > 0 {
            if way.is_in_chain() {
                self.chain.linked_end = at;
            }
            return self.at_mut(at).phase = Phase::Sent(SentRequest { tag, way });
        }
        // The run may take effect in another group. Later reads need a ReadIndex from after that.
        if matches!(way, SentAs::Exclusive) && self.has_early_runs() {
            for run in self.iter_mut().filter(|run| has_asked_to_read(run)) {
                run.phase = Phase::Unsent(None);
            }
            self.chain.sent_end = 0;
            self.chain.linked_end = 0;
        }
        self.await_answer(SentRequest { tag, way });
    }

    /// Finds where the next run would be sent. `None` if a run before it needs another attempt.
    pub fn send_point(&mut self) -> Option<SendPoint> {
        let chain = &mut self.chain;
        for run in self.others.range(chain.sent_end..) {
            match &run.phase {
                Phase::Open | Phase::Unsent(_) => break,
                _ if has_asked_to_read(run) => {}
                Phase::Answered(way, answer) if !is_complete(way, answer) => return None,
                _ => chain.linked_end = chain.sent_end + 1,
            }
            chain.sent_end += 1;
        }
        let oldest = Some(chain.oldest.as_ref()?).filter(|sent| sent.way.is_in_chain());
        let (last_link, reads_from) = match chain.linked_end {
            0 => (oldest, usize::from(oldest.is_some())),
            at => (self.others[at - 1].phase.sent(), at + 1),
        };
        Some(SendPoint {
            unsent: chain.sent_end + 1,
            first_reads: (reads_from <= chain.sent_end).then_some(reads_from),
            last_link: last_link.map(|sent| sent.way.clone()),
        })
    }

    /// The runs that are in flight as writes.
    pub fn writes_in_flight(&self) -> impl Iterator<Item = &Run> {
        let early = self.others.iter().map(|run| run.phase.sent());
        let requests = [self.chain.oldest.as_ref()].into_iter().chain(early);
        let write = |(run, sent): (_, Option<&SentRequest>)| {
            matches!(sent?.way, SentAs::Log(_)).then_some(run)
        };
        self.iter().zip(requests).filter_map(write)
    }

    /// All requests in flight, oldest first.
    fn sent_requests(&self) -> impl Iterator<Item = &SentRequest> {
        self.chain.oldest.iter().chain(self.iter().filter_map(|run| run.phase.sent()))
    }

    /// The script job in flight that ends next.
    pub fn oldest_job(&self) -> Option<RequestTag> {
        if self.chain.jobs == 0 {
            return None;
        }
        self.sent_requests().find(|sent| matches!(sent.way, SentAs::Job(_))).map(|sent| sent.tag)
    }

    /// Ends the request of the connection's wait. False if the answer belongs to another request.
    #[inline]
    pub fn end_oldest(&mut self, tag: RequestTag, answer: &ClientAnswer<'_>) -> bool {
        let Some(sent) = self.chain.oldest.take_if(|sent| sent.tag == tag) else { return false };
        self.chain.jobs -= usize::from(matches!(sent.way, SentAs::Job(_)));
        if self.has_early_runs() {
            self.note_answer(sent.way.is_in_chain() && !is_complete(&sent.way, answer));
        }
        true
    }

    /// Keeps the answer to an early run until that run has its turn.
    pub fn keep_early_answer(&mut self, tag: RequestTag, answer: ClientAnswer<'_>) {
        let asker = self.iter_mut().find_map(|run| {
            let way = run.phase.sent().filter(|sent| sent.tag == tag)?.way.clone();
            Some((run, way))
        });
        // The answer is an obsolete ReadIndex: its reads have gone through the log instead.
        let Some((run, way)) = asker else { return };
        let is_job = matches!(way, SentAs::Job(_));
        let breaks_chain = way.is_in_chain() && !is_complete(&way, &answer);
        run.phase = match answer {
            ClientAnswer::Outcomes(all, _) if all.iter().all(is_sent_back) => Phase::Unsent(None),
            // The client's own requests may have filled the node's queue.
            ClientAnswer::Unserved(Unserved::Rejected(Rejected::Busy)) if breaks_chain => {
                Phase::Unsent(None)
            }
            ClientAnswer::Job(end) => match *end {
                JobEnd::Returned(job) => {
                    run.put_steps_back(job.steps);
                    Phase::Unsent(None)
                }
                _ => Phase::Answered(way, ClientAnswer::Job(end)),
            },
            ClientAnswer::Outcomes(all, entry) => {
                Phase::Answered(way, ClientAnswer::Outcomes(all, entry))
            }
            ClientAnswer::MayRead => Phase::Answered(way, ClientAnswer::MayRead),
            answer => Phase::Answered(way, ClientAnswer::Unserved(answer.unserved())),
        };
        self.chain.jobs -= usize::from(is_job);
        self.chain.early_answer_count += 1;
        self.note_answer(breaks_chain);
    }

    /// Breaks the chain, or mends it once its last link has come back.
    fn note_answer(&mut self, breaks_chain: bool) {
        if breaks_chain {
            self.chain.sent_end = 0;
            self.chain.linked_end = 0;
        }
        self.chain.is_broken = (self.chain.is_broken || breaks_chain)
            && self.sent_requests().any(|sent| sent.way.is_in_chain());
    }

    /// The number of early answers so far.
    #[inline]
    pub fn early_answer_count(&self) -> u64 {
        self.chain.early_answer_count
    }

    /// The memory of the early answers, without the values that they share with the store.
    #[inline]
    pub fn early_answer_bytes(&self) -> usize {
        if !self.has_early_runs() {
            return 0;
        }
        let results = self.iter().map(early_results);
        results.map(|(outcomes, replies)| size_of_val(outcomes) + size_of_val(replies)).sum()
    }

    /// Calls a function for each value in the early answers.
    pub fn for_each_held(&self, visit: &mut impl FnMut(&Value)) {
        for (outcomes, replies) in self.iter().map(early_results) {
            outcomes.iter().for_each(|outcome| outcome.for_each_value(visit));
            replies.iter().for_each(|reply| reply.for_each_share(visit));
        }
    }
}

/// True if an early run has asked for a ReadIndex.
fn has_asked_to_read(run: &Run) -> bool {
    run.phase.way().is_some_and(|way| !way.is_in_chain())
}

/// The outcomes and the replies of a run's early answer.
fn early_results(run: &Run) -> (&[Outcome], &[Reply]) {
    match &run.phase {
        Phase::Answered(_, ClientAnswer::Outcomes(outcomes, _)) => (outcomes, &[]),
        Phase::Answered(_, ClientAnswer::Job(end)) => match &**end {
            JobEnd::Done { outcomes, replies, .. } => (outcomes, replies),
            _ => (&[], &[]),
        },
        _ => (&[], &[]),
    }
}

/// True if the log has sent the command of this outcome back without executing it.
pub fn is_sent_back(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Elsewhere(_))
}

/// True if each command of a write or a job has its final result, so that later links take effect.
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
