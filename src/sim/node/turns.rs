//! Turns: the threads of a node step its replica, and the decisions of each turn are carried out as
//! events, in the order that [`Effects`](nodesync_raft::replica::Effects) demands.
//! `node/state/core.rs` and the workers do the same with locks and queues.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Entry;
use nodesync_commands::Event;
use nodesync_raft::replica::detector::Liveness;
use nodesync_raft::replica::{Alarm, Envelope, Input, Unusable};
use nodesync_service::{AfterStep, Answer, Answers, ApplyWork, Failure};
use nodesync_store::{GoodCopy, LookAhead, Snapshot};

use crate::features::Feature;
use crate::mutant::Mutant;
use crate::state::ids::position_of;
use crate::state::{Process, SimEvent, Timer};
use crate::world::World;
use crate::{Decision, Decisions, words};

impl World {
    /// Steps a replica with these inputs, in one turn of its shell.
    pub fn step(&mut self, node: usize, inputs: Vec<Input>) {
        self.turn(node, |process, now| {
            inputs.into_iter().for_each(|input| process.shell.step(now, input));
        });
    }

    /// One turn of a thread at a node's shell: `act` uses the shell, then the decisions are carried
    /// out. The rest of the turn, which a real thread does without the lock, follows a little
    /// later.
    /// `None` if the node has no process.
    pub fn turn<T>(&mut self, node: usize, act: impl FnOnce(&mut Process, Now) -> T) -> Option<T> {
        let now = self.local(node);
        let process = self.nodes[node].process.as_mut()?;
        let (mut decisions, mut after) = (Decisions::default(), AfterStep::default());
        let before = process.awaited_state();
        process.shell.begin_turn();
        let result = act(process, now);
        process.shell.route(&mut decisions, &mut after);
        let has_delegated = !process.delegated_rounds.0.lock().is_empty();
        if process.awaited_state() != before {
            self.wake_for_progress(node);
        }
        if has_delegated {
            self.wake_scripts(node);
        }
        self.note_members(node);
        self.record_status(node);
        self.carry_out(node, decisions, after);
        self.check_step(node);
        self.schedule_timers(node);
        Some(result)
    }

    fn carry_out(&mut self, node: usize, Decisions(decisions): Decisions, mut after: AfterStep) {
        match after.failure.take() {
            // A real node would stop. Here the run ends: the replica has found its own bug.
            Some(Failure::Broken(broken)) => {
                return self.fail("the replica finds no broken invariant", broken);
            }
            // The operator's mistake is noticed.
            Some(Failure::Unusable(Unusable::Foreign { .. })) if self.nodes[node].is_foreign() => {
                return self.remove_foreign(node);
            }
            Some(Failure::Unusable(Unusable::Removed(id)))
                if self.oracle.members.get(id).is_none() =>
            {
                return self.take_out(node);
            }
            Some(Failure::Unusable(unusable)) => {
                let how = format!("#{node}: {unusable}");
                return self.fail("no directory is unusable", how);
            }
            None => {}
        }
        for event in std::mem::take(&mut after.events) {
            self.note(node, [3, 0, 0], || format!("-- {}", words::event(&event)));
            self.note_absentees(&event);
            self.check_successor(node, &event);
        }
        // Before any message of this turn leaves: the versions that have left earlier are a lower
        // bound for the new ones, and this turn's messages carry the new ones.
        after.taken.iter().for_each(|taken| self.note_taken(node, taken));
        // Reads that go ahead at once do so at the index that the store has applied.
        let applied = self.nodes[node].process.as_ref().map(|process| process.writer.applied());
        for (reply_to, answer) in after.answers.iter() {
            if let (Answer::MayRead, Some(applied)) = (answer, applied) {
                self.check_granted(node, applied.index, reply_to);
            }
        }
        let mut dropped = Vec::new();
        for decision in decisions {
            match decision {
                Decision::Persist(job) => {
                    let (number, records) = (job.number, &job.records);
                    dropped = self.dropped_writes(node, records);
                    self.check_records(node, records);
                    self.note(node, [10, number, 0], || {
                        format!("writes job {number}: {}", words::records(records))
                    });
                    self.persist(node, job);
                }
                Decision::Post(envelope) => self.post(node, envelope),
                Decision::Apply(work) => self.hand_to_apply(node, work),
                Decision::Pull(peer) => {
                    let to = position_of(peer);
                    let process = self.nodes[node].process.as_mut();
                    if process.is_some_and(|process| process.pulls.insert(to)) {
                        let delay = Duration::from_micros(self.rng.below(self.plan.wake_micros));
                        self.schedule_pull(node, to, delay);
                    }
                }
            }
        }
        self.check_dropped(node, &dropped);
        if let Some(life) = self.life(node).filter(|_| !after.is_empty()) {
            // The thread may be held up between its turn and the rest of it. Turns of other threads
            // come in between, as they do without the lock.
            let late = Duration::from_micros(self.rng.below(self.plan.wake_micros));
            let after = Box::new(after);
            self.scheduler.after(late, SimEvent::Complete { node, life, after });
        }
    }

