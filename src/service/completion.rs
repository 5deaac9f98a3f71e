//! The answer to a request arises later, and on another thread than its client's. This file defines
//! the answers, and their way back: each request carries a [`ReplyTo`], which names an [`Inbox`]
//! and a [`Ticket`] in it. It also turns an applied log entry into the answer for this node's
//! client (`consequence`).
//!
//! A request waits in up to three tables. Each holds what only its owner knows:
//!
//! | table | holds, by request | answers the question |
//! |---|---|---|
//! | `replica::pending` | the encoded commands | what must the next leader get? |
//! | [`Shell`](super::Shell) | a [`ReplyTo`] | which client gets the outcome of the store? |
//! | [`Coalescer`](super::Coalescer) | its clients | how is an answer split among clients? |
//!
//! One table cannot do all this. The replica forgets a proposal when it *commits*. The outcome
//! exists only when the entry *applies*, on another thread and without the shell's lock. So a write
//! takes the lock a second time, to find its client in the shell's table. The event loops share the
//! coalescer, and hold no lock while they write replies. Three rules keep the tables in agreement:
//!
//! - `Shell::ask` inserts into the shell's table and proposes under one lock. `Shell::cancel`
//!   removes from both under one lock. So a proposal is pending only while a client waits for it;
//!   the simulator checks this after each step. The one exception is the end of a node:
//!   `cancel_all` empties only the shell's table, and the proposals end with the process.
//! - The thread that removes an entry from the shell's table sends its answer, and no other thread
//!   does. So each [`Ticket`] is answered at most once. For a write or a stamp, `Shell::cancel`
//!   returns `None` exactly when an answer is on its way; a read can always be cancelled.
//! - `Coalescer` keeps a ticket until each loop has taken its share of the answer. A further answer
//!   to that ticket is dropped.
//!
//! A read that waits for its index to be applied moves from the shell's table to the apply thread's
//! [`ParkedReads`](super::ParkedReads). Cancelling the read does not touch that table: the later
//! answer has an unknown ticket and is dropped, and a read changes nothing.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{
    Entry, Index, NodeId, Outcome, Payload, Rejected, RequestId, Unknown, Unserved,
};
use nodesync_protocol::{JobEnd, Reply};
use nodesync_store::{Applied, StateDigest};
use smallvec::SmallVec;

/// The result of a [`Request`](super::Request).
#[derive(Debug)]
pub enum Answer {
    /// The log has applied the batch as this entry. There is one outcome for each command.
    Outcomes(Vec<Outcome>, Index),
    /// The eventual writes have their stamps (versions), and are in this node's overlay: its table
    /// of acknowledged writes that the log lacks so far.
    Stamped {
        /// For each write, in order: whether it has deleted a key that existed. `None` if the write
        /// has reached the store before this answer, so that the store cannot tell any more.
        existed: Vec<Option<bool>>,
        /// The node that stamped them.
        by: Option<NodeId>,
    },
    /// The store may be read now.
    MayRead,
    /// The result of a job (a client's steps with scripts) that went to another Raft group.
    Job(Box<JobEnd>),
    /// The reply to a [`ListenRequest`](super::ListenRequest), or to a search command.
    Reply(Box<Reply>),
    /// The encoded definition of a search index, then each group's partial result of a query.
    Shares(Vec<Bytes>),
    /// The request ends without a result: it was refused, or may or may not be done.
    Unserved(Unserved),
}

