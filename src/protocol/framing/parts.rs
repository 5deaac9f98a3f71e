//! Writes a long reply in parts, as the client reads it.
//!
//! MGET can name one value a million times, and KEYS can list every key. Encoded at once, such a
//! reply would need far more memory than the rest of its connection. So [`PartialReply`] keeps a
//! stack of unfinished lists and strings, whose items share the store's values, and encodes only
//! while the output has space. The line protocol also needs parts for one long string, because
//! escaping copies it. The bytes on the wire are the same as without parts.
//!
//! Three kinds of reply need more than encoding:
//!
//! - A *deferred* read is evaluated only when its turn in the output comes.
//! - A *cold* reply has data on disk. A reader thread writes it, one *window* of bytes at a time,
//!   so that the client's thread never waits for the disk.
//! - A *remote* reply is encoded by another node, and only relayed here.

use std::borrow::Cow;
use std::{iter, vec};

use nodesync_base::codec::resumable::Encoder;
use nodesync_base::types::{
    DeferredRead, Failure, Outcome, RemoteReply, Reserved, Streamed, Unknown, Value,
};
use nodesync_base::values::cold;
use nodesync_commands::table::{DeferredReply, Reply, ReplyShape};

use crate::framing::elements::ElementsWriter;
use crate::framing::output::Output;
use crate::framing::{Protocol, line, resp, scalars};

/// The line protocol escapes a string in pieces of this many bytes.
///
/// In a list, a longer string is always quoted, because finding blanks would take a pass over all
/// of it.
const TEXT_BYTES: usize = 64 << 10;

/// A list of at most this many numbers is written at once, even into a full output.
const SHORT_LIST_LEN: usize = 16;

/// A reader thread writes this many bytes of a cold reply at a time.
const COLD_WINDOW_BYTES: usize = 256 << 10;

/// The approximate memory of the pages that a cold reply has loaded.
const COLD_PAGES_BYTES: usize = 1 << 20;

/// The unwritten rest of the current reply. Empty between replies.
#[derive(Debug, Default)]
pub struct PartialReply {
    /// The lists and texts that are partly written, the innermost last.
    open: Vec<ReplyPart>,
    protocol: Protocol,
    /// True to hand cold values to a reader thread as a [`ColdReply`], false to read the disk here.
    avoids_disk: bool,
    on_damage: OnDamage,
    /// The codes of errors that arose only during writing, and are not in the statistics yet.
    late_errors: Vec<Cow<'static, str>>,
}

/// What happens when a deferred read meets a damaged block on disk, which the node may still
/// repair.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum OnDamage {
    /// The read's reply is an error.
    #[default]
    Fails,
    /// The writing stops, so that the read can be tried again.
    Stops,
    /// The writing has stopped at a damaged block.
    HasStopped,
}

impl OnDamage {
    /// True if the writing must stop before these outcomes, because one of them is damaged.
    fn stops_at(&mut self, outcomes: &[Outcome]) -> bool {
        if *self != OnDamage::Fails {
            let is_damaged = outcomes.iter().any(Outcome::has_unreadable);
            *self = if is_damaged { OnDamage::HasStopped } else { OnDamage::Stops };
        }
        *self == OnDamage::HasStopped
    }
}

