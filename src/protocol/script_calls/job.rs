//! A connection cannot run scripts itself, so it hands them to the node's script thread as a
//! [`Job`], and gets a [`JobEnd`] back. A job is a list of *steps*: some script calls of a pipeline
//! with the plain commands between them, or a whole MULTI that has a script.
//!
//! Scripts run optimistically: a *run* counts only if its keys are unchanged when its log entry is
//! applied. A job whose keys are in another Raft group is *forwarded* there. A follower may also
//! *delegate* a job on busy keys to its leader.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::groups::ForeignId;
use nodesync_base::types::{Failure, Index, Key, KeyState, Outcome, Predecessor, Unserved};
use nodesync_commands::table::{Reply, ReplyShape};

use crate::command::{JobStep, QueuedCommand};
use crate::connection::calls::MonitorLine;
use crate::script_calls::caller::Caller;
use crate::server::audit::AuditEvent;

/// Steps of one client that take effect in order. A job is large and passes through several queues,
/// so it travels in a box.
#[derive(Debug)]
pub struct Job {
    /// A [`JobStep::Logged`] (a plain command of a pipeline) gets one outcome, and any other step
    /// one reply.
    pub steps: Vec<JobStep>,
    /// True if all steps must take effect atomically. Otherwise the job may end after any step.
    pub is_transaction: bool,
    /// The keys of WATCH. If one has changed, no step is done.
    pub watched: Vec<(Key, KeyState)>,
    /// How recent the data must be that the job sees.
    pub consistency: ReadConsistency,
    /// True if the client caches the keys that its scripts read.
    pub tracks_keys: bool,
    /// True if the client wants no invalidations for the job's writes (NOLOOP).
    pub no_loop: bool,
    /// True if the job asks another group for the [`KeyVersions`](crate::KeyVersions) of its keys.
    pub returns_versions: bool,
    /// True if the job asks another group for the undeclared keys that its scripts have read.
    pub returns_reads: bool,
    /// True once the other groups were asked for the scripts that this group lacks.
    pub has_searched: bool,
    /// Set once a script of the job has waited for another group.
    pub suspended: Option<Suspension>,
    /// The working memory that the connection holds for a long request, until the job ends.
    pub request_bytes: usize,
    /// The client, with its rights.
    pub caller: Caller,
    /// Whether a node has forwarded the job to this group.
    pub origin: JobOrigin,
    /// The client's request in flight that must take effect first.
    pub after: Option<JobPredecessor>,
    /// If the job follows a write: the encoded commands that the client has in flight, unless they
    /// are long.
    pub earlier_commands: Vec<u8>,
    /// The handle by which the client's next job follows this job. Each submission needs a new
    /// handle.
    pub handle: JobHandle,
    /// From this step on, a script that publishes is not done, and the job ends before that script.
    /// Its message would overtake that of a PUBLISH which the client has sent earlier.
    pub publish_barrier: Option<usize>,
    /// True if a forwarded job returns the messages of its scripts to the client's node. A MULTI
    /// also returns those of its own PUBLISH commands.
    pub returns_messages: bool,
    /// The number of leading steps that go to other groups together, unless the job is a
    /// transaction.
    pub bundle_len: usize,
}

/// Where the client of a job is.
#[derive(Clone, Copy, Debug)]
pub enum JobOrigin {
    /// The client is connected to this node, or to a follower that has delegated the job.
    OwnClient,
    /// A node has forwarded the job to this group. A job that may write has a request id, by which
    /// the log applies only one of its copies.
    Forwarded(Option<ForeignId>),
}

/// A script that has waited for another group.
#[derive(Clone, Copy, Debug)]
pub struct Suspension {
    /// The position of the script among the job's steps.
    pub step: usize,
    /// The time from which SCRIPT KILL concerns the script, on the node's clock.
    pub since_micros: u64,
}

impl Job {
    /// A job of a client of this node that is no transaction, and follows no other request.
    pub fn new(steps: Vec<JobStep>, consistency: ReadConsistency, caller: Caller) -> Job {
        Job {
            steps,
            is_transaction: false,
            watched: Vec::new(),
            consistency,
            tracks_keys: false,
            no_loop: false,
            returns_versions: false,
            returns_reads: false,
            has_searched: false,
            suspended: None,
            request_bytes: 0,
            caller,
            origin: JobOrigin::OwnClient,
            after: None,
            earlier_commands: Vec::new(),
            handle: JobHandle::default(),
            publish_barrier: None,
            returns_messages: false,
            bundle_len: 1,
        }
    }

    /// True if a node has forwarded the job to this group.
    #[inline]
    pub fn is_forwarded(&self) -> bool {
        matches!(self.origin, JobOrigin::Forwarded(_))
    }

    /// The request id of a forwarded job that may write.
    #[inline]
    pub fn foreign_id(&self) -> Option<ForeignId> {
        match self.origin {
            JobOrigin::OwnClient => None,
            JobOrigin::Forwarded(id) => id,
        }
    }

    /// Notes that the script at `step` waits for another group, in a run that began at this time.
    pub fn note_suspension(&mut self, step: usize, begun_micros: u64) {
        // Keep the time of the first suspension, so that no SCRIPT KILL since then is lost.
        let since_micros = self.suspended.map_or(begun_micros, |first| first.since_micros);
        self.suspended = Some(Suspension { step, since_micros });
    }

