//! The node's questions to its replica. The parts answer them, and nothing changes.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{
    Index, Members, NodeId, Proposal, Rejected, SnapshotMeta, Term, UnixTime, Version,
};

use super::Replica;
use crate::replica::eventual::stamper;
use crate::replica::peers::Peer;
use crate::replica::peers::timeouts::Timeouts;
use crate::replica::{
    CommitBound, LogRead, PeerStatus, QueueSizes, RepairStatus, RoleName, Status,
};

impl Replica {
    /// The node that this node follows (itself, if it leads).
    pub fn leader(&self) -> Option<NodeId> {
        self.raft.leader()
    }

    /// True if this node leads.
    pub fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }

    /// Its leader, while it hears both the leader and a majority. Sentinel names it as the master.
    pub fn live_leader(&self) -> Option<NodeId> {
        let leader = self.raft.leader().filter(|_| self.may_be_led())?;
        (leader == self.settings.id || self.peers.is_alive(leader)).then_some(leader)
    }

    /// The term, the last index of the log, and the last one that is known to be committed.
    pub fn position(&self) -> (Term, Index, Index) {
        (self.raft.term(), self.raft.log().last_index(), self.raft.commit())
    }

    /// A bound on the group's commit index at a recent time, which needs no leader.
    pub fn commit_bound(&self, now: Now) -> Option<CommitBound> {
        self.peers.commit_bound(now, &self.raft)
    }

    /// The snapshot that the log builds on, once all jobs so far are durable.
    pub fn snapshot(&self) -> SnapshotMeta {
        self.raft.log().snapshot()
    }

    /// Checks the invariants that hold after every step. `Err` names the broken one.
    pub fn check(&self) -> Result<(), String> {
        self.raft.check()
    }

    /// The committed entries from `first` on: about `bytes_max` of them, but at least one.
    pub fn read_committed(&self, first: Index, bytes_max: usize) -> LogRead {
        self.raft.log().read(first, self.raft.commit(), bytes_max)
    }

    /// False if the node lacks the memory to read this entry from its disk.
    pub fn can_read_back(&self, index: Index) -> bool {
        self.raft
            .log()
            .stored_from(index, 0)
            .is_none_or(|(_, bytes)| bytes <= self.admission().readable_len_max())
    }

    /// The index after which this node's disk keeps all entries.
    pub fn log_reach(&self) -> Index {
        self.compaction.retention().reach(self.raft.log())
    }

    /// The length of the entries that the disk keeps although a snapshot covers them.
    pub fn retained_bytes(&self) -> u64 {
        self.compaction.retention().bytes()
    }

    /// The disk space for retained entries. Pinned files of older snapshots may take as much again.
    pub fn retention_space(&self) -> u64 {
        self.compaction.retention_space(self.admission().disk_headroom())
    }

    /// True from `Apply::Snapshot` until that snapshot is written, or has failed.
    pub fn is_taking_snapshot(&self) -> bool {
        self.compaction.schedule().is_under_way()
    }

    /// True if this node leads, and its log has paused since the latest commit.
    pub fn is_commit_broadcast_due(&self, now: Now) -> bool {
        now >= self.raft.broadcast_at()
    }

    /// True if this node leads, and its latest thrifty round has had its time.
    pub fn is_read_hedge_due(&self, now: Now) -> bool {
        now >= self.raft.reads().hedge_at()
    }

    /// True if a stopping node has nothing left to finish: its clients' requests are answered, its
    /// eventual writes are in the log, and another node leads.
    pub fn is_idle(&self) -> bool {
        // Without a leader nothing drains; the writes held are on this node's disk by then.
        let drained = self.raft.leader().is_none() || self.eventual.is_idle();
        self.pending.is_empty() && drained && (!self.raft.is_leader() || self.raft.is_alone())
    }

    /// The index that the store must have applied before this node knows the state of its cluster;
    /// `Index::MAX` while that is not known.
    pub fn awaited(&self) -> Index {
        if self.state_fetch.needs_state() { Index::MAX } else { self.restart.awaited(&self.raft) }
    }

    /// The end of the log of the first leader that this process has heard, or `None` before that.
    pub fn first_leader_last(&self) -> Option<Index> {
        self.restart.first_leader_last()
    }

    /// The members by this node's log.
    pub fn members(&self) -> &Members {
        self.raft.members()
    }

    /// The newest list of members that this node knows to be committed.
    pub fn committed_members(&self) -> &Members {
        self.raft.committed_members()
    }

    /// The address of a member, if a list of members has it.
    pub fn address_of(&self, id: NodeId) -> Option<&str> {
        self.raft.membership().address_of(id)
    }

    /// True while a cluster that has just been founded has no feature level of its own yet, though
    /// nothing speaks against one: its leader is about to raise it. A cluster whose nodes are being
    /// upgraded has one already.
    pub fn awaits_level(&self) -> bool {
        self.planner().awaits_level()
    }

    /// The nodes that this node talks to, ascending.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.ids()
    }

    /// Grows whenever [`Replica::peers`] or their addresses may have changed.
    pub fn peers_revision(&self) -> u64 {
        self.peers.revision()
    }

    /// The members whose answers a blank or rolled-back node still waits for; none at any other
    /// node.
    pub fn unanswered(&self) -> Vec<NodeId> {
        self.joining.unanswered(&self.raft, &self.peers)
    }

    /// The timeouts as of the latest alarm.
    pub fn timeouts(&self) -> Timeouts {
        self.timeouts
    }

    /// The measured round trip to a peer; zero if there is none.
    pub fn round_trip(&self, peer: NodeId) -> Duration {
        self.peers.round_trip(peer)
    }

    /// The bytes that data may still take; 0 while any live member is full.
    pub fn memory_left(&self) -> u64 {
        self.budget().left()
    }

    /// True if writes that add data are refused: a live member is full, and eviction cannot help.
    pub fn memory_is_full(&self) -> bool {
        self.budget().refuses_data()
    }

    /// The longest write that adds data and fits without evictions, once the log has shrunk.
    pub fn write_bytes_max(&self) -> u64 {
        self.budget().write_bytes_max()
    }

    /// The refusal of a write that does not fit. It names `maxmemory` or `maxdisk`.
    #[cold]
    pub fn oom_reason(&self) -> Rejected {
        self.budget().oom_reason()
    }

    /// True if another live member has `--maxdisk`.
    pub fn has_tiered_peer(&self) -> bool {
        self.peers.live_heartbeats().any(|heartbeat| heartbeat.memory_limit.is_tiered())
    }

    /// True while writes that add data are refused, because too few disks have headroom.
    #[inline]
    pub fn disks_refuse_data(&self) -> bool {
        self.disk_meter.refuses_data(self.raft.log())
    }

    /// The node that stamps eventual writes, as far as this node knows: the leader if it is alive,
    /// or else the highest live voter.
    pub fn stamper(&self) -> Option<NodeId> {
        stamper(&self.raft, &self.peers)
    }

    /// The index that the store must have applied before this node takes eventual writes.
    /// `Index::MAX` while it is demoted.
    pub fn stamps_from(&self) -> Index {
        self.demotion.stamps_from()
    }

    /// The node that stamped this version; `None` if the log did.
    pub fn origin(&self, version: Version) -> Option<NodeId> {
        self.raft.members().of_origin(version.origin())
    }

    /// `Ok` if a version that this node holds may enter the log ahead of its turn. A version of a
    /// wrong clock would push all later versions of the log ahead.
    pub fn trust(&self, now: Now, version: Version) -> Result<(), Rejected> {
        self.eventual.trust(now, version)
    }

    /// The time that this node believes less the one that its wall clock shows, in microseconds. 0
    /// unless the wall clock has jumped.
    pub fn clock_correction(&self, now: Now) -> i64 {
        self.eventual.clock_correction(now)
    }

    /// The time that an entry would get now, if this node leads.
    pub fn entry_time(&self, now: Now) -> Option<UnixTime> {
        self.raft.is_leader().then(|| self.eventual.entry_time(now))
    }

    /// True if a restart would find the log committed up to `index`, and this node neither holds
    /// nor waits for an eventual write to a key that `is_meant`.
    pub fn has_drained(&self, index: Index, is_meant: impl Fn(&[u8]) -> bool) -> bool {
        self.raft.durability().commit() >= index && !self.eventual.has_write_to(is_meant)
    }

    /// The nodes for whose claims this leader holds back writes.
    pub fn claim_holders(&self) -> Vec<NodeId> {
        self.accepted.claims().holders()
    }

    /// The index that a store at `applied` must reach for a claim of `Effects::claimed`.
    pub fn index_for_claim(&self, claim: &Proposal, applied: Index) -> Index {
        let log = self.raft.log();
        self.accepted.claims().last_write(
            claim,
            log,
            applied.max(log.cache_base()),
            self.raft.commit(),
        )
    }

    /// The most bytes by which the pending requests may exceed their bound, and the number of the
    /// requests that begin or end a claim.
    pub fn exempt_pending(&self) -> (usize, usize) {
        self.pending.exempt()
    }

    /// The facts on which repair depends.
    pub fn repair_status(&self) -> RepairStatus {
        self.state_fetch.status(
            &self.restart,
            self.admission().disk_headroom(),
            &self.raft,
            &self.peers,
        )
    }

    /// The sizes of its queues at this moment.
    pub fn queue_sizes(&self) -> QueueSizes {
        // A tick is no request of a client.
        let requests = self.pending.len().saturating_sub(self.tick.iter().len());
        QueueSizes {
            pending: (requests, self.pending.bytes()),
            backlog: self.eventual.backlog(),
            unwritten: self.disk_watch.unwritten_bytes(),
        }
    }

    /// This replica at this moment.
    pub fn status(&self) -> Status {
        let peer_status = |(id, peer): (&NodeId, &Peer)| {
            let is_outgrown = self.budget().reports_outgrown(*id);
            let penalty = self.succession.takeover_penalty(*id);
            PeerStatus::of(*id, peer, is_outgrown, penalty, &self.raft)
        };
        let QueueSizes { pending, backlog, unwritten } = self.queue_sizes();
        Status {
            id: self.settings.id,
            role: RoleName::of(&self.raft),
            is_in_maintenance: self.raft.members().is_in_maintenance(self.settings.id),
            is_outgrown: self.budget().is_outgrown(),
            leader: self.raft.leader(),
            live_leader: self.live_leader(),
            term: self.raft.term(),
            commit: self.raft.commit(),
            last: self.raft.log().last_index(),
            durable: self.raft.durable(),
            leader_last: self
                .peers
                .leader_heartbeat(&self.raft)
                .map_or(self.raft.log().last_index(), |beat| beat.last),
            lag_target: self.lag_target(),
            awaited: self.awaited(),
            awaits_level: self.planner().awaits_level(),
            level: self.raft.level(),
            snapshot: self.raft.log().snapshot().index,
            pending,
            log_bytes: self.raft.log().bytes(),
            quorum: self.may_be_led(),
            stamper: self.stamper(),
            backlog,
            unsynced: self.eventual.unsynced(),
            undrained: self.eventual.undrained(),
            clock_trusted: !self.eventual.doubts_clock(),
            version_lead: self.eventual.version_lead(),
            checkpoint: self.checkpoints.latest(),
            disk_full: self.disk_watch.is_full(),
            disk_free: self.disk_meter.free(),
            disk_data_max: self.disk_meter.data_max(self.memory.tier().is_some()),
            disk_headroom: self.admission().disk_headroom(),
            disk_reserve: self.disk_meter.reserve(self.admission().disk_load()),
            disks_refuse_data: self.disk_meter.refuses_data(self.raft.log())
                || self.disk_watch.majority_is_full() && self.peers.quorum_is_alive(&self.raft),
            disks_stop_reads: self.disk_watch.stops_reads(&self.raft, &self.peers)
                && self.peers.quorum_is_alive(&self.raft),
            is_taking_snapshot: self.compaction.schedule().is_under_way(),
            snapshot_failed: self.compaction.schedule().has_failed(),
            own_memory_full: self.budget().is_own_full(),
            maxdisk_reached: self.budget().refuses_data()
                && self.budget().oom_reason() == Rejected::OutOfDisk,
            has_tiered_peer: self.has_tiered_peer(),
            tiering_write_waits: self.eviction.tiering_waits(),
            memory_full: self.budget().refuses_data(),
            unwritten,
            last_election_cause: self.election_history.last_cause(),
            recent_elections: self.election_history.count(),
            timeouts: self.timeouts,
            holders_min: self.raft.members().voters() / 2,
            peers: self.peers.iter().map(peer_status).collect(),
        }
    }

    fn lag_target(&self) -> Index {
        let leader = self.peers.leader_heartbeat(&self.raft);
        if self.disk_watch.majority_is_full() {
            // The later entries cannot commit, so no node lags for lack of them.
            return leader.map_or(self.raft.commit(), |heartbeat| heartbeat.commit);
        }
        leader.map_or(self.raft.log().last_index(), |heartbeat| heartbeat.last)
    }
}
