//! The end of a session's work: the outcomes of the store and the answers of the node become
//! replies.

use super::{InProgress, Session, WriteResults};
use crate::commands::table::{Reply, ReplyShape};
use crate::commands::{Command, Watch};
use crate::protocol::admission::check_rights;
use crate::protocol::command::{BlockingPop, Response};
use crate::protocol::framing::{Protocol, line, resp};
use crate::protocol::session::transaction::DISCARDED_FOR_MEMORY;
use crate::types::{Database, NodeId, Outcome, Rejected, Reserved, Unknown, Unserved};

/// Executes a read. Sets the flag if other clients should have their turn before the next read.
type Execute<'a> = dyn FnMut(&Command<'_>, &mut bool) -> Outcome + 'a;

impl Session {
    /// Finishes a [`Work::Write`](crate::protocol::Work::Write) with one outcome for each command.
    /// If the work was not served, the reason becomes the reply to each command. `leader` is the
    /// current leader, if known.
    pub fn finish_write(&mut self, result: Result<Vec<Outcome>, Unserved>, leader: Option<NodeId>) {
        debug_assert_eq!(self.in_progress, InProgress::Write);
        self.finish_writes(result, leader);
    }

    /// Finishes a [`Work::Stamp`](crate::protocol::Work::Stamp). `result` says for each write
    /// whether its key existed just before it. If the writes were not stamped, the reason becomes
    /// the reply to each command. `stamper` is the node that stamped them, if known.
    pub fn finish_stamp(&mut self, result: Result<Vec<bool>, Unserved>, stamper: Option<NodeId>) {
        debug_assert_eq!(self.in_progress, InProgress::Stamp);
        let outcomes = result.map(|existed| self.run.stamped_outcomes(&existed));
        self.finish_writes(outcomes, stamper);
    }

    /// Finishes a [`Work::Read`](crate::protocol::Work::Read) or a
    /// [`Work::ReadLocal`](crate::protocol::Work::ReadLocal) with a function that executes reads,
    /// or with the reason why they cannot be served. If other clients should have their turn, or if
    /// the output is full, `next` returns the rest of the run as new work. A read that comes
    /// back as [`Outcome::Elsewhere`] stays in progress with the later ones: call again for them.
    pub fn finish_read(&mut self, result: Result<&mut Execute<'_>, Unserved>) {
        debug_assert_eq!(self.in_progress, InProgress::Read);
        self.in_progress = InProgress::Nothing;
        self.long.permit = None;
        let read = match result {
            Ok(read) => read,
            Err(unserved) => return self.refuse(unserved),
        };
        let mut needs_rest = false;
        while let Some((command, shape)) = self.run.next_command() {
            let outcome = read(&command, &mut needs_rest);
            match (&outcome, &command) {
                (Outcome::States(states), Command::Watch(Watch { keys })) => {
                    self.transaction.watch(keys, states);
                }
                (Outcome::Elsewhere(encoded), _) => {
                    self.in_progress = InProgress::Read;
                    drop(command);
                    return self.run.put_back(encoded.len());
                }
                _ => {}
            }
            self.conn.calls.look_up(shape, &outcome);
            self.put(shape, self.limits().reply(shape, outcome));
            if needs_rest || self.is_output_full() {
                break;
            }
        }
        if self.run.finish() {
            self.conn.caching.forget_keys();
        }
    }

    /// Finishes a [`Work::Ask`](crate::protocol::Work::Ask).
    pub fn finish_ask(&mut self, answer: Reply) {
        if self.in_progress == InProgress::Check {
            self.in_progress = InProgress::Nothing;
            if let Some(reads) = self.transaction.late_reads() {
                reads.take_answer(answer);
            }
            return;
        }
        let InProgress::Ask(shape) = self.in_progress else {
            debug_assert!(false, "no question is in progress");
            return;
        };
        self.in_progress = InProgress::Nothing;
        match shape {
            ReplyShape::Exec => {
                self.transaction.answer(answer);
                let response = self.transaction.resume(&mut self.conn);
                self.reply_to_exec(response);
            }
            _ => self.put(shape, answer),
        }
    }

    /// Keeps the working memory of the latest reply until that is written.
    pub fn hold(&mut self, reserved: Reserved) {
        if reserved.bytes() > 0 && self.is_output_full() {
            self.parts.hold(reserved);
            self.held_revision += 1;
        }
    }

    /// Hands that memory to the front end, which frees it when it has written all replies. The
    /// session asks for that write before its next command, which may need the same memory.
    pub fn take_reply_memory(&mut self) -> Reserved {
        let reserved = self.parts.take_reserved();
        self.owes_flush = self.has_waiting_replies();
        reserved
    }

    /// True if replies wait for room in the output.
    #[inline]
    pub fn has_waiting_replies(&self) -> bool {
        !self.parts.is_empty() || self.unreplied.is_some()
    }

    /// Writes bytes that are no reply, during a [`Work::Ask`](crate::protocol::Work::Ask).
    pub fn put_raw(&mut self, bytes: &[u8]) {
        self.output.extend_from_slice(bytes);
    }

