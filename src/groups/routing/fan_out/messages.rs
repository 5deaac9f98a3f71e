//! A `FanOut` takes the commands of a forwarded pipeline or MULTI to their Raft groups. They may
//! contain PUBLISH, whose messages must leave in order with the commands. Only the client's node
//! can ensure that. So the commands travel without their messages, and the fan-out publishes each
//! message once the commands before it have ended.
//!
//! Messages arrive here as `Relay` commands inside an EXEC, even those of a plain pipeline. If
//! keyspace notifications could overtake them ([`MessageRule::Logged`]), a transaction across
//! groups takes them into the log of this node's group instead.

use bytes::Bytes;
use nodesync_base::types::{Failure, Outcome, Publication, Unserved};
use nodesync_commands::{Command, Exec, Scripted};
use nodesync_service::plan::MessageRule;
use nodesync_service::{RouteTarget, RoutedCommand, with_bytes};

use super::{FanOut, SubRequest};
use crate::calls::Context;

/// An EXEC whose messages are not sent yet.
#[derive(Debug)]
pub(super) struct CarriedMessages {
    position: usize,
    /// The EXEC with its messages.
    whole: Bytes,
    publications: Vec<Publication>,
    /// True if the EXEC has only messages, and so cannot fail.
    is_alone: bool,
    /// True while a transaction has the whole EXEC.
    is_logged: bool,
}

impl FanOut {
    /// Takes the messages out of the next command.
    pub(super) fn take_messages(&mut self, command: &mut RoutedCommand) {
        let whole = command.bytes.clone();
        let Some((Command::Exec(exec), _)) = with_bytes(&whole).next() else { return };
        let mut publications = Vec::new();
        let mut commands = Vec::new();
        for (inner, bytes) in with_bytes(exec.commands) {
            if let Command::Scripted(Scripted::Relay { is_sharded, channel, message }) = inner {
                let channel = channel.into();
                let message = message.into();
                publications.push(Publication { is_sharded, channel, message });
            } else {
                commands.extend_from_slice(bytes);
            }
        }
        let is_alone = commands.is_empty() && exec.watched.is_empty();
        let rest = Exec { watched: exec.watched.clone(), commands: &commands };
        command.bytes = Command::Exec(rest).to_vec().into();
        // An empty EXEC takes the slot of the previous command, so that it causes no change of
        // group.
        if is_alone
            && let Some(previous) = self.pending.back()
            && let RouteTarget::Keys { first_slot: slot, .. } = previous.command.target
            && let RouteTarget::Keys { first_slot, .. } = &mut command.target
        {
            *first_slot = slot;
        }
        let position = self.outcomes.len();
        let whole = whole.clone();
        let carried = CarriedMessages { position, whole, publications, is_alone, is_logged: false };
        self.messages.push_back(carried);
    }

    /// Sends the messages that are due, up to the position `end`.
    pub(super) fn send_messages(&mut self, cx: &mut Context<'_>, end: usize) {
        while let Some(next) = self.messages.front().filter(|exec| exec.position < end) {
            let first = self.first_pending();
            if next.position == first && next.is_alone {
                self.pending.pop_front();
            } else if next.position >= first {
                break;
            }
            let outcome = &mut self.outcomes[next.position];
            let may_be_done = matches!(
                outcome,
                Some(Outcome::All(_) | Outcome::Failed(Failure::Unserved(Unserved::Unknown(_))))
            );
            let may_be_sent = next.is_logged && may_be_done;
            if !may_be_sent && next.is_alone {
                *outcome = Some(Outcome::All(Vec::new()));
            }
            if !may_be_sent && let Some(Outcome::All(outcomes)) = outcome {
                for publication in &next.publications {
                    outcomes.push(Outcome::count(cx.node.publish_for_client(publication)));
                }
            }
            self.messages.pop_front();
        }
        self.messages.iter_mut().for_each(|exec| exec.is_logged = false);
        if self.messages.is_empty() {
            return;
        }
        // A transaction must not skip a message.
        let can_log = self.is_rest_untouched() && cx.can_log_messages();
        self.message_rule = MessageRule::new(cx.notifies_keyspace(), can_log);
    }

    /// The number of commands with unsent messages before this position.
    pub(super) fn messages_before(&self, position: usize) -> usize {
        self.messages.partition_point(|exec| exec.position < position)
    }

    /// True if a sub-request has only messages, and has taken the slot of the previous command.
    pub(super) fn goes_along(&self, part: &SubRequest) -> bool {
        let carried = self.messages.get(self.messages_before(part.position));
        carried.is_some_and(|exec| exec.position == part.position && exec.is_alone)
            && matches!(part.command.target, RouteTarget::Keys { first_slot: Some(_), .. })
    }

    /// The encoded command of a sub-request that has become part of a transaction.
    pub fn for_transaction(&mut self, part: &SubRequest) -> Bytes {
        let at = self.messages_before(part.position);
        let logs_messages = self.message_rule == MessageRule::Logged && !self.is_cautious;
        match self.messages.get_mut(at) {
            Some(carried) if logs_messages && carried.position == part.position => {
                carried.is_logged = true;
                carried.whole.clone()
            }
            _ => part.for_log(),
        }
    }
}
