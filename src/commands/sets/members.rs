//! SADD, SREM, SPOP, SCARD, SISMEMBER, SMISMEMBER, SMEMBERS, SRANDMEMBER and SSCAN.

use nodesync_base::rng::Rng;

use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("sadd", -3, WRITE, &[key(1, "RW insert")], Store(sadd), "set",
        "Adds members to a set. Creates the key if it doesn't exist.").syntax("key member..."),
    spec("srem", -3, "write fast", &[key(1, "RW delete")], Store(srem), "set",
        "Removes members from a set, and the key with the last one.").syntax("key member..."),
    spec("spop", -2, "write fast", &[key(1, "RW access delete")], Store(spop), "set",
        "Pops random members from a set.").syntax("key [count]"),
    spec("scard", 2, READ, &[key(1, "RO")], Store(scard), "set",
        "Returns the number of members of a set.").syntax("key"),
    spec("sismember", 3, READ, &[key(1, "RO")], Store(sismember), "set",
        "Determines whether a set has a member.").syntax("key member"),
    spec("smismember", -3, READ, &[key(1, "RO access")], Store(smismember), "set",
        "Determines for several members whether a set has them.").syntax("key member..."),
    spec("smembers", 2, "readonly", &[key(1, "RO access")], Store(smembers), "set",
        "Returns all members of a set.").syntax("key"),
    spec("srandmember", -2, "readonly", &[key(1, "RO access")], Store(srandmember), "set",
        "Returns random members of a set.").syntax("key [count]"),
    spec("sscan", -3, "readonly", &[key(1, "RO access")], Store(sscan), "set",
        "Iterates over the members of a set.").syntax("key cursor [MATCH pattern] [COUNT count]"),
];

fn sadd(args: Args<'_>) -> Parsed<'_> {
    edit(args, SAdd { members: args.rest(2).collect() })
}

/// SADD → `Integer`, the number of new members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SAdd<'a> {
    pub members: Vec<&'a [u8]>,
}

encoding!(SAdd<'a> = 9 { members });
bindings!(SAdd<'_> {});

impl<'a> CollectionEdit<'a> for SAdd<'a> {
    fn properties(&self) -> EditProperties {
        let is_bulk = self.members.len() > BULK_MIN;
        EditProperties { kind: Kind::Set, level: Level::COLLECTIONS, flags: GROWS, is_bulk }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.add_each(key, Kind::Set, self.members.iter().map(|member| member.len()))
    }

    fn apply(&self, set: &mut Collection, _: EditContext<'_>) -> Result<Edited, Failure> {
        let new = self.members.iter().filter(|member| set.put(Entry::one(member))).count();
        Ok(Edited::count("sadd", new))
    }

    fn propagate(&self, _: CollectionRef<'_>, _: &Outcome, out: &mut Vec<u8>) {
        in_parts(&self.members, |member| member.len(), |members| SAdd { members }.encode(out));
    }

    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        Some(Words::new("SADD", key).all(self.members.iter().copied()))
    }

    fn named_elements(&self) -> usize {
        self.members.len()
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        Vec::new()
    }

    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        self.members.first().copied().map_or(PrefetchHint::Nothing, PrefetchHint::Name)
    }
}

fn srem(args: Args<'_>) -> Parsed<'_> {
    edit(args, Remove { kind: Kind::Set, names: args.rest(2).collect() })
}

fn spop(args: Args<'_>) -> Parsed<'_> {
    edit(args, SPop { count: optional_count(args, syntax_error)?, seed: 0 })
}

/// A shuffle takes memory for each member. So SPOP returns its members in the order of hashes if
/// they are more than this, …
const SHUFFLED_MAX: usize = 100_000;

/// … and more than the set divided by this.
const SHUFFLED_PARTS: usize = 64;

/// SPOP → `Value` or `Nil`, or with a count `Elements`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SPop {
    pub count: Option<u64>,
    /// The proposing node draws it, so that all replicas take the same members.
    pub seed: u64,
}

encoding!(SPop = 11 { count, seed });
bindings!(SPop { seed: Seed });

impl SPop {
    /// Its outcome without a member.
    pub(crate) fn nothing(&self) -> Outcome {
        match self.count {
            None => Outcome::Nil,
            Some(_) => Outcome::Elements(Elements::none(ReplyFormat::Set)),
        }
    }
}

impl<'a> CollectionEdit<'a> for SPop {
    fn properties(&self) -> EditProperties {
        let is_bulk = is_bulk_pop(self.count);
        EditProperties { kind: Kind::Set, level: Level::COLLECTIONS, flags: CHEAP, is_bulk }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.may_remove(key)
    }

    fn apply(&self, set: &mut Collection, _: EditContext<'_>) -> Result<Edited, Failure> {
        let len = set.as_ref().count();
        let wanted = count_to_pop(self.count, len);
        if wanted == 0 {
            return Ok(Edited::nothing(self.nothing()));
        }
        let rng = &mut Rng::new(self.seed);
        if self.count.is_none() {
            return Ok(Edited::new(
                "spop",
                set.take_one(distinct(len, 1, rng)[0], Outcome::string),
            ));
        }
        let taken = if wanted > SHUFFLED_MAX.max(len / SHUFFLED_PARTS) {
            let is_chosen = chosen_flags(len, wanted, rng);
            set.take_chosen(&is_chosen, &mut (0..len).filter(|number| is_chosen[*number]))
        } else {
            set.take_by_hash(&distinct(len, wanted, rng))
        };
        Ok(Edited::new("spop", all_elements(taken, ReplyFormat::Set, false)))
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
        Some(count_to_pop(self.count, set.count()))
    }

    fn removal(&self, set: CollectionRef<'_>) -> Removal {
        let wanted = count_to_pop(self.count, set.count());
        let is_chosen = chosen_flags(set.count(), wanted, &mut Rng::new(self.seed));
        if set.is_partly_cold() {
            let chosen = (0..set.count()).filter(|number| is_chosen[*number]);
            return Removal::of(set, &mut chosen.filter_map(|number| set.get(number)));
        }
        let flagged = set.from(0).zip(is_chosen);
        Removal::of(set, &mut flagged.filter(|(_, is_chosen)| *is_chosen).map(|(entry, _)| entry))
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        Vec::new()
    }
}

fn scard(args: Args<'_>) -> Parsed<'_> {
    query(Kind::Set, args, Len)
}

fn sismember(args: Args<'_>) -> Parsed<'_> {
    query(Kind::Set, args, Contains { name: args.at(2) })
}

fn smismember(args: Args<'_>) -> Parsed<'_> {
    query(Kind::Set, args, ContainsEach { names: args.rest(2).collect() })
}

fn smembers(args: Args<'_>) -> Parsed<'_> {
    query(Kind::Set, args, Range { start: 0, end: -1, shown: ReplyFormat::Set })
}

fn srandmember(args: Args<'_>) -> Parsed<'_> {
    let count = match args.count() {
        2 => None,
        3 => Some(signed_count(args.at(2))?),
        _ => return Err(syntax_error()),
    };
    query(Kind::Set, args, Random { count, shown: ReplyFormat::Names })
}

fn sscan(args: Args<'_>) -> Parsed<'_> {
    scan_elements(Kind::Set, args, ReplyFormat::Names)
}
