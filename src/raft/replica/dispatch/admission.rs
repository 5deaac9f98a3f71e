//! Memory and disk space: measurements go to the meters, and their verdicts refuse or delay writes
//! at any node, and entries at a follower.

use nodesync_base::clock::Now;
use nodesync_base::types::{Rejected, Unknown};

use super::Replica;
use crate::replica::admission::disk_space::DiskLoad;
use crate::replica::admission::memory::{MemoryBudget, NodeCondition, StoreSize};
use crate::replica::{Apply, DiskSpace, Effects, Event, MemoryPressure};

/// The longest proposal with a flush that full disks still take.
const FLUSH_BYTES_MAX: usize = 256;

impl Replica {
    /// The memory of the group at this moment.
    #[inline]
    pub(super) fn budget(&self) -> MemoryBudget<'_> {
        let node = NodeCondition {
            outbox_bytes: self.eventual.backlog().1 as u64,
            is_bypassed: self.disk_watch.is_bypassed(),
            is_log_stopped: self.quorum_is_lost() || self.disk_watch.is_full(),
            is_standby: self.demotion.is_committed_standby(&self.raft),
        };
        MemoryBudget::new(&self.memory, &self.raft, &self.peers, node)
    }

    /// The demands on this node's disk at this moment.
    #[inline]
    pub(super) fn disk_load(&self) -> DiskLoad {
        DiskLoad {
            logged: self.raft.log().bytes_taken(),
            state: self.memory.state_bytes() + self.floor.tombstones().snapshot_bytes,
            cold: self.memory.cold_bytes(),
            unmeasured: self.memory.unmeasured(self.raft.log()),
            is_full: self.disk_watch.is_full(),
        }
    }

    pub(super) fn disk_headroom(&self) -> Option<u64> {
        self.disk_meter.headroom(self.disk_load())
    }

    /// The headroom for a heartbeat, if the cluster's feature level knows it.
    pub(super) fn announced_headroom(&self) -> Option<u64> {
        self.disk_headroom().filter(|_| self.raft.level().rules().has_health_in_heartbeats)
    }

    pub(super) fn disk_is_stalled(&self, now: Now) -> bool {
        self.raft.durability().is_stalled(now, self.timeouts.disk)
    }

    /// True while the disk takes nothing.
    pub(super) fn disk_lags(&self, now: Now) -> bool {
        self.disk_watch.is_full() || self.disk_is_stalled(now)
    }

    /// The reason for which a leader appends nothing now, if there is one. During a transfer
    /// proposals are not refused; they wait.
    pub(super) fn append_refusal(&self) -> Option<Rejected> {
        if !self.raft.is_active_leader() {
            return None;
        }
        let bytes_max = self.settings.pending_bytes_max * self.raft.members().voters();
        // On a majority of full disks nothing commits: waiting would end in an unknown result.
        if self.disk_watch.is_full() || self.disk_watch.majority_is_full() {
            Some(Rejected::DiskFull)
        } else if self.raft.bytes_in_flight() > bytes_max {
            Some(Rejected::Busy)
        } else {
            None
        }
    }

    /// True if this node leads and may append entries of its own to the log.
    pub(super) fn may_append(&self) -> bool {
        self.raft.is_active_leader() && self.append_refusal().is_none()
    }

    /// True if this leader appends these commands although disks are full. A disk counts as full
    /// before its last segment ends, and a flush is the one short entry that frees all space.
    #[cold]
    pub(super) fn admits_flush(&self, commands: &[u8]) -> bool {
        // After an entry that has found no space, its result would be unknown.
        let is_log_idle =
            self.raft.bytes_in_flight() == 0 && self.raft.durable() == self.raft.log().last_index();
        is_log_idle
            && commands.len() <= FLUSH_BYTES_MAX
            && self.classifier.flushes(commands)
            && !self.classifier.grows(commands)
    }

    /// The refusal of a proposal that adds data, for which memory or disk space is missing.
    pub(super) fn growth_refusal(
        &mut self,
        commands: &[u8],
        effects: &mut Effects,
    ) -> Option<Rejected> {
        // Ask the classifier last, because it decodes the commands.
        if self.disk_meter.lacks_space_for(commands.len(), self.raft.log())
            && self.classifier.grows(commands)
        {
            return Some(Rejected::DiskFull);
        }
        self.memory_refusal(commands).inspect(|_| self.shrink_log_for(commands.len(), effects))
    }

    /// The refusal of a proposal that there is no memory for.
    pub(super) fn memory_refusal(&self, commands: &[u8]) -> Option<Rejected> {
        // Ask the classifier last, because it decodes the commands.
        let is_refused =
            self.budget().lacks_memory_for(commands.len()) && self.classifier.grows(commands);
        is_refused.then(|| self.budget().oom_reason())
    }

    /// Frees the log if a write of this length was refused only because of it. An idle node would
    /// take no snapshot, and refuse each further attempt too.
    #[cold]
    pub(super) fn shrink_log_for(&mut self, len: usize, effects: &mut Effects) {
        if self.budget().fits_only_without_log(len) {
            self.shrink_log(effects);
        }
    }

    /// True if a write of this length must wait. Then the evictor frees memory for it.
    pub(super) fn awaits_eviction(&mut self, len: usize) -> bool {
        let Some(needed) = self.budget().eviction_needed_for(len) else { return false };
        self.eviction.want(needed);
        true
    }

    /// True if writes that add data must wait until values have left the memory.
    #[inline]
    pub(super) fn awaits_tiering(&self) -> bool {
        // Without a majority no snapshot would end the wait.
        self.memory.is_write_buffer_full(self.raft.log()) && !self.quorum_is_lost()
    }

    /// The input of the evictor. `None` unless this node leads and may evict now.
    pub fn memory_pressure(&mut self) -> Option<MemoryPressure> {
        let limit = self.budget().limit();
        if !limit.is_set() || !self.may_append() || self.stopping {
            return None;
        }
        let limit = limit.soft.saturating_sub(self.eviction.wanted());
        Some(MemoryPressure {
            limit,
            drained: self.floor.drained_by_live(&mut self.eventual, &self.peers),
        })
    }

    /// True if the entries that wait for the disk, or for a snapshot, leave no memory for more. A
    /// single entry always fits, however large it is.
    pub(super) fn takes_no_entries(&self, disk_lags: bool) -> bool {
        let watch = &self.disk_watch;
        disk_lags && watch.unwritten_bytes() > self.settings.unwritten_bytes_max
            || watch.is_bypassed() && self.budget().is_full_of_log()
            || self.is_full_of_held_entries()
            || self.budget().is_outgrown()
    }

    /// True if the entries after a held commit index fill their share of the memory. A leader that
    /// has not passed that index gets its acknowledgements, or no state could ever reach it.
    fn is_full_of_held_entries(&self) -> bool {
        self.state_fetch.needs_state()
            && self.raft.log().bytes() > self.snapshot_log_bytes()
            && self
                .peers
                .leader_heartbeat(&self.raft)
                .is_some_and(|it| it.commit > self.raft.commit())
    }

    /// True while this follower gets committed entries faster than its store applies them. It then
    /// acknowledges only applied ones, so the leader's window keeps the others out of its memory.
    pub(super) fn is_flooded(&self) -> bool {
        let backlog = self.memory.unmeasured(self.raft.log()).min(self.raft.log().bytes() as u64);
        backlog > self.settings.apply_backlog_bytes as u64
            && self.memory.applied() < self.raft.commit()
            && (self.peers.is_leader_ahead(&self.raft)
                || !self.raft.is_leader() && self.memory.lacks_write_buffer(backlog))
    }

    /// The reason for which this node does not follow the log, if it does not.
    pub(super) fn cut_off(&self) -> Option<Rejected> {
        self.disk_watch.cut_off().or(self.state_fetch.needs_state().then_some(Rejected::Loading))
    }

    pub(super) fn store_measured(&mut self, size: StoreSize, effects: &mut Effects) {
        self.evict_entries(size.applied);
        self.memory.note_size(size, self.raft.log(), self.eventual.backlog().1 as u64);
        // A full node takes no writes, so its log would never grow enough for the next snapshot.
        if self.budget().is_full_only_with_log() {
            self.shrink_log(effects);
        }
        self.update_retention(effects);
        let is_full = self.memory_is_full();
        if self.memory.note_full(is_full) {
            effects.events.push(match self.oom_reason() {
                Rejected::OutOfDisk if is_full => Event::MaxdiskReached { data: size.data },
                _ => Event::Memory { is_full, used: self.memory_used() },
            });
        }
    }

    /// Data may take `bytes` from now on. If this changes what the node's heartbeats say, the other
    /// nodes hear it at once: the client that has raised the bound continues to write.
    pub(super) fn bound_memory(&mut self, now: Now, bytes: u64, effects: &mut Effects) {
        let was_full = self.budget().is_own_full();
        let old_limit = self.budget().own_limit();
        self.settings.memory_max = bytes;
        self.memory.set_max(bytes, self.raft.log(), self.eventual.backlog().1 as u64);
        let budget = self.budget();
        // A new `maxdisk` has come with the measurement before.
        if budget.is_own_full() != was_full
            || budget.own_limit() != old_limit
            || old_limit.is_tiered()
        {
            for peer in self.settings.peers() {
                effects.send.push(self.heartbeat(now, peer));
            }
        }
    }

    /// Takes in a measurement that includes all durable entries.
    pub(super) fn disk_measured(&mut self, space: Option<DiskSpace>, effects: &mut Effects) {
        let written_bytes = self.raft.log().bytes_taken_upto(self.raft.durable());
        // The estimate may have been too hopeful when a snapshot failed. After a large gain the
        // space counts as new, which ends the pause.
        if self.disk_meter.measure(space, written_bytes) {
            self.snapshots.note_space(false);
        }
        self.watch_space(effects);
    }

    /// At each heartbeat and measurement: renews the limit, and frees space if it runs short.
    pub(super) fn watch_space(&mut self, effects: &mut Effects) {
        let load = self.disk_load();
        self.disk_meter.renew_limit(load, self.awaits_level(), &self.raft, &self.peers);
        self.snapshots.note_space(self.disk_meter.has_space_for_snapshot(load));
        if self.disk_meter.wants_snapshot(load, &self.raft, &self.peers) {
            self.take_snapshot(effects);
        }
    }

    /// Takes in that the disk has become full, or has space again.
    pub(super) fn disk_changed(&mut self, now: Now, full: bool, effects: &mut Effects) {
        self.disk_watch.set_log_full(full, &self.raft, &self.peers);
        if full {
            self.start_transfer_to_best(now, effects);
        }
    }

    /// At each heartbeat: a leader counts the full disks, a follower notices that it is cut off.
    pub(super) fn watch_disks(&mut self, now: Now, effects: &mut Effects) {
        self.disk_watch.resume_transfers(now, self.raft.commit(), self.disk_meter.free());
        self.disk_watch.count_full_disks(&self.raft, &self.peers);
        self.watch_bypass(now, effects);
        let obstacle = if self.budget().is_outgrown() {
            Some(Rejected::OutOfMemory)
        } else if self.disk_watch.is_full() {
            Some(Rejected::DiskFull)
        } else if self.disk_is_stalled(now) {
            Some(Rejected::DiskStalled)
        } else {
            self.disk_watch.is_bypassed().then_some(Rejected::DiskFull)
        };
        let timeout = self.timeouts.reply;
        if let Some(reason) =
            self.disk_watch.watch_progress(now, obstacle, timeout, &self.raft, &self.peers)
        {
            effects.events.push(Event::CutOff(reason));
            // All pending requests wait for entries that will not come.
            effects.refuse.extend(self.pending.cut_off(reason, Unknown::CutOff));
            self.refuse_reads(reason, effects);
            effects.apply.push(Apply::RefuseReads(reason));
        }
    }

    /// Decides whether the group bypasses this node.
    fn watch_bypass(&mut self, now: Now, effects: &mut Effects) {
        let cannot_compact = self.announced_headroom().is_some_and(|headroom| {
            self.disk_lags(now) || headroom == 0 && self.snapshots.has_failed()
        });
        // A disk that has space again needs time for its snapshot.
        let awaits_snapshot = self.disk_watch.is_bypassed()
            && self.budget().is_full_of_log()
            && self.raft.commit() > self.raft.log().snapshot().index;
        if awaits_snapshot {
            self.shrink_log(effects);
        }
        self.disk_watch.decide_bypass(cannot_compact || awaits_snapshot, &self.raft, &self.peers);
    }
}
