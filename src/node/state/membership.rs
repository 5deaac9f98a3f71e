//! The facts about the cluster's membership that are not in the Raft log: the founders, the reason
//! why this node cannot join, and the changes that MEMBER or a link to a moved peer has requested.
//!
//! A client's loop must not wait for the log. So it queues the change here, and the node wakes the
//! client when the change has made progress. The thread `sweep` proposes one change at a time.
//!
//! A request holds only for the epoch (the version) of the member list at which it was made. A
//! client that still waits repeats its request. Otherwise a node that was frozen could remove a
//! member that has joined anew.

use std::collections::VecDeque;

use nodesync_base::types::{MemberChange, NodeId};
use parking_lot::Mutex;

/// This node's own knowledge about the membership.
pub struct Membership {
    founders: Vec<NodeId>,
    join_obstacle: Mutex<Option<String>>,
    /// Changes that are not proposed yet, each with the epoch of its latest request.
    requested_changes: Mutex<VecDeque<(MemberChange, u64)>>,
}

impl Membership {
    pub fn new(founders: Vec<NodeId>) -> Membership {
        Membership {
            founders,
            join_obstacle: Mutex::default(),
            requested_changes: Mutex::default(),
        }
    }

    /// The members that the cluster was founded with.
    pub fn founders(&self) -> &[NodeId] {
        &self.founders
    }

    /// Why the cluster of this empty node's peers has not added the node yet.
    pub fn join_obstacle(&self) -> Option<String> {
        self.join_obstacle.lock().clone()
    }

    /// Records the outcome of the latest attempt to join, for INFO.
    pub fn set_join_obstacle(&self, obstacle: Option<String>) {
        *self.join_obstacle.lock() = obstacle;
    }

    /// Queues a change. If the change is queued already, renews its epoch.
    pub fn queue_change(&self, change: &MemberChange, epoch: u64) {
        let mut changes = self.requested_changes.lock();
        match changes.iter_mut().find(|(pending, _)| pending == change) {
            Some((_, requested_at)) => *requested_at = epoch,
            None => changes.push_back((change.clone(), epoch)),
        }
    }

    /// Takes the next change to propose, with its epoch.
    pub fn take_change(&self) -> Option<(MemberChange, u64)> {
        self.requested_changes.lock().pop_front()
    }
}
