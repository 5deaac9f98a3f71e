//! One connection of an import, with a batch under way and the next one being filled.
//!
//! A node reads no further request of a connection while it syncs the earlier ones. So an import
//! has several lanes, and reads the replies to a batch only when the next batch is full.

use std::mem;
use std::time::Duration;

use nodesync_base::types::abridged;
use nodesync_client::{Connection, Reply};

use super::destination::{Destination, Refusal, is_out_of_memory};
use crate::admin::Failure;

/// These words are in a node's error for an argument above its limit. That error names the key.
pub const TOO_LONG: &str = "--max-value-size allows";

/// The most requests of one batch.
const BATCH_REQUESTS: usize = 2048;

/// The size from which on a batch is sent. The socket takes that much without waiting for the node.
const BATCH_BYTES: usize = 256 << 10;

/// Requests that each replace a whole value or library, so that a repetition does no harm.
#[derive(Default)]
pub struct Batch {
    pub bytes: Vec<u8>,
    /// The offset of each request.
    pub starts: Vec<usize>,
}

impl Batch {
    /// True if it should be sent.
    pub fn is_full(&self) -> bool {
        self.bytes.len() >= BATCH_BYTES || self.starts.len() >= BATCH_REQUESTS
    }

    /// The key of the SET or RESTORE at this offset.
    fn key_at(&self, start: usize) -> Option<&[u8]> {
        // The lines are `*count`, `$length`, the command and `$length`.
        let lines: Vec<&[u8]> = self.bytes[start..].splitn(5, |byte| *byte == b'\n').collect();
        let [_, _, b"SET\r" | b"RESTORE\r", [b'$', len @ .., b'\r'], rest] = lines[..] else {
            return None;
        };
        rest.get(..str::from_utf8(len).ok()?.parse().ok()?)
    }
}

/// The result of a batch.
#[derive(Default)]
pub struct Taken {
    /// The number of written keys.
    pub written: u64,
    /// The keys that existed already, and were left alone.
    pub kept: Vec<Vec<u8>>,
    /// The error for each item that the cluster refuses for good.
    pub refused: Vec<String>,
}

/// A connection with its batches.
#[derive(Default)]
pub struct Lane {
    pub next: Batch,
    /// The batch whose replies are not read yet.
    sent: Batch,
    /// For each of its requests, true once it has written its key.
    has_written: Vec<bool>,
    /// The number of its first requests that need no repetition, and the errors among them.
    settled: usize,
    refused: Vec<String>,
    /// The keys among them that were left alone.
    kept: Vec<Vec<u8>>,
    /// While there is such a batch, `None` means that it must be sent again.
    connection: Option<Connection>,
}

impl Lane {
    /// Returns the result of the batch under way, and sends the next one.
    pub fn advance(&mut self, to: &Destination, database: u32) -> Result<Taken, Failure> {
        if !self.sent.starts.is_empty() {
            to.with_retries(|| {
                let connection = self.connection.take();
                self.receive(connection.map_or_else(|| self.send(None, to, database), Ok)?)
            })?;
        }
        let written = self.has_written.iter().filter(|it| **it).count() as u64;
        let taken = Taken {
            written,
            kept: mem::take(&mut self.kept),
            refused: mem::take(&mut self.refused),
        };
        self.sent = mem::take(&mut self.next);
        (self.has_written, self.settled) = (vec![false; self.sent.starts.len()], 0);
        if !self.sent.starts.is_empty() {
            // A failure shows again when the replies are wanted.
            let connection = self.connection.take();
            self.connection = self.send(connection, to, database).ok();
        }
        Ok(taken)
    }

    fn send(
        &self,
        connection: Option<Connection>,
        to: &Destination,
        database: u32,
    ) -> Result<Connection, Refusal> {
        let mut connection = connection.map_or_else(|| to.connect(database), Ok)?;
        connection.send(&self.sent.bytes[self.sent.starts[self.settled]..])?;
        Ok(connection)
    }

    fn receive(&mut self, mut connection: Connection) -> Result<(), Refusal> {
        // The time-out began with the request, and the input may have been slow since then.
        connection.wait(Duration::ZERO)?;
        let mut shortage = None;
        for (number, start) in self.sent.starts.iter().enumerate().skip(self.settled) {
            match connection.receive()? {
                reply if is_kept(&reply) => {
                    // A repetition also finds the keys that the attempt before it has written.
                    if shortage.is_none() && !self.has_written[number] {
                        self.kept.extend(self.sent.key_at(*start).map(<[u8]>::to_vec));
                    }
                }
                // The library exists already, and is kept.
                Reply::Error(text) if text.starts_with("ERR Library '") => {}
                // Only this item is wrong; the others are written.
                Reply::Error(ref text) if let Some(text) = text.strip_prefix("ERR ") => {
                    let key = self.sent.key_at(*start).filter(|_| !text.contains(TOO_LONG));
                    let key = key.map(|key| format!("{}: ", abridged(key)));
                    self.refused.extend(shortage.is_none().then(|| key.unwrap_or_default() + text));
                }
                // Read on: with `--keep`, a repetition cannot tell which keys this attempt wrote.
                Reply::Error(text) if is_out_of_memory(&text) => shortage = Some(text),
                Reply::Error(text) => return Err(Refusal::of_reply(text)),
                _ => self.has_written[number] = true,
            }
            // All requests after a refused one are repeated, so that a later value of its key wins.
            if shortage.is_none() {
                self.settled = number + 1;
            }
        }
        if let Some(text) = shortage {
            return Err(Refusal::ForNow(text));
        }
        self.connection = Some(connection);
        Ok(())
    }
}

/// True for the reply to a SET or RESTORE that has left an existing key alone.
fn is_kept(reply: &Reply) -> bool {
    matches!(reply, Reply::Nil) || reply.error().is_some_and(|text| text.starts_with("BUSYKEY "))
}
