//! The part of the node's [`WorkingMemory`] that a round of scripts holds.
//!
//! The need of a script is unknown until it ends, so its reservation grows while it runs. A script
//! that finds no room is interrupted, and gives everything back before it waits.

use std::sync::Arc;

use crate::types::{REQUEST_COPIES, Reserved, WorkingMemory};

/// A round always gets this much, and reserves nothing for it. One round runs at a time.
pub(super) const SMALL_BYTES: usize = 2 << 20;

/// The budget divided by this is left for the allocator's gaps, which Lua does not count.
const GAP_PARTS: usize = 8;

/// The reservation of a round.
#[derive(Default)]
pub(super) struct RoundMemory {
    /// `None` while the round is small.
    pub reserved: Option<Reserved>,
    /// The bytes that the request of the current job holds. The job must not wait for them.
    pub request_bytes: usize,
    /// The bytes that the round needed at the latest look, …
    needed: usize,
    /// … the most that it could have had, …
    pub granted: usize,
    /// … and the bytes that other requests held.
    held_by_others: usize,
}

impl RoundMemory {
    /// Sets the reservation to `needed` bytes. If they do not fit, it keeps its size.
    pub fn resize(&mut self, memory: &Arc<WorkingMemory>, needed: usize) {
        let own = self.reserved.as_ref().map_or(0, Reserved::bytes);
        self.held_by_others = memory.used().saturating_sub(own + self.request_bytes);
        // The round counts the request's copy in the log itself.
        let taken = self.held_by_others + self.request_bytes - self.request_bytes / REQUEST_COPIES;
        let budget = memory.max() - memory.max() / GAP_PARTS;
        let free = budget.saturating_add(memory.spare()).saturating_sub(taken);
        (self.needed, self.granted) = (needed, free.max(own).max(SMALL_BYTES));
        if needed <= SMALL_BYTES {
            self.reserved = None;
        } else if needed <= self.granted {
            self.reserved.get_or_insert_with(|| memory.count(0)).resize(needed);
        }
    }

    /// True if the latest size did not fit.
    pub fn is_refused(&self) -> bool {
        self.needed > self.granted
    }

    /// The further bytes that fitted at the latest look.
    pub fn room(&self) -> usize {
        self.granted.saturating_sub(self.needed)
    }

    /// After a shortage: another run makes sense once other requests hold at most this many bytes.
    /// `None` if the round was alone. Halving keeps the runs of a script few.
    pub fn retry_at(&self, memory: &WorkingMemory) -> Option<usize> {
        let negligible = memory.max() - memory.nearly_all();
        (self.held_by_others > negligible).then_some(negligible.max(self.held_by_others / 2))
    }
}
