//! Replication progress of one follower, as its leader knows it (etcd's Progress).
//!
//! ```text
//!          acknowledged                   behind the leader's first kept entry
//!   Probe ─────────────▶ Replicate        Probe ──────────────────────▶ Snapshot
//!     ▲                      │              ▲                              │
//!     └── refused, new link, ┘              └─── failed, or no answer ─────┘
//!         or an answer is overdue             (installed: Replicate)
//! ```
//! *Probe* looks for the point where the logs agree: one append under way at a time. *Replicate*
//! sends ahead, within a window of messages and bytes. *Snapshot* waits until the snapshot is sent
//! and installed. All transitions are in this file. `matched` falls only when the peer may have
//! lost its disk: on a new link, or when a probe is refused. Forgetting an acknowledgement is
//! always safe.

use std::collections::VecDeque;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Index;

/// The time that installing a snapshot may take, as a multiple of the time to answer an append.
const INSTALL_FACTOR: u32 = 40;

/// A follower at most this many entries behind has nearly caught up: the rest takes a moment.
const NEARLY_ENTRIES: u64 = 1024;

/// The time that `bytes` may take to reach a peer and its disk, beside the usual timeout: 10 MB/s.
/// Without it a long value would be sent again and again while it is still on its way.
pub fn time_for(bytes: usize) -> Duration {
    Duration::from_micros(bytes as u64 / 10)
}

/// The way in which a follower gets its entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProgressState {
    /// Looking for the point of agreement.
    Probe {
        /// True while an append is under way.
        waiting: bool,
    },
    /// Sending ahead.
    Replicate {
        /// The appends under way, oldest first: the last index and the bytes of each.
        inflight: VecDeque<(Index, usize)>,
        /// The sum of their bytes.
        inflight_bytes: usize,
    },
    /// A snapshot up to this index is being sent, or was sent and is being installed.
    Snapshot {
        /// The snapshot's last index.
        index: Index,
        /// True once all of it has been sent.
        sent: bool,
    },
}

/// The state of a follower's catch-up by digests (`state_fetch.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchProgress {
    /// It has not been asked since it last got entries or a snapshot.
    Unasked,
    /// It was told to fetch the state.
    Requested,
    /// It wants the whole snapshot.
    Refused,
}

/// Bounds on the appends under way to one follower.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    /// The number of appends.
    pub messages_max: usize,
    /// The bytes of their entries.
    pub bytes_max: usize,
}

/// One follower's position and state.
#[derive(Clone, Debug)]
pub struct Progress {
    /// The follower's durable log equals ours up to here.
    pub matched: Index,
    /// The follower has our log up to here, but beyond `matched` only in memory: its disk takes
    /// nothing.
    received: Index,
    /// The next entry to send.
    pub next: Index,
    /// The way in which it gets its entries.
    pub state: ProgressState,
    /// The bytes of the entries in the latest append, or of the data in the latest snapshot.
    pub latest_bytes: usize,
    /// The arrival of its latest message in our term.
    pub heard_at: Now,
    /// The moment at which `matched` last grew, or at which the oldest message under way left: an
    /// answer later than that is overdue.
    pub moved_at: Now,
    /// The highest commit index that was sent to it.
    pub commit_sent: Index,
    /// Clients of this follower may wait for the commit of entries up to here.
    pub commit_wanted: Index,
    /// The follower's store has applied the log up to here, or further.
    pub applied: Index,
    /// The highest index for which the follower was asked to report that it has applied it.
    pub applied_asked: Index,
    /// The moment since which it has been alive, fit and nearly caught up without a break.
    pub ready_since: Option<Now>,
    /// Until then it may be silent because it loads a snapshot by a restart.
    pub loads_until: Option<Now>,
    /// The index of the latest snapshot that it was sent, until it has caught up.
    pub catches_up_from: Option<Index>,
    /// The state of its catch-up by digests.
    pub fetch: FetchProgress,
}

impl Progress {
    /// An unknown follower; `last` is the leader's last index.
    pub fn new(now: Now, last: Index) -> Progress {
        Progress {
            matched: 0,
            received: 0,
            next: last + 1,
            state: ProgressState::Probe { waiting: false },
            latest_bytes: 0,
            heard_at: now,
            moved_at: now,
            commit_sent: 0,
            commit_wanted: 0,
            applied: 0,
            applied_asked: 0,
            ready_since: None,
            loads_until: None,
            catches_up_from: None,
            fetch: FetchProgress::Unasked,
        }
    }

