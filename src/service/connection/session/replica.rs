//! A session after PSYNC. Its driver writes the stream, and its client only acknowledges.

use nodesync_commands::table::Reply;
use nodesync_protocol::psync::acknowledged_offset;

use super::Session;

/// An acknowledgement has about 60 bytes, so an incomplete request of this length is none.
const REQUEST_BYTES_MAX: usize = 1 << 10;

impl Session {
    /// Finishes a [`NodeRequest::Psync`](nodesync_protocol::NodeRequest::Psync) without a reply.
    /// The session is not asked for work again.
    pub fn become_replica(&mut self) {
        self.finish_ask(Reply::Several(Vec::new()));
        self.conn.profile.is_replica = true;
        self.conn.profile.revision += 1;
    }

    /// Passes the offsets that a replica has acknowledged to a function. False if it has sent
    /// anything else: a reply would damage its stream, so the connection must end, as in Redis.
    pub fn take_acknowledgements(&mut self, mut take: impl FnMut(u64)) -> bool {
        loop {
            let len = match self.reader.frame(&mut self.conn) {
                Ok(Some(len)) => len,
                Ok(None) => return self.reader.len() <= REQUEST_BYTES_MAX,
                Err(_) => return false,
            };
            // A replica sends empty lines while it loads its copy.
            if self.reader.word_count() > 0 {
                let Some(offset) = acknowledged_offset(self.reader.request()) else { return false };
                take(offset);
            }
            self.consume(len);
        }
    }
}
