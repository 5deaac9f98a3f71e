//! The waits for an event of the node: WAIT, CHANGES, MEMBER, MIGRATE and SENTINEL.

use std::sync::Arc;

use super::Next;
use super::context::{OTHER_RIGHTS, Polled, RunContext, must_await_progress, waiting_time};
use crate::clock::Now;
use crate::protocol::{Migration, Question, Reply, Work};
use crate::service::feed::{Followed, Following, NO_FEED};
use crate::service::node_view::{NodeView, Signal};
use crate::service::sentinel::ELECTION_PATIENCE;
use crate::service::wait::Wait;
use crate::types::{MemberChange, Unknown};

/// The most times that MEMBER repeats its change without an event, within the request time-out.
const MEMBER_RETRIES: u32 = 20;

/// The event that a command waits for. Such a command makes no request.
pub(super) enum AwaitedEvent {
    /// WAIT: enough other nodes hold the writes.
    Replicas(Wait),
    /// CHANGES: a key has changed.
    Change(Box<Following>),
    /// MEMBER: the change is made, by this time at the latest.
    Members(MemberChange, Now),
    /// MIGRATE: the transfer has ended.
    Migration(Arc<Migration>),
}

impl AwaitedEvent {
    /// Ends the command if the event has come.
    pub fn poll(&mut self, cx: &mut RunContext, view: &impl NodeView) -> Polled {
        match self {
            AwaitedEvent::Replicas(wait) => {
                view.wake_at(&Signal::Replicas(*wait));
                let Some(holding) = wait.result(waiting_time(view), &view.status()) else {
                    return Polled::sleep_until(wait.deadline);
                };
                cx.end_wait(view, Reply::Integer(holding));
                Polled::Done
            }
            AwaitedEvent::Change(following) => follow(cx, view, following),
            AwaitedEvent::Members(change, deadline) => change_members(cx, view, change, *deadline),
            AwaitedEvent::Migration(migration) => match view.migrate(migration) {
                Some(reply) => cx.reply(view, reply),
                None => cx.sleep_until_woken(view),
            },
        }
    }
}

fn follow(cx: &mut RunContext, view: &impl NodeView, following: &mut Following) -> Polled {
    view.wake_at(&Signal::Change);
    let since = following.since.map(|since| since.index);
    let page = view.changes(since, following.count);
    // Check the rights after the page is read: so no page holds changes from after their loss.
    let reply = match page {
        _ if cx.session.has_other_rights() => Reply::error(OTHER_RIGHTS),
        None => Reply::error(NO_FEED),
        Some(page) => match following.take(waiting_time(view), page) {
            Followed::Done(reply) => reply,
            Followed::More => return Polled::Need(Next::Yield),
            Followed::Nothing => return Polled::sleep_until(following.deadline),
        },
    };
    cx.end_wait(view, reply);
    cx.done(view)
}

fn change_members(
    cx: &mut RunContext,
    view: &impl NodeView,
    change: &MemberChange,
    deadline: Now,
) -> Polled {
    // Each wake-up proposes the change again: it may have been lost with a leader, or refused
    // while another change was uncommitted. A learner's promotion is an applied entry, too.
    view.wake_at(&Signal::Progress);
    let reply = match view.change_members(change) {
        Some(reply) => reply,
        None if view.is_stopping() => Reply::Unserved(Unknown::Stopped.into()),
        None if view.now() >= deadline => Reply::Unserved(Unknown::TimedOut.into()),
        None => {
            // On an idle cluster a refusal may end without an event on this node, as when the
            // leader gives up a transfer of its leadership.
            let retry_at = deadline.min(view.now() + cx.request_timeout / MEMBER_RETRIES);
            return Polled::sleep_until(retry_at);
        }
    };
    cx.end_wait(view, reply);
    cx.done(view)
}

/// Answers a question of SENTINEL, or holds it during an election.
pub(super) fn await_master(cx: &mut RunContext, view: &impl NodeView, asked: Question) -> Polled {
    let deadline = cx.launched + ELECTION_PATIENCE;
    let is_electing = || {
        let status = view.status();
        status.quorum && status.live_leader.is_none()
    };
    if waiting_time(view) < deadline && must_await_progress(view, is_electing) {
        return Polled::hold(Work::Ask(asked), deadline);
    }
    let reply = view.answer(cx.session.profile(), &asked);
    cx.end_wait(view, reply);
    cx.done(view)
}
