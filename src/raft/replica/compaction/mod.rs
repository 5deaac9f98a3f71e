//! The size of the log, in memory and on the disk.
//!
//! | module | decides |
//! |---|---|
//! | `snapshot_schedule`, `snapshot_backoff` | when this node takes a snapshot |
//! | `entry_cache` | which entries stay in memory |
//! | `retention` | which entries the disk keeps although a snapshot covers them |
//!
//! [`Compaction`] applies these decisions to the log. `admission` supplies their limits.

pub mod entry_cache;
pub mod retention;
pub mod snapshot_backoff;
pub mod snapshot_schedule;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, SnapshotMeta};

use super::log::Log;
use super::peers::Peers;
use super::raft::Raft;
use super::{Apply, DiskSpace, Effects, Settings, WalRecord};
use entry_cache::CachePolicy;
use retention::{LogRetention, space_for_holds};
use snapshot_schedule::{SnapshotPace, SnapshotSchedule, SpaceOutlook};

/// The measurements on which the retention depends.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetentionFacts {
    /// The size of the store's data.
    pub data: u64,
    /// The last index that the store has applied.
    pub applied: Index,
    pub disk_headroom: Option<u64>,
}

/// The limits on the log at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogLimits {
    pub cache: CachePolicy,
    pub retention: RetentionFacts,
    /// True if a snapshot would find no space.
    pub disk_is_full: bool,
}

/// Asks for snapshots, and drops the entries that they cover.
///
/// Invariants: it asks only for snapshots of committed entries, one at a time. The disk learns
/// which entries it must keep before it learns of the snapshot that covers them.
#[derive(Debug)]
pub(super) struct Compaction {
    schedule: SnapshotSchedule,
    retention: LogRetention,
}

// Snapshots.
impl Compaction {
    /// The compaction of a node that starts with this log.
    pub fn new(settings: &Settings, log: &Log) -> Compaction {
        Compaction {
            schedule: SnapshotSchedule::new(settings.snapshot_retry_delay),
            retention: LogRetention::new(settings, log),
        }
    }

    pub fn schedule(&self) -> &SnapshotSchedule {
        &self.schedule
    }

    /// Counts `bytes` of committed entries, and takes a snapshot if that makes one due.
    #[inline]
    pub fn add_log(
        &mut self,
        bytes: usize,
        pace: SnapshotPace,
        raft: &Raft,
        effects: &mut Effects,
    ) {
        self.schedule.add_log(bytes);
        if self.schedule.is_due(pace) {
            self.renew_snapshot(raft, effects);
        }
    }

    /// Counts work that the next start would repeat, as if the log had grown by it.
    pub fn add_work(&mut self, work: u64, pace: SnapshotPace, raft: &Raft, effects: &mut Effects) {
        self.schedule.add_work(work);
        // On an idle cluster no later event would trigger this check.
        if self.schedule.is_due(pace) {
            self.take_snapshot(raft, effects);
        }
    }

    /// Takes a snapshot of all that is committed, unless the latest one is just that.
    pub fn take_snapshot(&mut self, raft: &Raft, effects: &mut Effects) {
        if raft.commit() > raft.log().snapshot().index {
            self.renew_snapshot(raft, effects);
        }
    }

    /// Takes a snapshot of all that is committed, even if the latest one is just that: if a
    /// follower received that one and never installed it, it may be damaged on this node's disk.
    pub fn renew_snapshot(&mut self, raft: &Raft, effects: &mut Effects) {
        let index = raft.commit();
        if self.schedule.may_begin()
            && let Some(term) = raft.log().term_at(index)
        {
            self.schedule.note_begun();
            effects.apply.push(Apply::Snapshot(SnapshotMeta { index, term }));
        }
    }

    /// Counts a snapshot that the apply thread has begun by itself.
    pub fn snapshot_begun(&mut self) {
        self.schedule.note_begun();
    }

    /// Takes in that a snapshot has found no space.
    pub fn snapshot_failed(&mut self, now: Now) {
        self.schedule.note_failed(now);
    }

    /// At each heartbeat: repeats a failed snapshot whose pause is over.
    pub fn retry_snapshot(&mut self, now: Now, raft: &Raft, effects: &mut Effects) {
        if self.schedule.take_retry(now) {
            self.renew_snapshot(raft, effects);
        }
    }

    /// Takes in a measurement of the disk, which had `former_free` bytes at the one before.
    pub fn disk_measured(&mut self, former_free: Option<u64>, space: Option<DiskSpace>) {
        self.schedule.note_measurement(former_free, space);
    }

