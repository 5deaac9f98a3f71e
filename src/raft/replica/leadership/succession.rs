//! The choice of the next leader. Leadership goes to the highest id: by rank in elections, and by a
//! transfer once that node has caught up. A leader hands over to any fit node when it is stopping,
//! its disk is full or its clock is wrong. A node in maintenance ranks below all others.
//!
//! Four rules keep the leadership from flapping between nodes:
//!
//! - The target must have been alive, fit and caught up without a break for `takeover_delay`.
//! - A node that keeps losing the lead waits longer each time. Its votes and campaigns are never
//!   delayed. A node in a crash loop remembers nothing, so its peers count its losses. They all do,
//!   because any of them may lead next.
//! - A failed transfer is repeated only after a growing delay.
//! - A node that lost the leadership because of its disk or its clock declines it for a while.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Members, NodeId};

use crate::replica::Settings;
use crate::replica::peers::Peers;
use crate::replica::raft::Raft;

/// The penalty doubles at most this often: to 128 s by default.
const DOUBLINGS_MAX: u32 = 5;

/// The penalty begins with this loss. A single one is a restart or an upgrade.
const FIRST_PENALIZED: u32 = 2;

/// The delay after a failed transfer, in election timeouts. Each failure doubles it …
const RETRY_TIMEOUTS: u32 = 10;

/// … up to this many times.
const RETRY_DOUBLINGS_MAX: u32 = 6;

/// The time for which a node declines the leadership, in election timeouts.
const UNFIT_TIMEOUTS: u32 = 15;

/// A peer's recent losses of the lead.
#[derive(Clone, Copy, Debug, Default)]
struct LostLeads {
    count: u32,
    changed_at: Now,
}

/// The reasons to delay a transfer.
///
/// Invariant: each delay is bounded, so a sound node of the highest rank leads in the end.
#[derive(Debug)]
pub(in crate::replica) struct Succession {
    election_timeout: Duration,
    takeover_delay: Duration,
    first_penalty: Duration,
    /// The latest node that has led, or was told to take over.
    holder: Option<NodeId>,
    lost_leads: BTreeMap<NodeId, LostLeads>,
    /// The number of transfers that have failed under the present leader, …
    failed_transfers: u32,
    /// … and the end of the delay after the latest one.
    retry_at: Now,
    /// This node declines the leadership until this moment.
    unfit_until: Now,
}

impl Succession {
    pub fn new(now: Now, settings: &Settings) -> Succession {
        Succession {
            election_timeout: settings.election_timeout,
            takeover_delay: settings.takeover_delay,
            first_penalty: settings.takeover_penalty,
            holder: None,
            lost_leads: BTreeMap::new(),
            failed_transfers: 0,
            retry_at: now,
            unfit_until: now,
        }
    }

    /// Declines the leadership for a while.
    pub fn decline(&mut self, now: Now) {
        self.unfit_until = now + self.election_timeout * UNFIT_TIMEOUTS;
    }

    pub fn stop_declining(&mut self) {
        self.unfit_until = Now(0);
    }

    pub fn is_declining(&self, now: Now) -> bool {
        now < self.unfit_until
    }

    /// Notes the leader of this term.
    pub fn note_leader(&mut self, now: Now, leader: NodeId, peers: &Peers) {
        self.failed_transfers = 0;
        self.retry_at = now;
        // A node that makes way for a higher one has not failed.
        if let Some(former) = self.holder.replace(leader)
            && former > leader
            && peers.contains(former)
        {
            let lost = self.lost_leads.entry(former).or_default();
            lost.count = (lost.count + 1).min(FIRST_PENALIZED + DOUBLINGS_MAX);
            lost.changed_at = now;
        }
    }

    /// Notes the target of a transfer. If a lower node leads next, the target has lost the lead.
    pub fn note_transfer(&mut self, to: NodeId) {
        self.holder = Some(to);
    }

