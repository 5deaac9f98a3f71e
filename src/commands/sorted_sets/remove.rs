//! ZREM, ZPOPMIN, ZPOPMAX, ZREMRANGEBYRANK, ZREMRANGEBYSCORE and ZREMRANGEBYLEX.

use nodesync_base::values::Score;

use super::member_range::MemberRange;
use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("zrem", -3, "write fast", &[key(1, "RW delete")], Store(zrem), "sorted-set",
        "Removes members from a sorted set, and the key with the last one.")
        .syntax("key member..."),
    spec("zpopmin", -2, "write fast", &[key(1, "RW access delete")], Store(zpopmin),
        "sorted-set", "Pops the members with the lowest scores.").syntax("key [count]"),
    spec("zpopmax", -2, "write fast", &[key(1, "RW access delete")], Store(zpopmax),
        "sorted-set", "Pops the members with the highest scores.").syntax("key [count]"),
    spec("zremrangebyrank", 4, "write", &[key(1, "RW delete")], Store(zremrangebyrank),
        "sorted-set", "Removes the members in a range of ranks.").syntax("key start stop"),
    spec("zremrangebyscore", 4, "write", &[key(1, "RW delete")],
        Store(zremrangebyscore), "sorted-set",
        "Removes the members with a score in a range.").syntax("key min=double max=double"),
    spec("zremrangebylex", 4, "write", &[key(1, "RW delete")], Store(zremrangebylex),
        "sorted-set", "Removes the members in a lexicographical range.").syntax("key min max"),
];

