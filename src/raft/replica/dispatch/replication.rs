//! The way of an entry from the leader's log to the followers, and from its commit to the store. A
//! follower beyond the log gets a snapshot instead, or fetches the state.

use nodesync_base::clock::Now;
use nodesync_base::types::{
    Founding, Index, Members, NodeId, Payload, SnapshotMeta, Stamp, conflict,
};

use super::Replica;
use crate::replica::compaction::entry_cache::RETENTION_LOGS_MAX;
use crate::replica::members::state_fetch::has_repair_level;
use crate::replica::raft::{Appended, Committed};
use crate::replica::{Append, AppendAck, Apply, Effects, Event, Heartbeat, Pull, RepairInput};

impl Replica {
    /// The next append or snapshot for `peer`.
    pub(super) fn pull_append(&mut self, now: Now, peer: NodeId, bytes_max: usize) -> Option<Pull> {
        let prev_index = self.raft.next_append(peer, self.settings.window)?;
        // The follower could not know that an entry is void.
        if prev_index < self.state_fetch.withheld() {
            return self.pull_snapshot_of(now, peer, self.state_fetch.withheld());
        }
        if prev_index >= self.raft.log().cache_base() {
            return self.raft.send_append(now, peer, prev_index, bytes_max);
        }
        // Raft §7: a peer whose entries are compacted gets the snapshot.
        if prev_index < self.raft.log().base_index()
            || self.raft.progress(peer)?.has_returned() && self.is_snapshot_shorter(prev_index)
        {
            return self.pull_snapshot(now, peer);
        }
        let (entries, bytes) = self.raft.log().stored_from(prev_index + 1, bytes_max)?;
        // An entry is read whole, but a snapshot is streamed.
        if entries.first == entries.last && bytes > self.admission().readable_len_max() {
            return self.pull_snapshot_of(now, peer, entries.last);
        }
        self.raft.send_stored(now, peer, entries, bytes)
    }

    /// True if a follower that returns with a log up to `index` is better served by the snapshot.
    fn is_snapshot_shorter(&self, index: Index) -> bool {
        let least = self.admission().snapshot_log_bytes().saturating_mul(RETENTION_LOGS_MAX) as u64;
        self.raft.log().bytes_between(index, self.raft.log().snapshot().index)
            > self.memory.state_bytes().max(least)
    }

    /// The latest snapshot, unless the peer would drop it.
    fn pull_snapshot(&mut self, now: Now, peer: NodeId) -> Option<Pull> {
        let heartbeat = self.peers.heartbeat(peer);
        if heartbeat.is_some_and(Heartbeat::drops_snapshots) || self.budget().may_lack_memory(peer)
        {
            return None;
        }
        // A large state is cheaper to compare by digests than to send.
        if self.memory.data() >= self.settings.fetch_bytes_min
            && has_repair_level(&self.raft)
            && let Some(request) = self.raft.send_fetch_request(now, peer)
        {
            return Some(request);
        }
        self.raft.send_snapshot(now, peer)
    }

    /// A snapshot in place of an entry that cannot be sent, once there is one.
    #[cold]
    fn pull_snapshot_of(&mut self, now: Now, peer: NodeId, index: Index) -> Option<Pull> {
        if index <= self.raft.log().snapshot().index {
            return self.pull_snapshot(now, peer);
        }
        self.compaction.want_snapshot_of(index);
        None
    }

    pub(super) fn snapshot_sent(
        &mut self,
        now: Now,
        to: NodeId,
        sent: bool,
        effects: &mut Effects,
    ) {
        let data = self.memory.data();
        // Only a state that fills much of the memory may not fit beside the follower's old one.
        let may_restart = self.settings.memory_max > 0 && data > self.settings.memory_max / 4;
        self.raft.snapshot_sent(now, to, sent, data as usize, may_restart, effects);
    }

    pub(super) fn receive_append(
        &mut self,
        now: Now,
        from: NodeId,
        append: Append,
        effects: &mut Effects,
    ) {
        self.hear_leader(now, from, effects);
        // Raft does not believe a second leader of its own term.
        if self.raft.is_leader() {
            return;
        }
        let commit = append.commit;
        let disk_lags = self.disk_lags(now);
        let holds_commit = self.state_fetch.needs_state();
        let takes_entries = !self.admission().takes_no_entries(disk_lags, holds_commit);
        let (matched, new) = match self.raft.receive_append(from, append, takes_entries, effects) {
            Some(Appended::Stored { matched, new }) => (matched, new),
            Some(Appended::Dropped) => return self.learn_commit(commit, effects),
            None => return,
        };
        let last = self.raft.log().last_index();
        for entry in self.raft.log().range(last + 1 - new, last) {
            self.eventual.observe(&entry.payload);
            if disk_lags {
                self.disk_watch.add_unwritten(entry.encoded_len());
            }
        }
        self.learn_commit(commit, effects);
        if disk_lags {
            self.raft.acknowledge_in_memory(from, effects);
            // Durable acknowledgements would pile up while the disk takes nothing. Old entries need
            // none: a heartbeat reports them once they are durable.
            if new == 0 {
                return;
            }
        }
        // The heartbeats of a flooded node acknowledge the entries as its store applies them.
        if !self.admission().is_flooded() {
            self.raft.acknowledge(from, matched, effects);
        }
    }

