//! The promises of Raft and of the node, checked after each step. The checks see all nodes at once.

use std::error::Error;

use nodesync_base::types::{
    Entry, Index, Member, Members, NodeId, Payload, RequestId, Term, control,
};
use nodesync_raft::replica::{Envelope, Input, Message, QueueSizes, WalRecord};
use nodesync_service::{
    Answers, ApplyWork, Consequence, ReplyTo, RequestHandle, Superseded, consequence, own_request,
};
use nodesync_store::{Applied, ApplyError, Snapshot};

use super::overlap::count_dependencies;
use crate::clients::memory::bounded_size;
use crate::features::Feature;
use crate::state::ids::position_of;
use crate::state::node::SimNode;
use crate::state::oracle::{Committed, hash, hash_applied, versions_before};
use crate::trace::{mix, mix_bytes};
use crate::words;
use crate::world::World;

/// Each of a node's 32 rounds in flight may end a claim. One more may end, and one begin.
const PENDING_CLAIMS_MAX: usize = 34;

impl World {
    /// A vote leaves its node. It must be that node's only one in its term, in all its lives
    /// (§5.2).
    pub fn check_vote(&mut self, envelope: &Envelope) {
        let vote = match &envelope.message {
            // A candidate votes for itself. A pre-vote promises nothing (thesis §9.6).
            Message::Vote(request) if !request.pre => envelope.from,
            Message::VoteReply(reply) if !reply.pre && reply.granted => envelope.to,
            _ => return,
        };
        let (voter, term) = (envelope.from, envelope.term);
        let first = *self.oracle.votes.entry((voter, term)).or_insert(vote);
        let latest = self.oracle.voted.entry(voter).or_default();
        *latest = term.max(*latest);
        if first != vote {
            let how = format!("{voter} voted in term {term} for {first}, then for {vote}");
            self.fail("a node votes once in a term", how);
        }
        self.after_vote(position_of(voter));
    }

    /// A node has lost its directory. Its votes for itself are void: they counted only in its own
    /// candidacies, which are lost as well. Its votes for others still bind it.
    pub fn forget_candidacies(&mut self, node: usize) {
        let id = self.nodes[node].id;
        self.oracle.votes.retain(|(voter, _), vote| *voter != id || *vote != id);
        let terms = self.oracle.votes.keys().filter(|(voter, _)| *voter == id).map(|key| key.1);
        let latest = terms.max().unwrap_or(0);
        self.oracle.voted.insert(id, latest);
    }

    /// A node that starts finds its votes again, unless its directory was lost and it has not
    /// caught up since: then it does not vote.
    pub fn check_found(&mut self, node: usize) {
        let machine = &self.nodes[node];
        let hard = &machine.disk.synced.hard;
        let voted = self.oracle.voted.get(&machine.id).copied().unwrap_or(0);
        let spent = hard.term > voted || (hard.term == voted && hard.vote.is_some());
        if voted > 0 && machine.ghosts.is_empty() && !spent {
            let vote = hard.vote.map_or("no vote".into(), |vote| format!("a vote for {vote}"));
            let found = format!("its disk has term {} and {vote}", hard.term);
            let how = format!("{} voted in term {voted}; {found}", machine.id);
            self.fail("a vote that has left its node is found again", how);
        }
    }

    /// Log Matching (§5.3): an index and a term name one entry with one predecessor, on every node.
    pub fn check_records(&mut self, node: usize, records: &[WalRecord]) {
        let Some(process) = &mut self.nodes[node].process else { return };
        let (mut broken, mut fallen) = (None, None);
        for record in records {
            if let WalRecord::Hard(hard) = record {
                let falls = hard.term < process.log_model.hard.term;
                fallen = fallen.or(falls.then_some(hard.term));
            }
            if let Err(how) = process.log_model.apply(record) {
                broken.get_or_insert(("records make sense", how));
                break;
            }
            let WalRecord::Entry(entry) = record else { continue };
            self.oracle.entry_bytes_max = self.oracle.entry_bytes_max.max(entry.encoded_len());
            let before = process.log_model.term_at(entry.index - 1).unwrap_or(0);
            let seen = (hash(entry), before);
            let key = (entry.index, entry.term);
            let first = *self.oracle.entries.entry(key).or_insert(seen);
            if first != seen {
                broken.get_or_insert(("log matching", format!("{entry:?} after term {before}")));
            }
        }
        if let Some(term) = fallen {
            broken.get_or_insert(("a term never falls", format!("to {term}")));
        }
        if let Some((invariant, how)) = broken {
            self.fail(invariant, format!("#{node}: {how}"));
        }
    }

