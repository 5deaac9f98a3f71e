//! Time as a value. Code below `node` receives the time as an argument and never reads a clock, so
//! that a simulator can be the clock.
//!
//! [`Now`] is monotonic; all deadlines and all of Raft rest on it alone. Wall-clock time has one
//! purpose: through [`HybridClock`] it decides which of two eventual writes is the newer one.

use std::ops::{Add, AddAssign, Sub};
use std::time::{Duration, Instant as StdInstant, SystemTime, UNIX_EPOCH};

/// A moment of a monotonic clock: microseconds since an arbitrary start, which differs per process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Now(pub u64);

impl Now {
    /// Time passed since `earlier`; zero if `earlier` lies ahead.
    pub fn since(self, earlier: Now) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Now {
    type Output = Now;

    fn add(self, duration: Duration) -> Now {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        Now(self.0.saturating_add(micros))
    }
}

impl AddAssign<Duration> for Now {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for Now {
    type Output = Now;

    fn sub(self, duration: Duration) -> Now {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        Now(self.0.saturating_sub(micros))
    }
}

/// The only real clock of the process.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: StdInstant,
}

impl Clock {
    /// The time at which a clock starts. It is above zero so that "long ago" is a plain
    /// subtraction.
    const HEAD_START: Duration = Duration::from_secs(3600);

    /// A clock that starts now.
    pub fn start() -> Clock {
        Clock { start: StdInstant::now() }
    }

    /// The present moment.
    pub fn now(&self) -> Now {
        Now(0) + Clock::HEAD_START + self.start.elapsed()
    }

    /// The time that the wall clock showed at the recent moment `at`, in microseconds since 1970.
    ///
    /// A thread may lose its processor between reading the two clocks. Versions would then lag by
    /// that pause, and a later write would lose to an earlier one of another node. So the reading
    /// that took the least time counts.
    pub fn wall_at(&self, at: Now) -> u64 {
        let read = || {
            let (before, wall) = (self.now(), wall_micros());
            (self.now().since(before), wall.saturating_sub(micros(before.since(at))))
        };
        read().min(read()).min(read()).1
    }

    /// The standard library's instant for `at`, for a wait with a deadline.
    pub fn instant(&self, at: Now) -> StdInstant {
        self.start + at.since(Now(0) + Clock::HEAD_START)
    }
}

/// The machine's wall clock, in microseconds since 1970.
pub fn wall_micros() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// A hybrid logical clock (Kulkarni et al., *Logical Physical Clocks*, 2014): close to the wall
/// clock, yet every tick is above all ticks given or seen before. A tick is a sixteenth of a
/// microsecond, so that a batch of a million writes takes 63 ms of it.
///
/// The clock follows the wall clock as long as that agrees with the monotonic one. When the wall
/// clock jumps, the clock carries on the time before the jump, unless other nodes confirm the new
/// time.
///
/// **Ahead of the clock.** Ticks may run ahead of the wall clock, by any time: after all clocks
/// were ahead and have been set back, each tick is one above the last until the wall clock catches
/// up. Only a tick that is further ahead than `ahead_max` of both the wall clock and the replicated
/// log comes from a single wrong clock. Such a tick stays out of the log ([`ahead`](Self::ahead)).
#[derive(Clone, Debug)]
pub struct HybridClock {
    /// The last trusted reading of the wall clock, in microseconds since 1970.
    wall: u64,
    /// The moment of that reading.
    at: Now,
    /// The largest trusted jump of the wall clock.
    offset_max: Duration,
    /// A tick that is further ahead of the clock than this stays out of the log.
    ahead_max: Duration,
    /// The highest tick given or seen.
    last: u64,
    /// The highest tick in the log.
    logged: u64,
    /// `stamp` gives no tick up to here any more.
    claimed: u64,
    /// `last` at a recent moment, to be claimed when it is old enough.
    sampled: (Now, u64),
}

impl HybridClock {
    /// Ticks in a microsecond.
    pub const TICKS: u64 = 16;

    /// The latest wall-clock time that ticks follow: the year 2100. Ticks end in 2112, so enough
    /// of them are left to count with.
    const WALL_MAX: u64 = 4_102_444_800_000_000;

    /// No tick above this one enters the log: behind it the ticks would end.
    const LOGGED_MAX: u64 = (1 << 56) - (1 << 52);

    /// A clock whose ticks will lie above `last`. `logged` is the highest tick known to be in the
    /// log.
    pub fn new(
        now: Now,
        wall: u64,
        (offset_max, ahead_max): (Duration, Duration),
        (last, logged): (u64, u64),
    ) -> HybridClock {
        let last = last.max(logged);
        let sampled = (now, last);
        HybridClock { wall, at: now, offset_max, ahead_max, last, logged, claimed: 0, sampled }
    }

