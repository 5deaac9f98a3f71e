//! The records as a command of a batch reads them: with the writes of its own transaction.

use std::sync::Arc;

use nodesync_base::types::{
    Database, EvictionPolicy, Failure, Outcome, Record, UnixTime, WorkingMemory,
};
use nodesync_commands::{Command, Find, Headroom, Ran, Records, unless_expired};

use super::packed_names::pack_in_entry;
use super::walk::Walk;
use crate::apply::keyspace::BatchKeyspace;
use crate::records::entropy::random;

/// The longest walk of KEYS or SCAN in a transaction: about a second, over some millions of names.
const WALK_WORK_MAX: u64 = 4_000_000_000;

impl Records for BatchKeyspace<'_> {
    fn now(&self) -> UnixTime {
        self.accounting.time()
    }

    fn time_of_fields(&self) -> UnixTime {
        self.accounting.time_of_fields()
    }

    fn find(&self, key: &[u8]) -> Option<Record> {
        self.live(key).map(|record| self.resident(record))
    }

    fn see_stored<T>(&self, key: &[u8], see: impl FnOnce(Option<&Record>) -> T) -> T {
        see(self.live(key).as_ref())
    }

    fn see_all_stored(&self, keys: &[&[u8]], mut see: impl FnMut(Option<&Record>)) {
        keys.iter().for_each(|key| see(self.live(key).as_ref()));
    }

    fn see<T>(&self, key: &[u8], see: impl FnOnce(Option<&Record>) -> T) -> T {
        see(self.find(key).as_ref())
    }

    fn see_all(&self, keys: &[&[u8]], mut see: impl FnMut(Option<&Record>)) {
        keys.iter().for_each(|key| see(self.find(key).as_ref()));
    }

    fn see_dependent(&self, _: &[u8], _: bool, read: &dyn Fn(Find<'_>) -> Ran) -> Ran {
        let time = self.time_of_fields();
        read(&mut |key, field| Ok(unless_expired(self.find(key).as_ref(), field, time)))
    }

    fn read_linked(&self, command: &Command<'_>) -> Ran {
        Ok(command.follow_links(&mut |step| step.read(self)))
    }

    fn scan(&self, command: &Command<'_>) -> Outcome {
        match (command.without_database(), Walk::new(command, false, self.now())) {
            // No other entry is applied meanwhile.
            (_, Some(mut walk)) => {
                let outcome = self.view().walk(&mut walk, WALK_WORK_MAX);
                let outcome = outcome.unwrap_or(Outcome::Failed(Failure::TooManyNames));
                // A script copies the names into its own memory, which has a limit.
                if !self.purpose.is_apply() {
                    return outcome;
                }
                pack_in_entry(outcome, self.store.working_memory())
            }
            ((database, Command::RandomKey(_)), _) => self.view().random_key(database),
            // Only the client's own node wants this outcome, so replicas may differ in it.
            ((database, _), _) if command.is_eventual_size() && self.store.slots.overlaid() > 0 => {
                Outcome::Integer(self.store.overlays().count_keys(database, true).cast_signed())
            }
            ((database, _), _) => {
                Outcome::Integer(self.accounting.totals_of(database).stats.keys.cast_signed())
            }
        }
    }

    fn states(&self, keys: &[&[u8]]) -> Outcome {
        self.view().states(keys)
    }

    fn eviction_policy(&self, database: Database) -> EvictionPolicy {
        self.store.metadata.policies.of(database)
    }

    fn random(&self) -> u64 {
        random()
    }

    fn node_memory(&self) -> &Arc<WorkingMemory> {
        self.store.working_memory()
    }

    fn headroom(&self) -> Headroom {
        Headroom(self.store.memory.measured_headroom().0.min(self.headroom.0))
    }

    fn count_read_work(&self, work: u64) {
        self.add_work(work);
    }
}
