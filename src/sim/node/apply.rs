//! The apply thread of a node: `node/workers/apply.rs` does the same with a thread that waits.

use std::time::Duration;

use nodesync_base::types::{Entry, Index, Key, Payload, RequestId, Version, control};
use nodesync_commands::Event;
use nodesync_raft::replica::Input;
use nodesync_service::{
    Answers, AppliedEffect, ApplyWork, Superseded, consequence, other_proposer, own_request,
};
use nodesync_store::{Applied, ApplyError, Change, GoodCopy, LookAhead, Snapshot};

use super::handle::Node;
use super::threads::Threads;
use crate::features::Feature;
use crate::journal::Checked;
use crate::mutant::Mutant;
use crate::oracle::Oracle;
use crate::oracle::cold_values::{check_blocked, check_resident_bytes};
use crate::oracle::disks::check_survives;
use crate::oracle::evictions::allowed_victims;
use crate::oracle::overlap::count_dependencies;
use crate::oracle::quotas::CacheSizes;
use crate::oracle::states::{check_versions, hash_applied, versions_before};
use crate::state::message_paths::Published;
use crate::state::node::SimNode;
use crate::state::{Process, SimEvent};
use crate::words;
use crate::workloads::heavy_transactions::check_work;

/// The facts about a store that the checks of an entry need from before it is applied.
struct Before {
    /// The keys that the entry may evict.
    victims: Vec<Key>,
    /// `None` in a run without quotas.
    cache_sizes: Option<CacheSizes>,
    versions: Vec<(Key, Version)>,
    size: u64,
    arrived_bytes: u64,
}

