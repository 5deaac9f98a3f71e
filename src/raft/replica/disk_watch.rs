//! A disk that takes nothing: it is full, or it does not answer. The node goes on as far as it can
//! without promising anything.
//!
//! - A leader hands over to a node whose disk has room. It refuses new writes at once; so does a
//!   leader that knows a majority of disks to be full. Only a flush may pass.
//! - A follower takes entries into its memory and says so
//!   ([`AppendAck::Received`](super::AppendAck::Received)). They count for nothing at the leader,
//!   because only durable entries do (Raft figure 2). But the follower may apply the committed
//!   ones: they are durable on a majority of other disks. So it serves reads, and its clients'
//!   writes, which it forwards. It grants no votes, because those wait for its disk.
//! - The memory for such entries is bounded (`Settings::unwritten_bytes_max`). A follower that
//!   cannot take the leader's entries any more is *cut off*: after a reply timeout without
//!   progress it refuses reads and writes at once, until it follows again.
//! - Without snapshots the log grows in memory too. While the other disks are a majority with
//!   space, the group *bypasses* such a member: it does not lead, its log causes no OOM and no
//!   eviction at the others, and it takes no more entries once its memory is full.
//! - A disk without space for the leader's snapshot counts as full for a pause, in which the leader
//!   sends none.

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Rejected, Unknown};

use super::detector::Liveness;
use super::snapshot_backoff::SnapshotBackoff;
use super::{Apply, Effects, Event, Replica};

/// A failed transfer costs the leader and the network too, so its pauses are this many times those
/// of a local snapshot.
const TRANSFER_PAUSE_FACTOR: u32 = 4;

/// The longest proposal with a flush that full disks still take.
const FLUSH_BYTES_MAX: usize = 256;

/// The state of this node's disk, and its peers' disks, as far as it limits this node.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    /// The bytes of entries that arrived while the disk took nothing.
    pub unwritten_bytes: usize,
    /// At a leader: the disks that have room are fewer than a majority.
    pub majority_is_full: bool,
    /// True while the group goes on without regard to this node's disk, and its log in memory.
    pub is_bypassed: bool,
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

impl Replica {
    /// True if the entries that wait for the disk, or for a snapshot, leave no memory for more. A
    /// single entry always fits, however large it is.
    pub(super) fn takes_no_entries(&self, disk_lags: bool) -> bool {
        let watch = &self.disk_watch;
        disk_lags && watch.unwritten_bytes > self.settings.unwritten_bytes_max
            || watch.is_bypassed && self.is_full_of_log()
            || self.is_full_of_held_entries()
            || self.is_outgrown()
    }

    /// True while the disk takes nothing.
    pub(super) fn disk_lags(&self, now: Now) -> bool {
        self.disk_full || self.disk_is_stalled(now)
    }

    /// The reason for which this node does not follow the log, if it does not.
    pub(super) fn cut_off(&self) -> Option<Rejected> {
        self.disk_watch.cut_off.or(self.state_fetch.needs_state.then_some(Rejected::Loading))
    }

    /// Takes in that the disk has become full, or has room again.
    pub(super) fn disk_changed(&mut self, now: Now, full: bool, effects: &mut Effects) {
        self.disk_watch.log_is_full = full;
        self.disk_full = full || self.disk_watch.transfers.is_pausing();
        // Before the next heartbeat asks: the first write after the disk is full must not wait.
        self.count_full_disks();
        if full {
            self.start_transfer_to_best(now, effects);
        }
    }

    /// Takes in that the leader's snapshot of this length has found no space.
    pub(super) fn pause_transfers(&mut self, now: Now, bytes: u64) {
        let pause = self.settings.snapshot_retry_delay * TRANSFER_PAUSE_FACTOR;
        self.disk_watch.transfers.note_failure(now, pause);
        (self.disk_watch.transfer_bytes, self.disk_full) = (bytes, true);
    }

    /// Ends that pause when its time is over, the snapshot fits, or the node follows without it.
    fn resume_transfers(&mut self, now: Now) {
        let watch = &mut self.disk_watch;
        if self.commit != watch.commit {
            watch.transfers = SnapshotBackoff::default();
        }
        let fits = self.disk_meter.free().is_none_or(|free| free > watch.transfer_bytes);
        watch.transfers.note_space(fits);
        watch.transfers.end_pause(now);
        self.disk_full = watch.log_is_full || watch.transfers.is_pausing();
    }

