//! The moment for this node's next snapshot. A snapshot bounds the log, and so the time of a start.

use std::time::Duration;

use nodesync_base::clock::Now;

use super::snapshot_backoff::SnapshotBackoff;

/// A snapshot is due when the log since the last one is at least the bytes that the last one wrote,
/// divided by this, …
///
/// With a smaller part a large state is written out all the time; with a larger one a restart
/// replays more.
const SNAPSHOT_PART: u64 = 4;

/// … but no later than after this many times `snapshot_log_bytes`, because a start replays it.
const SNAPSHOT_LOGS_MAX: u64 = 8;

/// This much work (`commands::Cost`) counts as one byte of log: a restart repeats both. A node
/// replays a log of values of 1 kB at some 80 MB/s, and does some 2.5 billion units of work a
/// second. So the work between two snapshots adds no more to a restart than such a log does: a
/// second for 64 MB. With a smaller number a node would write snapshots all the time while clients
/// call BITOP or ZUNIONSTORE.
const WORK_PART: u64 = 32;

/// The log since the latest snapshot, and the snapshots under way.
///
/// Invariant: it lets no snapshot begin while one is under way, or in the pause after a failure.
#[derive(Debug, Default)]
pub(in crate::replica) struct SnapshotSchedule {
    /// The bytes of entries that were committed since the latest snapshot began.
    log_bytes: usize,
    /// The length of the latest snapshot that this process took.
    snapshot_bytes: u64,
    /// More than one if the apply thread has begun a snapshot of its own.
    under_way: u32,
    backoff: SnapshotBackoff,
}

impl SnapshotSchedule {
    /// Counts committed entries.
    pub fn add_log(&mut self, bytes: usize) {
        self.log_bytes += bytes;
    }

    /// Counts work that the next start would repeat, as if the log had grown by it.
    pub fn add_work(&mut self, work: u64) {
        self.log_bytes += (work / WORK_PART) as usize;
    }

    /// True if the log has grown enough to be worth a snapshot: by `least` bytes, or by more after
    /// a long snapshot. Each snapshot copies the `arriving` bytes of slots that move here.
    pub fn is_due(&self, least: u64, arriving: u64) -> bool {
        let due = (self.snapshot_bytes / SNAPSHOT_PART)
            .clamp(least, least.saturating_mul(SNAPSHOT_LOGS_MAX));
        // At a fixed interval, the writes for a huge slot would grow with the square of its size.
        self.log_bytes as u64 >= due.max(arriving / 2)
    }

    pub fn may_begin(&self) -> bool {
        !self.is_under_way() && !self.backoff.is_pausing()
    }

    pub fn is_under_way(&self) -> bool {
        self.under_way > 0
    }

    /// True if the latest snapshot has found no space.
    pub fn has_failed(&self) -> bool {
        self.backoff.has_failed()
    }

    pub fn note_begun(&mut self) {
        self.under_way += 1;
        self.log_bytes = 0;
    }

    /// Notes that a snapshot of this length is durable.
    pub fn note_taken(&mut self, bytes: u64) {
        self.under_way = self.under_way.saturating_sub(1);
        self.snapshot_bytes = bytes;
        self.backoff = SnapshotBackoff::default();
    }

    /// Notes that a snapshot has found no space. The first pause lasts for `retry_delay`.
    pub fn note_failed(&mut self, now: Now, retry_delay: Duration) {
        self.under_way = self.under_way.saturating_sub(1);
        self.backoff.note_failure(now, retry_delay);
    }

    /// Notes that a peer's snapshot has replaced the log.
    pub fn note_installed(&mut self) {
        self.backoff = SnapshotBackoff::default();
        self.log_bytes = 0;
    }

    /// Notes whether a snapshot would fit. A change to true cuts the pause short.
    pub fn note_space(&mut self, has_space: bool) {
        self.backoff.note_space(has_space);
    }

    /// True once, when the pause after a failure is over.
    pub fn take_retry(&mut self, now: Now) -> bool {
        self.backoff.end_pause(now)
    }
}
