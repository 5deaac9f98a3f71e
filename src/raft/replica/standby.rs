//! Standbys: members that store the log and serve reads, and on which the voters do not depend.
//!
//! ```text
//!           demote            the member itself          promote         the leader
//!   voter ─────────▶ draining ─────────────────▶ standby ────────▶ learner ────────▶ voter
//! ```
//!
//! The floor of the tombstones and the moves of slots wait for each member that may hold eventual
//! writes. A standby holds none: its sessions send theirs through the log. A demoted member may
//! have stamped writes before it heard of its demotion, so it counts until it reports that it has
//! drained. A promoted one counts before it takes the first write.
//!
//! | the voters ignore a standby for | they need it for |
//! |---|---|
//! | commits, read rounds, elections | a higher feature level: it must read the log |
//! | tombstones, eviction, moves of slots | a void entry: it may have applied that entry |
//! | limits of memory and disk, entries in memory | the return of an empty directory |
//! | verdicts on clocks, digests and cluster ids | |
//! | claims of keys | |
//!
//! A standby still answers requests for votes: it may have been promoted without knowing it.

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, MemberRole, MemoryLimit, NodeId};

use super::{Heartbeat, PeerState, Replica};

impl Replica {
    /// The index that the store must have applied before this node takes eventual writes.
    /// `Index::MAX` while it is demoted.
    pub fn stamps_from(&self) -> Index {
        self.stamps_from
    }

    /// True if this node is a standby, or is becoming one, by any list that may count.
    pub(super) fn is_demoted(&self) -> bool {
        self.stamps_from == Index::MAX
    }

    /// Takes in the roles after a change of a list of members.
    pub(super) fn follow_roles(&mut self) {
        for (id, peer) in &mut self.peers {
            let role = self.membership.lists().find_map(|list| list.role(*id));
            peer.is_standby = role == Some(MemberRole::Standby);
        }
        if self.membership.lists().any(|list| list.is_demoted(self.settings.id)) {
            self.stamps_from = Index::MAX;
            // It may have declined the leadership for its demotion. A promotion needs it fit.
            self.unfit_until = Now(0);
        } else if self.is_demoted() {
            // Slots may have left without this node's consent. Its store must learn that first.
            self.stamps_from = self.commit;
        }
        // A new standby learns the feature level from its peers. A single heartbeat without its
        // limits would bring it a snapshot.
        if self.is_committed_standby() {
            self.follow_tiering_level();
        }
    }

    /// The peers without the standbys.
    pub(super) fn counted_peers(&self) -> impl Iterator<Item = (&NodeId, &PeerState)> {
        self.peers.iter().filter(|(_, peer)| !peer.is_standby)
    }

    /// True if this member, which may be this node, is a standby.
    pub(super) fn is_standby(&self, id: NodeId) -> bool {
        match self.peers.get(&id) {
            Some(peer) => peer.is_standby,
            None => self.members().role(id) == Some(MemberRole::Standby),
        }
    }

    /// True if this node is draining, and can report that it has finished.
    pub(super) fn has_finished_draining(&self) -> bool {
        let is_draining = self.members().role(self.settings.id) == Some(MemberRole::Draining);
        // A restart must find the demotion, or the node would stamp again.
        let demoted_by = self.state_fetch.members_changed_at.max(self.log.snapshot().index);
        is_draining
            && self.membership.lists().count() == 1
            && self.durable >= demoted_by.min(self.log.last_index())
            && self.eventual.holds_nothing()
            // A proposal that is refused at once would be repeated without a pause.
            && self.is_voter()
            && self.live_leader().is_some()
            && self.cut_off().is_none()
            && !self.disk_watch.majority_is_full
            && !self.stopping
    }

    /// True if this node is a standby. A new one knows that from its peers, before its log says so.
    fn is_committed_standby(&self) -> bool {
        self.is_demoted()
            && self.committed_members().role(self.settings.id) == Some(MemberRole::Standby)
    }

    /// The limit in this node's heartbeats. That of a standby bounds no write: it only tells the
    /// leader whether its state would fit.
    pub(super) fn announced_memory_limit(&self) -> MemoryLimit {
        if self.is_committed_standby() { self.capacity() } else { self.own_memory_limit() }
    }

    /// The `maxmemory` of a standby whose announced limit is its `maxdisk`.
    pub(super) fn announced_memory_max(&self) -> Option<u64> {
        let max = self.settings.memory_max;
        (self.is_committed_standby() && self.tier.memory.is_some() && max > 0).then_some(max)
    }

    /// The limit on a state that replaces this node's store and log.
    fn capacity(&self) -> MemoryLimit {
        let limit = self.tiered_limit().unwrap_or_else(|| match self.settings.memory_max {
            0 => MemoryLimit::NONE,
            max => MemoryLimit::new(max, self.hard_limit()),
        });
        let Some(tier) = self.tier.memory else { return limit };
        // The leader may count the arriving slots as data already.
        let soft = tier.disk_max + tier.arriving;
        // A voter's hard limit rises with data that have passed it. It would never stop a standby.
        MemoryLimit { soft, hard: self.with_reserve(soft), is_disk: true, ..limit }
    }

    /// True if this standby takes no more entries, because the data have outgrown its memory.
    pub(super) fn is_outgrown(&self) -> bool {
        if !self.is_committed_standby() {
            return false;
        }
        let max = self.settings.memory_max;
        // Voters that have no more memory either will only delete, and this node must follow that.
        let holds_too_much = max > 0
            && self.fixed_data() > self.with_reserve(max)
            && self.live_heartbeats().all(|it| it.memory_limit.soft > self.measured_data());
        holds_too_much || self.leader_heartbeat().is_some_and(|it| it.standby_is_outgrown)
    }

    /// True if this member, which may be this node, is a standby that takes no more entries.
    pub(super) fn reports_outgrown(&self, id: NodeId) -> bool {
        if id == self.settings.id {
            return self.is_outgrown();
        }
        self.standby_heartbeat(id).is_some_and(|it| it.standby_is_outgrown)
    }

    /// True if this peer is a standby that has no memory for this leader's state.
    pub(super) fn has_outgrown(&self, peer: NodeId) -> bool {
        let Some(heartbeat) = self.standby_heartbeat(peer) else { return false };
        if heartbeat.standby_memory_max.is_some_and(|max| self.fixed_data_exceed(max)) {
            return true;
        }
        let limit = heartbeat.memory_limit;
        let indexes = if limit.is_tiered() { 0 } else { self.measured_indexes() };
        // A standby with the leader's own bound can hold whatever the leader holds.
        limit.hard < self.measured_data() + indexes && limit.soft < self.capacity().soft
    }

    /// True if the data that cannot go to disk are too large for a `maxmemory` below this node's.
    /// A store without tiering cannot tell which those are, so all its data count.
    fn fixed_data_exceed(&self, memory_max: u64) -> bool {
        let is_smaller = self.settings.memory_max == 0 || memory_max < self.settings.memory_max;
        is_smaller && self.fixed_data() + self.measured_indexes() > self.with_reserve(memory_max)
    }

    /// True if this peer is a standby that is not known to have memory for this leader's snapshot.
    pub(super) fn may_lack_memory(&self, peer: NodeId) -> bool {
        self.is_standby(peer) && (self.standby_heartbeat(peer).is_none() || self.has_outgrown(peer))
    }

    fn standby_heartbeat(&self, peer: NodeId) -> Option<&Heartbeat> {
        self.peers.get(&peer).filter(|peer| peer.is_standby)?.heartbeat.as_ref()
    }
}
