//! What the writer has replaced and would take long to free: large objects, and whole states.
//! Another thread frees it.
//!
//! A client may still read such an object, entry by entry. The last to let go of it frees all of
//! its pages, and that must not be the client's thread, which serves others too. So garbage keeps
//! an object until nobody else does.

use nodesync_base::types::Record;

use super::base::Base;

/// Less garbage is not worth a measurement of the memory.
const LARGE_BYTES_MIN: usize = 4 << 20;

/// What the writer has replaced.
#[derive(Default)]
pub struct Garbage {
    objects: Vec<Record>,
    /// Their weight, except for those that only wait for their readers.
    object_bytes: usize,
    slots: Vec<Base>,
    /// Of any type, so that this module needs none of those that use it.
    others: Vec<Box<dyn Send>>,
}

impl Garbage {
    /// True if there is nothing to free.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty() && self.slots.is_empty() && self.others.is_empty()
    }

    /// True if the process may have no memory for new data until this is freed.
    pub fn is_large(&self) -> bool {
        self.object_bytes >= LARGE_BYTES_MIN || !self.slots.is_empty()
    }

    /// Takes in the large ones of these records, which the store needs no more.
    pub(crate) fn add(&mut self, records: impl IntoIterator<Item = Record>) {
        for object in records.into_iter().filter(Record::is_large_object) {
            self.object_bytes += object.resident_weight();
            self.objects.push(object);
        }
    }

    /// Takes in the slots of a state that was cleared.
    pub(crate) fn add_slots(&mut self, slots: Vec<Base>) {
        self.slots.extend(slots);
    }

    /// Takes in any other large structure.
    pub(crate) fn add_other(&mut self, other: impl Send + 'static) {
        self.others.push(Box::new(other));
    }

    /// Frees what nobody else holds, and puts the rest into `held`.
    pub fn free(mut self, held: &mut Garbage) {
        // A snapshot may have let go of an object after its deletion, which then is here twice.
        self.objects.sort_unstable_by_key(Record::address);
        self.objects.dedup_by_key(|record| record.address());
        let cleared = self.slots.into_iter().flat_map(Base::into_records);
        let records = self.objects.into_iter().chain(cleared);
        held.objects.extend(records.filter(|it| it.is_shared() && it.is_large_object()));
    }
}
