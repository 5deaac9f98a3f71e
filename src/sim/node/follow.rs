//! The follow thread of a node, with the real [`Follower`]: `node/workers/follow.rs` does the same
//! with a socket. `psync` and `rdb` have tests of their own for the bytes of handshake and copy.

use std::sync::Arc;
use std::time::Duration;

use nodesync_base::types::UnixTime;
use nodesync_protocol::psync::Resync;
use nodesync_protocol::{Limits, ReplicationTranslator};
use nodesync_service::{Follower, FollowerAction, Inbox, ReplyTo, Request};

use super::handle::Node;
use crate::node::connections::server_info;
use crate::state::SimEvent;
use crate::state::source::FollowThread;

/// The time between two looks at a proposal that is under way, or at a silent connection.
const LOOK: Duration = Duration::from_millis(2);

/// The time between two looks whether a node should have the thread.
const IDLE: Duration = Duration::from_millis(40);

/// Before one in this many proposals the thread stalls, for up to [`STALL_MICROS`]. Another node
/// may lead by then.
const STALL_EVERY: u64 = 25;

const STALL_MICROS: u64 = 1_500_000;

impl Node<'_> {
    /// The follow thread of a node begins, or wakes up.
    pub fn follow(&mut self) {
        let Some(process) = &mut self.machine.process else { return };
        let life = process.life;
        let is_following = process.writer.store().following.is_following();
        let level = process.shell.replica().committed_members().level();
        let mut thread = process.follow.take();
        if thread.is_none() && is_following && self.machine.leads() {
            // The small requests of some plans would stop the link.
            let limits = Limits { request_bytes_max: 1 << 20, ..self.plan.limits.clone() };
            let translator =
                ReplicationTranslator::new(server_info(self.machine.id, &limits), level);
            let follower = Follower::new(translator);
            let inbox = Arc::default();
            let proposal = None;
            let request = None;
            let connection = None;
            thread = Some(FollowThread { follower, inbox, proposal, request, connection });
        }
        let sleep = thread.as_mut().and_then(|thread| self.step_follower(thread));
        if let Some(process) = &mut self.machine.process {
            process.follow = thread.filter(|_| sleep.is_some());
            self.scheduler
                .after(sleep.unwrap_or(IDLE), SimEvent::Follow { node: self.position, life });
        }
    }

    /// Serves the follower's next need. Returns the time until its next step; `None` if it ends.
    fn step_follower(&mut self, thread: &mut FollowThread) -> Option<Duration> {
        if let Some(commands) = thread.proposal.take() {
            let deadline = self.local() + self.plan.request_timeout;
            let inbox = Arc::clone(&thread.inbox) as Arc<dyn Inbox>;
            let request = Request::Write(commands);
            let reply_to = ReplyTo { inbox, ticket: 0, deadline };
            let handle = self.turn(|it, now| it.shell.ask(now, request, reply_to))?;
            thread.request = Some((handle, deadline));
        }
        // A node that has lost the leadership still waits, and forwards its batch to the next one.
        if let Some((handle, deadline)) = thread.request {
            let mut answer = thread.inbox.0.lock().pop().map(|(_, answer)| answer);
            if answer.is_none() && self.local() >= deadline {
                answer = self.turn(|process, now| process.shell.cancel(now, handle))?;
            }
            let Some(answer) = answer else { return Some(LOOK) };
            thread.request = None;
            thread.follower.answered(&answer);
        }
        let store = self.machine.process.as_ref().filter(|_| self.machine.leads())?.writer.store();
        let clock = UnixTime(self.wall() / 1000);
        match thread.follower.next(&store, clock) {
            FollowerAction::End => return None,
            FollowerAction::Pause(time) => return Some(time),
            FollowerAction::Propose(commands) => {
                thread.proposal = Some(commands);
                // Also in calm, when the leadership moves up the ranks.
                let is_written = self.source.as_ref().is_some_and(|source| !source.is_quiet);
                if is_written && self.rng.chance(1, STALL_EVERY) {
                    return Some(Duration::from_micros(1 + self.rng.below(STALL_MICROS)));
                }
            }
            need => self.use_source(thread, need, clock),
        }
        Some(Duration::from_micros(1 + self.rng.below(LOOK.as_micros() as u64)))
    }

    /// Serves a need that concerns the source.
    fn use_source(&mut self, thread: &mut FollowThread, need: FollowerAction, clock: UnixTime) {
        let FollowThread { follower, connection, .. } = thread;
        let Some(source) = &mut self.source else { return };
        let highest = self.oracle.source.applied();
        match (need, connection.as_mut().filter(|it| it.generation == source.generation)) {
            (FollowerAction::Connect { .. }, _) if self.scheduler.now() < source.down_until => {
                follower.lost("the connection is refused");
            }
            (FollowerAction::Connect { from }, _) => {
                let (resync, new) = source.psync(from.as_ref());
                match resync {
                    Resync::Partial(_) => self.coverage.streams_continued += 1,
                    Resync::Full(_) => self.coverage.copied_anew += u64::from(from.is_some()),
                }
                *connection = Some(new);
                follower.connected(resync);
            }
            (FollowerAction::Item, Some(connection)) => {
                follower.take_item(connection.items.pop_front(), clock);
            }
            (FollowerAction::Bytes { applied, .. }, _) if applied > highest => {
                let how = format!("offset {applied}, and nodes have applied {}", highest);
                self.journal.fail("a source is told only of what is committed", how);
            }
            (FollowerAction::Bytes { .. }, Some(connection)) => {
                // Pieces end anywhere.
                let waiting = &source.stream[connection.received..];
                let len_max = [0, 7, 100, 5_000][source.rng.below(4) as usize];
                let piece = &waiting[..waiting.len().min(len_max)];
                connection.received += piece.len();
                follower.take_bytes(piece);
            }
            _ => follower.lost("the connection is lost"),
        }
    }
}
