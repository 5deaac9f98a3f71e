//! The part of a session that counts its commands, see `calls`.

use std::time::Duration;

use super::large_calls::note_large_replies;
use super::requests::note_uses;
use super::slow_calls::slow_calls;
use super::{InProgress, Session};
use crate::command::{self, CommandSpec};
use crate::connection::calls::{Answered, MonitorLine};
use crate::framing::Protocol;

/// SLOWLOG and MONITOR omit a request rather than copy more than this.
const COPIED_BYTES_MAX: usize = 4 << 20;

impl Session {
    /// The answered commands that are not yet in the node's statistics.
    pub fn answered(&self) -> &Answered {
        &self.conn.calls.answered
    }

    /// Sets whether any client uses MONITOR.
    pub fn set_is_monitored(&mut self, is_monitored: bool) {
        self.conn.is_monitored = is_monitored;
    }

    /// Sets whether the node counts hot keys, or logs large commands.
    pub fn set_counts_keys(&mut self, counts_keys: bool) {
        self.conn.calls.counts_keys = counts_keys;
    }

    /// Clears the answered commands, after the node has counted them.
    pub fn forget_answered(&mut self) {
        self.conn.calls.answered.clear();
    }

    /// Records how long the last work has taken, including the wait for it.
    pub fn note_time(&mut self, took: Duration) {
        self.conn.calls.note_time(took);
        self.settle();
    }

    /// Counts the commands under way once all of them are answered.
    #[inline]
    pub(super) fn settle(&mut self) {
        let is_waiting = self.in_progress != InProgress::Nothing || self.conn.pause.is_some();
        if is_waiting || !self.runs.current().is_empty() || self.question.is_some() {
            return;
        }
        // SLOWLOG finds the client of an execution only if that has ended.
        if self.writer.awaits_long_read() {
            return;
        }
        let Some((took, bytes)) = self.conn.calls.settle() else { return };
        let slow = self.conn.server_info.config.keeps_slow(took);
        let calls = &self.conn.calls;
        let has_copies = !calls.run.requests.is_empty() || !calls.run.shown.is_empty();
        let has_queued = calls.run.ends_in_multi || calls.queued.is_some();
        if slow.is_some() || calls.counts_keys || has_copies || has_queued {
            self.note_requests(took, bytes, slow);
        }
    }

    /// Copies the requests of the run out of the receive buffer, before other bytes follow them.
    #[inline]
    pub(super) fn save_requests(&mut self) {
        if let bytes @ 1..=COPIED_BYTES_MAX = self.conn.calls.take_bytes() {
            let requests = self.reader.consumed(bytes).unwrap_or_default();
            self.conn.calls.run.requests.extend_from_slice(requests);
        }
    }

    /// Reads the requests of the run again, for HOTKEYS and at most `slow` entries of SLOWLOG. The
    /// last `bytes` of them are in the receive buffer.
    #[cold]
    fn note_requests(&mut self, took: Duration, bytes: usize, slow: Option<usize>) {
        let protocol = self.conn.profile.protocol;
        // The bytes of a request of several megabytes may be gone already.
        let mut requests = self.reader.consumed(bytes).unwrap_or_default();
        let mut saved = std::mem::take(&mut self.conn.calls.run.requests);
        if !saved.is_empty() {
            saved.extend_from_slice(requests);
            requests = &saved;
        }
        let answered = &mut self.conn.calls.answered;
        if let Some(count) = slow {
            let earlier = self.conn.calls.queued.as_deref();
            answered.slow.extend(slow_calls(earlier, requests, protocol, took, count));
        }
        answered.shown.extend(std::mem::take(&mut self.conn.calls.run.shown));
        if self.conn.calls.counts_keys {
            note_large_replies(&mut self.conn, requests, self.writer.is_within_reply());
            note_uses(&mut self.conn.calls, requests, protocol, took);
        }
        // SLOWLOG needs the queued requests when their EXEC turns out to be slow.
        if self.conn.calls.run.ends_in_multi {
            let kept = Some(requests).filter(|requests| !requests.is_empty());
            self.conn.calls.queued.get_or_insert_default().add(kept, requests.len().max(bytes));
        } else {
            self.conn.calls.queued = None;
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
                if self.conn.is_monitored {
                    self.show_request();
                }
                if self.conn.calls.counts_keys {
                    self.note_large_request();
                }
            }
            None => self.reject(),
        }
        self.conn.profile.queued = self.transaction.queued();
        self.conn.calls.run.ends_in_multi = self.transaction.is_open();
        if !self.transaction.is_open() {
            self.conn.caching.is_called &= spec.is_some_and(|it| it.name.starts_with("client|"));
        }
    }

    /// Keeps the first request in the input for MONITOR, which shows it once its run is answered.
    #[cold]
    fn show_request(&mut self) {
        let request = self.reader.request();
        let database = self.conn.next_database();
        if request.end() <= COPIED_BYTES_MAX {
            let line = |words| MonitorLine { database, is_of_script: false, words };
            self.conn.calls.run.shown.extend(command::shown(request).map(line));
        }
    }

    /// Counts the first request in the input as refused, if its command exists.
    fn reject(&mut self) {
        let words = self.reader.request();
        // A long request may be dropped before its first word has ended.
        if let Some(spec) = words.rest(0).next().and_then(command::find) {
            self.conn.calls.reject(spec.named(words).name);
        }
    }
}
