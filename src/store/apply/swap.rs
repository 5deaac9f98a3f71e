//! SWAPDB. A key's database is a part of its stored name, so every key of both databases is
//! written anew, as RENAME would do it. WATCH, deadlines, waiting clients and followers of the
//! changes therefore need no rule of their own. The price is a visit to each key, which is bounded.
//!
//! As a rule the new records are made while readers still see the old ones. If both do not fit into
//! the memory, readers of the two databases wait, and each value is freed as soon as it has moved.

use nodesync_base::allocations;
use nodesync_base::types::{Database, Failure, Outcome, Record, Rejected, UnixTime};
use nodesync_commands::{Delta, Event, Keyspace, SMALL_LEN_MAX};

use super::capacity::COPIES_MIN;
use super::keyspace::BatchKeyspace;
use super::load_limit::loads_whole;
use crate::Stats;

/// The most keys of both databases. No other entry is applied for about a second.
const KEYS_MAX: u64 = 250_000;

/// The most bytes of their keys and values.
const BYTES_MAX: u64 = 256 << 20;

/// The work for one key.
const KEY_WORK: u64 = 16 << 10;

/// The memory for one key in the lists of the swap itself. A write may take as much for all keys
/// however full the process is.
const LIST_BYTES_PER_KEY: u64 = 16;
const _: () = assert!(KEYS_MAX * LIST_BYTES_PER_KEY <= COPIES_MIN / 4);

/// About the slots and tables that a database gets with its first keys.
const DATABASE_BYTES: u64 = 3 << 20;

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
        if let Some(Err(refusal)) = self.quotas().map(|it| it.admit_swap(one, other)) {
            return refusal.into();
        }
        self.store.counters.count_work(keys * KEY_WORK + bytes);
        allocations::admit(keys * LIST_BYTES_PER_KEY);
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
        let pairs = pairs_by_name(live);
        self.let_indexes_give_way([one, other]);
        let delta = self.delta_of_swap([one, other]);
        self.with_lists(Writes::of(&pairs), self.accounting.unnamed_bytes, |keys| {
            let mut written = Vec::with_capacity(2 * pairs.len());
            for pair in pairs {
                let pair = keys.loaded(pair);
                written.extend(keys.swapped([one, other], pair));
            }
            // By name: the order of the changes must be the same on every replica.
            written.sort_unstable_by(|one, other| one.key().cmp(other.key()));
            keys.with_delta(delta, |keys| _ = keys.put_all(Event::SwapTo, written));
        });
        Outcome::Done
    }

    /// Swaps the `live` records of these databases without a copy of all values, if that fits.
    fn swap_in_place(&mut self, databases: [Database; 2], live: [Vec<Record>; 2]) -> Outcome {
        // A transaction keeps the old values until its end, and tiering would have to load all.
        let frees_values = self.stage.is_none() && !self.memory_limit.is_tiered();
        if !self.level.rules().swaps_in_place || !frees_values {
            return self.capacity().oom_outcome();
        }
        let mut pairs = pairs_by_name(live);
        let has_indexes = !self.store.metadata.catalog.get().is_empty();
        let bytes = bytes_in_place(&pairs, has_indexes);
        // A short swap stays within the margin of a process.
        let exceeds_process = self.level.rules().counts_tables_of_swap
            && bytes > COPIES_MIN / 4
            && !self.capacity().fits_process(bytes + bytes / 4 + DATABASE_BYTES);
        if exceeds_process || !self.admits_copies(bytes) {
            return self.capacity().oom_outcome();
        }
        // Records of the same age share the allocator's pages. In this order whole pages become
        // free, which serve the new records even if their names put them into another size class.
        let age =
            |pair: &Pair| pair.iter().flatten().map(Record::version).min().unwrap_or_default();
        pairs.sort_by_cached_key(age);
        self.let_indexes_give_way(databases);
        // A running snapshot would keep each old value.
        self.process().wait_for_snapshots();
        // A load may fail, and must not do so halfway.
        let pairs: Vec<Pair> = pairs.into_iter().map(|pair| self.loaded(pair)).collect();
        let (writes, delta) = (Writes::of(&pairs), self.delta_of_swap(databases));
        let swap = |keys: &mut Self| {
            let store = keys.store;
            let mut locked = store.slot_writer().lock_databases(databases);
            for pair in pairs {
                for record in keys.swapped(databases, pair) {
                    let replaced = locked.put(&record);
                    store.due.note_record(&record);
                    keys.settle(Event::SwapTo, &record, replaced);
                }
            }
        };
        self.with_lists(writes, bytes, |keys| keys.with_delta(delta, swap));
        Outcome::Done
    }

    /// The swap for replicas of Redis, if the node feeds any. Call it before the swap.
    fn delta_of_swap(&self, databases: [Database; 2]) -> Option<Delta> {
        if !self.wants_delta() {
            return None;
        }
        let mut expired = Vec::new();
        for database in databases {
            let all = self.view().live_records(database, UnixTime(0));
            allocations::admit_briefly(size_of_val(&all[..]) as u64);
            let ended = all.iter().filter(|record| !record.is_live(self.accounting.time()));
            expired.extend(ended.map(|record| Box::from(record.key())));
        }
        expired.sort_unstable();
        expired.shrink_to_fit();
        Some(Delta::Swap { databases, expired })
    }

    /// Empties the indexes, unless the process can hold their old documents beside the new ones.
    fn let_indexes_give_way(&mut self, databases: [Database; 2]) {
        let (store, process) = (self.store, self.process());
        let copy_bytes = self.accounting.unnamed_bytes as usize;
        let Some(changes) = self.purpose.changes_mut() else { return };
        // A build takes the free memory as it finds it, so no measurement holds beside one.
        let is_short = || {
            store.indexes.count_building() > 0
                || !store.working_memory().may_overdraw(2 * copy_bytes)
        };
        if databases.contains(&Database::ZERO) && changes.indexes.is_active() && is_short() {
            let is_read = changes.indexes.empty_indexes(store);
            process.wait_for_readers(&is_read);
        }
    }

    /// Runs a swap that allocates the `needed` bytes. The lists of changed keys get only the memory
    /// that is left beside those, and otherwise do without these writes.
    fn with_lists(&mut self, writes: Writes, needed: u64, swap: impl FnOnce(&mut Self)) {
        let (Writes { count, names_len }, needed) = (writes, needed as usize);
        self.accounting.changed_keys.take_if(|it| !it.try_reserve(count, names_len, needed));
        // The reserved list of changed keys is not resident yet.
        let needed = needed + self.accounting.changed_keys.as_ref().map_or(0, |_| names_len);
        let Some(changes) = self.purpose.changes_mut() else { return swap(self) };
        if changes.is_closed || changes.try_reserve(count, names_len, needed) {
            return swap(self);
        }
        // SWAPDB has no keyspace notifications, so none is lost. Later commands may have some.
        changes.close();
        swap(self);
        if let Some(changes) = self.purpose.changes_mut() {
            changes.is_closed = changes.has_lost_notifications;
        }
    }

    /// The records of a pair with their values.
    fn loaded(&self, pair: Pair) -> Pair {
        pair.map(|held| {
            let held = held?;
            allocations::admit(if held.is_stub() { held.value_weight() as u64 } else { 0 });
            Some(self.resident(held))
        })
    }

    /// The new records of a name in both databases.
    fn swapped(&mut self, databases: [Database; 2], pair: Pair) -> [Record; 2] {
        // The old record shares all pages with the new one, so it is cheap to free. If it waited
        // for another thread, each name would be in memory a third time.
        for held in pair.iter().flatten().filter(|held| held.is_large_object()) {
            self.count_built(held.value_weight() as u64);
        }
        [0, 1].map(|side| match (&pair[1 - side], &pair[side]) {
            (Some(arriving), _) => self.moved_to(databases[side], arriving),
            (None, Some(leaving)) => Record::new(self.accounting.version, leaving.key(), None),
            (None, None) => unreachable!("one of the databases has the name"),
        })
    }

    /// The record of a key in another database.
    fn moved_to(&self, database: Database, held: &Record) -> Record {
        let name = database.qualify(plain_name(held));
        Record::with_value_of(held, self.accounting.version, &name, held.deadline())
    }
}

