//! The records of one slot that the log has applied: a map, and a *delta* of the writes made while
//! the map was shared.
//!
//! A snapshot shares the maps of all slots, and a walk over names shares that of one. Copying a map
//! before its first write would take as many steps as it has records, and after a snapshot has
//! begun every writer would pay that in the same moments. A write to a shared map therefore goes
//! into the delta. After the last share is dropped, the next write folds the delta into the map, or
//! [`Slots::fold_deltas`](crate::Slots::fold_deltas) does.
//!
//! Left out: removals in the delta. Only tombstones are ever removed, when a checkpoint makes them
//! superfluous, and for that a shared map is copied.

use std::mem;

use nodesync_base::allocations;
use nodesync_base::types::{Record, UnixTime, Version};

use super::expiry_bounds::{ExpiryBounds, NEVER};
use super::layers::Layers;
use super::map::{Map, TABLE_BYTES_PER_RECORD};

/// The memory of a slot's first table, or of its delta's. The number of slots bounds their sum.
const LEAST_TABLE_BYTES: u64 = 144;

/// The records of one slot that the log has applied, copied on write. A clone shares them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Base {
    /// Changes only while no snapshot and no reader shares it.
    map: Map,
    extras: Option<Box<Extras>>,
    /// The number of keys whose present record is no tombstone.
    keys: u64,
    /// No record has a later version.
    version_max: Version,
}

/// The parts that few slots have. They share one pointer, so a usual write makes one test for all.
#[derive(Clone, Debug, Default)]
struct Extras {
    /// Records that replace those of the same keys in the map.
    delta: Map,
    /// Only a large slot has bounds, from the first search for its expired records on.
    map_bounds: ExpiryBounds,
    delta_bounds: ExpiryBounds,
}

/// One of the two maps of a base.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Layer {
    Map,
    Delta,
}

/// 1 for a record that DBSIZE counts, even if it has just expired. Otherwise 0.
pub(crate) fn key_count(record: Option<&Record>) -> u64 {
    record.is_some_and(Record::has_value).into()
}

impl Base {
    /// The number of its keys, without tombstones.
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// True if it has a delta, and nothing shares its map any more.
    pub fn may_fold(&self) -> bool {
        self.delta().is_some() && !self.is_shared()
    }

    /// The delta, unless it is empty.
    fn delta(&self) -> Option<&Map> {
        self.maps().1.filter(|delta| !delta.is_empty())
    }

    /// The record of a key.
    pub fn get(&self, key: &[u8]) -> Option<&Record> {
        let newer = self.extras.as_ref().and_then(|extras| extras.delta.get(key));
        newer.or_else(|| self.map.get(key))
    }

    /// True if a write of this version loses: it is not newer than its key's record, or than
    /// `floor` if the key has none.
    #[inline]
    pub fn supersedes(&self, key: &[u8], version: Version, floor: Version) -> bool {
        // Most writes are newer than all records of their slot, and so need no look-up.
        version <= self.version_max.max(floor)
            && version <= self.get(key).map_or(floor, Record::version)
    }

    /// The map, and the delta if there may be one.
    pub fn maps(&self) -> (&Map, Option<&Map>) {
        (&self.map, self.extras.as_ref().map(|extras| &extras.delta))
    }

