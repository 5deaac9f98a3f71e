//! RESP, Redis's serialization protocol: requests are read in place and incrementally, replies are
//! written in version 2 or 3 (<https://redis.io/docs/latest/develop/reference/protocol-spec/>).
//!
//! A request is an array of bulk strings, `*2 $3 GET $1 k`, with CRLF after each part. [`Parser`]
//! remembers its place in an incomplete request, so it reads each word once even if the bytes
//! arrive one at a time. The arguments stay in the receive buffer. Every announced length is
//! checked before use.
//!
//! Two rules are stricter than in Redis, which would continue with a guess: the CRLF after a bulk
//! string must be present, and a length line of more than 32 bytes is refused at once. Not
//! supported: streamed types and attributes. A request that does not begin with `*` is an inline
//! command, see `inline`.
//!
//! In Redis, a word beyond the limits ends the connection. A client that is still sending would
//! then see a broken pipe instead of the reason. Here the rest of the request is read and dropped
//! ([`DiscardedRequest`]), and the client gets an error. That works because the word's length is
//! known.

use nodesync_base::types::{Rejected, Unserved, VALUE_LEN_MAX, parse_integer};
use nodesync_commands::table::{Args, Reply, Span};

use crate::framing::Protocol;
use crate::framing::elements::ElementsWriter;
use crate::framing::number::put_i64;
use crate::framing::output::Output;
use crate::framing::scalars::{put_bulk, put_double, put_header, put_line};

/// The reply of a plain success.
pub const OK: &[u8] = b"+OK\r\n";

/// The longest length line, in bytes. No valid length needs more.
const LENGTH_LINE_BYTES_MAX: usize = 32;

/// The most bytes of a refused request that are read and dropped. A longer one closes the
/// connection.
const DROPPED_BYTES_MAX: usize = 1 << 30;

/// The limits on the lengths that a request announces.
#[derive(Clone, Copy, Debug)]
pub struct RequestLimits {
    /// Most words, the name counted.
    pub arguments_max: usize,
    /// Most bytes of a word.
    pub value_bytes_max: usize,
    /// Returns true if RESTORE's payload follows these words. It may have up to [`VALUE_LEN_MAX`]
    /// bytes.
    pub precedes_payload: fn(Args<'_>) -> bool,
    /// Most bytes of the whole request.
    pub request_bytes_max: usize,
    /// How errors describe a length beyond the limits: `unauthenticated` before AUTH, otherwise
    /// `invalid`, as in Redis.
    pub complaint: &'static str,
    /// True if the connection stays open after a word that is too long.
    pub survives_long_words: bool,
}

/// An invalid request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BadRequest {
    /// A protocol error, with its text. The bytes after the error cannot be parsed.
    Broken(String),
    /// A word is too long, or makes the request too long. The words before it are known.
    TooLong(TooLong),
}

/// The length and the position of a word that is too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooLong {
    /// The length of the word.
    pub len: usize,
    /// The number of bytes of the request before the word.
    pub at: usize,
    /// The number of words after the long word.
    pub behind: usize,
}

impl From<String> for BadRequest {
    fn from(text: String) -> BadRequest {
        BadRequest::Broken(text)
    }
}

/// Reads one request at a time from the front of the unread bytes.
#[derive(Debug, Default)]
pub struct Parser {
    /// The number of parsed bytes of the request.
    at: usize,
    /// The number of missing words. Unknown until the `*` line is complete.
    missing: Option<usize>,
    /// The length of the next word with its `$` line and its CRLF; 0 until that line is complete.
    awaited_len: usize,
}

