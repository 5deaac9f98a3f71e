//! What fits under `ulimit -v` and `ulimit -d`.
//!
//! These limits count addresses that are reserved, not memory that is used. A thread reserves its
//! whole stack, and the allocator reserves pages for each thread and each size of block. When no
//! address is left, the process aborts. So the node plans with less than the limit. `main.rs` keeps
//! the allocators from reserving most of it in advance.

use rustix::process::{Resource, getrlimit};

/// The addresses of a pool thread: its stack, and its pages of the allocator.
const THREAD_BYTES: u64 = 1 << 20;

/// The threads of the pool may take the limit divided by this.
const THREAD_SHARE: u64 = 4;

/// So many threads are allowed under any limit: those for peers, and some for clients.
const THREADS_MIN: usize = 96;

/// The lower one of both limits, in bytes.
pub fn limit() -> Option<u64> {
    [Resource::As, Resource::Data].into_iter().filter_map(|it| getrlimit(it).current).min()
}

/// The most threads of the pool under this limit.
pub fn threads_max(limit: u64) -> usize {
    usize::try_from(limit / THREAD_SHARE / THREAD_BYTES).unwrap_or(usize::MAX).max(THREADS_MIN)
}
