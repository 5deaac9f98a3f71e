//! The entry cache: only the latest entries stay in memory. A fresh page costs several times as
//! much as copying into it, so a short log whose memory is reused is also a faster one.
//!
//! An entry is evicted once it is durable and applied. A follower that lags gets it from the
//! write-ahead log (`stored.rs`), and so does the store after a restart. `retention.rs` decides how
//! long the disk keeps it.

use nodesync_base::types::{Entry, Index};

use super::{Apply, Effects, LogRead, Replica};

/// While a live follower needs them, the entries in memory may fill the cache this many times. So
/// a follower that is one window of appends behind causes no reads.
const LAGGING_CACHES: usize = 5;

/// An entry of this length can always be read back. A longer one needs free memory.
const READABLE_LEN_MIN: usize = 4 << 20;

/// The bytes of one read while a start replays the log.
const REPLAY_BYTES: usize = 256 << 10;

impl Replica {
    /// Evicts entries that the store has `applied`, until the rest fits into the cache.
    pub(super) fn evict_entries(&mut self, applied: Index) {
        let cache = self.settings.log_cache_bytes;
        let lagging_max = cache.saturating_mul(LAGGING_CACHES).min(self.log_bytes_within_bound());
        let needed_after = self.needed_by_followers_after().unwrap_or(Index::MAX);
        let readable_max = self.readable_len_max();
        // The hold includes the last archived entry. A snapshot ends the wait, also in an outage.
        let archived = self.retention.archived.map_or(Index::MAX, |after| after.saturating_add(1));
        let awaited_after = archived.max(self.log.snapshot().index);
        let may_go = |entry: &Entry, cached: usize| {
            let len = entry.encoded_len();
            let is_far_behind = cached - len > lagging_max && len <= readable_max;
            let awaits_archive = len > readable_max && entry.index > awaited_after;
            cached > cache && !awaits_archive && (entry.index <= needed_after || is_far_behind)
        };
        let last = applied.min(self.durable);
        // The last entry stays: it tells whether a checkpoint is due.
        self.log.evict(last.min(self.log.last_index().saturating_sub(1)), cache, &may_go);
    }

    /// The longest entry that all links have memory to read back at once.
    pub(super) fn readable_len_max(&self) -> usize {
        let share = self.write_bytes_max() / self.peers.len().max(1) as u64;
        usize::try_from(share).unwrap_or(usize::MAX).max(READABLE_LEN_MIN)
    }

    /// False if the node lacks the memory to read this entry from its disk.
    pub fn can_read_back(&self, index: Index) -> bool {
        self.log.stored_from(index, 0).is_none_or(|(_, bytes)| bytes <= self.readable_len_max())
    }

    /// The committed entries from `first` on: about `bytes_max` of them, but at least one.
    pub fn read_committed(&self, first: Index, bytes_max: usize) -> LogRead {
        self.log.read(first, self.commit, bytes_max)
    }

    /// After a restart: entries that were committed before it are still committed.
    #[cold]
    pub(super) fn replay_log(&mut self, effects: &mut Effects) {
        while let Some((entries, bytes)) = self.log.stored_from(self.commit + 1, REPLAY_BYTES) {
            effects.apply.push(Apply::Stored(entries));
            self.bytes_since_snapshot += bytes;
            self.commit = entries.last;
        }
        self.commit_to(self.commit_written, effects);
    }

    /// True while this follower gets committed entries faster than its store applies them. It then
    /// acknowledges only applied ones, so the leader's window keeps the others out of its memory.
    pub(super) fn is_flooded(&self) -> bool {
        let backlog = self.unmeasured().min(self.log.bytes() as u64);
        backlog > self.settings.apply_backlog_bytes as u64
            && self.measured_index() < self.commit
            && (self.is_catching_up() || !self.is_leader() && self.lacks_write_buffer(backlog))
    }
}
