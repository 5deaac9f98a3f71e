//! The state of active defragmentation that the heartbeat thread, the apply thread and INFO share.

use std::time::{Duration, Instant};

use nodesync_store::{DefragCounts, DefragSchedule};

/// The share of the apply thread's time that a cycle takes, in percent: as a rule, …
const SHARE_PERCENT: u32 = 25;

/// … and near the process's limit.
const URGENT_SHARE_PERCENT: u32 = 75;

/// Its lock is never held during a step.
#[derive(Debug, Default)]
pub struct DefragState {
    pub schedule: DefragSchedule,
    /// The beginning of the cycle that runs.
    pub running_since: Option<Instant>,
    /// True if the process was near its limit at the latest heartbeat.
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

    /// CONFIG RESETSTAT
    pub fn reset_counters(&mut self) {
        (self.counts, self.ended_time) = Default::default();
    }
}
