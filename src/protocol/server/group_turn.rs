//! Keeps the members of a Raft group from all accepting very long requests at once.
//!
//! Every member holds a copy of every write, whichever node has received it. So each member gets an
//! equal part of the memory for requests, and only the member that has the *turn* may exceed its
//! part. The turn passes as in Lamport's bakery algorithm: a member draws a ticket above all
//! tickets that it sees in heartbeats, and the lowest ticket goes first. Late heartbeats can give
//! two members the turn. That costs memory, but changes no result.

use nodesync_base::types::NodeId;

/// After this many heartbeats, a node knows the tickets that peers drew before they saw its own.
const ANNOUNCE_HEARTBEATS: u32 = 3;

/// The most heartbeats for which a lagging node keeps its ticket: half the default request
/// time-out.
const DELAY_HEARTBEATS_MAX: u32 = 100;

/// One node's view of the turn.
#[derive(Debug, Default)]
pub(super) struct GroupTurn {
    pub ticket: Option<u64>,
    pub live_peers: usize,
    heartbeats: u32,
    is_held: bool,
    /// Set while a peer waits: this node passes the turn on after the request with this number.
    last_request: Option<u64>,
}

impl GroupTurn {
    /// True if the request with this number may exceed the node's part.
    pub fn admits(&self, request: u64) -> bool {
        self.live_peers == 0 || self.is_held && self.last_request.is_none_or(|last| request <= last)
    }

    /// Draws, keeps or returns this node's ticket. Call it at each heartbeat.
    ///
    /// `oldest` is this node's first request that needs the turn. `is_behind` means that this node
    /// lags with its snapshots.
    pub fn update(
        &mut self,
        id: NodeId,
        peers: &[(Option<u64>, NodeId)],
        oldest: Option<u64>,
        is_behind: bool,
    ) {
        let highest = peers.iter().filter_map(|(ticket, _)| *ticket).max();
        let is_done = oldest.is_none_or(|own| self.last_request.is_some_and(|last| own > last));
        // A lagging node holds the turn: long writes of peers would grow the log that it has yet to
        // compact.
        let delays_peers = is_behind && highest.is_some() && self.heartbeats < DELAY_HEARTBEATS_MAX;
        // A node keeps a turn that no peer wants, so its next request need not wait for heartbeats.
        if is_done && highest.is_some() && !delays_peers {
            *self = GroupTurn::default();
        }
        if self.ticket.is_some() {
            self.heartbeats = self.heartbeats.saturating_add(1);
        } else if oldest.is_some() || delays_peers {
            self.ticket = Some(highest.unwrap_or(0).saturating_add(1));
        }
        let is_first = peers.iter().all(|peer| peer.0.is_none() || *peer > (self.ticket, id));
        self.is_held = is_first && self.heartbeats >= ANNOUNCE_HEARTBEATS;
        let must_pass_on = self.is_held && highest.is_some();
        self.last_request = self.last_request.or(oldest).filter(|_| must_pass_on);
        self.live_peers = peers.len();
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::rng::Rng;

    use super::*;

    #[test]
    fn busy_members_have_the_turn_one_at_a_time_and_equally_often() {
        let (mut turns, mut rng) = (<[GroupTurn; 3]>::default(), Rng::new(1));
        let (mut announced, mut served) = ([None; 3], [0_u64; 3]);
        for step in 0..3_000 {
            let (at, id) = (step % 3, |at: usize| NodeId(at as u32));
            announced[at] = turns[at].ticket;
            let peers = [(at + 1) % 3, (at + 2) % 3].map(|peer| (announced[peer], id(peer)));
            turns[at].update(id(at), &peers, Some(served[at]), rng.chance(1, 3));
            served[at] += u64::from(turns[at].admits(served[at]) && rng.chance(1, 3));
            assert!(turns.iter().filter(|turn| turn.is_held).count() <= 1, "{turns:?}");
        }
        assert!(
            served.iter().all(|count| *count > 30 && count.abs_diff(served[0]) <= 1),
            "{served:?}"
        );
    }
}
