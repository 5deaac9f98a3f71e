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
use nodesync_commands::table::{Args, ReplyShape};
use nodesync_commands::{Command, Exec, Scripted};

use super::exec_reply::{ExecReply, Item};
use super::run::{Phase, Run};
use super::{Session, Taken};
use crate::command::{CommandSpec, CommandSpecExt, Question, Response, TABLE};
use crate::connection::state::ConnState;

/// The log does not carry the messages of a longer request or transaction.
const CARRIED_BYTES_MAX: usize = 64 << 10;

/// The encoded command for each PUBLISH among these items. One that is refused becomes its reply.
pub(super) fn encode_messages(items: &mut [Item], conn: &mut ConnState) -> Vec<Vec<u8>> {
    let mut encoded = Vec::new();
    for item in items.iter_mut().filter(|item| item.publishes()) {
        let Item::Session { spec, request, words, .. } = item else { continue };
        match spec.run(Args::new(request, words), conn, TABLE) {
            Ok(Response::Ask(Question::Publish(publication), _)) => {
                let Publication { is_sharded, ref channel, ref message } = publication;
                let relay = Scripted::Relay { is_sharded, channel, message };
                encoded.push(Command::from(relay).to_vec());
            }
            Ok(Response::Ask(..)) => unreachable!("PUBLISH asks no other question"),
            Ok(Response::Now(reply, _)) | Err(reply) => *item = Item::Reply(spec.name, reply),
        }
    }
    encoded
}

impl Session {
    /// True if a run should carry the messages of a request of `len` bytes.
    pub(super) fn carries_messages(&self, len: usize, needs_store: bool) -> bool {
        let has_scripts = self.jobs > 0 || self.runs.iter().any(Run::has_scripts);
        let may_be_overtaken = has_scripts && self.conn.mixes_scripts()
            || self.conn.server_info.config.notifies_keyspace();
        // A message by itself needs no majority.
        may_be_overtaken
            && (needs_store || self.runs.iter().any(Run::needs_majority))
            && self.conn.overlaps_runs()
            && len <= CARRIED_BYTES_MAX
    }

    /// Lets the run carry the PUBLISH at the front of the input.
    pub(super) fn carry_message(&mut self, len: usize, spec: &'static CommandSpec) -> Taken {
        let args = self.reader.request();
        let (request, words) = args.to_owned();
        let mut items = vec![Item::Session { spec, request, words, keys_len: 0, has_step: false }];
        let Some(commands) = encode_messages(&mut items, &mut self.conn).pop() else {
            let error = spec.run(args, &mut self.conn, TABLE);
            return self.reply_now(len, Some(spec), error);
        };
        let exec = Exec { watched: Vec::new(), commands: &commands };
        let route = self.log_route();
        if self.runs.owes_message()
            || !self.runs.current_mut().push_exec(exec, true, route, len, &self.conn)
        {
            return Taken::NotYet;
        }
        self.runs.current_mut().note_exec(ExecReply::of_publish(
            items,
            len,
            self.conn.profile.database,
        ));
        self.conn.has_carried_message = true;
        self.joined(len, spec);
        self.conn.calls.leave_untimed();
        Taken::Done
    }

    /// True if the rest of a run among groups begins with a carried message. All before it has
    /// ended and nothing after it is under way, so it needs no log.
    pub(super) fn is_message_due(&self) -> bool {
        self.runs.current().messages > 0
            && self.conn.has_groups
            && matches!(self.runs.current().phase, Phase::Launched | Phase::Rest)
            && self.runs.current().peek_shape() == Some(ReplyShape::Exec)
            && self
                .runs
                .current()
                .transactions
                .front()
                .is_some_and(|it| it.is_local && it.pending.is_none())
    }
}
