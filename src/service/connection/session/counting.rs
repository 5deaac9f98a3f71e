//! The part of a session that counts its commands, see `calls`.

use std::time::Duration;

use nodesync_commands::table::Args;
use nodesync_protocol::command::{self, CommandSpec};
use nodesync_protocol::connection::calls::MonitorLine;
use nodesync_protocol::connection::state::ConnState;
use nodesync_protocol::framing::Protocol;

use super::large_calls::{note_large_replies, note_large_request};
use super::reply_writer::ReplyWriter;
use super::request_reader::RequestReader;
use super::requests::note_uses;
use super::slow_calls::slow_calls;
use super::{InProgress, Session};

/// SLOWLOG and MONITOR omit a request rather than copy more than this.
const COPIED_BYTES_MAX: usize = 4 << 20;

impl Session {
    /// Records how long the last work has taken, including the wait for it.
    pub fn note_time(&mut self, took: Duration) {
        self.conn.calls.note_time(took);
        self.settle();
    }

    /// Counts the commands under way once all of them are answered.
    #[inline]
    pub(super) fn settle(&mut self) {
        let is_waiting = self.in_progress != InProgress::Nothing || self.conn.pause.is_some();
        if is_waiting || !self.runs.current().is_empty() || self.responder.has_question() {
            return;
        }
        // SLOWLOG finds the client of an execution only if that has ended.
        if self.responder.writer().awaits_long_read() {
            return;
        }
        let Some((took, bytes)) = self.conn.calls.settle() else { return };
        let slow = self.conn.server_info.config.keeps_slow(took);
        let calls = &self.conn.calls;
        let has_copies = !calls.run.requests.is_empty() || !calls.run.shown.is_empty();
        let has_queued = calls.run.ends_in_multi || calls.queued.is_some();
        if slow.is_some() || calls.counts_keys || has_copies || has_queued {
            note_requests(&mut self.conn, &self.reader, self.responder.writer(), took, bytes, slow);
        }
    }

    /// Records a call, or a refused request. It also ends the effect of CLIENT CACHING, unless the
    /// command is queued in a transaction.
    pub(super) fn note_call(&mut self, spec: Option<&'static CommandSpec>) {
        match spec {
            Some(spec) => {
                let is_line = self.conn.profile.protocol == Protocol::Line;
                self.is_by_hand |= is_line && !spec.is_for_health();
                self.conn.note_call(spec.name);
                if self.conn.node.is_monitored {
                    show_request(&mut self.conn, self.reader.request());
                }
                if self.conn.calls.counts_keys {
                    note_large_request(&mut self.conn, self.reader.request());
                }
            }
            None => reject(&mut self.conn, self.reader.request()),
        }
        self.conn.profile.queued = self.transaction.queued();
        self.conn.calls.run.ends_in_multi = self.transaction.is_open();
        if !self.transaction.is_open() {
            self.conn.caching.is_called &= spec.is_some_and(|it| it.name.starts_with("client|"));
        }
    }
}

/// Copies the requests of the run out of the receive buffer, before other bytes follow them.
#[inline]
pub(super) fn save_requests(conn: &mut ConnState, reader: &RequestReader) {
    if let bytes @ 1..=COPIED_BYTES_MAX = conn.calls.take_bytes() {
        let requests = reader.consumed(bytes).unwrap_or_default();
        conn.calls.run.requests.extend_from_slice(requests);
    }
}

/// Reads the requests of the run again, for HOTKEYS and at most `slow` entries of SLOWLOG. The
/// last `bytes` of them are in the receive buffer.
#[cold]
fn note_requests(
    conn: &mut ConnState,
    reader: &RequestReader,
    writer: &ReplyWriter,
    took: Duration,
    bytes: usize,
    slow: Option<usize>,
) {
    let protocol = conn.profile.protocol;
    // The bytes of a request of several megabytes may be gone already.
    let mut requests = reader.consumed(bytes).unwrap_or_default();
    let mut saved = std::mem::take(&mut conn.calls.run.requests);
    if !saved.is_empty() {
        saved.extend_from_slice(requests);
        requests = &saved;
    }
    let answered = &mut conn.calls.answered;
    if let Some(count) = slow {
        let earlier = conn.calls.queued.as_deref();
        answered.slow.extend(slow_calls(earlier, requests, protocol, took, count));
    }
    answered.shown.extend(std::mem::take(&mut conn.calls.run.shown));
    if conn.calls.counts_keys {
        note_large_replies(conn, requests, writer.is_within_reply());
        note_uses(&mut conn.calls, requests, protocol, took);
    }
    // SLOWLOG needs the queued requests when their EXEC turns out to be slow.
    if conn.calls.run.ends_in_multi {
        let kept = Some(requests).filter(|requests| !requests.is_empty());
        conn.calls.queued.get_or_insert_default().add(kept, requests.len().max(bytes));
    } else {
        conn.calls.queued = None;
    }
}

/// Keeps a request for MONITOR, which shows it once its run is answered.
#[cold]
fn show_request(conn: &mut ConnState, request: Args<'_>) {
    let database = conn.next_database();
    if request.end() <= COPIED_BYTES_MAX {
        let line = |words| MonitorLine { database, is_of_script: false, words };
        conn.calls.run.shown.extend(command::shown(request).map(line));
    }
}

/// Counts a request as refused, if its command exists.
fn reject(conn: &mut ConnState, words: Args<'_>) {
    // A long request may be dropped before its first word has ended.
    if let Some(spec) = words.rest(0).next().and_then(command::find) {
        conn.calls.reject(spec.named(words).name);
    }
}
