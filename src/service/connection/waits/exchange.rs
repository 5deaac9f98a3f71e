//! Some commands need exactly one request to the shell: a proposal (ACL SETUSER, REPLICAOF), or a
//! call to other Raft groups (PUBSUB). An [`Exchange`] remembers the purpose of that request, and
//! turns its answer into the reply.

use std::time::Duration;

use nodesync_base::types::{Outcome, Rejected, Unserved};
use nodesync_protocol::{Changes, ChangesAroundPolicy, NodeRequest, Reply};

use super::events::AwaitedEvent;
use super::{OTHER_RIGHTS, Wait};
use crate::completion::ClientAnswer;
use crate::connection::{Connection, Next};
use crate::forwarding::forwarded::{ForwardedRequest, ListenRequest};
use crate::node_view::NodeView;
use crate::shell::Request;

/// The pause before the next step of ACL SAVE.
const SAVE_PAUSE: Duration = Duration::from_millis(50);

/// The purpose of the one request that a command waits for.
pub(crate) enum Exchange {
    /// A change of the Redis source or of a slot migration goes through the log.
    Administer,
    /// ACL SETUSER or ACL DELUSER goes through the log.
    ChangeUsers,
    /// The file of ACL LOAD goes through the log.
    LoadUsers,
    /// The log checks that the file of ACL SAVE has the latest users.
    SaveUsers,
    /// The eviction policy of a CONFIG SET goes through the log.
    ChangePolicy(Box<ChangesAroundPolicy>),
    /// PUBSUB, SUBSCRIBE or CONFIG SET waits for the other groups.
    AskGroups,
    /// `CHANGES … CLUSTER` waits for the groups.
    FollowCluster,
    /// The next part (*window*) of a long reply comes from another group.
    Window,
}

impl Exchange {
    /// Ends the command with the answer.
    pub fn take(
        &self,
        conn: &mut Connection,
        view: &impl NodeView,
        answer: ClientAnswer<'_>,
    ) -> Option<Next> {
        let reply = match (self, answer) {
            (Exchange::Window, ClientAnswer::Reply(reply)) => {
                let window = if let Reply::Bulk(bytes) = &*reply { Some(&bytes[..]) } else { None };
                conn.finish_window(window);
                return None;
            }
            // The client would take an error for a part of the reply.
            (Exchange::Window, _) => return conn.disconnect(),
            // The log has not accepted the file: this step has only announced it, or this node's
            // users have lagged, perhaps behind the client's own ACL DELUSER.
            (Exchange::SaveUsers, ClientAnswer::Outcomes(all, _)) if all == [Outcome::Nil] => {
                if view.now() < conn.launched + conn.request_timeout {
                    let again = NodeRequest::AclFile { saves: true };
                    return conn.hold_request(again, view.now() + SAVE_PAUSE);
                }
                Reply::error("TRYAGAIN the ACL file lacks the latest changes of users")
            }
            (_, ClientAnswer::Outcomes(all, entry)) if self.may_have_revoked(&all) => {
                let reply = reply_of(ClientAnswer::Outcomes(all, entry));
                return conn.begin_wait(Wait::Event(AwaitedEvent::revocation(view, entry, reply)));
            }
            (
                Exchange::Administer
                | Exchange::ChangeUsers
                | Exchange::LoadUsers
                | Exchange::SaveUsers,
                answer,
            ) => reply_of(answer),
            (Exchange::ChangePolicy(others), answer) => {
                end_policy_change(conn, view, others, reply_of(answer))
            }
            // Check the rights after the pages are read, so that no page holds changes from after
            // their loss.
            (Exchange::FollowCluster, _) if conn.state.has_other_rights() => {
                Reply::error(OTHER_RIGHTS)
            }
            (_, ClientAnswer::Reply(reply)) => *reply,
            _ => Reply::Unserved(Rejected::Stopping.into()),
        };
        conn.reply(view, reply)
    }

    /// True if a request with these outcomes may have taken a right from a user.
    fn may_have_revoked(&self, outcomes: &[Outcome]) -> bool {
        outcomes.iter().any(|outcome| match self {
            Exchange::ChangeUsers => matches!(outcome, Outcome::Names(_) | Outcome::Integer(1..)),
            Exchange::LoadUsers => *outcome == Outcome::Done,
            _ => false,
        })
    }
}

/// The request that goes to all groups.
pub(crate) fn ask_groups(request: ListenRequest) -> Request {
    Request::Forwarded(ForwardedRequest::Listen(Box::new(request)))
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

/// Ends a CONFIG SET whose eviction policy has got this `reply` from the log: applies the remaining
/// settings, or undoes the earlier ones.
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
