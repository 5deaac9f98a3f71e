//! The strings of FT.SUGADD, each with a score and a payload.
//!
//! They are the rows of one table (`table.rs`), after its empty head. So versions share their
//! pages, and the strings with one prefix stand side by side, whatever their case.
//!
//! | part of a row | bytes |
//! |---|---|
//! | key | the string in lower case, 0xff, and the string itself if that differs |
//! | value | the score as a little-endian f32, and the payload |
//!
//! `completion` finds and ranks the strings for a prefix.

mod completion;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

use super::table::HEAD;
use super::{Collection, CommandWords, Entry, Kind, PageSink, PageSource, Score, ValueType};
use crate::codec::pieces::Pieces;
use crate::codec::{Malformed, StreamReader};

/// The most letters of a string, as in Redis.
pub const LETTERS_MAX: usize = 255;

/// The longest payload.
pub const PAYLOAD_LEN_MAX: usize = 512 << 10;

/// The kind of table that may have any rows.
const TABLE: Kind = Kind::TimeSeries;

/// No UTF-8 has this byte.
const SEPARATOR: u8 = 0xff;

/// The memory beside the rows.
const OVERHEAD_BYTES: u64 = 256;

const MALFORMED: Malformed = Malformed("suggestion");

/// A set of suggestions. As in Redis 7.4, it may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suggestions {
    rows: Box<Collection>,
}

/// One suggestion.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Suggestion<'a> {
    /// The string, in UTF-8.
    pub string: &'a [u8],
    /// Its score.
    pub score: f32,
    /// Its payload; empty if it has none.
    pub payload: &'a [u8],
}

impl<'a> Suggestion<'a> {
    fn of(row: Entry<'a>) -> Option<Suggestion<'a>> {
        let (folded, own) = row.first.split_at(row.first.iter().position(|it| *it == SEPARATOR)?);
        let (score, payload) = row.second.split_first_chunk()?;
        let string = if own.len() > 1 { &own[1..] } else { folded };
        Some(Suggestion { string, score: f32::from_le_bytes(*score), payload })
    }

    /// The key of its row; `None` if no set can hold it.
    fn key(self) -> Option<Vec<u8>> {
        key_of(self.string)
            .filter(|_| !self.score.is_nan() && self.payload.len() <= PAYLOAD_LEN_MAX)
    }

    /// The words after the key of the FT.SUGADD that makes it.
    pub fn arguments(self) -> CommandWords<'a> {
        // INCR can reach 0, which FT.SUGADD ignores. This number is 0 only in 32 bits.
        let score = if self.score == 0.0 { 1e-300 } else { f64::from(self.score) };
        let mut words = vec![self.string.into(), format!("{score:?}").into_bytes().into()];
        if !self.payload.is_empty() {
            words.extend([&b"PAYLOAD"[..], self.payload].map(Cow::Borrowed));
        }
        words
    }
}

/// A letter in lower case, if it is Latin, Greek, Cyrillic or Armenian. New versions of Unicode add
/// cases in other ranges, and all replicas must order the rows alike.
fn fold(letter: char) -> char {
    match letter {
        'ς' => 'σ',
        'A'..='\u{556}' | '\u{1e00}'..='\u{1ffc}' => letter.to_lowercase().next().unwrap_or(letter),
        _ => letter,
    }
}

/// The key of a string; `None` if it is empty, too long or no UTF-8.
fn key_of(string: &[u8]) -> Option<Vec<u8>> {
    let fits = |text: &&str| !text.is_empty() && text.chars().nth(LETTERS_MAX).is_none();
    let text = str::from_utf8(string).ok().filter(fits)?;
    let mut key = text.chars().map(fold).collect::<String>().into_bytes();
    let own = if key == string { &[] } else { string };
    key.push(SEPARATOR);
    key.extend_from_slice(own);
    Some(key)
}

impl Default for Suggestions {
    fn default() -> Suggestions {
        let mut rows = Box::new(Collection::new(TABLE));
        rows.put_row(&[HEAD], &[]);
        Suggestions { rows }
    }
}

