//! Decides what happens to one complete request. After the checks of admission, the request is
//! queued in a transaction, joins the open *run* (batch of commands with one route), is answered at
//! once, or waits in the input for earlier replies.
//!
//! Replies must keep the order of the requests. So while earlier replies are missing, a request
//! that needs no store is *deferred*: the run keeps its reply, or its call, until its turn.

use std::sync::Arc;

use nodesync_base::types::Consistency;
use nodesync_commands::Command;
use nodesync_commands::table::{Args, Reply, ReplyShape, level_is_unknown};
use nodesync_protocol::admission::{
    AdmissionError, Call, LevelWait, SHORT_OF_MEMORY, admit, check_level, level_wait, read,
};
use nodesync_protocol::command::{
    CommandSpec, CommandSpecExt, Handler, HandlerResponse, TABLE, TransactionStep, calls, take_slot,
};
use nodesync_protocol::{BlockingPop, ConnState, NodeRequest, Protocol};

use super::RequestStatus;
use super::router::RouteChoice;
use crate::connection::runs::deferred::{Action, Deferred};
use crate::connection::transaction::Transaction;
use crate::connection::{AnswerUse, Connection};

/// Queues a command between MULTI and EXEC. Both `Ok` and `Err` hold the reply.
fn queue(
    transaction: &mut Transaction,
    state: &mut ConnState,
    call: Call<'_>,
) -> Result<Reply, Reply> {
    let Call { spec, args, mode } = call;
    match spec.handler {
        _ if mode.is_some() || !spec.may_be_queued() => {
            transaction.spoil();
            Err(Reply::error("ERR Command not allowed inside a transaction"))
        }
        Handler::Store(_) => {
            let database = state.next_database();
            let mut names = Vec::new();
            let parsed = read(spec, args, database, &mut names, true, state);
            if parsed.as_ref().is_err_and(|error| *error == SHORT_OF_MEMORY) {
                return Err(SHORT_OF_MEMORY);
            }
            if let Ok(parsed) = &parsed
                && let Some(reads) = transaction.late_reads()
            {
                reads.note_store(&parsed.command, spec, args, database);
            }
            parsed.iter().for_each(|parsed| state.caching.note(&parsed.command));
            transaction.push_store(spec.name, parsed, state)
        }
        Handler::Script(parse) => {
            let step = parse(args).and_then(|step| step.admitted(state.next_database(), state));
            transaction.push_script(spec.name, args.end(), step, state)
        }
        _ => transaction.push_connection_command(spec, args, state),
    }
}

/// True if earlier requests may remove the reason for a refusal. A deletion frees memory, and the
/// rights to an index depend on the index's definition.
fn may_be_lifted(refused: &AdmissionError<'_>, words: Args<'_>, state: &ConnState) -> bool {
    match refused {
        AdmissionError::Other(reply) => matches!(reply, Reply::Unserved(_)),
        AdmissionError::Unauthenticated(_) => false,
        // A refusal is the last reply.
        AdmissionError::NoSlot(_) => true,
        // The audit log gets the events of earlier scripts first.
        AdmissionError::Denied(..) if state.audited.is_some() => true,
        AdmissionError::Denied(..) => {
            words.at(0).get(..3).is_some_and(|prefix| prefix.eq_ignore_ascii_case(b"ft."))
        }
    }
}

/// True if the command may wait for the store. Even a deferred call of such a command is timed,
/// because it shares its entry in the statistics with the other calls.
fn needs_store(spec: &CommandSpec) -> bool {
    matches!(spec.handler, Handler::Store(_) | Handler::Script(_))
        || matches!(spec.name, "exec" | "watch")
}

