//! The replica's part when a node fetches a peer's state by digests. `repair` does the transfer,
//! and the state arrives like any snapshot. There are two causes:
//!
//! - **The node lags** beyond the leader's log. The leader repeats [`Message::FetchState`] in place
//!   of a probe. It sends its whole snapshot only after the follower has refused.
//! - **The node's state is damaged.** It hands the leadership over, refuses strong commands, and
//!   holds its commit index. So any state from that index on may replace its own, and its store
//!   never goes back. Term, vote and log stay, so it still counts for the majority.

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, NodeId};

use super::progress::FetchProgress;
use super::{AppendAck, Effects, Message, Pull, RepairInput, Replica, WalRecord};

/// This node's reasons to fetch a state.
#[derive(Debug, Default)]
pub(super) struct StateFetch {
    /// True while only a peer's state can mend this node's.
    pub needs_state: bool,
    /// The sender and the index of the latest [`Message::FetchState`].
    requested: Option<(NodeId, Index)>,
    /// Until it has committed this index, the node wants a whole snapshot.
    refused_until: Index,
    /// True if the files of the latest snapshot are damaged, or lack healed values.
    wants_snapshot: bool,
    /// A follower that lacks this entry gets a snapshot: it could not know that the entry is void.
    pub withheld: Index,
    /// The end of the log at the latest change of the members. One that has left may have applied
    /// the entries up to there.
    pub members_changed_at: Index,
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
    /// True from [`RepairInput::NeedsState`] until a state has arrived.
    pub needs_state: bool,
    /// The leader and the least index of its state, if this node lags beyond its log.
    pub lags_behind: Option<(NodeId, Index)>,
    /// The disk space that a temporary file may take, if it is known.
    pub disk_headroom: Option<u64>,
}

impl Replica {
    /// The facts on which repair depends.
    pub fn repair_status(&self) -> RepairStatus {
        let (leader, has_level) = (self.leader(), self.has_repair_level());
        let mut peers = Vec::new();
        for peer in self.peers().filter(|peer| has_level && self.peer_is_alive(*peer)) {
            peers.insert(if Some(peer) == leader { 0 } else { peers.len() }, peer);
        }
        let may_lead = |peer: &NodeId| self.members().is_voter(*peer) && self.peer_is_fit(*peer);
        let is_current = |(from, index): &(NodeId, Index)| {
            Some(*from) == leader && *index > self.commit && peers.contains(from)
        };
        let (members, own) = (self.members(), self.settings.id);
        let is_stable = has_level && members.epoch() == self.committed_members().epoch();
        let started_at = self.log_end_at_start().filter(|_| is_stable).unwrap_or(Index::MAX);
        RepairStatus {
            members: (members.ids().filter(|id| *id != own).collect(), members.epoch()),
            vouches_after: started_at.max(self.state_fetch.members_changed_at),
            is_leader: self.is_leader(),
            may_follow: leader.is_some() && (!self.is_leader() || peers.iter().any(may_lead)),
            commit: self.commit,
            snapshot: self.log.snapshot().index,
            needs_state: self.state_fetch.needs_state,
            lags_behind: self.state_fetch.requested.filter(is_current),
            disk_headroom: self.disk_headroom(),
            peers,
        }
    }

    /// Sends no follower the entries up to this one.
    pub fn withhold_entries(&mut self, index: Index) {
        self.state_fetch.withheld = self.state_fetch.withheld.max(index);
    }

    fn has_repair_level(&self) -> bool {
        self.committed_members().level().rules().has_repair
    }

    #[cold]
    pub(super) fn take_repair(&mut self, now: Now, input: RepairInput, effects: &mut Effects) {
        match input {
            RepairInput::NeedsState(needs_state) => {
                self.state_fetch.needs_state = needs_state;
                if needs_state {
                    self.start_transfer_to_best(now, effects);
                }
            }
            RepairInput::WantsWholeSnapshot => {
                if let Some((leader, index)) = self.state_fetch.requested.take() {
                    self.state_fetch.refused_until = index;
                    effects.send.push(self.envelope(leader, Message::FetchRefused));
                }
            }
            RepairInput::RenewSnapshot => self.state_fetch.wants_snapshot = true,
            RepairInput::LogDamaged => {
                // With its next record the log begins a new segment, and gets the eventual writes.
                effects.persist.push(WalRecord::Hard(self.hard.clone()));
                self.schedule_rewrite();
                self.entries_unreadable(self.log.last_index(), effects);
            }
            RepairInput::Withhold(index) => self.withhold_entries(index),
        }
    }

    /// At each heartbeat: begins the snapshot that repair has asked for. One that is under way may
    /// have begun before the repair.
    pub(super) fn snapshot_for_repair(&mut self, effects: &mut Effects) {
        let fetch = &self.state_fetch;
        if fetch.wants_snapshot && !fetch.needs_state && !self.is_taking_snapshot() {
            self.renew_snapshot(effects);
            self.state_fetch.wants_snapshot = !self.is_taking_snapshot();
        }
    }

    /// At a leader: tells a follower to fetch the state. `None` if it gets the whole snapshot.
    pub(super) fn pull_fetch_request(&mut self, now: Now, peer: NodeId) -> Option<Pull> {
        if self.measured_data() < self.settings.fetch_bytes_min || !self.has_repair_level() {
            return None;
        }
        let (index, base) = (self.log.snapshot().index, self.log.base_index());
        let progress = self.leader_state()?.progress.get_mut(&peer)?;
        if progress.fetch == FetchProgress::Refused {
            return None;
        }
        progress.request_fetch(now, index, base);
        Some(Pull::Message(self.envelope(peer, Message::FetchState { index })))
    }

    pub(super) fn receive_fetch_request(
        &mut self,
        from: NodeId,
        index: Index,
        effects: &mut Effects,
    ) {
        // An empty node has nothing to compare.
        if self.commit < self.state_fetch.refused_until.max(1) || !self.has_repair_level() {
            effects.send.push(self.envelope(from, Message::FetchRefused));
        } else if index > self.commit {
            self.state_fetch.requested = Some((from, index));
        } else if !self.is_leader() {
            // The acknowledgement of the state was lost, or another peer has sent the state.
            // Leader Completeness (Raft §5.4): committed entries agree with the leader's.
            let ack = Message::AppendAck(AppendAck::Matched(index));
            effects.after_persist.push(self.envelope(from, ack));
        }
    }

    pub(super) fn receive_fetch_refusal(&mut self, from: NodeId, effects: &mut Effects) {
        if let Some(progress) = self.leader_state().and_then(|it| it.progress.get_mut(&from)) {
            progress.fetch_refused();
            effects.pull.insert(from);
        }
    }

    /// True if the entries after a held commit index fill their share of the memory. A leader that
    /// has not passed that index gets its acknowledgements, or no state could ever reach it.
    pub(super) fn is_full_of_held_entries(&self) -> bool {
        self.state_fetch.needs_state
            && self.log.bytes() > self.snapshot_log_bytes()
            && self.leader_heartbeat().is_some_and(|it| it.commit > self.commit)
    }
}