    /// True if the steps take effect together or not at all.
    pub fn is_one_unit(&self) -> bool {
        self.is_transaction || self.is_forwarded()
    }

    /// The *unit* of a step: the steps that take effect together with it.
    pub fn unit_at(&self, step: usize) -> Range<usize> {
        if self.is_one_unit() { 0..self.steps.len() } else { step..self.steps.len().min(step + 1) }
    }
}

/// The request that a job follows. Unless that whole request takes effect, the job is
/// [returned](JobEnd::Returned).
#[derive(Clone, Debug)]
pub enum JobPredecessor {
    /// A part of a proposal.
    Write(Predecessor),
    /// A job that was submitted to the node's script thread. The two jobs end in their order.
    Job(JobHandle),
}

/// The identity of a submitted job. It outlives the job, because a client can submit a successor
/// while the job's result is on its way.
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
    /// Once the job has ended: whether each of its steps has got its final result.
    pub fn has_completed(&self) -> Option<bool> {
        self.0.has_completed.get().copied()
    }

    /// The *lane* (the queue of one client's jobs) in which the script thread keeps the job, until
    /// the job ends.
    pub fn lane(&self) -> Option<usize> {
        self.0.lane.get().copied().filter(|_| self.has_completed().is_none())
    }

    /// True if this step may run on the guess that its watched keys are unchanged. Each step gets
    /// only one guess, or a wrong guess would repeat for ever.
    pub fn take_guess(&self, step: usize) -> bool {
        self.0.guessed_end.fetch_max(step + 1, Ordering::Relaxed) <= step
    }

    /// Records the job's [lane](JobHandle::lane).
    pub fn set_lane(&self, lane: usize) {
        _ = self.0.lane.set(lane);
    }

    /// Records the end of the job. Only the first call counts.
    pub fn end(&self, has_completed: bool) {
        _ = self.0.has_completed.set(has_completed);
    }
}

/// How recent the data must be that a job sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadConsistency {
    /// The latest state of the log.
    Strong,
    /// The latest state of the log, and this node's eventual writes (acknowledged before the log
    /// has them), which the job takes into the log.
    Update,
    /// The state of this node, however old. The job cannot write.
    Local,
}

/// The result of a job.
#[derive(Debug)]
pub enum JobEnd {
    /// The first steps are done. For a transaction these are all steps. No step is done only if the
    /// first is a plain command that has to go as an ordinary request.
    Done {
        /// One reply for each finished step that is no [`JobStep::Logged`].
        replies: Vec<Reply>,
        /// One outcome for each finished [`JobStep::Logged`]. No outcome is [`Outcome::Elsewhere`].
        outcomes: Vec<Outcome>,
        /// The other steps. They are the next job, once the client has space for their replies.
        rest: Vec<JobStep>,
        /// If the client tracks keys: the keys that the job has read, with their states at that
        /// time.
        read: Vec<(Key, KeyState)>,
        /// While a client uses MONITOR: the commands that the scripts have called.
        shown: Vec<MonitorLine>,
        /// For a transaction across groups: the events of its scripts for the audit log.
        audited: Vec<AuditEvent>,
        /// The first entry of this group's log with the effects of one of the scripts.
        entry: Option<Index>,
    },
    /// Nothing is done, and the connection must send all steps again. The preceding request is
    /// incomplete, or the first step has to go as an ordinary write, or has met the publish
    /// barrier.
    Returned(Box<Job>),
    /// A key of WATCH has changed, and nothing is done.
    Discarded,
    /// The job has found no run that counts within the request time-out, and is not done.
    Overdue,
    /// The job's request to the Raft replica was refused, or its fate is unknown.
    Unserved(Unserved),
    /// Nothing is done, because this group does not serve one of the keys, or lacks a script.
    Elsewhere(Box<Job>),
    /// No group can do the transaction.
    Failed(Failure),
    /// The encoded [`ForwardedEnd`](crate::ForwardedEnd) of a job of another node.
    Forwarded(Bytes),
}

impl JobEnd {
    /// The result of steps that have these replies, and have read these keys.
    pub fn of_replies(replies: Vec<Reply>, read: Vec<(Key, KeyState)>) -> JobEnd {
        let (outcomes, rest, shown, audited) = Default::default();
        JobEnd::Done { replies, outcomes, rest, read, shown, audited, entry: None }
    }

    /// The result of one [`JobStep::Logged`].
    pub fn of_outcome(outcome: Outcome) -> JobEnd {
        let (replies, rest, read, shown, audited) = Default::default();
        JobEnd::Done { replies, outcomes: vec![outcome], rest, read, shown, audited, entry: None }
    }

    /// The first log entry with the effects of one of the job's scripts.
    pub fn first_entry(&self) -> Option<Index> {
        if let JobEnd::Done { entry, .. } = self { *entry } else { None }
    }

    /// Notes a log entry with the effects of one of the job's scripts.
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

impl QueuedCommand {
    /// Makes the reply to this queued command from its outcome.
    pub fn reply(&self, mut outcome: Outcome, caller: &Caller) -> Reply {
        let limits = caller.limits();
        match self.shape {
            // The job was forwarded, and only the client's node knows the shape of the reply.
            ReplyShape::Script if outcome.weight() > limits.reply_bytes_max => {
                Reply::of_failure(Failure::TooLongToForward)
            }
            // An older forwarding node could not decode these failures as outcomes.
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
