//! Leadership transfer (thesis §3.10). `succession.rs` chooses the target and the moment.
//!
//! During a transfer the leader appends nothing, so that the target can reach the end of its log.
//! Then the leader tells it to campaign at once (TimeoutNow).

use nodesync_base::clock::Now;
use nodesync_base::types::NodeId;

use super::{Raft, Role};
use crate::replica::{Effects, Event, Message};

/// A transfer under way.
#[derive(Clone, Copy, Debug)]
pub struct Transfer {
    /// The next leader.
    pub to: NodeId,
    pub since: Now,
}

impl Raft {
    /// This leader's transfer, if one is under way.
    pub fn transfer(&self) -> Option<Transfer> {
        self.as_leader()?.transfer
    }

    /// True if this node leads, and is not handing over.
    pub fn is_active_leader(&self) -> bool {
        self.as_leader().is_some_and(|leader| leader.transfer.is_none())
    }

    pub fn start_transfer(&mut self, now: Now, to: NodeId, effects: &mut Effects) {
        let Role::Leader(leader) = &mut self.role else { return };
        leader.transfer = Some(Transfer { to, since: now });
        effects.events.push(Event::Transfer { to });
        self.try_to_hand_over(to, effects);
    }

    /// Tells the target of a transfer to campaign once it holds the whole log.
    pub fn try_to_hand_over(&self, peer: NodeId, effects: &mut Effects) {
        let last = self.log.last_index();
        let Role::Leader(leader) = &self.role else { return };
        let is_target = leader.transfer.is_some_and(|transfer| transfer.to == peer);
        // Thesis §3.10: a target that lacks entries would lose the election (§5.4.1).
        if is_target && leader.progress.get(&peer).is_some_and(|p| p.matched == last) {
            effects.send.push(self.envelope(peer, Message::Campaign));
        }
    }

    /// Ends a transfer whose target has not taken over in time. The leader resumes its work.
    pub fn abort_transfer(&mut self, effects: &mut Effects) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(Transfer { to, .. }) = leader.transfer.take()
        {
            effects.events.push(Event::TransferFailed { to });
        }
    }

    /// Notes since when each follower has been fit and nearly caught up without a break.
    pub fn update_readiness(&mut self, now: Now, is_fit: impl Fn(NodeId) -> bool) {
        let last = self.log.last_index();
        let Role::Leader(leader) = &mut self.role else { return };
        for (peer, progress) in &mut leader.progress {
            let is_ready = progress.has_nearly_caught_up(last) && is_fit(*peer);
            progress.ready_since = is_ready.then(|| progress.ready_since.unwrap_or(now));
        }
    }
}
