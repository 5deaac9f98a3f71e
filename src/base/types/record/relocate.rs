//! Shows the allocations of a record to a [`Relocation`].

use std::mem;

use triomphe::{Arc, ThinArc};

use super::{ApartValue, Form, Head, RECORD_HEAD_BYTES, Record};
use crate::types::Version;
use crate::values::{Allocation, Relocation};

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
