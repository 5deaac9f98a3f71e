//! The allocator that counts for the meters. The crates that count allocations install the
//! system's allocator, or count for the whole process. The debug program needs mimalloc, and the
//! counts of each thread.
//!
//! This file needs `unsafe`: `GlobalAlloc` is an unsafe trait.

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};

use super::meter::{note_allocated, note_freed};

/// Passes each call on to another allocator, and counts its bytes for the calling thread.
pub struct CountingAllocator<A>(pub A);

// SAFETY: each method passes its arguments and its result on unchanged. Counting neither allocates
// nor unwinds.
unsafe impl<A: GlobalAlloc> GlobalAlloc for CountingAllocator<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the contract of `alloc`.
        counted(unsafe { self.0.alloc(layout) }, layout.size())
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the contract of `alloc_zeroed`.
        counted(unsafe { self.0.alloc_zeroed(layout) }, layout.size())
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        note_freed(layout.size());
        // SAFETY: the caller keeps the contract of `dealloc`.
        unsafe { self.0.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller keeps the contract of `realloc`.
        let resized = counted(unsafe { self.0.realloc(block, layout, new_size) }, new_size);
        // The block may have moved, so both count for a moment. Chance must not decide a check.
        if !resized.is_null() {
            note_freed(layout.size());
        }
        resized
    }
}

#[inline]
fn counted(block: *mut u8, bytes: usize) -> *mut u8 {
    if !block.is_null() {
        note_allocated(bytes);
    }
    block
}
