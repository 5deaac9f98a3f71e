//! The removal of tombstones once the floor has made them superfluous: the floor
//! refuses every write that they would refuse. `replica/eventual/floor.rs` chooses the floor.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use nodesync_base::types::{Database, Purge, Record, Version};
use nodesync_raft::replica::TombstoneMemory;

use super::Store;
use super::ledger::Ledger;
use super::slot::slot_of;

impl Store {
    /// The tombstones as of the last applied entry.
    pub fn tombstone_memory(&self) -> TombstoneMemory {
        let bytes = self.tombstone_bytes.load(Ordering::Relaxed);
        let completions = self.completions.read().encoded_len_max();
        TombstoneMemory {
            bytes,
            snapshot_bytes: bytes + self.history_bytes.load(Ordering::Relaxed) + completions,
            is_purge_unfinished: self.is_purge_unfinished.load(Ordering::Relaxed),
            latest: self.latest(),
        }
    }

    /// Raises the floor of all databases, and forgets tombstones up to it.
    pub(super) fn purge(&self, ledger: &mut Ledger, floor: Version, purge: Purge) {
        let (floor, mut left) = match purge {
            Purge::Unbounded => (self.floor_up_to(floor), usize::MAX),
            Purge::Bounded(count) => {
                self.shield_deferred_writes(ledger);
                (floor, count as usize)
            }
        };
        ledger.raise_floor(floor);
        let (floor, keeps_history) = (ledger.totals.floor, purge != Purge::Unbounded);
        self.publish_floors(ledger);
        for database in ledger.databases().collect::<Vec<_>>() {
            left -= self.forget_tombstones(ledger, database, floor, left, keeps_history);
        }
        // Relaxed: a hint for the leader, on which no other memory depends.
        self.is_purge_unfinished.store(left == 0, Ordering::Relaxed);
    }

    /// Gives a tombstone at the present floor to each missing key whose eventual write waits for a
    /// transaction. Higher floors do not refuse that write then. So they need not wait for the
    /// transaction, which stays in doubt for as long as another group is down.
    fn shield_deferred_writes(&self, ledger: &mut Ledger) {
        for key in self.deferred_keys() {
            let place = slot_of(&key);
            let (mut slot, mut freed) = (self.slots[place].write(), Vec::new());
            if slot.base.get(&key).is_none() {
                let tombstone = Record::new(ledger.floor_of(Database::of(&key)), &key, None);
                ledger.add(&tombstone);
                self.occupied.mark(place);
                slot.base.put(tombstone, &mut freed);
            }
            ledger.garbage.add(freed);
        }
    }

    /// Forgets the oldest tombstones of a database up to `floor`. Returns their number.
    ///
    /// The floor must be published first: at no moment may a reader take an overlay's write, older
    /// than the deletion, for the newest. The removal's write lock is released after that store, so
    /// a reader that misses the tombstone under that lock sees the new floor.
    ///
    /// `keeps_history` selects the rules of feature level 9: the deletions enter the history, and
    /// the tombstones that shield deferred writes stay.
    pub(super) fn forget_tombstones(
        &self,
        ledger: &mut Ledger,
        database: Database,
        floor: Version,
        count_max: usize,
        keeps_history: bool,
    ) -> usize {
        let shielded = if keeps_history { self.deferred_keys() } else { BTreeSet::new() };
        let superfluous =
            ledger.tombstones.up_to(database, floor).filter(|(_, key)| !shielded.contains(key));
        let superfluous: Vec<_> = superfluous.take(count_max).cloned().collect();
        // The history comes first, so that a reader finds a deletion in one place or the other.
        if keeps_history && !superfluous.is_empty() {
            self.note_deletions(superfluous.iter().map(|(version, key)| (&key[..], *version)));
        }
        let (count, mut freed) = (superfluous.len(), Vec::new());
        for (_, key) in superfluous {
            let removed = self.slots[slot_of(&key)].write().base.remove(&key, &mut freed);
            ledger.remove(&removed.expect("every tombstone of the ledger is in its slot"));
        }
        ledger.garbage.add(freed);
        count
    }
}
