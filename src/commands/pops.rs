//! The pops from the first of several keys that has elements: LMPOP, ZMPOP, and the blocking BLPOP,
//! BRPOP, BLMPOP, BZPOPMIN, BZPOPMAX and BZMPOP. The connection lets these wait, except in a
//! transaction or a script.

use nodesync_base::types::{Awaited, Database};
use nodesync_base::values::Score;

use super::collections::*;
use super::lists::Pop;
use super::prelude::*;
use super::sorted_sets::ZPop;

pub(super) const ROWS: &[&[Row]] = &[POPS];

#[rustfmt::skip]
const POPS: &[Row] = &[
    spec("lmpop", -4, "write movablekeys", &[counted(1, "RW access delete")], Store(lmpop),
        "list", "Pops elements from the first list that has any.")
        .syntax("numkeys key... <LEFT|RIGHT> [COUNT count]"),
    spec("blpop", -3, "write blocking", &[range(1, -2, 1, "RW access delete")],
        Store(blpop), "list",
        "Pops the first element of the first list that has any. Blocks until one has.")
        .syntax("key... timeout=double").waits_for(-1),
    spec("brpop", -3, "write blocking", &[range(1, -2, 1, "RW access delete")],
        Store(brpop), "list",
        "Pops the last element of the first list that has any. Blocks until one has.")
        .syntax("key... timeout=double").waits_for(-1),
    spec("blmpop", -5, "write blocking movablekeys", &[counted(2, "RW access delete")],
        Store(blmpop), "list",
        "Pops elements from the first list that has any. Blocks until one has.")
        .syntax("timeout=double numkeys key... <LEFT|RIGHT> [COUNT count]").waits_for(1),
    spec("zmpop", -4, "write movablekeys", &[counted(1, "RW access delete")],
        Store(zmpop), "sorted-set",
        "Pops members from an end of the first sorted set that has any.")
        .syntax("numkeys key... <MIN|MAX> [COUNT count]"),
    spec("bzpopmin", -3, "write blocking fast", &[range(1, -2, 1, "RW access delete")],
        Store(bzpopmin), "sorted-set",
        "Pops the lowest member of the first sorted set that has any. Blocks until one has.")
        .syntax("key... timeout=double").waits_for(-1),
    spec("bzpopmax", -3, "write blocking fast", &[range(1, -2, 1, "RW access delete")],
        Store(bzpopmax), "sorted-set",
        "Pops the highest member of the first sorted set that has any. Blocks until one has.")
        .syntax("key... timeout=double").waits_for(-1),
    spec("bzmpop", -5, "write blocking movablekeys", &[counted(2, "RW access delete")],
        Store(bzmpop), "sorted-set",
        "Pops members from the first sorted set that has any. Blocks until one has.")
        .syntax("timeout=double numkeys key... <MIN|MAX> [COUNT count]").waits_for(1),
];

