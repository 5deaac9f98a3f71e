//! The queue of a client's push messages: pub/sub messages and others that answer no request.
//!
//! A slow receiver must not hold up the sender. So the sender makes one [`SharedPush`] for all
//! receivers, and adds it to the queue of each without waiting
//! ([`ConnectedClient::tell`](super::registry::ConnectedClient::tell)). The client's event loop
//! writes the messages between two replies (`frontend/loop_socket.rs`).
//!
//! A thread of `--io threads` sleeps in `read` and cannot write messages meanwhile. So a client
//! moves from its thread to an event loop when it subscribes. Then there is only one path of
//! delivery, and ten thousand subscribers do not need ten thousand threads.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use nodesync_protocol::Push;
use parking_lot::Mutex;

use super::memory::{ClientMemory, SharedReservation};

/// An empty queue keeps capacity for this many messages. That capacity is not counted as memory.
const KEPT_PLACES: usize = 64;

/// A push message that any number of clients share. Its memory counts once for the node.
pub struct SharedPush {
    push: Push,
    /// The message's memory before it is encoded.
    first_bytes: usize,
    held: SharedReservation,
}

impl SharedPush {
    /// Creates a message that is not in any queue yet.
    pub fn new(push: Push, memory: &Arc<ClientMemory>) -> Arc<SharedPush> {
        let first_bytes = size_of::<SharedPush>() + push.own_bytes();
        Arc::new(SharedPush { push, first_bytes, held: memory.hold(first_bytes) })
    }
}

/// The push messages that wait for one client, in order.
#[derive(Default)]
pub struct Pushes {
    waiting: Mutex<PushQueue>,
    /// The length of all waiting messages.
    bytes: AtomicUsize,
    /// True if any message waits. Readers skip the lock, because most clients never get a message.
    are_waiting: AtomicBool,
}

#[derive(Default)]
struct PushQueue {
    messages: VecDeque<Arc<SharedPush>>,
    /// The sum of the messages' `first_bytes`.
    message_bytes: usize,
    /// The memory of the slots of `messages`. Each receiver has its own, also for shared messages.
    slots: Option<Box<SharedReservation>>,
}

impl PushQueue {
    fn slot_bytes(&self) -> usize {
        self.messages.capacity().saturating_sub(KEPT_PLACES) * size_of::<Arc<SharedPush>>()
    }

    fn push(&mut self, said: &Arc<SharedPush>) {
        self.messages.push_back(Arc::clone(said));
        self.message_bytes += said.first_bytes;
        if let bytes @ 1.. = self.slot_bytes() {
            self.slots.get_or_insert_with(|| Box::new(said.held.hold_more(0))).resize(bytes);
        }
    }

    fn pop(&mut self) {
        self.message_bytes -= self.messages.pop_front().map_or(0, |said| said.first_bytes);
        if self.messages.is_empty() && self.slots.is_some() {
            *self = PushQueue::default();
        }
    }
}

/// The result of adding a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushResult {
    /// The queue was empty, so the caller must wake the client's event loop.
    First,
    /// The event loop is awake already, and has not taken all earlier messages yet.
    BehindOthers,
    /// The message is dropped, because too many bytes wait: the client does not read.
    TooMuch,
}

impl Pushes {
    /// Adds a message, unless more than `bytes_max` would wait. A single message may always wait.
    pub fn add(&self, said: &Arc<SharedPush>, bytes_max: usize) -> PushResult {
        let mut waiting = self.waiting.lock();
        let bytes = self.bytes.load(Ordering::Relaxed) + said.push.len();
        if bytes > bytes_max && !waiting.messages.is_empty() {
            return PushResult::TooMuch;
        }
        waiting.push(said);
        self.bytes.store(bytes, Ordering::Relaxed);
        if self.are_waiting.swap(true, Ordering::Relaxed) {
            PushResult::BehindOthers
        } else {
            PushResult::First
        }
    }

    /// Passes messages to `say`, in order, until it refuses one or none is left.
    pub fn take(&self, mut say: impl FnMut(&Push) -> bool) {
        while self.are_waiting() {
            // Encode without the lock: a long message takes a while, and publishers must not wait.
            let Some(said) = self.waiting.lock().messages.front().cloned() else { return };
            if !say(&said.push) {
                return;
            }
            // The encoding stays while the message waits for slower clients.
            said.held.resize(size_of::<SharedPush>() + said.push.own_bytes());
            let mut waiting = self.waiting.lock();
            waiting.pop();
            self.bytes.fetch_sub(said.push.len(), Ordering::Relaxed);
            // Update the flag under the lock. So either this call sees the next message, or the
            // sender of that message wakes the event loop.
            self.are_waiting.store(!waiting.messages.is_empty(), Ordering::Relaxed);
        }
    }

    /// Makes messages of other threads visible to [`Pushes::are_waiting`].
    pub fn synchronize(&self) {
        drop(self.waiting.lock());
    }

    /// True if there are messages to take.
    pub fn are_waiting(&self) -> bool {
        self.are_waiting.load(Ordering::Relaxed)
    }

    /// The memory of the waiting messages with one encoding each, shared or not.
    pub fn own_bytes(&self) -> usize {
        let waiting = self.waiting.lock();
        waiting.message_bytes + waiting.slot_bytes() + self.bytes()
    }

    /// The length of all waiting messages.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use nodesync_protocol::Reply;
    use nodesync_store::Writer;

    use super::*;

    fn said(memory: &Arc<ClientMemory>, text: &str) -> Arc<SharedPush> {
        SharedPush::new(Push::new(Reply::text(text.to_owned())), memory)
    }

    #[test]
    fn messages_wait_in_order_up_to_the_bound_and_count_once() {
        let memory = Arc::new(ClientMemory::new(1 << 20, Writer::new().store()));
        let (one, other) = (Pushes::default(), Pushes::default());
        let (first, second) = (said(&memory, &"1".repeat(92)), said(&memory, &"2".repeat(92)));
        let each = size_of::<SharedPush>() + 92;
        assert_eq!(
            (one.add(&first, 150), one.add(&second, 150)),
            (PushResult::First, PushResult::TooMuch)
        );
        assert_eq!(one.add(&second, 200), PushResult::BehindOthers);
        assert_eq!(
            (other.add(&first, 0), other.add(&second, 0)),
            (PushResult::First, PushResult::TooMuch)
        );
        assert_eq!((memory.bytes(), one.bytes(), other.bytes()), (2 * each, 200, 100));
        let mut seen = 0;
        one.take(|_| std::mem::replace(&mut seen, 1) == 0);
        assert!(one.are_waiting() && one.bytes() == 100, "a message that is refused stays");
        one.take(|_| true);
        assert!(!one.are_waiting());
        drop((first, second));
        assert_eq!(memory.bytes(), each, "the other client still has one");
        assert_eq!(one.add(&said(&memory, "3"), 10), PushResult::First);
    }
}
