//! Builds the command table at compile time, and finds a command by its name.
//!
//! A *row* describes one command: its name, arity, flags, keys and handler. The crate `commands`
//! has the rows of the commands on keys and on indexes. The other rows are in `table/`, sorted by
//! subject. Rows may stand in any order, and a subcommand such as `client|id` in any file: `const`
//! functions sort them, attach subcommands to their containers (as `family`), and fill a hash
//! table. Those functions use `while` loops, because `const` code has no iterators.

mod acl;
mod client;
mod cluster;
mod connection;
mod pubsub;
mod scripting;
mod sentinel;
mod server;
mod subcommands;
mod transactions;

use nodesync_commands::table::{ABOUT, Args, LOCAL, NO_KEY, Parser};
use nodesync_commands::{ROWS, SEARCH_ROWS};

use super::spec::{CommandSpec, Handler};
use super::{catalog, search};
use crate::server::renames::original_name;

/// The rows of the commands that need no store. Names, arities, flags and key specifications are
/// Redis 7's, because clients read them with COMMAND.
const GROUPS: &[&[CommandSpec]] = &[
    acl::ACL,
    client::CLIENT,
    cluster::CLUSTER,
    cluster::FAMILY,
    cluster::MEMBER,
    cluster::SLOTS,
    connection::CONNECTION,
    pubsub::FAMILY,
    pubsub::PUBSUB,
    scripting::FUNCTION,
    scripting::SCRIPTING,
    scripting::SCRIPTS,
    sentinel::SENTINEL,
    server::SERVER,
    subcommands::COMMAND,
    subcommands::COMMANDLOG,
    subcommands::CONFIG,
    subcommands::HOTKEYS,
    subcommands::LATENCY,
    subcommands::MEMORY,
    subcommands::MODULE,
    subcommands::SLOWLOG,
    transactions::TRANSACTIONS,
];

/// All commands, sorted by name, each with its subcommands.
pub static TABLE: &[CommandSpec] = &COMMANDS;

static SUBCOMMANDS: [CommandSpec; gather(true, &mut [])] = sorted(true);

static COMMANDS: [CommandSpec; gather(false, &mut [])] = {
    let mut commands: [CommandSpec; gather(false, &mut [])] = sorted(false);
    let (mut at, mut rest) = (0, SUBCOMMANDS.as_slice());
    // Both lists are sorted, so each command's subcommands are at the front of `rest`.
    while at < commands.len() {
        let mut count = 0;
        while count < rest.len() && is_same(container(rest[count].name), commands[at].name) {
            count += 1;
        }
        (commands[at].family, rest) = rest.split_at(count);
        at += 1;
    }
    assert!(rest.is_empty(), "a subcommand has no container");
    commands
};

const fn sorted<const COUNT: usize>(are_subcommands: bool) -> [CommandSpec; COUNT] {
    let mut rows = [GROUPS[0][0]; COUNT];
    gather(are_subcommands, &mut rows);
    rows
}

/// Counts all commands or all subcommands, and sorts them into `rows` unless that is empty.
const fn gather(are_subcommands: bool, rows: &mut [CommandSpec]) -> usize {
    let (mut count, mut groups, mut families) = (0, GROUPS, ROWS);
    while let [group, others @ ..] = groups {
        let mut rest = *group;
        while let [row, later @ ..] = rest {
            (count, rest) = (insert(*row, are_subcommands, rows, count), later);
        }
        groups = others;
    }
    while let [family, others @ ..] = families {
        let mut files = *family;
        while let [file, other_files @ ..] = files {
            let mut rest = *file;
            while let [row, later @ ..] = rest {
                let row = row.served_by(match row.handler {
                    Parser::Store(parse) => Handler::Store(parse),
                    Parser::Help => Handler::Catalog(catalog::help),
                });
                (count, rest) = (insert(row, are_subcommands, rows, count), later);
            }
            files = other_files;
        }
        families = others;
    }
    let mut files = SEARCH_ROWS;
    while let [file, others @ ..] = files {
        let mut rest = *file;
        while let [row, later @ ..] = rest {
            (count, rest) = (insert(search::table_row(row), are_subcommands, rows, count), later);
        }
        files = others;
    }
    count
}

/// Inserts `row` into the sorted `rows`, if it is of the wanted kind (command or subcommand).
/// Returns the new count.
const fn insert(row: CommandSpec, is_sub: bool, rows: &mut [CommandSpec], count: usize) -> usize {
    if is_sub != (container(row.name).len() < row.name.len()) {
        return count;
    }
    if !rows.is_empty() {
        let position = position_of(row.name, rows.split_at(count).0);
        let mut at = count;
        while at > position {
            rows[at] = rows[at - 1];
            at -= 1;
        }
        rows[at] = row;
    }
    count + 1
}