    /// The trusted wall-clock time, in microseconds since 1970.
    pub fn wall(&self, now: Now) -> u64 {
        self.wall.saturating_add(micros(now.since(self.at)))
    }

    /// Takes a reading of the wall clock. A jump is not trusted unless it is `confirmed`; the error
    /// is the length of the jump in microseconds, negative backwards. Returns true if the clock has
    /// jumped.
    pub fn set(&mut self, now: Now, wall: u64, confirmed: bool) -> Result<bool, i64> {
        let trusted = self.wall(now);
        let jumps = wall.abs_diff(trusted) > micros(self.offset_max);
        // A jump ahead would give versions that win over all writes of other nodes; a jump back,
        // requests that look younger than they are.
        if jumps && !confirmed {
            let by = i64::try_from(wall.abs_diff(trusted)).unwrap_or(i64::MAX);
            return Err(if wall > trusted { by } else { -by });
        }
        (self.wall, self.at) = (wall, now);
        Ok(jumps)
    }

    /// The first of `count` successive ticks, at any distance ahead of the wall clock; `None` if
    /// there are no ticks left.
    pub fn stamp(&mut self, now: Now, count: u64) -> Option<u64> {
        let first = self.physical(now).max(self.last.max(self.claimed).saturating_add(1));
        let last = first.saturating_add(count.saturating_sub(1));
        if last >= 1 << 56 {
            return None;
        }
        self.last = last;
        Some(first)
    }

    /// The next tick for the log. Without `trusted` the wall clock is not consulted.
    pub fn next(&mut self, now: Now, trusted: bool) -> u64 {
        // The log needs a stamp for each entry whether or not the clock is right: its own order
        // makes the version safe. Ticks that must stay out of the log do not push it ahead.
        let seen = if self.ahead(now, self.last).is_some() { self.logged } else { self.last };
        let next = seen.saturating_add(1);
        let next = if trusted { next.max(self.physical(now)) } else { next };
        self.observe_logged(next);
        next
    }

    /// Claims the time up to a tick that [`stamp`](Self::stamp) will not give any more, also after
    /// a restart with the wall clock set back as far as it may jump.
    pub fn claim(&mut self, now: Now) -> u64 {
        let offset = micros(self.offset_max).saturating_mul(HybridClock::TICKS);
        self.claimed = self.claimed.max(self.physical(now).saturating_sub(offset));
        // While ticks are ahead, the wall clock says nothing about them. But no tick is given
        // twice: the claim follows the ticks themselves, as late as it follows the wall clock.
        let (at, last) = self.sampled;
        if now.since(at) >= self.offset_max {
            self.claimed = self.claimed.max(last);
            self.sampled = (now, self.last);
        }
        self.claimed
    }

    /// The highest tick known to be in the log.
    pub fn logged(&self) -> u64 {
        self.logged
    }

    /// The highest tick given or seen.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// How far the highest tick is ahead of the wall clock, in microseconds.
    pub fn micros_ahead(&self, now: Now) -> u64 {
        (self.last / HybridClock::TICKS).saturating_sub(self.wall(now))
    }

    /// Notes a tick that another node has given.
    pub fn observe(&mut self, tick: u64) {
        self.last = self.last.max(tick);
    }

    /// Notes a tick in the log.
    pub fn observe_logged(&mut self, tick: u64) {
        self.logged = self.logged.max(tick);
        self.observe(tick);
    }

    /// The distance of `tick` ahead of the wall clock in microseconds, if `tick` must stay out of
    /// the log.
    pub fn ahead(&self, now: Now, tick: u64) -> Option<u64> {
        let ahead_max = micros(self.ahead_max).saturating_mul(HybridClock::TICKS);
        let door = self.physical(now).max(self.logged).saturating_add(ahead_max);
        let ahead = (tick / HybridClock::TICKS).saturating_sub(self.wall(now));
        (tick > door.min(HybridClock::LOGGED_MAX)).then_some(ahead)
    }

    /// The distance of another node's wall clock `wall` ahead of this one in microseconds, if it is
    /// too large.
    pub fn wall_ahead(&self, now: Now, wall: u64) -> Option<u64> {
        let ahead = wall.saturating_sub(self.wall(now));
        (ahead > micros(self.offset_max)).then_some(ahead)
    }