impl Parser {
    /// Continues to parse the first request in `unread`, and puts its words into `spans`.
    ///
    /// Returns the request's length once it is complete, or `None` if bytes are missing. A request
    /// without words (`*0`, an empty line) has a length and no spans. Without new bytes the result
    /// stays the same.
    ///
    /// # Errors
    /// The request is malformed or too long. `spans` has the words before the error.
    pub fn poll(
        &mut self,
        unread: &[u8],
        spans: &mut Vec<Span>,
        bounds: &RequestLimits,
    ) -> Result<Option<usize>, BadRequest> {
        let parsed = match self.parse(unread, spans, bounds) {
            // Look for RESTORE only after a word was too long, so that other requests pay nothing.
            Err(BadRequest::TooLong(_)) if (bounds.precedes_payload)(Args::new(unread, spans)) => {
                self.parse_payload(unread, spans, bounds)
            }
            parsed => parsed,
        };
        parsed.map_err(|bad| {
            self.reset(); // the same bytes give the same error again
            match bad {
                // The first word is the command's name. If even the name is too long, there is no
                // command to refuse.
                BadRequest::TooLong(word) if !bounds.survives_long_words || spans.is_empty() => {
                    BadRequest::Broken(bounds.complain(word))
                }
                bad => bad,
            }
        })
    }

    /// Parses again from the word that was too long, with the larger limit of a payload.
    #[cold]
    fn parse_payload(
        &mut self,
        unread: &[u8],
        spans: &mut Vec<Span>,
        bounds: &RequestLimits,
    ) -> Result<Option<usize>, BadRequest> {
        self.parse(unread, spans, &RequestLimits { value_bytes_max: VALUE_LEN_MAX, ..*bounds })
    }

    #[inline(always)] // as for a single caller: the second one is cold
    fn parse(
        &mut self,
        unread: &[u8],
        spans: &mut Vec<Span>,
        bounds: &RequestLimits,
    ) -> Result<Option<usize>, BadRequest> {
        let mut missing = match self.missing {
            Some(missing) => missing,
            None => {
                spans.clear();
                match self.begin(unread, bounds)? {
                    Some(count) => count,
                    None => return Ok(None),
                }
            }
        };
        let mut at = self.at;
        while missing > 0
            && let Some(span) = whole_word(unread, at, bounds)
        {
            spans.push(span);
            (at, missing) = (span.end() + 2, missing - 1);
        }
        *self = Parser { at, missing: Some(missing), awaited_len: 0 };
        if missing == 0 {
            return Ok(Some(at));
        }
        self.awaited_len = awaited_len(unread, at, bounds, missing - 1)?;
        Ok(None)
    }

    /// Prepares for the next request. Call it once the current request is consumed.
    pub fn reset(&mut self) {
        *self = Parser::default();
    }

    /// True before the first byte of a request is parsed.
    pub fn is_fresh(&self) -> bool {
        self.at == 0 && self.missing.is_none()
    }

    /// The length of the current request, as far as it is known.
    pub fn needed(&self) -> usize {
        self.at + self.awaited_len
    }

    /// Estimates the length of the whole request from the `words` that are parsed so far.
    pub fn expected(&self, words: usize) -> usize {
        const SAMPLE_WORDS_MIN: usize = 16;
        let missing = self.missing.filter(|_| words >= SAMPLE_WORDS_MIN).unwrap_or(0);
        let rest = self.at.div_ceil(words.max(1)) * missing;
        // Later keys tend to be a digit longer.
        self.needed() + rest + rest / 16
    }

    /// Prepares to drop an incomplete request. Returns the length of its complete words, and its
    /// [`DiscardedRequest`].
    pub fn rest(&self) -> Option<(usize, DiscardedRequest)> {
        Some((self.at, DiscardedRequest { missing: 0, behind: self.missing?, dropped: 0 }))
    }

