//! Makes several Raft groups look like one Redis server.
//!
//! Each group owns some of the hash slots, and a client may send any command to any node. This
//! crate takes a command to the groups that own its keys, serves such commands for other nodes,
//! runs transactions across groups, and moves slots. `docs/internals/groups.md` has the protocols.
//! This file has the crate's event loop, [`Groups::work`].
//!
//! # How it runs
//!
//! The crate does no I/O. One thread of each node gives [`GroupInput`]s to [`Groups::work`], which
//! acts through the trait [`GroupNode`]. One such call is a *turn*. The simulator runs the same
//! code under virtual time.
//!
//! Everything between groups is a *call*: a request that any member of a group can answer, and that
//! is repeated at the next member until one does. Calls may be lost or arrive twice, so no call
//! decides anything. Each decision is an entry in the log of exactly one group.
//!
//! ```text
//!            the client's node                         a member of the owning group
//!
//!  connection ─▶ routing ─▶ transactions
//!                   │            │
//!                   ▼            ▼
//!  moves, gossip ─▶     calls       ─ ─ ─ wire ─ ─ ─▶  gateway ─▶ log, store, scripts
//! ```
//!
//! To follow a SET for another group's key, read `routing/router.rs`, `calls/mod.rs` and
//! `gateway/mod.rs`, in this order.
//!
//! # The modules
//!
//! Each module uses only those below it in this table.
//!
//! | module | job |
//! |---|---|
//! | `gateway` | serves the calls that arrive at this node |
//! | `routing` | takes the requests of this node's clients to the owners of their keys |
//! | `transactions` | two-phase commit for keys in several groups, and its recovery |
//! | `moves` | a leader moves slots to another group |
//! | `search` | a search query over all groups, on a consistent cut |
//! | `blocking` | BLPOP and its kin on the keys of another group |
//! | `listening` | pub/sub, keyspace notifications and `CHANGES` across groups |
//! | `backup` | a backup of all groups at one instant |
//! | `gossip` | groups exchange layouts and metadata, and find each other |
//! | `calls` | delivers a call despite failed members; streams long responses |
//! | `compat` | the older forms of calls and responses, for rolling upgrades |
//! | `topology` | this node's hints about slot owners, members and feature levels |
//! | `node` | the trait through which the crate reaches its node |
//! | `wire` | calls and responses, and their encoding |
//!
//! Most parts have the same four methods. `take` accepts a request, `tick` does the work that is
//! due, `ended` accepts the result of a call, and `next_at` says when `tick` has work again.
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | layout | a log's record of the groups, the slot owners, and the move under way |
//! | metadata group | the group that owns users, function libraries and index definitions |
//! | level | a group's feature level: which calls and entries all its members can read |
//! | shell | the part of a node that proposes writes and asks for a ReadIndex |
//! | outcome | the result of one command, before it is rendered as a reply |
//! | job | script commands of one connection, which run together |
//! | eventual write | a write that a node acknowledges at once, and later *drains* into the log |
//! | cold value | a value that is on disk only; a *reader* thread loads it |
//! | working memory | a node's budget for the requests under way |

#![warn(clippy::unwrap_used)]

mod backup;
mod blocking;
mod calls;
mod compat;
mod gateway;
mod gossip;
mod listening;
mod moves;
mod node;
mod routing;
mod search;
mod topology;
mod transactions;
mod wire;

use std::mem;
use std::sync::Arc;

use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::{Index, Key, Level, Publication};
use nodesync_base::values::cold;
use nodesync_protocol::JobEnd;
use nodesync_store::{Change, Snapshot, Store};

