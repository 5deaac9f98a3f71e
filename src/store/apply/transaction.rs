//! EXEC, and the atomic publication of writes.
//!
//! The commands of a transaction write to a stage, which only they read. At its end all records
//! move into their slots at once. There is no rollback, so the accounting follows each write
//! immediately, and `admission.rs` checks the memory limit before the first one.

use std::sync::Arc;

use nodesync_base::codec::Malformed;
use nodesync_base::types::{Database, Failure, Outcome, Record, StopReason};
use nodesync_commands::{CLEAR_WORK, Command, Exec};

use super::admission::Refusal;
use super::batch::Batch;
use super::keyspace::BatchKeyspace;
use super::work_budget::WorkBudget;
use crate::records::slot::{Maps, ReplacedAll};

impl Batch<'_> {
    /// Runs the transaction of this command, unless a watched key has changed.
    pub(super) fn exec(
        &mut self,
        command: &Command<'_>,
        exec: &Exec<'_>,
    ) -> Result<Outcome, Malformed> {
        if self.keys.stage.is_some() {
            return Err(Malformed("transaction within a transaction"));
        }
        Ok(match self.are_as_watched(&exec.watched) {
            // The log lacks the pipelined WATCH. The connection sends the EXEC again, with the
            // states from the reply to that WATCH.
            None => self.send_back(command, StopReason::PredecessorIncomplete),
            Some(false) => Outcome::Nil,
            Some(true) if self.limits.has_loaded_its_share(self.keys.memory_limit) => {
                self.send_back(command, StopReason::BudgetSpent)
            }
            Some(true) if self.has_compacted_its_share() && command.cost_flags().recomputes => {
                self.send_back(command, StopReason::BudgetSpent)
            }
            Some(true) => match self.transaction(command, exec.commands)? {
                // Its dry run has done more work than the share of an entry.
                refusal @ Outcome::Failed(Failure::TooMuchWork)
                    if command.cost_flags().recomputes =>
                {
                    self.limits.count_compaction(u64::MAX);
                    refusal
                }
                Outcome::Failed(Failure::OUT_OF_MEMORY) => {
                    self.refuse(command, Refusal::OutOfMemory)
                }
                outcome => outcome,
            },
        })
    }

    /// Runs the commands of the transaction `exec` atomically for every reader.
    fn transaction(&mut self, exec: &Command<'_>, commands: &[u8]) -> Result<Outcome, Malformed> {
        if self.keys.level.rules().has_drained_groups
            && let Some(refusal) = self.store.metadata.flush_refusal(self.store.layout(), commands)
        {
            return Ok(refusal);
        }
        self.keys.free_garbage_if_short();
        let has_budget = self.keys.level.rules().has_work_budgets;
        if let Err(failure) = self.admission().admit_transaction(commands, has_budget) {
            return Ok(Outcome::Failed(failure));
        }
        if let Some(Err(refusal)) = self.keys.quotas().map(|it| it.admit_transaction(commands)) {
            return Ok(self.refuse(exec, Refusal::Quota(refusal)));
        }
        // Earlier commands of the entry have left their work here.
        self.keys.work.set(0);
        self.atomically(|batch| {
            let mut outcomes = Vec::new();
            let mut budget = WorkBudget::default();
            for command in Command::decode_all(commands) {
                let command = command?;
                match budget.admit(&command) {
                    Err(failure) if has_budget => outcomes.push(Outcome::Failed(failure)),
                    _ => outcomes.extend(batch.run(&command)?),
                }
                budget.spend(&command, batch.keys.work.take());
            }
            Ok(Outcome::All(outcomes))
        })
    }

    /// Runs commands on a stage, whose writes then appear at once. It joins a running transaction.
    pub fn atomically<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let Some(opened) = self.keys.open_stage() else { return work(self) };
        let result = work(self);
        self.keys.publish(opened);
        result
    }
}

/// The duty to publish a stage.
#[must_use]
pub(super) struct OpenedStage {
    /// True if the slots held nothing that a flush could remove, so that it need not visit them.
    were_empty: bool,
}

impl BatchKeyspace<'_> {
    /// Sends all further writes to a new stage. `None` if they go to one already.
    #[inline]
    pub(super) fn open_stage(&mut self) -> Option<OpenedStage> {
        if self.stage.is_some() {
            return None;
        }
        debug_assert!(self.purpose.is_apply(), "only the log publishes a stage");
        let were_empty = self.accounting.totals.are_empty() && self.store.slots.overlaid() == 0;
        self.stage = Some(Box::default());
        Some(OpenedStage { were_empty })
    }

    /// Moves the writes of the stage into their slots.
    pub(super) fn publish(&mut self, OpenedStage { were_empty }: OpenedStage) {
        let mut stage = self.stage.take().expect("a command leaves the stage to its transaction");
        if let Some(catalog) = stage.catalog.take() {
            self.store.metadata.catalog.set(catalog);
        }
        let cleared = if stage.is_cleared {
            self.store.slots.used_databases()
        } else {
            stage.cleared_databases.iter().copied().collect()
        };
        if !cleared.is_empty() && were_empty {
            self.store.published.set_floors(self.accounting);
        }
        if !stage.flushed_keys.is_empty() && self.level.rules().has_deletion_history {
            let version = self.accounting.version;
            let gone =
                stage.flushed_keys.iter().map(|it| (&it.key[..], it.mark.unwrap_or(version)));
            self.store.deletions.extend(gone);
        }
        let records = stage.take_records();
        let replaced = if cleared.is_empty() || were_empty {
            self.store.slot_writer().put_sorted(&records)
        } else {
            let records: Vec<Record> = records.iter().map(|(_, record)| record.clone()).collect();
            self.empty_slots(&cleared, &records)
        };
        // The accounting has counted each record when it was staged.
        for ((slot, record), [_, overlay]) in records.iter().zip(replaced.each) {
            self.supersede(overlay, !record.has_value());
            self.store.due.note(*slot, record.first_deadline());
        }
    }

    /// Empties the slots of databases that the accounting has cleared, and puts records in the same
    /// moment; returns what these have replaced.
    pub(super) fn empty_slots(
        &mut self,
        databases: &[Database],
        records: &[Record],
    ) -> ReplacedAll {
        self.store.counters.count_work(CLEAR_WORK * databases.len() as u64);
        // Locked before the slots, so that no reader misses a key both there and in the history.
        let (old, replaced) = self.store.deletions.change(|deletions| {
            let (old, replaced) = self.store.slot_writer().replace_all(
                databases,
                Maps::new(),
                self.accounting,
                records,
                || {},
            );
            if self.level.rules().has_deletion_history {
                for (database, slots) in databases.iter().zip(&old) {
                    Arc::make_mut(deletions).insert_flushed(
                        *database,
                        slots,
                        self.accounting.version,
                    );
                }
            }
            (old, replaced)
        });
        old.into_iter().for_each(|slots| self.accounting.garbage.add_slots(slots));
        replaced
    }
}
