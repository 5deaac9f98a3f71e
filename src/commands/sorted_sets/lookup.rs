//! ZCARD, ZSCORE, ZMSCORE, ZRANDMEMBER, ZSCAN, ZCOUNT, ZLEXCOUNT, ZRANK and ZREVRANK.

use super::member_range::MemberRange;
use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("zcard", 2, READ, &[key(1, "RO")], Store(zcard), "sorted-set",
        "Returns the number of members of a sorted set.").syntax("key"),
    spec("zscore", 3, READ, &[key(1, "RO access")], Store(zscore), "sorted-set",
        "Returns the score of a member.").syntax("key member"),
    spec("zmscore", -3, READ, &[key(1, "RO access")], Store(zmscore), "sorted-set",
        "Returns the scores of several members.").syntax("key member..."),
    spec("zrandmember", -2, "readonly", &[key(1, "RO access")], Store(zrandmember),
        "sorted-set", "Returns random members of a sorted set.").syntax("key [count [WITHSCORES]]"),
    spec("zscan", -3, "readonly", &[key(1, "RO access")], Store(zscan), "sorted-set",
        "Iterates over the members and scores of a sorted set.")
        .syntax("key cursor [MATCH pattern] [COUNT count] [NOSCORES]"),
    spec("zcount", 4, READ, &[key(1, "RO access")], Store(zcount), "sorted-set",
        "Counts the members with a score in a range.").syntax("key min=double max=double"),
    spec("zlexcount", 4, READ, &[key(1, "RO access")], Store(zlexcount), "sorted-set",
        "Counts the members in a lexicographical range.").syntax("key min max"),
    spec("zrank", -3, READ, &[key(1, "RO access")], Store(zrank), "sorted-set",
        "Returns the rank of a member, from the lowest score on.").syntax("key member [WITHSCORE]"),
    spec("zrevrank", -3, READ, &[key(1, "RO access")], Store(zrevrank), "sorted-set",
        "Returns the rank of a member, from the highest score on.")
        .syntax("key member [WITHSCORE]"),
];

fn zcard(args: Args<'_>) -> Parsed<'_> {
    query(Kind::SortedSet, args, Len)
}

fn zscore(args: Args<'_>) -> Parsed<'_> {
    query(Kind::SortedSet, args, Lookup { name: args.at(2) })
}

fn zmscore(args: Args<'_>) -> Parsed<'_> {
    query(Kind::SortedSet, args, LookupEach { names: args.rest(2).collect() })
}

fn zrandmember(args: Args<'_>) -> Parsed<'_> {
    random(Kind::SortedSet, args, "withscores")
}

fn zscan(args: Args<'_>) -> Parsed<'_> {
    scan_elements(Kind::SortedSet, args, ReplyFormat::Texts)
}

fn zcount(args: Args<'_>) -> Parsed<'_> {
    let range = Box::new(MemberRange::by_score(args.at(2), args.at(3))?);
    query(Kind::SortedSet, args, ZCount { range })
}

fn zlexcount(args: Args<'_>) -> Parsed<'_> {
    let range = Box::new(MemberRange::by_name(args.at(2), args.at(3))?);
    query(Kind::SortedSet, args, ZCount { range })
}

/// Counts the members in a range → `Integer`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZCount<'a> {
    pub range: Box<MemberRange<'a>>,
}

encoding!(ZCount<'a> = 12 { range });
bindings!(ZCount<'_> {});

impl<'a> CollectionQuery<'a> for ZCount<'a> {
    fn properties(&self) -> QueryProperties {
        QueryProperties::SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        Ok(Outcome::count(found.collection()?.map_or(0, |set| self.range.ranks(set, false).len())))
    }
}

fn zrank(args: Args<'_>) -> Parsed<'_> {
    rank(args, false, "zrank")
}

fn zrevrank(args: Args<'_>) -> Parsed<'_> {
    rank(args, true, "zrevrank")
}

fn rank<'a>(args: Args<'a>, is_reversed: bool, name: &str) -> Parsed<'a> {
    let (with_score, shape) = match args.count() {
        3 => (false, ReplyShape::Plain),
        4 if args.is(3, "withscore") => (true, ReplyShape::NilAsArray),
        4 => return Err(syntax_error()),
        _ => return Err(wrong_count(name)),
    };
    let rank = Query::from(ZRank { member: args.at(2), is_reversed, with_score });
    parsed(rank.at(args.at(1), Kind::SortedSet), shape)
}

/// The rank of a member → `Integer` or `Nil`. With WITHSCORE → `All`: the rank and the score.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZRank<'a> {
    pub member: &'a [u8],
    pub is_reversed: bool,
    pub with_score: bool,
}

const ZRANK: u8 = 11;

opcodes!(ZRank<'a> = ZRANK);
bindings!(ZRank<'_> {});

impl<'a> BorrowedForm<'a> for ZRank<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let flags = u8::from(self.is_reversed) | u8::from(self.with_score) << 1;
        ((ZRANK, self.member), flags).encode(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let ((_tag, member), flags @ 0..4) = <((u8, &'a [u8]), u8)>::decode(reader)? else {
            return Err(Malformed("rank flags"));
        };
        Ok(ZRank { member, is_reversed: flags & 1 != 0, with_score: flags & 2 != 0 })
    }
}

impl<'a> CollectionQuery<'a> for ZRank<'a> {
    fn properties(&self) -> QueryProperties {
        QueryProperties::SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        let Some(set) = found.collection()? else { return Ok(Outcome::Nil) };
        let Some((rank, score)) = set.rank(self.member) else { return Ok(Outcome::Nil) };
        let rank = Outcome::count(if self.is_reversed { set.count() - 1 - rank } else { rank });
        Ok(if self.with_score { Outcome::All(vec![rank, Outcome::Score(score)]) } else { rank })
    }
}
