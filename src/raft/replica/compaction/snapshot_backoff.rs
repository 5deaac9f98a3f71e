//! The pauses between snapshots that find no space. Each attempt fills the disk before it fails.

use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;

/// The pause doubles at most this often.
const DOUBLINGS_MAX: u32 = 6;

/// Exponential back-off. The default is the state after a snapshot has succeeded.
#[derive(Debug, Default)]
pub(in crate::replica) struct SnapshotBackoff {
    failures: u32,
    retry_at: Option<Now>,
    /// True if the disk had too little space for a snapshot at the latest look.
    lacked_space: bool,
}

impl SnapshotBackoff {
    /// Begins a pause. The first one lasts for `delay`.
    pub fn note_failure(&mut self, now: Now, delay: Duration) {
        self.retry_at = Some(now + delay * (1 << self.failures.min(DOUBLINGS_MAX)));
        self.failures += 1;
    }

    /// Cuts the pause short once deletions or an operator have made space.
    pub fn note_space(&mut self, has_space: bool) {
        if mem::replace(&mut self.lacked_space, !has_space) && has_space && self.is_pausing() {
            self.retry_at = Some(Now(0));
        }
    }

    /// Ends the pause if its time is over. Returns true if it has done so.
    pub fn end_pause(&mut self, now: Now) -> bool {
        self.retry_at.take_if(|at| now >= *at).is_some()
    }

    pub fn is_pausing(&self) -> bool {
        self.retry_at.is_some()
    }

    /// True if the latest snapshot has failed.
    pub fn has_failed(&self) -> bool {
        self.failures > 0
    }
}