impl Node<'_> {
    /// Queues work for the apply thread.
    pub(super) fn hand_to_apply(&mut self, work: ApplyWork) {
        self.check_apply(&work);
        let Some(process) = &mut self.machine.process else { return };
        process.apply_queue.push_back(work);
        if !std::mem::replace(&mut process.apply_is_busy, true) {
            self.threads().schedule_apply();
        }
    }

    /// The apply thread takes the next work from its queue.
    pub fn apply_next(&mut self) {
        let process = self.machine.process.as_mut();
        let Some(process) = process.filter(|it| !it.cold.is_waiting && !it.apply_is_stalled) else {
            return;
        };
        let work = process.apply_queue.pop_front();
        process.apply_is_busy = !process.apply_queue.is_empty();
        let work = work.and_then(|work| process.cold.held.admit(work, &process.writer));
        self.apply_work(work, true);
    }

    /// The apply thread replaces damaged values, and goes on with the work that they have held up.
    pub(super) fn heal(&mut self, copies: Vec<GoodCopy>) {
        let Some(process) = &mut self.machine.process else { return };
        for good in copies {
            self.coverage.healed_keys += u64::from(process.writer.take_copy(good));
        }
        while let Some(process) = &mut self.machine.process
            && let Some(work) = process.cold.held.retry(&process.writer)
        {
            self.apply_work(Some(work), false);
            if self.machine.process.as_ref().is_some_and(|it| it.writer.blocked().is_some()) {
                break;
            }
        }
    }

    /// Work that `is_queued` may go back into the queue, to wait for memory.
    fn apply_work(&mut self, work: Option<ApplyWork>, is_queued: bool) {
        let now = self.local();
        let Some(process) = &mut self.machine.process else { return };
        let mut answers = Answers::default();
        match work {
            Some(ApplyWork::Entries(entries)) => {
                self.apply_entries(&entries, is_queued, &mut answers)
            }
            Some(ApplyWork::Stored(wanted)) => match self.threads().read_stored(wanted) {
                Some(entries) => self.apply_entries(&entries, is_queued, &mut answers),
                None => self.exit("the log cannot be replayed"),
            },
            Some(ApplyWork::Read(index, reply_to)) => {
                process.parked_reads.park(now, index, reply_to, &mut answers);
            }
            Some(ApplyWork::RefuseReads(reason)) => {
                process.parked_reads.refuse(reason, &mut answers);
            }
            Some(ApplyWork::Restore(snapshot)) => {
                self.restore(*snapshot, &mut answers);
                self.wake_for_progress();
            }
            Some(ApplyWork::Snapshot(meta)) => self.take_snapshot(meta),
            Some(ApplyWork::Report) => {
                let applied = Input::Applied(process.writer.applied().index);
                self.turn(|process, now| process.shell.step(now, applied));
            }
            None => {}
        }
        let Some(process) = &mut self.machine.process else { return };
        process.parked_reads.wake(process.writer.applied().index, &mut answers);
        let busy = process.apply_is_busy && is_queued;
        if self.plan.has(Feature::Eviction) {
            self.note_evictable();
        }
        answers.deliver();
        self.threads().wake_loops();
        self.threads().wake_search();
        if busy {
            self.threads().schedule_apply();
        }
    }

    fn apply_entries(&mut self, entries: &[Entry], may_wait: bool, answers: &mut Answers) {
        if let Some(start) = &self.machine.traced_start {
            entries.iter().for_each(|entry| start.meet_entry(entry.index));
        }
        for (at, entry) in entries.iter().enumerate() {
            if may_wait && !self.free_memory() {
                let Some(process) = &mut self.machine.process else { break };
                process.apply_queue.push_front(ApplyWork::Entries(entries[at..].to_vec()));
                process.cold.is_waiting = true;
                self.note([53, entry.index, 0], || "waits for its snapshot".to_owned());
                break;
            }
            self.strike_doomed_value(entry);
            self.threads().load_ahead(entries);
            self.apply_entry(entry, answers);
            if let Some(process) = &mut self.machine.process
                && process.writer.blocked().is_some()
            {
                process.cold.held.put_back(entries, &process.writer);
                break;
            }
            if self.nemesis.is_calm() {
                self.journal.check(check_resident_bytes(self.machine));
            }
            self.threads().spill_now_and_then();
        }
        self.threads().load_ahead(&[]);
        self.wake_for_progress();
    }

    /// A node's store applies an entry, and the node's clients get their results.
    fn apply_entry(&mut self, entry: &Entry, answers: &mut Answers) {
        if !self.can_read(entry) {
            return;
        }
        let spoilt = self.threads().spoil_entry(entry);
        let SimNode { id, disk, process: Some(process), .. } = &mut *self.machine else {
            return;
        };
        let store = process.writer.store();
        let Oracle { eventual, log, .. } = &mut *self.oracle;
        self.journal.check(eventual.check_merge(&store, entry, log, self.plan));
        let before = Before {
            victims: allowed_victims(&store, entry),
            cache_sizes: self.plan.has(Feature::Quotas).then(|| CacheSizes::of(&store)),
            versions: versions_before(entry, &store),
            size: store.bounded_bytes(),
            arrived_bytes: store.groups.arrived_bytes(),
        };
        let applied = match process.writer.apply(spoilt.as_ref().unwrap_or(entry), true) {
            Ok(applied) => applied,
            Err(ApplyError::Unreadable { .. }) => {
                let blocked = process.writer.blocked().cloned();
                self.note([52, 0, 0], || format!("-- {blocked:?}"));
                self.coverage.blocked_entries += 1;
                return self.journal.check(check_blocked(self.machine));
            }
            Err(error) => {
                return self.journal.fail("committed entries can be applied", error.to_string());
            }
        };
        // The checks read cold values too, and must not meet the node's read faults.
        let _observer = disk.files.observe();
        let own = own_request(entry, *id, process.life);
        note_messages(process, entry, own);
        let checked = self.check_applied(entry, &applied, &before);
        self.journal.check(checked);
        self.threads().count_expiring_fields();
        self.threads().note_pops(entry);
        self.threads().publish_changes();
        self.compare_changes(entry.index);
        self.threads().note_filled();
        if let (Payload::Batch { proposal, .. }, Applied::Done(_)) = (&entry.payload, &applied) {
            self.journal.check(self.oracle.requests.check_executed(proposal.id, entry.index));
            if own.is_some() {
                count_dependencies(proposal, &store, self.coverage);
            }
            self.coverage.claims += u64::from(control::claim_in(&proposal.commands).is_some());
        }
        // A client still waits, so no earlier copy of its request may have been executed: that one
        // would have answered it.
        let copy = matches!(applied, Applied::Duplicate | Applied::Stale);
        if let Some(own) = own.filter(|own| copy && self.machine.is_waited_for(*own)) {
            let how = format!("{own:?} at {}", entry.index);
            return self.journal.fail("the first copy of a request is answered", how);
        }
        self.pass_result(entry, own, applied, answers);
    }

    /// Shows the oracle the state and the results of a node after an entry.
    fn check_applied(&mut self, entry: &Entry, applied: &Applied, before: &Before) -> Checked {
        let node = self.position;
        let machine = &*self.machine;
        let Some(process) = &machine.process else { return Ok(()) };
        let store = process.writer.store();
        let index = entry.index;
        let now = self.scheduler.now();
        let Node { oracle, plan, coverage, .. } = self;
        if self.archive.is_some() {
            oracle.archive.note_applied(&process.writer, index, now);
        }
        if plan.has(Feature::Standbys) {
            oracle.eventual.note_logged_deletions(&store, entry);
        }
        if plan.has_searchers() {
            oracle.documents.note_applied(machine, index, now);
        }

        if matches!(applied, Applied::Done(_)) {
            check_versions(node, &store, index, &before.versions)?;
        }
        oracle.states.check_void(machine, index, applied, coverage)?;
        if plan.has(Feature::UpgradeFrom10) {
            oracle.sizes.check(machine, entry, coverage)?;
        }
        let result = if plan.has(Feature::Tiering) {
            // A read in the entry may meet a damaged block, so its result stays out of the digest.
            oracle.states.check_outcomes(machine, index, applied)?;
            store.bounded_bytes()
        } else {
            hash_applied(applied)
        };
        if oracle.log.committed(index).is_none() {
            return Err(("only what is committed is applied", format!("{index}")));
        }
        oracle.states.check_digest(node, entry, result)?;
        self.greedy.check_memory(
            machine,
            entry,
            before.size,
            before.arrived_bytes,
            plan,
            coverage,
        )?;
        if plan.has(Feature::HeavyTransactions) {
            check_work(machine, entry, applied, coverage)?;
        }
        oracle.caches.check_evictions(machine, entry, &before.victims, coverage)?;
        if let Some(sizes) = &before.cache_sizes {
            sizes.check(machine, entry, coverage)?;
        }
        if let Some(source) = &self.source {
            oracle.source.check_store(machine, source, coverage)?;
        }
        Ok(())
    }

    /// The changes of the entry that a node has applied must equal those of every other node.
    fn compare_changes(&mut self, index: Index) {
        let machine = &mut *self.machine;
        // A copy of a damaged collection cannot be told, so this node's feed begins anew.
        if !machine.is_sound()
            && let Some(process) = &mut machine.process
            && (process.writer.changes_are_bare() || process.writer.changes_are_shortened())
        {
            process.snapshot = index;
            return;
        }
        self.journal.check(self.oracle.changes.check_entry(machine, index));
    }

    /// Gives the result of an entry to the client that waits for it, or to the replica.
    fn pass_result(
        &mut self,
        entry: &Entry,
        own: Option<RequestId>,
        applied: Applied,
        answers: &mut Answers,
    ) {
        let node = self.position;
        match consequence(entry.index, own, applied) {
            Ok(Some(AppliedEffect::Answer(request, answer))) => {
                // A client is about to get its answer: the write must survive any minority.
                if self.machine.is_waited_for(request) {
                    let nodes = self.peers.with(self.machine);
                    let checked =
                        check_survives(&nodes, self.tolerance().lists(), entry.index, entry.term);
                    self.journal.check(checked);
                }
                if let Some(process) = &mut self.machine.process {
                    process.shell.applied([(request, answer)], answers);
                }
            }
            Ok(Some(AppliedEffect::Digest(index, digest))) => {
                let digest = digest.get();
                self.journal.check(self.oracle.states.check_checkpoint(
                    self.machine,
                    index,
                    digest,
                ));
                self.step(vec![Input::CheckpointApplied { index, digest }]);
            }
            Ok(None) => {}
            Err(Superseded) => {
                self.journal.fail("no process is superseded", format!("#{node}: {own:?}"))
            }
        }
    }

    /// The apply thread replaces the store by a peer's snapshot.
    fn restore(&mut self, snapshot: Snapshot, answers: &mut Answers) {
        let meta = snapshot.meta();
        let spoilt = self.threads().spoil_snapshot(snapshot);
        self.note([6, meta.index, 0], || format!("restores {}", words::meta(&meta)));
        let Some(process) = &mut self.machine.process else { return };
        process.writer.restore(spoilt);
        self.oracle.states.reset(self.position, meta.index);
        process.snapshot = meta.index;
        let Process { shell, writer, cold, .. } = process;
        cold.policy.forget_state(&writer.store());
        cold.look_ahead = LookAhead::default();
        let dropped_snapshots = cold.held.clear();
        shell.restored(writer.latest(), |id| writer.lost_result(id), answers);
        self.threads().publish_changes();
        dropped_snapshots.iter().for_each(|_| self.step(vec![Input::SnapshotFailed]));
    }
}