    /// Reads the `*` line and returns the number of words.
    #[inline(always)]
    fn begin(&mut self, unread: &[u8], bounds: &RequestLimits) -> Result<Option<usize>, String> {
        let count = match unread {
            [] => return Ok(None),
            // redis-cli --pipe sends line breaks between requests: each is an empty request.
            [b'\r' | b'\n', ..] => {
                self.at = 1;
                return Ok(Some(0));
            }
            [b'*', line @ ..] => length_line(line),
            [other, ..] => return Err(unexpected('*', *other)),
        };
        match count {
            LengthLine::Incomplete => Ok(None),
            LengthLine::TooLong => Err("too big mbulk count string".into()),
            LengthLine::Is(count, len) => match usize::try_from(count) {
                // Refuse the count before the spans of that many words cost memory.
                Ok(count) if count > bounds.arguments_max => {
                    Err(format!("{} multibulk length", bounds.complaint))
                }
                count => {
                    self.at = 1 + len;
                    // As in Redis, a negative count is an empty request.
                    Ok(Some(count.unwrap_or(0)))
                }
            },
            LengthLine::NoNumber => Err("invalid multibulk length".into()),
        }
    }
}

impl RequestLimits {
    /// The text of the protocol error for a word that is too long.
    fn complain(&self, word: TooLong) -> String {
        match word.len > self.value_bytes_max {
            true => format!("{} bulk length", self.complaint),
            false => format!("request longer than {} bytes", self.request_bytes_max),
        }
    }
}

/// The rest of a refused request, to be read and dropped.
#[derive(Debug)]
pub struct DiscardedRequest {
    /// The missing bytes of the current word, including its CRLF.
    missing: usize,
    /// The number of words after the current word.
    behind: usize,
    dropped: usize,
}

impl DiscardedRequest {
    /// The rest of a request, beginning with the word that is too long.
    pub fn new(TooLong { len, behind, .. }: TooLong) -> DiscardedRequest {
        DiscardedRequest { missing: len + 2, behind, dropped: 0 }
    }

    /// True once the whole rest is dropped.
    pub fn is_over(&self) -> bool {
        self.missing == 0 && self.behind == 0
    }

    /// Returns the number of unread bytes that belong to the rest, and must be dropped.
    ///
    /// # Errors
    /// The text of a protocol error.
    pub fn poll(&mut self, unread: &[u8]) -> Result<usize, String> {
        let bounds = RequestLimits {
            arguments_max: 0,
            value_bytes_max: VALUE_LEN_MAX,
            precedes_payload: |_| false,
            request_bytes_max: usize::MAX,
            complaint: "invalid",
            survives_long_words: false,
        };
        let mut at = 0;
        loop {
            let len = self.missing.min(unread.len() - at);
            (self.missing, at) = (self.missing - len, at + len);
            if self.missing > 0 || self.behind == 0 {
                break;
            }
            let Some((len, line_len)) = bulk_line(&unread[at..], &bounds)? else { break };
            (self.missing, self.behind, at) = (len + 2, self.behind - 1, at + line_len);
        }
        self.dropped += at;
        if self.dropped > DROPPED_BYTES_MAX {
            return Err(format!("request longer than {DROPPED_BYTES_MAX} bytes"));
        }
        Ok(at)
    }
}

/// The word whose `$` line is at `at`, if it is complete, valid and within the bounds.
#[inline(always)]
fn whole_word(unread: &[u8], at: usize, bounds: &RequestLimits) -> Option<Span> {
    let [b'$', line @ ..] = unread.get(at..)? else { return None };
    let LengthLine::Is(len, line_len) = length_line(line) else { return None };
    let len = usize::try_from(len).ok().filter(|len| *len <= bounds.value_bytes_max)?;
    let [b'\r', b'\n', ..] = line.get(line_len..)?.get(len..)? else { return None };
    let start = at + 1 + line_len;
    (start + len + 2 <= bounds.request_bytes_max).then(|| Span::new(start, start + len))
}

