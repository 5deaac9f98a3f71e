//! The phrases of a query: those in quotes, and the words of Chinese.

use std::ops::Range;

use bytes::Bytes;

use super::tree::{Literal, Query, TextFields};
use crate::schema::Definition;
use crate::text::spans;

/// The query for these words in a row. They are those of a [`Literal`].
pub fn phrase(fields: TextFields, words: &[Bytes], definition: &Definition) -> Query {
    let kept: Vec<_> = words.iter().filter(|it| is_indexed(it, definition)).cloned().collect();
    // As in Redis, it matches nothing. Without the condition, a query would find too much.
    if kept.is_empty() {
        return Query::Nothing;
    }
    if kept.len() == words.len() {
        return Query::Phrase(fields, kept);
    }
    // A stop word has no position in the index, and a break has one.
    let candidates = match words.iter().filter(|word| word.is_empty()).count() {
        0 => Query::Phrase(fields, kept),
        breaks => loose_phrase(fields, &kept, breaks as u32, definition),
    };
    Query::Literal(Box::new(Literal { fields, words: words.to_vec(), candidates }))
}

/// A phrase with up to `slop` other words in it. Each stop word must still stand before the next
/// word, or after the last one.
pub fn loose_phrase(
    fields: TextFields,
    words: &[Bytes],
    slop: u32,
    definition: &Definition,
) -> Query {
    let last = words.iter().rposition(|word| is_indexed(word, definition)).unwrap_or(0);
    let (mut parts, mut start, mut slop) = (Vec::new(), 0, slop);
    for (at, word) in words[..last].iter().enumerate() {
        if word.is_empty() {
            slop = slop.saturating_add(1);
        } else if is_indexed(word, definition) {
            parts.push(phrase(fields, &words[start..=at], definition));
            start = at + 1;
        }
    }
    parts.push(phrase(fields, &words[start..], definition));
    Query::Near { parts, slop: Some(slop), in_order: true }
}

fn is_indexed(word: &[u8], definition: &Definition) -> bool {
    !word.is_empty() && !definition.is_stop_word(word)
}

/// The parts of a Chinese text between its punctuation.
pub fn chinese_runs(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut spans = spans(text, true).peekable();
    std::iter::from_fn(move || {
        let mut run = spans.next()?;
        while let Some(next) = spans.next_if(|next| next.start == run.end) {
            run.end = next.end;
        }
        Some(run)
    })
}
