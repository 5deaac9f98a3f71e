//! COMMAND DOCS describes a command's arguments as a tree, which redis-cli uses for its hints and
//! its `help`. The command table has only one line of syntax per command. This file parses that
//! line into the tree.
//!
//! | notation | meaning |
//! |---|---|
//! | `key value` | one argument after the other; the name or `value=integer` says the type |
//! | `NX` | this very word |
//! | `EX seconds`, `AUTH username password` | a word that announces arguments, first in its group |
//! | `[…]` | may be left out |
//! | <code>a\|b</code> | one of them, inside of `[…]` or `<…>` |
//! | `(key value)` | a group |
//! | `key...` | once or several times |

use nodesync_commands::table::Reply;

/// Types of arguments that their names imply; all others are strings.
#[rustfmt::skip]
const TYPES: &[(&str, &[&str])] = &[
    ("key", &["key", "key1", "key2", "destkey", "newkey", "source", "destination"]),
    ("integer", &[
        "bit", "client-id", "count", "cursor", "decrement", "destination-db", "end", "frequency",
        "increment", "index", "len", "limit", "milliseconds", "num-matches", "numkeys",
        "numfields", "numreplicas", "offset", "protover", "rank", "seconds", "start", "stop",
        "timeout", "ttl", "version", "weight",
    ]),
    ("unix-time", &["unix-time-seconds", "unix-time-milliseconds"]),
    ("pattern", &["pattern"]),
];

/// One argument, or a group of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Argument {
    name: String,
    kind: &'static str,
    /// The word before the argument, or the argument itself if it is a fixed word.
    token: Option<&'static str>,
    is_optional: bool,
    is_multiple: bool,
    /// The members of a group (`block`) or a choice (`oneof`).
    members: Vec<Argument>,
}

/// The arguments that `syntax` describes.
pub fn arguments(syntax: &'static str) -> Vec<Argument> {
    let mut rest = syntax;
    sequence(&mut rest)
}

/// Reads arguments up to the end, a closing bracket or a bar.
fn sequence(rest: &mut &'static str) -> Vec<Argument> {
    let mut arguments = Vec::new();
    loop {
        *rest = rest.trim_start();
        let Some(first) = rest.chars().next().filter(|char| !"])>|".contains(*char)) else {
            return arguments;
        };
        let mut argument = if "[(<".contains(first) {
            *rest = &rest[1..];
            let mut group = choice(rest);
            *rest = &rest[1..];
            group.is_optional |= first == '[';
            group
        } else {
            word(rest)
        };
        if let Some(behind) = rest.strip_prefix("...") {
            *rest = behind;
            argument.is_multiple = true;
        }
        arguments.push(argument);
    }
}

/// Reads the alternatives between two brackets.
fn choice(rest: &mut &'static str) -> Argument {
    let mut members = vec![group(sequence(rest))];
    while let Some(behind) = rest.strip_prefix('|') {
        *rest = behind;
        members.push(group(sequence(rest)));
    }
    if members.len() == 1 { members.remove(0) } else { Argument::of("oneof", members) }
}

/// Joins a sequence to one argument. A fixed word at its beginning becomes the token of the group.
fn group(mut sequence: Vec<Argument>) -> Argument {
    let is_announced = sequence.len() > 1 && sequence[0].kind == "pure-token";
    let token = if is_announced { sequence.remove(0).token } else { None };
    let mut group = match sequence.len() {
        1 => sequence.remove(0),
        _ => Argument::of("block", sequence),
    };
    group.token = token.or(group.token);
    group
}

fn word(rest: &mut &'static str) -> Argument {
    let end = rest.find([' ', '|', ']', ')', '>']).unwrap_or(rest.len());
    let end = rest[..end].find("...").unwrap_or(end);
    let (word, behind) = rest.split_at(end);
    *rest = behind;
    if !word.bytes().any(|byte| byte.is_ascii_lowercase()) {
        let name = word.to_ascii_lowercase();
        return Argument { name, kind: "pure-token", token: Some(word), ..Argument::default() };
    }
    let (name, kind) = word.split_once('=').unwrap_or((word, ""));
    let implied = TYPES.iter().find(|(_, names)| names.contains(&name));
    let kind = if kind.is_empty() { implied.map_or("string", |(kind, _)| kind) } else { kind };
    Argument { name: name.into(), kind, ..Argument::default() }
}