    /// The rest of a turn: stamped writes become readable, and answers go to their inboxes.
    pub fn complete(&mut self, node: usize, after: AfterStep) {
        let Some(process) = &self.nodes[node].process else { return };
        after.complete(&process.writer.store(), |_| {});
        self.wake_loops(node);
    }

    /// A message leaves its process.
    pub fn post(&mut self, node: usize, envelope: Envelope) {
        self.check_vote(&envelope);
        self.check_versions(node, &envelope);
        let (to, term) = (envelope.to, envelope.term);
        self.note(node, [4, u64::from(to.0), term], || {
            format!("says to {}", words::envelope(to, &envelope))
        });
        self.send(envelope);
    }

    /// Queues work for the apply thread.
    fn hand_to_apply(&mut self, node: usize, work: ApplyWork) {
        self.check_apply(node, &work);
        let Some(process) = &mut self.nodes[node].process else { return };
        process.apply_queue.push_back(work);
        if !std::mem::replace(&mut process.apply_is_busy, true) {
            self.schedule_apply(node);
        }
    }

    pub fn schedule_apply(&mut self, node: usize) {
        let Some(life) = self.life(node) else { return };
        let at = self.scheduler.now()
            + Duration::from_micros(1 + self.rng.below(self.plan.apply_micros));
        self.scheduler.at(at, SimEvent::Apply { node, life });
    }

    /// The apply thread takes the next work from its queue.
    pub fn apply_next(&mut self, node: usize) {
        let process = self.nodes[node].process.as_mut();
        let Some(process) = process.filter(|it| !it.cold.is_waiting) else { return };
        let work = process.apply_queue.pop_front();
        process.apply_is_busy = !process.apply_queue.is_empty();
        let work = work.and_then(|work| process.cold.held.admit(work, &process.writer));
        self.apply_work(node, work, true);
    }

    /// The apply thread replaces damaged values, and goes on with the work that they have held up.
    pub fn heal(&mut self, node: usize, copies: Vec<GoodCopy>) {
        let Some(process) = &mut self.nodes[node].process else { return };
        for good in copies {
            self.coverage.healed_keys += u64::from(process.writer.take_copy(good));
        }
        while let Some(process) = &mut self.nodes[node].process
            && let Some(work) = process.cold.held.retry(&process.writer)
        {
            self.apply_work(node, Some(work), false);
            if self.nodes[node].process.as_ref().is_some_and(|it| it.writer.blocked().is_some()) {
                break;
            }
        }
    }

