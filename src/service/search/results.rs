//! A partial counts as working memory until its merge.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::{Rejected, Reserved, WorkingMemory};
use nodesync_protocol::Reply;
use nodesync_search::Budget;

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

/// Counts a partial that has arrived after the `earlier` ones, until its last clone is dropped.
///
/// # Errors
/// The client's reply, if the partials would leave no memory for their own merge.
pub fn admit_partial(
    bytes: Bytes,
    earlier: &[Bytes],
    memory: &Arc<WorkingMemory>,
) -> Result<Bytes, Reply> {
    if bytes.len() < COUNTED_LEN_MIN {
        return Ok(bytes);
    }
    let total = bytes.len() + earlier.iter().map(Bytes::len).sum::<usize>();
    if (1 + MERGE_COPIES) * total > memory.nearly_all() {
        return Err(Reply::error(Budget::OUT_OF_MEMORY.0));
    }
    if bytes.len() + MERGE_COPIES * total > memory.free() {
        return Err(Reply::Unserved(Rejected::Busy.into()));
    }
    Ok(Bytes::from_owner(CountedPartial { _reserved: memory.count(bytes.len()), bytes }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1 << 20;

    #[test]
    fn results_count_while_they_live_and_leave_memory_for_the_merge() {
        let memory = Arc::<WorkingMemory>::default();
        memory.set_max(8 * MB);
        let admit = |earlier: &[Bytes]| {
            let admitted = admit_partial(vec![0; 2 * MB].into(), earlier, &memory);
            admitted.map_err(|reply| reply.error_code().unwrap())
        };
        let first = [admit(&[]).unwrap()];
        assert_eq!(admit(&first).err().as_deref(), Some("OOM"));
        let reply = memory.count(MB);
        assert_eq!(admit(&[]).err().as_deref(), Some("TRYAGAIN"));
        drop((first, reply));
        assert_eq!(memory.used(), 0);
    }
}
