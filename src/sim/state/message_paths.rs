//! The two paths on which the messages of pipelines reach a listener at each node of a group.
//!
//! The links here lose nothing, and are sometimes slower than a commit. They schedule no events and
//! have random numbers of their own, so the rest of a run does not depend on them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::{Index, NodeId, Publication, Value};
use nodesync_service::{Marker, MessageOrder};

/// The longest delay on a link is 2 to this power, in microseconds.
const DELAY_BITS_MAX: u64 = 17;

/// Messages that arise at a node.
#[derive(Debug)]
pub enum Published {
    /// The message of a lone PUBLISH.
    Direct(Publication),
    /// The messages of an entry. `proposer` is `None` if it is this process's own.
    Logged {
        entry: Index,
        proposer: Option<NodeId>,
        follows_direct: bool,
        messages: Vec<Publication>,
    },
}

/// The links between the nodes, and the listener at each.
#[derive(Debug)]
pub struct MessagePaths {
    rng: Rng,
    listeners: BTreeMap<NodeId, Listener>,
    /// The number of connections of listeners so far.
    connections: u64,
    /// The latest entry whose marker was sent.
    marked: Index,
}

#[derive(Debug, Default)]
struct Listener {
    /// The process that it is connected to.
    life: u64,
    connection: u64,
    /// The latest entry whose marker was sent before that process had its links.
    missed: Index,
    order: MessageOrder<Value>,
    /// The publications on their way from each node, with their earliest times of arrival.
    links: BTreeMap<NodeId, VecDeque<(Now, Publication)>>,
    /// True once a wait has timed out. No order is promised then.
    has_given_up: bool,
}

impl Default for MessagePaths {
    fn default() -> MessagePaths {
        MessagePaths { rng: Rng::new(0), listeners: BTreeMap::new(), connections: 0, marked: 0 }
    }
}

impl MessagePaths {
    /// Connects a listener to this process of a node, unless it has one.
    pub fn connect(&mut self, node: NodeId, life: u64) {
        if self.listeners.get(&node).is_none_or(|it| it.life != life) {
            self.connections += 1;
            let listener = Listener {
                life,
                connection: self.connections,
                missed: self.marked,
                ..Listener::default()
            };
            self.listeners.insert(node, listener);
        }
    }

    /// Starts messages on their paths, as `send_messages` in `node/workers/apply.rs` does.
    pub fn publish(&mut self, now: Now, node: NodeId, published: Published) {
        let Some(Listener { order, missed, .. }) = self.listeners.get_mut(&node) else { return };
        match published {
            Published::Direct(publication) => {
                order.add(None, publication.message.clone(), 0);
                self.send(now, node, &publication);
            }
            // A server that starts delivers no message of the entries that it catches up on.
            Published::Logged { entry, .. } if entry <= *missed => order.applied(entry),
            Published::Logged { entry, proposer, follows_direct, messages } => {
                if let Some(proposer) = proposer.filter(|it| follows_direct && *it != node) {
                    order.await_marker(now, proposer, entry);
                }
                messages.into_iter().for_each(|it| order.add(None, it.message, 0));
                order.applied(entry);
                if proposer.is_none() {
                    self.marked = self.marked.max(entry);
                    self.send(now, node, &Marker(entry).to_note());
                }
            }
        }
    }

    fn send(&mut self, now: Now, from: NodeId, publication: &Publication) {
        for (_, listener) in self.listeners.iter_mut().filter(|(to, _)| **to != from) {
            let delay = Duration::from_micros(1 << self.rng.below(DELAY_BITS_MAX + 1));
            listener.links.entry(from).or_default().push_back((now + delay, publication.clone()));
        }
    }

    /// The messages that the listener at a node hears now, each with the listener's connection.
    pub fn hear(&mut self, now: Now, node: NodeId) -> Vec<(u64, Value)> {
        let mut heard = Vec::new();
        let Some(listener) = self.listeners.get_mut(&node) else { return heard };
        let Listener { connection, order, links, has_given_up, .. } = listener;
        for (from, link) in links {
            let arrived = link.iter().take_while(|(at, _)| *at <= now).count();
            for (_, publication) in link.drain(..arrived) {
                match Marker::from_note(&publication) {
                    Some(marker) => order.add_marker(now, *from, marker),
                    None => order.add(Some(*from), publication.message, 0),
                }
            }
        }
        if order.is_holding() {
            *has_given_up |= !order.release(now, &mut |message| heard.push((*connection, message)));
        }
        if *has_given_up { Vec::new() } else { heard }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUBLISHER: NodeId = NodeId(1);
    const PEER: NodeId = NodeId(2);

    fn publication(message: &[u8]) -> Publication {
        Publication { is_sharded: false, channel: b"c"[..].into(), message: message.into() }
    }

    fn logged(entry: Index, proposer: Option<NodeId>, message: &[u8]) -> Published {
        let messages = vec![publication(message)];
        Published::Logged { entry, proposer, follows_direct: true, messages }
    }

    /// The messages that the listener at the peer hears once all links have delivered.
    fn heard(paths: &mut MessagePaths) -> Vec<Vec<u8>> {
        let heard = paths.hear(Now(1 << DELAY_BITS_MAX), PEER);
        heard.into_iter().map(|(_, message)| message.to_vec()).collect()
    }

    #[test]
    fn a_listener_hears_both_paths_in_order_and_no_replay() {
        let mut paths = MessagePaths::default();
        paths.connect(PUBLISHER, 1);
        paths.connect(PEER, 1);
        paths.publish(Now(0), PUBLISHER, Published::Direct(publication(b"direct")));
        paths.publish(Now(0), PUBLISHER, logged(5, None, b"logged"));
        paths.publish(Now(0), PEER, logged(5, Some(PUBLISHER), b"logged"));
        assert!(paths.hear(Now(0), PEER).is_empty());
        assert_eq!(heard(&mut paths), [b"direct", b"logged"]);

        // The peer restarts, and applies its log again.
        paths.connect(PEER, 2);
        paths.publish(Now(0), PEER, logged(5, Some(PUBLISHER), b"logged"));
        paths.publish(Now(0), PUBLISHER, logged(6, None, b"later"));
        paths.publish(Now(0), PEER, logged(6, Some(PUBLISHER), b"later"));
        assert_eq!(heard(&mut paths), [b"later"]);
    }
}
