//! A client that caches values must get each invalidation (CLIENT TRACKING) at the right place
//! among its replies. As in Redis, that is the position of the change: after the reply to the
//! connection's own write, and before the replies to all later commands.
//!
//! But the invalidation reaches the connection before the answer that tells this position. So the
//! invalidation first waits after the runs (batches of pipelined commands) in flight. Each answer
//! then moves the invalidations of its own and of earlier log entries to their places.
//!
//! A change also ends the tracking of its key. If a later reply in flight may hold that key, the
//! invalidation is therefore repeated after that reply.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;

use nodesync_base::types::{Database, Index, Key};
use nodesync_commands::Command;
use nodesync_commands::table::ReplyShape;
use nodesync_protocol::{ConnState, Push, SubscriptionChange};

use super::Responder;
use crate::connection::Connection;
use crate::connection::runs::RunQueue;
use crate::connection::runs::deferred::{Action, Deferred};
use crate::connection::runs::run::Run;

/// For each key, the position after the first command of a run that may change the key.
#[derive(Default)]
struct FirstWrites {
    by_key: BTreeMap<Key, usize>,
    /// The first write of any kind.
    any: Option<usize>,
    /// The first script, which may write keys that it does not name.
    script: Option<usize>,
}

impl FirstWrites {
    fn of(run: &Run) -> FirstWrites {
        let mut writes = FirstWrites::default();
        let mut commands = Command::decode_all(run.unanswered()).flatten();
        for (shape, position) in run.unanswered_shapes().iter().zip(run.answered() + 1..) {
            if *shape == ReplyShape::Script || run.scripts.watched.is_some() {
                writes.any.get_or_insert(position);
                writes.script = Some(position);
                break;
            }
            if let Some(command) = commands.next().filter(Command::is_write) {
                writes.any.get_or_insert(position);
                command.for_each_key(&mut |stored| {
                    let (_, key) = Database::split(stored);
                    writes.by_key.entry(key.into()).or_insert(position);
                });
            }
        }
        writes
    }

    /// The position of an invalidation. `None` if no command of the run can have caused it.
    fn position_of(&self, push: &Push) -> Option<usize> {
        // After a flush, one invalidation stands for all writes of the entry.
        let Some(keys) = push.invalidated_keys() else { return self.any };
        keys.filter_map(|key| self.by_key.get(key).copied()).min().or(self.script)
    }
}

/// The last run in flight that may have caused an invalidation, or may return the old value.
fn last_run_before(push: &Push, runs: &RunQueue, state: &ConnState) -> Option<usize> {
    if !push.is_invalidation() {
        return None;
    }
    let may_be_own = push.entry.is_some() && state.caching.tracking.is_some();
    (0..=runs.launched_ahead()).rev().find(|at| {
        let run = runs.at(*at);
        let is_writing = !run.phase.is_open() && run.writes_end() > 0;
        may_be_own && is_writing || may_be_cached(run, state)
    })
}

/// True for a launched run whose replies the client may cache.
fn may_be_cached(run: &Run, state: &ConnState) -> bool {
    let caches_all =
        state.profile.broadcasts || state.ending_tracking.is_some() || state.former_trackings > 0;
    !run.phase.is_open() && (caches_all || run.scripts.tracks_keys || !run.keys.read.is_empty())
}

impl Connection {
    /// Sends a message to the client. False if it has to wait: then try again once more replies are
    /// written.
    pub fn push(&mut self, push: &Push) -> bool {
        let Responder { writer, unreplied, .. } = &self.responder;
        // A message must not interrupt a reply, nor take the space that replies wait for.
        if writer.is_within_reply() || unreplied.is_some() && writer.is_full() {
            return false;
        }
        // Later runs see the change, so the message need not wait for them. It thus leaves even a
        // connection that is never idle.
        if let Some(at) = last_run_before(push, &self.runs, &self.state) {
            if self.runs.at(at).own_bytes() < self.limits().push_bytes_max {
                self.runs.at_mut(at).defer(Deferred::push(push));
                return true;
            }
            // The run is full. The invalidation may precede the reply to its write, but never a
            // reply with the old value.
            if self.runs.iter().any(|run| may_be_cached(run, &self.state)) {
                return false;
            }
        }
        self.responder.put_push(push, &self.state);
        true
    }

    /// True if further requests wait, and a message may precede their replies.
    #[cold]
    pub(crate) fn is_before_requests(&self) -> bool {
        // A transaction that has subscribed sends its confirmation before the first message.
        !self.responder.is_asking()
            && !self.state.closing
            && (self.input_len() > 0 || self.runs.owes_replies())
    }

    /// Like [`Connection::push`]. If the message waits for a long reply, further requests wait too.
    pub(crate) fn push_before_requests(&mut self, push: &Push) -> bool {
        let is_taken = self.push(push);
        self.responder.owes_flush |= !is_taken && self.responder.has_waiting_replies();
        is_taken
    }

    /// True if the oldest run has one command, and the connection has taken no request after it.
    pub(crate) fn owes_one_reply(&self) -> bool {
        let run = self.run();
        run.command_count() <= 1
            && !self.runs.has_others()
            && run.deferred.iter().all(|(_, deferred)| matches!(deferred.action, Action::Push(_)))
    }

    /// Moves the deferred invalidations to their places, before the oldest run takes its answer.
    ///
    /// The log entries in `own` may hold writes of that run. Invalidations from earlier entries
    /// precede all its replies, and those from later entries stay deferred. With `reads_anew` the
    /// run has yet to track and read its keys.
    pub(crate) fn place_invalidations(&mut self, own: Range<Index>, reads_anew: bool) {
        if self.responder.writer.is_within_reply() {
            return;
        }
        let is_oldest_cached = !reads_anew && may_be_cached(&self.runs.current, &self.state);
        let mut is_later_cached = false;
        let mut writes = None;
        let mut placed = Vec::new();
        for at in 0..=self.runs.launched_ahead() {
            is_later_cached |= at > 0 && may_be_cached(self.runs.at(at), &self.state);
            let mut deferred = mem::take(&mut self.runs.at_mut(at).deferred);
            deferred.retain_mut(|(_, waiting)| {
                let Action::Push(push) = &mut waiting.action else { return true };
                // Without its entry, neither this invalidation nor its copy moves again.
                let Some(entry) = push.entry.take_if(|entry| *entry < own.end) else { return true };
                let position = if own.contains(&entry) {
                    writes
                        .get_or_insert_with(|| FirstWrites::of(&self.runs.current))
                        .position_of(push)
                } else {
                    None
                };
                match position {
                    Some(position) => placed.push((position, Deferred::push(push))),
                    None => self.responder.put_push(push, &self.state),
                }
                // The original stays as the repetition after the replies that may be cached.
                is_later_cached || is_oldest_cached && position != Some(self.run().len())
            });
            self.runs.at_mut(at).deferred = deferred;
        }
        if !placed.is_empty() {
            // The sort is stable, so an invalidation precedes the PING that follows its write.
            placed.extend(mem::take(&mut self.runs.current.deferred));
            placed.sort_by_key(|(position, _)| *position);
            self.runs.current.deferred = placed.into();
        }
    }

    /// The change of the node's tables that ends all subscriptions, because the client leaves.
    pub fn unsubscribe_all_change(&self) -> SubscriptionChange {
        self.state.unsubscribe_all_change()
    }
}
