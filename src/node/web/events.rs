//! `/events` keeps the live page up to date without polling, as a stream of server-sent events. The
//! stream begins with the event `state`, this node's view of the cluster (`report.rs`), and repeats
//! it several times a second. In between it sends elections, votes and failures as they happen.
//! With `?history=SECONDS`, the node's past comes first.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::RecvTimeoutError;
use nodesync_client::tls::Wire;

use super::request::Request;
use super::{COMMON_HEADERS, DeadlineSocket, allow, allowed_origin, report};
use crate::state::shared::Shared;

/// The interval between two `state` events.
const INTERVAL: Duration = Duration::from_millis(200);

/// The first line of a stream: the time in milliseconds after which a browser connects again.
const BEGINNING: &str = "retry: 500\n\n";

/// Streams until the client leaves, the node stops, or the users change after the revision `users`.
/// Then the browser connects again, and its rights are checked again.
pub fn stream(
    shared: &Shared,
    wire: &mut Wire<'_, DeadlineSocket<'_>>,
    request: &Request,
    users: u64,
) -> io::Result<()> {
    let events = shared.core.journal.watchers.watch();
    if !begin(shared, wire, request)? {
        return Ok(());
    }
    if let Some(seconds) = request.value("history").and_then(|seconds| seconds.parse().ok()) {
        let history = report::history(shared, seconds);
        wire.write_all(format!("event: history\ndata: {history}\n\n").as_bytes())?;
    }
    let mut next = Instant::now();
    while !shared.stop.is_set() && shared.store.users().revision() == users {
        match events.recv_deadline(next) {
            Ok(event) => wire.write_all(as_event(&event).as_bytes())?,
            Err(RecvTimeoutError::Timeout) => {
                next = Instant::now() + INTERVAL;
                let view = report::view(shared, request).to_string();
                wire.write_all(format!("event: state\ndata: {view}\n\n").as_bytes())?;
            }
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
        wire.flush()?;
    }
    Ok(())
}

/// Sends the head of a stream. False after a HEAD request, whose response has no body.
pub fn begin(
    shared: &Shared,
    wire: &mut Wire<'_, DeadlineSocket<'_>>,
    request: &Request,
) -> io::Result<bool> {
    let origin = allowed_origin(shared, request).map_or(String::new(), |origin| allow(&origin));
    let beginning = if request.is_head { "" } else { BEGINNING };
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\
         {COMMON_HEADERS}{origin}\r\n{beginning}"
    );
    wire.write_all(head.as_bytes())?;
    wire.flush().map(|()| !request.is_head)
}

fn as_event(event: &Arc<str>) -> String {
    format!("data: {event}\n\n")
}
