//! Publish and subscribe: messages to the clients of this node, and to the other nodes over the
//! links.
//!
//! All publishers share the lock of the table of listeners. Lock order: this one, then that of a
//! client's messages, then that of a loop's mailbox. Nothing else is waited for while it is held.
//!
//! # The path of a message
//!
//! 1. SUBSCRIBE: `src/protocol/command/pubsub.rs:subscribe` notes the channel in the session, and
//!    `listen` notes the client in the node's table (`src/service/subscriptions.rs:change`). With
//!    `--io threads` the client moves to a poll loop
//!    (`src/node/clients/threads.rs:move_to_a_loop`).
//! 2. PUBLISH: `publish` serves this node's listeners, numbers the message and gives it to each
//!    link (`src/node/core.rs:relay`). No replica takes part. `src/node/peers/link.rs:gather` sends
//!    the message behind the replica's messages (`src/node/peers/relay.rs:put_part`).
//! 3. On the other nodes `relayed` takes it; `src/service/subscriptions.rs:is_news` drops late
//!    messages and copies.
//! 4. `src/service/subscriptions.rs:publish` finds the listeners.
//!    `src/node/clients/registry.rs:tell` queues the message for each, and closes a client that
//!    does not read. Keyspace notifications come the same way, from the apply thread of each node
//!    (`tell_changes`).
//! 5. `src/node/clients/loops.rs:tell` and `src/node/clients/conn.rs:take_pushes` write it between
//!    two replies. `src/protocol/push.rs:encoded` makes its bytes once for each protocol.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};

use super::clients::{ConnectedClient, Said};
use super::shared::Shared;
use crate::clock::wall_micros;
use crate::protocol::{EventClasses, Listening, MonitorLine, Push, Question, Reply};
use crate::service::groups::GroupInput;
use crate::service::{Heard, Listeners, Subscriptions, notify};
use crate::store::Change;
use crate::types::{NodeId, Publication, Relayed};

type ClientSubscriptions = Subscriptions<Arc<ConnectedClient>>;
type ClientListeners = Listeners<Arc<ConnectedClient>>;

/// The listeners of a node, and its publications.
#[derive(Default)]
pub struct PubSub {
    subscriptions: RwLock<ClientSubscriptions>,
    /// True while a client uses MONITOR. Each turn of a client reads it.
    is_monitored: AtomicBool,
    /// The number of this node's latest publication. It stays locked until all links have the
    /// publication, which keeps their order.
    latest: Mutex<u64>,
    /// Locked until the listeners have the message, which keeps the order of messages.
    heard: Mutex<Heard>,
    /// The classes of keyspace notifications: `notify-keyspace-events`.
    events: AtomicU16,
    /// The number of clients closed since the start because they did not read their messages.
    pub closed: AtomicU64,
    /// The number of lost publications, counted once for each peer.
    pub lost: AtomicU64,
}

impl PubSub {
    /// Changes the subscriptions of a client.
    pub fn listen(&self, client: &Arc<ConnectedClient>, listening: &Listening) {
        if !listening.topics.is_empty() {
            let mut subscriptions = self.subscriptions.write();
            subscriptions.change(client.id, client, listening);
            self.is_monitored.store(!subscriptions.monitors().is_empty(), Ordering::Relaxed);
        }
    }

    /// True while a client uses MONITOR.
    pub fn is_monitored(&self) -> bool {
        self.is_monitored.load(Ordering::Relaxed)
    }

    /// Sends commands to the clients that use MONITOR: those of the client at `address`, if it is
    /// this node's, and those of its scripts.
    pub fn show(
        &self,
        shared: &Shared,
        address: impl Into<Option<SocketAddr>>,
        lines: &[MonitorLine],
    ) {
        let (address, micros) = (address.into(), wall_micros());
        let (seconds, micros) = (micros / 1_000_000, micros % 1_000_000);
        self.tell(shared, |subscriptions, tell| {
            for MonitorLine { database, is_of_script, words } in lines {
                let address = address.filter(|_| !is_of_script);
                let caller = address.map_or("lua".to_owned(), |address| address.to_string());
                let line = format!("{seconds}.{micros:06} [{database} {caller}] {words}");
                tell(Push::new(Reply::Status(line)), subscriptions.monitors());
            }
        });
    }

