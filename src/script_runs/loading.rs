//! One thread runs all scripts, so a script that reads a *cold* value (one that is only on disk)
//! would stall the others. Instead its *lane* (the jobs of its client) waits while a reader thread
//! loads the value.
//!
//! The declared keys of a *job* (the scripts of one pipeline or MULTI) are loaded before the job
//! begins. A run that meets any other cold value or page is abandoned, and the job runs again once
//! the value is loaded.
//!
//! The script thread reads the disk itself when another run would cost more: if the script is slow,
//! if its repeated runs make no progress, or if other writers wait for its keys. It also reads the
//! pages that the check cannot foresee, such as those of KEYRANGE and the sources of SUNIONSTORE.

use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_store::ColdMiss;

use super::Scripts;
use super::host::ScriptNode;
use super::lane::{LaneId, LaneWait};

/// Each miss repeats all earlier commands of the script. After this many misses, repeating takes
/// longer than a read of the disk, and the script loads its further values itself.
const MISSES_MAX: u32 = 32;

/// After a wait that has brought no progress, scripts load their values themselves for this long.
/// For example, the workers of a queue all miss its first job, and all but one then miss the next
/// job.
const FUTILE_PAUSE: Duration = Duration::from_secs(1);

impl<L> Scripts<L> {
    /// Lets a lane wait while a reader loads its declared keys. Returns whether it waits.
    pub(super) fn awaits_values(&mut self, node: &dyn ScriptNode, id: LaneId) -> bool {
        // While this node has a claim, the leader delays other writers. They would wait for the
        // disk too, and the lane would need a new claim.
        if self.claim.is_some() {
            return false;
        }
        let lane = &mut self.lanes[id];
        match lane.begin_loading(&node.store()) {
            Some(job) => node.load(job),
            None if lane.is_loading() => {}
            None => return false,
        }
        self.await_reader(id);
        true
    }

    /// True if the next run of a lane stops at a cold value, instead of loading it.
    pub(super) fn may_await_disk(&self, now: Now, id: LaneId) -> bool {
        let attempts = &self.lanes[id].attempts;
        self.claim.is_none()
            && now >= self.awaits_disk_from
            && !attempts.is_slow
            && attempts.misses < MISSES_MAX
    }

    /// Handles a run that has stopped at a cold value in its command number `at`.
    pub(super) fn take_miss(&mut self, node: &dyn ScriptNode, id: LaneId, at: u32, miss: ColdMiss) {
        let lane = &mut self.lanes[id];
        lane.attempts.misses += 1;
        // The run got no further than the previous one, so the wait was futile.
        if at <= mem::replace(&mut lane.attempts.missed_at, at) {
            lane.attempts.misses = MISSES_MAX;
            self.awaits_disk_from = node.now() + FUTILE_PAUSE;
            return self.lanes.resume(&[id]);
        }
        node.load(lane.load_missed(miss));
        self.await_reader(id);
    }

    fn await_reader(&mut self, id: LaneId) {
        self.lanes.set(id, LaneWait::Disk);
        self.loading.push(id);
    }

    /// Queues the lanes whose values have been loaded.
    pub(super) fn resume_loaded(&mut self) {
        self.loading.retain(|&id| {
            // The answer to one of the lane's rounds may have rewound the lane, or ended it.
            if self.lanes[id].awaits == LaneWait::Disk && !self.lanes[id].is_loading() {
                self.lanes.set(id, LaneWait::Turn);
            }
            self.lanes[id].awaits == LaneWait::Disk
        });
    }
}
