//! Refuses a write on a stage before it copies more pages than there is memory for.
//!
//! The store keeps its version of a value while a stage changes it, so one scattered write may copy
//! the whole value. Two kinds of stages run before any admission:
//!
//! - **A dry run** counts the copies of each write after it (`dry_run.rs`), and a process may not
//!   live that long. So the same figure is foreseen here. It follows from the replicated state
//!   alone, because it decides the results of entries.
//! - **An optimistic transaction** knows no limit of the log, and measures the process. Its copies
//!   may take half of the free memory: the writer makes them again while the stage still exists.

use nodesync_base::types::{CHUNKED_LEN_MIN, Failure, Record};
use nodesync_commands::{Edit, Headroom, Removal};

use super::capacity::COPIES_MIN;
use super::throttle::ProcessMemory;

/// The copied bytes for each change of a string: all of a short one, or a chunk of a long one.
pub(crate) const COPY_PER_EDIT: u64 = 32 << 10;
const _: () = assert!(CHUNKED_LEN_MIN as u64 <= COPY_PER_EDIT);

/// A write may always copy this much. The process is measured once for as many bytes.
const SMALL_COPY_BYTES: u64 = 2 << 20;

/// The foreseen weight of a set exceeds the real one by at most this much.
const ROUNDING_BYTES: u64 = 2;

/// The bound on the pages that the writes on a stage copy.
#[derive(Clone, Copy, Default)]
pub(crate) enum CopyLimit {
    /// The writes are admitted, or their values are small.
    #[default]
    None,
    /// In a dry run: the bytes that the current write may copy.
    Bytes(u64),
    /// That bound below feature level 9. Older programs judge a write after it has run, so only
    /// one that they certainly refuse is refused earlier.
    Compatible(u64),
    /// In an optimistic transaction that has touched values of this weight.
    Measured(u64),
}

/// The pages that a stage has copied, and may still copy.
///
/// Invariant: only [`CopyLimit::Measured`] looks at the process. The other limits decide the
/// results of entries, so they give the same answers on all replicas.
#[derive(Default)]
pub(crate) struct CopyAccount {
    limit: CopyLimit,
    /// True if the current write has got less memory than it might need.
    is_short: bool,
    /// An upper bound of the bytes that were copied so far, …
    estimate: u64,
    /// … and its value at the latest measurement.
    measured_estimate: u64,
    /// The most free memory that a measurement has found.
    free_max: u64,
}

impl CopyAccount {
    /// Sets the limit of the next write.
    pub fn begin_write(&mut self, limit: CopyLimit) {
        self.limit = limit;
        self.is_short = false;
    }

    /// Call it before each write of an optimistic transaction that has touched values of this
    /// weight. False if its earlier writes have used up the memory, however short each was.
    pub fn begin_measured_write(&mut self, weight: u64, process: ProcessMemory<'_>) -> bool {
        self.begin_write(CopyLimit::Measured(weight));
        self.estimate += COPY_PER_EDIT;
        self.estimate - self.measured_estimate <= SMALL_COPY_BYTES
            || self.measured_headroom(weight, 1, process) > 0
            // Workers must drain their queues however full the process is.
            || self.estimate <= COPIES_MIN
    }

    /// True if the current write may be refused for its copies.
    #[inline]
    pub fn is_limited(&self) -> bool {
        !matches!(self.limit, CopyLimit::None)
    }

    /// True if the current write has got less memory than it might need.
    pub fn is_short(&self) -> bool {
        self.is_short
    }

    /// The bytes that an optimistic transaction may still copy. It waits for running snapshots if
    /// that is less than `wanted`.
    #[cold]
    fn measured_headroom(&mut self, weight: u64, wanted: u64, process: ProcessMemory<'_>) -> u64 {
        let headroom = self.measure(weight, process.free_bytes());
        if headroom >= wanted {
            return headroom;
        }
        process.wait_for_snapshots();
        self.measure(weight, process.free_bytes())
    }

