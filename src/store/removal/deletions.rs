//! The history of deletions: what WATCH still needs of forgotten tombstones and flushed keys.
//!
//! EXEC must fail if a key that WATCH has found absent was set and deleted meanwhile. Every replica
//! decides that alike, and none knows the watches of the others. So the replicated state keeps a
//! fingerprint and a version of the latest deletions, in a set-associative table of about 1 MB. A
//! full bucket drops its oldest deletion, and a watch that is older than the whole bucket fails
//! for lack of evidence. That takes tens of thousands of deletions during one watch.
//!
//! The hash and the sizes decide the results of entries, so a change needs a new feature level.
//!
//! **Byte form.** The version u64 that other groups have purged. The latest large flush of each
//! database, after their number u16: database u8 and version u64. Then each bucket that is in use,
//! ascending: its number u16, the number of its deletions u8, and for each, oldest first, version
//! u64 and fingerprint u32.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::BufMut;
use nodesync_base::allocations;
use nodesync_base::codec::{Malformed, Reader};
use nodesync_base::types::{Database, KeyState, Record, Version};
use parking_lot::RwLock;
use xxhash_rust::xxh3::xxh3_64;

use crate::groups::Groups;
use crate::records::base::Base;

const BUCKETS: u16 = 4 << 10;

/// The most deletions in a bucket.
const WAYS: usize = 16;

/// The fixed bound on the memory of a history, and so on that of a copy.
const BYTES_MAX: usize =
    BUCKETS as usize * (size_of::<(u16, Vec<Deletion>)>() + WAYS * size_of::<Deletion>());

/// A flush of more records than this is noted as a whole, because it must not visit them all.
const FLUSHED_MAX: usize = 16 << 10;

/// The latest deletions whose tombstones are gone. It does not depend on the order of insertion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Deletions {
    /// The buckets in use with their numbers, ascending. Each bucket is sorted.
    buckets: Vec<(u16, Vec<Deletion>)>,
    /// The number of deletions in all buckets.
    count: u64,
    /// The highest version in all buckets. Only a newer deletion replaces one, so it never falls.
    newest: Version,
    /// The version of the latest flush of each database that was too large for the buckets.
    flushes: BTreeMap<Database, Version>,
    /// The latest version in the histories of the groups that have moved slots here.
    elsewhere: Version,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Deletion {
    version: Version,
    fingerprint: u32,
}

/// The bucket and the fingerprint of a key. Slots would not do: one hash tag may hold all keys.
fn locate(key: &[u8]) -> (u16, u32) {
    let hash = xxh3_64(key);
    (hash as u16 % BUCKETS, (hash >> 32) as u32)
}

/// What the history must keep of a record that leaves the store, if its key has ever changed.
pub(super) fn last_change(record: &Record) -> Option<(&[u8], Version)> {
    Some((record.key(), record.last_change()?))
}

impl Deletions {
    pub fn is_empty(&self) -> bool {
        *self == Deletions::default()
    }

    /// The position of a bucket in the list, or the position at which it belongs.
    fn position(&self, number: u16) -> usize {
        // Only missing buckets move it ahead of its number, so a full list needs no search.
        let missing = usize::from(BUCKETS) - self.buckets.len();
        let first = usize::from(number).saturating_sub(missing);
        let end = usize::from(number).min(self.buckets.len());
        first + self.buckets[first..end].partition_point(|(other, _)| *other < number)
    }

    fn bucket(&self, number: u16) -> &[Deletion] {
        match self.buckets.get(self.position(number)) {
            Some((found, bucket)) if *found == number => bucket,
            _ => &[],
        }
    }

    fn bucket_mut(&mut self, number: u16) -> &mut Vec<Deletion> {
        let at = self.position(number);
        if self.buckets.get(at).is_none_or(|(found, _)| *found != number) {
            self.buckets.insert(at, (number, Vec::new()));
        }
        &mut self.buckets[at].1
    }

    /// Notes that a key's record of this version is gone.
    pub fn insert(&mut self, key: &[u8], version: Version) {
        let (at, fingerprint) = locate(key);
        let bucket = self.bucket_mut(at);
        let new = Deletion { version, fingerprint };
        let same_key = bucket.iter().position(|old| old.fingerprint == fingerprint);
        let replaced = same_key.or((bucket.len() == WAYS).then_some(0));
        if let Some(replaced) = replaced {
            if new < bucket[replaced] {
                return;
            }
            bucket.remove(replaced);
        }
        bucket.insert(bucket.partition_point(|old| *old < new), new);
        self.count += u64::from(replaced.is_none());
        self.newest = self.newest.max(version);
    }

