//! Changes of objects in the base, by the one writer.
//!
//! A small collection is copied for an edit, like a string. Any other object is changed in place,
//! under the lock of its slot: a change of one element takes about a microsecond. A bulk edit
//! copies the pages that it touches instead, so that no reader waits for it. So does every edit
//! while a snapshot or a reader holds the object, which keeps its own version. An edit whose copies
//! would not fit waits first (`page_copies.rs`).
//!
//! An edit that may read the disk always works on a copy. No reader waits for the disk then, and a
//! failed read leaves the stored record intact.

use nodesync_base::allocations;
use nodesync_base::types::{Failure, Outcome, Record};
use nodesync_base::values::{Collection, CollectionRef, Kind, Listed, Object, QueueBurst, cold};
use nodesync_commands::{
    Edit, EditContext, EditProperties, Edited, Event, FieldAction, Held, Keyspace, Propagation,
    Ran, Records, of_kind, typed,
};

use super::copy_limit::copied_bytes;
use super::keyspace::BatchKeyspace;
use super::page_copies::OversizedCopy;
use crate::accounting::keyspace::resident_bytes;
use crate::changes::hook::Modification;
use crate::changes::subkeys;
use crate::records::slot::slot_of;

/// Even the fastest consumer takes tens of milliseconds for this much of a queue.
const BURST_READ_AHEAD_BYTES_MAX: u64 = 32 << 20;

/// True if an edit only removes expired fields. Nothing is written, so the key keeps its version.
fn is_sweep(edit: &Edit<'_>) -> bool {
    matches!(edit, Edit::FieldEdit(edit) if *edit.action == FieldAction::Sweep)
}

/// Chooses between a change in place and a change of a copy.
#[derive(Clone, Copy)]
enum Pace {
    Short,
    Bulk,
    /// It may wait for the disk.
    Loading,
}

impl Pace {
    fn bulk_if(is_bulk: bool) -> Pace {
        if is_bulk { Pace::Bulk } else { Pace::Short }
    }
}