    /// The record of every key, by position.
    pub fn layers(&self) -> Layers<'_> {
        Layers::new(&self.map, self.delta())
    }

    /// True if the map is shared: a write goes into the delta.
    pub fn is_shared(&self) -> bool {
        self.map.is_shared()
    }

    /// The memory that a removal takes for its copy of a shared map.
    pub fn copy_bytes(&self) -> usize {
        self.map.copy_bytes()
    }

    /// The map, if it has all records and is not shared. The caller may change only addresses.
    pub fn unshared_map(&mut self) -> Option<&mut Map> {
        (self.delta().is_none() && !self.is_shared()).then_some(&mut self.map)
    }

    /// The record of every key.
    pub fn iter(&self) -> impl Iterator<Item = &Record> {
        let delta = self.delta();
        // The key of a stub costs another cache miss, so it is read only for a delta.
        let is_replaced = move |it: &Record| delta.is_some_and(|delta| delta.contains(it.key()));
        let kept = self.map.iter().filter(move |record| !is_replaced(record));
        kept.chain(delta.into_iter().flat_map(Map::iter))
    }

    /// The records that nobody else shares with this slot, and those of the delta.
    pub fn into_records(self) -> impl Iterator<Item = Record> {
        let own = Some(self.map).filter(|map| !map.is_shared());
        own.into_iter().chain(self.extras.map(|extras| extras.delta)).flat_map(Map::into_records)
    }

    /// A share of the map as it is now, and the delta.
    pub fn parts(&self) -> (Map, impl Iterator<Item = &Record>) {
        (self.map.clone(), self.delta().into_iter().flat_map(Map::iter))
    }

    /// All records as one map, which stays as it is while it is shared.
    pub fn share(&mut self, freed: &mut Vec<Record>) -> Map {
        // An earlier snapshot may still share the map: then this copies it.
        self.fold(freed);
        self.map.clone()
    }

    /// Puts a record in; returns the record of its key that it replaces. Other records that are
    /// replaced now go to `freed`.
    #[inline]
    pub fn put(&mut self, record: Record, freed: &mut Vec<Record>) -> Option<Record> {
        if allocations::is_checked() && self.map.is_full() {
            self.admit_table();
        }
        self.keys += key_count(Some(&record));
        self.version_max = self.version_max.max(record.version());
        let put = if self.extras.is_none() { self.map.put_in_place(record) } else { Err(record) };
        let replaced = put.unwrap_or_else(|record| self.put_slowly(record, freed));
        self.keys -= key_count(replaced.as_ref());
        replaced
    }

    /// Puts a record into a base that is shared, has extras, or has no table yet.
    #[inline(never)]
    fn put_slowly(&mut self, record: Record, freed: &mut Vec<Record>) -> Option<Record> {
        if allocations::is_checked() && self.delta().is_none() {
            allocations::admit(LEAST_TABLE_BYTES);
        }
        // Not shared, or no longer: a snapshot that held the map has been written. The slot's write
        // lock keeps new shares away, so the count cannot rise under us.
        if !self.is_shared() {
            self.fold(freed);
            return match &mut self.extras {
                Some(extras) => extras.map_bounds.put(&mut self.map, record),
                None => self.map.put(record),
            };
        }
        // A snapshot shares the map: it must not see this write. The delta's record is the key's
        // present one; the map's only if the delta has none.
        let shared = self.map.get(record.key()).cloned();
        let Extras { delta, delta_bounds, .. } = &mut **self.extras.get_or_insert_default();
        delta_bounds.put(delta, record).or(shared)
    }

    /// Takes the record of a key out, to be changed and put in again under the same lock. Nobody
    /// else holds it then, unless the map is shared or a client reads it.
    pub fn take(&mut self, key: &[u8], freed: &mut Vec<Record>) -> Option<Record> {
        if !self.is_shared() {
            return self.remove(key, freed);
        }
        let newer = self.extras.as_mut().and_then(|extras| extras.delta.remove(key));
        let shared = self.map.get(key);
        if newer.is_some() {
            // The map's older record is the present one again, until the next `put`.
            self.keys = self.keys + key_count(shared) - key_count(newer.as_ref());
        }
        newer.or_else(|| shared.cloned())
    }

    /// Removes the record of a key. A shared map is copied for it.
    pub fn remove(&mut self, key: &[u8], freed: &mut Vec<Record>) -> Option<Record> {
        if allocations::is_checked() {
            // The purge has made room for the copy.
            allocations::admit(self.copy_bytes() as u64);
            if self.delta().is_some() {
                self.admit_table();
            }
        }
        self.fold(freed);
        let removed = self.map.remove(key);
        self.keys -= key_count(removed.as_ref());
        removed
    }

    /// Moves the delta into the map; the records that it replaces go to `freed`.
    pub fn fold(&mut self, freed: &mut Vec<Record>) {
        let Some(extras) = &mut self.extras else { return };
        let delta = mem::take(&mut extras.delta);
        extras.delta_bounds = ExpiryBounds::default();
        if !delta.is_empty() {
            delta.prefetch();
            let put = |record| extras.map_bounds.put(&mut self.map, record);
            freed.extend(delta.into_records().filter_map(put));
        }
        self.extras.take_if(|extras| !extras.map_bounds.has_tree());
    }

    /// Takes a step of [`ExpiryBounds::search_block`] in one map. `visit` gets only the present
    /// records.
    pub fn search_block(
        &mut self,
        layer: Layer,
        time: UnixTime,
        visit: &mut dyn FnMut(&Record) -> u64,
    ) -> bool {
        let Extras { delta, map_bounds, delta_bounds } = &mut **self.extras.get_or_insert_default();
        match layer {
            Layer::Map => map_bounds.search_block(&self.map, time, |record| {
                // The fold will lower the bound for the record that replaces this one.
                let is_replaced = !delta.is_empty() && delta.contains(record.key());
                if is_replaced { NEVER } else { visit(record) }
            }),
            Layer::Delta => delta_bounds.search_block(delta, time, visit),
        }
    }

    /// A lower bound on its expiries, as far as [`Base::search_block`] has found one.
    pub fn expiry_bound(&self) -> u64 {
        self.extras.as_deref().map_or(0, |Extras { delta, map_bounds, delta_bounds }| {
            map_bounds.earliest(&self.map).min(delta_bounds.earliest(delta))
        })
    }

    /// Admits a new table for the map. The size of each record includes its share of the table.
    fn admit_table(&self) {
        allocations::admit((self.map.len() * TABLE_BYTES_PER_RECORD) as u64);
    }

    pub fn is_empty(&self) -> bool {
        self.map.is_empty() && self.delta().is_none()
    }
}

