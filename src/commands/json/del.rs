//! JSON.DEL, JSON.FORGET and JSON.CLEAR.

use nodesync_base::values::json::{Change, Flat, Json, JsonRef, JsonType, Scalar};

use super::edit::*;
use super::target::*;
use crate::prelude::*;

const DELETED: &[KeySpec] = &[key(1, "RW delete")];

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("json.del", -2, "write", DELETED, del,
        "Deletes the JSON values at a path. Deletes the key if the path is the root.")
        .syntax("key [path]"),
    row("json.forget", -2, "write", DELETED, del, "Deletes the JSON values at a path.")
        .syntax("key [path]"),
    row("json.clear", -2, "write", CHANGED, clear,
        "Empties the arrays and objects at a path, and sets its numbers to 0.")
        .syntax("key [path]"),
];

fn del(args: Args<'_>) -> Parsed<'_> {
    plain(JsonDel { target: Target::parse(args, 1)? })
}

fn clear(args: Args<'_>) -> Parsed<'_> {
    plain(JsonClear { target: Target::parse(args, 1)? })
}

/// Runs the planner of a removal. Returns the number of its changes, in which a match inside
/// another one does not count; `None` without the key.
fn remove<'v>(
    keys: &mut impl Keyspace,
    target: Target<'v>,
    name: &'static str,
    planner: Planner<'_, 'v>,
) -> Result<Option<Outcome>, Refusal> {
    // It may free most of a document.
    let edit = DocumentEdit { target, name, len: usize::MAX, arguments: &Vec::new };
    Ok(edit.run(keys, planner)?.map(|(_, count)| Outcome::count(count)))
}

fn cost_to_remove<'a>(target: Target<'a>, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
    // Another path may match nothing, and leave later searches the whole document.
    if target.is_root() { estimate.may_remove(target.key) } else { target.cost(estimate) }
}

/// JSON.DEL → `Integer`, the number of deleted values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonDel<'a> {
    pub target: Target<'a>,
}

scope!(JsonDel<'a> = keys { target });
encoding!(JsonDel<'a> = JSON {} 2 { target });
bindings!(JsonDel<'_> {});

impl JsonDel<'_> {
    fn delete(&self, keys: &mut impl Keyspace) -> Result<Outcome, Refusal> {
        let target = self.target;
        let mut deletes_root = false;
        let mut removed = None;
        if target.is_root() {
            deletes_root =
                keys.see(target.key, |held| typed::<Json>(held).map(|it| it.is_some()))?;
        } else {
            removed = remove(keys, target, "json.del", &mut |plan, path| {
                let matches = plan.search.find(path)?;
                if plan.search.root().json_type().is_container() {
                    matches.into_iter().try_for_each(|found| plan.change(found, Change::Remove))?;
                } else {
                    // A filter tests a scalar itself, so it can match the root of such a document.
                    deletes_root = !matches.is_empty();
                }
                Ok(Outcome::Done)
            })?;
        }
        if deletes_root {
            keys.put(Event::Module("json.del"), Record::new(keys.version(), target.key, None));
            return Ok(Outcome::count(1));
        }
        Ok(removed.unwrap_or(Outcome::count(0)))
    }
}

impl<'a> Operation<'a> for JsonDel<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, self.target.flags())
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        cost_to_remove(self.target, estimate)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        ran(self.delete(keys))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

/// JSON.CLEAR → `Integer`, the number of values that were not empty or 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonClear<'a> {
    pub target: Target<'a>,
}

scope!(JsonClear<'a> = keys { target });
encoding!(JsonClear<'a> = JSON {} 3 { target });
bindings!(JsonClear<'_> {});

fn clearing(value: JsonRef<'_>) -> Option<Change<'static>> {
    let cleared = match (value.json_type(), value.scalar()) {
        (JsonType::Array, _) if value.count() > 0 => Flat::EMPTY_ARRAY,
        (JsonType::Object, _) if value.count() > 0 => Flat::EMPTY_OBJECT,
        (_, Some(Scalar::Number(number))) if number.to_float() != 0.0 => Flat::ZERO,
        _ => return None,
    };
    Some(Change::Replace(cleared.into()))
}

impl<'a> Operation<'a> for JsonClear<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, self.target.flags())
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        cost_to_remove(self.target, estimate)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let outcome = remove(keys, self.target, "json.clear", &mut |plan, path| {
            for found in plan.search.find(path)? {
                clearing(found.value).map_or(Ok(()), |change| plan.change(found, change))?;
            }
            Ok(Outcome::Done)
        });
        ran(outcome.and_then(|outcome| outcome.ok_or_else(Refusal::no_key)))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
