//! One entry of a collection may be too long to copy into a client's output at once. Such an entry
//! is written in *sections*.
//!
//! The encoder writes to an [`EntrySink`]. For a short entry the sink is the output itself. A long
//! entry is encoded again for each section, and a [`Section`] drops all bytes outside its range. So
//! one encoder serves both cases, and no client needs a copy of a whole entry.

use std::ops::Range;

use crate::framing::output::Output;
use crate::framing::scalars::{needs_quotes, put_bulk, put_header, put_quoted, put_text};

/// Receives the strings of an entry, and the markup between them.
pub(super) trait EntrySink {
    /// The output for headers, numbers and brackets.
    fn markup(&mut self) -> &mut Output;

    /// Appends a bulk string of RESP.
    fn bulk(&mut self, bytes: &[u8]);

    /// Appends a string of the line protocol.
    fn quoted(&mut self, bytes: &[u8]);
}

impl EntrySink for Output {
    #[inline]
    fn markup(&mut self) -> &mut Output {
        self
    }

    #[inline]
    fn bulk(&mut self, bytes: &[u8]) {
        put_bulk(self, bytes);
    }

    fn quoted(&mut self, bytes: &[u8]) {
        put_quoted(self.own(), bytes);
    }
}

/// The offset in an entry at which the next section begins.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SectionStart {
    /// Counts the bytes of the strings, and one more for each string.
    offset: usize,
    /// True within a string that has quotes.
    is_quoted: bool,
}

/// A sink that passes on only one section of an entry.
pub(super) struct Section<'o> {
    out: &'o mut Output,
    offsets: Range<usize>,
    at: SectionStart,
    /// Takes the markup outside the section.
    discarded: Output,
}

impl Section<'_> {
    /// The section with about `len` bytes from `start` on.
    pub fn new(out: &mut Output, start: SectionStart, len: usize) -> Section<'_> {
        let (offsets, at) = (start.offset..start.offset + len, SectionStart { offset: 0, ..start });
        Section { out, offsets, at, discarded: Output::default() }
    }

    /// Ends the section, after the whole entry was encoded. Returns the start of the next section,
    /// if any.
    pub fn finish(self) -> Option<SectionStart> {
        let offset = self.offsets.end;
        (self.at.offset >= offset).then_some(SectionStart { offset, ..self.at })
    }

    /// Moves to the end of a string, and returns its bytes within the section.
    fn pass<'b>(&mut self, bytes: &'b [u8]) -> &'b [u8] {
        let start = self.at.offset;
        let within = |offset: usize| offset.saturating_sub(start).min(bytes.len());
        self.at.offset += bytes.len();
        &bytes[within(self.offsets.start)..within(self.offsets.end)]
    }
}

impl EntrySink for Section<'_> {
    fn markup(&mut self) -> &mut Output {
        self.discarded.own().clear();
        if self.offsets.contains(&self.at.offset) { self.out } else { &mut self.discarded }
    }

    fn bulk(&mut self, bytes: &[u8]) {
        put_header(self.markup(), b'$', bytes.len());
        let part = self.pass(bytes);
        self.out.extend_from_slice(part);
        self.markup().extend_from_slice(b"\r\n");
        self.at.offset += 1;
    }

    fn quoted(&mut self, bytes: &[u8]) {
        if self.offsets.contains(&self.at.offset) {
            self.at.is_quoted = needs_quotes(bytes);
        }
        let quote: &[u8] = if self.at.is_quoted { b"\"" } else { b"" };
        self.markup().extend_from_slice(quote);
        let part = self.pass(bytes);
        put_text(self.out.own(), part, self.at.is_quoted);
        self.markup().extend_from_slice(quote);
        self.at.offset += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put_entry(sink: &mut impl EntrySink) {
        for word in ["plain", "", "with \"quotes\"\n", "a", "b c"] {
            sink.markup().push(b'[');
            sink.quoted(word.as_bytes());
            sink.bulk(word.as_bytes());
            sink.markup().push(b']');
        }
    }

    #[test]
    fn sections_of_any_length_add_up_to_the_entry() {
        let mut whole = Output::default();
        put_entry(&mut whole);
        let whole = whole.take();
        for len in 1..70 {
            let (mut out, mut next) = (Output::default(), Some(SectionStart::default()));
            while let Some(start) = next {
                let mut section = Section::new(&mut out, start, len);
                put_entry(&mut section);
                next = section.finish();
            }
            assert_eq!(out.take(), whole, "{len}");
        }
    }
}
