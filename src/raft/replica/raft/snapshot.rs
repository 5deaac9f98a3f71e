//! Snapshots (Raft §7). Each node takes its own, to bound the log. A leader sends one to a follower
//! whose next entry it no longer has. The store makes them and `wal` keeps them; this file holds
//! their consequences for the log and for a follower's progress.

use nodesync_base::clock::Now;
use nodesync_base::types::{Entry, Index, Members, NodeId, SnapshotMeta};

use super::{Raft, Role};
use crate::replica::progress::{FetchProgress, time_for};
use crate::replica::{Effects, Message, Pull};

impl Raft {
    /// Makes `snapshot` the latest one, and drops the entries up to `keep_after`.
    pub fn compact(&mut self, snapshot: SnapshotMeta, keep_after: Index) {
        debug_assert!(snapshot.index >= self.log.snapshot().index);
        self.log.compact(snapshot, keep_after);
    }

    /// Drops committed entries up to `last` from the memory, as [`Log::evict`](super::Log::evict).
    pub fn evict(
        &mut self,
        last: Index,
        cache_bytes: usize,
        may_go: &dyn Fn(&Entry, usize) -> bool,
    ) {
        self.log.evict(last, cache_bytes, may_go);
    }

    /// Replaces the log up to a peer's snapshot that is durable here (InstallSnapshot, Raft figure
    /// 13). `members` is its list, unless that has not changed since the founding.
    pub fn install_snapshot(&mut self, meta: SnapshotMeta, members: Option<Members>) {
        debug_assert!(!self.is_leader(), "a leader holds all committed entries");
        debug_assert!(meta.index >= self.commit && meta.term <= self.hard.term);
        if self.log.restore(meta) {
            // Step 6: the log has the snapshot's last entry, so the entries after it stay.
            self.membership.commit(meta.index);
        } else {
            // Step 7: the snapshot replaces the whole log.
            self.durability.forget_from(meta.index);
            self.verified = self.verified.min(meta.index);
            self.membership.restore(members);
        }
        self.commit = meta.index;
    }

    /// Acknowledges a snapshot, if it came from the leader of this term.
    pub fn acknowledge_snapshot(
        &mut self,
        now: Now,
        from: NodeId,
        meta: SnapshotMeta,
        effects: &mut Effects,
    ) {
        if self.leader() != Some(from) || self.is_leader() {
            return;
        }
        self.heard(now, from);
        // Leader Completeness (Raft §5.4): committed entries agree with the leader's.
        let matched = self.commit.min(meta.index);
        self.verified = self.verified.max(matched);
        self.acknowledge(from, matched, effects);
    }

    /// Begins to send the latest snapshot to a follower.
    pub fn send_snapshot(&mut self, now: Now, peer: NodeId) -> Option<Pull> {
        let snapshot = self.log.snapshot();
        self.progress_mut(peer)?.snapshot(now, snapshot.index);
        Some(Pull::Snapshot(snapshot))
    }

    /// Takes in the end of a transfer. If all was `sent`, the follower gets the time to load
    /// `data_bytes`. If it `may_restart` for that, it may also be silent meanwhile.
    pub fn snapshot_sent(
        &mut self,
        now: Now,
        to: NodeId,
        sent: bool,
        data_bytes: usize,
        may_restart: bool,
        effects: &mut Effects,
    ) {
        let Some(progress) = self.progress_mut(to) else { return };
        progress.loads_until = (sent && may_restart).then(|| now + time_for(data_bytes));
        progress.snapshot_ended(now, sent);
        if progress.installing().is_some() {
            progress.latest_bytes = data_bytes;
        }
        effects.pull.push(to);
    }

    /// Treats the snapshot as sent, but gives the follower no time to load its data. So it is soon
    /// overdue, and is written anew. Another attempt at once would end at the same file.
    pub fn snapshot_unreadable(&mut self, now: Now, to: NodeId) {
        if let Some(progress) = self.progress_mut(to) {
            progress.snapshot_ended(now, true);
            progress.latest_bytes = 0;
        }
    }

    /// Takes in that a follower drops any snapshot under way. It gets one again later.
    pub fn snapshot_dropped(&mut self, peer: NodeId) {
        if let Some(progress) = self.progress_mut(peer)
            && progress.snapshot_index().is_some()
        {
            progress.probe();
        }
    }

    /// Sends an empty append after each snapshot, to learn whether the follower has installed it. A
    /// follower that did not know its leader when the snapshot arrived has not acknowledged it.
    pub(super) fn probe_after_snapshots(&self, effects: &mut Effects) {
        for (peer, progress) in self.followers() {
            if let Some(snapshot) = progress.installing()
                && let Some(append) = self.append_after(snapshot, Vec::new())
            {
                effects.send.push(self.envelope(*peer, Message::Append(append)));
            }
        }
    }

    /// Ends the catch-up of each follower that holds all entries up to `snapshot`.
    pub fn end_catch_ups(&mut self, snapshot: Index) {
        if let Role::Leader(leader) = &mut self.role {
            leader.progress.values_mut().for_each(|progress| progress.end_catch_up(snapshot));
        }
    }

    /// At a leader: tells a follower to fetch the state. `None` if it gets the whole snapshot.
    pub fn send_fetch_request(&mut self, now: Now, peer: NodeId) -> Option<Pull> {
        let index = self.log.snapshot().index;
        let base = self.log.base_index();
        let progress = self.progress_mut(peer)?;
        if progress.fetch == FetchProgress::Refused {
            return None;
        }
        progress.request_fetch(now, index, base);
        Some(Pull::Message(self.envelope(peer, Message::FetchState { index })))
    }

    /// Takes in that a follower wants the whole snapshot.
    pub fn receive_fetch_refusal(&mut self, from: NodeId, effects: &mut Effects) {
        if let Some(progress) = self.progress_mut(from) {
            progress.fetch_refused();
            effects.pull.push(from);
        }
    }
}
