//! Partial results count as working memory while they travel or wait for their merge.

use std::sync::Arc;

use bytes::Bytes;

use crate::types::{Reserved, WorkingMemory};

/// A merge decodes its partials, and copies them into the reply.
pub(super) const MERGE_COPIES: usize = 2;

/// Shorter partials are not worth a reservation.
const COUNTED_LEN_MIN: usize = 64 << 10;

struct CountedPartial {
    bytes: Bytes,
    _reserved: Reserved,
}

impl AsRef<[u8]> for CountedPartial {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Counts a partial until its last clone is dropped.
pub(super) fn count_partial(bytes: Bytes, memory: &Arc<WorkingMemory>) -> Bytes {
    if bytes.len() < COUNTED_LEN_MIN {
        return bytes;
    }
    Bytes::from_owner(CountedPartial { _reserved: memory.count(bytes.len()), bytes })
}

/// Counts a partial that has arrived. `None` if it would leave no memory for its merge.
pub fn admit_partial(bytes: Bytes, memory: &Arc<WorkingMemory>) -> Option<Bytes> {
    let fits = bytes.len() < COUNTED_LEN_MIN || (1 + MERGE_COPIES) * bytes.len() <= memory.free();
    fits.then(|| count_partial(bytes, memory))
}
