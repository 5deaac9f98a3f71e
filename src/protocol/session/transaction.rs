//! The transaction of a connection: the commands between MULTI and EXEC, and the keys of WATCH.
//!
//! A store command is queued in its encoded form, so that EXEC proposes all of them as one
//! operation. Other commands (PING, PUBLISH, …) are queued as words, and run in order when EXEC is
//! answered. Some of them need an answer of the node, so the reply to EXEC may take several steps.
//! A transaction with a script becomes a job instead, whose steps are its scripts and its store
//! commands. `late_reads.rs` refuses a transaction in which that order could falsify a query.
//!
//! As in Redis, the whole transaction fails if a command does not exist, has too few arguments or
//! finds no memory. Other wrong arguments fail only their own command.
//!
//! # The path of a transaction
//!
//! 1. WATCH is a strong read of versions (`src/store/read.rs:states`), which `watch` keeps.
//! 2. After MULTI, `push_store` encodes and queues each command. `src/protocol/session/mod.rs:exec`
//!    makes one command of all, which travels like a strong SET.
//! 3. `src/store/apply.rs:transaction` does nothing if `is_unchanged` finds another version.
//!    Otherwise the commands write into a stage of their own, and `src/store/apply.rs:publish`
//!    shows all records at one moment.
//! 4. `finish` makes one reply.

use std::sync::Arc;

use bytes::Bytes;

use crate::codec::Reader;
use crate::commands::table::{
    Args, ParsedCommand, Reply, ReplyShape, Span, level_is_unknown, not_in_transactions_yet,
};
use crate::commands::{Command, Exec, Watch};
use crate::protocol::admission::check_rights;
use crate::protocol::admission::databases::{RequestContext, direct};
use crate::protocol::command::{
    CommandSpec, Handler, Queued, Response, Step, TABLE, TransactionStep, database_named,
};
use crate::protocol::connection::state::{ConnState, Standing};
use crate::protocol::server::info::Limits;
use crate::protocol::session::late_reads::{LateReads, add_later_keys};
use crate::protocol::session::watched::Watched;
use crate::types::{Database, Failure, Key, KeyAccess, KeyState, Outcome, Unknown, User};

/// The reply to the EXEC of a transaction for which there is no memory.
pub(super) const DISCARDED_FOR_MEMORY: &str = "EXECABORT Transaction discarded because of: OOM \
    command not allowed when used memory > 'maxmemory'.";

const QUEUED: Reply = Reply::Simple("QUEUED");

/// A connection's transaction, from WATCH to the reply of EXEC.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    watched: Watched,
    /// The commands since MULTI.
    queue: Option<Queue>,
    /// The items of the transaction that EXEC has proposed.
    executing: Vec<Item>,
    /// The encoded keys that it writes after its first query.
    written_keys: Bytes,
    /// The part of the reply to EXEC that is known so far.
    answer: Answer,
}

#[derive(Debug, Default)]
struct Answer {
    items: std::vec::IntoIter<Item>,
    outcomes: std::vec::IntoIter<Outcome>,
    replies: Vec<Reply>,
}

#[derive(Debug, Default)]
struct Queue {
    /// Encoded commands of the store.
    commands: Vec<u8>,
    items: Vec<Item>,
    /// The length of all other commands.
    words_len: usize,
    /// True if a command could not be queued: then EXEC fails.
    is_spoiled: bool,
    /// The error for which the commands were dropped.
    dropped_for: Option<&'static str>,
    /// The rights with which the commands were checked.
    user: Arc<User>,
    late_reads: LateReads,
}

