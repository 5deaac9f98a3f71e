//! The totals of all records.

use nodesync_base::types::{Discount, Level, Record, UnixTime, Version};

use super::digest::StateDigest;
use crate::Stats;

/// The totals of all records of a state, its floor, its latest version and its time. Kept with
/// every write; the same on all replicas at the same index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub stats: Stats,
    /// The sum of [`Record::weight_discount`], at any feature level. No snapshot holds it: a load
    /// counts it anew, so it is right from the entry on that raises the level.
    pub weight_discount: Discount,
    /// The wrapping sum of the digests of the records, and of the floors of single databases.
    sum: u64,
    /// The version of every key that has no record, unless its database has a later floor.
    pub floor: Version,
    /// The latest version of any record or floor so far.
    pub latest: Version,
    /// The latest time that the log has held: deadlines before it have passed.
    pub time: UnixTime,
}

/// The bytes of a record's key and value.
#[inline(always)] // each write asks twice
fn len(record: &Record) -> u64 {
    (record.key().len() + record.value_weight()) as u64
}

impl Totals {
    /// Adds a record with its digest.
    #[inline]
    pub fn add(&mut self, record: &Record) {
        self.sum = self.sum.wrapping_add(record.digest());
        self.count(record);
    }

    /// Removes a record with its digest.
    #[inline]
    pub fn remove(&mut self, record: &Record) {
        self.sum = self.sum.wrapping_sub(record.digest());
        self.discount(record);
    }

    /// Adds the digest of a record that was added without it.
    pub fn add_digest(&mut self, digest: u64) {
        self.sum = self.sum.wrapping_add(digest);
    }

    /// Adds a record without its digest.
    #[inline]
    pub fn count(&mut self, record: &Record) {
        if record.has_value() {
            self.stats.keys += 1;
            self.stats.bytes += len(record);
            self.weight_discount += record.weight_discount();
            if let Some(deadline) = record.deadline() {
                self.stats.expires += 1;
                self.stats.deadlines = self.stats.deadlines.wrapping_add(deadline.0);
            }
        } else {
            self.stats.tombstones += 1;
        }
    }

    /// Removes a record whose digest was never added.
    #[inline]
    pub fn discount(&mut self, record: &Record) {
        if record.has_value() {
            self.stats.keys -= 1;
            self.stats.bytes -= len(record);
            self.weight_discount -= record.weight_discount();
            if let Some(deadline) = record.deadline() {
                self.stats.expires -= 1;
                self.stats.deadlines = self.stats.deadlines.wrapping_sub(deadline.0);
            }
        } else {
            self.stats.tombstones -= 1;
        }
    }

    /// Removes a part of the records, whose totals these are.
    pub fn subtract(&mut self, part: &Totals) {
        let stats = &mut self.stats;
        let less = part.stats;
        stats.keys -= less.keys;
        stats.bytes -= less.bytes;
        stats.tombstones -= less.tombstones;
        stats.expires -= less.expires;
        stats.deadlines = stats.deadlines.wrapping_sub(less.deadlines);
        self.weight_discount -= part.weight_discount;
        self.sum = self.sum.wrapping_sub(part.sum);
    }

    /// The part of [`Stats::memory`] that the memory limit leaves out at this feature level.
    #[inline]
    pub fn discount_at(&self, level: Level) -> u64 {
        self.weight_discount.at(level.rules())
    }

    /// The size that the memory limit and a quota bound at this feature level.
    #[inline]
    pub fn bytes_at(&self, level: Level) -> u64 {
        self.stats.memory() - self.discount_at(level)
    }

    /// Removes all records; writes to their keys up to `floor` are too late from now on.
    pub fn clear(&mut self, floor: Version) {
        *self = Totals { floor, latest: self.latest, time: self.time, ..Totals::default() };
    }

    /// True if there is no record, not even a tombstone.
    pub fn are_empty(&self) -> bool {
        self.stats.keys + self.stats.tombstones == 0
    }

    /// The digest of the state: of its records, floor and latest version. `unread` are the records
    /// that were added without their digests.
    pub fn digest(&self, unread: Vec<Record>) -> StateDigest {
        let Totals { sum, floor, latest, .. } = *self;
        StateDigest { sum, floor, latest, users: None, others: 0, unread }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_is_part_of_the_snapshot_format_and_never_changes() {
        let version = Version(3);
        let mut totals = Totals { floor: Version(1), latest: version, ..Totals::default() };
        totals.add(&Record::new(version, b"key", Some(b"value")));
        totals.add(&Record::new(version, b"gone", None));
        assert_eq!(totals.digest(Vec::new()).get(), 2_747_946_094_165_587_377);
    }
}
