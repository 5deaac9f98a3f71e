//! Turns: the threads of a node step its replica, and the decisions of each turn are carried out as
//! events, in the order that [`Effects`](nodesync_raft::replica::Effects) demands.
//! `node/state/core.rs` and the workers do the same with locks and queues.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_raft::replica::detector::Liveness;
use nodesync_raft::replica::{Alarm, Envelope, Event, Input, Message, Unusable};
use nodesync_service::{AfterStep, Answer, FatalError};

use super::handle::Node;
use super::threads::Threads;
use crate::features::Feature;
use crate::oracle::Oracle;
use crate::oracle::elections::vote_in;
use crate::oracle::roles::check_successor;
use crate::state::ids::position_of;
use crate::state::{Process, SimEvent, Timer};
use crate::{Decision, Decisions, words};

impl Node<'_> {
    /// Steps a replica with these inputs, in one turn of its shell.
    pub fn step(&mut self, inputs: Vec<Input>) {
        self.turn(|process, now| {
            inputs.into_iter().for_each(|input| process.shell.step(now, input));
        });
    }

    /// One turn of a thread at a node's shell: `act` uses the shell, then the decisions are carried
    /// out. The rest of the turn, which a real thread does without the lock, follows a little
    /// later.
    /// `None` if the node has no process.
    pub fn turn<T>(&mut self, act: impl FnOnce(&mut Process, Now) -> T) -> Option<T> {
        let now = self.local();
        let process = self.machine.process.as_mut()?;
        let mut decisions = Decisions::default();
        let mut after = AfterStep::default();
        let before = process.awaited_state();
        process.shell.begin_turn();
        let result = act(process, now);
        process.shell.route(&mut decisions, &mut after);
        let has_delegated = !process.delegated_rounds.0.lock().is_empty();
        if process.awaited_state() != before {
            self.wake_for_progress();
        }
        self.wake_for_replicas();
        if has_delegated {
            self.threads().wake_scripts();
        }
        self.note_members();
        self.threads().record_status();
        self.carry_out(decisions, after);
        self.check_step();
        self.threads().schedule_timers();
        Some(result)
    }

    /// The replica cannot go on.
    fn stop_for(&mut self, failure: FatalError) {
        match failure {
            // A real node would stop. Here the run ends: the replica has found its own bug.
            FatalError::Broken(broken) => {
                self.journal.fail("the replica finds no broken invariant", broken);
            }
            // The operator's mistake is noticed.
            FatalError::Unusable(Unusable::Foreign { .. }) if self.machine.is_foreign() => {
                self.remove_foreign();
            }
            FatalError::Unusable(Unusable::Removed(id))
                if self.oracle.members().get(id).is_none() =>
            {
                self.take_out();
            }
            FatalError::Unusable(unusable) => {
                let how = format!("#{}: {unusable}", self.position);
                self.journal.fail("no directory is unusable", how);
            }
        }
    }

    fn carry_out(&mut self, Decisions(decisions): Decisions, mut after: AfterStep) {
        let node = self.position;
        if let Some(failure) = after.failure.take() {
            return self.stop_for(failure);
        }
        let now = self.scheduler.now();
        for event in std::mem::take(&mut after.events) {
            self.note([3, 0, 0], || format!("-- {}", words::event(&event)));
            if let Event::TombstonesPurged { absent } = &event {
                self.oracle.eventual.note_absentees(absent);
                if self.plan.has(Feature::Tombstones) {
                    self.coverage.exercise(Feature::Tombstones);
                }
            }
            self.journal.check(check_successor(self.machine, &event, now));
        }
        // Before any message of this turn leaves: the versions that have left earlier are a lower
        // bound for the new ones, and this turn's messages carry the new ones.
        for taken in &after.taken {
            let Oracle { eventual, log, .. } = &mut *self.oracle;
            self.journal.check(eventual.check_taken(self.machine, taken, log, now));
            self.machine.note_stamped(taken);
        }
        // Reads that go ahead at once do so at the index that the store has applied.
        let applied = self.machine.process.as_ref().map(|process| process.writer.applied());
        for (reply_to, answer) in after.answers.iter() {
            if let (Answer::MayRead, Some(applied)) = (answer, applied) {
                self.check_granted(applied.index, reply_to);
            }
        }
        let mut dropped = Vec::new();
        for decision in decisions {
            match decision {
                Decision::Persist(job) => {
                    let number = job.number;
                    let records = &job.records;
                    dropped = self.check_records(records);
                    self.note([10, number, 0], || {
                        format!("writes job {number}: {}", words::records(records))
                    });
                    self.persist(job);
                }
                Decision::Post(envelope) => self.post(envelope),
                Decision::Apply(work) => self.hand_to_apply(work),
                Decision::Pull(peer) => {
                    let to = position_of(peer);
                    let process = self.machine.process.as_mut();
                    if process.is_some_and(|process| process.pulls.insert(to)) {
                        let delay = Duration::from_micros(self.rng.below(self.plan.wake_micros));
                        self.threads().schedule_pull(to, delay);
                    }
                }
            }
        }
        self.journal.check(self.oracle.eventual.check_dropped(self.machine, &dropped));
        if let Some(life) = self.machine.life().filter(|_| !after.is_empty()) {
            // The thread may be held up between its turn and the rest of it. Turns of other threads
            // come in between, as they do without the lock.
            let late = Duration::from_micros(self.rng.below(self.plan.wake_micros));
            let after = Box::new(after);
            self.scheduler.after(late, SimEvent::Complete { node, life, after });
        }
    }

    /// A message leaves its process.
    pub(super) fn post(&mut self, envelope: Envelope) {
        if let Some(vote) = vote_in(&envelope) {
            self.journal.check(self.oracle.elections.check_vote(
                envelope.from,
                envelope.term,
                vote,
            ));
            self.threads().after_vote();
        }
        // WAIT promises its client that a follower which it counts shows the write to readers.
        if let (Message::Heartbeat(heartbeat), Some(process)) =
            (&envelope.message, &self.machine.process)
            && heartbeat.applied > process.writer.applied().index
        {
            let how = format!("#{} reports {}", self.position, heartbeat.applied);
            self.journal.fail("a node reports only entries that it has applied", how);
        }
        self.oracle.eventual.note_sent(self.position, &envelope, &self.oracle.log);
        let to = envelope.to;
        let term = envelope.term;
        self.note([4, u64::from(to.0), term], || {
            format!("says to {}", words::envelope(to, &envelope))
        });
        self.links().send(envelope);
    }

    /// A thread wakes up for a deadline, which may have moved in the meantime. True if it was the
    /// deadline of a heartbeat, and is due.
    pub fn timer(&mut self, timer: Timer) -> bool {
        let now = self.local();
        let wall = self.wall();
        let Some(process) = &mut self.machine.process else { return false };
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
                    process.writer.store().working_memory().tick();
                    let ticket = process.uploads.heartbeat(now, &process.shell.replica().status());
                    let store = process.measure_store();
                    let free = process.gauge.input(&process.writer.store());
                    // As in a server, a new ticket travels with the next heartbeat.
                    vec![Input::Clock(wall), store, free, Input::Alarm(alarm), ticket]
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
            self.threads().schedule_timers();
            return false;
        }
        self.note([9, timer.place() as u64, 0], || words::inputs(&inputs));
        self.step(inputs);
        matches!(timer, Timer::Alarm(Alarm::Heartbeat))
    }
}

