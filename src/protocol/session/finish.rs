//! The end of a session's work: the outcomes of the store and the answers of the node become
//! replies.

use nodesync_base::types::{
    Database, Failure, NodeId, Outcome, Rejected, Reserved, Unknown, Unserved,
};
use nodesync_commands::Command;
use nodesync_commands::table::{Reply, ReplyShape};

use super::run::{Phase, Run};
use super::{Checked, InProgress, Session, WriteResults};
use crate::admission::check_rights;
use crate::command::BlockingPop;
use crate::framing::{Protocol, line, resp};
use crate::session::exec_reply::discarded_for_oom;

/// Executes a read. Sets the flag if other clients should have their turn before the next read.
type Execute<'a> = dyn FnMut(&Command<'_>, &mut bool) -> Outcome + 'a;

impl Session {
    /// Finishes a [`Work::Write`](crate::Work::Write) with one outcome for each command.
    /// If the work was not served, the reason becomes the reply to each command. `leader` is the
    /// current leader, if known.
    pub fn finish_write(&mut self, result: Result<Vec<Outcome>, Unserved>, leader: Option<NodeId>) {
        debug_assert_eq!(self.in_progress, InProgress::Run);
        self.finish_writes(result, leader);
    }

    /// Finishes a [`Work::Stamp`](crate::Work::Stamp). `result` says for each write
    /// whether its key existed just before it. If the writes were not stamped, the reason becomes
    /// the reply to each command. `stamper` is the node that stamped them, if known.
    pub fn finish_stamp(&mut self, result: Result<Vec<bool>, Unserved>, stamper: Option<NodeId>) {
        debug_assert_eq!(self.in_progress, InProgress::Run);
        // Writes without a stamper have taken a commit in another group.
        if stamper.is_none() {
            self.forwarded_stamp_end = (self.input_len() > 0).then_some(self.conn.profile.commands);
        }
        let outcomes = result.map(|existed| self.runs.current().stamped_outcomes(&existed));
        self.finish_writes(outcomes, stamper);
    }

    /// Finishes a [`Work::Read`](crate::Work::Read) or a
    /// [`Work::ReadLocal`](crate::Work::ReadLocal) with a function that executes reads,
    /// or with the reason why they cannot be served. If other clients should have their turn, or if
    /// the output is full, `next` returns the rest of the run as new work. A read that comes
    /// back as [`Outcome::Elsewhere`] stays in progress with the later ones: call again for them.
    pub fn finish_read(&mut self, result: Result<&mut Execute<'_>, Unserved>) {
        debug_assert_eq!(self.in_progress, InProgress::Run);
        self.in_progress = InProgress::Nothing;
        self.long.permit = None;
        let read = match result {
            Ok(read) => read,
            Err(unserved) => return self.finish_writes(Err(unserved), None),
        };
        let mut needs_rest = false;
        let end = self.runs.current().end();
        while self.runs.current().answered() < end {
            let Some((command, shape)) = self.runs.current_mut().next_command() else { break };
            if shape == ReplyShape::Exec {
                drop(command);
                self.send_carried();
                break;
            }
            let outcome = read(&command, &mut needs_rest);
            drop(command);
            match &outcome {
                Outcome::States(states) => self.take_states(states),
                Outcome::Failed(_) => self.note_failed_command(),
                Outcome::Elsewhere(encoded) => {
                    self.in_progress = InProgress::Run;
                    self.runs.current_mut().phase = Phase::Rest;
                    return self.runs.current_mut().put_back(encoded.len());
                }
                _ => {}
            }
            self.conn.calls.look_up(shape, &outcome);
            self.put(shape, self.limits().reply(shape, outcome));
            let must_wait = self.runs.current().is_deferred_due() && !self.answer_deferred();
            if must_wait || needs_rest || self.writer.is_full() {
                break;
            }
        }
        if self.question.is_some()
            || !self.runs.current_mut().finish()
                && (self.runs.current().is_deferred_due()
                    || self.runs.current().has_refusal()
                    || self.is_message_due())
        {
            self.write_replies(WriteResults::default());
        }
    }

    /// Executes the next transaction, which has not reached the log and needs no store.
    #[cold]
    fn send_carried(&mut self) {
        let reply = self.runs.current_mut().transactions.pop_front().expect("each EXEC has one");
        self.reply_to_exec(reply, Outcome::All(Vec::new()));
    }

    /// Finishes a write that [has pending states](Session::has_pending_states) with the outcomes of
    /// its first commands. The others are not done, and become new work.
    pub fn finish_prefix(&mut self, outcomes: Vec<Outcome>, by: Option<NodeId>) {
        let end = self.runs.current().answered() + outcomes.len();
        let outcomes = outcomes.into_iter();
        let replies = Default::default();
        self.take_results(WriteResults { end, outcomes, replies, by });
    }

