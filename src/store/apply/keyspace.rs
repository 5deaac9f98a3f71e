//! The records as the writer's own operations see and change them.
//!
//! The writer is alone in changing the base, so a value that it has read there is still the same
//! when it takes a write lock. Values are therefore copied, joined and digested outside locks. Old
//! values are freed after the lock is released: freeing half a gigabyte takes a while.

use std::cell::Cell;
use std::sync::Arc;

use nodesync_base::allocations;
use nodesync_base::types::groups::{Layout, SlotSet};
use nodesync_base::types::{
    Awaited, CHUNKED_LEN_MIN, Database, Failure, Level, MemoryLimit, Outcome, Record, UnixTime,
    Value, Version,
};
use nodesync_base::values::{Listed, cold};
use nodesync_commands::{
    Command, Delta, Edit, Event, Headroom, Held, Keyspace, Propagation, Ran, Records,
};

use super::capacity::COPIES_MIN;
use super::catalog::BatchCatalog;
use super::copy_limit::{CopyAccount, copied_bytes};
use super::entry_limits::EntryLimits;
use super::purpose::{Origin, Purpose};
use super::replies::Replies;
use super::throttle::{ProcessMemory, Throttle, WaitFor};
use crate::Store;
use crate::accounting::keyspace::{Accounting, resident_bytes};
use crate::changes::hook::{Changes, Modification};
use crate::changes::mass_deletion::DeletionScope;
use crate::changes::pop_attempts::PopAttempt;
use crate::records::loaded_values::LoadedValue;
use crate::records::slot::{Replaced, ReplacedAll, slot_of};
use crate::records::stage::Stage;
use crate::records::view::View;

/// The records of a store, with the staged writes of the current transaction on top. It knows
/// neither the entry nor its proposal, and sends no command back.
///
/// Invariant: each write reaches the accounting and the hook of changes at once, also on a stage.
/// Only [`Purpose::Apply`] writes without a stage.
pub(crate) struct BatchKeyspace<'a> {
    pub store: &'a Store,
    pub accounting: &'a mut Accounting,
    pub purpose: Purpose<'a>,
    /// The writes that no reader sees yet. Boxed, because each call of a script moves it.
    pub stage: Option<Box<Stage>>,

    // The rules, which are equal on all replicas.
    /// The feature level of the cluster.
    pub level: Level,
    /// `None` in a cluster of one group, and for [`Purpose::Evaluate`].
    pub layout: Option<Arc<Layout>>,
    /// The limit that the leader has logged with the entry.
    pub memory_limit: MemoryLimit,

    // The memory of this node.
    /// Blocks while the process lacks memory. It is called only while no slot is locked.
    pub throttle: Option<Throttle<'a>>,
    /// They share values with the records, so a write may have to drop some of them.
    pub replies: Replies,
    /// The bound on the copies of a stage that nothing has admitted.
    pub copies: Option<&'a mut CopyAccount>,

    // The current command.
    /// The memory that the command may take for its result.
    pub headroom: Headroom,
    /// On a stage: the memory that the command may take while it runs, if that is more.
    pub(super) peak_headroom: u64,
    /// The work that commands have counted since a transaction's budget last took it.
    pub work: Cell<u64>,
    /// The long element that LMOVE pushes, which the destination shares instead of copying it.
    pub(super) moved: Option<Value>,

    /// The number of writes to keys so far.
    writes: u64,
    /// The record that the latest SET has replaced, for the next one of the same length. It is in
    /// the processor's cache, and a block from the allocator seldom is.
    pub(super) spare: Option<Record>,
    /// The value of the latest stub, because a command looks its key up several times.
    last_loaded: Cell<Option<Arc<LoadedValue>>>,
}