    fn physical(&self, now: Now) -> u64 {
        self.wall(now).min(HybridClock::WALL_MAX) * HybridClock::TICKS
    }
}

/// The time that a leader gives its entries. It never goes back and never stands still: after the
/// clocks were ahead and have been set back, it goes at half speed until they have caught up. So a
/// key with a time to live never stays for more than twice that time.
#[derive(Clone, Debug, Default)]
pub struct LogClock {
    /// The latest time in the log, in microseconds since 1970.
    latest: u64,
    /// The moment from which time passes at this node: it gave the latest one then, or took over.
    at: Option<Now>,
}

impl LogClock {
    /// Notes the time of an entry, in milliseconds since 1970.
    pub fn observe(&mut self, millis: u64) {
        let micros = millis.saturating_mul(1000);
        if micros > self.latest {
            (self.latest, self.at) = (micros, None);
        }
    }

    /// True if an entry has brought a time.
    pub fn has_begun(&self) -> bool {
        self.latest > 0
    }

    /// Lets time pass at this node, which leads, also while no entry comes: deadlines wait for it.
    pub fn run(&mut self, now: Now) {
        self.at.get_or_insert(now);
    }

    /// The time of an entry that is appended now, in milliseconds since 1970. `wall` is the wall
    /// clock in microseconds since 1970, unless it is in doubt.
    pub fn next(&mut self, now: Now, wall: Option<u64>) -> u64 {
        self.latest = self.micros(now, wall);
        self.at = Some(now);
        self.latest / 1000
    }

    /// The time of the latest entry, in milliseconds since 1970.
    pub fn latest(&self) -> u64 {
        self.latest / 1000
    }

    /// The time that an entry would get now.
    pub fn time(&self, now: Now, wall: Option<u64>) -> u64 {
        self.micros(now, wall) / 1000
    }

