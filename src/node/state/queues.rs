//! The queues from the core (the lock around the Raft replica) to the threads that carry out its
//! decisions: writing the log, applying entries, handling snapshots and sending to peers. Other
//! threads use the same queues for backups, repair and freeing memory.
//!
//! Sends happen under the core's lock and must never block, so the work queues are unbounded. The
//! replica limits the work instead, by refusing requests beyond `pending_bytes_max` and
//! `backlog_bytes_max` of its [`Settings`](nodesync_raft::replica::Settings). The queues of the two
//! timers hold only one wake-up, because a second would add nothing.
//!
//! A send fails only if the receiving thread has ended, and then the node stops. The work is
//! dropped, which is safe: a job of the log that is never reported never counts as durable, and a
//! message may always get lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crossbeam_channel::Sender;
use nodesync_base::clock::Now;
use nodesync_base::types::{Entry, Index, NodeId, Record, Rejected, SnapshotMeta};
use nodesync_groups::BackupId;
use nodesync_persistence::repair::FetchedState;
use nodesync_raft::replica::{Alarm, Envelope, JobNo, WalRecord};
use nodesync_raft::wal::{FileDisk, SpareJob};
use nodesync_service::ApplyWork;
use nodesync_store::{Garbage, GoodCopy, Resolution, Snapshot, StateDigest};
use parking_lot::RwLock;

use crate::links::link::PeerLink;
use crate::process::files::SnapshotFile;
use crate::process::gauge::OldValuesGuard;

/// Work for the thread that owns the log.
pub enum WalWork {
    /// Write the records, sync, release the messages, report the job.
    Job {
        /// The records to write ([`Effects::persist`](nodesync_raft::replica::Effects::persist)).
        records: Vec<WalRecord>,
        /// The messages to send once the records are durable.
        after: Vec<Envelope>,
        /// The number by which the replica learns that this job is durable.
        job: JobNo,
        /// The time at which the replica has decided to write.
        at: Now,
    },
    /// Measure the disk, and check whether the log needs a spare segment.
    CheckSpace,
    /// Report once all earlier work is durable.
    Barrier(Sender<()>),
    /// Finish the queued work and end.
    Stop,
}

/// Work for the thread that owns the store.
pub enum ApplyJob {
    /// A decision of the replica.
    Work(ApplyWork),
    /// Start loading the values on disk that these entries need. The log has just appended them.
    Appended(Vec<Entry>),
    /// Replace damaged values with these good copies. Then retry a blocked entry.
    Heal(Vec<GoodCopy>),
    /// Take a snapshot of this node's store for a backup or a repair, and watch the memory while it
    /// is held.
    BackUp(Sender<Result<(Snapshot, SnapshotHold), Rejected>>),
    /// Report once all earlier jobs are done.
    Barrier(Sender<()>),
    /// Take a snapshot for a backup of all Raft groups.
    TakeSnapshot(BackupId),
    /// Have this group's snapshot for that backup written, and watch the memory meanwhile.
    WriteSnapshot(Box<BackupSnapshot>),
    /// Build failed indexes again, and take a step of tiering (moving values between memory and
    /// disk), as after any other job.
    Tend,
    /// Continue the cycle of defragmentation that has begun.
    Defragment,
    /// Take a snapshot, because it would free or replace value files.
    CollectGarbage,
    /// The node is about to stop: refuse all reads that wait for an index, and every later read.
    RefuseReads,
    /// End the thread.
    Stop,
}

/// The part of this node's Raft group in a backup of all groups.
pub struct BackupSnapshot {
    /// The id of the backup.
    pub id: BackupId,
    /// The state of this group at the backup's cut.
    pub snapshot: Snapshot,
    /// The decisions on transactions that the other groups had made by the cut.
    pub resolution: Resolution,
}

/// Tells the apply thread that a snapshot still holds old values in memory.
///
/// The hold travels with the snapshot. Its thread drops the hold after the values that only the
/// snapshot kept alive.
pub struct SnapshotHold {
    /// Dropping this sender wakes the apply thread.
    pub _under_way: Sender<()>,
    /// Set by the apply thread when writes wait for the snapshot's memory.
    pub awaited: Arc<AtomicBool>,
    /// Tells the memory gauge that the size of the process is transient.
    pub _old_values: OldValuesGuard,
}

impl SnapshotHold {
    /// True if memory is short, and writes wait until the snapshot is dropped.
    pub fn is_awaited(&self) -> bool {
        self.awaited.load(Ordering::Relaxed)
    }
}

/// Work for the snapshot thread.
pub enum SnapshotWork {
    /// Return the free pages of the heap to the kernel.
    Purge,
    /// Write this snapshot, and send back the stubs (positions on disk) that can replace the
    /// written values in memory.
    Write(Box<Snapshot>, SnapshotHold, Sender<Vec<Record>>),
    /// Verify a snapshot of which all chunks have arrived.
    Arrived {
        /// The peer that has sent it.
        from: NodeId,
        /// The snapshot that the peer says it is.
        meta: SnapshotMeta,
        /// The file with the chunks.
        part: SnapshotFile,
    },
    /// Install the result of a catch-up that has fetched only the differing records from a peer,
    /// and report if that has succeeded.
    Fetched(Box<FetchedState<FileDisk>>, Sender<()>),
    /// Compute the digest at the checkpoint of this index.
    Digest(Index, Arc<StateDigest>),
    /// Free the memory of a state that has been replaced.
    Discard(Box<dyn Send>),
    /// Free the values that the store's writer has replaced.
    Free(Garbage),
    /// Free the replaced values that a backup or a client has kept alive, and then drop this hold.
    Release(SnapshotHold),
    /// Make a spare log segment.
    Spare(SpareJob<FileDisk>),
    /// The log has a spare segment, made by this thread or by the wal thread.
    SpareReady,
    /// Drop the states that were kept to undo FLUSHALL or FLUSHDB, and can be kept no longer.
    TrimFlushes,
    /// End the thread.
    Stop,
}

/// The queues into which a turn of the core routes the replica's effects.
pub struct Queues {
    /// To the thread that owns the log.
    pub wal: Sender<WalWork>,
    /// To the thread that owns the store.
    pub apply: Sender<ApplyJob>,
    /// To each peer.
    pub links: RwLock<BTreeMap<NodeId, Arc<PeerLink>>>,
    /// Tells the election thread that its deadline is now earlier.
    pub election: Sender<()>,
    /// Tells the drain thread, which appends gathered writes to the log, that its deadline is now
    /// earlier.
    pub drain: Sender<()>,
}

impl Queues {
    /// The link to `peer`, if there is one. The lock on the links is released at once: a thread
    /// must not wait for the core's lock while it holds that lock.
    pub fn link(&self, peer: NodeId) -> Option<Arc<PeerLink>> {
        self.links.read().get(&peer).map(Arc::clone)
    }

    /// The links to all peers.
    pub fn all_links(&self) -> Vec<Arc<PeerLink>> {
        self.links.read().values().map(Arc::clone).collect()
    }

    /// Makes the watcher of `alarm` read its deadline again.
    pub fn poke(&self, alarm: Alarm) {
        // If the queue is full, the watcher will read the deadline after it takes the pending
        // wake-up.
        let _ = match alarm {
            // The watcher of the heartbeat reads its deadline each time.
            Alarm::Heartbeat => return,
            Alarm::Election => self.election.try_send(()),
            Alarm::Drain => self.drain.try_send(()),
        };
    }
}
