//! The loops that serve a node's clients, with the real [`Coalescer`](nodesync_service::Coalescer):
//! `node/frontend/loops.rs` does the same with sockets. A seed chooses whether all clients of a
//! node share one or two loops, or each client has a loop of its own, as if by a thread.
//!
//! A loop sleeps until bytes or answers come or a deadline passes, and wakes up a little late. The
//! requests that become ready in the meantime are coalesced, and join those that other loops
//! have delayed.

use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Write};
use nodesync_groups::GroupInput;
use nodesync_service::{Answer, ClientAnswer, HeldIndexes, ReplyTo, Request, SharedAnswer, Ticket};

use super::handle::Node;
use super::threads::Threads;
use crate::features::Feature;
use crate::mutant::Mutant;
use crate::state::sleepers::Sleeper;
use crate::state::{ClientLoop, ClientLoops, Process, SimConnection, SimEvent};

impl Node<'_> {
    /// Wakes the connections that wait for the progress of a node.
    pub(super) fn wake_for_progress(&mut self) {
        let Some(process) = &self.machine.process else { return };
        for connection in process.awaiting_progress.take() {
            self.coverage.wake_ups += 1;
            let owner = self.connections[connection].node;
            self.threads_at(owner).has_turn_soon(connection);
        }
    }

    /// Wakes the connections whose WAIT or WAITAOF has reached its goal.
    pub(super) fn wake_for_replicas(&mut self) {
        let waits = |process: &&Process| !process.awaiting_replicas.borrow().is_empty();
        let Some(process) = self.machine.process.as_ref().filter(waits) else { return };
        let held = HeldIndexes::of(&process.shell.replica().status());
        let woken = process.awaiting_replicas.borrow_mut().reached(&held);
        for connection in woken {
            let owner = self.connections[connection].node;
            self.threads_at(owner).has_turn_soon(connection);
        }
    }

    /// A loop takes its turn: it takes answers in, serves the connections that may go on, and sends
    /// their requests coalesced.
    pub fn loop_turn(&mut self, place: usize) {
        let now = self.scheduler.now();
        let Some(client_loop) = self.machine.loop_mut(place) else { return };
        // An earlier turn may have done the work of this one, and have asked for a later one. The
        // turns of a paused node come late.
        if client_loop.turn_at.is_none_or(|turn_at| turn_at > now) {
            return;
        }
        client_loop.turn_at = None;
        let answers = mem::take(&mut *client_loop.inbox.0.lock());
        for (ticket, answer) in answers {
            self.take_answer(place, ticket, answer);
        }
        let ready =
            self.machine.loop_mut(place).map(|client_loop| mem::take(&mut client_loop.ready));
        let mut requests = 0;
        for connection in ready.unwrap_or_default() {
            let commits = self.oracle.commits();
            while let Some((request, requester)) = self.serve(connection)
                && let Some(loops) = self.machine.loops_mut()
            {
                if matches!(request, Request::Read) {
                    loops.all[place].client_floors.insert((connection, requester.tag), commits);
                }
                let needs_tick = matches!(request, Request::ReadAfterTick);
                loops.coalescer.add(requester, request);
                self.coverage.reads_after_ticks += u64::from(needs_tick);
                requests += 1;
            }
        }
        // Only now is it certain that several clients have asked.
        if requests > 1 {
            self.coverage.coalesced += requests;
        }
        self.cancel_overdue();
        self.ask_shell();
        if self.machine.loops_mut().is_some_and(|it| it.coalescer.gathered() > 0) {
            self.coverage.exercise(Feature::CommitDelays);
        }
        let Some(deadline) =
            self.machine.loops_mut().and_then(|loops| loops.coalescer.deadline(place))
        else {
            return;
        };
        // Sleep until the first request is overdue, or a delay ends.
        let late = Duration::from_micros(1 + self.rng.below(self.plan.wake_micros));
        let at = self.machine.clock.true_time(deadline).max(self.scheduler.now()) + late;
        self.threads().schedule_loop(place, at);
    }

    /// Sends the coalesced requests to the shell, in one turn.
    fn ask_shell(&mut self) {
        let commits = self.oracle.commits();
        let unconfirmed = self.mutant == Some(Mutant::ReadWithoutQuorum);
        self.turn(|Process { shell, loops, writer, .. }, now| {
            let ClientLoops { coalescer, read_floors, stamp_floors, .. } = loops;
            coalescer.set_cluster(&writer.store(), shell.replica().committed_members().level());
            coalescer.ask(now, |requests| {
                let ask = |(request, reply_to): (Request, ReplyTo)| {
                    if matches!(request, Request::Read) {
                        read_floors.insert(reply_to.ticket, commits);
                        if unconfirmed {
                            reply_to.inbox.put(reply_to.ticket, Answer::MayRead);
                        }
                    }
                    if matches!(request, Request::Stamp(_)) {
                        stamp_floors.insert(reply_to.ticket, writer.latest().version);
                    }
                    shell.ask(now, request, reply_to)
                };
                requests.into_iter().map(ask).collect::<Vec<_>>()
            });
        });
        if unconfirmed {
            self.threads().wake_loops();
        }
    }

    /// Cancels the requests whose time is over.
    fn cancel_overdue(&mut self) {
        let answers = self.turn(|Process { shell, loops, .. }, now| {
            loops.coalescer.take_overdue(now).cancel(|handle| shell.cancel(now, handle))
        });
        if let Some(mut answers) = answers.filter(|answers| !answers.is_empty()) {
            answers.deliver();
            self.threads().wake_loops();
        }
    }

    /// A loop takes an answer out of its inbox.
    fn take_answer(&mut self, place: usize, ticket: Ticket, answer: Answer) {
        let node = self.position;
        let Some(Process { writer, loops, .. }) = &mut self.machine.process else { return };
        let applied = writer.applied().index;
        let floor = loops.read_floors.get(&ticket).copied();
        let stamp_floor = loops.stamp_floors.remove(&ticket).unwrap_or_default();
        let stamped = loops.stamped.remove(&ticket).unwrap_or_else(|| Vec::new().into());
        // `None`: the request was cancelled.
        let Some(answer) = loops.coalescer.answered(place, ticket, answer) else { return };
        if loops.coalescer.clients_awaiting(ticket) > 0 {
            self.coverage.shared_by_loops += 1;
        } else {
            loops.read_floors.remove(&ticket);
        }
        let client_loop = &mut loops.all[place];
        // No client may have joined the request after it was sent.
        let reads = answer.requesters().iter().map(|it| (it.client.key, it.tag));
        let of_clients = reads.filter_map(|read| client_loop.client_floors.remove(&read));
        let floor = floor.map(|floor| of_clients.fold(floor, Index::max));
        // Linearizability of reads (thesis §6.4): the store must cover all that any node knew to be
        // committed when the read was requested.
        if matches!(answer.answer(), Answer::MayRead)
            && let Some(floor) = floor.filter(|floor| *floor > applied)
            && self.mutant != Some(Mutant::ReadWithoutQuorum)
        {
            let how = format!("#{node} has applied {applied}, a read was requested at {floor}");
            return self.journal.fail("a read covers what was committed before it", how);
        }
        if let Some(write) = stamped.iter().find(|write| write.version() <= stamp_floor) {
            let how = format!("#{node}: {write:?} after {stamp_floor:?}");
            return self
                .journal
                .fail("an eventual write is newer than what its node has applied", how);
        }
        self.settle(place, answer, &stamped);
    }

    /// Splits an answer among its connections, which may go on at once.
    fn settle(&mut self, place: usize, answer: SharedAnswer, writes: &[Write]) {
        let node = self.position;
        let mut rest = writes;
        let requesters = answer.split(|requester, own_answer| {
            let count = match &own_answer {
                // They were forwarded to another group as strong writes.
                ClientAnswer::Stamped { by: None, .. }
                    if self.membership.is_some() && writes.is_empty() =>
                {
                    0
                }
                ClientAnswer::Stamped { existed, .. } => existed.len(),
                _ => 0,
            };
            let Some((own, others)) = rest.split_at_checked(count) else {
                let how = format!("#{node}: {count} of {} writes", rest.len());
                return self.journal.fail("each stamped write has one answer", how);
            };
            rest = others;
            if self.plan.loops > 0 {
                self.coverage.answered_by_loops += 1;
            } else {
                self.coverage.answered_by_threads += 1;
            }
            self.answered(requester, own_answer, own);
            if let Some(client_loop) = self.machine.loop_mut(place) {
                client_loop.ready.insert(requester.client.key);
            }
        });
        if let Some(loops) = self.machine.loops_mut() {
            loops.coalescer.reuse(requesters);
        }
        let now = self.scheduler.now();
        self.threads().schedule_loop(place, now);
    }
}