#[derive(Debug)]
enum ReplyPart {
    Items {
        items: vec::IntoIter<Reply>,
        /// True if a blank precedes the next item.
        is_separated: bool,
        end: &'static [u8],
    },
    Text {
        value: Value,
        at: usize,
        is_quoted: bool,
        end: &'static [u8],
    },
    /// Entries of a collection, and the end of their list.
    Elements(ElementsWriter, &'static [u8]),
    /// The several replies to one command.
    Several(vec::IntoIter<Reply>),
    Streamed(StreamedWriter),
    /// A reply whose bytes the connection gets from another node.
    Remote(RemoteReply),
    /// A reply or an item with cold pages. `None` while a reader thread has it.
    Cold(Option<Box<ColdReply>>),
    Deferred(Box<DeferredWriter>),
    /// The reply's working memory, which is released when the output has space again.
    Reserved(Reserved),
}

/// A read that is evaluated once the output has space.
#[derive(Debug)]
struct DeferredWriter {
    reply: DeferredReply,
    /// The reply's shape. `None` if the read is an item of a list.
    shape: Option<ReplyShape>,
    /// The number of items written so far, if the read loads its items in windows.
    written: usize,
}

/// The rest of a string that is encoded as the client reads it.
#[derive(Debug)]
struct StreamedWriter {
    string: Streamed,
    encoder: Encoder,
    end: &'static [u8],
}

impl StreamedWriter {
    /// Writes the next piece of the string. True if that piece was the last.
    fn write_on(&mut self, out: &mut Output, protocol: Protocol) -> bool {
        let is_quoted = self.end == b"\"";
        let len = self.encoder.advance(TEXT_BYTES, &mut |piece| match protocol {
            Protocol::Line => scalars::put_text(out.own(), piece, is_quoted),
            _ => out.extend_from_slice(piece),
        });
        if len < TEXT_BYTES {
            out.extend_from_slice(self.end);
        }
        len < TEXT_BYTES
    }
}

/// The rest of a reply, or of a list item, that needs the disk. A reader thread writes it in
/// windows.
#[derive(Debug)]
pub struct ColdReply {
    /// The reply, until its first window is written. An item of a list has no shape.
    unwritten: Option<(Option<ReplyShape>, Reply)>,
    parts: PartialReply,
    window: Output,
}

impl ColdReply {
    /// The deferred read that the next window evaluates.
    fn next_read(&self) -> Option<&DeferredRead> {
        if let Some((_, Reply::Deferred(deferred))) = &self.unwritten {
            return Some(&deferred.read);
        }
        self.parts.open.iter().find_map(|part| match part {
            ReplyPart::Deferred(writer) => Some(&writer.reply.read),
            _ => None,
        })
    }

    /// The approximate memory of the whole values that the next window loads.
    pub fn load_bytes(&self) -> usize {
        self.next_read().map_or(0, |read| read.load_bytes())
    }

    /// True if writing has stopped at a damaged block. Try the window again after a pause.
    pub fn awaits_repair(&self) -> bool {
        self.parts.on_damage == OnDamage::HasStopped
    }

    /// Stops waiting for repairs: from here on, a damaged value becomes an error reply.
    pub fn end_repair_wait(&mut self) {
        self.parts.on_damage = OnDamage::Fails;
    }

    /// True if the next window may take a pass over a whole value.
    pub fn is_long(&self) -> bool {
        matches!(self.unwritten, Some((_, Reply::Streamed(_))))
            || self.next_read().is_some_and(|read| read.is_long())
    }

    /// Reads the disk, and writes the next window.
    ///
    /// A damaged block in the first window turns the reply into an error. In a later window it
    /// makes this method return false, because the client already has a part of the reply.
    pub fn write_window(&mut self) -> bool {
        let Some((shape, reply)) = self.unwritten.take() else {
            return cold::catch(|| self.parts.write_on(&mut self.window, COLD_WINDOW_BYTES))
                .is_ok();
        };
        if cold::catch(|| self.begin(shape, reply)).is_err() {
            (self.parts.open, self.window) = (Vec::new(), Output::default());
            self.begin(shape, Reply::of_failure(Failure::Unreadable));
        }
        true
    }

    /// Turns the reply into an error, because there is no memory for its values. False if the reply
    /// has begun already.
    pub fn give_up(&mut self) -> bool {
        let Some((shape, _)) = self.unwritten.take() else { return false };
        // Say UNKNOWN: an error that means "not done" would invite the client to repeat the writes
        // that came with this read.
        self.begin(shape, Reply::of_failure(Failure::Unserved(Unknown::Dropped.into())));
        true
    }

    /// Takes the codes of the errors in the latest window, for the statistics.
    pub fn take_errors(&mut self) -> Vec<Cow<'static, str>> {
        std::mem::take(&mut self.parts.late_errors)
    }

    fn begin(&mut self, shape: Option<ReplyShape>, reply: Reply) {
        let (parts, out) = (&mut self.parts, &mut self.window);
        parts.late_errors = Vec::from_iter(reply.error_code());
        match shape {
            Some(shape) => parts.begin_any(out, parts.protocol, (shape, reply), COLD_WINDOW_BYTES),
            None => {
                parts.put_item(out, reply, false);
                parts.write_on(out, COLD_WINDOW_BYTES);
            }
        }
    }
}

