//! A leader's work on indexes.

use std::sync::Arc;

use nodesync_base::clock::Now;
use nodesync_service::{Answer, Inbox, IndexUpkeep, RequestHandle, Ticket};
use parking_lot::Mutex;

/// The thread `index-expiry` of a process.
#[derive(Debug, Default)]
pub struct ExpiryThread {
    pub upkeep: IndexUpkeep,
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
