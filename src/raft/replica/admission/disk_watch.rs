//! A disk that takes nothing: it is full, or it does not answer. The node goes on as far as it can
//! without promising anything.
//!
//! - A leader hands over to a node whose disk has space. It refuses new writes at once; so does a
//!   leader that knows a majority of disks to be full. Only FLUSHDB and FLUSHALL may pass.
//! - A follower takes entries into its memory and says so
//!   ([`AppendAck::Received`](crate::replica::AppendAck::Received)). They count for nothing at the
//!   leader, because only durable entries do (Raft figure 2). But the follower may apply the
//!   committed ones: they are durable on a majority of other disks. So it serves reads, and its
//!   clients' writes, which it forwards. It grants no votes, because those wait for its disk.
//! - The memory for such entries is bounded (`Settings::unwritten_bytes_max`). A follower that
//!   cannot take the leader's entries any more is *cut off*: after a reply timeout without
//!   progress it refuses reads and writes at once, until it follows again.
//! - Without snapshots the log grows in memory too. While the other disks are a majority with
//!   space, the group *bypasses* such a member: it does not lead, its log causes no OOM and no
//!   eviction at the others, and it takes no more entries once its memory is full.
//! - A disk without space for the leader's snapshot counts as full for a pause, in which the leader
//!   sends none.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Rejected};

use crate::replica::compaction::snapshot_backoff::SnapshotBackoff;
use crate::replica::peers::Peers;
use crate::replica::raft::Raft;

/// A failed transfer costs the leader and the network too, so its pauses are this many times those
/// of a local snapshot.
const TRANSFER_PAUSE_FACTOR: u32 = 4;

/// The state of this node's disk, and its peers' disks, as far as it limits this node.
///
/// Invariant: a node is cut off only after it has been behind its leader without any progress.
#[derive(Debug, Default)]
pub(in crate::replica) struct DiskWatch {
    /// The bytes of entries that arrived while the disk took nothing.
    unwritten_bytes: usize,
    /// At a leader: the disks that have space are fewer than a majority.
    majority_is_full: bool,
    /// True while the group goes on without regard to this node's disk, and its log in memory.
    is_bypassed: bool,
    /// True while the disk has no space for another log segment.
    log_is_full: bool,
    /// The pauses between snapshots of the leader that find no space.
    transfers: SnapshotBackoff,
    /// The length of the latest of those.
    transfer_bytes: u64,
    /// The commit index at the latest heartbeat.
    commit: Index,
    /// Since this moment the node has been behind the leader's commit index without progress.
    behind_since: Option<Now>,
    /// The reason for which this node refuses its clients' requests.
    cut_off: Option<Rejected>,
}

impl DiskWatch {
    /// True while the disk has no space for the log, or for the leader's snapshot.
    pub fn is_full(&self) -> bool {
        self.log_is_full || self.transfers.is_pausing()
    }

    pub fn majority_is_full(&self) -> bool {
        self.majority_is_full
    }

    pub fn is_bypassed(&self) -> bool {
        self.is_bypassed
    }

    /// The reason for which this node refuses its clients' requests, if it is cut off.
    pub fn cut_off(&self) -> Option<Rejected> {
        self.cut_off
    }

    /// The bytes of entries that arrived while the disk took nothing.
    pub fn unwritten_bytes(&self) -> usize {
        self.unwritten_bytes
    }

    pub fn add_unwritten(&mut self, bytes: usize) {
        self.unwritten_bytes += bytes;
    }

    pub fn clear_unwritten(&mut self) {
        self.unwritten_bytes = 0;
    }

    /// Takes in that the disk has no space for another log segment, or has space again.
    pub fn set_log_full(&mut self, is_full: bool, raft: &Raft, peers: &Peers) {
        self.log_is_full = is_full;
        // Count now, not at the next heartbeat: the very next write must be refused at once.
        self.count_full_disks(raft, peers);
    }

    /// Takes in that the leader's snapshot of this length has found no space.
    pub fn pause_transfers(&mut self, now: Now, bytes: u64, snapshot_retry_delay: Duration) {
        self.transfers.note_failure(now, snapshot_retry_delay * TRANSFER_PAUSE_FACTOR);
        self.transfer_bytes = bytes;
    }

