//! The measured free memory of a process.

/// The bytes that a process can still get. The default knows nothing.
#[derive(Clone, Copy, Debug)]
pub struct Headroom {
    /// These are certain.
    pub at_least: usize,
    /// This is higher if the allocator may hold freed memory.
    pub at_most: usize,
    /// The longest new block.
    pub block: usize,
}

impl Headroom {
    /// The headroom of a process that holds no freed memory.
    pub fn exactly(bytes: usize) -> Headroom {
        Headroom { at_least: bytes, at_most: bytes, block: bytes }
    }
}

impl Default for Headroom {
    fn default() -> Headroom {
        Headroom { at_least: 0, at_most: usize::MAX, block: usize::MAX }
    }
}
