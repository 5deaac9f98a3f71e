//! The line protocol lets people use a node with telnet or netcat: one line in, one line out. This
//! file parses its requests and writes its replies.
//!
//! A request ends with LF, CRLF or the end of the client's bytes, and a reply with LF. Empty lines
//! are ignored. Blanks separate words. If the last argument is a value (the command table says so),
//! it is the rest of the line as it stands, also after the consistency prefix WITH. So SET takes no
//! options here. Any other argument that begins with a quote ends at the closing quote, and has the
//! escapes of `redis-cli`. All commands of the table work:
//!
//! | line | reply |
//! |---|---|
//! | `PING` | `PONG` |
//! | `LEADER` | `LEADER 5002`, or `ERROR: Leader unavailable` |
//! | `SET k the rest of the line` | `OK: k set by leader 5002` |
//! | `GET k`, `GETDEL k` | `VALUE: v`, or `ERROR: Key not found` |
//! | `DEL k …`, `UNLINK k …` | `OK: 2 deleted` |
//! | `INCR k`, `EXISTS k …`, `STRLEN k`, `DBSIZE`, … | `VALUE: 3` |
//! | `SETNX k v` | `VALUE: 1`, or `VALUE: 0` if the key was there |
//! | `GETSET k v` | `VALUE: old`, or `VALUE: (nil)` |
//! | `TYPE k` | `VALUE: string`, or `VALUE: none` |
//! | `MGET k …`, `KEYS *`, `TIME`, `ROLE`, `CONFIG GET x` | `VALUES: a b "with blanks" (nil)` |
//! | `SCAN 0` | `VALUES: 17 [a b]`; the number is the cursor of the next SCAN |
//! | `MSET k v …`, `FLUSHALL`, `AUTH password`, `QUIT`, `SELECT 0`, … | `OK` |
//! | `CONSISTENCY` | `VALUE: strong` |
//! | `CONSISTENCY eventual` | `OK: consistency set to eventual` |
//! | `CONSISTENCY other`, `WITH other GET k` | `ERROR: invalid consistency mode` |
//! | `WITH eventual SET k the rest of the line` | the reply of the command |
//! | `NODES` | `NODES {id=5001 …} {id=5002 …}` |
//! | `INFO`, `CLIENT LIST` | `VALUE: # Server \| redis_version:… \| …`, lines joined by bars |
//! | `PUBLISH c the rest of the line` | `VALUE: 2`, the number of listeners |
//! | `SUBSCRIBE c d` | `SUBSCRIBE: c 1` and `SUBSCRIBE: d 2`, a line for each channel |
//! | a message, after SUBSCRIBE | `MESSAGE: c "the rest of the line"` |
//! | `HELP`, `HELP @hash`, `HELP GET` | `HELP: ` and families, commands or arguments |
//! | a command that is not in the table | `ERROR: Invalid command` |
//! | a command with wrong arguments | `ERROR: ` and RESP's text without its `ERR` |
//! | no leader | `ERROR: Leader unavailable` |
//! | no quorum | `FAIL: quorum not reached` |
//! | not done for another reason | `FAIL: too many requests in flight`, … |
//! | perhaps done | `UNKNOWN: no result within the request timeout` |
//!
//! If a `PING`, `AUTH` or `QUIT` ends with CRLF, the reply is that of RESP, `+PONG` or `+OK` with
//! CRLF: the health checks of proxies and `redis-benchmark` send such lines. After any command that
//! no health check sends, the reply to `QUIT` is `OK`.
//!
//! `FAIL` means that nothing was done, `UNKNOWN` that the command may have been done (the two cases
//! of `Unserved`). An *eventual* SET does not wait for the leader, so its reply names the node that
//! accepted it.
//!
//! A reply shows a line feed as `\n` and a carriage return as `\r`; it leaves a backslash as it is,
//! so the original bytes are not always certain. An item of a list is quoted if it has blanks,
//! quotes or brackets in it or more than 64 KiB, and inside the quotes a backslash precedes a quote
//! or a backslash. A program that needs exact bytes speaks RESP.
//!
//! A web page can make a browser send an HTTP request to any port, with command lines of its choice
//! in the body (cross-protocol scripting, as against Redis). So a first line that ends in
//! ` HTTP/1.x`, and any line that begins with the word `POST` or `Host:`, closes the connection
//! without a reply.