use self::backup::BackupCoordinator;
pub use self::backup::{BackupDelivery, BackupReader, SnapshotBytes};
use self::blocking::remote_waits::RemoteWaits;
pub use self::calls::long_calls::{LongCall, LongCalls};
use self::calls::offers::Offers;
use self::calls::{Calls, Context, OWN, Purpose};
use self::compat::polls::{self, Polls};
use self::gateway::{Gateway, respond};
use self::gossip::discovery::Discovery;
use self::gossip::{Gossip, discovery};
use self::listening::ClusterListeners;
use self::listening::relay::Relay;
use self::moves::mover::Mover;
use self::node::Origin;
pub use self::node::{
    GroupNode, GroupSettings, GroupStatus, LinkId, StreamingSizes, TransactionEnd,
    TransactionReport,
};
use self::routing::fetches::Fetches;
use self::routing::remote_replies::RemoteReplies;
use self::routing::router::Router;
use self::search::scatter_search::ScatterSearches;
pub use self::topology::hints::ClusterTopology;
use self::topology::hints::Hints;
use self::transactions::Coordinator;
pub use self::wire::listen_calls::{GroupPage, ListenCall, ListenReply};
pub use self::wire::message::{
    Addressed, BackupId, Body, Call, Description, Execute, MoveProgress, Response, Roster,
};
use nodesync_script_runs::speculation::Speculation;
use nodesync_service::ForwardedRequest;
use nodesync_service::SearchEnd;
use nodesync_service::Wants;
use nodesync_service::{Answer, Answers, ReplyTo, Ticket};

/// An event for [`Groups`].
#[derive(Debug)]
pub enum GroupInput {
    /// A request of this node's clients that needs another group, or a transaction.
    Forwarded(ForwardedRequest, ReplyTo),
    /// An encoded [`Addressed`] has come under the caller's number.
    #[expect(missing_docs, reason = "the fields are what their names say")]
    Call { link_id: LinkId, number: u64, bytes: bytes::Bytes },
    /// An encoded [`Response`] has come to the call with this number.
    Response(u64, bytes::Bytes),
    /// The call with this number has certainly not left this node.
    Unsent(u64),
    /// The link to this address has ended. Calls on it may have arrived, and get no response.
    LinkLost(String),
    /// The local replica's answer to [`GroupNode::ask`], with the ticket (the id) of that request.
    Answer(Ticket, Answer),
    /// The end of a job of [`GroupNode::submit`].
    JobEnded(Ticket, JobEnd),
    /// The end of a job of [`GroupNode::search`].
    Searched(Ticket, SearchEnd),
    /// A job of [`GroupNode::load`] has ended.
    Loaded,
    /// The script runner has finished one run of a transaction of [`GroupNode::speculate`].
    Speculated(Ticket, Box<Speculation>),
    /// These keys have got elements. [`GroupNode::watch_filled`] starts these inputs.
    Filled(Vec<Key>),
    /// A flush may have changed any watched key.
    Cleared,
    /// The elements that this node's blocked clients wait for at these keys of other groups.
    Wants(Vec<(Key, Wants)>),
    /// The changes of a log entry, without values. [`GroupNode::watch_changes`] starts these.
    Changed(Index, Vec<Change>),
    /// A client of this node has published this message.
    Published(Publication),
    /// This reader wants a backup of all groups.
    BackUp(Arc<dyn BackupReader>),
    /// The result of [`GroupNode::take_snapshot`].
    SnapshotTaken(BackupId, Box<Snapshot>),
    /// The result of [`GroupNode::write_snapshot`], or the reason why there is none.
    SnapshotWritten(BackupId, Result<Box<dyn SnapshotBytes>, String>),
}

/// All that one node does with other groups, as a state machine without I/O.
#[derive(Debug)]
pub struct Groups {
    settings: GroupSettings,
    calls: Calls,
    offers: Offers,
    fetches: Fetches,
    replies: RemoteReplies,
    hints: Hints,
    router: Router,
    waits: RemoteWaits,
    coordinator: Coordinator,
    gateway: Gateway,
    gossip: Gossip,
    mover: Mover,
    polls: Polls,
    relay: Relay,
    listeners: ClusterListeners,
    searches: ScatterSearches,
    backups: BackupCoordinator,
    discovery: Discovery,
}

impl Groups {
    /// Starts without calls, and without knowledge beyond the node's own log.
    pub fn new(settings: GroupSettings) -> Groups {
        Groups {
            coordinator: Coordinator::new(&settings),
            settings,
            calls: Calls::default(),
            offers: Offers::default(),
            fetches: Fetches::default(),
            replies: RemoteReplies::default(),
            hints: Hints::default(),
            router: Router::default(),
            waits: RemoteWaits::default(),
            gateway: Gateway::default(),
            gossip: Gossip::default(),
            mover: Mover::default(),
            polls: Polls::default(),
            relay: Relay::default(),
            listeners: ClusterListeners::default(),
            searches: ScatterSearches::default(),
            backups: BackupCoordinator::default(),
            discovery: Discovery::default(),
        }
    }