impl Answer {
    /// The whole answer, for a request that only one client has made.
    pub fn for_one_client(&mut self) -> ClientAnswer<'_> {
        match self {
            Answer::Outcomes(outcomes, entry) => {
                ClientAnswer::Outcomes(std::mem::take(outcomes), *entry)
            }
            Answer::Stamped { existed, by } => ClientAnswer::Stamped { existed, by: *by },
            Answer::MayRead => ClientAnswer::MayRead,
            Answer::Job(end) => {
                ClientAnswer::Job(Box::new(std::mem::replace(end, JobEnd::Overdue)))
            }
            Answer::Reply(reply) => {
                ClientAnswer::Reply(std::mem::replace(reply, Box::new(Reply::Null)))
            }
            Answer::Shares(parts) => ClientAnswer::Shares(std::mem::take(parts)),
            Answer::Unserved(unserved) => ClientAnswer::Unserved(*unserved),
        }
    }
}

/// The part of an [`Answer`] that belongs to one client.
#[derive(Debug)]
pub enum ClientAnswer<'a> {
    /// The outcomes of this client's commands, and the index of their entry.
    Outcomes(Vec<Outcome>, Index),
    /// This node's overlay has the client's eventual writes.
    Stamped {
        /// This client's part of the list in [`Answer::Stamped`].
        existed: &'a [Option<bool>],
        /// The node that stamped them.
        by: Option<NodeId>,
    },
    /// The store may be read now.
    MayRead,
    /// The result of a job of scripts that went to another group.
    Job(Box<JobEnd>),
    /// The reply to a [`ListenRequest`](super::ListenRequest), or to a search command.
    Reply(Box<Reply>),
    /// The encoded definition of an index, then each group's partial result of a query.
    Shares(Vec<Bytes>),
    /// The request ends without a result.
    Unserved(Unserved),
}

impl ClientAnswer<'_> {
    /// This part as an answer of its own, which can wait in a mailbox.
    pub fn into_owned(self) -> Answer {
        match self {
            ClientAnswer::Outcomes(outcomes, entry) => Answer::Outcomes(outcomes, entry),
            ClientAnswer::Stamped { existed, by } => {
                Answer::Stamped { existed: existed.to_vec(), by }
            }
            ClientAnswer::MayRead => Answer::MayRead,
            ClientAnswer::Job(end) => Answer::Job(end),
            ClientAnswer::Reply(reply) => Answer::Reply(reply),
            ClientAnswer::Shares(parts) => Answer::Shares(parts),
            ClientAnswer::Unserved(unserved) => Answer::Unserved(unserved),
        }
    }

    /// The reason of a failed request. Call it only after the expected kind of result has not
    /// matched.
    pub(super) fn unserved(&self) -> Unserved {
        let ClientAnswer::Unserved(unserved) = self else {
            debug_assert!(false, "the answer to another kind of request: {self:?}");
            return Unknown::Forgotten.into();
        };
        *unserved
    }
}

/// Names one request of an inbox. An inbox never uses a ticket twice.
pub type Ticket = u64;

/// The receiver of a client's or an event loop's answers. They come in any order, from any thread.
pub trait Inbox: Send + Sync {
    /// Puts an answer in. Returns true if the owner must be woken for it. If the ticket is no
    /// longer open, the answer is dropped here or by the owner.
    fn put(&self, ticket: Ticket, answer: Answer) -> bool;

    /// Wakes the owner. Called without any lock held, once for many answers.
    fn wake(&self);

    /// True if several clients may share one request of this inbox. Then each client itself
    /// forwards its commands that the log has refused, so that no client waits for the commands of
    /// another.
    fn is_shared(&self) -> bool {
        false
    }

    /// True if a write must get its result even after a long loss of the majority. A pop that
    /// ended with `UNKNOWN` and was then committed would lose its elements.
    fn outlasts_outages(&self) -> bool {
        false
    }

    /// The token of a client that can cancel its requests.
    fn cancel_token(&self) -> Option<&dyn CancelToken> {
        None
    }
}

/// Tells any thread whether a client has cancelled its requests (`shell/cancellation.rs`).
pub trait CancelToken: Send + Sync {
    /// True once the client has closed its connection. It costs a system call, and never waits.
    fn is_cancelled(&self) -> bool;
}

