//! Changes of the members that clients have requested with MEMBER. A client's loop must not wait
//! for the log. So it leaves the change here, and the node wakes the client when it has made
//! progress. The sweep thread proposes one change after the other.

use std::collections::VecDeque;

use nodesync_base::types::MemberChange;
use parking_lot::Mutex;

/// Changes that are not proposed yet.
#[derive(Default)]
pub struct PendingMemberChanges(Mutex<VecDeque<MemberChange>>);

impl PendingMemberChanges {
    /// Takes the next change to propose.
    pub fn take(&self) -> Option<MemberChange> {
        self.0.lock().pop_front()
    }

    /// Adds a change, unless it is already here.
    pub fn add(&self, change: &MemberChange) {
        let mut changes = self.0.lock();
        if !changes.contains(change) {
            changes.push_back(change.clone());
        }
    }
}
