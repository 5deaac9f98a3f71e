//! The part of a driver that waits: for its client, or for events of the node (WAIT, CHANGES,
//! MEMBER, MIGRATE, SENTINEL, the first feature level of a cluster).

use std::sync::Arc;

use super::listening::OTHER_RIGHTS;
use super::{Activity, Next, SessionDriver};
use crate::clock::Now;
use crate::protocol::{Migration, Question, Reply, Unblocked, Work};
use crate::service::completion::ClientAnswer;
use crate::service::feed::{Followed, Following, NO_FEED};
use crate::service::node_view::{NodeView, Signal};
use crate::service::sentinel::ELECTION_PATIENCE;
use crate::service::shell::Request;
use crate::service::wait::Wait;
use crate::types::{Index, Level, MemberChange, Unknown};

/// The most times that MEMBER repeats its change without an event, within the request time-out.
const MEMBER_RETRIES: u32 = 20;

/// The reply to a command whose wait CLIENT UNBLOCK has ended with an error.
pub(super) const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

impl SessionDriver {
    /// Tells the node that the client has no more requests. Call it after [`Next::Read`], before
    /// the output is written: whoever has seen a reply then finds its command in the statistics.
    pub fn rest(&mut self, view: &impl NodeView) {
        view.rest(self.session.profile());
        if !self.session.answered().is_empty() {
            self.report(view);
        }
    }

    /// Continues WAIT. Returns the client's next need until enough other nodes hold the writes.
    pub(super) fn wait(&mut self, view: &impl NodeView, wait: Wait) -> Option<Next> {
        view.wake_at(&Signal::Replicas(wait));
        let Some(holding) = wait.result(waiting_time(view), &view.status()) else {
            return self.sleep(Activity::Wait(wait), Next::Wait(wait.deadline));
        };
        self.end_wait(view, Reply::Integer(holding));
        None
    }

    /// Ends a wait with this reply, unless CLIENT UNBLOCK wants an error.
    pub(super) fn end_wait(&mut self, view: &impl NodeView, reply: Reply) {
        let is_error = view.unblocked() == Some(Unblocked::WithError);
        view.end_wait();
        self.session.finish_ask(if is_error { Reply::error(UNBLOCKED) } else { reply });
    }

    /// Continues CHANGES. Returns the client's next need if there is no change for it yet.
    pub(super) fn follow(
        &mut self,
        view: &impl NodeView,
        mut following: Box<Following>,
    ) -> Option<Next> {
        view.wake_at(&Signal::Change);
        let since = following.since.map(|since| since.index);
        let page = view.changes(since, following.count);
        // Check the rights after the page is read: so no page holds changes from after a loss of
        // rights.
        let reply = match page {
            _ if self.session.has_other_rights() => Reply::error(OTHER_RIGHTS),
            None => Reply::error(NO_FEED),
            Some(page) => match following.take(waiting_time(view), page) {
                Followed::Done(reply) => reply,
                Followed::More => {
                    self.activity = Activity::Follow(following);
                    return Some(Next::Yield);
                }
                Followed::Nothing => {
                    let until = following.deadline;
                    return self.sleep(Activity::Follow(following), Next::Wait(until));
                }
            },
        };
        self.end_wait(view, reply);
        self.note_time(view);
        None
    }

    /// Lets a command wait until the node knows the feature level, as long as SET would wait for a
    /// leader. Returns the client's next need until then.
    pub(super) fn await_level(&mut self, view: &impl NodeView) -> Option<Next> {
        let deadline = self.launched + self.request_timeout;
        let is_over = waiting_time(view) >= deadline;
        if is_over || !must_await_progress(view, || is_level_awaited(view)) {
            self.session.finish_level_wait(is_over && is_level_awaited(view));
            return None;
        }
        // The node has met no leader yet. The replica holds a read while one may come, and refuses
        // it at once otherwise. One read is enough: further ones could be granted in a busy loop.
        if view.awaited() == Some(Index::MAX) && !self.has_read_index {
            return self.ask(Activity::AwaitLevel, Request::Read);
        }
        self.sleep(Activity::Held(Box::new(Work::AwaitLevel)), Next::Wait(deadline))
    }

