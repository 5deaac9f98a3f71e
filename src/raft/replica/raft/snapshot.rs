//! Snapshots (Raft §7): each node takes its own, to bound the log; a leader sends one to a follower
//! whose next entry it no longer has. The store makes them and `wal` keeps them; this file holds
//! their consequences for the log.

use nodesync_base::clock::Now;
use nodesync_base::codec::sharing::LONG_LEN;
use nodesync_base::types::{Founding, Index, Members, NodeId, SnapshotMeta, conflict};

use super::Role;
use crate::replica::progress::time_for;
use crate::replica::snapshot_backoff::SnapshotBackoff;
use crate::replica::{Append, AppendAck, Apply, Effects, Message, Replica, WalRecord};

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

/// The bound on entries before the snapshot that stay in memory for live followers, as a multiple
/// of `snapshot_log_bytes`.
pub(in crate::replica) const RETENTION_LOGS_MAX: usize = 4;

impl Replica {
    /// Compacts the log up to a durable snapshot of this node. Some entries before it stay for
    /// followers a little behind.
    pub(in crate::replica) fn snapshot_taken(
        &mut self,
        meta: SnapshotMeta,
        bytes: u64,
        effects: &mut Effects,
    ) {
        self.snapshots_under_way = self.snapshots_under_way.saturating_sub(1);
        self.snapshot_bytes = bytes;
        self.snapshot_backoff = SnapshotBackoff::default();
        self.disk_meter.note_snapshot();
        // A snapshot from the leader has replaced this one meanwhile.
        if meta.index <= self.log.snapshot().index
            || self.log.term_at(meta.index) != Some(meta.term)
        {
            return;
        }
        self.compact_log(meta, self.retain_after(meta.index));
        self.update_retention(effects);
        self.schedule_rewrite();
        effects.persist.push(WalRecord::Snapshot(meta));
    }

    /// Takes in that a snapshot has found no space.
    pub(in crate::replica) fn snapshot_failed(&mut self, now: Now) {
        self.snapshots_under_way = self.snapshots_under_way.saturating_sub(1);
        self.snapshot_backoff.note_failure(now, self.settings.snapshot_retry_delay);
    }

    /// At each heartbeat: repeats a failed snapshot whose pause is over.
    pub(super) fn retry_snapshot(&mut self, now: Now, effects: &mut Effects) {
        if self.snapshot_backoff.end_pause(now) {
            self.renew_snapshot(effects);
        }
    }

    /// True if the log has grown enough to be worth a snapshot. After a long snapshot more log
    /// must come first.
    pub(super) fn is_snapshot_due(&self) -> bool {
        let least = self.snapshot_log_bytes() as u64;
        let due = (self.snapshot_bytes / SNAPSHOT_PART)
            .clamp(least, least.saturating_mul(SNAPSHOT_LOGS_MAX));
        // At a fixed interval, the writes for a huge slot would grow with the square of its size.
        let due = due.max(self.tier.memory.map_or(0, |tier| tier.arriving / 2));
        self.bytes_since_snapshot as u64 >= due && !self.is_taking_snapshot()
    }

    /// The least log between two snapshots.
    pub(in crate::replica) fn snapshot_log_bytes(&self) -> usize {
        self.settings.snapshot_log_bytes.min(self.log_bytes_within_bound())
    }

    /// Counts work that the next start would repeat, as if the log had grown by it.
    pub(in crate::replica) fn store_worked(&mut self, work: u64, effects: &mut Effects) {
        self.bytes_since_snapshot += (work / WORK_PART) as usize;
        // On an idle cluster no later event would trigger this check.
        if self.is_snapshot_due() {
            self.take_snapshot(effects);
        }
    }

