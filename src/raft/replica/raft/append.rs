//! Replication (AppendEntries, Raft §5.3): the leader sends its entries, and a follower stores
//! them where its log matches.

use nodesync_base::clock::Now;
use nodesync_base::types::{Entry, Index, NodeId, Payload, Term};

use super::{Raft, Role};
use crate::replica::progress::{ProgressState, Window};
use crate::replica::{
    Append, AppendAck, Effects, Message, Pull, StoredAppend, StoredEntries, Unusable, WalRecord,
};

/// The result of an append that has matched this follower's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// The log equals the leader's up to `matched`. Its last `new` entries have just arrived.
    Stored { matched: Index, new: u64 },
    /// This node takes no entries now, so it has nothing to acknowledge.
    Dropped,
}

impl Raft {
    /// Appends an entry to this leader's log. It goes to the disk and to the followers in parallel
    /// (thesis §10.2.1).
    pub fn append(&mut self, payload: Payload, effects: &mut Effects) {
        debug_assert!(self.is_leader(), "only a leader makes entries");
        let Role::Leader(leader) = &mut self.role else { return };
        let entry = Entry { index: self.log.last_index() + 1, term: self.hard.term, payload };
        leader.uncommitted_bytes += entry.encoded_len();
        effects.pull.extend(leader.progress.keys());
        self.push(entry, effects);
    }

    #[inline(always)] // A call would copy the entry once more.
    fn push(&mut self, entry: Entry, effects: &mut Effects) {
        effects.persist.push(WalRecord::Entry(entry.clone()));
        // Thesis §4.1: a list of members counts as soon as it is in the log.
        self.membership.append(&entry);
        self.log.push(entry);
    }

    /// The index after which `peer` should get an append now. `None` if its window is closed, or
    /// there are neither entries for it nor a commit index that its clients wait for.
    #[inline]
    pub fn next_append(&self, peer: NodeId, window: Window) -> Option<Index> {
        // A voter gets its demotion only once that is committed. Otherwise it could end up with the
        // only copy: it would neither campaign nor vote for the shorter logs that need its vote.
        if self.membership.is_demoting(peer) {
            return None;
        }
        let progress = self.progress(peer).filter(|progress| progress.may_send(window))?;
        // A probe goes out even without entries: its answer shows where the logs agree.
        let is_probing = matches!(progress.state, ProgressState::Probe { .. });
        let has_entries = progress.next <= self.log.last_index();
        // Other peers learn the commit index from the next append, or once the log pauses.
        let has_commit_news = progress.commit_sent < self.commit.min(progress.commit_wanted);
        (is_probing || has_entries || has_commit_news).then(|| progress.next - 1)
    }

    /// An append with about `bytes_max` of the entries after `prev_index`, which are in memory.
    #[inline]
    pub fn send_append(
        &mut self,
        now: Now,
        peer: NodeId,
        prev_index: Index,
        bytes_max: usize,
    ) -> Option<Pull> {
        let (entries, bytes) =
            self.log.cached_from(prev_index + 1, self.log.last_index(), bytes_max);
        let last = prev_index + entries.len() as Index;
        let append = self.append_after(prev_index, entries)?;
        self.progress_mut(peer)?.sent(now, last, bytes, append.commit);
        Some(Pull::Message(self.envelope(peer, Message::Append(append))))
    }

    /// An append of `bytes` of entries that the link must read from the disk.
    pub fn send_stored(
        &mut self,
        now: Now,
        peer: NodeId,
        entries: StoredEntries,
        bytes: usize,
    ) -> Option<Pull> {
        let append = self.append_after(entries.first - 1, Vec::new())?;
        self.progress_mut(peer)?.sent(now, entries.last, bytes, append.commit);
        let envelope = self.envelope(peer, Message::Append(append));
        Some(Pull::Stored(Box::new(StoredAppend { envelope, entries })))
    }

    #[inline]
    pub(super) fn append_after(&self, prev_index: Index, entries: Vec<Entry>) -> Option<Append> {
        let prev_term = self.log.term_at(prev_index)?;
        Some(Append { prev_index, prev_term, commit: self.commit, entries })
    }

    /// Takes in an append of the leader that this node follows: steps 2 to 4 of Raft's figure 2.
    /// `None` if it is refused. Step 5 is [`Raft::learn_commit`], the reply [`Raft::acknowledge`].
    pub fn receive_append(
        &mut self,
        from: NodeId,
        append: Append,
        takes_entries: bool,
        effects: &mut Effects,
    ) -> Option<Appended> {
        debug_assert!(self.is_follower());
        let Append { mut prev_index, mut prev_term, mut entries, .. } = append;
        if !is_contiguous(prev_index, prev_term, self.hard.term, &entries) {
            return None;
        }
        // Leader Completeness (Raft §5.4): every leader holds what is committed here. A leader that
        // does not was elected by disks that have forgotten what they acknowledged.
        let positions = entries.iter().map(|entry| (entry.index, entry.term));
        for (index, term) in [(prev_index, prev_term)].into_iter().chain(positions) {
            if self.contradicts_commit(from, index, term, effects) {
                return None;
            }
        }
        // Log Matching (Raft §5.3): committed entries agree already, so compare only the entries
        // after the commit index.
        if prev_index < self.commit {
            let known = (self.commit - prev_index).min(entries.len() as Index);
            entries.drain(..known as usize);
            prev_index = self.commit;
            prev_term = self.log.term_at(self.commit).unwrap_or(prev_term);
        }
        // Raft §5.3: without an entry at `prev_index` with `prev_term` the append is refused. The
        // hint lets the leader skip a whole term with each refusal.
        if self.log.term_at(prev_index) != Some(prev_term) {
            let (hint_index, hint_term) = self.log.hint(prev_index, prev_term);
            let ack = AppendAck::Missing { prev_index, hint_index, hint_term };
            effects.send.push(self.envelope(from, Message::AppendAck(ack)));
            return None;
        }
        if !takes_entries && !entries.is_empty() {
            self.verified = self.verified.max(prev_index);
            return Some(Appended::Dropped);
        }
        let matched = prev_index + entries.len() as Index;
        let new = self.store_entries(entries, effects);
        self.verified = self.verified.max(matched);
        Some(Appended::Stored { matched, new })
    }

