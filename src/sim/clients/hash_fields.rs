//! Clients use fields of a hash that have deadlines, in runs with
//! [`Feature::FieldExpiry`](crate::features::Feature::FieldExpiry).
//!
//! Each field is judged as a key with a deadline is. The fields of a hash come and go beside each
//! other, so the hash sometimes ends with its last field, and sometimes outlives them.

use super::handle::Clients;
use crate::linearizability::Action;
use crate::state::in_own_database;

impl Clients<'_> {
    /// A client uses a field with a deadline.
    pub(super) fn use_fields(&mut self, client: usize) {
        let own_time = self.scheduler.now().0 / 500_000;
        let number = self.rng.below(4);
        let field = format!("f{own_time}/{number}");
        // Every other hash has a counter, which has no deadline.
        let action = match number == 0 && own_time.is_multiple_of(2) {
            true => Action::Increment(1),
            false => self.load.lease(self.rng),
        };
        self.send_requests(client, vec![(in_own_database(client, &field), action)], false);
    }
}
