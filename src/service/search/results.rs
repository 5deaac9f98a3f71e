//! In a cluster of several Raft groups, each group answers a search query with a *partial* result,
//! and the client's node merges them. Partials can be large, so each counts as working memory (the
//! node's bounded pool for requests and replies) until the merge.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::{Consumer, NoMemory, Rejected, Reserved, WorkingMemory};
use nodesync_protocol::Reply;
use nodesync_search::Budget;

/// A merge decodes its partials, and copies them into the reply.
pub(super) const MERGE_COPIES: usize = 2;

/// Shorter partials are not worth a reservation.
const COUNTED_LEN_MIN: usize = 64 << 10;

/// A partial that keeps its memory reserved for as long as its bytes live.
struct CountedPartial {
    bytes: Bytes,
    _reserved: Reserved,
}

impl AsRef<[u8]> for CountedPartial {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The working memory that these partials hold.
pub(super) fn counted_bytes(partials: &[Bytes]) -> usize {
    partials.iter().map(Bytes::len).filter(|len| *len >= COUNTED_LEN_MIN).sum()
}

/// Reserves memory for a partial that has arrived after the `earlier` ones. The reservation ends
/// when the last clone of the result is dropped.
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
    let mut reserved = memory.force(Consumer::Query, bytes.len());
    if let Err(reason) = reserved.try_grow(MERGE_COPIES * total) {
        drop(reserved);
        // The pool counts the earlier partials as other work, and so reports "busy". But waiting
        // would never free them.
        let is_too_large =
            reason == NoMemory::TooLarge || (1 + MERGE_COPIES) * total > memory.available().alone;
        return Err(if is_too_large {
            Reply::error(Budget::OUT_OF_MEMORY.0)
        } else {
            Reply::Unserved(Rejected::Busy.into())
        });
    }
    // The merge reserves its copies itself.
    reserved.set_unallocated(0);
    reserved.resize(bytes.len());
    Ok(Bytes::from_owner(CountedPartial { bytes, _reserved: reserved }))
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
        let reply = memory.force(Consumer::Reply, MB);
        assert_eq!(admit(&[]).err().as_deref(), Some("TRYAGAIN"));
        drop((first, reply));
        assert_eq!(memory.used(), 0);
    }
}