    pub(super) fn receive_append_ack(
        &mut self,
        now: Now,
        from: NodeId,
        ack: AppendAck,
        effects: &mut Effects,
    ) {
        if self.raft.receive_append_ack(now, from, ack, effects) {
            self.advance_commit(now, effects);
            self.raft.try_to_hand_over(from, effects);
        }
    }

    /// At a leader: commits what it can, and releases all that has waited for that.
    pub(super) fn advance_commit(&mut self, now: Now, effects: &mut Effects) {
        let delay = self.settings.commit_broadcast_delay;
        let Some(committed) = self.raft.advance_commit(now, delay, effects) else { return };
        self.apply(committed, effects);
        self.accepted.report_commit(self.raft.commit(), &mut self.pending, effects);
        // Reads may have waited for an announced entry, or for the first commit of this term.
        self.raft.finish_read_round(effects);
        self.start_read_round(now, effects);
    }

    /// At a follower: takes in the leader's commit index.
    pub(super) fn learn_commit(&mut self, commit: Index, effects: &mut Effects) {
        // A damaged node holds its commit index, so that a peer's state can reach it.
        if !self.state_fetch.needs_state()
            && let Some(committed) = self.raft.learn_commit(commit)
        {
            self.apply(committed, effects);
        }
        self.raft.release_reads_ahead(effects);
    }

    /// At a follower: commits the announced entries that its own disk holds too.
    pub(super) fn commit_announced(&mut self, effects: &mut Effects) {
        if let Some(index) = self.raft.durable_on_majority() {
            self.learn_commit(index, effects);
        }
    }

    /// Tells the parts of committed entries, and hands them to the store.
    pub(super) fn apply(&mut self, committed: Committed, effects: &mut Effects) {
        if committed.changes_members {
            effects.events.push(Event::Members(self.raft.membership().committed().clone()));
            self.state_fetch.note_member_change(self.raft.log().last_index());
            self.memory.follow_level(self.raft.level(), self.compaction.schedule().has_failed());
        }
        for entry in &committed.entries {
            match &entry.payload {
                Payload::Batch { proposal, .. } => {
                    if self.raft.is_leader() {
                        self.accepted.note_committed(proposal.id);
                    }
                    self.pending.committed(proposal.id);
                }
                Payload::Merge(writes) => self.eventual.settle(writes),
                Payload::Founding(founding) => {
                    let Replica { greetings, raft, peers, .. } = self;
                    greetings.learn_founding(*founding, raft, peers, effects);
                }
                Payload::Noop | Payload::Checkpoint { .. } => {}
            }
        }
        effects.apply.push(Apply::Entries(committed.entries));
        let pace = self.admission().snapshot_pace();
        self.compaction.add_log(committed.bytes, pace, &self.raft, effects);
    }

    /// Takes in a peer's snapshot that is durable here.
    pub(super) fn snapshot_arrived(
        &mut self,
        now: Now,
        from: NodeId,
        meta: SnapshotMeta,
        founding: Option<Founding>,
        members: Option<Members>,
        effects: &mut Effects,
    ) {
        // A blank node may have forgotten promises; it stores nothing yet (joining.rs).
        if !self.raft.takes_part() {
            return;
        }
        // Foreign peers are turned away before they can send one (greeting.rs).
        if conflict(self.raft.hard().founding, founding).is_some() {
            return;
        }
        if self.raft.contradicts_commit(from, meta.index, meta.term, effects) {
            return;
        }
        // An entry of that term exists, so the term has begun.
        if meta.term > self.raft.term() {
            self.raft.adopt_term(now, meta.term, effects);
            self.adopted_term(now, effects);
        }
        // A snapshot before the commit index says nothing new; a leader holds all committed
        // entries.
        let mends_state = self.state_fetch.needs_state() && meta.index == self.raft.commit();
        if (meta.index > self.raft.commit() || mends_state) && !self.raft.is_leader() {
            self.raft.install_snapshot(meta, members);
            self.state_fetch.set_needs_state(false);
            self.eventual.schedule_rewrite();
            if let Some(founding) = founding {
                self.greetings.learn_founding(founding, &mut self.raft, &mut self.peers, effects);
            }
            let facts = self.admission().retention_facts();
            self.compaction.snapshot_installed(facts, &mut self.raft, &self.peers, effects);
            effects.apply.push(Apply::Restore(meta));
        }
        self.raft.acknowledge_snapshot(now, from, meta, effects);
    }

    /// The store has restored a snapshot whose latest version and time are these.
    pub fn restored(&mut self, latest: Stamp) {
        self.eventual.restored(latest);
    }

    /// Sends no follower the entries up to this one.
    pub fn withhold_entries(&mut self, index: Index) {
        self.state_fetch.withhold(index);
    }

    #[cold]
    pub(super) fn take_repair(&mut self, now: Now, input: RepairInput, effects: &mut Effects) {
        match input {
            RepairInput::NeedsState(needs_state) => {
                self.state_fetch.set_needs_state(needs_state);
                if needs_state {
                    self.start_transfer_to_best(now, effects);
                }
            }
            RepairInput::WantsWholeSnapshot => self.state_fetch.give_up(&self.raft, effects),
            RepairInput::RenewSnapshot => self.state_fetch.set_wants_snapshot(true),
            RepairInput::LogDamaged => {
                // With its next record the log begins a new segment, and gets the eventual writes.
                self.raft.persist_hard_state(effects);
                self.eventual.schedule_rewrite();
                self.entries_unreadable(self.raft.log().last_index(), effects);
            }
            RepairInput::Withhold(index) => self.state_fetch.withhold(index),
        }
    }
}