impl BatchKeyspace<'_> {
    /// [`Keyspace::edit`].
    pub fn edit_collection(&mut self, key: &[u8], edit: &Edit<'_>) -> Ran {
        let mut held = self.find(key);
        let time = self.time_of_fields();
        let has_expired = |hash: CollectionRef<'_>| hash.has_expired(time.0);
        if held.as_ref().and_then(Record::timed_hash).is_some_and(has_expired)
            && edit.properties().kind == Kind::Hash
        {
            drop(held);
            self.sweep_before(key, edit);
            held = self.find(key);
        }
        self.edit_found(key, held, edit)
    }

    /// Edits the record that the key has, without a look at expired fields.
    pub(crate) fn edit_found(&mut self, key: &[u8], held: Option<Record>, edit: &Edit<'_>) -> Ran {
        let EditProperties { kind, is_bulk, .. } = edit.properties();
        let found = of_kind(held.as_ref(), kind)?;
        if let Some(large) = held.as_ref().filter(|held| held.is_large_object()) {
            let process = self.process();
            // A sweep is a part of another command, and cannot fail.
            if let Some(copies) = self.copy_account()
                && !is_sweep(edit)
            {
                copies.admit_edit(large, edit, process)?;
            }
            if allocations::is_checked() {
                let elements = found.and_then(|found| edit.scattered_elements(found));
                allocations::admit(copied_bytes(large, elements));
            }
            let memory = self.store.memory.working();
            let mut copy = None;
            // Even a whole copy of a lighter value is not worth a measurement.
            if large.value_weight() > memory.small_bytes() {
                let elements = found.and_then(|found| edit.scattered_elements(found));
                copy = OversizedCopy::of(large, elements, memory);
            }
            let pace = match found {
                Some(found) if found.is_partly_cold() => self.prepare_cold(key, found, edit),
                _ => Pace::bulk_if(is_bulk),
            };
            // The writer must be the only one to hold it.
            drop(held);
            if let Some(copy) = copy {
                self.wait_before_copy(key, copy, is_bulk);
            }
            return self.edit_large(key, edit, pace);
        }
        held.iter().for_each(|held| self.before_copy(held));
        let mut collection = found.map_or_else(|| Collection::new(kind), CollectionRef::to_owned);
        let edited = self.apply_edit(key, &mut collection, edit)?;
        if let Some(event) = self.announce(edit, &edited, collection.as_ref()) {
            let kept = held.as_ref().filter(|_| is_sweep(edit)).map(Record::version);
            let version = kept.unwrap_or(self.version());
            let expiry = held.and_then(|it| it.deadline());
            self.put(event, Record::of_collection(version, key, collection, expiry));
        }
        Ok(edited.outcome)
    }

    /// Changes the elements of a key's collection, at the time of the log.
    #[inline]
    pub(crate) fn apply_edit(
        &mut self,
        key: &[u8],
        collection: &mut Collection,
        edit: &Edit<'_>,
    ) -> Result<Edited, Failure> {
        let wants_subkeys = self.purpose.changes().is_some_and(|it| it.subkeys.are_wanted);
        if wants_subkeys && edit.properties().kind == Kind::Hash {
            self.change_noting_subkeys(key, collection, edit)
        } else {
            self.change_elements(key, collection, edit)
        }
    }

    #[inline(never)]
    fn change_noting_subkeys(
        &mut self,
        key: &[u8],
        hash: &mut Collection,
        edit: &Edit<'_>,
    ) -> Result<Edited, Failure> {
        let fields = subkeys::candidates(edit, hash.as_ref());
        let edited = self.change_elements(key, hash, edit)?;
        if let Some(changes) = self.purpose.changes_mut().filter(|_| edited.event.is_some()) {
            changes.subkeys.note_edit(key, &fields, &edited.outcome);
        }
        Ok(edited)
    }

    fn change_elements(
        &mut self,
        key: &[u8],
        collection: &mut Collection,
        edit: &Edit<'_>,
    ) -> Result<Edited, Failure> {
        let now = self.now();
        let time_of_fields = self.time_of_fields();
        let wants_outcome = self.replies.are_wanted();
        let count_before = self.stage.is_some().then(|| collection.as_ref().count());
        let memory = &**self.store.working_memory();
        let moved = self.moved.as_ref();
        let propagated = self.purpose.propagated();
        let context = EditContext {
            key,
            now,
            time_of_fields,
            level: self.level,
            wants_outcome,
            memory,
            moved,
            propagated,
        };
        let result = edit.apply(collection, context);
        // A pop may copy a long element on every replica. Memory stays free for one such copy
        // (`accounting/huge_values.rs`).
        if allocations::is_checked()
            && let Ok(Edited {
                outcome: popped @ (Outcome::Value(_) | Outcome::Elements(_)), ..
            }) = &result
        {
            let count = if let Outcome::Elements(all) = popped { all.count.max(1) } else { 1 };
            allocations::admit((popped.copied_bytes() / count) as u64);
        }
        // Small collections count too: the same elements may fill one page on this replica, and
        // two on another.
        if let (Some(before), Ok(edited)) = (count_before, &result) {
            self.add_work(edited.work + edit.work(before, collection.as_ref().count()));
            self.accounting.rewritten += edited.rewritten;
        }
        result
    }

    /// Starts the read-ahead for an edit of a partly cold collection, and finds its pace.
    #[inline(never)]
    fn prepare_cold(&mut self, key: &[u8], held: CollectionRef<'_>, edit: &Edit<'_>) -> Pace {
        // Single pops look ahead only when they reach a cold page, which is often enough.
        let is_at_resident_end = edit.is_at_resident_end(held);
        // A dry run would claim the pages, and never read them.
        if let Some(changes) = self.purpose.changes_mut()
            && let Some(count) = edit.burst_count()
        {
            let count = changes.bursts.add(key, self.accounting.version, count);
            let len_max =
                self.store.memory.waiting_bytes_max().min(BURST_READ_AHEAD_BYTES_MAX) as usize;
            if !is_at_resident_end
                && let Some(ahead) = edit.read_ahead(held, QueueBurst { count, len_max })
            {
                self.purpose.read_ahead(move || ahead.run());
            }
        }
        // A transaction changes its own version, and holds no lock.
        let is_safe =
            self.stage.is_some() || is_at_resident_end || edit.stays_in_memory(held, self.now());
        if is_safe { Pace::bulk_if(edit.properties().is_bulk) } else { Pace::Loading }
    }

    /// Edits a large collection that exists.
    fn edit_large(&mut self, key: &[u8], edit: &Edit<'_>, pace: Pace) -> Ran {
        self.change_in_place(key, pace, is_sweep(edit), |keys, object| {
            let collection = object.collection_mut().expect("the caller has checked the type");
            let before = collection.as_ref().count();
            let edited = keys.apply_edit(key, collection, edit)?;
            let work = edited.work + edit.work(before, collection.as_ref().count());
            keys.store.counters.count_work(work);
            Ok((keys.announce(edit, &edited, collection.as_ref()), edited.outcome))
        })
    }

    /// Changes or creates a value that is a `ValueType`: see [`Keyspace::modify`].
    pub(crate) fn modify_value<T: Listed>(
        &mut self,
        key: &[u8],
        is_bulk: bool,
        change: impl FnOnce(Held<'_, T>, &mut Propagation<'_>) -> Ran,
    ) -> Ran {
        let run = |keys: &mut Self, held: Held<'_, T>| {
            let mut propagation = Propagation::new(keys.purpose.propagated());
            let outcome = change(held, &mut propagation)?;
            Ok((propagation.event().map(Event::Module), outcome))
        };
        // The record is dropped before the change: the writer must be the only one to hold it.
        let exists = typed::<T>(self.find(key).as_ref())?.is_some();
        if exists {
            if allocations::is_checked() {
                let elements = (!is_bulk).then_some(1);
                allocations::admit(self.find(key).map_or(0, |held| copied_bytes(&held, elements)));
            }
            if is_bulk {
                self.before_scattered_change(key, None);
            }
            return self.change_in_place(key, Pace::bulk_if(is_bulk), false, |keys, object| {
                run(keys, Held::Present(T::of_mut(object).expect("the type was checked above")))
            });
        }
        let mut created = None;
        let (event, outcome) = run(self, Held::Absent(&mut created))?;
        if let Some((event, value)) = event.zip(created) {
            self.put(event, Record::of_object(self.version(), key, value.into_object(), None));
        }
        Ok(outcome)
    }

    /// Changes a large object that exists: in place, or a version that shares its pages. `change`
    /// returns the event if it has changed anything.
    fn change_in_place(
        &mut self,
        key: &[u8],
        pace: Pace,
        keeps_version: bool,
        change: impl FnOnce(&mut Self, &mut Object) -> Result<(Option<Event>, Outcome), Failure>,
    ) -> Ran {
        let position = self.stage.as_ref().map(|stage| stage.position(key));
        let place = if position.is_some() { 0 } else { slot_of(key) };
        let store = self.store;
        let mut freed = Vec::new();
        let mut slot = None;
        let is_copied = match pace {
            Pace::Short => false,
            Pace::Bulk => self.stage.is_some() || self.has_memory_for_copy(key),
            Pace::Loading => true,
        };
        let taken = match &mut self.stage {
            _ if is_copied => None,
            Some(stage) => position.and_then(Result::ok).and_then(|at| stage.take(at)),
            None => slot.insert(store.slots[place].write()).base.take(key, &mut freed),
        };
        // In a transaction the first change of a key leaves the base alone.
        let mut held = taken.or_else(|| self.raw(key)).expect("the caller has found it");
        let former = held.key_type();
        let frequency = store.policies().keeps_frequency().then(|| held.frequency(self.now()));
        self.accounting.remove(&held);
        let former_bytes = if allocations::is_checked() { resident_bytes(&held) } else { 0 };
        let stub = held.block().map(|block| held.to_stub(block.clone()));
        held = self.resident(held);
        let rule = slot.is_some().then(cold::forbid_reads);
        let result = held.change_object(|object| change(self, object));
        drop(rule);
        let event = result.as_ref().ok().and_then(|(event, _)| *event);
        let version = if keeps_version { held.version() } else { self.version() };
        let changed = match stub {
            _ if event.is_some() => held.changed(version),
            // An unchanged value keeps its block, or the next snapshot would write all of it again.
            Some(stub) if stub.is_same(&held) => stub.with_resident(held),
            _ => held,
        };
        if let Some(frequency) = frequency.filter(|_| event.is_some()) {
            changed.set_frequency(frequency);
        }
        let overlay = if let (Some(stage), Some(position)) = (&mut self.stage, position) {
            stage.put_at(position, changed.clone());
            None
        } else {
            let mut slot = slot.unwrap_or_else(|| store.slots[place].write());
            // The record was taken out, so `put_into` would take the key for a new one.
            let replaced = slot.put(changed.clone());
            if !changed.has_value() && store.slots.key_orders().are_used() {
                store.slot_writer().note_name(&slot, key);
            }
            drop(slot);
            store.due.note(place, changed.first_deadline());
            freed.extend(replaced.freed);
            // The former version is freed here. What it does not share with the new one is what the
            // change has touched, so that costs less than the change. Other threads may be late,
            // and such versions would fill the memory.
            replaced.overlay
        };
        self.accounting.garbage.add(freed);
        // The changed version takes over the pages. The caller has admitted those that it copies.
        allocations::release(former_bytes);
        self.accounting.add_successor(&changed);
        if let Some(event) = event {
            self.supersede(overlay, !changed.has_value());
            self.notify(Modification::Write { event, record: &changed, former });
        }
        result.map(|(_, outcome)| outcome)
    }

    /// True if the node has memory for a copy of each page of a key's value. Otherwise readers must
    /// wait for a bulk edit: LREM or ZREMRANGEBYRANK may touch all pages. The result is the same.
    fn has_memory_for_copy(&self, key: &[u8]) -> bool {
        let memory = self.store.working_memory();
        let bytes = self.raw(key).map_or(0, |held| held.value_weight());
        let beyond_spare = bytes.saturating_sub(memory.spare());
        beyond_spare <= memory.small_bytes()
            || beyond_spare as u64 <= self.store.memory.measured_headroom().0
    }

    /// The event of an edit that has changed its collection. Also propagates the edit to CHANGES.
    fn announce(
        &mut self,
        edit: &Edit<'_>,
        edited: &Edited,
        changed: CollectionRef<'_>,
    ) -> Option<Event> {
        let event = Event::Collection(changed.kind(), edited.event?);
        if let Some(changes) = self.purpose.changes_mut().filter(|it| it.are_wanted)
            && changes.may_propagate(changed.kind(), &edited.outcome)
            && let Some(out) = changes.propagated()
        {
            edit.propagate(changed, &edited.outcome, out);
        }
        Some(event)
    }
}
