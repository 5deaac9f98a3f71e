//! A script in a transaction across Raft groups calls commands whose outcomes only another group
//! knows. The script can get a guess and run again later, or be suspended until the group answers.
//! This file chooses between the two.
//!
//! Guesses let all independent calls share a round trip. But a script that fails on each guess
//! gains one outcome in each run, and its time grows with the square of its calls. Waiting repeats
//! nothing, and costs a round trip for each call.
//!
//! So a run waits only if the guesses of the previous run have gained little, and only for a quota
//! of calls. Then it guesses, because the remaining calls may be independent. The quota doubles
//! each time, so all runs together make a small multiple of the script's calls.
//!
//! A *run* is one execution of the transaction's scripts. A call's *index* is its place in the
//! current run, and its *position* is its place among the calls of all runs.

use std::collections::BTreeSet;

use nodesync_base::types::{Key, Outcome};
use nodesync_commands::Command;

use super::{Branches, CALL_BYTES};

/// The quota of the first run that waits.
const QUOTA_MIN: usize = 4;
/// Guesses are worth a further run if they have gained at least this many calls.
const GAIN_MIN: usize = 16;
/// Guesses must also gain one call for this many repeated calls, which take about as long as a
/// round trip.
const REPEATS_PER_GAIN: usize = 64;
/// The most bytes of earlier writes that travel with an awaited call. A loop that changes one key
/// would send all its writes each time, so it gets guesses from a copy of the key instead.
const RESENT_BYTES_MAX: usize = 16 << 10;

/// Decides for how many unknown outcomes a run waits.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum WaitPolicy {
    #[default]
    Never,
    /// The first unknown outcome shows how much the previous run has gained.
    Undecided,
    /// The run waits for this many more outcomes.
    Quota(usize),
    /// The run waits for all outcomes, because the next run would make other calls.
    Always,
}

/// How far a run has come, in indexes of its calls.
#[derive(Clone, Copy, Default)]
struct RunProgress {
    first_guess: Option<usize>,
    last_wait: usize,
}

/// The waits of the current run.
#[derive(Default)]
pub(super) struct WaitState {
    policy: WaitPolicy,
    /// The latest quota that a run has got.
    quota: usize,
    previous: RunProgress,
    current: RunProgress,
    /// True during a command at which the script can be suspended.
    is_suspendable: bool,
    /// True from the first awaited call of a command until the script repeats that command.
    pub is_waiting: bool,
    /// The positions of the calls that the suspended script waits for, each after the writes that
    /// it depends on.
    pub awaited: Vec<usize>,
}

impl WaitState {
    /// The state at the start of the next run.
    pub fn for_next_run(&self) -> WaitState {
        WaitState { quota: self.quota, previous: self.current, ..WaitState::default() }
    }

    /// True if the run may wait at all.
    pub fn is_allowed(&self) -> bool {
        self.policy != WaitPolicy::Never
    }

    /// True if the scratch keyspace, which makes the guesses, must skip the call with this index. A
    /// suspended command runs twice: its calls before the awaited one count the first time, and the
    /// others the second.
    pub fn is_duplicate(&self, index: usize) -> bool {
        self.is_waiting || index < self.current.last_wait
    }

    /// The policy of a run whose first unknown outcome has this index.
    fn choose_policy(&mut self, index: usize) -> WaitPolicy {
        let RunProgress { first_guess, last_wait } = self.previous;
        // The outcomes up to that guess are known, so a call has changed since the previous run. It
        // may hold the address of a Lua table.
        if first_guess.is_some_and(|guess| index <= guess) {
            return WaitPolicy::Always;
        }
        let gain = index.saturating_sub(last_wait.max(first_guess.unwrap_or(0)));
        if gain >= GAIN_MIN.max(index / REPEATS_PER_GAIN) {
            return WaitPolicy::Quota(0);
        }
        self.quota = self.quota.saturating_mul(2).max(QUOTA_MIN);
        WaitPolicy::Quota(self.quota)
    }
}

