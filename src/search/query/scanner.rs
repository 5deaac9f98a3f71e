//! The bytes of a query. What a byte means depends on its place (`-` negates a word, signs a number
//! and is part of a tag), so the parser asks for the kind of token that it expects.

use super::{QUERY_LEN_MAX, Syntax, TERMS_MAX};
use crate::Error;
use crate::text::is_separator;
use crate::words::quoted;

/// A position in a query, and how much of each limit is left.
pub struct Scanner<'a> {
    text: &'a [u8],
    at: usize,
    syntax: &'a Syntax<'a>,
    /// The latest term, which a syntax error quotes.
    latest: &'a [u8],
    terms: usize,
    /// The length of the text and of the parameters that it has used.
    len: usize,
}

impl<'a> Scanner<'a> {
    pub fn new(text: &'a [u8], syntax: &'a Syntax<'a>) -> Result<Scanner<'a>, Error> {
        let mut scanner = Scanner { text, at: 0, syntax, latest: b"", terms: 0, len: 0 };
        scanner.count_bytes(text.len())?;
        Ok(scanner)
    }

    /// The bytes that have not been read.
    pub fn rest(&self) -> &'a [u8] {
        &self.text[self.at..]
    }

    /// The bytes that have been read.
    pub fn behind(&self) -> &'a [u8] {
        &self.text[..self.at]
    }

    /// Skips the punctuation that only separates words. Returns the next byte.
    pub fn peek(&mut self) -> Option<u8> {
        while !self.rest().is_empty() && !self.is_at_token() {
            self.at += 1;
        }
        self.rest().first().copied()
    }

    fn is_at_token(&self) -> bool {
        match self.rest() {
            [b'=', b'>', ..] => true,
            // At the end a backslash escapes nothing, so it starts no word.
            [b'\\'] => false,
            [b'@' | b'$', next, ..] => is_word_byte(*next),
            // An apostrophe in or after a word separates, as in a document.
            [b'\'', rest @ ..] => {
                let follows_word = self.behind().last().is_some_and(|&byte| is_word_byte(byte));
                self.syntax.dialect > 1 && !follows_word && rest.contains(&b'\'')
            }
            [byte, ..] => is_word_byte(*byte) || b"()[]{}|-~*%:;\"".contains(byte),
            [] => false,
        }
    }

    /// Skips white space. Returns the bytes after it.
    pub fn skip_blanks(&mut self) -> &'a [u8] {
        self.at = self.text.len() - self.rest().trim_ascii_start().len();
        self.rest()
    }

    /// Reads `symbol` if only white space comes before it.
    pub fn accept(&mut self, symbol: &str) -> bool {
        self.skip_blanks();
        self.accept_adjacent(symbol)
    }

    /// Reads `symbol` if nothing comes before it.
    pub fn accept_adjacent(&mut self, symbol: &str) -> bool {
        let is_next = self.rest().starts_with(symbol.as_bytes());
        self.at += if is_next { symbol.len() } else { 0 };
        is_next
    }

    /// Reads a word that is `keyword`, in upper or lower case.
    pub fn accept_keyword(&mut self, keyword: &str) -> bool {
        let rest = self.skip_blanks();
        let is_next = rest[..span(rest, is_word_byte)].eq_ignore_ascii_case(keyword.as_bytes());
        self.at += if is_next { keyword.len() } else { 0 };
        is_next
    }

    pub fn expect(&mut self, symbol: &str) -> Result<(), Error> {
        if self.accept(symbol) { Ok(()) } else { Err(self.syntax_error()) }
    }

    /// Reads one or more bytes that are escaped or satisfy `is_part`. The escapes stay.
    pub fn term(&mut self, is_part: fn(u8) -> bool) -> Result<&'a [u8], Error> {
        match span(self.rest(), is_part) {
            0 => Err(self.syntax_error()),
            len => self.take(len),
        }
    }

    /// Reads a word of a TEXT field. As in Redis, a number is one word with its sign and its point.
    pub fn word(&mut self) -> Result<&'a [u8], Error> {
        match word_len(self.rest()) {
            0 => Err(self.syntax_error()),
            len => self.take(len),
        }
    }

    /// Reads a string between two quotes. Returns its content, with the escapes.
    pub fn string(&mut self) -> Result<&'a [u8], Error> {
        let quote = self.rest().first().copied();
        let content = self.rest().get(1..).unwrap_or_default();
        let len = span(content, |byte| Some(byte) != quote);
        if len == content.len() {
            return Err(self.syntax_error());
        }
        self.at += 1;
        let content = self.take(len)?;
        self.at += 1;
        Ok(content)
    }

    /// Reads `$name`. Returns the value of that parameter.
    pub fn parameter(&mut self) -> Result<&'a [u8], Error> {
        self.expect("$")?;
        self.named_parameter()
    }

    /// Reads the name after `$`. Returns the value of that parameter.
    pub fn named_parameter(&mut self) -> Result<&'a [u8], Error> {
        if self.syntax.dialect == 1 {
            return Err(self.syntax_error());
        }
        let name = self.term(is_word_byte)?;
        let Some(&value) = self.syntax.parameters.get(name) else {
            return Err(Error::new(format!("No such parameter `{}`", quoted(name))));
        };
        self.count_bytes(value.len())?;
        Ok(value)
    }

    /// Reads a number, a name or a parameter, between brackets or after an operator.
    pub fn argument(&mut self) -> Result<&'a [u8], Error> {
        self.accept(",");
        if self.skip_blanks().starts_with(b"$") {
            return self.parameter();
        }
        self.term(|byte| is_word_byte(byte) || b"+-.".contains(&byte))
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], Error> {
        self.terms += 1;
        if self.terms > TERMS_MAX {
            return Err(Error::new(format!("A query is limited to {TERMS_MAX} terms")));
        }
        self.latest = &self.rest()[..len];
        self.at += len;
        Ok(self.latest)
    }

    /// Counts the words that the tokenizer has found in one term.
    pub fn count_term(&mut self) -> Result<(), Error> {
        let latest = self.latest;
        self.take(0).map(|_| self.latest = latest)
    }

    fn count_bytes(&mut self, len: usize) -> Result<(), Error> {
        self.len = self.len.saturating_add(len);
        if self.len > QUERY_LEN_MAX {
            return Err(Error::new(format!(
                "A query is limited to {QUERY_LEN_MAX} bytes, with the parameters that it uses"
            )));
        }
        Ok(())
    }

    /// The error for the next token. It quotes that token if it is a word, or else the latest term.
    pub fn syntax_error(&self) -> Error {
        let rest = self.rest().trim_ascii_start();
        let name = rest.strip_prefix(b"@").or(rest.strip_prefix(b"$")).unwrap_or(rest);
        let near = match word_len(name) {
            0 => self.latest,
            len => &name[..len],
        };
        let offset = self.text.len() - rest.len();
        Error::new(format!("Syntax error at offset {offset} near {}", quoted(near)))
    }
}

