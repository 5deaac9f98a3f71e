//! Pub/Sub subscriptions: finds the clients of this node that get a published message. A *topic* is
//! a channel, a shard channel, a pattern, or the stream of MONITOR.
//!
//! A message goes to all nodes over the links between them, not through the log. It may be lost,
//! but must come at most once, and the messages of one publisher must come in order. After a link
//! has reconnected, a thread may still read its old stream. So [`Relayed`] numbers the messages,
//! and [`DuplicateFilter`] drops those that come late.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use nodesync_base::allocations::Retained;
use nodesync_base::types::glob::{Glob, Place};
use nodesync_base::types::patterns::Patterns;
use nodesync_base::types::{
    CompactMap, NodeId, Publication, Relayed, TopicKind, Value, tree_bytes,
};
use nodesync_protocol::{Push, Reply, SubscriptionChange};

use crate::forwarding::forwarded::SubscribersQuery;
use crate::pubsub::notifications::is_keyspace_topic;

/// The most steps for matching one pattern with one channel. Beyond them the pattern counts as not
/// matching, because a pattern with many stars would block all publishers. Usual patterns take less
/// than a hundred steps.
const MATCH_STEPS_MAX: u64 = 1 << 18;

/// The table may take this much more memory than is counted: the first node of each tree is nearly
/// empty.
const UNCOUNTED_BYTES_MAX: usize = 4 << 10;

/// The subscribers of one topic, by client id. `L` is a handle by which a client gets messages.
pub type Listeners<L> = CompactMap<u64, L>;

type Channels<L> = BTreeMap<Box<[u8]>, Listeners<L>>;

/// The topics of a node's clients. `L` is a handle by which a client gets messages.
#[derive(Debug)]
pub struct Subscriptions<L> {
    tables: TopicTables<L>,
    retained: Retained,
}

#[derive(Debug)]
struct TopicTables<L> {
    channels: Channels<L>,
    shard: Channels<L>,
    patterns: Patterns<Listeners<L>>,
    monitors: Listeners<L>,
    /// The memory of the channels, and of the listeners of all topics.
    bytes: usize,
}

impl<L> Default for Subscriptions<L> {
    fn default() -> Subscriptions<L> {
        let (channels, shard, patterns, monitors) = Default::default();
        let tables = TopicTables { channels, shard, patterns, monitors, bytes: 0 };
        Subscriptions { tables, retained: Retained::default() }
    }
}

impl<L> TopicTables<L> {
    /// Adds a listener. False if it was there already.
    fn add(&mut self, kind: TopicKind, name: &[u8], client: u64, listener: L) -> bool {
        let listeners = match kind {
            TopicKind::Pattern => self.patterns.get_or_add(name, Listeners::default),
            TopicKind::Commands => &mut self.monitors,
            TopicKind::Channel | TopicKind::Shard => {
                let channels =
                    if kind == TopicKind::Shard { &mut self.shard } else { &mut self.channels };
                channels.entry(name.into()).or_insert_with(|| {
                    self.bytes += channel_bytes::<L>(name);
                    Listeners::default()
                })
            }
        };
        self.bytes -= listeners.own_bytes();
        let is_new = listeners.insert(client, listener).is_none();
        self.bytes += listeners.own_bytes();
        is_new
    }

    /// Removes a listener, and the topic too if it has no other. False if the listener was not
    /// there.
    fn remove(&mut self, kind: TopicKind, name: &[u8], client: u64) -> bool {
        let channels = if kind == TopicKind::Shard { &mut self.shard } else { &mut self.channels };
        let listeners = match kind {
            TopicKind::Pattern => self.patterns.get_mut(name),
            TopicKind::Commands => Some(&mut self.monitors),
            TopicKind::Channel | TopicKind::Shard => channels.get_mut(name),
        };
        let Some(listeners) = listeners else { return false };
        self.bytes -= listeners.own_bytes();
        let was_there = listeners.remove(&client).is_some();
        self.bytes += listeners.own_bytes();
        if listeners.is_empty() {
            match kind {
                TopicKind::Pattern => self.patterns.remove(name),
                TopicKind::Commands => {}
                TopicKind::Channel | TopicKind::Shard => {
                    channels.remove(name);
                    self.bytes -= channel_bytes::<L>(name);
                }
            }
        }
        was_there
    }
}

/// The memory of a channel without its listeners.
fn channel_bytes<L>(name: &[u8]) -> usize {
    tree_bytes::<(Box<[u8]>, Listeners<L>)>(1) + name.len()
}

/// The memory of a topic with one listener.
fn topic_bytes<L>(kind: TopicKind, name: &[u8]) -> usize {
    size_of::<(u64, L)>()
        + match kind {
            TopicKind::Pattern => Patterns::<Listeners<L>>::bytes_of(name),
            TopicKind::Commands => 0,
            TopicKind::Channel | TopicKind::Shard => channel_bytes::<L>(name),
        }
}

