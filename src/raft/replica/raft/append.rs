//! Replication (Raft §5.3): proposals become entries, entries become appends, acknowledgements
//! become commits.

use nodesync_base::clock::Now;
use nodesync_base::types::{
    Entry, Founding, Index, NodeId, Payload, Proposal, Rejected, RequestId, Stamp, Term,
};

use super::Role;
use crate::replica::progress::{FetchProgress, ProgressState};
use crate::replica::{
    Append, AppendAck, Apply, Effects, Event, Heartbeat, Message, Pull, Replica, StoredAppend,
    Unusable, WalRecord,
};

impl Replica {
    /// Appends a proposal to the leader's log, unless an uncommitted copy is in the log already.
    pub(in crate::replica) fn append_batch(
        &mut self,
        now: Now,
        proposal: Proposal,
        effects: &mut Effects,
    ) {
        if let Some(reason) = self.members_refusal(now, &proposal, effects) {
            return self.refuse_proposal(proposal.id, reason, effects);
        }
        let Role::Leader(leader) = &mut self.role else { return };
        // A forwarded request may arrive twice. A copy of a committed one is appended and later
        // dropped by the state machine; a copy of an uncommitted one would only waste a log entry.
        if !leader.uncommitted.insert(proposal.id) {
            return;
        }
        // A proposal that waits for eviction or for a claim counts as uncommitted: no copy of it
        // may be refused.
        if let Some(proposal) = self.hold_for_eviction(now, proposal) {
            self.append_admitted(now, proposal, effects);
        }
    }

    /// Appends a proposal that there is memory for, unless it has to wait for a claim.
    pub(in crate::replica) fn append_admitted(
        &mut self,
        now: Now,
        proposal: Proposal,
        effects: &mut Effects,
    ) {
        let Role::Leader(leader) = &self.role else { return };
        if leader.claims.concern(&proposal) {
            return self.offer_to_claims(now, proposal, effects);
        }
        let stamp = self.entry_stamp(now);
        self.append_proposal(stamp, proposal, effects);
    }

