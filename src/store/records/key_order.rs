//! The names of a database in order, so that a page of KEYRANGE costs what it returns.
//!
//! An order takes memory, and time from each write that makes or deletes a key. So it exists only
//! at a node that serves such pages, and only while they come and memory is plentiful. Each of the
//! first pages builds a part of it, and then scans all keys as if there were none.
//!
//! An order is no part of the state. It has the name of every key, also of those in the overlay,
//! and perhaps some more: a page looks each name up.
//!
//! The lock of a slot comes before all locks here.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use nodesync_base::types::{Database, Index, Record, UnixTime};
use nodesync_search::shared::CompactBytes;
use parking_lot::Mutex;

use super::garbage::Garbage;
use super::slot::{SLOTS, Slot, slot_number};

/// An order ends after this time without a page.
const IDLE_MS_MAX: u64 = 600_000;

/// The memory of an order without names.
const EMPTY_BYTES: u64 = (SLOTS * size_of::<AtomicU64>()) as u64;

/// About the memory of a short name in a B-tree.
const NAME_BYTES: u64 = 40;

/// The name of a key, without its database.
pub(crate) type Name = CompactBytes;

/// The order of one database.
pub(crate) struct KeyOrder {
    names: Mutex<BTreeSet<Name>>,
    /// The order has the names in all slots below this one.
    next_slot: AtomicUsize,
    /// For each slot, the entry that was under way or next when its names changed last.
    changed_at: Box<[AtomicU64]>,
    /// Its approximate memory. It changes under the lock of `names`.
    bytes: AtomicU64,
    /// The time of the latest page.
    used_at_ms: AtomicU64,
}

/// The orders of a store.
#[derive(Default)]
pub(crate) struct KeyOrders {
    /// False while both lists are empty. It is set before a build locks its first slot, and writes
    /// read it under a slot's lock. So the build sees a write, or the write sees the order.
    are_used: AtomicBool,
    lists: Mutex<Lists>,
    /// The memory of a mean name in the latest order that has not fitted. Without it, each page
    /// would try again where names are long.
    name_bytes: AtomicU64,
}

#[derive(Default)]
struct Lists {
    current: BTreeMap<Database, Arc<KeyOrder>>,
    /// No write changes these any more. A page that has begun may still read them.
    ended: Vec<Arc<KeyOrder>>,
}

impl KeyOrder {
    fn new(now: UnixTime) -> KeyOrder {
        KeyOrder {
            names: Mutex::default(),
            next_slot: AtomicUsize::new(0),
            changed_at: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(),
            bytes: AtomicU64::new(EMPTY_BYTES),
            used_at_ms: AtomicU64::new(now.0),
        }
    }

    /// True if a slot may have got or lost a name since the store had applied this entry.
    #[inline]
    pub fn has_changed(&self, slot: usize, applied: Index) -> bool {
        // Relaxed: the store comes before the change of the names, under the slot's lock. A reader
        // that has seen the change has acquired one of the two locks.
        self.changed_at[slot].load(Ordering::Relaxed) > applied
    }

    /// The first slot whose names it may lack; [`SLOTS`] if it is complete.
    pub fn next_slot(&self) -> usize {
        self.next_slot.load(Ordering::Acquire)
    }

    /// Notes that the names of all slots up to this one were inserted.
    pub fn finish_slot(&self, slot: usize) {
        self.next_slot.fetch_max(slot + 1, Ordering::Release);
    }

    pub fn is_complete(&self) -> bool {
        self.next_slot() == SLOTS
    }

    pub fn insert(&self, name: Name) {
        let bytes = name_bytes(&name);
        let mut names = self.names.lock();
        if names.insert(name) {
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    fn remove(&self, name: &Name) {
        let mut names = self.names.lock();
        if names.remove(name) {
            self.bytes.fetch_sub(name_bytes(name), Ordering::Relaxed);
        }
    }

    /// Up to `count` names from a bound on, upwards or downwards.
    pub fn names_from(&self, from: Bound<&Name>, is_reversed: bool, count: usize) -> Vec<Name> {
        let names = self.names.lock();
        if is_reversed {
            names.range((Bound::Unbounded, from)).rev().take(count).cloned().collect()
        } else {
            names.range((from, Bound::Unbounded)).take(count).cloned().collect()
        }
    }
}

impl std::fmt::Debug for KeyOrder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyOrder").field("next_slot", &self.next_slot).finish_non_exhaustive()
    }
}

