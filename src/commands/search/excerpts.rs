//! HIGHLIGHT and SUMMARIZE. Both cut the returned text into words again, so they need nothing from
//! the index. They change only TEXT fields.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use nodesync_search::index::Matcher;
use nodesync_search::query::{Pattern, Query, TextFields};
use nodesync_search::schema::{Definition, Field, Language, TextOptions};
use nodesync_search::text::{spans, try_word};
use nodesync_search::words::{Words, quoted};
use nodesync_search::{Budget, Error};

use super::selection::check_list_len;

/// The options HIGHLIGHT and SUMMARIZE of one command.
#[derive(Debug, Default)]
pub struct Excerpts {
    highlight: Option<Highlight>,
    summary: Option<Summary>,
}

#[derive(Debug)]
struct Highlight {
    fields: TextFields,
    /// The tags before and after a word of the query.
    tags: [Bytes; 2],
}

#[derive(Debug)]
struct Summary {
    fields: TextFields,
    /// FRAGS.
    fragment_count: usize,
    /// LEN: the most words of a fragment.
    fragment_len: usize,
    /// The text after each fragment.
    separator: Bytes,
}

impl Excerpts {
    /// Reads the words after HIGHLIGHT.
    pub fn read_highlight(
        &mut self,
        words: &mut Words<'_>,
        definition: &Definition,
    ) -> Result<(), Error> {
        let fields = read_fields(words, definition)?;
        let mut tags: [&[u8]; 2] = [b"<b>", b"</b>"];
        if words.accept("TAGS") {
            let (Some(open), Some(close)) = (words.next(), words.next()) else {
                return Err(Error::new("Bad arguments for HIGHLIGHT"));
            };
            tags = [open, close];
        }
        self.highlight = Some(Highlight { fields, tags: tags.map(Bytes::copy_from_slice) });
        Ok(())
    }

    /// Reads the words after SUMMARIZE.
    pub fn read_summarize(
        &mut self,
        words: &mut Words<'_>,
        definition: &Definition,
    ) -> Result<(), Error> {
        let fields = read_fields(words, definition)?;
        let mut summary =
            Summary { fields, fragment_count: 3, fragment_len: 20, separator: "... ".into() };
        let wrong = || Error::new("Bad arguments for SUMMARIZE");
        let count = |words: &mut Words<'_>| match words.unsigned("SUMMARIZE") {
            Ok(count @ 1..) => Ok(usize::try_from(count).unwrap_or(usize::MAX)),
            _ => Err(wrong()),
        };
        loop {
            if words.accept("FRAGS") {
                summary.fragment_count = count(words)?;
            } else if words.accept("LEN") {
                summary.fragment_len = count(words)?;
            } else if words.accept("SEPARATOR") {
                summary.separator = Bytes::copy_from_slice(words.next().ok_or_else(wrong)?);
            } else {
                self.summary = Some(summary);
                return Ok(());
            }
        }
    }

    /// True if the command has one of the options.
    pub fn is_asked(&self) -> bool {
        self.highlight.is_some() || self.summary.is_some()
    }

    /// `None` if the command has neither option. `language` is `None` after VERBATIM.
    pub fn writer<'a>(
        &'a self,
        query: &'a Query,
        language: Option<Language>,
        budget: &mut Budget<'_>,
    ) -> Result<Option<Writer<'a>>, Error> {
        if !self.is_asked() {
            return Ok(None);
        }
        let mut writer = Writer {
            excerpts: self,
            words: BTreeMap::new(),
            stems: BTreeMap::new(),
            patterns: Vec::new(),
        };
        writer.add(query, language, budget).map(|()| Some(writer))
    }
}

