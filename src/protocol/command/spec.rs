//! The description of one command: its name, arity, flags and keys, and the function that handles
//! it.

use std::fmt;

use crate::protocol::args::Args;
use crate::protocol::command::errors::{unknown_subcommand, wrong_count};
use crate::protocol::command::key_spec::{Begin, KeySpec};
use crate::protocol::conn_state::ConnState;
use crate::protocol::job::Step;
use crate::protocol::reply::{Reply, ReplyShape};
use crate::protocol::work::Question;
use crate::types::Command;

/// A store command with parsed arguments, and the shape of its reply.
pub struct ParsedCommand<'a> {
    pub command: Command<'a>,
    pub shape: ReplyShape,
}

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

/// A store command read from its arguments; an error is the reply.
pub(super) type Parsed<'a> = Result<ParsedCommand<'a>, Reply>;

/// A command whose arguments are valid.
pub(super) fn parsed(command: Command<'_>, shape: ReplyShape) -> Parsed<'_> {
    Ok(ParsedCommand { command, shape })
}

/// The response to a session command; an error is the reply.
pub(super) type Handled = Result<Response, Reply>;

/// The function that serves a command.
#[derive(Clone, Copy)]
pub enum Handler {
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

/// The channels that a command names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channels {
    /// It sends to the channel in its first argument.
    First,
    /// It listens to all its arguments.
    All,
    /// The same, and they are patterns.
    Patterns,
    /// It no longer listens to them, which needs no right.
    Left,
}

/// Keys that a command shows although no argument names them.
#[derive(Clone, Copy)]
pub enum Shown {
    All,
    /// Those that match the pattern at this word. All if there is none.
    Matching(Begin),
    /// Those in the range of KEYRANGE.
    Range,
}

/// One row of the table: a command, or a subcommand such as `client|id`.
#[derive(Clone, Copy)]
pub struct CommandSpec {
    /// The name in lower case.
    pub name: &'static str,
    /// The number of words, including the name: exactly this many, or at least `-arity` if negative
    /// (Redis's convention).
    pub(super) arity: i8,
    /// Redis's flags, separated by blanks.
    pub(super) flags: &'static str,
    /// Where its keys are, and how it uses them. The keys of SPUBLISH and its relatives are
    /// channels.
    pub(super) keys: &'static [KeySpec],
    pub handler: Handler,
    /// Redis's group: `string`, `generic`, `connection`, `server` or `cluster`.
    pub(super) group: &'static str,
    /// Its access categories, separated by blanks, without those that its flags imply. `None` for
    /// those of its group.
    pub(super) categories: Option<&'static str>,
    pub(super) channels: Option<Channels>,
    pub(super) shown: Option<Shown>,
    /// The word with the time for which the command waits, from the end if negative. 0 for a
    /// command that does not wait.
    timeout_at: i8,
    /// The option with that time, if the command waits only with it.
    timeout_option: Option<&'static Begin>,
    /// The sentence that COMMAND DOCS and HELP print.
    pub summary: &'static str,
    /// In the line protocol, the rest of the line from this word on is one argument. 0 for a
    /// command without such an argument.
    pub rest_at: usize,
    /// The arguments, as COMMAND DOCS describes them; see `syntax`.
    pub syntax: &'static str,
    /// The subcommands, if any.
    pub(super) family: &'static [CommandSpec],
}

impl fmt::Debug for CommandSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

pub(super) const fn spec(
    name: &'static str,
    arity: i8,
    flags: &'static str,
    keys: &'static [KeySpec],
    handler: Handler,
    group: &'static str,
    summary: &'static str,
) -> CommandSpec {
    CommandSpec {
        name,
        arity,
        flags,
        keys,
        handler,
        group,
        categories: None,
        channels: None,
        shown: None,
        timeout_at: 0,
        timeout_option: None,
        summary,
        rest_at: 0,
        syntax: "",
        family: &[],
    }
}

impl CommandSpec {
    pub(super) const fn rest_at(mut self, word: usize) -> CommandSpec {
        self.rest_at = word;
        self
    }

    /// The arguments in Redis's notation, such as `key value [NX|XX] [GET]`.
    pub(super) const fn syntax(mut self, syntax: &'static str) -> CommandSpec {
        self.syntax = syntax;
        self
    }

    /// The access categories, instead of those of the group.
    pub(super) const fn categories(mut self, categories: &'static str) -> CommandSpec {
        self.categories = Some(categories);
        self
    }

    pub(super) const fn channels(mut self, channels: Channels) -> CommandSpec {
        self.channels = Some(channels);
        self
    }

    pub(super) const fn shows(mut self, shown: Shown) -> CommandSpec {
        self.shown = Some(shown);
        self
    }

    pub(super) const fn waits_for(mut self, word: i8) -> CommandSpec {
        self.timeout_at = word;
        self
    }

    pub(super) const fn waits_with(mut self, option: &'static Begin) -> CommandSpec {
        self.timeout_option = Some(option);
        self
    }

    pub(super) const fn family(mut self, specs: &'static [CommandSpec]) -> CommandSpec {
        self.family = specs;
        self
    }

    /// True if a request may have `count` words, including the name.
    pub fn takes(&self, count: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { count >= arity } else { count == arity }
    }

    /// The time for which the command waits, as the client has written it.
    pub fn timeout<'a>(&self, args: Args<'a>) -> Option<&'a [u8]> {
        let at = usize::from(self.timeout_at.unsigned_abs());
        match self.timeout_at {
            0 => args.rest(self.timeout_option?.word(args)?).next(),
            ..0 => Some(args.at(args.count() - at)),
            _ => Some(args.at(at)),
        }
    }

    /// True if the command may wait for another client's write.
    pub fn may_block(&self) -> bool {
        self.has_flag("blocking")
    }

    /// True if the command sends or listens to channels.
    pub fn names_channels(&self) -> bool {
        self.channels.is_some()
    }

    /// True if a client may call the command before AUTH.
    pub fn needs_no_auth(&self) -> bool {
        self.has_flag("no_auth")
    }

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

    /// True if a client may call the command after it has selected a database that does not exist.
    pub fn serves_without_database(&self) -> bool {
        self.needs_no_auth() || self.name == "select"
    }

    /// True if the command is for operators, not for applications.
    pub fn is_for_operators(&self) -> bool {
        self.has_flag("admin")
    }

    /// True if the command acts on nothing but the keys that it names, if any: neither on all keys
    /// nor on the connection or the node.
    pub fn acts_on_keys_alone(&self) -> bool {
        let reaches_further =
            self.keys.is_empty() && (self.is_write() || self.has_flag("noscript"));
        self.may_be_queued() && !self.runs_at_once() && !self.is_for_operators() && !reaches_further
    }

    /// True if the command only reports the node's health. The node serves it even before it knows
    /// the latest users.
    pub fn is_for_health(&self) -> bool {
        self.has_flag("loading") && !self.is_for_operators() || self.name == "ping"
    }

    /// True if the command can change data.
    pub fn is_write(&self) -> bool {
        self.has_flag("write")
    }

    /// True if a script may call the command.
    pub fn is_for_scripts(&self) -> bool {
        !self.has_flag("noscript") && !matches!(self.handler, Handler::With)
    }

    /// True if the command can change data, or sends a message.
    pub fn has_effects(&self) -> bool {
        self.is_write() || self.channels == Some(Channels::First)
    }

    /// True if the command can add data.
    pub fn may_grow(&self) -> bool {
        self.has_flag("denyoom")
    }

    pub(super) fn has_flag(&self, flag: &str) -> bool {
        self.flags.split(' ').any(|own| own == flag)
    }

    /// The keys in a request of `count` words, which begins with `args`: the position of each one,
    /// and its row.
    pub fn key_words(
        &self,
        args: Args<'_>,
        count: usize,
    ) -> impl Iterator<Item = (usize, &'static KeySpec)> {
        let words = move |spec: &'static KeySpec| {
            spec.words(args, count).into_iter().flatten().map(move |word| (word, spec))
        };
        self.keys.iter().flat_map(words)
    }

    /// This command, or its subcommand in `args`. An error is the reply to an unknown subcommand or
    /// a wrong number of arguments.
    pub fn resolve(&'static self, args: Args<'_>) -> Result<&'static CommandSpec, Reply> {
        let spec = if self.family.is_empty() || args.count() == 1 {
            self
        } else {
            let name = args.at(1);
            self.subcommand(name).ok_or_else(|| unknown_subcommand(self.name, name))?
        };
        if spec.takes(args.count()) { Ok(spec) } else { Err(wrong_count(spec.name)) }
    }

    /// This command, or its subcommand in `args` if that exists.
    pub fn named(&'static self, args: Args<'_>) -> &'static CommandSpec {
        let name = args.rest(1).next();
        name.and_then(|name| self.subcommand(name)).unwrap_or(self)
    }

    pub(super) fn subcommand(&self, name: &[u8]) -> Option<&'static CommandSpec> {
        let own = self.name.len() + "|".len();
        self.family.iter().find(|spec| name.eq_ignore_ascii_case(&spec.name.as_bytes()[own..]))
    }
}
