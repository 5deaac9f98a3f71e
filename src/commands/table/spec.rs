//! The description of one command: its name, arity, flags and keys, and the function that serves
//! it.

use std::fmt;
use std::time::Duration;

use super::args::Args;
use super::errors::{unknown_subcommand, wrong_count};
use super::key_spec::{Begin, KeySpec};
use super::options::{timeout_in_millis, timeout_in_seconds};
use super::reply::Reply;
use super::shape::ReplyShape;
use crate::Command;

/// The key specifications of a command without keys.
pub const NO_KEY: &[KeySpec] = &[];

/// The flags of a short read.
pub const READ: &str = "readonly fast";

/// The flags of a short write that may add data.
pub const WRITE: &str = "write denyoom fast";

/// The flags of a short command that needs no data.
pub const LOCAL: &str = "loading stale fast";

/// The flags of any other command that needs no data.
pub const ABOUT: &str = "loading stale";

/// A store command with parsed arguments, and the shape of its reply.
pub struct ParsedCommand<'a> {
    pub command: Command<'a>,
    pub shape: ReplyShape,
}

/// A store command read from its arguments; an error is the reply.
pub type Parsed<'a> = Result<ParsedCommand<'a>, Reply>;

/// A command whose arguments are valid.
#[inline]
pub fn parsed<'a>(command: impl Into<Command<'a>>, shape: ReplyShape) -> Parsed<'a> {
    Ok(ParsedCommand { command: command.into(), shape })
}

/// A command whose arguments are valid, and whose reply follows from the type of its outcome.
#[inline]
pub fn plain<'a>(command: impl Into<Command<'a>>) -> Parsed<'a> {
    parsed(command, ReplyShape::Plain)
}

/// A command whose arguments are valid, and whose reply this function makes.
pub fn formatted<'a>(
    command: impl Into<Command<'a>>,
    format: fn(nodesync_base::types::Outcome) -> Reply,
) -> Parsed<'a> {
    parsed(command, ReplyShape::Format(format))
}

/// The row of a command on data. `protocol` joins these with the rows of its own commands.
pub type Row = Spec<Parser>;

/// What serves a command on data.
#[derive(Clone, Copy)]
pub enum Parser {
    /// Reads the arguments. The table has checked their number, and the connection the keys'
    /// lengths.
    Store(for<'a> fn(Args<'a>) -> Parsed<'a>),
    /// The list of subcommands: the row is a container such as `xinfo`, or its `help`.
    Help,
}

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
pub enum ShownKeys {
    All,
    /// Those that match the pattern at this word. All if there is none.
    Matching(Begin),
    /// Those in the range of KEYRANGE.
    Range,
    /// Those with the prefixes of FT.CREATE. The statistics of an index tell of their values.
    Prefixes,
}

/// One row of the table: a command, or a subcommand such as `client|id`.
#[derive(Clone, Copy)]
pub struct Spec<H: 'static> {
    /// The name in lower case.
    pub name: &'static str,
    /// The number of words, including the name: exactly this many, or at least `-arity` if negative
    /// (Redis's convention).
    pub arity: i8,
    /// Redis's flags, separated by blanks.
    pub flags: &'static str,
    /// True if they include `noscript`. Each `redis.call` asks for it.
    pub is_noscript: bool,
    /// Only such a command can be audited or need a check of its index. One test spares both.
    pub is_keyless_or_noscript: bool,
    /// Where its keys are, and how it uses them. The keys of SPUBLISH and its relatives are
    /// channels.
    pub keys: &'static [KeySpec],
    /// What serves it.
    pub handler: H,
    /// Redis's group, such as `string`, `sorted-set` or `generic`.
    pub group: &'static str,
    /// Its access categories, separated by blanks, without those that its flags imply. `None` for
    /// those of its group.
    pub categories: Option<&'static str>,
    pub channels: Option<Channels>,
    pub shown: Option<ShownKeys>,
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
    /// The subcommands. The table finds them by their names.
    pub family: &'static [Spec<H>],
}

impl<H> fmt::Debug for Spec<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Defines `row`: [`spec`] for the commands of a family that all have this group and category.
macro_rules! family_row {
    ($group:literal, $category:literal) => {
        /// A row of this family.
        pub const fn row(
            name: &'static str,
            arity: i8,
            flags: &'static str,
            keys: &'static [KeySpec],
            parse: for<'a> fn(Args<'a>) -> Parsed<'a>,
            summary: &'static str,
        ) -> Row {
            spec(name, arity, flags, keys, Store(parse), $group, summary).categories($category)
        }
    };
}

pub(crate) use family_row;

