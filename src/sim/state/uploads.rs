//! The working memory of a node for uploads: requests that are long enough to wait for admission.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_protocol::Limits;
use nodesync_raft::replica::{Input, Status};
use nodesync_service::exchange_request_tickets;

/// The budget of a node for uploads.
pub const UPLOAD_BUDGET_BYTES: usize = 3 << 20;

/// A node's budget and queue for uploads. Other clients do not use them, so the checks can
/// attribute each reservation to an upload.
#[derive(Debug)]
pub struct UploadQueue {
    /// The limits of the connections that upload.
    pub limits: Limits,
    stalls_checked_at: Now,
}

impl UploadQueue {
    pub fn new(now: Now) -> UploadQueue {
        let limits = Limits::default();
        limits.working_memory.set_max(UPLOAD_BUDGET_BYTES);
        UploadQueue { limits, stalls_checked_at: now }
    }

    /// Does the work of `node/workers/housekeeping.rs` at a heartbeat. Returns the replica's input.
    pub fn heartbeat(&mut self, now: Now, status: &Status) -> Input {
        self.limits.working_memory.tick();
        let ticket = exchange_request_tickets(status, &self.limits);
        if now.since(self.stalls_checked_at) >= Duration::from_secs(1) {
            self.stalls_checked_at = now;
            self.limits.long_requests.drop_stalled();
        }
        Input::RequestTicket(ticket)
    }
}
