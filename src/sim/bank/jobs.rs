//! The jobs of a bank's clients, and their commands.

use nodesync_base::rng::Rng;

use super::ledger::entry;
use crate::serializability::Id;

/// The number of accounts of a book.
pub const ACCOUNTS: usize = 6;

/// The account that half of all jobs use.
pub const HOT: usize = 0;

/// The items of a book, sorted.
pub const ITEMS: [&str; 6] = ["list-1", "list-2", "list-3", "set-1", "set-2", "token"];

/// The first word of the error with which [`Job::AuditByFailingScript`] returns its ledgers.
pub const AUDIT_ERROR: &str = "AUDIT";

/// The numbers of the lists, the sets and the strings that hold items.
const LISTS: [usize; 3] = [0, 1, 2];
const SETS: [usize; 3] = [3, 4, 5];
const TOKENS: [usize; 3] = [0, 2, 4];

/// Reads both ledgers, and writes them back with a new entry each.
const TRANSFER: &str = "local from, to = redis.call('GET', KEYS[1]), redis.call('GET', KEYS[2]) \
    redis.call('MSET', KEYS[1], (from or '') .. ARGV[1], KEYS[2], (to or '') .. ARGV[2]) \
    return {from, to}";

/// Names no key. The length of the payer's ledger chooses the payee.
const ROUTED_TRANSFER: &str = "local length = redis.call('APPEND', ARGV[3], ARGV[1]) \
    local choice = length / 8 % (#ARGV - 3) \
    return {length, choice, redis.call('APPEND', ARGV[4 + choice], ARGV[2])}";

const AUDIT: &str = "local ledgers = {} \
    for at, key in ipairs(ARGV) do ledgers[at] = redis.call('GET', key) end return ledgers";

const FAILING_AUDIT: &str = "local text = 'AUDIT ' \
    for _, key in ipairs(KEYS) do text = text .. (redis.call('GET', key) or '') .. '|' end \
    error({err = text})";

/// What a client does in one transaction. Numbers are accounts, or containers of items.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    /// MULTI with an APPEND for each account. A third one may get a fee
    Transfer { from: usize, to: usize, fee: Option<usize> },
    /// WATCH and MGET, before a `WatchedTransfer`
    Watch { from: usize, to: usize },
    /// MULTI with an MSET of the ledgers that `Watch` has read, each with a new entry
    WatchedTransfer { from: usize, to: usize },
    /// A script that reads and writes the keys that it names
    ScriptedTransfer { from: usize, to: usize },
    /// A script that finds its second key by the value of the first
    RoutedTransfer { from: usize },
    /// A plain APPEND of an entry without an amount
    Append(usize),
    /// A plain GET
    Get(usize),
    /// MGET of all accounts
    AuditByMget,
    /// MULTI with a GET of each account
    AuditByMulti,
    /// A read-only script that reads all accounts and names none
    AuditByScript,
    /// A script that reads all accounts, and ends in an error
    AuditByFailingScript,
    /// MULTI that creates all items
    Stock,
    /// LMOVE or BLMOVE
    Lmove { from: usize, to: usize, blocks: bool },
    /// SMOVE of the item at this position in `ITEMS`
    Smove { from: usize, to: usize, item: usize },
    /// RENAME of the one string that exists
    Rename { from: usize, to: usize },
    /// MULTI that reads all containers
    Inventory,
    /// SUNION of all sets
    Sunion,
    /// EXISTS of all strings
    Exists,
}

/// The names of the keys of one book.
#[derive(Clone, Debug)]
pub struct Names {
    /// The beginning of each name.
    pub prefix: String,
    /// The end of the names, by the number of the key: a hash tag, or nothing.
    pub tags: [&'static str; ACCOUNTS],
}

impl Names {
    fn of(&self, kind: &str, number: usize) -> String {
        format!("{}{kind}{number}{}", self.prefix, self.tags[number])
    }

    pub fn account(&self, number: usize) -> String {
        self.of("account", number)
    }

    pub fn accounts(&self) -> [String; ACCOUNTS] {
        std::array::from_fn(|number| self.account(number))
    }

    /// The names of the lists, of the sets and of the strings that hold items.
    pub fn containers(&self) -> [[String; 3]; 3] {
        [("list", LISTS), ("set", SETS), ("token", TOKENS)]
            .map(|(kind, numbers)| numbers.map(|number| self.of(kind, number)))
    }
}

/// A command: its name with any fixed words, and its further arguments.
pub fn command(head: &[&str], rest: &[String]) -> Vec<String> {
    head.iter().map(|word| (*word).to_owned()).chain(rest.iter().cloned()).collect()
}

/// These commands between MULTI and EXEC.
fn multi(commands: impl IntoIterator<Item = Vec<String>>) -> Vec<Vec<String>> {
    let [begin, end] = ["MULTI", "EXEC"].map(|word| [command(&[word], &[])]);
    begin.into_iter().chain(commands).chain(end).collect()
}

/// The accounts among which a [`Job::RoutedTransfer`] chooses.
pub fn payees(from: usize) -> impl Iterator<Item = usize> {
    (0..ACCOUNTS).filter(move |account| *account != from)
}

/// Another one of `count` numbers than `number`.
fn other(rng: &mut Rng, number: usize, count: usize) -> usize {
    (number + 1 + rng.below(count as u64 - 1) as usize) % count
}

impl Job {
    /// Draws a job, except for `Stock` and `WatchedTransfer`, which depend on earlier ones.
    pub fn draw(rng: &mut Rng) -> Job {
        let first = if rng.chance(1, 2) { HOT } else { rng.below(ACCOUNTS as u64) as usize };
        let second = other(rng, first, ACCOUNTS);
        let (from, to) = if rng.chance(1, 2) { (first, second) } else { (second, first) };
        let source = rng.below(3) as usize;
        let target = other(rng, source, 3);
        match rng.below(32) {
            0..5 => {
                let fee = Some(other(rng, to, ACCOUNTS)).filter(|fee| *fee != from);
                Job::Transfer { from, to, fee: fee.filter(|_| rng.chance(1, 2)) }
            }
            5..8 => Job::Watch { from, to },
            8..11 => Job::ScriptedTransfer { from, to },
            11..13 => Job::RoutedTransfer { from },
            13..17 => Job::Append(first),
            17..21 => Job::Get(from),
            21 | 22 => Job::AuditByMget,
            23 => Job::AuditByMulti,
            24 => Job::AuditByScript,
            25 => Job::AuditByFailingScript,
            26 | 27 => Job::Lmove { from: source, to: target, blocks: rng.chance(1, 3) },
            28 => Job::Smove { from: source, to: target, item: 3 + rng.below(2) as usize },
            29 => Job::Rename { from: source, to: target },
            30 => Job::Inventory,
            _ if rng.chance(1, 2) => Job::Sunion,
            _ => Job::Exists,
        }
    }