use nodesync_base::types::{NodeId, Rejected, Unserved};
use nodesync_commands::table::{Reply, ReplyShape, Span};

use crate::framing::Protocol;
use crate::framing::elements::ElementsWriter;
use crate::framing::number::put_i64;
use crate::framing::output::Output;
use crate::framing::quotes::{OriginalLine, is_quote, unquote_at};
use crate::framing::scalars::{put_escaped, put_quoted};

/// Reads one line at a time from the front of the unread bytes.
#[derive(Debug, Default)]
pub struct LineParser {
    /// The number of bytes that were searched for the line feed.
    scanned: usize,
    /// The result for the current line, cached because the line is unquoted in place and must not
    /// be unquoted twice.
    found: Option<Result<usize, BadLine>>,
    original: OriginalLine,
    /// True if the current line ends with a carriage return.
    pub has_return: bool,
    /// True once a line was consumed. Only the first line can be the request line of HTTP.
    has_first: bool,
}

/// The reason why a line is not a valid request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadLine {
    /// The line is longer than allowed. The connection ends.
    TooLong,
    /// The client speaks HTTP. The connection ends.
    Http,
    /// The line, of this length, has a quote that is not closed, or not followed by a blank.
    Unbalanced(usize),
}

/// What a command takes at the end of its line. Positions count words, and the command's name is
/// word 0.
#[derive(Clone, Copy, Debug)]
pub enum LineTail {
    /// Single words.
    Words,
    /// The rest of the line as one value, from the word at this position on.
    Value(usize),
    /// Another command, whose name is the word at this position.
    Command(usize),
}

impl LineParser {
    /// Parses the line at the front of `unread`, and puts its words into `spans`.
    ///
    /// Returns the length of the line with its line end, or `None` if it is incomplete. An empty
    /// line has no words. Without new bytes the result stays the same. `tail_of` looks up a command
    /// by its name.
    pub fn poll(
        &mut self,
        unread: &mut [u8],
        spans: &mut Vec<Span>,
        bytes_max: usize,
        tail_of: fn(&[u8]) -> LineTail,
    ) -> Result<Option<usize>, BadLine> {
        if let Some(found) = self.found {
            return found.map(Some);
        }
        // Search at most the length of a valid line, and each byte once.
        let window = &unread[..unread.len().min(bytes_max)];
        let Some(found) = window[self.scanned..].iter().position(|&byte| byte == b'\n') else {
            self.scanned = window.len();
            return if window.len() < bytes_max { Ok(None) } else { Err(BadLine::TooLong) };
        };
        let end = self.scanned + found;
        self.scanned = end;
        let line = &mut unread[..end];
        self.has_return = line.ends_with(b"\r");
        // Cross-protocol scripting: close before any line of the body is executed.
        if !self.has_first && is_http_request_line(without_return(line)) {
            return Err(BadLine::Http);
        }
        self.original.keep(line);
        spans.clear();
        let is_balanced = split(line, spans, tail_of);
        let found = match spans.first() {
            Some(first) if is_http_word(first.of(line)) => Err(BadLine::Http),
            _ if !is_balanced => Err(BadLine::Unbalanced(end + 1)),
            _ => Ok(end + 1),
        };
        self.found = Some(found);
        found.map(Some)
    }

    /// Prepares for the next line. Call it before the line at the front of `unread` is consumed.
    pub fn reset(&mut self, unread: &mut [u8]) {
        self.original.restore(unread);
        *self = LineParser { has_first: true, ..LineParser::default() };
    }
}

