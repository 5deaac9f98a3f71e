//! After many deletions, a few surviving values keep many of the allocator's pages resident. Active
//! defragmentation moves those values, and this file gives it time without delaying entries for
//! long.
//!
//! A *cycle* walks over the store twice: it measures the pages, and then copies the values in
//! sparse ones. The housekeeping thread begins a cycle when one is due. The apply thread, the
//! store's only writer, works on it in short *turns* between its other jobs.

use std::time::{Duration, Instant};

use nodesync_protocol::setting;
use nodesync_raft::replica::Status;
use nodesync_store::{DefragCounts, DefragCursor, DefragStep, Occupancy, Writer};

use super::running_snapshot::RunningSnapshots;
use crate::search::indexer;
use crate::state::queues::{ApplyJob, SnapshotWork};
use crate::state::shared::Shared;

/// The least time between two turns. Each turn lasts in proportion to the time since the last one.
const PAUSE: Duration = Duration::from_millis(2);

/// The longest turn as a rule, and so the longest delay of an entry.
const TURN_MAX: Duration = Duration::from_millis(2);

/// The longest turn near the process's memory limit, where writes must not outrun the cycle.
const URGENT_TURN_MAX: Duration = Duration::from_millis(25);

/// The time between two looks at a hash slot that a snapshot shares, or at a busy search index.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Begins a cycle if one is due, or if MEMORY PURGE has asked for one.
pub fn begin_if_due(shared: &Shared, status: &Status) {
    let heap = shared.heap_use(status);
    let mut state = shared.defrag.lock();
    state.is_urgent = heap.is_near_limit();
    if state.running_since.is_none() {
        let (now, applied) = (shared.clock.now(), shared.store.applied());
        let is_due = shared.server_info.config.read(setting::ACTIVEDEFRAG)
            && state.schedule.begin_if_due(now, heap, applied);
        let is_requested = shared.server_info.purge_request.take();
        if !is_due && !is_requested {
            return;
        }
        state.running_since = Some(Instant::now());
    }
    // Also during a cycle: the apply thread tells its watchdog that it lives when it takes a job.
    shared.core.send_to_apply(ApplyJob::Defragment);
}

/// A cycle under way.
struct Cycle {
    cursor: DefragCursor,
    occupancy: Occupancy,
    /// The time that the cycle's turns have taken.
    work: Duration,
    /// The end of the latest turn.
    paused_at: Instant,
    /// The time of the next turn.
    resume_at: Instant,
}

/// Runs the turns of a cycle on the apply thread.
pub struct DefragDriver<'a> {
    shared: &'a Shared,
    cycle: Option<Cycle>,
}

impl<'a> DefragDriver<'a> {
    pub fn new(shared: &'a Shared) -> DefragDriver<'a> {
        DefragDriver { shared, cycle: None }
    }

    /// Takes up the cycle that the housekeeping thread has begun, unless it runs or has ended
    /// already.
    pub fn begin(&mut self) {
        if self.cycle.is_none() && self.shared.defrag.lock().running_since.is_some() {
            let now = Instant::now();
            let (cursor, occupancy, work) = Default::default();
            self.cycle = Some(Cycle { cursor, occupancy, work, paused_at: now, resume_at: now });
        }
    }

    /// Takes a turn if one is due. Returns the time of the next one, if a cycle runs.
    #[inline]
    pub fn tend(&mut self, writer: &mut Writer, snapshots: &RunningSnapshots) -> Option<Instant> {
        if self.cycle.as_ref()?.resume_at <= Instant::now() {
            self.take_turn(writer, snapshots);
        }
        Some(self.cycle.as_ref()?.resume_at)
    }

    /// Works for the cycle's share of the time since its latest turn. Call it also before a
    /// snapshot begins: under load the next one may follow at once, and leave no other gap.
    pub fn take_turn(&mut self, writer: &mut Writer, snapshots: &RunningSnapshots) {
        let Some(cycle) = &mut self.cycle else { return };
        let begun = Instant::now();
        let state = self.shared.defrag.lock();
        let (percent, mut counts) = (state.share_percent(), DefragCounts::default());
        let turn_max = if state.is_urgent { URGENT_TURN_MAX } else { TURN_MAX };
        drop(state);
        let earned = (begun - cycle.paused_at) * percent / (100 - percent);
        let last_step = cycle.walk(writer, snapshots, begun + earned.min(turn_max), &mut counts);
        let now = Instant::now();
        cycle.work += now - begun;
        self.shared.defrag.lock().counts += counts;
        indexer::note_backlogs(self.shared);
        match last_step {
            DefragStep::Advanced => (cycle.paused_at, cycle.resume_at) = (now, now + PAUSE),
            DefragStep::Shared | DefragStep::Busy => cycle.resume_at = now + RETRY_PAUSE,
            DefragStep::Ended => self.end_cycle(),
        }
    }

    fn end_cycle(&mut self) {
        let cycle = self.cycle.take().expect("only a cycle that runs can end");
        // A page returns to the allocator's common pool only when the thread that owns it looks,
        // if another thread has freed its last allocation.
        mimalloc::collect(false);
        indexer::collect_pages(self.shared);
        // Returning the pages to the kernel can take long.
        self.shared.files.submit(SnapshotWork::Purge);
        let mut state = self.shared.defrag.lock();
        state.schedule.end_cycle(self.shared.clock.now(), cycle.work, cycle.occupancy.has_gained());
        let running_time = state.running_time();
        state.ended_time += running_time;
        state.running_since = None;
    }
}

impl Cycle {
    /// Takes steps until the deadline, the end of the cycle, or a part that it must wait for.
    fn walk(
        &mut self,
        writer: &mut Writer,
        snapshots: &RunningSnapshots,
        deadline: Instant,
        counts: &mut DefragCounts,
    ) -> DefragStep {
        // A walk would skip all that the backup shares, and end without a gain. On an idle node no
        // further cycle would follow. A backup spills to the disk before memory runs out.
        if snapshots.is_backup_running() {
            return DefragStep::Shared;
        }
        // The first walk moves nothing, and would count each allocation as a miss.
        let mut uncounted = DefragCounts::default();
        loop {
            let counts = if self.occupancy.is_moving() { &mut *counts } else { &mut uncounted };
            match writer.defrag_step(&mut self.cursor, &mut self.occupancy, counts) {
                DefragStep::Advanced => {}
                // A snapshot shares all slots, so there is nothing else to do.
                DefragStep::Shared if snapshots.is_any_running() => return DefragStep::Shared,
                DefragStep::Shared => self.cursor.skip_slot(),
                DefragStep::Busy => return DefragStep::Busy,
                DefragStep::Ended if self.occupancy.end_walk() => {
                    self.cursor = DefragCursor::default();
                }
                DefragStep::Ended => return DefragStep::Ended,
            }
            if Instant::now() >= deadline {
                return DefragStep::Advanced;
            }
        }
    }
}