impl PartialReply {
    /// A writer for a thread that must not wait for the disk.
    pub fn avoiding_disk() -> PartialReply {
        PartialReply { avoids_disk: true, ..PartialReply::default() }
    }

    /// True if the next bytes come from another node, or from a reader thread.
    pub fn awaits_window(&self) -> bool {
        matches!(self.open.last(), Some(ReplyPart::Remote(_) | ReplyPart::Cold(_)))
    }

    /// True if the next bytes come from a long read that a reader thread has yet to run.
    pub fn awaits_long_read(&self) -> bool {
        matches!(self.open.last(), Some(ReplyPart::Cold(Some(reply))) if reply.is_long())
    }

    /// Takes the cold reply whose bytes come next, until [`PartialReply::return_cold`].
    pub fn take_cold(&mut self) -> Option<Box<ColdReply>> {
        if let Some(ReplyPart::Cold(reply)) = self.open.last_mut() { reply.take() } else { None }
    }

    /// Takes a cold reply back from the reader thread, and appends its new window to `out`.
    pub fn return_cold(&mut self, mut reply: Box<ColdReply>, out: &mut Output) {
        out.append(std::mem::take(&mut reply.window));
        self.open.pop();
        if !reply.parts.is_empty() {
            self.open.push(ReplyPart::Cold(Some(reply)));
        }
    }

    /// True if a reader thread must write this reply. For a list, each item is checked on its own.
    fn is_for_reader(&self, reply: &Reply) -> bool {
        matches!(
            reply,
            Reply::Elements(_) | Reply::Streamed(_) | Reply::Map(_) | Reply::Deferred(_)
        ) && self.avoids_disk
            && reply.is_cold()
    }

    #[cold]
    fn open_cold(&mut self, shape: Option<ReplyShape>, reply: Reply) {
        let parts = PartialReply {
            protocol: self.protocol,
            on_damage: OnDamage::Stops,
            ..PartialReply::default()
        };
        let cold = ColdReply { unwritten: Some((shape, reply)), parts, window: Output::default() };
        self.open.push(ReplyPart::Cold(Some(Box::new(cold))));
    }

    #[cold]
    fn open_deferred(&mut self, out: &mut Output, shape: Option<ReplyShape>, reply: DeferredReply) {
        match (reply.read.item_count(), self.protocol, shape) {
            (None, ..) => {}
            (Some(count), Protocol::Line, Some(_)) => {
                out.extend_from_slice(line::list_label(count));
                self.open(Vec::new(), false, b"\n");
            }
            (Some(_), Protocol::Line, None) => {
                out.push(b'[');
                self.open(Vec::new(), false, b"]");
            }
            (Some(count), ..) => scalars::put_header(out, b'*', count),
        }
        self.open.push(ReplyPart::Deferred(Box::new(DeferredWriter { reply, shape, written: 0 })));
    }

    /// Evaluates the deferred read that comes next, or its next window. False if it has stopped at
    /// a damaged block.
    #[cold]
    fn evaluate(&mut self, out: &mut Output, bytes_max: usize) -> bool {
        let Some(ReplyPart::Deferred(writer)) = self.open.last_mut() else { return true };
        let (read, shape, first) = (&writer.reply.read, writer.shape, writer.written);
        let count = read.item_count();
        let mut outcomes = if count.is_some() { read.items(first) } else { vec![read.outcome()] };
        if self.on_damage.stops_at(&outcomes) {
            return false;
        }
        if let Some(count) = count {
            writer.written += outcomes.len();
            self.open.pop_if(|_| first + outcomes.len() == count);
            let is_separated = first > 0 || shape.is_some();
            let items: Vec<Reply> = outcomes.into_iter().map(Reply::of).collect();
            self.late_errors.extend(items.iter().filter_map(Reply::error_code));
            self.open(items, is_separated, b"");
            return true;
        }
        let reply = (writer.reply.format)(outcomes.remove(0));
        self.late_errors.extend(reply.error_code());
        self.open.pop();
        match shape {
            Some(shape) => self.begin_any(out, self.protocol, (shape, reply), bytes_max),
            None => self.put_item(out, reply, false),
        }
        true
    }

