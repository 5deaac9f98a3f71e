//! The bound that the process's own limit puts on the data.
//!
//! `maxmemory` counts bytes as they are asked for, but the kernel counts pages. With gaps between
//! the values, or with too high a `maxmemory`, the process reaches its limit first. The node then
//! lowers the limit in its heartbeats, and finally reports that it is full. So writes evict, wait
//! or fail as at `maxmemory`, and every member still applies the same log.
//!
//! That does not stop a short command that adds much. So each member also announces the size of
//! data at which its process is full, and the log refuses a write that would pass the lowest one.
//!
//! A process also holds *transient* memory: a backlog, the replaced values of a running snapshot,
//! or a second state. A slow member holds it for long. So a measurement with such memory never
//! lowers the ceiling below that of the latest one without it. The member itself waits instead.

use nodesync_base::types::{Evictable, MemoryLimit, TierMemory};

use super::budget::{MemoryBudget, NO_LIMIT};
use super::{COPIES, MemoryMeter, SHORT_WRITE_PARTS};
use crate::replica::ProcessHeadroom;
use crate::replica::admission::catch_up::Lag;
use crate::replica::log::Log;

/// While the process does not grow, a measurement lowers the ceiling by at most the ceiling divided
/// by this. An eviction frees pages only after defragmentation, and must not empty the cache first.
const DESCENT_PARTS: u64 = 256;

/// The margin of a process holds a write of this length.
const MARGIN_WRITE_BYTES: u64 = MemoryLimit::RESERVE_MIN / SHORT_WRITE_PARTS;

/// The latest measurement of a process that is near its limit.
#[derive(Clone, Copy, Debug)]
struct Pressure {
    /// The bytes by which the process may still grow.
    free: u64,
    /// The memory in use, as `maxmemory` counts it, at which it would have none left.
    ceiling: u64,
}

/// Turns measurements of the process into a bound on the memory in use.
#[derive(Debug, Default)]
pub(super) struct ProcessMeter {
    latest: ProcessHeadroom,
    /// The pressure without the transient memory.
    pressure: Option<Pressure>,
    /// The `data_max` of the latest measurement without transient memory.
    steady_data_max: Option<u64>,
    /// Near the limit with transient memory: the `Log::bytes_taken` that fills the process.
    log_limit: Option<u64>,
}

impl ProcessMeter {
    /// Notes whether the latest measurement includes transient memory.
    fn note_transient(&mut self, is_transient: bool, log: &Log) {
        let ProcessHeadroom { free, data_max, .. } = self.latest;
        self.log_limit = free.filter(|_| is_transient).map(|it| log.bytes_taken() + it / COPIES);
        if !is_transient {
            self.steady_data_max = data_max;
        }
    }

    /// The bytes of data that would fit in place of the transient memory.
    fn transient_bytes(&self) -> u64 {
        let both = self.steady_data_max.zip(self.latest.data_max);
        both.map_or(0, |(steady, present)| steady.saturating_sub(present))
    }

    /// Takes in a measurement, and the memory that is in use at that time.
    fn note(&mut self, free: Option<u64>, used: u64) {
        self.pressure = free.map(|free| {
            let lowest = self.pressure.map_or(0, |former| {
                let growth = former.free.saturating_sub(free);
                former.ceiling.saturating_sub(growth + former.ceiling / DESCENT_PARTS)
            });
            // At the limit only less data helps, so a cache must evict more than it takes in.
            let wanted = match free {
                0 => used - used / DESCENT_PARTS,
                _ => used.saturating_add(free),
            };
            Pressure { free, ceiling: wanted.max(lowest) }
        });
    }

    #[inline]
    pub fn is_near_limit(&self) -> bool {
        self.latest.free.is_some()
    }

    /// The most memory in use; `u64::MAX` while the process is far from its limit.
    #[inline]
    pub fn ceiling(&self) -> u64 {
        self.pressure.map_or(u64::MAX, |pressure| pressure.ceiling)
    }

    /// True if the process cannot hold more data beside this much.
    #[inline]
    fn is_full_at(&self, used: u64) -> bool {
        self.pressure.is_some_and(|pressure| pressure.free == 0 || used > pressure.ceiling)
    }
}

impl MemoryMeter {
    /// Takes in a measurement of the process.
    pub fn note_process(&mut self, headroom: ProcessHeadroom, log: &Log, outbox_bytes: u64) {
        self.process.latest = headroom;
        let Some(tier) = self.tier() else {
            let awaits_restore = self.applied < log.snapshot().index;
            let is_transient =
                headroom.holds_old_values || awaits_restore || self.has_long_backlog();
            self.process.note_transient(is_transient, log);
            let free = headroom.free.map(|free| free + self.process.transient_bytes());
            return self.process.note(free, self.used(log, outbox_bytes));
        };
        // The write buffer bounds the transient memory of tiering, and always counts.
        self.process.note_transient(false, log);
        // With tiering the ceiling is a size of all data, of which only a part takes memory.
        let data_per_byte = (self.data / tier.resident.max(1)).max(1);
        self.process.note(headroom.free.map(|free| free.saturating_mul(data_per_byte)), self.data);
    }

