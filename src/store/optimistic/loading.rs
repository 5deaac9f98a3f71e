//! The cold values of an optimistic transaction.
//!
//! A key enters the stage as its stub, and the first command that needs the value loads it on the
//! transaction's own thread. A script's declared keys are loaded earlier, on a reader thread.

use std::sync::Arc;

use super::{Abort, OptimisticTransaction};
use crate::commands::Command;
use crate::store::Store;
use crate::store::loaded_values::LoadedValue;
use crate::store::map::Map;
use crate::store::slot::slot_of;
use crate::types::{Failure, Outcome, Record};
use crate::values::cold;

/// Values that are only read, or are loaded in advance, stay in memory up to the working memory
/// divided by this.
const KEPT_PART: usize = 8;

/// The cold values of some keys. While it exists, transactions and the writer find them loaded.
#[derive(Default)]
pub struct PrefetchedValues(Vec<(Arc<LoadedValue>, usize)>);

impl PrefetchedValues {
    /// Adds a key if its whole value is cold. It reads no disk.
    pub fn add(&mut self, store: &Store, key: &[u8]) {
        let slot = &store.slots[slot_of(key)];
        let stub = slot.read().base.get(key).filter(|it| it.is_stub()).cloned();
        if let Some(stub) = stub {
            self.0.push((store.loaded.entry(&stub), stub.value_weight()));
        }
    }

    /// True if no key was cold.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads the values that have room. The command that needs another one loads it, or fails.
    pub fn load(mut self, store: &Store) -> PrefetchedValues {
        let bytes_max = store.working_memory.max() / KEPT_PART;
        self.0.retain(|(value, weight)| {
            store.loaded.bytes() as usize + weight <= bytes_max && value.get(store).is_ok()
        });
        self
    }
}

impl OptimisticTransaction {
    /// The memory of the cold values that its stage has loaded.
    pub fn loaded_bytes(&self) -> usize {
        self.loaded_bytes
    }

    /// Runs a command in a store with cold values.
    pub(super) fn run_loading(&mut self, command: Command<'_>) -> Result<Outcome, Abort> {
        let bytes_max = self.store.working_memory.max();
        let abort = match cold::catch(|| cold::within(bytes_max, || self.perform(command))) {
            Ok(Some(Ok(Outcome::Failed(Failure::Unreadable)))) | Err(_) => Abort::Unreadable,
            Ok(Some(result)) => return result,
            Ok(None) => Abort::TooMuchToLoad,
        };
        // A staged record may be half changed. The earlier commands may still be logged, but no
        // transaction may inherit their results, and the writer must not install them.
        self.stage = Some(Box::default());
        self.entry.has_unstaged_all = true;
        Err(abort)
    }

    /// Replaces the staged stubs that a command needs by their values.
    #[cold]
    pub(super) fn load_needed(&mut self, command: &Command<'_>) -> Result<(), Abort> {
        let (mut seen, mut stubs) = (Map::default(), Vec::new());
        command.needs(&mut |key, _| {
            let staged = self.stage.as_ref().and_then(|stage| stage.get(key));
            let is_new_stub = |it: &&Record| it.is_stub() && seen.put((*it).clone()).is_none();
            stubs.extend(staged.filter(is_new_stub).cloned());
        });
        let bytes = self.loaded_bytes + stubs.iter().map(Record::value_weight).sum::<usize>();
        let memory = &self.store.working_memory;
        if bytes > memory.max() && (stubs.len() > 1 || command.is_write()) {
            return Err(Abort::TooMuchToLoad);
        }
        // A script may read far more than fits. Such a read loads its values, and drops them.
        if !command.is_write() && bytes > memory.max() / KEPT_PART {
            return Ok(());
        }
        for stub in stubs {
            let loaded = self.load(&stub)?;
            self.ledger.exchange(&stub, &loaded);
            if let Some(stage) = &mut self.stage {
                stage.put(loaded);
            }
        }
        Ok(())
    }

    /// The record with which the key of a stub enters the stage.
    #[cold]
    pub(super) fn admit_stub(&mut self, stub: Record) -> Result<Record, Abort> {
        self.has_stubs = true;
        // The stage follows the expiries of fields, and gives an overdue key a later expiry.
        let is_overdue = stub.deadline().is_some_and(|expiry| expiry < self.ledger.time());
        if is_overdue || stub.has_field_expiries() { self.load(&stub) } else { Ok(stub) }
    }

    fn load(&mut self, stub: &Record) -> Result<Record, Abort> {
        self.loaded_bytes += stub.value_weight();
        self.store.loaded.entry(stub).get(&self.store).map_err(|_| Abort::Unreadable)
    }
}
