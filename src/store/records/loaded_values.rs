//! The values of stubs that writes are about to need.
//!
//! A client's node, the prefetch and the writer may all want one value. They share it here, so it
//! is read once. The table owns no value: each is freed with its last user. A value is found by the
//! address of its stub, and never by its key, so it cannot be stale.
//!
//! Its users hold handles, from before the read on. Replies and backups hold bare records instead,
//! so `types/record/huge_loads.rs` shares their huge values, one layer below this table.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use nodesync_base::types::Record;
use nodesync_base::values::cold::{self, Unreadable};
use parking_lot::Mutex;

use crate::Store;

/// The values by the addresses of their stubs. Nothing goes through them in order.
#[derive(Default)]
pub(crate) struct LoadedValues {
    by_address: Mutex<HashMap<usize, Weak<LoadedValue>>>,
    /// The weight of those that were read. Relaxed: it only bounds further loads.
    bytes: AtomicU64,
}

/// The value of a stub, which its first user reads.
pub(crate) struct LoadedValue {
    /// It also keeps the address from being reused.
    stub: Record,
    /// Locked during the read.
    plain: Mutex<Option<Record>>,
    table: Arc<LoadedValues>,
}

impl LoadedValues {
    /// The shared value of a stub. It reads no disk.
    pub fn entry(self: &Arc<Self>, stub: &Record) -> Arc<LoadedValue> {
        let mut by_address = self.by_address.lock();
        let known = by_address.entry(stub.address()).or_default();
        known.upgrade().unwrap_or_else(|| {
            let stub = stub.clone();
            let table = Arc::clone(self);
            let value = Arc::new(LoadedValue { stub, plain: Mutex::default(), table });
            *known = Arc::downgrade(&value);
            value
        })
    }

    /// The memory of all values.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl LoadedValue {
    /// True unless it is loaded, or another thread loads it now.
    pub fn is_missing(&self) -> bool {
        self.plain.try_lock().is_some_and(|plain| plain.is_none())
    }

    /// The plain record. After a failure, the next call reads again.
    pub fn get(&self, store: &Store) -> Result<Record, Unreadable> {
        let mut plain = match self.plain.try_lock() {
            Some(plain) => plain,
            // Another thread may be reading it. This load fails at once, instead of waiting.
            None if cold::declines_read() => return self.stub.load(),
            None => self.plain.lock(),
        };
        if let Some(plain) = &*plain {
            return Ok(plain.clone());
        }
        let loaded = plain.insert(self.stub.load()?).clone();
        drop(plain);
        self.table.bytes.fetch_add(self.stub.value_weight() as u64, Ordering::Relaxed);
        // Writes may use a value again and again without changing it, as a source for example.
        store.access_tracker().note_cold_read(&self.stub, &loaded);
        Ok(loaded)
    }
}

impl Drop for LoadedValue {
    fn drop(&mut self) {
        if self.plain.get_mut().is_some() {
            self.table.bytes.fetch_sub(self.stub.value_weight() as u64, Ordering::Relaxed);
        }
        let mut by_address = self.table.by_address.lock();
        let address = self.stub.address();
        // Another thread may have made a new entry since the last user has let go of this one.
        if by_address.get(&address).is_some_and(|known| known.strong_count() == 0) {
            by_address.remove(&address);
        }
    }
}