fn lmpop(args: Args<'_>) -> Parsed<'_> {
    pop_many(args, 1, Kind::List)
}

fn zmpop(args: Args<'_>) -> Parsed<'_> {
    pop_many(args, 1, Kind::SortedSet)
}

fn blmpop(args: Args<'_>) -> Parsed<'_> {
    let parsed = pop_many(args, 2, Kind::List)?;
    timeout_in_seconds(args.at(1)).map(|_| parsed)
}

fn bzmpop(args: Args<'_>) -> Parsed<'_> {
    let parsed = pop_many(args, 2, Kind::SortedSet)?;
    timeout_in_seconds(args.at(1)).map(|_| parsed)
}

/// Parses `numkeys key … <end> [COUNT count]` from word `at` on.
fn pop_many(args: Args<'_>, at: usize, kind: Kind) -> Parsed<'_> {
    let numkeys = at_least(1, args.at(at), "ERR numkeys should be greater than 0")?;
    let after = usize::try_from(numkeys).ok().and_then(|numkeys| numkeys.checked_add(at + 1));
    let after = after.filter(|&after| after < args.count()).ok_or_else(syntax_error)?;
    let ends = if kind == Kind::List { ["left", "right"] } else { ["min", "max"] };
    let end = match ends.map(|name| args.is(after, name)) {
        [true, _] => End::Left,
        [_, true] => End::Right,
        _ => return Err(syntax_error()),
    };
    let mut count = None;
    for index in (after + 1..args.count()).step_by(2) {
        let value = args.rest(index + 1).next().filter(|_| args.is(index, "count"));
        let value = value.filter(|_| count.is_none()).ok_or_else(syntax_error)?;
        count = Some(at_least(1, value, "ERR count should be greater than 0")?);
    }
    let keys = args.rest(at + 1).take(after - at - 1).collect();
    parsed(PopFirst { kind, keys, end, count: count.unwrap_or(1) }, ReplyShape::NilAsArray)
}

fn blpop(args: Args<'_>) -> Parsed<'_> {
    pop_one(args, Kind::List, End::Left)
}

fn brpop(args: Args<'_>) -> Parsed<'_> {
    pop_one(args, Kind::List, End::Right)
}

fn bzpopmin(args: Args<'_>) -> Parsed<'_> {
    pop_one(args, Kind::SortedSet, End::Left)
}

fn bzpopmax(args: Args<'_>) -> Parsed<'_> {
    pop_one(args, Kind::SortedSet, End::Right)
}

/// Parses `key … timeout`.
fn pop_one(args: Args<'_>, kind: Kind, end: End) -> Parsed<'_> {
    let last = args.count() - 1;
    timeout_in_seconds(args.at(last))?;
    formatted(PopFirst { kind, keys: args.rest(1).take(last - 1).collect(), end, count: 1 }, flat)
}

/// The key and its element in one array, with the score of a member.
fn flat(outcome: Outcome) -> Reply {
    let Outcome::All(parts) = outcome else { return nil_as_array(outcome) };
    let mut items = Vec::new();
    for part in parts {
        match part {
            Outcome::Value(key) => items.push(Reply::Bulk(key)),
            Outcome::Elements(elements) => {
                for entry in elements.entries() {
                    items.push(Reply::bulk(entry.first));
                    if elements.shown == ReplyFormat::Nested {
                        items.push(Reply::Double(Score::unpack(entry.second)));
                    }
                }
            }
            _ => {}
        }
    }
    Reply::Array(items)
}

/// Pops from the first key that exists → `All`: that key, and its `Elements`. Otherwise `Nil`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PopFirst<'a> {
    pub kind: Kind,
    pub keys: Vec<&'a [u8]>,
    pub end: End,
    pub count: u64,
}

scope!(PopFirst<'a> = keys { keys });
encoding!(PopFirst<'a> = MULTI_KEY {} 0 { kind as no_stream, keys, end, count });
bindings!(PopFirst<'_> {});

impl<'a> Operation<'a> for PopFirst<'a> {
    access!(Write);

    fn needs(&self, visit: Needs<'_>) {
        self.keys.iter().for_each(|key| visit(key, Need::Edit(&self.edit())));
    }

    fn properties(&self) -> Properties {
        Properties::new(Level::COLLECTIONS, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let first = self.keys.iter().copied().find(|key| keys.exists(key));
        let outcome = first.map_or(Ok(Outcome::Nil), |key| self.pop(keys, key))?;
        let attempt = |&key| (key, Awaited::Elements(self.kind), first == Some(key));
        keys.note_pop(&outcome, self.keys.iter().map(attempt));
        Ok(outcome)
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }

    fn blocking(&self) -> Blocking<'a> {
        let keys = self.keys.iter().map(|key| (*key, Awaited::Elements(self.kind))).collect();
        Blocking { keys, count: self.count }
    }

    fn split(&self, part: Part<'_>) -> Option<Outcome> {
        let mut popped =
            self.keys.iter().map(|key| part(PopFirst { keys: vec![key], ..*self }.into()));
        Some(popped.find(|outcome| *outcome != Outcome::Nil).unwrap_or(Outcome::Nil))
    }
}

impl PopFirst<'_> {
    fn pop(&self, keys: &mut impl Keyspace, key: &[u8]) -> Ran {
        keys.see(key, |held| of_kind(held, self.kind).map(drop))?;
        let popped = match keys.edit(key, &self.edit())? {
            Outcome::Elements(popped) if self.kind == Kind::SortedSet => {
                Outcome::Elements(Elements { shown: ReplyFormat::Nested, ..popped })
            }
            popped => popped,
        };
        Ok(Outcome::All(vec![Outcome::string(Database::split(key).1), popped]))
    }

    /// The edit that pops from one of its keys.
    fn edit(&self) -> Edit<'static> {
        let (end, count) = (self.end, Some(self.count));
        if self.kind == Kind::SortedSet {
            ZPop { end, count }.into()
        } else {
            Pop { end, count }.into()
        }
    }
}
