//! How an event loop writes its clients' replies, without blocking and without letting one client
//! take a whole *turn*, one iteration of the loop. A *run* is a batch of a client's commands that
//! needs one answer from Raft. *Early* replies are written while later runs are in flight.
//!
//! While a client does not read its replies, the loop normally reads no more of its requests. But
//! some clients send a whole pipeline before they read, and both sides would wait for ever. So if
//! the client has taken nothing for [`STUCK_AFTER`](crate::frontend::socket_rules::STUCK_AFTER)
//! and has sent more, the loop continues and keeps the replies, up to a share of the memory for
//! clients ([`unread_max`](crate::clients::memory::ClientMemory::unread_max)).

use std::mem;
use std::time::Instant;

use nodesync_client::tls::Wire;

use super::{AfterWrite, ServingLoop};
use crate::clients::lingering::Lingering;
use crate::frontend::loop_socket::{Awaits, Flushed, SocketStage, Unread};

/// Once a client has got more than this in one turn, the other clients go first.
const TURN_BYTES_MAX: usize = 512 << 10;

/// A shorter output counts as this long, because each write also costs a system call.
const FLUSH_BYTES_MIN: usize = 64 << 10;

/// The output of one client in one turn of the loop. It counts bytes and not writes: one part of a
/// long reply has up to a megabyte, and the loop needs milliseconds to encode it.
#[derive(Default)]
struct TurnOutput {
    bytes: usize,
}

impl TurnOutput {
    fn count_flush(&mut self, len: usize) {
        self.bytes += len.max(FLUSH_BYTES_MIN);
    }

    fn ends_turn(&self) -> bool {
        self.bytes > TURN_BYTES_MAX
    }
}

impl ServingLoop<'_> {
    /// Writes the replies that the loop has collected while it ran the commands of several clients.
    pub(super) fn write_answered(&mut self) {
        let mut answered = mem::take(&mut self.answered);
        answered.drain(..).for_each(|(key, then)| self.write_and_resume(key, then));
        self.answered = answered;
    }

    pub(super) fn write_and_resume(&mut self, key: usize, mut then: AfterWrite) {
        let mut output = TurnOutput::default();
        while self.write(key, then, &mut output)
            && let Some(next) = self.run_connection(key)
        {
            then = next;
        }
    }

    /// Writes a client's output. True if the connection can continue at once.
    fn write(&mut self, key: usize, then: AfterWrite, output: &mut TurnOutput) -> bool {
        let Some(socket) = self.sockets.get_mut(key) else { return false };
        let SocketStage::Client(client) = &mut socket.stage else { return false };
        let is_closing = then == AfterWrite::Close;
        if !is_closing {
            client.take_pushes();
        }
        let unread_max = self.shared.clients.memory.unread_max();
        let awaits_runs = then == AfterWrite::AwaitRuns;
        // Push messages that the connection refuses even with an empty output must wait for a
        // reply.
        let may_push = !awaits_runs || !client.connection.output().is_empty();
        client.has_early_replies |= awaits_runs && may_push;
        output.count_flush(client.connection.output().len());
        let mut flushed =
            client.flush(&mut Wire::new(&socket.stream, &mut socket.tls), self.traffic);
        // A client may send its requests and leave. An early reply then resets the connection,
        // which must not drop the later requests.
        let goes_on = awaits_runs || then == AfterWrite::Read && client.has_early_replies;
        if flushed.is_err() && goes_on && !client.client.is_evicted() {
            client.connection.output().take();
            (flushed, socket.is_readable) = (Ok(Flushed::All), true);
        }
        match flushed {
            Err(error) => {
                log::debug!(target: "NodeSync", "Client {}: {error}", socket.address);
                self.remove(key);
            }
            Ok(Flushed::Blocked) if !is_closing && client.buffers_unread(unread_max) => {
                return self.keep_unread(key, then, output);
            }
            Ok(Flushed::Blocked) => {
                client.awaits = Awaits::Writable { since: Instant::now(), is_closing };
                client.lingering = Lingering::begin();
                if socket.is_readable && is_closing {
                    self.ready.push(key);
                }
                let is_over = client.charge.pause(&mut client.connection, true);
                self.watched.watch(key);
                self.evict_excess(is_over);
            }
            Ok(Flushed::All) if is_closing => self.linger(key),
            // Not all push messages have fit into the output.
            Ok(Flushed::All) if may_push && client.client.pushes.are_waiting() => return true,
            Ok(Flushed::All) if awaits_runs => self.await_answers(key),
            Ok(Flushed::All) if then == AfterWrite::Read => {
                client.rest();
                // Bytes may have come while the client waited for its reply. The system does not
                // report them again.
                let is_over = client.charge.rest(&mut client.connection);
                if socket.is_readable {
                    self.ready.push(key);
                }
                self.evict_excess(is_over);
            }
            // Other clients get their turn, even if this one reads fast.
            Ok(Flushed::All) if output.ends_turn() => {
                client.awaits = Awaits::Turn;
                self.ready.push(key);
            }
            Ok(Flushed::All) => return true,
        }
        false
    }

    /// Keeps the output of a client that sends and does not read. True if the connection can
    /// continue at once.
    fn keep_unread(&mut self, key: usize, then: AfterWrite, output: &TurnOutput) -> bool {
        let Some(socket) = self.sockets.get_mut(key) else { return false };
        let SocketStage::Client(client) = &mut socket.stage else { return false };
        let is_over = client.charge.pause(&mut client.connection, true);
        let ends = client.connection.buffer_unread(self.shared.clients.memory.unread_max());
        if then == AfterWrite::AwaitRuns {
            client.awaits = Awaits::Runs;
        } else if then == AfterWrite::Read && !ends {
            client.awaits = Awaits::BytesOrWritable { since: Instant::now() };
            self.watched.watch(key);
        } else if is_over || output.ends_turn() {
            client.awaits = Awaits::Turn;
        } else {
            return true;
        }
        if socket.is_readable || matches!(client.awaits, Awaits::Turn) {
            self.ready.push(key);
        }
        self.evict_excess(is_over);
        false
    }

    /// Writes the rest of a client's replies, because the socket is writable again.
    pub(super) fn write_on(&mut self, key: usize, is_closing: bool) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let SocketStage::Client(client) = &mut socket.stage else { return };
        match client.flush(&mut Wire::new(&socket.stream, &mut socket.tls), self.traffic) {
            // The socket was full after all. The same event may have reported bytes to read.
            Ok(Flushed::Blocked) if client.unread != Unread::Block => {
                if socket.is_readable {
                    self.ready.push(key);
                }
            }
            Ok(Flushed::Blocked) => {
                // The client has taken some bytes, so its time-out begins again.
                client.awaits = Awaits::Writable { since: Instant::now(), is_closing };
            }
            Ok(Flushed::All) if is_closing => self.linger(key),
            Ok(Flushed::All) => self.resume(key),
            Err(_) => self.remove(key),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flushes_in_a_turn(len: usize) -> usize {
        let mut output = TurnOutput::default();
        let mut flushes = 0;
        while !output.ends_turn() {
            output.count_flush(len);
            flushes += 1;
        }
        flushes
    }

    #[test]
    fn one_part_of_a_long_reply_ends_the_turn_and_short_outputs_share_one() {
        assert_eq!(flushes_in_a_turn(1 << 20), 1);
        assert_eq!(flushes_in_a_turn(64 << 10), 9);
        assert_eq!(flushes_in_a_turn(0), 9);
    }
}
