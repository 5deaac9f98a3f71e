//! Pub/Sub messages reach a node on two paths, but the messages of one publisher must stay in
//! order.
//!
//! A *logged* message, such as that of a script, is delivered by each member in log order. A
//! *direct* message, that of a lone PUBLISH, comes over the link from its publisher's node. Either
//! path may be the faster one, and a connection may use both.
//!
//! So a node that applies logged messages of its own clients puts a [`Marker`] for that entry among
//! its direct messages. At the other members, the direct messages after the marker wait for the
//! entry. If the entry's connection has sent direct messages before, the entry also waits for its
//! marker.
//!
//! A node sends its markers in log order, so these waits form no cycle. But a node may die before
//! its marker leaves, and a member without a leader applies nothing. So each wait has a time-out.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, NodeId, Publication, SentinelChannel};

/// The longest wait for the other path.
const TIMEOUT: Duration = Duration::from_secs(1);

/// All waits end once the held messages take this many bytes.
const BYTES_MAX: usize = 16 << 20;

/// The position of an entry among the direct messages of its proposer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker(pub Index);

impl Marker {
    /// The marker as a message for a link. It borrows the internal channel on which nodes name the
    /// hosts that use Sentinel: older releases ignore a note there that is no address.
    pub fn to_note(self) -> Publication {
        SentinelChannel::Host.message(format!("entry {}", self.0))
    }

    /// The marker in a publication of another member, if it is one.
    pub fn from_note(note: &Publication) -> Option<Marker> {
        if note.sentinel_channel() != Some(SentinelChannel::Host) {
            return None;
        }
        str::from_utf8(note.message.strip_prefix(b"entry ")?).ok()?.parse().ok().map(Marker)
    }
}

/// The messages `M` that a node holds back from its listeners.
///
/// Invariants: each path keeps its order, and no message is dropped. After
/// [`MessageOrder::release`], each queue is empty or begins with a wait that has not ended.
#[derive(Debug)]
pub struct MessageOrder<M> {
    /// One queue for each path: a peer's link, or `None` for this node's own log, notifications and
    /// clients.
    queues: BTreeMap<Option<NodeId>, VecDeque<QueueItem<M>>>,
    /// The latest entry that each path has passed.
    reached: BTreeMap<Option<NodeId>, Index>,
    bytes: usize,
}

#[derive(Debug)]
enum QueueItem<M> {
    Message {
        message: M,
        bytes: usize,
    },
    /// The path passes this entry.
    Reach(Index),
    /// The later items wait until another path has passed an entry.
    Await {
        path: Option<NodeId>,
        entry: Index,
        deadline: Now,
    },
}

impl<M> QueueItem<M> {
    fn bytes(&self) -> usize {
        size_of::<Self>() + if let QueueItem::Message { bytes, .. } = self { *bytes } else { 0 }
    }

    /// True if the item awaits an entry that the other path has not `reached`.
    fn is_blocked(&self, reached: &BTreeMap<Option<NodeId>, Index>) -> bool {
        matches!(self, QueueItem::Await { path, entry, .. } if reached.get(path) < Some(entry))
    }
}

impl<M> Default for MessageOrder<M> {
    fn default() -> Self {
        MessageOrder { queues: BTreeMap::new(), reached: BTreeMap::new(), bytes: 0 }
    }
}

impl<M> MessageOrder<M> {
    /// True while any message is held back. Otherwise a new message can go to the listeners at
    /// once.
    pub fn is_holding(&self) -> bool {
        self.bytes > 0
    }

    /// Adds a direct message of another member, or any message that arises at this node.
    pub fn add(&mut self, from: Option<NodeId>, message: M, bytes: usize) {
        self.push(from, QueueItem::Message { message, bytes });
    }

    /// Adds a marker of another member.
    pub fn add_marker(&mut self, now: Now, from: NodeId, Marker(entry): Marker) {
        self.push(Some(from), QueueItem::Reach(entry));
        self.push(Some(from), QueueItem::Await { path: None, entry, deadline: now + TIMEOUT });
    }

    /// Lets the messages of an entry, which are added next, wait for the marker of its proposer.
    pub fn await_marker(&mut self, now: Now, proposer: NodeId, entry: Index) {
        self.push(None, QueueItem::Await { path: Some(proposer), entry, deadline: now + TIMEOUT });
    }

