//! A thread that waits for its client's write sleeps twice for each request: for the bytes, and for
//! the commit. And a write that goes to Raft by itself costs three nodes a log entry. This file
//! saves both.
//!
//! The client's thread adds the write to the *coalescer*, which joins the writes of all clients
//! into one entry. It leaves the client in a [`PendingReply`], and sleeps until the client sends
//! again. The thread `reply` wakes once for each entry, and writes the replies of all its clients.
//!
//! ```text
//!  client-i ── write ──▶ coalescer ──▶ core ──▶ apply ── answer ──▶ reply ──▶ socket
//!     ▲                                                                         │
//!     └──────────────────────── the client's next request ─────────────────────┘
//! ```
//!
//! The thread `reply` never waits for a client, and cannot wake a thread that sleeps on a socket.
//! So a client that needs more than one short reply moves to an event loop.

use std::io::ErrorKind;
use std::mem;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use nodesync_base::values::cold;
use nodesync_service::{ClientAnswer, LoopClient, LoopTask, Next, Request, Requester};
use parking_lot::MutexGuard;

use super::LONG_WAIT;
use crate::clients::mailbox::RequestInFlight;
use crate::frontend::view::{ClientView, TurnTime};
use crate::state::core::CROWD;
use crate::state::reply_thread::{PendingReply, ReplyMail, ReplyState, ThreadClient};
use crate::state::shared::Shared;

/// The thread `reply`: writes the replies to the writes of threads' clients until the node ends.
pub fn run(shared: &Shared) {
    // All clients would wait for a value that this thread read from disk.
    let _rule = cold::forbid_reads();
    let Shared { replies, coalescer, core, clock, .. } = shared;
    let mut mail = ReplyMail::default();
    while replies.mailbox.take(&mut mail) {
        mail.has_requests = false;
        let turn = TurnTime::begin(shared);
        // Reply before submitting: the clients that get their replies first then join the next
        // entry. The other order served a seventh fewer writes a second.
        for (ticket, answer) in mail.answers.drain(..) {
            let answer = coalescer.lock().answered(replies.io_loop, ticket, answer);
            // `None`: the request was cancelled, and its clients already have their replies.
            let Some(answer) = answer else { continue };
            let requesters = answer.split(|requester, own| settle(shared, turn, requester, own));
            coalescer.lock().reuse(requesters);
        }
        let now = clock.now();
        core.cancel_overdue(coalescer, now);
        let task = coalescer.lock().next_for(replies.io_loop, now);
        match task {
            LoopTask::Submit => core.ask_coalesced(coalescer),
            LoopTask::Sleep(until) => {
                // A thread that submits its own write wakes nobody. That write cannot time out
                // sooner than this.
                let until = until.unwrap_or(now + shared.config.request_timeout);
                replies.mailbox.sleep(Some(clock.instant(until)));
            }
        }
    }
}

/// Gives a client its part of an answer.
fn settle(shared: &Shared, turn: TurnTime, requester: Requester, answer: ClientAnswer<'_>) {
    let pending = shared.replies.pending(requester.client);
    let mut state = pending.state.lock();
    match mem::take(&mut *state) {
        ReplyState::Awaited(client) => {
            *state = reply(shared, turn, requester.client, client, answer);
        }
        ReplyState::Relayed(relay) => {
            relay.deliver(answer.into_owned());
            shared.replies.unregister(requester.client);
        }
        // The move to an event loop has failed, and has closed the client.
        ReplyState::Vacant => shared.replies.unregister(requester.client),
        ReplyState::Written(_) => unreachable!("the coalescer answers each request once"),
    }
    if !matches!(*state, ReplyState::Awaited(_)) {
        shared.replies.owed.fetch_sub(1, Ordering::Relaxed);
        drop(state);
        pending.is_settled.notify_one();
    }
}