    /// Notes that a flush at `version` has removed these slots of a database.
    pub fn insert_flushed(&mut self, database: Database, slots: &[Base], version: Version) {
        let records = || slots.iter().flat_map(Base::iter);
        if records().nth(FLUSHED_MAX).is_some() {
            self.flushes.insert(database, version);
        } else {
            for (key, version) in records().filter_map(last_change) {
                self.insert(key, version);
            }
        }
    }

    /// True if the key had a record that was newer than `since`.
    fn contains(&self, key: &[u8], since: Version) -> bool {
        // Scripts find many keys absent, as a rule after all of the history. That spares each key
        // two cache misses.
        if self.newest <= since {
            return false;
        }
        let (at, fingerprint) = locate(key);
        self.bucket(at).iter().any(|it| it.fingerprint == fingerprint && it.version > since)
    }

    /// True if the history may have dropped a record of the key that was newer than `since`.
    fn may_have_dropped(&self, key: &[u8], since: Version) -> bool {
        let bucket = self.bucket(locate(key).0);
        bucket.len() == WAYS && bucket[0].version > since
            || self.flushes.get(&Database::of(key)).is_some_and(|flush| *flush > since)
    }

    /// The digest of the byte form; 0 if it is empty.
    pub fn digest(&self) -> u64 {
        if self.is_empty() {
            return 0;
        }
        // The bytes before the buckets: a version, a count, and each flush.
        let head_len = 8 + 2 + self.flushes.len() * (1 + 8);
        let mut bytes = Vec::with_capacity(head_len + self.encoded_len_max() as usize);
        // They are fewer than `BYTES_MAX`.
        allocations::admit(bytes.capacity() as u64);
        self.encode(&mut bytes);
        xxh3_64(&bytes)
    }

    /// The most bytes that the buckets take in the byte form.
    fn encoded_len_max(&self) -> u64 {
        let bucket_len = 2 + 1;
        let deletion_len = 8 + 4;
        self.count.min(BUCKETS.into()) * bucket_len + self.count * deletion_len
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.elsewhere.0);
        out.put_u16_le(self.flushes.len() as u16);
        for (database, version) in &self.flushes {
            out.put_u8(database.0);
            out.put_u64_le(version.0);
        }
        for (at, bucket) in &self.buckets {
            out.put_u16_le(*at);
            out.put_u8(bucket.len() as u8);
            for deletion in bucket {
                out.put_u64_le(deletion.version.0);
                out.put_u32_le(deletion.fingerprint);
            }
        }
    }

    pub fn decode(reader: &mut Reader<'_>) -> Result<Deletions, Malformed> {
        let elsewhere = Version(reader.u64("version of other groups")?);
        let mut deletions = Deletions { elsewhere, ..Deletions::default() };
        for _ in 0..reader.u16("number of flushes")? {
            let database = Database(reader.u8("database")?);
            deletions.flushes.insert(database, Version(reader.u64("flush")?));
        }
        let mut next = 0;
        while !reader.is_empty() {
            let at = reader.u16("bucket")?;
            let count = reader.u8("number of deletions")?;
            if !(next..BUCKETS).contains(&at) || !(1..=WAYS).contains(&count.into()) {
                return Err(Malformed("bucket of deletions"));
            }
            next = at + 1;
            deletions.count += u64::from(count);
            let bucket = deletions.bucket_mut(at);
            for _ in 0..count {
                let version = Version(reader.u64("deletion")?);
                bucket.push(Deletion { version, fingerprint: reader.u32("fingerprint")? });
            }
            if !bucket.is_sorted() {
                return Err(Malformed("deletions out of order"));
            }
            let newest = bucket[bucket.len() - 1].version;
            deletions.newest = deletions.newest.max(newest);
        }
        Ok(deletions)
    }
}

/// The latest deletions of a store, which snapshots share.
///
/// Invariant: a deletion enters the history before its tombstone leaves its slot. So a reader that
/// looks at the slot first, and then here, misses no deletion.
#[derive(Default)]
pub struct DeletionHistory {
    deletions: RwLock<Arc<Deletions>>,
    /// Kept beside the lock, because heartbeats read it and must not wait for a flush.
    encoded_len_max: AtomicU64,
}

impl DeletionHistory {
    /// The present history, which later deletions do not change.
    pub(crate) fn share(&self) -> Arc<Deletions> {
        Arc::clone(&self.deletions.read())
    }

