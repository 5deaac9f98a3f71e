//! A count of elementary steps, with which `tests/growth` measures the work of commands without a
//! clock. A step is an entry or a node of a tree that is visited, a key that is looked up, an
//! argument that is read, or [`STEP_BYTES`] bytes that are read or moved.
//!
//! Only a build with debug assertions counts. In a release build these functions are empty, and
//! nothing in the program depends on the count.

/// The bytes of one step: a cache line.
pub const STEP_BYTES: usize = 64;

#[cfg(debug_assertions)]
thread_local! {
    static COUNTED: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Counts steps of this thread.
#[inline(always)]
#[cfg_attr(not(debug_assertions), expect(unused_variables))]
pub fn count(steps: usize) {
    #[cfg(debug_assertions)]
    COUNTED.with(|counted| counted.set(counted.get() + steps as u64));
}

/// Counts one step, and those for reading or moving `len` bytes.
#[inline(always)]
pub fn count_bytes(len: usize) {
    count(1 + len / STEP_BYTES);
}

/// The steps of this thread so far.
#[cfg(debug_assertions)]
pub fn counted() -> u64 {
    COUNTED.get()
}
