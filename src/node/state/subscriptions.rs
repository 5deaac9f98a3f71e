//! The pub/sub subscriptions of this node's clients, including MONITOR, keyspace notifications and
//! Sentinel events. `pubsub.rs` delivers the messages.
//!
//! Most nodes have no subscribers. So atomic flags say whether a table is in use, and the request
//! path takes no lock to find that out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use nodesync_base::types::{Publication, Value};
use nodesync_protocol::{EventClasses, Reply, ShardNode, SubscriptionChange};
use nodesync_service::{
    DuplicateFilter, Listeners, Marker, MasterWatch, MessageOrder, SentinelHosts, SubscribersQuery,
    Subscriptions, keyspace_topics,
};
use parking_lot::{Mutex, RwLock};

use crate::clients::memory::ClientMemory;
use crate::clients::registry::ConnectedClient;

pub(super) type ClientSubscriptions = Subscriptions<Arc<ConnectedClient>>;
pub(super) type ClientListeners = Listeners<Arc<ConnectedClient>>;

/// The master that a node has last announced as a Redis Sentinel.
#[derive(Default)]
pub struct AnnouncedMaster {
    pub watch: MasterWatch,
    /// The master's address, kept because the node may have left the group when the next master is
    /// announced.
    pub master: Option<ShardNode>,
}

/// The position in the sequence of pub/sub messages that this node sends directly to its peers.
#[derive(Default)]
pub(super) struct OutgoingSequence {
    /// The number of the latest message.
    pub number: u64,
    /// The marker that must precede the next message. It gives the position of a log entry among
    /// the direct messages, so that peers keep the order of a script's messages and direct ones.
    pub marker: Option<Marker>,
}

/// The subscribers that a message is for.
#[derive(Clone, Copy)]
pub(super) enum SubscriberScope {
    All,
    /// The subscribers that get the keyspace notifications of other Raft groups.
    OfKeyspace,
}

/// The subscription tables of a node, and the state that keeps its messages in order.
#[derive(Default)]
pub struct PubSub {
    pub(super) subscriptions: Arc<RwLock<ClientSubscriptions>>,
    /// The subscriptions that get only the events of Sentinel.
    pub(super) sentinel_only: RwLock<ClientSubscriptions>,
    /// The subscriptions that also get the keyspace notifications of other groups.
    pub(super) of_keyspace: RwLock<ClientSubscriptions>,
    /// True while `of_keyspace` is not empty. Each iteration of the thread `groups` reads this
    /// flag.
    has_keyspace_listeners: AtomicBool,
    /// The master that the listeners of Sentinel's events know.
    pub announced: Mutex<AnnouncedMaster>,
    /// The hosts that use Sentinel.
    pub sentinel_hosts: Mutex<SentinelHosts>,
    /// True while a client uses MONITOR. Every batch of commands reads this flag.
    is_monitored: AtomicBool,
    /// Locked until a message is queued on all links, so that all peers get the same order.
    pub(super) sent: Mutex<OutgoingSequence>,
    /// The messages that wait for earlier ones. Locked until the subscribers have the released
    /// messages.
    pub(super) order: Mutex<MessageOrder<(SubscriberScope, Publication)>>,
    /// True while `order` holds messages back. Otherwise a message needs no lock.
    pub(super) is_holding: AtomicBool,
    /// Locked until the listeners have the message, which keeps the order of messages.
    pub(super) heard: Mutex<DuplicateFilter>,
    /// The classes of keyspace notifications: `notify-keyspace-events`.
    pub(super) events: AtomicU32,
    /// The number of clients closed since the start because they did not read their messages.
    pub closed: AtomicU64,
    /// The number of lost publications, counted once for each peer.
    pub lost: AtomicU64,
}

impl PubSub {
    /// Changes the subscriptions of a client, and counts the tables' growth as client memory.
    pub fn listen(
        &self,
        client: &Arc<ConnectedClient>,
        listening: &SubscriptionChange,
        memory: &ClientMemory,
    ) {
        if listening.topics.is_empty() {
            return;
        }
        let change = |table: &mut ClientSubscriptions, listening: &SubscriptionChange| {
            let before = table.own_bytes();
            let bytes = table.change(client.id, client, listening);
            let (old, new) = if listening.begins { (0, bytes) } else { (bytes, 0) };
            client.exchange_table_bytes(old, new);
            memory.exchange_shared(before, table.own_bytes());
        };
        // A client may have subscribed before AUTH, so a subscription ends in both tables.
        if listening.is_sentinel_only || !listening.begins {
            change(&mut self.sentinel_only.write(), listening);
        }
        if let Some(listening) = keyspace_topics(listening) {
            let mut table = self.of_keyspace.write();
            change(&mut table, &listening);
            self.has_keyspace_listeners.store(table.counts() != [0; 3], Ordering::Relaxed);
        }
        if !listening.is_sentinel_only {
            let mut subscriptions = self.subscriptions.write();
            change(&mut subscriptions, listening);
            self.is_monitored.store(!subscriptions.monitors().is_empty(), Ordering::Relaxed);
        }
    }

    /// True while a client uses MONITOR.
    pub fn is_monitored(&self) -> bool {
        self.is_monitored.load(Ordering::Relaxed)
    }

    /// The numbers of distinct channels, patterns and shard channels with listeners.
    pub fn counts(&self) -> [usize; 3] {
        self.subscriptions.read().counts()
    }

    /// The numbers of subscribers by topic, for PUBSUB ([`Subscriptions::count`]).
    pub fn subscribers(&self, query: &SubscribersQuery) -> BTreeMap<Value, u64> {
        self.subscriptions.read().count(query)
    }

    /// The classes of notifications for which this node asks the other groups.
    pub fn wanted_of_other_groups(&self) -> EventClasses {
        let is_heard = self.has_keyspace_listeners.load(Ordering::Relaxed);
        EventClasses::from_bits(if is_heard { self.events.load(Ordering::Relaxed) } else { 0 })
    }

    /// CONFIG SET notify-keyspace-events.
    pub fn set_events(&self, classes: EventClasses) {
        self.events.store(classes.bits(), Ordering::Relaxed);
    }

    /// True if keyspace notifications are on.
    pub fn wants_changes(&self) -> bool {
        self.events.load(Ordering::Relaxed) != 0
    }

    /// True if the notifications about the fields of hashes are on.
    pub fn wants_subkeys(&self) -> bool {
        EventClasses::from_bits(self.events.load(Ordering::Relaxed)).has_subkeys()
    }

    /// A function that counts the listeners of a message, for the store's writer.
    pub fn listener_count(&self) -> Box<dyn Fn(&Publication) -> usize + Send + Sync> {
        let table = Arc::clone(&self.subscriptions);
        Box::new(move |publication| table.read().publish(publication, |_, _| {}))
    }

    /// The reply to PUBLISH in a script, whose message leaves only with its entry.
    pub fn count_listeners(&self, publication: &Publication) -> Reply {
        Reply::Integer(self.subscriptions.read().publish(publication, |_, _| {}) as i64)
    }
}
