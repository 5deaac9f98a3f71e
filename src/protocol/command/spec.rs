//! The handlers of all commands: parsers of `commands`, and the functions of the session.

use crate::commands::table::{Args, Channels, Parsed, Reply, ReplyShape, Spec};
use crate::protocol::command::question::Question;
use crate::protocol::command::step::Step;
use crate::protocol::connection::state::ConnState;

/// One row of the table: a command, or a subcommand such as `client|id`.
pub(in crate::protocol) type CommandSpec = Spec<Handler>;

/// The reply of a session command, or a question that the node must answer first.
pub enum Response {
    Now(Reply, ReplyShape),
    Ask(Question, ReplyShape),
}

impl Response {
    /// This reply, in the form that follows from its type.
    pub fn plain(reply: Reply) -> Response {
        Response::Now(reply, ReplyShape::Plain)
    }
}

/// The response to a session command; an error is the reply.
pub(super) type Handled = Result<Response, Reply>;

/// The function that serves a command.
#[derive(Clone, Copy)]
pub(in crate::protocol) enum Handler {
    /// Reads the arguments of a command that needs the store. The driver runs it.
    Store(for<'a> fn(Args<'a>) -> Parsed<'a>),
    /// Reads the arguments of a command that needs the interpreter of scripts.
    Script(fn(Args<'_>) -> Result<Step, Reply>),
    /// Runs at once, on the state of the connection.
    Session(fn(Args<'_>, &mut ConnState) -> Handled),
    /// Answers from the table of commands alone.
    Catalog(fn(Args<'_>, &'static [CommandSpec]) -> Result<Reply, Reply>),
    /// Runs at once, on the state of the connection and the table of commands (ACL).
    Access(fn(Args<'_>, &mut ConnState, &'static [CommandSpec]) -> Handled),
    /// WITH: its first argument is the mode, and the rest is a store command.
    With,
    /// MULTI, EXEC, DISCARD, WATCH or UNWATCH, which the session handles itself.
    Transaction(TransactionStep),
}

/// The commands around a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionStep {
    Multi,
    Exec,
    Discard,
    Watch,
    Unwatch,
}

/// The number of words before the inner command of WITH.
pub const WITH_WORDS: usize = 2;

impl CommandSpec {
    /// True if the command runs at once, even between MULTI and EXEC.
    pub fn runs_at_once(&self) -> bool {
        matches!(self.handler, Handler::Transaction(_)) || matches!(self.name, "quit" | "reset")
    }

    /// True if the command may be queued between MULTI and EXEC. A subscription may not, because it
    /// has several replies.
    pub fn may_be_queued(&self) -> bool {
        let is_with = matches!(self.handler, Handler::With);
        let listens = self.channels.is_some_and(|channels| channels != Channels::First);
        !is_with && !listens && !self.has_flag("no_multi")
    }

    /// True if the command acts on nothing but the keys that it names, if any: neither on all keys
    /// nor on the connection or the node.
    pub fn acts_on_keys_alone(&self) -> bool {
        let reaches_further = self.keys.is_empty() && (self.is_write() || self.is_noscript);
        self.may_be_queued() && !self.runs_at_once() && !self.is_for_operators() && !reaches_further
    }

    /// True if a script may call the command.
    pub fn is_for_scripts(&self) -> bool {
        !self.is_noscript && !matches!(self.handler, Handler::With)
    }
}
