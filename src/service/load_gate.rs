//! Lets the reply of a deferred read wait for the memory of its values.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Reserved;
use nodesync_store::Store;

/// The wait of one client's loads.
#[derive(Debug, Default)]
pub(super) struct LoadGate {
    closed_since: Option<Now>,
    /// The first and the latest of the refusals that follow each other.
    refused: Option<(Now, Now)>,
}

impl LoadGate {
    /// Reserves the memory of a load. `None` if the load must wait.
    ///
    /// Its read cannot be repeated: the writes beside it are done. So it passes after half of the
    /// `timeout`, if the process has memory. Further loads in that shortage do not wait again.
    pub fn admit(
        &mut self,
        store: &Store,
        bytes: usize,
        now: Now,
        timeout: Duration,
    ) -> Option<Reserved> {
        if let Ok(reserved) = store.memory.admit_load(bytes, true) {
            // A short load passes in any case, so it does not show that the shortage is over.
            if reserved.bytes() > 0 {
                *self = LoadGate::default();
            }
            return Some(reserved);
        }
        let waited = now.since(*self.closed_since.get_or_insert(now));
        let memory = store.working_memory();
        // Other loads may not have allocated their reserved bytes yet.
        let fits = || bytes <= memory.result_bytes_max(memory.used());
        if waited >= timeout / 2 && fits() {
            self.refused = None;
            return Some(memory.count(bytes));
        }
        let recent = self.refused.filter(|(_, latest)| now.since(*latest) < timeout);
        self.refused = Some((recent.map_or(now, |(first, _)| first), now));
        None
    }

    /// Notes that a load has waited since this time, even if others have passed meanwhile.
    pub fn count_wait_from(&mut self, since: Now) {
        self.closed_since = Some(self.closed_since.map_or(since, |it| it.min(since)));
    }

    /// True if loads have waited in vain for this long. Other clients may keep the memory for ever.
    pub fn is_overdue(&self, timeout: Duration) -> bool {
        self.refused.is_some_and(|(first, latest)| latest.since(first) >= timeout)
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::FreeMemory;
    use nodesync_store::Writer;

    use super::*;

    #[test]
    fn a_load_without_memory_is_overdue_after_the_timeout_and_a_later_one_waits_again() {
        let (store, timeout) = (Writer::default().store(), Duration::from_secs(10));
        let (memory, mut gate) = (store.working_memory(), LoadGate::default());
        memory.set_max(8 << 20);
        memory.set_gauge(Box::new(|| FreeMemory::exactly(8 << 20)));
        let _unread = memory.count(4 << 20);
        let overdue = [0, 9, 10, 11, 60].map(|seconds| {
            let now = Now(0) + Duration::from_secs(seconds);
            assert!(gate.admit(&store, 4 << 20, now, timeout).is_none());
            gate.is_overdue(timeout)
        });
        assert_eq!(overdue, [false, false, true, true, false]);
    }

    #[test]
    fn a_load_passes_after_half_of_the_timeout_although_others_have_overtaken_it() {
        let (store, timeout) = (Writer::default().store(), Duration::from_secs(10));
        let (memory, mut gate) = (store.working_memory(), LoadGate::default());
        let at = |seconds| Now(0) + Duration::from_secs(seconds);
        memory.set_max(8 << 20);
        memory.set_gauge(Box::new(|| FreeMemory::exactly(1 << 30)));
        let passes = [1, 4, 5].map(|seconds| {
            let _other = gate.admit(&store, 4 << 20, at(seconds), timeout).expect("memory is free");
            assert!(
                gate.admit(&store, 6 << 20, at(seconds), timeout).is_none(),
                "a new load waits"
            );
            gate.count_wait_from(at(0));
            gate.admit(&store, 6 << 20, at(seconds), timeout).is_some()
        });
        assert_eq!(passes, [false, false, true]);
    }
}