    /// Finishes a [`Work::Ask`](crate::Work::Ask).
    pub fn finish_ask(&mut self, answer: Reply) {
        if let InProgress::Check(checked) = self.in_progress {
            self.in_progress = InProgress::Nothing;
            match checked {
                Checked::Level => self.has_found_level = Some(answer == Reply::OK),
                Checked::Index => {
                    if let Some(check) = &mut self.index_check {
                        check.answer = Some(answer);
                    }
                }
                Checked::Query => {
                    if let Some(reads) = self.transaction.late_reads() {
                        reads.take_answer(answer);
                    }
                }
            }
            return;
        }
        let InProgress::Ask(shape) = self.in_progress else {
            debug_assert!(false, "no question is in progress");
            return;
        };
        self.in_progress = InProgress::Nothing;
        let Some(mut reply) = self.asking.take() else {
            self.audited.finish(&answer);
            return self.put(shape, answer);
        };
        reply.answer(answer);
        let response = reply.resume(&mut self.conn);
        self.continue_exec(*reply, response);
    }

    /// Keeps the working memory of the latest reply until that is written.
    pub fn hold(&mut self, reserved: Reserved) {
        self.writer.hold(reserved);
    }

    /// Hands that memory to the front end, which frees it when it has written all replies. The
    /// session asks for that write before its next command, which may need the same memory.
    pub fn take_reply_memory(&mut self) -> Reserved {
        let reserved = self.writer.take_reserved();
        self.note_reply_part(0);
        self.owes_flush = self.has_waiting_replies();
        reserved
    }

    /// True if replies wait for space in the output.
    #[inline]
    pub fn has_waiting_replies(&self) -> bool {
        self.writer.is_within_reply() || self.unreplied.is_some()
    }

    /// Writes bytes that are no reply, during a [`Work::Ask`](crate::Work::Ask).
    pub fn put_raw(&mut self, bytes: &[u8]) {
        self.writer.output().extend_from_slice(bytes);
    }

    /// Finishes a [`Question::Pop`](crate::Question::Pop) with NOPERM if the user may no
    /// longer call its command. Returns true then.
    pub fn refuse_unpermitted(&mut self, pop: &BlockingPop) -> bool {
        self.conn.follow_users();
        let checked = pop.call().map(|(spec, args)| check_rights(&self.conn, spec, args));
        let Some(Err(refused)) = checked else { return false };
        self.finish_ask(refused.reply(&self.conn, true));
        true
    }

    /// Finishes a [`Question::Pop`](crate::Question::Pop).
    pub fn finish_pop(&mut self, popped: Result<Outcome, Unserved>) {
        let InProgress::Ask(shape) = self.in_progress else {
            debug_assert!(false, "no question is in progress");
            return;
        };
        let reply = popped.map(|outcome| self.limits().reply(shape, outcome));
        self.finish_ask(reply.unwrap_or_else(Reply::Unserved));
    }

    fn finish_writes(&mut self, result: Result<Vec<Outcome>, Unserved>, by: Option<NodeId>) {
        let mut outcomes = match result {
            Ok(outcomes) => outcomes,
            Err(unserved) => {
                self.refuse(unserved);
                return self.take_results(WriteResults::default());
            }
        };
        let mut end = self.runs.current().end();
        if self.runs.current().is_forwarded {
            end = self.runs.current_mut().spare(&mut outcomes, &mut Vec::new());
        } else if self.runs.current().has_piggybacked()
            && let Some(&Outcome::Failed(Failure::Unserved(why))) = outcomes.last()
            && (self.later_runs() == 0 || why == Rejected::NoQuorum.into())
        {
            // A retry reports a lost majority in the outcomes. Piggybacked commands are served.
            let refused = Outcome::Failed(Failure::Unserved(why));
            while outcomes.pop_if(|outcome| *outcome == refused).is_some() {
                end -= 1;
            }
            self.refuse(why);
        }
        let outcomes = outcomes.into_iter();
        let replies = Default::default();
        self.take_results(WriteResults { end, outcomes, replies, by });
    }

    /// Ends the work with the results of its writes.
    pub(super) fn take_results(&mut self, results: WriteResults) {
        self.long.permit = None;
        self.in_progress = InProgress::Nothing;
        self.write_replies(results);
    }

    /// True unless the next reply waits for space in the output, or for an answer of the node.
    pub(super) fn may_reply(&self) -> bool {
        !self.writer.is_full() && self.question.is_none()
    }

