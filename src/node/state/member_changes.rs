//! The queue of membership changes that clients have requested with MEMBER.
//!
//! An event loop must not wait for the log. So it leaves the change here, and the node wakes the
//! client when the change has made progress. The sweep thread proposes one change at a time.
//!
//! A request holds only for the membership epoch at which it was made, and a client that still
//! waits repeats it. Otherwise a node that was frozen could remove a member that has rejoined.

use std::collections::VecDeque;

use nodesync_base::types::MemberChange;
use parking_lot::Mutex;

/// Changes that are not proposed yet, each with the epoch of its latest request.
#[derive(Default)]
pub struct PendingMemberChanges(Mutex<VecDeque<(MemberChange, u64)>>);

impl PendingMemberChanges {
    /// Takes the next change to propose, with its epoch.
    pub fn take(&self) -> Option<(MemberChange, u64)> {
        self.0.lock().pop_front()
    }

    /// Adds a change. If the change is queued already, only updates its epoch.
    pub fn add(&self, change: &MemberChange, epoch: u64) {
        let mut changes = self.0.lock();
        match changes.iter_mut().find(|(pending, _)| pending == change) {
            Some((_, requested_at)) => *requested_at = epoch,
            None => changes.push_back((change.clone(), epoch)),
        }
    }
}