impl Suggestions {
    /// The suggestion with exactly this string.
    pub fn get(&self, string: &[u8]) -> Option<Suggestion<'_>> {
        let (key, table) = (key_of(string)?, self.table());
        Suggestion::of(table.get(table.row_rank(&key)).filter(|row| row.first == key)?)
    }

    /// Adds or replaces a suggestion. Returns false if it is beyond the limits, or has no string.
    pub fn put(&mut self, suggestion: Suggestion<'_>) -> bool {
        let Some(key) = suggestion.key() else { return false };
        // The sum turns -0 into 0.
        let score = (suggestion.score + 0.0).to_le_bytes();
        self.rows.put_row(&key, &[&score[..], suggestion.payload].concat());
        true
    }

    /// Removes a string. Returns true if it was there.
    pub fn remove(&mut self, string: &[u8]) -> bool {
        key_of(string).is_some_and(|key| self.rows.remove_row(&key))
    }

    /// The suggestions from the one with this number on.
    pub fn starting_at(&self, number: usize) -> impl Iterator<Item = Suggestion<'_>> {
        self.table().from(number.saturating_add(1)).filter_map(Suggestion::of)
    }

    fn table(&self) -> super::CollectionRef<'_> {
        Collection::as_ref(&self.rows)
    }

    /// The set with these rows, if [`Suggestions::put`] could have made them.
    fn checked(rows: Collection) -> Result<Suggestions, Malformed> {
        let is_sound = |row: Entry<'_>| {
            Suggestion::of(row).and_then(Suggestion::key).is_some_and(|key| key == row.first)
        };
        let mut all = rows.as_ref().from(0);
        if all.next() != Some(Entry::one(&[HEAD])) || !all.all(is_sound) {
            return Err(MALFORMED);
        }
        Ok(Suggestions { rows: Box::new(rows) })
    }
}

impl ValueType for Suggestions {
    const NAME: &'static str = "trietype0";
    const TAG: u8 = 12;
    const LEVEL: u8 = 9;
    const REWRITE_COMMANDS: &'static [&'static str] = &["FT.SUGADD"];

    fn encoded_len(&self) -> usize {
        self.table().encoded_len()
    }

    fn pieces(&self) -> Pieces<'_> {
        self.table().pieces()
    }

    fn read(input: &mut StreamReader<'_>) -> Result<Suggestions, Malformed> {
        Suggestions::checked(Collection::read(TABLE, input)?)
    }

    fn show_pages(&self, sink: &mut dyn PageSink) {
        self.table().show_trees(sink, false);
    }

    fn load_pages(source: &mut dyn PageSource) -> Result<Suggestions, Malformed> {
        Suggestions::checked(Collection::load_trees(TABLE, source, false)?)
    }

    fn digest(&self) -> u64 {
        self.table().digest()
    }

    fn memory(&self) -> usize {
        Suggestions::memory_bound(self.encoded_len() as u64) as usize
    }

    /// Its pages are as full as those of a hash.
    fn memory_bound(encoded_len: u64) -> u64 {
        Kind::Hash.weight_bound(encoded_len).saturating_add(OVERHEAD_BYTES)
    }

    fn count(&self) -> usize {
        self.table().count() - 1
    }

    fn copied_per_element(&self) -> usize {
        4 << 10
    }

    fn rewrite<'a>(&'a self, key: &'a [u8], from: usize) -> impl Iterator<Item = CommandWords<'a>> {
        // An empty string creates the key, and adds nothing.
        let blank = Suggestion { string: &[], score: 1.0, payload: &[] };
        let blank = (self.count() == 0 && from == 0).then_some(blank);
        self.starting_at(from).chain(blank).map(move |suggestion| {
            let mut words = vec![Cow::Borrowed(&b"FT.SUGADD"[..]), Cow::Borrowed(key)];
            words.extend(suggestion.arguments());
            words
        })
    }

    fn replay(built: Option<Suggestions>, command: &[Vec<u8>]) -> Result<Suggestions, Malformed> {
        let (string, score, payload) = match command {
            [_, _, string, score] => (string, score, &[][..]),
            [_, _, string, score, option, payload] if option.eq_ignore_ascii_case(b"payload") => {
                (string, score, &payload[..])
            }
            _ => return Err(MALFORMED),
        };
        let score = Score::parse(score).ok_or(MALFORMED)?.get() as f32;
        let mut built = built.unwrap_or_default();
        let is_sound = string.is_empty() || built.put(Suggestion { string, score, payload });
        is_sound.then_some(built).ok_or(MALFORMED)
    }
}