impl Connection {
    /// Executes the first request in the input, or adds it to the run. A request that cannot join
    /// the run stays in the input until the run is answered.
    #[expect(clippy::too_many_lines, reason = "the way of a request reads best in one piece")]
    pub(super) fn execute(&mut self, len: usize) -> RequestStatus {
        let words = self.reader.request();
        let Call { spec, args, mode } = match admit(&self.state, words) {
            Ok(call) if self.state.node.is_level_pending && self.has_found_level != Some(true) => {
                match level_wait(&call, self.state.next_database(), &self.state) {
                    LevelWait::None => call,
                    _ if self.has_found_level.is_none() => {
                        return self.ask_for_level();
                    }
                    LevelWait::Preferred => call,
                    LevelWait::Required => return self.refuse_request(len, level_is_unknown()),
                }
            }
            Ok(call) => call,
            Err(refused)
                if self.runs.owes_replies() && may_be_lifted(&refused, words, &self.state) =>
            {
                return RequestStatus::NotYet;
            }
            Err(AdmissionError::NoSlot(spec)) => return self.take_client_slot(len, spec),
            Err(refused) => return self.refuse_request(len, refused.reply(&self.state, true)),
        };
        if spec.is_keyless_or_noscript {
            let owes = self.runs.owes_replies();
            let Connection { state, transaction, index_checks, .. } = self;
            let audited = &mut self.responder.audited;
            if state.audited.is_some() && !audited.begin(state, transaction, spec, args, owes) {
                return RequestStatus::NotYet;
            }
            let due = spec.is_noscript.then(|| index_checks.due(spec, args, len, state));
            if let Some(due) = due.flatten() {
                return self.check_index(len, spec, due);
            }
        }
        if self.transaction.is_open() && !spec.runs_at_once() {
            self.long.note_queued();
            let queued = queue(&mut self.transaction, &mut self.state, Call { spec, args, mode });
            if queued == Err(SHORT_OF_MEMORY) {
                return self.await_decoding(len);
            }
            self.long.end_decoding_wait();
            return self.reply_now(len, Some(spec), queued.map(HandlerResponse::plain));
        }
        let database = self.state.profile.database;
        let mut names = Vec::new();
        let parsed = match spec.handler {
            Handler::Store(_) => read(spec, args, database, &mut names, true, &self.state),
            Handler::Transaction(TransactionStep::Watch) if !self.transaction.is_open() => {
                let may_be_logged = self.may_log_watch(mode, len);
                self.transaction.read_watch(spec, args, &mut names, may_be_logged, &self.state)
            }
            Handler::Script(parse) => return self.join_script(len, spec, parse(args)),
            _ => return self.execute_on_connection(len, spec),
        };
        match parsed {
            Ok(mut parsed) => {
                self.index_checks.add_cutoffs(&mut parsed.command, &self.state);
                if let Err(reply) = check_level(&parsed.command, &self.state) {
                    return self.reply_now(len, Some(spec), Err(reply));
                }
                if let Some(timeout) = spec.timeout(args) {
                    let own = || self.state.consistency_of(&parsed.command);
                    let is_strong = mode.unwrap_or_else(own) == Consistency::Strong;
                    let pop = BlockingPop::new(&parsed.command).called_by(&self.state, args);
                    let pop = Arc::new(pop);
                    let request = |timeout| NodeRequest::Pop { pop, timeout, is_strong };
                    let response = timeout
                        .map(|timeout| HandlerResponse::Submit(request(timeout), parsed.shape));
                    return self.reply_now(len, Some(spec), response);
                }
                if self.run().would_log_many_reads(&parsed.command)
                    && self.runs.expects_long_replies()
                {
                    return RequestStatus::NotYet;
                }
                let RouteChoice { route, own_route } =
                    self.choose_route(&mut parsed.command, mode, len);
                let run = &mut self.runs.current;
                // Another route or a full run: this command begins the next run.
                if !run.push(&parsed, route, len, &self.state) {
                    return RequestStatus::NotYet;
                }
                if let Some(own_route) = own_route {
                    run.note_piggybacked(own_route, &self.state);
                    run.piggybacked.sizes += usize::from(parsed.command.is_eventual_size());
                }
                if matches!(parsed.command, Command::Watch(_)) {
                    run.note_watch(&parsed.command, self.transaction.watched.epoch, &self.state);
                }
                if self.state.caching.tracking.is_some() {
                    self.state.caching.note(&parsed.command);
                    run.take_keys(&mut self.state);
                }
                self.joined(len, spec)
            }
            Err(reply) if reply == SHORT_OF_MEMORY => self.await_decoding(len),
            Err(reply) => {
                self.long.end_decoding_wait();
                self.reply_now(len, Some(spec), Err(reply))
            }
        }
    }

    /// Executes a request that is neither a store command nor a script.
    fn execute_on_connection(&mut self, len: usize, spec: &'static CommandSpec) -> RequestStatus {
        let args = self.reader.request();
        let response = match spec.handler {
            Handler::Transaction(TransactionStep::Exec) => return self.exec(len, spec),
            Handler::Transaction(step) => {
                self.transaction.take(step, &mut self.state).map(HandlerResponse::plain)
            }
            Handler::With => {
                Err(Reply::error("ERR WITH takes a command that reads or writes keys"))
            }
            // SELECT and these CLIENT commands need not wait for earlier replies: they concern only
            // how later requests are parsed.
            _ if !self.runs.owes_replies()
                || matches!(spec.name, "select" | "client|caching" | "client|getredir") =>
            {
                spec.run(args, &mut self.state, TABLE)
            }
            _ if spec.name == "client|tracking" => return self.track_ahead(len, spec),
            _ if spec.publishes() && self.carries_messages(len, false) => {
                return self.carry_message(len, spec);
            }
            _ if spec.may_be_deferred(args, &self.state) => {
                let (request, words) = args.to_owned();
                let has_return = self.reader.has_return();
                return self.defer(
                    len,
                    Some(spec),
                    Action::Call { spec, request, words, has_return },
                );
            }
            _ => return RequestStatus::NotYet,
        };
        if std::mem::take(&mut self.state.is_reset) {
            self.transaction.discard(&mut self.state);
        }
        self.reply_now(len, Some(spec), response)
    }

