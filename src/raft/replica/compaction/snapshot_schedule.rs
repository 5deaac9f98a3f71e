//! The moment for this node's next snapshot. A snapshot bounds the log, and so the time of a start.

use std::time::Duration;

use nodesync_base::clock::Now;

use super::snapshot_backoff::SnapshotBackoff;
use crate::replica::peers::Peers;
use crate::replica::raft::Raft;
use crate::replica::{DiskSpace, Heartbeat};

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

/// The facts on which the distance between two snapshots depends.
#[derive(Clone, Copy, Debug)]
pub(in crate::replica) struct SnapshotPace {
    /// The least bytes of log between two snapshots.
    pub log_bytes_min: u64,
    /// The bytes of the slots that move here. Each snapshot copies them.
    pub arriving: u64,
    /// True if the process is near its memory limit. It then needs time between two snapshots to
    /// defragment, because a value that a snapshot shares cannot move.
    pub needs_gap: bool,
}

/// The effect that a snapshot would have on the disk, in bytes.
#[derive(Clone, Copy, Debug)]
pub(in crate::replica) struct SpaceOutlook {
    /// False if the snapshot is not expected to fit.
    pub snapshot_fits: bool,
    /// The headroom without the snapshot.
    pub headroom: u64,
    /// The segments of the log that it would free.
    pub sealed: u64,
    /// The state that it would hold.
    pub state: u64,
    /// It is worth its cost if it frees at least this.
    pub gain_min: u64,
}

/// The log since the latest snapshot, and the snapshots under way.
///
/// Invariant: it lets no snapshot begin while one is under way, or in the pause after a failure.
#[derive(Debug, Default)]
pub(in crate::replica) struct SnapshotSchedule {
    /// The bytes of entries that were committed since the latest snapshot began.
    log_bytes: usize,
    /// The part of them that was committed while it was written; 0 until it has ended.
    log_bytes_during: usize,
    /// The length of the latest snapshot that this process took.
    snapshot_bytes: u64,
    /// More than one if the apply thread has begun a snapshot of its own.
    under_way: u32,
    backoff: SnapshotBackoff,
    /// The first pause after a failure.
    retry_delay: Duration,
    /// The largest size of the state since the latest snapshot began.
    state_peak: u64,
    /// True if a snapshot has ended since the disk was measured.
    is_space_outdated: bool,
}

impl SnapshotSchedule {
    pub fn new(retry_delay: Duration) -> SnapshotSchedule {
        SnapshotSchedule { retry_delay, ..SnapshotSchedule::default() }
    }

    /// Counts committed entries.
    pub fn add_log(&mut self, bytes: usize) {
        self.log_bytes += bytes;
    }

    /// Counts work that the next start would repeat, as if the log had grown by it.
    pub fn add_work(&mut self, work: u64) {
        self.log_bytes += (work / WORK_PART) as usize;
    }

    /// True if the log has grown enough to be worth a snapshot. A long snapshot needs more log.
    pub fn is_due(&self, pace: SnapshotPace) -> bool {
        let least = pace.log_bytes_min;
        let most = least.saturating_mul(SNAPSHOT_LOGS_MAX);
        let mut due = (self.snapshot_bytes / SNAPSHOT_PART).clamp(least, most);
        if pace.needs_gap {
            // Under steady writes the gap then lasts as long as the snapshot before it.
            let during = self.log_bytes_during as u64;
            due = due.max(during + during.min(most));
        }
        // At a fixed interval, the writes for a huge slot would grow with the square of its size.
        self.log_bytes as u64 >= due.max(pace.arriving / 2)
    }

    /// True if a snapshot should come early, because it would free more than the headroom that is
    /// left. Writes can go on in that headroom meanwhile.
    pub fn is_due_for_space(&mut self, outlook: SpaceOutlook, raft: &Raft, peers: &Peers) -> bool {
        let SpaceOutlook { headroom, sealed, state, gain_min, .. } = outlook;
        self.state_peak = self.state_peak.max(state);
        let deleted = self.state_peak - state;
        let gain = sealed + deleted;
        // A follower that has no space for the latest snapshot may have it for a smaller one.
        let needs_smaller =
            |peer: &Heartbeat| peer.disk_full && peer.commit < raft.log().base_index();
        let live = peers.iter().filter(|(_, peer)| peer.is_alive());
        let mut heartbeats = live.filter_map(|(_, peer)| peer.heartbeat());
        let is_worthwhile = gain > headroom && gain >= gain_min
            || deleted >= gain_min && raft.is_leader() && heartbeats.any(needs_smaller);
        is_worthwhile && !self.is_space_outdated
    }

    /// Takes in a measurement of the disk, which had `former_free` bytes at the one before.
    pub fn note_measurement(&mut self, former_free: Option<u64>, space: Option<DiskSpace>) {
        self.is_space_outdated = false;
        let Some(former_free) = former_free else {
            // Keys of the snapshot may have been deleted before this process started.
            self.state_peak = space.map_or(0, |space| space.snapshot);
            return;
        };
        // The estimate may have been too hopeful when a snapshot failed. After a large gain the
        // space counts as new, which ends the pause.
        if space.map_or(u64::MAX, |space| space.free) / 2 > former_free {
            self.note_space(false);
        }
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
        (self.log_bytes, self.log_bytes_during) = (0, 0);
        // Data that was deleted before will not be in it.
        self.state_peak = 0;
    }

    /// Notes that a snapshot of this length is durable.
    pub fn note_taken(&mut self, bytes: u64) {
        self.under_way = self.under_way.saturating_sub(1);
        self.snapshot_bytes = bytes;
        self.log_bytes_during = self.log_bytes;
        // It releases the log before it and the former snapshot.
        self.is_space_outdated = true;
        self.backoff = SnapshotBackoff::default();
    }

    /// Notes that a snapshot has found no space.
    pub fn note_failed(&mut self, now: Now) {
        self.under_way = self.under_way.saturating_sub(1);
        self.backoff.note_failure(now, self.retry_delay);
    }

    /// Notes that a peer's snapshot has replaced the log.
    pub fn note_installed(&mut self) {
        self.backoff = SnapshotBackoff::default();
        (self.log_bytes, self.log_bytes_during) = (0, 0);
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