    /// Work that `is_queued` may go back into the queue, to wait for memory.
    fn apply_work(&mut self, node: usize, work: Option<ApplyWork>, is_queued: bool) {
        let now = self.local(node);
        let Some(process) = &mut self.nodes[node].process else { return };
        let mut answers = Answers::default();
        match work {
            Some(ApplyWork::Entries(entries)) => {
                self.apply_entries(node, &entries, is_queued, &mut answers)
            }
            Some(ApplyWork::Stored(wanted)) => match self.read_stored(node, wanted) {
                Some(entries) => self.apply_entries(node, &entries, is_queued, &mut answers),
                None => self.exit(node, "the log cannot be replayed"),
            },
            Some(ApplyWork::Read(index, reply_to)) => {
                process.parked_reads.park(now, index, reply_to, &mut answers);
            }
            Some(ApplyWork::RefuseReads(reason)) => {
                process.parked_reads.refuse(reason, &mut answers);
            }
            Some(ApplyWork::Restore(snapshot)) => {
                self.restore(node, *snapshot, &mut answers);
                self.wake_for_progress(node);
            }
            Some(ApplyWork::Snapshot(meta)) => self.take_snapshot(node, meta),
            None => {}
        }
        let Some(process) = &mut self.nodes[node].process else { return };
        process.parked_reads.wake(process.writer.applied().index, &mut answers);
        let busy = process.apply_is_busy && is_queued;
        if self.plan.has(Feature::Eviction) {
            self.note_evictable(node);
        }
        answers.deliver();
        self.wake_loops(node);
        self.wake_search(node);
        if busy {
            self.schedule_apply(node);
        }
    }

    fn apply_entries(
        &mut self,
        node: usize,
        entries: &[Entry],
        may_wait: bool,
        answers: &mut Answers,
    ) {
        if let Some(start) = &self.nodes[node].traced_start {
            entries.iter().for_each(|entry| start.meet_entry(entry.index));
        }
        for (at, entry) in entries.iter().enumerate() {
            if may_wait && !self.free_memory(node) {
                let Some(process) = &mut self.nodes[node].process else { break };
                process.apply_queue.push_front(ApplyWork::Entries(entries[at..].to_vec()));
                process.cold.is_waiting = true;
                self.note(node, [53, entry.index, 0], || "waits for its snapshot".to_owned());
                break;
            }
            self.strike_doomed_value(node, entry);
            self.load_ahead(node, entries);
            self.apply_entry(node, entry, answers);
            if let Some(process) = &mut self.nodes[node].process
                && process.writer.blocked().is_some()
            {
                process.cold.held.put_back(entries, &process.writer);
                break;
            }
            self.check_resident_bytes(node);
            self.spill_now_and_then(node);
        }
        self.load_ahead(node, &[]);
        self.wake_for_progress(node);
    }

    /// The apply thread replaces the store by a peer's snapshot.
    fn restore(&mut self, node: usize, snapshot: Snapshot, answers: &mut Answers) {
        let meta = snapshot.meta();
        let (digest, spoilt) = (self.digest_at(meta.index), self.spoil_snapshot(snapshot));
        self.note(node, [6, meta.index, 0], || format!("restores {}", words::meta(&meta)));
        let Some(process) = &mut self.nodes[node].process else { return };
        process.writer.restore(spoilt);
        process.digest = digest;
        process.snapshot = meta.index;
        let Process { shell, writer, cold, .. } = process;
        cold.policy.forget_state(&writer.store());
        cold.look_ahead = LookAhead::default();
        let dropped_snapshots = cold.held.clear();
        shell.restored(writer.latest(), |id| writer.lost_result(id), answers);
        self.publish_changes(node);
        dropped_snapshots.iter().for_each(|_| self.step(node, vec![Input::SnapshotFailed]));
    }

