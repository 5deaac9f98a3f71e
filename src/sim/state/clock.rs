//! The clocks of a machine, as functions of the true time.

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;

/// The greatest error of a sound wall clock, in microseconds.
pub const SKEW_MICROS: i64 = 200_000;

/// The time of day at the true time zero, in microseconds since 1970.
const EPOCH_MICROS: u64 = 1_800_000_000_000_000;

/// The reading of a wall clock without an error at the true time `now`.
pub fn exact_wall(now: Now) -> u64 {
    EPOCH_MICROS + now.0
}

/// The monotonic clock and the wall clock of a machine.
///
/// Invariant: the speed of the monotonic clock never changes, so only the wall clock can jump.
#[derive(Clone, Copy, Debug, Default)]
pub struct SimClock {
    /// The excess speed of the monotonic clock, in millionths.
    rate_ppm: i64,
    /// How far the wall clock is ahead of the true time.
    skew_micros: i64,
}

impl SimClock {
    /// An exact wall clock, and a monotonic one that runs too fast by `rate_ppm` millionths.
    pub fn new(rate_ppm: i64) -> SimClock {
        assert!(rate_ppm > -1_000_000, "a monotonic clock runs forward");
        SimClock { rate_ppm, skew_micros: 0 }
    }

    /// The reading of the monotonic clock at the true time `now`.
    pub fn monotonic(self, now: Now) -> Now {
        let rate = 1_000_000 + i128::from(self.rate_ppm);
        Now((i128::from(now.0) * rate / 1_000_000) as u64)
    }

    /// The true time by which the monotonic clock has reached `reading`.
    pub fn true_time(self, reading: Now) -> Now {
        let rate = 1_000_000 + i128::from(self.rate_ppm);
        // Round up: a timer that fires early would find nothing due.
        Now((i128::from(reading.0) * 1_000_000 / rate) as u64 + 1)
    }

    /// The reading of the wall clock at the true time `now`, in microseconds since 1970.
    pub fn wall(self, now: Now) -> u64 {
        exact_wall(now).saturating_add_signed(self.skew_micros)
    }

    /// These clocks with no more error than a sound machine has.
    pub fn without_jumps(self) -> SimClock {
        SimClock { skew_micros: self.skew_micros.clamp(-SKEW_MICROS, SKEW_MICROS), ..self }
    }

    /// Gives the wall clock a new error of up to `micros`, in either direction.
    pub fn draw_skew(&mut self, rng: &mut Rng, micros: i64) {
        self.skew_micros = rng.below(2 * micros.unsigned_abs() + 1).cast_signed() - micros;
    }

    /// Puts the wall clock ahead of the true time by exactly this much.
    pub fn set_skew(&mut self, micros: i64) {
        self.skew_micros = micros;
    }

    /// Sets the wall clock forward.
    pub fn jump(&mut self, micros: i64) {
        self.skew_micros += micros;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_never_fires_before_its_deadline() {
        for clock in [-100_000, -1, 0, 7, 100_000].map(SimClock::new) {
            for deadline in (1_000_000..1_000_050).map(Now) {
                assert!(clock.monotonic(clock.true_time(deadline)) >= deadline);
            }
        }
    }
}
