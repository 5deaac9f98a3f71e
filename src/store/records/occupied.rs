//! The slots that may hold records, as one bit each.
//!
//! Without them a snapshot, or a lap of the residency policy, would lock 16384 slots of each
//! database to find a few keys. The writer marks a slot with its first record. The mark stays until
//! a flush or a restore replaces the database, so a marked slot may be empty.

use std::iter;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::types::Database;

use super::slot::{SLOTS, slots_of};

/// The slots of one word.
const BITS: usize = u64::BITS as usize;

/// The marks of each database. Only the writer changes them. All accesses are relaxed: a thread
/// that has seen an applied index also sees the marks of the entries up to it.
pub(crate) struct Occupied(Box<[OnceLock<Box<[AtomicU64]>>]>);

impl Default for Occupied {
    fn default() -> Occupied {
        Occupied(Database::all().map(|_| OnceLock::new()).collect())
    }
}

impl Occupied {
    /// Call it before a base gets its first record, or no snapshot will hold that record.
    #[cold]
    pub fn mark(&self, slot: usize) {
        let unmarked = || (0..SLOTS / BITS).map(|_| AtomicU64::new(0)).collect();
        let word = &self.0[slot / SLOTS].get_or_init(unmarked)[slot % SLOTS / BITS];
        word.store(word.load(Relaxed) | (1 << (slot % BITS)), Relaxed);
    }

    /// Removes the marks of a database whose bases are all empty.
    pub fn clear(&self, database: Database) {
        if let Some(words) = self.0[usize::from(database.0)].get() {
            words.iter().for_each(|word| word.store(0, Relaxed));
        }
    }

    pub fn contains(&self, slot: usize) -> bool {
        let Some(words) = self.0[slot / SLOTS].get() else { return false };
        words[slot % SLOTS / BITS].load(Relaxed) & (1 << (slot % BITS)) != 0
    }

    /// The marked slots of a database, ascending.
    pub fn of(&self, database: Database) -> impl Iterator<Item = usize> {
        self.starting_at(slots_of(database).start)
    }

    /// The marked slots from `first` to the end of its database, ascending.
    pub fn starting_at(&self, first: usize) -> impl Iterator<Item = usize> {
        let words = self.0[first / SLOTS].get();
        let mut at = first % SLOTS;
        let start = first - at;
        iter::from_fn(move || {
            loop {
                let rest = words?.get(at / BITS)?.load(Relaxed) >> (at % BITS);
                if rest != 0 {
                    at += rest.trailing_zeros() as usize + 1;
                    return Some(start + at - 1);
                }
                at += BITS - at % BITS;
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_database_lists_its_own_marks_in_order() {
        let occupied = Occupied::default();
        let slots = [0, 1, 63, 64, 700, SLOTS - 1];
        for slot in slots {
            occupied.mark(slot);
            occupied.mark(SLOTS + slot);
        }
        assert_eq!(Vec::from_iter(occupied.of(Database::ZERO)), slots);
        assert_eq!(Vec::from_iter(occupied.starting_at(2)), slots[2..]);
        assert!(occupied.contains(700) && !occupied.contains(701) && !occupied.contains(2 * SLOTS));
        occupied.clear(Database::ZERO);
        assert_eq!(occupied.of(Database::ZERO).chain(occupied.of(Database(2))).count(), 0);
        assert_eq!(Vec::from_iter(occupied.of(Database(1))), slots.map(|slot| SLOTS + slot));
    }
}