fn read_fields(words: &mut Words<'_>, definition: &Definition) -> Result<TextFields, Error> {
    if definition.no_highlights {
        return Err(Error::new(
            "Cannot use highlight/summarize because NOOFFSETS or NOHL was specified at index level",
        ));
    }
    let names = if words.accept("FIELDS") { words.list("FIELDS")? } else { &[] };
    check_list_len(names.len(), "FIELDS")?;
    match names.iter().find(|name| definition.field_id(name).is_none()) {
        Some(name) => Err(Error::new(format!("No such property `{}`", quoted(name)))),
        None => Ok(TextFields::named(names, definition)),
    }
}

/// Rewrites the texts of hits. It knows the words of the query, each with its fields.
pub struct Writer<'a> {
    excerpts: &'a Excerpts,
    words: BTreeMap<Vec<u8>, u128>,
    /// Also the phonetic codes.
    stems: BTreeMap<Vec<u8>, u128>,
    patterns: Vec<(TextFields, Matcher<'a>)>,
}

/// A word of a text.
struct Word {
    span: Range<usize>,
    is_match: bool,
}

/// A text with its words.
struct Text<'a> {
    bytes: &'a [u8],
    words: Vec<Word>,
    tags: Option<&'a [Bytes; 2]>,
}

impl<'a> Writer<'a> {
    fn add(
        &mut self,
        query: &'a Query,
        language: Option<Language>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        budget.spend(100)?;
        match query {
            Query::Not(_) => {}
            Query::Text(fields, Pattern::Word(word)) => self.add_word(word, *fields, language),
            Query::Text(fields, Pattern::Expanded(expanded)) => {
                self.add_word(&expanded.word, *fields, language);
                if let Some(sound) = &expanded.sound {
                    *self.stems.entry(sound.clone()).or_default() |= fields.0;
                }
                for group in expanded.groups() {
                    for word in expanded.members(group, budget)? {
                        self.add_word(word, *fields, None);
                    }
                }
            }
            Query::Text(fields, pattern) => self.patterns.push((*fields, Matcher::new(pattern))),
            Query::Phrase(fields, words) => {
                words
                    .iter()
                    .for_each(|word| *self.words.entry(word.to_vec()).or_default() |= fields.0);
            }
            _ => query.children().iter().try_for_each(|part| self.add(part, language, budget))?,
        }
        Ok(())
    }

    fn add_word(&mut self, word: &[u8], fields: TextFields, language: Option<Language>) {
        *self.words.entry(word.to_vec()).or_default() |= fields.0;
        if let Some(language) = language {
            *self.stems.entry(language.stem(word).into()).or_default() |= fields.0;
        }
    }

    /// Highlights and summarizes the value of a field in a document of this language.
    pub fn rewrite(
        &mut self,
        field: &Field,
        language: Language,
        value: &mut Bytes,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let Some(options) = field.text() else { return Ok(()) };
        let highlight =
            self.excerpts.highlight.as_ref().filter(|it| it.fields.contains(options.ordinal));
        let summary =
            self.excerpts.summary.as_ref().filter(|it| it.fields.contains(options.ordinal));
        if highlight.is_none() && summary.is_none() {
            return Ok(());
        }
        let mut text = Text { bytes: value, words: Vec::new(), tags: highlight.map(|it| &it.tags) };
        for span in spans(value, language.is_chinese()) {
            budget.reserve(2 * span.len())?;
            let word = try_word(&value[span.clone()], budget)?;
            budget.hold(size_of::<Word>())?;
            let is_match = field.is_indexed && self.is_match(&word, options, language, budget)?;
            budget.push(&mut text.words, Word { span, is_match })?;
        }
        let mut out = Vec::new();
        match summary {
            Some(summary) => text.put_summary(&mut out, summary, budget)?,
            None => text.put(&mut out, &text.words, 0..value.len(), budget)?,
        }
        budget.release(text.words.len() * size_of::<Word>() + value.len());
        *value = out.into();
        Ok(())
    }

