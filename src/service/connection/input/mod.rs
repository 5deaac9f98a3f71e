//! A socket delivers bytes in arbitrary pieces, and a client may speak RESP, Redis's inline
//! commands, or NodeSync's *line protocol* (plain text for people and scripts). This module buffers
//! the bytes, detects the protocol from the first of them, and *frames* one request at a time: it
//! finds the request's end and its words, without copying them.

mod first_lines;

use std::time::Duration;

use nodesync_commands::table::{Args, Reply, Span};
use nodesync_protocol::framing::inline::InlineParser;
use nodesync_protocol::framing::input::{IDLE_BYTES, InputBuffer, KEEP_BYTES};
use nodesync_protocol::framing::line::{BadLine, LineParser};
use nodesync_protocol::framing::resp::{BadRequest, DiscardedRequest, Parser, TooLong};
use nodesync_protocol::{ConnState, Protocol, command};

use self::first_lines::{Detection, ProtocolDetector};

/// The received bytes, and the state of their parsers.
///
/// Invariant: the words and the parsers describe only the first unconsumed request. A request that
/// has to wait can therefore be framed again, with the same result. While the rest of a refused
/// request is skipped, there are no words.
#[derive(Default)]
pub(crate) struct RequestReader {
    /// Only the reader consumes these bytes, so that its words and parsers stay in step with them.
    pub(super) input: InputBuffer,
    words: Vec<Span>,
    parser: Parser,
    inline: InlineParser,
    lines: LineParser,
    first_lines: ProtocolDetector,
    /// How long to wait for more lines, while the protocol is still undecided.
    awaits_lines: Option<Duration>,
    /// The rest of a refused request, and the reply to it.
    refused: Option<(DiscardedRequest, Reply)>,
    has_ended: bool,
}

/// Why the bytes at the front of the input are not a valid request.
pub(crate) enum BadFrame {
    /// The connection ends after this reply, if there is one.
    Last(Option<Reply>),
    /// This word of the request is too long. The connection continues after the request.
    TooLong(TooLong),
    /// A line of this length has unbalanced quotes. The connection continues: a person has
    /// mistyped.
    Unbalanced(usize),
}

/// The reply to bytes that cannot be understood.
fn broken(text: impl std::fmt::Display) -> Reply {
    Reply::error(format!("ERR Protocol error: {text}"))
}

impl RequestReader {
    /// The free space for the next read from the socket.
    #[inline]
    pub fn space(&mut self, protocol: Protocol) -> &mut [u8] {
        if self.words.is_empty() {
            self.words.shrink_to(KEEP_BYTES / size_of::<Span>());
        }
        self.input.space(match protocol {
            Protocol::Undecided => self.first_lines.needed(),
            _ => self.parser.needed(),
        })
    }

    /// Ends the input with the line feed that its last line lacks. False if there is no memory.
    pub fn end_last_line(&mut self) -> bool {
        let Some(end) = self.input.space(0).first_mut() else { return false };
        *end = b'\n';
        self.input.filled(1);
        self.has_ended = true;
        true
    }

    /// True after [`RequestReader::end_last_line`].
    #[inline]
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// The number of unconsumed bytes.
    #[inline]
    pub fn len(&self) -> usize {
        self.input.unread().len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.input.unread().is_empty()
    }

    /// Finds the first request in the input. Returns its length if it is complete, with its words
    /// in [`RequestReader::request`].
    #[inline]
    pub fn frame(&mut self, state: &mut ConnState) -> Result<Option<usize>, BadFrame> {
        debug_assert!(!self.is_skipping(), "the input begins within a refused request");
        let unread = self.input.unread();
        // The first byte that is not a line break decides the protocol of the connection.
        if state.profile.protocol == Protocol::Undecided {
            match unread {
                [] => return Ok(None),
                [b'\r' | b'\n', ..] => return Ok(Some(1)),
                [b'*', ..] => state.set_protocol(Protocol::Resp2),
                _ => match self.first_lines.detect(unread, state) {
                    Detection::LineProtocol => state.set_protocol(Protocol::Line),
                    Detection::Inline => state.set_protocol(Protocol::Resp2),
                    Detection::Incomplete => return Ok(None),
                    Detection::Unclear(pause) => {
                        self.awaits_lines = Some(pause);
                        return Ok(None);
                    }
                },
            }
        }
        if state.profile.protocol == Protocol::Line {
            let bytes_max = state.server_info.limits.line_bytes_max;
            let unread = self.input.unread_mut();
            let line = self.lines.poll(unread, &mut self.words, bytes_max, command::tail_of);
            return line.map_err(|bad| match bad {
                BadLine::TooLong => BadFrame::Last(Some(broken("too big inline request"))),
                BadLine::Http => BadFrame::Last(None),
                BadLine::Unbalanced(len) => BadFrame::Unbalanced(len),
            });
        }
        let is_inline = !matches!(unread, [] | [b'*' | b'\r' | b'\n', ..]);
        if is_inline && self.parser.is_fresh() {
            let bytes_max = state.server_info.limits.line_bytes_max;
            let found = self.inline.poll(self.input.unread_mut(), &mut self.words, bytes_max);
            return found.map_err(|text| BadFrame::Last(Some(broken(text))));
        }
        let bounds = state.bounds(command::precedes_payload);
        self.parser.poll(unread, &mut self.words, &bounds).map_err(|bad| match bad {
            BadRequest::Broken(text) => BadFrame::Last(Some(broken(text))),
            BadRequest::TooLong(word) => BadFrame::TooLong(word),
        })
    }