impl<L: Clone> Subscriptions<L> {
    /// Changes the subscriptions of a client, whose handle is `listener`. Returns the memory that
    /// the added or removed subscriptions take if no other client shares their topics.
    pub fn change(&mut self, client: u64, listener: &L, listening: &SubscriptionChange) -> usize {
        let mut bytes = 0;
        self.retained.follow(|| {
            for &(kind, ref name) in &listening.topics {
                let has_changed = if listening.begins {
                    self.tables.add(kind, name, client, listener.clone())
                } else {
                    self.tables.remove(kind, name, client)
                };
                bytes += if has_changed { topic_bytes::<L>(kind, name) } else { 0 };
            }
        });
        self.retained.check(self.own_bytes(), UNCOUNTED_BYTES_MAX, "the table of subscriptions");
        bytes
    }

    /// The memory of the table.
    pub fn own_bytes(&self) -> usize {
        self.tables.bytes + self.tables.patterns.own_bytes()
    }

    /// Calls `tell` for each matching topic, with the message and its listeners. Returns the number
    /// of messages. A client that listens to a channel and to a matching pattern gets two messages,
    /// as in Redis.
    pub fn publish(
        &self,
        publication: &Publication,
        mut tell: impl FnMut(Push, &Listeners<L>),
    ) -> usize {
        let Publication { is_sharded, channel, message } = publication;
        let word = if *is_sharded { "smessage" } else { "message" };
        let [channel_item, message_item] = [channel, message].map(|item| Reply::Bulk(item.clone()));
        let mut count = 0;
        if let Some(listeners) = self.channels(*is_sharded).get(&**channel) {
            let items = vec![Reply::text(word), channel_item.clone(), message_item.clone()];
            tell(Push::new(Reply::Push(items)), listeners);
            count += listeners.len();
        }
        // There are no patterns for shard channels.
        let patterns = if *is_sharded { Vec::new() } else { self.patterns_of(channel) };
        for (pattern, listeners) in patterns {
            let pattern = Reply::bulk(pattern);
            let (channel, message) = (channel_item.clone(), message_item.clone());
            let items = vec![Reply::text("pmessage"), pattern, channel, message];
            tell(Push::new(Reply::Push(items)), listeners);
            count += listeners.len();
        }
        count
    }

    /// The patterns that match a channel, in order.
    fn patterns_of(&self, channel: &[u8]) -> Vec<(&[u8], &Listeners<L>)> {
        let mut found = Vec::new();
        let visit = |pattern, listeners| {
            found.push((pattern, listeners));
            ControlFlow::<()>::Continue(())
        };
        let _ = self.tables.patterns.for_each_match(channel, MATCH_STEPS_MAX, visit);
        found.sort_unstable_by_key(|(pattern, _)| *pattern);
        found
    }

    /// The listeners of keyspace notifications, once for each of their topics.
    pub fn keyspace_listeners(&self) -> Vec<L> {
        let channels = self
            .tables
            .channels
            .iter()
            .filter(|(name, _)| is_keyspace_topic(TopicKind::Channel, name));
        let patterns = self
            .tables
            .patterns
            .iter()
            .filter(|(name, _)| is_keyspace_topic(TopicKind::Pattern, name));
        let topics = channels.map(|it| it.1).chain(patterns.map(|it| it.1));
        topics.flat_map(|listeners| listeners.values()).cloned().collect()
    }

    /// The clients that use MONITOR.
    pub fn monitors(&self) -> &Listeners<L> {
        &self.tables.monitors
    }

    /// The topics of a query that have subscribers, each with their number.
    pub fn count(&self, query: &SubscribersQuery) -> BTreeMap<Value, u64> {
        let count = |name: &[u8], all: &Listeners<L>| (Value::from(name), all.len() as u64);
        match query {
            SubscribersQuery::Matching { is_sharded, pattern } => {
                let glob = pattern.as_deref().map(Glob::new);
                let is_wanted = |name: &[u8]| glob.as_ref().is_none_or(|glob| matches(glob, name));
                let found = self.channels(*is_sharded).iter().filter(|(name, _)| is_wanted(name));
                found.map(|(name, all)| count(name, all)).collect()
            }
            SubscribersQuery::Named { is_sharded, names } => {
                let channels = self.channels(*is_sharded);
                names.iter().filter_map(|name| Some(count(name, channels.get(&**name)?))).collect()
            }
            SubscribersQuery::Patterns => {
                self.tables.patterns.iter().map(|(text, all)| count(text, all)).collect()
            }
        }
    }

    /// The numbers of distinct channels, patterns and shard channels.
    pub fn counts(&self) -> [usize; 3] {
        [self.tables.channels.len(), self.tables.patterns.len(), self.tables.shard.len()]
    }

