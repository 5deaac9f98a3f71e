//! A job: the part of a client's pipeline that needs the interpreter of scripts. It is some calls
//! of scripts that follow each other, or a whole transaction that has one.

use bytes::Bytes;

use crate::codec::{ByteForm, byte_form};
use crate::commands::Command;
use crate::commands::table::{Args, Reply, ReplyShape, Span, level_is_unknown, not_allowed_yet};
use crate::protocol::caller::Caller;
use crate::protocol::conn_state::ConnState;
use crate::protocol::monitor::MonitorLine;
use crate::types::groups::ForeignId;
use crate::types::{Database, Failure, Key, KeyState, Level, Outcome, Unserved};

/// The words before the keys of `EVAL script numkeys key …`.
const HEAD_WORDS: usize = 3;

/// Steps of one client that take effect in order.
#[derive(Debug)]
pub struct Job {
    /// Each of them gets one reply.
    pub steps: Vec<Step>,
    /// True if all must take effect at one moment. Otherwise the job may end after any step.
    pub is_transaction: bool,
    /// The keys of WATCH. If one has changed, no step is done.
    pub watched: Vec<(Key, KeyState)>,
    /// What it must see.
    pub sight: Sight,
    /// True if the client caches the keys that its scripts read.
    pub tracks_keys: bool,
    /// The client.
    pub caller: Caller,
    /// Set if another node has forwarded it, with the name of the request if it may write.
    pub forwarded: Option<Option<ForeignId>>,
}

/// The state that a job must see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sight {
    /// The latest state of the log.
    Strong,
    /// The same with this node's eventual writes, which the job takes into the log.
    Update,
    /// The state of this node, however old. The job cannot write.
    Local,
}

/// One command of a job.
#[derive(Debug)]
pub enum Step {
    /// EVAL, FCALL and their relatives.
    Run(ScriptCall),
    /// SCRIPT LOAD, with the text.
    Load(Vec<u8>),
    /// SCRIPT EXISTS, with each SHA-1 in lower case.
    Exists(Vec<Vec<u8>>),
    /// SCRIPT FLUSH.
    Flush,
    /// A subcommand of FUNCTION.
    Library(LibraryStep),
    /// Another command of a transaction.
    Store(Queued),
    /// A script that has passed a bound, with its error. It does not run again.
    Failed(Reply),
}

/// A command on the libraries of functions.
#[expect(missing_docs, reason = "the fields are the arguments of the commands")]
#[derive(Clone, Debug)]
pub enum LibraryStep {
    /// FUNCTION LOAD.
    Load { code: Bytes, replaces: bool },
    /// FUNCTION RESTORE, with the texts in its payload.
    Restore { codes: Vec<Bytes>, replaces: bool, flushes: bool },
    /// FUNCTION DELETE.
    Delete(Bytes),
    /// FUNCTION FLUSH.
    Flush,
    /// FUNCTION LIST.
    List { pattern: Option<Bytes>, with_code: bool },
    /// FUNCTION DUMP.
    Dump,
}

byte_form!(enum LibraryStep {
    0 Load { code, replaces },
    1 Restore { codes, replaces, flushes },
    2 Delete(name),
    3 Flush,
    4 List { pattern, with_code },
    5 Dump,
});

/// The call of a script or a function.
#[derive(Debug)]
pub struct ScriptCall {
    request: Vec<u8>,
    words: Vec<Span>,
    keys: usize,
    /// The database in which the script begins.
    pub database: Database,
    /// True if the call names the script by its SHA-1.
    pub is_by_sha: bool,
    /// True if it names a function instead.
    pub is_function: bool,
    /// True for EVAL_RO, EVALSHA_RO and FCALL_RO.
    pub is_read_only: bool,
}

/// A command on keys in a transaction.
#[derive(Debug)]
pub struct Queued {
    pub(super) encoded: Vec<u8>,
    pub(super) shape: ReplyShape,
}