    /// Answers PUBLISH and PUBSUB.
    pub fn answer(&self, shared: &Shared, question: &Question) -> Reply {
        let number = |count: usize| Reply::Integer(count as i64);
        match question {
            Question::Publish(publication) => number(self.publish(shared, publication)),
            Question::ActiveChannels { kind, pattern } => {
                let names = self.subscriptions.read().active(*kind, pattern.as_deref());
                Reply::Array(names.into_iter().map(Reply::Bulk).collect())
            }
            Question::Listeners { kind, names } => {
                let subscriptions = self.subscriptions.read();
                let count = |name| number(subscriptions.listeners(*kind, name));
                let pairs = names.iter().flat_map(|name| [Reply::Bulk(name.clone()), count(name)]);
                Reply::Array(pairs.collect())
            }
            _ => number(self.counts()[1]),
        }
    }

    /// The numbers of distinct channels, patterns and shard channels with listeners.
    pub fn counts(&self) -> [usize; 3] {
        self.subscriptions.read().counts()
    }

    /// Sends a client's message to the listeners on all nodes. Returns the number of listeners on
    /// this node, as in a Redis Cluster: to count the others, the publisher would have to wait for
    /// them.
    fn publish(&self, shared: &Shared, publication: &Publication) -> usize {
        self.tell_other_groups(shared, publication);
        self.publish_in_group(shared, publication)
    }

    /// Sends a message to the listeners in all other groups.
    pub fn tell_other_groups(&self, shared: &Shared, publication: &Publication) {
        if shared.store.layout_revision() > 0 {
            shared.groups.give(GroupInput::Published(publication.clone()));
        }
    }

    /// Sends a message to the listeners in this group. Returns their number on this node.
    pub fn publish_in_group(&self, shared: &Shared, publication: &Publication) -> usize {
        let count = self.deliver(shared, publication);
        if shared.core.has_links() {
            let mut latest = self.latest.lock();
            *latest += 1;
            let (boot, number, publication) = (shared.boot, *latest, publication.clone());
            let lost = shared.core.relay(&Arc::new(Relayed { boot, number, publication }));
            self.lost.fetch_add(lost as u64, Ordering::Relaxed);
        }
        count
    }

    /// Delivers a publication of another node.
    pub fn relayed(&self, shared: &Shared, from: NodeId, relayed: &Relayed) {
        let mut heard = self.heard.lock();
        if heard.is_news(from, relayed) {
            self.deliver(shared, &relayed.publication);
        }
    }

    /// CONFIG SET notify-keyspace-events.
    pub fn set_events(&self, letters: &str) {
        let classes = EventClasses::parse(letters).unwrap_or_default();
        self.events.store(classes.bits(), Ordering::Relaxed);
    }

    /// True if keyspace notifications are on.
    pub fn wants_changes(&self) -> bool {
        self.events.load(Ordering::Relaxed) != 0
    }

    /// Sends keyspace notifications to the listeners on this node. The other nodes apply the same
    /// log and notify their own clients.
    pub fn tell_changes(&self, shared: &Shared, changes: &[Change]) {
        let classes = EventClasses::from_bits(self.events.load(Ordering::Relaxed));
        if self.counts()[..2] == [0, 0] {
            return;
        }
        for change in changes {
            notify(classes, change, |publication| _ = self.deliver(shared, publication));
        }
    }

    /// The reply to PUBLISH in a script, whose message leaves only with its entry.
    pub fn count_listeners(&self, publication: &Publication) -> Reply {
        Reply::Integer(self.subscriptions.read().publish(publication, |_, _| {}) as i64)
    }

    /// Delivers a message to the listeners on this node. Returns their number.
    pub fn deliver(&self, shared: &Shared, publication: &Publication) -> usize {
        self.tell(shared, |subscriptions, tell| subscriptions.publish(publication, tell))
    }

    /// Lets `say` deliver messages, and closes clients that do not read theirs.
    fn tell<T>(
        &self,
        shared: &Shared,
        say: impl FnOnce(&ClientSubscriptions, &mut dyn FnMut(Push, &ClientListeners)) -> T,
    ) -> T {
        let (memory, bytes_max) =
            (&shared.clients.memory, shared.server_info.limits.push_bytes_max);
        let mut closed = Vec::new();
        let result = say(&self.subscriptions.read(), &mut |push, listeners| {
            let said = Said::new(push, memory);
            closed.extend(
                listeners.values().filter(|client| !client.tell(&said, bytes_max)).cloned(),
            );
        });
        for client in closed {
            self.closed.fetch_add(1, Ordering::Relaxed);
            shared.folds.warn(&format!(
                "Closed a client at {}: it did not read its messages",
                client.address.ip()
            ));
        }
        // Each of these clients may be below its limit, and all together above theirs.
        if memory.is_over() {
            shared.clients.make_room();
        }
        result
    }
}