    /// Takes the answer to the read of a command that waits for the feature level.
    pub(super) fn take_read_index(&mut self, view: &impl NodeView, answer: &ClientAnswer<'_>) {
        // After a ReadIndex the node has the latest level. Only a new cluster has yet to raise it.
        if matches!(answer, ClientAnswer::MayRead) && view.awaits_level() {
            self.has_read_index = true;
            self.activity = Activity::Held(Box::new(Work::AwaitLevel));
        } else {
            self.session.finish_level_wait(true);
        }
    }

    /// Continues MIGRATE. Returns the client's next need until it has ended.
    pub(super) fn migrate(
        &mut self,
        view: &impl NodeView,
        migration: Arc<Migration>,
    ) -> Option<Next> {
        let Some(reply) = view.migrate(&migration) else {
            // The transfer has time-outs of its own, so this time only has to be far.
            let until = view.now() + self.request_timeout;
            return self.sleep(Activity::Migrate(migration), Next::Wait(until));
        };
        self.session.finish_ask(reply);
        self.note_time(view);
        None
    }

    /// Answers a question of SENTINEL. Returns the client's next need during an election.
    pub(super) fn await_master(&mut self, view: &impl NodeView, asked: Question) -> Option<Next> {
        let deadline = self.launched + ELECTION_PATIENCE;
        let is_electing = || {
            let status = view.status();
            status.quorum && status.live_leader.is_none()
        };
        if waiting_time(view) < deadline && must_await_progress(view, is_electing) {
            return self.sleep(Activity::Held(Box::new(Work::Ask(asked))), Next::Wait(deadline));
        }
        let reply = view.answer(self.session.profile(), &asked);
        self.end_wait(view, reply);
        self.note_time(view);
        None
    }

    /// Continues MEMBER. Returns the client's next need until the change is made.
    pub(super) fn change_members(
        &mut self,
        view: &impl NodeView,
        change: MemberChange,
        deadline: Now,
    ) -> Option<Next> {
        // Each wake-up proposes the change again: it may have been lost with a leader, or refused
        // while another change was uncommitted. A learner's promotion is an applied entry, too.
        view.wake_at(&Signal::Progress);
        let reply = match view.change_members(&change) {
            Some(reply) => reply,
            None if view.is_stopping() => Reply::Unserved(Unknown::Stopped.into()),
            None if view.now() >= deadline => Reply::Unserved(Unknown::TimedOut.into()),
            None => {
                // On an idle cluster a refusal may end without an event on this node, as when the
                // leader gives up a transfer of its leadership.
                let retry_at = deadline.min(view.now() + self.request_timeout / MEMBER_RETRIES);
                return self.sleep(Activity::ChangeMembers(change, deadline), Next::Wait(retry_at));
            }
        };
        self.end_wait(view, reply);
        self.note_time(view);
        None
    }
}

/// True if the node `lags`: then its next [`Signal::Progress`] wakes the client.
#[inline]
pub(super) fn must_await_progress(view: &impl NodeView, lags: impl Fn() -> bool) -> bool {
    if !lags() {
        return false;
    }
    view.wake_at(&Signal::Progress);
    // The event may have come just before the client has registered.
    lags()
}

/// True if the feature level may be higher in a moment: a new or restored cluster is about to raise
/// it, and a node that still loads the log may find a higher one there.
pub(super) fn is_level_awaited(view: &impl NodeView) -> bool {
    view.level() < Level::NEWEST && (view.awaited().is_some() || view.awaits_level())
}

/// The time for a client that waits. If CLIENT UNBLOCK or a stop ends its wait, its time is over.
pub(super) fn waiting_time(view: &impl NodeView) -> Now {
    if view.is_stopping() || view.unblocked().is_some() { Now(u64::MAX) } else { view.now() }
}
