//! The size of the log. The schedule asks for snapshots, the entry cache frees the memory, and the
//! retention frees the disk.

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, SnapshotMeta};

use super::Replica;
use crate::replica::compaction::entry_cache::{
    CachePolicy, needed_by_followers_after, readable_len_max,
};
use crate::replica::compaction::retention::{HoldBounds, space_for_holds};
use crate::replica::{Apply, Effects, WalRecord};

impl Replica {
    /// The least log between two snapshots.
    pub(super) fn snapshot_log_bytes(&self) -> usize {
        self.settings.snapshot_log_bytes.min(self.memory.log_bytes_within_bound())
    }

    pub(super) fn is_snapshot_due(&self) -> bool {
        let arriving = self.memory.tier().map_or(0, |tier| tier.arriving);
        self.snapshots.is_due(self.snapshot_log_bytes() as u64, arriving)
    }

    /// Counts work that the next start would repeat, as if the log had grown by it.
    pub(super) fn store_worked(&mut self, work: u64, effects: &mut Effects) {
        self.snapshots.add_work(work);
        // On an idle cluster no later event would trigger this check.
        if self.is_snapshot_due() {
            self.take_snapshot(effects);
        }
    }

    /// Takes a snapshot of all that is committed, for a backup, unless the latest one is just that.
    pub(super) fn take_snapshot(&mut self, effects: &mut Effects) {
        if self.raft.commit() > self.raft.log().snapshot().index {
            self.renew_snapshot(effects);
        }
    }

    /// Takes a snapshot of all that is committed, even if the latest one is just that: if a
    /// follower received that one and never installed it, it may be damaged on this node's disk.
    pub(super) fn renew_snapshot(&mut self, effects: &mut Effects) {
        if self.snapshots.may_begin()
            && let Some(term) = self.raft.log().term_at(self.raft.commit())
        {
            self.snapshot_begun();
            let index = self.raft.commit();
            effects.apply.push(Apply::Snapshot(SnapshotMeta { index, term }));
        }
    }

    /// At each heartbeat: repeats a failed snapshot whose pause is over, or begins one for repair.
    pub(super) fn start_awaited_snapshot(&mut self, now: Now, effects: &mut Effects) {
        if self.snapshots.take_retry(now) {
            self.renew_snapshot(effects);
        }
        // One that is under way does not count: it may have begun before the repair.
        if self.state_fetch.wants_snapshot() && !self.snapshots.is_under_way() {
            self.renew_snapshot(effects);
            self.state_fetch.set_wants_snapshot(!self.snapshots.is_under_way());
        }
    }

    /// Counts a snapshot, until it is written or has failed.
    pub(super) fn snapshot_begun(&mut self) {
        self.disk_meter.forget_peak();
        self.snapshots.note_begun();
    }

    /// Compacts the log up to a durable snapshot of this node. Some entries before it stay for
    /// followers a little behind.
    pub(super) fn snapshot_taken(&mut self, meta: SnapshotMeta, bytes: u64, effects: &mut Effects) {
        self.snapshots.note_taken(bytes);
        self.disk_meter.note_snapshot();
        // A snapshot from the leader has replaced this one meanwhile.
        if meta.index <= self.raft.log().snapshot().index
            || self.raft.log().term_at(meta.index) != Some(meta.term)
        {
            return;
        }
        self.compact_log(meta, self.cache_policy().retain_after(meta.index, self.raft.log()));
        self.update_retention(effects);
        self.eventual.schedule_rewrite();
        effects.persist.push(WalRecord::Snapshot(meta));
    }

    /// Frees the memory of the log, because the node is full only with it. Entries before the
    /// snapshot stay only for live followers that need them; later ones get a snapshot.
    pub(super) fn shrink_log(&mut self, effects: &mut Effects) {
        let snapshot = self.raft.log().snapshot();
        let needed_after = self.cache_policy().needed_after();
        self.compact_log(snapshot, needed_after.min(snapshot.index));
        if self.raft.log().bytes() >= self.snapshot_log_bytes() && !self.disk_watch.is_full() {
            self.take_snapshot(effects);
        }
    }

    /// Makes `snapshot` the latest one. The entries up to `keep_after` leave the memory, and also
    /// the log unless they are held.
    fn compact_log(&mut self, snapshot: SnapshotMeta, mut keep_after: Index) {
        if let Some(held) = self.lowest_hold(snapshot.index) {
            let last = keep_after.min(self.raft.durable());
            self.raft.evict(last, self.settings.log_cache_bytes, &|_, _| true);
            keep_after = keep_after.min(held);
        }
        self.raft.compact(snapshot, keep_after);
    }

    /// Evicts entries that the store has `applied`, until the rest fits into the cache.
    pub(super) fn evict_entries(&mut self, applied: Index) {
        let readable_max = self.readable_len_max();
        let archive_hold = self.retention.archive_hold();
        self.cache_policy().evict(&mut self.raft, applied, readable_max, archive_hold);
    }

    fn cache_policy(&self) -> CachePolicy {
        let is_full = self.budget().is_own_full();
        let needed_after = needed_by_followers_after(is_full, &self.raft, &self.peers);
        CachePolicy::new(&self.settings, self.memory.log_bytes_within_bound(), needed_after)
    }

    /// The longest entry that this node has memory to read back from its disk.
    pub(super) fn readable_len_max(&self) -> usize {
        readable_len_max(self.write_bytes_max(), self.peers.count())
    }

    /// Tells the disk which entries it must keep. Call it before the record of a new snapshot.
    pub(super) fn update_retention(&mut self, effects: &mut Effects) {
        if self.retention.wants_snapshot(self.raft.log()) {
            self.take_snapshot(effects);
        }
        let hold = self.lowest_hold(self.raft.log().snapshot().index);
        self.retention.update(hold, self.memory.applied(), &mut self.raft, effects);
    }

    fn lowest_hold(&mut self, snapshot: Index) -> Option<Index> {
        self.raft.end_catch_ups(snapshot);
        let bounds = HoldBounds::new(&self.settings, self.memory.data(), self.retention_space());
        self.retention.lowest_hold(snapshot, bounds, &self.raft, &self.peers)
    }

    /// The disk space for retained entries. Pinned files of older snapshots may take as much again.
    pub fn retention_space(&self) -> u64 {
        // A quota may be lower than the free space that the file system reports.
        if self.snapshots.has_failed() {
            return 0;
        }
        space_for_holds(self.disk_headroom())
    }

    /// Replaces entries that the disk has not returned by a snapshot. Until that is taken, each new
    /// attempt to send them ends here again.
    pub(super) fn entries_unreadable(&mut self, last: Index, effects: &mut Effects) {
        self.retention.note_unreadable(last);
        self.update_retention(effects);
    }
}