/// The length that the incomplete word at `at` will have, with its `$` line and its CRLF.
///
/// Returns 0 if the length is not known yet. The word must not be a [`whole_word`]. `behind` is the
/// number of words after it.
///
/// # Errors
/// The word is malformed or too long, so further bytes cannot complete it.
#[cold]
fn awaited_len(
    unread: &[u8],
    at: usize,
    bounds: &RequestLimits,
    behind: usize,
) -> Result<usize, BadRequest> {
    let Some((len, line_len)) = bulk_line(&unread[at..], bounds)? else { return Ok(0) };
    let end = at + line_len + len + 2;
    if len > bounds.value_bytes_max || end > bounds.request_bytes_max {
        return Err(BadRequest::TooLong(TooLong { len, at: at + line_len, behind }));
    }
    if end <= unread.len() {
        return Err(String::from("expected CRLF after a bulk string").into());
    }
    Ok(end - at)
}

/// Reads a `$` line. Returns the lengths of the word and of the line. A word beyond
/// [`VALUE_LEN_MAX`], which no node may store, is an error.
fn bulk_line(rest: &[u8], bounds: &RequestLimits) -> Result<Option<(usize, usize)>, String> {
    let line = match rest {
        [] => return Ok(None),
        [b'$', line @ ..] => line,
        [other, ..] => return Err(unexpected('$', *other)),
    };
    let (number, line_len) = match length_line(line) {
        LengthLine::Incomplete => return Ok(None),
        LengthLine::TooLong => return Err("too big bulk count string".into()),
        LengthLine::Is(number, line_len) => (number, line_len),
        LengthLine::NoNumber => return Err("invalid bulk length".into()),
    };
    let len = usize::try_from(number).map_err(|_| String::from("invalid bulk length"))?;
    // Check the announced length, to refuse a long word before its bytes arrive.
    if len > VALUE_LEN_MAX.max(bounds.value_bytes_max) {
        return Err(format!("{} bulk length", bounds.complaint));
    }
    Ok(Some((len, 1 + line_len)))
}

/// The result of parsing a `*` or `$` line, after its marker.
enum LengthLine {
    Incomplete,
    TooLong,
    NoNumber,
    /// The number, and the length of the line with its CRLF.
    Is(i64, usize),
}

#[inline(always)] // the call would cost more than a short line
fn length_line(line: &[u8]) -> LengthLine {
    // Nearly every length is below 100, and a request has one for each word.
    match *line {
        [ones @ b'0'..=b'9', b'\r', b'\n', ..] => LengthLine::Is((ones - b'0').into(), 3),
        [tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', ..] => {
            LengthLine::Is(((tens - b'0') * 10 + (ones - b'0')).into(), 4)
        }
        _ => any_length_line(line),
    }
}

#[inline(never)]
fn any_length_line(line: &[u8]) -> LengthLine {
    let window = &line[..line.len().min(LENGTH_LINE_BYTES_MAX)];
    let Some(end) = window.iter().position(|&byte| byte == b'\r' || byte == b'\n') else {
        return if window.len() < LENGTH_LINE_BYTES_MAX {
            LengthLine::Incomplete
        } else {
            LengthLine::TooLong
        };
    };
    match line[end..] {
        [b'\r'] => LengthLine::Incomplete,
        [b'\r', b'\n', ..] => match parse_integer(&line[..end]) {
            Some(number) => LengthLine::Is(number, end + 2),
            None => LengthLine::NoNumber,
        },
        _ => LengthLine::NoNumber,
    }
}

fn unexpected(expected: char, got: u8) -> String {
    format!("expected '{expected}', got '{}'", got.escape_ascii())
}

