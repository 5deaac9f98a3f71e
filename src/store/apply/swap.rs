//! SWAPDB. A key's database is a part of its stored name, so every key of both databases is
//! written anew, as RENAME would do it. WATCH, deadlines, waiting clients and followers of the
//! changes therefore need no rule of their own. The price is a visit to each key, which is bounded.
//!
//! As a rule the new records are made while readers still see the old ones. If both do not fit into
//! the memory, readers of the two databases wait, and each value is freed as soon as it has moved.

use std::collections::BTreeMap;

use nodesync_base::types::{Database, Failure, Outcome, Record, Rejected};
use nodesync_commands::{Event, Keyspace, SMALL_LEN_MAX};

use super::keyspace::BatchKeyspace;
use super::load_limit::loads_whole;
use crate::Stats;

/// The most keys of both databases. No other entry is applied for about a second.
const KEYS_MAX: u64 = 250_000;

/// The most bytes of their keys and values.
const BYTES_MAX: u64 = 256 << 20;

/// The work for one key.
const KEY_WORK: u64 = 16 << 10;

impl BatchKeyspace<'_> {
    /// Exchanges the keys of two databases atomically.
    pub fn swap_databases(&mut self, one: Database, other: Database) -> Outcome {
        if one == other {
            return Outcome::Done;
        }
        let sizes = [one, other].map(|database| self.accounting.totals_of(database).stats);
        let keys: u64 = sizes.iter().map(|size| size.keys).sum();
        let bytes: u64 = sizes.iter().map(|size| size.bytes).sum();
        if !may_swap(sizes) {
            return Outcome::Failed(Failure::TooLargeToSwap);
        }
        self.store.counters.count_work(keys * KEY_WORK + bytes);
        // A key whose deadline has passed stays behind, and the sweeper removes it.
        let live = [one, other].map(|it| self.view().live_records(it, self.accounting.time()));
        self.accounting.unnamed_bytes = live.iter().flatten().map(copied_bytes).sum();
        if !self.admits_copies(self.accounting.unnamed_bytes) {
            return self.swap_in_place([one, other], live);
        }
        let loaded = live.iter().flatten().filter(|it| loads_whole(it)).map(Record::value_weight);
        if loaded.sum::<usize>() as u64 > self.memory_limit.load_max() {
            return Rejected::TooMuchToLoad.into();
        }
        // By name: the order of the changes must be the same on every replica.
        let mut written = BTreeMap::new();
        for (records, to) in live.into_iter().zip([other, one]) {
            for held in records {
                let held = self.resident(held);
                let moved = self.moved_to(to, &held);
                written.insert(moved.share_key(), moved);
                let gone = Record::new(self.accounting.version, held.key(), None);
                written.entry(gone.share_key()).or_insert(gone);
            }
        }
        self.put_all(Event::SwapTo, written.into_values().collect());
        Outcome::Done
    }

    /// Swaps the `live` records of these databases without a copy of all values, if that fits.
    fn swap_in_place(&mut self, databases: [Database; 2], live: [Vec<Record>; 2]) -> Outcome {
        // A transaction keeps the old values until its end, and tiering would have to load all.
        let frees_values = self.stage.is_none() && !self.memory_limit.is_tiered();
        if !self.level.rules().swaps_in_place || !frees_values {
            return self.capacity().oom_outcome();
        }
        let pairs = pairs_by_name(live);
        let has_indexes = !self.store.metadata.catalog.get().is_empty();
        if !self.admits_copies(bytes_in_place(&pairs, has_indexes)) {
            return self.capacity().oom_outcome();
        }
        // A running snapshot would keep each old value.
        self.process().wait_for_snapshots();
        // A load may fail, and must not do so halfway.
        let load = |pair: Pair| pair.map(|held| held.map(|held| self.resident(held)));
        let pairs: Vec<Pair> = pairs.into_iter().map(load).collect();
        let store = self.store;
        let mut locked = store.slot_writer().lock_databases(databases);
        for pair in pairs {
            let written = [0, 1].map(|side| match (&pair[1 - side], &pair[side]) {
                (Some(arriving), _) => self.moved_to(databases[side], arriving),
                (None, Some(leaving)) => Record::new(self.accounting.version, leaving.key(), None),
                (None, None) => unreachable!("one of the databases has the name"),
            });
            for record in written {
                let replaced = locked.put(&record);
                store.due.note_record(&record);
                self.settle(Event::SwapTo, &record, replaced);
            }
        }
        Outcome::Done
    }

    /// The record of a key in another database.
    fn moved_to(&self, database: Database, held: &Record) -> Record {
        let name = database.qualify(plain_name(held));
        Record::with_value_of(held, self.accounting.version, &name, held.deadline())
    }
}

