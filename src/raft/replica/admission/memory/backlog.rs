//! The log that stays in memory only because a member is slower than the majority.
//!
//! These entries are committed, and leave the memory as soon as that member has got on. If they
//! counted as data, one slow disk would make the whole group evict keys or refuse writes. So the
//! limits leave them out, and flow control bounds them instead:
//!
//! - A slow follower acknowledges only what it has applied, or takes no entries (`admission`).
//! - A slow leader holds writes back (`eviction.rs`), and hands over before they fail.
//! - A leader keeps only a few entries for a slow follower, which gets the others from the disk.

use nodesync_base::types::Index;

use super::MemoryMeter;
use crate::replica::compaction::entry_cache::RETENTION_LOGS_MAX;
use crate::replica::raft::Raft;

/// The committed entries in memory at the latest measurement of the store, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    /// The entries that the store has not applied.
    pub unapplied: u64,
    /// Those, or the entries that the disk has not synced, whichever are more.
    pub own: u64,
    /// All entries that a group without a slow member would have dropped.
    pub all: u64,
}

impl MemoryMeter {
    /// Measures the backlog after the store. Live followers need the entries after `needed_after`.
    pub fn note_backlog(&mut self, raft: &Raft, needed_after: Index) {
        let log = raft.log();
        let cached = |after: Index, last| log.bytes_between(after.max(log.cache_base()), last);
        let done = self.applied.min(raft.durable()).min(raft.commit());
        let own = cached(done, raft.commit());
        let usual = self.log_bytes_within_bound() as u64;
        let kept = if raft.is_leader() {
            let kept_max = usual.saturating_mul(RETENTION_LOGS_MAX as u64);
            cached(needed_after.min(done), done).min(kept_max)
        } else if log.bytes() as u64 > usual {
            // Under a small bound the entry cache stays longer until a snapshot has been written.
            cached(0, done).saturating_sub(usual)
        } else {
            0
        };
        let unapplied = cached(self.applied, raft.commit());
        self.backlog = Backlog { unapplied, own, all: own + kept };
    }

    /// True if this node's own backlog is longer than the margin of its process holds.
    pub(in crate::replica::admission) fn has_long_backlog(&self) -> bool {
        self.backlog.own > self.short_write_bytes()
    }
}