    /// Finishes a [`Work::AwaitLevel`](crate::protocol::Work::AwaitLevel). If the wait
    /// `is_overdue`, the command is judged by the level that the node knows so far.
    pub fn finish_level_wait(&mut self, is_overdue: bool) {
        debug_assert_eq!(self.in_progress, InProgress::AwaitLevel);
        (self.in_progress, self.is_level_overdue) = (InProgress::Nothing, is_overdue);
    }

    /// Finishes a [`Question::Pop`](crate::protocol::Question::Pop) with NOPERM if the user may no
    /// longer call its command. Returns true then.
    pub fn refuse_unpermitted(&mut self, pop: &BlockingPop) -> bool {
        self.conn.follow_users();
        let checked = pop.call().map(|(spec, args)| check_rights(&self.conn, spec, args));
        let Some(Err(refused)) = checked else { return false };
        self.finish_ask(refused.reply(&self.conn, true));
        true
    }

    /// Finishes a [`Question::Pop`](crate::protocol::Question::Pop).
    pub fn finish_pop(&mut self, popped: Result<Outcome, Unserved>) {
        let InProgress::Ask(shape) = self.in_progress else {
            debug_assert!(false, "no question is in progress");
            return;
        };
        let reply = popped.map(|outcome| self.limits().reply(shape, outcome));
        self.finish_ask(reply.unwrap_or_else(Reply::Unserved));
    }

    fn finish_writes(&mut self, result: Result<Vec<Outcome>, Unserved>, by: Option<NodeId>) {
        match result.map(Vec::into_iter) {
            Ok(outcomes) => {
                self.take_results(WriteResults { outcomes, replies: Default::default(), by });
            }
            Err(unserved) => self.refuse(unserved),
        }
    }

    /// Ends the work with the results of its writes.
    pub(super) fn take_results(&mut self, results: WriteResults) {
        self.long.permit = None;
        self.in_progress = InProgress::Nothing;
        self.conn.caching.forget_keys();
        self.reply_to_writes(results);
    }

    /// Writes the reply to EXEC, or keeps a question that must be answered first.
    fn reply_to_exec(&mut self, response: Response) {
        match response {
            Response::Now(reply, shape) => self.put(shape, reply),
            Response::Ask(question, _) => self.question = Some(question),
        }
    }

    /// Writes the replies to finished writes, as far as the output has room.
    pub(super) fn reply_to_writes(&mut self, mut results: WriteResults) {
        // Later replies must wait for the reply to EXEC.
        if self.question.is_some() {
            self.unreplied = Some(results);
            return;
        }
        let is_line = self.conn.profile.protocol == Protocol::Line;
        while !self.is_output_full() && self.question.is_none() {
            // The next replies come from another job.
            if results.replies.len() == 0 && self.run.has_steps() {
                return;
            }
            let Some((shape, key)) = self.run.next_write(is_line) else {
                break;
            };
            let reply = match (results.outcomes.next(), key) {
                (None, _) if let Some(reply) = results.replies.next() => reply,
                // The most frequent reply needs no `Reply`. The line protocol needs the key for it.
                (Some(Outcome::Done), key)
                    if shape == ReplyShape::Stored && key.is_some() == is_line =>
                {
                    self.conn.calls.answer(None);
                    if self.conn.wants_reply() {
                        let out = self.output.own();
                        let len = out.len();
                        match key.map(Database::split) {
                            Some((_, key)) => line::write_stored(out, key, results.by),
                            None => out.extend_from_slice(resp::OK),
                        }
                        self.conn.calls.note_reply(out.len() - len);
                    }
                    continue;
                }
                (Some(outcome), _) if shape == ReplyShape::Exec => {
                    let response = self.transaction.finish(outcome, &mut self.conn);
                    self.reply_to_exec(response);
                    continue;
                }
                (Some(outcome), _) => {
                    self.conn.calls.look_up(shape, &outcome);
                    self.limits().reply(shape, outcome)
                }
                (None, _) => {
                    debug_assert!(false, "fewer outcomes than commands");
                    Reply::Unserved(Unknown::ResultLost.into())
                }
            };
            self.put(shape, reply);
        }
        if !self.run.finish() {
            self.held_revision += 1;
            self.unreplied = Some(results);
        }
    }

    /// Answers each command of the run with the reason why it was not served.
    fn refuse(&mut self, unserved: Unserved) {
        let awaited = match unserved {
            Unserved::Rejected(Rejected::Joining | Rejected::Loading) => {
                self.conn.server_info.awaited.text()
            }
            _ => None,
        };
        self.refuse_with(&awaited.map_or(Reply::Unserved(unserved), Reply::Loading));
    }

    /// Ends the work, and answers each command of the run with this error.
    pub(super) fn refuse_with(&mut self, reply: &Reply) {
        self.long.permit = None;
        self.in_progress = InProgress::Nothing;
        while let Some(shape) = self.run.next_shape() {
            let mut reply = reply.clone();
            if shape == ReplyShape::Exec {
                self.transaction.abandon();
                if reply == Reply::Unserved(Rejected::OutOfMemory.into()) {
                    reply = Reply::error(DISCARDED_FOR_MEMORY);
                }
            }
            self.put(shape, reply);
        }
        self.run.finish();
        self.conn.caching.forget_keys();
    }
}