    /// Frees the memory of the log, because the node is full only with it. Entries before the
    /// snapshot stay only for live followers that need them; later ones get a snapshot.
    pub(in crate::replica) fn shrink_log(&mut self, effects: &mut Effects) {
        let snapshot = self.log.snapshot();
        let needed_after = self.needed_by_followers_after().unwrap_or(Index::MAX);
        self.compact_log(snapshot, needed_after.min(snapshot.index));
        if self.log.bytes() >= self.snapshot_log_bytes() && !self.disk_full {
            self.take_snapshot(effects);
        }
    }

    /// Takes a snapshot of all that is committed, for a backup, unless the latest one is just that.
    pub(in crate::replica) fn take_snapshot(&mut self, effects: &mut Effects) {
        if self.commit > self.log.snapshot().index {
            self.renew_snapshot(effects);
        }
    }

    /// Takes a snapshot of all that is committed, even if the latest one is just that: if a
    /// follower received that one and never installed it, it may be damaged on this node's disk.
    pub(in crate::replica) fn renew_snapshot(&mut self, effects: &mut Effects) {
        if let Some(term) = self.log.term_at(self.commit)
            && !self.is_taking_snapshot()
            && !self.snapshot_backoff.is_pausing()
        {
            self.snapshot_begun();
            let index = self.commit;
            effects.apply.push(Apply::Snapshot(SnapshotMeta { index, term }));
        }
    }

    /// Counts a snapshot, until it is written or has failed.
    pub(in crate::replica) fn snapshot_begun(&mut self) {
        self.disk_meter.forget_peak();
        self.snapshots_under_way += 1;
        self.bytes_since_snapshot = 0;
    }

    /// True from [`Apply::Snapshot`] until that snapshot is written, or has failed.
    pub fn is_taking_snapshot(&self) -> bool {
        self.snapshots_under_way > 0
    }

    /// The index after which the log stays in memory despite a `snapshot`. At least one entry
    /// before the snapshot stays, unless it is long and no follower needs it. Within a bound, all
    /// stay that a live follower needs.
    fn retain_after(&self, snapshot: Index) -> Index {
        let (needed_after, log_bytes) =
            (self.needed_by_followers_after(), self.snapshot_log_bytes());
        let retain = self.settings.log_retain_bytes.min(self.log_bytes_within_bound() / 4);
        let (mut after, mut bytes) = (snapshot, 0);
        while let Some(entry) = self.log.get(after) {
            bytes += entry.encoded_len();
            let is_needed = needed_after.is_some_and(|needed| after > needed);
            let bound = if is_needed { log_bytes * RETENTION_LOGS_MAX } else { retain };
            if bytes > bound && (after < snapshot || bytes >= LONG_LEN && !is_needed) {
                break;
            }
            after -= 1;
        }
        after
    }

    /// The index after which the slowest live follower of this leader needs the entries.
    pub(in crate::replica) fn needed_by_followers_after(&self) -> Option<Index> {
        let Role::Leader(leader) = &self.role else { return None };
        // A follower without disk space may never take its entries, so they give way to data.
        let is_given_up = |peer: &NodeId| {
            let heartbeat = self.peers.get(peer).and_then(|known| known.heartbeat.as_ref());
            heartbeat.is_some_and(|it| !it.fit && it.disk_headroom == Some(0))
                && self.own_memory_is_full()
        };
        // Without its entries, a follower that restarts for a snapshot would need the next one.
        let live = leader.progress.iter().filter(|(peer, progress)| {
            (self.peer_is_alive(**peer) || progress.loads_until.is_some()) && !is_given_up(peer)
        });
        // Entries in memory count against `maxmemory`, so a slow standby gets them from the disk.
        let live = live.filter(|(peer, _)| !self.is_standby(**peer));
        // A follower that is installing a snapshot will need the entries after that snapshot.
        live.map(|(_, progress)| progress.snapshot_index().unwrap_or(progress.matched)).min()
    }