    /// True if an append may be sent now.
    pub fn may_send(&self, window: Window) -> bool {
        match &self.state {
            ProgressState::Probe { waiting } => !waiting,
            ProgressState::Replicate { inflight, inflight_bytes } => {
                inflight.len() < window.messages_max && *inflight_bytes < window.bytes_max
            }
            ProgressState::Snapshot { .. } => false,
        }
    }

    /// Notes that an append with entries up to `last`, of `bytes` together, was sent.
    pub fn sent(&mut self, now: Now, last: Index, bytes: usize, commit: Index) {
        self.commit_sent = self.commit_sent.max(commit);
        self.latest_bytes = bytes;
        match &mut self.state {
            ProgressState::Probe { waiting } => {
                *waiting = true;
                self.moved_at = now;
            }
            ProgressState::Replicate { inflight, inflight_bytes } => {
                if inflight.is_empty() {
                    self.moved_at = now;
                }
                inflight.push_back((last, bytes));
                *inflight_bytes += bytes;
                self.next = last + 1;
            }
            ProgressState::Snapshot { .. } => {
                debug_assert!(false, "nothing is sent beside a snapshot")
            }
        }
    }

    /// Notes that the follower holds our log durably up to `index`. Returns true if that is news.
    pub fn acknowledged(&mut self, now: Now, index: Index) -> bool {
        let is_news = index > self.matched;
        if is_news {
            self.matched = index;
            self.moved_at = now;
        }
        self.advance(index);
        is_news
    }

    /// Notes that the follower has our log up to `index` in memory only. So more can be sent, but
    /// nothing counts.
    pub fn received(&mut self, now: Now, index: Index) {
        if index <= self.matched.max(self.received) {
            return;
        }
        self.received = index;
        self.moved_at = now;
        self.advance(index);
    }

    /// Moves the window, because the follower has our log up to `index`.
    #[inline]
    fn advance(&mut self, index: Index) {
        match &mut self.state {
            // A lower index than the probed one comes from a heartbeat: it answers no probe.
            ProgressState::Probe { .. } if index + 1 >= self.next => self.replicate(),
            ProgressState::Probe { .. } => {}
            // An acknowledgement covers all earlier appends too.
            ProgressState::Replicate { inflight, inflight_bytes } => {
                self.next = self.next.max(index + 1);
                while let Some((_, bytes)) = inflight.pop_front_if(|(last, _)| *last <= index) {
                    *inflight_bytes -= bytes;
                }
            }
            ProgressState::Snapshot { index: snapshot, .. } if index >= *snapshot => {
                self.replicate()
            }
            ProgressState::Snapshot { .. } => {}
        }
    }

    fn replicate(&mut self) {
        self.fetch = FetchProgress::Unasked;
        self.next = self.matched.max(self.received) + 1;
        self.state = ProgressState::Replicate { inflight: VecDeque::new(), inflight_bytes: 0 };
    }

    /// Notes that the follower refused the append after `prev_index`; `next` is the next entry to
    /// try.
    pub fn refused(&mut self, prev_index: Index, next: Index) {
        let is_stale = match &self.state {
            // The answer to the probe under way counts, even against `matched`: the follower may
            // have lost its disk. Any other answer is late.
            ProgressState::Probe { .. } => prev_index.checked_add(1) != Some(self.next),
            // The follower has acknowledged more since it sent this refusal.
            ProgressState::Replicate { .. } => prev_index <= self.matched.max(self.received),
            ProgressState::Snapshot { .. } => true,
        };
        if !is_stale {
            // A peer may send any index: `next` stays within the log.
            self.next = next.clamp(1, prev_index.max(1));
            self.matched = self.matched.min(self.next - 1);
            self.received = self.received.min(self.next - 1);
            self.state = ProgressState::Probe { waiting: false };
        }
    }

