//! HSET, HMSET, HSETNX and HDEL.

use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("hset", -4, WRITE, &[key(1, "RW update")], Store(hset), "hash",
        "Sets the values of fields, and returns how many fields are new.")
        .syntax("key (field value)..."),
    spec("hmset", -4, WRITE, &[key(1, "RW update")], Store(hmset), "hash",
        "Sets the values of several fields.").syntax("key (field value)..."),
    spec("hsetnx", 4, WRITE, &[key(1, "RW insert")], Store(hsetnx), "hash",
        "Sets the value of a field only if the hash does not have it.")
        .syntax("key field value"),
    spec("hdel", -3, "write fast", &[key(1, "RW delete")], Store(hdel), "hash",
        "Deletes fields of a hash, and the key with the last one.").syntax("key field..."),
];

fn hset(args: Args<'_>) -> Parsed<'_> {
    edit(args, pairs(args, "hset")?)
}

fn hmset(args: Args<'_>) -> Parsed<'_> {
    formatted(Edit::from(pairs(args, "hmset")?).at(args.at(1)), integer_as_ok)
}

fn pairs<'a>(args: Args<'a>, name: &str) -> Result<HSet<'a>, Reply> {
    if !args.count().is_multiple_of(2) {
        return Err(wrong_count(name));
    }
    let fields = (2..args.count()).step_by(2).map(|at| (args.at(at), args.at(at + 1))).collect();
    Ok(HSet { fields, only_new: false })
}

fn hsetnx(args: Args<'_>) -> Parsed<'_> {
    edit(args, HSet { fields: vec![(args.at(2), args.at(3))], only_new: true })
}

fn hdel(args: Args<'_>) -> Parsed<'_> {
    edit(args, Remove { kind: Kind::Hash, names: args.rest(2).collect() })
}

/// Sets fields, which lose their expiries → `Integer`, the number of new fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HSet<'a> {
    pub fields: Vec<(&'a [u8], &'a [u8])>,
    /// True if nothing is set when one of the fields exists.
    pub only_new: bool,
}

encoding!(HSet<'a> = 6 { only_new, fields });
bindings!(HSet<'_> {});

impl<'a> CollectionEdit<'a> for HSet<'a> {
    fn properties(&self) -> EditProperties {
        let is_bulk = self.fields.len() > BULK_MIN;
        EditProperties { kind: Kind::Hash, level: Level::COLLECTIONS, flags: GROWS, is_bulk }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let lens = self.fields.iter().map(|(field, value)| field.len() + value.len());
        estimate.add_each(key, Kind::Hash, lens)
    }

    fn apply(&self, hash: &mut Collection, _: EditContext<'_>) -> Result<Edited, Failure> {
        if self.only_new && self.fields.iter().any(|(field, _)| hash.as_ref().has(field)) {
            return Ok(Edited::nothing(Outcome::Integer(0)));
        }
        let mut new = 0;
        for (field, value) in &self.fields {
            hash.set_deadline(field, None);
            new += usize::from(hash.put(Entry::two(field, value)));
        }
        Ok(Edited::new("hset", Outcome::count(new)))
    }

    fn propagate(&self, _: CollectionRef<'_>, _: &Outcome, out: &mut Vec<u8>) {
        let set = |fields| HSet { fields, only_new: false }.encode(out);
        in_parts(&self.fields, |(field, value)| field.len() + value.len(), set);
    }

    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        let words = self.fields.iter().flat_map(|&(field, value)| [field, value]);
        Some(Words::new("HSET", key).all(words))
    }

    fn named_elements(&self) -> usize {
        self.fields.len()
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        self.fields.iter().map(|&(field, _)| field).collect()
    }

    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        self.fields.first().map_or(PrefetchHint::Nothing, |&(field, _)| PrefetchHint::Name(field))
    }
}
