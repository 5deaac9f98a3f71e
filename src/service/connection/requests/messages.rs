//! PUBLISH among requests in flight.
//!
//! As a rule the session sends a message when its turn comes. By then a later write may have had
//! its keyspace notification, or a later script may have published. Where that can happen, the run
//! *carries* the message: it leaves when that position of the log is applied.
//!
//! A PUBLISH is carried as a transaction of its own, and counts as a read: only a write or a script
//! takes it into the log. If it certainly does not get there, the session sends it after all.
//! That includes a run which another group has served.

use nodesync_base::types::Publication;
use nodesync_commands::table::Args;
use nodesync_commands::{Command, Exec, Scripted};
use nodesync_protocol::command::{
    CommandSpec, CommandSpecExt, HandlerResponse, NodeRequest, TABLE,
};
use nodesync_protocol::connection::state::ConnState;

use super::Taken;
use crate::connection::Connection;
use crate::connection::runs::RunQueue;
use crate::connection::runs::run::{Route, Run};
use crate::connection::transaction::Transaction;
use crate::connection::transaction::exec_reply::{ExecReply, Item};

/// The log does not carry the messages of a longer request or transaction.
const CARRIED_BYTES_MAX: usize = 64 << 10;

/// The encoded command for each PUBLISH among these items. One that is refused becomes its reply.
fn encode_messages(items: &mut [Item], state: &mut ConnState) -> Vec<Vec<u8>> {
    let mut encoded = Vec::new();
    for item in items.iter_mut().filter(|item| item.publishes()) {
        let Item::Session { spec, request, words, .. } = item else { continue };
        match spec.run(Args::new(request, words), state, TABLE) {
            Ok(HandlerResponse::Submit(NodeRequest::Publish(publication), _)) => {
                let Publication { is_sharded, ref channel, ref message } = publication;
                let relay = Scripted::Relay { is_sharded, channel, message };
                encoded.push(Command::from(relay).to_vec());
            }
            Ok(HandlerResponse::Submit(..)) => unreachable!("PUBLISH asks no other question"),
            Ok(HandlerResponse::Now(reply, _)) | Err(reply) => {
                *item = Item::Reply(spec.name, reply)
            }
        }
    }
    encoded
}

/// True if a run should carry the messages of a request of `len` bytes.
pub(crate) fn carries_messages(
    len: usize,
    needs_store: bool,
    runs: &RunQueue,
    state: &ConnState,
) -> bool {
    let has_scripts = runs.has_had_jobs() || runs.iter().any(Run::has_scripts);
    let may_be_overtaken =
        has_scripts && state.mixes_scripts() || state.server_info.config.notifies_keyspace();
    // A message by itself needs no majority.
    may_be_overtaken
        && (needs_store || runs.iter().any(Run::needs_majority))
        && state.overlaps_runs()
        && len <= CARRIED_BYTES_MAX
}

/// The encoded messages of the open transaction, if its run carries them.
pub(crate) fn carried_messages(
    transaction: &mut Transaction,
    needs_store: bool,
    runs: &RunQueue,
    state: &mut ConnState,
) -> Vec<Vec<u8>> {
    let mut messages = Vec::new();
    if !transaction.items().iter().any(Item::publishes) {
        return messages;
    }
    let len = transaction.queued_len();
    // The messages of a script leave with the entry, so the earlier ones must be in it too.
    let mut later = transaction.items().iter().skip_while(|item| !item.publishes());
    let precedes_script = later.any(|item| matches!(item, Item::Script(..)));
    if precedes_script && state.node.level.rules().orders_messages
        || !transaction.is_barrier(state) && carries_messages(len, needs_store, runs, state)
    {
        messages = encode_messages(transaction.items_mut(), state);
    }
    // The keyspace notification of a later write must not overtake a message.
    if messages.is_empty() && state.server_info.config.notifies_keyspace() {
        transaction.set_barrier();
    }
    messages
}

impl Connection {
    /// Lets the run carry the PUBLISH at the front of the input.
    pub(super) fn carry_message(&mut self, len: usize, spec: &'static CommandSpec) -> Taken {
        let args = self.reader.request();
        let (request, words) = args.to_owned();
        let mut items = vec![Item::Session { spec, request, words, keys_len: 0, has_step: false }];
        let Some(commands) = encode_messages(&mut items, &mut self.state).pop() else {
            let error = spec.run(args, &mut self.state, TABLE);
            return self.reply_now(len, Some(spec), error);
        };
        let exec = Exec { watched: Vec::new(), commands: &commands };
        let route = Route::through_log(&self.state);
        if self.runs.owes_message()
            || !self.runs.current_mut().push_exec(exec, true, route, len, &self.state)
        {
            return Taken::NotYet;
        }
        self.runs.current_mut().note_exec(ExecReply::of_publish(
            items,
            len,
            self.state.profile.database,
        ));
        self.state.has_carried_message = true;
        self.joined(len, spec);
        self.state.calls.leave_untimed();
        Taken::Done
    }
}