    fn micros(&self, now: Now, wall: Option<u64>) -> u64 {
        let passed = self.at.map_or(0, |at| micros(now.since(at)));
        match wall {
            Some(wall) => wall.max(self.latest.saturating_add(passed / 2)),
            None => self.latest.saturating_add(passed),
        }
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OFFSET: Duration = Duration::from_millis(500);
    const DAY: Duration = Duration::from_secs(24 * 3600);
    const SECOND: u64 = 1_000_000;
    const HOUR: u64 = 3600 * SECOND;

    fn clock(last: u64) -> HybridClock {
        HybridClock::new(Now(0), 1000 * SECOND, (OFFSET, DAY), (last, 0))
    }

    #[test]
    fn ticks_always_rise_and_follow_the_wall_clock() {
        let mut clock = clock(0);
        let first = clock.stamp(Now(0), 10).expect("the clock is sound");
        assert_eq!(first, 1000 * SECOND * HybridClock::TICKS);
        assert_eq!(clock.stamp(Now(0), 1), Some(first + 10));
        assert_eq!(clock.stamp(Now(SECOND), 1), Some(first + SECOND * HybridClock::TICKS));
        let set = clock.set(Now(SECOND), 1001 * SECOND - 400_000, false);
        assert_eq!(set, Ok(false), "a small step back");
        let next = clock.stamp(Now(SECOND), 1).expect("within the offset");
        assert_eq!(next, first + SECOND * HybridClock::TICKS + 1);
    }

    #[test]
    fn a_jump_is_trusted_only_if_it_is_confirmed() {
        let mut clock = clock(0);
        assert_eq!(clock.set(Now(10), 1000 * SECOND + 10 + HOUR, false), Err(HOUR as i64));
        assert_eq!(clock.set(Now(10), 900 * SECOND + 10, false), Err(-100 * SECOND as i64));
        assert_eq!(clock.wall(Now(SECOND)), 1001 * SECOND);
        assert_eq!(clock.set(Now(SECOND), 1001 * SECOND + HOUR, true), Ok(true));
        assert_eq!(clock.wall(Now(SECOND)), 1001 * SECOND + HOUR);
    }

    #[test]
    fn a_clock_behind_its_own_ticks_counts_on_from_them() {
        for ahead in [700_000, 8 * HOUR, 10 * 365 * 24 * HOUR] {
            let last = (1000 * SECOND + ahead) * HybridClock::TICKS;
            let mut clock = clock(last);
            assert_eq!(clock.micros_ahead(Now(0)), ahead);
            assert_eq!(clock.stamp(Now(0), 3), Some(last + 1));
            assert!(clock.stamp(Now(SECOND), 1).is_some_and(|tick| tick > last + 3));
        }
        let mut clock = clock(1000 * SECOND * HybridClock::TICKS);
        let caught_up = 1001 * SECOND * HybridClock::TICKS;
        assert_eq!(
            (clock.stamp(Now(SECOND), 1), clock.micros_ahead(Now(SECOND))),
            (Some(caught_up), 0)
        );
    }

    #[test]
    fn a_tick_far_ahead_of_clock_and_log_stays_out_of_the_log() {
        let day = 24 * HOUR;
        let at = |ahead: u64| (1000 * SECOND + ahead) * HybridClock::TICKS;
        let mut clock = clock(at(2 * day));
        assert_eq!(clock.ahead(Now(0), at(day)), None);
        assert_eq!(clock.ahead(Now(0), at(2 * day)), Some(2 * day));
        assert_eq!(clock.next(Now(0), true), at(0), "the log is not pushed ahead");
        assert_eq!(clock.stamp(Now(0), 1), Some(at(2 * day) + 1), "its own ticks rise");
        clock.observe_logged(at(day + 1));
        assert_eq!(clock.ahead(Now(0), at(2 * day)), None, "what the log holds is no news");
        assert_eq!(clock.next(Now(0), true), at(2 * day) + 2);
        assert!(clock.ahead(Now(0), u64::MAX >> 8).is_some());
    }

    #[test]
    fn a_clock_behind_the_last_tick_gives_none() {
        let mut clock = clock((1 << 56) - 3);
        assert_eq!(clock.stamp(Now(0), 3), None);
        assert_eq!(clock.stamp(Now(0), 2), Some((1 << 56) - 2));
        assert_eq!(clock.stamp(Now(0), 1), None);
        clock.set(Now(0), u64::MAX, true).expect("it is confirmed");
        assert!(clock.next(Now(0), true) < HybridClock::LOGGED_MAX);
    }

    #[test]
    fn no_tick_is_stamped_up_to_what_was_claimed() {
        let mut clock = clock(0);
        let claimed = clock.claim(Now(400_000));
        for step in 1..4 {
            let wall = 1000 * SECOND + 400_000 - step * 400_000;
            clock.set(Now(400_000), wall, false).expect("a small step back");
        }
        let later = clock.stamp(Now(400_000), 1).expect("there are ticks left");
        assert!(later > claimed && clock.claim(Now(400_000)) == claimed);
    }

    #[test]
    fn claims_follow_ticks_that_are_ahead() {
        let last = (1000 * SECOND + HOUR) * HybridClock::TICKS;
        let mut clock = clock(last);
        assert!(clock.claim(Now(400_000)) < last, "too young");
        assert_eq!(clock.claim(Now(500_000)), last);
        let next = clock.stamp(Now(500_000), 1).expect("there are ticks left");
        assert_eq!(clock.claim(Now(900_000)), last);
        assert_eq!((next, clock.claim(Now(1_600_000))), (last + 1, last));
        assert_eq!(clock.claim(Now(2_200_000)), next);
    }

    #[test]
    fn the_log_gets_its_ticks_without_the_wall_clock() {
        let mut clock = clock(7);
        assert_eq!(clock.next(Now(0), false), 8);
        clock.observe(100);
        assert_eq!(clock.next(Now(0), false), 101);
    }

    #[test]
    fn the_time_of_the_log_goes_on_at_half_speed_while_the_clocks_are_behind_it() {
        let mut clock = LogClock::default();
        assert_eq!(clock.next(Now(0), Some(1000 * SECOND)), 1_000_000);
        assert_eq!(clock.next(Now(SECOND), Some(1001 * SECOND)), 1_001_000);
        // Set back by 100 s.
        assert_eq!(clock.next(Now(3 * SECOND), Some(903 * SECOND)), 1_002_000);
        let mut now = Now(3 * SECOND);
        for _ in 0..1000 {
            now += Duration::from_micros(2_000);
            clock.next(now, Some(903 * SECOND));
        }
        assert_eq!(clock.time(now, Some(903 * SECOND)), 1_003_000, "nothing is lost");
        assert_eq!(clock.time(now, Some(1010 * SECOND)), 1_010_000);
        clock.observe(900_000);
        assert_eq!(clock.time(now, None), 1_003_000);
        assert_eq!(clock.time(now + Duration::from_secs(1), None), 1_004_000);
    }

    #[test]
    fn the_time_of_a_new_leader_passes_before_its_first_entry() {
        let mut clock = LogClock::default();
        clock.observe(1_000_000);
        let behind = Some(900 * SECOND);
        clock.run(Now(SECOND));
        assert_eq!(clock.time(Now(SECOND), behind), 1_000_000);
        clock.run(Now(2 * SECOND));
        assert_eq!(clock.time(Now(3 * SECOND), behind), 1_001_000);
    }
}