/// The records that one name has in the two databases. At least one exists.
type Pair = [Option<Record>; 2];

fn plain_name(record: &Record) -> &[u8] {
    Database::split(record.key()).1
}

/// Joins the records of two databases, in an order that is the same on every replica.
fn pairs_by_name(mut live: [Vec<Record>; 2]) -> Vec<Pair> {
    for records in &mut live {
        records.sort_unstable_by(|one, other| one.key().cmp(other.key()));
    }
    let [first, second] = live;
    let mut pairs = Vec::with_capacity(first.len().max(second.len()));
    let mut second = second.into_iter().peekable();
    for held in first {
        while let Some(earlier) = second.next_if(|it| plain_name(it) < plain_name(&held)) {
            pairs.push([None, Some(earlier)]);
        }
        let namesake = second.next_if(|it| plain_name(it) == plain_name(&held));
        pairs.push([Some(held), namesake]);
    }
    pairs.extend(second.map(|held| [None, Some(held)]));
    // Records of the same age share the allocator's pages. In this order whole pages become free,
    // which serve the new records even if their names put them into another size class.
    pairs.sort_by_cached_key(|pair| pair.iter().flatten().map(Record::version).min());
    pairs
}

/// The most memory that a swap in place adds. Like RENAME, it does not count the copy of one value:
/// memory stays free for that (`accounting/huge_values.rs`).
fn bytes_in_place(pairs: &[Pair], has_indexes: bool) -> u64 {
    // An index keeps its old documents until it has followed the entry, and a running build keeps
    // whole slots of database 0. Replicas differ in their builds, so any index counts as one.
    let kept_bytes = |held: &Record| {
        let may_be_kept = has_indexes && Database::split(held.key()).0 == Database::ZERO;
        if may_be_kept { copied_value_bytes(held) } else { 0 }
    };
    let mut lasting = 0;
    let mut second_copy_max = 0;
    for pair in pairs {
        lasting += pair.iter().flatten().map(kept_bytes).sum::<u64>();
        match pair {
            [Some(one), Some(other)] => {
                let shorter = copied_value_bytes(one).min(copied_value_bytes(other));
                second_copy_max = second_copy_max.max(shorter);
            }
            // It leaves a tombstone.
            _ => lasting += pair.iter().flatten().map(name_bytes).sum::<u64>(),
        }
    }
    lasting + second_copy_max
}

/// True unless databases of these sizes are too large.
pub(crate) fn may_swap([one, other]: [Stats; 2]) -> bool {
    one.keys + other.keys <= KEYS_MAX && one.bytes + other.bytes <= BYTES_MAX
}

/// The most memory for the new record and the tombstone of a key.
fn copied_bytes(held: &Record) -> u64 {
    copied_value_bytes(held) + 2 * name_bytes(held)
}

/// The most bytes of a value that its new record copies. It follows from the sizes alone, because
/// replicas differ in which values they could share.
fn copied_value_bytes(held: &Record) -> u64 {
    let weight = held.value_weight() as u64;
    if held.is_text() { weight } else { weight.min(SMALL_LEN_MAX) }
}

/// The memory of a record without its value.
fn name_bytes(held: &Record) -> u64 {
    held.key().len() as u64 + Record::OVERHEAD_BYTES
}
