//! The part of a driver that proposes some commands of a request again.
//!
//! - A pipeline of short commands may add more than a cache has free. The store then sends the rest
//!   back ([`Outcome::Elsewhere`]), and the leader evicts before it takes them again. Among several
//!   groups the router sends them instead, like all commands with that outcome.
//! - A leader without memory or disk space refuses a whole proposal. Its reads and deletions must
//!   be done.

use std::time::Duration;

use super::waiting::waiting_time;
use super::{Activity, Next, SessionDriver};
use crate::clock::Now;
use crate::codec::sharing::LONG_LEN;
use crate::commands::Command;
use crate::protocol::Session;
use crate::service::coalescer::WHOLE_ENTRY;
use crate::service::completion::ClientAnswer;
use crate::service::forwarded::with_bytes;
use crate::service::node_view::NodeView;
use crate::service::shell::Request;
use crate::service::tracking::ChangeSource;
use crate::types::{Failure, Index, Outcome, Rejected, ReplyBudget, Unserved};

/// The pause after a proposal of which nothing was done: the leader has yet to measure its store.
const PAUSE: Duration = Duration::from_millis(5);

/// A request of which some commands are not done yet.
pub(super) struct Retry {
    /// The activity that gets the outcomes in the end.
    activity: Activity,
    /// One for each command. The pending commands are `Elsewhere`.
    outcomes: Vec<Outcome>,
    /// The entry of the latest outcomes; 0 if there is none.
    entry: Index,
    /// The time of the next proposal; `None` while one is under way.
    propose_at: Option<Now>,
    /// The time at which a command was last done.
    progress_at: Now,
    /// True after a refusal, which the writes of other clients in the proposal may have caused.
    is_alone: bool,
}

impl Retry {
    pub fn new(activity: Activity, outcomes: Vec<Outcome>, entry: Index, now: Now) -> Box<Retry> {
        let (propose_at, progress_at) = (Some(now), now);
        Box::new(Retry { activity, outcomes, entry, propose_at, progress_at, is_alone: false })
    }

    /// The number of outcomes of its proposal, or [`WHOLE_ENTRY`].
    pub fn commands_under_way(&self) -> usize {
        if self.is_alone { WHOLE_ENTRY } else { self.pending().count() }
    }

    /// The encoded commands that are not done.
    fn pending(&self) -> impl Iterator<Item = &[u8]> {
        self.outcomes.iter().filter_map(pending_command)
    }

    /// Ends the pending commands that this reason concerns.
    fn fail(&mut self, unserved: Unserved) {
        let may_have_grown = !self.is_alone || self.pending().any(Command::any_grows);
        self.is_alone = true;
        let spares_others = unserved.is_lack_of_space() && may_have_grown;
        for outcome in &mut self.outcomes {
            if pending_command(outcome).is_some_and(|it| !spares_others || Command::any_grows(it)) {
                *outcome = Outcome::Failed(Failure::Unserved(unserved));
            }
        }
    }
}

impl Activity {
    /// The commands of a refused proposal, as if the log had sent each back. `None` if they
    /// fail as a whole.
    pub(super) fn as_pending(&self, session: &Session, why: Unserved) -> Option<Vec<Outcome>> {
        match self {
            Activity::WriteLong(chunks) => sent_back(chunks.sent(), why),
            Activity::Write(kept) => {
                let pending =
                    sent_back(kept.as_deref().unwrap_or(session.writes_under_way()), why)?;
                let all_grow = pending.iter().filter_map(pending_command).all(Command::any_grows);
                (!all_grow).then_some(pending)
            }
            _ => None,
        }
    }
}

/// `None` if the commands bring eventual writes, without which no later command may run.
fn sent_back(commands: &[u8], why: Unserved) -> Option<Vec<Outcome>> {
    let outcome = |command: &Command<'_>, bytes: &[u8]| {
        // A full node has no memory to copy a long command that is about to fail.
        if bytes.len() >= LONG_LEN && command.grows() {
            return Outcome::Failed(Failure::Unserved(why));
        }
        Outcome::Elsewhere(bytes.into())
    };
    with_bytes(commands).map(|(it, bytes)| it.has_outcome().then(|| outcome(&it, bytes))).collect()
}

fn pending_command(outcome: &Outcome) -> Option<&[u8]> {
    if let Outcome::Elsewhere(command) = outcome { Some(&command[..]) } else { None }
}

impl SessionDriver {
    /// Proposes the pending commands when they are due. Returns the client's next need.
    pub(super) fn retry(&mut self, view: &impl NodeView, mut retry: Box<Retry>) -> Option<Next> {
        let Some(at) = retry.propose_at else {
            self.activity = Activity::Retry(retry);
            return None;
        };
        if waiting_time(view) < at {
            return self.sleep(Activity::Retry(retry), Next::Wait(at));
        }
        retry.propose_at = None;
        // An invalidation may have ended the tracking of a key that is only read now.
        self.uncached.clone_from(&self.session.run_keys().read);
        let commands = retry.pending().collect::<Vec<_>>().concat();
        self.ask(Activity::Retry(retry), Request::Write(commands.into()))
    }

    /// Takes the answer to the pending commands.
    pub(super) fn take_retry(
        &mut self,
        view: &impl NodeView,
        mut retry: Box<Retry>,
        answer: ClientAnswer<'_>,
    ) {
        let (now, pending_before) = (view.now(), retry.pending().count());
        match answer {
            ClientAnswer::Outcomes(outcomes, entry) => {
                let earlier = std::mem::replace(&mut retry.entry, entry);
                if let Some(own) = &mut self.own_changes {
                    own.push(ChangeSource::Entry(earlier));
                }
                let pending = retry.outcomes.iter_mut().filter(|it| pending_command(it).is_some());
                pending.zip(outcomes).for_each(|(pending, outcome)| *pending = outcome);
                // Each entry has had a reply budget of its own.
                let memory = &self.session.limits().working_memory;
                let mut budget = ReplyBudget::new(memory);
                retry.outcomes =
                    retry.outcomes.drain(..).map(|it| budget.take(it, memory)).collect();
            }
            ClientAnswer::Unserved(unserved) => retry.fail(unserved),
            _ => debug_assert!(false, "a write has outcomes, or is not served"),
        }
        retry.propose_at = Some(now);
        if retry.pending().count() < pending_before {
            retry.progress_at = now;
        } else if now.since(retry.progress_at) >= self.request_timeout {
            retry.fail(Rejected::OutOfMemory.into());
        } else if matches!(retry.activity, Activity::Write(_) | Activity::WriteLong(_)) {
            // Any other request has only stood after another client's write in its entry.
            retry.propose_at = Some(now + PAUSE);
        }
        if retry.pending().next().is_some() {
            return self.activity = Activity::Retry(retry);
        }
        self.activity = retry.activity;
        self.complete(view, ClientAnswer::Outcomes(retry.outcomes, retry.entry));
    }
}
