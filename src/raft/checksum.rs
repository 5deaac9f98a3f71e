//! The CRC-32 of the frames in the log and between peers.
//!
//! `crc32fast` detects the processor's features for each new hasher, which costs a fifth as much as
//! the checksum of a short frame. So all hashers are copies of one.

use std::sync::LazyLock;

use crc32fast::Hasher;

/// A hasher that has seen no bytes.
#[inline]
pub(crate) fn hasher() -> Hasher {
    static EMPTY: LazyLock<Hasher> = LazyLock::new(Hasher::new);
    EMPTY.clone()
}

/// The checksum of these bytes.
#[inline]
pub(crate) fn of(bytes: &[u8]) -> u32 {
    let mut hasher = hasher();
    hasher.update(bytes);
    hasher.finalize()
}
