//! Changes of collections in the base, by the one writer.

use super::edit::Edited;
use super::stream::Occasion;
use super::{across, edit, fields, repeat, stream, text};
use crate::store::apply::Batch;
use crate::store::changes::Event;
use crate::store::cost::{ELEMENT_WORK, Estimate, work_of_edit};
use crate::store::pop_attempts;
use crate::store::slot::slot_of;
use crate::types::{
    Across, CollectionEdit, Database, Elements, End, Expiry, Failure, FieldAction, Outcome, Record,
    Shown,
};
use crate::values::{Collection, CollectionRef, Kind};

/// True if a change only removes expired fields. Nothing is written, so the key keeps its version.
fn is_sweep(change: &CollectionEdit<'_>) -> bool {
    matches!(change, CollectionEdit::Fields(change) if change.action == FieldAction::Sweep)
}

impl Batch<'_> {
    /// Changes one collection.
    pub fn edit_collection(&mut self, key: &[u8], change: &CollectionEdit<'_>) -> Outcome {
        let (mut held, time) = (self.find(key), self.ledger.time_of_fields());
        let has_expired = |hash: CollectionRef<'_>| hash.has_expired(time.0);
        if change.kind() == Kind::Hash
            && held.as_ref().and_then(Record::timed_hash).is_some_and(has_expired)
        {
            drop(held);
            self.sweep_before(key, change);
            held = self.find(key);
        }
        self.edit_found(key, held, change)
    }

    /// The same for the record that the key has, without a look at expired fields.
    pub(super) fn edit_found(
        &mut self,
        key: &[u8],
        held: Option<Record>,
        change: &CollectionEdit<'_>,
    ) -> Outcome {
        let kind = change.kind();
        match held.as_ref().map(Record::collection) {
            Some(held) if held.is_none_or(|held| held.kind() != kind) => {
                return Outcome::Failed(Failure::WrongType);
            }
            _ => {}
        }
        if held.as_ref().is_some_and(Record::is_large_collection) {
            // The writer must be the only one to hold it.
            drop(held);
            return self.edit_large(key, change);
        }
        let deadline = held.as_ref().and_then(Record::deadline);
        let kept = held.as_ref().filter(|_| is_sweep(change)).map(Record::version);
        let held = held.as_ref().and_then(Record::collection).map(CollectionRef::to_owned);
        let mut collection = held.unwrap_or_else(|| Collection::new(kind));
        let edited = match self.edit_entries(key, &mut collection, change) {
            Ok(edited) => edited,
            Err(failure) => return Outcome::Failed(failure),
        };
        if let Some(event) = edited.event {
            self.describe(event, change, collection.as_ref(), &edited.outcome);
            let version = kept.unwrap_or(self.ledger.version);
            self.put(Record::of_collection(version, key, collection, deadline));
        }
        edited.outcome
    }

    /// Changes the entries of a key's collection, at the time of the log.
    fn edit_entries(
        &mut self,
        key: &[u8],
        collection: &mut Collection,
        change: &CollectionEdit<'_>,
    ) -> Result<Edited, Failure> {
        match change {
            CollectionEdit::Fields(change) => fields::edit(collection, change, self.times()),
            CollectionEdit::Stream(change) => {
                let (now, wants_outcome) = (self.ledger.time(), self.want_outcomes);
                let steps = self.changes.are_wanted.then_some(&mut self.changes.edits);
                Ok(stream::edit(collection, change, Occasion { key, now, wants_outcome, steps }))
            }
            _ => edit(collection, change),
        }
    }

    /// Changes a large collection that exists: in place, or a version that shares its pages.
    fn edit_large(&mut self, key: &[u8], change: &CollectionEdit<'_>) -> Outcome {
        let place = slot_of(key);
        let (store, mut freed) = (self.store, Vec::new());
        let mut slot = None;
        let taken = match &mut self.stage {
            _ if change.touches_many_entries() => None,
            Some(stage) => stage.take(key),
            None => slot.insert(store.slots[place].write()).base.take(key, &mut freed),
        };
        // In a transaction the first change of a key leaves the base alone.
        let mut held = taken.or_else(|| self.raw(key)).expect("the caller has found it");
        self.ledger.remove(&held);
        let edited = held.change_collection(|collection| {
            let before = collection.as_ref().count();
            let edited = self.edit_entries(key, collection, change)?;
            store.count_effort(
                edited.work + work_of_edit(change, before, collection.as_ref().count()),
            );
            Ok(edited)
        });
        let event = edited.as_ref().ok().and_then(|edited| Some((edited.event?, &edited.outcome)));
        if let Some(((event, outcome), collection)) = event.zip(held.collection()) {
            self.describe(event, change, collection, outcome);
        }
        let is_changed = event.is_some();
        let version = if is_sweep(change) { held.version() } else { self.ledger.version };
        let changed = if is_changed { held.changed(version) } else { held };
        let overlay = if let Some(stage) = &mut self.stage {
            stage.put(changed.clone());
            None
        } else {
            let mut slot = slot.unwrap_or_else(|| store.slots[place].write());
            let replaced = slot.put(changed.clone());
            drop(slot);
            store.due.note(place, changed.first_deadline());
            freed.extend(replaced.freed);
            // The former version is freed here. What it does not share with the new one is what the
            // change has touched, so that costs less than the change. Other threads may be late,
            // and such versions would fill the memory.
            replaced.overlay
        };
        self.ledger.garbage.add(freed);
        self.ledger.add(&changed);
        if is_changed {
            self.note_change(&changed, overlay);
        }
        edited.map_or_else(Outcome::Failed, |edited| edited.outcome)
    }

    /// Says what the next write does to its key, for those who follow changes.
    fn describe(
        &mut self,
        event: &'static str,
        change: &CollectionEdit<'_>,
        changed: CollectionRef<'_>,
        outcome: &Outcome,
    ) {
        self.event = Event::Collection(changed.kind(), event);
        if self.changes.are_wanted {
            repeat(change, changed, outcome, &mut self.changes.edits);
        }
    }

    /// RESTORE of a collection.
    pub fn restore(
        &mut self,
        key: &[u8],
        (kind, value): (Kind, &[u8]),
        replace: bool,
        expiry: Expiry,
    ) -> Outcome {
        let held = self.find(key);
        if !replace && held.is_some() {
            return Outcome::Nil;
        }
        let Ok(mut collection) = Collection::decode_anew(kind, value) else {
            return Outcome::Failed(Failure::Malformed);
        };
        collection.remove_expired(self.ledger.time_of_fields().0);
        let deadline =
            expiry.deadline(self.ledger.time(), held.as_ref().and_then(Record::deadline));
        let is_over = deadline.is_some_and(|deadline| deadline < self.ledger.time());
        let version = self.ledger.version;
        self.event = Event::Restore;
        self.put(match is_over {
            true => Record::new(version, key, None),
            false => Record::of_collection(version, key, collection, deadline),
        });
        Outcome::Done
    }

    /// A command on several collections that writes.
    pub fn across(&mut self, command: &Across<'_>) -> Outcome {
        let outcome = self.write_across(command);
        // In a transaction or a script no command waits.
        if self.changes.want_filled && self.stage.is_none() {
            pop_attempts::note(&mut self.changes.pop_attempts, command, &outcome);
        }
        outcome
    }

    fn write_across(&mut self, command: &Across<'_>) -> Outcome {
        let headroom = self.headroom;
        if let Across::JoinSets { .. } | Across::JoinSorted { .. } = command {
            self.store.count_effort(Estimate::new(&*self).work_to_join(command));
        }
        let done = match command {
            Across::Streams(read) => {
                let reader = read.reader.expect("XREAD only reads");
                return self.deliver(read, reader).unwrap_or_else(|error| error);
            }
            Across::PopFirst { kind, keys, end, count } => {
                self.pop_first(*kind, keys, *end, *count)
            }
            Across::MoveElement { from, to } => {
                self.at_once(|batch| batch.move_element(*from, *to))
            }
            Across::MoveMember { from, to, member } => {
                self.at_once(|batch| batch.move_member(from, to, member))
            }
            Across::JoinSets { how, keys, to: Some(to) } => {
                let held: Vec<_> = keys.iter().map(|key| self.find(key)).collect();
                let event = ["sunionstore", "sinterstore", "sdiffstore"][*how as usize];
                across::join_sets(&held, *how, headroom)
                    .map(|joined| self.store_at(to, joined, event))
            }
            Across::JoinSorted { how, keys, weights, aggregate, to: Some(to), .. } => {
                let held: Vec<_> = keys.iter().map(|key| self.find(key)).collect();
                let event = ["zunionstore", "zinterstore", "zdiffstore"][*how as usize];
                let joined = across::join_sorted(&held, *how, weights, *aggregate, headroom);
                joined.map(|joined| self.store_at(to, joined, event))
            }
            Across::StoreSpan { from, to, span, is_reversed, limit } => {
                let held = self.find(from);
                let spanned = across::span(held.as_ref(), span, *is_reversed, *limit, headroom);
                spanned.map(|part| self.store_at(to, part, "zrangestore"))
            }
            Across::JoinSets { to: None, .. }
            | Across::JoinSorted { to: None, .. }
            | Across::CountCommon { .. } => unreachable!("these only read"),
        };
        done.unwrap_or_else(Outcome::Failed)
    }

    fn pop_first(
        &mut self,
        kind: Kind,
        keys: &[&[u8]],
        end: End,
        count: u64,
    ) -> Result<Outcome, Failure> {
        for key in keys {
            let Some(held) = self.find(key) else { continue };
            if held.collection().is_none_or(|held| held.kind() != kind) {
                return Err(Failure::WrongType);
            }
            drop(held);
            let pop = match kind {
                Kind::SortedSet => CollectionEdit::PopScored { end, count: Some(count) },
                _ => CollectionEdit::Pop { end, count: Some(count) },
            };
            let popped = match self.edit_collection(key, &pop) {
                Outcome::Elements(popped) if kind == Kind::SortedSet => {
                    Outcome::Elements(Elements { shown: Shown::Nested, ..popped })
                }
                popped => popped,
            };
            return Ok(Outcome::All(vec![text(Database::split(key).1), popped]));
        }
        Ok(Outcome::Nil)
    }

    fn move_element(&mut self, from: (&[u8], End), to: (&[u8], End)) -> Result<Outcome, Failure> {
        let Some(held) = self.find(from.0) else { return Ok(Outcome::Nil) };
        let list = held.collection().filter(|list| list.kind() == Kind::List);
        let list = list.ok_or(Failure::WrongType)?;
        let number = if from.1 == End::Left { 0 } else { list.count() - 1 };
        let Some(element) = list.get(number).map(|entry| entry.first.to_vec()) else {
            return Ok(Outcome::Nil);
        };
        drop(held);
        // The push comes first, as in Redis's notifications; also for one list the result is right.
        let (elements, only_existing) = (vec![&element[..]], false);
        let push = CollectionEdit::Push { elements, end: to.1, only_existing };
        if let Outcome::Failed(failure) = self.edit_collection(to.0, &push) {
            return Err(failure);
        }
        Ok(self.edit_collection(from.0, &CollectionEdit::Pop { end: from.1, count: None }))
    }

    fn move_member(&mut self, from: &[u8], to: &[u8], member: &[u8]) -> Result<Outcome, Failure> {
        let Some(held) = self.find(from) else { return Ok(Outcome::Integer(0)) };
        let target = self.find(to);
        let is_set = |record: &Record| record.collection().is_some_and(|it| it.kind() == Kind::Set);
        if !is_set(&held) || !target.as_ref().is_none_or(is_set) {
            return Err(Failure::WrongType);
        }
        let has_it = held.collection().is_some_and(|set| set.has(member));
        drop((held, target));
        if has_it && from != to {
            let names = vec![member];
            self.edit_collection(from, &CollectionEdit::Remove { kind: Kind::Set, names });
            self.edit_collection(to, &CollectionEdit::Add { members: vec![member] });
        }
        Ok(Outcome::Integer(has_it.into()))
    }

    /// Puts a new collection in the place of a key; returns the number of its entries.
    pub fn store_at(&mut self, key: &[u8], collection: Collection, event: &'static str) -> Outcome {
        let count = collection.as_ref().count();
        self.store
            .count_effort(count as u64 * (ELEMENT_WORK / 2) + collection.as_ref().len() as u64);
        self.ledger.built += collection.as_ref().weight() as u64;
        // Without entries the key is deleted, and that is all there is to tell.
        self.event = match count {
            0 => Event::Delete,
            _ => Event::Collection(collection.as_ref().kind(), event),
        };
        if count > 0 || self.find(key).is_some() {
            self.put(Record::of_collection(self.ledger.version, key, collection, None));
        }
        Outcome::Integer(count as i64)
    }
}
