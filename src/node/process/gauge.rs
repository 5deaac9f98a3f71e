//! Measures the memory that the process can still get.
//!
//! The budgets count bytes as they are asked for, and the allocator adds up to a quarter. So large
//! work also looks at the process itself.

use std::time::{Duration, Instant};

use nodesync_base::platform::own_process::{data_bytes, resident_bytes};
use nodesync_base::types::FreeMemory;
use parking_lot::Mutex;

use super::{address_space, heap};

/// This much is left for the other threads, which allocate meanwhile.
const MARGIN_BYTES: usize = 8 << 20;

/// A measurement is reused for this long, because a full node asks for many short reads.
const MEASURE_INTERVAL: Duration = Duration::from_millis(1);

/// The gauge of a process that may use `limit` bytes.
pub fn with_limit(limit: u64) -> Box<dyn Fn() -> FreeMemory + Send + Sync> {
    // Under `ulimit` an old figure could admit an allocation that fails.
    if address_space::is_limited() {
        return Box::new(move || measure(limit));
    }
    let latest = Mutex::new((Instant::now(), measure(limit)));
    Box::new(move || {
        let (measured_at, free) = &mut *latest.lock();
        if measured_at.elapsed() >= MEASURE_INTERVAL {
            (*free, *measured_at) = (measure(limit), Instant::now());
        }
        *free
    })
}

fn measure(limit: u64) -> FreeMemory {
    let left = |used: u64| usize::try_from(limit.saturating_sub(used)).unwrap_or(usize::MAX);
    if heap::is_exact() {
        return FreeMemory::exactly(left(data_bytes()).saturating_sub(MARGIN_BYTES));
    }
    let mut resident = resident_bytes();
    // Freed pages stay resident for some seconds, and must not cause a refusal.
    if resident > limit / 2 {
        heap::purge();
        resident = resident_bytes();
    }
    // The program's own pages serve as the margin: they are resident, and the kernel can drop them.
    let at_most = left(resident);
    if !address_space::is_limited() {
        let at_least = at_most.saturating_sub(MARGIN_BYTES);
        return FreeMemory { at_least, at_most, block: usize::MAX };
    }
    let addresses = left(data_bytes());
    // The allocator rounds a long block up.
    let block = addresses / 4 * 3;
    FreeMemory { at_least: addresses.saturating_sub(MARGIN_BYTES), at_most, block }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resident_memory_counts_against_any_limit() {
        assert_eq!(with_limit(1 << 20)().at_most, 0);
        let FreeMemory { at_least, at_most, .. } = with_limit(1 << 40)();
        assert!(1 << 39 < at_least && at_least <= at_most && at_most < 1 << 40);
    }
}