    /// Passes the changes of the latest entry or snapshot to blocked clients and to the feed, as
    /// `node/workers/apply.rs` does.
    pub fn publish_changes(&mut self, node: usize) {
        let Some(Process { writer, pops, feed, storage, .. }) = &mut self.nodes[node].process
        else {
            return;
        };
        if let Some(kept) = &storage.kept_flushes {
            kept.note(writer);
        }
        let (index, changes) = (writer.applied().index, writer.changes());
        // A server also checks all blocked clients after a flush. Simulated clients flush only a
        // database in which no client blocks.
        if changes.iter().any(|change| change.event == Event::Load) {
            pops.get_mut().all_changed();
        } else if self.mutant != Some(Mutant::FilledUnseen) {
            pops.get_mut().changed(changes.iter().map(|change| &change.key));
        }
        if writer.changes_are_bare() {
            feed.restart(index);
        } else {
            drop(feed.add(index, changes));
        }
    }

    /// A thread wakes up for a deadline, which may have moved in the meantime.
    pub fn timer(&mut self, node: usize, timer: Timer) {
        let (now, wall) = (self.local(node), self.wall(node));
        let Some(process) = &mut self.nodes[node].process else { return };
        process.timers[timer.place()] = None;
        let inputs = match timer {
            Timer::Alarm(alarm) if now >= process.shell.replica().deadline(alarm) => {
                if alarm == Alarm::Drain && process.shell.replica().is_commit_broadcast_due(now) {
                    self.coverage.commit_broadcasts += 1;
                }
                if alarm == Alarm::Drain && process.shell.replica().is_read_hedge_due(now) {
                    self.coverage.thrifty_reads += 1;
                }
                if alarm == Alarm::Heartbeat {
                    let ticket = process.uploads.heartbeat(now, &process.shell.replica().status());
                    // As in a server, a new ticket travels with the next heartbeat.
                    vec![Input::Clock(wall), process.measure_store(), Input::Alarm(alarm), ticket]
                } else {
                    vec![Input::Alarm(alarm)]
                }
            }
            Timer::Alarm(_) => Vec::new(),
            Timer::Detector => {
                let liveness = Liveness::Suspected;
                process.detector.set_timeout(process.shell.replica().timeouts().election);
                let overdue = process.detector.overdue(now).into_iter();
                overdue.map(|peer| Input::Peer { peer, liveness }).collect()
            }
        };
        // The deadline has moved: wait for the new one.
        if inputs.is_empty() {
            return self.schedule_timers(node);
        }
        self.note(node, [9, timer.place() as u64, 0], || words::inputs(&inputs));
        self.step(node, inputs);
        if !matches!(timer, Timer::Alarm(Alarm::Heartbeat)) {
            return;
        }
        let has_bound = self.plan.settings.memory_max > 0 || self.plan.has(Feature::FullDisks);
        let is_pressed = has_bound
            || self.plan.has(Feature::HeavyTransactions)
            || self.plan.has(Feature::ValueFiles)
            || self.plan.has(Feature::Suggestions);
        if is_pressed {
            self.press_memory(node);
        }
        self.trim_flushes(node);
        self.tend_at_heartbeat(node);
        self.measure_space(node);
    }

    /// Schedules an event for each deadline of a node that has none yet, or none so early. Threads
    /// wake up late, so the event comes a little later than the deadline.
    pub fn schedule_timers(&mut self, node: usize) {
        let alarms = [Alarm::Heartbeat, Alarm::Election, Alarm::Drain].map(Timer::Alarm);
        for timer in alarms.into_iter().chain([Timer::Detector]) {
            let Some(process) = &mut self.nodes[node].process else { return };
            let deadline = match timer {
                Timer::Alarm(alarm) => Some(process.shell.replica().deadline(alarm)),
                Timer::Detector => process.detector.deadline(),
            };
            let deadline = deadline.filter(|at| *at < Now(u64::MAX));
            let slot = &mut process.timers[timer.place()];
            let Some(at) = deadline.filter(|at| slot.is_none_or(|due| *at < due)) else { continue };
            *slot = Some(at);
            let life = process.life;
            let at = self.globally(node, at).max(self.scheduler.now());
            let late = Duration::from_micros(1 + self.rng.below(self.plan.wake_micros));
            self.scheduler.at(at + late, SimEvent::Timer { node, life, timer });
        }
    }
}