impl Threads<'_> {
    /// The rest of a turn: stamped writes become readable, and answers go to their inboxes.
    pub fn complete(&mut self, after: AfterStep) {
        let Some(process) = &self.machine.process else { return };
        after.complete(&process.writer.store(), |_| {});
        self.wake_loops();
    }

    /// Schedules an event for each deadline of a node that has none yet, or none so early. Threads
    /// wake up late, so the event comes a little later than the deadline.
    pub(super) fn schedule_timers(&mut self) {
        let alarms = [Alarm::Heartbeat, Alarm::Election, Alarm::Drain].map(Timer::Alarm);
        for timer in alarms.into_iter().chain([Timer::Detector]) {
            let Some(process) = &mut self.machine.process else { return };
            let deadline = match timer {
                Timer::Alarm(alarm) => Some(process.shell.replica().deadline(alarm)),
                Timer::Detector => process.detector.deadline(),
            };
            let deadline = deadline.filter(|at| *at < Now(u64::MAX));
            let slot = &mut process.timers[timer.place()];
            let Some(at) = deadline.filter(|at| slot.is_none_or(|due| *at < due)) else { continue };
            *slot = Some(at);
            let life = process.life;
            let at = self.machine.clock.true_time(at).max(self.scheduler.now());
            let late = Duration::from_micros(1 + self.rng.below(self.plan.wake_micros));
            self.scheduler.at(at + late, SimEvent::Timer { node: self.position, life, timer });
        }
    }
}
