//! The state of runs with temporary indexes: a leader's work on them, and their client.

use std::sync::Arc;

use nodesync_base::clock::Now;
use nodesync_service::{Answer, Inbox, IndexExpiry, RequestHandle, Ticket};
use parking_lot::Mutex;

/// The thread `index-expiry` of a process.
#[derive(Debug, Default)]
pub struct ExpiryThread {
    pub expiry: IndexExpiry,
    /// Its request under way, with the deadline.
    pub asked: Option<(RequestHandle, Now, Arc<KeptAnswer>)>,
}

/// Keeps the answer to one request.
#[derive(Debug, Default)]
pub struct KeptAnswer(pub Mutex<Option<Answer>>);

impl Inbox for KeptAnswer {
    fn put(&self, _: Ticket, answer: Answer) -> bool {
        *self.0.lock() = Some(answer);
        false
    }

    fn wake(&self) {}
}

/// The client that uses one temporary index after the other.
#[derive(Debug, Default)]
pub struct TemporaryUser {
    pub client: usize,
    /// The name of the index, and the beginning of its keys.
    pub name: String,
    pub step: TemporaryStep,
    /// The number of replies that it waits for.
    pub awaited: usize,
    pub sent_at: Now,
    /// The time at which it has sent the latest command that has found the index.
    pub used_at: Now,
    /// True from the beginning of the run until an index has gone in calm.
    pub is_busy: bool,
}

impl TemporaryUser {
    /// Forgets its index, which a restored group may lack.
    pub fn start_over(&mut self) {
        (self.step, self.awaited) = (TemporaryStep::Create, 0);
    }
}

/// The next request of that client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TemporaryStep {
    #[default]
    Create,
    /// It queries the index until this time.
    Use(Now),
    /// It waits until the index is gone.
    Idle,
    /// It writes one document again.
    Rewrite,
    /// It waits until the other documents are gone.
    AwaitDeletion,
}