/// A row with these columns. Its methods add the optional ones.
pub const fn spec<H>(
    name: &'static str,
    arity: i8,
    flags: &'static str,
    keys: &'static [KeySpec],
    handler: H,
    group: &'static str,
    summary: &'static str,
) -> Spec<H> {
    Spec {
        name,
        arity,
        flags,
        is_noscript: has_word(flags, "noscript"),
        is_keyless_or_noscript: keys.is_empty() || has_word(flags, "noscript"),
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

/// True if `word` is one of the words of `text`, which blanks separate.
const fn has_word(text: &str, word: &str) -> bool {
    let (mut text, mut rest) = (text.as_bytes(), Some(word.as_bytes()));
    loop {
        (text, rest) = match (text, rest) {
            ([] | [b' ', ..], Some([])) => return true,
            ([], _) => return false,
            ([b' ', after @ ..], _) => (after, Some(word.as_bytes())),
            ([byte, after @ ..], Some([wanted, more @ ..])) if *byte == *wanted => {
                (after, Some(more))
            }
            ([_, after @ ..], _) => (after, None),
        };
    }
}

impl<H: Copy> Spec<H> {
    pub const fn rest_at(mut self, word: usize) -> Self {
        self.rest_at = word;
        self
    }

    /// The arguments in Redis's notation, such as `key value [NX|XX] [GET]`.
    pub const fn syntax(mut self, syntax: &'static str) -> Self {
        self.syntax = syntax;
        self
    }

    /// The access categories, instead of those of the group.
    pub const fn categories(mut self, categories: &'static str) -> Self {
        self.categories = Some(categories);
        self
    }

    pub const fn channels(mut self, channels: Channels) -> Self {
        self.channels = Some(channels);
        self
    }

    pub const fn shows(mut self, shown: ShownKeys) -> Self {
        self.shown = Some(shown);
        self
    }

    pub const fn waits_for(mut self, word: i8) -> Self {
        self.timeout_at = word;
        self
    }

    pub const fn waits_with(mut self, option: &'static Begin) -> Self {
        self.timeout_option = Some(option);
        self
    }

    /// True if a request may have `count` words, including the name.
    pub fn takes(&self, count: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { count >= arity } else { count == arity }
    }

    /// The same row with another handler.
    pub const fn served_by<Other>(self, handler: Other) -> Spec<Other> {
        let Spec { name, arity, flags, keys, group, categories, channels, shown, .. } = self;
        let Spec { timeout_at, timeout_option, summary, rest_at, syntax, .. } = self;
        let mut row = spec(name, arity, flags, keys, handler, group, summary);
        (row.categories, row.channels, row.shown) = (categories, channels, shown);
        (row.timeout_at, row.timeout_option) = (timeout_at, timeout_option);
        (row.rest_at, row.syntax) = (rest_at, syntax);
        row
    }

    /// The time-out of a request that waits: `Ok(None)` is for ever, and an error is the reply.
    #[inline]
    pub fn timeout(&self, args: Args<'_>) -> Option<Result<Option<Duration>, Reply>> {
        let at = usize::from(self.timeout_at.unsigned_abs());
        match self.timeout_at {
            0 => args.rest(self.timeout_option?.word(args)?).next().map(timeout_in_millis),
            ..0 => Some(timeout_in_seconds(args.at(args.count() - at))),
            _ => Some(timeout_in_seconds(args.at(at))),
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

    /// True if a client may call the command after it has selected a database that does not exist.
    pub fn serves_without_database(&self) -> bool {
        self.needs_no_auth() || self.name == "select"
    }

    /// True if the command is for operators, not for applications.
    pub fn is_for_operators(&self) -> bool {
        self.has_flag("admin")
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

    /// True if the command can change data, or sends a message.
    pub fn has_effects(&self) -> bool {
        self.is_write() || self.channels == Some(Channels::First)
    }

    /// True if the command can add data.
    pub fn may_grow(&self) -> bool {
        self.has_flag("denyoom")
    }

    pub fn has_flag(&self, flag: &str) -> bool {
        has_word(self.flags, flag)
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
    #[inline(always)]
    pub fn resolve(&'static self, args: Args<'_>) -> Result<&'static Spec<H>, Reply> {
        let spec = if self.family.is_empty() || args.count() == 1 {
            self
        } else {
            let name = args.at(1);
            self.subcommand(name).ok_or_else(|| unknown_subcommand(self.name, name))?
        };
        if spec.takes(args.count()) { Ok(spec) } else { Err(wrong_count(spec.name)) }
    }

    /// This command, or its subcommand in `args` if that exists.
    pub fn named(&'static self, args: Args<'_>) -> &'static Spec<H> {
        let name = args.rest(1).next();
        name.and_then(|name| self.subcommand(name)).unwrap_or(self)
    }

    #[inline(never)] // keeps `resolve` short, which every request passes
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static Spec<H>> {
        let own = self.name.len() + "|".len();
        self.family.iter().find(|spec| name.eq_ignore_ascii_case(&spec.name.as_bytes()[own..]))
    }
}
