//! The state that makes a world one group of several: its place in the cluster, and the thread of
//! each process that drives the real [`Groups`]. A cluster of one group has none of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::groups::{Layout, TransactionId};
use nodesync_base::types::{Database, Entry, Index, Publication, Term};
use nodesync_groups::{GroupInput, GroupSettings, Groups, LinkId};
use nodesync_protocol::EventClasses;
use nodesync_service::{
    Answer, ForwardedRequest, Forwarder, Inbox, InvalidatedKeys, ReplyTo, Ticket,
};
use nodesync_store::Snapshot;
use parking_lot::Mutex;

use crate::trace::mix_bytes;

/// The hash tags of all keys. Few slots then hold many keys, so each move concerns many clients.
pub const TAGS: [&str; 6] = ["{a}", "{b}", "{c}", "{d}", "{e}", "{f}"];

/// The database of the keys that never change.
pub const CONSTANTS: Database = Database(2);

/// From this number on, the way to the client of a job is the ticket of a call.
pub const FORWARDED: usize = usize::MAX / 2;

/// A world's part in a cluster of several groups.
#[derive(Debug)]
pub struct Membership {
    /// The place of the world in its cluster. The first group numbers the others as they come.
    pub place: usize,
    /// The moment at which the world begins.
    pub since: Now,
    /// The state that it is founded from, until a node has it.
    pub backup: Option<Snapshot>,
    /// The settings of its nodes, except for id and boot.
    pub settings: GroupSettings,
    /// True once any group was restored: older values may then come back.
    pub has_seen_restore: bool,
    /// The committed layout of the group.
    pub layout: Option<Arc<Layout>>,
    /// Newly committed entries, for the checks of the cluster.
    pub committed: Vec<Entry>,
    /// Messages on their way out, with the nodes that have sent them.
    pub outbox: Vec<(usize, Sent)>,
}

/// A message that leaves the thread for groups.
#[derive(Debug)]
pub enum Sent {
    Call(String, u64, Bytes),
    Response(LinkId, u64, Bytes),
    /// For the listeners of the node's own group.
    Publication(Publication),
    /// For the listeners of the node itself.
    Delivery(Publication),
}

/// The thread of a process that works for its groups.
#[derive(Debug)]
pub struct GroupThread {
    pub groups: Groups,
    pub inbox: Arc<GroupInbox>,
    /// True if its group must enter a cluster before it serves.
    pub extends: bool,
    /// The time that [`Groups::work`] has asked for, on the node's clock.
    pub due: Option<Now>,
    /// The true time of its next turn.
    pub turn_at: Option<Now>,
    /// The revisions of layout and users, and the applied term, at its latest turn, …
    pub seen: (u64, u64, Term),
    /// … and the moment at which they last changed, on the node's clock.
    pub seen_since: Now,
    /// The moment at which a mutant first saw each transaction.
    pub spoilt_since: BTreeMap<TransactionId, Now>,
    /// For a mutant: the index of a backup's hold, until its release.
    pub hold: Option<Index>,
    /// The keyspace notifications that a client of its node listens to, …
    pub wanted_events: EventClasses,
    /// … and those that have come since the latest look.
    pub notifications: Vec<Publication>,
    /// The invalidations that have come for a client that tracks all keys (BCAST).
    pub invalidations: Vec<InvalidatedKeys>,
}

impl GroupThread {
    /// A thread whose first turn is due at once.
    pub fn new(settings: GroupSettings) -> GroupThread {
        let extends = settings.extends.is_some();
        let groups = Groups::new(settings);
        GroupThread {
            groups,
            inbox: Default::default(),
            extends,
            due: Some(Now(0)),
            turn_at: Default::default(),
            seen: Default::default(),
            seen_since: Default::default(),
            spoilt_since: Default::default(),
            hold: Default::default(),
            wanted_events: EventClasses::default(),
            notifications: Vec::new(),
            invalidations: Vec::new(),
        }
    }
}

/// The inputs that the thread has not taken yet.
#[derive(Debug, Default)]
pub struct GroupInbox(pub Mutex<Vec<GroupInput>>);

impl GroupInbox {
    /// Adds an input. `Threads::wake_groups` looks into every inbox after each event.
    pub fn push(&self, input: GroupInput) {
        self.0.lock().push(input);
    }
}

impl Inbox for GroupInbox {
    fn put(&self, ticket: Ticket, answer: Answer) -> bool {
        self.push(GroupInput::Answer(ticket, answer));
        false
    }

    fn wake(&self) {}
}

impl Forwarder for GroupInbox {
    fn forward(&self, request: ForwardedRequest, reply_to: ReplyTo) {
        self.push(GroupInput::Forwarded(request, reply_to));
    }
}

/// A node of a cluster: the place of its group, and its place in that group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub group: usize,
    pub node: usize,
}

impl Address {
    /// The address as the product knows it.
    pub fn text(self) -> String {
        format!("{}:{}", self.group, self.node)
    }

    /// The reverse of [`Address::text`].
    pub fn parse(text: &str) -> Address {
        let numbers = text.split_once(':').and_then(|(a, b)| a.parse().ok().zip(b.parse().ok()));
        let (group, node) = numbers.expect("nodes know only the addresses of the simulator");
        Address { group, node }
    }
}

/// The key with one of the [`TAGS`]. In `hash/field` the tag belongs to the hash. The key is in
/// database 0, because each further database makes the many snapshots of a run slower.
pub fn tagged(key: &[u8]) -> Vec<u8> {
    let (_, key) = Database::split(key);
    if key.contains(&b'{') {
        return key.to_vec();
    }
    let (name, field) = key.split_at(key.iter().position(|it| *it == b'/').unwrap_or(key.len()));
    let tag = TAGS[(mix_bytes(0, name) % TAGS.len() as u64) as usize];
    [name, tag.as_bytes(), field].concat()
}

/// The names of the keys that never change, two for each tag.
pub fn constants() -> impl Iterator<Item = String> {
    (0..2).flat_map(|number| TAGS.map(|tag| format!("c{number}{tag}")))
}