    /// Stores the leader's entries after the agreed part of the log. Counts the new ones.
    fn store_entries(&mut self, entries: Vec<Entry>, effects: &mut Effects) -> u64 {
        let mut new = 0;
        for entry in entries {
            match self.log.term_at(entry.index) {
                // Log Matching (Raft §5.3): the same index and term mean the same entry. It stays,
                // or a reordered older append would remove entries after it.
                Some(term) if term == entry.term => continue,
                // Raft §5.3: a conflicting entry gives way, with all that follow it.
                Some(_) => {
                    self.durability.forget_from(entry.index);
                    self.log.truncate(entry.index);
                    self.membership.truncate(entry.index);
                }
                None => {}
            }
            self.push(entry, effects);
            new += 1;
        }
        new
    }

    /// True if an entry of the leader's contradicts a committed one of this log. Then the node must
    /// stop: following would remove what was acknowledged.
    pub fn contradicts_commit(
        &self,
        leader: NodeId,
        index: Index,
        theirs: Term,
        effects: &mut Effects,
    ) -> bool {
        if index > self.commit {
            return false;
        }
        // An entry before the base cannot be compared; it is in the snapshot.
        let Some(ours) = self.log.term_at(index).filter(|ours| *ours != theirs) else {
            return false;
        };
        let contradicted = Unusable::Contradicted { leader, index, ours, theirs };
        effects.unusable.get_or_insert(contradicted);
        true
    }

    /// Tells the leader that this log equals its own up to `index`.
    #[inline]
    pub fn acknowledge(&self, leader: NodeId, index: Index, effects: &mut Effects) {
        // The leader counts these entries as durable (Raft figure 2), so the answer waits.
        let ack = Message::AppendAck(AppendAck::Matched(index));
        effects.after_persist.push(self.envelope(leader, ack));
    }

    /// Tells the leader how far this log equals its own in memory. That promises nothing.
    pub fn acknowledge_in_memory(&self, leader: NodeId, effects: &mut Effects) {
        let ack = Message::AppendAck(AppendAck::Received(self.verified));
        effects.send.push(self.envelope(leader, ack));
    }

    /// The index up to which this node's durable log is known to equal that of this term's leader.
    pub fn matched(&self) -> Index {
        self.verified.min(self.durable())
    }

    /// Takes in a follower's answer. Returns true if its `matchIndex` has grown.
    #[must_use]
    pub fn receive_append_ack(
        &mut self,
        now: Now,
        from: NodeId,
        ack: AppendAck,
        effects: &mut Effects,
    ) -> bool {
        let last = self.log.last_index();
        let Role::Leader(leader) = &mut self.role else { return false };
        let Some(progress) = leader.progress.get_mut(&from) else { return false };
        match ack {
            // No follower can match entries that this leader does not have.
            AppendAck::Matched(index) | AppendAck::Received(index) if index > last => false,
            AppendAck::Matched(index) => {
                let has_grown = progress.acknowledged(now, index);
                if progress.next <= last {
                    effects.pull.push(from);
                }
                if progress.applied_asked < leader.applied_wanted {
                    self.ask_for_applied(from, effects);
                }
                has_grown
            }
            // Entries in memory open the window, but count for no commit.
            AppendAck::Received(index) => {
                progress.received(now, index);
                effects.pull.push(from);
                false
            }
            AppendAck::Missing { prev_index, hint_index, hint_term } => {
                // Raft §5.3: below the hint, skip this log's entries of newer terms as well.
                let agreed = self.log.last_with_term_at_most(hint_index, hint_term);
                progress.refused(prev_index, agreed.min(hint_index) + 1);
                effects.pull.push(from);
                false
            }
        }
    }
}

/// True if the entries follow `prev_index` without a gap, in terms that never fall and never exceed
/// `term`. A peer's entries are checked before they enter the log.
fn is_contiguous(prev_index: Index, prev_term: u64, term: u64, entries: &[Entry]) -> bool {
    let mut last = (prev_index, prev_term);
    entries.iter().all(|entry| {
        let follows = last.0.checked_add(1) == Some(entry.index)
            && entry.term >= last.1
            && entry.term <= term;
        last = (entry.index, entry.term);
        follows
    })
}
