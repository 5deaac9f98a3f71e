//! The thread `repair`, which finds damage on the disk and mends it with the help of peers.
//!
//! It scrubs the files in the background, and replaces damaged keys by the peers' copies. It also
//! runs both ends of a catch-up by digests, in which a node fetches only the records that differ
//! from a peer's. [`nodesync_persistence::repair`] makes the decisions, and [`NodeHost`] connects
//! it to the node.

use std::mem;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use crossbeam_channel::{Receiver, bounded};
use nodesync_base::clock::Now;
use nodesync_base::types::NodeId;
use nodesync_persistence::Scrubber;
use nodesync_persistence::repair::{FetchedState, Host, Repair, RepairEvent};
use nodesync_raft::replica::{Input, RepairInput, RepairStatus};
use nodesync_raft::wal::{FileDisk, LogScrubber};
use nodesync_store::{GoodCopy, Snapshot};

use crate::process::files::{FileSnapshots, OutgoingSnapshot};
use crate::state::queues::{ApplyJob, SnapshotHold, SnapshotWork};
use crate::state::shared::Shared;

const INTERVAL: Duration = Repair::<FileDisk>::INTERVAL;

/// Without tiering (values on disk), the differing records of a catch-up lie in memory beside the
/// old ones. They may take this many bytes, or a quarter of the data if that is more.
const DIFFERENCE_BYTES_MIN: u64 = 128 << 20;

/// Works until the node ends.
pub fn run(shared: &Shared) {
    let (store, counters) = (Arc::clone(&shared.store), Arc::clone(&shared.repair.counters));
    // Count the damage that the start has found, if any.
    counters.damaged_blocks.fetch_add(
        store.damage.blocked().is_some_and(|_| store.applied() == 0).into(),
        Ordering::Relaxed,
    );
    let scrubber = Scrubber::new(shared.config.scrub_every, shared.boot.id());
    let salvaged = mem::take(&mut *shared.repair.salvaged.lock());
    let piece_bytes = OutgoingSnapshot::CHUNK_BYTES as usize;
    let mut repair =
        Repair::new(store, counters, scrubber, salvaged, shared.boot.id(), piece_bytes);
    let mut host = NodeHost { shared, holds: Vec::new() };
    while !shared.stop.is_set() {
        let pause = if repair.step(&mut host) { Duration::ZERO } else { INTERVAL };
        if let Ok(Some((from, message))) = shared.repair.inbox.recv_timeout(pause) {
            repair.receive(&mut host, from, &message);
        }
    }
}

/// The repair's access to the node.
struct NodeHost<'a> {
    shared: &'a Shared,
    /// The holds of the snapshots with which peers compare their states. A hold shows whether
    /// writes wait for its snapshot's memory.
    holds: Vec<Weak<SnapshotHold>>,
}

impl NodeHost<'_> {
    /// Waits for a reply of the apply thread. Gives up if the node stops, or if the apply thread
    /// waits for a snapshot that this thread holds, which would be a deadlock.
    fn await_apply<T>(&self, reply: &Receiver<T>) -> Option<T> {
        loop {
            match reply.recv_timeout(INTERVAL) {
                Err(error)
                    if error.is_timeout()
                        && !self.is_short_of_memory()
                        && !self.shared.stop.is_set() => {}
                result => return result.ok(),
            }
        }
    }

    /// Waits until the apply thread has done its present jobs.
    fn drain_apply(&self) {
        let (reply_to, reply) = bounded(1);
        self.shared.core.send_to_apply(ApplyJob::Barrier(reply_to));
        self.await_apply(&reply);
    }
}

impl Host<FileDisk> for NodeHost<'_> {
    fn now(&self) -> Now {
        self.shared.clock.now()
    }

    fn snapshots(&self) -> &FileSnapshots {
        self.shared.files.snapshots()
    }

    fn log(&self) -> &LogScrubber<FileDisk> {
        self.shared.files.log_scrubber()
    }

    fn status(&self) -> RepairStatus {
        self.shared.core.repair_status()
    }

    fn step(&mut self, input: RepairInput) {
        // If the whole directory is gone, a new segment cannot mend the log.
        if input == RepairInput::LogDamaged && self.shared.stop_if_directory_lost() {
            return;
        }
        self.shared.core.step([Input::Repair(input)]);
    }

    fn send(&mut self, to: NodeId, message: Bytes) {
        if let Some(link) = self.shared.core.link(to) {
            link.send_repair(message);
        }
    }

    fn take_snapshot(&mut self) -> Option<(Snapshot, Box<dyn Send>)> {
        let (reply_to, reply) = bounded(1);
        self.shared.core.send_to_apply(ApplyJob::BackUp(reply_to));
        let (snapshot, hold) = self.await_apply(&reply)?.ok()?;
        let hold = Arc::new(hold);
        self.holds.retain(|earlier| earlier.strong_count() > 0);
        self.holds.push(Arc::downgrade(&hold));
        Some((snapshot, Box::new(hold)))
    }

    fn is_short_of_memory(&self) -> bool {
        self.holds.iter().filter_map(Weak::upgrade).any(|hold| hold.is_awaited())
    }

    fn is_interrupted(&self) -> bool {
        let Shared { stop, store, core, id, .. } = self.shared;
        // A leader that cannot apply an entry, because of a damaged value, needs this thread to
        // heal its keys, or to hand the leadership over.
        stop.is_set() || core.leader() == Some(*id) && store.damage.blocked().is_some()
    }

    fn difference_bytes_max(&self) -> u64 {
        let Shared { store, files, gauge, core, .. } = self.shared;
        // Beyond this, a whole snapshot costs less than the temporary files at both ends.
        let half = store.stats().memory() / 2;
        if files.snapshots().tiering().is_some() {
            return half;
        }
        let held = self.shared.memory_parts(&core.status()).total();
        let free = gauge.headroom_for_state(held);
        half.min(free).min(DIFFERENCE_BYTES_MIN.max(half / 2))
    }

    fn heal(&mut self, copies: Vec<GoodCopy>) {
        self.shared.core.send_to_apply(ApplyJob::Heal(copies));
        self.drain_apply();
    }

    fn install(&mut self, state: FetchedState<FileDisk>) -> bool {
        let (reply_to, reply) = bounded(1);
        self.shared.files.submit(SnapshotWork::Fetched(Box::new(state), reply_to));
        // After a failure, and at the end of that thread, the sender is dropped.
        let is_installed = reply.recv().is_ok();
        self.drain_apply();
        is_installed
    }

    fn report(&mut self, event: RepairEvent<'_>) {
        match event {
            RepairEvent::Healed(_) | RepairEvent::Fetched(..) => {
                log::info!(target: "RECOVERED", "{event}");
            }
            RepairEvent::Damage(_) | RepairEvent::Void(_) => {
                log::error!(target: "FAILURE", "{event}")
            }
            RepairEvent::NoGoodCopy(_) | RepairEvent::FetchFailed(..) => {
                self.shared.log_limiter.warn(&event.to_string());
            }
        }
    }
}