impl From<Map> for Base {
    fn from(map: Map) -> Base {
        let (mut keys, mut version_max) = (0, Version::default());
        for record in map.iter() {
            keys += key_count(Some(record));
            version_max = version_max.max(record.version());
        }
        Base { map, extras: None, keys, version_max }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use nodesync_base::rng::Rng;
    use proptest::prelude::*;

    use super::*;

    fn record(key: u8, version: u64) -> Record {
        Record::new(Version(version), &[key], Some(&[key; 3]))
    }

    fn versions<'r>(records: impl Iterator<Item = &'r Record>) -> BTreeMap<u8, u64> {
        records.map(|record| (record.key()[0], record.version().0)).collect()
    }

    #[test]
    fn a_write_loses_against_its_record_and_without_one_against_the_floor() {
        let restored = Base::from(Map::from_iter([record(1, 5), record(2, 3)]));
        let mut written = Base::default();
        written.put(record(1, 5), &mut Vec::new());
        written.put(record(2, 3), &mut Vec::new());
        for base in [restored, written] {
            for floor in [0, 4, 7] {
                for (key, known) in [(1, 5), (2, 3), (3, floor)] {
                    assert!(base.supersedes(&[key], Version(known), Version(floor)));
                    assert!(!base.supersedes(&[key], Version(known + 1), Version(floor)));
                }
            }
        }
    }

    #[test]
    fn a_shared_map_is_not_copied_for_a_write_and_takes_it_in_later() {
        let mut base = Base::default();
        let mut freed = Vec::new();
        for key in 0..9 {
            assert!(base.put(record(key, 1), &mut freed).is_none());
        }
        let shared = base.share(&mut freed);
        assert_eq!(base.put(record(3, 2), &mut freed).unwrap().version(), Version(1));
        assert_eq!(base.put(record(3, 3), &mut freed).unwrap().version(), Version(2));
        assert!(base.put(record(9, 4), &mut freed).is_none());
        assert!(base.is_shared() && shared.is_shared());
        assert_eq!(versions(shared.iter()), (0..9).map(|key| (key, 1)).collect());
        assert!(freed.is_empty());
        drop(shared);

        assert!(base.put(record(0, 5), &mut freed).is_some());
        assert!(base.extras.is_none());
        let new = BTreeMap::from([(0, 5), (3, 3), (9, 4)]);
        assert_eq!(versions(base.map.iter()), (1..9).map(|key| (key, 1)).chain(new).collect());
        assert_eq!(versions(freed.iter()), BTreeMap::from([(3, 1)]));
    }

    /// The keys that a whole search finds expired at `time`.
    fn search(base: &mut Base, time: UnixTime) -> BTreeSet<Vec<u8>> {
        let mut found = BTreeSet::new();
        let mut visit = |record: &Record| {
            let expiry = record.first_deadline().map_or(NEVER, |it| it.0);
            found.extend((expiry < time.0).then(|| record.key().to_vec()));
            expiry
        };
        for layer in [Layer::Map, Layer::Delta] {
            while base.search_block(layer, time, &mut visit) {}
        }
        found
    }

