//! The way of one complete request: it joins the run, is answered at once, or waits in the input.

use std::sync::Arc;

use nodesync_base::types::groups::key_slot;
use nodesync_base::types::{Consistency, Database};
use nodesync_commands::table::{Args, Reply, ReplyShape, level_is_unknown};
use nodesync_commands::{Command, InDatabase, Scope};

use super::deferred::Action;
use super::index_check::due_check;
use super::run::{Route, Run, stays_out_of_log};
use super::transaction::Transaction;
use super::{Checked, InProgress, Session, Taken};
use crate::admission::{Call, LevelNeed, Refused, admit, check_level, level_need, read};
use crate::command::{
    BlockingPop, CommandSpec, CommandSpecExt, Handler, Question, Response, TABLE, TransactionStep,
    calls,
};
use crate::connection::state::ConnState;

/// Eventual writes with at most this many other commands between them alternate with those.
const ALTERNATION_GAP_MAX: u64 = 256;

/// The most eventual DBSIZEs of a connection in the log. Each may visit all slots during apply.
const EVENTUAL_SIZES_MAX: usize = 64;

/// Queues a command between MULTI and EXEC. An error is the reply.
fn queue(
    transaction: &mut Transaction,
    conn: &mut ConnState,
    call: Call<'_>,
) -> Result<Reply, Reply> {
    let Call { spec, args, mode } = call;
    match spec.handler {
        _ if mode.is_some() || !spec.may_be_queued() => {
            transaction.spoil();
            Err(Reply::error("ERR Command not allowed inside a transaction"))
        }
        Handler::Store(_) => {
            let database = conn.next_database();
            let mut names = Vec::new();
            let parsed = read((spec, args), database, &mut names, conn);
            if let (Ok(parsed), Some(reads)) = (&parsed, transaction.late_reads()) {
                reads.note_store(&parsed.command, spec, args, database);
            }
            parsed.iter().for_each(|parsed| conn.caching.note(&parsed.command));
            transaction.push_store(spec.name, parsed, conn)
        }
        Handler::Script(parse) => {
            let step = parse(args).and_then(|step| step.admitted(conn.next_database(), conn));
            transaction.push_script((spec.name, args.end()), step, conn)
        }
        _ => transaction.push_session(spec, args, conn),
    }
}

/// Notes the keys that a command of the run watches, or that its client caches.
#[inline(always)]
fn note_keys(
    run: &mut Run,
    conn: &mut ConnState,
    transaction: &Transaction,
    command: &Command<'_>,
) {
    if matches!(command, Command::Watch(_)) {
        run.note_watch(command, transaction.epoch(), conn);
    }
    if conn.caching.tracking.is_some() {
        conn.caching.note(command);
        run.take_keys(conn);
    }
}

impl Session {
    /// True if the requests before a refused one may remove the reason: a deletion frees memory,
    /// and the rights to an index depend on its definition.
    fn may_be_lifted(&self, refused: &Refused<'_>, words: Args<'_>) -> bool {
        match refused {
            _ if !self.runs.owes_replies() => false,
            Refused::Other(reply) => matches!(reply, Reply::Unserved(_)),
            Refused::Unauthenticated(_) => false,
            // The audit log gets the events of earlier scripts first.
            Refused::Denied(..) if self.conn.audited.is_some() => true,
            Refused::Denied(..) => {
                words.at(0).get(..3).is_some_and(|it| it.eq_ignore_ascii_case(b"ft."))
            }
        }
    }

    /// The route of a command on data in this mode.
    fn route(&self, command: &Command<'_>, mode: Consistency) -> Route {
        match Route::of(command, mode) {
            // A standby holds no eventual writes. In a replica of Redis the log must refuse the
            // write, unless REPLICAOF NO ONE has come before it.
            Route::Stamp if self.conn.is_at_standby || self.conn.is_following => Route::Update,
            route => route,
        }
    }

    /// The route of the session's writes that depend on stored values.
    pub(super) fn log_route(&self) -> Route {
        match self.conn.profile.consistency {
            Consistency::Strong => Route::Strong,
            Consistency::Eventual => Route::Update,
        }
    }

