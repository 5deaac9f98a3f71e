//! A job: the part of a client's pipeline that needs the interpreter of scripts. It is some calls
//! of scripts with the commands between them, or a whole transaction that has a script.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::groups::ForeignId;
use nodesync_base::types::{Failure, Index, Key, KeyState, Outcome, Predecessor, Unserved};
use nodesync_commands::table::{Reply, ReplyShape};

use crate::command::{Queued, Step};
use crate::connection::calls::MonitorLine;
use crate::script_calls::caller::Caller;
use crate::server::audit::AuditEvent;

/// Steps of one client that take effect in order.
#[derive(Debug)]
pub struct Job {
    /// A [`Step::Logged`] gets one outcome, and any other step one reply.
    pub steps: Vec<Step>,
    /// True if all must take effect at one moment. Otherwise the job may end after any step.
    pub is_transaction: bool,
    /// The keys of WATCH. If one has changed, no step is done.
    pub watched: Vec<(Key, KeyState)>,
    /// What it must see.
    pub consistency: ReadConsistency,
    /// True if the client caches the keys that its scripts read.
    pub tracks_keys: bool,
    /// True once the other groups were asked for the scripts that this one lacks.
    pub has_searched: bool,
    /// Once a script has waited for another group: its step, and the time from which SCRIPT KILL
    /// concerns it, in microseconds of the node's clock.
    pub suspended: Option<(usize, u64)>,
    /// The working memory that its session holds for a long request, until the job ends.
    pub request_bytes: usize,
    /// The client.
    pub caller: Caller,
    /// Set if another node has forwarded it, with the name of the request if it may write.
    pub forwarded: Option<Option<ForeignId>>,
    /// The client's request in flight that must take effect first.
    pub after: Option<JobAfter>,
    /// After a write: the encoded commands that the client has in flight, unless they are long.
    pub earlier_commands: Vec<u8>,
    /// The name by which the client's next job follows this one. Each submission needs a new one.
    pub handle: JobHandle,
    /// From this step on, a script that publishes is not done, and the job ends before it. Its
    /// message would overtake that of a PUBLISH which the client has sent earlier.
    pub publish_barrier: Option<usize>,
    /// True if a forwarded job returns the messages of its scripts, and a MULTI also its own.
    pub returns_messages: bool,
    /// The number of its first steps that go to other groups together, unless it is a transaction.
    pub bundle_len: usize,
}

impl Job {
    /// A job of a client of this node that is no transaction, and follows no other request.
    pub fn new(steps: Vec<Step>, consistency: ReadConsistency, caller: Caller) -> Job {
        Job {
            steps,
            is_transaction: false,
            watched: Vec::new(),
            consistency,
            tracks_keys: false,
            has_searched: false,
            suspended: None,
            request_bytes: 0,
            caller,
            forwarded: None,
            after: None,
            earlier_commands: Vec::new(),
            handle: JobHandle::default(),
            publish_barrier: None,
            returns_messages: false,
            bundle_len: 1,
        }
    }

    /// True if its steps count together or not at all.
    pub fn is_one_unit(&self) -> bool {
        self.is_transaction || self.forwarded.is_some()
    }

    /// The steps that count together with this one.
    pub fn unit_at(&self, step: usize) -> Range<usize> {
        if self.is_one_unit() { 0..self.steps.len() } else { step..self.steps.len().min(step + 1) }
    }
}

/// The request that a job follows. Unless all of it takes effect, the job is
/// [returned](JobEnd::Returned).
#[derive(Clone, Debug)]
pub enum JobAfter {
    /// A part of a proposal.
    Write(Predecessor),
    /// A job that was submitted to the node's scripts. The two end in their order.
    Job(JobHandle),
}

/// The identity of a submitted job. It outlives the job, because a client can submit a successor
/// while the job's end is on its way.
#[derive(Clone, Debug, Default)]
pub struct JobHandle(Arc<JobProgress>);

#[derive(Debug, Default)]
struct JobProgress {
    lane: OnceLock<usize>,
    has_completed: OnceLock<bool>,
    /// The position after the last step that has run on a guess.
    guessed_end: AtomicUsize,
}

impl JobHandle {
    /// Once the job has ended: whether each of its steps has had its final result.
    pub fn has_completed(&self) -> Option<bool> {
        self.0.has_completed.get().copied()
    }

    /// The place at which the node's scripts keep the job, until it ends.
    pub fn lane(&self) -> Option<usize> {
        self.0.lane.get().copied().filter(|_| self.has_completed().is_none())
    }

    /// True if this step may run on a guess. It gets only one, or a wrong one would repeat.
    pub fn take_guess(&self, step: usize) -> bool {
        self.0.guessed_end.fetch_max(step + 1, Ordering::Relaxed) <= step
    }

