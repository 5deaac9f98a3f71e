//! The handle of the thread `groups` (`groups/mod.rs`), which talks to the other Raft groups of a
//! sharded cluster.
//!
//! That thread owns its state alone. Other threads send it requests and new links through a
//! mailbox, and read the flags and figures that it publishes here. A client's request for keys of
//! another group is *forwarded* through that mailbox too.

use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::{fmt, io};

use mio::Waker;
use nodesync_base::types::{GroupId, Level, Unknown};
use nodesync_client::tls::Tls;
use nodesync_groups::{ClusterTopology, GroupInput};
use nodesync_raft::wire::handshake::Secret;
use nodesync_service::{Answer, Answers, ForwardedRequest, Forwarder, ReplyTo, Ticket};
use parking_lot::Mutex;

use crate::threading::mailbox::{Mail, Mailbox};
use crate::threading::waker::waker;

/// A connection to a node of another group, after its handshake.
pub struct Linked {
    pub stream: TcpStream,
    pub tls: Option<Tls>,
    /// The secret that both ends have proved.
    pub secret: Secret,
}

/// The result of a handshake, from the thread that performed it.
pub enum LinkNews {
    /// A node has connected, and will make calls.
    Accepted(Linked),
    /// This node has dialled this address, with or without success.
    Dialled(String, io::Result<Linked>),
}

/// Mail that the thread `groups` has not taken yet.
#[derive(Default)]
pub struct GroupsMail {
    pub inputs: Vec<GroupInput>,
    pub links: Vec<LinkNews>,
    /// True if the thread must work even without an input.
    is_poked: bool,
}

impl Mail for GroupsMail {
    const OWNER: &str = "the thread for other groups";

    fn has_work(&self) -> bool {
        let GroupsMail { inputs, links, is_poked } = self;
        !inputs.is_empty() || !links.is_empty() || *is_poked
    }

    fn add_answer(&mut self, ticket: Ticket, answer: Answer) {
        self.inputs.push(GroupInput::Answer(ticket, answer));
    }
}

/// The mailbox of the thread `groups`, and the state that it publishes.
pub struct GroupsThread {
    pub mailbox: Arc<Mailbox<GroupsMail, Waker>>,
    /// True while a blocking call, such as another group's BLPOP, waits for an element: then the
    /// apply thread reports the keys that have got elements.
    pub wants_filled: AtomicBool,
    /// True while a listener needs this node's changes: then the apply thread reports them.
    pub wants_changes: AtomicBool,
    /// True while the apply thread must report that the key locks of transactions have changed.
    pub wants_locks: AtomicBool,
    /// False while the thread has forwarded requests of this node's clients.
    pub is_idle: AtomicBool,
    /// The number of open links.
    pub links: AtomicUsize,
    /// This node's view of the groups. `None` in a cluster of one group.
    pub picture: Mutex<Option<ClusterTopology>>,
}

impl GroupsThread {
    /// Creates the handle of the thread that `waker` wakes.
    pub fn new(waker: Waker) -> GroupsThread {
        let mailbox = Arc::new(Mailbox::new(waker));
        let (wants_filled, links, picture) = Default::default();
        GroupsThread {
            mailbox,
            wants_filled,
            wants_changes: AtomicBool::new(false),
            wants_locks: AtomicBool::new(true),
            is_idle: AtomicBool::new(true),
            links,
            picture,
        }
    }

    /// The feature level of another group: the version of the formats that all its members
    /// understand. `None` until that group has reported it.
    pub fn level_of(&self, group: GroupId) -> Option<Level> {
        let level = self.picture.lock().as_ref()?.others.get(&group)?.1.level;
        // A restored group is at the first level until its leader has raised it.
        level.rules().has_groups.then_some(level)
    }

    /// The digest of another group's metadata, such as users and settings. `None` until that group
    /// has reported it.
    pub fn metadata_digest_of(&self, group: GroupId) -> Option<u64> {
        Some(self.picture.lock().as_ref()?.others.get(&group)?.1.metadata_digest)
    }

    /// Gives the thread an input.
    pub fn give(&self, input: GroupInput) {
        self.mailbox.post(|mail| mail.inputs.push(input));
    }

    /// Gives the thread a new link, or the reason why dialling failed.
    pub fn link(&self, news: LinkNews) {
        self.mailbox.post(|mail| mail.links.push(news));
    }

    /// Wakes the thread to look at the node's state.
    pub fn poke(&self) {
        self.mailbox.post(|mail| mail.is_poked = true);
    }

    /// A waker that pokes the thread.
    pub fn waker(&self) -> std::task::Waker {
        let mailbox = Arc::clone(&self.mailbox);
        waker(move || mailbox.post(|mail| mail.is_poked = true))
    }

    /// Fails the queued forwarded requests, and all later ones, because the thread has ended.
    pub fn close(&self) {
        let mut mail = GroupsMail::default();
        self.mailbox.close();
        self.mailbox.take(&mut mail);
        for input in mail.inputs {
            if let GroupInput::Forwarded(_, reply_to) = input {
                refuse(reply_to);
            }
        }
    }
}

/// Fails a forwarded request as "outcome unknown": it may be the rest of a batch that is partly
/// done.
fn refuse(reply_to: ReplyTo) {
    let mut answers = Answers::default();
    answers.push(reply_to, Answer::Unserved(Unknown::Stopped.into()));
    answers.deliver();
}

impl Forwarder for GroupsThread {
    fn forward(&self, request: ForwardedRequest, reply_to: ReplyTo) {
        let posted = self.mailbox.try_post(reply_to, |mail, reply_to| {
            mail.inputs.push(GroupInput::Forwarded(request, reply_to));
            self.is_idle.store(false, Ordering::Relaxed);
        });
        posted.unwrap_or_else(refuse);
    }
}

impl fmt::Debug for GroupsThread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GroupsThread")
    }
}