    /// Writes the known replies of the oldest run, until the output is full.
    pub(super) fn write_replies(&mut self, mut results: WriteResults) {
        let start = self.runs.current().answered();
        let offset = self.runs.current().offset();
        while self.may_reply() {
            if self.runs.current().is_deferred_due() {
                self.answer_deferred();
            } else if self.runs.current().answered() < results.end {
                self.reply_to_write(&mut results);
            } else if !self.runs.current().has_refusal() || !self.reply_with_refusal() {
                if !self.is_message_due() {
                    break;
                }
                self.runs.current_mut().next_shape();
                self.send_carried();
            }
        }
        if self.question.is_none() && self.runs.current_mut().finish() {
            return;
        }
        self.runs.current_mut().skip_answered(start, offset);
        if !self.may_reply() {
            self.writer.note_shared_values();
            self.unreplied = Some(results);
        }
    }

    /// Writes the reply to the next command.
    #[inline]
    fn reply_to_write(&mut self, results: &mut WriteResults) {
        let is_line = self.conn.profile.protocol == Protocol::Line;
        let Some((shape, key)) = self.runs.current_mut().next_write(is_line) else {
            return results.end = 0;
        };
        let outcome = if shape == ReplyShape::Script { None } else { results.outcomes.next() };
        let reply = match outcome {
            // The most frequent reply needs no `Reply`. The line protocol needs the key for it.
            Some(Outcome::Done) if shape == ReplyShape::Stored && key.is_some() == is_line => {
                self.conn.calls.answer(None);
                let out = self.writer.output().own();
                let len = out.len();
                if self.conn.wants_reply() {
                    match key.map(Database::split) {
                        Some((_, key)) => line::write_stored(out, key, results.by),
                        None => out.extend_from_slice(resp::OK),
                    }
                }
                return self.conn.calls.note_reply(out.len() - len);
            }
            Some(outcome) if shape == ReplyShape::Exec => {
                let reply =
                    self.runs.current_mut().transactions.pop_front().expect("each EXEC has one");
                return self.reply_to_exec(reply, outcome);
            }
            Some(outcome) => {
                match &outcome {
                    Outcome::States(states) => self.take_states(states),
                    Outcome::Failed(_) => self.note_failed_command(),
                    _ => {}
                }
                self.conn.calls.look_up(shape, &outcome);
                self.limits().reply(shape, outcome)
            }
            None => results.replies.next().unwrap_or_else(|| {
                debug_assert!(false, "fewer outcomes than commands");
                Reply::Unserved(Unknown::ResultLost.into())
            }),
        };
        self.put(shape, reply);
    }

    /// Lets the reason why the work was not served answer its commands.
    #[cold]
    fn refuse(&mut self, unserved: Unserved) {
        let awaited = match unserved {
            Unserved::Rejected(Rejected::Joining | Rejected::Loading) => {
                self.conn.server_info.awaited.text()
            }
            _ => None,
        };
        // A write that may be done must not be done again, nor be seen by a read before it.
        let is_sent_write = |run: &Run| run.phase == Phase::Ahead && run.writes_end() > 0;
        let spares_from = match unserved {
            Unserved::Rejected(_) => 0,
            Unserved::Unknown(_) if self.runs.others().any(is_sent_write) => usize::MAX,
            Unserved::Unknown(_) => self.runs.current().writes_end(),
        };
        self.runs
            .current_mut()
            .refuse(awaited.map_or(Reply::Unserved(unserved), Reply::Loading), spares_from);
    }

    /// Ends work that is not done, and answers its commands with this error.
    pub(super) fn refuse_with(&mut self, reply: Reply) {
        self.runs.current_mut().refuse(reply, 0);
        self.take_results(WriteResults::default());
    }

    /// Writes the error for the next command. False if that command is not refused.
    #[cold]
    fn reply_with_refusal(&mut self) -> bool {
        let Some((shape, mut reply)) = self.runs.current_mut().next_refused() else { return false };
        self.note_failed_command();
        if shape == ReplyShape::Exec {
            let may_be_done = matches!(reply, Reply::Unserved(Unserved::Unknown(_)));
            if self.runs.current().transactions[0].is_local && !may_be_done {
                self.send_carried();
                return true;
            }
            let refused =
                self.runs.current_mut().transactions.pop_front().expect("each EXEC has one");
            refused.settle_database(false, &mut self.conn);
            if let Reply::Unserved(why) = reply
                && why.is_oom()
            {
                reply = discarded_for_oom(why);
            }
        }
        self.put(shape, reply);
        true
    }
}