fn zrem(args: Args<'_>) -> Parsed<'_> {
    edit(args, Remove { kind: Kind::SortedSet, names: args.rest(2).collect() })
}

fn zpopmin(args: Args<'_>) -> Parsed<'_> {
    edit(args, ZPop { end: End::Left, count: optional_count(args, syntax_error)? })
}

fn zpopmax(args: Args<'_>) -> Parsed<'_> {
    edit(args, ZPop { end: End::Right, count: optional_count(args, syntax_error)? })
}

/// Takes members from an end → `Elements`; without a count at most one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZPop {
    pub end: End,
    pub count: Option<u64>,
}

encoding!(ZPop = 13 { end, count });
bindings!(ZPop {});

impl ZPop {
    fn shown(&self) -> ReplyFormat {
        if self.count.is_some() { ReplyFormat::Pairs } else { ReplyFormat::Flat }
    }

    /// Its outcome without a member.
    pub(crate) fn nothing(&self) -> Outcome {
        Outcome::Elements(Elements::none(self.shown()))
    }
}

impl<'a> CollectionEdit<'a> for ZPop {
    fn properties(&self) -> EditProperties {
        let is_bulk = is_bulk_pop(self.count);
        EditProperties { kind: Kind::SortedSet, level: Level::COLLECTIONS, flags: CHEAP, is_bulk }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.may_remove(key)
    }

    fn apply(&self, set: &mut Collection, _: EditContext<'_>) -> Result<Edited, Failure> {
        let len = set.as_ref().count();
        let wanted = count_to_pop(self.count, len);
        let shown = self.shown();
        if wanted == 0 {
            return Ok(Edited::nothing(self.nothing()));
        }
        let (start, event) = match self.end {
            End::Left => (0, "zpopmin"),
            End::Right => (len - wanted, "zpopmax"),
        };
        let popped =
            all_elements(set.as_ref().slice(start..start + wanted), shown, self.end == End::Right);
        set.remove_ranks(start..start + wanted, &mut |_| {});
        Ok(Edited::new(event, popped))
    }

    fn propagate(&self, changed: CollectionRef<'_>, outcome: &Outcome, out: &mut Vec<u8>) {
        Remove::propagate_pop(changed, outcome, out);
    }

    fn rewrite(&self, _: &'a [u8]) -> Option<Words<'a>> {
        None
    }

    fn named_elements(&self) -> usize {
        1
    }

    fn scattered_elements(&self, set: CollectionRef<'_>) -> Option<usize> {
        // Neighbours by score lie apart in the tree of members.
        Some(count_to_pop(self.count, set.count()))
    }

    fn removal(&self, set: CollectionRef<'_>) -> Removal {
        let wanted = count_to_pop(self.count, set.count());
        let start = if self.end == End::Left { 0 } else { set.count() - wanted };
        Removal { count: wanted, len: set.len_of(start..start + wanted) }
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        Vec::new()
    }

    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        self.end.prefetch_hint()
    }
}

fn zremrangebyrank(args: Args<'_>) -> Parsed<'_> {
    edit(args, ZRemRange { range: MemberRange::by_rank(args.at(2), args.at(3))?.into() })
}

fn zremrangebyscore(args: Args<'_>) -> Parsed<'_> {
    edit(args, ZRemRange { range: MemberRange::by_score(args.at(2), args.at(3))?.into() })
}

fn zremrangebylex(args: Args<'_>) -> Parsed<'_> {
    edit(args, ZRemRange { range: MemberRange::by_name(args.at(2), args.at(3))?.into() })
}

/// Removes the members in a range → `Integer`, their number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZRemRange<'a> {
    pub range: Box<MemberRange<'a>>,
}

encoding!(ZRemRange<'a> = 14 { range });
bindings!(ZRemRange<'_> {});

impl<'a> CollectionEdit<'a> for ZRemRange<'a> {
    fn properties(&self) -> EditProperties {
        let kind = Kind::SortedSet;
        EditProperties { kind, level: Level::COLLECTIONS, flags: CHEAP, is_bulk: true }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.may_remove(key)
    }

    fn apply(&self, set: &mut Collection, at: EditContext<'_>) -> Result<Edited, Failure> {
        let ranks = self.range.ranks(set.as_ref(), false);
        let removed = ranks.len();
        // Among unequal scores, a range of names depends on the search that finds its ends. Each
        // encoding of Redis has another search, but all agree on ranks.
        if let (MemberRange::Names(..), Some(out), 1..) = (&*self.range, at.propagated, removed) {
            let range = MemberRange::Ranks(ranks.start as i64, ranks.end as i64 - 1);
            ZRemRange { range: range.into() }.encode(out);
        }
        if removed == set.as_ref().count() && set.as_ref().is_partly_cold() {
            *set = Collection::new(Kind::SortedSet);
        } else {
            set.remove_ranks(ranks, &mut |_| {});
        }
        let event = match *self.range {
            MemberRange::Ranks(..) => "zremrangebyrank",
            MemberRange::Scores(..) => "zremrangebyscore",
            MemberRange::Names(..) => "zremrangebylex",
        };
        Ok(Edited::count(event, removed))
    }

    fn propagate(&self, _: CollectionRef<'_>, _: &Outcome, out: &mut Vec<u8>) {
        // Only `apply` knows the ranks of a range of names, and has propagated them.
        if !matches!(*self.range, MemberRange::Names(..)) {
            self.encode(out);
        }
    }

    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        let score = |(score, is_exclusive): (Score, bool)| {
            format!("{}{score}", if is_exclusive { "(" } else { "" })
        };
        Some(match *self.range {
            MemberRange::Ranks(start, end) => {
                Words::new("ZREMRANGEBYRANK", key).text(start).text(end)
            }
            MemberRange::Scores(min, max) => {
                Words::new("ZREMRANGEBYSCORE", key).text(score(min)).text(score(max))
            }
            MemberRange::Names(..) => return None,
        })
    }

    fn named_elements(&self) -> usize {
        1
    }

    fn scattered_elements(&self, set: CollectionRef<'_>) -> Option<usize> {
        Some(self.range.ranks(set, false).len())
    }

    fn removal(&self, set: CollectionRef<'_>) -> Removal {
        let ranks = self.range.ranks(set, false);
        Removal { count: ranks.len(), len: set.len_of(ranks) }
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        Vec::new()
    }
}
