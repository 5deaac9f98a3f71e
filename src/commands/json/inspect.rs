//! The reads that describe values: JSON.TYPE, JSON.STRLEN, JSON.ARRLEN, JSON.OBJLEN, JSON.OBJKEYS,
//! JSON.RESP and JSON.DEBUG MEMORY. With a legacy path, each fails in a way of its own in Redis.

use nodesync_base::values::Score;
use nodesync_base::values::json::{Flat, JsonRef, JsonType, Number, Scalar};

use super::target::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("json.type", -2, "readonly", ACCESSED, |args| inspect(args, 1, Property::Type),
        "Returns the types of the JSON values at a path.")
        .syntax("key [path]"),
    row("json.strlen", -2, "readonly", ACCESSED, |args| inspect(args, 1, Property::StrLen),
        "Returns the lengths of the strings at a path, in bytes.")
        .syntax("key [path]"),
    row("json.arrlen", -2, "readonly", ACCESSED, |args| inspect(args, 1, Property::ArrLen),
        "Returns the lengths of the arrays at a path.")
        .syntax("key [path]"),
    row("json.objlen", -2, "readonly", ACCESSED, |args| inspect(args, 1, Property::ObjLen),
        "Returns the numbers of members of the objects at a path.")
        .syntax("key [path]"),
    row("json.objkeys", -2, "readonly", ACCESSED, |args| inspect(args, 1, Property::ObjKeys),
        "Returns the names of the members of the objects at a path.")
        .syntax("key [path]"),
    row("json.resp", -2, "readonly", ACCESSED, |args| inspect(args, 1, Property::Resp),
        "Returns the JSON values at a path as nested arrays.")
        .syntax("key [path]"),
    spec("json.debug", -2, "", NO_KEY, Help, "json", "A container for JSON debugging commands.")
        .categories("@json"),
    spec("json.debug|help", 2, LOCAL, NO_KEY, Help, "json",
        "Returns helpful text about the different subcommands.")
        .categories("@json"),
    row("json.debug|memory", -3, "readonly", &[key(2, "RO")],
        |args| inspect(args, 2, Property::Memory),
        "Returns the memory of the JSON values at a path, in bytes.")
        .syntax("key [path]"),
];

fn inspect(args: Args<'_>, key_at: usize, property: Property) -> Parsed<'_> {
    let operation = JsonInspect { target: Target::parse(args, key_at)?, property };
    match property {
        Property::Type => formatted(operation, type_names),
        Property::Resp => formatted(operation, nested_arrays),
        _ => plain(operation),
    }
}

/// The format of JSON.TYPE: RESP3 has one more array around the reply.
fn type_names(outcome: Outcome) -> Reply {
    match Reply::of(outcome) {
        reply @ (Reply::Bulk(_) | Reply::Array(_) | Reply::Null) => {
            Reply::ByProtocol(Box::new([reply.clone(), Reply::Array(vec![reply])]))
        }
        error => error,
    }
}

/// The format of JSON.RESP. Outcomes cannot be nested as deep as documents, so they hold encodings.
fn nested_arrays(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Value(encoded) => checked(&encoded).map_or_else(Reply::of_failure, nested_array),
        outcome => Reply::of_nested(outcome, nested_arrays),
    }
}

fn nested_array(value: Flat<'_>) -> Reply {
    if let Some(scalar) = value.scalar() {
        return scalar_reply(scalar);
    }
    let is_object = value.json_type() == JsonType::Object;
    let mut items = vec![Reply::Simple(if is_object { "{" } else { "[" })];
    for (name, child) in value.children() {
        items.extend(is_object.then(|| Reply::bulk(name)));
        items.push(nested_array(child));
    }
    Reply::Array(items)
}

fn scalar_reply(scalar: Scalar<'_>) -> Reply {
    match scalar {
        Scalar::Null => Reply::Null,
        Scalar::Boolean(is_true) => Reply::Simple(if is_true { "true" } else { "false" }),
        Scalar::Number(Number::Integer(number)) => Reply::Integer(number),
        Scalar::Number(number) => Score::new(number.to_float()).map_or(Reply::Null, Reply::Double),
        Scalar::String(string) => Reply::bulk(&string.join()),
    }
}