    /// The apply thread gets only committed entries. They are the same on every node and for ever,
    /// and durable on a majority when the first node learns of their commit.
    pub fn check_apply(&mut self, node: usize, work: &ApplyWork) {
        match work {
            ApplyWork::Entries(entries) => {
                entries.iter().for_each(|entry| self.check_committed(node, entry));
            }
            ApplyWork::Stored(wanted) => {
                let entries = self.read_stored(node, *wanted).unwrap_or_default();
                entries.iter().for_each(|entry| self.check_committed(node, entry));
            }
            ApplyWork::Restore(snapshot) => {
                let meta = snapshot.meta();
                let known = self.oracle.committed(meta.index).map(|known| known.term);
                // A snapshot replaces only committed entries (§7).
                if known != Some(meta.term) {
                    let how = format!("#{node} restores {meta:?}, committed is {known:?}");
                    self.fail("a snapshot holds only what is committed", how);
                }
                self.oracle.restored += 1;
                if let Some(process) = &mut self.nodes[node].process {
                    process.handed = meta.index;
                }
            }
            ApplyWork::Read(index, reply_to) => self.check_granted(node, *index, reply_to),
            ApplyWork::Snapshot(_) | ApplyWork::RefuseReads(_) => {}
        }
    }

    /// A read may go ahead at an index that covers every commit known to any node when the read was
    /// requested (thesis §6.4).
    pub fn check_granted(&mut self, node: usize, index: Index, reply_to: &ReplyTo) {
        let floor = self.read_floor(node, reply_to);
        if let Some(floor) = floor.filter(|floor| *floor > index) {
            let how = format!("#{node}: granted at {index}, requested at {floor}");
            self.fail("a read covers what was committed before it", how);
        }
    }

    fn check_committed(&mut self, node: usize, entry: &Entry) {
        let Some(process) = &mut self.nodes[node].process else { return };
        let (index, term, since) = (entry.index, entry.term, process.log_model.hard.term);
        if index != process.handed + 1 {
            let how = format!("#{node}: {index} after {}", process.handed);
            return self.fail("entries are applied in order", how);
        }
        process.handed = index;
        let (is, hash) = (self.oracle.committed(index).copied(), hash(entry));
        // The first node to learn of the commit.
        let Some(known) = is else {
            self.promises.commit(&entry.payload);
            self.note_change(entry);
            self.membership.iter_mut().for_each(|it| it.committed.push(entry.clone()));
            self.oracle.committed.push(Committed { term, hash, since, digest: None });
            return self.check_majority(node, index, term);
        };
        if (known.term, known.hash) != (term, hash) {
            let how =
                format!("{index} was committed in term {}, #{node} has {entry:?}", known.term);
            self.fail("what is committed never changes", how);
        }
    }

    /// The members have changed, if this newly committed entry says so.
    fn note_change(&mut self, entry: &Entry) {
        let Payload::Batch { proposal, .. } = &entry.payload else { return };
        if let Some(members) = control::members_in(&proposal.commands)
            && members.epoch() == self.oracle.members.epoch() + 1
        {
            if !members.follow(&self.oracle.members) {
                let how = format!("{members:?} after {:?}", self.oracle.members);
                self.fail("members change one by one", how);
            }
            for Member { id, origin, directory, .. } in members.iter() {
                let first = *self.oracle.origins.entry(*origin).or_insert((*id, *directory));
                if first != (*id, *directory) {
                    let how = format!("{origin}: {first:?}, then {id} {directory}");
                    self.fail("an origin belongs to one member for ever", how);
                }
            }
            if members.level() > self.oracle.members.level() {
                self.note_upgrade(self.oracle.members.level());
            }
            self.oracle.members = members;
        }
    }

