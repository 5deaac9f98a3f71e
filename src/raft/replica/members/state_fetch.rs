//! The replica's part when a node fetches a peer's state by digests. `repair` does the transfer,
//! and the state arrives like any snapshot. There are two causes:
//!
//! - **The node lags** beyond the leader's log. The leader repeats [`Message::FetchState`] in place
//!   of a probe. It sends its whole snapshot only after the follower has refused.
//! - **The node's state is damaged.** It hands the leadership over, refuses strong commands, and
//!   holds its commit index. So any state from that index on may replace its own, and its store
//!   never goes back. Term, vote and log stay, so it still counts for the majority.

use nodesync_base::types::{Index, NodeId};

use super::restart::Restart;
use crate::replica::peers::Peers;
use crate::replica::raft::Raft;
use crate::replica::{Effects, Message};

/// This node's reasons to fetch a state.
///
/// Invariant: `withheld` never falls.
#[derive(Debug, Default)]
pub(in crate::replica) struct StateFetch {
    /// True while only a peer's state can mend this node's.
    needs_state: bool,
    /// The sender and the index of the latest [`Message::FetchState`].
    requested: Option<(NodeId, Index)>,
    /// Until it has committed this index, the node wants a whole snapshot.
    refused_until: Index,
    /// True if the files of the latest snapshot are damaged, or lack healed values.
    wants_snapshot: bool,
    /// A follower that lacks this entry gets a snapshot: it could not know that the entry is void.
    withheld: Index,
    /// The end of the log at the latest change of the members. One that has left may have applied
    /// the entries up to there.
    members_changed_at: Index,
}

/// The facts about a replica on which repair depends.
#[derive(Clone, Debug, Default)]
pub struct RepairStatus {
    /// The live peers, the leader first. None below the feature level of repair.
    pub peers: Vec<NodeId>,
    /// All other members, and the epoch of their list.
    pub members: (Vec<NodeId>, u64),
    /// No former member and no earlier process of this node has applied an entry after this one.
    pub vouches_after: Index,
    /// True if this node leads.
    pub is_leader: bool,
    /// True if it follows a leader, or can hand the leadership over.
    pub may_follow: bool,
    /// The commit index.
    pub commit: Index,
    /// The index of the snapshot that the log builds on.
    pub snapshot: Index,
    /// True from `RepairInput::NeedsState` until a state has arrived.
    pub needs_state: bool,
    /// The leader and the least index of its state, if this node lags beyond its log.
    pub lags_behind: Option<(NodeId, Index)>,
    /// The disk space that a temporary file may take, if it is known.
    pub disk_headroom: Option<u64>,
}

impl StateFetch {
    /// True while only a peer's state can mend this node's.
    pub fn needs_state(&self) -> bool {
        self.needs_state
    }

    pub fn set_needs_state(&mut self, needs_state: bool) {
        self.needs_state = needs_state;
    }

    /// True if repair has asked for a snapshot, and the state is sound.
    pub fn wants_snapshot(&self) -> bool {
        self.wants_snapshot && !self.needs_state
    }

    pub fn set_wants_snapshot(&mut self, wants_snapshot: bool) {
        self.wants_snapshot = wants_snapshot;
    }

    /// The last entry that no follower may get.
    pub fn withheld(&self) -> Index {
        self.withheld
    }

    /// Sends no follower the entries up to this one.
    pub fn withhold(&mut self, index: Index) {
        self.withheld = self.withheld.max(index);
    }

    /// The end of the log at the latest committed change of the members.
    pub fn members_changed_at(&self) -> Index {
        self.members_changed_at
    }

    pub fn note_member_change(&mut self, last: Index) {
        self.members_changed_at = last;
    }

    /// Takes in the leader's request to fetch a state of at least this index.
    pub fn receive_request(
        &mut self,
        from: NodeId,
        index: Index,
        raft: &Raft,
        effects: &mut Effects,
    ) {
        // An empty node has nothing to compare.
        if raft.commit() < self.refused_until.max(1) || !has_repair_level(raft) {
            effects.send.push(raft.envelope(from, Message::FetchRefused));
        } else if index > raft.commit() {
            self.requested = Some((from, index));
        } else if !raft.is_leader() {
            // The acknowledgement of the state was lost, or another peer has sent the state.
            // Leader Completeness (Raft §5.4): committed entries agree with the leader's.
            raft.acknowledge(from, index, effects);
        }
    }

    /// Asks the leader for its whole snapshot, because the requested fetch has failed.
    pub fn give_up(&mut self, raft: &Raft, effects: &mut Effects) {
        if let Some((leader, index)) = self.requested.take() {
            self.refused_until = index;
            effects.send.push(raft.envelope(leader, Message::FetchRefused));
        }
    }

    /// The facts on which repair depends.
    pub fn status(
        &self,
        restart: &Restart,
        disk_headroom: Option<u64>,
        raft: &Raft,
        peers: &Peers,
    ) -> RepairStatus {
        let leader = raft.leader();
        let has_level = has_repair_level(raft);
        let mut live = Vec::new();
        for peer in peers.ids().filter(|peer| has_level && peers.is_alive(*peer)) {
            live.insert(if Some(peer) == leader { 0 } else { live.len() }, peer);
        }
        let may_lead = |peer: &NodeId| raft.members().is_voter(*peer) && peers.is_fit(*peer);
        let is_current = |(from, index): &(NodeId, Index)| {
            Some(*from) == leader && *index > raft.commit() && live.contains(from)
        };
        let members = raft.members();
        let own = raft.id();
        let is_stable = has_level && members.epoch() == raft.committed_members().epoch();
        let started_at = restart.log_end_at_start(raft).filter(|_| is_stable).unwrap_or(Index::MAX);
        RepairStatus {
            members: (members.ids().filter(|id| *id != own).collect(), members.epoch()),
            vouches_after: started_at.max(self.members_changed_at),
            is_leader: raft.is_leader(),
            may_follow: leader.is_some() && (!raft.is_leader() || live.iter().any(may_lead)),
            commit: raft.commit(),
            snapshot: raft.log().snapshot().index,
            needs_state: self.needs_state,
            lags_behind: self.requested.filter(is_current),
            disk_headroom,
            peers: live,
        }
    }
}

/// True if all members understand the messages of repair.
pub(in crate::replica) fn has_repair_level(raft: &Raft) -> bool {
    raft.level().rules().has_repair
}