/// What a command asks about each match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    Type,
    StrLen,
    ArrLen,
    ObjLen,
    ObjKeys,
    Resp,
    Memory,
}

borrowed_form!(enum Property { 0 Type, 1 StrLen, 2 ArrLen, 3 ObjLen, 4 ObjKeys, 5 Resp, 6 Memory });

impl Property {
    /// The answer for one match; `None` if it has another type.
    fn of(self, value: JsonRef<'_>, budget: &mut ReplyBudget) -> Result<Option<Outcome>, Refusal> {
        let is_object = value.json_type() == JsonType::Object;
        Ok(match self {
            Property::Type => Some(Outcome::string(value.json_type().name().as_bytes())),
            Property::StrLen => value.string().map(|string| Outcome::count(string.len())),
            Property::ArrLen => array_len(value).map(Outcome::count),
            Property::ObjLen => is_object.then(|| Outcome::count(value.count())),
            Property::ObjKeys if is_object => {
                let name =
                    |(name, _): (&[u8], _)| budget.take_item(name.len()).map(|()| name.into());
                Some(Outcome::Names(value.children().map(name).collect::<Result<_, _>>()?))
            }
            Property::ObjKeys => None,
            Property::Resp => {
                take_items(value, budget)?;
                Some(Outcome::string(&value.to_flat()))
            }
            Property::Memory => Some(Outcome::count(value.memory())),
        })
    }
}

/// Takes the budget for a value and all inside it as items of a reply.
fn take_items(value: JsonRef<'_>, budget: &mut ReplyBudget) -> Result<(), Refusal> {
    budget.take_item(value.string().map_or(0, |string| string.len()))?;
    for (name, child) in value.children() {
        if value.json_type() == JsonType::Object {
            budget.take_item(name.len())?;
        }
        take_items(child, budget)?;
    }
    Ok(())
}

/// A read of a property → `All` with an answer for each match. A legacy path has the first one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonInspect<'a> {
    pub target: Target<'a>,
    pub property: Property,
}

scope!(JsonInspect<'a> = keys { target });
encoding!(JsonInspect<'a> = JSON {} 13 { target, property });
bindings!(JsonInspect<'_> {});

impl JsonInspect<'_> {
    fn without_key(&self) -> Result<Outcome, Refusal> {
        match (self.property, self.target.is_legacy()) {
            (Property::Memory, true) => Ok(Outcome::Integer(0)),
            (Property::Memory, false) => Ok(Outcome::All(Vec::new())),
            (Property::Type | Property::Resp, _) | (_, true) => Ok(Outcome::Nil),
            (Property::ObjLen, false) => Err(self.target.no_match(" or not an object")),
            (_, false) => Err(Refusal::no_key()),
        }
    }

    /// The outcome for a legacy path without a match.
    fn without_match(&self) -> Result<Outcome, Refusal> {
        match self.property {
            Property::Type | Property::ObjLen | Property::ObjKeys => Ok(Outcome::Nil),
            Property::ArrLen => Err(self.target.no_match_as_typed("")),
            Property::StrLen | Property::Resp | Property::Memory => Err(self.target.no_match("")),
        }
    }

    /// The error for a legacy path whose first match has another type.
    fn wrong_type(&self, found: JsonRef<'_>) -> Refusal {
        match self.property {
            Property::ArrLen => self.target.no_match_as_typed(" or not an array"),
            Property::ObjKeys => self.target.no_match(" or not an object"),
            Property::ObjLen => Refusal::wrong_type("object", found),
            _ => Refusal::wrong_type("string", found),
        }
    }
}

impl<'a> Operation<'a> for JsonInspect<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, self.target.flags())
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.target.cost(estimate)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let outcome = self.target.read(keys, &|values, budget| {
            if self.target.is_legacy() {
                let Some(first) = values.next() else { return self.without_match() };
                return self.property.of(first, budget)?.ok_or_else(|| self.wrong_type(first));
            }
            let answer = |value| Ok(self.property.of(value, budget)?.unwrap_or(Outcome::Nil));
            values.map(answer).collect::<Result<_, _>>().map(Outcome::All)
        });
        ran(outcome.and_then(|outcome| outcome.map_or_else(|| self.without_key(), Ok)))
    }
}
