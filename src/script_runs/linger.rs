//! Each log entry has a fixed cost, so many small *rounds* (batches of scripts that share an entry)
//! waste the leader's time. This file delays the next round a little, so that it grows.
//!
//! The workers of a job queue keep many steps (script calls) going, but send them one by one. A
//! fast log answers each step before the next few arrive, so the delay for many scripts in flight
//! (`requests.rs`) never begins, and entries take more than a quarter of the leader's time. The
//! next round therefore *lingers* until the node has half of its recent peak of open steps. The
//! clients work on the other half meanwhile.
//!
//! That peak is only an estimate of the clients' steps, so the time is bounded too.
//!
//! A follower also lingers after the answer to a delegated round (one that the leader has run for
//! it), until its clients are back. Otherwise the first of them would leave in a round of their
//! own, and rounds would only shrink.

use std::time::Duration;

use nodesync_base::clock::Now;

/// Rounds linger only if the node has lately had this many jobs at once. So a few clients that
/// await each pipeline never wait.
const CROWD_JOBS_MIN: usize = 8;

/// For how long a moment with [`CROWD_JOBS_MIN`] jobs lets rounds linger.
const CROWD_LIFE: Duration = Duration::from_millis(100);

/// A round gains little from more than half of this many steps.
const PEAK_STEPS_MAX: usize = 128;

/// A round lingers this many times as long as the latest round has run. So the wait grows only
/// while the interpreter is busy for more than an eighth of its time.
const TIME_FACTOR: u32 = 7;

/// After a delegated round, the next round lingers for at most this fraction of the round trip.
const ROUND_TRIP_DIVISOR: u32 = 4;

/// A shorter wait is not worth its timer.
const TIME_MIN: Duration = Duration::from_micros(500);

/// The longest wait.
const TIME_MAX: Duration = Duration::from_millis(4);

/// The jobs (the scripts of one pipeline or MULTI) that wait or are in flight, and their steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct OpenJobs {
    pub jobs: usize,
    pub steps: usize,
}

impl OpenJobs {
    /// Counts a job of this many steps.
    pub fn add(&mut self, steps: usize) {
        self.jobs += 1;
        self.steps += steps;
    }

    /// Stops counting a job of this many steps.
    pub fn remove(&mut self, steps: usize) {
        self.jobs -= 1;
        self.steps -= steps;
    }
}

/// Decides how long the next round waits for more steps.
#[derive(Debug, Default)]
pub(super) struct Linger {
    crowded_until: Now,
    /// The recent peak of open steps. It falls by one with each round, because clients may have
    /// left.
    peak_steps: usize,
    time: Duration,
    /// The number of open steps that ends the wait.
    wanted_steps: usize,
    end: Option<Now>,
}

impl Linger {
    /// Begins the wait after a round that has emptied the queue, and has run for `took`.
    pub fn begin(&mut self, now: Now, took: Duration, open: OpenJobs) {
        if now >= self.crowded_until {
            *self = Linger::default();
        }
        if open.jobs >= CROWD_JOBS_MIN {
            self.crowded_until = now + CROWD_LIFE;
        }
        self.peak_steps = self.peak_steps.saturating_sub(1).max(open.steps).min(PEAK_STEPS_MAX);
        // The first step after a pause runs alone, and says little about the load.
        self.time = (took * TIME_FACTOR).max(self.time / 2).min(TIME_MAX);
        self.end = (now < self.crowded_until && self.time >= TIME_MIN).then(|| now + self.time);
        self.wanted_steps = self.peak_steps / 2;
    }

    /// Begins the wait for the clients of a delegated round, whose jobs are still among `open`.
    pub fn await_clients(&mut self, now: Now, round_trip: Duration, open: OpenJobs) {
        let time = (round_trip / ROUND_TRIP_DIVISOR).min(TIME_MAX);
        // Do not prolong a wait that has begun.
        if open.jobs >= CROWD_JOBS_MIN && time >= TIME_MIN && self.until(open).is_none() {
            self.wanted_steps = open.steps.min(PEAK_STEPS_MAX / 2);
            self.end = Some(now + time);
        }
    }

    /// Ends the wait if its time has come.
    pub fn advance(&mut self, now: Now) {
        self.end.take_if(|end| *end <= now);
    }

    /// The number of further steps that the next round waits for.
    pub fn missing_steps(&self, open: OpenJobs) -> usize {
        self.end.map_or(0, |_| self.wanted_steps.saturating_sub(open.steps))
    }

    /// The time until which the next round waits, if it does.
    pub fn until(&self, open: OpenJobs) -> Option<Now> {
        self.end.filter(|_| self.missing_steps(open) > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(6);

    fn open(jobs: usize) -> OpenJobs {
        OpenJobs { jobs, steps: jobs }
    }

    #[test]
    fn a_follower_waits_for_its_answered_clients_but_not_for_long() {
        let (mut linger, end) = (Linger::default(), Now(0) + ROUND_TRIP / ROUND_TRIP_DIVISOR);
        linger.await_clients(Now(0), ROUND_TRIP, open(20));
        assert_eq!((linger.missing_steps(open(13)), linger.until(open(13))), (7, Some(end)));
        assert_eq!(linger.until(open(20)), None);

        linger.await_clients(Now(1_000), ROUND_TRIP, open(13));
        linger.advance(end);
        assert_eq!(linger.missing_steps(open(1)), 0);
    }

    #[test]
    fn it_waits_neither_for_few_clients_nor_beside_a_near_leader() {
        for (jobs, round_trip) in [(CROWD_JOBS_MIN - 1, ROUND_TRIP), (20, TIME_MIN)] {
            let mut linger = Linger::default();
            linger.await_clients(Now(0), round_trip, open(jobs));
            assert_eq!(linger.missing_steps(open(1)), 0);
        }
    }
}
