//! The loops that serve a node's clients, with the real [`Coalescer`](nodesync_service::Coalescer):
//! `node/frontend/loops.rs` does the same with sockets. A seed chooses whether all clients of a
//! node share one or two loops, or each client has a loop of its own, as if by a thread.
//!
//! A loop sleeps until bytes or answers come or a deadline passes, and wakes up a little late. The
//! requests that become ready in the meantime are coalesced.

use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Write};
use nodesync_service::{
    Answer, ClientAnswer, Inbox as _, ReplyTo, Request, SharedAnswer, Taken, Ticket,
};

use crate::features::Feature;
use crate::mutant::Mutant;
use crate::state::{ClientLoop, Process, SimConnection, SimEvent};
use crate::world::World;

impl World {
    /// Chooses the loop that serves a new connection, by its place in the process.
    pub fn loop_for(&mut self, node: usize, connection: usize) -> usize {
        if self.plan.loops > 0 {
            return connection % self.plan.loops;
        }
        // A thread for each client.
        let client_loop = ClientLoop::new(&self.plan);
        let Some(process) = &mut self.nodes[node].process else { return 0 };
        process.loops.push(client_loop);
        process.loops.len() - 1
    }

    fn loop_mut(&mut self, node: usize, place: usize) -> Option<&mut ClientLoop> {
        self.nodes[node].process.as_mut()?.loops.get_mut(place)
    }

    /// A connection may go on: its loop wakes up soon.
    pub fn has_turn_soon(&mut self, connection: usize) {
        self.has_turn_after(connection, Duration::ZERO);
    }

    /// A connection may go on after a while.
    pub fn has_turn_after(&mut self, connection: usize, delay: Duration) {
        let SimConnection { node, client_loop: place, .. } = self.connections[connection];
        if let Some(client_loop) = self.loop_mut(node, place) {
            client_loop.ready.insert(connection);
        }
        let late = Duration::from_micros(self.rng.below(self.plan.wake_micros));
        self.schedule_loop(node, place, self.scheduler.now() + delay + late);
    }

    /// Wakes the connections that wait for the progress of a node.
    pub fn wake_for_progress(&mut self, node: usize) {
        let Some(process) = &self.nodes[node].process else { return };
        for connection in process.awaiting_progress.take() {
            self.coverage.wake_ups += 1;
            self.has_turn_soon(connection);
        }
    }

    /// Wakes the loops that answers have come for.
    pub fn wake_loops(&mut self, node: usize) {
        self.wake_pops(node);
        self.wake_scripts(node);
        let Some(process) = &self.nodes[node].process else { return };
        let has_answers = |client_loop: &ClientLoop| !client_loop.inbox.0.lock().is_empty();
        let woken: Vec<usize> =
            (0..process.loops.len()).filter(|&place| has_answers(&process.loops[place])).collect();
        for place in woken {
            let late = Duration::from_micros(self.rng.below(self.plan.wake_micros));
            self.schedule_loop(node, place, self.scheduler.now() + late);
        }
    }

    /// Gives a loop a turn at `at`, unless it has an earlier one.
    fn schedule_loop(&mut self, node: usize, place: usize, at: Now) {
        let Some(life) = self.life(node) else { return };
        let Some(client_loop) = self.loop_mut(node, place) else { return };
        if client_loop.turn_at.is_none_or(|turn_at| at < turn_at) {
            client_loop.turn_at = Some(at);
            self.scheduler.at(at, SimEvent::LoopTurn { node, life, client_loop: place });
        }
    }

    /// A loop takes its turn: it takes answers in, serves the connections that may go on, and sends
    /// their requests coalesced.
    pub fn loop_turn(&mut self, node: usize, place: usize) {
        let now = self.scheduler.now();
        let Some(client_loop) = self.loop_mut(node, place) else { return };
        // An earlier turn may have done the work of this one, and have asked for a later one. The
        // turns of a paused node come late.
        if client_loop.turn_at.is_none_or(|turn_at| turn_at > now) {
            return;
        }
        client_loop.turn_at = None;
        let answers = mem::take(&mut *client_loop.inbox.0.lock());
        for (ticket, answer) in answers {
            self.take_answer(node, place, ticket, answer);
        }
        let ready = self.loop_mut(node, place).map(|client_loop| mem::take(&mut client_loop.ready));
        let mut requests = 0;
        for connection in ready.unwrap_or_default() {
            let commits = self.oracle.commits();
            while let Some((request, requester)) = self.serve(connection)
                && let Some(client_loop) = self.loop_mut(node, place)
            {
                if matches!(request, Request::Read) {
                    client_loop.client_floors.insert((connection, requester.tag), commits);
                }
                let needs_tick = matches!(request, Request::ReadAfterTick);
                client_loop.coalescer.add(requester, request);
                self.coverage.reads_after_ticks += u64::from(needs_tick);
                requests += 1;
            }
        }
        // Only now is it certain that several clients have asked.
        if requests > 1 {
            self.coverage.coalesced += requests;
        }
        self.cancel_overdue(node, place);
        self.ask_shell(node, place);
        if self.loop_mut(node, place).is_some_and(|it| it.coalescer.gathered() > 0) {
            self.coverage.exercise(Feature::CommitDelays);
        }
        let Some(deadline) =
            self.loop_mut(node, place).and_then(|client_loop| client_loop.coalescer.deadline())
        else {
            return;
        };
        // Sleep until the first request is overdue, or a delay ends.
        let late = Duration::from_micros(1 + self.rng.below(self.plan.wake_micros));
        let at = self.globally(node, deadline).max(self.scheduler.now()) + late;
        self.schedule_loop(node, place, at);
    }

