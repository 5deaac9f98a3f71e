//! Clients use fields of a hash that have deadlines, in the seeds with the second repertoire.
//!
//! Each field is judged as a key with a deadline is. The fields of a hash come and go beside each
//! other, so the hash sometimes ends with its last field, and sometimes outlives them.

use crate::store::Store;
use crate::testing::sim::cluster::World;
use crate::testing::sim::workload::in_own_database;

impl World {
    /// A client uses a field with a deadline.
    pub fn use_fields(&mut self, client: usize) {
        let field = format!("f{}/{}", self.now.0 / 500_000, self.rng.below(3));
        let action = self.load.lease(&mut self.rng);
        self.send_requests(client, vec![(in_own_database(client, &field), action)], false);
    }

    /// True if no node holds a field with a deadline any more.
    pub fn all_fields_are_swept(&self) -> bool {
        let has_timed =
            |store: &Store| store.base_records().iter().any(|record| record.timed_hash().is_some());
        let mut processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        !self.plan.second_repertoire || !processes.any(|it| has_timed(&it.writer.store()))
    }
}
