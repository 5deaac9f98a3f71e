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
    /// The size at which the process of a member is full, by its latest measurement. It bounds
    /// growth like the hard limit. Above that limit, it permits temporary copies. `u64::MAX` if no
    /// member has measured it, and below feature level 10.
    pub process: u64,
}

/// The optional parts of the byte form of a [`MemoryLimit`]. The entry or the heartbeat names them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitParts {
    /// It bounds loads.
    pub is_tiered: bool,
    /// It has a measurement of the processes.
    pub has_process: bool,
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
        MemoryLimit { soft, hard, load: u32::MAX, is_disk: false, process: u64::MAX }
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

    /// True if it has a measurement of the processes.
    #[inline]
    pub fn has_process(self) -> bool {
        self.process != u64::MAX
    }

    /// The size that no write may pass.
    #[inline]
    pub fn size_max(self) -> u64 {
        self.hard.min(self.process)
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
        // A member without a measurement is only known to have memory up to its hard limit.
        let process = match (self.has_process(), other.has_process()) {
            (true, false) => self.process.min(other.hard),
            (false, true) => other.process.min(self.hard),
            _ => self.process.min(other.process),
        };
        let load = self.load.min(other.load);
        MemoryLimit { hard: self.hard.min(other.hard), load, process, ..lower }
    }

    /// The optional parts of its byte form.
    pub fn parts(self) -> LimitParts {
        LimitParts { is_tiered: self.is_tiered(), has_process: self.has_process() }
    }

    /// The length of the byte form.
    pub fn encoded_len(self) -> usize {
        8 + 8 + usize::from(self.is_tiered()) * (4 + 1) + usize::from(self.has_process()) * 8
    }

    /// Appends the byte form of a limit that is set: soft u64, hard u64; if it is tiered, also
    /// load u32 and `is_disk` u8; with a measurement, also process u64.
    pub fn encode(self, out: &mut Vec<u8>) {
        out.put_u64_le(self.soft);
        out.put_u64_le(self.hard);
        if self.is_tiered() {
            out.put_u32_le(self.load);
            out.put_u8(self.is_disk.into());
        }
        if self.has_process() {
            out.put_u64_le(self.process);
        }
    }

    /// Reads a limit that is set.
    pub fn decode(reader: &mut Reader<'_>, parts: LimitParts) -> Result<MemoryLimit, Malformed> {
        let mut limit = MemoryLimit::new(reader.u64("soft limit")?, reader.u64("hard limit")?);
        if parts.is_tiered {
            (limit.load, limit.is_disk) = (reader.u32("load limit")?, reader.bool("disk limit")?);
        }
        if parts.has_process {
            limit.process = reader.u64("process limit")?;
        }
        // Each value has one byte form, and "none" is written by leaving the limit out.
        let is_canonical = limit.is_set() && limit.parts() == parts;
        is_canonical.then_some(limit).ok_or(Malformed("memory limit"))
    }
}

impl Default for MemoryLimit {
    fn default() -> MemoryLimit {
        MemoryLimit::NONE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_without_a_measurement_permits_nothing_above_its_hard_limit() {
        let unmeasured = MemoryLimit::new(100, 150);
        let measured = MemoryLimit { process: 900, ..MemoryLimit::new(200, 250) };
        assert_eq!(measured.min(unmeasured), MemoryLimit { process: 150, ..unmeasured });
        assert_eq!(unmeasured.min(measured), measured.min(unmeasured));
        assert_eq!(measured.min(MemoryLimit::NONE), measured);
        assert_eq!(unmeasured.min(unmeasured), unmeasured);
    }
}
