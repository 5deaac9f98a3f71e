//! One budget of work for all commands of a transaction.
//!
//! Before the log, a transaction is refused only if even its best case is too much work. So the
//! store counts the work that its commands really do. Once the budget is spent, no further command
//! that may take long begins. Thus a single command always runs, however large its keys are.
//!
//! A transaction whose writes may spend the budget gets a dry run, and is refused whole
//! (`admission.rs`). The real run counts too: it refuses reads one by one, like any other error
//! within EXEC. It refuses a write only if an estimate was wrong, and so keeps the bound even then.

use nodesync_base::types::Failure;
use nodesync_commands::{COMMAND_WORK_MAX, Command};

/// The work of a transaction's long commands so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorkBudget {
    writes: u64,
    /// Most replicas skip the reads, so their work must not decide whether a write runs.
    reads: u64,
}

impl WorkBudget {
    /// Checks that a command may begin.
    ///
    /// # Errors
    /// It may take long, and the budget is spent.
    pub fn admit(self, command: &Command<'_>) -> Result<(), Failure> {
        let spent = if command.is_write() { self.writes } else { self.reads };
        let is_refused = spent >= COMMAND_WORK_MAX && Self::counts(command);
        if is_refused { Err(Failure::TooMuchWork) } else { Ok(()) }
    }

    /// Counts the work that a command has done.
    pub fn spend(&mut self, command: &Command<'_>, work: u64) {
        // The limit on a transaction's length bounds the work of the other commands.
        if work > 0 && Self::counts(command) {
            let spent = if command.is_write() { &mut self.writes } else { &mut self.reads };
            *spent = spent.saturating_add(work);
        }
    }

    /// True if the work of this command counts.
    #[inline]
    pub fn counts(command: &Command<'_>) -> bool {
        let flags = command.cost_flags();
        flags.takes_long || flags.recomputes
    }
}
