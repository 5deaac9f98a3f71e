//! A client may read more slowly than its replies are made, and one reply may be huge. So the
//! output of a connection has a limit, and a long reply is encoded only as fast as the client
//! reads. If another node or a reader thread encodes the reply, its parts are called *windows*.

use std::sync::Arc;

use nodesync_base::types::{RemoteReply, ReplyId, Reserved, Value, WorkingMemory};
use nodesync_commands::table::{Reply, ReplyShape};
use nodesync_protocol::framing::parts::PartialReply;
use nodesync_protocol::{ColdReply, Output, Protocol, Push};

/// Turns replies into bytes. A long reply is written in parts, as fast as the client reads them.
///
/// Invariant: nothing comes between the parts of a reply. So after each part but the last, the
/// output [is full](ReplyWriter::is_full), even while another thread or node makes the next part.
pub(crate) struct ReplyWriter {
    /// The bytes for the client.
    pub output: Output,
    /// The unwritten rest of the latest reply.
    rest: PartialReply,
    /// The number of bytes in the output that do not count against its limit.
    unread: usize,
    bytes_max: usize,
    /// The present limit: `bytes_max`, or 0 while the rest waits for a window.
    full_at: usize,
    held_revision: u64,
}

impl ReplyWriter {
    /// An empty output, which is full at `bytes_max`.
    pub fn new(bytes_max: usize) -> ReplyWriter {
        ReplyWriter {
            output: Output::default(),
            rest: PartialReply::avoiding_disk(),
            unread: 0,
            bytes_max,
            full_at: bytes_max,
            held_revision: 0,
        }
    }

    /// The number of bytes that count against the limit: all that [`ReplyWriter::keep_unread`] has
    /// not exempted.
    #[inline]
    pub fn new_len(&self) -> usize {
        self.output.len().saturating_sub(self.unread)
    }

    /// True if the output must be sent before the next reply begins.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.new_len() >= self.full_at
    }

    /// True if the latest reply is only partly written.
    #[inline]
    pub fn is_within_reply(&self) -> bool {
        !self.rest.is_empty()
    }

    /// Exempts the present output from the limit, because the client does not read. Returns the
    /// length of the output.
    pub fn keep_unread(&mut self) -> usize {
        self.unread = self.output.len();
        self.unread
    }

    /// True if some exempt bytes may still wait.
    #[inline]
    pub fn has_unread(&self) -> bool {
        self.unread.min(self.output.len()) > 0
    }

    /// Ends the exemption of the bytes that were sent meanwhile.
    #[inline]
    pub fn note_sent(&mut self) {
        self.unread = self.unread.min(self.output.len());
    }

    /// Writes a reply, or the first part of a long one. Returns the written length.
    #[inline(always)]
    pub fn begin_reply(&mut self, protocol: Protocol, shape: ReplyShape, reply: Reply) -> usize {
        let end = self.unread.saturating_add(self.bytes_max);
        let shares = self.output.shares_added();
        let len = self.output.len();
        self.rest.begin(&mut self.output, protocol, (shape, reply), end);
        // A short reply is copied whole, and needs no bookkeeping.
        if self.is_within_reply() || self.output.shares_added() != shares {
            self.update_limit();
            self.note_shared_values();
        }
        self.output.len() - len
    }

    /// Writes the next part of the latest reply. Returns its length.
    pub fn continue_reply(&mut self) -> usize {
        let len = self.output.len();
        self.rest.write_on(&mut self.output, self.unread.saturating_add(self.bytes_max));
        self.update_limit();
        self.output.len() - len
    }

    /// Writes a push.
    pub fn put_push(&mut self, push: &Push, protocol: Protocol, memory: &Arc<WorkingMemory>) {
        debug_assert!(!self.is_within_reply(), "a push must not interrupt a reply");
        let shares = self.output.shares_added();
        push.write(&mut self.output, protocol, memory);
        if self.output.shares_added() != shares {
            self.note_shared_values();
        }
    }

    /// The reply at another node whose next window is due.
    pub fn awaited_remote(&self) -> Option<ReplyId> {
        // Flow control: the client must take one window before the next one travels.
        self.rest.remote().filter(|_| self.new_len() == 0).map(RemoteReply::id)
    }

    /// Writes the next window of a reply at another node. `None` ends the reply.
    pub fn put_remote_window(&mut self, window: Option<&[u8]>) {
        match window {
            Some(window) => self.output.extend_from_slice(window),
            None => self.rest.end_remote(),
        }
        self.update_limit();
    }

    /// True if the next bytes come from a long read that a reader thread has yet to run.
    #[inline]
    pub fn awaits_long_read(&self) -> bool {
        self.is_within_reply() && self.rest.awaits_long_read()
    }

    /// Lends a reader thread the reply from disk whose next window is due.
    pub fn take_cold(&mut self) -> Option<Box<ColdReply>> {
        if self.new_len() == 0 { self.rest.take_cold() } else { None }
    }

    /// Takes the lent reply back, and writes its window. Returns the written length.
    pub fn return_cold(&mut self, reply: Box<ColdReply>) -> usize {
        let len = self.output.len();
        self.rest.return_cold(reply, &mut self.output);
        self.note_shared_values();
        self.update_limit();
        self.output.len() - len
    }

    fn update_limit(&mut self) {
        self.full_at = if self.rest.awaits_window() { 0 } else { self.bytes_max };
    }

    /// Keeps the working memory of the latest reply, if that reply has filled the output.
    pub fn hold(&mut self, reserved: Reserved) {
        if reserved.bytes() > 0 && self.is_full() {
            self.rest.hold(reserved);
            self.note_shared_values();
        }
    }

    /// Takes the working memory that [`ReplyWriter::hold`] has kept.
    pub fn take_reserved(&mut self) -> Reserved {
        self.rest.take_reserved()
    }

    /// Notes that waiting replies may share further values with the store.
    #[inline]
    pub fn note_shared_values(&mut self) {
        self.held_revision += 1;
    }

    /// Increases whenever waiting replies may share further values with the store. While the
    /// revision stays the same, the node need not visit the values again.
    #[inline]
    pub fn held_revision(&self) -> u64 {
        self.held_revision
    }

    /// Visits the values that the replies share with the store.
    pub fn for_each_share(&self, visit: &mut impl FnMut(&Value)) {
        self.output.shares().for_each(&mut *visit);
        self.rest.for_each_share(visit);
    }

    /// The writer's memory, without the values that it shares with the store.
    #[inline]
    pub fn own_bytes(&self) -> usize {
        self.rest.own_bytes() + self.output.own_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_is_full_until_the_last_part_of_a_reply() {
        let mut writer = ReplyWriter::new(100);
        let reply = Reply::Array(vec![Reply::Integer(7); 10_000]);
        let mut len = writer.begin_reply(Protocol::Resp2, ReplyShape::Plain, reply);
        assert!(writer.is_within_reply());
        while writer.is_within_reply() {
            assert!(writer.is_full());
            writer.output.take();
            len += writer.continue_reply();
        }
        assert_eq!(len, "*10000\r\n".len() + 10_000 * ":7\r\n".len());
    }

    #[test]
    fn unread_bytes_are_exempt_only_until_they_are_sent() {
        let mut writer = ReplyWriter::new(5);
        for _ in 0..2 {
            writer.begin_reply(Protocol::Resp2, ReplyShape::Plain, Reply::OK);
            assert!(writer.is_full());
            assert_eq!(writer.keep_unread(), 5);
            assert!(!writer.is_full());
            writer.output.take();
            writer.note_sent();
        }
    }
}
