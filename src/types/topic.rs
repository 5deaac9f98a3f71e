//! Publish and subscribe: the things that clients listen to, and the messages for them.

use super::Value;

/// The kinds of topics. Each has names of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicKind {
    /// A channel (SUBSCRIBE, PUBLISH).
    Channel,
    /// A glob pattern of channels (PSUBSCRIBE).
    Pattern,
    /// A shard channel (SSUBSCRIBE, SPUBLISH).
    Shard,
    /// The commands that clients of this node call (MONITOR). It has one topic, without a name.
    Commands,
}

impl TopicKind {
    /// All kinds, in the order of their declaration.
    pub const ALL: [TopicKind; 4] =
        [TopicKind::Channel, TopicKind::Pattern, TopicKind::Shard, TopicKind::Commands];
}

/// A client's message to all that listen to a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    /// True for a shard channel, which no pattern matches.
    pub is_sharded: bool,
    /// The channel.
    pub channel: Value,
    /// The message.
    pub message: Value,
}

/// A publication on its way to the other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relayed {
    /// The sender's process, see [`RequestId::boot`](super::RequestId::boot).
    pub boot: u64,
    /// Grows within the process.
    pub number: u64,
    /// The publication.
    pub publication: Publication,
}
