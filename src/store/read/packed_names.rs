//! The names that a long KEYS or SCAN has found. As items of a reply they would take more memory
//! than short keys take in the store, so they are packed into a list in the working memory.

use std::sync::Arc;

use nodesync_base::types::{Elements, Outcome, Rejected, Reserved, Value, WorkingMemory};
use nodesync_base::values::{Collection, Kind};

/// About the memory of an item of a reply, beside its bytes.
const ITEM_BYTES: usize = 64;

/// Names that take less memory as items are not packed.
const UNPACKED_BYTES_MAX: usize = 256 << 10;

/// The process is measured after each step of this size. A full one may lack a part of the budget.
const MEASURED_BYTES: usize = 512 << 10;

/// Names in the order of their reply.
#[derive(Debug)]
pub struct PackedNames {
    list: Collection,
    reserved: Reserved,
}

impl PackedNames {
    /// True if these names should be packed.
    pub fn are_many(names: &[Value]) -> bool {
        names.iter().map(|name| ITEM_BYTES + name.len()).sum::<usize>() > UNPACKED_BYTES_MAX
    }

    /// No names yet.
    pub fn new(memory: &Arc<WorkingMemory>) -> PackedNames {
        PackedNames { list: Collection::new(Kind::List), reserved: memory.count(0) }
    }

    /// Appends a name.
    ///
    /// # Errors
    /// It does not fit into memory: `Busy` if other requests hold some.
    pub fn push(&mut self, name: &[u8], memory: &WorkingMemory) -> Result<(), Rejected> {
        let list = self.list.as_ref();
        let reserved_bytes = self.reserved.bytes();
        let count = list.count();
        let bytes = list.weight() + name.len();
        let begins_step = bytes / MEASURED_BYTES > reserved_bytes / MEASURED_BYTES;
        if begins_step && memory.free_in_process() < MEASURED_BYTES {
            let is_alone = memory.is_alone(reserved_bytes);
            return Err(if is_alone { Rejected::OutOfMemory } else { Rejected::Busy });
        }
        let more = bytes.saturating_sub(reserved_bytes);
        if bytes <= memory.max() && more < memory.free_for_listings() {
            self.reserved.resize(reserved_bytes + more);
        } else if !self.reserved.grow(more) {
            return Err(if bytes < memory.nearly_all() {
                Rejected::Busy
            } else {
                Rejected::OutOfMemory
            });
        }
        self.list.insert(count, name);
        Ok(())
    }

    /// The outcome of KEYS, or with a cursor that of SCAN, and its memory.
    pub fn finish(self, cursor: Option<u64>) -> (Outcome, Reserved) {
        let names = Outcome::Elements(Elements::of_list(self.list));
        let outcome = match cursor {
            Some(cursor) => {
                Outcome::All(vec![Outcome::string(cursor.to_string().as_bytes()), names])
            }
            None => names,
        };
        (outcome, self.reserved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listings_share_some_memory_beside_a_computation_that_has_the_whole_budget() {
        let memory = Arc::<WorkingMemory>::default();
        memory.set_max(8 << 20);
        let list = |kilobytes: usize| {
            let mut names = PackedNames::new(&memory);
            let pushed = (0..kilobytes).try_for_each(|_| names.push(&[b'k'; 1_000], &memory));
            pushed.map(|()| names)
        };
        assert_eq!(list(8_500).err(), Some(Rejected::OutOfMemory));
        let _computation = memory.reserve(8 << 20).unwrap();
        let _first = list(600).unwrap();
        assert_eq!(list(600).err(), Some(Rejected::Busy));
        memory.set_spare(1 << 20);
        assert_eq!(list(600).err(), None);
    }
}
