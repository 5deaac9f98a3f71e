//! Pauses the apply thread, which executes committed log entries, when a snapshot that is being
//! written would otherwise exhaust the memory.
//!
//! A snapshot keeps each value alive that later entries replace. A few BITOPs replace all data in
//! less time than the disk needs to write it, and no limit counts the old values. So the apply
//! thread watches the size of the process, and waits for the snapshot before memory runs out.
//! Clients see slow writes, and no error. The thread waits in the same way for backups, and for
//! *garbage*: deleted data that is not yet freed. Before it copies the pages of a huge value, it
//! may also wait for the clients that still read that value.
//!
//! The thread that works on a snapshot or on garbage keeps a [`SnapshotHold`], and drops it at the
//! end. [`RunningSnapshots`] has the other ends of those holds.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, TryRecvError, bounded};
use nodesync_base::types::WorkingMemory;
use nodesync_store::WaitFor;
use parking_lot::Mutex;

use crate::process::gauge::OldValues;
use crate::state::queues::{SnapshotHold, SnapshotWork};
use crate::state::shared::Shared;

/// The least time between two measurements. One takes some microseconds.
const MEASURE_INTERVAL: Duration = Duration::from_millis(1);

/// The process may grow by its memory divided by this during any snapshot. The allocator may keep
/// freed addresses, so a process may look full from an earlier peak.
const GROWTH_PART: u64 = 64;

/// The longest wait for the readers of a value.
const READERS_WAIT_MAX: Duration = Duration::from_secs(3);

/// The pause between two looks at those readers.
const READERS_PAUSE: Duration = Duration::from_millis(5);

/// The snapshots that other threads write, as the apply thread sees them.
#[derive(Default)]
pub struct RunningSnapshots {
    pool: Arc<WorkingMemory>,
    old_values: OldValues,
    /// The node's latest own snapshot, or later garbage. One thread works on those in order, so the
    /// latest ends last.
    own: Option<RunningSnapshot>,
    backups: Vec<RunningSnapshot>,
    measured_at: Cell<Option<Instant>>,
    /// All running snapshots, for other threads. No other lock is taken while this one is held.
    published: Arc<Mutex<Vec<RunningSnapshot>>>,
}

impl RunningSnapshots {
    pub fn new(shared: &Shared) -> RunningSnapshots {
        RunningSnapshots {
            pool: Arc::clone(shared.store.working_memory()),
            old_values: shared.gauge.old_values.clone(),
            ..RunningSnapshots::default()
        }
    }

    /// A function with which another thread waits for the snapshots that run when it is called.
    pub fn waiter(&self) -> Box<dyn Fn() + Send + Sync> {
        let published = Arc::clone(&self.published);
        Box::new(move || {
            let all = published.lock().clone();
            for running in all {
                running.awaited.store(true, Ordering::Relaxed);
                let _ = running.ended.recv();
            }
        })
    }

    fn begin(&self) -> (RunningSnapshot, SnapshotHold) {
        let (running, hold) = RunningSnapshot::begin(&self.pool, &self.old_values);
        let mut published = self.published.lock();
        published.retain(|earlier| !earlier.has_ended());
        published.push(running.clone());
        (running, hold)
    }

    /// Notes a snapshot that the node begins to write for itself.
    pub fn begin_own(&mut self) -> SnapshotHold {
        let (running, hold) = self.begin();
        self.own = Some(running);
        hold
    }

    /// Notes a large amount of garbage, which the snapshot thread frees after its earlier work.
    pub fn begin_freeing(&mut self) -> SnapshotHold {
        let (mut running, hold) = self.begin();
        running.is_garbage = true;
        if let Some(earlier) = self.own.take().filter(|earlier| !earlier.has_ended()) {
            running = RunningSnapshot { ended: running.ended, ..earlier };
        }
        self.own = Some(running);
        hold
    }

    /// Notes the snapshot of a backup.
    pub fn begin_backup(&mut self) -> SnapshotHold {
        let (running, hold) = self.begin();
        self.forget_ended();
        self.backups.push(running);
        hold
    }

    /// Forgets the snapshots that hold no values any more.
    pub fn forget_ended(&mut self) {
        self.own.take_if(|own| own.has_ended());
        self.backups.retain(|backup| !backup.has_ended());
    }

    /// True if a snapshot or a backup may still share the store's maps of keys.
    pub fn is_any_running(&self) -> bool {
        self.all().any(|running| !running.has_ended())
    }

    /// True if a backup still shares values with the store, even if it has released the maps.
    pub fn is_backup_running(&self) -> bool {
        self.backups.iter().any(|backup| !backup.has_ended())
    }