    /// Takes these inputs, and does all that is due. Call it again when there is an input, when the
    /// store's layout has changed, when it [lags](Groups::lags), and at the time that it returns.
    #[expect(clippy::too_many_lines, reason = "two flat matches")]
    pub fn work(
        &mut self,
        node: &mut dyn GroupNode,
        inputs: impl IntoIterator<Item = GroupInput>,
    ) -> Option<Now> {
        let Groups { settings, calls, hints, router, waits, coordinator, gateway, .. } = self;
        let Groups { gossip, mover, relay, backups, discovery, .. } = self;
        let Groups { listeners, searches, offers, fetches, replies, .. } = self;
        // This thread must not read the disk: all forwarded requests of the node wait for it.
        let _rule = cold::forbid_reads();
        let mut answers = Answers::default();
        let cx = &mut Context { node, settings, calls, offers, hints, answers: &mut answers };
        cx.hints.follow(cx.node.store());
        cx.hints.is_standby = cx.node.is_standby();
        if cx.hints.layout().is_some() && cx.hints.own_level < Level::NEWEST {
            cx.hints.own_level = cx.node.facts().level;
        }
        for input in inputs {
            let now = cx.node.now();
            match input {
                GroupInput::Forwarded(ForwardedRequest::Listen(request), reply_to) => {
                    listeners.take(cx, *request, reply_to);
                }
                GroupInput::Forwarded(ForwardedRequest::Search(call), reply_to) => {
                    searches.take(cx, call, reply_to);
                }
                GroupInput::Forwarded(ForwardedRequest::Window(id, protocol), reply_to) => {
                    replies.take(cx, id, protocol, reply_to);
                }
                GroupInput::Forwarded(request, reply_to) => router.take(cx, request, reply_to),
                GroupInput::Call { link_id, number, bytes } => {
                    gateway.take(cx, gossip, Origin::Link(link_id, number), &bytes);
                }
                GroupInput::Response(number, bytes) => {
                    cx.calls.responded(now, cx.hints, number, Response::from_bytes(&bytes).ok());
                }
                GroupInput::Unsent(number) => cx.calls.unsent(now, cx.hints, number),
                GroupInput::LinkLost(address) => cx.calls.link_lost(now, cx.hints, &address),
                GroupInput::Answer(ticket, answer) => gateway.answered(cx, ticket, answer),
                GroupInput::JobEnded(ticket, end) => gateway.job_ended(cx, ticket, end),
                GroupInput::Searched(ticket, end) => gateway.searched(cx, ticket, end),
                // The part that has started the job finds its result in the next tick.
                GroupInput::Loaded => {}
                GroupInput::Speculated(ticket, run) => coordinator.speculated(ticket, run),
                GroupInput::Filled(keys) => gateway.watchers.look_at_filled(cx.node, &keys),
                GroupInput::Cleared => gateway.watchers.look_at_all(cx.node),
                GroupInput::Wants(changes) => waits.change(cx, changes),
                GroupInput::Changed(index, changes) => gateway.listeners.changed(index, &changes),
                GroupInput::Published(publication) => relay.add(publication),
                GroupInput::BackUp(reader) => backups.begin(cx, reader),
                GroupInput::SnapshotTaken(id, taken) => gateway.backups.snapshot_taken(id, taken),
                GroupInput::SnapshotWritten(id, bytes) => gateway.backups.written(id, bytes),
            }
        }
        gateway.tick(cx);
        gateway.wanted_cuts.drain(..).for_each(|origin| backups.begin_cut(cx, origin));
        backups.begin_turn();
        // A call to this node itself may end at once, and its end may begin the next one.
        loop {
            cx.calls.tick(cx.node.now(), cx.hints);
            for (purpose, result) in mem::take(&mut cx.calls.ended) {
                match purpose {
                    Purpose::Route(number) => router.ended(cx, number, result),
                    Purpose::Fetch(number) => fetches.ended(cx, number, result),
                    Purpose::Window(id) => replies.ended(cx, id, result),
                    Purpose::Probe | Purpose::Unawaited => {}
                    Purpose::Wait(group, number) => waits.ended(cx, group, number, result),
                    Purpose::Scripts(number) => router.scripts.ended(cx, number, result),
                    Purpose::CachedKeys(group) => router.cached_keys.ended(cx, group, result),
                    Purpose::ScriptHandover(number) => gateway.handed_over(cx, number, result),
                    Purpose::Search(number) => searches.ended(cx, number, result),
                    Purpose::Move(round) => mover.ended(cx, round, result),
                    Purpose::Poll(group) => polls::take_answer(cx.hints, group, result.ok()),
                    Purpose::Gossip(call) => gossip.ended(cx, call, result),
                    Purpose::Transaction(call) => coordinator.ended(cx, call, result),
                    Purpose::Listen(purpose) => listeners.ended(cx, purpose, result),
                    Purpose::Relay(number) => relay.ended(number, &result),
                    Purpose::Backup(number, group) => backups.ended(cx, number, group, result),
                    Purpose::Discovery => discovery::ended(cx, result),
                }
            }
            fetches.tick(cx, router);
            replies.tick(cx);
            router.tick(cx, coordinator);
            waits.tick(cx);
            coordinator.tick(cx, &|request| router.is_cancelled(request));
            mover.tick(cx);
            for (group, call) in self.polls.take_due(cx.node.now(), cx.hints) {
                cx.call(group, call, Purpose::Poll(group), cx.node.now() + polls::POLL_TIMEOUT);
            }
            gossip.tick(cx);
            relay.tick(cx);
            listeners.tick(cx);
            searches.tick(cx);
            for (standby, body) in backups.tick(cx) {
                respond(cx, standby, body);
            }
            discovery.tick(cx);
            for (address, number, bytes) in mem::take(&mut cx.calls.outbox) {
                match address.as_str() {
                    OWN => gateway.take(cx, gossip, Origin::Own(number), &bytes),
                    _ => cx.node.call(&address, number, bytes),
                }
            }
            if cx.calls.ended.is_empty() && !coordinator.has_work() {
                break;
            }
        }
        answers.deliver();
        self.next_at()
    }

