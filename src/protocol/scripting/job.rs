//! A job: the part of a client's pipeline that needs the interpreter of scripts. It is some calls
//! of scripts that follow each other, or a whole transaction that has one.

use bytes::Bytes;

use crate::codec::ByteForm;
use crate::commands::table::{Reply, ReplyShape};
use crate::protocol::command::{Queued, Step};
use crate::protocol::connection::calls::MonitorLine;
use crate::protocol::scripting::caller::Caller;
use crate::types::groups::ForeignId;
use crate::types::{Failure, Key, KeyState, Outcome, Unserved};

/// Steps of one client that take effect in order.
#[derive(Debug)]
pub struct Job {
    /// Each of them gets one reply.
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
    /// It is done.
    Done {
        /// One for each step that is done.
        replies: Vec<Reply>,
        /// The other steps. They are the next job, once the client has room for their replies.
        rest: Vec<Step>,
        /// If the client tracks keys: those that the job has read, as it has found them.
        read: Vec<(Key, KeyState)>,
        /// While a client uses MONITOR: the commands that its scripts have called.
        shown: Vec<MonitorLine>,
    },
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
    /// The encoded [`ForwardedEnd`](crate::protocol::ForwardedEnd) of a job of another node.
    Forwarded(Bytes),
}

impl Queued {
    /// The reply for its outcome.
    pub fn reply(&self, outcome: Outcome, caller: &Caller) -> Reply {
        let limits = caller.limits();
        match self.shape {
            // The job is another node's, which knows the shape.
            ReplyShape::Script if outcome.weight() > limits.reply_bytes_max => {
                Reply::of_failure(Failure::TooLongToForward)
            }
            ReplyShape::Script => Reply::bulk(&outcome.to_bytes()),
            shape => limits.reply(shape, outcome),
        }
    }
}