    /// Blocks the apply thread in the middle of an entry, for as long as `reason` requires.
    pub fn throttle(&self, shared: &Shared, reason: &WaitFor<'_>) {
        match reason {
            WaitFor::Memory if self.all().next().is_none() => {}
            WaitFor::Memory => self.wait_if_short(shared),
            WaitFor::Snapshots => self
                .all()
                .filter(|running| !running.has_ended())
                .for_each(|running| running.wait(shared)),
            WaitFor::Readers { bytes, is_read } => {
                // An older version of the value, also under another key, shares most of its pages.
                // So close the readers of values from half its size on.
                let is_kept = || shared.clients.evict_retainers(bytes / 2) || is_read();
                if !is_kept() {
                    return;
                }
                let deadline = Instant::now() + READERS_WAIT_MAX;
                while is_kept() && Instant::now() < deadline && !shared.stop.is_set() {
                    thread::sleep(READERS_PAUSE);
                }
                // Wait for the snapshot thread, which is the last to keep the readers' older
                // versions.
                let (freeing, hold) = RunningSnapshot::begin(&self.pool, &self.old_values);
                shared.files.submit(SnapshotWork::Release(hold));
                RunningSnapshot { is_garbage: true, ..freeing }.wait(shared);
            }
        }
    }

    fn all(&self) -> impl Iterator<Item = &RunningSnapshot> {
        self.own.iter().chain(&self.backups)
    }

    /// Waits for each running snapshot during which the process has grown too far.
    fn wait_if_short(&self, shared: &Shared) {
        if self.measured_at.get().is_some_and(|at| at.elapsed() < MEASURE_INTERVAL) {
            return;
        }
        self.measured_at.set(Some(Instant::now()));
        let used = self.pool.process_size().used;
        for running in self.all().filter(|running| !running.has_ended()) {
            if is_short(used, running.used_at_start, shared.gauge.limit()) {
                running.wait(shared);
            }
        }
    }
}

/// The other end of a [`SnapshotHold`]. Setting `awaited` tells its holder that writes wait.
#[derive(Clone)]
struct RunningSnapshot {
    /// Disconnected when the snapshot has freed its values.
    ended: Receiver<()>,
    awaited: Arc<AtomicBool>,
    /// The memory of the process when the snapshot began.
    used_at_start: u64,
    /// True if this stands for garbage that is freed, and not for a snapshot that is written.
    is_garbage: bool,
}

impl RunningSnapshot {
    fn begin(pool: &WorkingMemory, old_values: &OldValues) -> (RunningSnapshot, SnapshotHold) {
        let ((under_way, ended), awaited) = (bounded(0), Arc::default());
        let hold = SnapshotHold {
            _under_way: under_way,
            awaited: Arc::clone(&awaited),
            _old_values: old_values.hold(),
        };
        let used_at_start = pool.process_size().used;
        (RunningSnapshot { ended, awaited, used_at_start, is_garbage: false }, hold)
    }

    fn wait(&self, shared: &Shared) {
        if !self.is_garbage {
            shared.log_limiter.warn("Memory is short: writes wait until the snapshot is written");
        }
        // A backup then stops waiting for its reader.
        self.awaited.store(true, Ordering::Relaxed);
        // A long snapshot must not look like a hung node to the service manager.
        shared.supervisor.watchdog().next(&self.ended, || {});
    }

    fn has_ended(&self) -> bool {
        self.ended.try_recv() == Err(TryRecvError::Disconnected)
    }
}

/// True if a process that may use `bytes_max` has grown too far during a snapshot.
fn is_short(used: u64, used_at_start: u64, bytes_max: u64) -> bool {
    used > bytes_max / 4 * 3 && used > used_at_start + bytes_max / GROWTH_PART
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_thread_hurries_a_backup_and_waits_for_its_end() {
        let mut snapshots = RunningSnapshots::default();
        let (wait, hold) = (snapshots.waiter(), snapshots.begin_backup());
        let waiting = thread::spawn(wait);
        while !hold.awaited.load(Ordering::Relaxed) && !waiting.is_finished() {
            thread::sleep(READERS_PAUSE);
        }
        assert!(!waiting.is_finished());
        drop(hold);
        waiting.join().unwrap();
    }

    #[test]
    fn only_growth_in_the_last_quarter_is_a_shortage() {
        assert!(!is_short(750, 100, 1_000));
        assert!(is_short(751, 100, 1_000));
        assert!(!is_short(910, 900, 1_000));
        assert!(is_short(920, 900, 1_000));
    }
}
