//! The parsed form of the commands that run in the Lua interpreter.
//!
//! A connection collects such commands into a *job*: some scripts of a pipeline with the commands
//! between them, or a whole transaction that has a script. A [`JobStep`] is one command of a job.
//! Steps own their bytes, because a job may run on another thread or another node.
//!
//! A *group* is a Raft group. The *feature level* is the newest set of commands that all members
//! understand. A follower *delegates* a script to the leader if other writes keep changing its
//! keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use nodesync_base::codec::byte_form;
use nodesync_base::types::{Database, Key, Level};
use nodesync_commands::Command;
use nodesync_commands::table::{Args, Reply, ReplyShape, Span, not_allowed_yet};

use crate::connection::state::ConnState;

/// The words before the keys of `EVAL script numkeys key …`.
const HEAD_WORDS: usize = 3;

/// One command of a job.
#[derive(Clone, Debug)]
pub enum JobStep {
    /// EVAL, FCALL and their relatives.
    Run(ScriptCall),
    /// SCRIPT LOAD, with the text.
    Load(Vec<u8>),
    /// SCRIPT EXISTS, with each SHA-1 in lower case.
    Exists(Vec<Vec<u8>>),
    /// SCRIPT SHOW, with the SHA-1 in lower case.
    Show(Vec<u8>),
    /// SCRIPT FLUSH.
    Flush,
    /// A subcommand of FUNCTION.
    Library(LibraryStep),
    /// A command on keys, in a transaction that also has a script.
    Store(QueuedCommand),
    /// One encoded command of a pipeline, which may be an EXEC or a WATCH.
    ///
    /// Its outcome comes from applying the log. In a *bundle* (steps that are forwarded to another
    /// group together) it runs like a script's command instead, on the job's uncommitted writes.
    Logged(Vec<u8>),
    /// A script that has exceeded a limit, with its error. The script does not run again.
    Failed(Reply),
    /// Marks the position of a search query, which the connection runs after the transaction.
    ///
    /// If a later step writes a document with one of these prefixes, or flushes, all steps fail
    /// with EXECABORT.
    Protect(Vec<Bytes>),
    /// Only version 0.3 sends this step. It never runs: see `groups/compat/compounds.rs`.
    Guard(Guard),
}

impl JobStep {
    /// The memory of the step's lists, without the bytes of its request.
    pub fn list_bytes(&self) -> usize {
        match self {
            JobStep::Run(call) => size_of_val(&call.words[..]),
            JobStep::Exists(digests) => size_of_val(&digests[..]),
            _ => 0,
        }
    }
}

/// The fields of a [`JobStep::Guard`], which a node must still be able to decode.
#[derive(Clone, Debug)]
pub struct Guard {
    keys: Vec<Key>,
    since: u32,
    skips_to: Option<u32>,
}

byte_form!(struct Guard { keys, since, skips_to });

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
#[derive(Clone, Debug)]
pub struct ScriptCall {
    request: Vec<u8>,
    words: Vec<Span>,
    keys: usize,
    /// The database in which the script begins.
    pub database: Database,
    /// True if the call names the script by its SHA-1.
    pub is_by_sha: bool,
    /// True if the call names a function instead.
    pub is_function: bool,
    /// True for EVAL_RO, EVALSHA_RO and FCALL_RO.
    pub is_read_only: bool,
    /// Set once the call was delegated to a leader: the mark of the latest delegation.
    pub suspicion: Option<CrashSuspicion>,
}

/// Marks the scripts of one delegated proposal as suspects, because any of them may crash the
/// leader.
///
/// The mark stays with a call that returns to its connection, or becomes a transaction across
/// groups. A suspect runs in a child process, where a crash does no harm.
#[derive(Clone, Debug, Default)]
pub struct CrashSuspicion {
    is_cleared: Arc<AtomicBool>,
}

impl CrashSuspicion {
    /// Notes that the leader has survived the calls.
    pub fn clear(&self) {
        self.is_cleared.store(true, Ordering::Relaxed);
    }
}

impl PartialEq for CrashSuspicion {
    fn eq(&self, other: &CrashSuspicion) -> bool {
        Arc::ptr_eq(&self.is_cleared, &other.is_cleared)
    }
}

/// A command on keys in a transaction.
#[derive(Clone, Debug)]
pub struct QueuedCommand {
    /// The command, encoded as for the log.
    pub encoded: Vec<u8>,
    /// How the command's outcome becomes a reply.
    pub shape: ReplyShape,
}

