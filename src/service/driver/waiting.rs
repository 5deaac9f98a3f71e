//! The part of a driver that waits: for its client, or for events of the node (WAIT, CHANGES,
//! MEMBER).

use std::time::Duration;

use super::{Activity, Next, SessionDriver};
use crate::clock::Now;
use crate::protocol::{Reply, Unblocked};
use crate::service::feed::{Followed, Following};
use crate::service::node_view::{NodeView, Signal};
use crate::service::wait::Wait;
use crate::types::{MemberChange, Unknown};

/// The interval at which MEMBER looks at its change again. The change may get lost with a leader,
/// so somebody must repeat it anyway.
const MEMBER_STEP: Duration = Duration::from_millis(10);

/// The reply to a command whose wait CLIENT UNBLOCK has ended with an error.
pub(super) const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

impl SessionDriver {
    /// Tells the node that the client has no more requests. Call it after [`Next::Read`], before
    /// the output is written: whoever has seen a reply then finds its command in the statistics.
    pub fn rest(&mut self, view: &impl NodeView) {
        let (profile, answered) = self.session.profile_and_answered();
        view.rest(profile, answered);
        if answered.is_due() {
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
            _ if self.session.has_other_rights() => {
                Reply::error("NOPERM the rights of this user have changed: ask again")
            }
            None => Reply::error("ERR this node keeps no changes: start it with --feed-memory"),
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

    /// Continues MEMBER. Returns the client's next need until the change is made.
    pub(super) fn change_members(
        &mut self,
        view: &impl NodeView,
        change: MemberChange,
        deadline: Now,
    ) -> Option<Next> {
        let mut reply = view.change_members(&change);
        if view.now() >= deadline {
            reply = reply.or_else(|| Some(Reply::Unserved(Unknown::TimedOut.into())));
        }
        let Some(reply) = reply else {
            let activity = Activity::ChangeMembers(change, deadline);
            return self.sleep(activity, Next::Delay(MEMBER_STEP));
        };
        self.session.finish_ask(reply);
        self.note_time(view);
        None
    }
}

/// The time for a client that waits. If CLIENT UNBLOCK or a stop ends its wait, its time is over.
pub(super) fn waiting_time(view: &impl NodeView) -> Now {
    if view.is_stopping() || view.unblocked().is_some() { Now(u64::MAX) } else { view.now() }
}