    /// A committed entry is on the disks of a majority, by the node that is the first to learn of
    /// it.
    fn check_majority(&mut self, node: usize, index: Index, term: Term) {
        let lists = [&self.nodes[node].members, &self.oracle.members];
        if !self.is_on_majority(&lists, index, term) {
            let holders: Vec<NodeId> = self.holders(index, term).collect();
            let members = words::members(&self.nodes[node].members);
            let how = format!("entry {index} of term {term} is on {holders:?} only; {members}");
            self.fail("what is committed is durable on a majority", how);
        }
    }

    /// An acknowledged write is on the disks of a majority by some list that a node goes by. Any
    /// two such majorities have a node in common, so the write survives.
    fn check_survives(&mut self, index: Index, term: Term) {
        if !self.is_on_majority(&self.lists(), index, term) {
            let holders: Vec<NodeId> = self.holders(index, term).collect();
            let how = format!("entry {index} of term {term} is on {holders:?} only");
            self.fail("what is acknowledged is durable on a majority", how);
        }
    }

    fn is_on_majority(&self, lists: &[&Members], index: Index, term: Term) -> bool {
        let holders: Vec<NodeId> = self.holders(index, term).collect();
        lists.iter().any(|list| {
            list.voter_ids().filter(|id| holders.contains(id)).count() > list.voters() / 2
        })
    }