    /// Notes that all logged messages up to this entry are added, or skipped by a snapshot.
    pub fn applied(&mut self, entry: Index) {
        self.push(None, QueueItem::Reach(entry));
    }

    fn push(&mut self, path: Option<NodeId>, item: QueueItem<M>) {
        self.bytes += item.bytes();
        self.queues.entry(path).or_default().push_back(item);
    }

    /// Delivers the messages whose turn has come. False if a wait was given up, so that the order
    /// may be broken.
    pub fn release(&mut self, now: Now, deliver: &mut dyn FnMut(M)) -> bool {
        let mut is_in_order = true;
        loop {
            while self.advance(deliver) {}
            // Give up only the oldest wait: the others may just be waiting for it.
            let waits = self.queues.values_mut().filter_map(|queue| match queue.front() {
                Some(&QueueItem::Await { deadline, .. }) => Some((deadline, queue)),
                _ => None,
            });
            match waits.min_by_key(|(deadline, _)| *deadline) {
                Some((deadline, queue)) if now >= deadline || self.bytes > BYTES_MAX => {
                    self.bytes -= queue.pop_front().map_or(0, |wait| wait.bytes());
                    is_in_order = false;
                }
                _ => break,
            }
        }
        debug_assert!(self.is_settled(), "a message is held although nothing before it waits");
        is_in_order
    }

    /// True if each queue is empty or begins with a wait that has not ended, and `bytes` agrees.
    fn is_settled(&self) -> bool {
        let mut fronts = self.queues.values().filter_map(VecDeque::front).peekable();
        fronts.peek().is_some() == self.is_holding()
            && fronts.all(|item| item.is_blocked(&self.reached))
    }

    /// Delivers from each path up to its next wait. True if any path has advanced.
    fn advance(&mut self, deliver: &mut dyn FnMut(M)) -> bool {
        /// The capacity that an empty queue keeps.
        const KEPT_ITEMS: usize = 64;
        let bytes_before = self.bytes;
        for (own, queue) in &mut self.queues {
            while let Some(item) = queue.pop_front() {
                if item.is_blocked(&self.reached) {
                    queue.push_front(item);
                    break;
                }
                self.bytes -= item.bytes();
                match item {
                    QueueItem::Message { message, .. } => deliver(message),
                    QueueItem::Reach(entry) => {
                        let reached = self.reached.entry(*own).or_default();
                        *reached = entry.max(*reached);
                    }
                    QueueItem::Await { .. } => {}
                }
            }
            if queue.is_empty() {
                queue.shrink_to(KEPT_ITEMS);
            }
        }
        self.bytes < bytes_before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);
    const START: Now = Now(0);

    fn released(order: &mut MessageOrder<char>, now: Now) -> String {
        let mut heard = String::new();
        order.release(now, &mut |message| heard.push(message));
        heard
    }

    #[test]
    fn a_logged_message_keeps_its_place_whenever_its_entry_is_applied() {
        for applied_at in 0..4 {
            let mut order = MessageOrder::default();
            let mut heard = String::new();
            let mut arrivals = vec!['a', '|', 'c'];
            arrivals.insert(applied_at, 'b');
            for arrival in arrivals {
                match arrival {
                    'b' => {
                        order.await_marker(START, PEER, 7);
                        order.add(None, 'b', 1);
                        order.applied(7);
                    }
                    '|' => order.add_marker(START, PEER, Marker(7)),
                    direct => order.add(Some(PEER), direct, 1),
                }
                heard += &released(&mut order, START);
            }
            assert_eq!(heard, "abc");
            assert!(!order.is_holding());
        }
    }

    #[test]
    fn logged_messages_survive_their_proposer_in_log_order() {
        let mut order = MessageOrder::default();
        order.await_marker(START, PEER, 7);
        order.add(None, 'a', 1);
        order.applied(7);
        order.add(None, 'b', 1);
        assert_eq!(released(&mut order, START), "");
        assert_eq!(released(&mut order, START + TIMEOUT), "ab");
    }

    #[test]
    fn a_member_that_applies_nothing_holds_bounded_memory() {
        let mut order = MessageOrder::default();
        order.add_marker(START, PEER, Marker(7));
        order.add(Some(PEER), 'a', 1);
        assert_eq!(released(&mut order, START), "");
        order.add(Some(PEER), 'b', BYTES_MAX);
        assert_eq!(released(&mut order, START), "ab");
    }
}