/// True if a word of a query may have this byte. A backslash starts an escape.
pub fn is_word_byte(byte: u8) -> bool {
    !is_separator(byte)
}

/// The length of the word or number at the start of `text`.
pub fn word_len(text: &[u8]) -> usize {
    let digits = |from: usize| text[from..].iter().take_while(|it| it.is_ascii_digit()).count();
    let sign = usize::from(text.starts_with(b"-"));
    let mut number = sign + digits(sign);
    if number == sign {
        return span(text, is_word_byte);
    }
    if text.get(number) == Some(&b'.') && digits(number + 1) > 0 {
        number += 1 + digits(number + 1);
    }
    number.max(span(text, is_word_byte))
}

/// The number of bytes at the start of `text` that are escaped or satisfy `is_part`.
fn span(text: &[u8], is_part: impl Fn(u8) -> bool) -> usize {
    let mut len = 0;
    loop {
        match text[len..] {
            [b'\\', _, ..] => len += 2,
            [byte, ..] if is_part(byte) => len += 1,
            _ => return len,
        }
    }
}

/// A tag or a name without its escapes. Unlike in a word, a backslash before a letter stays.
pub fn unescape(mut text: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(text.len());
    loop {
        match text {
            [b'\\', byte, rest @ ..]
                if byte.is_ascii_punctuation() || byte.is_ascii_whitespace() =>
            {
                plain.push(*byte);
                text = rest;
            }
            [byte, rest @ ..] => {
                plain.push(*byte);
                text = rest;
            }
            [] => return plain,
        }
    }
}

/// The pattern of `w'…'` for `types::glob`, which would read a bracket as the start of a set.
pub fn wildcard_as_glob(mut text: &[u8]) -> Vec<u8> {
    let mut glob = Vec::with_capacity(text.len());
    while let Some(&byte) = text.split_off_first() {
        match byte {
            b'\\' => glob.extend([b'\\', *text.split_off_first().unwrap_or(&b'\\')]),
            b'[' => glob.extend(b"\\["),
            _ => glob.push(byte),
        }
    }
    glob
}
