//! Subscriptions: which client listens to which channel, and who gets a published message.
//!
//! A message goes to all nodes over the links between them, not through the log. It may be lost,
//! but must come at most once, and the messages of one publisher must come in order. [`Relayed`]
//! numbers the messages, and [`Heard`] drops those that come late: after a link has reconnected, a
//! thread may still read its old stream.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use nodesync_base::types::glob::{Glob, Place};
use nodesync_base::types::patterns::Patterns;
use nodesync_base::types::{NodeId, Publication, Relayed, TopicKind, Value};
use nodesync_protocol::{Listening, Push, Reply};

use super::forwarded::SubscribersQuery;

/// The most steps of matching one pattern with one channel. After that, the pattern does not match:
/// a pattern with many stars would block all publishers. Usual patterns take less than a hundred
/// steps.
const MATCH_STEPS_MAX: u64 = 1 << 18;

/// The listeners of one topic, by client. `L` is the way to a client.
pub type Listeners<L> = BTreeMap<u64, L>;

/// The topics of a node's clients. `L` is the way to a client.
#[derive(Debug)]
pub struct Subscriptions<L> {
    channels: BTreeMap<Value, Listeners<L>>,
    shard: BTreeMap<Value, Listeners<L>>,
    patterns: Patterns<Listeners<L>>,
    monitors: Listeners<L>,
}

impl<L> Default for Subscriptions<L> {
    fn default() -> Subscriptions<L> {
        let (channels, shard, patterns, monitors) = Default::default();
        Subscriptions { channels, shard, patterns, monitors }
    }
}

impl<L: Clone> Subscriptions<L> {
    /// Changes the subscriptions of a client. `listener` is the way to it.
    pub fn change(&mut self, client: u64, listener: &L, listening: &Listening) {
        for (kind, name) in &listening.topics {
            match (kind, listening.begins) {
                (TopicKind::Pattern, true) => {
                    let listeners = self.patterns.get_or_add(name, Listeners::new);
                    listeners.insert(client, listener.clone());
                }
                (TopicKind::Pattern, false) => {
                    let Some(listeners) = self.patterns.get_mut(name) else { continue };
                    listeners.remove(&client);
                    if listeners.is_empty() {
                        self.patterns.remove(name);
                    }
                }
                (TopicKind::Commands, true) => _ = self.monitors.insert(client, listener.clone()),
                (TopicKind::Commands, false) => _ = self.monitors.remove(&client),
                (_, true) => {
                    let listeners = self.channels_mut(*kind).entry(name.clone()).or_default();
                    listeners.insert(client, listener.clone());
                }
                (_, false) => leave(self.channels_mut(*kind), name, client),
            }
        }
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
        let (kind, word) = match is_sharded {
            true => (TopicKind::Shard, "smessage"),
            false => (TopicKind::Channel, "message"),
        };
        let [channel_item, message_item] = [channel, message].map(|item| Reply::Bulk(item.clone()));
        let mut count = 0;
        if let Some(listeners) = self.channels(kind).get(channel) {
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
        let _ = self.patterns.for_each_match(channel, MATCH_STEPS_MAX, visit);
        found.sort_unstable_by_key(|(pattern, _)| *pattern);
        found
    }

    /// The clients that use MONITOR.
    pub fn monitors(&self) -> &Listeners<L> {
        &self.monitors
    }

    /// The topics of a query that have subscribers, each with their number.
    pub fn count(&self, query: &SubscribersQuery) -> BTreeMap<Value, u64> {
        let channels = |is_sharded: &bool| if *is_sharded { &self.shard } else { &self.channels };
        let count = |(name, all): (&Value, &Listeners<L>)| (name.clone(), all.len() as u64);
        match query {
            SubscribersQuery::Matching { is_sharded, pattern } => {
                let glob = pattern.as_deref().map(Glob::new);
                let is_wanted = |name: &Value| glob.as_ref().is_none_or(|glob| matches(glob, name));
                channels(is_sharded).iter().filter(|(name, _)| is_wanted(name)).map(count).collect()
            }
            SubscribersQuery::Named { is_sharded, names } => {
                let found = names.iter().filter_map(|it| channels(is_sharded).get_key_value(it));
                found.map(count).collect()
            }
            SubscribersQuery::Patterns => {
                self.patterns.iter().map(|(text, all)| (text.into(), all.len() as u64)).collect()
            }
        }
    }

    /// The numbers of distinct channels, patterns and shard channels.
    pub fn counts(&self) -> [usize; 3] {
        [self.channels.len(), self.patterns.len(), self.shard.len()]
    }

    fn channels(&self, kind: TopicKind) -> &BTreeMap<Value, Listeners<L>> {
        if kind == TopicKind::Shard { &self.shard } else { &self.channels }
    }

    fn channels_mut(&mut self, kind: TopicKind) -> &mut BTreeMap<Value, Listeners<L>> {
        if kind == TopicKind::Shard { &mut self.shard } else { &mut self.channels }
    }
}

/// Removes a client from the listeners of a channel. Without listeners, removes the channel too.
fn leave<L>(channels: &mut BTreeMap<Value, Listeners<L>>, name: &Value, client: u64) {
    let Some(listeners) = channels.get_mut(name) else { return };
    listeners.remove(&client);
    if listeners.is_empty() {
        channels.remove(name);
    }
}

/// True if the pattern matches within [`MATCH_STEPS_MAX`].
pub(super) fn matches(glob: &Glob, name: &[u8]) -> bool {
    glob.resume(name, &mut Place::default(), &mut MATCH_STEPS_MAX.clone()) == Some(true)
}

/// The latest message from each other node.
#[derive(Debug, Default)]
pub struct Heard(BTreeMap<NodeId, (u64, u64)>);

impl Heard {
    /// True if `relayed` is newer than all messages from this node so far. Drop any other: it is a
    /// duplicate, or a later message has already been delivered.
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

    fn listening(begins: bool, topics: &[(TopicKind, &str)]) -> Listening {
        let topic = |(kind, name): &(TopicKind, &str)| (*kind, Value::from(name.as_bytes()));
        Listening { begins, topics: topics.iter().map(topic).collect(), ..Listening::default() }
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
        let (mut heard, node) = (Heard::default(), NodeId(1));
        assert!(heard.is_news(node, &publication(7, 1)) && heard.is_news(node, &publication(7, 3)));
        for late in [publication(7, 2), publication(7, 3), publication(6, 9)] {
            assert!(!heard.is_news(node, &late), "{late:?}");
        }
        assert!(heard.is_news(NodeId(2), &publication(1, 1)), "each node has numbers of its own");
        assert!(heard.is_news(node, &publication(8, 1)), "a process that starts begins anew");
    }
}
