//! LPUSH, RPUSH, LPUSHX, RPUSHX, LPOP and RPOP.

use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("lpush", -3, WRITE, &[key(1, "RW insert")], Store(lpush), "list",
        "Adds elements to the head of a list. Creates the key if it doesn't exist.")
        .syntax("key element..."),
    spec("lpushx", -3, WRITE, &[key(1, "RW insert")], Store(lpushx), "list",
        "Adds elements to the head of a list that exists.").syntax("key element..."),
    spec("rpush", -3, WRITE, &[key(1, "RW insert")], Store(rpush), "list",
        "Adds elements to the tail of a list. Creates the key if it doesn't exist.")
        .syntax("key element..."),
    spec("rpushx", -3, WRITE, &[key(1, "RW insert")], Store(rpushx), "list",
        "Adds elements to the tail of a list that exists.").syntax("key element..."),
    spec("lpop", -2, "write fast", &[key(1, "RW access delete")], Store(lpop), "list",
        "Pops the first elements of a list.").syntax("key [count]"),
    spec("rpop", -2, "write fast", &[key(1, "RW access delete")], Store(rpop), "list",
        "Pops the last elements of a list.").syntax("key [count]"),
];

fn lpush(args: Args<'_>) -> Parsed<'_> {
    push(args, End::Left, false)
}

fn lpushx(args: Args<'_>) -> Parsed<'_> {
    push(args, End::Left, true)
}

fn rpush(args: Args<'_>) -> Parsed<'_> {
    push(args, End::Right, false)
}

fn rpushx(args: Args<'_>) -> Parsed<'_> {
    push(args, End::Right, true)
}

fn push(args: Args<'_>, end: End, only_existing: bool) -> Parsed<'_> {
    edit(args, Push { elements: args.rest(2).collect(), end, only_existing })
}

/// Adds elements at an end → `Integer`, the new length.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Push<'a> {
    pub elements: Vec<&'a [u8]>,
    pub end: End,
    /// True if a missing key stays missing.
    pub only_existing: bool,
}

encoding!(Push<'a> = 0 { elements, end, only_existing });
bindings!(Push<'_> {});

impl<'a> CollectionEdit<'a> for Push<'a> {
    fn properties(&self) -> EditProperties {
        let is_bulk = self.elements.len() > BULK_MIN;
        EditProperties { kind: Kind::List, level: Level::COLLECTIONS, flags: GROWS, is_bulk }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.add_each(key, Kind::List, self.elements.iter().map(|element| element.len()))
    }

    fn apply(&self, list: &mut Collection, context: EditContext<'_>) -> Result<Edited, Failure> {
        let len = list.as_ref().count();
        if self.only_existing && len == 0 {
            return Ok(Edited::nothing(Outcome::Integer(0)));
        }
        for (number, element) in self.elements.iter().enumerate() {
            let number = if self.end == End::Left { 0 } else { len + number };
            match context.moved.and_then(|moved| moved.record().collection()) {
                None => list.insert(number, element),
                Some(slice) => list.insert_first_of(number, slice),
            }
        }
        let event = if self.end == End::Left { "lpush" } else { "rpush" };
        Ok(Edited::new(event, Outcome::count(len + self.elements.len())))
    }

    fn propagate(&self, _: CollectionRef<'_>, _: &Outcome, out: &mut Vec<u8>) {
        let push = |elements| Push { elements, end: self.end, only_existing: false }.encode(out);
        in_parts(&self.elements, |element| element.len(), push);
    }

    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        let name = if self.end == End::Left { "LPUSH" } else { "RPUSH" };
        Some(Words::new(name, key).all(self.elements.iter().copied()))
    }

    fn named_elements(&self) -> usize {
        1
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        Vec::new()
    }

    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        self.end.prefetch_hint()
    }
}

fn lpop(args: Args<'_>) -> Parsed<'_> {
    pop(args, End::Left, "lpop")
}

fn rpop(args: Args<'_>) -> Parsed<'_> {
    pop(args, End::Right, "rpop")
}

fn pop<'a>(args: Args<'a>, end: End, name: &str) -> Parsed<'a> {
    let count = optional_count(args, || wrong_count(name))?;
    let shape = if count.is_some() { ReplyShape::NilAsArray } else { ReplyShape::Plain };
    parsed(Edit::from(Pop { end, count }).at(args.at(1)), shape)
}

/// Takes an element from an end → `Value`, or with a count `Elements`. `Nil` without the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pop {
    pub end: End,
    pub count: Option<u64>,
}

encoding!(Pop = 1 { end, count });
bindings!(Pop {});

impl<'a> CollectionEdit<'a> for Pop {
    fn properties(&self) -> EditProperties {
        let is_bulk = is_bulk_pop(self.count);
        EditProperties { kind: Kind::List, level: Level::COLLECTIONS, flags: CHEAP, is_bulk }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.may_remove(key)
    }

    fn apply(&self, list: &mut Collection, _: EditContext<'_>) -> Result<Edited, Failure> {
        if self.end == End::Right && self.count.is_none() {
            let mut popped = Outcome::Nil;
            if list.pop_short_last(&mut |element| popped = Outcome::Value(element.into())) {
                return Ok(Edited::new("rpop", popped));
            }
        }
        let (held, is_left) = (list.as_ref(), self.end == End::Left);
        let (len, count) = (held.count(), count_to_pop(self.count, held.count()));
        let start = if is_left { 0 } else { len - count };
        let popped = match self.count {
            _ if len == 0 => return Ok(Edited::nothing(Outcome::Nil)),
            Some(0) => {
                return Ok(Edited::nothing(Outcome::Elements(Elements::none(ReplyFormat::Names))));
            }
            Some(_) => all_elements(held.slice(start..start + count), ReplyFormat::Names, !is_left),
            None => Value::of_element(held, start).map_or(Outcome::Nil, Outcome::Value),
        };
        list.remove_range(start..start + count);
        Ok(Edited::new(if is_left { "lpop" } else { "rpop" }, popped))
    }

    fn propagate(&self, _: CollectionRef<'_>, outcome: &Outcome, out: &mut Vec<u8>) {
        let count = if let Outcome::Elements(elements) = outcome { elements.count } else { 1 };
        Pop { end: self.end, count: Some(count as u64) }.encode(out);
    }

    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        let words = Words::new(if self.end == End::Left { "LPOP" } else { "RPOP" }, key);
        Some(match self.count {
            None | Some(1) => words,
            Some(count) => words.text(count),
        })
    }

    fn named_elements(&self) -> usize {
        1
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        Vec::new()
    }

    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        self.end.prefetch_hint()
    }
}
