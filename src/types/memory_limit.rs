//! The memory limit that a leader writes into an entry.
//!
//! Members have different amounts of memory, and must still all refuse the same commands. So the
//! limit stands in the log, and it bounds a size that follows from the replicated state alone.
//! `replica/memory.rs` chooses the numbers, and `store/admission.rs` applies them.

use bytes::BufMut;

use crate::codec::{Malformed, Reader};

/// Bounds on the size of the data ([`Stats::memory`](crate::store::Stats::memory)), in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimit {
    /// From this size on, commands that add data are refused (Redis: `maxmemory`).
    pub soft: u64,
    /// A command, a transaction or a script that would pass this size is refused, also one that
    /// may run above the soft limit.
    pub hard: u64,
}

impl MemoryLimit {
    /// No limit. Entries below feature level 8 have none.
    pub const NONE: MemoryLimit = MemoryLimit { soft: u64::MAX, hard: u64::MAX };

    /// The least [reserve](MemoryLimit::reserve) of a node.
    pub const RESERVE_MIN: u64 = 16 << 20;

    /// The length of the byte form.
    pub const ENCODED_LEN: usize = 8 + 8;

    /// Below this bound, a node that is short of addresses keeps only the least reserve.
    pub const SMALL_BOUND: u64 = 256 << 20;

    /// The bytes by which a node may pass this bound on its memory: a quarter, and at least `min`.
    /// With the default bounds, data and clients then leave a quarter of the process's memory.
    pub fn reserve(bound: u64, min: u64) -> u64 {
        (bound / 4).max(min)
    }

    /// A lower bound of the [reserve](MemoryLimit::reserve) that the hard limit includes.
    pub fn least_reserve(self) -> u64 {
        // A limit below the usual minimum cannot include that.
        let is_small =
            (1..Self::SMALL_BOUND).contains(&self.hard.saturating_sub(Self::RESERVE_MIN));
        if is_small { Self::RESERVE_MIN } else { self.hard / 5 }
    }

    /// True unless it is [`MemoryLimit::NONE`].
    #[inline]
    pub fn is_set(self) -> bool {
        self != MemoryLimit::NONE
    }

    /// The limit that keeps both.
    pub fn min(self, other: MemoryLimit) -> MemoryLimit {
        MemoryLimit { soft: self.soft.min(other.soft), hard: self.hard.min(other.hard) }
    }

    /// Appends the byte form of a limit that is set: soft u64, hard u64.
    pub fn encode(self, out: &mut Vec<u8>) {
        out.put_u64_le(self.soft);
        out.put_u64_le(self.hard);
    }

    /// Reads a limit that is set.
    pub fn decode(reader: &mut Reader<'_>) -> Result<MemoryLimit, Malformed> {
        let limit =
            MemoryLimit { soft: reader.u64("soft limit")?, hard: reader.u64("hard limit")? };
        // Each value has one byte form, and "none" is written by leaving the limit out.
        limit.is_set().then_some(limit).ok_or(Malformed("memory limit"))
    }
}

impl Default for MemoryLimit {
    fn default() -> MemoryLimit {
        MemoryLimit::NONE
    }
}