    pub fn note_failed_transfer(&mut self, now: Now) {
        let factor = 1 << self.failed_transfers.min(RETRY_DOUBLINGS_MAX);
        self.failed_transfers += 1;
        self.retry_at = now + self.election_timeout * RETRY_TIMEOUTS * factor;
    }

    /// True during the delay after a failed transfer.
    pub fn is_backing_off(&self, now: Now) -> bool {
        now < self.retry_at
    }

    /// At each heartbeat: forgets one loss of each peer after twice the longest penalty.
    pub fn decay(&mut self, now: Now, members: &Members) {
        // An operator who takes a node out of leadership also decides when it is sound again.
        self.lost_leads.retain(|id, _| members.should_lead(*id));
        let period = self.first_penalty * (2 << DOUBLINGS_MAX);
        for lost in self.lost_leads.values_mut() {
            if lost.count > 0 && now.since(lost.changed_at) >= period {
                *lost = LostLeads { count: lost.count - 1, changed_at: now };
            }
        }
    }

    /// Forgets the nodes that are no peers any more.
    pub fn follow(&mut self, peers: &Peers) {
        self.lost_leads.retain(|id, _| peers.contains(*id));
    }

    /// The time by which a peer's takeover delay is longer than usual.
    pub fn takeover_penalty(&self, peer: NodeId) -> Duration {
        let losses = self.lost_leads.get(&peer).map_or(0, |lost| lost.count);
        let doublings = losses.checked_sub(FIRST_PENALIZED);
        doublings.map_or(Duration::ZERO, |count| self.first_penalty * (1 << count))
    }

    /// The target for a leader that must hand over now: the highest fit follower that has nearly
    /// caught up, or else the fit one with the most entries. One that keeps losing the lead comes
    /// after the others.
    pub fn best_successor(&self, raft: &Raft, peers: &Peers) -> Option<NodeId> {
        let members = raft.members();
        let fit = raft.followers().filter(|(id, _)| members.is_voter(**id) && peers.is_fit(**id));
        let best = fit.max_by_key(|(id, progress)| {
            let is_near = progress.has_nearly_caught_up(raft.log().last_index());
            let rank = if is_near { id.0.into() } else { progress.matched };
            (is_near, members.should_lead(**id), Reverse(self.takeover_penalty(**id)), rank)
        });
        best.map(|(id, _)| *id)
    }

    /// The highest node that ranks above this leader, and has been ready for its takeover delay.
    pub fn ready_successor(&self, now: Now, raft: &Raft) -> Option<NodeId> {
        let id = raft.id();
        let members = raft.members();
        let must_leave = members.is_in_maintenance(id);
        let is_ready = |peer: &NodeId| {
            // An operator waits for the end of this leadership.
            let penalty = if must_leave { Duration::ZERO } else { self.takeover_penalty(*peer) };
            raft.progress(*peer)
                .is_some_and(|it| it.is_ready_for(now, self.takeover_delay + penalty))
        };
        let eligible = members.ids().filter(|peer| members.should_lead(*peer));
        let ready = eligible.filter(|peer| *peer > id || must_leave).filter(is_ready);
        ready.max_by_key(|peer| (must_leave.then(|| Reverse(self.takeover_penalty(*peer))), *peer))
    }
}

/// The number of nodes that should campaign before this one.
pub(in crate::replica) fn rank(raft: &Raft, peers: &Peers, is_fit: bool) -> u32 {
    let members = raft.members();
    // An unfit node comes last, but it does campaign: a poor leader is better than none.
    // So does a node in maintenance, which may have the only complete log.
    if !is_fit || members.is_in_maintenance(raft.id()) {
        return members.voters() as u32;
    }
    // The present leader does not count: the rank is for the election after its loss.
    let higher = peers.ids().filter(|id| *id > raft.id() && Some(*id) != raft.leader());
    higher.filter(|id| members.should_lead(*id) && peers.is_fit(*id)).count() as u32
}
