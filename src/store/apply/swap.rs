//! SWAPDB. A key's database is a part of its stored name, so every key of both databases is
//! written anew, as RENAME would do it. WATCH, deadlines, waiting clients and followers of the
//! changes therefore need no rule of their own. The price is a visit to each key, which is bounded.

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
            return self.capacity().oom_outcome();
        }
        let loaded = live.iter().flatten().filter(|it| loads_whole(it)).map(Record::value_weight);
        if loaded.sum::<usize>() as u64 > self.memory_limit.load_max() {
            return Rejected::TooMuchToLoad.into();
        }
        let version = self.accounting.version;
        // By name: the order of the changes must be the same on every replica.
        let mut written = BTreeMap::new();
        for (records, to) in live.into_iter().zip([other, one]) {
            for held in records {
                let held = self.resident(held);
                let name = to.qualify(Database::split(held.key()).1);
                let moved = Record::with_value_of(&held, version, &name, held.deadline());
                written.insert(moved.share_key(), moved);
                let gone = Record::new(version, held.key(), None);
                written.entry(gone.share_key()).or_insert(gone);
            }
        }
        self.put_all(Event::SwapTo, written.into_values().collect());
        Outcome::Done
    }
}

/// True unless databases of these sizes are too large.
pub(crate) fn may_swap([one, other]: [Stats; 2]) -> bool {
    one.keys + other.keys <= KEYS_MAX && one.bytes + other.bytes <= BYTES_MAX
}

/// The most memory for the new record and the tombstone of a key. It follows from the sizes alone,
/// because replicas differ in which values they could share.
fn copied_bytes(held: &Record) -> u64 {
    let weight = held.value_weight() as u64;
    let value_bytes = if held.is_text() { weight } else { weight.min(SMALL_LEN_MAX) };
    value_bytes + 2 * (held.key().len() as u64 + Record::OVERHEAD_BYTES)
}