    /// True if no reply is partly written.
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// The remote reply whose bytes come next.
    pub fn remote(&self) -> Option<&RemoteReply> {
        if let Some(ReplyPart::Remote(handle)) = self.open.last() { Some(handle) } else { None }
    }

    /// Continues after a remote reply is fully relayed.
    pub fn end_remote(&mut self) {
        self.open.pop_if(|part| matches!(part, ReplyPart::Remote(_)));
    }

    /// Writes `reply`. If it is long, writes as much as `out` has space for below `bytes_max`.
    #[inline]
    pub fn begin(
        &mut self,
        out: &mut Output,
        protocol: Protocol,
        (shape, reply): (ReplyShape, Reply),
        bytes_max: usize,
    ) {
        debug_assert!(self.is_empty(), "one reply after the other");
        // The fast path: most replies are scalars or short lists of numbers.
        if has_one_part(&reply) && protocol != Protocol::Line {
            return resp::write(out, &reply, protocol == Protocol::Resp3);
        }
        self.begin_any(out, protocol, (shape, reply), bytes_max);
    }

    fn begin_any(
        &mut self,
        out: &mut Output,
        protocol: Protocol,
        (shape, reply): (ReplyShape, Reply),
        bytes_max: usize,
    ) {
        self.protocol = protocol;
        if self.is_for_reader(&reply) {
            return self.open_cold(Some(shape), reply);
        }
        let reply = if protocol == Protocol::Line { in_pairs(reply) } else { reply };
        match (protocol, reply) {
            (Protocol::Line, Reply::Array(items))
                if shape != ReplyShape::Nodes && !are_names(&items) =>
            {
                out.extend_from_slice(line::list_label(items.len()));
                self.open(items, true, b"\n");
            }
            (Protocol::Line, Reply::Bulk(value)) if value.len() > TEXT_BYTES => {
                out.extend_from_slice(b"VALUE: ");
                self.open.push(ReplyPart::Text { value, at: 0, is_quoted: false, end: b"\n" });
            }
            (Protocol::Line, Reply::Streamed(string)) => {
                out.extend_from_slice(b"VALUE: ");
                self.open_streamed(string, b"\n");
            }
            (Protocol::Line, Reply::Elements(elements)) => {
                out.extend_from_slice(line::list_label(elements.count));
                let writer = ElementsWriter::line(elements, true);
                self.open.push(ReplyPart::Elements(writer, b"\n"));
            }
            (_, Reply::Several(replies)) => self.open.push(ReplyPart::Several(replies.into_iter())),
            (_, Reply::Remote(handle)) => self.open.push(ReplyPart::Remote(handle)),
            (_, Reply::Deferred(deferred)) => self.open_deferred(out, Some(shape), deferred),
            (Protocol::Line, reply) => line::write(out.own(), shape, &reply),
            (_, reply) => self.put_resp(out, reply),
        }
        self.write_on(out, bytes_max);
    }

    /// Continues until the reply is complete or `out` holds `bytes_max`.
    pub fn write_on(&mut self, out: &mut Output, bytes_max: usize) {
        while let Some(part) = self.open.last_mut() {
            match part {
                // Write the end even into a full output: it is short, and waiting would cost one
                // more flush.
                ReplyPart::Items { items, end, .. } if items.as_slice().is_empty() => {
                    out.extend_from_slice(end);
                    self.open.pop();
                }
                ReplyPart::Text { value, at, end, .. } if *at == value.len() => {
                    out.extend_from_slice(end);
                    self.open.pop();
                }
                ReplyPart::Several(replies) if replies.as_slice().is_empty() => _ = self.open.pop(),
                ReplyPart::Elements(writer, end) => {
                    if !writer.write_on(out, self.protocol, bytes_max) {
                        return;
                    }
                    out.extend_from_slice(end);
                    self.open.pop();
                }
                ReplyPart::Remote(_) | ReplyPart::Cold(_) => return,
                _ if out.len() >= bytes_max => return,
                ReplyPart::Reserved(_) => _ = self.open.pop(),
                ReplyPart::Deferred(_) => {
                    if !self.evaluate(out, bytes_max) {
                        return;
                    }
                }
                ReplyPart::Streamed(writer) => {
                    if writer.write_on(out, self.protocol) {
                        self.open.pop();
                    }
                }
                ReplyPart::Several(replies) => match replies.next() {
                    Some(reply) if self.protocol == Protocol::Line => {
                        line::write(out.own(), ReplyShape::Plain, &reply);
                    }
                    Some(reply) => self.put_resp(out, reply),
                    None => {}
                },
                ReplyPart::Items { items, is_separated, .. } => {
                    let is_separated = std::mem::replace(is_separated, true);
                    let Some(item) = items.next() else { continue };
                    self.put_item(out, item, is_separated);
                }
                ReplyPart::Text { value, at, is_quoted, .. } => {
                    let rest = value.content().pieces(*at).next().unwrap_or_default();
                    let part = &rest[..rest.len().min(TEXT_BYTES)];
                    scalars::put_text(out.own(), part, *is_quoted);
                    *at += part.len();
                }
            }
        }
    }

