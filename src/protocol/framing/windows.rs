//! A client may read a large value that lives on a node of another Raft group. The client's node
//! should not have to hold that value.
//!
//! So the node that has the value encodes the reply in the client's protocol, one *window* of bytes
//! at a time, with the same writer as for its own clients. The client's node only relays the
//! windows.

use nodesync_base::codec::byte_form;
use nodesync_base::codec::resumable::Encoder;
use nodesync_commands::table::{Reply, ReplyShape};

use crate::framing::Protocol;
use crate::framing::output::Output;
use crate::framing::parts::PartialReply;

/// The approximate length of a writer's own buffer.
const BUFFER_BYTES: usize = 16 << 10;

/// The most bytes of a string that one call measures. Other calls wait meanwhile.
const MEASURED_BYTES: usize = 2 << 20;

byte_form!(enum Protocol { 0 Undecided, 1 Line, 2 Resp2, 3 Resp3 });

/// Encodes a reply in windows, for the client of another node.
#[derive(Debug)]
pub struct WindowWriter {
    /// The reply, until its first byte is written.
    unwritten: Option<Reply>,
    shape: ReplyShape,
    /// While a string's length is measured for its header: the encoder, and the bytes so far.
    measuring: Option<(Encoder, usize)>,
    parts: PartialReply,
    output: Output,
}

impl WindowWriter {
    /// A writer at the first byte of a reply.
    pub fn new(shape: ReplyShape, reply: Reply) -> WindowWriter {
        let (parts, output) = Default::default();
        WindowWriter { unwritten: Some(reply), shape, measuring: None, parts, output }
    }

    /// Returns the next `len` bytes of the reply in `protocol`, or all that are left.
    ///
    /// The window is empty while the length of a string is still being measured.
    pub fn next_window(&mut self, len: usize, protocol: Protocol) -> Vec<u8> {
        if let Some(Reply::Streamed(string)) = &self.unwritten
            && !string.is_measured()
        {
            let (mut encoder, before) =
                self.measuring.take().unwrap_or_else(|| (string.encoder(), 0));
            match encoder.skip(MEASURED_BYTES) {
                MEASURED_BYTES => self.measuring = Some((encoder, before + MEASURED_BYTES)),
                rest => string.set_len(before + rest),
            }
            return Vec::new();
        }
        if let Some(reply) = self.unwritten.take() {
            self.parts.begin(&mut self.output, protocol, (self.shape, reply), BUFFER_BYTES);
        }
        let mut window = vec![0_u8; len];
        let mut free = &mut window[..];
        while !free.is_empty() && !self.is_complete() {
            if self.output.is_empty() {
                self.parts.write_on(&mut self.output, BUFFER_BYTES);
            }
            self.output.write_to(&mut free).expect("the window has space");
        }
        let written = len - free.len();
        window.truncate(written);
        window
    }

    /// True once all bytes of the reply were returned.
    pub fn is_complete(&self) -> bool {
        self.unwritten.is_none() && self.parts.is_empty() && self.output.is_empty()
    }
}
