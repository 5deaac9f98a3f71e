//! The coordinator of a transaction across Raft groups needs the outcomes of its commands before
//! anything is committed. A member of each group therefore executes that group's commands, its
//! *branch*, on a *stage*: a private copy of their keys. The member's store stays unchanged.
//!
//! The stage also records its *read set*, the state in which it has found each key. The transaction
//! commits only if those states still hold.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::byte_form;
use nodesync_base::types::{
    Consumer, Failure, Key, KeyState, Level, NoMemory, Outcome, Rejected, Reserved, UnixTime,
};
use nodesync_commands::{Command, Exec, Exists, Scope};
use nodesync_store::{Abort, OptimisticTransaction, Store, WorkBudget};

/// The form in which the log repeats a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Nothing: the command has changed no key.
    None,
    /// The command itself.
    Same,
    /// This form of the command, in which its time and its conditions are fixed.
    Rewritten(Bytes),
}

byte_form!(enum Effect { 0 None, 1 Same, 2 Rewritten(command) });

/// Why a [`BranchStage`] is of no further use.
#[derive(Debug)]
pub enum StageError {
    /// The log has changed one of the stage's keys.
    Changed,
    /// No attempt can do the command.
    Failed(Failure),
}

/// The effects of a branch's commands so far, and the states in which they have found their keys.
pub struct BranchStage {
    transaction: OptimisticTransaction,
    budget: WorkBudget,
    reserved: Reserved,
}

impl BranchStage {
    /// An empty stage. The same commands at the same `time` have the same outcomes.
    pub fn at(store: &Arc<Store>, time: UnixTime) -> BranchStage {
        let transaction = OptimisticTransaction::at(Arc::clone(store), time);
        let reserved = store.working_memory().empty(Consumer::Transaction);
        BranchStage { transaction, budget: WorkBudget::default(), reserved }
    }

    /// Executes a command, whose byte form is `encoded`.
    ///
    /// # Errors
    /// The command has no outcome, and the stage is of no further use.
    pub fn execute(
        &mut self,
        command: Command<'_>,
        encoded: &[u8],
    ) -> Result<(Outcome, Effect), StageError> {
        let before = self.transaction.savepoint();
        self.budget.admit(&command).map_err(StageError::Failed)?;
        let outcome = self.run(command.clone())?;
        self.budget.spend(&command, self.transaction.latest_work());
        if self.transaction.bytes() > OptimisticTransaction::BYTES_MAX {
            return Err(StageError::Failed(Failure::TransactionTooLarge));
        }
        // PutStaged names a long value that was sent ahead in parts. If the value is missing, this
        // member lags, or recovery has dropped the value.
        if matches!(command, Command::PutStaged(_)) && outcome != Outcome::Done {
            return Err(StageError::Changed);
        }
        self.reserve()?;
        let effect = match self.transaction.written_since(before) {
            [] => Effect::None,
            written if written == encoded => Effect::Same,
            written => Effect::Rewritten(Bytes::copy_from_slice(written)),
        };
        Ok((outcome, effect))
    }

    /// Reserves memory for the values that the commands have computed. The commands' own bytes are
    /// on the stage twice, as writes and as values, and were reserved with their request.
    fn reserve(&mut self) -> Result<(), StageError> {
        let bytes = self.transaction.bytes().saturating_sub(2 * self.transaction.written().len());
        let bytes = bytes + self.transaction.loaded_bytes();
        let more = bytes.saturating_sub(self.reserved.bytes());
        self.reserved.try_grow(more).map_err(|refusal| match refusal {
            NoMemory::Busy(_) => StageError::Failed(Failure::Unserved(Rejected::Busy.into())),
            NoMemory::TooLarge => StageError::Failed(Failure::OUT_OF_MEMORY),
        })?;
        self.reserved.resize(bytes);
        self.reserved.set_unallocated(0);
        Ok(())
    }

    fn run(&mut self, command: Command<'_>) -> Result<Outcome, StageError> {
        // An EXEC without commands asks whether its keys are as WATCH has found them.
        if let Command::Exec(Exec { watched, commands: [] }) = &command {
            let keys = watched.iter().map(|(key, _)| *key).collect();
            self.run(Exists { keys }.into())?;
            let holds = watched.iter().all(|(key, state)| {
                self.transaction.watch(&Key::from(*key), *state, Level::TRANSACTIONS)
            });
            return Ok(if holds { Outcome::Done } else { Outcome::Nil });
        }
        match command.scope() {
            Scope::NamedKeys | Scope::AllKeys(_) => {
                self.transaction.run(command).map_err(|abort| match abort {
                    Abort::OutOfMemory | Abort::TooMuchToLoad => {
                        StageError::Failed(Failure::OUT_OF_MEMORY)
                    }
                    Abort::Unreadable => StageError::Failed(Failure::Unreadable),
                    Abort::Conflict | Abort::Elsewhere | Abort::Unsettled => StageError::Changed,
                })
            }
            // These commands would change more than the stage.
            Scope::Metadata
            | Scope::Envelope(_)
            | Scope::Cleanup
            | Scope::Control
            | Scope::Preamble => Err(StageError::Failed(Failure::SeveralGroups)),
        }
    }

    /// The states of the keys, in the order in which the commands have found them.
    pub fn read_set(&self) -> &[(Key, KeyState)] {
        self.transaction.read_set()
    }
}
