//! Computes how much heap and how many threads fit under `ulimit -v` and `ulimit -d`.
//!
//! These limits count addresses that are reserved, not memory that is used. A thread reserves its
//! whole stack, and the allocator reserves pages for each thread and each size of block. When no
//! address is left, the process aborts. So the node plans with less than the limit. `main.rs` keeps
//! the allocators from reserving most of it in advance.

use std::sync::LazyLock;

use rustix::process::{Resource, getrlimit};

/// The addresses of the program, its libraries and the stacks of the dedicated threads.
const FIXED_BYTES: u64 = 100 << 20;

/// The addresses of a pool thread: its stack, and its pages of the allocator.
const THREAD_BYTES: u64 = 1 << 20;

/// The threads of the pool may take the limit divided by this.
const THREAD_SHARE: u64 = 4;

/// The addresses of a thread that has served long replies. It has a page for each size of buffer.
const CLIENT_THREAD_BYTES: u64 = 5 << 20;

/// Threads that serve clients may take the limit divided by this.
const CLIENT_THREAD_SHARE: u64 = 12;

/// The number of threads that any limit allows: those for peers, and some for clients.
const THREADS_MIN: usize = 96;

/// The lower of `ulimit -v` and `ulimit -d`, in bytes.
pub fn limit() -> Option<u64> {
    [Resource::As, Resource::Data]
        .into_iter()
        .filter_map(|resource| getrlimit(resource).current)
        .min()
}

/// True if the process has started with one of the limits.
pub fn is_limited() -> bool {
    static IS_LIMITED: LazyLock<bool> = LazyLock::new(|| limit().is_some());
    *IS_LIMITED
}

/// The memory that the process can use under `ulimit -v`, in bytes.
pub fn usable_bytes() -> Option<u64> {
    // Even under the lowest limit some memory must remain: a `maxmemory` of 0 would be no bound.
    let heap = |limit: u64| limit.saturating_sub(FIXED_BYTES).max(limit / 4);
    // A quarter is for pages of the allocator that are reserved and mostly empty.
    getrlimit(Resource::As).current.map(|limit| heap(limit) / 4 * 3)
}

/// The most threads of the pool under this limit.
pub fn threads_max(limit: u64) -> usize {
    usize::try_from(limit / THREAD_SHARE / THREAD_BYTES).unwrap_or(usize::MAX).max(THREADS_MIN)
}

/// The most threads that serve clients under this limit.
pub fn client_threads_max(limit: u64) -> usize {
    usize::try_from(limit / CLIENT_THREAD_SHARE / CLIENT_THREAD_BYTES).unwrap_or(usize::MAX)
}
