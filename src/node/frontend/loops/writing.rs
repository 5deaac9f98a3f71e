//! Writes the replies of a loop's clients.
//!
//! While a client does not read its replies, the loop normally reads no more of its requests. But
//! some clients send a whole pipeline before they read, and both sides would wait for ever. So if
//! the client has taken nothing for [`STUCK_AFTER`](crate::frontend::connection::STUCK_AFTER)
//! and has sent more, the loop continues and keeps the replies, up to a share of the memory for
//! clients ([`unread_max`](crate::clients::memory::ClientMemory::unread_max)).

use std::mem;
use std::time::Instant;

use nodesync_client::tls::Wire;

use super::{AfterWrite, ServingLoop};
use crate::clients::lingering::Lingering;
use crate::frontend::conn::{Awaits, Flushed, Stage, Unread};

/// The number of full outputs, 64 KB each, that a client may get in one turn.
const FLUSHES_MAX: u32 = 8;

impl ServingLoop<'_> {
    /// Writes the replies that have waited for this phase.
    pub(super) fn write_answered(&mut self) {
        let mut answered = mem::take(&mut self.answered);
        answered.drain(..).for_each(|(key, then)| self.write_and_resume(key, then));
        self.answered = answered;
    }

    pub(super) fn write_and_resume(&mut self, key: usize, mut then: AfterWrite) {
        let mut flushes = 0;
        while self.write(key, then, &mut flushes)
            && let Some(next) = self.run_driver(key)
        {
            then = next;
        }
    }

    /// Writes a client's output. True if its driver can continue at once. `flushes` counts how
    /// often that was so in this turn.
    fn write(&mut self, key: usize, then: AfterWrite, flushes: &mut u32) -> bool {
        let Some(conn) = self.conns.get_mut(key) else { return false };
        let Stage::Client(client) = &mut conn.stage else { return false };
        let is_closing = then == AfterWrite::Close;
        if !is_closing {
            client.take_pushes();
        }
        let unread_max = self.shared.clients.memory.unread_max();
        let awaits_runs = then == AfterWrite::AwaitRuns;
        // Messages that the session refuses even with an empty output wait for a reply.
        let may_push = !awaits_runs || !client.driver.output().is_empty();
        client.has_early_replies |= awaits_runs && may_push;
        let mut flushed = client.flush(&mut Wire::new(&conn.stream, &mut conn.tls));
        // A client may send its requests and leave. An early reply then resets the connection,
        // which must not drop the later requests.
        let goes_on = awaits_runs || then == AfterWrite::Read && client.has_early_replies;
        if flushed.is_err() && goes_on && !client.client.is_evicted() {
            client.driver.output().take();
            (flushed, conn.is_readable) = (Ok(Flushed::All), true);
        }
        match flushed {
            Err(error) => {
                log::debug!(target: "NodeSync", "Client {}: {error}", conn.address);
                self.remove(key);
            }
            Ok(Flushed::Blocked) if !is_closing && client.buffers_unread(unread_max) => {
                return self.keep_unread(key, then, flushes);
            }
            Ok(Flushed::Blocked) => {
                client.awaits = Awaits::Writable { since: Instant::now(), is_closing };
                client.lingering = Lingering::begin();
                if conn.is_readable && is_closing {
                    self.ready.push(key);
                }
                let is_over = client.charge.update(&mut client.driver, true);
                self.watched.watch(key);
                self.evict_excess(is_over);
            }
            Ok(Flushed::All) if is_closing => self.linger(key),
            // Not all messages have fit into the output.
            Ok(Flushed::All) if may_push && client.client.pushes.are_waiting() => return true,
            Ok(Flushed::All) if awaits_runs => self.await_answers(key),
            Ok(Flushed::All) if then == AfterWrite::Read => {
                client.rest();
                // Bytes may have come while the client waited for its reply: the system has
                // reported them then.
                let is_over = client.charge.update(&mut client.driver, false);
                if conn.is_readable {
                    self.ready.push(key);
                }
                self.evict_excess(is_over);
            }
            // After this many outputs, other clients get their turn, even if this one reads fast.
            Ok(Flushed::All) if *flushes == FLUSHES_MAX => {
                client.awaits = Awaits::Turn;
                self.ready.push(key);
            }
            Ok(Flushed::All) => {
                *flushes += 1;
                return true;
            }
        }
        false
    }

    /// Keeps the output of a client that sends and does not read. True if its driver can continue
    /// at once.
    fn keep_unread(&mut self, key: usize, then: AfterWrite, flushes: &mut u32) -> bool {
        let Some(conn) = self.conns.get_mut(key) else { return false };
        let Stage::Client(client) = &mut conn.stage else { return false };
        let is_over = client.charge.update(&mut client.driver, true);
        let ends = client.driver.buffer_unread(self.shared.clients.memory.unread_max());
        *flushes += 1;
        if then == AfterWrite::AwaitRuns {
            client.awaits = Awaits::Runs;
        } else if then == AfterWrite::Read && !ends {
            client.awaits = Awaits::BytesOrWritable { since: Instant::now() };
            self.watched.watch(key);
        } else if is_over || *flushes > FLUSHES_MAX {
            client.awaits = Awaits::Turn;
        } else {
            return true;
        }
        if conn.is_readable || matches!(client.awaits, Awaits::Turn) {
            self.ready.push(key);
        }
        self.evict_excess(is_over);
        false
    }

    /// Writes the rest of a client's replies, because the socket is writable again.
    pub(super) fn write_on(&mut self, key: usize, is_closing: bool) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        let Stage::Client(client) = &mut conn.stage else { return };
        match client.flush(&mut Wire::new(&conn.stream, &mut conn.tls)) {
            // The socket was full after all. The same event may have reported bytes to read.
            Ok(Flushed::Blocked) if client.unread != Unread::Block => {
                if conn.is_readable {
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
