//! EXEC in a pipeline: when its transaction may join a run, and how its reply is written.

use super::deferred::Action;
use super::exec_reply::ExecReply;
use super::{InProgress, Session, Taken};
use crate::commands::table::{ParsedCommand, Reply, ReplyShape};
use crate::commands::{Command, Watch};
use crate::protocol::command::{CommandSpec, Response};
use crate::types::{KeyState, Outcome};

impl Session {
    /// EXEC: the queued commands become one operation of the store, or one job.
    pub(super) fn exec(&mut self, len: usize, spec: &'static CommandSpec) -> Taken {
        if self.transaction.is_barrier(&self.conn) && self.owes_replies() || self.awaits_watch() {
            return Taken::NotYet;
        }
        if let Some(reason) = self.transaction.dropped_for() {
            return self.refuse_exec(len, Reply::error(reason));
        }
        match self.transaction.late_reads().map_or(Ok(None), |it| it.next_check(&self.conn)) {
            Ok(None) => {}
            Ok(Some(check)) => {
                self.in_progress = InProgress::Check;
                return Taken::Ask(check);
            }
            Err(reason) => return self.refuse_exec(len, reason),
        }
        if let Some(error) = self.transaction.abort(&mut self.conn) {
            return self.reply_now(len, Some(spec), Err(error));
        }
        let (route, command_len) = (self.log_route(), self.transaction.command_len());
        if self.transaction.has_script() {
            if self.run.has_commands() {
                return Taken::NotYet;
            }
            let (steps, watched) = (self.transaction.take_steps(), self.transaction.watched());
            self.run.push_transaction(steps, watched, route, command_len, &self.conn);
            // As in Redis, MONITOR shows EXEC after the commands of its scripts.
            self.conn.calls.run.script_at = self.conn.calls.run.shown.len();
        } else if self.transaction.commands().is_empty() && !self.transaction.watches() {
            // The answer to WATCH decides whether the store is needed.
            return if self.watches() { Taken::NotYet } else { self.exec_without_store(len, spec) };
        } else {
            let parsed =
                ParsedCommand { command: self.transaction.command(), shape: ReplyShape::Exec };
            if !self.run.push(&parsed, route, command_len, &self.conn) {
                return Taken::NotYet;
            }
        }
        self.run.take_keys(&mut self.conn.caching);
        self.run.note_exec(self.transaction.close(&mut self.conn));
        self.joined(len, spec)
    }

    fn exec_without_store(&mut self, len: usize, spec: &'static CommandSpec) -> Taken {
        let mut reply = Box::new(self.transaction.close(&mut self.conn));
        if self.owes_replies() {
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

    /// True if any key is watched, or will be once its WATCH is answered.
    pub(super) fn watches(&self) -> bool {
        let epoch = Some(self.transaction.epoch());
        self.transaction.watches()
            || self.runs().any(|it| it.watches.last().map(|it| it.epoch) == epoch)
    }

    /// True if EXEC needs the states from a WATCH that has no answer yet.
    ///
    /// A WATCH right before its EXEC in the same run needs none: it can take effect at the moment
    /// of the transaction, even if that is sent again. With a command between them it cannot.
    fn awaits_watch(&self) -> bool {
        let epoch = self.transaction.epoch();
        let own = self.run.watches.iter().rev().take_while(|watch| watch.epoch == epoch);
        own.zip(1..).any(|(watch, distance)| watch.position + distance != self.run.len())
            || self.others.iter().any(|run| run.watches.last().is_some_and(|it| it.epoch == epoch))
    }

    /// Takes the outcome of the WATCH that is being answered.
    #[cold]
    pub(super) fn take_states(&mut self, states: &[KeyState]) {
        if let Some(Command::Watch(Watch { keys })) =
            self.run.answered_watch(self.transaction.epoch())
        {
            self.transaction.watch(&keys, states);
        }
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