    /// Makes a proposal the next entry of the leader's log.
    pub(in crate::replica) fn append_proposal(
        &mut self,
        stamp: Stamp,
        proposal: Proposal,
        effects: &mut Effects,
    ) {
        // The level has risen since the proposer chose this form, and at these levels it would
        // flush all databases. The client's next attempt gets the right form.
        let rules = self.members().level().rules();
        if rules.has_databases
            && !rules.has_marked_flushdb
            && self.classifier.has_old_flushdb(&proposal.commands)
        {
            return self.refuse_held(proposal.id, Rejected::Busy, effects);
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let (index, term) = (self.log.last_index() + 1, self.hard.term);
        leader.time_start.get_or_insert(index);
        let payload = Payload::Batch { stamp, proposal };
        self.append_entry(Entry { index, term, payload }, effects);
    }

    /// Appends an entry to the leader's log: to the disk and to the followers in parallel.
    pub(in crate::replica) fn append_entry(&mut self, entry: Entry, effects: &mut Effects) {
        if let Role::Leader(leader) = &mut self.role {
            leader.uncommitted_bytes += entry.encoded_len();
        }
        // The floor of a checkpoint follows the wall clock, which may be set back afterwards.
        self.eventual.observe(&entry.payload);
        effects.persist.push(WalRecord::Entry(entry.clone()));
        self.membership.append(&entry);
        self.log.push(entry);
        let Role::Leader(leader) = &self.role else { return };
        effects.pull.extend(leader.progress.keys());
    }

    /// Records the uncommitted requests and bytes that a new leader finds in its log.
    pub(super) fn note_uncommitted(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        for entry in self.log.range(self.commit + 1, self.log.last_index()) {
            leader.uncommitted_bytes += entry.encoded_len();
            if let Payload::Batch { proposal, .. } = &entry.payload {
                leader.uncommitted.insert(proposal.id);
            }
        }
    }

    /// The reason for which a leader appends nothing now, if there is one. During a transfer
    /// proposals are not refused; they wait.
    pub(in crate::replica) fn append_refusal(&self) -> Option<Rejected> {
        let Role::Leader(leader) = &self.role else { return None };
        if leader.transfer.is_some() {
            return None;
        }
        let bytes_max = self.settings.pending_bytes_max * self.members().voters();
        // On a majority of full disks nothing commits: waiting would end in an unknown result.
        if self.disk_full || self.disk_watch.majority_is_full {
            Some(Rejected::DiskFull)
        } else if leader.uncommitted_bytes > bytes_max {
            Some(Rejected::Busy)
        } else {
            None
        }
    }

    /// True if this node leads and may append entries of its own to the log.
    pub(in crate::replica) fn may_append(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.transfer.is_none() && self.append_refusal().is_none()
    }

    /// The bytes of this leader's uncommitted entries; 0 at any other node.
    pub(in crate::replica) fn bytes_in_flight(&self) -> usize {
        match &self.role {
            Role::Leader(leader) => leader.uncommitted_bytes,
            _ => 0,
        }
    }

    pub(super) fn receive_forward(
        &mut self,
        now: Now,
        from: NodeId,
        proposals: Vec<Proposal>,
        effects: &mut Effects,
    ) {
        let is_flush = || matches!(&proposals[..], [only] if self.admits_flush(&only.commands));
        let refusal = self.append_refusal().filter(|_| !is_flush());
        let Some(leader) = self.leader_state() else { return };
        if leader.transfer.is_some() {
            // Thesis §3.10: new entries would keep the target from catching up.
            leader.held.extend(proposals);
        } else if let Some(reason) = refusal {
            // A request that is in the log already may still commit, so refusing it would lie.
            let is_absent = |proposal: &&Proposal| !leader.uncommitted.contains(&proposal.id);
            let ids = proposals.iter().filter(is_absent).map(|proposal| proposal.id).collect();
            let message = Message::Refuse { ids, reason };
            effects.send.push(self.envelope(from, message));
        } else {
            let mut refused = Vec::new();
            for proposal in proposals {
                match self.growth_refusal(&proposal.commands, effects) {
                    Some(reason) if !self.is_uncommitted(proposal.id) => {
                        refused.push((proposal.id, reason));
                    }
                    _ => self.append_batch(now, proposal, effects),
                }
            }
            for alike in refused.chunk_by(|one, next| one.1 == next.1) {
                let ids = alike.iter().map(|(id, _)| *id).collect();
                let message = Message::Refuse { ids, reason: alike[0].1 };
                effects.send.push(self.envelope(from, message));
            }
            self.advance_commit(now, effects);
        }
    }

    /// Refuses a proposal that this leader has held back.
    pub(in crate::replica) fn refuse_held(
        &mut self,
        id: RequestId,
        reason: Rejected,
        effects: &mut Effects,
    ) {
        if let Some(leader) = self.leader_state() {
            leader.uncommitted.remove(&id);
        }
        self.report_delegations(effects);
        self.refuse_proposal(id, reason, effects);
    }

    /// Tells the node whose client made the request that it is not done.
    fn refuse_proposal(&mut self, id: RequestId, reason: Rejected, effects: &mut Effects) {
        if id.node != self.settings.id {
            let message = Message::Refuse { ids: vec![id], reason };
            effects.send.push(self.envelope(id.node, message));
        } else if self.pending.refused(id) {
            effects.refuse.push((id, reason.into()));
        }
    }

    /// True if this leader's log holds the request, uncommitted: it may still be done.
    pub(super) fn is_uncommitted(&self, id: RequestId) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.uncommitted.contains(&id))
    }

    /// The next append or snapshot for `peer`, if its window is open and there is news for it:
    /// entries, or a commit index that its own clients wait for.
    pub(in crate::replica) fn pull_append(
        &mut self,
        now: Now,
        peer: NodeId,
        bytes_max: usize,
    ) -> Option<Pull> {
        // A voter gets its demotion only once that is committed. Otherwise it could end up with the
        // only copy: it would neither campaign nor vote for the shorter logs that need its vote.
        if self.membership.is_demoting(peer) {
            return None;
        }
        let (last, commit, window) = (self.log.last_index(), self.commit, self.settings.window);
        let progress = self.leader_state()?.progress.get_mut(&peer)?;
        if !progress.may_send(window) {
            return None;
        }
        // A probe goes out even without entries: its answer shows where the logs agree.
        let is_probing = matches!(progress.state, ProgressState::Probe { .. });
        // Other peers learn the commit index from the next append, or once the log pauses.
        let has_commit_news = progress.commit_sent < commit.min(progress.commit_wanted);
        if !is_probing && progress.next > last && !has_commit_news {
            return None;
        }
        let prev_index = progress.next - 1;
        let has_returned = is_probing
            && (progress.catches_up_from.is_none() || progress.fetch != FetchProgress::Unasked);
        if prev_index < self.state_fetch.withheld {
            return self.pull_snapshot_of(now, peer, self.state_fetch.withheld);
        }
        if prev_index < self.log.cache_base() {
            // Raft §7: the entries that the peer needs are compacted, so it gets the snapshot.
            if prev_index < self.log.base_index()
                || has_returned && self.is_snapshot_shorter(prev_index)
            {
                return self.pull_snapshot(now, peer);
            }
            return self.pull_stored(now, peer, prev_index, bytes_max);
        }
        // All entries after `next`, up to the bound: the batch is as large as the load.
        let (entries, bytes) = self.log.cached_from(prev_index + 1, last, bytes_max);
        let sent_last = prev_index + entries.len() as Index;
        let prev_term = self.log.term_at(prev_index)?;
        self.leader_state()?.progress.get_mut(&peer)?.sent(now, sent_last, bytes, commit);
        let append = Append { prev_index, prev_term, commit, entries };
        Some(Pull::Message(self.envelope(peer, Message::Append(append))))
    }

    /// The latest snapshot, unless the peer would drop it.
    fn pull_snapshot(&mut self, now: Now, peer: NodeId) -> Option<Pull> {
        let heartbeat = self.peers.get(&peer).and_then(|known| known.heartbeat.as_ref());
        if heartbeat.is_some_and(Heartbeat::drops_snapshots) || self.may_lack_memory(peer) {
            return None;
        }
        if let Some(request) = self.pull_fetch_request(now, peer) {
            return Some(request);
        }
        let snapshot = self.log.snapshot();
        self.leader_state()?.progress.get_mut(&peer)?.snapshot(now, snapshot.index);
        Some(Pull::Snapshot(snapshot))
    }

    /// A snapshot in place of an entry that cannot be sent, once there is one.
    #[cold]
    fn pull_snapshot_of(&mut self, now: Now, peer: NodeId, index: Index) -> Option<Pull> {
        if index <= self.log.snapshot().index {
            return self.pull_snapshot(now, peer);
        }
        self.want_snapshot_of(index);
        None
    }

    /// An append of the evicted entries after `prev_index`.
    fn pull_stored(
        &mut self,
        now: Now,
        peer: NodeId,
        prev_index: Index,
        bytes_max: usize,
    ) -> Option<Pull> {
        let (entries, bytes) = self.log.stored_from(prev_index + 1, bytes_max)?;
        // An entry is read whole, but a snapshot is streamed.
        if entries.first == entries.last && bytes > self.readable_len_max() {
            return self.pull_snapshot_of(now, peer, entries.last);
        }
        let (prev_term, commit) = (self.log.term_at(prev_index)?, self.commit);
        self.leader_state()?.progress.get_mut(&peer)?.sent(now, entries.last, bytes, commit);
        let append = Append { prev_index, prev_term, commit, entries: Vec::new() };
        let envelope = self.envelope(peer, Message::Append(append));
        Some(Pull::Stored(Box::new(StoredAppend { envelope, entries })))
    }

    pub(super) fn receive_append(
        &mut self,
        now: Now,
        from: NodeId,
        append: Append,
        effects: &mut Effects,
    ) {
        // Election Safety (Raft §5.2): a term has one leader, so a peer that claims to lead this
        // node's own term is not believed.
        if self.is_leader() {
            return;
        }
        self.hear_leader(now, from, effects);
        let Append { mut prev_index, mut prev_term, commit, mut entries } = append;
        if !is_contiguous(prev_index, prev_term, self.hard.term, &entries) {
            return;
        }
        // Leader Completeness (Raft §5.4): every leader holds what is committed here. A leader that
        // does not was elected by disks that have forgotten what they acknowledged.
        let positions = entries.iter().map(|entry| (entry.index, entry.term));
        for (index, term) in [(prev_index, prev_term)].into_iter().chain(positions) {
            if self.contradicts_commit(from, index, term, effects) {
                return;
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
            return;
        }
        let disk_lags = self.disk_lags(now);
        // Entries that the disk does not take fill the memory.
        if self.takes_no_entries(disk_lags) && !entries.is_empty() {
            self.verified = self.verified.max(prev_index);
            return self.learn_commit(commit, effects);
        }
        let matched = prev_index + entries.len() as Index;
        let has_news = self.store_entries(entries, disk_lags, effects);
        self.verified = self.verified.max(matched);
        self.learn_commit(commit, effects);
        if disk_lags {
            let ack = Message::AppendAck(AppendAck::Received(self.verified));
            effects.send.push(self.envelope(from, ack));
            // An append without new entries needs no durable acknowledgement: a heartbeat reports
            // the old entries once they are durable. Acknowledgements would pile up while the disk
            // takes nothing.
            if !has_news {
                return;
            }
        }
        // Heartbeats acknowledge these entries as the store applies them.
        if self.is_flooded() {
            return;
        }
        // The leader counts this answer as durable entries (Raft figure 2).
        let ack = Message::AppendAck(AppendAck::Matched(matched));
        effects.after_persist.push(self.envelope(from, ack));
    }

    /// True if an entry of the leader's contradicts a committed one of this log. Then the node must
    /// stop: following would remove what was acknowledged.
    pub(super) fn contradicts_commit(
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

    /// Stores the leader's entries after the agreed part of the log. True if any was new.
    fn store_entries(
        &mut self,
        entries: Vec<Entry>,
        disk_lags: bool,
        effects: &mut Effects,
    ) -> bool {
        let mut has_news = false;
        for entry in entries {
            match self.log.term_at(entry.index) {
                // Log Matching (Raft §5.3): the same index and term mean the same entry. It stays,
                // or a reordered older append would remove entries after it.
                Some(term) if term == entry.term => continue,
                // Raft §5.3: a conflicting entry gives way, with all that follow it.
                Some(_) => {
                    self.forget_durable_from(entry.index);
                    self.log.truncate(entry.index);
                    self.membership.truncate(entry.index);
                }
                None => {}
            }
            if disk_lags {
                self.disk_watch.unwritten_bytes += entry.encoded_len();
            }
            has_news = true;
            self.eventual.observe(&entry.payload);
            self.membership.append(&entry);
            effects.persist.push(WalRecord::Entry(entry.clone()));
            self.log.push(entry);
        }
        has_news
    }

    pub(super) fn receive_append_ack(
        &mut self,
        now: Now,
        from: NodeId,
        ack: AppendAck,
        effects: &mut Effects,
    ) {
        let log_last = self.log.last_index();
        match ack {
            AppendAck::Matched(index) if index <= log_last => {
                self.peer_matched(now, from, index, effects);
            }
            AppendAck::Received(index) if index <= log_last => {
                let Some(leader) = self.leader_state() else { return };
                let Some(progress) = leader.progress.get_mut(&from) else { return };
                progress.received(now, index);
                effects.pull.insert(from);
            }
            // No follower can match entries that this leader does not have.
            AppendAck::Matched(_) | AppendAck::Received(_) => {}
            AppendAck::Missing { prev_index, hint_index, hint_term } => {
                // Raft §5.3: below the hint, skip this log's entries of newer terms as well.
                let agreed = self.log.last_with_term_at_most(hint_index, hint_term);
                let Some(leader) = self.leader_state() else { return };
                let Some(progress) = leader.progress.get_mut(&from) else { return };
                progress.refused(prev_index, agreed.min(hint_index) + 1);
                effects.pull.insert(from);
            }
        }
    }

    /// Notes that `peer` holds this leader's log durably up to `index`.
    pub(super) fn peer_matched(
        &mut self,
        now: Now,
        peer: NodeId,
        index: Index,
        effects: &mut Effects,
    ) {
        let last = self.log.last_index();
        let Some(leader) = self.leader_state() else { return };
        let Some(progress) = leader.progress.get_mut(&peer) else { return };
        let is_news = progress.acknowledged(now, index);
        if progress.next <= last {
            effects.pull.insert(peer);
        }
        if is_news {
            self.advance_commit(now, effects);
            self.try_to_hand_over(peer, effects);
        }
    }

    /// Commits the entries that a majority holds durably.
    pub(in crate::replica) fn advance_commit(&mut self, now: Now, effects: &mut Effects) {
        let Role::Leader(leader) = &self.role else { return };
        // The leader is a voter like the others: its own log counts once it is durable.
        let position = |id| match leader.progress.get(&id) {
            Some(progress) => progress.matched,
            None if id == self.settings.id => self.durable,
            None => 0,
        };
        let reached = self.reached_by_majority(position);
        // Raft §5.4.2, figure 8: an entry of a former term that a majority holds can still be
        // replaced. Counting copies commits only entries of the own term, and all before them.
        let is_of_own_term = self.log.term_at(reached) == Some(self.hard.term);
        if reached > self.commit && is_of_own_term {
            self.commit_to(reached, effects);
            self.answer_own_claims(effects);
            self.report_delegations(effects);
            // Reads may have waited for the first commit of this term.
            self.start_read_round(now, effects);
            if let Role::Leader(leader) = &mut self.role
                && !leader.progress.is_empty()
            {
                leader.broadcast_at = now + self.settings.commit_broadcast_delay;
            }
        }
    }

    /// True if this node leads, and its log has paused since the latest commit.
    pub fn is_commit_broadcast_due(&self, now: Now) -> bool {
        matches!(&self.role, Role::Leader(leader) if now >= leader.broadcast_at)
    }

    /// Sends the commit index to all followers once the log has paused, because their blocked
    /// clients and subscribers wait for the writes of other nodes. Under load the appends carry it.
    pub(in crate::replica) fn broadcast_commit(&mut self, now: Now, effects: &mut Effects) {
        if !self.is_commit_broadcast_due(now) {
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        leader.broadcast_at = Now(u64::MAX);
        for (peer, progress) in &mut leader.progress {
            if progress.commit_sent < self.commit {
                progress.commit_wanted = self.commit;
                effects.pull.insert(*peer);
            }
        }
    }

    /// Takes in the leader's commit index at a follower.
    pub(super) fn learn_commit(&mut self, commit: Index, effects: &mut Effects) {
        // Raft §5.3: the index is about the leader's log. It holds only for the part of this log
        // that is known to equal the leader's.
        let commit = commit.min(self.verified);
        // A damaged node holds its commit index, so that a peer's state can reach it.
        if commit > self.commit && !self.state_fetch.needs_state {
            self.commit_to(commit, effects);
        }
    }

    /// Learns the cluster id from a committed founding. The first founding in the log counts.
    pub(in crate::replica) fn learn_founding(
        &mut self,
        founding: Option<Founding>,
        effects: &mut Effects,
    ) {
        if let (None, Some(founding)) = (self.hard.founding, founding) {
            self.hard.founding = Some(founding);
            effects.persist.push(WalRecord::Hard(self.hard.clone()));
            effects.events.push(Event::FoundingCommitted(founding));
            self.greeted_early(effects);
        }
    }

    pub(in crate::replica) fn commit_to(&mut self, index: Index, effects: &mut Effects) {
        let entries: Vec<Entry> = self.log.range(self.commit + 1, index).cloned().collect();
        self.commit = index;
        if let Some(members) = self.membership.commit(index) {
            effects.events.push(Event::Members(members));
            self.state_fetch.members_changed_at = self.log.last_index();
            self.follow_tiering_level();
        }
        for entry in &entries {
            self.bytes_since_snapshot += entry.encoded_len();
            if let Role::Leader(leader) = &mut self.role {
                leader.uncommitted_bytes =
                    leader.uncommitted_bytes.saturating_sub(entry.encoded_len());
            }
            let proposal = match &entry.payload {
                Payload::Batch { proposal, .. } => proposal,
                Payload::Merge(writes) => {
                    self.eventual.settle(writes);
                    continue;
                }
                Payload::Founding(founding) => {
                    self.learn_founding(Some(*founding), effects);
                    continue;
                }
                Payload::Noop | Payload::Checkpoint { .. } => continue,
            };
            if let Role::Leader(leader) = &mut self.role {
                leader.uncommitted.remove(&proposal.id);
            }
            if self.pending.committed(proposal.id) || proposal.id.node == self.settings.id {
                continue;
            }
            // A client of another node waits for this commit: tell that node at once.
            if let Role::Leader(leader) = &mut self.role
                && let Some(progress) = leader.progress.get_mut(&proposal.id.node)
            {
                progress.commit_wanted = entry.index;
                effects.pull.insert(proposal.id.node);
            }
        }
        effects.apply.push(Apply::Entries(entries));
        if self.is_snapshot_due() {
            self.renew_snapshot(effects);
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
