//! Clients use fields of a hash that have deadlines, in runs with [`Feature::FieldExpiry`].
//!
//! Each field is judged as a key with a deadline is. The fields of a hash come and go beside each
//! other, so the hash sometimes ends with its last field, and sometimes outlives them.

use nodesync_base::types::Record;
use nodesync_store::Store;

use crate::features::Feature;
use crate::linearizability::Action;
use crate::state::in_own_database;
use crate::world::World;

impl World {
    /// A client uses a field with a deadline.
    pub fn use_fields(&mut self, client: usize) {
        let own_time = self.scheduler.now().0 / 500_000;
        let number = self.rng.below(4);
        let field = format!("f{own_time}/{number}");
        // Every other hash has a counter, which has no deadline.
        let action = match number == 0 && own_time.is_multiple_of(2) {
            true => Action::Increment(1),
            false => self.load.lease(&mut self.rng),
        };
        self.send_requests(client, vec![(in_own_database(client, &field), action)], false);
    }

    /// Counts the hashes with expiring fields that a node's latest entry has written.
    pub fn count_expiring_fields(&mut self, node: usize) {
        let Some(process) = &self.nodes[node].process else { return };
        if !self.plan.has(Feature::FieldExpiry) || self.nemesis.is_calm() {
            return;
        }
        let store = process.writer.store();
        for change in process.writer.changes() {
            if store
                .overlays()
                .newest(&change.key)
                .is_some_and(|record| record.has_field_expiries())
            {
                self.coverage.exercise(Feature::FieldExpiry);
            }
        }
    }

    /// True if no node holds a field with a deadline any more.
    pub fn all_fields_are_swept(&self) -> bool {
        let has_timed =
            |store: &Store| store.slots.base_records().iter().any(Record::has_field_expiries);
        let mut processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        !self.plan.has(Feature::FieldExpiry) || !processes.any(|it| has_timed(&it.writer.store()))
    }
}