impl Argument {
    fn of(kind: &'static str, members: Vec<Argument>) -> Argument {
        // A group of fixed words and arguments is named after them.
        let is_flat = members.iter().all(|member| member.members.is_empty());
        let names: Vec<&str> = members.iter().map(|member| &*member.name).collect();
        let name = if is_flat { names.join("_") } else { "options".into() };
        Argument { name, kind, members, ..Argument::default() }
    }

    /// The argument as COMMAND DOCS returns it. `specs` yields the key specification index for each
    /// key argument in turn.
    pub fn reply(&self, specs: &mut dyn Iterator<Item = usize>) -> Reply {
        let text = |name: &'static str, value: &str| (name, Reply::text(value.to_owned()));
        let mut entries = vec![text("name", &self.name), text("type", self.kind)];
        if self.kind == "key" {
            let index = specs.next().unwrap_or(0);
            entries.push(("key_spec_index", Reply::Integer(index as i64)));
        }
        entries.extend(self.token.map(|token| text("token", token)));
        let flags = [(self.is_optional, "optional"), (self.is_multiple, "multiple")];
        let flags = flags.into_iter().filter(|(is_set, _)| *is_set);
        let flags: Vec<Reply> = flags.map(|(_, flag)| Reply::Simple(flag)).collect();
        if !flags.is_empty() {
            entries.push(("flags", Reply::Set(flags)));
        }
        if !self.members.is_empty() {
            let members = self.members.iter().map(|member| member.reply(specs)).collect();
            entries.push(("arguments", Reply::Array(members)));
        }
        Reply::fields(entries)
    }

    /// The fewest words that the argument takes.
    #[cfg(test)]
    pub fn words_min(&self) -> usize {
        let members = self.members.iter().map(Argument::words_min);
        match self.kind {
            _ if self.is_optional => 0,
            "pure-token" => 1,
            "oneof" => usize::from(self.token.is_some()) + members.min().unwrap_or(0),
            "block" => usize::from(self.token.is_some()) + members.sum::<usize>(),
            _ => usize::from(self.token.is_some()) + 1,
        }
    }

    /// True if the argument always takes the same number of words.
    #[cfg(test)]
    pub fn is_fixed(&self) -> bool {
        !self.is_optional && !self.is_multiple && self.members.iter().all(Argument::is_fixed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tree in few characters, with the types.
    fn shown(arguments: &[Argument]) -> String {
        let one = |argument: &Argument| {
            let Argument { name, kind, token, is_optional, is_multiple, members } = argument;
            let token = token.map(|token| format!("{token} ")).unwrap_or_default();
            let inner = if members.is_empty() { name.clone() } else { shown(members) };
            let marks = [(is_optional, "?"), (is_multiple, "*")];
            let marks = marks.map(|(is_set, mark)| if *is_set { mark } else { "" }).concat();
            format!("{token}{kind}({inner}){marks}")
        };
        arguments.iter().map(one).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_line_becomes_the_tree_of_redis() {
        for (syntax, tree) in [
            ("", ""),
            ("key value", "key(key) string(value)"),
            ("key...", "key(key)*"),
            ("(key value)...", "block(key(key) string(value))*"),
            ("[NX|XX] [GET]", "oneof(NX pure-token(nx) XX pure-token(xx))? GET pure-token(get)?"),
            ("[EX seconds|KEEPTTL]", "oneof(EX integer(seconds) KEEPTTL pure-token(keepttl))?"),
            (
                "[protover [AUTH username password] [SETNAME name]]",
                "block(integer(protover) AUTH block(string(username) string(password))? \
                 SETNAME string(name)?)?",
            ),
            ("<ON|OFF>", "oneof(ON pure-token(on) OFF pure-token(off))"),
            ("key increment=double", "key(key) double(increment)"),
            ("[ID client-id...]", "ID integer(client-id)?*"),
        ] {
            assert_eq!(shown(&arguments(syntax)), tree, "{syntax}");
        }
    }
}