impl Keyspace for BatchKeyspace<'_> {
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
        if let Some(stage) = &mut self.stage {
            stage.reserve(records.len());
            return records.into_iter().map(|it| i64::from(self.put(event, it).is_some())).sum();
        }
        if allocations::is_checked() {
            // All new records exist before the first old one is freed.
            allocations::admit_briefly(records.iter().map(resident_bytes).sum());
        }
        let ReplacedAll { each, freed } = self.store.slot_writer().put_all(&records);
        if !freed.is_empty() {
            self.accounting.garbage.add(freed);
        }
        let mut existed = 0;
        // In the order of the writes: of a key that is named twice, the first record is added
        // before the second one replaces it.
        for (record, [base, overlay]) in records.iter().zip(each) {
            self.store.due.note_record(record);
            let replaced = Replaced { base, overlay, freed: Vec::new() };
            existed += i64::from(self.settle(event, record, replaced).is_some());
        }
        existed
    }

    #[inline]
    fn wants_delta(&self) -> bool {
        self.purpose.changes().is_some_and(Changes::wants_delta)
    }

    #[inline]
    fn with_delta(&mut self, delta: Option<Delta>, put: impl FnOnce(&mut Self)) {
        let Some((delta, changes)) = delta.zip(self.purpose.changes_mut()) else {
            return put(self);
        };
        changes.deltas.begin(delta);
        put(self);
        if let Some(changes) = self.purpose.changes_mut() {
            changes.deltas.end();
        }
    }

    fn atomically<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let Some(opened) = self.open_stage() else { return work(self) };
        let result = work(self);
        self.publish(opened);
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
        self.catalog().flush(database);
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
        let bytes = self.working_bytes_max();
        let pool = self.store.working_memory();
        // An optimistic transaction knows no limit of the log, so the process must bound it.
        let is_optimistic = matches!(self.purpose, Purpose::Evaluate { .. });
        if is_optimistic && !pool.may_overdraw(bytes.try_into().unwrap_or(usize::MAX)) {
            return Headroom(pool.overdraft().max(pool.small_bytes()) as u64);
        }
        Headroom(bytes)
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

