//! The distribution of a t-digest, kept from one read to the next.
//!
//! Replicas serve different reads, so a cache is no part of its value's memory. One bound holds for
//! all caches of the process instead.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use super::distribution::Distribution;

/// The most memory of all caches. Beyond it, each read of a further t-digest merges its buffer.
const BYTES_MAX: usize = 8 << 20;

/// The memory of all caches. Relaxed: no other memory depends on this counter.
static BYTES: AtomicUsize = AtomicUsize::new(0);

/// A distribution, once a read has computed it.
#[derive(Default)]
pub struct Cache(OnceLock<Arc<Distribution>>);

impl Cache {
    /// The cached distribution, or else the result of `compute`.
    pub fn get_or(
        &self,
        compute: impl FnOnce() -> Option<Distribution>,
    ) -> Option<Arc<Distribution>> {
        if let Some(cached) = self.0.get() {
            return Some(Arc::clone(cached));
        }
        let computed = Arc::new(compute()?);
        let bytes = computed.memory();
        let fits = BYTES.fetch_add(bytes, Ordering::Relaxed) + bytes <= BYTES_MAX;
        // Another reader may have been faster.
        if !fits || self.0.set(Arc::clone(&computed)).is_err() {
            BYTES.fetch_sub(bytes, Ordering::Relaxed);
        }
        Some(computed)
    }
}

/// A clone is empty: a t-digest is cloned only to be changed.
impl Clone for Cache {
    fn clone(&self) -> Cache {
        Cache::default()
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        if let Some(cached) = self.0.get() {
            BYTES.fetch_sub(cached.memory(), Ordering::Relaxed);
        }
    }
}