    /// Sends the coalesced requests to the shell, in one turn.
    fn ask_shell(&mut self, node: usize, place: usize) {
        let commits = self.oracle.commits();
        let unconfirmed = self.mutant == Some(Mutant::ReadWithoutQuorum);
        self.turn(node, |Process { shell, loops, writer, .. }, now| {
            let Some(client_loop) = loops.get_mut(place) else { return };
            let ClientLoop { coalescer, read_floors, stamp_floors, inbox, .. } = client_loop;
            coalescer.set_cluster(&writer.store(), shell.replica().committed_members().level());
            coalescer.ask(now, |requests| {
                let ask = |(request, reply_to): (Request, ReplyTo)| {
                    if matches!(request, Request::Read) {
                        read_floors.insert(reply_to.ticket, commits);
                        if unconfirmed {
                            inbox.put(reply_to.ticket, Answer::MayRead);
                        }
                    }
                    if matches!(request, Request::Stamp(_)) {
                        stamp_floors.insert(reply_to.ticket, writer.latest().version);
                    }
                    shell.ask(now, request, reply_to)
                };
                requests.into_iter().map(ask).collect()
            });
        });
        if unconfirmed {
            self.wake_loops(node);
        }
    }

    /// Cancels the requests whose time is over.
    fn cancel_overdue(&mut self, node: usize, place: usize) {
        let answers = self.turn(node, |Process { shell, loops, .. }, now| {
            let Some(ClientLoop { coalescer, .. }) = loops.get_mut(place) else {
                return Vec::new();
            };
            coalescer.cancel_overdue(now, |handle| shell.cancel(now, handle))
        });
        for answer in answers.unwrap_or_default() {
            self.settle(node, place, answer, &[]);
        }
    }

    /// A loop takes an answer out of its inbox.
    fn take_answer(&mut self, node: usize, place: usize, ticket: Ticket, answer: Answer) {
        let Some(process) = &mut self.nodes[node].process else { return };
        let applied = process.writer.applied().index;
        let Some(client_loop) = process.loops.get_mut(place) else { return };
        let floor = client_loop.read_floors.remove(&ticket);
        let stamp_floor = client_loop.stamp_floors.remove(&ticket).unwrap_or_default();
        let stamped = client_loop.stamped.remove(&ticket).unwrap_or_else(|| Vec::new().into());
        // `None`: the request was cancelled.
        let Some(answer) = client_loop.coalescer.answered(ticket, answer) else { return };
        // No client may have joined the request after it was sent.
        let reads = answer.requesters().iter().map(|it| (it.client, it.tag));
        let of_clients = reads.filter_map(|read| client_loop.client_floors.remove(&read));
        let floor = floor.map(|floor| of_clients.fold(floor, Index::max));
        // Linearizability of reads (thesis §6.4): the store must cover all that any node knew to be
        // committed when the read was requested.
        if matches!(answer.answer(), Answer::MayRead)
            && let Some(floor) = floor.filter(|floor| *floor > applied)
            && self.mutant != Some(Mutant::ReadWithoutQuorum)
        {
            let how = format!("#{node} has applied {applied}, a read was requested at {floor}");
            return self.fail("a read covers what was committed before it", how);
        }
        if let Some(write) = stamped.iter().find(|write| write.version() <= stamp_floor) {
            let how = format!("#{node}: {write:?} after {stamp_floor:?}");
            return self.fail("an eventual write is newer than what its node has applied", how);
        }
        self.settle(node, place, answer, &stamped);
    }

    /// Splits an answer among its connections, which may go on at once.
    fn settle(&mut self, node: usize, place: usize, answer: SharedAnswer, writes: &[Write]) {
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
                return self.fail("each stamped write has one answer", how);
            };
            rest = others;
            if self.plan.loops > 0 {
                self.coverage.answered_by_loops += 1;
            } else {
                self.coverage.answered_by_threads += 1;
            }
            self.answered(requester, own_answer, own);
            if let Some(client_loop) = self.loop_mut(node, place) {
                client_loop.ready.insert(requester.client);
            }
        });
        if let Some(client_loop) = self.loop_mut(node, place) {
            client_loop.coalescer.reuse(requesters);
        }
        self.schedule_loop(node, place, self.scheduler.now());
    }

    /// Remembers the stamped writes of a client of this node until it has its answer.
    pub fn note_stamped(&mut self, node: usize, taken: &Taken) {
        if let Some(reply_to) = &taken.reply_to
            && let Some(client_loop) = self.loop_of(node, reply_to)
        {
            client_loop.stamped.insert(reply_to.ticket, taken.writes.clone());
        }
    }

    /// The commits known to any node when this read was requested.
    pub fn read_floor(&mut self, node: usize, reply_to: &ReplyTo) -> Option<Index> {
        self.loop_of(node, reply_to)?.read_floors.get(&reply_to.ticket).copied()
    }

    /// The loop that an answer goes to.
    fn loop_of(&mut self, node: usize, reply_to: &ReplyTo) -> Option<&mut ClientLoop> {
        let process = self.nodes[node].process.as_mut()?;
        process.loops.iter_mut().find(|client_loop| client_loop.coalescer.is_addressed(reply_to))
    }
}
