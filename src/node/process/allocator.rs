//! The program's allocator: mimalloc, with a prefetch of the block that it hands out next.
//!
//! mimalloc links the free blocks of a page through their first words. Another thread has often
//! freed them, so reading that link misses the cache. The prefetch saves a leader under scripts
//! about 3 % of its time.
//!
//! This file needs `unsafe`, as every allocator does.

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

/// The global allocator of a node.
#[derive(Clone, Copy, Debug)]
pub struct Allocator;

// SAFETY: each call goes to mimalloc unchanged, and so does its result to the caller.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the same contract.
        let block = unsafe { MiMalloc.alloc(layout) };
        // A large block may not be mapped yet, and reading it would cost a page fault.
        #[cfg(target_arch = "x86_64")]
        if (size_of::<usize>()..=mimalloc::sys::MI_SMALL_SIZE_MAX).contains(&layout.size())
            && !block.is_null()
        {
            // SAFETY: the word lies within the block. To Rust it is uninitialized, so only assembly
            // may read it. If it is no link, nothing happens: a prefetch never faults.
            unsafe {
                std::arch::asm!(
                    "mov {next}, [{block}]",
                    "prefetcht0 [{next}]",
                    block = in(reg) block,
                    next = lateout(reg) _,
                    options(nostack, preserves_flags, readonly),
                );
            }
        }
        block
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the same contract.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the block is mimalloc's.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the block is mimalloc's.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }
}
