//! The replies to the oldest run (a batch of pipelined commands) have four sources, and must be
//! merged in the order of the requests: outcomes of the store, *deferred* requests that need no
//! store, the error of a refused run, and *carried* messages (a PUBLISH in the form of a
//! transaction) that never reached the log. The merge pauses while the output is full, or while a
//! reply needs an answer of the node.

use nodesync_base::types::{Database, KeyState, Outcome, Unknown, Unserved};
use nodesync_commands::Watch;
use nodesync_commands::table::{Args, Reply, ReplyShape};
use nodesync_protocol::command::{CommandSpecExt, HandlerResponse, TABLE};
use nodesync_protocol::framing::{line, resp};
use nodesync_protocol::{ConnState, NodeRequest, Protocol};

use super::{Responder, WriteResults};
use crate::connection::Connection;
use crate::connection::runs::deferred::{Action, Deferred};
use crate::connection::runs::run::Run;
use crate::connection::transaction::exec_reply::discarded_for_oom;
use crate::connection::transaction::watched::CHANGED;

impl Connection {
    /// Continues the waiting replies, after the front end may have sent some output. True if the
    /// last waiting reply is written, and a flush must follow it.
    #[inline]
    pub(crate) fn resume_replies(&mut self) -> bool {
        self.responder.writer.note_sent();
        if !self.responder.has_waiting_replies() {
            return false;
        }
        let added = self.responder.writer.continue_reply();
        self.responder.note_part(added, &mut self.state);
        if let Some(results) = self.responder.unreplied.take() {
            self.write_replies(results);
        }
        !self.responder.has_waiting_replies() && std::mem::take(&mut self.responder.owes_flush)
    }

    /// Writes the known replies of the oldest run, until the output is full.
    pub(crate) fn write_replies(&mut self, mut results: WriteResults) {
        let start = self.run().answered();
        let offset = self.run().offset();
        while self.responder.may_reply() {
            let run = &mut self.runs.current;
            if run.is_deferred_due() {
                self.responder.answer_deferred(run, &mut self.state);
            } else if run.answered() < results.end {
                self.reply_to_write(&mut results);
            } else if !run.has_refusal() || !self.reply_with_refusal() {
                let run = &mut self.runs.current;
                if !run.is_message_due(&self.state) {
                    break;
                }
                run.next_shape();
                self.responder.send_carried(run, &mut self.state);
            }
        }
        if self.responder.node_request.is_none() && self.runs.current.finish() {
            return;
        }
        self.runs.current.skip_answered(start, offset);
        if !self.responder.may_reply() {
            self.responder.writer.note_shared_values();
            self.responder.unreplied = Some(results);
        }
    }

    /// Writes the reply to the next command.
    #[inline]
    fn reply_to_write(&mut self, results: &mut WriteResults) {
        let is_line = self.state.profile.protocol == Protocol::Line;
        let Some((shape, key)) = self.runs.current.next_write(is_line) else {
            return results.end = 0;
        };
        let outcome = if shape == ReplyShape::Script { None } else { results.outcomes.next() };
        let reply = match outcome {
            // The most frequent reply needs no `Reply`. The line protocol needs the key for it.
            Some(Outcome::Done) if shape == ReplyShape::Stored && key.is_some() == is_line => {
                self.state.calls.answer(None);
                let out = self.responder.writer.output.own();
                let len = out.len();
                if self.state.wants_reply() {
                    match key.map(Database::split) {
                        Some((_, key)) => line::write_stored(out, key, results.by),
                        None => out.extend_from_slice(resp::OK),
                    }
                }
                return self.state.calls.note_reply(out.len() - len);
            }
            Some(outcome) if shape == ReplyShape::Exec => {
                let reply = self.runs.current.transactions.pop_front().expect("each EXEC has one");
                return self.responder.reply_to_exec(reply, outcome, &mut self.state);
            }
            // A run that was filled before the node knew of other groups may be split among them.
            // Its WATCH can then fail alone, but an error would promise that the EXEC does nothing.
            Some(Outcome::Failed(_)) if self.run().has_answered_absorbed_watch() => Reply::OK,
            Some(outcome) => {
                self.note_watch_outcome(&outcome);
                self.state.calls.look_up(shape, &outcome);
                self.state.server_info.limits.reply(shape, outcome)
            }
            None => results.replies.next().unwrap_or_else(|| {
                debug_assert!(false, "fewer outcomes than commands");
                Reply::Unserved(Unknown::ResultLost.into())
            }),
        };
        self.responder.put(shape, reply, &mut self.state);
    }

