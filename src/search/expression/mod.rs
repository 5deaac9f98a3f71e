//! The language of APPLY, of FILTER, and of the FILTER of FT.CREATE.
//!
//! | file | holds |
//! |---|---|
//! | `datum` | the values, their order and their text |
//! | `parser` | text to tree |
//! | `evaluation` | the operators |
//! | `functions` | the functions on numbers, strings, times and places |
//! | `time` | the formats of `timefmt` and `parsetime` |
//!
//! A property that a row lacks has no value, and neither has an operator or a function that reads
//! it. As in SQL, `||` and `&&` still have one if their other side decides. So a row without `@a`
//! passes neither `@a == 1` nor `@a != 1`.

mod datum;
mod evaluation;
mod functions;
mod parser;
#[cfg(test)]
pub(super) mod tests;
mod time;

use bytes::Bytes;

pub use datum::{Datum, LIST_DEPTH_MAX, canonical, print_number};
pub use functions::MATCHED_TERMS_MAX;
pub use parser::MATCHED_TERMS;

use nodesync_base::codec::{ByteForm, Malformed, Reader};

use super::{Budget, Error};

/// A parsed expression.
#[derive(Clone, Debug)]
pub struct Expression {
    text: Bytes,
    root: parser::Subexpression,
    properties: Vec<Bytes>,
}

impl Expression {
    /// Parses an expression.
    ///
    /// # Errors
    /// Its syntax is wrong, it calls an unknown function, or it is too long or too deep.
    pub fn parse(text: &[u8]) -> Result<Expression, Error> {
        Expression::parse_with(text, false)
    }

    /// Parses an expression. If it `has_query`, it may call `matched_terms`, and then reads the
    /// property [`MATCHED_TERMS`].
    ///
    /// # Errors
    /// Those of [`Expression::parse`].
    pub fn parse_with(text: &[u8], has_query: bool) -> Result<Expression, Error> {
        let (root, properties) = parser::parse(text, has_query)?;
        Ok(Expression { text: Bytes::copy_from_slice(text), root, properties })
    }

    /// The text that it was parsed from.
    pub fn text(&self) -> &[u8] {
        &self.text
    }

    /// The names of the properties that it reads, each once and without its `@`.
    pub fn properties(&self) -> &[Bytes] {
        &self.properties
    }

    /// Its value for one row; `None` if the row lacks a property that it needs. `property` gets a
    /// position in [`Expression::properties`].
    ///
    /// # Errors
    /// An operand has the wrong type, the strings grow too long, or the budget ends.
    pub fn evaluate(
        &self,
        property: &dyn Fn(usize) -> Option<Datum>,
        budget: &mut Budget<'_>,
    ) -> Result<Option<Datum>, Error> {
        evaluation::evaluate(&self.root, property, &mut functions::Meter::new(budget))
    }

    /// True if a row passes it as a filter.
    ///
    /// # Errors
    /// Those of [`Expression::evaluate`].
    pub fn accepts(
        &self,
        property: &dyn Fn(usize) -> Option<Datum>,
        budget: &mut Budget<'_>,
    ) -> Result<bool, Error> {
        Ok(self.evaluate(property, budget)?.is_some_and(|value| value.is_true()))
    }
}

impl PartialEq for Expression {
    fn eq(&self, other: &Expression) -> bool {
        self.text == other.text
    }
}

impl Eq for Expression {}

impl ByteForm for Expression {
    fn put(&self, out: &mut Vec<u8>) {
        self.text.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Expression, Malformed> {
        Expression::parse(reader.bytes("expression")?).map_err(|_| Malformed("expression"))
    }
}