    fn is_match(
        &mut self,
        word: &[u8],
        field: &TextOptions,
        language: Language,
        budget: &mut Budget<'_>,
    ) -> Result<bool, Error> {
        budget.spend(50 + self.patterns.len() as u64)?;
        let is_here = |fields: Option<&u128>| {
            fields.is_some_and(|it| TextFields(*it).contains(field.ordinal))
        };
        if is_here(self.words.get(word))
            || (field.is_stemmed && is_here(self.stems.get(&*language.stem(word))))
            || field.sound_of(word).is_some_and(|sound| is_here(self.stems.get(&sound)))
        {
            return Ok(true);
        }
        for (fields, matcher) in &mut self.patterns {
            if fields.contains(field.ordinal) && matcher.accepts(word, budget)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Text<'_> {
    fn put_summary(
        &self,
        out: &mut Vec<u8>,
        summary: &Summary,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let mut fragments = self.fragments(summary.fragment_len, budget)?;
        if fragments.is_empty() {
            // As in Redis, a text without a match is represented by its beginning.
            let len = summary.fragment_len.saturating_mul(summary.fragment_count);
            return self.put_fragment(out, &self.words[..len.min(self.words.len())], budget);
        }
        // Of fragments with equally many matches, the earlier ones stay.
        fragments.sort_unstable_by_key(|(matches, words)| (Reverse(*matches), words.start));
        fragments.truncate(summary.fragment_count);
        fragments.sort_unstable_by_key(|(_, words)| words.start);
        for (_, fragment) in fragments {
            self.put_fragment(out, &self.words[fragment], budget)?;
            budget.hold(summary.separator.len())?;
            budget.allocate(out, summary.separator.len())?;
            out.extend(&summary.separator);
        }
        Ok(())
    }

    /// Ranges of at most `len` words that do not overlap. Each has its matches in the middle, and
    /// comes with their number.
    fn fragments(
        &self,
        len: usize,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<(usize, Range<usize>)>, Error> {
        let (mut fragments, mut end) = (Vec::new(), 0);
        while let Some(skipped) = self.words[end..].iter().position(|word| word.is_match) {
            let (first, rest) = (end + skipped, &self.words[end + skipped..]);
            let span =
                1 + rest[..len.min(rest.len())].iter().rposition(|it| it.is_match).unwrap_or(0);
            let context = (len - span) / 2;
            end = first + rest.len().min(span + context);
            let matches = self.words[first..end].iter().filter(|word| word.is_match).count();
            budget.push(&mut fragments, (matches, first - skipped.min(context)..end))?;
        }
        Ok(fragments)
    }

    /// Appends these words and the bytes between them, with one space for a run of white space.
    fn put_fragment(
        &self,
        out: &mut Vec<u8>,
        words: &[Word],
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let (Some(first), Some(last)) = (words.first(), words.last()) else { return Ok(()) };
        let mut fragment = Vec::new();
        self.put(&mut fragment, words, first.span.start..last.span.end, budget)?;
        fragment.dedup_by(|a, b| a.is_ascii_whitespace() && b.is_ascii_whitespace());
        budget.allocate(out, fragment.len())?;
        out.extend(
            fragment.iter().map(|&byte| if byte.is_ascii_whitespace() { b' ' } else { byte }),
        );
        Ok(())
    }

    /// Appends the bytes of `span`, with tags around the matches among `words`.
    fn put(
        &self,
        out: &mut Vec<u8>,
        words: &[Word],
        mut span: Range<usize>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        budget.hold(span.len())?;
        if let Some([open, close]) = self.tags {
            for word in words.iter().filter(|word| word.is_match) {
                budget.hold(open.len() + close.len())?;
                for part in [
                    &self.bytes[span.start..word.span.start],
                    open,
                    &self.bytes[word.span.clone()],
                    close,
                ] {
                    budget.allocate(out, part.len())?;
                    out.extend(part);
                }
                span.start = word.span.end;
            }
        }
        budget.allocate(out, span.len())?;
        out.extend(&self.bytes[span]);
        Ok(())
    }
}
