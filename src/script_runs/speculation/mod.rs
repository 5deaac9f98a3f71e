//! A transaction across Raft groups must know its reads and writes in each group before it can
//! commit, but a script reveals them only by running. The coordinator finds them by *speculation*.
//!
//! No thread waits for another group. A command whose outcome is not known yet gets a guess, and
//! the run goes on. Then the groups execute all commands that the run has called, and the
//! transaction runs again. So a MULTI needs one round trip, and a script needs one for each outcome
//! on which its further calls depend. Only a run without a guess counts. As a rule, commands on
//! keys of the coordinator's own group need no guess, because they run on its store at once. A
//! plain SET or MSET needs none either.
//!
//! A script that still needs guesses after several runs is suspended at its calls instead. This
//! file has [`Speculation`], the state of a transaction between two runs.
//!
//! | file | idea |
//! |---|---|
//! | `branches` | the commands for each group, and the outcomes that are known |
//! | `branches/long_values` | the values that travel in parts |
//! | `branches/waiting` | whether a script waits for an outcome, or gets a guess |
//! | `clock_readings` | `os.clock` gives each run the same times |
//! | `crossing` | a command or a MULTI whose keys are in several groups |
//! | `memory` | the working memory of an attempt |
//! | `stage` | a member executes the commands for its group |

mod branches;
mod clock_readings;
mod crossing;
mod memory;
mod stage;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::types::Outcome;
use nodesync_commands::Command;
use nodesync_protocol::{Job, JobEnd, JobStep};

pub use self::branches::is_blind_write;
pub use self::branches::{BranchReport, Branches, LongValue, ValueSource};
pub use self::stage::{BranchStage, StageError};
use crate::fair_queue::UserId;

/// From this run on, guesses are made with copies of the keys. That helps, for example, a loop that
/// pops until its list is empty.
pub const RUNS_BEFORE_COPIES: u64 = 8;
/// Scripts may be suspended after this many runs. If copies suffice, one run guesses with them, and
/// the next run is the last.
pub const RUNS_BEFORE_SUSPENSION: u64 = RUNS_BEFORE_COPIES + 2;

/// One client's part of a transaction. Requests of several clients can share a transaction.
#[derive(Debug)]
pub enum TransactionPart {
    /// Encoded commands.
    Commands(Vec<Bytes>),
    /// The scripts of a pipeline with the commands between them, or a MULTI with a script.
    Job(Box<Job>),
}

/// The result of a [`TransactionPart`].
#[derive(Debug)]
pub enum PartResult {
    /// The outcomes of the first commands, at least of one command.
    Outcomes(Vec<Outcome>),
    /// The result of the job.
    Job(JobEnd),
}

/// A transaction between two runs. It travels to the thread that runs scripts if it has a job.
pub struct Speculation {
    /// The clients' parts, which take effect in this order.
    pub client_parts: Vec<TransactionPart>,
    /// The commands that the runs so far have called, and the known outcomes.
    pub branches: Branches,
    /// The most scripts of one pipeline that take part.
    pub scripts_max: usize,
    /// True once this node has every entry that its group had committed when the transaction began.
    pub is_fresh: bool,
    /// True if the latest run has needed `is_fresh` and lacked it, for example to find the text of
    /// a script.
    pub is_stale: bool,
    /// The result of each part that has ended in the latest run.
    pub ends: Vec<PartResult>,
    /// The time of the latest run in the interpreter.
    pub took: Duration,
    /// True if the latest run has outlasted its user's turn, and must begin again as a long run.
    pub(crate) is_preempted: bool,
}

impl Speculation {
    /// A transaction before its first run.
    pub fn new(
        client_parts: Vec<TransactionPart>,
        branches: Branches,
        scripts_max: usize,
    ) -> Speculation {
        let (is_fresh, is_stale, ends, took, is_preempted) = Default::default();
        Speculation {
            client_parts,
            branches,
            scripts_max,
            is_fresh,
            is_stale,
            ends,
            took,
            is_preempted,
        }
    }

    /// The user whose time pays for the runs: that of the first job.
    pub fn user(&self) -> UserId {
        let user = |part: &TransactionPart| match part {
            TransactionPart::Job(job) => Some(UserId::of(job.caller.user_name())),
            TransactionPart::Commands(_) => None,
        };
        self.client_parts.iter().find_map(user).unwrap_or_default()
    }

    /// True if the latest run counts. A script that has exceeded a limit has no result: its calls
    /// are still in the run, and it gets its error in the next run.
    pub fn is_complete(&self) -> bool {
        !self.branches.has_guessed() && self.ends.len() == self.client_parts.len()
    }

    /// True if more than one script may take part.
    pub fn has_several_scripts(&self) -> bool {
        let scripts = |work: &TransactionPart| match work {
            TransactionPart::Job(job) => {
                job.steps.iter().filter(|step| matches!(step, JobStep::Run(_))).count()
            }
            TransactionPart::Commands(_) => 0,
        };
        self.client_parts.iter().map(scripts).sum::<usize>() > 1
    }

    /// True if one of the parts carries the message of a PUBLISH.
    pub fn has_messages(&self) -> bool {
        self.client_parts.iter().any(|work| match work {
            TransactionPart::Job(job) => job.first_message().is_some(),
            TransactionPart::Commands(commands) => {
                commands.iter().any(|encoded| Command::any_has_messages(encoded))
            }
        })
    }

    /// Runs the transaction, unless it needs the interpreter. True if it has run.
    pub fn run_without_scripts(&mut self) -> bool {
        if self.client_parts.iter().any(|work| matches!(work, TransactionPart::Job(_))) {
            return false;
        }
        self.branches.begin_run();
        self.ends.clear();
        for work in &self.client_parts {
            if let TransactionPart::Commands(commands) = work {
                self.ends.push(run_commands(&mut self.branches, commands));
            }
        }
        true
    }
}

/// Runs the commands of a [`TransactionPart::Commands`].
pub(super) fn run_commands(branches: &mut Branches, commands: &[Bytes]) -> PartResult {
    let commands = commands.iter().flat_map(|encoded| Command::decode_all(encoded).flatten());
    PartResult::Outcomes(commands.map(|command| branches.run(command)).collect())
}

impl fmt::Debug for Speculation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a transaction of {} clients", self.client_parts.len())
    }
}
