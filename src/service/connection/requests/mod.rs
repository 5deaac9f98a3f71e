//! A pipeline is fast only if its commands share round trips, so this module gathers the requests
//! in a connection's input into *runs*: batches of consecutive commands that take the same route.
//!
//! Each complete request joins the open run, is answered at once, or stays in the input until the
//! earlier requests have their replies. When no further request can join, the run is *launched*:
//! the connection begins to wait for the run's result.
//!
//! | module | job |
//! |---|---|
//! | `node_state` | copies the state of the node that the requests depend on |
//! | `dispatch` | admits one request, and hands it to the code for its kind |
//! | `router` | chooses the route of a store command |
//! | `exec`, `scripts`, `messages` | add an EXEC, a script or a PUBLISH to the run |
//! | `tracking` | takes a CLIENT TRACKING among requests in flight |
//! | `redirect` | answers MOVED to a slot-aware client |
//! | `index_check` | checks the index before some writes of search |
//! | `long_request` | reserves working memory before a long request is read |
//! | `ahead` | launches further runs while the oldest run waits |
//! | `counting` | counts and times the commands for the statistics |
//!
//! # Why a subscription waits
//!
//! SUBSCRIBE and its relatives cannot share a commit with the writes around them. Suppose that `SET
//! a 1`, `SUBSCRIBE c`, `SET b 1` at a follower did. Another client can see `b` at the leader
//! before the follower knows of the commit, and then publish at the follower. That message must
//! arrive, so the subscription must exist already. But the follower cannot tell this from a run in
//! which `a` never commits, where the subscription would precede the write. Only a majority could
//! tell the two apart, and a lone PUBLISH must not need one.

mod ahead;
mod counting;
mod dispatch;
mod exec;
pub mod index_check;
pub mod long_request;
mod messages;
mod node_state;
mod redirect;
mod router;
mod scripts;
mod tracking;

use std::mem;

use nodesync_commands::table::{Reply, ReplyShape};
use nodesync_protocol::NodeRequest;
use nodesync_protocol::admission::too_long;
use nodesync_protocol::command::take_ordinary_slot;
use nodesync_protocol::framing::resp::{DiscardedRequest, TooLong};

use self::long_request::MemoryAdmission;
use super::input::BadFrame;
use super::replies::WriteResults;
use super::waits::Wait;
use super::{AnswerUse, Connection, Next};

/// The status of the first request in the input, after an attempt to take it.
enum RequestStatus {
    /// The request is answered, or has joined the run.
    Done,
    /// The request stays in the input: it is incomplete, or waits for the run before it.
    NotYet,
    /// The request needs an answer of the node.
    Ask(NodeRequest),
}

impl Connection {
    /// Takes the requests of an idle connection. Returns the front end's next task, or `None` if
    /// the connection has begun a wait.
    pub(super) fn launch_next(&mut self) -> Option<Next> {
        if self.resume_replies() {
            return Some(Next::Flush);
        }
        if self.responder.node_request.is_some()
            && let Some((request, shape)) = self.responder.node_request.take()
        {
            self.answer_use = AnswerUse::Reply(shape);
            return self.begin_wait(Wait::NodeRequest(Box::new(request)));
        }
        self.settle();
        if self.runs.has_others() && self.run().is_empty() {
            self.advance();
            return self.launch_next();
        }
        self.follow_users();
        loop {
            // Delay the client before the reply is written, so that each guess of a password costs
            // this time.
            if mem::take(&mut self.state.owes_delay) {
                return self.begin_wait(Wait::WrongPassword);
            }
            // DEBUG SLEEP
            if let Some(pause) = self.state.pause.take() {
                self.add_time(pause);
                return Some(Next::Delay(pause));
            }
            // After QUIT or a protocol error: answer the earlier requests, and drop the later ones.
            if self.run().is_empty() && self.state.closing {
                self.reader.input.clear();
                return Some(Next::Close);
            }
            // Back pressure: make no more output before the client has read some of it.
            if self.responder.writer.is_full() {
                return Some(Next::Flush);
            }
            // The run was launched early, or only a part of it has been answered.
            if !self.run().phase.is_open() {
                return self.launch();
            }
            // Without pipelines, every other call finds no bytes.
            if self.reader.is_empty() && !self.reader.is_skipping() {
                return self.launch();
            }
            match self.take_request() {
                // A request that joins a run cannot change the conditions above, so skip them.
                RequestStatus::Done if self.run().has_commands() && self.reader.is_empty() => {
                    return self.launch();
                }
                RequestStatus::Done => {}
                // No further request can join the run.
                RequestStatus::NotYet => return self.launch(),
                RequestStatus::Ask(request) => {
                    // After a check, a long transaction still needs its working memory.
                    if matches!(self.answer_use, AnswerUse::Reply(_)) {
                        self.long.release();
                    }
                    return self.begin_wait(Wait::NodeRequest(Box::new(request)));
                }
            }
        }
    }