    /// Executes the first request in the input if its client gets a client slot. Otherwise closes
    /// the connection.
    #[cold]
    fn take_client_slot(&mut self, len: usize, spec: &'static CommandSpec) -> RequestStatus {
        let Err(refusal) = take_slot(&mut self.state, spec, TABLE) else {
            return self.execute(len);
        };
        self.note_call(None);
        self.consume(len);
        // Health checks and scripts know this error in Redis's form, whatever they have sent.
        self.state.set_protocol(Protocol::Resp2);
        self.close_after(Some(refusal));
        RequestStatus::Done
    }

    /// Lets the first request in the input wait until the node knows the feature level.
    fn ask_for_level(&mut self) -> RequestStatus {
        // A connection has one wait at a time.
        if self.runs.owes_replies() {
            return RequestStatus::NotYet;
        }
        self.answer_use = AnswerUse::LevelCheck;
        RequestStatus::Ask(NodeRequest::Level)
    }

    /// Refuses the first request in the input with this reply.
    pub(super) fn refuse_request(&mut self, len: usize, reply: Reply) -> RequestStatus {
        if calls(self.reader.request(), "exec") {
            return self.refuse_exec(len, reply);
        }
        self.transaction.spoil();
        if matches!(reply, Reply::Unserved(why) if why.is_oom()) {
            self.state.refused_for_memory += 1;
        }
        self.reply_now(len, None, Err(reply))
    }

    /// Records and consumes the first request in the input, which has joined the run.
    pub(super) fn joined(&mut self, len: usize, spec: &'static CommandSpec) -> RequestStatus {
        self.note_call(Some(spec));
        self.consume(len);
        RequestStatus::Done
    }

    /// Answers the first request in the input, or defers the reply while earlier replies are
    /// missing. `spec` is `None` for a refused request.
    pub(super) fn reply_now(
        &mut self,
        len: usize,
        spec: Option<&'static CommandSpec>,
        response: Result<HandlerResponse, Reply>,
    ) -> RequestStatus {
        if let Err(error) = &response {
            self.transaction.note_refusal(self.reader.request(), error);
        }
        if self.runs.owes_replies() {
            return match response {
                Ok(HandlerResponse::Now(reply, _)) | Err(reply) => {
                    self.defer(len, spec, Action::Reply(reply))
                }
                Ok(HandlerResponse::Submit(..)) => RequestStatus::NotYet,
            };
        }
        self.note_call(spec);
        self.state.profile.request_bytes = len;
        let has_return = self.reader.has_return();
        self.consume(len);
        match response {
            // A health check that ends with QUIT expects `+OK`. Telnet also ends its lines with
            // CRLF, but its user has had all other replies in the form of the line protocol.
            Ok(HandlerResponse::Now(reply, ReplyShape::Status))
                if !has_return || self.is_by_hand && self.state.closing =>
            {
                self.responder.put(ReplyShape::Plain, reply, &mut self.state);
            }
            Ok(HandlerResponse::Now(reply, shape)) => {
                self.responder.put_audited(shape, reply, &mut self.state)
            }
            Err(reply) => self.responder.put(ReplyShape::Plain, reply, &mut self.state),
            Ok(HandlerResponse::Submit(request, shape)) => {
                self.answer_use = AnswerUse::Reply(shape);
                return RequestStatus::Ask(request);
            }
        }
        self.settle();
        RequestStatus::Done
    }

    /// Leaves the first request in the input to the run, which performs `action` in the request's
    /// turn. `spec` is `None` for a refused request.
    pub(super) fn defer(
        &mut self,
        len: usize,
        spec: Option<&'static CommandSpec>,
        action: Action,
    ) -> RequestStatus {
        let is_refused = spec.is_none();
        if is_refused {
            // The refused bytes must not be among the requests that SLOWLOG parses again.
            self.save_requests();
        }
        self.note_call(spec);
        self.consume(len);
        if is_refused {
            self.state.calls.take_bytes();
        } else if !spec.is_some_and(needs_store) || self.transaction.is_open() {
            self.state.calls.leave_untimed();
        }
        self.runs.current.defer(Deferred { action, is_refused });
        RequestStatus::Done
    }
}