/// The return address of a request.
#[derive(Clone)]
pub struct ReplyTo {
    /// The inbox that the answer goes to.
    pub inbox: Arc<dyn Inbox>,
    /// The ticket of the request in that inbox.
    pub ticket: Ticket,
    /// After this time, the client no longer reads the answer.
    pub deadline: Now,
}

impl ReplyTo {
    /// True if the client has cancelled the request.
    pub fn is_cancelled(&self) -> bool {
        self.inbox.cancel_token().is_some_and(CancelToken::is_cancelled)
    }
}

impl fmt::Debug for dyn CancelToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a cancel token")
    }
}

impl fmt::Debug for ReplyTo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ticket {} until {:?}", self.ticket, self.deadline)
    }
}

/// Answers on their way. All are put into their inboxes first, then each inbox is woken once.
#[derive(Debug, Default)]
pub struct Answers {
    ready: Vec<(ReplyTo, Answer)>,
}

impl Answers {
    /// Adds an answer.
    pub fn push(&mut self, reply_to: ReplyTo, answer: Answer) {
        self.ready.push((reply_to, answer));
    }

    /// The answers that are ready, with their addresses.
    pub fn iter(&self) -> impl Iterator<Item = &(ReplyTo, Answer)> {
        self.ready.iter()
    }

    /// True if there is nothing to deliver.
    pub fn is_empty(&self) -> bool {
        self.ready.is_empty()
    }

    /// Puts the answers into their inboxes, and wakes the owners. Call it without any lock held.
    pub fn deliver(&mut self) {
        if self.ready.is_empty() {
            return;
        }
        let mut sleeping = SmallVec::<Arc<dyn Inbox>, 4>::new();
        for (reply_to, answer) in self.ready.drain(..) {
            if reply_to.inbox.put(reply_to.ticket, answer) {
                sleeping.push(reply_to.inbox);
            }
        }
        for inbox in sleeping {
            inbox.wake();
        }
    }
}

/// The part of an applied entry that a client or the replica of this node waits for.
#[derive(Debug)]
pub enum AppliedEffect {
    /// The answer to a request of this process.
    Answer(RequestId, Answer),
    /// The digest of the state at a checkpoint entry, which may take a while to compute. The
    /// replica gets it as [`CheckpointApplied`](nodesync_raft::replica::Input::CheckpointApplied),
    /// and does not wait for it.
    Digest(Index, StateDigest),
}

/// The log holds a request of a later process of the same node. Either two processes use one
/// identity, or the boot number went back. This process must stop.
#[derive(Debug)]
pub struct Superseded;

/// The id of the request in `entry`, if this process (the start `boot` of `node`) has proposed it.
pub fn own_request(entry: &Entry, node: NodeId, boot: u64) -> Option<RequestId> {
    match &entry.payload {
        Payload::Batch { proposal, .. } => {
            Some(proposal.id).filter(|id| id.node == node && id.boot == boot)
        }
        _ => None,
    }
}

/// What this node must do after an applied entry, if anything. `own` comes from [`own_request`].
///
/// # Errors
/// [`Superseded`]: the state machine has seen a later process of this node.
pub fn consequence(
    index: Index,
    own: Option<RequestId>,
    applied: Applied,
) -> Result<Option<AppliedEffect>, Superseded> {
    match (applied, own) {
        (Applied::Done(outcomes), Some(id)) => {
            Ok(Some(AppliedEffect::Answer(id, Answer::Outcomes(outcomes, index))))
        }
        (Applied::Void, Some(id)) => {
            Ok(Some(AppliedEffect::Answer(id, Answer::Unserved(Rejected::Unreadable.into()))))
        }
        (Applied::Stale, Some(_)) => Err(Superseded),
        (Applied::Checkpoint { digest }, _) => Ok(Some(AppliedEffect::Digest(index, digest))),
        // A duplicate needs no answer: the first copy has already brought it.
        _ => Ok(None),
    }
}