    /// Writes the error for the next command. False if that command is not refused.
    #[cold]
    fn reply_with_refusal(&mut self) -> bool {
        let Some((shape, mut reply)) = self.runs.current.next_refused() else { return false };
        self.note_failed_command();
        if shape == ReplyShape::Exec {
            let may_be_done = matches!(reply, Reply::Unserved(Unserved::Unknown(_)));
            if self.run().transactions[0].is_local && !may_be_done {
                self.responder.send_carried(&mut self.runs.current, &mut self.state);
                return true;
            }
            let refused = self.runs.current.transactions.pop_front().expect("each EXEC has one");
            refused.settle_database(false, &mut self.state);
            if let Reply::Unserved(why) = reply
                && why.is_oom()
            {
                reply = discarded_for_oom(why);
            }
        }
        self.responder.put(shape, reply, &mut self.state);
        true
    }

    /// If the command that is being answered is a WATCH, passes its outcome to its transaction.
    #[inline(always)]
    pub(super) fn note_watch_outcome(&mut self, outcome: &Outcome) {
        match outcome {
            Outcome::States(states) => self.take_states(states),
            Outcome::Failed(_) => self.note_failed_command(),
            _ => {}
        }
    }

    /// Takes the outcome of the WATCH that is being answered.
    #[cold]
    fn take_states(&mut self, states: &[KeyState]) {
        let Some((Watch { keys, id }, epoch)) = self.runs.current.answered_watch() else {
            return;
        };
        if epoch == self.transaction.watched.epoch {
            return self.transaction.watched.add(&keys, states);
        }
        // The watched keys were forgotten meanwhile. If an EXEC has done so, it is the next EXEC in
        // flight, and needs these states in case it is sent again.
        let next =
            self.runs.iter_mut().flat_map(|run| &mut run.transactions).find(|it| !it.is_implicit);
        if let Some(reply) = next.filter(|exec| exec.epoch == epoch)
            && let Some(pending) = &mut reply.pending
            && let Some(id) = id
        {
            pending.answers.push((id, states.to_vec()));
        }
    }

    /// Notes that the command which is being answered has failed. If it is a WATCH, its keys count
    /// as changed: the client may have sent EXEC before reading the error.
    #[cold]
    fn note_failed_command(&mut self) {
        let count = self.run().answered_watch().map(|(watch, _)| watch.keys.len());
        if let Some(count) = count {
            self.take_states(&vec![CHANGED; count]);
        }
    }
}

impl Responder {
    /// Executes the next transaction here, because it needs no store and has not reached the log.
    #[cold]
    pub(super) fn send_carried(&mut self, run: &mut Run, state: &mut ConnState) {
        let reply = run.transactions.pop_front().expect("each EXEC has one");
        self.reply_to_exec(reply, Outcome::All(Vec::new()), state);
    }

    /// Answers the deferred requests whose turn has come. False if the next reply must wait.
    #[inline(never)]
    pub(super) fn answer_deferred(&mut self, run: &mut Run, state: &mut ConnState) -> bool {
        while self.may_reply()
            && run.is_deferred_due()
            && let Some((_, Deferred { action, is_refused })) = run.deferred.pop_front()
        {
            match action {
                Action::Reply(reply) if is_refused => {
                    if let Some(code) = reply.error_code() {
                        state.calls.count_error(code);
                    }
                    self.write_reply(ReplyShape::Plain, reply, state);
                }
                Action::Reply(reply) => self.put(ReplyShape::Plain, reply, state),
                Action::Call { spec, request, words, has_return } => {
                    match spec.run(Args::new(&request, &words), state, TABLE) {
                        Ok(HandlerResponse::Now(reply, ReplyShape::Status)) if !has_return => {
                            self.respond(HandlerResponse::plain(reply), state);
                        }
                        response => {
                            self.respond(response.unwrap_or_else(HandlerResponse::plain), state)
                        }
                    }
                }
                Action::Exec(reply) => self.reply_to_exec(*reply, Outcome::All(Vec::new()), state),
                Action::Push(push) => self.put_push(&push, state),
                Action::EndTracking(number) => self.end_tracking(number, state),
                Action::EndFormerTracking => {
                    state.former_trackings -= 1;
                    self.node_request = Some((NodeRequest::EndFormerTracking, ReplyShape::Plain));
                }
            }
        }
        self.may_reply()
    }

    /// Answers the CLIENT TRACKING OFF that came after this number of commands. A later ON or OFF
    /// may have superseded it.
    fn end_tracking(&mut self, number: u64, state: &mut ConnState) {
        if state.ending_tracking.as_ref().is_some_and(|ending| ending.1 == number) {
            self.node_request = Some((NodeRequest::Track(None), ReplyShape::Plain));
        } else {
            self.put(ReplyShape::Plain, Reply::OK, state);
        }
    }
}
