//! Some commands of a proposal may come back undone. The connection proposes them again, so that
//! its wait sees only final outcomes. There are three causes:
//!
//! - The log has *sent them back*: it has skipped them, and given a [`StopReason`]. In a cluster of
//!   several groups the group router retries them instead, because their owner may have changed.
//! - A leader without memory or disk space has refused the whole proposal. Its reads and deletions
//!   must still be done.
//! - Their entry was void, because it met a damaged value. The damage is known by now, so in a
//!   second attempt only the commands that need that value fail.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::codec::sharing::LONG_LEN;
use nodesync_base::types::{Failure, Index, Outcome, Rejected, ReplyBudget, StopReason, Unserved};
use nodesync_commands::Command;

use super::waiting_time;
use crate::batching::coalescer::WHOLE_ENTRY;
use crate::completion::ClientAnswer;
use crate::connection::runs::in_flight::is_sent_back;
use crate::connection::{Connection, Next};
use crate::forwarding::forwarded::with_bytes;
use crate::forwarding::retry::RetrySchedule;
use crate::node_view::NodeView;
use crate::shell::Request;
use crate::tracking::ChangeSource;

/// After this long without progress, the pending commands get an entry of their own.
const ALONE_AFTER: Duration = Duration::from_millis(250);

/// A request of which some commands are not done yet.
pub(crate) struct Retry {
    /// One outcome for each command. A pending command is `Elsewhere`, which holds its encoding.
    outcomes: Vec<Outcome>,
    /// The entry of the latest outcomes; 0 if there is none.
    entry: Index,
    /// The time of the next proposal.
    propose_at: Now,
    /// The time at which a command was last done.
    progress_at: Now,
    /// True if the pending commands get an entry of their own. The writes of other clients in the
    /// same proposal may have caused a refusal.
    is_alone: bool,
    schedule: RetrySchedule,
}

impl Retry {
    pub fn new(conn: &Connection, now: Now, outcomes: Vec<Outcome>, entry: Index) -> Box<Retry> {
        let schedule = RetrySchedule::until(now + conn.request_timeout);
        let mut retry =
            Retry { outcomes, entry, propose_at: now, progress_at: now, is_alone: false, schedule };
        retry.schedule_next(now);
        Box::new(retry)
    }

    /// Proposes the pending commands when they are due.
    pub fn poll(&self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        if waiting_time(view) < self.propose_at {
            return conn.sleep_until(self.propose_at);
        }
        debug_assert!(self.pending().next().is_some(), "a retry ends with its last command");
        // An invalidation may have ended the tracking of a key that this attempt reads.
        conn.forbid_caching();
        let commands = self.pending().collect::<Vec<_>>().concat();
        Some(Next::Ask(Request::Write(commands.into())))
    }

    /// The number of outcomes of the next proposal, or `WHOLE_ENTRY` if it must be alone.
    pub fn expected_outcomes(&self) -> usize {
        if self.is_alone { WHOLE_ENTRY } else { self.pending().count() }
    }

    /// Takes the answer to the pending commands. Returns the answer to the whole request once no
    /// command is pending.
    pub fn take(
        &mut self,
        conn: &mut Connection,
        now: Now,
        answer: ClientAnswer<'_>,
    ) -> Option<ClientAnswer<'static>> {
        let pending_before = self.pending().count();
        match answer {
            ClientAnswer::Outcomes(outcomes, entry) => {
                let earlier = std::mem::replace(&mut self.entry, entry);
                if let Some(own) = &mut conn.own_changes {
                    own.push(ChangeSource::Entry(earlier));
                }
                let pending = self.outcomes.iter_mut().filter(|outcome| is_sent_back(outcome));
                pending.zip(outcomes).for_each(|(pending, outcome)| *pending = outcome);
                // Each entry has had a reply budget of its own.
                let memory = &conn.limits().working_memory;
                let mut budget = ReplyBudget::new(memory);
                self.outcomes =
                    self.outcomes.drain(..).map(|outcome| budget.take(outcome, memory)).collect();
            }
            answer => self.fail(answer.unserved()),
        }
        if self.pending().count() < pending_before {
            self.progress_at = now;
            self.schedule = RetrySchedule::until(now + conn.request_timeout);
        }
        self.schedule_next(now);
        // The writes of other clients may use up each entry's limit of disk loads
        // (`store/apply/load_limit.rs`).
        self.is_alone |= now.since(self.progress_at) >= ALONE_AFTER;
        let is_done = self.pending().next().is_none();
        is_done.then(|| ClientAnswer::Outcomes(std::mem::take(&mut self.outcomes), self.entry))
    }

    /// Sets the time of the next proposal, or ends the commands whose deadline has passed.
    fn schedule_next(&mut self, now: Now) {
        // The first stop reason decides: the later commands only wait for the first one.
        let Some(reason) = self.outcomes.iter().find_map(Outcome::stop_reason) else { return };
        match self.schedule.next_attempt(now, reason) {
            Ok(at) => self.propose_at = at,
            Err(error) => self.fail(error.into()),
        }
    }

    /// The encoded commands that are not done.
    fn pending(&self) -> impl Iterator<Item = &[u8]> {
        self.outcomes.iter().filter_map(pending_command)
    }

    /// Fails the pending commands. A lack of space spares those that add no data, and a void entry
    /// gets one further attempt alone.
    fn fail(&mut self, unserved: Unserved) {
        let may_have_grown = !self.is_alone || self.pending().any(Command::any_grows);
        if !std::mem::replace(&mut self.is_alone, true) && unserved == Rejected::Unreadable.into() {
            return;
        }
        let spares_others = unserved.is_lack_of_space() && may_have_grown;
        for outcome in &mut self.outcomes {
            if pending_command(outcome)
                .is_some_and(|command| !spares_others || Command::any_grows(command))
            {
                *outcome = Outcome::Failed(Failure::Unserved(unserved));
            }
        }
    }
}

/// The outcomes of refused commands, as if the log had sent each back.
///
/// `None` if undrained eventual writes precede the commands, because no command may run without
/// them.
pub(crate) fn sent_back(commands: &[u8], why: Unserved) -> Option<Vec<Outcome>> {
    debug_assert!(matches!(why, Unserved::Rejected(_)), "an unknown write must not go again");
    let outcome = |command: &Command<'_>, bytes: &[u8]| {
        // A full node has no memory to copy a long command that is about to fail.
        if bytes.len() >= LONG_LEN && command.grows() && why.is_lack_of_space() {
            return Outcome::Failed(Failure::Unserved(why));
        }
        Outcome::sent_back(bytes, StopReason::of(why))
    };
    with_bytes(commands)
        .map(|(command, bytes)| command.has_outcome().then(|| outcome(&command, bytes)))
        .collect()
}

fn pending_command(outcome: &Outcome) -> Option<&[u8]> {
    if let Outcome::Elsewhere(command) = outcome { Some(&command[..]) } else { None }
}

/// True if each command that was sent back may add data.
pub(crate) fn all_grow(outcomes: &[Outcome]) -> bool {
    outcomes.iter().filter_map(pending_command).all(Command::any_grows)
}
