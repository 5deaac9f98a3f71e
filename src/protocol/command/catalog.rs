//! Clients learn arities, flags and key positions from COMMAND. This file derives its replies, each
//! command's ACL categories, and the HELP of containers such as CLIENT from the command table.
//!
//! A *row* (`CommandSpec`) describes one command. Its `family` holds its subcommands, and its
//! `group` is the group of Redis's documentation, such as `hash`.
//!
//! Every handler gets the table as an argument. The table names its handlers, so importing it here
//! would make a cycle.

use std::collections::BTreeSet;

use nodesync_commands::table::{Args, Begin, FindKeys, KeySpec, Reply, Usage, syntax_error};

use crate::command::modules;
use crate::command::spec::CommandSpec;
use crate::command::syntax::arguments;
use crate::command::tips::tips;

type Table = &'static [CommandSpec];

/// The reply; an error is a reply, too.
type CatalogResult = Result<Reply, Reply>;

/// The command `name`, or the subcommand, such as `config|get`.
pub fn lookup(table: Table, name: &[u8]) -> Option<&'static CommandSpec> {
    all(table).find(|spec| spec.name.as_bytes().eq_ignore_ascii_case(name))
}

/// All commands, each before its subcommands.
pub fn all(table: Table) -> impl Iterator<Item = &'static CommandSpec> {
    table.iter().flat_map(|spec| [spec].into_iter().chain(spec.family))
}

/// `COMMAND`: all commands as `COMMAND INFO` describes them.
pub fn command(_: Args<'_>, table: Table) -> CatalogResult {
    Ok(Reply::Array(table.iter().map(description).collect()))
}

/// `COMMAND COUNT`
pub fn command_count(_: Args<'_>, table: Table) -> CatalogResult {
    Ok(Reply::Integer(table.len() as i64))
}

/// Refuses a request with more names than any client needs. The description of a command may be a
/// thousand times as long as its name.
fn check_names(args: Args<'_>) -> Result<(), Reply> {
    const WORDS_MAX: usize = 256;
    if args.count() > WORDS_MAX { Err(Reply::error("ERR too many commands named")) } else { Ok(()) }
}

/// `COMMAND INFO [name …]`; an unknown name gets null in its place.
pub fn command_info(args: Args<'_>, table: Table) -> CatalogResult {
    check_names(args)?;
    if args.count() == 2 {
        return command(args, table);
    }
    let entry = |name| lookup(table, name).map_or(Reply::Null, description);
    Ok(Reply::Array(args.rest(2).map(entry).collect()))
}

/// `COMMAND DOCS [name …]`; skips unknown names.
pub fn command_docs(args: Args<'_>, table: Table) -> CatalogResult {
    check_names(args)?;
    let entry = |spec: &'static CommandSpec| (spec.name, docs(spec));
    Ok(match args.count() {
        2 => Reply::fields(table.iter().map(entry)),
        _ => Reply::fields(args.rest(2).filter_map(|name| lookup(table, name)).map(entry)),
    })
}

/// `COMMAND LIST [FILTERBY PATTERN pattern|ACLCAT category|MODULE name]`
pub fn command_list(args: Args<'_>, table: Table) -> CatalogResult {
    let names = |wanted: &dyn Fn(&CommandSpec) -> bool| {
        let specs = all(table).filter(|spec| wanted(spec));
        Ok(Reply::Array(specs.map(|spec| Reply::text(spec.name)).collect()))
    };
    if args.count() == 2 {
        return names(&|_| true);
    }
    if args.count() != 5 || !args.is(2, "filterby") {
        return Err(syntax_error());
    }
    let filter = args.at(4);
    if args.is(3, "pattern") {
        names(&|spec| matches(filter, spec.name.as_bytes()))
    } else if args.is(3, "aclcat") {
        let is = |category: &str| filter.eq_ignore_ascii_case(&category.as_bytes()[1..]);
        names(&|spec| categories(spec).into_iter().any(is))
    } else if args.is(3, "module") {
        names(&|spec| modules::belongs_to(spec, filter))
    } else {
        Err(syntax_error())
    }
}

/// `COMMAND GETKEYS command arg …`
pub fn command_getkeys(args: Args<'_>, table: Table) -> CatalogResult {
    let keys = keys(args.behind(2), table)?;
    Ok(Reply::Array(keys.into_iter().map(|(key, _)| Reply::bulk(key)).collect()))
}

/// `COMMAND GETKEYSANDFLAGS command arg …`
pub fn command_getkeysandflags(args: Args<'_>, table: Table) -> CatalogResult {
    let entry = |(key, usage): (_, Usage)| Reply::Array(vec![Reply::bulk(key), words(usage.flags)]);
    Ok(Reply::Array(keys(args.behind(2), table)?.into_iter().map(entry).collect()))
}

