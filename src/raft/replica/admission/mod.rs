//! Admission: whether the group has the memory and the disk space for a write, and a follower for
//! the leader's entries.
//!
//! | module | holds |
//! |---|---|
//! | `memory` | the bound on memory, and the measurements of the store |
//! | `catch_up` | whether this member's measurements may bound its group |
//! | `eviction` | the proposals that wait for memory |
//! | `disk_space` | the free space, and the reserve for deletions and a snapshot |
//! | `disk_watch` | the disks that are full or do not answer |
//!
//! [`Admission`] derives the verdicts that need several of them.

pub mod catch_up;
pub mod disk_space;
pub mod disk_watch;
pub mod eviction;
pub mod memory;

use nodesync_base::types::{Rejected, Write};

use super::compaction::entry_cache::{CachePolicy, needed_by_followers_after, readable_len_max};
use super::compaction::snapshot_schedule::SnapshotPace;
use super::compaction::{LogLimits, RetentionFacts};
use super::{Classifier, Settings};
use disk_space::{DiskLoad, DiskMeter};
use disk_watch::DiskWatch;
use memory::MemoryBudget;

/// The longest proposal with a flush that full disks still take.
const FLUSH_BYTES_MAX: usize = 256;

/// The memory and the disks of the group at one moment. It only computes, and changes nothing.
///
/// Invariant: a lack of memory or of headroom refuses only writes that add data. So an operator
/// can always recover by deleting keys.
pub(super) struct Admission<'a> {
    settings: &'a Settings,
    classifier: &'static dyn Classifier,
    budget: MemoryBudget<'a>,
    disk: &'a DiskMeter,
    watch: &'a DiskWatch,
}

// Writes.
impl<'a> Admission<'a> {
    #[inline]
    pub fn new(
        settings: &'a Settings,
        classifier: &'static dyn Classifier,
        budget: MemoryBudget<'a>,
        disk: &'a DiskMeter,
        watch: &'a DiskWatch,
    ) -> Admission<'a> {
        Admission { settings, classifier, budget, disk, watch }
    }

    /// The verdicts that depend on the memory alone.
    pub fn memory(&self) -> &MemoryBudget<'a> {
        &self.budget
    }

    /// The reason for which a leader appends nothing now, if there is one. During a transfer
    /// proposals are not refused; they wait.
    #[inline]
    pub fn append_refusal(&self) -> Option<Rejected> {
        let raft = self.budget.raft;
        if !raft.is_active_leader() {
            return None;
        }
        let bytes_max = self.settings.pending_bytes_max * raft.members().voters();
        // On a majority of full disks nothing commits: waiting would end in an unknown result.
        if self.watch.is_full() || self.watch.majority_is_full() {
            Some(Rejected::DiskFull)
        } else if raft.bytes_in_flight() > bytes_max {
            Some(Rejected::Busy)
        } else {
            None
        }
    }

    /// True if this node leads and may append entries of its own to the log.
    #[inline]
    pub fn may_append(&self) -> bool {
        self.budget.raft.is_active_leader() && self.append_refusal().is_none()
    }

    /// True if this leader appends these commands although disks are full. A disk counts as full
    /// before its last segment ends, and a flush is the one short entry that frees all space.
    #[cold]
    pub fn admits_flush(&self, commands: &[u8]) -> bool {
        let raft = self.budget.raft;
        // After an entry that has found no space, its result would be unknown.
        let is_log_idle = raft.bytes_in_flight() == 0 && raft.durable() == raft.log().last_index();
        is_log_idle
            && commands.len() <= FLUSH_BYTES_MAX
            && self.classifier.flushes(commands)
            && !self.classifier.grows(commands)
    }

    /// The refusal of a proposal that adds data, for which memory or disk space is missing.
    #[inline]
    pub fn growth_refusal(&self, commands: &[u8]) -> Option<Rejected> {
        // Ask the classifier last, because it decodes the commands.
        self.shortage(commands.len()).filter(|_| self.classifier.grows(commands))
    }

    /// The refusal of eventual writes of `len` bytes, for which memory or disk space is missing.
    #[inline]
    pub fn eventual_refusal(&self, len: usize, writes: &[Write]) -> Option<Rejected> {
        self.shortage(len).filter(|_| writes.iter().any(|write| write.value().is_some()))
    }

    /// The resource that is missing for `len` bytes of new data, if any.
    #[inline]
    fn shortage(&self, len: usize) -> Option<Rejected> {
        if self.disk.lacks_space_for(len, self.budget.raft.log()) {
            return Some(Rejected::DiskFull);
        }
        self.budget.lacks_memory_for(len).then(|| self.budget.oom_reason())
    }

    /// True if a proposal adds data that there is no memory for.
    pub fn lacks_memory_for(&self, commands: &[u8]) -> bool {
        self.budget.lacks_memory_for(commands.len()) && self.classifier.grows(commands)
    }

    /// True if writes that add data must wait until values have left the memory.
    #[inline]
    pub fn awaits_tiering(&self) -> bool {
        let MemoryBudget { meter, raft, node, .. } = self.budget;
        // Without a majority no snapshot would end the wait.
        meter.is_write_buffer_full(raft.log()) && !node.quorum_is_lost
    }

    /// True if writes that add data must wait until the indexes have caught up. The memory of an
    /// index is known only then, and an acknowledged document must fit into it.
    #[inline]
    pub fn awaits_indexes(&self) -> bool {
        let MemoryBudget { meter, raft, node, .. } = self.budget;
        // Without a majority no entry is applied, so nothing would end the wait.
        meter.is_index_window_full(raft.log()) && !node.quorum_is_lost
    }
}

