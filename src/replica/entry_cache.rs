//! The entry cache: only the latest entries stay in memory. A fresh page costs several times as
//! much as copying into it, so a short log whose memory is reused is also a faster one.
//!
//! An entry is evicted once it is durable and applied, and no live follower waits for it. A
//! follower that comes back gets it from the write-ahead log (`stored.rs`). For such a follower
//! the write-ahead log retains evicted entries even after a snapshot covers them.

use super::raft::snapshot::{RETENTION_LOGS_MAX, SNAPSHOT_LOGS_MAX};
use super::{Effects, Replica, WalRecord};
use crate::types::Index;

/// The part of the log that can be read from the disk.
#[derive(Debug, Default)]
pub(super) struct LogRetention {
    /// The disk may have dropped the entries up to here.
    dropped: Index,
    /// The latest [`WalRecord::Retain`].
    requested: Option<Index>,
    /// The highest index that could not be read.
    unreadable: Index,
}

impl LogRetention {
    /// The retention of a node that starts with a snapshot at this index.
    pub(super) fn new(snapshot: Index) -> LogRetention {
        LogRetention { dropped: snapshot, ..LogRetention::default() }
    }
}

impl Replica {
    /// Evicts entries that the store has `applied`, until the rest fits into the cache.
    pub(super) fn evict_entries(&mut self, applied: Index, effects: &mut Effects) {
        let needed_after = self.needed_by_followers_after().unwrap_or(Index::MAX);
        let last = applied.min(self.durable).min(needed_after);
        // A start reads the whole log after the snapshot into memory. If writes outrun a snapshot,
        // further entries stay here, where `maxmemory` counts them and holds the writes back.
        let replay_max = self.log_bytes_within_bound().saturating_mul(SNAPSHOT_LOGS_MAX as usize);
        self.log.evict(last, self.settings.log_cache_bytes, replay_max);
        self.update_retention(effects);
    }

    /// Tells the disk which entries before the snapshot it must keep, and forgets the evicted ones
    /// that it may drop. Call it before the record of a new snapshot.
    pub(super) fn update_retention(&mut self, effects: &mut Effects) {
        let snapshot = self.log.snapshot();
        let wanted = self.retention_wanted().unwrap_or(Index::MAX);
        let retention = &mut self.retention;
        retention.dropped =
            wanted.max(retention.dropped).max(retention.unreadable).min(snapshot.index);
        let requested = Some(retention.dropped).filter(|after| *after < snapshot.index);
        if std::mem::replace(&mut retention.requested, requested) != requested {
            effects.persist.push(WalRecord::Retain(requested));
        }
        self.log.compact(snapshot, retention.dropped.min(self.log.cache_base()));
    }

    /// The index after which a peer may need evicted entries, if the disk can afford them.
    fn retention_wanted(&self) -> Option<Index> {
        let base = self.log.base_index();
        // The headroom counts retained segments as free, so they must be a small part of it.
        let retained_max = (RETENTION_LOGS_MAX as u64) * self.snapshot_log_bytes() as u64;
        let lacks_space = self.disk_headroom().is_some_and(|bytes| bytes / 2 < retained_max);
        if lacks_space || self.log.cache_base() == base {
            return None;
        }
        let commits = self.peers.values().filter_map(|peer| Some(peer.heartbeat.as_ref()?.commit));
        // A peer that is further behind needs the snapshot anyway.
        let within_reach = commits.filter(|commit| *commit >= base);
        Some(within_reach.chain(self.needed_by_followers_after()).min()?.max(base))
    }

    /// Replaces entries that the disk has not returned by a snapshot. Until that is taken, each new
    /// attempt to send them ends here again.
    pub(super) fn entries_unreadable(&mut self, last: Index, effects: &mut Effects) {
        self.retention.unreadable = self.retention.unreadable.max(last);
        if last > self.log.snapshot().index {
            self.take_snapshot(effects);
        }
        self.update_retention(effects);
    }
}