/// Completes a client's request, and writes its replies. Returns the client's next state.
fn reply(
    shared: &Shared,
    turn: TurnTime,
    key: LoopClient,
    mut served: Box<ThreadClient>,
    answer: ClientAnswer<'_>,
) -> ReplyState {
    let ThreadClient { client, connection, .. } = &mut *served;
    let view = ClientView { shared, client, turn };
    connection.complete(&view, answer);
    match connection.next(&view) {
        Next::Read => {
            connection.rest(&view);
            if served.flush_without_waiting(shared).is_ok() && served.rest(shared) {
                return ReplyState::Written(served);
            }
        }
        // The write is repeated, continues with its next chunk, or goes to another Raft group.
        Next::Ask(request) => {
            shared.coalescer.lock().add(connection.requester(key), request);
            return ReplyState::Awaited(served);
        }
        // The event loop calls `next` again, and gets the same task.
        _ => {}
    }
    served.move_to_a_loop(shared, None);
    ReplyState::Vacant
}

/// A client's registration with the thread `reply`, which the client's own thread holds.
pub struct Registration<'a> {
    shared: &'a Shared,
    key: LoopClient,
    pending: Arc<PendingReply>,
    /// True if the client has gone while its request was in flight. The answer then frees the key.
    is_abandoned: bool,
}

impl<'a> Registration<'a> {
    pub fn new(shared: &'a Shared) -> Registration<'a> {
        let (key, pending) = shared.replies.register();
        Registration { shared, key, pending, is_abandoned: false }
    }

    /// Submits the client's write, and leaves the client to the thread `reply`.
    pub fn submit(&self, client: Box<ThreadClient>, request: Request) {
        let Shared { replies, coalescer, core, clock, .. } = self.shared;
        let requester = client.connection.requester(self.key);
        *self.pending.state.lock() = ReplyState::Awaited(client);
        let is_crowded = replies.owed.fetch_add(1, Ordering::Relaxed) >= CROWD;
        let (is_due, has_new_deadline) = {
            let mut coalescer = coalescer.lock();
            let deadline = coalescer.deadline(replies.io_loop);
            coalescer.add(requester, request);
            (coalescer.is_due(clock.now()), coalescer.deadline(replies.io_loop) != deadline)
        };
        if is_due && !is_crowded {
            core.ask_coalesced(coalescer);
        }
        // The thread `reply` submits the writes of a crowd together, and ends each commit delay.
        if is_due && is_crowded || has_new_deadline {
            replies.mailbox.post(|mail| mail.has_requests = true);
        }
    }

    /// Sleeps until the client sends again, or until the socket's read time-out. Then takes the
    /// client back. `None` if it has moved to an event loop.
    pub fn take_back(&mut self, socket: &TcpStream) -> Option<Box<ThreadClient>> {
        let pending = &*self.pending;
        loop {
            // The end of the stream and an error count as input: the next read finds them again.
            let has_input = !socket.peek(&mut [0]).is_err_and(|error| {
                matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
            });
            let mut state = pending.state.lock();
            // A pipeline may arrive in two parts. Its client keeps the thread if commits are fast.
            if has_input && matches!(*state, ReplyState::Awaited(_)) {
                pending.is_settled.wait_for(&mut state, LONG_WAIT);
            }
            match mem::take(&mut *state) {
                ReplyState::Written(client) => return Some(client),
                ReplyState::Awaited(client) if has_input => {
                    self.move_in_flight(client, state);
                    self.is_abandoned = true;
                    return None;
                }
                ReplyState::Awaited(client) => *state = ReplyState::Awaited(client),
                ReplyState::Vacant => return None,
                ReplyState::Relayed(_) => unreachable!("this thread has left after that move"),
            }
        }
    }

    /// Moves a client to an event loop, because it overlaps its requests. The lock of `state` keeps
    /// the answer back until the loop has the client.
    fn move_in_flight(&self, client: Box<ThreadClient>, mut state: MutexGuard<'_, ReplyState>) {
        let Shared { coalescer, core, .. } = self.shared;
        // The client's next write names this one as its predecessor, so it needs an id now.
        coalescer.lock().hurry(self.key);
        core.ask_coalesced(coalescer);
        let write = coalescer.lock().latest_write(self.key);
        let request = write.map_or(RequestInFlight::Other, RequestInFlight::Write);
        if let Some(relay) = client.move_to_a_loop(self.shared, Some(request)) {
            *state = ReplyState::Relayed(relay);
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        if !self.is_abandoned {
            self.shared.replies.unregister(self.key);
        }
    }
}
