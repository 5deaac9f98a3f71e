//! Lets the reply of a deferred read wait for the memory of its values.

use std::time::Duration;

use crate::clock::Now;
use crate::store::Store;
use crate::types::Reserved;

/// The wait of one client's loads.
#[derive(Debug, Default)]
pub(super) struct LoadGate {
    closed_since: Option<Now>,
}

impl LoadGate {
    /// Reserves the memory of a load. `None` if the load must wait.
    ///
    /// It cannot be refused: the writes beside its read are done. So it passes after half of the
    /// `timeout`, and further loads pass at once while that shortage lasts.
    pub fn admit(
        &mut self,
        store: &Store,
        bytes: usize,
        now: Now,
        timeout: Duration,
    ) -> Option<Reserved> {
        let bytes = bytes.min(store.read_load_max());
        if let Ok(reserved) = store.admit_load(bytes, true) {
            // A short load passes in any case, so it does not show that the shortage is over.
            self.closed_since.take_if(|_| reserved.bytes() > 0);
            return Some(reserved);
        }
        let waited = now.since(*self.closed_since.get_or_insert(now));
        (waited >= timeout / 2).then(|| store.working_memory().count(bytes))
    }
}
