//! The query language of FT.SEARCH and FT.AGGREGATE.
//!
//! | file | holds |
//! |---|---|
//! | `tree` | a parsed query |
//! | `scanner` | the bytes of a query: words, quotes, parameters, and the limits of size |
//! | `parser` | the operators, in both dialects, and the words of TEXT fields |
//! | `phrases` | words in a row, with stop words or in Chinese |
//! | `filters` | the conditions on tags, numbers and places |
//! | `attributes` | what follows `=>`, and the conditions on vectors |
//! | `expansion` | the synonyms and the sound of a word |
//! | `explain` | the text of FT.EXPLAIN |

mod attributes;
mod expansion;
mod explain;
mod filters;
mod parser;
mod phrases;
mod scanner;
#[cfg(test)]
mod tests;
mod tree;

use std::collections::BTreeMap;

pub use attributes::{FilterPolicy, vector_field};
pub use expansion::Expander;
pub use filters::{geo_filter, numeric_filter};
pub use tree::{
    Circle, ExpandedWord, Knn, Literal, NumericRange, Pattern, Query, TextFields, VectorRange,
};

use super::Error;
use super::schema::Language;
use super::words::{Words, keyword, quoted};

/// The most bytes of a query. A parameter counts each time that the query uses it.
pub const QUERY_LEN_MAX: usize = 1 << 20;
/// The most words, tags, numbers and names of fields in a query.
pub const TERMS_MAX: usize = 32_768;
/// The most parentheses and operators around a term. Redis OM adds a pair for each condition.
pub const DEPTH_MAX: usize = 128;

/// The options of a command that decide how its query is read.
#[derive(Clone, Debug)]
pub struct Syntax<'a> {
    /// DIALECT, from 1 to 4. The dialects from 2 on have the same grammar.
    pub dialect: u8,
    /// PARAMS.
    pub parameters: BTreeMap<&'a [u8], &'a [u8]>,
    /// NOSTOPWORDS.
    pub keeps_stop_words: bool,
    /// INFIELDS.
    pub fields: TextFields,
    /// LANGUAGE; `None` for that of the index.
    pub language: Option<Language>,
    /// EXPANDER, or VERBATIM.
    pub expander: Expander,
}

impl Default for Syntax<'_> {
    fn default() -> Self {
        let parameters = BTreeMap::new();
        Syntax {
            dialect: 1,
            parameters,
            keeps_stop_words: false,
            fields: TextFields::ALL,
            language: None,
            expander: Expander::All,
        }
    }
}

impl<'a> Syntax<'a> {
    /// Reads the arguments of `option` if it is DIALECT or PARAMS, and returns whether it is.
    pub fn read_option(&mut self, option: &[u8], words: &mut Words<'a>) -> Result<bool, Error> {
        match keyword(option).as_str() {
            "DIALECT" => {
                let Ok(dialect @ 1..=4) = words.unsigned("DIALECT") else {
                    return Err(Error::new("DIALECT requires a non negative integer >=1 and <= 4"));
                };
                self.dialect = dialect as u8;
            }
            "PARAMS" => self.read_parameters(words.list("PARAMS")?)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn read_parameters(&mut self, list: &[&'a [u8]]) -> Result<(), Error> {
        let (pairs, []) = list.as_chunks() else {
            return Err(Error::new("Parameters must be specified in PARAM VALUE pairs"));
        };
        if self.parameters.len() + pairs.len() > TERMS_MAX {
            return Err(Error::new(format!("A query is limited to {TERMS_MAX} parameters")));
        }
        for &[name, value] in pairs {
            if self.parameters.insert(name, value).is_some() {
                return Err(Error::new(format!("Duplicate parameter `{}`", quoted(name))));
            }
        }
        Ok(())
    }
}