    /// Takes a snapshot before it is due, if the disk runs short and the snapshot would help.
    pub fn reclaim_space(
        &mut self,
        outlook: Option<SpaceOutlook>,
        raft: &Raft,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        self.schedule.note_space(outlook.is_none_or(|outlook| outlook.snapshot_fits));
        if outlook.is_some_and(|outlook| self.schedule.is_due_for_space(outlook, raft, peers)) {
            self.take_snapshot(raft, effects);
        }
    }

    /// Compacts the log up to a durable snapshot of this node. Some entries before it stay for
    /// followers a little behind. Returns false if the log has no use for the snapshot.
    pub fn snapshot_taken(
        &mut self,
        meta: SnapshotMeta,
        bytes: u64,
        limits: LogLimits,
        raft: &mut Raft,
        peers: &Peers,
        effects: &mut Effects,
    ) -> bool {
        self.schedule.note_taken(bytes);
        // A snapshot from the leader has replaced this one meanwhile.
        let log = raft.log();
        if meta.index <= log.snapshot().index || log.term_at(meta.index) != Some(meta.term) {
            return false;
        }
        let keep_after = limits.cache.retain_after(meta.index, log);
        self.compact_log(meta, keep_after, limits, raft, peers);
        self.update_retention(limits.retention, raft, peers, effects);
        effects.persist.push(WalRecord::Snapshot(meta));
        true
    }

    /// Takes in that a peer's snapshot has replaced the log up to its index.
    pub fn snapshot_installed(
        &mut self,
        facts: RetentionFacts,
        raft: &mut Raft,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        self.schedule.note_installed();
        self.update_retention(facts, raft, peers, effects);
        effects.persist.push(WalRecord::Snapshot(raft.log().snapshot()));
    }
}

// The entries before a snapshot.
impl Compaction {
    pub fn retention(&self) -> &LogRetention {
        &self.retention
    }

    /// Frees the memory of the log, because the node is full only with it. Entries before the
    /// snapshot stay only for live followers that need them; later ones get a snapshot.
    pub fn shrink_log(
        &mut self,
        limits: LogLimits,
        raft: &mut Raft,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        let snapshot = raft.log().snapshot();
        let keep_after = limits.cache.needed_after().min(snapshot.index);
        self.compact_log(snapshot, keep_after, limits, raft, peers);
        if raft.log().bytes() >= limits.cache.snapshot_log_bytes() && !limits.disk_is_full {
            self.take_snapshot(raft, effects);
        }
    }

    /// Makes `snapshot` the latest one. The entries up to `keep_after` leave the memory, and also
    /// the log unless they are held.
    fn compact_log(
        &mut self,
        snapshot: SnapshotMeta,
        mut keep_after: Index,
        limits: LogLimits,
        raft: &mut Raft,
        peers: &Peers,
    ) {
        if let Some(held) = self.lowest_hold(snapshot.index, limits.retention, raft, peers) {
            limits.cache.evict_all(raft, keep_after);
            keep_after = keep_after.min(held);
        }
        raft.compact(snapshot, keep_after);
    }

    /// Tells the disk which entries it must keep.
    pub fn update_retention(
        &mut self,
        facts: RetentionFacts,
        raft: &mut Raft,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        if self.retention.wants_snapshot(raft.log()) {
            self.take_snapshot(raft, effects);
        }
        let hold = self.lowest_hold(raft.log().snapshot().index, facts, raft, peers);
        self.retention.update(hold, facts.applied, raft, effects);
    }

    fn lowest_hold(
        &mut self,
        snapshot: Index,
        facts: RetentionFacts,
        raft: &mut Raft,
        peers: &Peers,
    ) -> Option<Index> {
        raft.end_catch_ups(snapshot);
        let bounds = self.retention.bounds(facts.data, self.retention_space(facts.disk_headroom));
        self.retention.lowest_hold(snapshot, bounds, raft, peers)
    }

    /// The disk space for retained entries.
    pub fn retention_space(&self, disk_headroom: Option<u64>) -> u64 {
        // A quota may be lower than the free space that the file system reports.
        if self.schedule.has_failed() {
            return 0;
        }
        space_for_holds(disk_headroom)
    }

    /// Keeps the entries after this index for the archive.
    pub fn hold_for_archive(&mut self, after: Index) {
        self.retention.hold_for_archive(after);
    }

    /// Asks for a snapshot that covers `last`, because a follower cannot get that entry.
    pub fn want_snapshot_of(&mut self, last: Index) {
        self.retention.want_snapshot_of(last);
    }

    /// Replaces entries that the disk has not returned by a snapshot. Until that is taken, each new
    /// attempt to send them ends here again.
    pub fn entries_unreadable(
        &mut self,
        last: Index,
        facts: RetentionFacts,
        raft: &mut Raft,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        self.retention.note_unreadable(last);
        self.update_retention(facts, raft, peers, effects);
    }
}
