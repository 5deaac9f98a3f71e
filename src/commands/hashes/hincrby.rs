//! HINCRBY and HINCRBYFLOAT. A missing field counts as 0, and a field keeps its expiry.

use nodesync_base::types::{FLOAT_LEN_END, INTEGER_LEN_MAX, float};

use super::field_edit::propagate_expiries;
use super::hset::HSet;
use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("hincrby", 4, WRITE, &[key(1, "RW access update")], Store(hincrby), "hash",
        "Adds a number to the integer value of a field. A missing field counts as 0.")
        .syntax("key field increment"),
    spec("hincrbyfloat", 4, WRITE, &[key(1, "RW access update")], Store(hincrbyfloat),
        "hash",
        "Adds a number to the floating point value of a field. A missing field counts as 0.")
        .syntax("key field increment=double"),
];

const PROPERTIES: EditProperties =
    EditProperties { kind: Kind::Hash, level: Level::COLLECTIONS, flags: GROWS, is_bulk: false };

fn hincrby(args: Args<'_>) -> Parsed<'_> {
    edit(args, HIncrBy { by: integer(args.at(3))?, field: args.at(2) })
}

/// HINCRBY → `Integer`, the new number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HIncrBy<'a> {
    pub field: &'a [u8],
    pub by: i64,
}

encoding!(HIncrBy<'a> = 7 { field, by });
bindings!(HIncrBy<'_> {});

impl<'a> CollectionEdit<'a> for HIncrBy<'a> {
    fn properties(&self) -> EditProperties {
        PROPERTIES
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.add_each(key, Kind::Hash, [self.field.len() + INTEGER_LEN_MAX])
    }

    fn apply(&self, hash: &mut Collection, _: EditContext<'_>) -> Result<Edited, Failure> {
        let old = hash.as_ref().value(self.field).map_or(Some(0), parse_integer);
        let old = old.ok_or(Failure::HashValueNotAnInteger)?;
        let new = old.checked_add(self.by).ok_or(Failure::Overflow)?;
        hash.put(Entry::two(self.field, new.to_string().as_bytes()));
        Ok(Edited::new("hincrby", Outcome::Integer(new)))
    }

    fn propagate(&self, changed: CollectionRef<'_>, _: &Outcome, out: &mut Vec<u8>) {
        propagate_sum(self.field, changed, out);
    }

    fn rewrite(&self, _: &'a [u8]) -> Option<Words<'a>> {
        None
    }

    fn named_elements(&self) -> usize {
        1
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        vec![self.field]
    }

    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        PrefetchHint::Name(self.field)
    }
}

fn hincrbyfloat(args: Args<'_>) -> Parsed<'_> {
    let by = args.at(3);
    let number = str::from_utf8(by).ok().and_then(|text| text.parse::<f64>().ok());
    let Some(number) = number.filter(|number| !number.is_nan()) else {
        return Err(Reply::error("ERR value is not a valid float"));
    };
    // A number that is too large for 64 bits may still fit the 80 bits of Redis.
    if number.is_infinite() && !by.iter().any(u8::is_ascii_digit) {
        return Err(Reply::error("ERR value is NaN or Infinity"));
    }
    edit(args, HIncrByFloat { field: args.at(2), by })
}

/// HINCRBYFLOAT → `Value`, the new number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HIncrByFloat<'a> {
    pub field: &'a [u8],
    pub by: &'a [u8],
}

encoding!(HIncrByFloat<'a> = 8 { field, by });
bindings!(HIncrByFloat<'_> {});

impl<'a> CollectionEdit<'a> for HIncrByFloat<'a> {
    fn properties(&self) -> EditProperties {
        PROPERTIES
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.add_each(key, Kind::Hash, [self.field.len() + FLOAT_LEN_END])
    }

    fn apply(&self, hash: &mut Collection, _: EditContext<'_>) -> Result<Edited, Failure> {
        let old = hash.as_ref().value(self.field).unwrap_or(b"0");
        let new = float::add(old, self.by, true).map_err(|failure| match failure {
            Failure::NotAFloat => Failure::HashValueNotAFloat,
            other => other,
        })?;
        hash.put(Entry::two(self.field, new.as_bytes()));
        Ok(Edited::new("hincrbyfloat", Outcome::string(new.as_bytes())))
    }

    fn propagate(&self, changed: CollectionRef<'_>, _: &Outcome, out: &mut Vec<u8>) {
        propagate_sum(self.field, changed, out);
    }

    fn rewrite(&self, _: &'a [u8]) -> Option<Words<'a>> {
        None
    }

    fn named_elements(&self) -> usize {
        1
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        vec![self.field]
    }
}

/// Propagates an increment as an HSET of the sum.
fn propagate_sum(field: &[u8], changed: CollectionRef<'_>, out: &mut Vec<u8>) {
    let fields = vec![(field, changed.value(field).unwrap_or_default())];
    HSet { fields, only_new: false }.encode(out);
    // An increment keeps the expiry, which HSET removes.
    if changed.deadline(field).is_some() {
        propagate_expiries(&[field], changed, out);
    }
}
