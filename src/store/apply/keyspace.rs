//! The records as the writer's own operations see and change them.
//!
//! The writer is alone in changing the base, so a value that it has read there is still the same
//! when it takes a write lock. Values are therefore copied, joined and digested outside locks. Old
//! values are freed after the lock is released: freeing half a gigabyte takes a while.

use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::{
    Awaited, CHUNKED_LEN_MIN, Database, Failure, Level, Outcome, Record, UnixTime, Value, Version,
};
use nodesync_base::values::{Listed, cold};
use nodesync_commands::{Edit, Event, Headroom, Held, Keyspace, Propagation, Ran, Records};

use super::batch::Batch;
use super::purpose::Purpose;
use crate::changes::hook::Modification;
use crate::changes::mass_deletion::DeletionScope;
use crate::changes::pop_attempts::PopAttempt;
use crate::records::slot::{Replaced, slot_of};
use crate::records::view::View;

impl Keyspace for Batch<'_> {
    fn log_id(&self) -> u64 {
        self.store.groups.log_id()
    }

    fn version(&self) -> Version {
        self.accounting.version
    }

    fn put(&mut self, event: Event, record: Record) -> Option<Record> {
        let replaced = if let Some(stage) = &mut self.stage {
            stage.event = event;
            let base = stage.put(record.clone()).or_else(|| self.unstaged(record.key()));
            Replaced { base, ..Replaced::default() }
        } else {
            debug_assert!(self.purpose.is_apply(), "only the log writes to the slots");
            let slot = slot_of(record.key());
            let replaced = self.store.slot_writer().put_into(
                slot,
                &mut self.store.slots[slot].write(),
                &record,
            );
            self.store.due.note(slot, record.first_deadline());
            replaced
        };
        self.settle(event, &record, replaced)
    }

    fn tombstone(&self, key: &[u8]) -> Record {
        if !self.level.rules().marks_tombstones {
            return Record::new(self.version(), key, None);
        }
        let held = self.raw(key);
        // The time of the log. A script's own clock may be ahead, and take a live hash for expired.
        Record::deletion_of(held.as_ref(), self.version(), key, self.time_of_fields())
    }

    fn overwrite(&mut self, event: Event, key: &[u8], value: &[u8], expiry: Option<UnixTime>) {
        let spare = self.spare.take().filter(|_| !self.has_passed(expiry));
        let reused = spare.and_then(|spare| spare.reused(self.version(), key, value, expiry));
        let record = reused.unwrap_or_else(|| self.string(key, value, expiry));
        self.spare = self.put(event, record).filter(Record::is_reusable);
    }

    fn put_all(&mut self, event: Event, records: Vec<Record>) -> i64 {
        if self.stage.is_some() {
            return records.into_iter().map(|it| i64::from(self.put(event, it).is_some())).sum();
        }
        let replaced = self.store.slot_writer().put_all(&records);
        let mut existed = 0;
        // In the order of the writes: of a key that is named twice, the first record is added
        // before the second one replaces it.
        for (record, replaced) in records.iter().zip(replaced) {
            self.store.due.note_record(record);
            existed += i64::from(self.settle(event, record, replaced).is_some());
        }
        existed
    }

    fn atomically<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        if self.stage.is_some() {
            return work(self);
        }
        let was_empty = self.is_store_empty();
        self.stage = Some(Box::default());
        let result = work(self);
        if let Some(mut stage) = self.stage.take() {
            self.publish(&mut stage, was_empty);
        }
        result
    }

    fn edit(&mut self, key: &[u8], edit: &Edit<'_>) -> Ran {
        self.edit_collection(key, edit)
    }

    fn push_moved(&mut self, key: &[u8], push: &Edit<'_>, element: &Value) -> Ran {
        if element.record().is_large_object() {
            self.moved = Some(element.clone());
            if let Some(changes) = self.purpose.changes_mut() {
                changes.expect_edits(element.len());
            }
        }
        let result = self.edit_collection(key, push);
        self.moved = None;
        result
    }

    fn modify<T: Listed>(
        &mut self,
        key: &[u8],
        is_bulk: bool,
        change: impl FnOnce(Held<'_, T>, &mut Propagation<'_>) -> Ran,
    ) -> Ran {
        self.modify_value(key, is_bulk, change)
    }

    fn before_change(&mut self, held: Record) -> Record {
        let held = self.resident(held);
        self.before_copy(&held);
        // In a transaction the old version of a string stays until the end.
        if self.stage.is_some() { self.in_chunks(held) } else { held }
    }

    fn share(
        &mut self,
        held: Record,
        key: &[u8],
        expiry: Option<UnixTime>,
        is_copy: bool,
    ) -> Record {
        let held = self.resident(held);
        // Both records share all pages, so one of them is cheap to free. If it waited for another
        // thread, it would keep each page alive that later commands replace.
        if held.is_large_object() {
            self.count_built(held.value_weight() as u64);
        }
        let held = if is_copy { self.in_chunks(held) } else { self.before_change(held) };
        Record::with_value_of(&held, self.accounting.version, key, expiry)
    }

    fn note_deleted_by(&mut self, user: &str, keys: u64) {
        if let Some(changes) = self.purpose.changes_mut() {
            changes.note_mass_deletion(DeletionScope::NamedKeys, keys, Some(user));
        }
    }

    fn level(&self) -> Level {
        self.level
    }

    fn flush(&mut self, database: Option<Database>, by: Option<&str>) {
        let totals = database.map_or(self.accounting.totals, |it| self.accounting.totals_of(it));
        let is_empty = totals.are_empty() && self.store.slots.overlaid() == 0;
        match database {
            None => self.accounting.clear(),
            Some(database) => self.accounting.clear_database(database),
        }
        match (&mut self.stage, database) {
            (Some(stage), None) => stage.clear(),
            (Some(stage), Some(database)) => stage.clear_database(database),
            (None, _) if is_empty => self.store.published.set_floors(self.accounting),
            (None, None) => _ = self.empty_slots(&self.store.slots.used_databases(), &[]),
            (None, Some(database)) => _ = self.empty_slots(&[database], &[]),
        }
        if let Some(changes) = self.purpose.changes_mut() {
            changes.note_mass_deletion(DeletionScope::Flush(database), totals.stats.keys, by);
        }
        self.flush_catalog(database);
        self.notify(Modification::Flush(database));
        let held = self.layout.as_ref().map(|layout| layout.held());
        let part = held.filter(|held| *held != SlotSet::new(true));
        if let (Some(changes), Some(part)) = (self.purpose.changes_mut(), part) {
            changes.annotate(&part);
        }
    }

    fn swap(&mut self, one: Database, other: Database) -> Outcome {
        self.swap_databases(one, other)
    }

    fn admit_clone(&mut self, key: &[u8], elements: usize, is_exact: bool) -> Result<(), Failure> {
        self.before_scattered_change(key, is_exact.then_some(elements));
        self.admit_copy(key, elements)
    }

    fn admit_copy(&mut self, key: &[u8], elements: usize) -> Result<(), Failure> {
        let (bytes, mut headroom) = self.copy_and_headroom(key, Some(elements));
        headroom.take(bytes)
    }

    fn copy_headroom(&mut self, key: &[u8]) -> Headroom {
        self.copy_and_headroom(key, None).1
    }

    fn write_headroom(&self) -> Headroom {
        self.headroom
    }

    fn working_memory(&self) -> Headroom {
        Headroom(self.working_bytes_max())
    }

    fn count_work(&self, work: u64) {
        self.add_work(work);
        self.store.counters.count_work(work);
    }

    fn count_matches(&mut self, count: u64) {
        self.accounting.rewritten += count;
    }

    fn count_built(&mut self, bytes: u64) {
        self.accounting.built += bytes;
    }

    fn note_pop<'k>(
        &mut self,
        outcome: &Outcome,
        attempts: impl Iterator<Item = (&'k [u8], Awaited, bool)>,
    ) {
        // In a transaction or a script no command waits.
        let may_wait = self.stage.is_none();
        if let Some(changes) = self.purpose.changes_mut().filter(|it| it.want_filled && may_wait) {
            let attempt =
                |(key, awaited, has_given)| PopAttempt::new(key, &awaited, has_given, outcome);
            changes.pop_attempts.extend(attempts.map(attempt));
        }
    }
}

