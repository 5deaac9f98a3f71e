//! The apply thread's part in tiering, by which a node keeps only its hot values in memory, and the
//! *cold* ones on disk.
//!
//! The [`ResidencyPolicy`] decides which values to load or drop. A value can leave memory only
//! after a snapshot has written it to the disk. The snapshot then returns a *stub* for it, a short
//! record with its position, which replaces the value. Until then, new values count in a *write
//! buffer*, and entries wait while that is full. This file runs the policy's steps, begins the
//! node's snapshots (also without tiering), and passes their stubs back.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, TryRecvError, bounded};
use nodesync_base::types::{Record, huge_loads};
use nodesync_raft::replica::Input;
use nodesync_store::{Advice, PolicyInput, ResidencyPolicy, Writer};

use super::running_snapshot::RunningSnapshots;
use crate::state::queues::SnapshotWork;
use crate::state::shared::Shared;

/// A node whose values are forced to be cold, for tests, rests after a snapshot that took longer
/// than this. Otherwise its snapshots would take a whole processor, and starve the test.
const QUICK_SNAPSHOT: Duration = Duration::from_millis(5);

/// The rest is this many times the snapshot's time beyond [`QUICK_SNAPSHOT`].
const REST_FACTOR: u32 = 4;

/// The longest rest.
const REST_MAX: Duration = Duration::from_secs(5);

/// A snapshot that the snapshot thread has yet to finish.
struct AwaitedSnapshot {
    /// Receives the stubs, and is disconnected if the snapshot fails. They do not use the apply
    /// thread's queue, in which a whole replay may come first.
    stubs: Receiver<Vec<Record>>,
    /// Set to make the snapshot thread write without pauses.
    is_urgent: Arc<AtomicBool>,
    begun: Instant,
}

/// Carries out the advice of the policy.
pub struct ResidencyDriver<'a> {
    shared: &'a Shared,
    policy: ResidencyPolicy,
    awaited: VecDeque<AwaitedSnapshot>,
    /// True if values may have left memory since this driver measured the store for the replica.
    has_freed_memory: bool,
    /// Only a node that is forced cold rests between its snapshots.
    rests_until: Option<Instant>,
}

/// Calls `act` with the node's present input for the policy.
fn with_input<T>(shared: &Shared, act: impl FnOnce(&PolicyInput<'_>) -> T) -> T {
    let snapshots = shared.files.snapshots();
    let (pages, counters) = (snapshots.stored_pages(), snapshots.counters());
    let loaded = || counters.loaded_page_bytes.load(Ordering::Relaxed).max(0).cast_unsigned();
    act(&PolicyInput { pages: &*pages, loaded_page_bytes: &loaded, clock: shared.core.time() })
}

impl<'a> ResidencyDriver<'a> {
    pub fn new(shared: &'a Shared) -> ResidencyDriver<'a> {
        ResidencyDriver {
            shared,
            policy: ResidencyPolicy::default(),
            awaited: VecDeque::new(),
            has_freed_memory: false,
            rests_until: None,
        }
    }

    /// Takes one step. True if the policy has further work.
    pub fn tend(&mut self, writer: &mut Writer, snapshots: &mut RunningSnapshots) -> bool {
        let Shared { store, core, readers, .. } = self.shared;
        if !store.has_cold() {
            return false;
        }
        self.take_ended(writer);
        let advice = with_input(self.shared, |input| {
            let advice = self.policy.step(writer, input);
            huge_loads::sweep(input.clock);
            advice
        });
        let is_resting = self.rests_until.is_some_and(|end| Instant::now() < end);
        if advice == Advice::Snapshot && (!is_resting || self.policy.must_wait(store)) {
            core.step([Input::SnapshotBegun]);
            self.begin_snapshot(writer, snapshots);
        }
        if !self.awaited.is_empty() && self.policy.is_urgent(store) {
            self.awaited
                .iter()
                .for_each(|snapshot| snapshot.is_urgent.store(true, Ordering::Relaxed));
        }
        if let Some(job) = self.policy.warming_job(store) {
            readers.submit(job, Box::new(|| ()));
        }
        let is_busy = advice == Advice::Continue;
        if self.has_freed_memory && !is_busy {
            self.has_freed_memory = false;
            core.step([self.shared.measure_store()]);
        }
        is_busy
    }

    /// Waits until the write buffer can take the next entry.
    #[inline]
    pub fn await_write_buffer(&mut self, writer: &mut Writer, snapshots: &mut RunningSnapshots) {
        let Shared { store, stop, supervisor, .. } = self.shared;
        if store.memory.disk_max() == 0 {
            return;
        }
        while self.policy.must_wait(store) && !stop.is_set() {
            if self.tend(writer, snapshots) || !self.policy.must_wait(store) {
                continue;
            }
            // No snapshot runs, so snapshots are failing. Only the deletions in later entries can
            // help.
            let Some(oldest) = self.awaited.front() else { return };
            // A long snapshot must not look like a hung node to the service manager.
            let stubs = supervisor.watchdog().next(&oldest.stubs, || {});
            self.end_snapshot(writer, stubs.as_deref());
        }
    }

    /// Passes a snapshot of the present state to the snapshot thread. The replica must know of the
    /// snapshot already.
    pub fn begin_snapshot(&mut self, writer: &mut Writer, snapshots: &mut RunningSnapshots) {
        self.take_ended(writer);
        with_input(self.shared, |input| self.policy.begin_snapshot(writer, input));
        let snapshot = Box::new(writer.snapshot_with_changes());
        let (hold, (done, stubs)) = (snapshots.begin_own(), bounded(1));
        let is_urgent = Arc::clone(&hold.awaited);
        self.awaited.push_back(AwaitedSnapshot { stubs, is_urgent, begun: Instant::now() });
        self.shared.files.submit(SnapshotWork::Write(snapshot, hold, done));
    }

    /// Takes a snapshot that frees or replaces value files, unless another snapshot will do so.
    pub fn collect_garbage(&mut self, writer: &mut Writer, snapshots: &mut RunningSnapshots) {
        let status = self.shared.core.status();
        if !status.is_taking_snapshot && !status.snapshot_failed && !writer.is_torn() {
            self.shared.core.step([Input::SnapshotBegun]);
            self.begin_snapshot(writer, snapshots);
        }
    }

    /// Resets the policy. Call it after the writer has restored another state.
    pub fn restored(&mut self) {
        self.policy.forget_state(&self.shared.store);
    }

    fn take_ended(&mut self, writer: &mut Writer) {
        while let Some(result) = self.awaited.front().map(|oldest| oldest.stubs.try_recv())
            && !matches!(result, Err(TryRecvError::Empty))
        {
            self.end_snapshot(writer, result.as_deref().ok());
        }
    }

    fn end_snapshot(&mut self, writer: &mut Writer, stubs: Option<&[Record]>) {
        if let Some(ended) = self.awaited.pop_front()
            && self.shared.config.forces_cold
        {
            let rest = ended.begun.elapsed().saturating_sub(QUICK_SNAPSHOT) * REST_FACTOR;
            self.rests_until = Some(Instant::now() + rest.min(REST_MAX));
        }
        self.policy.end_snapshot(writer, stubs);
        self.has_freed_memory = true;
    }
}
