//! The files that a process has under way.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::SnapshotMeta;
use nodesync_persistence::archive::flushed::KeptFlushes;
use nodesync_persistence::repair::Repair;
use nodesync_persistence::{OutgoingSnapshot, SnapshotWriter};
use nodesync_raft::testing::MemoryDisk;
use nodesync_raft::wal::SpareJob;
use nodesync_store::Snapshot;

use super::disk::{IncomingSnapshot, Unfinished};

/// The files that a process has under way, and the reports of full disks that it has made.
#[derive(Debug, Default)]
pub struct Storage {
    /// Snapshots of its own state: the first is being written, the others wait.
    pub snapshots: VecDeque<Snapshot>,
    /// Snapshots from peers: the first is being verified, the others wait.
    pub parts: VecDeque<(usize, SnapshotMeta, SnapshotWriter<MemoryDisk>)>,
    /// Snapshots being received, by peer, with the generation of the connection that brings them.
    pub incoming: BTreeMap<usize, (u64, Option<IncomingSnapshot>)>,
    /// Snapshots being sent, by peer, with the term in which the transfer began.
    pub outgoing: BTreeMap<usize, (u64, OutgoingSnapshot<MemoryDisk>)>,
    /// The states before flushes, if the run keeps them.
    pub kept_flushes: Option<KeptFlushes<MemoryDisk>>,
    /// The thread that repairs, if the run has one.
    pub repair: Option<Box<Repair<MemoryDisk>>>,
    /// A spare segment being made.
    pub spare: Option<SpareJob<MemoryDisk>>,
    /// The last spare segment found no space.
    pub spare_failed: bool,
    /// The last write of the log found no space.
    pub log_full: bool,
    /// The pause after the snapshots that the simulator has failed in a row.
    pub snapshot_pause: Option<SnapshotPause>,
    /// The snapshots since the latest sync. Older ones may go once the log relies on them.
    pub new_snapshots: u64,
    /// The time of the next measurement of the disk; `None` for the next heartbeat.
    pub measure_at: Option<Now>,
}

impl Storage {
    /// Takes the work that a crash interrupts.
    pub fn unfinished(&mut self) -> Unfinished {
        let part = self.parts.pop_front().map(|(_, meta, part)| (part, meta));
        Unfinished { snapshot: self.snapshots.pop_front(), part, spare: self.spare.take() }
    }
}

/// A time in which the log may grow, because the replica backs off after failed snapshots.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotPause {
    /// The length of the latest pause. It doubles with each failure.
    pub length: Duration,
    /// Its end, on the node's clock.
    pub until: Now,
}

impl SnapshotPause {
    /// The pause after a further failure. The first one lasts for `delay`.
    pub fn after(former: Option<Self>, now: Now, delay: Duration) -> SnapshotPause {
        let length = former.map_or(delay, |it| 2 * it.length);
        SnapshotPause { length, until: now + length }
    }
}