    /// The most bytes that the history takes in a snapshot.
    pub(crate) fn encoded_len_max(&self) -> u64 {
        self.encoded_len_max.load(Ordering::Relaxed)
    }

    /// Changes or replaces the history. Its readers wait until `change` returns.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Arc<Deletions>) -> T) -> T {
        allocations::admit(BYTES_MAX as u64);
        let mut deletions = self.deletions.write();
        let result = change(&mut deletions);
        self.encoded_len_max.store(deletions.encoded_len_max(), Ordering::Relaxed);
        result
    }

    /// Adds the deletions of these keys at these versions.
    pub(crate) fn extend<'a>(&self, gone: impl Iterator<Item = (&'a [u8], Version)>) {
        self.change(|shared| {
            let deletions = Arc::make_mut(shared);
            gone.for_each(|(key, version)| deletions.insert(key, version));
        });
    }

    /// Takes in the [`DeletionHistory::latest_purged`] of a group that moves slots here.
    pub(crate) fn note_purged_elsewhere(&self, version: Version) {
        let mut deletions = self.deletions.write();
        Arc::make_mut(&mut deletions).elsewhere = version.max(deletions.elsewhere);
    }

    /// The version up to which slots may have arrived without their tombstones.
    pub(crate) fn purged_elsewhere(&self) -> Version {
        self.deletions.read().elsewhere
    }

    /// True if the history shows that a key has come and gone since it was found absent. A reader
    /// must look at the key's slot first, because tombstones move from there to the history.
    pub(crate) fn was_deleted_since(&self, key: &[u8], state: KeyState) -> bool {
        matches!(state, KeyState::Absent(seen) if self.deletions.read().contains(key, seen))
    }

    /// The latest version in the history, or in that of an earlier owner of this group's slots.
    pub fn latest_purged(&self) -> Option<Version> {
        // Under the lock: while a share exists, the writer's next change copies the history.
        let deletions = self.deletions.read();
        let newest = deletions.newest.max(deletions.elsewhere);
        (!deletions.is_empty())
            .then(|| deletions.flushes.values().copied().fold(newest, Version::max))
    }

    /// True unless the history proves that a key has stayed absent. Only WATCH needs that proof. A
    /// script depends on values alone, and a slow one could fail for ever.
    pub(crate) fn may_be_deleted_since(
        &self,
        key: &[u8],
        state: KeyState,
        groups: &Groups,
    ) -> bool {
        let KeyState::Absent(seen) = state else { return false };
        // The history from before the arrival of the key's slot says nothing about the key.
        let since = seen.max(groups.before_arrival(key));
        let deletions = self.deletions.read();
        deletions.contains(key, since) || deletions.may_have_dropped(key, since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The history after each of these keys was deleted, with its number as the version.
    fn history(numbers: impl Iterator<Item = u64>) -> Deletions {
        let mut deletions = Deletions::default();
        numbers.for_each(|number| deletions.insert(&number.to_le_bytes(), Version(number)));
        deletions
    }

    #[test]
    fn no_deletion_is_missed_and_few_other_keys_are_suspected() {
        let deletions = history(1..=100_000);
        let is_suspected = |number: u64, since| {
            let key = &number.to_le_bytes();
            deletions.contains(key, Version(since))
                || deletions.may_have_dropped(key, Version(since))
        };
        assert!((1..=100_000).all(|number| is_suspected(number, number - 1)));
        assert!(!is_suspected(99_000, 99_000), "it was deleted before the watch");
        // docs/reference/commands.md states these shares.
        for (during_watch, of_10_000) in [(10_000, 0..1), (20_000, 0..10), (50_000, 1_400..2_000)] {
            let others = (200_000..210_000).filter(|it| is_suspected(*it, 100_000 - during_watch));
            let count = others.count();
            assert!(of_10_000.contains(&count), "{count} after {during_watch} deletions");
        }
    }

    #[test]
    fn the_history_is_bounded_and_the_same_in_any_order_and_after_decoding() {
        let mut deletions = history(1..=100_000);
        let mut bytes = Vec::new();
        assert!(deletions == history((1..=100_000).rev()));
        deletions.flushes.insert(Database(3), Version(7));
        deletions.encode(&mut bytes);
        assert!(bytes.len() < 800_000);
        assert!(deletions.encoded_len_max().abs_diff(bytes.len() as u64) < 32);
        assert!(Deletions::decode(&mut Reader::new(&bytes)) == Ok(deletions));
        assert!(Deletions::decode(&mut Reader::new(&bytes[..bytes.len() - 1])).is_err());
    }
}
