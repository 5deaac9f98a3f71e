//! A long reply to a forwarded command stays at the node of another Raft group that has computed
//! it, its *keeper* (`gateway/kept_replies.rs`), so that a slow client fills no memory here. This
//! file relays such a reply to a client of this node, one piece (*window*) at a time, and renews
//! the lease under which the keeper holds it.
//!
//! A connection asks for the next window once its client has taken the previous one. The call for a
//! window may be repeated, even on a new link, but only at the member that has the reply. If that
//! member is gone, the connection closes: RESP cannot end a reply early.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Rejected, RemoteReply, ReplyId, Unknown};
use nodesync_protocol::{Protocol, Reply};
use nodesync_service::{Answer, Answers, ReplyTo};

use crate::calls::{CallResult, Context, Purpose};
use crate::wire::message::{Addressed, Body, Call};

/// The interval between two renewals of the leases.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(250);

/// The most windows under way from one node, because they delay the short responses on their link.
const WINDOWS_MAX: usize = 8;

/// The replies, by the address of the node that keeps them.
#[derive(Debug, Default)]
pub(crate) struct RemoteReplies {
    keepers: BTreeMap<String, ReplyKeeper>,
    renew_at: Now,
}

/// A node that keeps replies for this one.
#[derive(Debug, Default)]
struct ReplyKeeper {
    replies: BTreeMap<ReplyId, ReplyProgress>,
    /// The connections whose calls for a window wait for their turn.
    waiting: VecDeque<(ReplyId, Protocol, ReplyTo)>,
    /// The connections whose calls for a window are under way.
    running: BTreeMap<ReplyId, ReplyTo>,
}

#[derive(Debug)]
struct ReplyProgress {
    handle: RemoteReply,
    /// The number of bytes received; `None` once the reply is complete.
    received: Option<u64>,
}

impl RemoteReplies {
    /// Takes a connection's request for the next window. The answer is the window as a bulk string,
    /// or `OK` after the last one.
    pub fn take(&mut self, cx: &mut Context<'_>, id: ReplyId, protocol: Protocol, to: ReplyTo) {
        match self.keepers.values_mut().find(|keeper| keeper.replies.contains_key(&id)) {
            None => cx.answers.push(to, Answer::Unserved(Unknown::Forgotten.into())),
            Some(keeper) if keeper.replies[&id].received.is_none() => {
                keeper.replies.remove(&id);
                cx.answers.push(to, Answer::Reply(Box::new(Reply::OK)));
            }
            Some(keeper) => keeper.waiting.push_back((id, protocol, to)),
        }
    }

    /// Takes the result of the call for a window.
    pub fn ended(&mut self, cx: &mut Context<'_>, id: ReplyId, ended: CallResult) {
        let found = self.keepers.iter_mut().find(|(_, keeper)| keeper.running.contains_key(&id));
        let Some((address, keeper)) = found else { return };
        let answer = match (ended, keeper.replies.get_mut(&id)) {
            (Ok(Body::Window { bytes, is_last }), Some(ReplyProgress { received, .. })) => {
                *received = received.filter(|_| !is_last).map(|sum| sum + bytes.len() as u64);
                if is_last {
                    // End the reply at once: other reads may wait for its memory.
                    let mut ends = keeper.take_abandoned();
                    ends.push((id, None));
                    call(cx, address, Call::RenewReplies(ends), Purpose::Unawaited);
                }
                Answer::Reply(Box::new(Reply::bulk(&bytes)))
            }
            (Ok(_), _) => Answer::Unserved(Unknown::Forgotten.into()),
            (Err(unserved), _) => {
                // The keeper is gone. Fail its other readers now, or they would time out one after
                // the other.
                for (_, _, reply_to) in keeper.waiting.drain(..) {
                    cx.answers.push(reply_to, Answer::Unserved(unserved));
                }
                Answer::Unserved(unserved)
            }
        };
        if let Some(reply_to) = keeper.running.remove(&id) {
            cx.answers.push(reply_to, answer);
        }
    }

    /// Takes the handles that responses have brought, asks for windows, and renews the leases.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        for (address, handle) in mem::take(&mut cx.calls.remote_replies) {
            let replies = &mut self.keepers.entry(address).or_default().replies;
            replies.insert(handle.id(), ReplyProgress { handle, received: Some(0) });
        }
        let is_due = self.next_at().is_some_and(|at| at <= cx.node.now());
        if is_due {
            self.renew_at = cx.node.now() + RENEWAL_INTERVAL;
        }
        self.keepers.retain(|address, keeper| {
            if is_due {
                let mut all = keeper.take_abandoned();
                all.extend(keeper.replies.iter().map(|(id, progress)| (*id, progress.received)));
                call(cx, address, Call::RenewReplies(all), Purpose::Unawaited);
            }
            keeper.ask_for_windows(cx, address);
            !keeper.replies.is_empty() || !keeper.running.is_empty()
        });
    }

    /// The time at which [`RemoteReplies::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        (!self.keepers.is_empty()).then_some(self.renew_at)
    }

    /// Answers all requests, because the node ends.
    pub fn refuse_all(&mut self, answers: &mut Answers) {
        for ReplyKeeper { waiting, running, .. } in mem::take(&mut self.keepers).into_values() {
            for reply_to in waiting.into_iter().map(|it| it.2).chain(running.into_values()) {
                answers.push(reply_to, Answer::Unserved(Rejected::Stopping.into()));
            }
        }
    }
}

impl ReplyKeeper {
    fn ask_for_windows(&mut self, cx: &mut Context<'_>, address: &str) {
        while self.running.len() < WINDOWS_MAX
            && let Some((id, protocol, reply_to)) = self.waiting.pop_front()
        {
            if let Some(offset) = self.replies.get(&id).and_then(|progress| progress.received) {
                self.running.insert(id, reply_to);
                call(cx, address, Call::Window { id, offset, protocol }, Purpose::Window(id));
            } else {
                cx.answers.push(reply_to, Answer::Unserved(Unknown::Forgotten.into()));
            }
        }
    }

    /// Forgets the replies whose handles no connection holds. Returns the items of a renewal that
    /// drop them at the keeper.
    fn take_abandoned(&mut self) -> Vec<(ReplyId, Option<u64>)> {
        let abandoned = self.replies.iter().filter(|(_, progress)| !progress.handle.is_shared());
        let ends: Vec<(ReplyId, Option<u64>)> = abandoned.map(|(id, _)| (*id, None)).collect();
        ends.iter().for_each(|(id, _)| _ = self.replies.remove(id));
        ends
    }
}

/// Calls the node that keeps replies. The replies' ids name its group, so the call does not.
fn call(cx: &mut Context<'_>, address: &str, call: Call, purpose: Purpose) {
    let deadline = cx.deadline();
    cx.call_at(vec![address.to_owned()], Addressed { to: 0, call }, purpose, deadline);
}