/// The keys of the request `args`, and how it uses them.
fn keys(args: Args<'_>, table: Table) -> Result<Vec<(&[u8], Usage)>, Reply> {
    let error = |text| Err(Reply::error(text));
    let Some(spec) = lookup(table, args.at(0)).map(|spec| spec.named(args)) else {
        return error("ERR Invalid command specified");
    };
    if spec.keys.is_empty() || spec.channels.is_some() {
        return error("ERR The command has no key arguments");
    }
    let count = args.count();
    if !spec.takes(count) {
        return error("ERR Invalid number of arguments specified for command");
    }
    let is_right = spec.keys.iter().all(|keys| keys.words(args, count).is_some());
    if !is_right && !spec.has_flag("no_mandatory_keys") {
        return error("ERR Invalid arguments specified for command");
    }
    let keys = spec.key_words(args, count);
    Ok(keys.map(|(word, keys)| (args.at(word), keys.usage_in(args))).collect())
}

/// The HELP subcommand of a container, such as `CLIENT HELP`.
pub fn help(args: Args<'_>, table: Table) -> CatalogResult {
    let Some(family) = lookup(table, args.at(0)) else {
        return Err(syntax_error());
    };
    let name = family.name.to_ascii_uppercase();
    let title = format!("{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
    let mut lines = vec![Reply::text(title)];
    for spec in family.family {
        let subcommand = spec.name[family.name.len() + "|".len()..].to_ascii_uppercase();
        lines.push(Reply::text(format!("{subcommand} {}", spec.syntax).trim_end().to_owned()));
        lines.push(Reply::text(format!("    {}", spec.summary)));
    }
    Ok(Reply::Array(lines))
}

/// The words of `text` as a set of simple strings, the form of COMMAND's flags.
fn words(text: &'static str) -> Reply {
    Reply::Set(text.split_ascii_whitespace().map(Reply::Simple).collect())
}

/// A command as `COMMAND INFO` describes it: name, arity, flags, first key, last key, step, access
/// categories, tips, key specifications, subcommands.
fn description(spec: &'static CommandSpec) -> Reply {
    let keys = spec.keys;
    let (first, last, step) = key_range(keys);
    Reply::Array(vec![
        Reply::text(spec.name),
        Reply::Integer(spec.arity.into()),
        words(spec.flags),
        integer(first),
        Reply::Integer(last as i64),
        integer(step),
        Reply::Set(categories(spec).into_iter().map(Reply::Simple).collect()),
        Reply::Set(tips(spec.name).split_ascii_whitespace().map(Reply::text).collect()),
        Reply::Set(keys.iter().map(key_specification).collect()),
        Reply::Array(spec.family.iter().map(description).collect()),
    ])
}

/// The ACL categories of Redis's core, in Redis's order. A row may name others.
#[rustfmt::skip]
const CORE_CATEGORIES: [&str; 21] = [
    "@keyspace", "@read", "@write", "@set", "@sortedset", "@list", "@hash", "@string", "@bitmap",
    "@hyperloglog", "@geo", "@stream", "@pubsub", "@admin", "@fast", "@slow", "@blocking",
    "@dangerous", "@connection", "@transaction", "@scripting",
];

/// True if a command is in an ACL category, by its flags, its group or its row.
pub fn is_in(spec: &CommandSpec, category: &str) -> bool {
    let is_implied = match category {
        "@read" => spec.has_flag("readonly"),
        "@write" => spec.has_flag("write"),
        "@admin" | "@dangerous" => spec.has_flag("admin"),
        "@fast" => spec.has_flag("fast"),
        "@slow" => !spec.has_flag("fast"),
        "@blocking" => spec.has_flag("blocking"),
        _ => false,
    };
    is_implied || own_categories(spec).split(' ').any(|own| own == category)
}

/// The categories that a command's row names, or else the category of its group.
fn own_categories(spec: &CommandSpec) -> &'static str {
    spec.categories.unwrap_or(match spec.group {
        "bitmap" => "@bitmap",
        "connection" => "@connection",
        "generic" => "@keyspace",
        "geo" => "@geo",
        "hash" => "@hash",
        "hyperloglog" => "@hyperloglog",
        "list" => "@list",
        "pubsub" => "@pubsub",
        "scripting" => "@scripting",
        "set" => "@set",
        "sorted-set" => "@sortedset",
        "stream" => "@stream",
        "string" => "@string",
        "transactions" => "@transaction",
        _ => "",
    })
}

/// The categories in a command's row that Redis's core lacks.
fn family_categories(spec: &CommandSpec) -> impl Iterator<Item = &'static str> + use<> {
    own_categories(spec).split_ascii_whitespace().filter(|own| !CORE_CATEGORIES.contains(own))
}