    /// Looks for agreement again, because the messages under way may be lost.
    pub fn probe(&mut self) {
        self.next = match self.state {
            // Repeat an unanswered probe at the same place: silence says nothing about the
            // follower's log.
            ProgressState::Probe { .. } => self.next,
            ProgressState::Replicate { .. } => self.matched.max(self.received) + 1,
            // An append after the snapshot will tell whether the follower has installed it.
            ProgressState::Snapshot { index, sent: true } => index + 1,
            ProgressState::Snapshot { sent: false, .. } => self.next,
        };
        self.state = ProgressState::Probe { waiting: false };
    }

    /// Forgets everything except the commit that the peer's clients wait for: behind a new link
    /// there may be a new disk. `last` is the leader's last index.
    pub fn link_is_new(&mut self, now: Now, last: Index) {
        *self = Progress {
            heard_at: self.heard_at,
            loads_until: self.loads_until,
            catches_up_from: self.catches_up_from,
            commit_wanted: self.commit_wanted,
            ..Progress::new(now, last)
        };
    }

    /// Begins to send a snapshot up to `index`; no append is sent meanwhile.
    pub fn snapshot(&mut self, now: Now, index: Index) {
        self.state = ProgressState::Snapshot { index, sent: false };
        self.fetch = FetchProgress::Unasked;
        self.catches_up_from = Some(index);
        self.moved_at = now;
    }

    /// Notes that the follower was told to fetch a state from `index` on. The request is repeated
    /// like a probe. The leader's log begins after `base`.
    pub fn request_fetch(&mut self, now: Now, index: Index, base: Index) {
        // Its fetch may have begun at the first request, and needs the entries from there on.
        let is_repeated = self.fetch == FetchProgress::Requested;
        let first = self.catches_up_from.filter(|first| is_repeated && *first >= base);
        self.catches_up_from = first.or(Some(index));
        self.fetch = FetchProgress::Requested;
        self.state = ProgressState::Probe { waiting: false };
        self.sent(now, 0, 0, 0);
    }

    /// Notes that the follower wants the whole snapshot.
    pub fn fetch_refused(&mut self) {
        if self.fetch == FetchProgress::Requested {
            self.fetch = FetchProgress::Refused;
            self.probe();
        }
    }

    /// Ends the catch-up once the follower holds all entries of the leader's latest `snapshot`.
    pub fn end_catch_up(&mut self, snapshot: Index) {
        // A follower that restarts for its snapshot acknowledges it before it falls silent.
        self.catches_up_from.take_if(|sent| snapshot > *sent && self.matched >= snapshot);
    }

