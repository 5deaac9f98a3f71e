//! The value of an expression's tree for one row.

use std::cmp::Ordering;

use super::datum::{Datum, canonical};
use super::functions::Meter;
use super::parser::{Operator, Subexpression};
use crate::Error;

/// The value of a term; `None` if it needs a property that the row lacks.
pub fn evaluate(
    term: &Subexpression,
    property: &dyn Fn(usize) -> Option<Datum>,
    meter: &mut Meter<'_, '_>,
) -> Result<Option<Datum>, Error> {
    let mut value_of = |term| evaluate(term, property, meter);
    let value = match term {
        Subexpression::Literal(value) => Some(value.clone()),
        Subexpression::Property(position) => property(*position),
        Subexpression::Not(inner) => value_of(inner)?.map(|value| Datum::truth(!value.is_true())),
        Subexpression::Negative(inner) => match value_of(inner)? {
            Some(value) => Some(Datum::Number(-number(&value)?)),
            None => None,
        },
        Subexpression::Exists(inner) => Some(Datum::truth(value_of(inner)?.is_some())),
        Subexpression::Case(terms) => {
            let [condition, then, otherwise] = &**terms;
            let holds = value_of(condition)?.is_some_and(|value| value.is_true());
            value_of(if holds { then } else { otherwise })?
        }
        Subexpression::Chain(first, others) => {
            let mut left = value_of(first)?;
            for (operator, right) in others {
                left = operate(left, *operator, &mut || value_of(right))?;
            }
            left
        }
        Subexpression::Call(function, terms) => {
            let arguments: Option<Vec<Datum>> =
                terms.iter().map(value_of).collect::<Result<_, _>>()?;
            arguments.map(|arguments| function.call(&arguments, meter)).transpose()?
        }
    };
    // This also pays for the operator or function that reads the value next.
    meter.read(value.as_ref().map_or(0, Datum::size))?;
    Ok(match value {
        Some(Datum::Number(number)) => Some(Datum::Number(canonical(number))),
        other => other,
    })
}

fn operate(
    left: Option<Datum>,
    operator: Operator,
    right: &mut dyn FnMut() -> Result<Option<Datum>, Error>,
) -> Result<Option<Datum>, Error> {
    if matches!(operator, Operator::Or | Operator::And) {
        // One true side decides `||` and one false side `&&`, even if the other has no value.
        let decisive = operator == Operator::Or;
        let decides = |side: &Option<Datum>| side.as_ref().map(Datum::is_true) == Some(decisive);
        if decides(&left) {
            return Ok(Some(Datum::truth(decisive)));
        }
        let right = right()?;
        if decides(&right) {
            return Ok(Some(Datum::truth(decisive)));
        }
        return Ok(left.and(right).map(|_| Datum::truth(!decisive)));
    }
    let (Some(left), Some(right)) = (left, right()?) else { return Ok(None) };
    let is_equal = || compare(&left, &right) == Ok(Some(Ordering::Equal));
    let is = |wanted: fn(Ordering) -> bool| {
        compare(&left, &right).map(|order| Datum::truth(order.is_some_and(wanted)))
    };
    let compute = |result: fn(f64, f64) -> f64| -> Result<Datum, Error> {
        Ok(Datum::Number(result(number(&left)?, number(&right)?)))
    };
    Ok(Some(match operator {
        Operator::Equal => Datum::truth(is_equal()),
        Operator::Unequal => Datum::truth(!is_equal()),
        Operator::AtMost => is(Ordering::is_le)?,
        Operator::AtLeast => is(Ordering::is_ge)?,
        Operator::Less => is(Ordering::is_lt)?,
        Operator::Greater => is(Ordering::is_gt)?,
        Operator::Add => compute(|a, b| a + b)?,
        Operator::Subtract => compute(|a, b| a - b)?,
        Operator::Multiply => compute(|a, b| a * b)?,
        Operator::Divide => compute(|a, b| a / b)?,
        Operator::Remainder => compute(libm::fmod)?,
        Operator::Power => compute(libm::pow)?,
        Operator::Or | Operator::And => unreachable!("decided above"),
    }))
}

/// The order of two operands; `None` beside a NaN.
fn compare(left: &Datum, right: &Datum) -> Result<Option<Ordering>, Error> {
    match (left, right) {
        // A hash holds numbers as strings, so a string beside a number counts as a number.
        (Datum::Number(_), Datum::Number(_) | Datum::String(_))
        | (Datum::String(_), Datum::Number(_)) => Ok(number(left)?.partial_cmp(&number(right)?)),
        _ => Ok(Some(left.cmp(right))),
    }
}

fn number(value: &Datum) -> Result<f64, Error> {
    value.number().ok_or_else(|| Error::new("Could not convert value to a number"))
}
