//! The eventual writes that this node holds and that are not known to be in the log. Of each key it
//! holds the newest write, so a key that is written often takes the space of one write.
//!
//! Writes are numbered as they arrive. The ways into the log and to each peer keep a [`Cursor`],
//! the number up to which they have taken writes. The disk needs more: if a key is written again
//! and again, none of its writes would ever grow old enough to be written down. So a write that
//! replaces one that is not on the disk inherits its age.
//!
//! Each write comes and goes under the core's lock. In health it costs one place in a queue, and
//! one probe of a hash table each way.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::hash::BuildHasher;
use std::hint::black_box;

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use nodesync_base::types::{LoggedWrites, Version, Write};

use super::seq_queue::{KEEP, SeqQueue};

/// An arrival number: all writes that arrived before it were taken.
pub type Cursor = u64;

/// The memory of a write beside its key and value, in bytes: its share of the tables and its
/// allocations.
const OVERHEAD: usize = 200;

/// The number of stale versions up to which the heap is not rebuilt.
const GONE_MIN: usize = 64;

/// A write in the outbox.
#[derive(Clone, Debug)]
struct HeldWrite {
    write: Write,
    /// The arrival of the oldest write to this key since the key was last written to the disk.
    /// `None` if this write is on the disk.
    age: Option<Cursor>,
    /// The lowest version of the key that was held and is not in the log. The disk may still hold
    /// that write, and a restart would bring it back if this one is not on the disk.
    lowest: Version,
}

/// The entry of a key in the table. It has no copy of the key: the held write has one.
#[derive(Clone, Copy, Debug)]
struct KeyEntry {
    hash: u64,
    arrival: Cursor,
}

impl KeyEntry {
    /// True if it is the entry of `key`, which has this `hash`.
    fn is_of(&self, key: &[u8], hash: u64, held: &SeqQueue<HeldWrite>) -> bool {
        self.hash == hash && held.get(self.arrival).is_some_and(|held| held.write.key() == key)
    }
}

/// The newest write of each key that is not known to be in the log.
///
/// Invariant: a write's lowest version is in `stragglers`, or else no write that arrived before it
/// has a higher version. So the lowest of all is in `stragglers`, or is that of the first write.
#[derive(Clone, Debug)]
pub struct Outbox {
    /// The writes, by arrival.
    held: SeqQueue<HeldWrite>,
    /// The arrival of each key's write.
    arrivals: HashTable<KeyEntry>,
    hasher: FixedState,
    /// The number of writes that are not on the disk.
    unwritten: usize,
    /// No write that is not on the disk has an age, or an arrival, before this one.
    written_below: Cursor,
    /// The lowest versions that are out of the order of arrival, each with its arrival. Some are
    /// stale: their writes have left.
    stragglers: BinaryHeap<Reverse<(Version, Cursor)>>,
    /// The highest version since it was last empty.
    newest: Version,
    bytes: usize,
    next_arrival: Cursor,
}

impl Outbox {
    /// An empty outbox. `seed` keeps clients from choosing keys that collide in the table.
    pub fn new(seed: u64) -> Outbox {
        Outbox {
            held: SeqQueue::default(),
            arrivals: HashTable::new(),
            hasher: FixedState::with_seed(seed),
            unwritten: 0,
            written_below: 0,
            stragglers: BinaryHeap::new(),
            newest: Version::default(),
            bytes: 0,
            next_arrival: 0,
        }
    }

    /// The writes that arrived at or after `cursor`, in order of arrival.
    pub fn writes_from(&self, cursor: Cursor) -> impl Iterator<Item = &Write> {
        self.held.from(cursor).map(|(_, held)| &held.write)
    }

    /// Adds a write, unless a write to this key is held that is at least as new.
    pub fn insert(&mut self, write: &Write) {
        let (key, version, arrival) = (write.key(), write.version(), self.next_arrival);
        let hash = self.hasher.hash_one(key);
        let Outbox { arrivals, held, .. } = self;
        let replaced = match arrivals.entry(hash, |it| it.is_of(key, hash, held), |it| it.hash) {
            Entry::Vacant(entry) => {
                entry.insert(KeyEntry { hash, arrival });
                None
            }
            Entry::Occupied(mut entry) => {
                let former = entry.get().arrival;
                if held.get(former).is_some_and(|held| held.write.version() >= version) {
                    return;
                }
                entry.get_mut().arrival = arrival;
                self.remove(former)
            }
        };
        let (age, lowest) = replaced.map_or((None, version), |it| (it.age, it.lowest));
        self.held
            .push(arrival, HeldWrite { write: write.clone(), age: age.or(Some(arrival)), lowest });
        self.next_arrival += 1;
        self.unwritten += 1;
        self.bytes += size(write);
        // One stamper's versions rise, so most writes need no place in the heap.
        if lowest < self.newest {
            self.note_straggler(lowest, arrival);
        }
        self.newest = self.newest.max(version);
    }