    /// Records that place.
    pub fn set_lane(&self, lane: usize) {
        _ = self.0.lane.set(lane);
    }

    /// Records the end of the job. Only the first call counts.
    pub fn end(&self, has_completed: bool) {
        _ = self.0.has_completed.set(has_completed);
    }
}

/// The state that a job must see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadConsistency {
    /// The latest state of the log.
    Strong,
    /// The same with this node's eventual writes, which the job takes into the log.
    Update,
    /// The state of this node, however old. The job cannot write.
    Local,
}

/// The end of a job.
#[derive(Debug)]
pub enum JobEnd {
    /// Its first steps are done: all of a transaction, and none only if the first is a plain
    /// command that has to go as an ordinary request.
    Done {
        /// One for each of these steps that is no [`Step::Logged`], …
        replies: Vec<Reply>,
        /// … and one for each that is. None is [`Outcome::Elsewhere`].
        outcomes: Vec<Outcome>,
        /// The other steps. They are the next job, once the client has space for their replies.
        rest: Vec<Step>,
        /// If the client tracks keys: those that the job has read, as it has found them.
        read: Vec<(Key, KeyState)>,
        /// While a client uses MONITOR: the commands that its scripts have called.
        shown: Vec<MonitorLine>,
        /// Of a transaction across groups: the events of its scripts for the audit log.
        audited: Vec<AuditEvent>,
        /// The first entry of this group's log with the effects of one of its scripts.
        entry: Option<Index>,
    },
    /// Nothing is done: the request before it is incomplete, or its first step has to go as an
    /// ordinary write, or has met the publish barrier. All its steps are like a `rest`.
    Returned(Box<Job>),
    /// A key of WATCH has changed, and nothing is done.
    Discarded,
    /// It has found no moment for itself within the request time-out, and is not done.
    Overdue,
    /// Its request was not served.
    Unserved(Unserved),
    /// Nothing is done, because this group does not serve one of its keys, or lacks a script.
    Elsewhere(Box<Job>),
    /// No group can do the transaction.
    Failed(Failure),
    /// The encoded [`ForwardedEnd`](crate::ForwardedEnd) of a job of another node.
    Forwarded(Bytes),
}

impl JobEnd {
    /// The end of steps that have these replies, and have read these keys.
    pub fn of_replies(replies: Vec<Reply>, read: Vec<(Key, KeyState)>) -> JobEnd {
        let (outcomes, rest, shown, audited) = Default::default();
        JobEnd::Done { replies, outcomes, rest, read, shown, audited, entry: None }
    }

    /// The end of one [`Step::Logged`].
    pub fn of_outcome(outcome: Outcome) -> JobEnd {
        let (replies, rest, read, shown, audited) = Default::default();
        JobEnd::Done { replies, outcomes: vec![outcome], rest, read, shown, audited, entry: None }
    }

    /// The first entry with the effects of one of its scripts.
    pub fn first_entry(&self) -> Option<Index> {
        if let JobEnd::Done { entry, .. } = self { *entry } else { None }
    }

    /// Notes an entry with such effects.
    pub fn note_entry(&mut self, index: Index) {
        if let JobEnd::Done { entry, .. } = self {
            entry.get_or_insert(index);
        }
    }

    /// Adds the results of the next steps of a pipeline.
    pub fn append(&mut self, next: JobEnd) {
        if let Some(index) = next.first_entry() {
            self.note_entry(index);
        }
        if let JobEnd::Done { replies, outcomes, read, shown, .. } = self
            && let JobEnd::Done {
                replies: more, outcomes: logged, read: keys, shown: lines, ..
            } = next
        {
            replies.extend(more);
            outcomes.extend(logged);
            read.extend(keys);
            shown.extend(lines);
        }
    }
}

impl Queued {
    /// The reply for its outcome.
    pub fn reply(&self, mut outcome: Outcome, caller: &Caller) -> Reply {
        let limits = caller.limits();
        match self.shape {
            // The job is another node's, which knows the shape.
            ReplyShape::Script if outcome.weight() > limits.reply_bytes_max => {
                Reply::of_failure(Failure::TooLongToForward)
            }
            // An older caller could not decode these as outcomes.
            ReplyShape::Script
                if let Outcome::Failed(
                    why @ (Failure::Unreadable | Failure::TooMuchToRead | Failure::Unserved(_)),
                ) = outcome =>
            {
                Reply::of_failure(why)
            }
            ReplyShape::Script => match outcome.load_pages(limits.reply_bytes_max) {
                Ok(()) => Reply::bulk(&outcome.to_bytes()),
                Err(failure) => Reply::of_failure(failure),
            },
            shape => limits.reply(shape, outcome),
        }
    }
}
