//! HGET, HMGET, HEXISTS, HLEN, HGETALL, HKEYS, HVALS, HRANDFIELD, HSCAN and HSTRLEN.

use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("hget", 3, READ, &[key(1, "RO access")], Store(hget), "hash",
        "Returns the value of a field.").syntax("key field"),
    spec("hmget", -3, READ, &[key(1, "RO access")], Store(hmget), "hash",
        "Returns the values of several fields.").syntax("key field..."),
    spec("hexists", 3, READ, &[key(1, "RO")], Store(hexists), "hash",
        "Determines whether a hash has a field.").syntax("key field"),
    spec("hlen", 2, READ, &[key(1, "RO")], Store(hlen), "hash",
        "Returns the number of fields of a hash.").syntax("key"),
    spec("hgetall", 2, "readonly", &[key(1, "RO access")], Store(hgetall), "hash",
        "Returns all fields and values of a hash.").syntax("key"),
    spec("hkeys", 2, "readonly", &[key(1, "RO access")], Store(hkeys), "hash",
        "Returns all fields of a hash.").syntax("key"),
    spec("hvals", 2, "readonly", &[key(1, "RO access")], Store(hvals), "hash",
        "Returns all values of a hash.").syntax("key"),
    spec("hrandfield", -2, "readonly", &[key(1, "RO access")], Store(hrandfield), "hash",
        "Returns random fields of a hash.").syntax("key [count [WITHVALUES]]"),
    spec("hscan", -3, "readonly", &[key(1, "RO access")], Store(hscan), "hash",
        "Iterates over the fields and values of a hash.")
        .syntax("key cursor [MATCH pattern] [COUNT count] [NOVALUES]"),
    spec("hstrlen", 3, READ, &[key(1, "RO")], Store(hstrlen), "hash",
        "Returns the length of a field's value.").syntax("key field"),
];

fn hget(args: Args<'_>) -> Parsed<'_> {
    query(Kind::Hash, args, Lookup { name: args.at(2) })
}

fn hmget(args: Args<'_>) -> Parsed<'_> {
    query(Kind::Hash, args, LookupEach { names: args.rest(2).collect() })
}

fn hexists(args: Args<'_>) -> Parsed<'_> {
    query(Kind::Hash, args, Contains { name: args.at(2) })
}

fn hlen(args: Args<'_>) -> Parsed<'_> {
    query(Kind::Hash, args, Len)
}

fn hgetall(args: Args<'_>) -> Parsed<'_> {
    query(Kind::Hash, args, Range { start: 0, end: -1, shown: ReplyFormat::Map })
}

fn hkeys(args: Args<'_>) -> Parsed<'_> {
    query(Kind::Hash, args, Range { start: 0, end: -1, shown: ReplyFormat::Names })
}

fn hvals(args: Args<'_>) -> Parsed<'_> {
    query(Kind::Hash, args, Range { start: 0, end: -1, shown: ReplyFormat::Values })
}

fn hrandfield(args: Args<'_>) -> Parsed<'_> {
    random(Kind::Hash, args, "withvalues")
}

fn hscan(args: Args<'_>) -> Parsed<'_> {
    scan_elements(Kind::Hash, args, ReplyFormat::Texts)
}

fn hstrlen(args: Args<'_>) -> Parsed<'_> {
    query(Kind::Hash, args, HStrLen { field: args.at(2) })
}

/// HSTRLEN → `Integer`, 0 without the field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HStrLen<'a> {
    pub field: &'a [u8],
}

encoding!(HStrLen<'a> = 10 { field });
bindings!(HStrLen<'_> {});

impl<'a> CollectionQuery<'a> for HStrLen<'a> {
    fn properties(&self) -> QueryProperties {
        QueryProperties::SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        let value = found.collection()?.and_then(|hash| found.value(hash, self.field));
        Ok(Outcome::count(value.map_or(0, <[u8]>::len)))
    }

    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        Some(vec![self.field])
    }
}
