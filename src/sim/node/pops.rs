//! The thread of a node that pops for clients that wait for elements, with the real
//! [`WaitingPops`](nodesync_service::WaitingPops): `node/workers/pop.rs` does the same with a
//! thread that waits.

use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Entry, UnixTime};
use nodesync_groups::GroupInput;
use nodesync_service::{
    Answer, Inbox, PopWakeups, PopWork, ReplyTo, Ticket, other_proposer, own_request,
};

use super::handle::Node;
use super::threads::Threads;
use crate::scheduler::short_delay;
use crate::state::sleepers::Sleeper;
use crate::state::{ReadOwner, SimClient, SimEvent};

/// Gives an inbox the properties of a real node's blocked clients.
struct PopInbox(Arc<dyn Inbox>);

impl Inbox for PopInbox {
    fn put(&self, ticket: Ticket, answer: Answer) -> bool {
        self.0.put(ticket, answer)
    }

    fn wake(&self) {
        self.0.wake();
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn outlasts_outages(&self) -> bool {
        true
    }
}

impl Node<'_> {
    /// The thread of a node that pops for its clients wakes up.
    pub fn pop_for_clients(&mut self) {
        let wall = UnixTime(self.wall() / 1_000);
        let mut jobs = Vec::new();
        let has_asked = self.turn(|process, now| {
            process.pops_at = None;
            let waker = process.woken.waker(Sleeper::Pops);
            let PopWork { requests, wants, reads } =
                process.pops.borrow_mut().next_work(now, &process.writer.store(), wall, &waker);
            jobs = reads;
            if let Some(thread) = process.groups.as_ref().filter(|_| !wants.is_empty()) {
                thread.inbox.push(GroupInput::Wants(wants));
            }
            let has_asked = !requests.is_empty();
            for (ticket, request) in requests {
                let inbox = Arc::new(PopInbox(Arc::clone(&process.pop_inbox) as _));
                process.shell.ask(now, request, ReplyTo { inbox, ticket, deadline: Now(u64::MAX) });
            }
            has_asked
        });
        jobs.into_iter()
            .for_each(|(key, job)| self.threads().submit_read(job, ReadOwner::Pops(key)));
        if has_asked == Some(true) && !self.nemesis.is_calm() && self.rng.chance(1, 4) {
            self.lose_waiting_client();
        }
        self.threads().wake_pops();
        self.threads().wake_groups();
    }

    /// A client that waits for an element leaves soon, while one is on its way.
    fn lose_waiting_client(&mut self) {
        let waits = |client: &SimClient| {
            let connection = client.connection?;
            let request = *client.open.front()?;
            let is_here = self.connections[connection].node == self.position;
            (is_here && self.load.requests[request].awaits_element())
                .then_some(SimEvent::HangUp { connection, request })
        };
        let mut leaving: Vec<SimEvent> = self.load.clients.iter().filter_map(waits).collect();
        if !leaving.is_empty() {
            let event = leaving.swap_remove(self.rng.below(leaving.len() as u64) as usize);
            let at = self.scheduler.now() + short_delay(self.rng, 5);
            self.scheduler.at(at, event);
        }
    }
}

impl Threads<'_> {
    /// A node has applied an entry, whose pops may change the turns.
    pub(super) fn note_pops(&mut self, entry: &Entry) {
        let now = self.local();
        let id = self.machine.id;
        let Some(process) = &self.machine.process else { return };
        let proposer = other_proposer(entry, own_request(entry, id, process.life));
        process.pops.borrow_mut().note_pops(now, proposer, process.writer.pop_attempts());
    }

    /// Gives the elements that have come to the clients that wait for them, and lets the thread
    /// wake up if there is work for it.
    pub(super) fn wake_pops(&mut self) {
        let node = self.position;
        let now = self.local();
        let Some(process) = &mut self.machine.process else { return };
        let mut served = process.pops.borrow_mut().take_settled();
        for (ticket, answer) in std::mem::take(&mut *process.pop_inbox.0.lock()) {
            let PopWakeups { woken, doubtful } =
                process.pops.borrow_mut().answered(now, ticket, answer);
            served.extend(woken);
            self.coverage.popped += 1;
            if doubtful > 0 {
                self.lossy.insert((node, process.life));
            }
        }
        let next_at = process.pops.borrow().next_at();
        let life = process.life;
        served.into_iter().for_each(|connection| self.has_turn_soon(connection));
        let Some(at) = next_at.map(|at| self.machine.clock.true_time(at).max(self.scheduler.now()))
        else {
            return;
        };
        let Some(process) = &mut self.machine.process else { return };
        if process.pops_at.is_none_or(|pops_at| at < pops_at) {
            process.pops_at = Some(at);
            let late = Duration::from_micros(self.rng.below(self.plan.wake_micros));
            self.scheduler.at(at + late, SimEvent::Pop { node, life });
        }
    }
}
