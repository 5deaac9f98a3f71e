//! The part of a driver that lets its client hear the other groups: `CHANGES … CLUSTER`, keyspace
//! notifications and PUBSUB.

use std::time::Duration;

use super::{Activity, Next, SessionDriver, layout_revision};
use crate::protocol::{Listening, Question, Reply, Work};
use crate::service::completion::ClientAnswer;
use crate::service::feed::Following;
use crate::service::forwarded::{ChangesQuery, ForwardedRequest, ListenRequest, SubscribersQuery};
use crate::service::node_view::NodeView;
use crate::service::notifications::keyspace_topics;
use crate::service::shell::Request;
use crate::types::Rejected;
use crate::types::glob::Glob;

/// The reply to CHANGES if the user's rights have changed while it waited.
pub(super) const OTHER_RIGHTS: &str = "NOPERM the rights of this user have changed: ask again";

impl SessionDriver {
    /// Begins CHANGES.
    pub(super) fn begin_changes(&mut self, view: &impl NodeView, asked: Question) -> Option<Next> {
        // The call may block, so the client gets its earlier replies first.
        if matches!(asked, Question::Changes { cluster: Some(_), .. })
            && self.session.new_output() > 0
        {
            return self.sleep(Activity::Held(Box::new(Work::Ask(asked))), Next::Flush);
        }
        let Question::Changes { database, since, cluster, pattern, in_commands, count, block_ms } =
            asked
        else {
            unreachable!("the caller has matched it");
        };
        let deadline = view.now() + Duration::from_millis(block_ms).min(self.request_timeout);
        if let Some(since) = cluster {
            let query = ChangesQuery { database, pattern, in_commands, count: count as u32 };
            let request = ListenRequest::Changes { since, query, until: deadline };
            return self.ask_groups(Activity::FollowCluster, request);
        }
        let pattern = pattern.map(|pattern| Glob::new(&pattern));
        let following =
            Following { database, since, count, pattern, in_commands, deadline, group: None };
        self.activity = Activity::Follow(Box::new(following));
        None
    }

    /// Changes the client's subscriptions.
    pub(super) fn listen(
        &mut self,
        view: &impl NodeView,
        listening: &Listening,
        reply: Reply,
    ) -> Option<Next> {
        // A client that has stopped listening would take a late message for a reply.
        view.listen(listening, &mut |push| _ = self.session.push(push));
        if listening.begins && layout_revision(view) > 0 && keyspace_topics(listening).is_some() {
            return self.ask_groups(Activity::AskGroups, ListenRequest::Notifications(reply));
        }
        self.session.finish_ask(reply);
        None
    }

    /// The request that answers a question for all groups, if it is one of PUBSUB, or CONFIG SET of
    /// `notify-keyspace-events`. The latter is done here, and only its reply waits.
    pub(super) fn for_all_groups(
        &self,
        view: &impl NodeView,
        question: &Question,
    ) -> Option<ListenRequest> {
        // A slot-aware client asks each node itself.
        if layout_revision(view) == 0 || self.profile().is_slot_aware() {
            return None;
        }
        match question {
            Question::Configure(changes)
                if changes.iter().any(|(name, _)| *name == "notify-keyspace-events") =>
            {
                Some(ListenRequest::Notifications(view.answer(self.profile(), question)))
            }
            question => SubscribersQuery::of(question).map(ListenRequest::Subscribers),
        }
    }

    /// Makes a request whose answer is the client's reply.
    pub(super) fn ask_groups(&mut self, activity: Activity, it: ListenRequest) -> Option<Next> {
        self.ask(activity, Request::Forwarded(ForwardedRequest::Listen(Box::new(it))))
    }

    /// Takes the answer to such a request.
    pub(super) fn take_reply(&mut self, activity: &Activity, answer: ClientAnswer<'_>) {
        let reply = match answer {
            // After the pages are read: so none holds changes from after a loss of rights.
            _ if matches!(activity, Activity::FollowCluster) && self.session.has_other_rights() => {
                Reply::error(OTHER_RIGHTS)
            }
            ClientAnswer::Reply(reply) => *reply,
            _ => Reply::Unserved(Rejected::Stopping.into()),
        };
        self.session.finish_ask(reply);
    }
}
