//! EXEC in a pipeline: when its transaction may join a run, and how its reply is written.

use nodesync_base::types::{Key, KeyState, Outcome};
use nodesync_commands::Watch;
use nodesync_commands::table::Reply;

use super::deferred::Action;
use super::exec_reply::{ExecReply, Item};
use super::messages::encode_messages;
use super::watched::{CHANGED, LateStates, Watched};
use super::{Checked, InProgress, Session, Taken};
use crate::command::{self, CommandSpec, Handler, Response};

impl Session {
    /// EXEC: the queued commands become one operation of the store, or one job.
    pub(super) fn exec(&mut self, len: usize, spec: &'static CommandSpec) -> Taken {
        // Among groups a WATCH and its EXEC may be sent apart.
        let stays_together = !self.transaction.commands().is_empty() && !self.conn.has_groups;
        let pending = self.runs.pending_states(self.transaction.epoch(), stays_together);
        let Some(pending) = pending else { return Taken::NotYet };
        let needs_store = !self.transaction.commands().is_empty()
            || self.transaction.has_script()
            || self.transaction.watches()
            || !pending.is_empty();
        let messages = self.carried_messages(needs_store);
        if self.transaction.is_barrier(&self.conn) && self.runs.owes_replies()
            || !messages.is_empty() && self.runs.owes_message()
        {
            return Taken::NotYet;
        }
        if let Some(reason) = self.transaction.dropped_for() {
            return self.refuse_exec(len, Reply::error(reason));
        }
        match self.transaction.late_reads().map_or(Ok(None), |it| it.next_check(&self.conn)) {
            Ok(None) => {}
            Ok(Some(check)) => {
                self.in_progress = InProgress::Check(Checked::Query);
                return Taken::Ask(check);
            }
            Err(reason) => return self.refuse_exec(len, reason),
        }
        if let Some(error) = self.transaction.abort(&mut self.conn) {
            return self.reply_now(len, Some(spec), Err(error));
        }
        if !needs_store && messages.is_empty() {
            return self.exec_without_store(len, spec);
        }
        let carried = messages.len();
        if !self.push_transaction(&pending, messages, needs_store) {
            return Taken::NotYet;
        }
        self.conn.has_carried_message |= carried > 0;
        self.runs.current_mut().take_keys(&mut self.conn);
        let mut reply = self.transaction.close(&mut self.conn);
        reply.carried = carried;
        reply.is_local = !needs_store;
        if !pending.is_empty() {
            let position = self.runs.current().len() - 1;
            reply.pending = Some(Box::new(LateStates { position, answers: Vec::new() }));
        }
        self.runs.current_mut().note_exec(reply);
        self.joined(len, spec)
    }

    /// The encoded messages of the open transaction, if its run carries them.
    fn carried_messages(&mut self, needs_store: bool) -> Vec<Vec<u8>> {
        let mut messages = Vec::new();
        if !self.transaction.items().iter().any(Item::publishes) {
            return messages;
        }
        let len = self.transaction.queued_len();
        // The messages of a script leave with the entry, so the earlier ones must be in it too.
        let mut later = self.transaction.items().iter().skip_while(|item| !item.publishes());
        let precedes_script = later.any(|item| matches!(item, Item::Script(..)));
        if precedes_script && self.conn.level.rules().orders_messages
            || !self.transaction.is_barrier(&self.conn) && self.carries_messages(len, needs_store)
        {
            messages = encode_messages(self.transaction.items_mut(), &mut self.conn);
        }
        // The keyspace notification of a later write must not overtake a message.
        if messages.is_empty() && self.conn.server_info.config.notifies_keyspace() {
            self.transaction.set_barrier();
        }
        messages
    }

    /// Adds the open transaction to the run, with further watched keys and with its messages. False
    /// if it cannot join.
    fn push_transaction(
        &mut self,
        pending: &[(Key, KeyState)],
        messages: Vec<Vec<u8>>,
        needs_store: bool,
    ) -> bool {
        let route = self.log_route();
        let len = self.transaction.command_len()
            + Watched::bytes_of(pending.iter().map(|(key, _)| &key[..]))
            + messages.iter().map(Vec::len).sum::<usize>();
        if !self.transaction.has_script() {
            let commands;
            let mut exec = self.transaction.command();
            exec.watched.extend(pending.iter().map(|(key, state)| (&key[..], *state)));
            if !messages.is_empty() {
                commands = [exec.commands, &messages.concat()[..]].concat();
                exec.commands = &commands;
            }
            return self.runs.current_mut().push_exec(exec, !needs_store, route, len, &self.conn);
        }
        if self.runs.current().has_commands() {
            return false;
        }
        let steps = self.transaction.take_steps(messages);
        let mut watched = self.transaction.watched();
        watched.extend_from_slice(pending);
        self.runs.current_mut().push_transaction(steps, watched, route, len, &self.conn);
        // As in Redis, MONITOR shows EXEC after the commands of its scripts.
        self.conn.calls.run.script_at = self.conn.calls.run.shown.len();
        true
    }

