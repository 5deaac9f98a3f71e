//! The requests of a pipeline that need no store, and only wait for the replies before them.
//!
//! A request that changes the meaning of later ones (SELECT, MULTI) runs when it is read, and its
//! reply waits. Any other one runs when its turn comes. So HELLO and CLIENT REPLY change exactly
//! the replies after them, and PUBLISH follows the commit of the writes before it.

use nodesync_base::types::{Index, Outcome};
use nodesync_commands::table::{Args, Reply, ReplyShape, Span};

use super::{Session, Taken};
use crate::command::{CommandSpec, CommandSpecExt, Handler, Question, Response, TABLE};
use crate::framing::push::Push;
use crate::session::exec_reply::ExecReply;

/// A request or a message that waits for its turn.
#[derive(Debug)]
pub(super) struct Deferred {
    pub action: Action,
    /// True if the statistics have no call for its reply.
    is_refused: bool,
}

/// The session's task when that turn comes.
#[derive(Debug)]
pub(super) enum Action {
    /// Write this reply.
    Reply(Reply),
    /// Run this command. `has_return`: its line has ended with CRLF.
    Call { spec: &'static CommandSpec, request: Vec<u8>, words: Vec<Span>, has_return: bool },
    /// Run a transaction without store commands.
    Exec(Box<ExecReply>),
    /// Write this invalidation.
    Push(Box<Push>),
    /// Answer the CLIENT TRACKING OFF that has come after this number of commands.
    EndTracking(u64),
    /// Answer a CLIENT TRACKING ON, and end the options that it has replaced.
    EndFormerTracking,
}

impl Deferred {
    /// True if it sends a message to subscribers.
    pub fn publishes(&self) -> bool {
        match &self.action {
            Action::Call { spec, .. } => spec.publishes(),
            Action::Exec(reply) => reply.publishes(),
            Action::Reply(_)
            | Action::Push(_)
            | Action::EndTracking(_)
            | Action::EndFormerTracking => false,
        }
    }

    /// Its memory, approximately.
    pub fn own_bytes(&self) -> usize {
        let held = match &self.action {
            Action::Reply(Reply::Error(text)) => text.len(),
            Action::Reply(Reply::Array(items)) => size_of_val(&items[..]),
            Action::Reply(_) | Action::EndTracking(_) | Action::EndFormerTracking => 0,
            Action::Call { request, words, .. } => request.len() + size_of_val(&words[..]),
            Action::Exec(reply) => reply.own_bytes(),
            Action::Push(push) => size_of::<Push>() + push.len(),
        };
        size_of::<Deferred>() + held
    }
}

/// True if other calls of the command take time, which share their entry in the statistics.
fn needs_store(spec: &CommandSpec) -> bool {
    matches!(spec.handler, Handler::Store(_) | Handler::Script(_))
        || matches!(spec.name, "exec" | "watch")
}

impl Session {
    /// Adds the first request in the input to the run. Without a `spec` it is refused.
    pub(super) fn defer(
        &mut self,
        len: usize,
        spec: Option<&'static CommandSpec>,
        action: Action,
    ) -> Taken {
        let is_refused = spec.is_none();
        if is_refused {
            // Its bytes must not be among the requests that SLOWLOG reads again.
            self.save_requests();
        }
        self.note_call(spec);
        self.consume(len);
        if is_refused {
            self.conn.calls.take_bytes();
        } else if !spec.is_some_and(needs_store) || self.transaction.is_open() {
            self.conn.calls.leave_untimed();
        }
        self.run.defer(Deferred { action, is_refused });
        Taken::Done
    }