    fn measure(&mut self, weight: u64, free: u64) -> u64 {
        self.free_max = self.free_max.max(free);
        self.measured_estimate = self.estimate;
        // Other threads take memory too, so the loss since the best measurement is only a bound.
        let copied = (self.free_max - free).min(self.estimate).min(weight);
        // The writer repeats the earlier copies, and each further one takes its bytes twice.
        free.saturating_sub(copied) / 2
    }

    /// The headroom for a write that copies at most this many bytes.
    pub fn headroom_for(&mut self, bytes_max: u64, process: ProcessMemory<'_>) -> Headroom {
        let headroom = match self.limit {
            CopyLimit::Bytes(bytes) if bytes_max > SMALL_COPY_BYTES => bytes,
            CopyLimit::Measured(weight) if bytes_max > SMALL_COPY_BYTES => {
                self.measured_headroom(weight, bytes_max, process)
            }
            _ => u64::MAX,
        };
        self.estimate += bytes_max;
        self.is_short |= headroom < bytes_max;
        Headroom(headroom.max(SMALL_COPY_BYTES))
    }

    /// Checks that an edit may copy its pages of a large collection.
    pub fn admit_edit(
        &mut self,
        held: &Record,
        edit: &Edit<'_>,
        process: ProcessMemory<'_>,
    ) -> Result<(), Failure> {
        let Some(collection) = held.collection() else { return Ok(()) };
        let bytes_max = copied_bytes(held, edit.scattered_elements(collection));
        let mut headroom = match self.limit {
            CopyLimit::Compatible(bytes) if is_certain_removal(edit) => {
                Headroom(bytes.max(SMALL_COPY_BYTES).saturating_add(ROUNDING_BYTES))
            }
            _ => self.headroom_for(bytes_max, process),
        };
        if bytes_max <= headroom.0 {
            return Ok(());
        }
        // Only now is a search worth its time: LREM may find nothing, and SPOP may leave nothing.
        let Removal { count, len } = edit.removal(collection);
        let rest = collection.kind().weight_bound(collection.len().saturating_sub(len) as u64);
        headroom.take(copied_bytes(held, Some(count.max(edit.named_elements()))).min(rest))
    }
}

/// True if an edit cannot fail, and removes exactly the elements of [`Edit::removal`].
fn is_certain_removal(edit: &Edit<'_>) -> bool {
    matches!(edit, Edit::SPop(_) | Edit::ZPop(_) | Edit::ZRemRange(_) | Edit::LRem(_))
}

/// The most bytes that a change of this many elements copies, or of an unknown number.
pub(super) fn copied_bytes(held: &Record, elements: Option<usize>) -> u64 {
    let each = held.object().map_or(COPY_PER_EDIT as usize, |object| object.copied_per_element());
    elements.map_or(usize::MAX, |count| count.saturating_mul(each)).min(held.value_weight()) as u64
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use nodesync_base::types::FreeMemory;

    use super::*;
    use crate::apply::throttle::WaitFor;
    use crate::node_memory::NodeMemory;

    #[test]
    fn only_an_optimistic_transaction_depends_on_the_process() {
        let memory = NodeMemory::default();
        memory.working().set_gauge(Box::new(|| FreeMemory::exactly(8 << 20)));
        let waits = Cell::new(0);
        let throttle = |_: WaitFor<'_>| waits.set(waits.get() + 1);
        let process = ProcessMemory::new(&memory, Some(&throttle));
        let mut copies = CopyAccount::default();

        copies.begin_write(CopyLimit::Bytes(64 << 20));
        assert_eq!(copies.headroom_for(32 << 20, process).0, 64 << 20);
        assert!(!copies.is_short() && waits.get() == 0);

        copies.begin_write(CopyLimit::Measured(32 << 20));
        assert!(copies.headroom_for(32 << 20, process).0 <= 4 << 20);
        assert!(copies.is_short() && waits.get() == 1);
    }
}
