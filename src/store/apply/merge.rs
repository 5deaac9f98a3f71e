//! Merges eventual writes into the base: the write with the highest version wins.

use nodesync_base::types::{LoggedWrites, Record};
use nodesync_commands::Event;

use super::keyspace::BatchKeyspace;
use crate::records::slot::{database_of, slot_of};

/// The result of a merged write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Merged {
    /// The write is now its key's record.
    Taken,
    /// The key's record is newer, or is this write.
    Older,
    /// The key has no record, and the write is not above the floor.
    Late,
    /// The key is locked. The write is merged when its transaction ends.
    Deferred,
}

impl BatchKeyspace<'_> {
    /// Merges the writes of an entry in order, and calls `count` with the result of each.
    pub fn merge_all(&mut self, writes: &LoggedWrites, mut count: impl FnMut(Merged)) {
        for write in self.store.prefetcher().prefetched(writes) {
            let record = write.to_record(self.spare.take());
            count(self.merge(record));
        }
    }

    /// Puts a write into the base if it is the newest of its key.
    pub fn merge(&mut self, record: Record) -> Merged {
        self.defer(record).map_or(Merged::Deferred, |record| self.merge_now(record))
    }

    /// Merges a write although its key may be locked.
    pub fn merge_now(&mut self, record: Record) -> Merged {
        let key = record.key();
        let version = record.version();
        self.accounting.observe(version);
        // While the cluster follows a source, only that writes.
        let place = slot_of(key);
        let is_misrouted = self.is_misrouted(&record) || self.store.following.is_following();
        let mut slot = self.store.slots[place].write();
        let floor = self.accounting.floor_of(database_of(place));
        // Last writer wins: an older write, or a second copy of this one, changes nothing.
        if is_misrouted || slot.base.supersedes(key, version, floor) {
            let held = slot.base.get(key).map(Record::version);
            // The log has now ordered this write, so the overlay need not keep it or older ones.
            let settled = held.map_or(version, |held| held.max(version));
            let forgotten = slot.overlay.forget(key, settled);
            if forgotten.is_some() && self.store.slots.key_orders().are_used() {
                self.store.slot_writer().note_name(&slot, key);
            }
            drop(slot);
            self.supersede(forgotten, held.is_none());
            if held.is_some() {
                return Merged::Older;
            }
            // No record and not above the floor: the key's tombstone may be forgotten, so the write
            // may be older than a deletion.
            self.store.counters.count_late(1);
            return Merged::Late;
        }
        let replaced = self.store.slot_writer().put_into(place, &mut slot, &record);
        drop(slot);
        self.store.due.note(place, record.first_deadline());
        let event = if record.deadline().is_some() { Event::SetWithExpiry } else { Event::Set };
        self.spare = self.settle(event, &record, replaced).filter(Record::is_reusable);
        Merged::Taken
    }
}
