//! Measures the process's memory against its limit, so that the node refuses work before the kernel
//! kills it. No other code of a node measures the process.
//!
//! The node's budgets count bytes as they are asked for. The kernel counts pages, which include the
//! allocator's rounding and its gaps. So the pool of working memory (the temporary memory of
//! commands) and the replica's admission of writes also take this measurement as an input. Both
//! keep a *margin* below the limit.
//!
//! The measure is resident memory, or addresses under `ulimit -v` and `-d`. The heap is *exact* if
//! its size includes no freed pages (`heap.rs`).

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use nodesync_base::platform::own_process::{data_bytes, resident_bytes};
use nodesync_base::types::{self, FreeMemory, ProcessSize, WorkingMemory};
use nodesync_raft::replica::ProcessHeadroom;
use parking_lot::Mutex;

use super::memory::process_bytes;
use super::{address_space, heap};

/// The margin is the limit divided by this. It is left for allocations that no budget counts.
const MARGIN_PARTS: u64 = 16;

/// The smallest margin.
const MARGIN_BYTES_MIN: u64 = 8 << 20;

/// The largest margin.
const MARGIN_BYTES_MAX: u64 = 256 << 20;

/// Data leaves at least this much free. A full process still grows by a snapshot's buffers, by the
/// tombstones of the first deletions, and by the pages of code that runs for the first time.
const LATE_GROWTH_BYTES: u64 = 5 << 20;

/// The program and its threads may take this much beside the data, without any freed page.
const OVERHEAD_BYTES: u64 = 64 << 20;

/// A measurement is reused for this long, because a full node asks for many short reads.
const MEASURE_INTERVAL: Duration = Duration::from_millis(1);

/// Counts the holders of values besides the store's own: snapshots, garbage, a peer's state.
#[derive(Clone, Debug, Default)]
pub struct OldValues(Arc<()>);

/// Counts one holder of old values until it is dropped.
pub struct OldValuesGuard {
    _counted: Weak<()>,
}

impl OldValues {
    pub fn hold(&self) -> OldValuesGuard {
        OldValuesGuard { _counted: Arc::downgrade(&self.0) }
    }

    fn are_held(&self) -> bool {
        Arc::weak_count(&self.0) > 0
    }
}

/// The memory limit of this process, and its latest measurement.
#[derive(Debug)]
pub struct Gauge {
    pub old_values: OldValues,
    limit: AtomicU64,
    system_limit: AtomicU64,
    latest: Mutex<Option<(Instant, FreeMemory)>>,
}

impl Gauge {
    /// The gauge of a process that may use `limit` bytes.
    pub fn new(limit: u64) -> Arc<Gauge> {
        let [limit, system_limit] = [limit, process_bytes()].map(AtomicU64::new);
        Arc::new(Gauge {
            old_values: OldValues::default(),
            limit,
            system_limit,
            latest: Mutex::default(),
        })
    }

    /// Installs this gauge in a pool of working memory.
    pub fn supply(self: &Arc<Self>, memory: &WorkingMemory) {
        memory.set_gauge(Box::new(PoolGauge(Arc::clone(self))));
    }

    /// The bytes that the process may use: the lowest of `--process-memory`, its control groups,
    /// `ulimit` and the machine's memory.
    pub fn limit(&self) -> u64 {
        self.limit.load(Relaxed)
    }

    pub fn set_limit(&self, bytes: u64) {
        self.limit.store(bytes, Relaxed);
        *self.latest.lock() = None;
    }

    /// Like [`Gauge::limit`], but without `--process-memory`.
    pub fn system_limit(&self) -> u64 {
        self.system_limit.load(Relaxed)
    }

    pub fn set_system_limit(&self, bytes: u64) {
        self.system_limit.store(bytes, Relaxed);
    }

    /// Returns freed pages to the kernel, and forgets the latest measurement.
    pub fn reclaim(&self) {
        heap::purge();
        *self.latest.lock() = None;
    }

