//! Retention: the entries that stay on the disk although a snapshot covers them.
//!
//! A *hold* keeps the entries after an index. Each peer has one at its position in the log, also at
//! a follower, which may lead next. The archive sets its own.
//!
//! | hold | ends when the entries up to the snapshot exceed |
//! |---|---|
//! | a live peer, one that was sent a snapshot, the archive | the bound |
//! | an absent peer | half of the data, because a snapshot is then about as cheap |
//!
//! The disk's headroom counts retained segments as free space, and the bound is a part of that
//! headroom. So all holds have ended before a write is refused.

use nodesync_base::types::{Index, NodeId, SnapshotMeta};

use super::detector::Liveness;
use super::raft::Role;
use super::raft::snapshot::RETENTION_LOGS_MAX;
use super::{Effects, PeerState, Replica, WalRecord};

/// The default bound is this many times the data, because a transfer takes longer with more data, …
const DATA_FACTOR: u64 = 4;

/// … but at least this.
const DEFAULT_BYTES_MIN: u64 = 1 << 30;

/// Retained entries take at most the headroom divided by this, and so do pinned snapshots. With
/// frames and unused ends, segments may be twice as long as their entries.
const HEADROOM_PART: u64 = 4;

/// The part of the log that can be read from the disk.
#[derive(Debug, Default)]
pub(super) struct LogRetention {
    /// The disk may have dropped the entries up to here.
    dropped: Index,
    /// The latest [`WalRecord::Retain`].
    requested: Option<Index>,
    /// The highest index that could not be read.
    unreadable: Index,
    /// A follower waits for a snapshot that covers this index.
    unsendable: Index,
    /// The hold of the archive.
    pub(super) archived: Option<Index>,
    /// The base of the log at the start.
    first_base: Index,
    /// The store reads the entries up to here from the disk.
    replayed_upto: Index,
    /// The length of the retained entries.
    bytes: u64,
}

impl LogRetention {
    /// The retention of a node that starts with entries after `base`. Only the disk holds those up
    /// to `cache_base`.
    pub(super) fn new(base: Index, snapshot: Index, cache_base: Index) -> LogRetention {
        LogRetention {
            dropped: base,
            // The write-ahead log opens with this request.
            requested: Some(base).filter(|base| *base < snapshot),
            first_base: base,
            replayed_upto: if cache_base > snapshot { cache_base } else { 0 },
            ..LogRetention::default()
        }
    }
}

impl Replica {
    /// The index after which this node's disk keeps all entries.
    pub fn log_reach(&self) -> Index {
        self.retention.dropped.max(self.log.base_index())
    }

    /// The length of the entries that the disk keeps although a snapshot covers them.
    pub fn retained_bytes(&self) -> u64 {
        self.retention.bytes
    }

    /// The disk space for retained entries. Pinned files of older snapshots may take as much again.
    pub fn retention_space(&self) -> u64 {
        // A quota may be lower than the free space that the file system reports.
        if self.snapshot_backoff.has_failed() {
            return 0;
        }
        self.disk_headroom().map_or(u64::MAX, |headroom| headroom / HEADROOM_PART)
    }

    /// Makes `snapshot` the latest one. The entries up to `keep_after` leave the memory, and also
    /// the log unless they are held.
    pub(super) fn compact_log(&mut self, snapshot: SnapshotMeta, mut keep_after: Index) {
        if let Some(held) = self.lowest_hold(snapshot.index) {
            let (last, cache) = (keep_after.min(self.durable), self.settings.log_cache_bytes);
            self.log.evict(last, cache, &|_, _| true);
            keep_after = keep_after.min(held);
        }
        self.log.compact(snapshot, keep_after);
    }

