//! JSON.NUMINCRBY, JSON.NUMMULTBY, JSON.NUMPOWBY, JSON.STRAPPEND and JSON.TOGGLE.

use std::borrow::Cow;

use nodesync_base::values::Score;
use nodesync_base::values::json::{Change, JsonRef, JsonType, Number, Scalar};

use super::edit::*;
use super::target::*;
use crate::prelude::*;

/// The longest encoding of a number.
const NUMBER_LEN_MAX: usize = 9;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("json.numincrby", 4, "write denyoom", CHANGED, numincrby,
        "Adds a number to the numbers at a path.")
        .syntax("key path value"),
    row("json.nummultby", 4, "write denyoom", CHANGED, nummultby,
        "Multiplies the numbers at a path by a number.")
        .syntax("key path value"),
    row("json.numpowby", 4, "write denyoom", CHANGED, numpowby,
        "Raises the numbers at a path to a power.")
        .syntax("key path value"),
    row("json.strappend", -3, "write denyoom", CHANGED, strappend,
        "Appends a JSON string to the strings at a path.")
        .syntax("key [path] value"),
    row("json.toggle", 3, "write", CHANGED, toggle, "Negates the booleans at a path.")
        .syntax("key path"),
];

fn numincrby(args: Args<'_>) -> Parsed<'_> {
    JsonNumOp::parse(args, NumOperator::Add)
}

fn nummultby(args: Args<'_>) -> Parsed<'_> {
    JsonNumOp::parse(args, NumOperator::Multiply)
}

fn numpowby(args: Args<'_>) -> Parsed<'_> {
    JsonNumOp::parse(args, NumOperator::Power)
}

/// JSON.NUMINCRBY, JSON.NUMMULTBY, JSON.NUMPOWBY → `All`: for RESP2 the results as one text, and
/// for RESP3 as an array of numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonNumOp<'a> {
    pub target: Target<'a>,
    /// The encoding of the number.
    pub operand: Cow<'a, [u8]>,
    pub operator: NumOperator,
}

/// The operator of a [`JsonNumOp`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumOperator {
    Add,
    Multiply,
    Power,
}

scope!(JsonNumOp<'a> = keys { target });
encoding!(JsonNumOp<'a> = JSON {} 4 { target, operand, operator });
bindings!(JsonNumOp<'_> {});
borrowed_form!(enum NumOperator { 0 Add, 1 Multiply, 2 Power });

impl<'a> JsonNumOp<'a> {
    fn parse(args: Args<'a>, operator: NumOperator) -> Parsed<'a> {
        let (target, operand) = (Target::parse(args, 1)?, encode_value(args.at(3), "ERR ")?);
        let operation = JsonNumOp { target, operand, operator };
        operation.operand().map_err(|_| Reply::error("bad input number"))?;
        formatted(operation, by_protocol)
    }

    fn operand(&self) -> Result<Number, Failure> {
        match checked(&self.operand)?.scalar() {
            Some(Scalar::Number(number)) => Ok(number),
            _ => Err(Failure::Malformed),
        }
    }

    /// The new number of each match; `None` for a match of another type.
    fn compute(&self, keys: &mut impl Keyspace) -> Result<Vec<Option<Number>>, Refusal> {
        let operand = self.operand()?;
        let (name, operate): (_, fn(Number, Number) -> Option<Number>) = match self.operator {
            NumOperator::Add => ("json.numincrby", Number::checked_add),
            NumOperator::Multiply => ("json.nummultby", Number::checked_mul),
            NumOperator::Power => ("json.numpowby", Number::checked_pow),
        };
        let arguments = &|| vec![text_of(&[Some(operand)], false)];
        let edit = DocumentEdit { target: self.target, name, len: 0, arguments };
        edit.run_for_each(keys, &|plan, found| {
            let Some(Scalar::Number(old)) = found.value.scalar() else { return Ok(None) };
            // Redis lets an integer wrap around. Here it takes the 64th bit, and then fails.
            let new = operate(old, operand).ok_or_else(|| match (old, operand) {
                (Number::Float(_), _) | (_, Number::Float(_)) => {
                    Refusal::new("ERR result is not a number")
                }
                _ if self.operator == NumOperator::Power => {
                    Refusal::new("ERR result is not a 64-bit integer")
                }
                _ => Failure::Overflow.into(),
            })?;
            plan.change(found, Change::Replace(Scalar::Number(new).into()))?;
            Ok(Some(new))
        })
    }

    fn outcome(&self, results: &[Option<Number>]) -> Outcome {
        let text = match results.iter().rfind(|result| result.is_some()) {
            _ if !self.target.is_legacy() => Outcome::string(&text_of(results, true)),
            Some(last) => Outcome::string(&text_of(&[*last], false)),
            None => self.target.no_match(" or does not contains a number").into(),
        };
        let number = |result: &Option<Number>| match result {
            Some(Number::Integer(number)) => Outcome::Integer(*number),
            _ => {
                result.and_then(|it| Score::new(it.to_float())).map_or(Outcome::Nil, Outcome::Score)
            }
        };
        Outcome::All(vec![text, Outcome::All(results.iter().map(number).collect())])
    }
}

/// Numbers and nulls with commas between them.
fn text_of(numbers: &[Option<Number>], is_array: bool) -> Vec<u8> {
    let mut text = Vec::with_capacity(32);
    text.extend(is_array.then_some(b'['));
    for (position, number) in numbers.iter().enumerate() {
        text.extend((position > 0).then_some(b','));
        match number {
            Some(number) => number.print(&mut text),
            None => text.extend_from_slice(b"null"),
        }
    }
    text.extend(is_array.then_some(b']'));
    text
}

impl<'a> Operation<'a> for JsonNumOp<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        let level = if self.operator == NumOperator::Power { Level::NEWER_OPTIONS } else { LEVEL };
        Properties::new(level, self.target.flags_to_add())
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.target.cost_to_add(estimate, NUMBER_LEN_MAX)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        ran(self.compute(keys).map(|results| self.outcome(&results)))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

fn strappend(args: Args<'_>) -> Parsed<'_> {
    let (target, text) = match args.count() {
        3 => (Target { key: args.at(1), path: b"." }, args.at(2)),
        _ => (Target::parse(args, 1)?, args.at(3)),
    };
    let suffix = encode_value(text, "ERR ")?;
    if !checked(&suffix).is_ok_and(|suffix| suffix.json_type() == JsonType::String) {
        return Err(Reply::error(wrong_type_text("string", &excerpt(text))));
    }
    plain(JsonStrAppend { target, suffix })
}

/// JSON.STRAPPEND → for each match an `Integer`, its new length in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonStrAppend<'a> {
    pub target: Target<'a>,
    /// The encoding of the string.
    pub suffix: Cow<'a, [u8]>,
}

scope!(JsonStrAppend<'a> = keys { target });
encoding!(JsonStrAppend<'a> = JSON {} 5 { target, suffix });
bindings!(JsonStrAppend<'_> {});

impl JsonStrAppend<'_> {
    fn append(&self, keys: &mut impl Keyspace) -> Result<Outcome, Refusal> {
        let (target, suffix) = (self.target, checked(&self.suffix)?);
        let len = JsonRef::from(suffix).string().ok_or(Failure::Malformed)?.len();
        let arguments = &|| vec![JsonRef::from(suffix).to_text()];
        let edit = DocumentEdit { target, name: "json.strappend", len, arguments };
        let lens = edit.run_for_each(keys, &|plan, found| {
            let Some(string) = found.value.string() else { return Ok(None) };
            plan.change(found, Change::Append(suffix))?;
            Ok(Some(Outcome::count(string.len() + len)))
        })?;
        outcome_of_each(target, lens, || target.no_match(" or not a string"))
    }
}

impl<'a> Operation<'a> for JsonStrAppend<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, self.target.flags_to_add())
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.target.cost_to_add(estimate, self.suffix.len())
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        ran(self.append(keys))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

fn toggle(args: Args<'_>) -> Parsed<'_> {
    plain(JsonToggle { target: Target::parse(args, 1)? })
}

/// JSON.TOGGLE → for each match its new value: an `Integer`, or with a legacy path its text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonToggle<'a> {
    pub target: Target<'a>,
}

scope!(JsonToggle<'a> = keys { target });
encoding!(JsonToggle<'a> = JSON {} 6 { target });
bindings!(JsonToggle<'_> {});

impl<'a> Operation<'a> for JsonToggle<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, self.target.flags())
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.target.cost(estimate)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let target = self.target;
        let edit = DocumentEdit { target, name: "json.toggle", len: 0, arguments: &Vec::new };
        let values = edit.run_for_each(keys, &|plan, found| {
            let Some(Scalar::Boolean(was_true)) = found.value.scalar() else { return Ok(None) };
            plan.change(found, Change::Replace(Scalar::Boolean(!was_true).into()))?;
            let text = || Outcome::string(if was_true { b"false" } else { b"true" });
            Ok(Some(if target.is_legacy() { text() } else { Outcome::Integer((!was_true).into()) }))
        });
        ran(values.and_then(|it| outcome_of_each(target, it, || target.no_match(" or not a bool"))))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
