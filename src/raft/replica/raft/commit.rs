//! The commit index (Raft §5.3, §5.4.2): a leader advances it by counting copies, and a follower
//! learns it from the leader, unless it can count the copies itself (`follower_commit.rs`).

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Entry, Index, Payload};

use super::{Raft, Role};
use crate::replica::{Apply, Effects};

/// The bytes of one read while a start replays the log.
const REPLAY_BYTES: usize = 256 << 10;

/// Entries that have just been committed. The caller must hand them to the store.
#[derive(Debug)]
#[must_use]
pub struct Committed {
    pub entries: Vec<Entry>,
    /// The encoded length of all entries that the commit index has passed.
    pub bytes: usize,
    /// True if they bring another list of members.
    pub changes_members: bool,
}

impl Raft {
    /// At a leader: commits the entries that a majority holds durably. All followers hear of that
    /// after `broadcast_delay` at the latest.
    pub fn advance_commit(
        &mut self,
        now: Now,
        broadcast_delay: Duration,
        effects: &mut Effects,
    ) -> Option<Committed> {
        let leader = self.as_leader()?;
        // The answers of the slower followers often find nothing left to commit.
        if self.commit == self.log.last_index() {
            return None;
        }
        // The leader is a voter like the others: its own log counts once it is durable.
        let reached = self.reached_by_majority(|id| match leader.progress.get(&id) {
            Some(progress) => progress.matched,
            None if id == self.id => self.durable(),
            None => 0,
        });
        // Raft §5.4.2, figure 8: an entry of a former term that a majority holds can still be
        // replaced. Counting copies commits only entries of the own term, and all before them.
        let is_of_own_term = self.log.term_at(reached) == Some(self.hard.term);
        if reached <= self.commit || !is_of_own_term {
            return None;
        }
        let committed = self.commit_to(reached);
        if let Role::Leader(leader) = &mut self.role {
            leader.uncommitted_bytes = leader.uncommitted_bytes.saturating_sub(committed.bytes);
            if !leader.progress.is_empty() {
                leader.broadcast_at = now + broadcast_delay;
            }
            for entry in &committed.entries {
                // A client of another node waits for this commit: tell that node at once.
                if let Payload::Batch { proposal, .. } = &entry.payload
                    && proposal.id.node != self.id
                    && let Some(progress) = leader.progress.get_mut(&proposal.id.node)
                {
                    // A follower with the announcement and its own copy needs no notice.
                    let announced = leader.announced.get(&proposal.id.node);
                    if announced.is_some_and(|index| progress.matched.min(*index) >= entry.index) {
                        continue;
                    }
                    progress.commit_wanted = entry.index;
                    effects.pull.push(proposal.id.node);
                }
            }
        }
        Some(committed)
    }

    /// At a follower: takes in the leader's commit index.
    #[inline]
    pub fn learn_commit(&mut self, commit: Index) -> Option<Committed> {
        // Raft §5.3: the index is about the leader's log. It holds only for the part of this log
        // that is known to equal the leader's.
        let commit = commit.min(self.verified);
        (commit > self.commit).then(|| self.commit_to(commit))
    }

    /// True after a restart, until [`Raft::replay`].
    pub fn must_replay(&self) -> bool {
        self.commit < self.durability.commit_written()
    }

    /// Commits the entries again that were committed before a restart. Those that only the disk
    /// holds go to the store directly.
    #[cold]
    pub fn replay(&mut self, effects: &mut Effects) -> Committed {
        let mut stored_bytes = 0;
        while let Some((entries, bytes)) = self.log.stored_from(self.commit + 1, REPLAY_BYTES) {
            effects.apply.push(Apply::Stored(entries));
            stored_bytes += bytes;
            self.commit = entries.last;
        }
        let mut committed = self.commit_to(self.durability.commit_written());
        committed.bytes += stored_bytes;
        committed
    }

    fn commit_to(&mut self, index: Index) -> Committed {
        debug_assert!(index >= self.commit, "the commit index never falls");
        let entries: Vec<Entry> = self.log.range(self.commit + 1, index).cloned().collect();
        self.commit = index;
        Committed {
            bytes: entries.iter().map(Entry::encoded_len).sum(),
            changes_members: self.membership.commit(index),
            entries,
        }
    }

    /// True if this node leads, and has committed an entry of its own term.
    pub fn has_committed_in_term(&self) -> bool {
        self.as_leader().is_some_and(|leader| self.commit >= leader.term_start)
    }

    /// The entries after the commit index.
    pub fn uncommitted(&self) -> impl Iterator<Item = &Entry> {
        self.log.range(self.commit + 1, self.log.last_index())
    }

    /// The bytes of this leader's uncommitted entries; 0 at any other node.
    pub fn bytes_in_flight(&self) -> usize {
        match &self.role {
            Role::Leader(leader) => leader.uncommitted_bytes,
            _ => 0,
        }
    }

    /// The moment for [`Raft::broadcast_commit`].
    pub fn broadcast_at(&self) -> Now {
        self.as_leader().map_or(Now(u64::MAX), |leader| leader.broadcast_at)
    }

    /// Sends the commit index to all followers once the log has paused, because their blocked
    /// clients and subscribers wait for the writes of other nodes. Under load the appends carry it.
    pub fn broadcast_commit(&mut self, now: Now, effects: &mut Effects) {
        if now < self.broadcast_at() {
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        leader.broadcast_at = Now(u64::MAX);
        for (peer, progress) in &mut leader.progress {
            if progress.commit_sent < self.commit {
                progress.commit_wanted = self.commit;
                effects.pull.push(*peer);
            }
        }
    }
}
