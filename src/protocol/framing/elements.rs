//! Writes the elements of a collection to a client, as for LRANGE or HGETALL, without building the
//! reply in memory.
//!
//! The writer holds a shared snapshot of the collection, and encodes entries only while the output
//! has space. So a reply of a million elements takes no memory of its own, and other clients may
//! change the collection meanwhile. *Cold* pages, which are on disk, are loaded one window of
//! entries at a time. A very long entry is itself written in *sections*.
//!
//! An entry has two strings: `first` is the element, member or field, and `second` the value or
//! score. Replies go out in RESP, or as text in the line protocol (for telnet).

use std::ops::Range;

use nodesync_base::types::{Elements, ReplyFormat};
use nodesync_base::values::time_series::RangeRow;
use nodesync_base::values::{
    Collection, CollectionRef, Entry, Fields, Kind, Score, Shapes, StreamId,
};

use crate::framing::Protocol;
use crate::framing::entry_sink::{EntrySink, Section, SectionStart};
use crate::framing::number::put_decimal;
use crate::framing::output::Output;
use crate::framing::scalars::{put_double, put_header};

/// A longer entry is written in sections.
const SECTION_LEN_MIN: usize = 256 << 10;

/// The approximate limit on the sections of one entry. Each section takes a pass over all fields of
/// a stream entry.
const SECTIONS_MAX: usize = 128;

/// Writes the remaining entries of a reply, as the output gets space.
#[derive(Debug)]
pub struct ElementsWriter {
    rest: Elements,
    /// True if a blank precedes the next entry on a line.
    is_separated: bool,
    /// The start of the next section, while a long entry is partly written.
    position: Option<SectionStart>,
    /// While cold pages are scanned: a copy of the collection, and the range of entries that the
    /// copy has loaded.
    window: Option<Box<(Collection, Range<usize>)>>,
}

/// How the entries of a reply are encoded.
struct EntryEncoder<'s> {
    protocol: Protocol,
    shown: ReplyFormat,
    kind: Kind,
    shapes: Option<Shapes<'s>>,
}

impl ElementsWriter {
    /// Writes the RESP header of the reply, and returns the writer of its entries.
    pub fn resp(elements: Elements, out: &mut Output, resp3: bool) -> ElementsWriter {
        let count = elements.count;
        let (marker, len) = match elements.shown {
            ReplyFormat::Names
            | ReplyFormat::Values
            | ReplyFormat::Nested
            | ReplyFormat::Entries
            | ReplyFormat::Samples => (b'*', count),
            ReplyFormat::Set => (if resp3 { b'~' } else { b'*' }, count),
            ReplyFormat::Map if resp3 => (b'%', count),
            ReplyFormat::Pairs if resp3 => (b'*', count),
            ReplyFormat::Map | ReplyFormat::Pairs | ReplyFormat::Flat | ReplyFormat::Texts => {
                (b'*', 2 * count)
            }
        };
        put_header(out, marker, len);
        ElementsWriter { rest: elements, is_separated: false, position: None, window: None }
    }

    /// Begins a list on a line. A blank precedes its first entry if `is_separated`.
    pub fn line(elements: Elements, is_separated: bool) -> ElementsWriter {
        ElementsWriter { rest: elements, is_separated, position: None, window: None }
    }

    /// Writes entries until `out` holds `bytes_max`. True once all entries are written.
    pub fn write_on(&mut self, out: &mut Output, protocol: Protocol, bytes_max: usize) -> bool {
        let Some(share) = self.rest.of.take() else { return true };
        let Some(collection) = share.collection() else { return true };
        if self.window.is_some() || !collection.is_loaded(self.rest.numbers()) {
            self.write_windows(collection, out, protocol, bytes_max);
        } else {
            self.write_entries(collection, 0, out, protocol, bytes_max);
        }
        self.rest.of = Some(share);
        self.rest.count == 0
    }

    /// Writes a partly cold collection, loading one window of entries at a time.
    #[cold]
    fn write_windows(
        &mut self,
        collection: CollectionRef<'_>,
        out: &mut Output,
        protocol: Protocol,
        bytes_max: usize,
    ) {
        while self.rest.count > 0 && out.len() < bytes_max {
            let rest = self.rest.numbers();
            let loaded =
                |range: &Range<usize>| (range.start.max(rest.start)..range.end.min(rest.end)).len();
            let window =
                self.window.take().filter(|window| loaded(&window.1) > 0).unwrap_or_else(|| {
                    let next = collection.window(rest.clone(), self.rest.is_reversed);
                    Box::new((next.collection().to_owned(), next.numbers.clone()))
                });
            let left_out = rest.len() - loaded(&window.1);
            self.write_entries(window.0.as_ref(), left_out, out, protocol, bytes_max);
            self.window = Some(window);
        }
    }