    fn note_straggler(&mut self, lowest: Version, arrival: Cursor) {
        let Outbox { stragglers, held, .. } = self;
        stragglers.push(Reverse((lowest, arrival)));
        if stragglers.len() > 2 * held.len() + GONE_MIN {
            let lowest = |(arrival, held): (Cursor, &HeldWrite)| Reverse((held.lowest, arrival));
            *stragglers = held.from(0).map(lowest).collect();
        }
    }

    /// Removes writes that are committed, and older ones to their keys.
    pub fn settle(&mut self, writes: &LoggedWrites) {
        // As a rule the first writes leave. In this pass their cache misses overlap.
        let first = self.writes_from(0).take(writes.iter().len());
        black_box(first.fold(0, |sum, write| sum ^ write.touch_rest()));
        for write in writes.iter() {
            if self.held.is_empty() {
                return;
            }
            self.settle_key(write.key(), write.version());
        }
    }

    /// Takes in that the log has committed this version of a key.
    fn settle_key(&mut self, key: &[u8], committed: Version) {
        let hash = self.hasher.hash_one(key);
        let Outbox { arrivals, held, .. } = self;
        let Ok(entry) = arrivals.find_entry(hash, |it| it.is_of(key, hash, held)) else { return };
        let arrival = entry.get().arrival;
        let held = held.get_mut(arrival).expect("the entry was found by its write");
        if held.write.version() > committed {
            if held.lowest < committed {
                held.lowest = committed;
                self.note_straggler(committed, arrival);
            }
            return;
        }
        entry.remove();
        self.remove(arrival);
        if self.held.is_empty() {
            self.newest = Version::default();
            self.stragglers.clear();
            self.stragglers.shrink_to(KEEP);
            self.arrivals.shrink_to(KEEP, |it| it.hash);
        }
    }

    /// The writes that arrived at or after `cursor`, in order of arrival, up to about `bytes_max`
    /// but at least one; moves the cursor behind them. Stops before a write that `may_leave`
    /// refuses.
    pub fn take(
        &self,
        cursor: &mut Cursor,
        bytes_max: usize,
        may_leave: impl Fn(Version) -> bool,
    ) -> Vec<&Write> {
        let mut writes = Vec::new();
        let mut bytes = 0;
        for (arrival, HeldWrite { write, .. }) in self.held.from(*cursor) {
            let size = size(write);
            let is_full = !writes.is_empty() && bytes + size > bytes_max;
            if is_full || !may_leave(write.version()) {
                *cursor = arrival;
                return writes;
            }
            bytes += size;
            writes.push(write);
        }
        *cursor = self.next_arrival;
        writes
    }

    /// The writes that are not on the disk and whose age lies before `end`. They count as written.
    pub fn take_unwritten(&mut self, end: Cursor) -> Vec<Write> {
        let mut due = Vec::new();
        if end <= self.written_below {
            return due;
        }
        // A write that has inherited its age may have arrived after `end`.
        for held in self.held.iter_mut_from(self.written_below) {
            if held.age.take_if(|age| *age < end).is_some() {
                due.push(held.write.clone());
            }
        }
        self.written_below = end;
        self.unwritten -= due.len();
        due
    }

    /// All writes in the order of their arrival. They count as written.
    pub fn take_all(&mut self) -> Vec<Write> {
        self.take_unwritten(self.end());
        self.writes_from(0).cloned().collect()
    }

    /// The number of writes held that are not on the disk.
    pub fn unwritten(&self) -> usize {
        self.unwritten
    }

    /// True if a write held is on the disk.
    pub fn is_written(&self) -> bool {
        self.held.len() > self.unwritten
    }

    /// True if a write arrived at or after `cursor`.
    pub fn has_news(&self, cursor: Cursor) -> bool {
        self.held.from(cursor).next().is_some()
    }

    /// The number of the next arrival.
    pub fn end(&self) -> Cursor {
        self.next_arrival
    }

    /// The number of the write that was held longest.
    pub fn first(&self) -> Option<Cursor> {
        self.held.first()
    }

