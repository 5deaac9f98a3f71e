//! Flap damping: a node that keeps losing the lead must stay sound for longer each time before a
//! working leader hands over to it. Its votes and campaigns are never delayed.
//!
//! A node in a crash loop remembers nothing, so its peers count its losses. They all do, because
//! any of them may lead next.

use std::collections::VecDeque;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::NodeId;

use crate::replica::Replica;

/// The penalty doubles at most this often: to 128 s by default.
const DOUBLINGS_MAX: u32 = 5;

/// The penalty begins with this loss. A single one is a restart or an upgrade.
const FIRST_PENALIZED: u32 = 2;

/// The time for which an election counts as recent.
pub const ELECTIONS_WINDOW: Duration = Duration::from_secs(600);

/// The most recent elections that are counted.
const ELECTIONS_MAX: usize = 1_000;

/// The recent changes of the leadership, as this node has seen them.
#[derive(Debug, Default)]
pub(in crate::replica) struct LeadershipHistory {
    /// The latest node that has led, or was told to take over.
    pub holder: Option<NodeId>,
    /// The moments at which this node has entered a term.
    pub elections: VecDeque<Now>,
}

/// A peer's recent losses of the lead.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::replica) struct LostLeads {
    pub count: u32,
    changed_at: Now,
}

impl Replica {
    /// Notes that this node has entered a term whose leader it does not know yet.
    pub(super) fn note_election(&mut self, now: Now) {
        self.voting_since = Some(now);
        if self.history.elections.len() == ELECTIONS_MAX {
            self.history.elections.pop_front();
        }
        self.history.elections.push_back(now);
    }

    /// Notes the leader of this term.
    pub(super) fn note_leader(&mut self, now: Now, leader: NodeId) {
        self.voting_since = None;
        // A node that makes way for a higher one has not failed.
        let loser = self.history.holder.replace(leader).filter(|former| *former > leader);
        if let Some(peer) = loser.and_then(|id| self.peers.get_mut(&id)) {
            let count = (peer.lost_leads.count + 1).min(FIRST_PENALIZED + DOUBLINGS_MAX);
            peer.lost_leads = LostLeads { count, changed_at: now };
        }
    }

    /// At each heartbeat: forgets old elections, and one loss after twice the longest penalty.
    pub(super) fn age_history(&mut self, now: Now) {
        let is_old = |at: &mut Now| now.since(*at) > ELECTIONS_WINDOW;
        while self.history.elections.pop_front_if(is_old).is_some() {}
        let decay = self.settings.takeover_penalty * (2 << DOUBLINGS_MAX);
        for (id, peer) in &mut self.peers {
            let LostLeads { count, changed_at } = peer.lost_leads;
            if !self.membership.latest().should_lead(*id) {
                // An operator has taken it out of leadership, and decides when it is sound again.
                peer.lost_leads = LostLeads::default();
            } else if count > 0 && now.since(changed_at) >= decay {
                peer.lost_leads = LostLeads { count: count - 1, changed_at: now };
            }
        }
    }

    /// The time by which a peer's takeover delay is longer than usual.
    pub(in crate::replica) fn takeover_penalty(&self, peer: NodeId) -> Duration {
        let losses = self.peers.get(&peer).map_or(0, |peer| peer.lost_leads.count);
        let doublings = losses.checked_sub(FIRST_PENALIZED);
        doublings.map_or(Duration::ZERO, |count| self.settings.takeover_penalty * (1 << count))
    }
}
