//! COMMANDLOG lists the commands whose request or reply is large. This file finds them: a request
//! is measured when it is parsed, and a reply when its last part is written. The code runs only
//! while the node logs large commands or counts hot keys.

use std::time::Duration;

use nodesync_commands::table::Args;
use nodesync_protocol::command::without_mode;
use nodesync_protocol::{ConnState, LargePart, SlowCall};

use super::reparse::for_each_request;
use super::slow_calls::may_hold_password;

/// The entry for COMMANDLOG. `None` if the request may hold a password.
fn large_call(request: Args<'_>, part: LargePart, len: usize) -> Option<SlowCall> {
    let call = || SlowCall::new(request.rest(0), request.count(), Duration::ZERO);
    (!may_hold_password(without_mode(request)))
        .then(|| SlowCall { large: Some((part, len)), ..call() })
}

/// Logs each of the answered `requests` whose reply is large. `goes_on` is true if the last reply
/// is only partly written.
pub(crate) fn note_large_replies(state: &mut ConnState, requests: &[u8], goes_on: bool) {
    let [_, len_min] = state.server_info.config.large_bytes_min();
    let calls = &mut state.calls;
    if len_min == usize::MAX || !goes_on && calls.reply_lens.iter().all(|len| *len < len_min) {
        return;
    }
    let mut lens = calls.reply_lens.iter();
    for_each_request(requests, state.profile.protocol, |request| match lens.next() {
        Some(&len) if goes_on && lens.len() == 0 => {
            calls.replying = large_call(request, LargePart::Reply, len).map(Box::new);
        }
        Some(&len) if len >= len_min => {
            calls.answered.slow.extend(large_call(request, LargePart::Reply, len));
        }
        _ => {}
    });
}

/// Logs a request if it is large. This cannot wait for the reply: the bytes may be gone by then.
#[cold]
pub(crate) fn note_large_request(state: &mut ConnState, request: Args<'_>) {
    let [len_min, _] = state.server_info.config.large_bytes_min();
    let len = request.end() + "\r\n".len();
    if len >= len_min {
        state.calls.answered.slow.extend(large_call(request, LargePart::Request, len));
    }
}

/// Counts a further part of the latest reply, with `added` bytes. `goes_on` is true if more parts
/// follow.
pub(crate) fn note_reply_part(state: &mut ConnState, added: usize, goes_on: bool) {
    let calls = &mut state.calls;
    if let Some((_, len)) = calls.replying.as_mut().and_then(|call| call.large.as_mut()) {
        *len += added;
        let [_, len_min] = state.server_info.config.large_bytes_min();
        let is_large = *len >= len_min;
        let ended = calls.replying.take_if(|_| !goes_on);
        calls.answered.slow.extend(ended.filter(|_| is_large).map(|call| *call));
    } else if let Some(len) = calls.reply_lens.last_mut() {
        *len += added;
    }
}
