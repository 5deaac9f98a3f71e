//! A connection owns its input and output buffers, but only the front end has the socket. These
//! methods let the front end fill and drain the buffers, shrink them for idle clients, and charge
//! their memory against `--max-client-memory`.

use nodesync_base::types::{Reserved, Value};
use nodesync_protocol::framing::input::{IDLE_BYTES, KEEP_BYTES};
use nodesync_protocol::{Output, Protocol, Reply};

use super::Connection;
use super::waits::Wait;

impl Connection {
    /// The free space for the client's bytes, at least 4 KiB unless memory has run out. Ask for it
    /// before each read. It grows only as the bytes of a large value arrive, and shrinks
    /// afterwards.
    pub fn space(&mut self) -> &mut [u8] {
        self.save_requests();
        self.responder.writer.output.shrink_to(KEEP_BYTES);
        self.reader.space(self.state.profile.protocol)
    }

    /// Adds the first `len` bytes of the space to the input.
    ///
    /// # Panics
    /// If the space was shorter.
    pub fn filled(&mut self, len: usize) {
        self.reader.input.filled(len);
    }

    /// The number of received bytes that no request has consumed yet.
    pub fn input_len(&self) -> usize {
        self.reader.len()
    }

    /// Notes that the client sends no more, after [`Next::Read`](super::Next::Read). Returns true
    /// if there is one more request: the last line counts without a line feed too, as
    /// `printf 'GET k' | nc` sends it. Then serve the connection until it closes.
    pub fn end_input(&mut self) -> bool {
        let is_undecided = self.state.profile.protocol == Protocol::Undecided;
        if is_undecided && !self.reader.is_empty() {
            self.state.set_protocol(Protocol::Line);
        }
        let is_line = self.state.profile.protocol == Protocol::Line;
        if !is_line || self.reader.has_ended() || self.reader.is_empty() {
            return false;
        }
        self.save_requests();
        self.reader.end_last_line()
    }

    /// Frees the received bytes. The connection closes after the runs that are under way.
    pub fn drop_input(&mut self) {
        self.reader.free();
        self.state.close();
    }

    /// Makes the connection choose its protocol by the bytes that it has, because the node has no
    /// memory for more.
    pub fn stop_reading_ahead(&mut self) {
        self.reader.stop_reading_ahead();
    }

    /// The bytes that the front end writes to the client.
    pub fn output(&mut self) -> &mut Output {
        &mut self.responder.writer.output
    }

    /// True if replies wait for space in the output.
    pub fn has_waiting_replies(&self) -> bool {
        self.responder.has_waiting_replies()
    }

    /// Hands the working memory of the unwritten replies to the front end, which frees it when it
    /// has written them. The connection asks for that write before its next command, which may need
    /// the same memory.
    pub fn take_reply_memory(&mut self) -> Reserved {
        self.responder.take_memory(&mut self.state)
    }

    /// Continues although the client does not read. Some clients send a whole pipeline before they
    /// read, and both sides would wait for ever. So the output keeps the replies. Once it has
    /// `bytes_max` and no reply is partly written, the connection ends with an error, and this
    /// returns true.
    pub fn buffer_unread(&mut self, bytes_max: usize) -> bool {
        let unread = self.responder.writer.keep_unread();
        let is_between_replies = !self.runs.owes_replies()
            && !self.responder.writer.is_within_reply()
            && self.responder.node_request.is_none();
        // A replica's wait never ends, and a request that waits for memory has not begun.
        let awaits_no_reply =
            matches!(self.wait, Wait::Idle | Wait::Memory) || self.profile().is_replica;
        let ends =
            unread >= bytes_max && is_between_replies && awaits_no_reply && !self.state.closing;
        if ends {
            self.close_after(Some(Reply::error(format!(
                "ERR {bytes_max} bytes of replies are not read: read while you send. This command \
                 and all after it are not done"
            ))));
        }
        ends
    }

    /// Frees the spare capacity of the buffers. Call it only while no request waits for a reply.
    pub fn trim_buffers(&mut self) {
        self.save_requests();
        self.reader.trim_idle();
        self.runs.current.trim();
        self.state.calls.trim();
        self.responder.writer.output.shrink_to(IDLE_BYTES);
    }

    /// Like [`Connection::trim_buffers`], but keeps no space for the next read or reply.
    pub fn fit_buffers(&mut self) {
        self.trim_buffers();
        self.reader.fit();
        self.responder.writer.output.shrink_to(0);
    }

    /// The memory of the client, without the values that it shares with the store.
    pub fn own_bytes(&self) -> usize {
        let read_tasks = self.read_tasks.as_ref().map_or(0, |tasks| tasks.own_bytes());
        self.buffered_bytes() + self.wait.own_bytes() + read_tasks + self.runs.early_answer_bytes()
    }

    /// The memory of the client's requests, replies and subscriptions.
    #[inline]
    pub(super) fn buffered_bytes(&self) -> usize {
        let commands = self.run().own_bytes()
            + self.runs.later_bytes()
            + self.transaction.own_bytes()
            + self.state.calls.own_bytes();
        let topics = self.state.topics.own_bytes() + self.state.caching.own_bytes();
        self.reader.own_bytes() + commands + self.responder.own_bytes() + topics
    }

    /// Increases whenever the client begins to share values with the store.
    pub fn held_revision(&self) -> u64 {
        self.responder.writer.held_revision() + self.runs.early_answer_count()
    }

    /// Calls a function for each shared value in the replies that the client has not got.
    pub fn for_each_held(&self, mut visit: impl FnMut(&Value)) {
        self.runs.for_each_held(&mut visit);
        self.responder.for_each_held(visit);
    }
}
