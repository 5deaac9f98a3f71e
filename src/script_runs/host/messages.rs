//! A script may run several times, and subscribers must hear only of the run that counts. So no
//! pub/sub message leaves during a run. This file chooses how each message reaches its subscribers
//! afterwards, in the order in which the client has published.
//!
//! A *job* is the scripts of a pipeline with the commands between them, or a MULTI. A *forwarded*
//! job runs in the Raft group that owns its keys, away from its client's node. A *scripted* message
//! comes from `redis.call`. A *carried* message comes from a plain PUBLISH that is a step of the
//! job.

use nodesync_base::types::{Outcome, Publication};
use nodesync_commands::Scripted;
use nodesync_protocol::{Job, NodeRequest, Reply};

use super::{Interrupted, Workspace};

/// How a message reaches its subscribers.
#[derive(Clone, Copy, Default)]
enum MessageRoute {
    /// The message goes into the run's entry, and each member delivers it.
    Publish,
    /// The message goes into the run's entry, and the client's node sends it when the entry is
    /// applied. So it follows the messages that this node has sent outside the log.
    #[default]
    Relay,
    /// The job is forwarded, and returns the message to the client's node.
    Return,
    /// The job is forwarded, and the client's connection has kept the message until its reply is
    /// due.
    Skip,
}

/// The routes of the current job's messages.
#[derive(Default)]
pub(crate) struct JobMessages {
    scripted: MessageRoute,
    carried: MessageRoute,
    /// True while a script's message would overtake an earlier one of its client.
    is_held: bool,
    returned: Vec<Publication>,
}

impl JobMessages {
    /// The routes for a run of this job.
    #[inline]
    pub fn of(job: &Job) -> JobMessages {
        let is_forwarded = job.is_forwarded();
        let returns = is_forwarded && job.returns_messages;
        let scripted = if returns {
            MessageRoute::Return
        } else if job.caller.relays_messages {
            MessageRoute::Relay
        } else {
            MessageRoute::Publish
        };
        let carried = if returns && job.is_transaction {
            MessageRoute::Return
        } else if is_forwarded {
            MessageRoute::Skip
        } else {
            MessageRoute::Relay
        };
        JobMessages { scripted, carried, is_held: false, returned: Vec::new() }
    }

    /// Lets a script that publishes interrupt the job, because an earlier message is not sent yet.
    pub fn hold(&mut self) {
        self.is_held = true;
    }

    /// Takes the messages for the client's node, in their order.
    pub fn take_returned(&mut self) -> Vec<Publication> {
        std::mem::take(&mut self.returned)
    }
}

impl Workspace {
    /// Takes the message of a script's PUBLISH.
    pub(super) fn publish_for_script(
        &mut self,
        publication: &Publication,
    ) -> Result<(), Interrupted> {
        if self.messages.is_held {
            return Err(Interrupted::Returned);
        }
        self.add_message(
            self.messages.scripted,
            publication.is_sharded,
            &publication.channel,
            &publication.message,
        )
    }

    /// Takes the message of a PUBLISH that the job carries, and returns that command's outcome.
    #[cold]
    pub(super) fn publish_carried(
        &mut self,
        is_sharded: bool,
        channel: &[u8],
        message: &[u8],
    ) -> Result<Outcome, Interrupted> {
        let route = self.messages.carried;
        self.add_message(route, is_sharded, channel, message)?;
        match route {
            MessageRoute::Skip => Ok(Outcome::Nil),
            // Only the client's node can count its subscribers. It replaces this position with the
            // count.
            MessageRoute::Return => Ok(Outcome::count(self.messages.returned.len() - 1)),
            MessageRoute::Publish | MessageRoute::Relay => {
                let publication =
                    Publication { is_sharded, channel: channel.into(), message: message.into() };
                match self.node.answer(&NodeRequest::Publish(publication)) {
                    Some(Reply::Integer(count)) => Ok(Outcome::Integer(count)),
                    _ => Err(Interrupted::Returned),
                }
            }
        }
    }

    fn add_message(
        &mut self,
        route: MessageRoute,
        is_sharded: bool,
        channel: &[u8],
        message: &[u8],
    ) -> Result<(), Interrupted> {
        match route {
            MessageRoute::Publish => {
                self.transaction.add(Scripted::Publish { is_sharded, channel, message });
            }
            MessageRoute::Relay => self.add_relay(Scripted::Relay { is_sharded, channel, message }),
            MessageRoute::Return => {
                let publication =
                    Publication { is_sharded, channel: channel.into(), message: message.into() };
                self.result_bytes += publication.bytes();
                self.messages.returned.push(publication);
            }
            // The client's node sends this message later, so no script may publish before then.
            MessageRoute::Skip => self.messages.hold(),
        }
        self.check_size()
    }

    /// Adds a message that the client's node sends, at its place among the writes.
    fn add_relay(&mut self, relay: Scripted<'_>) {
        let Some(branches) = self.branches() else { return self.transaction.add(relay) };
        let bytes = branches.add_message(&relay.into());
        self.result_bytes += bytes;
    }
}