impl<'a> BatchKeyspace<'a> {
    /// A keyspace at the newest feature level, without limits.
    #[inline(always)] // each call of a script makes one, for a purpose that is known there
    pub fn new(
        store: &'a Store,
        accounting: &'a mut Accounting,
        purpose: Purpose<'a>,
    ) -> BatchKeyspace<'a> {
        let is_evaluation = matches!(purpose, Purpose::Evaluate { .. });
        BatchKeyspace {
            store,
            accounting,
            purpose,
            stage: None,
            level: Level::NEWEST,
            // The caller of an evaluation may hold the lock of the layout.
            layout: if is_evaluation { None } else { store.layout() },
            memory_limit: MemoryLimit::NONE,
            throttle: None,
            replies: Replies::unlimited(is_evaluation),
            copies: None,
            headroom: Headroom::UNLIMITED,
            peak_headroom: COPIES_MIN,
            work: Cell::new(0),
            moved: None,
            writes: 0,
            spare: None,
            last_loaded: Cell::new(None),
        }
    }

    /// Performs an admitted write to keys. Its compactions of time series count against `limits`.
    #[inline(always)] // the caller's match over the kinds of commands joins this one
    pub fn write(
        &mut self,
        command: &Command<'_>,
        origin: Origin,
        limits: &mut EntryLimits,
    ) -> Outcome {
        match command {
            Command::PutStaged(put) => self.put_staged(put),
            command if command.follows_links() && origin != Origin::Effects => {
                self.write_linked(command, limits)
            }
            command => command.write(self),
        }
    }

    /// True if a command has written a key.
    pub fn has_written(&self) -> bool {
        self.writes > 0
    }

    /// Runs writes that change nothing visible, so that a script needs no entry for them.
    pub(super) fn uncounted<T>(&mut self, write: impl FnOnce(&mut Self) -> T) -> T {
        let writes = self.writes;
        let result = write(self);
        self.writes = writes;
        result
    }

    /// The record of a key, also a stub, a tombstone or one whose deadline has passed.
    pub fn raw(&self, key: &[u8]) -> Option<Record> {
        let staged = self.stage.as_ref().and_then(|stage| stage.get(key));
        staged.cloned().or_else(|| self.unstaged(key))
    }

    /// Like [`BatchKeyspace::raw`], for a key that is not on the stage.
    #[inline]
    fn unstaged(&self, key: &[u8]) -> Option<Record> {
        if self.stage.as_ref().is_some_and(|stage| stage.has_cleared(Database::of(key))) {
            return None;
        }
        self.store.slots[slot_of(key)].read().base.get(key).cloned()
    }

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

    /// Lets go of the value of the latest stub.
    pub(crate) fn forget_loaded(&self) {
        self.last_loaded.set(None);
    }

    /// Brings a write into the totals, and takes out what it has replaced; returns the key's old
    /// record if the key existed.
    pub fn settle(&mut self, event: Event, record: &Record, replaced: Replaced) -> Option<Record> {
        let Replaced { base, overlay, freed } = replaced;
        if !freed.is_empty() {
            self.accounting.garbage.add(freed);
        }
        self.supersede(overlay, !record.has_value());
        // In this order: two deletions of a key in one batch have the same version.
        if let Some(old) = &base {
            self.accounting.remove(old);
            if old.is_large_object() {
                self.accounting.discard(old);
            }
            self.accounting.add_successor(record);
            // Another thread may free a large object, and later.
            if allocations::is_checked() && !old.is_shared() && !old.is_large_object() {
                allocations::release(resident_bytes(old));
            }
        } else {
            self.accounting.add(record);
        }
        let now = self.now();
        let of_fields = self.time_of_fields();
        let mut old = base.filter(Record::has_value);
        if let Some(expired) = old.take_if(|old| !old.is_live_at(now, of_fields)) {
            let has_own_expiry = expired.deadline().is_some_and(|end| end < now);
            self.notify(if has_own_expiry {
                Modification::Expiry(&expired)
            } else {
                Modification::ExpiryOfAllFields(&expired)
            });
        }
        if let Some(old) = old.as_ref().filter(|_| self.store.policies().keeps_frequency()) {
            record.set_frequency(old.frequency(now));
        }
        let former = old.as_ref().and_then(Record::key_type);
        self.notify(Modification::Write { event, record, former });
        old
    }

    /// Passes a modification to the hook, and counts it.
    #[inline(always)]
    pub fn notify(&mut self, modification: Modification<'_>) {
        self.writes += u64::from(matches!(modification, Modification::Write { .. }));
        let Some(changes) = self.purpose.changes_mut() else { return };
        match modification {
            Modification::Write { .. } => self.store.counters.count_change(),
            Modification::Expiry(_) => self.store.counters.count_expired(1),
            Modification::ExpiryOfAllFields(hash) => {
                let fields = hash.element_count();
                self.store.counters.count_expired_fields(fields as u64);
            }
            Modification::Flush(_) | Modification::Load | Modification::Slots { .. } => {}
        }
        changes.notify(modification);
    }

    /// Reports that a write to the base has removed this eventual write from the overlay.
    #[inline]
    pub fn supersede(&mut self, eventual: Option<Record>, is_deletion: bool) {
        let Some(eventual) = eventual else { return };
        self.store.slot_writer().count_forgotten(std::slice::from_ref(&eventual));
        if let Some(changes) = self.purpose.changes_mut().filter(|_| is_deletion) {
            changes.hide(&eventual);
        }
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

    /// The definitions of indexes, with the changes of the transaction that runs.
    pub(crate) fn catalog(&mut self) -> BatchCatalog<'_> {
        let stage = self.stage.as_deref_mut();
        BatchCatalog::new(self.store, self.accounting, self.layout.as_deref(), stage)
    }

    /// Waits until the process has memory. Call it before the data grows.
    #[inline]
    pub fn wait_for_memory(&self) {
        if let Some(throttle) = self.throttle {
            throttle(WaitFor::Memory);
        }
    }

    /// The memory of the process, and the way to wait for it.
    #[inline]
    pub(super) fn process(&self) -> ProcessMemory<'a> {
        ProcessMemory::new(&self.store.memory, self.throttle)
    }

    /// The account of the copied pages, if the current write may be refused for them.
    #[inline]
    pub(super) fn copy_account(&mut self) -> Option<&mut CopyAccount> {
        self.copies.as_deref_mut().filter(|copies| copies.is_limited())
    }

    /// The bytes that a change of this many elements of a key copies at most, and the headroom for
    /// it.
    fn copy_and_headroom(&mut self, key: &[u8], elements: Option<usize>) -> (u64, Headroom) {
        if self.copy_account().is_none() {
            return (0, Headroom::UNLIMITED);
        }
        let bytes = self.see(key, |held| held.map_or(0, |held| copied_bytes(held, elements)));
        let process = self.process();
        let copies = self.copy_account().expect("it was found above");
        (bytes, copies.headroom_for(bytes, process))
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
