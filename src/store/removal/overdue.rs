//! A key is *overdue* if it, or one of its fields, has expired by a node's clock, but not yet by
//! the time of the log.
//!
//! A strong read must not return it. Nor may the read hide it: a node with a slower clock would
//! show it again. So the read waits for an entry with the present time, and the log still decides.
//! The bounds of `due.rs` spare nearly all reads a look at their records.

use std::ops::Range;

use nodesync_base::types::{Database, Record, UnixTime};
use nodesync_base::values::cold;
use nodesync_commands::Command;

use super::due::Due;
use crate::accounting::published::Published;
use crate::records::slot::{SLOTS, slot_of, slots_of};
use crate::records::slots::Slots;

/// A look at many keys visits this many records at most. Then it assumes an overdue one.
const RECORDS_MAX: usize = 2_000;

/// The overdue keys of a store. An answer may err only by assuming one, which costs a wait.
#[derive(Clone, Copy)]
pub struct Overdue<'a> {
    due: &'a Due,
    slots: &'a Slots,
    published: &'a Published,
}

impl<'a> Overdue<'a> {
    #[inline]
    pub(crate) fn new(due: &'a Due, slots: &'a Slots, published: &'a Published) -> Overdue<'a> {
        Overdue { due, slots, published }
    }

    /// False if no key is overdue at a node whose clock shows `clock`.
    #[inline]
    pub fn is_possible(&self, clock: UnixTime) -> bool {
        self.due.any_before(clock) && self.published.time() < clock
    }

    /// True if a key or one of its fields has expired by `clock`, but not by the time of the log.
    #[inline]
    pub fn contains(&self, key: &[u8], clock: UnixTime) -> bool {
        if !self.is_possible(clock) {
            return false;
        }
        let slot = slot_of(key);
        self.due.any_in_slot_before(slot, clock)
            && self.slots[slot].read().base.get(key).is_some_and(|it| self.ends_before(it, clock))
    }

    /// True if one of these encoded commands may read an overdue key.
    #[inline]
    pub fn is_read_by(&self, commands: &[u8], clock: UnixTime) -> bool {
        if !self.is_possible(clock) {
            return false;
        }
        Command::decode_all(commands).flatten().any(|command| {
            let mut meets = self.is_found_by(&command, clock);
            command.for_each_key(&mut |key| meets = meets || self.contains(key, clock));
            meets
        })
    }

    /// True if a command may read an overdue key that it does not name.
    pub(crate) fn is_found_by(&self, command: &Command<'_>, clock: UnixTime) -> bool {
        let slots = match command.without_database() {
            _ if !self.is_possible(clock) => return false,
            // As in Redis, it counts expired keys until they are removed.
            (_, Command::DbSize(_)) => return false,
            (database, Command::Scan(scan)) => self.page_slots(database, scan.cursor, scan.count),
            (_, Command::Sort(sort)) if command.concerns_all_keys() => {
                slots_of(Database::of(sort.key))
            }
            (_, Command::Sort(sort)) if sort.has_patterns() => {
                let slot = slot_of(sort.key);
                slot..slot + 1
            }
            (database, _) if command.is_listing() => slots_of(database),
            _ if command.follows_links() && !command.is_write() => {
                // Only the disk knows the links of a stub, and a needless wait does no harm.
                let linked =
                    cold::without_reads(|| self.slots.linked_keys(command, self.published.time()));
                return linked.is_none_or(|keys| keys.iter().any(|it| self.contains(it, clock)));
            }
            _ => return false,
        };
        self.any_in_slots(slots, clock, &|_| true)
    }

    /// True if a database may hold an overdue key.
    pub fn any_in_database(&self, database: Database, clock: UnixTime) -> bool {
        self.is_possible(clock) && self.any_in_slots(slots_of(database), clock, &|_| true)
    }

    /// The slots that a page of SCAN may visit.
    fn page_slots(&self, database: Database, cursor: u64, count: u64) -> Range<usize> {
        let all = slots_of(database);
        let first = all.start + cursor.min(SLOTS as u64) as usize;
        // The page gets longer if records are removed before it is read.
        let mut left = count.saturating_mul(2);
        for slot in first..all.end {
            left = left.saturating_sub(self.slots[slot].read().base.maps().0.len() as u64);
            if left == 0 {
                return first..slot + 1;
            }
        }
        first..all.end
    }

    /// True if these slots may hold an overdue key that `is_wanted`.
    pub(crate) fn any_in_slots(
        &self,
        slots: Range<usize>,
        clock: UnixTime,
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> bool {
        let mut visited = 0;
        for slot in slots.filter(|slot| self.due.any_in_slot_before(*slot, clock)) {
            let slot = self.slots[slot].read();
            for record in slot.base.iter() {
                visited += 1;
                if visited > RECORDS_MAX
                    || self.ends_before(record, clock) && is_wanted(record.key())
                {
                    return true;
                }
            }
        }
        false
    }

    /// True if a reader sees a record, or a field of it, whose expiry lies before `clock`.
    fn ends_before(&self, record: &Record, clock: UnixTime) -> bool {
        let time = self.published.time();
        // A stub knows only the first expiry of its fields. If that has passed, the next one may be
        // overdue, and a needless wait for an entry does no harm.
        let of_field = if record.is_stub() {
            record.first_field_expiry().map(|first| first.max(time))
        } else {
            record.next_field_expiry(time)
        };
        record.is_live(time)
            && (record.deadline().is_some_and(|it| it < clock)
                || of_field.is_some_and(|it| it < clock))
    }
}