/// The position of `name` among sorted rows, by binary search. Constant evaluation is slow: a
/// linear search would add seconds to every build.
const fn position_of(name: &str, rows: &[CommandSpec]) -> usize {
    let (mut start, mut end) = (0, rows.len());
    while start < end {
        let middle = (start + end) / 2;
        if is_less(name, rows[middle].name) {
            end = middle;
        } else {
            start = middle + 1;
        }
    }
    start
}

/// The part of a name before `|`.
const fn container(name: &str) -> &str {
    let mut len = 0;
    while len < name.len() && name.as_bytes()[len] != b'|' {
        len += 1;
    }
    name.split_at(len).0
}

const fn is_same(name: &str, other: &str) -> bool {
    !is_less(name, other) && !is_less(other, name)
}

const fn is_less(name: &str, other: &str) -> bool {
    let (name, other) = (name.as_bytes(), other.as_bytes());
    let mut at = 0;
    while at < name.len() && at < other.len() && name[at] == other[at] {
        at += 1;
    }
    // `|` sorts before all other bytes, so that subcommands sort as their containers do.
    at < other.len()
        && (at == name.len() || name[at] == b'|' || other[at] != b'|' && name[at] < other[at])
}

/// Finds a command by its name in upper or lower case, or by its new name from `rename-command`.
pub fn find(name: &[u8]) -> Option<&'static CommandSpec> {
    let mut bucket = bucket_of(name);
    loop {
        let Some(spec) = TABLE.get(usize::from(BUCKETS[bucket])) else { return find_renamed(name) };
        let lower = |byte: u8| LOWER_CASE[usize::from(byte)];
        if spec.name.len() == name.len()
            && spec.name.bytes().zip(name).all(|(own, byte)| lower(own) == lower(*byte))
        {
            return Some(spec);
        }
        bucket = (bucket + 1) % BUCKET_COUNT;
    }
}

#[cold]
fn find_renamed(name: &[u8]) -> Option<&'static CommandSpec> {
    find(original_name(name)?.as_bytes())
}

/// True if a request calls the command `name`, perhaps by a new name from `rename-command`.
pub fn calls(request: Args<'_>, name: &str) -> bool {
    request.rest(0).next().and_then(find).is_some_and(|spec| spec.name == name)
}

/// Each byte in lower case. For a short name this is cheaper than `eq_ignore_ascii_case`.
static LOWER_CASE: [u8; 256] = {
    let (mut table, mut byte) = ([0; 256], 0);
    while byte < table.len() {
        table[byte] = (byte as u8).to_ascii_lowercase();
        byte += 1;
    }
    table
};

/// The size of the hash table. Most buckets are empty, so a lookup usually compares one row.
const BUCKET_COUNT: usize = 2048;

/// A hash table with linear probing: the number of a row, or `u16::MAX` in an empty bucket.
static BUCKETS: [u16; BUCKET_COUNT] = {
    assert!(TABLE.len() <= BUCKET_COUNT / 2);
    let mut buckets = [u16::MAX; BUCKET_COUNT];
    let mut row = 0;
    while row < TABLE.len() {
        let mut bucket = bucket_of(TABLE[row].name.as_bytes());
        while buckets[bucket] != u16::MAX {
            bucket = (bucket + 1) % BUCKET_COUNT;
        }
        buckets[bucket] = row as u16;
        row += 1;
    }
    buckets
};

/// The hash of a name, in upper or lower case.
///
/// Only the length and four bytes count, so a word of any length takes the same time.
const fn bucket_of(name: &[u8]) -> usize {
    let ([first, second, ..], [.., last]) = (name, name) else { return 0 };
    let letters = u32::from_le_bytes([*first, *second, name[name.len() / 2], *last]) | 0x2020_2020;
    // Fibonacci hashing: the upper bits of the product depend on all bytes.
    let hash = letters.wrapping_add((name.len() as u32) << 5).wrapping_mul(0x9e37_79b9);
    (hash >> (u32::BITS - BUCKET_COUNT.ilog2())) as usize
}

// Sets of Redis's command flags that many rows in `table/` share.
const OWN: &str = "noscript loading stale";
const ADMIN: &str = "admin noscript loading stale";
const NO_AUTH: &str = "noscript loading stale fast no_auth allow_busy";
