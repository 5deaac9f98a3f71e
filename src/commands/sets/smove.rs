//! SMOVE.

use super::members::SAdd;
use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("smove", 4, "write fast", &[key(1, "RW access delete"), key(2, "RW insert")],
        Store(smove), "set", "Moves a member to another set.")
        .syntax("source destination member"),
];

fn smove(args: Args<'_>) -> Parsed<'_> {
    plain(SMove { from: args.at(1), to: args.at(2), member: args.at(3) })
}

/// SMOVE → `Integer`, 1 if the source had the member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SMove<'a> {
    pub from: &'a [u8],
    pub to: &'a [u8],
    pub member: &'a [u8],
}

scope!(SMove<'a> = keys { from, to });
encoding!(SMove<'a> = MULTI_KEY {} 2 { from, to, member });
bindings!(SMove<'_> {});

impl<'a> Operation<'a> for SMove<'a> {
    access!(Write);

    fn needs(&self, visit: Needs<'_>) {
        let SMove { from, to, member } = *self;
        visit(from, Need::Edit(&Remove { kind: Kind::Set, names: vec![member] }.into()));
        visit(to, Need::Edit(&SAdd { members: vec![member] }.into()));
    }

    fn properties(&self) -> Properties {
        Properties::new(Level::COLLECTIONS, CHEAP)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.add_each(self.to, Kind::Set, [self.member.len()])
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        keys.atomically(|keys| self.move_member(keys))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }

    fn split(&self, part: Part<'_>) -> Option<Outcome> {
        let SMove { from, to, member } = *self;
        let [of_source, of_destination] =
            [from, to].map(|key| part(Query::from(Len).at(key, Kind::Set)));
        let is_member = part(Query::from(Contains { name: member }).at(from, Kind::Set));
        Some(match (of_source, of_destination) {
            (end @ (Outcome::Integer(0) | Outcome::Failed(_)), _)
            | (_, end @ Outcome::Failed(_)) => end,
            _ if is_member != Outcome::Integer(1) => is_member,
            _ => {
                part(Edit::from(Remove { kind: Kind::Set, names: vec![member] }).at(from));
                part(Edit::from(SAdd { members: vec![member] }).at(to));
                is_member
            }
        })
    }
}

impl SMove<'_> {
    fn move_member(&self, keys: &mut impl Keyspace) -> Ran {
        let SMove { from, to, member } = *self;
        // No record is kept, so that both sets are changed in place.
        let found = of_kind(keys.find(from).as_ref(), Kind::Set)?.map(|set| set.has(member));
        // As in Redis, the type of the destination matters only if the source exists.
        let Some(is_member) = found else { return Ok(Outcome::Integer(0)) };
        of_kind(keys.find(to).as_ref(), Kind::Set)?;
        if is_member && from != to {
            keys.edit(from, &Remove { kind: Kind::Set, names: vec![member] }.into())?;
            keys.edit(to, &SAdd { members: vec![member] }.into())?;
        }
        Ok(Outcome::Integer(is_member.into()))
    }
}
