//! The subscriptions of one client. The session keeps them, so that it can answer SUBSCRIBE and its
//! relatives without the node. The node keeps the listeners of each topic.

use std::collections::BTreeSet;

use crate::types::{TopicKind, Value};

/// The memory of a topic besides its name, here and in the node's table.
const TOPIC_BYTES: usize = 256;

/// The topics of a client, by kind.
#[derive(Debug, Default)]
pub struct Topics {
    channels: BTreeSet<Value>,
    patterns: BTreeSet<Value>,
    shard: BTreeSet<Value>,
    commands: BTreeSet<Value>,
    bytes: usize,
}

/// A change of a client's subscriptions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listening {
    /// True for SUBSCRIBE, false for UNSUBSCRIBE.
    pub begins: bool,
    /// The changed topics. It has none that was already subscribed, or already unsubscribed.
    pub topics: Vec<(TopicKind, Value)>,
    /// True if the tracking of keys ends, too.
    pub ends_tracking: bool,
}

impl Topics {
    /// The names of one kind.
    pub fn of(&self, kind: TopicKind) -> &BTreeSet<Value> {
        match kind {
            TopicKind::Channel => &self.channels,
            TopicKind::Pattern => &self.patterns,
            TopicKind::Shard => &self.shard,
            TopicKind::Commands => &self.commands,
        }
    }

    fn of_mut(&mut self, kind: TopicKind) -> &mut BTreeSet<Value> {
        match kind {
            TopicKind::Channel => &mut self.channels,
            TopicKind::Pattern => &mut self.patterns,
            TopicKind::Shard => &mut self.shard,
            TopicKind::Commands => &mut self.commands,
        }
    }

    /// Adds a topic. False if the client listened to it already.
    pub fn add(&mut self, kind: TopicKind, name: &Value) -> bool {
        let is_new = self.of_mut(kind).insert(name.clone());
        self.bytes += if is_new { TOPIC_BYTES + 2 * name.len() } else { 0 };
        is_new
    }

    /// Removes a topic. False if the client did not listen to it.
    pub fn remove(&mut self, kind: TopicKind, name: &[u8]) -> bool {
        let was_there = self.of_mut(kind).remove(name);
        self.bytes -= if was_there { TOPIC_BYTES + 2 * name.len() } else { 0 };
        was_there
    }

    /// Removes all topics and returns them.
    pub fn take(&mut self) -> Vec<(TopicKind, Value)> {
        let Topics { channels, patterns, shard, commands, .. } = std::mem::take(self);
        let named = |kind| move |name| (kind, name);
        let channels = channels.into_iter().map(named(TopicKind::Channel));
        let patterns = patterns.into_iter().map(named(TopicKind::Pattern));
        let shard = shard.into_iter().map(named(TopicKind::Shard));
        let commands = commands.into_iter().map(named(TopicKind::Commands));
        channels.chain(patterns).chain(shard).chain(commands).collect()
    }

    /// The number in the reply to a command about topics of this kind. Redis counts channels and
    /// patterns together.
    pub fn count(&self, kind: TopicKind) -> i64 {
        let count = match kind {
            TopicKind::Channel | TopicKind::Pattern => self.channels.len() + self.patterns.len(),
            TopicKind::Shard => self.shard.len(),
            TopicKind::Commands => self.commands.len(),
        };
        count as i64
    }

    /// The memory of the topics, including that in the node's table.
    pub fn own_bytes(&self) -> usize {
        self.bytes
    }
}
