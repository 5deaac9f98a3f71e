//! Eventual writes that the log has not applied yet, beside each slot's base and under the same
//! lock, so that a write moves from the overlay to the base atomically.
//!
//! A record in the overlay *counts* if it is newer than the base's record of its key, or newer than
//! the floor if the base has none. Applying anything to a key removes the overlay's record that it
//! supersedes, and a superseded write is never put in. So every record in an overlay counts, except
//! while a floor has risen past it.
//!
//! Left out: bounds. The replica that stamps writes counts those that are not in the log yet.

use std::mem;

use nodesync_base::types::{Record, Version};

use super::base::Base;
use super::map::Map;

/// The overlay of one slot. Empty most of the time, or one record for the moment between an answer
/// and the log: neither takes memory of its own.
#[derive(Debug, Default)]
pub(crate) enum Overlay {
    #[default]
    Empty,
    One(Record),
    /// There was more than one record; never an empty map.
    Many(Box<Map>),
}

impl Overlay {
    pub fn is_empty(&self) -> bool {
        matches!(self, Overlay::Empty)
    }

    pub fn get(&self, key: &[u8]) -> Option<&Record> {
        match self {
            Overlay::Empty => None,
            Overlay::One(record) => Some(record).filter(|record| record.key() == key),
            Overlay::Many(map) => map.get(key),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Record> {
        self.only().into_iter().chain(self.map().into_iter().flat_map(Map::iter))
    }

    /// The record, if there has been just one.
    pub fn only(&self) -> Option<&Record> {
        if let Overlay::One(record) = self { Some(record) } else { None }
    }

    /// The records, if there have been several.
    pub fn map(&self) -> Option<&Map> {
        if let Overlay::Many(map) = self { Some(map) } else { None }
    }

    /// Puts a record in; returns the record of its key that it replaces.
    pub fn put(&mut self, record: Record) -> Option<Record> {
        match mem::take(self) {
            Overlay::Empty => *self = Overlay::One(record),
            Overlay::One(old) if old.key() == record.key() => {
                *self = Overlay::One(record);
                return Some(old);
            }
            Overlay::One(other) => {
                *self = Overlay::Many(Box::new([other, record].into_iter().collect()));
            }
            Overlay::Many(mut map) => {
                let replaced = map.put(record);
                *self = Overlay::Many(map);
                return replaced;
            }
        }
        None
    }

    /// Removes a key's record if it is not newer than `version`.
    pub fn forget(&mut self, key: &[u8], version: Version) -> Option<Record> {
        // Last writer wins: a newer record has yet to go through the log.
        if self.get(key)?.version() > version {
            return None;
        }
        if let Overlay::Many(map) = self {
            let forgotten = map.remove(key);
            self.free_if_empty();
            return forgotten;
        }
        match mem::take(self) {
            Overlay::One(record) => Some(record),
            _ => None,
        }
    }

    /// Moves all records that do not count to `forgotten`.
    pub fn prune(&mut self, base: &Base, floor: Version, forgotten: &mut Vec<Record>) {
        let is_superseded = |it: &Record| base.supersedes(it.key(), it.version(), floor);
        match mem::take(self) {
            Overlay::Empty => {}
            Overlay::One(record) if is_superseded(&record) => forgotten.push(record),
            Overlay::One(record) => *self = Overlay::One(record),
            Overlay::Many(mut map) => {
                forgotten.extend(map.remove_if(is_superseded));
                *self = Overlay::Many(map);
                self.free_if_empty();
            }
        }
    }

    fn free_if_empty(&mut self) {
        if let Overlay::Many(map) = self
            && map.is_empty()
        {
            *self = Overlay::Empty;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: &[u8], version: u64) -> Record {
        Record::new(Version(version), key, None)
    }

    fn held(overlay: &Overlay) -> Vec<(Vec<u8>, u64)> {
        let pairs = overlay.iter().map(|record| (record.key().to_vec(), record.version().0));
        let mut pairs: Vec<_> = pairs.collect();
        pairs.sort_unstable();
        pairs
    }

    #[test]
    fn an_overlay_takes_16_bytes_and_an_emptied_one_holds_no_memory() {
        assert_eq!(size_of::<Overlay>(), 16);
        let mut overlay = Overlay::default();
        assert_eq!(overlay.put(record(b"k", 5)), None);
        assert_eq!(overlay.put(record(b"k", 6)), Some(record(b"k", 5)));
        assert_eq!(overlay.forget(b"k", Version(5)), None);
        assert_eq!(overlay.forget(b"l", Version(9)), None);
        assert!(!overlay.is_empty());
        assert_eq!(overlay.forget(b"k", Version(6)), Some(record(b"k", 6)));
        assert!(overlay.is_empty() && held(&overlay).is_empty());
    }

    #[test]
    fn of_several_keys_each_has_its_newest_record() {
        let mut overlay = Overlay::default();
        assert_eq!([overlay.put(record(b"k", 5)), overlay.put(record(b"l", 7))], [None, None]);
        assert_eq!(overlay.put(record(b"l", 8)), Some(record(b"l", 7)));
        assert_eq!(held(&overlay), [(b"k".to_vec(), 5), (b"l".to_vec(), 8)]);
        assert_eq!(overlay.forget(b"k", Version(9)), Some(record(b"k", 5)));
        assert_eq!(overlay.get(b"l"), Some(&record(b"l", 8)));
        assert_eq!(overlay.forget(b"l", Version(8)), Some(record(b"l", 8)));
        assert!(overlay.is_empty());
    }

    #[test]
    fn what_the_base_or_the_floor_supersedes_is_pruned() {
        let base = Base::from(Map::from_iter([record(b"k", 5)]));
        for others in [0, 1, 3] {
            for (key, version, goes) in
                [(b"k", 5, true), (b"k", 6, false), (b"l", 3, true), (b"l", 4, false)]
            {
                let mut overlay = Overlay::default();
                overlay.put(record(key, version));
                for other in 0..others {
                    overlay.put(record(&[b'o', other], 9));
                }
                let mut forgotten = Vec::new();
                overlay.prune(&base, Version(3), &mut forgotten);
                assert_eq!(forgotten, if goes { vec![record(key, version)] } else { Vec::new() });
                assert_eq!(overlay.get(key).is_none(), goes);
                assert_eq!(held(&overlay).len(), usize::from(others) + usize::from(!goes));
                assert_eq!(overlay.is_empty(), goes && others == 0);
            }
        }
    }
}
