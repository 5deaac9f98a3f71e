//! A guard that counts connections, or clients in some state. Dropping the guard lowers the count,
//! so no error path can forget to.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Adds one to a counter for as long as this value lives.
pub struct CountGuard(Arc<AtomicUsize>);

impl CountGuard {
    /// Adds one to `counter`.
    pub(super) fn new(counter: &Arc<AtomicUsize>) -> CountGuard {
        counter.fetch_add(1, Ordering::Relaxed);
        CountGuard(Arc::clone(counter))
    }

    /// Adds one to `counter`. Returns `None` if the count would exceed `max`.
    pub(super) fn up_to(max: usize, counter: &Arc<AtomicUsize>) -> Option<CountGuard> {
        let counted = CountGuard::new(counter);
        (counter.load(Ordering::Relaxed) <= max).then_some(counted)
    }
}

impl Drop for CountGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