    /// At each heartbeat: a leader counts the full disks, a follower notices that it is cut off.
    pub(super) fn watch_disks(&mut self, now: Now, effects: &mut Effects) {
        self.resume_transfers(now);
        self.count_full_disks();
        self.watch_bypass(now, effects);
        let (commit, is_outgrown) = (self.commit, self.is_outgrown());
        let lags = self.disk_lags(now) || self.disk_watch.is_bypassed || is_outgrown;
        let moved = commit != std::mem::replace(&mut self.disk_watch.commit, commit);
        // Without a leader's heartbeat the verdict stays: no new entry has come either.
        let is_behind = self.leader_heartbeat().map(|heartbeat| heartbeat.commit > commit);
        let follows = !lags || moved || self.is_leader() || is_behind == Some(false);
        let lacks_space = self.disk_full || !self.disk_is_stalled(now);
        let watch = &mut self.disk_watch;
        if follows {
            (watch.behind_since, watch.cut_off) = (None, None);
            return;
        }
        if is_behind == Some(true) {
            watch.behind_since.get_or_insert(now);
        }
        let is_cut_off =
            watch.behind_since.is_some_and(|since| now.since(since) >= self.timeouts.reply);
        if is_cut_off && watch.cut_off.is_none() {
            let reason = if is_outgrown {
                Rejected::OutOfMemory
            } else if lacks_space {
                Rejected::DiskFull
            } else {
                Rejected::DiskStalled
            };
            watch.cut_off = Some(reason);
            effects.events.push(Event::CutOff(reason));
            // All pending requests wait for entries that will not come.
            effects.refuse.extend(self.pending.cut_off(reason, Unknown::CutOff));
            let reads = self.follower_reads.take_all();
            effects.refuse_reads.extend(reads.into_iter().map(|id| (id, reason)));
            effects.apply.push(Apply::RefuseReads(reason));
        }
    }

    /// Decides whether the group bypasses this node.
    fn watch_bypass(&mut self, now: Now, effects: &mut Effects) {
        let cannot_compact = self.announced_headroom().is_some_and(|headroom| {
            self.disk_lags(now) || headroom == 0 && self.snapshot_backoff.has_failed()
        });
        // A disk that has space again needs time for its snapshot.
        let awaits_snapshot = self.disk_watch.is_bypassed
            && self.is_full_of_log()
            && self.commit > self.log.snapshot().index;
        if awaits_snapshot {
            self.shrink_log(effects);
        }
        // A bypassed member is not fit, so two members do not rely on each other for long.
        let is_peer_with_space = |id| {
            let heartbeat = self.peers.get(&id).and_then(|peer| peer.heartbeat.as_ref());
            self.is_live_voter(id)
                && heartbeat.is_some_and(|it| it.fit && it.disk_headroom != Some(0))
        };
        self.disk_watch.is_bypassed =
            (cannot_compact || awaits_snapshot) && self.is_majority(is_peer_with_space);
    }

    /// True if a majority is alive and has disk space. Commits need that, and so do votes.
    pub(super) fn has_majority_with_space(&self) -> bool {
        self.is_majority(|id| match self.peers.get(&id) {
            Some(peer) => {
                let full = peer.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.disk_full);
                peer.liveness == Liveness::Alive && !full
            }
            None => !self.disk_full,
        })
    }

    /// True if this leader appends these commands although disks are full. A disk counts as full
    /// before its last segment ends, and a flush is the one short entry that frees all space.
    #[cold]
    pub(super) fn admits_flush(&self, commands: &[u8]) -> bool {
        // Behind an entry that has found no space, its result would be unknown.
        let is_log_idle = self.bytes_in_flight() == 0 && self.durable == self.log.last_index();
        is_log_idle
            && commands.len() <= FLUSH_BYTES_MAX
            && self.classifier.flushes(commands)
            && !self.classifier.grows(commands)
    }

    /// True if full disks may keep this leader's entries uncommitted until an operator comes.
    pub(super) fn disks_stop_commits(&self) -> bool {
        self.disk_watch.majority_is_full || self.disk_full && !self.has_majority_with_space()
    }

    /// True if they also stop strong reads. A new leader cannot know whether an earlier one has
    /// acknowledged its uncommitted entries (Raft §5.4.2), so a read may neither see nor miss them.
    pub(super) fn disks_stop_reads(&self) -> bool {
        let is_undecided = self.log.term_at(self.commit + 1).is_some_and(|it| it < self.hard.term);
        // A vote needs space in the log too.
        (is_undecided || self.leader().is_none()) && self.disks_stop_commits()
    }

    pub(super) fn count_full_disks(&mut self) {
        let is_any_full = self
            .counted_peers()
            .any(|(_, peer)| peer.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.disk_full));
        // Only a full disk is a reason to refuse writes at once: for dead nodes the leader waits.
        self.disk_watch.majority_is_full = is_any_full && !self.has_majority_with_space();
    }
}