    /// Answers the deferred requests whose turn has come. False if the next reply must wait.
    #[inline(never)]
    pub(super) fn answer_deferred(&mut self) -> bool {
        while self.may_reply()
            && self.run.is_deferred_due()
            && let Some(Deferred { action, is_refused }) = self.run.next_deferred()
        {
            match action {
                Action::Reply(reply) if is_refused => {
                    if let Some(code) = reply.error_code() {
                        self.conn.calls.count_error(code);
                    }
                    self.write_reply(ReplyShape::Plain, reply);
                }
                Action::Reply(reply) => self.put(ReplyShape::Plain, reply),
                Action::Call { spec, request, words, has_return } => {
                    match spec.run(Args::new(&request, &words), &mut self.conn, TABLE) {
                        Ok(Response::Now(reply, ReplyShape::Status)) if !has_return => {
                            self.respond(Response::plain(reply));
                        }
                        response => self.respond(response.unwrap_or_else(Response::plain)),
                    }
                }
                Action::Exec(reply) => self.reply_to_exec(*reply, Outcome::All(Vec::new())),
                Action::Push(push) => self.put_push(&push),
                Action::EndTracking(number) => self.end_tracking(number),
                Action::EndFormerTracking => {
                    self.former_trackings -= 1;
                    self.respond(Response::Ask(Question::EndFormerTracking, ReplyShape::Plain));
                }
            }
        }
        self.may_reply()
    }

    /// Writes a reply, or keeps the question whose answer it needs.
    pub(super) fn respond(&mut self, response: Response) {
        match response {
            Response::Now(reply, shape) => {
                self.audited.finish(&reply);
                self.put(shape, reply);
            }
            Response::Ask(question, shape) => self.question = Some((question, shape)),
        }
    }

    /// Sends a message to the client. False if it has to wait: then try again once more replies are
    /// written.
    pub fn push(&mut self, push: &Push) -> bool {
        if !self.parts.is_empty() || self.unreplied.is_some() && self.is_output_full() {
            return false;
        }
        // A message about a changed key must come after each reply that may hold its old value.
        // Later runs see the change, so the message also leaves a connection that is never idle.
        if push.is_invalidation()
            && let Some(at) = self.last_cached_run()
        {
            let bytes_max = self.limits().push_bytes_max;
            let run = self.run_at_mut(at);
            let has_room = run.own_bytes() < bytes_max;
            if has_room {
                let action = Action::Push(Box::new(push.clone()));
                run.defer(Deferred { action, is_refused: false });
            }
            return has_room;
        }
        self.put_push(push);
        true
    }

    /// True if further requests wait, and a message may precede their replies.
    #[cold]
    pub fn is_before_requests(&self) -> bool {
        // A transaction that has subscribed confirms that before the first message.
        let is_between = self.question.is_none() && self.asking.is_none() && !self.conn.closing;
        is_between && (self.input_len() > 0 || self.owes_replies())
    }

    /// Like [`Session::push`]. If the message waits for a long reply, further requests wait too.
    pub fn push_before_requests(&mut self, push: &Push) -> bool {
        let is_taken = self.push(push);
        self.owes_flush |= !is_taken && self.has_waiting_replies();
        is_taken
    }

    /// True if the oldest run has one command, and the session has taken no request after it.
    pub fn owes_one_reply(&self) -> bool {
        self.commands_under_way() <= 1
            && self.others.is_empty()
            && self.run.deferred.iter().all(|(_, it)| matches!(it.action, Action::Push(_)))
    }

    /// Writes the deferred invalidations of the entries before `end` now. Each is repeated in its
    /// turn, because it has ended the tracking of a key that its run may return. The oldest run
    /// needs no repetition if it `reads_anew`.
    pub fn put_deferred_invalidations(&mut self, end: Index, reads_anew: bool) {
        if !self.parts.is_empty() {
            return;
        }
        for at in 0..=self.later_runs() {
            let mut deferred = std::mem::take(&mut self.run_at_mut(at).deferred);
            deferred.retain_mut(|(_, it)| {
                let Action::Push(push) = &mut it.action else { return true };
                let is_due = push.entry.take_if(|entry| *entry < end).is_some();
                if is_due {
                    self.put_push(push);
                }
                !(is_due && at == 0 && reads_anew)
            });
            self.run_at_mut(at).deferred = deferred;
        }
    }

    fn put_push(&mut self, push: &Push) {
        if !push.is_invalidation() || self.conn.hears_of_changes() {
            let shares = self.output.shares_added();
            self.output.put_value(push.encoded(self.conn.profile.protocol));
            self.held_revision += u64::from(self.output.shares_added() != shares);
        }
    }
}