    /// Writes all entries but the last `left_out`, until `out` holds `bytes_max`.
    fn write_entries(
        &mut self,
        collection: CollectionRef<'_>,
        left_out: usize,
        out: &mut Output,
        protocol: Protocol,
        bytes_max: usize,
    ) {
        let Elements { start, count, is_reversed, shown, .. } = &mut self.rest;
        let (mut forward, mut backward) = match is_reversed {
            false => (Some(collection.from(*start)), None),
            true => (None, Some(collection.back_from(*start))),
        };
        let mut next = || match (&mut forward, &mut backward) {
            (Some(entries), _) => entries.next(),
            (None, entries) => entries.as_mut().and_then(Iterator::next),
        };
        let shapes = collection.stream().map(|stream| stream.shapes());
        let encoder = EntryEncoder { protocol, shown: *shown, kind: collection.kind(), shapes };
        while *count > left_out && out.len() < bytes_max {
            let Some(entry) = next() else { break };
            if protocol == Protocol::Line
                && std::mem::replace(&mut self.is_separated, true)
                && self.position.is_none()
            {
                out.push(b' ');
            }
            if entry.first.len() + entry.second.len() <= SECTION_LEN_MIN {
                encoder.put(out, entry);
            } else {
                let from = self.position.unwrap_or_default();
                self.position = encoder.put_sections(out, entry, from, bytes_max);
                if self.position.is_some() {
                    break;
                }
            }
            *start = if *is_reversed { *start - 1 } else { *start + 1 };
            *count -= 1;
        }
    }

    /// The entries that are left.
    pub fn rest(&self) -> &Elements {
        &self.rest
    }
}

/// Appends a row of a time series. In RESP2 Redis sends its values as simple strings.
#[inline(never)]
fn put_samples(out: &mut Output, row: RangeRow<'_>, protocol: Protocol) {
    if protocol == Protocol::Line {
        let values: String =
            row.values().map(|value| " ".to_owned() + &value.to_string()).collect();
        return out.extend_from_slice(format!("[{}{values}]", row.timestamp()).as_bytes());
    }
    put_header(out, b'*', 1 + row.values().len());
    let (out, resp3) = (out.own(), protocol == Protocol::Resp3);
    out.push(b':');
    out.extend_from_slice(itoa::Buffer::new().format(row.timestamp()).as_bytes());
    for value in row.values() {
        out.extend_from_slice(if resp3 { b"\r\n," } else { b"\r\n+" });
        if let Some((digits, decimals)) = value.as_short_decimal() {
            put_decimal(out, digits, decimals);
        } else if (1.0..if resp3 { 1e4 } else { 1e11 }).contains(&value.0.abs()) {
            // A number in this range needs no exponent, and `ryu` is faster than Rust's printer.
            out.extend_from_slice(ryu::Buffer::new().format_finite(value.0).as_bytes());
        } else {
            let text = if resp3 { value.resp3_text() } else { value.to_string() };
            out.extend_from_slice(text.as_bytes());
        }
    }
    out.extend_from_slice(b"\r\n");
}

impl<'s> EntryEncoder<'s> {
    #[inline]
    fn put(&self, out: &mut impl EntrySink, entry: Entry<'s>) {
        if let Some(shapes) = &self.shapes {
            let (id, fields) = shapes.read(entry);
            self.put_of_stream(out, id, fields);
        } else if self.shown == ReplyFormat::Samples {
            put_samples(out.markup(), RangeRow(entry.first), self.protocol);
        } else if self.protocol == Protocol::Line {
            self.put_on_line(out, entry);
        } else {
            self.put_in_resp(out, entry);
        }
    }

    /// Writes sections of a long entry until `out` holds `bytes_max`. Returns the start of the next
    /// section, or `None` once the entry is complete.
    #[cold]
    fn put_sections(
        &self,
        out: &mut Output,
        entry: Entry<'s>,
        mut from: SectionStart,
        bytes_max: usize,
    ) -> Option<SectionStart> {
        let len = SECTION_LEN_MIN.max((entry.first.len() + entry.second.len()) / SECTIONS_MAX);
        while out.len() < bytes_max {
            let mut section = Section::new(out, from, len);
            self.put(&mut section, entry);
            from = section.finish()?;
        }
        Some(from)
    }

    fn put_of_stream(&self, out: &mut impl EntrySink, id: StreamId, fields: Fields<'_>) {
        if self.protocol == Protocol::Line {
            out.markup().extend_from_slice(format!("[{id} [").as_bytes());
            for (index, word) in fields.flatten().enumerate() {
                if index > 0 {
                    out.markup().push(b' ');
                }
                out.quoted(word);
            }
            return out.markup().extend_from_slice(b"]]");
        }
        put_header(out.markup(), b'*', 2);
        out.bulk(id.to_string().as_bytes());
        put_header(out.markup(), b'*', 2 * fields.clone().count());
        fields.flatten().for_each(|word| out.bulk(word));
    }

    fn put_in_resp(&self, out: &mut impl EntrySink, Entry { first, second }: Entry<'_>) {
        let (shown, resp3) = (self.shown, self.protocol == Protocol::Resp3);
        if shown == ReplyFormat::Nested || shown == ReplyFormat::Pairs && resp3 {
            put_header(out.markup(), b'*', 2);
        }
        if shown != ReplyFormat::Values {
            out.bulk(first);
        }
        match shown {
            ReplyFormat::Names | ReplyFormat::Set => {}
            _ if self.kind != Kind::SortedSet => out.bulk(second),
            ReplyFormat::Texts => put_double(out.markup(), Score::unpack(second), false),
            _ => put_double(out.markup(), Score::unpack(second), resp3),
        }
    }

    fn put_on_line(&self, out: &mut impl EntrySink, Entry { first, second }: Entry<'_>) {
        match self.shown {
            ReplyFormat::Names | ReplyFormat::Set => return out.quoted(first),
            ReplyFormat::Values => {}
            _ => {
                out.quoted(first);
                out.markup().push(b'=');
            }
        }
        match self.kind {
            Kind::SortedSet => {
                out.markup().extend_from_slice(Score::unpack(second).to_string().as_bytes());
            }
            _ => out.quoted(second),
        }
    }
}