    #[inline(always)] // a call would cost each item of a list
    fn put_item(&mut self, out: &mut Output, item: Reply, is_separated: bool) {
        let is_line = self.protocol == Protocol::Line;
        if is_line && is_separated {
            out.push(b' ');
        }
        if self.is_for_reader(&item) {
            self.open_cold(None, item);
        } else if is_line {
            self.put_line_item(out, item);
        } else {
            self.put_resp(out, item);
        }
    }

    fn open(&mut self, items: Vec<Reply>, is_separated: bool, end: &'static [u8]) {
        self.open.push(ReplyPart::Items { items: items.into_iter(), is_separated, end });
    }

    fn open_streamed(&mut self, string: Streamed, end: &'static [u8]) {
        self.open.push(ReplyPart::Streamed(StreamedWriter {
            encoder: string.encoder(),
            string,
            end,
        }));
    }

    fn put_resp(&mut self, out: &mut Output, reply: Reply) {
        let resp3 = self.protocol == Protocol::Resp3;
        match reply {
            Reply::Keyed(items) if resp3 => {
                scalars::put_header(out, b'%', items.len() / 2);
                self.open(items, false, b"");
            }
            // Write a cold map item by item: XINFO STREAM FULL may have more entries than fit into
            // memory.
            Reply::Map(pairs)
                if !self.avoids_disk && pairs.iter().any(|(_, value)| value.is_cold()) =>
            {
                let items = pairs.into_iter().flat_map(<[Reply; 2]>::from).collect();
                self.put_resp(out, if resp3 { Reply::Keyed(items) } else { Reply::Array(items) });
            }
            keyed @ Reply::Keyed(_) => self.put_resp(out, in_pairs(keyed)),
            Reply::Array(items) if !are_names(&items) => {
                scalars::put_header(out, b'*', items.len());
                self.open(items, false, b"");
            }
            Reply::Elements(elements) => {
                let writer = ElementsWriter::resp(elements, out, resp3);
                self.open.push(ReplyPart::Elements(writer, b""));
            }
            Reply::Streamed(string) => {
                scalars::put_header(out, b'$', string.len());
                self.open_streamed(string, b"\r\n");
            }
            Reply::Remote(handle) => self.open.push(ReplyPart::Remote(handle)),
            Reply::Deferred(deferred) => self.open_deferred(out, None, deferred),
            other => resp::write(out, &other, resp3),
        }
    }

    fn put_line_item(&mut self, out: &mut Output, item: Reply) {
        match in_pairs(item) {
            Reply::Array(items) if !are_names(&items) => {
                out.push(b'[');
                self.open(items, false, b"]");
            }
            Reply::Elements(elements) => {
                out.push(b'[');
                self.open.push(ReplyPart::Elements(ElementsWriter::line(elements, false), b"]"));
            }
            Reply::Bulk(value) if value.len() > TEXT_BYTES => {
                out.push(b'"');
                self.open.push(ReplyPart::Text { value, at: 0, is_quoted: true, end: b"\"" });
            }
            Reply::Streamed(string) if string.len() > TEXT_BYTES => {
                out.push(b'"');
                self.open_streamed(string, b"\"");
            }
            Reply::Deferred(deferred) => self.open_deferred(out, None, deferred),
            other => line::put_value(out.own(), &other),
        }
    }