    fn next_at(&self) -> Option<Now> {
        let times = [
            self.calls.next_at(),
            self.offers.next_at(),
            self.fetches.next_at(),
            self.replies.next_at(),
            self.router.next_at(),
            self.waits.next_at(),
            self.coordinator.next_at(),
            self.gateway.next_at(),
            self.gossip.next_at(),
            self.mover.next_at(),
            self.listeners.next_at(),
            self.searches.next_at(),
            self.backups.next_at(),
            self.discovery.next_at(),
        ];
        times.into_iter().flatten().min()
    }

    /// The cluster as this node knows it, if that has changed since the last call.
    pub fn take_picture(&mut self) -> Option<ClusterTopology> {
        self.hints.take_picture()
    }

    /// True while a change of the store's locks must cause a turn: a call waits for a lock, or no
    /// check of the locks is scheduled.
    pub fn watches_locks(&self) -> bool {
        self.gateway.has_parked_calls() || !self.coordinator.will_look_at_locks()
    }

    /// True if the store's transaction locks have changed since the latest [`Groups::work`], and
    /// that change must cause a turn.
    pub fn lags(&self, store: &Store) -> bool {
        self.watches_locks() && self.coordinator.lags(store.groups.locks.revision())
    }

    /// True while a call waits for an element: see [`GroupNode::watch_filled`].
    pub fn has_watchers(&self) -> bool {
        !self.gateway.watchers.is_empty()
    }

    /// True while a listener needs this node's changes: see [`GroupNode::watch_changes`].
    pub fn wants_changes(&self) -> bool {
        self.gateway.listeners.wants_changes()
    }

    /// True while this node keeps a reply for another node, or another node keeps one for it.
    pub fn has_streamed_replies(&self) -> bool {
        self.replies.next_at().or(self.gateway.replies.next_at()).is_some()
    }

    /// True if no forwarded request of this node's clients is under way.
    pub fn is_idle(&self) -> bool {
        self.router.is_idle() && self.searches.is_idle()
    }

    /// Answers all forwarded requests, because the node ends.
    pub fn refuse_all(&mut self) {
        let mut answers = Answers::default();
        self.router.refuse_all(&mut answers);
        self.replies.refuse_all(&mut answers);
        self.searches.refuse_all(&mut answers);
        self.listeners.refuse_all(&mut answers);
        answers.deliver();
    }
}