fn without_return(line: &mut [u8]) -> &mut [u8] {
    let len = line.len() - usize::from(line.ends_with(b"\r"));
    &mut line[..len]
}

fn is_http_request_line(line: &[u8]) -> bool {
    matches!(line, [.., b' ', b'H', b'T', b'T', b'P', b'/', b'1', b'.', minor]
        if minor.is_ascii_digit())
}

fn is_http_word(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"post") || word.eq_ignore_ascii_case(b"host:")
}

fn is_blank(byte: u8) -> bool {
    byte == b' ' || byte == b'\t'
}

/// Splits a line, without its line feed, into words and removes their quotes.
///
/// If the command takes the rest of the line, that rest is the last word. With unbalanced quotes
/// the result is false, and `spans` has only the first word.
pub fn split(line: &mut [u8], spans: &mut Vec<Span>, tail_of: fn(&[u8]) -> LineTail) -> bool {
    let line = without_return(line);
    let (mut name_at, mut rest_at) = (0, 0);
    let mut at = 0;
    loop {
        at += line[at..].iter().take_while(|&&byte| is_blank(byte)).count();
        if at == line.len() {
            return true;
        }
        let (next, end) = if rest_at > 0 && spans.len() == rest_at {
            (line.len(), line.len())
        } else if !spans.is_empty() && is_quote(line[at]) {
            // A quote within a word is part of it, as in `HSET h f {"a":1}`.
            match unquote_at(line, at, at) {
                Some((next, end)) if line.get(next).is_none_or(|&byte| is_blank(byte)) => {
                    (next, end)
                }
                _ => {
                    spans.truncate(1);
                    return false;
                }
            }
        } else {
            let end = at + line[at..].iter().take_while(|&&byte| !is_blank(byte)).count();
            (end, end)
        };
        // The command decides where the rest of the line begins. After WITH, the name of the
        // command is a later word.
        if spans.len() == name_at {
            match tail_of(&line[at..end]) {
                LineTail::Command(place) => name_at += place,
                LineTail::Value(place) => rest_at = name_at + place,
                LineTail::Words => {}
            }
        }
        spans.push(Span::new(at, end));
        at = next;
    }
}

