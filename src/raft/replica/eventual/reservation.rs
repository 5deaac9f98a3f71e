//! The bound on the disk for this node's versions. After a restart the node stamps only above it.

use std::collections::VecDeque;
use std::time::Duration;

use nodesync_base::clock::HybridClock;
use nodesync_base::types::Version;

use crate::replica::{Effects, JobNo, WalRecord};

/// The ticks that this node has used, and those that its disk knows of.
///
/// Invariant: an own version leaves for a peer or the log only once a bound at or above it is
/// durable. Otherwise a restarted node could stamp it a second time.
#[derive(Debug)]
pub struct Reservation {
    /// The ticks that are reserved ahead of need.
    ahead: u64,
    /// The highest tick that this process has stamped a write with.
    stamped: u64,
    /// The bound on the disk.
    durable: u64,
    /// Further bounds that are on their way to the disk.
    writing: VecDeque<(JobNo, u64)>,
}

impl Reservation {
    /// The reservation of a node whose disk has the bound `durable`.
    pub fn new(durable: u64, clock_offset_max: Duration) -> Reservation {
        // After a crash, versions can lie this far ahead of the wall clock. Peers tolerate twice
        // that.
        let ahead = (clock_offset_max.as_micros() as u64 * HybridClock::TICKS / 2).max(2);
        Reservation { ahead, stamped: 0, durable, writing: VecDeque::new() }
    }

    /// The bound on the disk.
    pub fn durable(&self) -> u64 {
        self.durable
    }

    /// The latest bound that is on its way to the disk; 0 if there is none.
    pub fn requested(&self) -> u64 {
        self.writing.back().map_or(0, |(_, tick)| *tick)
    }

    pub fn note_stamped(&mut self, tick: u64) {
        self.stamped = tick;
    }

    /// True if this node has stamped versions above the bound on its disk.
    pub fn is_exceeded(&self) -> bool {
        self.stamped > self.durable
    }

    /// True if it has used half of the ticks that it reserves ahead.
    pub fn is_running_out(&self) -> bool {
        self.stamped > 0 && self.stamped + self.ahead / 2 > self.durable
    }

    /// True if a version with this node's origin and this tick must wait for the disk. One above
    /// all stamped ticks is from an earlier directory, and may leave.
    pub fn withholds(&self, tick: u64) -> bool {
        self.durable < tick && tick <= self.stamped
    }

    /// Reserves more ticks by this `job`, unless that is under way.
    pub fn extend(&mut self, job: JobNo, effects: &mut Effects) {
        if self.requested() <= self.stamped + self.ahead / 2 {
            self.extend_to(self.stamped + self.ahead, job, effects);
        }
    }

    /// Writes to the disk that this node may have stamped up to `tick`.
    pub fn extend_to(&mut self, tick: u64, job: JobNo, effects: &mut Effects) {
        self.writing.push_back((job, tick));
        effects.persist.push(WalRecord::Clock(Version::new(tick, Version::LOG)));
    }

    /// Advances to the next bound that the jobs up to `upto` have written. False if there is none.
    pub fn advance(&mut self, upto: JobNo) -> bool {
        let Some((_, tick)) = self.writing.pop_front_if(|(job, _)| *job <= upto) else {
            return false;
        };
        self.durable = tick;
        true
    }
}