/// A queued command.
#[derive(Debug)]
pub(super) enum Item {
    /// A command that the store executes.
    Store(&'static str, ReplyShape),
    /// A command that the interpreter of scripts executes. EXEC takes its step.
    Script(&'static str, Option<Step>),
    /// A command with wrong arguments, and its error.
    Reply(&'static str, Reply),
    /// A command that the session executes. `keys_len` is the length of the written keys before it.
    Session { spec: &'static CommandSpec, request: Vec<u8>, words: Vec<Span>, keys_len: usize },
}

impl Transaction {
    /// True between MULTI and EXEC.
    pub fn is_open(&self) -> bool {
        self.queue.is_some()
    }

    /// The number of commands since MULTI. `None` outside of a transaction.
    pub fn queued(&self) -> Option<usize> {
        self.queue.as_ref().map(|queue| queue.items.len())
    }

    /// True if the transaction that EXEC has proposed holds a SELECT.
    pub fn selects(&self) -> bool {
        let is_select =
            |item: &Item| matches!(item, Item::Session { spec, .. } if spec.name == "select");
        self.executing.iter().any(is_select)
    }

    /// The reads of the open transaction that run after its writes. `None` if EXEC fails anyway.
    pub fn late_reads(&mut self) -> Option<&mut LateReads> {
        self.queue.as_mut().filter(|queue| !queue.is_spoiled).map(|queue| &mut queue.late_reads)
    }

    /// True if any key is watched.
    pub fn watches(&self) -> bool {
        !self.watched.is_empty()
    }

    /// Handles a step that needs only the queue. An error is the reply. WATCH outside of a
    /// transaction and EXEC also need the store.
    pub fn take(&mut self, step: TransactionStep, conn: &mut ConnState) -> Result<Reply, Reply> {
        match (step, &mut self.queue) {
            (TransactionStep::Multi, None) => {
                self.queue = Some(Queue {
                    user: Arc::clone(conn.profile.user.rights()),
                    ..Queue::default()
                });
            }
            (TransactionStep::Multi, Some(_)) => {
                return Err(Reply::error("ERR MULTI calls can not be nested"));
            }
            (TransactionStep::Discard, Some(_)) => self.discard(conn),
            (TransactionStep::Discard, None) => {
                return Err(Reply::error("ERR DISCARD without MULTI"));
            }
            (TransactionStep::Unwatch, None) => self.watched.clear(),
            (TransactionStep::Unwatch, Some(queue)) => {
                queue.items.push(Item::Reply("unwatch", Reply::OK));
                return Ok(QUEUED);
            }
            (TransactionStep::Watch | TransactionStep::Exec, _) => {
                return Err(Reply::error("ERR WATCH inside MULTI is not allowed"));
            }
        }
        Ok(Reply::OK)
    }

    /// Drops the queue and the watched keys.
    pub fn discard(&mut self, conn: &mut ConnState) {
        (self.queue, conn.queued_database) = (None, None);
        self.watched.clear();
    }

    /// The read with which WATCH gets the states of its keys.
    ///
    /// # Errors
    /// There would be too many watched keys. All of them are a part of the operation that EXEC
    /// proposes.
    pub fn read_watch<'a>(
        &self,
        (spec, args): (&CommandSpec, Args<'a>),
        names: &'a mut Vec<u8>,
        conn: &ConnState,
    ) -> Result<ParsedCommand<'a>, Reply> {
        let limits = &conn.server_info.limits;
        if self.watched.bytes() + Watched::bytes_of(args.rest(1)) > limits.request_bytes_max / 2 {
            return Err(Reply::error("ERR too many watched keys"));
        }
        let mut command = Command::Watch(Watch { keys: args.rest(1).collect() });
        let context = RequestContext { database: conn.profile.database, limits, log: conn.level };
        direct(&mut command, (spec, args), context, names)?;
        Ok(ParsedCommand { command, shape: ReplyShape::Plain })
    }

    /// Stores the result of WATCH.
    pub fn watch(&mut self, keys: &[&[u8]], states: &[KeyState]) {
        for (key, state) in keys.iter().zip(states) {
            self.watched.add(key, *state);
        }
    }

    /// Marks the transaction as failed, because a command was refused.
    pub fn spoil(&mut self) {
        if let Some(queue) = &mut self.queue {
            queue.is_spoiled = true;
        }
    }

    /// Frees the queued commands. EXEC fails with this reason.
    pub fn drop_queued(&mut self, reason: &'static str) {
        if let Some(queue) = &mut self.queue {
            *queue = Queue { dropped_for: Some(reason), ..Queue::default() };
        }
    }

    /// The reason for which the queued commands were dropped.
    pub fn dropped_for(&self) -> Option<&'static str> {
        self.queue.as_ref()?.dropped_for
    }

    /// The length of the queued commands.
    pub fn queued_len(&self) -> usize {
        self.queue.as_ref().map_or(0, Queue::len)
    }

    /// The memory of the queue and of the watched keys.
    pub fn own_bytes(&self) -> usize {
        let queue = self
            .queue
            .as_ref()
            .map_or(0, |queue| queue.len() + queue.items.len() * size_of::<Item>());
        self.watched.bytes() + queue + self.executing.len() * size_of::<Item>()
    }

    /// Queues a store command, or the error in its arguments.
    pub fn push_store(
        &mut self,
        name: &'static str,
        parsed: Result<ParsedCommand<'_>, Reply>,
        conn: &ConnState,
    ) -> Result<Reply, Reply> {
        let Some(queue) = &mut self.queue else { return Ok(Reply::OK) };
        queue.check_len(&conn.server_info.limits)?;
        queue.items.push(match parsed {
            Ok(parsed) => match conn.standing(&parsed.command) {
                Standing::Known => {
                    parsed.command.encode(&mut queue.commands);
                    Item::Store(name, parsed.shape)
                }
                Standing::Awaited => {
                    queue.is_spoiled = true;
                    return Err(level_is_unknown());
                }
                // The other writes must not be done without this one.
                Standing::Refused if parsed.command.is_write() => {
                    queue.is_spoiled = true;
                    return Err(not_in_transactions_yet());
                }
                Standing::Refused => Item::Reply(name, not_in_transactions_yet()),
            },
            Err(reply) => Item::Reply(name, reply),
        });
        Ok(QUEUED)
    }

    /// Queues a command about scripts whose request has `len` bytes, or its reply.
    pub fn push_script(
        &mut self,
        (name, len): (&'static str, usize),
        step: Result<Step, Reply>,
        limits: &Limits,
    ) -> Result<Reply, Reply> {
        if let Some(queue) = &mut self.queue {
            queue.check_len(limits)?;
            queue.words_len += len;
            if matches!(&step, Ok(Step::Run(call)) if !call.is_read_only) {
                queue.late_reads.note_opaque_write();
            }
            queue.items.push(match step {
                Ok(step) => Item::Script(name, Some(step)),
                Err(reply) => Item::Reply(name, reply),
            });
        }
        Ok(QUEUED)
    }

    /// Queues a command that the session executes.
    pub fn push_session(
        &mut self,
        spec: &'static CommandSpec,
        args: Args<'_>,
        conn: &mut ConnState,
    ) -> Result<Reply, Reply> {
        let limits = &conn.server_info.limits;
        if let Some(queue) = &mut self.queue {
            queue.check_len(limits)?;
            if spec.name == "select" {
                conn.queued_database =
                    database_named(args.at(1), limits).ok().or(conn.queued_database);
            }
            queue.late_reads.note_session(spec, args);
            let (request, words) = args.to_owned();
            queue.words_len += request.len();
            let keys_len = queue.late_reads.keys_len();
            queue.items.push(Item::Session { spec, request, words, keys_len });
        }
        Ok(QUEUED)
    }

    /// EXEC: closes the queue. Returns the commands for [`Transaction::command`], which the caller
    /// proposes. An error is the reply.
    pub fn close(&mut self, conn: &mut ConnState) -> Result<Vec<u8>, Reply> {
        conn.queued_database = None;
        let Some(queue) = self.queue.take() else {
            return Err(Reply::error("ERR EXEC without MULTI"));
        };
        // The commands were checked when they were queued.
        let error = if queue.is_spoiled {
            "EXECABORT Transaction discarded because of previous errors."
        } else if queue.user != *conn.profile.user.rights() || self.watches_forbidden_key(conn) {
            "EXECABORT Transaction discarded because the rights of the user have changed."
        } else {
            ""
        };
        if !error.is_empty() {
            self.watched.clear();
            return Err(Reply::error(error));
        }
        (self.executing, self.written_keys) = (queue.items, queue.late_reads.into_keys());
        Ok(queue.commands)
    }

    /// True if the user has lost a watched key. The reply to EXEC would tell of its changes.
    fn watches_forbidden_key(&self, conn: &ConnState) -> bool {
        let is_allowed = |stored: &[u8]| {
            let (database, key) = Database::split(stored);
            let mut selectors = conn.profile.user.rights().grants.iter();
            selectors
                .any(|it| it.allow_database(database) && it.allow_key(key, KeyAccess::default()))
        };
        conn.is_limited && !self.watched.iter().all(|(stored, _)| is_allowed(stored))
    }

    /// The operation that EXEC proposes.
    pub fn command<'a>(&'a self, commands: &'a [u8]) -> Command<'a> {
        Command::Exec(Exec { watched: self.watched.iter().collect(), commands })
    }

    /// An upper bound of that operation's length. A buffer that is a byte short would double.
    pub fn command_len(&self, commands: &[u8]) -> usize {
        const HEAD_LEN_MAX: usize = 32;
        HEAD_LEN_MAX + self.watched.bytes() + commands.len()
    }

    /// The steps of the job that EXEC makes instead, if the transaction has a script.
    pub fn take_steps(&mut self, commands: &[u8]) -> Option<Vec<Step>> {
        self.executing.iter().find(|item| matches!(item, Item::Script(..)))?;
        let mut reader = Reader::new(commands);
        let step = |item: &mut Item| match *item {
            Item::Script(_, ref mut step) => step.take(),
            Item::Store(_, shape) => {
                let rest = reader.rest();
                Command::decode(&mut reader).expect("the queue holds what was encoded");
                let encoded = rest[..rest.len() - reader.rest().len()].to_vec();
                Some(Step::Store(Queued { encoded, shape }))
            }
            Item::Reply(..) | Item::Session { .. } => None,
        };
        Some(self.executing.iter_mut().filter_map(step).collect())
    }

    /// The watched keys with their states, for that job.
    pub fn watched(&self) -> Vec<(Key, KeyState)> {
        self.watched.iter().map(|(key, state)| (key.into(), state)).collect()
    }

    /// Takes the replies of that job. Then no item needs an outcome.
    pub fn take_replies(&mut self, replies: Vec<Reply>) {
        let mut replies = replies.into_iter();
        for item in &mut self.executing {
            if let Item::Store(name, _) | Item::Script(name, _) = *item
                && let Some(reply) = replies.next()
            {
                *item = Item::Reply(name, reply);
            }
        }
    }

    /// Continues after the store has executed the transaction, with `outcome`. Returns the reply to
    /// EXEC, or a question that must be answered first.
    pub fn finish(&mut self, outcome: Outcome, conn: &mut ConnState) -> Response {
        let items = self.abandon().into_iter();
        let outcomes = match outcome {
            Outcome::All(outcomes) => outcomes,
            refusal @ Outcome::Error(_) => return Response::plain(Reply::of(refusal)),
            Outcome::Failed(Failure::OUT_OF_MEMORY) => {
                return Response::plain(Reply::error(DISCARDED_FOR_MEMORY));
            }
            Outcome::Failed(
                failure @ (Failure::SeveralGroups
                | Failure::AllGroups
                | Failure::TooLongToForward
                | Failure::OwnerNotUpgraded
                | Failure::Unserved(_)),
            ) => return Response::plain(Reply::of_failure(failure)),
            Outcome::Failed(failure) => {
                let error = Reply::error(format!("EXECABORT Transaction {failure}"));
                return Response::plain(error);
            }
            // A watched key has changed.
            _ => return Response::plain(Reply::NullArray),
        };
        self.answer = Answer { items, outcomes: outcomes.into_iter(), replies: Vec::new() };
        self.resume(conn)
    }

    /// The items of the transaction that EXEC has proposed.
    pub fn executing(&self) -> &[Item] {
        &self.executing
    }

    /// Adds the answer to a question.
    pub fn answer(&mut self, reply: Reply) {
        self.answer.replies.push(reply);
    }

    /// Continues the reply to EXEC. Returns the reply, or the next question.
    pub fn resume(&mut self, conn: &mut ConnState) -> Response {
        conn.follow_users();
        let Answer { items, outcomes, replies } = &mut self.answer;
        for item in items {
            let (name, reply) = match item {
                Item::Reply(name, reply) => (name, reply),
                Item::Store(name, shape) => match outcomes.next() {
                    Some(outcome) => (name, conn.server_info.limits.reply(shape, outcome)),
                    None => (name, Reply::Unserved(Unknown::ResultLost.into())),
                },
                Item::Script(name, _) => (name, Reply::Unserved(Unknown::ResultLost.into())),
                Item::Session { spec, request, words, keys_len } => {
                    match run(spec, Args::new(&request, &words), conn) {
                        Ok(Response::Now(reply, _)) | Err(reply) => (spec.name, reply),
                        Ok(Response::Ask(mut question, _)) => {
                            add_later_keys(&mut question, &self.written_keys, keys_len);
                            return Response::Ask(question, ReplyShape::Exec);
                        }
                    }
                }
            };
            if let Some(code) = reply.error_code() {
                conn.calls.fail_queued(name, code);
            }
            replies.push(reply);
        }
        self.written_keys = Bytes::new();
        let replies = std::mem::take(&mut self.answer).replies;
        Response::plain(Reply::Array(replies))
    }

    /// Ends an executed transaction whose result is unknown.
    pub fn abandon(&mut self) -> Vec<Item> {
        self.watched.clear();
        std::mem::take(&mut self.executing)
    }
}

impl Queue {
    /// The length of all commands.
    fn len(&self) -> usize {
        self.commands.len() + self.words_len + self.late_reads.bytes()
    }

    /// Returns an error if there is no room for another command.
    fn check_len(&mut self, limits: &Limits) -> Result<(), Reply> {
        if self.len() > limits.request_bytes_max / 2 {
            self.is_spoiled = true;
            return Err(Reply::error("ERR the transaction is too long"));
        }
        Ok(())
    }
}

fn run(
    spec: &'static CommandSpec,
    args: Args<'_>,
    conn: &mut ConnState,
) -> Result<Response, Reply> {
    // An earlier command of the transaction may have changed the user or its rights.
    if conn.is_limited {
        check_rights(conn, spec, args).map_err(|refused| refused.reply(conn, true))?;
    }
    match spec.handler {
        Handler::Session(run) => run(args, conn),
        Handler::Access(run) => run(args, conn, TABLE),
        Handler::Catalog(describe) => describe(args, TABLE).map(Response::plain),
        _ => Err(Reply::error("ERR this command is not allowed in a transaction")),
    }
}