    /// True if an eventual read or blind write goes through the log with a write before it. It has
    /// to wait for that commit anyway, and by its own route the next write would wait too.
    pub(super) fn may_piggyback(&self, len: usize) -> bool {
        self.conn.overlaps_runs() && self.runs.may_follow_write(self.log_route(), len)
    }

    /// Lets an eventual command see the node's undrained writes in the log. False if it cannot.
    fn adapt_to_log(&self, command: &mut Command<'_>) -> bool {
        let (database, Command::DbSize(_)) = command.without_database() else {
            // The log gets only the undrained writes to keys that a command names.
            return matches!(command.scope(), Scope::NamedKeys);
        };
        let in_flight: usize = self.runs.iter().map(|run| run.eventual_sizes).sum();
        // Among groups, no single log has the count.
        let fits = in_flight < EVENTUAL_SIZES_MAX && !self.conn.has_groups;
        if fits {
            *command = InDatabase::eventual_size(database).into();
        }
        fits
    }

    /// True if a blind write counts as an update, on which later commands can piggyback. In another
    /// group it takes a commit in any case. A run of nothing but blind writes stays as it is,
    /// because that goes to all groups at once.
    #[inline]
    fn is_update(&self, command: &Command<'_>, len: usize) -> bool {
        let Some(foreign_slots) = &self.conn.foreign_slots else { return false };
        let blind = if self.runs.current().route() == Route::Stamp {
            self.runs.current().len() as u64
        } else {
            0
        };
        let gap = |end: u64| self.conn.profile.commands.saturating_sub(end + blind);
        let alternates = matches!(self.forwarded_stamp_end.map(gap), Some(1..=ALTERNATION_GAP_MAX));
        let mut is_foreign = false;
        if alternates && self.conn.overlaps_runs() || self.may_piggyback(len) {
            command.for_each_key(&mut |key| {
                is_foreign |= foreign_slots.get(key_slot(Database::split(key).1));
            });
        }
        is_foreign
    }

    /// True if a WATCH may go through the log. Among groups, only one after a write does:
    /// a run of reads may be forwarded as a whole.
    fn may_log_watch(&self, len: usize, mode: Option<Consistency>) -> bool {
        !self.conn.has_groups || mode.is_none() && self.runs.may_follow_write(self.log_route(), len)
    }

