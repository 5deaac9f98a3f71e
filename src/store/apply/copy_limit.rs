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

use nodesync_base::types::{Failure, Record};
use nodesync_commands::{Edit, Headroom, Records, Removal};

use super::batch::Batch;
use super::capacity::COPIES_MIN;
use super::dry_run::COPY_PER_EDIT;
use crate::accounting::copy_account::CopyLimit;

/// A write may always copy this much. The process is measured once for as many bytes.
const SMALL_COPY_BYTES: u64 = 2 << 20;

/// The foreseen weight of a set exceeds the real one by at most this much.
const ROUNDING_BYTES: u64 = 2;

impl Batch<'_> {
    /// Call it before each write of an optimistic transaction that has touched values of this
    /// weight. False if its earlier writes have used up the memory, however short each was.
    pub(crate) fn begin_measured_write(&mut self, weight: u64) -> bool {
        let copies = &mut self.accounting.copies;
        copies.limit = CopyLimit::Measured(weight);
        copies.is_short = false;
        copies.estimate += COPY_PER_EDIT;
        copies.estimate - copies.measured_estimate <= SMALL_COPY_BYTES
            || self.measured_copy_headroom(weight, 1) > 0
            // Workers must drain their queues however full the process is.
            || self.accounting.copies.estimate <= COPIES_MIN
    }

    /// The bytes that an optimistic transaction may still copy. It waits for running snapshots if
    /// that is less than `wanted`.
    #[cold]
    fn measured_copy_headroom(&mut self, weight: u64, wanted: u64) -> u64 {
        let measure = |batch: &mut Self| {
            let free = batch.store.working_memory().free_in_process() as u64;
            let copies = &mut batch.accounting.copies;
            copies.free_max = copies.free_max.max(free);
            copies.measured_estimate = copies.estimate;
            let copied = (copies.free_max - free).min(copies.estimate).min(weight);
            free.saturating_sub(copied) / 2
        };
        let headroom = measure(self);
        if headroom >= wanted {
            return headroom;
        }
        self.wait_for_snapshots();
        measure(self)
    }

    /// The headroom for a write that copies at most this many bytes.
    fn headroom_for(&mut self, bytes_max: u64) -> Headroom {
        let headroom = match self.accounting.copies.limit {
            CopyLimit::Bytes(bytes) if bytes_max > SMALL_COPY_BYTES => bytes,
            CopyLimit::Measured(weight) if bytes_max > SMALL_COPY_BYTES => {
                self.measured_copy_headroom(weight, bytes_max)
            }
            _ => u64::MAX,
        };
        self.accounting.copies.estimate += bytes_max;
        self.accounting.copies.is_short |= headroom < bytes_max;
        Headroom(headroom.max(SMALL_COPY_BYTES))
    }

    /// True if a write may be refused for its copies.
    #[inline]
    pub(crate) fn limits_copies(&self) -> bool {
        !matches!(self.accounting.copies.limit, CopyLimit::None)
    }

    /// Checks that an edit may copy its pages of a large collection.
    pub(crate) fn admit_edit(&mut self, held: &Record, edit: &Edit<'_>) -> Result<(), Failure> {
        let Some(collection) = held.collection() else { return Ok(()) };
        let bytes_max = copied_bytes(held, edit.scattered_elements(collection));
        let mut headroom = match self.accounting.copies.limit {
            CopyLimit::Compatible(bytes) if is_certain_removal(edit) => {
                Headroom(bytes.max(SMALL_COPY_BYTES).saturating_add(ROUNDING_BYTES))
            }
            _ => self.headroom_for(bytes_max),
        };
        if bytes_max <= headroom.0 {
            return Ok(());
        }
        // Only now is a search worth its time: LREM may find nothing, and SPOP may leave nothing.
        let Removal { count, len } = edit.removal(collection);
        let rest = collection.kind().weight_bound(collection.len().saturating_sub(len) as u64);
        headroom.take(copied_bytes(held, Some(count.max(edit.named_elements()))).min(rest))
    }

    /// The bytes that a change of this many elements of a key copies at most, and the headroom for
    /// it.
    pub(crate) fn copy_and_headroom(
        &mut self,
        key: &[u8],
        elements: Option<usize>,
    ) -> (u64, Headroom) {
        if !self.limits_copies() {
            return (0, Headroom::UNLIMITED);
        }
        let bytes = self.see(key, |held| held.map_or(0, |held| copied_bytes(held, elements)));
        (bytes, self.headroom_for(bytes))
    }
}

/// True if an edit cannot fail, and removes exactly the elements of [`Edit::removal`].
fn is_certain_removal(edit: &Edit<'_>) -> bool {
    matches!(edit, Edit::SPop(_) | Edit::ZPop(_) | Edit::ZRemRange(_) | Edit::LRem(_))
}

/// The most bytes that a change of this many elements copies, or of an unknown number.
fn copied_bytes(held: &Record, elements: Option<usize>) -> u64 {
    let each = held.object().map_or(COPY_PER_EDIT as usize, |object| object.copied_per_element());
    elements.map_or(usize::MAX, |count| count.saturating_mul(each)).min(held.value_weight()) as u64
}
