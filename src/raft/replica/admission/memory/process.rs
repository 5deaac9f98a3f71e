//! The bound that the process's own limit puts on the data.
//!
//! `maxmemory` counts bytes as they are asked for, but the kernel counts pages. With gaps between
//! the values, or with too high a `maxmemory`, the process reaches its limit first. The node then
//! lowers the limit in its heartbeats, and finally reports that it is full. So writes evict, wait
//! or fail as at `maxmemory`, and every member still applies the same log.

/// While the process does not grow, a measurement lowers the ceiling by at most the ceiling divided
/// by this. An eviction frees pages only after defragmentation, and must not empty the cache first.
const DESCENT_PARTS: u64 = 256;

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
pub(super) struct ProcessMeter(Option<Pressure>);

impl ProcessMeter {
    /// Takes in a measurement, and the memory that is in use at that time.
    pub fn note(&mut self, free: Option<u64>, used: u64) {
        self.0 = free.map(|free| {
            let lowest = self.0.map_or(0, |former| {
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

    /// The most memory in use; `u64::MAX` while the process is far from its limit.
    #[inline]
    pub fn ceiling(&self) -> u64 {
        self.0.map_or(u64::MAX, |pressure| pressure.ceiling)
    }

    /// True if the process cannot hold more data beside this much.
    #[inline]
    pub fn is_full_at(&self, used: u64) -> bool {
        self.0.is_some_and(|pressure| pressure.free == 0 || used > pressure.ceiling)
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