    /// Replaces the log up to a snapshot from the leader that is durable here (InstallSnapshot,
    /// Raft figure 13).
    pub(in crate::replica) fn snapshot_arrived(
        &mut self,
        now: Now,
        from: NodeId,
        meta: SnapshotMeta,
        (founding, members): (Option<Founding>, Option<Members>),
        effects: &mut Effects,
    ) {
        // A blank node may have forgotten promises; it stores nothing yet (joining.rs).
        if !self.takes_part() {
            return;
        }
        // Foreign peers are turned away before they can send one (greeting.rs).
        if conflict(self.hard.founding, founding).is_some() {
            return;
        }
        if self.contradicts_commit(from, meta.index, meta.term, effects) {
            return;
        }
        // An entry of that term exists, so the term has begun.
        if meta.term > self.hard.term {
            self.adopt_term(now, meta.term, effects);
        }
        // A snapshot behind the commit index says nothing new; a leader holds all committed
        // entries.
        let mends_state = self.state_fetch.needs_state && meta.index == self.commit;
        if (meta.index > self.commit || mends_state) && !self.is_leader() {
            self.state_fetch.needs_state = false;
            // Raft §7: without a matching entry the snapshot replaces the whole log.
            if self.log.restore(meta) {
                self.membership.commit(meta.index);
            } else {
                self.forget_durable_from(meta.index);
                self.verified = self.verified.min(meta.index);
                self.membership.restore(members);
            }
            self.commit = meta.index;
            self.snapshot_backoff = SnapshotBackoff::default();
            self.bytes_since_snapshot = 0;
            self.schedule_rewrite();
            self.learn_founding(founding, effects);
            self.update_retention(effects);
            effects.persist.push(WalRecord::Snapshot(meta));
            effects.apply.push(Apply::Restore(meta));
        }
        // Acknowledge to the leader of this term: the log up to the commit index equals its log.
        if self.leader() == Some(from) && !self.is_leader() {
            self.hear_leader(now, from, effects);
            self.verified = self.verified.max(self.commit.min(meta.index));
            let ack = Message::AppendAck(AppendAck::Matched(self.commit.min(meta.index)));
            effects.after_persist.push(self.envelope(from, ack));
        }
    }

    pub(in crate::replica) fn snapshot_sent(
        &mut self,
        now: Now,
        to: NodeId,
        sent: bool,
        effects: &mut Effects,
    ) {
        // Only a state that fills much of the memory may not fit beside the follower's old one.
        let (data, max) = (self.measured_data(), self.settings.memory_max);
        let may_restart = sent && max > 0 && data > max / 4;
        let Some(leader) = self.leader_state() else { return };
        if let Some(progress) = leader.progress.get_mut(&to) {
            progress.loads_until = may_restart.then(|| now + time_for(data as usize));
            progress.snapshot_ended(now, sent);
            if progress.installing().is_some() {
                progress.latest_bytes = data as usize;
            }
            effects.pull.insert(to);
        }
    }

    /// Treats the snapshot as sent, but gives the follower no time to load its data. So it is soon
    /// overdue, and is written anew. Another attempt at once would end at the same file.
    pub(in crate::replica) fn snapshot_unreadable(&mut self, now: Now, to: NodeId) {
        if let Some(progress) = self.leader_state().and_then(|it| it.progress.get_mut(&to)) {
            progress.snapshot_ended(now, true);
            progress.latest_bytes = 0;
        }
    }

    /// Sends an empty append after a snapshot, to learn whether the follower has installed it. A
    /// follower that did not know its leader when the snapshot arrived has acknowledged it to no
    /// one.
    pub(super) fn probe_behind_snapshot(
        &mut self,
        peer: NodeId,
        snapshot: Index,
        effects: &mut Effects,
    ) {
        let Some(prev_term) = self.log.term_at(snapshot) else { return };
        let (prev_index, commit, entries) = (snapshot, self.commit, Vec::new());
        let append = Append { prev_index, prev_term, commit, entries };
        effects.send.push(self.envelope(peer, Message::Append(append)));
    }
}
