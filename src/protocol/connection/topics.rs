//! The subscriptions of one client. The session keeps them, so that it can answer SUBSCRIBE and its
//! relatives without the node. The node keeps the listeners of each topic.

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
pub struct Listening {
    /// True for SUBSCRIBE, false for UNSUBSCRIBE.
    pub begins: bool,
    /// The changed topics. It has none that was already subscribed, or already unsubscribed.
    pub topics: Vec<(TopicKind, Value)>,
    /// True if the tracking of keys ends, too.
    pub ends_tracking: bool,
    /// True if the client subscribes without authentication, or at `--sentinel-port`. It then gets
    /// only the events of Sentinel, whatever its patterns match.
    pub is_sentinel_only: bool,
    /// See [`Profile::is_slot_aware`](crate::Profile::is_slot_aware).
    pub is_slot_aware: bool,
}

impl Topics {
    /// The names of one kind.
    pub fn of(&self, kind: TopicKind) -> &BTreeSet<Value> {
        &self.names[kind as usize]
    }

    /// Adds a topic. False if the client listened to it already.
    pub fn add(&mut self, kind: TopicKind, name: &Value) -> bool {
        let is_new = self.names[kind as usize].insert(name.clone());
        self.bytes += if is_new { name_bytes(name) } else { 0 };
        is_new
    }

    /// Removes a topic. False if the client did not listen to it.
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

    /// The number in the reply to a command about topics of this kind. Redis counts channels and
    /// patterns together.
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
