//! Makes the candidates for SLOWLOG from a slow *run*, a batch of pipelined commands.
//!
//! The connection knows only the time of the whole run, so every call gets that time. The node
//! times the execution of commands that may be slow. A *fingerprint*, which both sides compute,
//! lets the node match an execution with its call (`commands/timing.rs`).

use std::time::Duration;

use nodesync_commands::table::Args;
use nodesync_commands::{Fingerprint, TIMED_TRANSACTION_BYTES};
use nodesync_protocol::command::{self, Handler};
use nodesync_protocol::connection::slow_call::QueuedRequests;
use nodesync_protocol::{InMulti, Protocol, SlowCall};

use super::reparse::for_each_request;

/// The calls among a run's `requests` that SLOWLOG may need: the latest `count`, and all that may
/// have caused the delay. `earlier` has the requests that earlier runs queued for this run's first
/// EXEC.
pub(crate) fn slow_calls(
    earlier: Option<&QueuedRequests>,
    requests: &[u8],
    protocol: Protocol,
    took: Duration,
    count: usize,
) -> Vec<SlowCall> {
    let mut reader = CallReader { took, queued_bytes: earlier.map(|it| it.dropped_bytes) };
    let mut calls = Vec::new();
    if let Some(earlier) = earlier {
        for_each_request(&earlier.requests, protocol, |request| {
            let call = reader.read(request, false);
            calls.extend(call.map(|call| SlowCall { in_multi: InMulti::QueuedEarlier, ..call }));
            if reader.queued_bytes.is_none() || command::calls(request, "multi") {
                calls.clear();
            }
        });
    }
    let mut left = 0;
    for_each_request(requests, protocol, |_| left += 1);
    for_each_request(requests, protocol, |request| {
        calls.extend(reader.read(request, left <= count));
        left -= 1;
    });
    calls
}

/// Turns successive requests into calls, and follows MULTI and EXEC among them.
struct CallReader {
    took: Duration,
    /// The length of the requests since MULTI. `None` outside of a transaction.
    queued_bytes: Option<usize>,
}

impl CallReader {
    /// The call for a request that is wanted, was timed or ends a transaction. `None` for other
    /// requests, and if the request may hold a password.
    fn read(&mut self, request: Args<'_>, is_wanted: bool) -> Option<SlowCall> {
        let inner = command::without_mode(request);
        let mut in_multi = InMulti::No;
        let mut fingerprint = fingerprint(inner);
        if command::calls(request, "multi") {
            self.queued_bytes = Some(0);
        } else if command::calls(request, "exec") || command::calls(request, "discard") {
            // The store times a transaction by its encoded length, which may exceed that of the
            // requests.
            let is_long = self.queued_bytes.take() >= Some(TIMED_TRANSACTION_BYTES / 4);
            in_multi = InMulti::End;
            fingerprint = is_long.then_some(Fingerprint::EXEC);
        } else if let Some(bytes) = &mut self.queued_bytes {
            *bytes += request.end();
            in_multi = InMulti::Queued;
        }
        let is_kept = is_wanted || fingerprint.is_some() || in_multi == InMulti::End;
        if !is_kept || may_hold_password(inner) {
            return None;
        }
        let call = SlowCall::new(request.rest(0), request.count(), self.took);
        Some(SlowCall { fingerprint, in_multi, ..call })
    }
}

pub(super) fn may_hold_password(args: Args<'_>) -> bool {
    ["auth", "hello", "acl", "config"].iter().any(|name| command::calls(args, name))
        || command::secrets_from(args).is_some()
}

/// The fingerprint of a request whose execution is timed.
fn fingerprint(args: Args<'_>) -> Option<Fingerprint> {
    let spec = command::variant(command::find(args.at(0))?.resolve(args).ok()?, args);
    if let Handler::Store(parse) = spec.handler {
        let command = parse(args).ok()?.command;
        return command.is_timed().then(|| command.fingerprint());
    }
    let is_timed = matches!(spec.handler, Handler::Script(_))
        || spec.name.starts_with("ft.")
        || spec.name.starts_with("ts.");
    is_timed.then(|| Fingerprint::of_words(&mut args.rest(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn calls(earlier: Option<&QueuedRequests>, requests: &str, count: usize) -> Vec<SlowCall> {
        slow_calls(earlier, requests.as_bytes(), Protocol::Resp2, Duration::ZERO, count)
    }

    #[test]
    fn cheap_commands_are_not_timed() {
        let cheap = "GET k\nSET k v\nINCR k\nHSET k f v\nHGET k f\nZADD k 1 m\nLPUSH k e\nDEL k\n\
            EXPIRE k 1\nMGET a b\nXADD k * f v\nLRANGE k 0 9\nMULTI\nINCR k\nEXEC\n";
        let calls = calls(None, cheap, usize::MAX);
        assert_eq!(calls.len(), cheap.lines().count());
        assert_eq!(calls.iter().find(|call| call.fingerprint.is_some()), None);
    }

    #[test]
    fn timed_commands_are_kept_beyond_the_count_and_differ_by_their_arguments() {
        let calls = calls(None, "SORT k\nSET a 1\nSORT k ALPHA\nWITH STRONG sort k\nSET b 1\n", 1);
        let [plain, alpha, with, set] = &calls[..] else { panic!("{calls:?}") };
        assert_ne!(plain.fingerprint, alpha.fingerprint);
        assert_eq!(plain.fingerprint, with.fingerprint);
        assert_eq!(set.args[1], b"b");
    }

    #[test]
    fn no_prefix_brings_a_password_into_the_log() {
        for prefix in ["", "WITH STRONG ", "with eventual WITH STRONG "] {
            for request in ["AUTH pw", "ACL SETUSER u >pw", "MIGRATE h 1 k 0 9 AUTH pw"] {
                assert!(calls(None, &format!("{prefix}{request}\n"), 1).is_empty(), "{request}");
            }
        }
    }

    #[test]
    fn an_exec_brings_the_timed_commands_that_earlier_runs_have_queued() {
        let mut earlier = QueuedRequests::default();
        earlier.add(Some(b"SORT before\nMULTI\nSET k v\n"), 0);
        earlier.add(Some(b"SORT within\n"), 0);
        let calls = calls(Some(&earlier), "EXEC\n", 1);
        let [sort, exec] = &calls[..] else { panic!("{calls:?}") };
        assert_eq!(sort.args[1], b"within");
        assert_eq!((sort.in_multi, exec.in_multi), (InMulti::QueuedEarlier, InMulti::End));
    }
}
