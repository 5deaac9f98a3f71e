//! Counts the allocations of a test program, so that the checks of estimates work in it.

use std::alloc::System;

use nodesync::allocations::CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator<System> = CountingAllocator(System);
