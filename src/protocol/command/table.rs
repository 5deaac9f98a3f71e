//! The table: a row for each command, and the lookup by name.
//!
//! Each group has a file with its rows, in any order. [`TABLE`] has all rows sorted by name. For a
//! new group, add a file and its name in `GROUPS`.

mod acl;
mod bitmap;
mod blocking;
mod client;
mod cluster;
mod connection;
mod families;
mod fields;
mod generic;
mod geo;
mod hash;
mod hyperloglog;
mod list;
mod pubsub;
mod scripting;
mod server;
mod set;
mod sorted_set;
mod stream;
mod string;
mod transactions;

use crate::protocol::command::key_spec::KeySpec;
use crate::protocol::command::spec::CommandSpec;

/// The rows of all groups. Names, arities, flags and key specifications are Redis 7's, because
/// clients read them with COMMAND.
const GROUPS: &[&[CommandSpec]] = &[
    bitmap::BITMAP,
    blocking::BLOCKING,
    cluster::CLUSTER,
    connection::CONNECTION,
    generic::GENERIC,
    geo::GEO,
    hash::HASH,
    fields::HASH_FIELDS,
    hyperloglog::HYPERLOGLOG,
    list::LIST,
    pubsub::PUBSUB,
    scripting::SCRIPTING,
    server::SERVER,
    set::SET,
    sorted_set::SORTED_SET,
    stream::STREAM,
    string::STRING,
    transactions::TRANSACTIONS,
];

/// All commands, sorted by name.
pub static TABLE: &[CommandSpec] = &SORTED;

static SORTED: [CommandSpec; COUNT] = sorted();

const COUNT: usize = {
    let (mut count, mut group) = (0, 0);
    while group < GROUPS.len() {
        count += GROUPS[group].len();
        group += 1;
    }
    count
};

/// Insertion sort by name, at compile time.
const fn sorted() -> [CommandSpec; COUNT] {
    let mut rows = [GROUPS[0][0]; COUNT];
    let (mut count, mut group) = (0, 0);
    while group < GROUPS.len() {
        let mut row = 0;
        while row < GROUPS[group].len() {
            let mut at = count;
            while at > 0 && is_less(GROUPS[group][row].name, rows[at - 1].name) {
                rows[at] = rows[at - 1];
                at -= 1;
            }
            rows[at] = GROUPS[group][row];
            count += 1;
            row += 1;
        }
        group += 1;
    }
    rows
}

const fn is_less(name: &str, other: &str) -> bool {
    let (name, other) = (name.as_bytes(), other.as_bytes());
    let mut at = 0;
    while at < name.len() && at < other.len() && name[at] == other[at] {
        at += 1;
    }
    at < other.len() && (at == name.len() || name[at] < other[at])
}

/// The command `name`, in upper or lower case.
pub fn find(name: &[u8]) -> Option<&'static CommandSpec> {
    // Only the rows with the same first letter are compared. With a binary search over all rows, a
    // GET took 136 ns from bytes to bytes; this way it takes 75 ns.
    let letter = name.first()?.to_ascii_lowercase().checked_sub(b'a')?;
    let (first, end) = *BY_LETTER.get(usize::from(letter))?;
    TABLE[first..end].iter().find(|spec| spec.name.as_bytes().eq_ignore_ascii_case(name))
}

/// For each letter, the range of the table's names that begin with it.
static BY_LETTER: [(usize, usize); 26] = {
    let mut ranges = [(0, 0); 26];
    let mut index = 0;
    while index < TABLE.len() {
        let range = &mut ranges[(TABLE[index].name.as_bytes()[0] - b'a') as usize];
        if range.1 == 0 {
            range.0 = index;
        }
        index += 1;
        range.1 = index;
    }
    ranges
};

const NO_KEY: &[KeySpec] = &[];

const READ: &str = "readonly fast";
const WRITE: &str = "write denyoom fast";
const LOCAL: &str = "loading stale fast";
const ABOUT: &str = "loading stale";
const OWN: &str = "noscript loading stale";
const ADMIN: &str = "admin noscript loading stale";
const NO_AUTH: &str = "noscript loading stale fast no_auth allow_busy";
