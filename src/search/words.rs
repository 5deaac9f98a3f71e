//! Reads the arguments of a command of search, with the error texts of Redis.

use super::Error;

/// The most bytes of an argument that an error quotes.
const QUOTED_LEN_MAX: usize = 128;

/// The options by which a node adds its settings to a query. Older releases ignore the odd case. It
/// tells them from the client's own words, by which an error counts its position.
pub const DEFAULT_OPTIONS: [&str; 2] = ["dIALECT", "tIMEOUT"];

/// The arguments that a parser has not read yet.
#[derive(Clone, Copy, Debug)]
pub struct Words<'a> {
    rest: &'a [&'a [u8]],
}

impl<'a> Words<'a> {
    /// Reads from the first of `words`.
    pub fn new(words: &'a [&'a [u8]]) -> Words<'a> {
        Words { rest: words }
    }

    /// The words that have not been read yet.
    pub fn rest(&self) -> &'a [&'a [u8]] {
        self.rest
    }

    /// Reads the next word if it is `keyword`, in upper or lower case.
    pub fn accept(&mut self, keyword: &str) -> bool {
        let is_next = self.rest.first().is_some_and(|word| is_keyword(word, keyword));
        self.rest = &self.rest[usize::from(is_next)..];
        is_next
    }

    /// Reads the argument of `option`.
    pub fn value(&mut self, option: &str) -> Result<&'a [u8], Error> {
        self.next().ok_or_else(|| missing(option))
    }

    /// Reads an integer that is not negative.
    pub fn unsigned(&mut self, option: &str) -> Result<u64, Error> {
        let number = str::from_utf8(self.value(option)?).ok().and_then(|text| text.parse().ok());
        let number: i64 = number.ok_or_else(|| unconvertible(option))?;
        number.try_into().map_err(|_| bad_arguments(option, "Value is outside acceptable bounds"))
    }

    /// Reads a number, which may be infinite.
    pub fn number(&mut self, option: &str) -> Result<f64, Error> {
        parse_number(self.value(option)?).ok_or_else(|| unconvertible(option))
    }

    /// Reads a count, and then that many words.
    pub fn list(&mut self, option: &str) -> Result<&'a [&'a [u8]], Error> {
        let count = usize::try_from(self.unsigned(option)?).unwrap_or(usize::MAX);
        let (list, rest) = self.rest.split_at_checked(count).ok_or_else(|| missing(option))?;
        self.rest = rest;
        Ok(list)
    }
}

impl<'a> Iterator for Words<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        self.rest.split_off_first().copied()
    }
}

/// True if `word` is `keyword`, in upper or lower case.
pub fn is_keyword(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

/// A word in upper case, to match it against keywords. A long word is cut, and so matches none.
pub fn keyword(word: &[u8]) -> String {
    quoted(word).to_ascii_uppercase()
}

/// The number that `text` spells in decimal. It may be infinite, and is never NaN.
pub fn parse_number(text: &[u8]) -> Option<f64> {
    str::from_utf8(text).ok()?.parse().ok().filter(|number: &f64| !number.is_nan())
}

/// The start of an argument, for the text of an error.
pub fn quoted(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(QUOTED_LEN_MAX)]).into_owned()
}

/// The error for an option of Redis that NodeSync lacks.
pub fn unsupported(option: &str) -> Error {
    Error::new(format!("{option} is not supported"))
}

/// The error for a wrong argument of `option`.
pub fn bad_arguments(option: &str, reason: &str) -> Error {
    Error::new(format!("Bad arguments for {option}: {reason}"))
}

fn missing(option: &str) -> Error {
    bad_arguments(option, "Expected an argument, but none provided")
}

fn unconvertible(option: &str) -> Error {
    bad_arguments(option, "Could not convert argument to expected type")
}
