//! The messages that wait for one client, which no request has asked for.
//!
//! The sender makes one [`Said`] for all receivers and puts it into the queue of each
//! ([`ConnectedClient::tell`](super::registry::ConnectedClient::tell)). That never waits. The
//! client's loop writes the messages between two replies (`frontend/conn.rs`).
//!
//! A thread of `--io threads` sleeps in `read` and cannot write messages meanwhile. So a client
//! moves from its thread to a loop when it begins to listen. Then there is only one way of
//! delivery, and ten thousand listeners do not need ten thousand threads.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use nodesync_protocol::Push;
use parking_lot::Mutex;

use super::memory::{ClientMemory, Held};

/// A message for any number of clients. Its memory counts once for the node.
pub struct Said {
    push: Push,
    _held: Held,
}

impl Said {
    /// A message that is not in any queue yet.
    pub fn new(push: Push, memory: &Arc<ClientMemory>) -> Arc<Said> {
        let _held = memory.hold(push.len());
        Arc::new(Said { push, _held })
    }
}

/// The waiting messages of a client, in order.
#[derive(Default)]
pub struct Pushes {
    waiting: Mutex<VecDeque<Arc<Said>>>,
    /// The length of all waiting messages.
    bytes: AtomicUsize,
    /// True if any message waits. It is read without the lock, because most clients never get one.
    are_waiting: AtomicBool,
}

/// The result of adding a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Added {
    /// The loop must be told.
    First,
    /// The loop knows already, and has not taken all messages yet.
    BehindOthers,
    /// The message is dropped, because too many bytes wait: the client does not read.
    TooMuch,
}

impl Pushes {
    /// Adds a message, unless more than `bytes_max` would wait. A single message may always wait.
    pub fn add(&self, said: &Arc<Said>, bytes_max: usize) -> Added {
        let mut waiting = self.waiting.lock();
        let bytes = self.bytes.load(Ordering::Relaxed) + said.push.len();
        if bytes > bytes_max && !waiting.is_empty() {
            return Added::TooMuch;
        }
        waiting.push_back(Arc::clone(said));
        self.bytes.store(bytes, Ordering::Relaxed);
        match self.are_waiting.swap(true, Ordering::Relaxed) {
            true => Added::BehindOthers,
            false => Added::First,
        }
    }

    /// Passes messages to `say`, in order, until it refuses one or none is left.
    pub fn take(&self, mut say: impl FnMut(&Push) -> bool) {
        while self.are_waiting() {
            // Encode without the lock: a long message takes a while, and publishers must not wait.
            let Some(said) = self.waiting.lock().front().cloned() else { return };
            if !say(&said.push) {
                return;
            }
            let mut waiting = self.waiting.lock();
            waiting.pop_front();
            self.bytes.fetch_sub(said.push.len(), Ordering::Relaxed);
            // Update it under the lock. So the next message is either seen here, or its sender
            // tells the loop.
            self.are_waiting.store(!waiting.is_empty(), Ordering::Relaxed);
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

    fn said(memory: &Arc<ClientMemory>, text: &str) -> Arc<Said> {
        Said::new(Push::new(Reply::text(text.to_owned())), memory)
    }

    #[test]
    fn messages_wait_in_order_up_to_the_bound_and_count_once() {
        let memory = Arc::new(ClientMemory::new(1 << 20, Writer::new().store()));
        let (one, other) = (Pushes::default(), Pushes::default());
        let (first, second) = (said(&memory, &"1".repeat(92)), said(&memory, &"2".repeat(92)));
        assert_eq!((one.add(&first, 150), one.add(&second, 150)), (Added::First, Added::TooMuch));
        assert_eq!(one.add(&second, 200), Added::BehindOthers);
        assert_eq!((other.add(&first, 0), other.add(&second, 0)), (Added::First, Added::TooMuch));
        assert_eq!((memory.bytes(), one.bytes(), other.bytes()), (200, 200, 100));
        let mut seen = 0;
        one.take(|_| std::mem::replace(&mut seen, 1) == 0);
        assert!(one.are_waiting() && one.bytes() == 100, "a message that is refused stays");
        one.take(|_| true);
        assert!(!one.are_waiting());
        drop((first, second));
        assert_eq!(memory.bytes(), 100, "the other client still has one");
        assert_eq!(one.add(&said(&memory, "3"), 10), Added::First);
    }
}