    /// Launches the oldest run. If that run is empty, asks the front end for more bytes.
    #[inline]
    fn launch(&mut self) -> Option<Next> {
        if self.long.is_possible(&self.reader) {
            match self.admit_long_request() {
                MemoryAdmission::Granted => {}
                MemoryAdmission::Delayed => return self.begin_wait(Wait::Memory),
                MemoryAdmission::Refused => return Some(Next::Flush),
            }
        }
        if self.run().is_empty() {
            if let Some(pause) = self.reader.take_pause() {
                return Some(Next::ReadFor(pause));
            }
            self.has_found_level = None;
            return Some(if self.reader.has_ended() { Next::Close } else { Next::Read });
        }
        if !self.run().phase.is_early() {
            self.runs.current.launch(self.state.node.clock);
        }
        self.begin_wait(Wait::Launched)
    }

    /// Makes the next run the oldest, and answers the requests before its first command.
    #[inline(never)]
    fn advance(&mut self) {
        self.save_requests();
        self.runs.advance(&mut self.state.calls);
        let run = &mut self.runs.current;
        if run.phase.is_open() && run.messages > 0 && !run.needs_majority() {
            run.bypass_log();
        }
        self.write_replies(WriteResults::default());
    }

    /// Takes the first request in the input.
    fn take_request(&mut self) -> RequestStatus {
        if self.reader.is_skipping() {
            return self.drop_refused();
        }
        let is_mixed = self.run().is_mixed() || self.runs.has_others();
        if is_mixed && (self.run().is_closed() || self.runs.expects_long_replies()) {
            return RequestStatus::NotYet;
        }
        let len = match self.reader.frame(&mut self.state) {
            Ok(Some(len)) => len,
            Ok(None) => return RequestStatus::NotYet,
            // Replies keep the order of the requests. That includes the reply to a protocol error.
            Err(_) if self.runs.owes_replies() => return RequestStatus::NotYet,
            Err(BadFrame::TooLong(word)) => return self.refuse_long(word),
            Err(BadFrame::Unbalanced(len)) => {
                let text = "ERR unbalanced quotes: close the quote, and put a blank after it";
                return self.refuse_request(len, Reply::error(text));
            }
            Err(BadFrame::Last(reply)) => {
                self.close_after(reply);
                return RequestStatus::Done;
            }
        };
        if self.reader.word_count() == 0 {
            self.consume(len);
            return RequestStatus::Done;
        }
        if is_mixed && self.awaits_database() {
            return RequestStatus::NotYet;
        }
        if self.state.node.foreign_slots.is_some()
            && let Some(moved) = self.moved()
        {
            return self.reply_now(len, None, Ok(moved));
        }
        if self.long.has_permit()
            && let Some(refusal) = self.refuse_without_copy(len)
        {
            return refusal;
        }
        self.execute(len)
    }

    /// Closes the connection after this reply.
    pub(super) fn close_after(&mut self, last_reply: Option<Reply>) {
        if let Some(reply) = last_reply {
            self.responder.put(ReplyShape::Plain, reply, &mut self.state);
        }
        self.state.closing = true;
    }

    /// Refuses the first request in the input, because `word` is too long. The reply follows once
    /// the rest of the request has arrived.
    fn refuse_long(&mut self, word: TooLong) -> RequestStatus {
        if let Err(refusal) = take_ordinary_slot(&mut self.state) {
            self.close_after(Some(refusal));
            return RequestStatus::Done;
        }
        let reply = too_long(self.reader.request(), word, self.limits());
        self.transaction.spoil();
        self.skip_request(word.at, DiscardedRequest::new(word), reply);
        RequestStatus::Done
    }

    /// Refuses an incomplete request, of which `parsed_len` bytes are parsed.
    fn skip_request(&mut self, parsed_len: usize, rest: DiscardedRequest, reply: Reply) {
        self.transaction.note_skipped(self.reader.request());
        self.note_call(None);
        self.consume(parsed_len);
        self.reader.refuse(rest, reply);
    }

    /// Drops the received bytes of a refused request, and writes the reply after its last byte.
    fn drop_refused(&mut self) -> RequestStatus {
        match self.reader.skip_refused() {
            Ok(Some(reply)) => self.responder.put(ReplyShape::Plain, reply, &mut self.state),
            Ok(None) => return RequestStatus::NotYet,
            Err(last_reply) => self.close_after(Some(last_reply)),
        }
        RequestStatus::Done
    }

    /// Removes the first request from the input.
    #[inline(always)]
    pub(super) fn consume(&mut self, len: usize) {
        self.reader.consume(len, self.state.profile.protocol);
        self.state.calls.consume(len);
    }
}