    /// Holds working memory until the rest of the reply is written. The output must be full.
    pub fn hold(&mut self, mut reserved: Reserved) {
        reserved.merge(self.take_reserved());
        self.open.insert(0, ReplyPart::Reserved(reserved));
    }

    /// Takes back the memory that [`PartialReply::hold`] was given.
    pub fn take_reserved(&mut self) -> Reserved {
        let Some(ReplyPart::Reserved(held)) = self.open.first_mut() else {
            return Reserved::default();
        };
        let reserved = std::mem::take(held);
        self.open.remove(0);
        reserved
    }

    /// The memory of the unwritten rest, without shared values.
    pub fn own_bytes(&self) -> usize {
        let items = |part: &ReplyPart| match part {
            // The allocation lives until the last item is written.
            ReplyPart::Items { items, .. } => size_of_val(items.as_slice()),
            ReplyPart::Text { .. }
            | ReplyPart::Elements(..)
            | ReplyPart::Remote(_)
            | ReplyPart::Reserved(_) => 0,
            // An estimate of the encoder's buffers.
            ReplyPart::Streamed(_) => TEXT_BYTES,
            ReplyPart::Cold(Some(cold)) if cold.unwritten.is_none() => COLD_PAGES_BYTES,
            ReplyPart::Cold(_) | ReplyPart::Deferred(_) => 0,
            // Each reply confirms a subscription, in a list of three items.
            ReplyPart::Several(replies) => 4 * size_of_val(replies.as_slice()),
        };
        self.open.iter().map(items).sum()
    }

    /// Calls `visit` for each shared value in the unwritten rest.
    pub fn for_each_share(&self, visit: &mut impl FnMut(&Value)) {
        for part in &self.open {
            match part {
                ReplyPart::Items { items, .. } => {
                    items.as_slice().iter().for_each(|item| item.for_each_share(visit));
                }
                ReplyPart::Text { value, .. } => visit(value),
                ReplyPart::Streamed(writer) => visit(writer.string.source()),
                ReplyPart::Remote(_) | ReplyPart::Reserved(_) => {}
                ReplyPart::Cold(None) => {}
                ReplyPart::Deferred(writer) => writer.reply.read.for_each_share(visit),
                ReplyPart::Cold(Some(cold)) => {
                    cold.unwritten.iter().for_each(|(_, reply)| reply.for_each_share(visit));
                    cold.parts.for_each_share(visit);
                }
                ReplyPart::Elements(writer, _) => writer.rest().of.iter().for_each(&mut *visit),
                ReplyPart::Several(replies) => {
                    replies.as_slice().iter().for_each(|reply| reply.for_each_share(visit));
                }
            }
        }
    }
}

/// Converts a [`Reply::Keyed`] to a list of pairs, without a copy. Other replies stay as they are.
fn in_pairs(reply: Reply) -> Reply {
    let Reply::Keyed(items) = reply else { return reply };
    let mut items = items.into_iter();
    Reply::Array(iter::from_fn(|| Some(Reply::Array(vec![items.next()?, items.next()?]))).collect())
}

/// True if RESP writes a reply without parts: a scalar, or a short list of numbers. The output
/// shares a long string.
#[inline]
fn has_one_part(reply: &Reply) -> bool {
    match reply {
        Reply::Bulk(_) | Reply::Simple(_) | Reply::Integer(_) | Reply::Null => true,
        Reply::Array(items) => items.len() <= SHORT_LIST_LEN && items.iter().all(is_number),
        _ => false,
    }
}

/// True for a number, or a boolean, which RESP2 writes as one.
fn is_number(item: &Reply) -> bool {
    match item {
        Reply::Integer(_) | Reply::Double(_) | Reply::Boolean(_) => true,
        Reply::ByProtocol(both) => both.iter().all(is_number),
        _ => false,
    }
}