    fn exec_without_store(&mut self, len: usize, spec: &'static CommandSpec) -> Taken {
        let mut reply = Box::new(self.transaction.close(&mut self.conn));
        if self.runs.owes_replies() {
            // Nothing can discard this transaction, so later requests know their database.
            reply.settle_database(true, &mut self.conn);
            return self.defer(len, Some(spec), Action::Exec(reply));
        }
        let response = reply.finish(Outcome::All(Vec::new()), &mut self.conn);
        self.asking = matches!(response, Response::Ask(..)).then_some(reply);
        self.reply_now(len, Some(spec), Ok(response))
    }

    /// Refuses EXEC itself for this reason. As in Redis, the transaction is over then.
    pub(super) fn refuse_exec(&mut self, len: usize, reason: Reply) -> Taken {
        self.transaction.discard(&mut self.conn);
        let reply = match reason {
            Reply::Error(text) => {
                let reason = text.strip_prefix("ERR ").unwrap_or(&text);
                Reply::error(format!("EXECABORT Transaction discarded because of: {reason}"))
            }
            unserved => unserved,
        };
        self.reply_now(len, None, Err(reply))
    }

    /// Takes the outcome of the WATCH that is being answered.
    #[cold]
    pub(super) fn take_states(&mut self, states: &[KeyState]) {
        let Some((Watch { keys, id }, epoch)) = self.runs.current().answered_watch() else {
            return;
        };
        if epoch == self.transaction.epoch() {
            return self.transaction.watch(&keys, states);
        }
        let runs = self.runs.iter_mut();
        let next = runs.flat_map(|run| &mut run.transactions).find(|it| !it.is_implicit);
        if let Some(reply) = next.filter(|it| it.epoch == epoch)
            && let (Some(pending), Some(id)) = (&mut reply.pending, id)
        {
            pending.answers.push((id, states.to_vec()));
        }
    }

    /// Notes that the command which is being answered has failed. If it is a WATCH, its keys count
    /// as changed: the client may not have read the error before it has sent EXEC.
    #[cold]
    pub(super) fn note_failed_command(&mut self) {
        let count = self.runs.current().answered_watch().map(|(watch, _)| watch.keys.len());
        if let Some(count) = count {
            self.take_states(&vec![CHANGED; count]);
        }
    }

    /// True if the current work relies on this group's log, as for a WATCH's states. It must be
    /// one request to this group, and only the session can send a part of it again.
    #[inline]
    pub fn has_pending_states(&self) -> bool {
        self.runs
            .current()
            .next_pending()
            .is_some_and(|position| position < self.runs.current().end())
    }

    /// True if the first request in the input needs the database that an EXEC in flight decides.
    pub(super) fn awaits_database(&self) -> bool {
        let conn = &self.conn;
        if conn.selecting.is_empty() || conn.queued_database.is_some() {
            return false;
        }
        let args = self.reader.request();
        let has_keys = command::find(args.at(0)).map(|it| it.named(args)).is_some_and(|spec| {
            matches!(spec.handler, Handler::Store(_) | Handler::Script(_) | Handler::With)
                || spec.name == "watch"
        });
        has_keys || conn.is_limited || conn.is_monitored
    }

    /// Writes the reply to EXEC, or keeps a question that must be answered first.
    pub(super) fn reply_to_exec(&mut self, mut reply: ExecReply, outcome: Outcome) {
        let response = reply.finish(outcome, &mut self.conn);
        self.continue_exec(reply, response);
    }

    /// Takes the next step of the reply to EXEC.
    pub(super) fn continue_exec(&mut self, reply: ExecReply, response: Response) {
        if matches!(response, Response::Ask(..)) {
            self.asking = Some(Box::new(reply));
        } else if reply.is_barrier()
            && let Some(exec) = self.conn.calls.run.shown.last_mut()
        {
            // MONITOR shows EXEC in the database that the transaction has selected.
            exec.database = self.conn.profile.database;
        }
        self.respond(response);
    }
}
