//! Waits within an entry. Snapshots and unread replies keep old values, which no limit of the log
//! counts. Only the node can wait for them, and its waits change no result.

use crate::node_memory::NodeMemory;

/// Blocks the writer. It is called while no slot is locked.
pub type Throttle<'a> = &'a dyn Fn(WaitFor<'_>);

/// The reason for a call of a [`Throttle`].
pub enum WaitFor<'a> {
    /// The data is about to grow.
    Memory,
    /// A write may copy more pages of a value than the process has memory for.
    Snapshots,
    /// Such a write needs no copies once the readers of its value have gone.
    Readers {
        /// The size of the value.
        bytes: usize,
        /// True while a reply holds its present version.
        is_read: &'a dyn Fn() -> bool,
    },
}

/// The memory of the process, as a write that copies pages measures it and waits for it.
#[derive(Clone, Copy)]
pub(crate) struct ProcessMemory<'a> {
    memory: &'a NodeMemory,
    throttle: Option<Throttle<'a>>,
}

impl<'a> ProcessMemory<'a> {
    #[inline]
    pub fn new(memory: &'a NodeMemory, throttle: Option<Throttle<'a>>) -> ProcessMemory<'a> {
        ProcessMemory { memory, throttle }
    }

    /// The bytes that the pool allows a write.
    pub fn free_bytes(self) -> u64 {
        self.memory.working().overdraft() as u64
    }

    /// Waits for running snapshots, unless the process can hold copies of this size beside them.
    pub fn wait_unless_free(self, bytes: usize) {
        let memory = self.memory.working();
        if bytes > memory.small_bytes() && !memory.may_overdraw(bytes) {
            self.wait_for_snapshots();
        }
    }

    /// Waits for some seconds at most, while other threads read data that the writer has dropped.
    pub fn wait_for_readers(self, is_read: &dyn Fn() -> bool) {
        if let Some(throttle) = self.throttle {
            // No reply holds such data, so no client is closed for it.
            throttle(WaitFor::Readers { bytes: usize::MAX, is_read });
        }
    }

    /// Waits until running snapshots have freed their old values. Call it while no slot is locked.
    pub fn wait_for_snapshots(self) {
        match self.throttle {
            Some(throttle) => throttle(WaitFor::Snapshots),
            None => self.memory.wait_for_snapshots(),
        }
    }
}
