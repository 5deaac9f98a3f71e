//! The Pub/Sub subscriptions of one client. A *topic* is a channel, a pattern, a shard channel, or
//! the stream of MONITOR.
//!
//! The replies to SUBSCRIBE and UNSUBSCRIBE count the client's subscriptions, so the connection
//! keeps its own set. The node keeps the reverse index, from each topic to its subscribers, and
//! learns of each change through a [`SubscriptionChange`].

use std::collections::BTreeSet;

use nodesync_base::types::{TopicKind, Value, tree_bytes};

/// The topics of a client, by kind.
#[derive(Debug, Default)]
pub struct Topics {
    /// In the order of [`TopicKind::ALL`].
    names: [BTreeSet<Value>; 4],
    bytes: usize,
}

/// A change of a client's subscriptions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubscriptionChange {
    /// True for SUBSCRIBE, false for UNSUBSCRIBE.
    pub begins: bool,
    /// The topics that have changed. A repeated SUBSCRIBE or UNSUBSCRIBE adds none.
    pub topics: Vec<(TopicKind, Value)>,
    /// True if CLIENT TRACKING ends too.
    pub ends_tracking: bool,
    /// True if the client subscribes without authentication, or at `--sentinel-port`. It then gets
    /// only the events of Sentinel, whatever its patterns match.
    pub is_sentinel_only: bool,
    /// True if the subscriber is [a Redis Cluster client](crate::Profile::is_slot_aware).
    pub is_slot_aware: bool,
}

impl Topics {
    /// The subscribed names of one kind.
    pub fn of(&self, kind: TopicKind) -> &BTreeSet<Value> {
        &self.names[kind as usize]
    }

    /// Adds a topic. False if the client was subscribed already.
    pub fn add(&mut self, kind: TopicKind, name: &Value) -> bool {
        let is_new = self.names[kind as usize].insert(name.clone());
        self.bytes += if is_new { name_bytes(name) } else { 0 };
        is_new
    }

    /// Removes a topic. False if the client was not subscribed.
    pub fn remove(&mut self, kind: TopicKind, name: &[u8]) -> bool {
        let removed = self.names[kind as usize].take(name);
        self.bytes -= removed.as_ref().map_or(0, name_bytes);
        removed.is_some()
    }

    /// All topics.
    pub fn all(&self) -> Vec<(TopicKind, Value)> {
        let of_kind = |kind| self.of(kind).iter().map(move |name| (kind, name.clone()));
        TopicKind::ALL.into_iter().flat_map(of_kind).collect()
    }

    /// The subscription count in the reply to a command on this kind of topic. As in Redis,
    /// channels and patterns count together.
    pub fn count(&self, kind: TopicKind) -> i64 {
        let len = |kind| self.of(kind).len() as i64;
        match kind {
            TopicKind::Channel | TopicKind::Pattern => {
                len(TopicKind::Channel) + len(TopicKind::Pattern)
            }
            TopicKind::Shard | TopicKind::Commands => len(kind),
        }
    }

    /// The memory of the topics. The node counts its table itself.
    pub fn own_bytes(&self) -> usize {
        self.bytes
    }
}

/// The memory of a name in a set.
pub(super) fn name_bytes(name: &Value) -> usize {
    tree_bytes::<Value>(1) + name.record_bytes()
}
