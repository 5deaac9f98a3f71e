//! LMOVE, RPOPLPUSH, BLMOVE and BRPOPLPUSH.

use nodesync_base::types::Awaited;

use super::push_pop::{Pop, Push};
use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("lmove", 5, "write denyoom", &[key(1, "RW access delete"), key(2, "RW insert")],
        Store(lmove), "list",
        "Moves an element from an end of a list to an end of another one.")
        .syntax("source destination <LEFT|RIGHT> <LEFT|RIGHT>"),
    spec("rpoplpush", 3, "write denyoom", &[key(1, "RW access delete"), key(2, "RW insert")],
        Store(rpoplpush), "list",
        "Moves the last element of a list to the head of another one.")
        .syntax("source destination"),
    spec("blmove", 6, "write denyoom blocking", &[key(1, "RW access delete"), key(2, "RW insert")],
        Store(blmove), "list",
        "Moves an element to another list. Blocks until there is one.")
        .syntax("source destination <LEFT|RIGHT> <LEFT|RIGHT> timeout=double").waits_for(-1),
    spec("brpoplpush", 4, "write denyoom blocking",
        &[key(1, "RW access delete"), key(2, "RW insert")], Store(brpoplpush), "list",
        "Moves the last element to the head of another list. Blocks until there is one.")
        .syntax("source destination timeout=double").waits_for(-1),
];

fn lmove(args: Args<'_>) -> Parsed<'_> {
    let end = |at| match () {
        _ if args.is(at, "left") => Ok(End::Left),
        _ if args.is(at, "right") => Ok(End::Right),
        _ => Err(syntax_error()),
    };
    plain(LMove { from: (args.at(1), end(3)?), to: (args.at(2), end(4)?) })
}

fn rpoplpush(args: Args<'_>) -> Parsed<'_> {
    plain(LMove { from: (args.at(1), End::Right), to: (args.at(2), End::Left) })
}

fn blmove(args: Args<'_>) -> Parsed<'_> {
    let parsed = lmove(args)?;
    timeout_in_seconds(args.at(5)).map(|_| parsed)
}

fn brpoplpush(args: Args<'_>) -> Parsed<'_> {
    timeout_in_seconds(args.at(3)).and_then(|_| rpoplpush(args))
}

/// Moves an element from an end of a list to an end of another one → `Value` or `Nil`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LMove<'a> {
    pub from: (&'a [u8], End),
    pub to: (&'a [u8], End),
}

scope!(LMove<'a> = keys { from, to });
encoding!(LMove<'a> = MULTI_KEY {} 1 { from, to });
bindings!(LMove<'_> {});

impl<'a> Operation<'a> for LMove<'a> {
    access!(Write);

    fn needs(&self, visit: Needs<'_>) {
        let LMove { from: (from, from_end), to: (to, end) } = *self;
        visit(from, Need::Edit(&Pop { end: from_end, count: None }.into()));
        visit(to, Need::Edit(&Push { elements: vec![&[]], end, only_existing: false }.into()));
    }

    fn properties(&self) -> Properties {
        Properties::new(Level::COLLECTIONS, GROWS)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        // The bytes of the element only change their key.
        estimate.add_each(self.to.0, Kind::List, [0])
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let outcome = keys.atomically(|keys| self.move_element(keys))?;
        keys.note_pop(&outcome, [(self.from.0, Awaited::Elements(Kind::List), true)].into_iter());
        Ok(outcome)
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }

    fn blocking(&self) -> Blocking<'a> {
        Blocking { keys: vec![(self.from.0, Awaited::Elements(Kind::List))], count: 1 }
    }

    fn split(&self, part: Part<'_>) -> Option<Outcome> {
        let LMove { from: (from, from_end), to: (to, end) } = *self;
        if let wrong_type @ Outcome::Failed(_) = part(Query::from(Len).at(to, Kind::List)) {
            // As in Redis, the type of the destination matters only if the source exists.
            let is_empty = part(Query::from(Len).at(from, Kind::List)) == Outcome::Integer(0);
            return Some(if is_empty { Outcome::Nil } else { wrong_type });
        }
        let popped = part(Edit::from(Pop { end: from_end, count: None }).at(from));
        if let Outcome::Value(element) = &popped {
            let push = Push { elements: vec![element], end, only_existing: false };
            part(Edit::from(push).at(to));
        }
        Some(popped)
    }
}

impl LMove<'_> {
    fn move_element(&self, keys: &mut impl Keyspace) -> Ran {
        let LMove { from: (from, from_end), to: (to, end) } = *self;
        // The record is dropped before the edits, so that the list is changed in place.
        let element = of_kind(keys.find(from).as_ref(), Kind::List)?.and_then(|list| {
            let number = if from_end == End::Left { 0 } else { list.count() - 1 };
            Value::of_element(list, number)
        });
        let Some(element) = element else { return Ok(Outcome::Nil) };
        // The push comes first, as in Redis's notifications; also for one list the result is right.
        let push = Push { elements: vec![&element], end, only_existing: false };
        keys.push_moved(to, &push.into(), &element)?;
        keys.edit(from, &Pop { end: from_end, count: None }.into())
    }
}
