//! Lets a decoder fail when the allocator has no long block.
//!
//! Only a query or a message of another node may ask for that. A stored entry or a snapshot that
//! failed to decode would count as damaged, and at one node only. A flag in the
//! [`Reader`](super::Reader) would cost every command some instructions; this one is read only
//! after the allocator has refused.

use std::cell::Cell;

use super::Malformed;

/// The error of a decoder that has found no block.
pub const NO_MEMORY: Malformed = Malformed("memory for a long value");

thread_local! {
    static MAY_FAIL: Cell<bool> = const { Cell::new(false) };
}

/// Runs a decoder that fails with [`NO_MEMORY`] where it would otherwise abort the process.
pub fn decode<T>(decoder: impl FnOnce() -> T) -> T {
    let before = MAY_FAIL.replace(true);
    let decoded = decoder();
    MAY_FAIL.set(before);
    decoded
}

/// Reserves capacity in a list that a decoder fills.
///
/// # Errors
/// The allocator has no such block, within [`decode`].
#[inline]
pub fn reserve<T>(list: &mut Vec<T>, additional: usize) -> Result<(), Malformed> {
    if list.try_reserve(additional).is_err() && MAY_FAIL.get() { Err(NO_MEMORY) } else { Ok(()) }
}

/// The value that a decoder has tried to allocate. If that has failed, `retry` makes it, and may
/// abort the process.
///
/// # Errors
/// There is no value, within [`decode`].
#[inline]
pub(crate) fn or_retry<T>(value: Option<T>, retry: impl FnOnce() -> T) -> Result<T, Malformed> {
    match value {
        Some(value) => Ok(value),
        None if MAY_FAIL.get() => Err(NO_MEMORY),
        None => Ok(retry()),
    }
}