impl JobStep {
    /// True if the step cannot write.
    pub fn is_read_only(&self) -> bool {
        matches!(
            self,
            JobStep::Run(ScriptCall { is_read_only: true, .. })
                | JobStep::Exists(_)
                | JobStep::Show(_)
                | JobStep::Protect(_)
                | JobStep::Guard(_)
                | JobStep::Library(LibraryStep::List { .. } | LibraryStep::Dump)
        )
    }

    /// The SHA-1, in lower case, of each script that the step names without its text.
    pub fn script_names(&self) -> impl Iterator<Item = Vec<u8>> {
        let (called, asked) = match self {
            JobStep::Run(call) if call.is_by_sha && !call.is_function => {
                (Some(call.script()), &[][..])
            }
            JobStep::Exists(names) => (None, &names[..]),
            JobStep::Show(name) => (None, std::slice::from_ref(name)),
            _ => (None, &[][..]),
        };
        called.into_iter().chain(asked.iter().map(Vec::as_slice)).map(<[u8]>::to_ascii_lowercase)
    }

    /// Visits the stored name of each key that a script declares, or that a queued command names.
    ///
    /// A stored name includes the database prefix. `name` is a scratch buffer.
    pub fn for_each_declared_key(&self, name: &mut Vec<u8>, visit: &mut dyn FnMut(&[u8])) {
        match self {
            JobStep::Run(call) => {
                for key in call.keys() {
                    name.clear();
                    call.database.qualify_into(key, name);
                    visit(name);
                }
            }
            JobStep::Store(queued) => queued.command().for_each_key(&mut |key| visit(key)),
            _ => {}
        }
    }

    /// True if the step can change the function libraries.
    pub fn changes_libraries(&self) -> bool {
        matches!(self, JobStep::Library(_)) && !self.is_read_only()
    }

    /// The feature level that the step needs.
    pub(crate) fn level(&self) -> Level {
        match self {
            JobStep::Store(queued) => queued.command().level(),
            JobStep::Run(ScriptCall { is_function: true, .. }) | JobStep::Library(_) => {
                Level::STREAMS
            }
            JobStep::Show(_) => Level::NEWER_CALLS,
            JobStep::Protect(_) => Level::PROTECTED_DOCUMENTS,
            JobStep::Guard(_) => Level::PIPELINES,
            _ => Level::SCRIPTS,
        }
    }

    /// Binds the step to `database`, and checks the cluster's feature level.
    ///
    /// While some member is too old for the step, the error is the reply. No scripts exist then, so
    /// a lookup finds none and a flush succeeds.
    pub fn admitted(mut self, database: Database, conn: &ConnState) -> Result<JobStep, Reply> {
        if let JobStep::Run(call) = &mut self {
            call.database = database;
        }
        match self {
            step if conn.node.level >= step.level() => Ok(step),
            JobStep::Exists(names) => Err(Reply::Array(vec![Reply::Integer(0); names.len()])),
            JobStep::Flush => Err(Reply::OK),
            JobStep::Library(LibraryStep::Flush) => Err(Reply::OK),
            JobStep::Library(LibraryStep::List { .. }) => Err(Reply::Array(Vec::new())),
            _ => Err(not_allowed_yet()),
        }
    }
}

impl ScriptCall {
    /// The EVAL or EVALSHA in `args`, which has `keys` keys.
    pub(crate) fn new(args: Args<'_>, keys: usize, is_by_sha: bool, is_read_only: bool) -> Self {
        let (request, words) = args.to_owned();
        let (database, is_function) = (Database::ZERO, false);
        ScriptCall {
            request,
            words,
            keys,
            database,
            is_by_sha,
            is_function,
            is_read_only,
            suspicion: None,
        }
    }

    /// True if a leader has received this call, and is not known to have survived it.
    pub fn is_suspect(&self) -> bool {
        self.suspicion.as_ref().is_some_and(|mark| !mark.is_cleared.load(Ordering::Relaxed))
    }

    /// The FCALL in `args`, which has `keys` keys.
    pub(crate) fn of_function(args: Args<'_>, keys: usize, is_read_only: bool) -> Self {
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

impl QueuedCommand {
    /// Decodes the command.
    pub fn command(&self) -> Command<'_> {
        let command = Command::decode_all(&self.encoded).next().and_then(Result::ok);
        command.expect("the connection has encoded it")
    }
}