    /// Notes that the snapshot was sent, or could not be.
    pub fn snapshot_ended(&mut self, now: Now, all_sent: bool) {
        match &mut self.state {
            // The follower verifies and installs the snapshot; its acknowledgement ends the state.
            ProgressState::Snapshot { sent, .. } if all_sent => {
                *sent = true;
                self.moved_at = now;
            }
            ProgressState::Snapshot { .. } => self.probe(),
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } => {}
        }
    }

    /// True if a message is under way whose answer is overdue. Long entries have more time.
    pub fn is_overdue(&self, now: Now, timeout: Duration) -> bool {
        let (under_way, timeout) = match &self.state {
            ProgressState::Probe { waiting } => (*waiting, timeout + time_for(self.latest_bytes)),
            ProgressState::Replicate { inflight, inflight_bytes } => {
                (!inflight.is_empty(), timeout + time_for(*inflight_bytes))
            }
            // Another transfer would begin before a large snapshot is loaded, and so on for ever.
            ProgressState::Snapshot { sent, .. } => {
                (*sent, (timeout * INSTALL_FACTOR).max(time_for(self.latest_bytes)))
            }
        };
        under_way && now.since(self.moved_at) > timeout
    }

    /// The last index of the snapshot that the follower is getting, if there is one.
    pub fn snapshot_index(&self) -> Option<Index> {
        match self.state {
            ProgressState::Snapshot { index, .. } => Some(index),
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } => None,
        }
    }

    /// The last index of a snapshot that was sent in full and is not acknowledged yet.
    pub fn installing(&self) -> Option<Index> {
        match self.state {
            ProgressState::Snapshot { index, sent: true } => Some(index),
            _ => None,
        }
    }

    /// True if the follower gets entries, and lacks only a few of a log that ends at `last`.
    pub fn has_nearly_caught_up(&self, last: Index) -> bool {
        let is_replicating = matches!(self.state, ProgressState::Replicate { .. });
        is_replicating && last.saturating_sub(self.matched) <= NEARLY_ENTRIES
    }

    /// True if the follower has been ready to lead for this long.
    pub fn is_ready_for(&self, now: Now, delay: Duration) -> bool {
        self.ready_since.is_some_and(|since| now.since(since) >= delay)
    }

    /// True if the follower is being probed, and does not continue from a snapshot just sent.
    pub fn has_returned(&self) -> bool {
        matches!(self.state, ProgressState::Probe { .. })
            && (self.catches_up_from.is_none() || self.fetch != FetchProgress::Unasked)
    }

    /// The state's name, for INFO and NODES.
    pub fn state_name(&self) -> &'static str {
        match self.state {
            ProgressState::Probe { .. } => "probe",
            ProgressState::Replicate { .. } => "replicate",
            ProgressState::Snapshot { .. } => "snapshot",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const WINDOW: Window = Window { messages_max: 3, bytes_max: 100 };
    const LAST: Index = 20;

    proptest! {
        /// Answers may come late, twice, or be about anything: the follower is never thought to
        /// hold more than it said, the window is kept, and its bytes add up.
        #[test]
        fn no_answer_breaks_the_window(
            steps in prop::collection::vec((0u8..8, 0..=LAST, 1usize..60), 0..80)
        ) {
            let now = Now(0);
            let mut progress = Progress::new(now, LAST);
            let mut said = 0;
            for (step, index, bytes) in steps {
                match step {
                    0..=2 if progress.may_send(WINDOW) => {
                        progress.sent(now, progress.next.min(LAST), bytes, 0);
                    }
                    3 => {
                        said = index.max(said);
                        progress.acknowledged(now, index);
                    }
                    4 => progress.refused(index, index),
                    5 => progress.probe(),
                    6 if index < 4 => progress.snapshot(now, index),
                    6 => progress.snapshot_ended(Now(0), index % 2 == 0),
                    7 => progress.received(now, index),
                    _ => {}
                }
                prop_assert!(progress.matched <= said);
                prop_assert!((1..=LAST + 1).contains(&progress.next));
                if let ProgressState::Replicate { inflight, inflight_bytes } = &progress.state {
                    prop_assert!(inflight.len() <= WINDOW.messages_max);
                    let sum: usize = inflight.iter().map(|(_, b)| b).sum();
                    prop_assert_eq!(sum, *inflight_bytes);
                }
            }
        }
    }

    #[test]
    fn a_follower_whose_disk_takes_nothing_gets_entries_and_counts_for_nothing() {
        let mut progress = Progress::new(Now(0), 5);
        progress.sent(Now(0), 5, 0, 0);
        progress.received(Now(1), 5);
        for last in 6..20 {
            assert!(progress.may_send(WINDOW));
            progress.sent(Now(1), last, 60, 0);
            progress.received(Now(1), last);
        }
        assert_eq!((progress.matched, progress.next), (0, 20));
        progress.sent(Now(2), 20, 60, 0);
        progress.probe();
        assert_eq!(progress.next, 20, "what it has in memory is not sent again");
        progress.link_is_new(Now(3), 20);
        progress.refused(20, 6);
        progress.acknowledged(Now(4), 5);
        assert_eq!((progress.matched, progress.next), (5, 6), "a new process has lost its memory");
    }

    #[test]
    fn a_long_append_is_not_overdue_while_it_may_be_on_its_way() {
        let timeout = Duration::from_millis(300);
        let long = 64 << 20;
        let mut probing = Progress::new(Now(0), 5);
        let mut replicating = probing.clone();
        replicating.acknowledged(Now(0), 5);
        for progress in [&mut probing, &mut replicating] {
            progress.sent(Now(0), 6, long, 0);
            assert!(!progress.is_overdue(Now(6_000_000), timeout), "{:?}", progress.state);
            assert!(progress.is_overdue(Now(8_000_000), timeout), "{:?}", progress.state);
        }
    }

    #[test]
    fn a_follower_in_step_is_told_of_commits_once() {
        let mut progress = Progress::new(Now(0), 5);
        progress.acknowledged(Now(0), 5);
        progress.sent(Now(0), 6, 10, 5);
        progress.sent(Now(0), 7, 10, 3);
        assert_eq!(progress.commit_sent, 5);
        assert_eq!(progress.next, 8);
    }
}
