//! The working memory of an attempt at its coordinator. An attempt that finds none ends and
//! frees all that it holds, so two of them never wait for each other.

use std::sync::Arc;

use nodesync_base::types::{Outcome, REQUEST_COPIES, Reserved, WorkingMemory};
use nodesync_commands::Headroom;

/// Why an attempt has no memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryLack {
    /// Other requests hold it.
    Passing,
    /// The attempt would not fit even alone.
    Lasting,
}

/// The commands, outcomes and values that an attempt holds.
pub struct AttemptMemory {
    budget: Arc<WorkingMemory>,
    bytes: usize,
    /// The part of them that the sessions have reserved with their requests.
    prepaid: usize,
    reserved: Reserved,
    lack: Option<MemoryLack>,
}

impl AttemptMemory {
    pub(super) fn new(budget: &Arc<WorkingMemory>) -> AttemptMemory {
        let reserved = budget.count(0);
        AttemptMemory { budget: Arc::clone(budget), bytes: 0, prepaid: 0, reserved, lack: None }
    }

    /// Notes the length of the clients' requests.
    pub fn set_request_bytes(&mut self, len: usize) {
        self.prepaid = REQUEST_COPIES * len;
    }

    /// The reason why the attempt must end, if it has one.
    pub fn lack(&self) -> Option<MemoryLack> {
        self.lack
    }

    /// Ends the attempt after this run, so that its requests go again one by one.
    pub fn give_up(&mut self) {
        self.lack.get_or_insert(MemoryLack::Passing);
    }

    /// Reserves more bytes, unless the attempt must end for them.
    pub(super) fn add(&mut self, bytes: usize) {
        if self.admits(bytes) {
            self.resize(self.bytes + bytes);
        }
    }

    pub(super) fn remove(&mut self, bytes: usize) {
        self.resize(self.bytes.saturating_sub(bytes));
    }

    fn resize(&mut self, bytes: usize) {
        self.bytes = bytes;
        self.reserved.resize(bytes.saturating_sub(self.prepaid));
    }

    /// True if this many more bytes fit. Otherwise the attempt must end.
    pub(super) fn admits(&mut self, bytes: usize) -> bool {
        let needed = (self.bytes + bytes).saturating_sub(self.prepaid);
        if self.lack.is_none()
            && needed > self.budget.small_bytes()
            && needed - self.reserved.bytes() > self.budget.free_with_spare()
        {
            let fits_alone = needed <= self.free_if_alone() + self.reserved.bytes();
            self.lack = Some(if fits_alone { MemoryLack::Passing } else { MemoryLack::Lasting });
        }
        self.lack.is_none()
    }

    fn free_if_alone(&self) -> usize {
        self.budget.max_with_spare().saturating_sub(self.reserved.bytes())
    }

    /// Runs a command whose result has an unknown size: first as a small one, then with all memory
    /// that is free. A command that passes its headroom changes nothing.
    pub(super) fn compute(&mut self, run: &mut dyn FnMut(Headroom) -> Outcome) -> Outcome {
        let outcome = run(Headroom(self.budget.small_bytes() as u64));
        if outcome != Outcome::OUT_OF_MEMORY {
            return outcome;
        }
        let reserved = self.budget.count(self.budget.free_with_spare().min(self.budget.max()));
        let outcome = run(Headroom(reserved.bytes().min(self.budget.result_bytes_max(0)) as u64));
        let may_fit_later = reserved.bytes() < self.free_if_alone().min(self.budget.nearly_all());
        if outcome == Outcome::OUT_OF_MEMORY && may_fit_later {
            self.lack.get_or_insert(MemoryLack::Passing);
        }
        outcome
    }
}