    fn channels(&self, is_sharded: bool) -> &Channels<L> {
        if is_sharded { &self.tables.shard } else { &self.tables.channels }
    }
}

/// True if the pattern matches within [`MATCH_STEPS_MAX`].
pub fn matches(glob: &Glob, name: &[u8]) -> bool {
    glob.resume(name, &mut Place::default(), &mut MATCH_STEPS_MAX.clone()) == Some(true)
}

/// Drops late and repeated messages from other nodes. For each node it keeps the boot (the number
/// of the node's start) and the number of its latest message.
#[derive(Debug, Default)]
pub struct DuplicateFilter(BTreeMap<NodeId, (u64, u64)>);

impl DuplicateFilter {
    /// True if `relayed` is newer than all messages from this node so far. The caller drops any
    /// other message: it is a duplicate, or a later message has already been delivered.
    pub fn is_news(&mut self, from: NodeId, relayed: &Relayed) -> bool {
        let latest = self.0.entry(from).or_default();
        let number = (relayed.boot, relayed.number);
        let is_news = number > *latest;
        *latest = number.max(*latest);
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANNEL: TopicKind = TopicKind::Channel;
    const PATTERN: TopicKind = TopicKind::Pattern;
    const SHARD: TopicKind = TopicKind::Shard;

    fn listening(begins: bool, topics: &[(TopicKind, &str)]) -> SubscriptionChange {
        let topic = |(kind, name): &(TopicKind, &str)| (*kind, Value::from(name.as_bytes()));
        SubscriptionChange {
            begins,
            topics: topics.iter().map(topic).collect(),
            ..SubscriptionChange::default()
        }
    }

    /// The clients that get a message on `channel`, once for each message.
    fn hearers(subscriptions: &Subscriptions<()>, is_sharded: bool, channel: &str) -> Vec<u64> {
        let (channel, message) = (Value::from(channel.as_bytes()), Value::from(*b"m"));
        let publication = Publication { is_sharded, channel, message };
        let mut clients = Vec::new();
        let tell = |_: Push, listeners: &Listeners<()>| clients.extend(listeners.keys().copied());
        let count = subscriptions.publish(&publication, tell);
        assert_eq!(count, clients.len());
        clients
    }

    #[test]
    fn a_message_reaches_those_who_listen_at_that_moment() {
        let mut subscriptions = Subscriptions::default();
        subscriptions.change(1, &(), &listening(true, &[(CHANNEL, "news"), (PATTERN, "n*")]));
        subscriptions.change(2, &(), &listening(true, &[(CHANNEL, "news"), (SHARD, "news")]));
        subscriptions.change(3, &(), &listening(true, &[(PATTERN, "n*"), (PATTERN, "*s")]));
        assert_eq!(hearers(&subscriptions, false, "news"), [1, 2, 3, 1, 3]);
        assert_eq!(hearers(&subscriptions, true, "news"), [2]);
        assert!(hearers(&subscriptions, false, "other").is_empty());
        assert_eq!(subscriptions.counts(), [1, 2, 1]);
        subscriptions.change(1, &(), &listening(false, &[(CHANNEL, "news"), (PATTERN, "n*")]));
        subscriptions.change(2, &(), &listening(false, &[(CHANNEL, "news"), (SHARD, "news")]));
        assert_eq!(hearers(&subscriptions, false, "news"), [3, 3]);
        assert_eq!(subscriptions.counts(), [0, 2, 0], "topics without listeners are forgotten");
    }

    #[test]
    fn a_pattern_that_takes_too_long_matches_nothing() {
        let mut subscriptions = Subscriptions::default();
        let (pattern, channel) = ("*a".repeat(5_000) + "b", "a".repeat(60_000));
        subscriptions.change(1, &(), &listening(true, &[(PATTERN, &pattern), (PATTERN, "a*")]));
        assert_eq!(hearers(&subscriptions, false, &channel), [1]);
    }

    #[test]
    fn publications_that_come_late_or_twice_are_no_news() {
        let publication = |boot, number| {
            let (channel, message) = (Value::from(*b"c"), Value::from(*b"m"));
            let publication = Publication { is_sharded: false, channel, message };
            Relayed { boot, number, publication }
        };
        let (mut heard, node) = (DuplicateFilter::default(), NodeId(1));
        assert!(heard.is_news(node, &publication(7, 1)) && heard.is_news(node, &publication(7, 3)));
        for late in [publication(7, 2), publication(7, 3), publication(6, 9)] {
            assert!(!heard.is_news(node, &late), "{late:?}");
        }
        assert!(heard.is_news(NodeId(2), &publication(1, 1)), "each node has numbers of its own");
        assert!(heard.is_news(node, &publication(8, 1)), "a process that starts begins anew");
    }
}