    /// Takes the time to wait for more lines, if the protocol depends on them.
    #[inline]
    pub fn take_pause(&mut self) -> Option<Duration> {
        self.awaits_lines.take()
    }

    /// Lets the lines received so far decide the protocol, because memory is short.
    pub fn stop_reading_ahead(&mut self) {
        self.first_lines.is_cut_short = true;
    }

    /// The words of the first request, as far as they have arrived.
    #[inline]
    pub fn request(&self) -> Args<'_> {
        Args::new(self.input.unread(), &self.words)
    }

    #[inline]
    pub fn word_count(&self) -> usize {
        self.words.len()
    }

    /// True if the first request is a line that ends with CRLF.
    #[inline]
    pub fn has_return(&self) -> bool {
        self.lines.has_return
    }

    /// The minimum length of an incomplete RESP request, according to its headers so far.
    pub fn announced_len(&self) -> usize {
        self.parser.needed()
    }

    /// An estimate of the incomplete request's whole length.
    pub fn expected_len(&self) -> usize {
        self.parser.expected(self.words.len())
    }

    /// The parsed length of the incomplete request, and the rest that a refusal must skip.
    pub fn rest(&self) -> Option<(usize, DiscardedRequest)> {
        self.parser.rest()
    }

    /// Removes the first request, which has `len` bytes.
    #[inline(always)]
    pub fn consume(&mut self, len: usize, protocol: Protocol) {
        match protocol {
            Protocol::Undecided => {}
            Protocol::Line => self.lines.reset(self.input.unread_mut()),
            Protocol::Resp2 | Protocol::Resp3 => {
                self.parser.reset();
                self.inline.reset(self.input.unread_mut());
            }
        }
        self.input.consume(len);
        self.words.clear();
    }

    /// Begins to skip the rest of a request whose beginning is consumed.
    pub fn refuse(&mut self, rest: DiscardedRequest, reply: Reply) {
        debug_assert!(self.words.is_empty());
        self.refused = Some((rest, reply));
    }

    #[inline]
    pub fn is_skipping(&self) -> bool {
        self.refused.is_some()
    }

    /// Skips the received bytes of the refused request, and returns the reply after its last byte.
    /// After an error the connection must close.
    pub fn skip_refused(&mut self) -> Result<Option<Reply>, Reply> {
        let (mut rest, reply) = self.refused.take().expect("a request is refused");
        let len = rest.poll(self.input.unread()).map_err(broken)?;
        self.input.consume(len);
        if rest.is_over() {
            return Ok(Some(reply));
        }
        self.refused = Some((rest, reply));
        Ok(None)
    }

    /// The memory of the buffer and of the list of words.
    #[inline]
    pub fn own_bytes(&self) -> usize {
        self.input.capacity() + self.words.capacity() * size_of::<Span>()
    }

    /// Frees the spare capacity that a long request has left.
    pub fn trim(&mut self) {
        self.input.trim();
        self.words.shrink_to_fit();
    }

    /// Frees the memory of a client that may stay silent, except for a request that is arriving.
    pub fn trim_idle(&mut self) {
        self.input.trim_idle();
        if self.words.is_empty() {
            self.words.shrink_to(IDLE_BYTES / size_of::<Span>());
        }
    }

    /// Keeps only the memory of the unconsumed bytes and their words.
    pub fn fit(&mut self) {
        self.input.fit();
        self.words.shrink_to_fit();
    }

    /// Frees all memory of a connection that closes. No request may be framed later.
    pub fn free(&mut self) {
        self.input = InputBuffer::default();
        self.words = Vec::new();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use nodesync_base::types::NodeId;

    use super::*;
    use nodesync_protocol::server::info::ServerInfo;

    #[test]
    fn a_request_that_waits_is_framed_again_with_the_same_words() {
        let state = &mut ConnState::new(1, Arc::new(ServerInfo::new(NodeId(1), "1")));
        let mut reader = RequestReader::default();
        for request in ["*2\r\n$3\r\nGET\r\n$3\r\na b\r\n", "GET \"a\\x20b\"\r\n"] {
            for byte in request.bytes() {
                assert!(matches!(reader.frame(state), Ok(None)));
                reader.space(state.profile.protocol)[0] = byte;
                reader.input.filled(1);
            }
            for _ in 0..2 {
                assert_eq!(reader.frame(state).ok(), Some(Some(request.len())));
                assert_eq!(reader.request().at(1), b"a b");
            }
            reader.consume(request.len(), state.profile.protocol);
            assert!(reader.is_empty());
        }
    }
}
