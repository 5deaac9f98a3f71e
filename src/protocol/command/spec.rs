//! The types that join a row of the command table to the code that serves the command.
//!
//! A row's [`Handler`] says where the command runs: on the store, in the Lua interpreter, or at
//! once on the connection. [`CommandSpecExt`] derives from a row what the connection must know to
//! schedule the command, such as whether MULTI may queue it.

use nodesync_commands::table::{Args, Channels, Parsed, Reply, ReplyShape, Spec};

use crate::command::node_request::NodeRequest;
use crate::command::step::JobStep;
use crate::connection::state::{ConnState, SLOT_AWARE};

/// One row of the table: a command, or a subcommand such as `client|id`.
pub type CommandSpec = Spec<Handler>;

/// The result of a command that runs on the connection: a reply, or a request to the node.
pub enum HandlerResponse {
    /// The reply is ready.
    Now(Reply, ReplyShape),
    /// The reply is the node's answer to this request.
    Submit(NodeRequest, ReplyShape),
}

impl HandlerResponse {
    /// An immediate reply without a special [`ReplyShape`], which would change its wording in the
    /// line protocol.
    pub fn plain(reply: Reply) -> HandlerResponse {
        HandlerResponse::Now(reply, ReplyShape::Plain)
    }
}

/// The result of a handler that runs on the connection. An error is the reply.
pub(super) type HandlerResult = Result<HandlerResponse, Reply>;

/// The function that serves a command.
#[derive(Clone, Copy)]
pub enum Handler {
    /// Parses a command that reads or writes keys. The connection executes it later.
    Store(for<'a> fn(Args<'a>) -> Parsed<'a>),
    /// Parses a command that needs the Lua interpreter.
    Script(fn(Args<'_>) -> Result<JobStep, Reply>),
    /// Runs at once, on the state of the connection.
    Connection(fn(Args<'_>, &mut ConnState) -> HandlerResult),
    /// Answers from the table of commands alone.
    Catalog(fn(Args<'_>, &'static [CommandSpec]) -> Result<Reply, Reply>),
    /// Runs at once, on the state of the connection and the table of commands (ACL).
    Access(fn(Args<'_>, &mut ConnState, &'static [CommandSpec]) -> HandlerResult),
    /// `WITH strong|eventual command …`: runs one store command in that consistency mode.
    With,
    /// MULTI, EXEC, DISCARD, WATCH or UNWATCH, which the connection handles itself.
    Transaction(TransactionStep),
}

/// The commands that control a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionStep {
    /// MULTI.
    Multi,
    /// EXEC.
    Exec,
    /// DISCARD.
    Discard,
    /// WATCH.
    Watch,
    /// UNWATCH.
    Unwatch,
}

/// The number of words before the inner command of WITH.
pub const WITH_WORDS: usize = 2;

/// A request without its prefixes `WITH mode`.
pub fn without_mode(mut request: Args<'_>) -> Args<'_> {
    while request.count() > WITH_WORDS && request.is(0, "with") {
        request = request.behind(WITH_WORDS);
    }
    request
}

/// The methods of a row that depend on its [`Handler`], or on the connection.
pub trait CommandSpecExt {
    /// True if the command runs at once, even between MULTI and EXEC.
    fn runs_at_once(&self) -> bool;

    /// True if the command may be queued between MULTI and EXEC. SUBSCRIBE and its variants may
    /// not, because they have several replies.
    fn may_be_queued(&self) -> bool;

    /// True if the command acts only on the keys that it names, and not on all keys, the connection
    /// or the node.
    fn acts_on_keys_alone(&self) -> bool;

    /// Runs a command that needs neither the store nor the Lua interpreter.
    fn run(
        &self,
        args: Args<'_>,
        conn: &mut ConnState,
        table: &'static [CommandSpec],
    ) -> HandlerResult;

    /// True for PUBLISH and SPUBLISH.
    fn publishes(&self) -> bool;

    /// True if later requests of the pipeline may be parsed and executed before this command runs.
    ///
    /// The command must not change their meaning, and they must not change its reply.
    fn may_be_deferred(&self, args: Args<'_>, conn: &ConnState) -> bool;

    /// True if a script may call the command.
    fn is_for_scripts(&self) -> bool;
}

impl CommandSpecExt for CommandSpec {
    fn runs_at_once(&self) -> bool {
        matches!(self.handler, Handler::Transaction(_)) || matches!(self.name, "quit" | "reset")
    }

    fn may_be_queued(&self) -> bool {
        let is_with = matches!(self.handler, Handler::With);
        let listens = self.channels.is_some_and(|channels| channels != Channels::First);
        !is_with && !listens && !self.has_flag("no_multi")
    }

    fn acts_on_keys_alone(&self) -> bool {
        let reaches_further = self.keys.is_empty() && (self.is_write() || self.is_noscript);
        self.may_be_queued() && !self.runs_at_once() && !self.is_for_operators() && !reaches_further
    }

    fn run(
        &self,
        args: Args<'_>,
        conn: &mut ConnState,
        table: &'static [CommandSpec],
    ) -> HandlerResult {
        match self.handler {
            Handler::Connection(run) => run(args, conn),
            Handler::Access(run) => run(args, conn, table),
            Handler::Catalog(describe) => {
                /// COMMAND GETKEYSANDFLAGS answers each key with two lists.
                const WORD_REPLY_BYTES: usize = 320;
                let _scratch = conn.count_scratch(args.count() * WORD_REPLY_BYTES);
                describe(args, table).map(HandlerResponse::plain)
            }
            _ => Err(Reply::error("ERR this command is not allowed in a transaction")),
        }
    }

    fn publishes(&self) -> bool {
        matches!(self.name, "publish" | "spublish")
    }

    fn may_be_deferred(&self, args: Args<'_>, conn: &ConnState) -> bool {
        match self.name {
            // The keyspace notification of a later write must not overtake the message.
            "publish" | "spublish" => !conn.server_info.config.notifies_keyspace(),
            "hello" | "client|setname" => {
                // The client's name decides whether it gets MOVED, and the protocol decides which
                // commands a subscriber may call.
                let is_plain = |word: &[u8]| {
                    !word.eq_ignore_ascii_case(b"auth") && !word.starts_with(SLOT_AWARE.as_bytes())
                };
                let profile = &conn.profile;
                args.rest(1).all(is_plain) && !profile.is_slot_aware() && profile.topics == [0; 4]
            }
            "consistency" => args.count() == 1,
            "ping" | "echo" | "time" | "leader" | "lolwut" | "cluster|keyslot" | "acl|whoami" => {
                true
            }
            "client|id" | "client|getname" | "client|setinfo" => true,
            "client|reply" | "client|no-evict" | "client|capa" | "asking" => true,
            name => name.starts_with("pubsub|") || matches!(self.handler, Handler::Catalog(_)),
        }
    }

    fn is_for_scripts(&self) -> bool {
        !self.is_noscript && !matches!(self.handler, Handler::With)
    }
}
