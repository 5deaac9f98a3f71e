//! A table with one item for each slot. A database gets its items at its first use.
//!
//! The slots of all databases are numbered through: those of database `n` begin at `n` times
//! [`SLOTS`]. So one number names a lock, and one order of locks holds for all databases.

use std::ops::Index;
use std::sync::OnceLock;

use nodesync_base::allocations;
use nodesync_base::types::Database;

use super::slot::SLOTS;

/// One `T` for each slot of each database.
pub(crate) struct BySlot<T> {
    /// Those of database 0, apart: the check of the bounds is all that they cost.
    zero: Box<[T]>,
    /// Those of the databases from 1 on. Once made, they stay.
    others: Box<[OnceLock<Box<[T]>>]>,
    /// Makes the [`SLOTS`] items of a database.
    make: fn() -> Box<[T]>,
}

impl<T> BySlot<T> {
    pub fn new(make: fn() -> Box<[T]>) -> BySlot<T> {
        let others = (1..Database::COUNT_MAX).map(|_| OnceLock::new()).collect();
        BySlot { zero: make(), others, make }
    }

    /// The databases that have been used, ascending, with their items. Database 0 is always one.
    pub fn used(&self) -> impl Iterator<Item = (Database, &[T])> {
        let others = Database::all().skip(1).zip(&self.others);
        let others = others.filter_map(|(database, items)| Some((database, &**items.get()?)));
        [(Database::ZERO, &*self.zero)].into_iter().chain(others)
    }

    /// The items of all databases that have been used.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.used().flat_map(|(_, items)| items)
    }

    #[inline(never)]
    fn of_other(&self, slot: usize) -> &T {
        let make = || {
            // Like the program's own memory, these bytes have a fixed bound: `--databases`.
            allocations::admit((SLOTS * size_of::<T>()) as u64);
            (self.make)()
        };
        &self.others[slot / SLOTS - 1].get_or_init(make)[slot % SLOTS]
    }
}

impl<T> Index<usize> for BySlot<T> {
    type Output = T;

    #[inline]
    fn index(&self, slot: usize) -> &T {
        self.zero.get(slot).unwrap_or_else(|| self.of_other(slot))
    }
}
