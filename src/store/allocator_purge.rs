//! Lets the store ask the program's allocator to return its freed pages to the kernel.
//!
//! The allocator keeps freed pages resident for a while, and reuses them only for blocks of a
//! similar size. So work that replaces a long value by one with other blocks would hold it twice.
//! Such work also runs in tools and during a start, where no pool of working memory measures it.

use std::sync::OnceLock;

static PURGE: OnceLock<fn()> = OnceLock::new();

/// Names the function that purges the allocator of this process. Only the first call counts.
pub fn set_allocator_purge(purge: fn()) {
    let _ = PURGE.set(purge);
}

/// Calls that function, if the program has named one.
pub(crate) fn purge_allocator() {
    if let Some(purge) = PURGE.get() {
        purge();
    }
}
