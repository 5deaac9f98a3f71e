//! A slow request as SLOWLOG keeps it, or a large one for COMMANDLOG.

use std::time::Duration;

use nodesync_commands::Fingerprint;

/// The most bytes of [`QueuedRequests`]. A slow command before them is logged without its client.
const QUEUED_BYTES_MAX: usize = 16 << 10;

/// The most arguments of a slow command that are kept, as in Redis.
const SLOW_ARGS_MAX: usize = 32;

/// The most bytes that are kept of each argument.
const SLOW_ARG_BYTES_MAX: usize = 128;

/// A command that took longer than SLOWLOG allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowCall {
    /// The words of the request; long ones are cut.
    pub args: Vec<Vec<u8>>,
    /// The time from the launch of its run to the replies.
    pub took: Duration,
    /// `None` if its execution is never timed.
    pub fingerprint: Option<Fingerprint>,
    /// Its part in a transaction.
    pub in_multi: InMulti,
    /// Set if it is logged for the length of this part, and not for its time.
    pub large: Option<(LargePart, usize)>,
}

/// The logs of COMMANDLOG beside that of slow commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LargePart {
    /// `large-request`
    Request,
    /// `large-reply`
    Reply,
}

/// The part of a request in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InMulti {
    /// None.
    No,
    /// It is queued in the slow run.
    Queued,
    /// It was queued and answered before the slow run.
    QueuedEarlier,
    /// EXEC or DISCARD.
    End,
}

/// The answered requests of an open transaction, of which one may make its EXEC slow.
#[derive(Debug, Default)]
pub struct QueuedRequests {
    /// The latest requests, as the client has sent them.
    pub requests: Vec<u8>,
    /// The length of those before them.
    pub dropped_bytes: usize,
}

impl QueuedRequests {
    /// Adds requests of this length. `None` if their bytes are gone.
    pub fn add(&mut self, requests: Option<&[u8]>, len: usize) {
        match requests.filter(|_| self.requests.len() + len <= QUEUED_BYTES_MAX) {
            Some(requests) => self.requests.extend_from_slice(requests),
            None => self.dropped_bytes += std::mem::take(&mut self.requests).len() + len,
        }
    }
}

impl SlowCall {
    /// Keeps as much of `count` words as Redis does.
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
