//! The names that a long KEYS or SCAN has found. As items of a reply they would take more memory
//! than short keys take in the store, so they are packed into a list in the working memory.

use std::sync::Arc;

use nodesync_base::allocations;
use nodesync_base::types::{
    Consumer, Elements, NoMemory, Outcome, Rejected, Reserved, Value, WorkingMemory,
};
use nodesync_base::values::{Collection, Kind};

/// About the memory of an item of a reply, beside its bytes.
const ITEM_BYTES: usize = 64;

/// The most bytes for the length of a packed name.
const LENGTH_BYTES: usize = 5;

/// Names that take less memory as items are not packed.
const UNPACKED_BYTES_MAX: usize = 256 << 10;

/// The margin of a process holds names of this size, so they cost no measurement.
const UNMEASURED_BYTES: usize = 256 << 10;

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
        PackedNames { list: Collection::new(Kind::List), reserved: memory.empty(Consumer::Listing) }
    }

    /// Appends a name.
    ///
    /// # Errors
    /// It does not fit into memory.
    pub fn push(&mut self, name: &[u8]) -> Result<(), NoMemory> {
        let list = self.list.as_ref();
        let count = list.count();
        let more = (list.weight() + name.len()).saturating_sub(self.reserved.bytes());
        self.reserved.try_grow(more)?;
        self.list.insert(count, name);
        self.reserved.set_unallocated(0);
        Ok(())
    }

    /// The working memory that the names hold.
    pub fn bytes(&self) -> usize {
        self.reserved.bytes()
    }

    /// The outcome of KEYS, or with a cursor that of SCAN, and its memory.
    pub fn finish(self, cursor: Option<u64>) -> (Outcome, Reserved) {
        (with_cursor(Elements::of_list(self.list), cursor), self.reserved)
    }
}

/// True if the process has this many bytes for the names of a walk.
pub(super) fn try_take(bytes: usize, memory: &WorkingMemory) -> bool {
    let fits = bytes <= UNMEASURED_BYTES || memory.may_overdraw(bytes);
    if fits {
        allocations::admit(bytes as u64);
    }
    fits
}

/// Packs the names in the outcome of a KEYS or SCAN that an entry has run, if they are many. An
/// entry cannot wait for working memory, so the measurement of the process decides.
pub fn pack_in_entry(outcome: Outcome, memory: &WorkingMemory) -> Outcome {
    let (cursor, names) = match &outcome {
        Outcome::Names(names) if PackedNames::are_many(names) => (None, names),
        Outcome::Page(cursor, names) if PackedNames::are_many(names) => (Some(*cursor), names),
        _ => return outcome,
    };
    let len: usize = names.iter().map(|name| name.len() + LENGTH_BYTES).sum();
    // The allocator rounds the pages of the list up.
    if !try_take(len + len / 4, memory) {
        return Rejected::OutOfMemory.into();
    }
    with_cursor(Elements::of_names(&mut names.iter().map(|name| &name[..])), cursor)
}

fn with_cursor(names: Elements, cursor: Option<u64>) -> Outcome {
    let names = Outcome::Elements(names);
    match cursor {
        Some(cursor) => Outcome::All(vec![Outcome::string(cursor.to_string().as_bytes()), names]),
        None => names,
    }
}
