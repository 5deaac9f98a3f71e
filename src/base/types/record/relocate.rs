//! Shows the allocations of a record to a [`Relocation`].

use std::mem;

use triomphe::{Arc, ThinArc};

use super::{Apart, ApartValue, Form, Head, RECORD_HEAD_BYTES, Record};
use crate::types::{UnixTime, Version};
use crate::values::{Allocation, Object, PathCopy, Relocatable, Relocation, relocatable};

// A structure has only shares of records. The walk over the slots moves the records themselves.
relocatable!(plain Record, UnixTime);

/// Takes a head out of its record, which must get another one or be dropped.
fn take(head: &mut Head) -> Head {
    mem::replace(head, Head::flat(Version::default(), &[], Form::Tombstone))
}

impl Record {
    /// The allocation of its head, its key, and a value that does not stand apart.
    pub fn allocation(&self) -> Allocation {
        Allocation { address: self.0.as_ptr().addr(), len: RECORD_HEAD_BYTES + self.0.slice.len() }
    }

    /// Moves that allocation, unless the record is shared. The notes on its use move with it.
    pub fn reallocate(&mut self, relocation: &mut Relocation<'_>) {
        let from = self.allocation();
        if let Some(head) = self.change_head(take) {
            self.0 = ThinArc::from_header_and_slice(head, &self.0.slice);
            relocation.note_move(from, self.allocation());
        }
    }

    /// Shows all its allocations, unless it is shared.
    pub fn relocate(&mut self, relocation: &mut Relocation<'_>) {
        if self.is_shared() {
            return;
        }
        if relocation.should_move(self.allocation()) {
            self.reallocate(relocation);
        }
        if !matches!(self.head(), Head::Flat { .. }) {
            self.change_head(|head| *head = relocate_boxed(take(head), relocation));
        }
    }

    /// Shows the allocations of a resident hash or JSON document, which may be shared. Returns the
    /// [same](Record::is_same) record at another address if some of them have moved.
    pub fn relocated_document(&self, walk: &mut PathCopy<'_, '_>) -> Option<Record> {
        let from = self.head_allocations();
        let must_move = from.map(|it| it.is_some_and(|it| walk.should_move(it))).contains(&true);
        let with_head = |head| Record(ThinArc::from_header_and_slice(head, &self.0.slice));
        let copy = match self.head() {
            Head::Flat { version, form, .. } => {
                must_move.then(|| with_head(Head::flat(*version, self.key(), *form)))?
            }
            Head::Apart(apart) => {
                let ApartValue::Object(object) = &apart.value else { return None };
                let moved = match object {
                    Object::Collection(hash) => hash.relocated(walk).map(Object::Collection),
                    Object::Json(json) => json.relocated(walk).map(Object::Json),
                    _ => None,
                };
                with_head(Head::Apart(Box::new(Apart {
                    value: ApartValue::Object(moved.or_else(|| must_move.then(|| object.clone()))?),
                    accessed_after: 0.into(),
                    frequency: 0.into(),
                    ..**apart
                })))
            }
            Head::Clean(clean) => {
                let moved = clean.plain.relocated_document(walk);
                self.with_resident(moved.or_else(|| must_move.then(|| clean.plain.clone()))?)
            }
            Head::Stub(_) => return None,
        };
        copy.copy_access_of(self);
        let both = from.into_iter().flatten().zip(copy.head_allocations().into_iter().flatten());
        both.for_each(|(from, to)| walk.note_move(from, to));
        Some(copy)
    }

    /// Its own allocation, and the box of its head if it has one.
    fn head_allocations(&self) -> [Option<Allocation>; 2] {
        let boxed = match self.head() {
            Head::Flat { .. } => None,
            Head::Apart(apart) => Some(Allocation::of(&**apart)),
            Head::Clean(clean) => Some(Allocation::of(&**clean)),
            Head::Stub(stub) => Some(Allocation::of(&**stub)),
        };
        [Some(self.allocation()), boxed]
    }

    /// Lets `change` have the head. `None` if the record is shared.
    fn change_head<T>(&mut self, change: impl FnOnce(&mut Head) -> T) -> Option<T> {
        self.0.with_arc_mut(|arc| Arc::get_mut(arc).map(|record| change(record.header_mut())))
    }
}

fn relocate_boxed(head: Head, relocation: &mut Relocation<'_>) -> Head {
    match head {
        Head::Flat { .. } => head,
        Head::Stub(stub) => Head::Stub(relocation.boxed(stub)),
        Head::Clean(clean) => {
            let mut clean = relocation.boxed(clean);
            clean.plain.relocate(relocation);
            Head::Clean(clean)
        }
        Head::Apart(apart) => {
            let mut apart = relocation.boxed(apart);
            match &mut apart.value {
                ApartValue::Text(text) => text.chunks.relocate(relocation),
                ApartValue::Object(object) => object.relocate(relocation),
            }
            Head::Apart(apart)
        }
    }
}