    /// The lowest version that is held, or may be held after a restart.
    pub fn oldest(&mut self) -> Option<Version> {
        let Outbox { stragglers, held, .. } = self;
        while let Some(Reverse((lowest, arrival))) = stragglers.peek()
            && held.get(*arrival).is_none_or(|held| held.lowest != *lowest)
        {
            stragglers.pop();
        }
        self.bounds().map(|(oldest, _)| oldest)
    }

    /// Two versions between which those of all its writes lie. The lower one may be too low until
    /// the next call of [`Outbox::oldest`].
    pub fn bounds(&self) -> Option<(Version, Version)> {
        let first = self.held.get(self.held.first()?)?.lowest;
        let oldest = self.stragglers.peek().map_or(first, |Reverse((it, _))| first.min(*it));
        Some((oldest, self.newest))
    }

    /// The number of writes held.
    pub fn len(&self) -> usize {
        self.held.len()
    }

    /// True if no write is held.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// The size of all writes held, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Removes a write from the queue and from the counts. The caller changes its key's entry.
    fn remove(&mut self, arrival: Cursor) -> Option<HeldWrite> {
        let held = self.held.remove(arrival)?;
        self.bytes -= size(&held.write);
        self.unwritten -= usize::from(held.age.is_some());
        Some(held)
    }
}

/// The size of writes in an outbox, in bytes.
pub fn size_of(writes: &[Write]) -> usize {
    writes.iter().map(size).sum()
}