impl Threads<'_> {
    /// A connection may go on: its loop wakes up soon.
    pub(super) fn has_turn_soon(&mut self, connection: usize) {
        self.has_turn_after(connection, Duration::ZERO);
    }

    /// A connection may go on after a while.
    pub(super) fn has_turn_after(&mut self, connection: usize, delay: Duration) {
        let SimConnection { node: owner, client_loop: place, .. } = self.connections[connection];
        assert_eq!(owner, self.position, "a loop serves only the connections of its node");
        if let Some(client_loop) = self.machine.loop_mut(place) {
            client_loop.ready.insert(connection);
        }
        let late = Duration::from_micros(self.rng.below(self.plan.wake_micros));
        self.schedule_loop(place, self.scheduler.now() + delay + late);
    }

    /// Wakes the loops that answers have come for.
    pub(super) fn wake_loops(&mut self) {
        self.wake_pops();
        self.wake_scripts();
        let Some(process) = &self.machine.process else { return };
        let has_answers = |client_loop: &ClientLoop| !client_loop.inbox.0.lock().is_empty();
        let all = &process.loops.all;
        let woken: Vec<usize> = (0..all.len()).filter(|&place| has_answers(&all[place])).collect();
        for place in woken {
            let late = Duration::from_micros(self.rng.below(self.plan.wake_micros));
            self.schedule_loop(place, self.scheduler.now() + late);
        }
    }

    /// Gives a turn to the threads and connections that the working memory has woken.
    pub fn wake_sleepers(&mut self) {
        let Some(process) = &self.machine.process else { return };
        let (node, life) = (self.position, process.life);
        for sleeper in process.woken.take() {
            match sleeper {
                Sleeper::Connection(connection) => self.has_turn_soon(connection),
                Sleeper::Scripts => self.schedule_scripts(self.scheduler.now()),
                Sleeper::Pops => self.scheduler.at_once(SimEvent::Pop { node, life }),
                Sleeper::Groups => {
                    self.machine.tell_groups(GroupInput::Loaded);
                    self.wake_groups();
                }
            }
        }
    }

    /// Gives a loop a turn at `at`, unless it has an earlier one.
    fn schedule_loop(&mut self, place: usize, at: Now) {
        let Some(life) = self.machine.life() else { return };
        let Some(client_loop) = self.machine.loop_mut(place) else { return };
        if client_loop.turn_at.is_none_or(|turn_at| at < turn_at) {
            client_loop.turn_at = Some(at);
            self.scheduler
                .at(at, SimEvent::LoopTurn { node: self.position, life, client_loop: place });
        }
    }
}
