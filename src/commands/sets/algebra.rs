//! SUNION, SINTER, SDIFF, SUNIONSTORE, SINTERSTORE, SDIFFSTORE and SINTERCARD.

use super::sources::{SetOperator, SourceSizes, Sources};
use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("sunion", -2, "readonly", &[keys_from(1, "RO access")], Store(sunion), "set",
        "Returns the members that any of the sets has.").syntax("key..."),
    spec("sinter", -2, "readonly", &[keys_from(1, "RO access")], Store(sinter), "set",
        "Returns the members that all sets have.").syntax("key..."),
    spec("sdiff", -2, "readonly", &[keys_from(1, "RO access")], Store(sdiff), "set",
        "Returns the members of the first set that no other set has.").syntax("key..."),
    spec("sunionstore", -3, "write denyoom", &[key(1, "OW update"), keys_from(2, "RO access")],
        Store(sunionstore), "set", "Stores the members that any of the sets has.")
        .syntax("destination key..."),
    spec("sinterstore", -3, "write denyoom", &[key(1, "OW update"), keys_from(2, "RO access")],
        Store(sinterstore), "set", "Stores the members that all sets have.")
        .syntax("destination key..."),
    spec("sdiffstore", -3, "write denyoom", &[key(1, "OW update"), keys_from(2, "RO access")],
        Store(sdiffstore), "set",
        "Stores the members of the first set that no other set has.").syntax("destination key..."),
    spec("sintercard", -3, "readonly movablekeys", &[counted(1, "RO access")],
        Store(sintercard), "set", "Counts the members that all sets have, up to a limit.")
        .syntax("numkeys key... [LIMIT limit]"),
];

fn sunion(args: Args<'_>) -> Parsed<'_> {
    show(args, SetOperator::Union)
}

fn sinter(args: Args<'_>) -> Parsed<'_> {
    show(args, SetOperator::Intersection)
}

fn sdiff(args: Args<'_>) -> Parsed<'_> {
    show(args, SetOperator::Difference)
}

fn show(args: Args<'_>, how: SetOperator) -> Parsed<'_> {
    plain(SetAlgebra { how, keys: args.rest(1).collect(), to: None })
}

fn sunionstore(args: Args<'_>) -> Parsed<'_> {
    store(args, SetOperator::Union)
}

fn sinterstore(args: Args<'_>) -> Parsed<'_> {
    store(args, SetOperator::Intersection)
}

fn sdiffstore(args: Args<'_>) -> Parsed<'_> {
    store(args, SetOperator::Difference)
}

fn store(args: Args<'_>, how: SetOperator) -> Parsed<'_> {
    plain(SetAlgebra { how, keys: args.rest(2).collect(), to: Some(args.at(1)) })
}

/// Combines sets → `Elements`. With a destination → `Integer`, the number of stored members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAlgebra<'a> {
    pub how: SetOperator,
    pub keys: Vec<&'a [u8]>,
    pub to: Option<&'a [u8]>,
}

scope!(SetAlgebra<'a> = keys { keys, to });
encoding!(SetAlgebra<'a> = MULTI_KEY {} 3 { how, keys, to as list_of_one });
bindings!(SetAlgebra<'_> {});

impl<'a> Operation<'a> for SetAlgebra<'a> {
    access!(Write if |it| it.to.is_some());
    needs!(Value of keys);

    fn properties(&self) -> Properties {
        match self.to {
            Some(_) => Properties::new(Level::COLLECTIONS, STORES),
            None => Properties::new(Level::COLLECTIONS, LONG),
        }
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let sizes = SourceSizes::of(self.how, &self.keys, |key| estimate.size(key));
        let work = sizes.work();
        sizes.cost(work, self.to, Kind::Set, estimate)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let set = combine(&keys.find_all(&self.keys), self.how, keys.headroom())?;
        Ok(listed(Kind::Set, &mut set.as_ref().from(0), ReplyFormat::Set))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let to = self.to.expect("only a command with a destination writes");
        let sizes = SourceSizes::of(self.how, &self.keys, |key| keys.value_size(key));
        keys.count_work(sizes.work());
        let held = keys.find_all(&self.keys);
        let set = combine(&held, self.how, keys.write_headroom())?;
        Ok(keys.store(["sunionstore", "sinterstore", "sdiffstore"][self.how as usize], to, set))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::replaces(self.to)
    }
}

/// The union, the intersection or the difference of the sets in these records.
pub(super) fn combine(
    held: &[Option<Record>],
    how: SetOperator,
    mut headroom: Headroom,
) -> Result<Collection, Failure> {
    let sources = Sources::of(held, Kind::Set)?;
    let (mut members, mut fits) = (Vec::new(), Ok(()));
    let mut put = |member| {
        fits = headroom.take_element(Kind::Set, member).map(|()| members.push(member));
        fits.is_ok()
    };
    match how {
        SetOperator::Union => members = sources.union(&mut headroom)?,
        SetOperator::Intersection => sources.intersection(|member, _| put(member)),
        SetOperator::Difference => sources.difference(|member, _| put(member)),
    }
    fits.map(|()| Collection::of_members(&members))
}

fn sintercard(args: Args<'_>) -> Parsed<'_> {
    let numkeys = at_least(1, args.at(1), "ERR numkeys should be greater than 0")?;
    let numkeys = usize::try_from(numkeys).ok().filter(|&numkeys| numkeys <= args.count() - 2);
    let Some(numkeys) = numkeys else {
        return Err(Reply::error("ERR Number of keys can't be greater than number of args"));
    };
    let mut limit = 0;
    for index in (2 + numkeys..args.count()).step_by(2) {
        let value = args.rest(index + 1).next().filter(|_| args.is(index, "limit"));
        limit = at_least(0, value.ok_or_else(syntax_error)?, "ERR LIMIT can't be negative")?;
    }
    plain(InterCard { kind: Kind::Set, keys: args.rest(2).take(numkeys).collect(), limit })
}

/// SINTERCARD and ZINTERCARD → `Integer`, the number of members that all sets have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterCard<'a> {
    pub kind: Kind,
    pub keys: Vec<&'a [u8]>,
    /// The count stops here, unless this is 0.
    pub limit: u64,
}

scope!(InterCard<'a> = keys { keys });
encoding!(InterCard<'a> = MULTI_KEY {} 4 { kind as no_stream, keys, limit });
bindings!(InterCard<'_> {});

impl<'a> Operation<'a> for InterCard<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::COLLECTIONS, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        // The first members may reach the limit.
        if self.limit > 0 && estimate.is_best_case {
            return Cost::BY_LENGTH;
        }
        let how = SetOperator::Intersection;
        Cost::of_work(SourceSizes::of(how, &self.keys, |key| estimate.size(key)).work())
    }

    fn read(&self, keys: &impl Records) -> Ran {
        count_common(&keys.find_all(&self.keys), self.kind, self.limit)
    }
}

/// The number of members that all sets have, up to `limit` unless that is 0.
pub(super) fn count_common(held: &[Option<Record>], kind: Kind, limit: u64) -> Ran {
    let mut count: u64 = 0;
    Sources::of(held, kind)?.intersection(|_, _| {
        count += 1;
        limit == 0 || count < limit
    });
    Ok(Outcome::Integer(count.cast_signed()))
}
