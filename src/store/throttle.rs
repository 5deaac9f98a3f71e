//! Waits within an entry. Snapshots and unread replies keep old values, which no limit of the log
//! counts. Only the node can wait for them, and its waits change no result.

use std::sync::atomic::Ordering;

use super::apply::Batch;
use super::slot::slot_of;
use crate::types::Record;

/// Blocks the writer. It is called while no slot is locked.
pub type Throttle<'a> = &'a dyn Fn(WaitFor<'_>);

/// The reason for a call of a [`Throttle`].
pub enum WaitFor<'a> {
    /// The data is about to grow.
    Memory,
    /// A value is about to change in all its pages, and there is no memory for a second version.
    /// The function is true while a reply holds the value.
    Readers(&'a dyn Fn() -> bool),
}

impl Batch<'_> {
    /// Call it before the data grows.
    #[inline]
    pub fn wait_for_memory(&self) {
        if let Some(throttle) = self.throttle {
            throttle(WaitFor::Memory);
        }
    }

    /// Call it before a change that may touch each page of a key's value.
    pub fn wait_for_readers(&self, key: &[u8]) {
        // The copies of a transaction count against the hard limit.
        let Some(throttle) = self.throttle.filter(|_| self.stage.is_none()) else { return };
        let found = self.raw(key).map(|held| (held.address(), held.value_weight()));
        let Some((address, bytes)) = found else { return };
        let (store, memory) = (self.store, self.store.working_memory());
        // Pages take more than their elements, and the allocator rounds them up.
        if bytes <= memory.small_bytes() || bytes + bytes / 4 <= memory.free_in_process() {
            return;
        }
        // Its readers would be closed after the change anyway, because they keep the old version.
        store.replaced_soon.store(address, Ordering::Relaxed);
        let slot = &store.slots[slot_of(key)];
        throttle(WaitFor::Readers(&|| slot.read().base.get(key).is_some_and(Record::is_shared)));
        store.replaced_soon.store(0, Ordering::Relaxed);
    }
}