    /// The number of ledgers that it appends to.
    pub fn appends(self) -> usize {
        match self {
            Job::Transfer { fee, .. } => 2 + usize::from(fee.is_some()),
            Job::WatchedTransfer { .. }
            | Job::ScriptedTransfer { .. }
            | Job::RoutedTransfer { .. } => 2,
            Job::Append(_) => 1,
            _ => 0,
        }
    }

    /// Its commands as the transaction `id`. `watched` are the ledgers for a `WatchedTransfer`.
    pub(super) fn commands(self, id: Id, names: &Names, watched: [&str; 2]) -> Vec<Vec<String>> {
        let amount = 1 + id as i64 % 8;
        let (debit, credit, accounts) = (entry(id, -amount), entry(id, amount), names.accounts());
        let pair = |from: usize, to: usize| [accounts[from].clone(), accounts[to].clone()];
        let append =
            |to: usize, amount| command(&["APPEND", &accounts[to], &entry(id, amount)], &[]);
        let single = match self {
            Job::Transfer { from, to, fee } => {
                let debit = append(from, -amount - i64::from(fee.is_some()));
                let fee = fee.map(|account| append(account, 1));
                return multi([debit, append(to, amount)].into_iter().chain(fee));
            }
            Job::Watch { from, to } => {
                return ["WATCH", "MGET"].map(|name| command(&[name], &pair(from, to))).into();
            }
            Job::WatchedTransfer { from, to } => {
                let [left, got] = [[watched[0], &debit].concat(), [watched[1], &credit].concat()];
                return multi([command(
                    &["MSET", &accounts[from], &left, &accounts[to], &got],
                    &[],
                )]);
            }
            Job::ScriptedTransfer { from, to } => {
                command(&["EVAL", TRANSFER, "2"], &[pair(from, to), [debit, credit]].concat())
            }
            Job::RoutedTransfer { from } => {
                let payees: Vec<String> = payees(from).map(|it| names.account(it)).collect();
                command(&["EVAL", ROUTED_TRANSFER, "0", &debit, &credit, &accounts[from]], &payees)
            }
            Job::Append(account) => append(account, 0),
            Job::Get(account) => command(&["GET", &accounts[account]], &[]),
            Job::AuditByMget => command(&["MGET"], &accounts),
            Job::AuditByMulti => return multi(accounts.map(|key| command(&["GET", &key], &[]))),
            Job::AuditByScript => command(&["EVAL_RO", AUDIT, "0"], &accounts),
            Job::AuditByFailingScript => {
                command(&["EVAL", FAILING_AUDIT, &ACCOUNTS.to_string()], &accounts)
            }
            _ => return self.commands_on_items(names),
        };
        vec![single]
    }

    fn commands_on_items(self, names: &Names) -> Vec<Vec<String>> {
        let [lists, sets, tokens] = names.containers();
        let words = |words: &[&str]| command(words, &[]);
        let single = match self {
            Job::Stock => {
                return multi([
                    words(&["RPUSH", &lists[0], ITEMS[0], ITEMS[1]]),
                    words(&["RPUSH", &lists[1], ITEMS[2]]),
                    words(&["SADD", &sets[0], ITEMS[3]]),
                    words(&["SADD", &sets[1], ITEMS[4]]),
                    words(&["SET", &tokens[0], ITEMS[5]]),
                ]);
            }
            Job::Lmove { from, to, blocks: false } => {
                words(&["LMOVE", &lists[from], &lists[to], "LEFT", "RIGHT"])
            }
            Job::Lmove { from, to, blocks: true } => {
                words(&["BLMOVE", &lists[from], &lists[to], "LEFT", "RIGHT", "0.03"])
            }
            Job::Smove { from, to, item } => words(&["SMOVE", &sets[from], &sets[to], ITEMS[item]]),
            Job::Rename { from, to } => words(&["RENAME", &tokens[from], &tokens[to]]),
            Job::Sunion => command(&["SUNION"], &sets),
            Job::Exists => command(&["EXISTS"], &tokens),
            _ => {
                let lists = lists.map(|key| words(&["LRANGE", &key, "0", "-1"]));
                let sets = sets.map(|key| words(&["SMEMBERS", &key]));
                return multi(lists.into_iter().chain(sets).chain([command(&["MGET"], &tokens)]));
            }
        };
        vec![single]
    }
}
