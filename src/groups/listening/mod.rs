//! A client that subscribes at one node expects to hear all Raft groups of the cluster. Published
//! messages are pushed to the other groups (`relay`). For everything else the client's node asks
//! the other groups (whose end is `source`), so nothing travels while no client listens. This file
//! dispatches those requests, and the results of their calls:
//!
//! | file | serves |
//! |---|---|
//! | `changes` | `CHANGES … CLUSTER` |
//! | `notifications` | keyspace notifications |
//! | `invalidations` | `CLIENT TRACKING ON BCAST` |
//! | `subscribers` | PUBSUB |

mod changes;
mod invalidations;
mod notifications;
pub(crate) mod relay;
pub(crate) mod source;
mod subscribers;

use nodesync_base::clock::Now;
use nodesync_base::types::Rejected;
use nodesync_service::{Answer, Answers, ListenRequest, ReplyTo};

use self::changes::ChangeReaders;
use self::notifications::Notifications;
use self::subscribers::SubscriberCounts;
use crate::calls::{CallResult, Context, ListenPurpose};

/// The requests of this node's listening clients that need other groups.
#[derive(Debug, Default)]
pub(super) struct ClusterListeners {
    changes: ChangeReaders,
    notifications: Notifications,
    subscribers: SubscriberCounts,
}

impl ClusterListeners {
    /// Takes the request of a client.
    pub fn take(&mut self, cx: &mut Context<'_>, request: ListenRequest, reply_to: ReplyTo) {
        match request {
            ListenRequest::Changes { since, query, until } => {
                self.changes.begin(cx, since, query, until, reply_to);
            }
            ListenRequest::Notifications(reply) => self.notifications.hold(cx, reply, reply_to),
            ListenRequest::Subscribers(query) => self.subscribers.begin(cx, query, reply_to),
        }
    }

    /// Takes the result of a call.
    pub fn ended(&mut self, cx: &mut Context<'_>, purpose: ListenPurpose, ended: CallResult) {
        match purpose {
            ListenPurpose::Page(reader, group) => self.changes.take_page(cx, reader, group, ended),
            ListenPurpose::Change(group, since) => self.changes.wake(cx, group, since),
            ListenPurpose::Events(group, call) => self.notifications.ended(cx, group, call, ended),
            ListenPurpose::Subscribers(number) => self.subscribers.ended(cx, number, ended),
        }
    }

    /// Does all that is due.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        self.changes.tick(cx);
        self.notifications.tick(cx);
    }

    /// The time at which [`ClusterListeners::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        self.changes.next_at().into_iter().chain(self.notifications.next_at()).min()
    }

    /// Answers all requests, because the node ends.
    pub fn refuse_all(&mut self, answers: &mut Answers) {
        let ClusterListeners { changes, mut notifications, subscribers } = std::mem::take(self);
        for reply_to in changes.into_clients().chain(subscribers.into_clients()) {
            answers.push(reply_to, Answer::Unserved(Rejected::Stopping.into()));
        }
        notifications.release_all(answers);
    }
}