/// True for a list of keys. It is written at once, because copies of the keys are smaller than the
/// values that they would keep in memory.
fn are_names(items: &[Reply]) -> bool {
    matches!(items.first(), Some(Reply::Bulk(value)) if value.is_key())
        && !items.iter().any(|item| matches!(item, Reply::Remote(_) | Reply::Deferred(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALUES: usize = 1_000;

    /// An array with small and long values, nulls, and an array inside.
    fn reply() -> Reply {
        let items = (0..VALUES).map(|number| match number % 5 {
            0 => Reply::Null,
            1 => Reply::Array((0..number % 7).map(|n| Reply::Integer(n as i64)).collect()),
            2 => Reply::Bulk(Value::from(vec![b'x'; number % 100 * 300])),
            _ => Reply::Bulk(Value::from(number.to_string().into_bytes())),
        });
        Reply::Array(items.collect())
    }

    /// The bytes of `reply`, read in pieces while at most `bytes_max` may wait, and the length of
    /// the largest output.
    fn written(protocol: Protocol, reply: Reply, bytes_max: usize) -> (Vec<u8>, usize) {
        let (mut parts, mut out) = (PartialReply::default(), Output::default());
        let (mut bytes, mut capacity_max) = (Vec::new(), 0);
        parts.begin(&mut out, protocol, (ReplyShape::Plain, reply), bytes_max);
        loop {
            capacity_max = capacity_max.max(out.own_bytes());
            bytes.extend(out.take());
            if parts.is_empty() {
                return (bytes, capacity_max);
            }
            parts.write_on(&mut out, bytes_max);
        }
    }

    #[test]
    fn a_reply_in_parts_has_the_bytes_of_the_whole_reply() {
        for protocol in [Protocol::Resp2, Protocol::Resp3, Protocol::Line] {
            let mut whole = Output::default();
            match protocol {
                Protocol::Line => line::write(whole.own(), ReplyShape::Plain, &reply()),
                _ => resp::write(&mut whole, &reply(), protocol == Protocol::Resp3),
            }
            let whole = whole.take();
            for bytes_max in [1, 1_000, 100_000, usize::MAX] {
                let (bytes, _) = written(protocol, reply(), bytes_max);
                assert!(bytes == whole, "{protocol:?}, {bytes_max}");
            }
        }
    }

    #[test]
    fn a_list_of_one_value_many_times_never_takes_more_than_the_bound() {
        let value = Value::from(vec![b'v'; 1_000]);
        for protocol in [Protocol::Resp2, Protocol::Line] {
            let reply = Reply::Array(vec![Reply::Bulk(value.clone()); 20_000]);
            let (bytes, capacity_max) = written(protocol, reply, 100_000);
            assert!(bytes.len() > 20_000_000);
            assert!(capacity_max < 250_000, "{capacity_max}");
        }
    }

    #[test]
    fn the_replies_to_one_command_never_take_more_than_the_bound() {
        let reply = |number| Reply::Push(vec![Reply::text("subscribe"), Reply::Integer(number)]);
        for protocol in [Protocol::Resp2, Protocol::Resp3, Protocol::Line] {
            let several = Reply::Several((0..20_000).map(reply).collect());
            let (whole, _) = written(protocol, several.clone(), usize::MAX);
            let (bytes, capacity_max) = written(protocol, several, 1_000);
            assert!(bytes == whole && whole.len() > 300_000, "{protocol:?}");
            assert!(capacity_max < 5_000, "{protocol:?}: {capacity_max}");
        }
    }

    #[test]
    fn a_long_text_on_a_line_is_escaped_in_pieces() {
        let text = b"one\ntwo \"three\\".repeat(1 << 14);
        let reply = Reply::Bulk(Value::from(&text[..]));
        let (bytes, capacity_max) = written(Protocol::Line, reply.clone(), 100_000);
        let mut whole = Vec::new();
        line::write(&mut whole, ReplyShape::Plain, &reply);
        assert!(bytes == whole);
        assert!(capacity_max < 500_000, "{capacity_max}");
        let list = Reply::Array(vec![reply.clone(), reply]);
        let (bytes, capacity_max) = written(Protocol::Line, list.clone(), 100_000);
        whole.clear();
        line::write(&mut whole, ReplyShape::Plain, &list);
        assert!(bytes == whole);
        assert!(capacity_max < 500_000, "{capacity_max}");
    }
}