// A follower's entries.
impl Admission<'_> {
    /// True if the entries that wait for the disk, or for a snapshot, leave no memory for more. A
    /// single entry always fits, however large it is. `holds_commit` says that the node applies
    /// nothing until it has a peer's state.
    #[inline]
    pub fn takes_no_entries(&self, disk_lags: bool, holds_commit: bool) -> bool {
        disk_lags && self.watch.unwritten_bytes() > self.settings.unwritten_bytes_max
            || self.watch.is_bypassed() && self.budget.is_full_of_log()
            || self.is_process_full_of_backlog()
            || holds_commit && self.is_full_of_held_entries()
            || self.budget.is_outgrown()
    }

    /// True if the process has no memory for further entries, until it has worked its backlog off.
    #[inline]
    fn is_process_full_of_backlog(&self) -> bool {
        let MemoryBudget { meter, raft, .. } = self.budget;
        // Without a backlog it must go on: the next entries may be the ones that delete keys.
        meter.is_process_congested(raft.log()) && meter.has_long_backlog()
    }

    /// True if the entries after a held commit index fill their share of the memory. A leader that
    /// has not passed that index gets its acknowledgements, or no state could ever reach it.
    fn is_full_of_held_entries(&self) -> bool {
        let MemoryBudget { raft, peers, .. } = self.budget;
        raft.log().bytes() > self.snapshot_log_bytes()
            && peers.leader_heartbeat(raft).is_some_and(|it| it.commit > raft.commit())
    }

    /// True while this follower gets committed entries faster than its store applies them. It then
    /// acknowledges only applied ones, so the leader's window keeps the others out of its memory.
    #[inline]
    pub fn is_flooded(&self) -> bool {
        let MemoryBudget { meter, raft, peers, .. } = self.budget;
        let backlog = meter.unmeasured(raft.log()).min(raft.log().bytes() as u64);
        let lacks_memory = || {
            meter.lacks_write_buffer(backlog)
                || meter.is_process_near_limit()
                || self.budget.is_full_with_backlog()
        };
        backlog > self.settings.apply_backlog_bytes as u64
            && meter.applied() < raft.commit()
            && (peers.is_leader_ahead(raft) || !raft.is_leader() && lacks_memory())
    }

    /// The reason for which this node may be unable to follow the log, if there is one.
    pub fn obstacle(&self, disk_is_stalled: bool) -> Option<Rejected> {
        if self.budget.is_outgrown() {
            Some(Rejected::OutOfMemory)
        } else if self.watch.is_full() {
            Some(Rejected::DiskFull)
        } else if disk_is_stalled {
            Some(Rejected::DiskStalled)
        } else {
            self.watch.is_bypassed().then_some(Rejected::DiskFull)
        }
    }
}

// The disk, and the limits on the log.
impl Admission<'_> {
    /// The demands on this node's disk.
    #[inline]
    pub fn disk_load(&self) -> DiskLoad {
        let MemoryBudget { meter, raft, .. } = self.budget;
        DiskLoad {
            logged: raft.log().bytes_taken(),
            state: meter.snapshot_bytes(),
            cold: meter.cold_bytes(),
            unmeasured: meter.unmeasured(raft.log()),
            is_full: self.watch.is_full(),
        }
    }

    #[inline]
    pub fn disk_headroom(&self) -> Option<u64> {
        self.disk.headroom(self.disk_load())
    }

    /// The headroom for a heartbeat, if the cluster's feature level knows it.
    #[inline]
    pub fn announced_headroom(&self) -> Option<u64> {
        self.disk_headroom().filter(|_| self.budget.raft.level().rules().has_health_in_heartbeats)
    }

    /// The least log between two snapshots.
    #[inline]
    pub fn snapshot_log_bytes(&self) -> usize {
        self.settings.snapshot_log_bytes.min(self.budget.meter.log_bytes_within_bound())
    }

    #[inline]
    pub fn snapshot_pace(&self) -> SnapshotPace {
        SnapshotPace {
            log_bytes_min: self.snapshot_log_bytes() as u64,
            arriving: self.budget.meter.tier().map_or(0, |tier| tier.arriving),
            needs_gap: self.budget.meter.is_process_near_limit(),
        }
    }

    #[inline]
    pub fn cache_policy(&self) -> CachePolicy {
        let MemoryBudget { meter, raft, peers, .. } = self.budget;
        let needed_after = needed_by_followers_after(self.budget.is_own_full(), raft, peers);
        CachePolicy::new(self.settings, meter.log_bytes_within_bound(), needed_after)
    }

    /// The longest entry that this node has memory to read back from its disk.
    #[inline]
    pub fn readable_len_max(&self) -> usize {
        readable_len_max(self.budget.write_bytes_max(), self.budget.peers.count())
    }

    #[inline]
    pub fn retention_facts(&self) -> RetentionFacts {
        RetentionFacts {
            data: self.budget.meter.data(),
            applied: self.budget.meter.applied(),
            disk_headroom: self.disk_headroom(),
        }
    }

    pub fn log_limits(&self) -> LogLimits {
        LogLimits {
            cache: self.cache_policy(),
            retention: self.retention_facts(),
            disk_is_full: self.watch.is_full(),
        }
    }
}