/// The end of a job.
#[derive(Debug)]
pub enum JobEnd {
    /// It is done.
    Done {
        /// One for each step that is done.
        replies: Vec<Reply>,
        /// The other steps. They are the next job, once the client has room for their replies.
        rest: Vec<Step>,
        /// If the client tracks keys: those that the job has read, as it has found them.
        read: Vec<(Key, KeyState)>,
        /// While a client uses MONITOR: the commands that its scripts have called.
        shown: Vec<MonitorLine>,
    },
    /// A key of WATCH has changed, and nothing is done.
    Discarded,
    /// It has found no moment for itself within the request time-out, and is not done.
    Overdue,
    /// Its request was not served.
    Unserved(Unserved),
    /// Nothing is done, because this group does not serve one of its keys.
    Elsewhere(Box<Job>),
    /// No group can do the transaction.
    Failed(Failure),
    /// The encoded [`ForwardedEnd`](super::ForwardedEnd) of a job of another node.
    Forwarded(Bytes),
}

impl Step {
    /// True if it cannot write.
    pub(super) fn is_read_only(&self) -> bool {
        matches!(
            self,
            Step::Run(ScriptCall { is_read_only: true, .. })
                | Step::Exists(_)
                | Step::Library(LibraryStep::List { .. } | LibraryStep::Dump)
        )
    }

    /// True if it can change the libraries.
    pub fn changes_libraries(&self) -> bool {
        matches!(self, Step::Library(_)) && !self.is_read_only()
    }

    /// The feature level that it needs.
    pub(super) fn level(&self) -> Level {
        match self {
            Step::Store(queued) => queued.command().level(),
            Step::Run(ScriptCall { is_function: true, .. }) | Step::Library(_) => Level::STREAMS,
            _ => Level::SCRIPTS,
        }
    }

    /// The step of a client in this database. While some member is too old for scripts there are
    /// none, and the error is the reply.
    pub(super) fn admitted(mut self, database: Database, conn: &ConnState) -> Result<Step, Reply> {
        if let Step::Run(call) = &mut self {
            call.database = database;
        }
        match self {
            step if conn.level >= step.level() => Ok(step),
            Step::Exists(names) => Err(Reply::Array(vec![Reply::Integer(0); names.len()])),
            Step::Flush => Err(Reply::OK),
            // A node that does not know the level yet may find libraries in the log.
            Step::Library(LibraryStep::Flush) if !conn.awaits_level => Err(Reply::OK),
            Step::Library(LibraryStep::List { .. }) if !conn.awaits_level => {
                Err(Reply::Array(Vec::new()))
            }
            _ if conn.awaits_level => Err(level_is_unknown()),
            _ => Err(not_allowed_yet()),
        }
    }
}

impl ScriptCall {
    /// The call in `args`, which have this many keys.
    pub(super) fn new(args: Args<'_>, keys: usize, is_by_sha: bool, is_read_only: bool) -> Self {
        let (request, words) = args.to_owned();
        let (database, is_function) = (Database::ZERO, false);
        ScriptCall { request, words, keys, database, is_by_sha, is_function, is_read_only }
    }

    /// The same for a function.
    pub(super) fn of_function(args: Args<'_>, keys: usize, is_read_only: bool) -> Self {
        ScriptCall { is_function: true, ..ScriptCall::new(args, keys, false, is_read_only) }
    }

    /// The text of the script, its SHA-1, or the name of the function.
    pub fn script(&self) -> &[u8] {
        self.words[1].of(&self.request)
    }

    /// All words of the call.
    pub fn words(&self) -> impl Iterator<Item = &[u8]> {
        Args::new(&self.request, &self.words).rest(0)
    }

    /// `KEYS`.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        Args::new(&self.request, &self.words).rest(HEAD_WORDS).take(self.keys)
    }

    /// `ARGV`.
    pub fn args(&self) -> impl Iterator<Item = &[u8]> {
        Args::new(&self.request, &self.words).rest(HEAD_WORDS + self.keys)
    }
}

impl Queued {
    /// The command.
    pub fn command(&self) -> Command<'_> {
        let command = Command::decode_all(&self.encoded).next().and_then(Result::ok);
        command.expect("the session has encoded it")
    }

    /// The reply for its outcome.
    pub fn reply(&self, outcome: Outcome, caller: &Caller) -> Reply {
        let bytes_max = caller.limits().reply_bytes_max;
        match self.shape {
            // The job is another node's, which knows the shape.
            ReplyShape::Script if outcome.weight() > bytes_max => {
                Reply::of_failure(Failure::TooLongToForward)
            }
            ReplyShape::Script => Reply::bulk(&outcome.to_bytes()),
            shape => shape.reply(outcome, bytes_max),
        }
    }
}
