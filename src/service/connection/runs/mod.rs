//! A client may send many requests before it reads a reply, and the replies must keep their order.
//! So the connection groups its unanswered requests into *runs*: batches of consecutive commands
//! that go to the log or the store together. This file is the queue of those runs.
//!
//! `run` holds one run, and `phase` its life cycle. `in_flight` keeps several sent runs in order.
//! `deferred` holds the requests that need no store, and `reply_sizes` bounds the replies.

pub mod deferred;
pub mod in_flight;
pub mod phase;
pub mod reply_sizes;
pub mod run;

use std::collections::VecDeque;
use std::{iter, mem};

use nodesync_base::types::{Key, KeyState};
use nodesync_commands::Watch;
use nodesync_protocol::connection::calls::CallCounter;

use self::in_flight::Chain;
use self::reply_sizes::{REPLY_BYTES_MAX, ValueSize, reply_bytes};
use self::run::{Route, Run};
use crate::batching::LONG_BATCH_BYTES;

/// The capacity for further runs that an idle connection keeps.
const KEPT_RUNS: usize = 4;

/// The runs of a connection. Requests join the *current* run, and replies come from it.
///
/// Invariants:
/// - The current run is the oldest, except between [`RunQueue::enter_newest`] and
///   [`RunQueue::return_to_oldest`].
/// - Only the newest run may be open, and only the current one may be empty.
#[derive(Default)]
pub(crate) struct RunQueue {
    /// The current run lies outside of `others`, so a connection without a pipeline allocates no
    /// queue.
    pub current: Run,
    /// The other runs, oldest first.
    others: VecDeque<Run>,
    /// The expected length of the replies to the runs before the current one.
    earlier_reply_bytes: u64,
    /// The lookup for [`RunQueue::expects_long_replies`].
    pub value_size: Option<ValueSize>,
    /// The number of script jobs so far. It numbers the next job.
    pub jobs: u64,
    /// The number of runs without a script that have become jobs since the latest script.
    pub plain_jobs: usize,
    chain: Chain,
}

impl RunQueue {
    /// The run at this position. The current run is at 0.
    pub fn at(&self, at: usize) -> &Run {
        if at == 0 { &self.current } else { &self.others[at - 1] }
    }

    pub fn at_mut(&mut self, at: usize) -> &mut Run {
        if at == 0 { &mut self.current } else { &mut self.others[at - 1] }
    }