impl Branches {
    /// Lets the run that has just begun wait for outcomes.
    pub fn allow_waiting(&mut self) {
        self.waiting.policy = WaitPolicy::Undecided;
    }

    /// Lets the rest of the run guess instead of waiting.
    pub fn forbid_waiting(&mut self) {
        self.waiting.policy = WaitPolicy::Quota(0);
    }

    /// True while a script is suspended until the [wanted](Branches::wanted) calls have outcomes.
    pub fn is_waiting(&self) -> bool {
        self.waiting.is_waiting
    }

    /// Ends the wait, before the script repeats its command.
    pub fn resume(&mut self) {
        self.waiting.is_waiting = false;
    }

    /// True if the latest run has made other calls than the previous one, from the same outcomes.
    pub fn is_nondeterministic(&self) -> bool {
        self.waiting.policy == WaitPolicy::Always
    }

    /// Runs a command of a script that can be suspended. `None` if the script must wait, and then
    /// repeat the command.
    pub fn run_or_wait(&mut self, command: Command<'_>) -> Option<Outcome> {
        let start = self.run.called.len();
        self.waiting.is_suspendable = true;
        let outcome = self.run(command);
        self.waiting.is_suspendable = false;
        if !self.waiting.is_waiting {
            return Some(outcome);
        }
        // A command on keys of several groups has made many calls, which share the round trip.
        let calls = &self.run.called[self.waiting.current.last_wait..];
        self.waiting.awaited = match self.waiting.policy {
            WaitPolicy::Always if self.with_dependencies(calls[0]).is_none() => {
                self.run.called.clone()
            }
            _ => calls.iter().map_while(|call| self.with_dependencies(*call)).flatten().collect(),
        };
        self.roll_back(start);
        None
    }

    /// Decides whether the run waits for its latest call, whose outcome is unknown.
    pub(super) fn waits_for(&mut self, position: usize) -> bool {
        if self.waiting.is_waiting {
            return true;
        }
        let index = self.run.called.len() - 1;
        if self.waiting.policy == WaitPolicy::Undecided {
            self.waiting.policy = self.waiting.choose_policy(index);
        }
        self.waiting.is_waiting = match self.waiting.policy {
            _ if !self.waiting.is_suspendable => false,
            WaitPolicy::Always => true,
            WaitPolicy::Quota(left @ 1..) if self.with_dependencies(position).is_some() => {
                self.waiting.policy = WaitPolicy::Quota(left - 1);
                true
            }
            WaitPolicy::Never | WaitPolicy::Undecided | WaitPolicy::Quota(_) => false,
        };
        if self.waiting.is_waiting {
            self.waiting.current.last_wait = index;
        } else {
            self.waiting.current.first_guess.get_or_insert(index);
        }
        self.waiting.is_waiting
    }

    /// The position of a call, and the lower positions of all writes that it depends on. `None` if
    /// those writes are too many to send again.
    fn with_dependencies(&self, position: usize) -> Option<BTreeSet<usize>> {
        let (mut found, mut unvisited) = (BTreeSet::from([position]), vec![position]);
        let mut bytes_left = RESENT_BYTES_MAX;
        while let Some(call) = unvisited.pop() {
            for &write in self.calls[call].writes.iter().flatten() {
                if found.insert(write) {
                    let bytes = self.calls[write].command.len() + CALL_BYTES;
                    bytes_left = bytes_left.checked_sub(bytes)?;
                    unvisited.push(write);
                }
            }
        }
        Some(found)
    }

    /// Takes back the run's calls from this index on.
    fn roll_back(&mut self, start: usize) {
        for position in self.run.called.split_off(start).into_iter().rev() {
            let call = &self.calls[position];
            let mut keys = Vec::new();
            for command in Command::decode_all(&call.command).flatten() {
                command.for_each_key(&mut |key| keys.push(Key::from(key)));
            }
            self.run.keys.extend(keys.into_iter().zip(call.writes.iter().copied()));
        }
    }
}
