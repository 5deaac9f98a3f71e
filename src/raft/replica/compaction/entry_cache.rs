//! The entry cache: only the latest entries stay in memory. A fresh page costs several times as
//! much as copying into it, so a short log whose memory is reused is also a faster one.
//!
//! An entry is evicted once it is durable and applied. A follower that lags gets it from the
//! write-ahead log (`stored.rs`), and so does the store after a restart. `retention.rs` decides how
//! long the disk keeps it.

use nodesync_base::codec::sharing::LONG_LEN;
use nodesync_base::types::{Entry, Index, NodeId};

use crate::replica::Settings;
use crate::replica::log::Log;
use crate::replica::peers::Peers;
use crate::replica::raft::Raft;

/// While a live follower needs them, the entries in memory may fill the cache this many times. So
/// a follower that is one window of appends behind causes no reads.
const LAGGING_CACHES: usize = 5;

/// An entry of this length can always be read back. A longer one needs free memory.
const READABLE_LEN_MIN: usize = 4 << 20;

/// The bound on entries before the snapshot that stay in memory for live followers, as a multiple
/// of the log between two snapshots.
pub(in crate::replica) const RETENTION_LOGS_MAX: usize = 4;

/// The rules for the entries in memory at one moment.
#[derive(Clone, Copy, Debug)]
pub(in crate::replica) struct CachePolicy {
    /// The usual size of the cache.
    cache_bytes: usize,
    /// Its size while a live follower needs the entries.
    lagging_bytes: usize,
    /// The bytes of entries before a snapshot that stay, unless a live follower needs more.
    retained_bytes: usize,
    /// The least log between two snapshots.
    snapshot_log_bytes: usize,
    /// The slowest live follower needs the entries after this index.
    needed_after: Index,
}

impl CachePolicy {
    /// The rules of a node whose bound on memory allows `log_bytes_max` between two snapshots.
    pub fn new(
        settings: &Settings,
        log_bytes_max: usize,
        needed_after: Option<Index>,
    ) -> CachePolicy {
        CachePolicy {
            // The cache counts against `maxmemory`, and must not fill a small node.
            cache_bytes: settings.log_cache_bytes.min(log_bytes_max),
            lagging_bytes: settings
                .log_cache_bytes
                .saturating_mul(LAGGING_CACHES)
                .min(log_bytes_max),
            retained_bytes: settings.log_retain_bytes.min(log_bytes_max / 4),
            snapshot_log_bytes: settings.snapshot_log_bytes.min(log_bytes_max),
            needed_after: needed_after.unwrap_or(Index::MAX),
        }
    }

    /// The index after which live followers need the entries; `Index::MAX` without any.
    pub fn needed_after(&self) -> Index {
        self.needed_after
    }

    /// The least log between two snapshots.
    pub fn snapshot_log_bytes(&self) -> usize {
        self.snapshot_log_bytes
    }

    /// Evicts all durable entries up to `last`, which a snapshot covers.
    pub fn evict_all(&self, raft: &mut Raft, last: Index) {
        raft.evict(last.min(raft.durable()), self.cache_bytes, &|_, _| true);
    }

    /// Evicts entries that the store has `applied`, until the rest fits into the cache. An entry
    /// longer than `readable_max` cannot be read back, so it waits for followers and the archive.
    pub fn evict(
        &self,
        raft: &mut Raft,
        applied: Index,
        readable_max: usize,
        archive_hold: Option<Index>,
    ) {
        // The hold includes the last archived entry. A snapshot ends the wait, also in an outage.
        let archived = archive_hold.map_or(Index::MAX, |after| after.saturating_add(1));
        let awaited_after = archived.max(raft.log().snapshot().index);
        let may_go = |entry: &Entry, cached: usize| {
            let len = entry.encoded_len();
            let is_far_behind = cached - len > self.lagging_bytes && len <= readable_max;
            let awaits_follower = entry.index > self.needed_after && !is_far_behind;
            let awaits_archive = len > readable_max && entry.index > awaited_after;
            cached > self.cache_bytes && !awaits_archive && !awaits_follower
        };
        let last = applied.min(raft.durable());
        // The last entry stays: it tells whether a checkpoint is due.
        let last = last.min(raft.log().last_index().saturating_sub(1));
        raft.evict(last, self.cache_bytes, &may_go);
    }

    /// The index after which the log stays in memory despite a `snapshot`. At least one entry
    /// before the snapshot stays, unless it is long and no follower needs it. Within a bound, all
    /// stay that a live follower needs.
    pub fn retain_after(&self, snapshot: Index, log: &Log) -> Index {
        let needed_bytes = self.snapshot_log_bytes.saturating_mul(RETENTION_LOGS_MAX);
        let mut after = snapshot;
        let mut bytes = 0;
        while let Some(entry) = log.get(after) {
            bytes += entry.encoded_len();
            let is_needed = after > self.needed_after;
            let bound = if is_needed { needed_bytes } else { self.retained_bytes };
            if bytes > bound && (after < snapshot || bytes >= LONG_LEN && !is_needed) {
                break;
            }
            after -= 1;
        }
        after
    }
}

/// The longest entry that all `links` can read back at once, if one write may have
/// `write_bytes_max`.
pub(in crate::replica) fn readable_len_max(write_bytes_max: u64, links: usize) -> usize {
    let share = write_bytes_max / links.max(1) as u64;
    usize::try_from(share).unwrap_or(usize::MAX).max(READABLE_LEN_MIN)
}

/// The index after which the slowest live follower of this leader needs the entries.
pub(in crate::replica) fn needed_by_followers_after(
    memory_is_full: bool,
    raft: &Raft,
    peers: &Peers,
) -> Option<Index> {
    // A follower without disk space may never take its entries, so they give way to data.
    let is_given_up = |peer: &NodeId| {
        let heartbeat = peers.heartbeat(*peer);
        heartbeat.is_some_and(|it| !it.fit && it.disk_headroom == Some(0)) && memory_is_full
    };
    // Without its entries, a follower that restarts for a snapshot would need the next one.
    let live = raft.followers().filter(|(peer, progress)| {
        (peers.is_alive(**peer) || progress.loads_until.is_some()) && !is_given_up(peer)
    });
    // Entries in memory count against `maxmemory`, so a slow standby gets them from the disk.
    let live = live.filter(|(peer, _)| !peers.is_standby(**peer, raft));
    // A follower that is installing a snapshot will need the entries after that snapshot.
    live.map(|(_, progress)| progress.snapshot_index().unwrap_or(progress.matched)).min()
}
