//! The low-priority queues of a peer link: pub/sub messages, *access hints* (the keys that clients
//! have used, for eviction) and *repair* messages (by which members compare and heal their data).
//!
//! A flood of these must not delay Raft, because a late heartbeat costs an election. So they wait
//! in bounded queues of their own, leave in small parts after Raft's messages, and may be dropped.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::Relayed;
use nodesync_raft::wire::{encode_hints, encode_repair};
use parking_lot::Mutex;

use super::output::LinkOutput;

/// The most bytes of pub/sub messages that may wait. A single longer message may wait alone.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// The most batches of hints that may wait.
const HINTS_MAX: usize = 64;

/// The most repair messages that may wait. Each node has one repair call open at a time.
const REPAIRS_MAX: usize = 4;

/// The bytes that are moved to the output together. The next heartbeat waits behind no more than
/// these.
const PART_BYTES: usize = 64 << 10;

/// The messages outside of Raft that wait for one peer.
#[derive(Default)]
pub struct RelayQueue(Mutex<RelayBacklog>);

#[derive(Default)]
struct RelayBacklog {
    /// True if there is a stream. Without a stream nothing is queued, because subscribers expect
    /// only new messages.
    is_up: bool,
    queue: VecDeque<Arc<Relayed>>,
    bytes: usize,
    hints: VecDeque<Bytes>,
    repairs: VecDeque<Bytes>,
}

fn len(relayed: &Relayed) -> usize {
    const FRAME_BYTES: usize = 64;
    FRAME_BYTES + relayed.publication.channel.len() + relayed.publication.message.len()
}

impl RelayQueue {
    /// Adds a publication. False if it is dropped, because there is no stream or the queue is full.
    pub fn add(&self, relayed: &Arc<Relayed>) -> bool {
        let mut waiting = self.0.lock();
        let bytes = waiting.bytes + len(relayed);
        let has_capacity = bytes <= WAITING_BYTES_MAX || waiting.queue.is_empty();
        let is_taken = waiting.is_up && has_capacity;
        if is_taken {
            waiting.bytes = bytes;
            waiting.queue.push_back(Arc::clone(relayed));
        }
        is_taken
    }

    /// Adds a batch of access hints. False if there is no stream or their queue is full.
    pub fn add_hints(&self, batch: &Bytes) -> bool {
        let mut waiting = self.0.lock();
        let is_taken = waiting.is_up && waiting.hints.len() < HINTS_MAX;
        waiting.hints.extend(is_taken.then(|| batch.clone()));
        is_taken
    }

    /// Adds a repair message. False if there is no stream or their queue is full.
    pub fn add_repair(&self, message: Bytes) -> bool {
        let mut waiting = self.0.lock();
        let is_taken = waiting.is_up && waiting.repairs.len() < REPAIRS_MAX;
        waiting.repairs.extend(is_taken.then_some(message));
        is_taken
    }

    /// Moves the next part into the output. True if there is more.
    pub fn put_part(&self, output: &mut LinkOutput) -> bool {
        let mut waiting = self.0.lock();
        let mut part = 0;
        while part < PART_BYTES
            && !output.has_unfinished_publication()
            && let Some(relayed) = waiting.queue.pop_front()
        {
            waiting.bytes -= len(&relayed);
            part += len(&relayed);
            output.put_publication(&relayed);
        }
        if let Some(batch) = waiting.hints.pop_front() {
            encode_hints(&batch, &mut output.out);
        }
        if let Some(message) = waiting.repairs.pop_front() {
            encode_repair(&message, &mut output.out);
        }
        !waiting.queue.is_empty() || !waiting.hints.is_empty() || !waiting.repairs.is_empty()
    }

    /// Empties the queue, because the link has got a stream or has lost it.
    pub fn reset(&self, is_up: bool) {
        *self.0.lock() = RelayBacklog { is_up, ..RelayBacklog::default() };
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::{NodeId, Publication, Value, Version, Write};
    use nodesync_raft::replica::{Envelope, Message, Pull};
    use nodesync_raft::wire::{Frame, FrameReader};

    use super::*;

    fn relayed(number: u64, bytes: usize) -> Arc<Relayed> {
        let (channel, message) = (Value::from(*b"c"), Value::from(vec![b'm'; bytes]));
        let publication = Publication { is_sharded: false, channel, message };
        Arc::new(Relayed { boot: 1, number, publication })
    }

    /// The numbers of the publications in these frames.
    fn numbers(out: &[u8]) -> Vec<u64> {
        let (mut frames, mut numbers) = (FrameReader::new(usize::MAX, out), Vec::new());
        while let Some(Frame::Relayed(relayed)) = frames.next().unwrap() {
            numbers.push(relayed.number);
        }
        numbers
    }

    #[test]
    fn publications_leave_in_parts_and_in_order() {
        let queue = RelayQueue::default();
        assert!(!queue.add(&relayed(0, 1)), "there is no stream yet");
        queue.reset(true);
        (1..=5).for_each(|number| assert!(queue.add(&relayed(number, 40 << 10))));
        let (mut output, mut parts) = (LinkOutput::default(), Vec::new());
        loop {
            let has_more = queue.put_part(&mut output);
            parts.push(numbers(&output.out));
            output.out.clear();
            if !has_more {
                break;
            }
        }
        assert_eq!(parts, [vec![1, 2], vec![3, 4], vec![5]]);
    }

    #[test]
    fn a_long_publication_keeps_its_place_and_takes_turns_with_long_messages_of_raft() {
        let (queue, mut output) = (RelayQueue::default(), LinkOutput::default());
        queue.reset(true);
        let sent = [relayed(1, 2 << 20), relayed(2, 1), relayed(3, 1 << 20)];
        sent.iter().for_each(|relayed| assert!(queue.add(relayed)));
        let write = Write::new(Version(1), b"k", Some(&vec![7; 2 << 20]));
        let message = Message::Spread([write].into());
        let envelope = Envelope { from: NodeId(1), to: NodeId(2), term: 1, message };

        let mut stream = Vec::new();
        while queue.put_part(&mut output) || output.has_unfinished_publication() {
            if !output.has_unfinished_message() {
                output.put(Pull::Message(envelope.clone()));
            }
            output.put_pieces();
            assert!(output.out.len() < 1 << 20, "no long message is copied whole");
            stream.append(&mut output.out);
        }
        let mut reader = FrameReader::new(usize::MAX, &stream);
        let frames = Vec::from_iter(std::iter::from_fn(|| reader.next().unwrap()));
        let [first, second, third] = sent.map(|relayed| Frame::Relayed(Relayed::clone(&relayed)));
        assert!(frames == [first, second, Frame::Message(1, envelope.message), third]);
    }

    #[test]
    fn a_slow_peer_loses_publications_and_costs_bounded_memory() {
        let queue = RelayQueue::default();
        queue.reset(true);
        let taken = (0..100).filter(|number| queue.add(&relayed(*number, 1 << 20))).count();
        assert_eq!(taken, 15);
        queue.reset(true);
        assert!(queue.add(&relayed(1, 2 * WAITING_BYTES_MAX)), "a long one may wait alone");
        assert!(!queue.add(&relayed(2, 1)));
        queue.reset(false);
        assert!(!queue.put_part(&mut LinkOutput::default()) && !queue.add(&relayed(3, 1)));
    }
}