    /// Tells the disk which entries before the snapshot it must keep, and forgets the evicted ones
    /// that it may drop. Call it before the record of a new snapshot.
    pub(super) fn update_retention(&mut self, effects: &mut Effects) {
        let snapshot = self.log.snapshot();
        if self.retention.unsendable > snapshot.index {
            self.take_snapshot(effects);
        }
        let held = self.lowest_hold(snapshot.index).unwrap_or(Index::MAX);
        // The leader's snapshot may arrive while the store still reads the log that it replaces.
        let is_replaying = self.measured_index() < self.retention.replayed_upto;
        let retention = &mut self.retention;
        if !is_replaying {
            retention.dropped = held.max(retention.unreadable).min(snapshot.index);
        }
        let requested = Some(retention.dropped).filter(|after| *after < snapshot.index);
        if std::mem::replace(&mut retention.requested, requested) != requested {
            effects.persist.push(WalRecord::Retain(requested));
        }
        self.log.compact(snapshot, retention.dropped.min(self.log.cache_base()));
        retention.bytes = self.log.bytes_between(retention.dropped, snapshot.index);
    }

    /// Ends the holds that exceed their bounds, and returns the lowest other one before `snapshot`.
    fn lowest_hold(&mut self, snapshot: Index) -> Option<Index> {
        if let Role::Leader(leader) = &mut self.role {
            leader.progress.values_mut().for_each(|progress| progress.end_catch_up(snapshot));
        }
        let (data, reach) = (self.measured_data(), self.log_reach());
        let default = data.saturating_mul(DATA_FACTOR).max(DEFAULT_BYTES_MIN);
        let bound = self.settings.retained_log_max.unwrap_or(default).min(self.retention_space());
        let absent_bound = (data / 2).max(self.settings.log_retain_bytes as u64).min(bound);
        let log = &self.log;
        let fits = |after: Index, bound: u64| {
            after >= snapshot || bound > 0 && log.bytes_between(after.max(reach), snapshot) <= bound
        };
        self.retention.archived.take_if(|after| !fits(*after, bound));
        let mut lowest = self.retention.archived.unwrap_or(snapshot);
        for (id, peer) in &self.peers {
            if let Some((after, is_present)) = self.hold_of(*id, peer)
                && after < lowest
                && fits(after, if is_present { bound } else { absent_bound })
            {
                lowest = after;
            }
        }
        Some(lowest.max(reach)).filter(|after| *after < snapshot)
    }

    /// The index after which a peer needs the entries, and whether the peer counts as present.
    /// `None` if it needs a snapshot anyway.
    fn hold_of(&self, id: NodeId, peer: &PeerState) -> Option<(Index, bool)> {
        let progress = match &self.role {
            Role::Leader(leader) => leader.progress.get(&id),
            _ => None,
        };
        let base = self.log.base_index();
        let reported = match &peer.heartbeat {
            Some(heartbeat) if heartbeat.last < base => None,
            // A follower may commit entries that a crash takes from its own disk.
            Some(heartbeat) if heartbeat.matched > 0 => {
                Some(heartbeat.commit.min(heartbeat.matched))
            }
            Some(heartbeat) => Some(heartbeat.commit),
            // The former process may have retained its entries for this peer.
            None => Some(base).filter(|base| *base == self.retention.first_base),
        };
        // Without the entries after its snapshot, a follower would need one snapshot after the
        // other. It may be silent meanwhile, because it loads the snapshot by a restart.
        let sent = progress.and_then(|progress| progress.catches_up_from);
        let is_loading = progress.is_some_and(|progress| progress.snapshot_index().is_some());
        let after = sent.filter(|index| *index >= base).max(reported.filter(|_| !is_loading))?;
        Some((after, sent.is_some() || peer.liveness == Liveness::Alive))
    }

    /// True if a follower that returns with a log up to `index` is better served by the snapshot.
    pub(super) fn is_snapshot_shorter(&self, index: Index) -> bool {
        let least = self.snapshot_log_bytes().saturating_mul(RETENTION_LOGS_MAX) as u64;
        self.log.bytes_between(index, self.log.snapshot().index) > self.measured_state().max(least)
    }

    /// Asks for a snapshot that covers `last`, because a follower cannot get that entry.
    pub(super) fn want_snapshot_of(&mut self, last: Index) {
        self.retention.unsendable = self.retention.unsendable.max(last);
    }

    /// Replaces entries that the disk has not returned by a snapshot. Until that is taken, each new
    /// attempt to send them ends here again.
    pub(super) fn entries_unreadable(&mut self, last: Index, effects: &mut Effects) {
        self.retention.unreadable = self.retention.unreadable.max(last);
        self.want_snapshot_of(last);
        self.update_retention(effects);
    }
}
