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
    /// `timeout`, if the process has room. Further loads in that shortage do not wait again.
    pub fn admit(
        &mut self,
        store: &Store,
        bytes: usize,
        now: Now,
        timeout: Duration,
    ) -> Option<Reserved> {
        if let Ok(reserved) = store.admit_load(bytes, true) {
            // A short load passes in any case, so it does not show that the shortage is over.
            self.closed_since.take_if(|_| reserved.bytes() > 0);
            return Some(reserved);
        }
        let waited = now.since(*self.closed_since.get_or_insert(now));
        let memory = store.working_memory();
        // Other loads may not have allocated their reserved bytes yet.
        let fits = || bytes <= memory.result_bytes_max(memory.used());
        (waited >= timeout / 2 && fits()).then(|| memory.count(bytes))
    }
}
