//! The waits that consist of one request and its answer.

use std::time::Duration;

use bytes::Bytes;
use nodesync_base::types::{Outcome, Rejected, Unserved};
use nodesync_protocol::{Changes, ChangesAroundPolicy, NodeRequest, Reply};

use super::OTHER_RIGHTS;
use crate::completion::ClientAnswer;
use crate::connection::{Connection, Next};
use crate::forwarding::forwarded::{ForwardedRequest, ListenRequest};
use crate::node_view::NodeView;
use crate::shell::Request;

/// The pause before the next step of ACL SAVE.
const SAVE_PAUSE: Duration = Duration::from_millis(50);

/// The purpose of such a request.
pub(crate) enum Exchange {
    /// Changes of users, of the source, or of an order to move slots go through logs.
    Administer,
    /// The log checks that the file of ACL SAVE has the latest users.
    SaveUsers,
    /// The eviction policy of a CONFIG SET goes through the log.
    ChangePolicy(Box<ChangesAroundPolicy>),
    /// PUBSUB, SUBSCRIBE or CONFIG SET waits for the other groups.
    AskGroups,
    /// `CHANGES … CLUSTER` waits for the groups.
    FollowCluster,
    /// The next window of a long reply comes from another group.
    Window,
}

impl Exchange {
    /// Ends the work with the answer.
    pub fn take(
        &self,
        conn: &mut Connection,
        view: &impl NodeView,
        answer: ClientAnswer<'_>,
    ) -> Option<Next> {
        let reply = match (self, answer) {
            (Exchange::Window, ClientAnswer::Reply(reply)) => {
                let window = if let Reply::Bulk(it) = &*reply { Some(&it[..]) } else { None };
                conn.finish_window(window);
                return None;
            }
            // The client would take an error for a part of the reply.
            (Exchange::Window, _) => return conn.disconnect(),
            // The file was only announced. Or this node's users have lagged, perhaps behind the
            // client's own ACL DELUSER.
            (Exchange::SaveUsers, ClientAnswer::Outcomes(all, _)) if all == [Outcome::Nil] => {
                if view.now() < conn.launched + conn.request_timeout {
                    let again = NodeRequest::AclFile { saves: true };
                    return conn.hold_request(again, view.now() + SAVE_PAUSE);
                }
                Reply::error("TRYAGAIN the ACL file lacks the latest changes of users")
            }
            (Exchange::Administer | Exchange::SaveUsers, answer) => reply_of(answer),
            (Exchange::ChangePolicy(others), answer) => {
                end_policy_change(conn, view, others, reply_of(answer))
            }
            // After the pages are read: so none holds changes from after a loss of rights.
            (Exchange::FollowCluster, _) if conn.state.has_other_rights() => {
                Reply::error(OTHER_RIGHTS)
            }
            (_, ClientAnswer::Reply(reply)) => *reply,
            _ => Reply::Unserved(Rejected::Stopping.into()),
        };
        conn.reply(view, reply)
    }
}

/// Asks the log for these encoded changes.
pub(crate) fn propose(commands: Bytes) -> Option<Next> {
    Some(Next::Ask(Request::Write(commands)))
}

/// Asks all groups.
pub(crate) fn ask_groups(request: ListenRequest) -> Option<Next> {
    Some(Next::Ask(Request::Forwarded(ForwardedRequest::Listen(Box::new(request)))))
}

/// The reply to an administrative change. ACL DELUSER returns the number of deleted users.
pub(crate) fn reply_of(answer: ClientAnswer<'_>) -> Reply {
    let outcomes = match answer {
        ClientAnswer::Outcomes(outcomes, _) => outcomes,
        ClientAnswer::Reply(reply) => return *reply,
        answer => return Reply::Unserved(answer.unserved()),
    };
    let mut deleted = None;
    for outcome in outcomes {
        match outcome {
            Outcome::Integer(number) => deleted = Some(deleted.unwrap_or(0) + number),
            Outcome::Failed(_) | Outcome::Error(_) => return Reply::of(outcome),
            _ => {}
        }
    }
    deleted.map_or(Reply::OK, Reply::Integer)
}

/// Changes settings of this node.
pub(crate) fn configure(conn: &Connection, view: &impl NodeView, changes: &Changes) -> Reply {
    if changes.is_empty() {
        return Reply::OK;
    }
    view.answer(conn.profile(), &NodeRequest::Configure(changes.clone()))
}

/// Ends a CONFIG SET whose policy has got this `reply` from the log.
fn end_policy_change(
    conn: &Connection,
    view: &impl NodeView,
    others: &ChangesAroundPolicy,
    mut reply: Reply,
) -> Reply {
    if reply == Reply::OK {
        reply = configure(conn, view, &others.after);
    }
    // A policy with an unknown outcome may still arrive, and needs the higher bound then.
    if !matches!(reply, Reply::Unserved(Unserved::Unknown(_))) && reply != Reply::OK {
        configure(conn, view, &others.undo);
    }
    reply
}
