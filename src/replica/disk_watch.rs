//! A disk that takes nothing: it is full, or it does not answer. The node goes on as far as it can
//! without promising anything.
//!
//! - A leader hands over to a node whose disk has room. It refuses new writes at once; so does a
//!   leader that knows a majority of disks to be full.
//! - A follower takes entries into its memory and says so
//!   ([`AppendAck::Received`](super::AppendAck::Received)). They count for nothing at the leader,
//!   because only durable entries do (Raft figure 2). But the follower may apply the committed
//!   ones: they are durable on a majority of other disks. So it serves reads, and its clients'
//!   writes, which it forwards. It grants no votes, because those wait for its disk.
//! - The memory for such entries is bounded (`Settings::unwritten_bytes_max`). A follower that
//!   cannot take the leader's entries any more is *cut off*: after an election timeout without
//!   progress it refuses reads and writes at once, until it follows again.

use super::detector::Liveness;
use super::{Apply, Effects, Event, Replica, Settings};
use crate::clock::Now;
use crate::types::{Entry, Index, Rejected, Unknown};

/// The state of this node's disk, and its peers' disks, as far as it limits this node.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    /// The bytes of entries that arrived while the disk took nothing.
    pub unwritten_bytes: usize,
    /// At a leader: the disks that have room are fewer than a majority.
    pub majority_is_full: bool,
    /// The commit index at the latest heartbeat.
    commit: Index,
    /// Since this moment the node has been behind the leader's commit index without progress.
    behind_since: Option<Now>,
    /// The reason for which this node refuses its clients' requests.
    cut_off: Option<Rejected>,
}

impl DiskWatch {
    /// True if there is no room for these entries in memory. A single entry always fits, however
    /// large it is.
    pub fn is_full_of(&self, entries: &[Entry], settings: &Settings) -> bool {
        !entries.is_empty() && self.unwritten_bytes > settings.unwritten_bytes_max
    }
}

impl Replica {
    /// True while the disk takes nothing.
    pub(super) fn disk_lags(&self, now: Now) -> bool {
        self.disk_full || self.disk_is_stalled(now)
    }

    /// The reason for which this node does not follow the log, if it does not.
    pub(super) fn cut_off(&self) -> Option<Rejected> {
        self.disk_watch.cut_off
    }

    /// Takes in that the disk has become full, or has room again.
    pub(super) fn disk_changed(&mut self, now: Now, full: bool, effects: &mut Effects) {
        self.disk_full = full;
        // Before the next heartbeat asks: the first write after the disk is full must not wait.
        self.count_full_disks();
        if full {
            self.start_transfer_to_best(now, effects);
        }
    }

    /// At each heartbeat: a leader counts the full disks, a follower notices that it is cut off.
    pub(super) fn watch_disks(&mut self, now: Now, effects: &mut Effects) {
        self.count_full_disks();
        let (commit, lags) = (self.commit, self.disk_lags(now));
        let moved = commit != std::mem::replace(&mut self.disk_watch.commit, commit);
        // Without a leader's heartbeat the verdict stays: no new entry has come either.
        let is_behind = self.leader_heartbeat().map(|heartbeat| heartbeat.commit > commit);
        let follows = !lags || moved || self.is_leader() || is_behind == Some(false);
        let watch = &mut self.disk_watch;
        if follows {
            (watch.behind_since, watch.cut_off) = (None, None);
            return;
        }
        if is_behind == Some(true) {
            watch.behind_since.get_or_insert(now);
        }
        let is_cut_off = watch
            .behind_since
            .is_some_and(|since| now.since(since) >= self.settings.election_timeout);
        if is_cut_off && watch.cut_off.is_none() {
            let reason = if self.disk_full { Rejected::DiskFull } else { Rejected::DiskStalled };
            watch.cut_off = Some(reason);
            effects.events.push(Event::CutOff(reason));
            // All pending requests wait for entries that will not come.
            effects.refuse.extend(self.pending.cut_off(reason, Unknown::CutOff));
            let reads = self.follower_reads.take_all();
            effects.refuse_reads.extend(reads.into_iter().map(|id| (id, reason)));
            effects.apply.push(Apply::RefuseReads(reason));
        }
    }

    pub(super) fn count_full_disks(&mut self) {
        let has_room = |id| match self.peers.get(&id) {
            Some(peer) => {
                let full = peer.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.disk_full);
                peer.liveness == Liveness::Alive && !full
            }
            None => !self.disk_full,
        };
        let is_any_full = self
            .peers
            .values()
            .any(|peer| peer.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.disk_full));
        // Only a full disk is a reason to refuse writes at once: for dead nodes the leader waits.
        self.disk_watch.majority_is_full = is_any_full && !self.is_majority(has_room);
    }
}
