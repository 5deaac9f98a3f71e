//! The memory limit that a leader writes into an entry.
//!
//! Members have different amounts of memory, and must still all refuse the same commands. So the
//! limit stands in the log, and it bounds a size that follows from the replicated state alone.
//! `replica/admission/memory.rs` chooses the numbers, and `store/apply/admission.rs` applies them.

use bytes::BufMut;

use super::Rejected;
use crate::codec::{Malformed, Reader};

/// Bounds on the size of the data (the store's `Stats::memory`), in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimit {
    /// From this size on, commands that add data are refused (Redis: `maxmemory`).
    pub soft: u64,
    /// A command, a transaction or a script that would pass this size is refused, also one that
    /// may run above the soft limit.
    pub hard: u64,
    /// The bytes that one write may load or build, counted as if all values were cold. Only a node
    /// with tiering sets it, because its other limits exceed its memory. `u32::MAX` for no bound.
    pub load: u32,
    /// True if the soft limit is a node's `maxdisk`. Only with a bound on loads.
    pub is_disk: bool,
}

impl MemoryLimit {
    /// No limit. Entries below feature level 8 have none.
    pub const NONE: MemoryLimit = MemoryLimit::new(u64::MAX, u64::MAX);

    /// The least [reserve](MemoryLimit::reserve) of a node.
    pub const RESERVE_MIN: u64 = 16 << 20;

    /// Below this bound, a node that is short of addresses keeps only the least reserve.
    pub const SMALL_BOUND: u64 = 256 << 20;

    /// The limit of a node without tiering.
    pub const fn new(soft: u64, hard: u64) -> MemoryLimit {
        MemoryLimit { soft, hard, load: u32::MAX, is_disk: false }
    }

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
        self.soft != u64::MAX || self.hard != u64::MAX
    }

    /// True if it bounds the loads of writes.
    #[inline]
    pub fn is_tiered(self) -> bool {
        self.load != u32::MAX
    }

    /// The bytes that one write may load or build.
    pub fn load_max(self) -> u64 {
        if self.is_tiered() { self.load.into() } else { u64::MAX }
    }

    /// The refusal of a write that would pass it.
    pub fn refusal(self) -> Rejected {
        if self.is_disk { Rejected::OutOfDisk } else { Rejected::OutOfMemory }
    }

    /// The limit that keeps both.
    pub fn min(self, other: MemoryLimit) -> MemoryLimit {
        let lower = if other.soft < self.soft { other } else { self };
        MemoryLimit { hard: self.hard.min(other.hard), load: self.load.min(other.load), ..lower }
    }

    /// The length of the byte form.
    pub fn encoded_len(self) -> usize {
        if self.is_tiered() { 8 + 8 + 4 + 1 } else { 8 + 8 }
    }

    /// Appends the byte form of a limit that is set: soft u64, hard u64; if it is tiered, also
    /// load u32 and `is_disk` u8.
    pub fn encode(self, out: &mut Vec<u8>) {
        out.put_u64_le(self.soft);
        out.put_u64_le(self.hard);
        if self.is_tiered() {
            out.put_u32_le(self.load);
            out.put_u8(self.is_disk.into());
        }
    }

    /// Reads a limit that is set.
    pub fn decode(reader: &mut Reader<'_>, is_tiered: bool) -> Result<MemoryLimit, Malformed> {
        let mut limit = MemoryLimit::new(reader.u64("soft limit")?, reader.u64("hard limit")?);
        if is_tiered {
            (limit.load, limit.is_disk) = (reader.u32("load limit")?, reader.bool("disk limit")?);
        }
        // Each value has one byte form, and "none" is written by leaving the limit out.
        let is_canonical = limit.is_set() && limit.is_tiered() == is_tiered;
        is_canonical.then_some(limit).ok_or(Malformed("memory limit"))
    }
}

impl Default for MemoryLimit {
    fn default() -> MemoryLimit {
        MemoryLimit::NONE
    }
}
