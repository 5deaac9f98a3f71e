//! Memory and disk space: measurements go to the meters, and a shortage makes the log shrink, the
//! leader hand over, or a follower refuse its clients.

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Rejected, SnapshotMeta, Unknown};

use super::Replica;
use crate::replica::admission::Admission;
use crate::replica::admission::memory::{MemoryBudget, NodeCondition, StoreSize};
use crate::replica::{Apply, DiskSpace, Effects, Event, MemoryPressure};

impl Replica {
    /// The memory of the group at this moment.
    #[inline]
    pub(super) fn budget(&self) -> MemoryBudget<'_> {
        let node = NodeCondition {
            outbox_bytes: self.eventual.backlog().1 as u64,
            is_bypassed: self.disk_watch.is_bypassed(),
            lag: self.catch_up.lag(),
            disk_is_full: self.disk_watch.is_full(),
            quorum_is_lost: self.quorum_is_lost(),
            is_standby: self.demotion.is_committed_standby(&self.raft),
        };
        MemoryBudget::new(&self.memory, &self.raft, &self.peers, node)
    }

    /// The memory and the disks of the group at this moment.
    #[inline]
    pub(super) fn admission(&self) -> Admission<'_> {
        let budget = self.budget();
        Admission::new(&self.settings, self.classifier, budget, &self.disk_meter, &self.disk_watch)
    }

    pub(super) fn disk_is_stalled(&self, now: Now) -> bool {
        self.raft.durability().is_stalled(now, self.timeouts.disk)
    }

    /// True while the disk takes nothing.
    pub(super) fn disk_lags(&self, now: Now) -> bool {
        self.disk_watch.is_full() || self.disk_is_stalled(now)
    }

    /// The refusal of a proposal that adds data, for which memory or disk space is missing.
    pub(super) fn growth_refusal(
        &mut self,
        commands: &[u8],
        effects: &mut Effects,
    ) -> Option<Rejected> {
        let reason = self.admission().growth_refusal(commands)?;
        if reason != Rejected::DiskFull {
            self.shrink_log_for(commands.len(), effects);
        }
        Some(reason)
    }

    /// Frees the log if a write of this length was refused only because of it. An idle node would
    /// take no snapshot, and refuse each further attempt too.
    #[cold]
    pub(super) fn shrink_log_for(&mut self, len: usize, effects: &mut Effects) {
        if self.budget().fits_only_without_log(len) {
            self.shrink_log(effects);
        }
    }

    fn shrink_log(&mut self, effects: &mut Effects) {
        let limits = self.admission().log_limits();
        self.compaction.shrink_log(limits, &mut self.raft, &self.peers, effects);
    }

    pub(super) fn snapshot_taken(&mut self, meta: SnapshotMeta, bytes: u64, effects: &mut Effects) {
        let limits = self.admission().log_limits();
        let raft = &mut self.raft;
        if self.compaction.snapshot_taken(meta, bytes, limits, raft, &self.peers, effects) {
            self.eventual.schedule_rewrite();
        }
    }

    /// At each heartbeat: begins the snapshot that repair has asked for.
    pub(super) fn snapshot_for_repair(&mut self, effects: &mut Effects) {
        // One that is under way does not count: it may have begun before the repair.
        if self.state_fetch.wants_snapshot() && !self.is_taking_snapshot() {
            self.compaction.renew_snapshot(&self.raft, effects);
            self.state_fetch.set_wants_snapshot(!self.is_taking_snapshot());
        }
    }

    pub(super) fn entries_unreadable(&mut self, last: Index, effects: &mut Effects) {
        let facts = self.admission().retention_facts();
        self.compaction.entries_unreadable(last, facts, &mut self.raft, &self.peers, effects);
    }

    /// True if a write of this length must wait. Then the evictor frees memory for it.
    pub(super) fn awaits_eviction(&mut self, len: usize) -> bool {
        let Some(needed) = self.budget().eviction_needed_for(len) else { return false };
        self.eviction.want(needed);
        true
    }

    /// The input of the evictor. `None` unless this node leads and may evict now.
    pub fn memory_pressure(&mut self) -> Option<MemoryPressure> {
        // Without a bound, databases may still evict at their quotas.
        let limit = self.budget().eviction_limit().unwrap_or(u64::MAX);
        if !self.admission().may_append() || self.stopping {
            return None;
        }
        let limit = limit.saturating_sub(self.eviction.wanted());
        Some(MemoryPressure {
            limit,
            drained: self.floor.drained_by_live(&mut self.eventual, &self.peers),
        })
    }

    /// The reason for which this node does not follow the log, if it does not.
    pub(super) fn cut_off(&self) -> Option<Rejected> {
        self.disk_watch.cut_off().or(self.state_fetch.needs_state().then_some(Rejected::Loading))
    }

    pub(super) fn store_measured(&mut self, size: StoreSize, effects: &mut Effects) {
        let admission = self.admission();
        let readable_max = admission.readable_len_max();
        let archive_hold = self.compaction.retention().archive_hold();
        let cache = admission.cache_policy();
        cache.evict(&mut self.raft, size.applied, readable_max, archive_hold);
        if self.raft.is_leader() {
            self.memory.note_leader_log(self.raft.log().last_index());
        } else if let Some(heartbeat) = self.peers.leader_heartbeat(&self.raft) {
            self.memory.note_leader_log(heartbeat.last);
        }
        self.memory.note_size(size, self.raft.log(), self.eventual.backlog().1 as u64);
        self.memory.note_backlog(&self.raft, cache.needed_after());
        // A full node takes no writes, so its log would never grow enough for the next snapshot.
        if self.budget().is_full_only_with_log() {
            self.shrink_log(effects);
        }
        let facts = self.admission().retention_facts();
        self.compaction.update_retention(facts, &mut self.raft, &self.peers, effects);
        let is_full = self.memory_is_full();
        if self.memory.note_full(is_full) {
            effects.events.push(match self.oom_reason() {
                Rejected::OutOfDisk if is_full => Event::MaxdiskReached { data: size.data },
                _ => Event::Memory { is_full, used: self.budget().used() },
            });
        }
    }

    /// Notices that this process has stood still for so long that its group has gone on without it.
    /// Call it before a heartbeat is made: the first one would announce an outdated limit.
    pub(super) fn notice_pause(&mut self, now: Now) {
        if now > self.beacon.next_at + self.timeouts.election {
            self.catch_up.note_absence(now, self.timeouts.election);
        }
    }

    /// At each heartbeat: compares this node's store with the leader's commit index.
    pub(super) fn watch_catch_up(&mut self, now: Now) {
        let timeout = self.timeouts.election;
        if !self.peers.quorum_is_alive(&self.raft) {
            return self.catch_up.note_absence(now, timeout);
        }
        let leader_commit = if self.raft.is_leader() {
            Some(self.raft.commit())
        } else {
            self.peers.leader_heartbeat(&self.raft).map(|heartbeat| heartbeat.commit)
        };
        self.catch_up.watch(now, self.memory.applied(), leader_commit, timeout);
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
            for peer in self.peers.ids() {
                effects.send.push(self.heartbeat(now, peer));
            }
        }
    }

    /// Takes in a measurement that includes all durable entries.
    pub(super) fn disk_measured(&mut self, space: Option<DiskSpace>, effects: &mut Effects) {
        self.compaction.disk_measured(self.disk_meter.free(), space);
        self.disk_meter.measure(space, &self.raft);
        self.watch_space(effects);
    }

    /// At each heartbeat and measurement: renews the limit, and frees space if it runs short.
    pub(super) fn watch_space(&mut self, effects: &mut Effects) {
        let load = self.admission().disk_load();
        self.disk_meter.renew_limit(load, self.awaits_level(), &self.raft, &self.peers);
        let outlook = self.disk_meter.outlook(load);
        self.compaction.reclaim_space(outlook, &self.raft, &self.peers, effects);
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
        let obstacle = self.admission().obstacle(self.disk_is_stalled(now));
        let timeout = self.timeouts.reply;
        if let Some(reason) =
            self.disk_watch.watch_progress(now, obstacle, timeout, &self.raft, &self.peers)
        {
            effects.events.push(Event::CutOff(reason));
            // All pending requests wait for entries that will not come.
            effects.refuse.extend(self.pending.cut_off(reason, Unknown::CutOff));
            self.raft.reads_mut().refuse_forwarded(reason, effects);
            effects.apply.push(Apply::RefuseReads(reason));
        }
    }

    /// Decides whether the group bypasses this node.
    fn watch_bypass(&mut self, now: Now, effects: &mut Effects) {
        let cannot_compact = self.admission().announced_headroom().is_some_and(|headroom| {
            self.disk_lags(now) || headroom == 0 && self.compaction.schedule().has_failed()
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