    /// Executes the request in `words`, or adds it to the run. A request that cannot join the run
    /// stays in the input until the run is answered.
    #[expect(clippy::too_many_lines, reason = "the way of a request reads best in one piece")]
    pub(super) fn execute(&mut self, len: usize) -> Taken {
        let words = self.reader.request();
        let Call { spec, args, mode } = match admit(&self.conn, words) {
            Ok(call) if self.is_level_pending && self.has_found_level != Some(true) => {
                match level_need(&call, self.conn.next_database(), &self.conn) {
                    LevelNeed::None => call,
                    _ if self.has_found_level.is_none() => {
                        return self.ask_for_level();
                    }
                    LevelNeed::Preferred => call,
                    LevelNeed::Required => return self.refuse_request(len, level_is_unknown()),
                }
            }
            Ok(call) => call,
            Err(refused) if self.may_be_lifted(&refused, words) => return Taken::NotYet,
            Err(refused) => return self.refuse_request(len, refused.reply(&self.conn, true)),
        };
        if spec.is_keyless_or_noscript {
            let owes = self.runs.owes_replies();
            let Session { conn, audited, transaction, index_check, .. } = self;
            if conn.audited.is_some() && !audited.begin(conn, transaction, spec, args, owes) {
                return Taken::NotYet;
            }
            let due = spec.is_noscript.then(|| due_check(index_check, conn, spec, args, len));
            if let Some(due) = due.flatten() {
                return self.check_index(len, spec, due);
            }
        }
        if self.transaction.is_open() && !spec.runs_at_once() {
            self.long.is_possible = true;
            let queued = queue(&mut self.transaction, &mut self.conn, Call { spec, args, mode });
            return self.reply_now(len, Some(spec), queued.map(Response::plain));
        }
        let database = self.conn.profile.database;
        let mut names = Vec::new();
        let parsed = match spec.handler {
            Handler::Store(_) => read((spec, args), database, &mut names, &self.conn),
            Handler::Transaction(TransactionStep::Watch) if !self.transaction.is_open() => {
                let may_be_logged = self.may_log_watch(len, mode);
                self.transaction.read_watch((spec, args), &mut names, may_be_logged, &self.conn)
            }
            Handler::Script(parse) => return self.join_script((len, spec), parse(args)),
            _ => return self.execute_own(len, spec),
        };
        match parsed {
            Ok(mut parsed) => {
                if let Err(reply) = self.prepare(&mut parsed.command) {
                    return self.reply_now(len, Some(spec), Err(reply));
                }
                let consistency = mode.unwrap_or_else(|| self.conn.consistency_of(&parsed.command));
                if let Some(timeout) = spec.timeout(args) {
                    let pop = BlockingPop::new(&parsed.command).called_by(&self.conn, args);
                    let pop = Arc::new(pop);
                    let is_strong = consistency == Consistency::Strong;
                    let ask = |timeout| Question::Pop { pop, timeout, is_strong };
                    let response = timeout.map(|it| Response::Ask(ask(it), parsed.shape));
                    return self.reply_now(len, Some(spec), response);
                }
                let mut own = self.route(&parsed.command, consistency);
                if own == Route::Stamp && mode.is_none() && self.is_update(&parsed.command, len) {
                    own = Route::Update;
                }
                let piggybacks = matches!(own, Route::ReadLocal | Route::Stamp)
                    && (self.runs.current().writes_end() > 0 || self.runs.has_others())
                    && mode.is_none()
                    && !stays_out_of_log(&parsed.command, len, &self.conn)
                    && self.may_piggyback(len)
                    && self.adapt_to_log(&mut parsed.command);
                let route = if piggybacks { self.log_route() } else { own };
                // Another route or a full run: this command begins the next run.
                if !self.runs.current_mut().push(&parsed, route, len, &self.conn) {
                    return Taken::NotYet;
                }
                if piggybacks {
                    self.runs.current_mut().note_piggybacked_command(
                        &parsed.command,
                        own,
                        &self.conn,
                    );
                }
                note_keys(
                    self.runs.current_mut(),
                    &mut self.conn,
                    &self.transaction,
                    &parsed.command,
                );
                self.joined(len, spec)
            }
            Err(reply) => self.reply_now(len, Some(spec), Err(reply)),
        }
    }

    /// Gives a command the result of its index check, and checks the feature level of both.
    #[inline]
    fn prepare(&self, command: &mut Command<'_>) -> Result<(), Reply> {
        if let Some(check) = &self.index_check {
            check.add_cutoffs(command, &self.conn);
        }
        check_level(command, &self.conn)
    }

    /// Executes a request that is neither a store command nor a script.
    fn execute_own(&mut self, len: usize, spec: &'static CommandSpec) -> Taken {
        let args = self.reader.request();
        let response = match spec.handler {
            Handler::Transaction(TransactionStep::Exec) => return self.exec(len, spec),
            Handler::Transaction(step) => {
                self.transaction.take(step, &mut self.conn).map(Response::plain)
            }
            Handler::With => {
                Err(Reply::error("ERR WITH takes a command that reads or writes keys"))
            }
            // These concern only how the later requests are read.
            _ if !self.runs.owes_replies()
                || matches!(spec.name, "select" | "client|caching" | "client|getredir") =>
            {
                spec.run(args, &mut self.conn, TABLE)
            }
            _ if spec.name == "client|tracking" => return self.track_ahead(len, spec),
            _ if spec.publishes() && self.carries_messages(len, false) => {
                return self.carry_message(len, spec);
            }
            _ if spec.may_be_deferred(args, &self.conn) => {
                let (request, words) = args.to_owned();
                let has_return = self.reader.has_return();
                return self.defer(
                    len,
                    Some(spec),
                    Action::Call { spec, request, words, has_return },
                );
            }
            _ => return Taken::NotYet,
        };
        if std::mem::take(&mut self.conn.is_reset) {
            self.transaction.discard(&mut self.conn);
        }
        self.reply_now(len, Some(spec), response)
    }

