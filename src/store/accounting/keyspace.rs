//! The writer's account of the state: totals of all records, the version that the current batch
//! writes, the tombstones by age, so that old ones are found without a search, and the records
//! whose digests the totals lack (`digest.rs`).

use std::collections::BTreeMap;

use nodesync_base::allocations;
use nodesync_base::types::{Database, Key, Record, Stamp, UnixTime, Version};
use nodesync_base::values::HUGE_LEN_MIN;

use super::changed_keys::ChangedKeys;
use super::digest::floor_digest;
use super::huge_values::HugeValues;
use super::residency::ResidencyAccount;
use super::tombstones::Tombstones;
use super::totals::Totals;
use crate::records::garbage::Garbage;

/// The totals and floors of single databases. Empty as long as only
/// database 0 is used, whose totals are the whole less those of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PerDatabase {
    /// The totals of the records in each database but 0.
    pub totals: BTreeMap<Database, Totals>,
    /// The floors that FLUSHDB or eviction has raised above that of the whole state.
    pub floors: BTreeMap<Database, Version>,
}

impl PerDatabase {
    /// Changes the totals of a key's database, unless that is 0.
    #[inline]
    pub fn change(&mut self, key: &[u8], change: impl FnOnce(&mut Totals)) {
        let database = Database::of(key);
        if database != Database::ZERO {
            change(self.totals.entry(database).or_default());
        }
    }

    /// The sum of the digests of the floors.
    pub fn floors_digest(&self) -> u64 {
        let digests = self.floors.iter().map(|(database, floor)| floor_digest(*database, *floor));
        digests.fold(0, u64::wrapping_add)
    }
}

/// The writer's account of the state, kept with every write.
#[derive(Default)]
pub(crate) struct Accounting {
    /// Of all databases together.
    pub totals: Totals,
    pub parts: PerDatabase,
    /// The version of the current batch's writes.
    pub version: Version,
    /// In a script's run: the log's time, which is not that of the totals there.
    pub log_time: Option<UnixTime>,
    pub tombstones: Tombstones,
    pub huge: HugeValues,
    pub residency: ResidencyAccount,
    /// Replaced values that another thread should free.
    pub garbage: Garbage,
    /// The weight of the collections that commands have built or copied from stored ones, less that
    /// of the large collections that the writer has freed itself since: see
    /// [`Accounting::discard`].
    pub built: u64,
    /// The elements that commands have changed beyond their footprints. Only a dry run reads it.
    pub rewritten: u64,
    /// The bytes that the latest write has copied of values that it does not name, as SWAPDB does.
    /// Only a dry run reads it.
    pub unnamed_bytes: u64,
    /// No record has a later version. The list of changed keys is complete only if that holds, so
    /// it comes from the records themselves and not from the log.
    pub record_version_max: Version,
    /// `None` if the next snapshot must write all records.
    pub changed_keys: Option<ChangedKeys>,
    /// Records in chunks, by key, that were written since a digest of the state was last complete.
    unread: BTreeMap<Key, Record>,
}

/// The memory that a record counts as, without its cold part.
pub(crate) fn resident_bytes(record: &Record) -> u64 {
    (record.key().len() + record.resident_weight()) as u64 + Record::OVERHEAD_BYTES
}

impl Accounting {
    /// The accounting of restored records, of which the totals lack the digests of `unread`.
    pub fn of(totals: Totals, parts: PerDatabase, unread: Vec<Record>) -> Accounting {
        let unread = unread.into_iter().map(|record| (record.share_key(), record)).collect();
        Accounting { totals, parts, unread, ..Accounting::default() }
    }

    /// Notes a record that those totals count already.
    pub fn note_restored(&mut self, record: &Record) {
        self.record_version_max = self.record_version_max.max(record.version());
        self.residency.add(record);
        if !record.has_value() {
            self.tombstones.insert(record);
        } else if self.totals.stats.bytes >= HUGE_LEN_MIN as u64 {
            self.huge.add(record);
        }
    }