fn categories(spec: &CommandSpec) -> Vec<&'static str> {
    let core = CORE_CATEGORIES.into_iter().filter(|category| is_in(spec, category));
    core.chain(family_categories(spec)).collect()
}

/// All ACL categories.
pub fn all_categories(table: Table) -> Vec<&'static str> {
    let of_families: BTreeSet<_> = all(table).flat_map(family_categories).collect();
    CORE_CATEGORIES.into_iter().chain(of_families).collect()
}

/// The first key, the last key and the step, for clients that know no key specifications.
///
/// As in Redis (`populateCommandLegacyRangeSpec`), adjacent ranges are merged.
fn key_range(keys: &[KeySpec]) -> (usize, isize, usize) {
    let mut covered = (0, 0, 0);
    for spec in keys {
        let (Begin::At(at), FindKeys::Range { last, step }) = (spec.begin, spec.find) else {
            continue;
        };
        let last = if last < 0 { last } else { at.cast_signed() + last };
        covered = match covered {
            (0, ..) => (at, last, step),
            (first, before, 1) if step == 1 && before + 1 == at.cast_signed() => (first, last, 1),
            _ => covered,
        };
    }
    covered
}

fn integer(number: usize) -> Reply {
    Reply::Integer(number as i64)
}

/// A group of keys, in the words of Redis 7's key specifications.
fn key_specification(keys: &'static KeySpec) -> Reply {
    let kind = |kind: &'static str, details: Vec<_>| {
        Reply::fields([("type", Reply::text(kind)), ("spec", Reply::fields(details))])
    };
    let begin = match keys.begin {
        Begin::At(at) => kind("index", vec![("index", integer(at))]),
        Begin::Behind(option) => {
            let keyword = Reply::text(option.name.to_ascii_uppercase());
            let from = ("startfrom", integer(option.from));
            kind("keyword", vec![("keyword", keyword), from])
        }
    };
    let range = |last: isize, step, limit| {
        let last = ("lastkey", Reply::Integer(last as i64));
        let (step, limit) = (("keystep", integer(step)), ("limit", integer(limit)));
        kind("range", vec![last, step, limit])
    };
    let find = match keys.find {
        FindKeys::Range { last, step } => range(last, step, 0),
        FindKeys::Half => range(-1, 1, 2),
        FindKeys::Counted | FindKeys::CountedPairs => {
            let step = if matches!(keys.find, FindKeys::CountedPairs) { 2 } else { 1 };
            let numbers = [("keynumidx", 0), ("firstkey", 1), ("keystep", step)];
            kind("keynum", numbers.map(|(name, number)| (name, integer(number))).into())
        }
    };
    Reply::fields([
        ("flags", words(keys.usage.flags)),
        ("begin_search", begin),
        ("find_keys", find),
    ])
}

/// A command as `COMMAND DOCS` describes it.
fn docs(spec: &'static CommandSpec) -> Reply {
    let mut entries = vec![
        ("summary", Reply::text(spec.summary)),
        ("since", Reply::text("0.1.0")),
        ("group", Reply::text(spec.group)),
    ];
    let arguments = arguments(spec.syntax);
    if !arguments.is_empty() {
        // The key arguments are in the order of their specifications. The last specification covers
        // all remaining keys.
        let last = spec.keys.len().saturating_sub(1);
        let mut specs = (0..).map(|index: usize| index.min(last));
        let arguments = arguments.iter().map(|argument| argument.reply(&mut specs)).collect();
        entries.push(("arguments", Reply::Array(arguments)));
    }
    if !spec.family.is_empty() {
        let members = spec.family.iter().map(|spec| (spec.name, docs(spec)));
        entries.push(("subcommands", Reply::fields(members)));
    }
    Reply::fields(entries)
}

/// True if `name` matches `pattern`, ignoring case. `*` stands for any bytes and `?` for one.
/// Redis's globs also have character classes, which names of commands and settings do not need.
pub fn matches(pattern: &[u8], name: &[u8]) -> bool {
    // Greedy matching: on a mismatch, let the latest star take one more byte. Earlier stars need no
    // second try, because the latest one can take any bytes that they could. `star` holds the
    // position after that star in the pattern, and the length of the name taken so far.
    let mut star = None;
    let (mut at, mut read) = (0, 0);
    while read < name.len() {
        match pattern.get(at) {
            Some(b'*') => {
                at += 1;
                star = Some((at, read));
            }
            Some(byte) if *byte == b'?' || byte.eq_ignore_ascii_case(&name[read]) => {
                at += 1;
                read += 1;
            }
            _ => {
                let Some((behind, taken)) = star else {
                    return false;
                };
                star = Some((behind, taken + 1));
                (at, read) = (behind, taken + 1);
            }
        }
    }
    pattern[at..].iter().all(|&byte| byte == b'*')
}

#[cfg(test)]
mod tests;