    /// All runs, the current run first.
    pub fn iter(&self) -> impl Iterator<Item = &Run> {
        iter::once(&self.current).chain(&self.others)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Run> {
        iter::once(&mut self.current).chain(&mut self.others)
    }

    pub fn others(&self) -> impl ExactSizeIterator<Item = &Run> {
        self.others.iter()
    }

    #[inline]
    pub fn has_others(&self) -> bool {
        !self.others.is_empty()
    }

    /// True if a run after the oldest one still takes requests.
    #[inline]
    pub fn has_open_ahead(&self) -> bool {
        self.others.back().is_some_and(|run| run.phase.is_open())
    }

    /// The number of launched runs after the oldest one.
    #[inline]
    pub fn launched_ahead(&self) -> usize {
        self.others.len() - usize::from(self.has_open_ahead())
    }

    /// Makes an open run after all launched runs the current run, so that requests can join it.
    pub fn enter_newest(&mut self, calls: &mut CallCounter) {
        debug_assert!(!self.current.phase.is_open(), "only the newest run may be open");
        let open = if self.has_open_ahead() { self.others.pop_back() } else { None };
        let oldest = self.switch_to(open.unwrap_or_default(), calls);
        self.others.push_front(oldest);
        self.earlier_reply_bytes = self.others.iter().map(|run| run.reply_bytes).sum();
    }

    /// Makes the oldest run the current run again.
    pub fn return_to_oldest(&mut self, calls: &mut CallCounter) {
        let oldest = self.others.pop_front().expect("`enter_newest` has put it there");
        let newest = self.switch_to(oldest, calls);
        if !newest.is_empty() {
            self.others.push_back(newest);
        }
        self.earlier_reply_bytes = 0;
    }

    /// Drops the oldest run, if another run follows.
    pub fn advance(&mut self, calls: &mut CallCounter) {
        debug_assert!(self.current.is_empty(), "a run leaves only after its last reply");
        let Some(next) = self.others.pop_front() else { return };
        if self.others.is_empty() {
            self.others.shrink_to(KEPT_RUNS);
        }
        self.switch_to(next, calls);
    }

    /// Replaces the current run, whose statistics lie in `calls`. Returns the replaced run.
    fn switch_to(&mut self, mut run: Run, calls: &mut CallCounter) -> Run {
        self.current.calls = mem::replace(&mut calls.run, mem::take(&mut run.calls));
        // Discard the byte count of requests that belong to no run.
        calls.take_bytes();
        mem::replace(&mut self.current, run)
    }

    /// True if an earlier request has no reply yet.
    #[inline]
    pub fn owes_replies(&self) -> bool {
        !self.current.is_empty() || self.has_others()
    }

    /// True if the connection has yet to send a PUBLISH. A later message that travels through the
    /// log would overtake that PUBLISH.
    pub fn owes_message(&self) -> bool {
        self.iter().any(Run::has_publications)
    }

    /// True if a request of `len` bytes can share the commit of an unanswered write.
    pub fn may_follow_write(&self, route: Route, len: usize) -> bool {
        let carries =
            |run: &Run| run.route() == route && run.needs_majority() && run.writes_end() > 0;
        (!self.current.has_commands() || self.current.route() == route)
            && len < LONG_BATCH_BYTES
            && self.iter().any(carries)
    }

    /// True if a WATCH for the transaction of this epoch is in flight.
    pub fn has_watch(&self, epoch: u64) -> bool {
        self.iter().any(|run| run.watches.last().is_some_and(|watch| watch.epoch == epoch))
    }

    /// The keys that an EXEC must check for the WATCHes in flight of this epoch. `None` if the EXEC
    /// must wait for their answers.
    ///
    /// With `stays_together` the EXEC joins the current run, and goes to the same log.
    pub fn pending_states(&self, epoch: u64, stays_together: bool) -> Option<Vec<(Key, KeyState)>> {
        let mut pending = Vec::new();
        // A WATCH right before its EXEC in the same run needs no check: the WATCH can take effect
        // atomically with the transaction, even if the transaction is sent again.
        let mut next = stays_together.then(|| self.current.len());
        for run in self.iter() {
            for watch in run.watches.iter().rev().take_while(|watch| watch.epoch == epoch) {
                if next == Some(watch.position + 1) {
                    next = Some(watch.position);
                    continue;
                }
                let Watch { keys, id } = watch.command()?;
                for (key, nth) in keys.into_iter().zip(0..) {
                    pending.push((Key::from(key), KeyState::Pending(id?, nth)));
                }
            }
            next = None;
        }
        Some(pending)
    }

    /// True if the replies in flight may be so long that the next request must wait for them.
    /// Updates the estimate of the current run.
    #[inline(never)]
    pub fn expects_long_replies(&mut self) -> bool {
        let Some(value_size) = &self.value_size else { return false };
        let more = reply_bytes(self.current.take_unestimated(), value_size);
        self.current.reply_bytes += more;
        self.current.reply_bytes + self.earlier_reply_bytes >= REPLY_BYTES_MAX
    }

    /// The memory of the runs after the oldest one.
    #[inline]
    pub fn later_bytes(&self) -> usize {
        if self.others.is_empty() {
            return 0;
        }
        let bytes = |run: &Run| size_of::<Run>() + run.own_bytes() + run.calls.own_bytes();
        self.others.iter().map(bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::phase::Phase;
    use super::*;
    use crate::connection::runs::deferred::Deferred;
    use nodesync_protocol::framing::push::Push;

    #[test]
    fn requests_join_the_newest_run_until_it_is_launched() {
        let mut runs = RunQueue::default();
        let calls = &mut CallCounter::default();
        runs.current.phase = Phase::Launched;
        runs.enter_newest(calls);
        runs.return_to_oldest(calls);
        assert!(!runs.has_others(), "an empty run is dropped");

        for phase in [Phase::Open, Phase::Unsent(None), Phase::Open] {
            runs.enter_newest(calls);
            runs.current.defer(Deferred::push(&Push::invalidation(None)));
            runs.current.phase = phase;
            runs.return_to_oldest(calls);
        }
        assert_eq!(runs.launched_ahead(), 1);
        runs.advance(calls);
        assert_eq!(Vec::from_iter(runs.iter().map(|run| run.deferred.len())), [2, 1]);
    }
}
