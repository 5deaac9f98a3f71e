//! A pipeline of transactions should not need one round trip for each EXEC. So EXEC adds its
//! transaction to the open *run* (batch of commands with one route): as one store command, or as a
//! *job* for the Lua interpreter if the transaction has a script.
//!
//! A WATCH may still be in flight at EXEC. The transaction then names that WATCH instead of the
//! states of the keys, and the log looks the states up.

use nodesync_base::types::{Key, KeyState, Outcome};
use nodesync_commands::table::Reply;
use nodesync_protocol::command::{self, CommandSpec, Handler, HandlerResponse};
use nodesync_protocol::framing::input::KEEP_BYTES;

use super::RequestStatus;
use crate::connection::runs::deferred::Action;
use crate::connection::runs::run::Route;
use crate::connection::transaction::watched::{LateStates, Watched};
use crate::connection::{AnswerUse, Connection};

impl Connection {
    /// EXEC: the queued commands become one operation of the store, or one job.
    pub(super) fn exec(&mut self, len: usize, spec: &'static CommandSpec) -> RequestStatus {
        // With several Raft groups, a WATCH and its EXEC may be sent separately.
        let stays_together = !self.transaction.commands().is_empty() && !self.state.node.has_groups;
        let pending = self.runs.pending_states(self.transaction.watched.epoch, stays_together);
        let Some(pending) = pending else { return RequestStatus::NotYet };
        let needs_store = !self.transaction.commands().is_empty()
            || self.transaction.has_script()
            || !self.transaction.watched.is_empty()
            || !pending.is_empty();
        let messages = self.carried_messages(needs_store);
        if self.transaction.is_barrier(&self.state) && self.runs.owes_replies()
            || !messages.is_empty() && self.runs.owes_message()
        {
            return RequestStatus::NotYet;
        }
        if let Some(reason) = self.transaction.dropped_for() {
            return self.refuse_exec(len, Reply::error(reason));
        }
        match self.transaction.late_reads().map_or(Ok(None), |reads| reads.next_check(&self.state))
        {
            Ok(None) => {}
            Ok(Some(check)) => {
                self.answer_use = AnswerUse::QueryCheck;
                return RequestStatus::Ask(check);
            }
            Err(reason) => return self.refuse_exec(len, reason),
        }
        if let Some(error) = self.transaction.abort(&mut self.state) {
            return self.reply_now(len, Some(spec), Err(error));
        }
        if !needs_store && messages.is_empty() {
            return self.exec_without_store(len, spec);
        }
        let carried = messages.len();
        // The command copies each watched key, and EXEC itself is too short to have a reservation.
        let watched_bytes = self.transaction.watched.bytes();
        let _scratch =
            (watched_bytes > KEEP_BYTES).then(|| self.state.count_scratch(2 * watched_bytes));
        if !self.push_transaction(&pending, messages, needs_store) {
            return RequestStatus::NotYet;
        }
        if stays_together {
            self.runs.current.absorb_watches();
        }
        self.state.has_carried_message |= carried > 0;
        self.runs.current.take_keys(&mut self.state);
        let mut reply = self.transaction.close(&mut self.state);
        reply.carried = carried;
        reply.is_local = !needs_store;
        if !pending.is_empty() {
            let position = self.run().len() - 1;
            reply.pending = Some(Box::new(LateStates { position, answers: Vec::new() }));
        }
        self.runs.current.note_exec(reply);
        self.joined(len, spec)
    }

    /// Answers the EXEC of a transaction that has no store command, script or watched key.
    fn exec_without_store(&mut self, len: usize, spec: &'static CommandSpec) -> RequestStatus {
        let mut reply = Box::new(self.transaction.close(&mut self.state));
        if self.runs.owes_replies() {
            // Nothing can discard this transaction, so later requests know their database.
            reply.settle_database(true, &mut self.state);
            return self.defer(len, Some(spec), Action::Exec(reply));
        }
        let response = reply.finish(Outcome::All(Vec::new()), &mut self.state);
        if matches!(response, HandlerResponse::Submit(..)) {
            self.responder.await_answer(reply);
        }
        self.reply_now(len, Some(spec), Ok(response))
    }

    /// Refuses EXEC itself. As in Redis, that discards the transaction.
    pub(super) fn refuse_exec(&mut self, len: usize, reason: Reply) -> RequestStatus {
        self.transaction.discard(&mut self.state);
        let reply = match reason {
            Reply::Error(text) => {
                let reason = text.strip_prefix("ERR ").unwrap_or(&text);
                Reply::error(format!("EXECABORT Transaction discarded because of: {reason}"))
            }
            unserved => unserved,
        };
        self.reply_now(len, None, Err(reply))
    }

    /// Adds the open transaction to the run, with the keys of its `pending` WATCHes and with its
    /// encoded PUBLISH `messages`. False if the transaction cannot join.
    fn push_transaction(
        &mut self,
        pending: &[(Key, KeyState)],
        messages: Vec<Vec<u8>>,
        needs_store: bool,
    ) -> bool {
        let Connection { transaction, runs, state, .. } = self;
        let run = &mut runs.current;
        let route = Route::through_log(state);
        let len = transaction.command_len()
            + Watched::bytes_of(pending.iter().map(|(key, _)| &key[..]))
            + messages.iter().map(Vec::len).sum::<usize>();
        if !transaction.has_script() {
            let commands;
            let mut exec = transaction.command();
            exec.watched.extend(pending.iter().map(|(key, state)| (&key[..], *state)));
            if !messages.is_empty() {
                commands = [exec.commands, &messages.concat()[..]].concat();
                exec.commands = &commands;
            }
            return run.push_exec(exec, !needs_store, route, len, state);
        }
        if run.has_commands() {
            return false;
        }
        let steps = transaction.take_steps(messages);
        let mut watched: Vec<_> =
            transaction.watched.iter().map(|(key, state)| (key.into(), state)).collect();
        watched.extend_from_slice(pending);
        run.push_transaction(steps, watched, route, len, state);
        // As in Redis, MONITOR shows EXEC after the commands of its scripts.
        state.calls.run.script_at = state.calls.run.shown.len();
        true
    }

    /// True if the first request in the input depends on a SELECT whose EXEC is still in flight.
    pub(super) fn awaits_database(&self) -> bool {
        if self.state.selecting.is_empty() || self.state.queued_database.is_some() {
            return false;
        }
        let args = self.reader.request();
        let has_keys = command::find(args.at(0)).map(|spec| spec.named(args)).is_some_and(|spec| {
            matches!(spec.handler, Handler::Store(_) | Handler::Script(_) | Handler::With)
                || spec.name == "watch"
        });
        has_keys || self.state.is_limited || self.state.node.is_monitored
    }
}
