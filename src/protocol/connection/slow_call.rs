//! The entries of SLOWLOG (slow requests) and COMMANDLOG (large requests and replies).
//!
//! Long argument lists and long arguments are cut as in Redis, so an entry stays small. A command
//! in MULTI runs only at EXEC, so the latest queued requests are kept until then.

use std::time::Duration;

use nodesync_commands::Fingerprint;

/// The most bytes of [`QueuedRequests`]. A slow command whose request was dropped is logged without
/// its client.
const QUEUED_BYTES_MAX: usize = 16 << 10;

/// The most arguments of a slow command that are kept, as in Redis.
const SLOW_ARGS_MAX: usize = 32;

/// The most bytes that are kept of each argument.
const SLOW_ARG_BYTES_MAX: usize = 128;

/// A command for SLOWLOG, or for one of COMMANDLOG's logs of large commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowCall {
    /// The words of the request; long ones are cut.
    pub args: Vec<Vec<u8>>,
    /// The time from the start of its batch of pipelined commands to their replies.
    pub took: Duration,
    /// A hash of the request, to find its execution time, which is measured elsewhere. `None` if
    /// the command is never timed.
    pub fingerprint: Option<Fingerprint>,
    /// The role of the request in a transaction.
    pub in_multi: InMulti,
    /// Set if the command is logged for its size, not its time: the large part and its length.
    pub large: Option<(LargePart, usize)>,
}

/// The part of a command that is large. COMMANDLOG has one log for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LargePart {
    /// `large-request`
    Request,
    /// `large-reply`
    Reply,
}

/// The role of a slow request in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InMulti {
    /// The request is outside any transaction.
    No,
    /// The request was queued in the same batch of pipelined commands that turned out slow.
    Queued,
    /// The request was queued, and answered with QUEUED, before the slow batch.
    QueuedEarlier,
    /// EXEC or DISCARD.
    End,
}

/// The queued requests of an open transaction. Any of them may make the EXEC slow.
#[derive(Debug, Default)]
pub struct QueuedRequests {
    /// The latest requests, as the client has sent them.
    pub requests: Vec<u8>,
    /// The total length of the earlier requests, which were dropped.
    pub dropped_bytes: usize,
}

impl QueuedRequests {
    /// Appends `len` bytes of requests. `requests` is `None` if the receive buffer has lost them.
    pub fn add(&mut self, requests: Option<&[u8]>, len: usize) {
        match requests.filter(|_| self.requests.len() + len <= QUEUED_BYTES_MAX) {
            Some(requests) => self.requests.extend_from_slice(requests),
            None => self.dropped_bytes += std::mem::take(&mut self.requests).len() + len,
        }
    }
}

impl SlowCall {
    /// An entry for a request of `count` words, cut to the limits of Redis.
    pub fn new<'a>(words: impl Iterator<Item = &'a [u8]>, count: usize, took: Duration) -> Self {
        let shown = if count > SLOW_ARGS_MAX { SLOW_ARGS_MAX - 1 } else { count };
        let mut args: Vec<Vec<u8>> = words.take(shown).map(cut).collect();
        if shown < count {
            args.push(format!("... ({} more arguments)", count - shown).into());
        }
        SlowCall { args, took, fingerprint: None, in_multi: InMulti::No, large: None }
    }
}

fn cut(word: &[u8]) -> Vec<u8> {
    let Some((shown, rest)) = word.split_at_checked(SLOW_ARG_BYTES_MAX) else {
        return word.to_vec();
    };
    match rest.len() {
        0 => word.to_vec(),
        more => [shown, format!("... ({more} more bytes)").as_bytes()].concat(),
    }
}
