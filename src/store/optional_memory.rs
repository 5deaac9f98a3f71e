//! Memory for the lists that apply can do without, such as the keys for the next snapshot.
//!
//! No limit of the log counts these lists, because replicas differ in which of them they keep. A
//! short entry such as SWAPDB can make them long. So a list asks the process before it grows, and
//! its owner has a way to go on without it. No result of an entry depends on the answer.

use nodesync_base::allocations;
use nodesync_base::types::WorkingMemory;

/// The margin of a process holds this much, so it costs no measurement.
const UNMEASURED_BYTES: usize = 2 << 20;

/// True if a list may allocate these bytes, while the entry has yet to allocate `needed` others.
pub(crate) fn try_take(memory: &WorkingMemory, bytes: usize, needed: usize) -> bool {
    // As much again stays free, because the readers of a list copy from it.
    let fits = bytes <= UNMEASURED_BYTES || memory.may_overdraw(2 * bytes + needed);
    if fits {
        allocations::admit(bytes as u64);
    }
    fits
}

/// Raises the capacity of a list to this many items. False if the process lacks the memory.
pub(crate) fn try_grow<T>(list: &mut Vec<T>, capacity: usize, memory: &WorkingMemory) -> bool {
    let fits = try_take(memory, capacity * size_of::<T>(), 0);
    if fits {
        list.reserve_exact(capacity - list.len());
    }
    fits
}
