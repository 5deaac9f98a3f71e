//! The part of a session that counts its commands, see `calls`.

use std::time::Duration;

use super::requests::{for_each_request, note_uses};
use super::slow_calls::slow_calls;
use super::{InProgress, Session};
use crate::commands::table::Args;
use crate::protocol::command::{self, CommandSpec};
use crate::protocol::connection::calls::{Answered, MonitorLine};
use crate::protocol::framing::Protocol;

impl Session {
    /// The answered commands that are not yet in the node's statistics.
    pub fn answered(&self) -> &Answered {
        &self.conn.calls.answered
    }

    /// Sets whether any client uses MONITOR.
    pub fn set_is_monitored(&mut self, is_monitored: bool) {
        self.conn.is_monitored = is_monitored;
    }

    /// Sets whether the node counts hot keys.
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
        if is_waiting || !self.run.is_empty() {
            return;
        }
        let Some((took, bytes)) = self.conn.calls.settle() else { return };
        let slow = self.conn.server_info.config.keeps_slow(took);
        if slow.is_some() || self.conn.is_monitored || self.conn.calls.counts_keys {
            self.note_requests(took, bytes, slow);
        }
        if self.transaction.is_open() || self.conn.calls.queued.is_some() {
            self.note_queued(bytes);
        }
    }

    /// Keeps the latest `bytes` of requests for SLOWLOG if a transaction stays open after them.
    #[cold]
    fn note_queued(&mut self, bytes: usize) {
        if self.transaction.is_open() {
            self.conn.calls.queued.get_or_insert_default().add(self.input.consumed(bytes), bytes);
        } else {
            self.conn.calls.queued = None;
        }
    }

    /// Reads the latest `bytes` of requests again, for MONITOR, HOTKEYS, and at most `slow` entries
    /// of SLOWLOG.
    #[cold]
    fn note_requests(&mut self, took: Duration, bytes: usize, slow: Option<usize>) {
        let (protocol, database) = (self.conn.profile.protocol, self.conn.next_database());
        // The bytes of a request of several megabytes may be gone already. Then SLOWLOG and MONITOR
        // omit it.
        let requests = self.input.consumed(bytes).unwrap_or_default();
        let answered = &mut self.conn.calls.answered;
        if let Some(count) = slow {
            let earlier = self.conn.calls.queued.as_deref();
            answered.slow.extend(slow_calls(earlier, requests, protocol, took, count));
        }
        if self.conn.is_monitored {
            for_each_request(requests, protocol, |request| {
                let line = |words| MonitorLine { database, is_of_script: false, words };
                answered.shown.extend(command::shown(request).map(line));
            });
            answered.shown.append(&mut self.conn.calls.script_lines);
        }
        if self.conn.calls.counts_keys {
            note_uses(&mut self.conn.calls, requests, protocol, took);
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
            }
            None => self.reject(),
        }
        self.conn.profile.queued = self.transaction.queued();
        if !self.transaction.is_open() {
            self.conn.caching.is_called &= spec.is_some_and(|it| it.name.starts_with("client|"));
            if self.run.is_empty() {
                self.conn.caching.forget_keys();
            }
        }
    }

    /// Counts the first request in the input as refused, if its command exists.
    fn reject(&mut self) {
        let words = Args::new(self.input.unread(), &self.words);
        if let Some(spec) = command::find(words.at(0)) {
            self.conn.calls.reject(spec.named(words).name);
        }
    }
}
