//! INFO commandstats, SLOWLOG, COMMANDLOG, HOTKEYS and MONITOR need a record of each command, but
//! that must cost a pipeline little. So the connection only counts each call, and takes one time
//! for a whole run (batch of commands). Once the run is answered, it is *settled*: its calls get
//! that time, and its requests are parsed again if a log needs their words.

use std::time::Duration;

use nodesync_commands::table::Args;
use nodesync_protocol::command::{self, CommandSpec};
use nodesync_protocol::{ConnState, MonitorLine, Protocol};

use crate::connection::Connection;
use crate::connection::statistics::large_calls::{note_large_replies, note_large_request};
use crate::connection::statistics::reparse::note_uses;
use crate::connection::statistics::slow_calls::slow_calls;
use crate::node_view::NodeView;

/// SLOWLOG and MONITOR omit a request rather than copy more than this.
const COPIED_BYTES_MAX: usize = 4 << 20;

impl Connection {
    /// Adds the time since the launch, or since the previous call, to the unsettled commands.
    pub(crate) fn note_time(&mut self, view: &impl NodeView) {
        let now = view.now();
        self.add_time(now.since(self.launched));
        // A run may have several parts: the time of the next one begins here.
        self.launched = now;
    }

    /// Adds `took` to the time of the unsettled commands, and settles them if they are answered.
    pub(crate) fn add_time(&mut self, took: Duration) {
        self.state.calls.note_time(took);
        self.settle();
    }

    /// Reports the answered commands for the node's statistics.
    pub(crate) fn report(&mut self, view: &impl NodeView) {
        view.count_answered(self.profile(), self.state.answered(), self.awaited);
        self.state.forget_answered();
    }

    /// Copies the run's requests out of the receive buffer, before further bytes are consumed.
    #[inline]
    pub(crate) fn save_requests(&mut self) {
        if let bytes @ 1..=COPIED_BYTES_MAX = self.state.calls.take_bytes() {
            let requests = self.reader.input.consumed(bytes).unwrap_or_default();
            self.state.calls.run.requests.extend_from_slice(requests);
        }
    }

    /// Counts the commands of the oldest run, if all of them are answered.
    #[inline]
    pub(crate) fn settle(&mut self) {
        let is_waiting = !self.is_idle() || self.state.pause.is_some();
        if is_waiting || !self.run().is_empty() || self.responder.node_request.is_some() {
            return;
        }
        // SLOWLOG can match an execution with its client only after the execution has ended.
        if self.responder.writer.awaits_long_read() {
            return;
        }
        let Some((took, bytes)) = self.state.calls.settle() else { return };
        let slow = self.state.server_info.config.keeps_slow(took);
        let calls = &self.state.calls;
        let has_copies = !calls.run.requests.is_empty() || !calls.run.shown.is_empty();
        let has_queued = calls.run.ends_in_multi || calls.queued.is_some();
        if slow.is_some() || calls.counts_keys || has_copies || has_queued {
            self.note_requests(took, bytes, slow);
        }
    }

    /// Parses the run's requests again, for HOTKEYS, COMMANDLOG and at most `slow` entries of
    /// SLOWLOG. Their last `bytes` bytes are still in the receive buffer.
    #[cold]
    fn note_requests(&mut self, took: Duration, bytes: usize, slow: Option<usize>) {
        let state = &mut self.state;
        let protocol = state.profile.protocol;
        // The bytes of a request of several megabytes may be gone already.
        let mut requests = self.reader.input.consumed(bytes).unwrap_or_default();
        let mut saved = std::mem::take(&mut state.calls.run.requests);
        if !saved.is_empty() {
            saved.extend_from_slice(requests);
            requests = &saved;
        }
        let answered = &mut state.calls.answered;
        if let Some(count) = slow {
            let earlier = state.calls.queued.as_deref();
            answered.slow.extend(slow_calls(earlier, requests, protocol, took, count));
        }
        answered.shown.extend(std::mem::take(&mut state.calls.run.shown));
        if state.calls.counts_keys {
            note_large_replies(state, requests, self.responder.writer.is_within_reply());
            note_uses(&mut state.calls, requests, protocol, took);
        }
        // SLOWLOG needs the queued requests when their EXEC turns out to be slow.
        if state.calls.run.ends_in_multi {
            let kept = Some(requests).filter(|requests| !requests.is_empty());
            state.calls.queued.get_or_insert_default().add(kept, requests.len().max(bytes));
        } else {
            state.calls.queued = None;
        }
    }

    /// Records the first request in the input as a call, or as refused if `spec` is `None`.
    ///
    /// Also ends the effect of CLIENT CACHING, unless the command is queued in a transaction.
    pub(super) fn note_call(&mut self, spec: Option<&'static CommandSpec>) {
        match spec {
            Some(spec) => {
                let is_line = self.state.profile.protocol == Protocol::Line;
                self.is_by_hand |= is_line && !spec.is_for_health();
                self.state.note_call(spec.name);
                if self.state.node.is_monitored {
                    show_request(&mut self.state, self.reader.request());
                }
                if self.state.calls.counts_keys {
                    note_large_request(&mut self.state, self.reader.request());
                }
            }
            None => reject(&mut self.state, self.reader.request()),
        }
        self.state.profile.queued = self.transaction.queued();
        self.state.calls.run.ends_in_multi = self.transaction.is_open();
        if !self.transaction.is_open() {
            self.state.caching.has_caching_call &=
                spec.is_some_and(|spec| spec.name.starts_with("client|"));
        }
    }
}

/// Keeps a request for MONITOR, which shows the request once its run is answered.
#[cold]
fn show_request(state: &mut ConnState, request: Args<'_>) {
    let database = state.next_database();
    if request.end() <= COPIED_BYTES_MAX {
        let line = |words| MonitorLine { database, is_of_script: false, words };
        state.calls.run.shown.extend(command::shown(request).map(line));
    }
}

/// Counts a request as refused, if its command exists.
fn reject(state: &mut ConnState, words: Args<'_>) {
    // A long request may be dropped before its first word has ended.
    if let Some(spec) = words.rest(0).next().and_then(command::find) {
        state.calls.reject(spec.named(words).name);
    }
}