    /// An accounting with the same totals, for writes that are thrown away. It lacks the order of
    /// the tombstones, which only a checkpoint needs.
    pub fn for_dry_run(&self) -> Accounting {
        let parts = self.parts.clone();
        let unread = self.unread.clone();
        Accounting {
            totals: self.totals,
            version: self.version,
            parts,
            unread,
            ..Accounting::default()
        }
    }

    /// Database 0, and all others that have had records.
    pub fn databases(&self) -> impl Iterator<Item = Database> {
        [Database::ZERO].into_iter().chain(self.parts.totals.keys().copied())
    }

    /// The totals of the records of one database. Their versions and time mean nothing.
    pub fn totals_of(&self, database: Database) -> Totals {
        let mut totals = self.sizes_of(database);
        if database == Database::ZERO {
            totals.add_digest(self.parts.floors_digest().wrapping_neg());
        }
        totals
    }

    /// Like [`Accounting::totals_of`], but the digest means nothing either.
    #[inline]
    pub fn sizes_of(&self, database: Database) -> Totals {
        if database != Database::ZERO {
            return self.parts.totals.get(&database).copied().unwrap_or_default();
        }
        let mut rest = self.totals;
        self.parts.totals.values().for_each(|other| rest.subtract(other));
        rest
    }

    /// The version of every key of a database that has no record.
    pub fn floor_of(&self, database: Database) -> Version {
        self.parts.floors.get(&database).copied().unwrap_or(self.totals.floor)
    }

    /// Changes the floors of single databases, and the digest with them.
    fn change_floors(&mut self, change: impl FnOnce(&mut BTreeMap<Database, Version>)) {
        let before = self.parts.floors_digest();
        change(&mut self.parts.floors);
        self.totals.add_digest(self.parts.floors_digest().wrapping_sub(before));
    }

    /// Raises the floor of all databases.
    pub fn raise_floor(&mut self, floor: Version) {
        self.totals.floor = self.totals.floor.max(floor);
        self.change_floors(|floors| floors.retain(|_, own| *own > floor));
    }

    /// Raises the floor of one database.
    pub fn raise_floor_of(&mut self, database: Database, floor: Version) {
        if floor > self.floor_of(database) {
            self.change_floors(|floors| _ = floors.insert(database, floor));
        }
    }

    /// Begins a batch. Its writes are later than everything that the log has held, and time does
    /// not go back.
    pub fn begin(&mut self, stamp: Stamp) {
        // A leader's clock may lag behind versions that an earlier leader wrote. The log's order
        // decides, so the version follows the latest one then.
        self.version = stamp.version.max(self.totals.latest.next_of_log());
        self.observe(self.version);
        self.totals.time = self.totals.time.max(stamp.time);
    }

    /// The latest time that the log has held.
    pub fn time(&self) -> UnixTime {
        self.totals.time
    }

    /// Fields whose deadlines lie before this are gone.
    pub fn time_of_fields(&self) -> UnixTime {
        self.log_time.unwrap_or(self.totals.time)
    }

    /// Notes that the log holds a write or a checkpoint of this version.
    pub fn observe(&mut self, version: Version) {
        self.totals.latest = self.totals.latest.max(version);
    }

    /// Makes the batch's next writes later than a version that the log has held.
    pub fn rise_above(&mut self, held: Version) {
        if held >= self.version {
            self.begin(Stamp::default());
        }
    }

    /// Adds the record of a key that had none.
    pub fn add(&mut self, record: &Record) {
        self.note_changed(record);
        self.add_successor(record);
    }

    /// Makes the next snapshot write the key of this record.
    pub fn note_changed(&mut self, record: &Record) {
        self.changed_keys.take_if(|changed| !changed.try_push(record.key()));
    }