    /// The nodes that hold an entry durably. A lost directory still counts until its node has
    /// caught up.
    fn holders(&self, index: Index, term: Term) -> impl Iterator<Item = NodeId> + '_ {
        let holds = move |node: &&SimNode| {
            node.disk.synced.holds(index, term)
                || node.ghosts.iter().any(|ghost| ghost.holds(index, term))
        };
        self.nodes.iter().filter(holds).map(|node| node.id)
    }

    /// Checks a replica after each of its steps.
    pub fn check_step(&mut self, node: usize) {
        let Some(process) = &mut self.nodes[node].process else { return };
        let (term, last, commit) = process.shell.replica().position();
        let queues = process.shell.replica().queue_sizes();
        let leads = process.shell.replica().is_leader();
        let has_begun = leads && !std::mem::replace(&mut process.led, leads);
        process.led = leads;
        if has_begun {
            process.led_from = last;
        }
        let term_start = process.led_from;
        let before = std::mem::replace(&mut process.reached, (term, commit));
        let has_counted = leads && !has_begun && commit > before.1;
        let text = || format!("#{node}: {:?}", process.shell.replica().status());
        let is_write = |handle: &&RequestHandle| matches!(handle, RequestHandle::Write(_));
        let waiting = process.shell.waiting().filter(is_write).count();
        let broken = if term < before.0 || commit < before.1 {
            Some("term and commit never fall")
        } else if has_counted && process.log_model.term_at(commit) != Some(term) {
            // Figure 8 needs two more changes of leader to lose such an entry, which is rare.
            Some("a leader commits only with an entry of its own term")
        } else if commit != process.handed {
            Some("all that is committed is applied")
        } else if queues.pending.0 > waiting {
            // A cancelled request must not stay pending: no client would learn that it is done.
            Some("only what is waited for is pending")
        } else if process.shell.unclaimed_refusals() > 0 {
            // A second answer, or one after a result: the client may already have acted on it.
            Some("only waiting requests are refused")
        } else if (term, last) != (process.log_model.hard.term, process.log_model.last_index()) {
            Some("all that is decided is written")
        } else {
            None
        };
        if let Some(failure) = broken.map(|invariant| (invariant, text())) {
            self.fail(failure.0, failure.1);
        }
        self.check_bounds(node, last, queues);
        if self.plan.changes_roles() {
            self.check_role(node);
        }
        self.note_untold(node, term);
        if leads {
            self.note_founding_state(node);
            self.check_leader(node, term, has_begun);
            // The first commits of its term.
            if commit > before.1 && before.1 < term_start {
                self.after_leading(node);
            }
        }
    }

    /// Queues and disks stay within their limits. Each queue admits one item more than fits,
    /// because an empty queue takes an item of any length.
    fn check_bounds(&mut self, node: usize, last: Index, queues: QueueSizes) {
        /// Longer than any eventual write or eviction. An entry may be longer.
        const ONE: usize = 4_096;
        /// Longer than the average entry.
        const ENTRY: u64 = 256;
        // The log grows while a snapshot is written, and until a failed one is due again.
        let written = self.storage(node).and_then(|it| Some(it.snapshots.front()?.meta().index));
        let now = self.local(node);
        let pause = self.storage(node).and_then(|it| it.snapshot_pause).filter(|it| now < it.until);
        // The failures may have begun in an earlier process.
        let written = pause.map(|_| self.nodes[node].disk.synced.snapshot.index).or(written);
        let behind = written.map_or(0, |index| last.saturating_sub(index));
        self.oracle.behind_snapshot_max = self.oracle.behind_snapshot_max.max(behind);
        let process = self.nodes[node].process.as_ref();
        let retained = process.map_or(0, |process| process.shell.replica().retained_bytes());
        self.oracle.retained_bytes_max = self.oracle.retained_bytes_max.max(retained);
        let settings = &self.plan.settings;
        // Each peer may hand over all eventual writes that it holds.
        let backlog_max = (settings.backlog_bytes_max + ONE) * self.nodes.len();
        let used = self.nodes[node].disk.files.used_bytes();
        // Old snapshots stay while the log's sync stalls, and a small, busy cache takes many.
        let takes_many = self.plan.has(Feature::Eviction) || self.plan.has(Feature::Tiering);
        let stalled = if takes_many { self.oracle.waiting_snapshots_max } else { 0 };
        let snapshots = self.oracle.snapshot_bytes * (8 + stalled) + self.nodes[node].spilled_bytes;
        // A segment grows to hold an upload.
        let has_uploads = self.nemesis.is_calm() && self.plan.has(Feature::LongRequests);
        let entry_max = if has_uploads { self.oracle.entry_bytes_max.max(ONE) } else { ONE };
        let segments = 20 * self.plan.segment_bytes.max(entry_max as u64);
        let log =
            16 * (settings.snapshot_log_bytes + settings.backlog_bytes_max.min(1 << 15)) as u64;
        // The hard state names every member, and is written again whenever one of them starts.
        let hard_states = (2 * ONE * self.nodes.len()) as u64;
        // What waited for a disk that did not answer is written at once.
        let waiting = settings.unwritten_bytes_max as u64;
        // No snapshot covers entries that are not committed, and each node may have proposed some.
        // Writes that have waited for eviction enter the log together.
        self.oracle.pending_bytes_max = self.oracle.pending_bytes_max.max(queues.pending.1);
        let proposed = settings.pending_bytes_max.min(self.oracle.pending_bytes_max.max(1 << 15));
        let uncommitted = (proposed * self.nodes.len()) as u64;
        let meanwhile =
            ENTRY * self.oracle.behind_snapshot_max + 16 * self.oracle.retained_bytes_max;
        let disk_max = snapshots + segments + log + hard_states + waiting + uncommitted + meanwhile;
        // Below the bound one more request is taken, however long it is. A claim always is.
        let (requests, bytes) = queues.pending;
        // So is an eviction, beside any others.
        let pending_max =
            settings.pending_bytes_max + if self.plan.has(Feature::Eviction) { ONE } else { 0 };
        // So is one more append, whose last entry may merge a whole backlog of eventual writes.
        let append_max = self.plan.append_bytes_max + self.oracle.entry_bytes_max;
        let unwritten_max =
            settings.unwritten_bytes_max + append_max.max(self.oracle.stored_append_max);
        let beyond = process.filter(|_| bytes > pending_max);
        let (exempt, claims) = beyond.map_or((0, 0), |it| it.shell.replica().exempt_pending());
        let broken = if bytes > pending_max + exempt || claims > PENDING_CLAIMS_MAX {
            Some(format!("{bytes} bytes pending in {requests} requests"))
        } else if queues.unwritten > unwritten_max {
            Some(format!("{} bytes in memory that the disk does not take", queues.unwritten))
        } else if queues.backlog.1 > backlog_max {
            Some(format!("{} bytes of eventual writes", queues.backlog.1))
        } else if used > disk_max {
            Some(format!("{used} bytes on the disk, expected at most {disk_max}"))
        } else {
            None
        };
        if let Some(how) = broken {
            self.fail("nothing grows without bound", format!("#{node}: {how}"));
        }
    }

    /// Election Safety and Leader Completeness (§5.2, §5.4).
    fn check_leader(&mut self, node: usize, term: Term, has_begun: bool) {
        let id = self.nodes[node].id;
        let first = *self.oracle.leaders.entry(term).or_insert(id);
        if first != id {
            let how = format!("{first} and {id} lead term {term}");
            return self.fail("a term has one leader", how);
        }
        if has_begun {
            self.after_leading(node);
        }
        let Some(process) = self.nodes[node].process.as_ref().filter(|_| has_begun) else { return };
        let log = &process.log_model;
        // §5.4: all entries that were committed before this term began.
        let missing = self
            .oracle
            .committed
            .iter()
            .zip(1..)
            .find(|(known, index)| known.since < term && !log.holds(*index, known.term));
        if let Some((known, index)) = missing {
            let how = format!("{id} leads term {term} without entry {index} of {}", known.term);
            self.fail("a leader holds all that is committed", how);
        }
    }

    /// A node's store applies an entry, and the node's clients get their results.
    pub fn apply_entry(&mut self, node: usize, entry: &Entry, answers: &mut Answers) {
        if !self.can_read(node, entry) {
            return;
        }
        self.check_merge(node, entry);
        let victims = self.allowed_victims(node, entry);
        let spoilt = self.spoil_entry(node, entry);
        let SimNode { id, disk, process: Some(process), .. } = &mut self.nodes[node] else {
            return;
        };
        let store = process.writer.store();
        let least = versions_before(entry, &store);
        let (size_before, arrived_before) = (bounded_size(&store), store.arrived_bytes());
        let applied = match process.writer.apply(spoilt.as_ref().unwrap_or(entry), true) {
            Ok(applied) => applied,
            Err(ApplyError::Unreadable { .. }) => return self.check_blocked(node),
            Err(error) => return self.fail("committed entries can be applied", error.to_string()),
        };
        let _observer = disk.files.observe();
        // A read in the entry may meet a damaged block, so `check_outcomes` compares the results.
        let is_tiered = self.plan.has(Feature::Tiering);
        let result = if is_tiered { bounded_size(&store) } else { hash_applied(&applied) };
        process.digest = mix(mix(mix(process.digest, entry.index), entry.term), result);
        let (digest, life) = (process.digest, process.life);
        let own = own_request(entry, *id, life);
        if own.is_some() {
            process.own_messages.get_mut().extend_from_slice(process.writer.published());
        }
        if matches!(applied, Applied::Done(_))
            && let Some((key, version)) =
                least.iter().find(|(key, least)| store.version(key) < *least)
            // Among groups, the slot may have refused the write.
            && store.layout_revision() == 0
        {
            let how = format!("#{node}: {key:?} at {}, after {version:?}", entry.index);
            return self.fail("versions do not fall", how);
        }
        self.check_void(node, entry.index, &applied);
        self.check_outcomes(node, entry.index, &applied);
        self.check_digest(node, entry.index, digest);
        self.check_memory(node, entry, size_before, arrived_before);
        self.check_work(node, entry, &applied);
        self.check_evictions(node, entry, &victims);
        self.check_source(node);
        self.count_expiring_fields(node);
        self.note_pops(node, entry);
        if self.plan.has(Feature::Standbys) {
            self.note_logged_deletions(node, entry);
        }
        self.publish_changes(node);
        self.compare_changes(node, entry.index);
        self.note_filled(node);
        self.note_searchable(node, entry.index);
        if let (Payload::Batch { proposal, .. }, Applied::Done(_)) = (&entry.payload, &applied) {
            self.check_executed(proposal.id, entry.index);
            if own.is_some() {
                count_dependencies(proposal, &store, &mut self.coverage);
            }
            self.coverage.claims += u64::from(control::claim_in(&proposal.commands).is_some());
        }
        // A client still waits, so no earlier copy of its request may have been executed: that one
        // would have answered it.
        let copy = matches!(applied, Applied::Duplicate | Applied::Stale);
        if let Some(own) = own.filter(|own| copy && self.is_waited_for(node, *own)) {
            let how = format!("{own:?} at {}", entry.index);
            return self.fail("the first copy of a request is answered", how);
        }
        self.pass_result(node, entry, own, applied, answers);
    }

    /// Gives the result of an entry to the client that waits for it, or to the replica.
    fn pass_result(
        &mut self,
        node: usize,
        entry: &Entry,
        own: Option<RequestId>,
        applied: Applied,
        answers: &mut Answers,
    ) {
        match consequence(entry.index, own, applied) {
            Ok(Some(Consequence::Answer(request, answer))) => {
                // A client is about to get its answer: the write must survive any minority.
                if self.is_waited_for(node, request) {
                    self.check_survives(entry.index, entry.term);
                }
                if let Some(process) = &mut self.nodes[node].process {
                    process.shell.applied([(request, answer)], answers);
                }
            }
            Ok(Some(Consequence::Digest(index, digest))) => {
                let digest = digest.get();
                self.check_checkpoint(node, index, digest);
                self.step(node, vec![Input::CheckpointApplied { index, digest }]);
            }
            Ok(None) => {}
            Err(Superseded) => self.fail("no process is superseded", format!("#{node}: {own:?}")),
        }
    }

    /// True if a client of the node waits for this request.
    fn is_waited_for(&self, node: usize, id: RequestId) -> bool {
        let process = self.nodes[node].process.as_ref();
        process.is_some_and(|process| process.shell.waits_for(RequestHandle::Write(id)))
    }

    /// The digest of the state at `index`, which a node has applied.
    pub fn digest_at(&self, index: Index) -> u64 {
        self.oracle.committed(index).and_then(|known| known.digest).unwrap_or_default()
    }

    /// State Machine Safety (§5.4.3): equal logs give equal states.
    fn check_digest(&mut self, node: usize, index: Index, digest: u64) {
        self.note_state_for_archive(node, index);
        let at = (index as usize).wrapping_sub(1);
        let Some(known) = self.oracle.committed.get_mut(at) else {
            return self.fail("only what is committed is applied", format!("{index}"));
        };
        if *known.digest.get_or_insert(digest) != digest {
            self.fail("equal logs give equal states", format!("#{node} differs at {index}"));
        }
    }

    /// No request is executed twice, nor after a request of a later process of its node.
    fn check_executed(&mut self, id: RequestId, index: Index) {
        let (boot, since) = *self.oracle.boots.entry(id.node).or_default();
        if id.boot > boot {
            self.oracle.boots.insert(id.node, (id.boot, index));
        } else if id.boot < boot && index > since {
            let how = format!("{id:?} at {index}, after one of boot {boot} at {since}");
            self.fail("no request of an earlier boot runs after a later one", how);
        }
        let first = *self.oracle.executed.entry(id).or_insert(index);
        if first != index {
            let how = format!("{id:?} at {first} and at {index}");
            self.fail("a request is executed once", how);
        }
    }

    /// All snapshots of one index are equal, byte for byte.
    pub fn check_snapshot(&mut self, node: usize, snapshot: &Snapshot) {
        const PROMISE: &str = "equal states have equal snapshots";
        let Some(process) = &self.nodes[node].process else { return };
        let (meta, store) = (snapshot.meta(), process.writer.store());
        self.oracle.snapshots.entry(meta.index).or_default();
        // The check of the disk needs the length of the longest one.
        let may_be_longest =
            store.stats().bytes + store.arrived_bytes() + store.arrived_cold_bytes()
                >= self.oracle.snapshot_bytes;
        if !self.plan.reads_back(meta.index) && !may_be_longest {
            return;
        }
        let _observer = self.nodes[node].disk.files.observe();
        let mut image = image_of(snapshot.clone());
        // An arriving or staged collection is written in patches if it has cold pages.
        let has_staged = store.has_cold() && store.hold_locks().staged_bytes() > 0;
        if store.arrived_cold_bytes() > 0 || has_staged {
            image = image.and_then(|bytes| image_of(Snapshot::read(&mut &bytes[..])?));
        }
        self.check_failed_reads(node);
        let bytes = match image {
            Ok(bytes) => bytes,
            Err(error) => return self.fail(PROMISE, format!("{meta:?}: {error}")),
        };
        let hash = mix_bytes(0, &bytes);
        self.oracle.snapshot_bytes = self.oracle.snapshot_bytes.max(bytes.len() as u64);
        if *self.oracle.snapshots.entry(meta.index).or_default().get_or_insert(hash) != hash {
            self.fail(PROMISE, format!("{meta:?}"));
        }
    }
}

fn image_of(snapshot: Snapshot) -> Result<Vec<u8>, Box<dyn Error>> {
    let mut bytes = Vec::new();
    snapshot.write(&mut bytes)?;
    Ok(bytes)
}