impl Threads<'_> {
    /// Lets the apply thread wake up soon.
    pub(super) fn schedule_apply(&mut self) {
        let Some(life) = self.machine.life() else { return };
        let at = self.scheduler.now()
            + Duration::from_micros(1 + self.rng.below(self.plan.apply_micros));
        self.scheduler.at(at, SimEvent::Apply { node: self.position, life });
    }

    /// Passes the changes of the latest entry or snapshot to blocked clients and to the feed, as
    /// `node/workers/apply.rs` does.
    fn publish_changes(&mut self) {
        let Some(Process { writer, pops, feed, feed_library_bytes, storage, .. }) =
            &mut self.machine.process
        else {
            return;
        };
        if let Some(kept) = &storage.kept_flushes {
            kept.note(writer);
        }
        let index = writer.applied().index;
        let changes = writer.changes();
        // A server also checks all blocked clients after a flush. Simulated clients flush only a
        // database in which no client blocks.
        if changes.iter().any(|change| change.event == Event::Load) {
            pops.get_mut().all_changed();
        } else if self.mutant != Some(Mutant::FilledUnseen) {
            pops.get_mut().changed(changes.iter().map(|change| &change.key));
        }
        drop(feed.take_entry(writer));
        if let Ok(page) = feed.replica_page(Some(index.saturating_sub(1)), 1) {
            let libraries = page.changes.iter().filter(|change| change.event == Event::Library);
            *feed_library_bytes += libraries.map(Change::bytes).sum::<usize>();
        }
    }

    /// Stops the apply thread of a node, or lets it go on.
    pub fn stall_apply(&mut self, is_stalled: bool) {
        if let Some(process) = &mut self.machine.process {
            process.apply_is_stalled = is_stalled;
        }
        self.schedule_apply();
    }

    /// Counts the hashes with expiring fields that a node's latest entry has written.
    fn count_expiring_fields(&mut self) {
        let Some(process) = &self.machine.process else { return };
        if !self.plan.has(Feature::FieldExpiry) || self.nemesis.is_calm() {
            return;
        }
        let store = process.writer.store();
        for change in process.writer.changes() {
            if store
                .overlays()
                .newest(&change.key)
                .is_some_and(|record| record.has_field_expiries())
            {
                self.coverage.exercise(Feature::FieldExpiry);
            }
        }
    }
}

/// Keeps the messages of the entry that a process has just applied, for their listeners.
fn note_messages(process: &mut Process, entry: &Entry, own: Option<RequestId>) {
    let Process { writer, own_messages, new_messages, .. } = process;
    if own.is_some() {
        own_messages.get_mut().extend_from_slice(writer.published());
    }
    let is_ordered = || writer.members().is_some_and(|it| it.level().rules().orders_messages);
    if !writer.published().is_empty() && is_ordered() {
        new_messages.get_mut().push(Published::Logged {
            entry: entry.index,
            proposer: other_proposer(entry, own),
            follows_direct: writer.published_after().iter().any(|(_, is_relayed)| *is_relayed),
            messages: writer.published().to_vec(),
        });
    }
}
