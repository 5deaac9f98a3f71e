//! ZRANGE and ZRANGESTORE, and the older commands that have an option in their names: ZREVRANGE,
//! ZRANGEBYSCORE, ZREVRANGEBYSCORE, ZRANGEBYLEX and ZREVRANGEBYLEX.

use std::ops::Range;

use nodesync_base::values::Score;

use super::member_range::MemberRange;
use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("zrange", -4, "readonly", &[key(1, "RO access")], Store(zrange), "sorted-set",
        "Returns the members in a range of ranks, scores or names.")
        .syntax("key start=string stop=string [BYSCORE|BYLEX] [REV] [LIMIT offset count] \
            [WITHSCORES]"),
    spec("zrevrange", -4, "readonly", &[key(1, "RO access")], Store(zrevrange),
        "sorted-set", "Returns the members in a range of ranks, from the highest score on.")
        .syntax("key start stop [WITHSCORES]"),
    spec("zrangebyscore", -4, "readonly", &[key(1, "RO access")], Store(zrangebyscore),
        "sorted-set", "Returns the members with a score in a range.")
        .syntax("key min=double max=double [WITHSCORES] [LIMIT offset count]"),
    spec("zrevrangebyscore", -4, "readonly", &[key(1, "RO access")],
        Store(zrevrangebyscore), "sorted-set",
        "Returns the members with a score in a range, from the highest one on.")
        .syntax("key max=double min=double [WITHSCORES] [LIMIT offset count]"),
    spec("zrangebylex", -4, "readonly", &[key(1, "RO access")], Store(zrangebylex),
        "sorted-set", "Returns the members in a lexicographical range.")
        .syntax("key min max [LIMIT offset count]"),
    spec("zrevrangebylex", -4, "readonly", &[key(1, "RO access")],
        Store(zrevrangebylex), "sorted-set",
        "Returns the members in a lexicographical range, in reverse order.")
        .syntax("key max min [LIMIT offset count]"),
    spec("zrangestore", -5, "write denyoom", &[key(1, "OW update"), key(2, "RO access")],
        Store(zrangestore), "sorted-set",
        "Stores the members in a range of ranks, scores or names.")
        .syntax("dst=key src=key min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]"),
];

/// The members that ZRANGE and ZRANGESTORE take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberSelection<'a> {
    pub range: MemberRange<'a>,
    /// True if ranks and the limit count from the highest score.
    pub is_reversed: bool,
    pub limit: Limit,
}

borrowed_form!(struct MemberSelection<'a> { range, is_reversed, limit });

impl MemberSelection<'_> {
    /// The ranks of these members, counted from the lowest score.
    fn ranks(&self, set: CollectionRef<'_>) -> Range<usize> {
        self.limit.of(self.range.ranks(set, self.is_reversed), self.is_reversed)
    }
}

/// What the bounds of a range are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Name,
}

/// Parses the bounds at word `at`, and the options after them. A command whose name says the order
/// or the kind of bounds does not take the options for them.
fn parse_selection<'a>(
    args: Args<'a>,
    at: usize,
    by: Option<By>,
    is_reversed: Option<bool>,
) -> Result<(Box<MemberSelection<'a>>, ReplyFormat), Reply> {
    // ZRANGESTORE has its destination before the source, and shows no scores.
    let stores = at > 2;
    let (mut chosen, mut order, mut limit, mut shown) =
        (by, is_reversed, (0, -1), ReplyFormat::Names);
    let mut index = at + 2;
    while index < args.count() {
        if !stores && args.is(index, "withscores") {
            shown = ReplyFormat::Pairs;
        } else if args.is(index, "limit") && index + 2 < args.count() {
            limit = (integer(args.at(index + 1))?, integer(args.at(index + 2))?);
            index += 2;
        } else if order.is_none() && args.is(index, "rev") {
            order = Some(true);
        } else if chosen.is_none() && args.is(index, "bylex") {
            chosen = Some(By::Name);
        } else if chosen.is_none() && args.is(index, "byscore") {
            chosen = Some(By::Score);
        } else {
            return Err(syntax_error());
        }
        index += 1;
    }
    let (by, is_reversed) = (chosen.unwrap_or(By::Rank), order.unwrap_or(false));
    if by == By::Rank && limit.1 != -1 {
        return Err(Reply::error(
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ));
    }
    if by == By::Name && shown == ReplyFormat::Pairs {
        return Err(Reply::error(
            "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
        ));
    }
    let (first, last) = (args.at(at), args.at(at + 1));
    let (min, max) = if is_reversed { (last, first) } else { (first, last) };
    let range = match by {
        By::Rank => MemberRange::by_rank(first, last)?,
        By::Score => MemberRange::by_score(min, max)?,
        By::Name => MemberRange::by_name(min, max)?,
    };
    // A negative offset skips everything, and a negative count takes everything.
    let limit = match by {
        By::Rank => Limit::default(),
        _ => Limit {
            skip: u64::try_from(limit.0).unwrap_or(u64::MAX),
            take: u64::try_from(limit.1).ok(),
        },
    };
    Ok((Box::new(MemberSelection { range, is_reversed, limit }), shown))
}

