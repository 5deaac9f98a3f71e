//! A script with keys in several Raft groups runs several times, and must make the same calls in
//! each run, even if it passes the result of `os.clock` to a command.
//!
//! The clock cannot stand still as TIME does, because scripts wait for it in loops. So each run
//! gets the readings of the earlier runs again, and only further readings come from the node's
//! clock.

use std::time::Duration;

use nodesync_base::clock::Now;

/// After this many different readings the clock advances in steps, which bounds their memory.
const EXACT_MAX: usize = 1 << 10;
const STEP: Duration = Duration::from_millis(1);

/// The results of `os.clock` in the runs so far.
#[derive(Default)]
pub struct ClockReadings {
    /// Each different time, with the number of the first reading that has returned it.
    times: Vec<(u64, Now)>,
    /// The number of readings in the longest run.
    recorded: u64,
    /// The number of readings in the current run.
    taken: u64,
}

impl ClockReadings {
    /// Begins a run.
    pub fn rewind(&mut self) {
        self.taken = 0;
    }

    /// The run's next reading, while the node's clock shows `now`.
    pub fn read(&mut self, now: Now) -> Now {
        self.taken += 1;
        if self.taken > self.recorded {
            self.recorded = self.taken;
            let step = if self.times.len() < EXACT_MAX { Duration::ZERO } else { STEP };
            if self.times.last().is_none_or(|(_, latest)| now.since(*latest) > step) {
                self.times.push((self.taken, now));
            }
        }
        self.times[self.times.partition_point(|(first, _)| *first <= self.taken) - 1].1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_run_gets_the_same_readings_and_then_the_present_time() {
        let mut clock = ClockReadings::default();
        let first: Vec<Now> = (0..20_000).map(|micros| clock.read(Now(micros))).collect();
        assert!(first.is_sorted() && first[7] == Now(7) && first[19_999] > Now(18_000));
        assert!(clock.times.len() < EXACT_MAX + 20);
        clock.rewind();
        assert!(first.iter().all(|reading| clock.read(Now(50_000)) == *reading));
        assert_eq!(clock.read(Now(50_000)), Now(50_000));
    }
}
