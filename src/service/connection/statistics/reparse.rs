//! SLOWLOG, COMMANDLOG and HOTKEYS need the words of answered requests, but a copy of each request
//! would slow down every client. So this file parses the requests a second time, from their
//! received bytes, when they are needed. It also extracts the keys and costs that HOTKEYS counts.

use std::time::Duration;

use nodesync_commands::table::Args;
use nodesync_protocol::connection::calls::CallCounter;
use nodesync_protocol::framing::resp::{Parser, RequestLimits};
use nodesync_protocol::framing::{inline, line};
use nodesync_protocol::{KeyUse, Protocol, command};

/// A longer key is counted under its first bytes. This bounds the memory of the node's tables.
const NAME_BYTES_MAX: usize = 1 << 10;

/// No limits: the first parse has checked them.
const UNBOUNDED: RequestLimits = RequestLimits {
    arguments_max: usize::MAX,
    value_bytes_max: usize::MAX,
    precedes_payload: |_| false,
    request_bytes_max: usize::MAX,
    complaint: "",
    survives_long_words: false,
};

/// Records for HOTKEYS the keys of the answered `requests`, which share the time `took` equally.
pub(crate) fn note_uses(
    calls: &mut CallCounter,
    requests: &[u8],
    protocol: Protocol,
    took: Duration,
) {
    let mut count = 0;
    for_each_request(requests, protocol, |_| count += 1);
    let mut reply_lens = calls.reply_lens.drain(..);
    for_each_request(requests, protocol, |request| {
        let reply_len = reply_lens.next().unwrap_or(0);
        calls.answered.uses.extend(key_use(request, took / count, reply_len));
    });
}

/// The keys of one request, with its time and its network bytes.
fn key_use(request: Args<'_>, took: Duration, reply_bytes: usize) -> Option<KeyUse> {
    let args = command::without_mode(request);
    let spec = command::find(args.at(0))?.named(args);
    // The "keys" of SPUBLISH and its relatives are channels.
    if !spec.takes(args.count()) || spec.names_channels() {
        return None;
    }
    let name = |key: &[u8]| key[..key.len().min(NAME_BYTES_MAX)].into();
    let keys = spec.key_words(args, args.count()).map(|(word, _)| name(args.at(word)));
    // The time for which a client is blocked is no load on the node.
    let took = if spec.may_block() { Duration::ZERO } else { took };
    Some(KeyUse {
        keys: keys.collect(),
        // Most reads are too short for the clock, which is read once per turn. They must still
        // count.
        micros: u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(1),
        bytes: (request.end() + "\r\n".len() + reply_bytes) as u64,
    })
}

/// Calls `visit` for each request in `bytes` that has a word. The requests must be valid.
pub(super) fn for_each_request(
    mut bytes: &[u8],
    protocol: Protocol,
    mut visit: impl FnMut(Args<'_>),
) {
    let mut spans = Vec::new();
    let mut copy = Vec::new();
    while let Some(first) = bytes.first() {
        spans.clear();
        let is_resp = matches!(protocol, Protocol::Resp2 | Protocol::Resp3);
        let (request, len) = if is_resp && matches!(first, b'*' | b'\r' | b'\n') {
            let Ok(Some(len)) = Parser::default().poll(bytes, &mut spans, &UNBOUNDED) else {
                return;
            };
            (bytes, len)
        } else {
            let Some(end) = memchr::memchr(b'\n', bytes) else { return };
            // Unquoting changes the line.
            bytes[..end].clone_into(&mut copy);
            if is_resp {
                inline::unquote(&mut copy, &mut spans);
            } else {
                line::split(&mut copy, &mut spans, command::tail_of);
            }
            (copy.as_slice(), end + 1)
        };
        if !spans.is_empty() {
            visit(Args::new(request, &spans));
        }
        bytes = &bytes[len..];
    }
}
