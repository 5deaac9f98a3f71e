//! Keeps a pipelined PUBLISH in order with the messages that later commands cause.
//!
//! Normally the connection sends a message when its reply is due. By then a later write may have
//! sent its keyspace notification, or a later script may have published. Where that can happen, the
//! run (batch of commands) *carries* the message through the Raft log, and the message is sent when
//! its entry is applied.
//!
//! A carried PUBLISH is a transaction of its own, and counts as a read: it enters the log only
//! beside a write or a script. If it certainly has not entered the log, the connection sends the
//! message itself. The connection also does so if another group has served the run.

use nodesync_base::types::Publication;
use nodesync_commands::table::Args;
use nodesync_commands::{Command, Exec, Scripted};
use nodesync_protocol::command::{CommandSpec, CommandSpecExt, HandlerResponse, TABLE};
use nodesync_protocol::{ConnState, NodeRequest};

use super::RequestStatus;
use crate::connection::Connection;
use crate::connection::runs::run::{Route, Run};
use crate::connection::transaction::exec_reply::{ExecReply, QueuedItem};

/// The log does not carry the messages of a longer request or transaction.
const CARRIED_BYTES_MAX: usize = 64 << 10;

/// Encodes each PUBLISH among `items` as a command for the log. A refused PUBLISH is replaced by
/// its reply.
fn encode_messages(items: &mut [QueuedItem], state: &mut ConnState) -> Vec<Vec<u8>> {
    let mut encoded = Vec::new();
    for item in items.iter_mut().filter(|item| item.publishes()) {
        let QueuedItem::Connection { spec, request, words, .. } = item else { continue };
        match spec.run(Args::new(request, words), state, TABLE) {
            Ok(HandlerResponse::Submit(NodeRequest::Publish(publication), _)) => {
                let Publication { is_sharded, ref channel, ref message } = publication;
                let relay = Scripted::Relay { is_sharded, channel, message };
                encoded.push(Command::from(relay).to_vec());
            }
            Ok(HandlerResponse::Submit(..)) => {
                unreachable!("PUBLISH makes no other request to the node")
            }
            Ok(HandlerResponse::Now(reply, _)) | Err(reply) => {
                *item = QueuedItem::Reply(spec.name, reply)
            }
        }
    }
    encoded
}

impl Connection {
    /// True if a run should carry the messages of a request of `len` bytes.
    pub(super) fn carries_messages(&self, len: usize, needs_store: bool) -> bool {
        let has_scripts = self.runs.jobs > 0 || self.runs.iter().any(Run::has_scripts);
        let may_be_overtaken = has_scripts && self.state.mixes_scripts()
            || self.state.server_info.config.notifies_keyspace();
        // A message by itself needs no majority.
        may_be_overtaken
            && (needs_store || self.runs.iter().any(Run::needs_majority))
            && self.state.overlaps_runs()
            && len <= CARRIED_BYTES_MAX
    }

    /// The encoded messages of the open transaction, if its run carries them.
    pub(super) fn carried_messages(&mut self, needs_store: bool) -> Vec<Vec<u8>> {
        let mut messages = Vec::new();
        if !self.transaction.items().iter().any(QueuedItem::publishes) {
            return messages;
        }
        let len = self.transaction.queued_len();
        // A script's messages are sent when the entry is applied, so the entry must carry earlier
        // ones too.
        let mut later = self.transaction.items().iter().skip_while(|item| !item.publishes());
        let precedes_script = later.any(|item| matches!(item, QueuedItem::Script(..)));
        if precedes_script && self.state.node.level.rules().orders_messages
            || !self.transaction.is_barrier(&self.state) && self.carries_messages(len, needs_store)
        {
            messages = encode_messages(self.transaction.items_mut(), &mut self.state);
        }
        // The keyspace notification of a later write must not overtake a message.
        if messages.is_empty() && self.state.server_info.config.notifies_keyspace() {
            self.transaction.set_barrier();
        }
        messages
    }

    /// Lets the run carry the PUBLISH at the front of the input.
    pub(super) fn carry_message(
        &mut self,
        len: usize,
        spec: &'static CommandSpec,
    ) -> RequestStatus {
        let args = self.reader.request();
        let (request, words) = args.to_owned();
        let mut items =
            vec![QueuedItem::Connection { spec, request, words, keys_len: 0, has_step: false }];
        let Some(commands) = encode_messages(&mut items, &mut self.state).pop() else {
            let error = spec.run(args, &mut self.state, TABLE);
            return self.reply_now(len, Some(spec), error);
        };
        let exec = Exec { watched: Vec::new(), commands: &commands };
        let route = Route::through_log(&self.state);
        if self.runs.owes_message()
            || !self.runs.current.push_exec(exec, true, route, len, &self.state)
        {
            return RequestStatus::NotYet;
        }
        self.runs.current.note_exec(ExecReply::of_publish(items, len, self.state.profile.database));
        self.state.has_carried_message = true;
        self.joined(len, spec);
        self.state.calls.leave_untimed();
        RequestStatus::Done
    }
}
