//! JSON.ARRAPPEND, JSON.ARRINSERT, JSON.ARRPOP and JSON.ARRTRIM.

use std::borrow::Cow;
use std::ops::Range;

use nodesync_base::types::{Streamed, Version};
use nodesync_base::values::Object;
use nodesync_base::values::json::{Change, Json, JsonRef, JsonType, Path, from_start, parse_each};

use super::edit::*;
use super::get::streamed_root;
use super::target::*;
use crate::prelude::*;

const NO_ARRAY: &str = " or not an array";

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("json.arrappend", -4, "write denyoom", CHANGED, arrappend,
        "Appends JSON values to the arrays at a path.")
        .syntax("key path value..."),
    row("json.arrinsert", -5, "write denyoom", CHANGED, arrinsert,
        "Inserts JSON values before an index of the arrays at a path.")
        .syntax("key path index value..."),
    row("json.arrpop", -2, "write", CHANGED, arrpop,
        "Removes and returns an element of the arrays at a path, by default the last one.")
        .syntax("key [path [index]]"),
    row("json.arrtrim", 5, "write", CHANGED, arrtrim,
        "Keeps only a range of elements of the arrays at a path.")
        .syntax("key path start stop"),
];

fn arrappend(args: Args<'_>) -> Parsed<'_> {
    JsonArrInsert::parse(args, None)
}

fn arrinsert(args: Args<'_>) -> Parsed<'_> {
    JsonArrInsert::parse(args, Some(index(args.at(3))?))
}

/// JSON.ARRINSERT, JSON.ARRAPPEND → for each match an `Integer`, its new length.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonArrInsert<'a> {
    pub target: Target<'a>,
    /// The encoding of an array of the new elements.
    pub elements: Cow<'a, [u8]>,
    /// The index before which they go; `None` for the end.
    pub index: Option<i64>,
}

scope!(JsonArrInsert<'a> = keys { target });
encoding!(JsonArrInsert<'a> = JSON {} 7 { target, elements, index });
bindings!(JsonArrInsert<'_> {});

impl<'a> JsonArrInsert<'a> {
    fn parse(args: Args<'a>, index: Option<i64>) -> Parsed<'a> {
        let texts = args.rest(3 + usize::from(index.is_some()));
        let elements = parse_each(texts).map_err(|error| Reply::error(error.to_string()))?;
        plain(JsonArrInsert { target: Target::parse(args, 1)?, elements: elements.into(), index })
    }

    fn insert(&self, keys: &mut impl Keyspace) -> Result<Outcome, Refusal> {
        let (target, index, elements) = (self.target, self.index, checked(&self.elements)?);
        if elements.json_type() != JsonType::Array {
            return Err(Failure::Malformed.into());
        }
        let edit = DocumentEdit {
            target,
            name: if index.is_some() { "json.arrinsert" } else { "json.arrappend" },
            // Each element is a change of a tree.
            len: self.elements.len() + 64 * elements.count(),
            arguments: &|| {
                let texts = elements.children().map(|(_, it)| JsonRef::from(it).to_text());
                index.map(digits).into_iter().chain(texts).collect()
            },
        };
        let counts = edit.run_for_each(keys, &|plan, found| {
            let Some(count) = array_len(found.value) else { return Ok(None) };
            let position = index.map_or(Ok(count), |it| usize::try_from(from_start(it, count)));
            let position = position.ok().filter(|position| *position <= count);
            let position = position.ok_or_else(|| Refusal::new("ERR index out of bounds"))?;
            plan.change(found, Change::Insert(position, elements))?;
            Ok(Some(Outcome::count(count + elements.count())))
        })?;
        let no_match = if index.is_some() { Target::no_match } else { Target::no_match_as_typed };
        outcome_of_each(target, counts, || no_match(target, NO_ARRAY))
    }
}

impl<'a> Operation<'a> for JsonArrInsert<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, self.target.flags_to_add())
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.target.cost_to_add(estimate, self.elements.len())
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        ran(self.insert(keys))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

fn arrpop(args: Args<'_>) -> Parsed<'_> {
    // Redis pops the last element if the index is no integer. A typo must not remove data.
    let index = args.rest(3).next().map_or(Ok(-1), index)?;
    plain(JsonArrPop { target: Target::parse(args, 1)?, index })
}

/// JSON.ARRPOP → for each match the text of the removed element, or `Nil` if it had none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonArrPop<'a> {
    pub target: Target<'a>,
    /// An index beyond an end means the element at that end.
    pub index: i64,
}

scope!(JsonArrPop<'a> = keys { target });
encoding!(JsonArrPop<'a> = JSON {} 8 { target, index });
bindings!(JsonArrPop<'_> {});

impl<'a> Operation<'a> for JsonArrPop<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, self.target.flags())
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.target.cost(estimate)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let (target, arguments) = (self.target, &|| vec![digits(self.index)]);
        // The element may be most of the document.
        let edit = DocumentEdit { target, name: "json.arrpop", len: usize::MAX, arguments };
        let is_singular = Path::looks_singular(target.path);
        let texts = edit.run_for_each(keys, &|plan, found| {
            let Some(count) = array_len(found.value) else { return Ok(None) };
            let position = from_start(self.index, count).min(count as i64 - 1).max(0) as usize;
            let Some((_, element)) = found.value.children_from(position).next() else {
                return Ok(Some(Outcome::Nil));
            };
            // A path may match one array many times, and each match has its own text.
            plan.search.budget.spend(element.encoded_len() as u64 / 2)?;
            let popped = plan.search.child(found, (position, element))?;
            plan.change(popped, Change::Remove)?;
            if is_singular && element.encoded_len() >= Streamed::LEN_MIN {
                return Ok(Some(streamed(element)));
            }
            let text = element.to_text();
            // A worker must be able to pop one element of any size, however full the store is.
            plan.search.reserve(if is_singular { 0 } else { text.len() })?;
            Ok(Some(Outcome::string(&text)))
        });
        ran(texts.and_then(|texts| outcome_of_each(target, texts, || target.no_match(NO_ARRAY))))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

/// The text of a long element, which is printed while the client reads it.
fn streamed(element: JsonRef<'_>) -> Outcome {
    let document = Object::Json(Json::sharing(element));
    let value = Record::of_object(Version::default(), &[], document, None).share_object();
    Outcome::Streamed(streamed_root(value.expect("a document is an object"), false))
}

fn arrtrim(args: Args<'_>) -> Parsed<'_> {
    let (start, stop) = (index(args.at(3))?, index(args.at(4))?);
    plain(JsonArrTrim { target: Target::parse(args, 1)?, start, stop })
}

/// JSON.ARRTRIM → for each match an `Integer`, its new length.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonArrTrim<'a> {
    pub target: Target<'a>,
    /// The indexes of the first and of the last element that stay.
    pub start: i64,
    pub stop: i64,
}

scope!(JsonArrTrim<'a> = keys { target });
encoding!(JsonArrTrim<'a> = JSON {} 9 { target, start, stop });
bindings!(JsonArrTrim<'_> {});

impl JsonArrTrim<'_> {
    /// The positions that stay. Unlike LTRIM, a `stop` before the array keeps the first element.
    fn kept(&self, count: usize) -> Range<usize> {
        let position = |index| from_start(index, count).clamp(0, count as i64) as usize;
        let end = count.min(position(self.stop) + 1);
        position(self.start).min(end)..end
    }
}

impl<'a> Operation<'a> for JsonArrTrim<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        // It visits what it removes, and COPY gives it the same elements again and again.
        Properties::new(LEVEL, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.target.cost_to_scan(estimate)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let (target, arguments) = (self.target, &|| vec![digits(self.start), digits(self.stop)]);
        let edit = DocumentEdit { target, name: "json.arrtrim", len: usize::MAX, arguments };
        let counts = edit.run_for_each(keys, &|plan, found| {
            let Some(count) = array_len(found.value) else { return Ok(None) };
            plan.change(found, Change::Keep(self.kept(count)))?;
            Ok(Some(Outcome::count(self.kept(count).len())))
        });
        ran(counts.and_then(|counts| outcome_of_each(target, counts, || target.no_match(NO_ARRAY))))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