    #[test]
    fn a_search_by_blocks_misses_no_expired_record_while_the_tables_change() {
        let (mut rng, mut base, mut freed) = (Rng::new(5), Base::default(), Vec::new());
        let (mut keys, mut shares) = (Vec::new(), Vec::new());
        for now in 1..30_000_u64 {
            // A table that is nearly full and then less than half full is rehashed in place.
            let wanted = [447, 210, 210, 20][now as usize / 1_500 % 4];
            if keys.len() < wanted {
                keys.push(now.to_le_bytes());
            }
            let at = rng.below(keys.len() as u64) as usize;
            let expiry = rng.chance(3, 4).then(|| UnixTime(now + rng.below(3_000)));
            for key in [keys[at], keys[keys.len() - 1]] {
                if rng.chance(1, 4) {
                    base.take(&key, &mut freed);
                }
                base.put(Record::expiring(Version(now), &key, Some(b"v"), expiry), &mut freed);
            }
            if keys.len() >= wanted && shares.is_empty() {
                for _ in 0..if keys.len() > wanted { 2 } else { 1 } {
                    base.remove(&keys.remove(0), &mut freed);
                }
            }
            match now % 400 {
                0 => shares.push(base.share(&mut freed)),
                100 => shares.clear(),
                _ => {}
            }
            if now % 10 == 0 {
                let expired = base.iter().filter(|it| it.deadline().is_some_and(|it| it.0 < now));
                let expired = BTreeSet::from_iter(expired.map(|it| it.key().to_vec()));
                assert_eq!(search(&mut base, UnixTime(now)), expired, "at {now}");
                let earliest = base.iter().filter_map(Record::deadline).min();
                assert!(earliest.is_none_or(|it| base.expiry_bound() <= it.0));
                assert!(!expired.is_empty() || base.expiry_bound() >= now);
            }
        }
    }

    #[derive(Clone, Debug)]
    enum Step {
        Put(u8),
        Delete(u8),
        TakeAndPut(u8),
        Remove(u8),
        Share,
        /// Lets go of one of the shared maps.
        Drop(usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            6 => (0..8_u8).prop_map(Step::Put),
            2 => (0..8_u8).prop_map(Step::Delete),
            2 => (0..8_u8).prop_map(Step::TakeAndPut),
            1 => (0..8_u8).prop_map(Step::Remove),
            2 => Just(Step::Share),
            2 => any::<usize>().prop_map(Step::Drop),
        ]
    }

    proptest! {
        #[test]
        fn it_is_a_map_and_what_was_shared_stays(steps in prop::collection::vec(step(), 0..60)) {
            let mut base = Base::default();
            let mut plain = BTreeMap::new();
            let mut shared = Vec::new();
            let mut freed = Vec::new();
            for (version, step) in (1..).zip(steps) {
                let (was, is) = match step {
                    Step::Put(key) => {
                        (base.put(record(key, version), &mut freed), plain.insert(key, version))
                    }
                    Step::Delete(key) => {
                        let tombstone = Record::new(Version(version), &[key], None);
                        (base.put(tombstone, &mut freed), plain.insert(key, version))
                    }
                    Step::TakeAndPut(key) => {
                        let taken = base.take(&[key], &mut freed);
                        base.put(record(key, version), &mut freed);
                        (taken, plain.insert(key, version))
                    }
                    Step::Remove(key) => (base.remove(&[key], &mut freed), plain.remove(&key)),
                    Step::Share => {
                        shared.push((base.share(&mut freed), plain.clone()));
                        (None, None)
                    }
                    Step::Drop(_) if shared.is_empty() => (None, None),
                    Step::Drop(which) => {
                        shared.swap_remove(which % shared.len());
                        (None, None)
                    }
                };
                prop_assert_eq!(was.map(|record| record.version().0), is);
                for key in 0..8 {
                    let held = base.get(&[key]).map(|record| record.version().0);
                    prop_assert_eq!(held.as_ref(), plain.get(&key));
                }
                let (map, delta) = base.parts();
                let mut seen = versions(map.iter());
                seen.extend(versions(delta));
                prop_assert_eq!(&seen, &plain);
                prop_assert_eq!(&versions(base.iter()), &plain);
                prop_assert_eq!(base.iter().count(), plain.len());
                let by_position = Vec::from_iter(base.layers().starting_anywhere(version));
                prop_assert_eq!(by_position.len(), plain.len());
                prop_assert_eq!(&versions(by_position.into_iter()), &plain);
                let keys = base.iter().filter(|record| record.has_value()).count();
                prop_assert_eq!(base.keys(), keys as u64);
                for (map, then) in &shared {
                    prop_assert_eq!(&versions(map.iter()), then);
                }
            }
        }
    }
}
