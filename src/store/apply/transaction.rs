//! EXEC, and the atomic publication of writes.
//!
//! The commands of a transaction write to a stage, which only they read. At its end all records
//! move into their slots at once. There is no rollback, so the accounting follows each write
//! immediately, and `admission.rs` checks the memory limit before the first one.

use std::mem;
use std::sync::Arc;

use nodesync_base::codec::Malformed;
use nodesync_base::types::{Database, Failure, Outcome, Record, StopReason};
use nodesync_commands::{CLEAR_WORK, Command, Exec};

use super::admission::Refusal;
use super::batch::Batch;
use super::keyspace::BatchKeyspace;
use super::work_budget::WorkBudget;
use crate::Store;
use crate::accounting::keyspace::Accounting;
use crate::records::base::Base;
use crate::records::slot::{LockOrder, Maps, Replaced, SLOTS, slot_of, slots_of};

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
            // The log lacks the pipelined WATCH. The session sends the EXEC again, with the states
            // from the reply to that WATCH.
            None => self.send_back(command, StopReason::PredecessorIncomplete),
            Some(false) => Outcome::Nil,
            Some(true) if self.limits.has_loaded_its_share(self.keys.memory_limit) => {
                self.send_back(command, StopReason::BudgetSpent)
            }
            Some(true) if self.has_compacted_its_share() && command.cost_flags().recomputes => {
                self.send_back(command, StopReason::BudgetSpent)
            }
            Some(true) => match self.transaction(exec.commands)? {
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

    /// Runs the commands of a transaction atomically for every reader.
    fn transaction(&mut self, commands: &[u8]) -> Result<Outcome, Malformed> {
        if self.keys.level.rules().has_drained_groups
            && let Some(refusal) = self.store.flush_refusal(commands)
        {
            return Ok(refusal);
        }
        self.keys.free_garbage_if_short();
        let has_budget = self.keys.level.rules().has_work_budgets;
        if let Err(failure) = self.admission().admit_transaction(commands, has_budget) {
            return Ok(Outcome::Failed(failure));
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
        let were_empty = self.accounting.totals.are_empty() && self.store.overlaid() == 0;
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
            self.store.put_sorted(&records)
        } else {
            let records: Vec<Record> = records.iter().map(|(_, record)| record.clone()).collect();
            self.empty_slots(&cleared, &records)
        };
        // The accounting has counted each record when it was staged.
        for ((slot, record), replaced) in records.iter().zip(replaced) {
            self.supersede(replaced.overlay, !record.has_value());
            self.store.due.note(*slot, record.first_deadline());
        }
    }

    /// Empties the slots of databases that the accounting has cleared, and puts records in the same
    /// moment; returns what these have replaced.
    pub(super) fn empty_slots(
        &mut self,
        databases: &[Database],
        records: &[Record],
    ) -> Vec<Replaced> {
        self.store.counters.count_work(CLEAR_WORK * databases.len() as u64);
        // Locked before the slots, so that no reader misses a key both there and in the history.
        let (old, replaced) = self.store.deletions.change(|deletions| {
            let (old, replaced) =
                self.store.replace_all(databases, Maps::new(), self.accounting, records, || {});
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

impl Store {
    /// Replaces the bases of `databases` by `maps`, supersedes all writes up to the accounting's
    /// floors, and puts `records`. Returns the old bases of each database, and what the records
    /// have replaced.
    ///
    /// To all readers but KEYS and SCAN it is atomic: every lock is held from before the first
    /// slot changes until `publish` has run. A lock over the whole store would do as well, but
    /// every reader would pay for it all the time.
    pub(crate) fn replace_all(
        &self,
        databases: &[Database],
        maps: Maps,
        accounting: &Accounting,
        records: &[Record],
        publish: impl FnOnce(),
    ) -> (Vec<Vec<Base>>, Vec<Replaced>) {
        let mut old = Vec::new();
        let mut forgotten = Vec::new();
        let mut order = Vec::with_capacity(databases.len() * SLOTS + records.len());
        databases.iter().for_each(|database| order.extend(slots_of(*database)));
        order.extend(records.iter().map(|record| slot_of(record.key())));
        // Lock order: ascending, and each slot once.
        order.sort_unstable();
        order.dedup();
        let place = |slot| order.binary_search(&slot).expect("every slot was put in above");
        // Before the locks, because a new base counts its keys.
        let mut bases: Vec<_> = maps.into_iter().map(|(at, map)| (at, Base::from(map))).collect();
        let mut slots: Vec<_> = order.iter().map(|&slot| self.slots[slot].write()).collect();
        self.published.set_floors(accounting);
        for &database in databases {
            self.key_orders.end(database);
            let range = slots_of(database);
            let slots = &mut slots[place(range.start)..][..SLOTS];
            old.push(self.slots.take_bases(database, slots));
            let first = bases.partition_point(|(at, _)| *at < range.start);
            for (at, base) in bases[first..].iter_mut().take_while(|(at, _)| *at < range.end) {
                self.slots.set_base(*at, &mut slots[*at % SLOTS], mem::take(base));
            }
            // A write is counted under the lock of its slot, so the count misses none of these.
            if self.overlaid() > 0 {
                let floor = accounting.floor_of(database);
                for slot in slots {
                    let slot = &mut **slot;
                    slot.overlay.prune(&slot.base, floor, &mut forgotten);
                }
            }
        }
        let put = |record: &Record| {
            let at = slot_of(record.key());
            self.put_into(at, &mut slots[place(at)], record)
        };
        let replaced = records.iter().map(put).collect();
        publish();
        drop(slots);
        self.count_forgotten(forgotten.len());
        (old, replaced)
    }

    /// Puts records into their slots atomically; returns what they have replaced.
    pub(crate) fn put_all(&self, records: &[Record]) -> Vec<Replaced> {
        let order = LockOrder::of(records.iter().map(Record::key));
        let mut replaced = Vec::with_capacity(records.len());
        // One moment for every reader: all locks are held before the first slot changes.
        let mut slots: Vec<_> = order.slots.iter().map(|&slot| self.slots[slot].write()).collect();
        for (record, &place) in records.iter().zip(&order.places) {
            replaced.push(self.put_into(order.slots[place], &mut slots[place], record));
        }
        drop(slots);
        replaced
    }

    /// Like [`Store::put_all`], for records that come with their slots, in the order of those.
    fn put_sorted(&self, records: &[(usize, Record)]) -> Vec<Replaced> {
        let by_slot = || records.chunk_by(|one, other| one.0 == other.0);
        let mut replaced = Vec::with_capacity(records.len());
        let mut slots = Vec::with_capacity(records.len().min(SLOTS));
        // Lock order: ascending, and each slot once.
        slots.extend(by_slot().map(|same| self.slots[same[0].0].write()));
        for (same, slot) in by_slot().zip(&mut slots) {
            for (place, record) in same {
                replaced.push(self.put_into(*place, slot, record));
            }
        }
        drop(slots);
        replaced
    }
}
