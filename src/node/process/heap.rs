//! A heap whose freed pages stop counting against `ulimit -d`.
//!
//! That limit counts writable addresses (getrlimit(2)). mimalloc leaves freed pages writable, and
//! keeps them in chunks of 32 MB for each size class. So after a peak mimalloc can fail to allocate
//! a few bytes while a third of the limit is free. This file gives it an arena that is writable
//! only where it is in use. The size of the process then also tells how much more will fit.
//!
//! Without that limit, this file only sets mimalloc's options, and purges freed pages on request.
//!
//! This file needs `unsafe`: mimalloc has no safe interface to such an arena.

#![allow(unsafe_code)]

use std::ffi::{c_long, c_void};
use std::ptr::null_mut;
use std::sync::atomic::{AtomicBool, Ordering};

use mimalloc::sys;
use rustix::mm::{MapFlags, MprotectFlags, ProtFlags, mmap_anonymous, mprotect};
use rustix::process::{Resource, getrlimit};

/// The highest limit that gets the arena. Each page of 64 KB may split a mapping into three, and
/// Linux allows 65,530 mappings (`vm.max_map_count`). Above this limit a few chunks matter little.
const LIMIT_MAX: u64 = 3 << 29;

/// The arena is this many times the limit, so that the longest block finds a gap.
const ARENA_LIMITS: u64 = 8;

/// The arena is larger by this much, which mimalloc may skip to align it.
const ALIGNMENT_BYTES: u64 = 256 << 20;

/// The size of mimalloc's own arenas under other limits, in KB. Its default is 1 GB.
const OWN_ARENA_KB: c_long = 64 << 10;

/// The full pages of each size that a thread keeps for reuse; mimalloc's default is two. It reuses
/// the others only once an eighth is free, so short-lived results of commands leave holes between
/// records.
const FULL_PAGES_RETAINED: c_long = 16;

static IS_EXACT: AtomicBool = AtomicBool::new(false);

/// The value of `MIMALLOC_ARENA_RESERVE` for a process under `ulimit`. mimalloc reserves its first
/// arena before `main`, and 0 prevents that.
pub fn arena_reserve() -> String {
    format!("{}KiB", if arena_bytes().is_some() { 0 } else { OWN_ARENA_KB })
}

/// Configures mimalloc, and gives it an arena if the process has none. Call it before any thread.
pub fn prepare() {
    nodesync_store::set_allocator_purge(purge);
    if [Resource::Data, Resource::As].iter().any(|limit| getrlimit(*limit).current.is_some()) {
        // A block that may be remapped keeps all its addresses when it shrinks.
        mimalloc::option_set(sys::mi_option_remap_threshold, 0);
    } else {
        mimalloc::option_set(sys::mi_option_page_full_retain, FULL_PAGES_RETAINED);
    }
    if mimalloc::option_get(sys::mi_option_arena_reserve) != 0 {
        return;
    }
    if arena_bytes().is_some_and(add_arena) {
        mimalloc::option_set(sys::mi_option_purge_delay, 0);
        IS_EXACT.store(true, Ordering::Relaxed);
    } else {
        mimalloc::option_set(sys::mi_option_arena_reserve, OWN_ARENA_KB);
    }
}

/// True if the size of the process includes no freed pages.
pub fn is_exact() -> bool {
    IS_EXACT.load(Ordering::Relaxed)
}

/// Returns the freed pages to the kernel at once. mimalloc would wait some seconds.
pub fn purge() {
    // SAFETY: it touches only free pages, and any thread may call it at any time.
    unsafe { sys::mi_arenas_purge() }
}

/// The size of the arena, if the limits call for one. `ulimit -v` would count all of it.
fn arena_bytes() -> Option<usize> {
    let limit = getrlimit(Resource::Data).current?;
    if limit > LIMIT_MAX || getrlimit(Resource::As).current.is_some() {
        return None;
    }
    usize::try_from(limit * ARENA_LIMITS + ALIGNMENT_BYTES).ok()
}

fn add_arena(len: usize) -> bool {
    // SAFETY: the kernel chooses the place, so the mapping replaces nothing.
    let mapped = unsafe { mmap_anonymous(null_mut(), len, ProtFlags::empty(), MapFlags::PRIVATE) };
    let Ok(start) = mapped else { return false };
    let (is_committed, is_pinned, is_zero, is_exclusive) = (false, false, true, false);
    let (any_numa_node, no_argument, no_id) = (-1, null_mut(), null_mut());
    // SAFETY: the mapping is as these flags describe it. Nothing else uses or ever unmaps it.
    unsafe {
        sys::mi_manage_memory(
            start,
            len,
            is_committed,
            is_pinned,
            is_zero,
            any_numa_node,
            is_exclusive,
            Some(set_committed),
            no_argument,
            no_id,
        )
    }
}

/// Makes pages writable, or returns them to the kernel. True if that was done.
///
/// # Safety
/// The pages lie in the arena. Those that are returned hold no live block.
unsafe extern "C" fn set_committed(
    is_committed: bool,
    start: *mut c_void,
    len: usize,
    _is_zero: *mut bool,
    _argument: *mut c_void,
) -> bool {
    if is_committed {
        // SAFETY: this adds rights, and keeps the content.
        unsafe { mprotect(start, len, MprotectFlags::READ | MprotectFlags::WRITE) }.is_ok()
    } else {
        let in_place = MapFlags::PRIVATE | MapFlags::FIXED;
        // SAFETY: the pages are free, and mimalloc commits them again before it uses them.
        unsafe { mmap_anonymous(start, len, ProtFlags::empty(), in_place) }.is_ok()
    }
}