    /// Adds a record in place of the one that [`Accounting::remove`] has just removed.
    pub fn add_successor(&mut self, record: &Record) {
        if allocations::is_checked() {
            allocations::admit(resident_bytes(record));
        }
        self.record_version_max = self.record_version_max.max(record.version());
        // The stage of a script needs neither digests nor the order of its tombstones.
        if self.log_time.is_some() {
            self.parts.change(record.key(), |part| part.count(record));
            return self.totals.count(record);
        }
        // A small edit must not read all of a long value.
        if record.is_chunked() {
            self.residency.add(record);
            self.totals.count(record);
            self.parts.change(record.key(), |part| part.count(record));
            self.unread.insert(record.share_key(), record.clone());
            return;
        }
        let bytes_before = self.totals.stats.bytes;
        self.totals.add(record);
        let added = self.totals.stats.bytes - bytes_before;
        self.residency.follow(record, added, 1);
        if added >= HUGE_LEN_MIN as u64 {
            self.huge.add(record);
        }
        self.parts.change(record.key(), |part| part.add(record));
        if !record.has_value() {
            self.tombstones.insert(record);
        }
    }

    /// Removes a record that was replaced or forgotten.
    pub fn remove(&mut self, record: &Record) {
        if self.changed_keys.as_ref().is_some_and(|changed| !changed.has_listed(record)) {
            self.note_changed(record);
        }
        self.huge.remove(record);
        let is_staged = self.log_time.is_some();
        if is_staged || record.is_chunked() && self.unread.remove(record.key()).is_some() {
            if !is_staged {
                self.residency.remove(record);
            }
            self.parts.change(record.key(), |part| part.discount(record));
            return self.totals.discount(record);
        }
        let bytes_before = self.totals.stats.bytes;
        self.totals.remove(record);
        self.residency.follow(record, bytes_before - self.totals.stats.bytes, -1);
        self.parts.change(record.key(), |part| part.remove(record));
        if !record.has_value() {
            self.tombstones.remove(record);
        }
    }

    /// Notes that a record has given way to the same one with another residency.
    pub fn exchange(&mut self, old: &Record, new: &Record) {
        self.residency.remove(old);
        self.residency.add(new);
        self.huge.remove(old);
        self.huge.add(new);
        // The list would keep the value in memory, and `remove` looks there only for chunks.
        if old.is_chunked() && self.unread.remove(old.key()).is_some() {
            let digest = new.digest();
            self.totals.add_digest(digest);
            self.parts.change(old.key(), |part| part.add_digest(digest));
        }
    }

    /// Takes a large object that was replaced. Another thread frees it as a rule. But a loop of
    /// ZUNIONSTOREs replaces gigabytes while that thread writes a snapshot, or within one entry. So
    /// the writer frees as much as it has built, which takes far less time than building.
    pub fn discard(&mut self, object: &Record) {
        match self.built.checked_sub(object.value_weight() as u64) {
            Some(left) => self.built = left,
            None => self.garbage.add([object.clone()]),
        }
    }

    /// Removes all records: the current batch has cleared the store.
    pub fn clear(&mut self) {
        self.changed_keys = None;
        self.tombstones = Tombstones::default();
        self.huge = HugeValues::default();
        self.residency.clear();
        self.unread.clear();
        self.totals.clear(self.version);
        self.parts.floors.clear();
        // The entries stay, so that readers are told their new sizes.
        self.parts.totals.values_mut().for_each(|part| *part = Totals::default());
    }

    /// Removes the records of one database, which the current batch has cleared.
    pub fn clear_database(&mut self, database: Database) {
        if let Some(changed) = &mut self.changed_keys
            && !changed.flushed.contains(&database)
        {
            changed.flushed.push(database);
        }
        self.tombstones.clear(database);
        self.huge.clear(database);
        self.residency.clear_database(database);
        self.unread.retain(|key, _| Database::of(key) != database);
        self.totals.subtract(&self.totals_of(database));
        self.parts.totals.entry(database).and_modify(|part| *part = Totals::default());
        let version = self.version;
        self.change_floors(|floors| _ = floors.insert(database, version));
    }

    /// Takes in the digests that were computed meanwhile.
    pub fn note_digests(&mut self) {
        let Accounting { totals, parts, unread, .. } = self;
        unread.retain(|key, record| {
            let Some(digest) = record.known_digest() else { return true };
            totals.add_digest(digest);
            parts.change(key, |part| part.add_digest(digest));
            false
        });
    }

    /// The records whose digests the totals lack.
    pub fn unread(&self) -> Vec<Record> {
        self.unread.values().cloned().collect()
    }
}