fn name_bytes(name: &Name) -> u64 {
    NAME_BYTES + Name::heap_bytes(name.len()) as u64
}

impl KeyOrders {
    #[inline]
    pub fn are_used(&self) -> bool {
        self.are_used.load(Ordering::Relaxed)
    }

    /// The order of a database, for a page at `now`.
    pub fn get(&self, database: Database, now: UnixTime) -> Option<Arc<KeyOrder>> {
        let order = Arc::clone(self.lists.lock().current.get(&database)?);
        order.used_at_ms.fetch_max(now.0, Ordering::Relaxed);
        Some(order)
    }

    /// Ends the order of a database whose slots were replaced, before their index is published.
    pub fn end(&self, database: Database) {
        if self.are_used() {
            let Lists { current, ended } = &mut *self.lists.lock();
            ended.extend(current.remove(&database));
        }
    }

    /// The approximate memory of all current orders.
    pub fn memory(&self) -> u64 {
        let lists = self.lists.lock();
        lists.current.values().map(|order| order.bytes.load(Ordering::Relaxed)).sum()
    }

    /// Notes that a key may have come to a slot or left it. The slot must still be locked: an
    /// eventual session must find its write while that moves from the overlay to the base.
    #[cold]
    pub fn note_name(&self, slot: &Slot, key: &[u8], applied: impl FnOnce() -> Index) {
        let records = [slot.base.get(key), slot.overlay.get(key)];
        let has_value = records.into_iter().flatten().any(Record::has_value);
        let (database, name) = Database::split(key);
        let lists = self.lists.lock();
        let Some(order) = lists.current.get(&database) else { return };
        let changed_at = &order.changed_at[usize::from(slot_number(key))];
        changed_at.store(applied() + 1, Ordering::Relaxed);
        if has_value { order.insert(name.into()) } else { order.remove(&name.into()) }
    }

    /// The order of a database with this many keys. Begins one if there is none and memory allows.
    pub fn begin(
        &self,
        database: Database,
        now: UnixTime,
        keys: u64,
        has_spare_memory: impl FnOnce(u64) -> bool,
    ) -> Option<Arc<KeyOrder>> {
        if let known @ Some(_) = self.get(database, now) {
            return known;
        }
        let name_bytes = self.name_bytes.load(Ordering::Relaxed).max(NAME_BYTES);
        if !has_spare_memory(EMPTY_BYTES + keys * name_bytes) {
            return None;
        }
        let mut lists = self.lists.lock();
        self.are_used.store(true, Ordering::Relaxed);
        let new = || Arc::new(KeyOrder::new(now));
        Some(Arc::clone(lists.current.entry(database).or_insert_with(new)))
    }

    /// False if there is no memory for an order that is being built. That ends it.
    pub fn keep(&self, database: Database, has_memory: bool) -> bool {
        if has_memory {
            return true;
        }
        // Freed here: a node that only reads has no entry that would free it.
        let ended = self.lists.lock().current.remove(&database);
        if let Some(order) = ended {
            let bytes = order.bytes.load(Ordering::Relaxed).saturating_sub(EMPTY_BYTES);
            let mean = bytes.div_ceil(order.names.lock().len().max(1) as u64);
            self.name_bytes.store(mean, Ordering::Relaxed);
        }
        false
    }

    /// Ends the orders that are idle, or all if memory runs short. Call it after an entry.
    #[cold]
    pub fn tidy(&self, has_memory: bool, now: UnixTime, garbage: &mut Garbage) {
        let Lists { current, ended } = &mut *self.lists.lock();
        let is_over = |_: &Database, order: &mut Arc<KeyOrder>| {
            let idle_ms = now.0.saturating_sub(order.used_at_ms.load(Ordering::Relaxed));
            !has_memory || idle_ms > IDLE_MS_MAX
        };
        ended.extend(current.extract_if(.., is_over).map(|(_, order)| order));
        mem::take(ended).into_iter().for_each(|order| garbage.add_other(order));
        self.are_used.store(!current.is_empty(), Ordering::Relaxed);
    }
}