/// Appends `reply` as one line. `shape` selects the wording of commands such as GET and DEL.
pub fn write(out: &mut Vec<u8>, shape: ReplyShape, reply: &Reply) {
    match (shape, reply) {
        (_, Reply::Several(replies)) => {
            return replies.iter().for_each(|reply| write(out, ReplyShape::Plain, reply));
        }
        (_, Reply::Push(items)) => put_push(out, items),
        (ReplyShape::Lookup, Reply::Null) => out.extend_from_slice(b"ERROR: Key not found"),
        (ReplyShape::Leader, Reply::Null) => out.extend_from_slice(b"ERROR: Leader unavailable"),
        (ReplyShape::Leader, Reply::Integer(_)) => put_scalar(out, "LEADER ", reply),
        (ReplyShape::Nodes, Reply::Array(nodes)) => {
            put_list(out, "NODES", nodes.iter().map(ListItem::One))
        }
        (ReplyShape::Kind, Reply::Simple(_) | Reply::Status(_)) => {
            put_scalar(out, "VALUE: ", reply)
        }
        (ReplyShape::Deleted, Reply::Integer(_)) => {
            put_scalar(out, "OK: ", reply);
            out.extend_from_slice(b" deleted");
        }
        (ReplyShape::Chosen(mode), Reply::Simple(_)) => {
            out.extend_from_slice(b"OK: consistency set to ");
            out.extend_from_slice(mode.as_str().as_bytes());
        }
        (ReplyShape::Status, Reply::Simple(word)) => {
            out.push(b'+');
            out.extend_from_slice(word.as_bytes());
            out.push(b'\r');
        }
        (_, Reply::Simple(word)) => out.extend_from_slice(word.as_bytes()),
        (_, Reply::Status(text)) => out.extend_from_slice(text.as_bytes()),
        (_, Reply::Error(text)) => {
            out.extend_from_slice(b"ERROR: ");
            put_escaped(out, text.strip_prefix("ERR ").unwrap_or(text).as_bytes());
        }
        (_, Reply::Loading(text)) => {
            out.extend_from_slice(b"FAIL: ");
            out.extend_from_slice(text.as_bytes());
        }
        (_, Reply::Unserved(unserved)) => out.extend_from_slice(unserved_text(unserved).as_bytes()),
        (_, Reply::Array(items) | Reply::Set(items)) => {
            put_list(out, "VALUES:", items.iter().map(ListItem::One));
        }
        (_, Reply::Map(pairs)) => {
            put_list(out, "VALUES:", pairs.iter().map(|(name, value)| ListItem::Pair(name, value)));
        }
        (_, Reply::Streamed(string)) => return write(out, shape, &Reply::Bulk(string.to_value())),
        (_, Reply::Deferred(deferred)) => return write(out, shape, &deferred.load()),
        (_, Reply::Remote(_)) => unreachable!("`PartialReply` relays a remote reply"),
        (_, Reply::Keyed(items)) => return write(out, shape, &Reply::pairs(items)),
        (_, Reply::ByProtocol(both)) => return write(out, shape, &both[0]),
        (_, Reply::Elements(_)) => {
            out.extend_from_slice(b"VALUES: ");
            put_value(out, reply);
        }
        (_, Reply::Integer(_) | Reply::Boolean(_) | Reply::Bulk(_) | Reply::Text(_))
        | (_, Reply::Double(_) | Reply::Decimal(_) | Reply::BigNumber(_))
        | (_, Reply::Null | Reply::NullArray | Reply::Verbatim(_)) => {
            put_scalar(out, "VALUE: ", reply)
        }
    }
    out.push(b'\n');
}

/// Appends a push message. Its first item, in capitals, is the label.
fn put_push(out: &mut Vec<u8>, items: &[Reply]) {
    let Some((kind, items)) = items.split_first() else { return };
    let label = out.len();
    put_value(out, kind);
    out[label..].make_ascii_uppercase();
    put_list(out, ":", items.iter().map(ListItem::One));
}

/// Appends the reply to SET. `by` is the node that leads, or for an eventual write the node that
/// accepted it.
pub fn write_stored(out: &mut Vec<u8>, key: &[u8], by: Option<NodeId>) {
    out.extend_from_slice(b"OK: ");
    put_escaped(out, key);
    out.extend_from_slice(b" set");
    if let Some(NodeId(node)) = by {
        out.extend_from_slice(b" by leader ");
        put_i64(out, i64::from(node));
    }
    out.push(b'\n');
}

fn unserved_text(unserved: &Unserved) -> String {
    match unserved {
        Unserved::Rejected(Rejected::NoLeader) => "ERROR: Leader unavailable".into(),
        Unserved::Rejected(reason) => format!("FAIL: {reason}"),
        Unserved::Unknown(reason) => format!("UNKNOWN: {reason}"),
    }
}

/// One element of a list, or one pair of a map.
enum ListItem<'a> {
    One(&'a Reply),
    Pair(&'a Reply, &'a Reply),
}

/// The label that begins a list of `count` items. A blank must precede each item.
pub fn list_label(count: usize) -> &'static [u8] {
    if count == 0 { b"VALUES: (empty)" } else { b"VALUES:" }
}

fn put_list<'a>(
    out: &mut Vec<u8>,
    label: &str,
    items: impl ExactSizeIterator<Item = ListItem<'a>>,
) {
    out.extend_from_slice(label.as_bytes());
    if items.len() == 0 {
        out.extend_from_slice(b" (empty)");
    }
    for item in items {
        out.push(b' ');
        put_list_item(out, &item);
    }
}

