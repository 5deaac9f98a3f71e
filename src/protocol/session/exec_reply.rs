//! The reply to an EXEC, which is made of the outcomes of its store commands and of the commands
//! that the session executes afterwards. A run has one for each of its transactions.

use bytes::Bytes;

use crate::commands::table::{Args, Reply, ReplyShape, Span};
use crate::protocol::admission::check_rights;
use crate::protocol::command::{CommandSpec, Response, Step, TABLE};
use crate::protocol::connection::state::ConnState;
use crate::protocol::session::late_reads::add_later_keys;
use crate::types::{Database, Failure, Outcome, Unknown};

/// The reply to the EXEC of a transaction for which there is no memory.
pub(super) const DISCARDED_FOR_MEMORY: &str = "EXECABORT Transaction discarded because of: OOM \
    command not allowed when used memory > 'maxmemory'.";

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

/// A transaction from EXEC to its reply.
#[derive(Debug, Default)]
pub(super) struct ExecReply {
    /// The commands without a reply.
    items: std::vec::IntoIter<Item>,
    /// The length of their words.
    words_len: usize,
    /// The encoded keys that the transaction writes after its first query.
    written_keys: Bytes,
    /// The database at EXEC, which a later SELECT may have left. `None` for a barrier.
    database: Option<Database>,
    outcomes: std::vec::IntoIter<Outcome>,
    replies: Vec<Reply>,
}

impl ExecReply {
    pub fn new(
        items: Vec<Item>,
        words_len: usize,
        written_keys: Bytes,
        database: Option<Database>,
    ) -> ExecReply {
        let (outcomes, replies) = Default::default();
        ExecReply { items: items.into_iter(), words_len, written_keys, database, outcomes, replies }
    }

    /// True if no later request may be read before this reply.
    pub fn is_barrier(&self) -> bool {
        self.database.is_none()
    }

    /// True if one of the commands is PUBLISH.
    pub fn publishes(&self) -> bool {
        self.items().iter().any(|it| matches!(it, Item::Session { spec, .. } if spec.publishes()))
    }

    /// The memory of the commands.
    pub fn own_bytes(&self) -> usize {
        size_of::<ExecReply>() + size_of_val(self.items()) + self.words_len
    }

    /// Takes the replies of its job. Then no item needs an outcome.
    pub fn take_replies(&mut self, replies: Vec<Reply>) {
        let mut replies = replies.into_iter();
        for item in self.items.as_mut_slice() {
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
        self.outcomes = outcomes.into_iter();
        self.resume(conn)
    }

    /// The commands without a reply.
    pub fn items(&self) -> &[Item] {
        self.items.as_slice()
    }

    /// Adds the answer to a question.
    pub fn answer(&mut self, reply: Reply) {
        self.replies.push(reply);
    }

    /// Continues the reply to EXEC. Returns the reply, or the next question.
    pub fn resume(&mut self, conn: &mut ConnState) -> Response {
        conn.follow_users();
        let ExecReply { items, outcomes, replies, written_keys, database, .. } = self;
        for item in items {
            let (name, reply) = match item {
                Item::Reply(name, reply) => (name, reply),
                Item::Store(name, shape) => match outcomes.next() {
                    Some(outcome) => (name, conn.server_info.limits.reply(shape, outcome)),
                    None => (name, Reply::Unserved(Unknown::ResultLost.into())),
                },
                Item::Script(name, _) => (name, Reply::Unserved(Unknown::ResultLost.into())),
                Item::Session { spec, request, words, keys_len } => {
                    match run(spec, Args::new(&request, &words), *database, conn) {
                        Ok(Response::Now(reply, _)) | Err(reply) => (spec.name, reply),
                        Ok(Response::Ask(mut question, _)) => {
                            add_later_keys(&mut question, written_keys, keys_len);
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
        Response::plain(Reply::Array(std::mem::take(replies)))
    }
}

fn run(
    spec: &'static CommandSpec,
    args: Args<'_>,
    database: Option<Database>,
    conn: &mut ConnState,
) -> Result<Response, Reply> {
    // The transaction ends in the database in which it began, and the connection may have left it.
    if database.is_some() && spec.name == "select" {
        return Ok(Response::plain(Reply::OK));
    }
    // An earlier command of the transaction may have changed the user or its rights.
    if conn.is_limited {
        let later = std::mem::replace(&mut conn.queued_database, database);
        let checked = check_rights(conn, spec, args);
        conn.queued_database = later;
        checked.map_err(|refused| refused.reply(conn, true))?;
    }
    spec.run(args, conn, TABLE)
}
