//! The reply to EXEC has one element for each queued command, but the store executes only some of
//! those commands. The connection executes the others (PING, PUBLISH, …) after the store has
//! answered. This file merges both kinds of results in the order of the queue.
//!
//! A queued command may need a request to the node. The reply then pauses, and resumes with the
//! answer.

use bytes::Bytes;
use nodesync_base::types::{Database, Failure, Outcome, Unknown, Unserved};
use nodesync_commands::table::{Args, Reply, ReplyShape, Span};
use nodesync_protocol::admission::check_rights;
use nodesync_protocol::command::{CommandSpec, CommandSpecExt, HandlerResponse, TABLE};
use nodesync_protocol::{ConnState, JobStep};

use super::late_reads::add_later_keys;
use super::watched::LateStates;

/// The reply to the EXEC of a transaction for which there is no memory.
pub(crate) fn discarded_for_oom(why: Unserved) -> Reply {
    Reply::error(format!("EXECABORT Transaction discarded because of: OOM {why}"))
}

/// A command between MULTI and EXEC. Each variant has the command's name, for the statistics.
#[derive(Debug)]
pub(crate) enum QueuedItem {
    /// A command that the store executes.
    Store(&'static str, ReplyShape),
    /// A command that the Lua interpreter executes. EXEC moves the step into the transaction's job.
    Script(&'static str, Option<JobStep>),
    /// A command whose reply is known already, such as the error for wrong arguments.
    Reply(&'static str, Reply),
    /// A command that the connection executes.
    Connection {
        spec: &'static CommandSpec,
        request: Vec<u8>,
        words: Vec<Span>,
        /// The offset in [`ExecReply::written_keys`] of the keys that later commands write.
        keys_len: usize,
        /// True if the transaction's job has a step at this command's position.
        has_step: bool,
    },
}

impl QueuedItem {
    /// True for a PUBLISH whose message is not known to be sent.
    pub fn publishes(&self) -> bool {
        matches!(self, QueuedItem::Connection { spec, .. } if spec.publishes())
    }

    /// Replaces the command by the reply from its job or its log entry.
    fn take_reply(&mut self, reply: Reply) {
        match *self {
            QueuedItem::Store(name, _) | QueuedItem::Script(name, _) => {
                *self = QueuedItem::Reply(name, reply)
            }
            // Null leaves the command to the connection. Another group skips a message in this way.
            QueuedItem::Connection { spec, .. } if reply != Reply::Null => {
                *self = QueuedItem::Reply(spec.name, reply)
            }
            QueuedItem::Connection { .. } | QueuedItem::Reply(..) => {}
        }
    }
}

/// A transaction from EXEC to its reply.
#[derive(Debug, Default)]
pub(crate) struct ExecReply {
    /// The commands without a reply.
    items: std::vec::IntoIter<QueuedItem>,
    /// The length of the requests that the items keep.
    words_len: usize,
    /// The encoded keys that the transaction writes after its first query.
    written_keys: Bytes,
    /// The database at EXEC, which a later SELECT may have left. `None` if the transaction is a
    /// barrier.
    database: Option<Database>,
    outcomes: std::vec::IntoIter<Outcome>,
    /// The elements of the reply so far. The answer to a request that has paused it comes next.
    pub replies: Vec<Reply>,
    /// The epoch of the watched keys. It differs for each transaction of a connection.
    pub epoch: u64,
    /// Set while the EXEC command names a WATCH in flight instead of the states of its keys.
    pub pending: Option<Box<LateStates>>,
    /// The database of the later requests, if the transaction is executed.
    pub selects: Option<Database>,
    /// The number of PUBLISH messages that go through the log with the transaction. Without a
    /// script, their outcomes follow all others.
    pub carried: usize,
    /// True if the connection can execute the transaction by itself, should the log refuse it.
    pub is_local: bool,
    /// True if the transaction stands for a PUBLISH outside of MULTI.
    pub is_implicit: bool,
}

impl ExecReply {
    pub fn new(
        items: Vec<QueuedItem>,
        words_len: usize,
        written_keys: Bytes,
        database: Option<Database>,
    ) -> ExecReply {
        ExecReply { items: items.into_iter(), words_len, written_keys, database, ..Self::default() }
    }

    /// The reply to a PUBLISH that goes through the log. `items` holds only that PUBLISH.
    pub fn of_publish(items: Vec<QueuedItem>, len: usize, database: Database) -> ExecReply {
        let reply = ExecReply::new(items, len, Bytes::new(), Some(database));
        ExecReply { carried: 1, is_local: true, is_implicit: true, ..reply }
    }

    /// True if no later request may be read before this reply.
    pub fn is_barrier(&self) -> bool {
        self.database.is_none()
    }

    /// True if the transaction has a message that the connection must send, not the log.
    pub fn publishes(&self) -> bool {
        self.carried == 0 && self.items().iter().any(QueuedItem::publishes)
    }

    /// The memory of the commands.
    pub fn own_bytes(&self) -> usize {
        size_of::<ExecReply>() + size_of_val(self.items()) + self.words_len
    }

    /// Takes the replies of the transaction's job, after which no item needs an outcome. Returns
    /// the error of EXEC if a [`JobStep::Protect`] has aborted the job.
    pub fn take_replies(&mut self, replies: Vec<Reply>) -> Option<Reply> {
        let has_step = |item: &&mut QueuedItem| {
            matches!(
                item,
                QueuedItem::Store(..)
                    | QueuedItem::Script(..)
                    | QueuedItem::Connection { has_step: true, .. }
            )
        };
        for (item, reply) in self.items.as_mut_slice().iter_mut().filter(has_step).zip(replies) {
            // A script may return any error, so only the step of a connection's command can abort.
            let is_abort = reply.error_code().is_some_and(|code| code == "EXECABORT");
            if is_abort && matches!(item, QueuedItem::Connection { .. }) {
                return Some(reply);
            }
            item.take_reply(reply);
        }
        None
    }

    /// Applies or drops the transaction's SELECT, unless a later SELECT has superseded it.
    pub fn settle_database(&self, is_executed: bool, state: &mut ConnState) {
        if let Some(database) = self.selects.filter(|_| state.selecting.contains(&self.epoch)) {
            state.selecting.start = self.epoch + 1;
            if is_executed {
                state.select(database);
            }
        }
    }

    /// True if `outcome` means that the transaction certainly counts as executed.
    fn is_executed(&self, outcome: &Outcome) -> bool {
        match outcome {
            Outcome::Failed(Failure::Unserved(Unserved::Unknown(_))) => false,
            Outcome::Failed(_) => self.is_local,
            outcome => matches!(outcome, Outcome::All(_)),
        }
    }

    /// Begins the reply with the store's `outcome`. Returns the reply to EXEC, or a request that
    /// the node must answer first.
    pub fn finish(&mut self, mut outcome: Outcome, state: &mut ConnState) -> HandlerResponse {
        let is_executed = self.is_executed(&outcome);
        if is_executed && matches!(outcome, Outcome::Failed(_)) {
            outcome = Outcome::All(Vec::new());
        }
        self.settle_database(is_executed, state);
        let mut outcomes = match outcome {
            Outcome::All(outcomes) => outcomes,
            refusal @ Outcome::Error(_) => return HandlerResponse::plain(Reply::of(refusal)),
            Outcome::Failed(Failure::Unserved(why)) if why.is_oom() => {
                return HandlerResponse::plain(discarded_for_oom(why));
            }
            Outcome::Failed(
                failure @ (Failure::SeveralGroups
                | Failure::AllGroups
                | Failure::TooLongToForward
                | Failure::OwnerNotUpgraded
                | Failure::Unreadable
                | Failure::Unserved(_)),
            ) => return HandlerResponse::plain(Reply::of_failure(failure)),
            Outcome::Failed(failure) => {
                let error = Reply::error(format!("EXECABORT Transaction {failure}"));
                return HandlerResponse::plain(error);
            }
            // A watched key has changed.
            _ => return HandlerResponse::plain(Reply::NullArray),
        };
        if self.carried > 0 {
            let first = outcomes.len().saturating_sub(self.carried);
            let messages = self.items.as_mut_slice().iter_mut().filter(|item| item.publishes());
            for (item, count) in messages.zip(outcomes.drain(first..)) {
                item.take_reply(Reply::of(count));
            }
        }
        self.outcomes = outcomes.into_iter();
        self.resume(state)
    }

    /// The commands without a reply.
    pub fn items(&self) -> &[QueuedItem] {
        self.items.as_slice()
    }

    /// Continues the reply to EXEC. Returns the reply, or the next request to the node.
    pub fn resume(&mut self, state: &mut ConnState) -> HandlerResponse {
        state.follow_users();
        let ExecReply { items, outcomes, replies, written_keys, database, is_implicit, .. } = self;
        for item in items {
            let (name, reply) = match item {
                QueuedItem::Reply(name, reply) => (name, reply),
                QueuedItem::Store(name, shape) => match outcomes.next() {
                    Some(outcome) => (name, state.server_info.limits.reply(shape, outcome)),
                    None => (name, Reply::Unserved(Unknown::ResultLost.into())),
                },
                QueuedItem::Script(name, _) => (name, Reply::Unserved(Unknown::ResultLost.into())),
                QueuedItem::Connection { spec, request, words, keys_len, .. } => {
                    match run(spec, Args::new(&request, &words), *database, state) {
                        Ok(HandlerResponse::Now(reply, _)) | Err(reply) => (spec.name, reply),
                        Ok(HandlerResponse::Submit(mut submitted, _)) => {
                            add_later_keys(&mut submitted, written_keys, keys_len);
                            return HandlerResponse::Submit(submitted, ReplyShape::Exec);
                        }
                    }
                }
            };
            if let Some(code) = reply.error_code() {
                state.calls.fail_queued(name, code);
            }
            replies.push(reply);
        }
        let only = replies.pop_if(|_| *is_implicit);
        HandlerResponse::plain(only.unwrap_or_else(|| Reply::Array(std::mem::take(replies))))
    }
}

/// Executes a queued command that needs no store. `database` is the database at EXEC.
fn run(
    spec: &'static CommandSpec,
    args: Args<'_>,
    database: Option<Database>,
    state: &mut ConnState,
) -> Result<HandlerResponse, Reply> {
    // Only the last SELECT counts, and `settle_database` has applied it.
    if database.is_some() && spec.name == "select" {
        return Ok(HandlerResponse::plain(Reply::OK));
    }
    // An earlier command of the transaction may have changed the user or its rights.
    if state.is_limited {
        let later = std::mem::replace(&mut state.queued_database, database);
        let checked = check_rights(state, spec, args);
        state.queued_database = later;
        checked.map_err(|refused| refused.reply(state, true))?;
    }
    spec.run(args, state, TABLE)
}