/// Appends `reply` in RESP3 if `resp3`, else in RESP2.
pub fn write(out: &mut Output, reply: &Reply, resp3: bool) {
    match reply {
        Reply::Simple("OK") => out.extend_from_slice(OK),
        Reply::Simple(text) => put_line(out, b'+', text),
        Reply::Status(text) => put_line(out, b'+', text),
        Reply::Error(text) => put_line(out, b'-', text),
        Reply::Unserved(unserved) => put_line(out, b'-', &unserved_text(unserved)),
        Reply::Loading(reason) => put_line(out, b'-', &loading_text(reason)),
        Reply::Integer(number) => {
            out.push(b':');
            put_i64(out.own(), *number);
            out.extend_from_slice(b"\r\n");
        }
        Reply::BigNumber(digits) if resp3 => put_line(out, b'(', digits),
        Reply::Decimal(digits) if resp3 => put_line(out, b',', digits),
        Reply::BigNumber(digits) | Reply::Decimal(digits) => put_bulk(out, digits.as_bytes()),
        Reply::Boolean(yes) if resp3 => {
            out.extend_from_slice(if *yes { b"#t\r\n" } else { b"#f\r\n" });
        }
        Reply::Boolean(yes) => out.extend_from_slice(if *yes { b":1\r\n" } else { b":0\r\n" }),
        Reply::Bulk(value) => {
            put_header(out, b'$', value.len());
            out.put_value(value);
            out.extend_from_slice(b"\r\n");
        }
        Reply::Streamed(string) => put_bulk(out, &string.to_value()),
        Reply::Text(text) => put_bulk(out, text.as_bytes()),
        Reply::Double(number) => put_double(out, *number, resp3),
        Reply::Elements(elements) => {
            let protocol = if resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
            let mut writer = ElementsWriter::resp(elements.clone(), out, resp3);
            writer.write_on(out, protocol, usize::MAX);
        }
        Reply::Null => out.extend_from_slice(if resp3 { b"_\r\n" } else { b"$-1\r\n" }),
        Reply::NullArray => out.extend_from_slice(if resp3 { b"_\r\n" } else { b"*-1\r\n" }),
        Reply::Array(items) => put_items(out, b'*', items, resp3),
        Reply::Set(items) => put_items(out, if resp3 { b'~' } else { b'*' }, items, resp3),
        Reply::Push(items) => put_items(out, if resp3 { b'>' } else { b'*' }, items, resp3),
        Reply::Deferred(deferred) => write(out, &deferred.load(), resp3),
        Reply::Remote(_) => unreachable!("`PartialReply` relays a remote reply"),
        Reply::Several(replies) => replies.iter().for_each(|reply| write(out, reply, resp3)),
        Reply::Keyed(items) if resp3 => {
            put_header(out, b'%', items.len() / 2);
            items.iter().for_each(|item| write(out, item, resp3));
        }
        Reply::Keyed(items) => write(out, &Reply::pairs(items), resp3),
        Reply::ByProtocol(both) => write(out, &both[usize::from(resp3)], resp3),
        Reply::Map(pairs) => {
            let (marker, len) = if resp3 { (b'%', pairs.len()) } else { (b'*', 2 * pairs.len()) };
            put_header(out, marker, len);
            for (name, value) in pairs {
                write(out, name, resp3);
                write(out, value, resp3);
            }
        }
        Reply::Verbatim(text) if resp3 => {
            put_header(out, b'=', text.len() + 4);
            out.extend_from_slice(b"txt:");
            out.extend_from_slice(text.as_bytes());
            out.extend_from_slice(b"\r\n");
        }
        Reply::Verbatim(text) => put_bulk(out, text.as_bytes()),
    }
}

/// The error text of a request without a result. It says whether the command was certainly not
/// done, or may have been done.
pub fn unserved_text(unserved: &Unserved) -> String {
    let code = Reply::code(unserved);
    // Clients compare these texts with Redis's, so add nothing to them.
    if unserved.is_oom() || *unserved == Unserved::Rejected(Rejected::ReadOnly) {
        return format!("{code} {unserved}");
    }
    format!("{code} {unserved}: {}", Reply::consequence(unserved))
}

/// The error text of a [`Reply::Loading`].
pub fn loading_text(reason: &str) -> String {
    format!("LOADING {reason}: the command was not done")
}

fn put_items(out: &mut Output, marker: u8, items: &[Reply], resp3: bool) {
    put_header(out, marker, items.len());
    for item in items {
        write(out, item, resp3);
    }
}