    /// Ends that pause when its time is over, the snapshot fits, or the node follows without it.
    pub fn resume_transfers(&mut self, now: Now, commit: Index, free_bytes: Option<u64>) {
        if commit != self.commit {
            self.transfers = SnapshotBackoff::default();
        }
        self.transfers.note_space(free_bytes.is_none_or(|free| free > self.transfer_bytes));
        self.transfers.end_pause(now);
    }

    /// Decides whether the group bypasses this node, whose log may be growing without a snapshot.
    pub fn decide_bypass(&mut self, log_is_growing: bool, raft: &Raft, peers: &Peers) {
        // A peer that is bypassed itself reports that it is not fit to lead. It does not count, so
        // two members cannot keep relying on each other's disks.
        let is_peer_with_space = |id| {
            peers.is_fit(id) && peers.heartbeat(id).is_some_and(|it| it.disk_headroom != Some(0))
        };
        self.is_bypassed = log_is_growing && raft.is_majority(is_peer_with_space);
    }

    /// At each heartbeat: notices that an `obstacle` has kept this follower from the leader's
    /// entries for `timeout`. Returns the obstacle at the moment at which the node is cut off.
    pub fn watch_progress(
        &mut self,
        now: Now,
        obstacle: Option<Rejected>,
        timeout: Duration,
        raft: &Raft,
        peers: &Peers,
    ) -> Option<Rejected> {
        let has_moved = raft.commit() != self.commit;
        self.commit = raft.commit();
        // Without a leader's heartbeat the verdict stays: no new entry has come either.
        let is_behind = peers.leader_heartbeat(raft).map(|it| it.commit > self.commit);
        if obstacle.is_none() || has_moved || raft.is_leader() || is_behind == Some(false) {
            self.behind_since = None;
            self.cut_off = None;
            return None;
        }
        if is_behind == Some(true) {
            self.behind_since.get_or_insert(now);
        }
        if self.cut_off.is_some() || now.since(self.behind_since?) < timeout {
            return None;
        }
        self.cut_off = obstacle;
        obstacle
    }

    /// True if a majority is alive and has disk space. Commits need that, and so do votes.
    pub fn has_majority_with_space(&self, raft: &Raft, peers: &Peers) -> bool {
        raft.is_majority(|id| match peers.get(id) {
            Some(peer) => {
                let full = peer.heartbeat().is_some_and(|heartbeat| heartbeat.disk_full);
                peer.is_alive() && !full
            }
            None => !self.is_full(),
        })
    }

    /// True if full disks may keep this leader's entries uncommitted until an operator comes.
    pub fn stops_commits(&self, raft: &Raft, peers: &Peers) -> bool {
        self.majority_is_full || self.is_full() && !self.has_majority_with_space(raft, peers)
    }

    /// True if they also stop strong reads. A new leader cannot know whether an earlier one has
    /// acknowledged its uncommitted entries (Raft §5.4.2), so a read may neither see nor miss them.
    /// The same holds for entries that were announced to a follower that has fallen silent.
    pub fn stops_reads(&self, raft: &Raft, peers: &Peers) -> bool {
        let is_undecided = raft.log().term_at(raft.commit() + 1).is_some_and(|it| it < raft.term())
            || raft.announced_ahead().any(|(peer, _)| !peers.is_alive(peer));
        // A vote needs space in the log too.
        (is_undecided || raft.leader().is_none()) && self.stops_commits(raft, peers)
    }

    /// Decides anew whether the disks with space are fewer than a majority.
    pub fn count_full_disks(&mut self, raft: &Raft, peers: &Peers) {
        let is_any_full = peers
            .counted()
            .any(|(_, peer)| peer.heartbeat().is_some_and(|heartbeat| heartbeat.disk_full));
        // Only a full disk is a reason to refuse writes at once: for dead nodes the leader waits.
        self.majority_is_full = is_any_full && !self.has_majority_with_space(raft, peers);
    }
}
