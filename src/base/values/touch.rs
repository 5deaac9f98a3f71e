//! Brings bytes into the cache by reading them.

/// The bytes that a processor fetches at once.
pub(super) const LINE: usize = 64;

/// No more is read of one value: a processor fetches the rest of a long one by itself.
const TOUCHED_MAX: usize = 16 * LINE;

/// Reads a byte of each cache line. Returns a number of no meaning.
#[inline]
pub fn touch(bytes: &[u8]) -> usize {
    let bytes = &bytes[..bytes.len().min(TOUCHED_MAX)];
    let last = bytes.last().copied().unwrap_or_default();
    bytes.iter().step_by(LINE).fold(last, |sum, byte| sum ^ byte).into()
}