fn put_list_item(out: &mut Vec<u8>, item: &ListItem<'_>) {
    match item {
        ListItem::One(value) => put_value(out, value),
        ListItem::Pair(name, value) => {
            put_value(out, name);
            out.push(b'=');
            put_value(out, value);
        }
    }
}

/// Appends a value inside a list: a nested list in brackets, a text in quotes if it needs them.
pub fn put_value(out: &mut Vec<u8>, item: &Reply) {
    match item {
        Reply::Array(items) | Reply::Set(items) | Reply::Push(items) | Reply::Several(items) => {
            put_nested(out, *b"[]", items.iter().map(ListItem::One));
        }
        Reply::Map(pairs) => {
            let pairs = pairs.iter().map(|(name, value)| ListItem::Pair(name, value));
            put_nested(out, *b"{}", pairs);
        }
        Reply::Deferred(deferred) => put_value(out, &deferred.load()),
        Reply::Remote(_) => unreachable!("no list on a line has a remote reply"),
        Reply::Keyed(items) => put_value(out, &Reply::pairs(items)),
        Reply::ByProtocol(both) => put_value(out, &both[0]),
        Reply::Bulk(bytes) => put_quoted(out, bytes),
        Reply::Streamed(string) => put_quoted(out, &string.to_value()),
        Reply::Text(text) => put_quoted(out, text.as_bytes()),
        Reply::Verbatim(text)
        | Reply::Status(text)
        | Reply::BigNumber(text)
        | Reply::Decimal(text) => {
            put_quoted(out, text.as_bytes());
        }
        Reply::Error(text) => put_quoted(out, text.as_bytes()),
        Reply::Loading(text) => put_quoted(out, text.as_bytes()),
        Reply::Unserved(unserved) => put_quoted(out, unserved_text(unserved).as_bytes()),
        Reply::Elements(elements) => {
            let mut whole = Output::default();
            let mut writer = ElementsWriter::line(elements.clone(), false);
            writer.write_on(&mut whole, Protocol::Line, usize::MAX);
            out.push(b'[');
            out.extend_from_slice(&whole.take());
            out.push(b']');
        }
        Reply::Simple(_)
        | Reply::Integer(_)
        | Reply::Double(_)
        | Reply::Boolean(_)
        | Reply::Null
        | Reply::NullArray => {
            put_scalar(out, "", item);
        }
    }
}

fn put_nested<'a>(out: &mut Vec<u8>, brackets: [u8; 2], items: impl Iterator<Item = ListItem<'a>>) {
    out.push(brackets[0]);
    for (index, item) in items.enumerate() {
        if index > 0 {
            out.push(b' ');
        }
        put_list_item(out, &item);
    }
    out.push(brackets[1]);
}

/// Appends `label` and a reply that is not a list.
fn put_scalar(out: &mut Vec<u8>, label: &str, reply: &Reply) {
    out.extend_from_slice(label.as_bytes());
    match reply {
        Reply::Simple(word) => out.extend_from_slice(word.as_bytes()),
        Reply::Integer(number) => put_i64(out, *number),
        Reply::Double(number) => out.extend_from_slice(number.to_string().as_bytes()),
        Reply::Boolean(yes) => out.extend_from_slice(if *yes { b"true" } else { b"false" }),
        Reply::Bulk(bytes) => put_escaped(out, bytes),
        Reply::Text(text) => put_escaped(out, text.as_bytes()),
        Reply::Status(text) | Reply::BigNumber(text) | Reply::Decimal(text) => {
            put_escaped(out, text.as_bytes())
        }
        Reply::Verbatim(text) => {
            let lines = text.lines().filter(|line| !line.is_empty());
            put_escaped(out, lines.collect::<Vec<_>>().join(" | ").as_bytes());
        }
        _ => out.extend_from_slice(b"(nil)"),
    }
}
