//! The cold values of an optimistic transaction.
//!
//! A key enters the stage as its stub, and the first command that needs the value loads it on the
//! transaction's own thread. As a rule a reader thread has done that for a script: for its declared
//! keys before it begins, and for any other value or page after a [`ColdMiss`].

use std::sync::Arc;

use nodesync_base::types::{Failure, Outcome, Record};
use nodesync_base::values::cold;
use nodesync_commands::{Command, Need};

use super::{Abort, OptimisticTransaction};
use crate::Store;
use crate::read::captured::{Capture, CapturedCommand};
use crate::records::entropy::key_hash;
use crate::records::loaded_values::LoadedValue;
use crate::records::map::Map;
use crate::records::slot::slot_of;

/// Values that are only read, or are loaded in advance, stay in memory up to the working memory
/// divided by this.
const KEPT_PART: usize = 8;

/// A scan keeps no page. For a script it does, up to the bound of a read divided by this.
const SCANNED_PART: usize = 4;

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

    /// Reads the values that fit. The command that needs another one loads it, or fails.
    pub fn load(mut self, store: &Store) -> PrefetchedValues {
        let bytes_max = store.working_memory().max() / KEPT_PART;
        self.0.retain(|(value, weight)| {
            store.loaded.bytes() as usize + weight <= bytes_max && value.get(store).is_ok()
        });
        self
    }
}

/// A command that would wait for the disk, with its records.
#[derive(Debug)]
pub struct ColdMiss(CapturedCommand);

impl ColdMiss {
    /// True if its load may scan a large value.
    pub fn is_long(&self) -> bool {
        self.0.command().may_take_long()
    }

    /// Reads the disk. The pages stay in all versions of their collections. The command itself
    /// meets any failure again.
    pub fn load(self, store: &Store) -> PrefetchedValues {
        let stubs = self.0.stubs();
        let values = stubs.map(|stub| (store.loaded.entry(stub), stub.value_weight()));
        let values = PrefetchedValues(values.collect()).load(store);
        let _ = cold::catch(|| {
            self.visit_pages(store);
            if self.lacks_pages(store) {
                self.keep_all_pages(store);
            }
        });
        values
    }

    fn lacks_pages(&self, store: &Store) -> bool {
        cold::without_reads(|| self.visit_pages(store)).is_none()
    }

    /// Goes through the pages that the command needs, and changes nothing.
    fn visit_pages(&self, store: &Store) {
        if !self.0.records().any(Record::is_partly_cold) {
            return;
        }
        let command = self.0.command();
        let bytes_max = store.memory.read_load_max();
        if !command.is_write() {
            let _ = self.0.run_without_waiting(store).load_pages(bytes_max);
            return;
        }
        command.needs(&mut |key, need| {
            if let Need::Edit(edit) = need
                && let Some(record) = self.0.records().find(|record| record.key() == key)
                && let Some(held) = record.paged_collection()
                && edit.properties().kind == held.kind()
                && edit.loaded_bytes_max(held) <= bytes_max as u64
            {
                edit.load(held, self.0.now(), store.working_memory());
            }
        });
    }

    fn keep_all_pages(&self, store: &Store) {
        let bytes: usize = self.0.records().map(Record::cold_bytes).sum();
        if bytes <= store.memory.read_load_max() / SCANNED_PART {
            for held in self.0.records().filter_map(Record::paged_collection) {
                held.from(0).for_each(|_| ());
            }
        }
    }
}

impl OptimisticTransaction {
    /// Tells whether a command would wait for the disk. It reads none, and changes nothing.
    pub fn cold_miss(&self, command: &Command<'_>) -> Option<Box<ColdMiss>> {
        let store = &*self.store;
        let mut lacks_value = false;
        let mut may_lack_pages = false;
        command.needs(&mut |key, need| {
            let Some(record) = self.peek(key).filter(Record::is_cold) else { return };
            match (record.paged_collection(), need) {
                (None, _) => {
                    let value = store.loaded.entry(&record);
                    lacks_value |= cold::without_reads(|| value.get(store)).is_none();
                }
                (Some(_), Need::Root) => {}
                (Some(held), Need::Edit(edit)) => {
                    may_lack_pages |= edit.properties().kind == held.kind()
                        && !edit.stays_in_memory(held, store.time());
                }
                (Some(_), _) => may_lack_pages = true,
            }
        });
        if !lacks_value && !may_lack_pages {
            return None;
        }
        let mut found = Capture::default();
        command.needs(&mut |key, _| found.add(self.peek(key)));
        let miss = ColdMiss(found.finish(
            command,
            self.accounting.time(),
            self.accounting.time_of_fields(),
        ));
        (lacks_value || miss.lacks_pages(store)).then(|| Box::new(miss))
    }

    /// The record that a command will probably find at a key.
    fn peek(&self, key: &[u8]) -> Option<Record> {
        let staged = self.stage.as_ref().and_then(|stage| stage.get(key));
        let staged = staged.or_else(|| Some(&self.in_flight(key_hash(key), key)?.1.record));
        let record = staged.cloned().or_else(|| self.store.stored(key));
        record.filter(|record| record.is_live(self.store.time()))
    }

    /// The memory of the cold values that its stage has loaded.
    pub fn loaded_bytes(&self) -> usize {
        self.loaded_bytes
    }

    /// Runs a command in a store with cold values.
    pub(super) fn run_loading(&mut self, command: Command<'_>) -> Result<Outcome, Abort> {
        let bytes_max = self.store.working_memory().max();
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
        let mut seen = Map::default();
        let mut stubs = Vec::new();
        command.needs(&mut |key, _| {
            let staged = self.stage.as_ref().and_then(|stage| stage.get(key));
            let is_new_stub = |it: &&Record| it.is_stub() && seen.put((*it).clone()).is_none();
            stubs.extend(staged.filter(is_new_stub).cloned());
        });
        let bytes = self.loaded_bytes + stubs.iter().map(Record::value_weight).sum::<usize>();
        let memory = self.store.working_memory();
        if bytes > memory.max() && (stubs.len() > 1 || command.is_write()) {
            return Err(Abort::TooMuchToLoad);
        }
        // A script may read far more than fits. Such a read loads its values, and drops them.
        if !command.is_write() && bytes > memory.max() / KEPT_PART {
            return Ok(());
        }
        for stub in stubs {
            let loaded = self.load(&stub)?;
            self.accounting.exchange(&stub, &loaded);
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
        let is_overdue = stub.deadline().is_some_and(|expiry| expiry < self.accounting.time());
        if is_overdue || stub.has_field_expiries() { self.load(&stub) } else { Ok(stub) }
    }

    fn load(&mut self, stub: &Record) -> Result<Record, Abort> {
        self.loaded_bytes += stub.value_weight();
        self.store.loaded.entry(stub).get(&self.store).map_err(|_| Abort::Unreadable)
    }
}