    /// The memory that is left for writes. The store takes `stored` bytes of memory, and `data`
    /// bytes by the log's count. Measure the store first, so that a write in between counts twice.
    ///
    /// Data may take up to half of the margin. So commands that use all working memory cause no
    /// write to be refused. A write that begins below that mark may end a quarter of the margin
    /// above it.
    pub fn headroom(&self, stored: u64, data: u64, pool: &WorkingMemory) -> ProcessHeadroom {
        let limit = self.limit();
        let last_quarter = limit / 4 * 3;
        let held_old_values = self.old_values.are_held();
        let is_exact = heap::is_exact();
        // Under `ulimit` one script may take nearly all addresses, and soon gives them back.
        let measure = || {
            if !is_exact {
                return resident_bytes();
            }
            // A reservation may begin or end during the measurement.
            let reserved = pool.used();
            let addresses = data_bytes().saturating_sub(reserved.max(pool.used()) as u64);
            addresses.max(resident_bytes())
        };
        let mut size = measure();
        // Freed pages stay resident for some seconds, and must not cause a refusal.
        if size > last_quarter.min(stored + (limit / 4).max(OVERHEAD_BYTES)) {
            self.reclaim();
            size = measure();
        }
        // Under `ulimit` one failed allocation ends the node, so the mark leaves the whole margin.
        let quarter = self.margin() / 4;
        let kept_free = if is_exact { 3 * quarter } else { quarter.max(LATE_GROWTH_BYTES) };
        let left = limit.saturating_sub(kept_free).saturating_sub(size);
        // The allocator rounds values up.
        let growth_max = left / 8 * 7;
        ProcessHeadroom {
            free: (size > last_quarter).then(|| left.saturating_sub(quarter)),
            data_max: (size > 0).then(|| data.saturating_add(growth_max)),
            counts_addresses: address_space::is_limited(),
            // A holder of old values may have begun or ended during the measurement.
            holds_old_values: held_old_values || self.old_values.are_held(),
        }
    }

    /// The size of a peer's snapshot that the process can load beside its own `held` bytes.
    pub fn headroom_for_state(&self, held: u64) -> u64 {
        // Gaps between the old values count too, and the allocator rounds the new ones up.
        self.reclaim();
        let measured = self.free().at_most as u64 / 8 * 7;
        (self.limit() / 4 * 3).saturating_sub(held).min(measured)
    }

    /// The working memory that commands can still get.
    fn free(&self) -> FreeMemory {
        // Under `ulimit` an old figure could admit an allocation that fails.
        if address_space::is_limited() {
            return self.measure();
        }
        let mut latest = self.latest.lock();
        latest.take_if(|(measured_at, _)| measured_at.elapsed() >= MEASURE_INTERVAL);
        latest.get_or_insert_with(|| (Instant::now(), self.measure())).1
    }

    fn measure(&self) -> FreeMemory {
        let usable = self.limit().saturating_sub(self.margin());
        let left = |used: u64| usize::try_from(usable.saturating_sub(used)).unwrap_or(usize::MAX);
        let at_most = left(self.live_bytes());
        if heap::is_exact() {
            return FreeMemory::exactly(at_most);
        }
        if !address_space::is_limited() {
            return FreeMemory { at_least: at_most, at_most, block: usize::MAX };
        }
        // Freed addresses still count. The allocator may reuse them, but not for a long block,
        // which it also rounds up.
        let addresses = left(data_bytes());
        FreeMemory { at_least: addresses.min(at_most), at_most, block: addresses / 4 * 3 }
    }

    /// The size of the process, without the addresses that the allocator keeps for reuse.
    fn live_bytes(&self) -> u64 {
        if heap::is_exact() { data_bytes() } else { resident_bytes() }
    }

    fn margin(&self) -> u64 {
        // Addresses count before they are written, so the measurement is ahead of the threads.
        if address_space::is_limited() {
            return MARGIN_BYTES_MIN;
        }
        (self.limit() / MARGIN_PARTS).clamp(MARGIN_BYTES_MIN, MARGIN_BYTES_MAX)
    }
}

/// The gauge as the pool of working memory sees it. Other code gets these figures only from the
/// pool.
struct PoolGauge(Arc<Gauge>);

impl types::Gauge for PoolGauge {
    fn free(&self) -> FreeMemory {
        self.0.free()
    }

    fn reclaim(&self) -> Option<FreeMemory> {
        self.0.reclaim();
        Some(self.0.free())
    }

    fn size(&self) -> ProcessSize {
        process_size()
    }

    fn has_address_limit(&self) -> bool {
        address_space::is_limited()
    }
}

fn process_size() -> ProcessSize {
    let resident = resident_bytes();
    ProcessSize {
        resident,
        used: if address_space::is_limited() { data_bytes() } else { resident },
    }
}

/// The bytes of this process that count against its limit: addresses under `ulimit -v` and `-d`,
/// else resident memory. 0 if the system does not report them.
///
/// This is for tools that run without a node, and so without a pool of working memory.
pub fn process_used_bytes() -> u64 {
    process_size().used
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resident_memory_counts_against_the_present_limit() {
        let gauge = Gauge::new(1 << 20);
        assert_eq!(gauge.free().at_most, 0);
        gauge.set_limit(1 << 40);
        let FreeMemory { at_least, at_most, .. } = gauge.free();
        assert!(1 << 39 < at_least && at_least <= at_most && at_most < 1 << 40);
    }
}
