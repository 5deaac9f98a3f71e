//! Answered requests, read a second time from the receive buffer for SLOWLOG, MONITOR and HOTKEYS.
//! So a session copies nothing for these while no client uses them.

use std::time::Duration;

use crate::commands::table::{Args, Span};
use crate::protocol::command;
use crate::protocol::connection::calls::{Calls, KeyUse, SlowCall};
use crate::protocol::framing::Protocol;
use crate::protocol::framing::line::Lines;
use crate::protocol::framing::resp::{Bounds, Parser};

/// The most arguments of a slow command that are kept, as in Redis.
const SLOW_ARGS_MAX: usize = 32;

/// The most bytes that are kept of each argument.
const SLOW_ARG_BYTES_MAX: usize = 128;

/// A longer key is counted under its first bytes. This bounds the memory of the node's tables.
const NAME_BYTES_MAX: usize = 1 << 10;

/// Notes the keys of the settled `requests`, which have taken this long together.
pub(super) fn note_uses(calls: &mut Calls, requests: &[u8], protocol: Protocol, took: Duration) {
    let mut count = 0;
    for_each_request(requests, protocol, |_| count += 1);
    let mut reply_lens = calls.reply_lens.drain(..);
    for_each_request(requests, protocol, |request| {
        let reply_len = reply_lens.next().unwrap_or(0);
        calls.answered.uses.extend(key_use(request, took / count, reply_len));
    });
}

/// The use by a request that has taken this long, and whose reply has this length.
fn key_use(request: Args<'_>, took: Duration, reply_bytes: usize) -> Option<KeyUse> {
    let (spec, args) = match command::find(request.at(0))?.named(request) {
        spec if spec.name == "with" && request.count() > command::WITH_WORDS => {
            let args = request.behind(command::WITH_WORDS);
            (command::find(args.at(0))?.named(args), args)
        }
        spec => (spec, request),
    };
    // The "keys" of SPUBLISH and its relatives are channels.
    if !spec.takes(args.count()) || spec.names_channels() {
        return None;
    }
    let name = |key: &[u8]| key[..key.len().min(NAME_BYTES_MAX)].into();
    let keys = spec.key_words(args, args.count()).map(|(word, _)| name(args.at(word)));
    // A client that waits for an element is no load.
    let took = if spec.may_block() { Duration::ZERO } else { took };
    Some(KeyUse {
        keys: keys.collect(),
        // Most reads are too short for the clock of a turn, and must still count.
        micros: u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(1),
        bytes: (request.end() + "\r\n".len() + reply_bytes) as u64,
    })
}

/// The latest `count` requests in `bytes`, for SLOWLOG.
pub(super) fn slow_calls(
    bytes: &[u8],
    protocol: Protocol,
    took: Duration,
    count: usize,
) -> Vec<SlowCall> {
    let mut calls = std::collections::VecDeque::new();
    for_each_request(bytes, protocol, |request| {
        if let Some(args) = excerpt(request) {
            calls.push_back(SlowCall { args, took });
        }
        if calls.len() > count {
            calls.pop_front();
        }
    });
    calls.into()
}

/// Calls a function for each request in `bytes`. They were parsed before, and each has at least one
/// word.
pub(super) fn for_each_request(
    mut bytes: &[u8],
    protocol: Protocol,
    mut visit: impl FnMut(Args<'_>),
) {
    let mut spans = Vec::new();
    while let Some(len) = request_len(bytes, protocol, &mut spans) {
        if !spans.is_empty() {
            visit(Args::new(bytes, &spans));
        }
        bytes = &bytes[len..];
    }
}

/// The length of the first request in `bytes`, which was parsed before.
fn request_len(bytes: &[u8], protocol: Protocol, spans: &mut Vec<Span>) -> Option<usize> {
    spans.clear();
    let max = usize::MAX;
    match (protocol, bytes.first()?) {
        (Protocol::Resp2 | Protocol::Resp3, b'*' | b'\r' | b'\n') => {
            let bounds = Bounds {
                arguments_max: max,
                value_bytes_max: max,
                request_bytes_max: max,
                complaint: "",
                forgives: false,
            };
            Parser::default().poll(bytes, spans, &bounds).ok()?
        }
        // An inline command without its quotes reads like a line, too.
        _ => Lines::default().poll(bytes, spans, max, command::tail_of).ok()?,
    }
}

/// The words of a slow command as Redis keeps them. `None` for a command with a password.
fn excerpt(args: Args<'_>) -> Option<Vec<Vec<u8>>> {
    if ["auth", "hello", "acl", "config"].iter().any(|name| args.is(0, name)) {
        return None;
    }
    let shown = if args.count() > SLOW_ARGS_MAX { SLOW_ARGS_MAX - 1 } else { args.count() };
    let mut words: Vec<Vec<u8>> = args.rest(0).take(shown).map(cut).collect();
    if shown < args.count() {
        words.push(format!("... ({} more arguments)", args.count() - shown).into());
    }
    Some(words)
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
