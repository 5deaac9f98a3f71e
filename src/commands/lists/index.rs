//! LLEN, LRANGE, LINDEX, LSET and LTRIM. A negative index counts from the end.

use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("llen", 2, READ, &[key(1, "RO")], Store(llen), "list",
        "Returns the length of a list.").syntax("key"),
    spec("lrange", 4, "readonly", &[key(1, "RO access")], Store(lrange), "list",
        "Returns the elements between two indexes.").syntax("key start stop"),
    spec("lindex", 3, "readonly", &[key(1, "RO access")], Store(lindex), "list",
        "Returns the element at an index.").syntax("key index"),
    spec("lset", 4, "write denyoom", &[key(1, "RW update")], Store(lset), "list",
        "Sets the element at an index.").syntax("key index element"),
    spec("ltrim", 4, "write", &[key(1, "RW delete")], Store(ltrim), "list",
        "Removes all elements but those between two indexes.").syntax("key start stop"),
];

fn llen(args: Args<'_>) -> Parsed<'_> {
    query(Kind::List, args, Len)
}

fn lrange(args: Args<'_>) -> Parsed<'_> {
    let (start, end) = (integer(args.at(2))?, integer(args.at(3))?);
    query(Kind::List, args, Range { start, end, shown: ReplyFormat::Names })
}

fn lindex(args: Args<'_>) -> Parsed<'_> {
    match parse_integer(args.at(2)) {
        Some(index) => query(Kind::List, args, LIndex { index }),
        None => late(Kind::List, args.at(1), NOT_AN_INTEGER, Keyless::Null),
    }
}

/// LINDEX → `Value` or `Nil`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LIndex {
    pub index: i64,
}

encoding!(LIndex = 4 { index });
bindings!(LIndex {});

impl<'a> CollectionQuery<'a> for LIndex {
    fn properties(&self) -> QueryProperties {
        QueryProperties::SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        let element =
            found.collection()?.and_then(|list| Value::of_element(list, list.place(self.index)?));
        Ok(element.map_or(Outcome::Nil, Outcome::Value))
    }
}

fn lset(args: Args<'_>) -> Parsed<'_> {
    match parse_integer(args.at(2)) {
        Some(index) => edit(args, LSet { index, element: args.at(3) }),
        None => late(Kind::List, args.at(1), NOT_AN_INTEGER, Keyless::NoSuchKey),
    }
}

/// LSET → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LSet<'a> {
    pub index: i64,
    pub element: &'a [u8],
}

encoding!(LSet<'a> = 2 { element, index });
bindings!(LSet<'_> {});

impl<'a> CollectionEdit<'a> for LSet<'a> {
    fn properties(&self) -> EditProperties {
        EditProperties { kind: Kind::List, level: Level::COLLECTIONS, flags: GROWS, is_bulk: false }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.add_each(key, Kind::List, [self.element.len()])
    }

    fn apply(&self, list: &mut Collection, _: EditContext<'_>) -> Result<Edited, Failure> {
        if list.as_ref().count() == 0 {
            return Err(Failure::NoSuchKey);
        }
        let number = list.as_ref().place(self.index).ok_or(Failure::OutOfRange)?;
        list.replace(number, self.element);
        Ok(Edited::new("lset", Outcome::Done))
    }

    fn propagate(&self, _: CollectionRef<'_>, _: &Outcome, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        Some(Words::new("LSET", key).text(self.index).all([self.element]))
    }

    fn named_elements(&self) -> usize {
        1
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        Vec::new()
    }
}

fn ltrim(args: Args<'_>) -> Parsed<'_> {
    edit(args, LTrim { start: integer(args.at(2))?, end: integer(args.at(3))? })
}

/// LTRIM → `Done`. Only this range stays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LTrim {
    pub start: i64,
    pub end: i64,
}

encoding!(LTrim = 5 { start, end });
bindings!(LTrim {});

impl<'a> CollectionEdit<'a> for LTrim {
    fn properties(&self) -> EditProperties {
        EditProperties { kind: Kind::List, level: Level::COLLECTIONS, flags: CHEAP, is_bulk: true }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.may_remove(key)
    }

    fn apply(&self, list: &mut Collection, _: EditContext<'_>) -> Result<Edited, Failure> {
        let (len, range) = (list.as_ref().count(), list.as_ref().range(self.start, self.end));
        list.remove_range(range.end..len);
        list.remove_range(0..range.start);
        Ok(Edited {
            outcome: Outcome::Done,
            event: (len > 0).then_some("ltrim"),
            work: 0,
            rewritten: 0,
        })
    }

    fn propagate(&self, _: CollectionRef<'_>, _: &Outcome, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        Some(Words::new("LTRIM", key).text(self.start).text(self.end))
    }

    fn named_elements(&self) -> usize {
        1
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        Vec::new()
    }
}
