//! The measurement of a process, which a node or the simulator supplies to the pool.

/// Measures a process. A function that returns the free memory is a gauge too.
pub trait Gauge: Send + Sync {
    /// The memory that work can still get.
    fn free(&self) -> FreeMemory;

    /// Returns freed pages to the system, and measures again. `None` if there are never any.
    fn reclaim(&self) -> Option<FreeMemory> {
        None
    }

    /// The present size of the process.
    fn size(&self) -> ProcessSize {
        ProcessSize::default()
    }

    /// True if the limit counts addresses, and not resident memory.
    fn has_address_limit(&self) -> bool {
        false
    }
}

impl<F: Fn() -> FreeMemory + Send + Sync> Gauge for F {
    fn free(&self) -> FreeMemory {
        self()
    }
}

/// The size of a process, in bytes. A figure is 0 if the system does not report it.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessSize {
    /// Its resident memory.
    pub resident: u64,
    /// The bytes that count against its limit: addresses under `ulimit`, else resident memory.
    pub used: u64,
}

/// The bytes that a process can still get. The default knows nothing.
#[derive(Clone, Copy, Debug)]
pub struct FreeMemory {
    /// These are certain.
    pub at_least: usize,
    /// This is higher if the allocator may hold freed memory.
    pub at_most: usize,
    /// The longest new block.
    pub block: usize,
}

impl FreeMemory {
    /// The figures of a process whose size is known exactly.
    pub fn exactly(bytes: usize) -> FreeMemory {
        FreeMemory { at_least: bytes, at_most: bytes, block: bytes }
    }
}

impl Default for FreeMemory {
    fn default() -> FreeMemory {
        FreeMemory { at_least: 0, at_most: usize::MAX, block: usize::MAX }
    }
}