fn zrange(args: Args<'_>) -> Parsed<'_> {
    show(args, None, None)
}

fn zrevrange(args: Args<'_>) -> Parsed<'_> {
    show(args, Some(By::Rank), Some(true))
}

fn zrangebyscore(args: Args<'_>) -> Parsed<'_> {
    show(args, Some(By::Score), Some(false))
}

fn zrevrangebyscore(args: Args<'_>) -> Parsed<'_> {
    show(args, Some(By::Score), Some(true))
}

fn zrangebylex(args: Args<'_>) -> Parsed<'_> {
    show(args, Some(By::Name), Some(false))
}

fn zrevrangebylex(args: Args<'_>) -> Parsed<'_> {
    show(args, Some(By::Name), Some(true))
}

fn show(args: Args<'_>, by: Option<By>, is_reversed: Option<bool>) -> Parsed<'_> {
    let (selection, shown) = parse_selection(args, 2, by, is_reversed)?;
    query(Kind::SortedSet, args, ZRange { selection, shown })
}

/// ZRANGE and its older forms → `Elements`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZRange<'a> {
    pub selection: Box<MemberSelection<'a>>,
    pub shown: ReplyFormat,
}

encoding!(ZRange<'a> = 13 { selection, shown });
bindings!(ZRange<'_> {});

impl<'a> CollectionQuery<'a> for ZRange<'a> {
    fn properties(&self) -> QueryProperties {
        QueryProperties::SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        let ranks = found.collection()?.map(|set| self.selection.ranks(set));
        Ok(found.share(ranks.unwrap_or_default(), self.shown, self.selection.is_reversed))
    }

    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        match self.selection.range {
            MemberRange::Scores((min, _), _) => PrefetchHint::Score(min),
            MemberRange::Ranks(..) | MemberRange::Names(..) => PrefetchHint::Nothing,
        }
    }
}

fn zrangestore(args: Args<'_>) -> Parsed<'_> {
    let (selection, _) = parse_selection(args, 3, None, None)?;
    plain(ZRangeStore { from: args.at(2), to: args.at(1), selection })
}

/// ZRANGESTORE → `Integer`, the number of stored members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZRangeStore<'a> {
    pub from: &'a [u8],
    pub to: &'a [u8],
    pub selection: Box<MemberSelection<'a>>,
}

scope!(ZRangeStore<'a> = keys { from, to });
encoding!(ZRangeStore<'a> = MULTI_KEY {} 6 { from, to, selection });
bindings!(ZRangeStore<'_> {});

impl<'a> Operation<'a> for ZRangeStore<'a> {
    access!(Write);
    needs!(Value of from);

    fn properties(&self) -> Properties {
        Properties::new(Level::COLLECTIONS, STORES)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let MemberSelection { range, limit, .. } = *self.selection;
        let count_in_range = |record: &Record| {
            let set = record.collection().filter(|set| set.kind() == Kind::SortedSet);
            set.map_or(0, |set| range.ranks(set, false).len() as u64)
        };
        let all = estimate.size(self.from);
        // After an earlier write of the source, any of its members may be in the range.
        let in_range = if estimate.written.contains_key(self.from) {
            all.count
        } else {
            estimate.stored.measure(self.from, &count_in_range).unwrap_or(all.count)
        };
        let count = limit.of(0..in_range as usize, false).len() as u64;
        // Any part may hold nearly all bytes, but on average it holds its share of them.
        let len = all.len / all.count.max(1) * count;
        let work = Size { len, count, weight: 0 }.work_to_visit().min(COMMAND_WORK_MAX);
        let len = if estimate.is_best_case { len } else { all.len };
        Cost { work, ..estimate.store(self.to, Kind::SortedSet, Size { len, count, ..all }) }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let (held, mut headroom) = (keys.find(self.from), keys.write_headroom());
        let mut members = Vec::new();
        if let Some(set) = of_kind(held.as_ref(), Kind::SortedSet)? {
            let ranks = self.selection.ranks(set);
            for entry in set.from(ranks.start).take(ranks.len()) {
                headroom.take_element(Kind::SortedSet, entry.first)?;
                members.push((Score::unpack(entry.second), entry.first));
            }
        }
        Ok(keys.store("zrangestore", self.to, Collection::of_scores(members)))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::replaces(self.to)
    }
}