    /// True if the process cannot take a further entry until it has freed transient memory.
    #[inline]
    pub fn is_process_congested(&self, log: &Log) -> bool {
        self.process.log_limit.is_some_and(|limit| log.bytes_taken() >= limit)
    }

    /// True if the process cannot hold more data beside this memory in use.
    #[inline]
    pub(super) fn is_process_full_at(&self, used: u64) -> bool {
        self.process.is_full_at(if self.tier().is_some() { self.data } else { used })
    }

    /// True if evictions would shrink a process with tiering.
    ///
    /// The victims are the coldest keys, and a cold value frees no memory. If hot values fill the
    /// process, eviction would delete most data in vain, while the cache can yield without a loss.
    fn eviction_frees_memory(&self, tier: TierMemory) -> bool {
        let is_mostly_keys = tier.fixed >= tier.resident / 2;
        let is_mostly_hot = tier.resident >= self.data / 2;
        // With little resident data, something else has filled the process.
        let is_significant = tier.resident >= self.max / 4;
        self.evictable != Evictable::Off && is_significant && (is_mostly_keys || is_mostly_hot)
    }
}

impl MemoryBudget<'_> {
    /// Adds the bounds of this node's process to the limit that follows from its settings.
    pub(super) fn within_process(&self, limit: MemoryLimit) -> MemoryLimit {
        let ProcessHeadroom { data_max, counts_addresses, .. } = self.meter.process.latest;
        let Some(mut process) = data_max.filter(|_| self.raft.level().rules().has_process_limit)
        else {
            return limit;
        };
        // A node that catches up holds entries or a second state for a while. Like the log of a
        // node that is bypassed, these must not cost the other members their writes.
        let is_behind = self.store_lags() || self.node.is_bypassed;
        if let Some(tier) = self.meter.tier() {
            // Its figure goes by its own data, and the missing data may take little memory.
            let is_behind = is_behind || self.meter.is_replaying();
            return if is_behind {
                limit
            } else {
                self.within_tiered_process(limit, tier, process)
            };
        }
        let hard = limit.hard.min(NO_LIMIT);
        if is_behind {
            process = process.max(hard);
        } else if self.node.lag == Lag::Behind && self.meter.has_long_backlog() {
            // The store reaches a new entry only after the backlog, and after its waits for memory.
            process += self.meter.process.transient_bytes();
        } else if self.meter.process.is_near_limit() {
            // A store in step applies the entry beside the transient memory, within the margin.
            process += self.meter.process.transient_bytes().min(MARGIN_WRITE_BYTES);
        }
        if counts_addresses {
            process = process.min(hard);
        }
        MemoryLimit { soft: limit.soft.min(NO_LIMIT), hard, process, ..limit }
    }

    /// True if the process of a peer cannot hold a write of this length, and no eviction will come
    /// first. The log would refuse it too late: the peer must receive the entry to apply it.
    pub(super) fn exceeds_process_of_peer(&self, len: usize) -> bool {
        // Just after a flush the figures are of different ages, and must refuse no ordinary write.
        if (len as u64) < self.meter.short_write_bytes() {
            return false;
        }
        let needed = COPIES * len as u64;
        let size = self.meter.data + self.meter.unmeasured(self.raft.log()) + needed;
        self.peers.live_heartbeats().any(|heartbeat| heartbeat.memory_limit.process < size)
            && self.eviction_needed_for(len).is_none()
    }

    fn within_tiered_process(
        &self,
        mut limit: MemoryLimit,
        tier: TierMemory,
        data_max: u64,
    ) -> MemoryLimit {
        let meter = self.meter;
        let headroom = data_max.saturating_sub(meter.data);
        // New values leave the memory again. So while the write buffer and one more write fit, the
        // waits of tiering suffice, and data may grow by any amount between two measurements.
        if headroom < TierMemory::write_buffer(meter.max) + limit.load_max() {
            limit.process = data_max;
            // Workers must still load the pages of their queues.
            limit.load = limit.load_max().min(headroom.max(meter.reserve_min)) as u32;
        }
        let ceiling = meter.process.ceiling();
        if ceiling < limit.soft && meter.max > 0 && meter.eviction_frees_memory(tier) {
            limit.soft = ceiling;
            limit.is_disk = false;
        }
        // The refusals of a full process must not blame the disk.
        limit.is_disk &= meter.is_at_maxdisk() || !meter.process.is_full_at(meter.data);
        limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_eviction_that_frees_no_page_lowers_the_ceiling_only_slowly() {
        let mut meter = ProcessMeter::default();
        meter.note(Some(600), 25_000);
        meter.note(Some(600), 20_000);
        assert_eq!(meter.ceiling(), 25_500);
        assert!(!meter.is_full_at(25_500) && meter.is_full_at(25_501));
        // New values have not fitted into the gaps.
        meter.note(Some(0), 20_500);
        assert!(meter.ceiling() < 24_900 && meter.is_full_at(0));
        meter.note(Some(9_000), 20_500);
        assert_eq!(meter.ceiling(), 29_500);
        meter.note(None, 20_500);
        assert!(!meter.is_full_at(u64::MAX));
    }

    #[test]
    fn a_process_at_its_limit_asks_for_less_than_it_uses() {
        let mut meter = ProcessMeter::default();
        meter.note(Some(0), 25_600);
        assert_eq!(meter.ceiling(), 25_500);
    }
}