impl Batch<'_> {
    /// The record of a key that exists. It may be a stub.
    #[inline]
    pub(crate) fn live(&self, key: &[u8]) -> Option<Record> {
        self.raw(key).filter(|record| record.is_live_at(self.now(), self.time_of_fields()))
    }

    /// The record itself, or the loaded record of a stub. As a rule it was preloaded. The stub of
    /// the previous call needs no disk in any case, so that one may be passed under a lock.
    #[inline]
    pub(crate) fn resident(&self, record: Record) -> Record {
        if record.is_stub() { self.load(record) } else { record }
    }

    #[cold]
    fn load(&self, stub: Record) -> Record {
        let value = self.store.loaded.entry(&stub);
        let loaded = value.get(self.store).unwrap_or_else(|failure| cold::raise(failure));
        loaded.copy_access_of(&stub);
        self.last_loaded.set(Some(value));
        loaded
    }

    /// Adds to the work of the current command.
    pub(crate) fn add_work(&self, work: u64) {
        self.work.set(self.work.get().saturating_add(work));
    }

    /// The store with the writes of the transaction that runs, for walks over its names.
    pub(crate) fn view(&self) -> View<'_> {
        let stage = self.stage.as_deref();
        let is_newest = matches!(self.purpose, Purpose::Evaluate { lists_overlay: true });
        View { stage, is_newest, ..self.store.applied_view(self.now()) }
    }

    /// Cuts a long string into chunks, so that its copies share them. The result also takes
    /// the record's place: the next copy must not have to make chunks again.
    fn in_chunks(&mut self, held: Record) -> Record {
        let is_long = held.content().is_some_and(|value| value.len() >= CHUNKED_LEN_MIN);
        if held.is_chunked() || !is_long {
            return held;
        }
        let chunked = Record::with_value_of(&held, held.version(), held.key(), held.deadline());
        // The stored record must keep its block: the next snapshot would not write this key.
        if self.raw(held.key()).is_some_and(|stored| stored.block().is_some()) {
            return chunked;
        }
        self.accounting.huge.remove(&held);
        match &mut self.stage {
            Some(stage) if stage.get(held.key()).is_some() => _ = stage.put(chunked.clone()),
            _ => {
                let mut freed = Vec::new();
                let mut slot = self.store.slots[slot_of(held.key())].write();
                let old = slot.base.put(chunked.clone(), &mut freed);
                drop(slot);
                drop(old);
                self.accounting.garbage.add(freed);
            }
        }
        chunked
    }
}