    /// Lets the first request in the input wait until the node knows the feature level.
    fn ask_for_level(&mut self) -> Taken {
        // Only one piece of work is in progress at a time.
        if self.runs.owes_replies() {
            return Taken::NotYet;
        }
        self.in_progress = InProgress::Check(Checked::Level);
        Taken::Ask(Question::Level)
    }

    /// Refuses the first request in the input with this reply.
    pub(super) fn refuse_request(&mut self, len: usize, reply: Reply) -> Taken {
        if calls(self.reader.request(), "exec") {
            return self.refuse_exec(len, reply);
        }

        self.transaction.spoil();
        if matches!(reply, Reply::Unserved(why) if why.is_oom()) {
            self.conn.refused_for_memory += 1;
        }
        self.reply_now(len, None, Err(reply))
    }

    /// Ends the first request in the input, which has joined the run.
    pub(super) fn joined(&mut self, len: usize, spec: &'static CommandSpec) -> Taken {
        self.note_call(Some(spec));
        self.consume(len);
        Taken::Done
    }

    /// Answers the first request in the input, after the requests before it.
    pub(super) fn reply_now(
        &mut self,
        len: usize,
        spec: Option<&'static CommandSpec>,
        response: Result<Response, Reply>,
    ) -> Taken {
        if let Err(error) = &response {
            self.transaction.note_refusal(self.reader.request(), error);
        }
        if self.runs.owes_replies() {
            return match response {
                Ok(Response::Now(reply, _)) | Err(reply) => {
                    self.defer(len, spec, Action::Reply(reply))
                }
                Ok(Response::Ask(..)) => Taken::NotYet,
            };
        }
        self.note_call(spec);
        self.conn.profile.request_bytes = len;
        let has_return = self.reader.has_return();
        self.consume(len);
        match response {
            // A health check that ends with QUIT expects `+OK`. The lines of telnet end alike, but
            // a person there has had all replies in the form of the line protocol.
            Ok(Response::Now(reply, ReplyShape::Status))
                if !has_return || self.is_by_hand && self.conn.closing =>
            {
                self.put(ReplyShape::Plain, reply);
            }
            Ok(Response::Now(reply, shape)) => {
                self.audited.finish(&reply);
                self.put(shape, reply);
            }
            Err(reply) => self.put(ReplyShape::Plain, reply),
            Ok(Response::Ask(question, shape)) => {
                self.in_progress = InProgress::Ask(shape);
                return Taken::Ask(question);
            }
        }
        self.settle();
        Taken::Done
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::{Level, NodeId, Rejected};
    use nodesync_commands::table::not_allowed_yet;

    use super::*;
    use crate::{ServerInfo, Work};

    #[test]
    fn requests_that_came_together_ask_for_the_level_once() {
        let overdue = Reply::Unserved(Rejected::Loading.into());
        for (answer, error) in [(Reply::OK, not_allowed_yet()), (overdue, level_is_unknown())] {
            let mut session = Session::new(1, Arc::new(ServerInfo::new(NodeId(1), "1")));
            session.set_level(Level::FIRST, true);
            let requests = b"*2\r\n$4\r\nLPOP\r\n$1\r\nk\r\n".repeat(2);
            session.space()[..requests.len()].copy_from_slice(&requests);
            session.filled(requests.len());
            assert_eq!(session.next(), Work::Ask(Question::Level));
            session.finish_ask(answer);
            assert_eq!(session.next(), Work::Wait);
            let Reply::Error(text) = error else { unreachable!() };
            assert_eq!(session.output().take(), format!("-{text}\r\n").repeat(2).as_bytes());
        }
    }
}
