//! The measured free memory of a process.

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