/// The records that one name has in the two databases. At least one exists.
type Pair = [Option<Record>; 2];

/// The records that a swap writes: one in each database for each name.
#[derive(Clone, Copy)]
struct Writes {
    count: usize,
    /// At least the total length of their stored names.
    names_len: usize,
}

impl Writes {
    fn of(pairs: &[Pair]) -> Writes {
        let name_len =
            |pair: &Pair| pair.iter().flatten().next().map_or(0, |it| plain_name(it).len());
        let names_len: usize = pairs.iter().map(|it| name_len(it) + Database::PREFIX_LEN).sum();
        Writes { count: 2 * pairs.len(), names_len: 2 * names_len }
    }
}

fn plain_name(record: &Record) -> &[u8] {
    Database::split(record.key()).1
}

/// Joins the records of two databases, in an order that is the same on every replica.
fn pairs_by_name(mut live: [Vec<Record>; 2]) -> Vec<Pair> {
    for records in &mut live {
        records.sort_unstable_by(|one, other| one.key().cmp(other.key()));
    }
    let [first, second] = live;
    let is_lone = |it: &&Record| first.binary_search_by_key(&plain_name(it), plain_name).is_err();
    let mut pairs = Vec::with_capacity(first.len() + second.iter().filter(is_lone).count());
    let mut second = second.into_iter().peekable();
    for held in first {
        while let Some(earlier) = second.next_if(|it| plain_name(it) < plain_name(&held)) {
            pairs.push([None, Some(earlier)]);
        }
        let namesake = second.next_if(|it| plain_name(it) == plain_name(&held));
        pairs.push([Some(held), namesake]);
    }
    pairs.extend(second.map(|held| [None, Some(held)]));
    pairs
}

/// The most memory that a swap in place adds. Like RENAME, it does not count the copy of one value:
/// memory stays free for that (`accounting/huge_values.rs`).
fn bytes_in_place(pairs: &[Pair], has_indexes: bool) -> u64 {
    // An index may keep its old documents until it has followed the entry. Their names do not
    // count: the index gives way if the process lacks the memory.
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
