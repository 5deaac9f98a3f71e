//! Entries of a collection on their way to a client. They are written from the collection itself,
//! as far as the output has room: a list of a million elements takes no memory of its own, and
//! other clients may change it meanwhile.

use crate::protocol::framing::Protocol;
use crate::protocol::framing::output::Output;
use crate::protocol::framing::scalars::{put_bulk, put_double, put_header, put_quoted};
use crate::types::{Elements, ReplyFormat};
use crate::values::{Entry, Fields, Kind, Score, StreamId};

/// The rest of a reply with entries.
#[derive(Debug)]
pub struct ElementsWriter {
    rest: Elements,
    /// True if a blank precedes the next entry on a line.
    is_separated: bool,
}

impl ElementsWriter {
    /// Begins a reply in RESP with its head.
    pub fn resp(elements: Elements, out: &mut Output, resp3: bool) -> ElementsWriter {
        let count = elements.count;
        let (marker, len) = match elements.shown {
            ReplyFormat::Names
            | ReplyFormat::Values
            | ReplyFormat::Nested
            | ReplyFormat::Entries => (b'*', count),
            ReplyFormat::Set => (if resp3 { b'~' } else { b'*' }, count),
            ReplyFormat::Map if resp3 => (b'%', count),
            ReplyFormat::Pairs if resp3 => (b'*', count),
            ReplyFormat::Map | ReplyFormat::Pairs | ReplyFormat::Flat | ReplyFormat::Texts => {
                (b'*', 2 * count)
            }
        };
        put_header(out, marker, len);
        ElementsWriter { rest: elements, is_separated: false }
    }

    /// Begins a list on a line. A blank precedes its first entry if `is_separated`.
    pub fn line(elements: Elements, is_separated: bool) -> ElementsWriter {
        ElementsWriter { rest: elements, is_separated }
    }

    /// Writes entries until all are written or `out` holds `bytes_max`. True if all are.
    pub fn write_on(&mut self, out: &mut Output, protocol: Protocol, bytes_max: usize) -> bool {
        let Elements { of, start, count, is_reversed, shown } = &mut self.rest;
        let Some(collection) = of.as_ref().and_then(|share| share.collection()) else {
            return true;
        };
        let (mut forward, mut backward) = match is_reversed {
            false => (Some(collection.from(*start)), None),
            true => (None, Some(collection.back_from(*start))),
        };
        let mut next = || match (&mut forward, &mut backward) {
            (Some(entries), _) => entries.next(),
            (None, entries) => entries.as_mut().and_then(Iterator::next),
        };
        let shapes = collection.stream().map(|stream| stream.shapes());
        while *count > 0 && out.len() < bytes_max {
            let Some(entry) = next() else { break };
            if protocol == Protocol::Line && std::mem::replace(&mut self.is_separated, true) {
                out.push(b' ');
            }
            if let Some(shapes) = &shapes {
                put_of_stream(out, shapes.read(entry), protocol);
            } else if protocol == Protocol::Line {
                put_on_line(out, entry, *shown, collection.kind());
            } else {
                put_in_resp(out, entry, *shown, collection.kind(), protocol == Protocol::Resp3);
            }
            *start = if *is_reversed { *start - 1 } else { *start + 1 };
            *count -= 1;
        }
        *count == 0
    }

    /// The entries that are left.
    pub fn rest(&self) -> &Elements {
        &self.rest
    }
}

fn put_of_stream(out: &mut Output, (id, fields): (StreamId, Fields<'_>), protocol: Protocol) {
    if protocol == Protocol::Line {
        let out = out.own();
        out.extend_from_slice(format!("[{id} [").as_bytes());
        for (index, word) in fields.flatten().enumerate() {
            if index > 0 {
                out.push(b' ');
            }
            put_quoted(out, word);
        }
        return out.extend_from_slice(b"]]");
    }
    put_header(out, b'*', 2);
    put_bulk(out, id.to_string().as_bytes());
    put_header(out, b'*', 2 * fields.clone().count());
    fields.flatten().for_each(|word| put_bulk(out, word));
}

fn put_in_resp(out: &mut Output, entry: Entry<'_>, shown: ReplyFormat, kind: Kind, resp3: bool) {
    let Entry { first, second } = entry;
    if shown == ReplyFormat::Nested || shown == ReplyFormat::Pairs && resp3 {
        put_header(out, b'*', 2);
    }
    if shown != ReplyFormat::Values {
        put_bulk(out, first);
    }
    match shown {
        ReplyFormat::Names | ReplyFormat::Set => {}
        _ if kind != Kind::SortedSet => put_bulk(out, second),
        ReplyFormat::Texts => put_double(out, Score::unpack(second), false),
        _ => put_double(out, Score::unpack(second), resp3),
    }
}

fn put_on_line(out: &mut Output, entry: Entry<'_>, shown: ReplyFormat, kind: Kind) {
    let (Entry { first, second }, out) = (entry, out.own());
    match shown {
        ReplyFormat::Names | ReplyFormat::Set => return put_quoted(out, first),
        ReplyFormat::Values => {}
        _ => {
            put_quoted(out, first);
            out.push(b'=');
        }
    }
    match kind {
        Kind::SortedSet => out.extend_from_slice(Score::unpack(second).to_string().as_bytes()),
        _ => put_quoted(out, second),
    }
}
