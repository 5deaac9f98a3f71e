//! The state of active defragmentation.
//!
//! A periodic check decides when a cycle begins, the apply thread moves allocations in short steps,
//! and INFO reports the work. They share this state, and the apply thread derives from it how much
//! of its time a cycle may take.

use std::time::{Duration, Instant};

use nodesync_store::{DefragCounts, DefragSchedule};

/// The usual share of the apply thread's time that a cycle takes, in percent.
const SHARE_PERCENT: u32 = 25;

/// The share of the apply thread's time while the process is near its memory limit, in percent.
const URGENT_SHARE_PERCENT: u32 = 75;

/// The schedule and the counters of defragmentation. Its lock is never held during a step.
#[derive(Debug, Default)]
pub struct DefragState {
    pub schedule: DefragSchedule,
    /// The start of the running cycle.
    pub running_since: Option<Instant>,
    /// True if the process was near its memory limit at the latest check.
    pub is_urgent: bool,
    /// The work of all walks that have moved allocations.
    pub counts: DefragCounts,
    /// The duration of all cycles that have ended, with their pauses.
    pub ended_time: Duration,
}

impl DefragState {
    /// The share of the apply thread's time that the running cycle may take; 0 without one.
    pub fn share_percent(&self) -> u32 {
        match self.running_since {
            None => 0,
            Some(_) if self.is_urgent => URGENT_SHARE_PERCENT,
            Some(_) => SHARE_PERCENT,
        }
    }

    /// The duration of the running cycle so far.
    pub fn running_time(&self) -> Duration {
        self.running_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Resets the counters, for CONFIG RESETSTAT.
    pub fn reset_counters(&mut self) {
        (self.counts, self.ended_time) = Default::default();
    }
}
