//! Publish and subscribe: the things that clients listen to, and the messages for them.

use super::Value;
use crate::codec::byte_form;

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

byte_form!(struct Relayed { boot, number, publication });

/// The channels of a node as a Redis Sentinel. No client may publish on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SentinelChannel {
    /// The group has a new master.
    SwitchMaster,
    /// A replica of the new master.
    Replica,
    /// This node has lost the master.
    Down,
    /// This node has found the same master again.
    Back,
    /// Only between nodes: the address of a host that uses Sentinel, or the sender's ports.
    Host,
}

impl SentinelChannel {
    const ALL: [Self; 5] = [Self::SwitchMaster, Self::Replica, Self::Down, Self::Back, Self::Host];

    /// The channel with this name, if it is one of Sentinel.
    pub fn named(name: &[u8]) -> Option<SentinelChannel> {
        Self::ALL.into_iter().find(|channel| channel.name().as_bytes() == name)
    }

    /// A message on this channel.
    pub fn message(self, text: String) -> Publication {
        let (channel, message) = (self.name().as_bytes().into(), text.as_bytes().into());
        Publication { is_sharded: false, channel, message }
    }

    fn name(self) -> &'static str {
        match self {
            Self::SwitchMaster => "+switch-master",
            Self::Replica => "+slave",
            Self::Down => "+sdown",
            Self::Back => "-sdown",
            Self::Host => "__sentinel__:host",
        }
    }
}

impl Publication {
    /// Its approximate memory, which is more than the length of its byte form.
    pub fn bytes(&self) -> usize {
        size_of::<Publication>() + self.channel.len() + self.message.len()
    }

    /// Its channel, if that is one of Sentinel.
    pub fn sentinel_channel(&self) -> Option<SentinelChannel> {
        SentinelChannel::named(&self.channel).filter(|_| !self.is_sharded)
    }
}