/// The space that one write takes in an outbox, in bytes.
pub fn size(write: &Write) -> usize {
    OVERHEAD + write.key().len() + write.value().map_or(0, |value| value.len())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use nodesync_base::rng::Rng;
    use proptest::prelude::*;

    use super::*;

    fn write(key: u8, version: u64) -> Write {
        let value = [version as u8];
        let value = (!version.is_multiple_of(3)).then_some(&value[..]);
        Write::new(Version(version), &[key], value)
    }

    fn held(outbox: &Outbox) -> Vec<(u8, u64)> {
        let writes = outbox.take(&mut 0, usize::MAX, |_| true);
        writes.iter().map(|write| (write.key()[0], write.version().0)).collect()
    }

    #[test]
    fn of_each_key_the_newest_write_is_held_where_it_arrived() {
        let mut outbox = Outbox::new(1);
        outbox.insert(&write(1, 10));
        outbox.insert(&write(2, 11));
        outbox.insert(&write(1, 12));
        outbox.insert(&write(1, 12));
        outbox.insert(&write(2, 5));
        assert_eq!(held(&outbox), [(2, 11), (1, 12)]);
    }

    #[test]
    fn a_replaced_write_counts_until_the_log_has_a_newer_one() {
        let mut outbox = Outbox::new(1);
        outbox.insert(&write(1, 10));
        outbox.insert(&write(2, 11));
        outbox.insert(&write(1, 12));
        // The disk may hold version 10, and the node may lose version 12.
        assert_eq!(outbox.oldest(), Some(Version(10)));
        outbox.settle(&[write(1, 10)].into());
        assert_eq!(outbox.oldest(), Some(Version(10)));
        outbox.insert(&write(1, 14));
        outbox.settle(&[write(1, 12)].into());
        assert_eq!(outbox.oldest(), Some(Version(11)));
        outbox.settle(&[write(2, 11)].into());
        assert_eq!(outbox.oldest(), Some(Version(12)));
        outbox.settle(&[write(1, 14)].into());
        assert_eq!(outbox.oldest(), None);
    }

    #[test]
    fn a_write_takes_over_the_age_of_one_that_is_not_on_the_disk() {
        let mut outbox = Outbox::new(1);
        outbox.insert(&write(1, 1));
        let end = outbox.end();
        outbox.insert(&write(1, 2));
        outbox.insert(&write(2, 4));
        assert_eq!(outbox.take_unwritten(end), [write(1, 2)]);
        assert!(outbox.is_written());
        outbox.insert(&write(1, 5));
        assert!(outbox.take_unwritten(end).is_empty() && !outbox.is_written());
        assert_eq!(outbox.take_unwritten(outbox.end()), [write(2, 4), write(1, 5)]);
        outbox.insert(&write(1, 7));
        outbox.settle(&[write(1, 7)].into());
        assert_eq!(outbox.take_all(), [write(2, 4)]);
        outbox.settle(&[write(2, 4)].into());
        assert!(!outbox.is_written() && outbox.unwritten() == 0);
    }

    #[test]
    fn settling_removes_what_is_not_newer() {
        let mut outbox = Outbox::new(1);
        for version in 1..=3 {
            outbox.insert(&write(version, version.into()));
        }
        outbox.settle(&[write(1, 1), write(2, 9), write(3, 2), write(4, 4)].into());
        assert_eq!(held(&outbox), [(3, 3)]);
        outbox.settle(&[write(3, 3)].into());
        assert!(outbox.is_empty());
        assert_eq!((outbox.bytes(), outbox.oldest()), (0, None));
    }

    #[test]
    fn cursors_take_everything_once_by_the_bytes_and_stop_where_they_must() {
        let mut outbox = Outbox::new(1);
        for key in 1..=4 {
            outbox.insert(&write(key, key.into()));
        }
        let mut cursor = 0;
        assert_eq!(outbox.take(&mut cursor, 2 * (OVERHEAD + 2), |_| true).len(), 2);
        assert!(outbox.take(&mut cursor, 1, |version| version < Version(3)).is_empty());
        assert_eq!(outbox.take(&mut cursor, 1, |_| true).len(), 1);
        assert!(outbox.has_news(cursor));
        assert_eq!(outbox.take(&mut cursor, 1000, |_| true).len(), 1);
        assert!(!outbox.has_news(cursor));
        outbox.insert(&write(1, 9));
        assert_eq!(outbox.take(&mut cursor, 1000, |_| true), [&write(1, 9)]);
    }

    /// The state of one key in the model of an outbox.
    #[derive(Clone, Copy)]
    struct ModelKey {
        version: u64,
        lowest: u64,
        age: Option<Cursor>,
    }

    #[test]
    fn the_oldest_version_and_the_unwritten_writes_are_those_of_a_model() {
        let mut rng = Rng::new(5);
        let mut outbox = Outbox::new(1);
        let mut model: BTreeMap<u8, ModelKey> = BTreeMap::new();
        for step in 10..20_000 {
            // Half of the versions rise, as those of one stamper do.
            let (key, version) = (rng.below(6) as u8, step - rng.below(2) * rng.below(10));
            match rng.below(9) {
                0..4 => {
                    let new = ModelKey { version, lowest: version, age: Some(outbox.end()) };
                    let old = model.entry(key).or_insert(new);
                    if old.version < version {
                        *old = ModelKey { version, lowest: old.lowest, age: old.age.or(new.age) };
                    }
                    outbox.insert(&write(key, version));
                }
                4..8 => {
                    model.retain(|it, held| *it != key || held.version > version);
                    model.entry(key).and_modify(|held| held.lowest = held.lowest.max(version));
                    outbox.settle(&[write(key, version)].into());
                }
                _ => {
                    let end = outbox.end().saturating_sub(rng.below(6));
                    let due = model.iter_mut().filter_map(|(key, held)| {
                        held.age.take_if(|age| *age < end).map(|_| write(*key, held.version))
                    });
                    let mut taken = outbox.take_unwritten(end);
                    taken.sort_by_key(|write| write.key()[0]);
                    assert_eq!(taken, Vec::from_iter(due));
                }
            }
            let oldest = model.values().map(|held| Version(held.lowest)).min();
            assert!(outbox.bounds().map(|(lower, _)| lower) <= oldest);
            assert_eq!(outbox.clone().oldest(), oldest);
            let unwritten = model.values().filter(|held| held.age.is_some()).count();
            assert_eq!((outbox.len(), outbox.unwritten()), (model.len(), unwritten));
            assert_eq!(outbox.arrivals.len(), model.len());
        }
    }

    #[test]
    fn a_key_that_is_written_all_the_time_takes_bounded_memory() {
        let mut outbox = Outbox::new(1);
        for version in 1..1_000 {
            outbox.insert(&write(1, version));
            assert!(outbox.stragglers.len() <= 2 + GONE_MIN);
        }
        assert_eq!((outbox.len(), outbox.oldest()), (1, Some(Version(1))));
    }

    proptest! {
        #[test]
        fn the_order_and_number_of_arrivals_do_not_matter(
            writes in prop::collection::vec((0..4_u8, 1..40_u64), 1..30), seed in any::<u64>(),
        ) {
            let mut shuffled = writes.clone();
            let mut rng = Rng::new(seed);
            for at in 0..writes.len() {
                shuffled.swap(at, rng.below(writes.len() as u64) as usize);
                shuffled.push(writes[rng.below(writes.len() as u64) as usize]);
            }
            let newest = |writes: &[(u8, u64)]| {
                let mut outbox = Outbox::new(1);
                for &(key, version) in writes {
                    outbox.insert(&write(key, version));
                }
                let mut held = held(&outbox);
                held.sort_unstable();
                (held, outbox.bytes())
            };
            prop_assert_eq!(newest(&writes), newest(&shuffled));
        }
    }
}
