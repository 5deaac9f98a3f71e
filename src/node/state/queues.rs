//! The queues between the core and the threads that carry out the replica's decisions.
//!
//! Every queue is unbounded, so that a send never blocks: sends happen under the core's lock. The
//! replica limits the work instead, by refusing requests beyond `pending_bytes_max` and
//! `backlog_bytes_max` of its [`Settings`](nodesync_raft::replica::Settings). The queues of the two
//! alarms hold only one note, because a second one would add nothing.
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
        /// See [`Effects::persist`](nodesync_raft::replica::Effects::persist).
        records: Vec<WalRecord>,
        /// See [`Effects::after_persist`](nodesync_raft::replica::Effects::after_persist).
        after: Vec<Envelope>,
        /// See [`Effects::job`](nodesync_raft::replica::Effects::job).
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
    /// Start loading the cold values of these entries, which the log has just appended.
    Appended(Vec<Entry>),
    /// Put these copies in the place of damaged values. Then try a blocked entry again.
    Heal(Vec<GoodCopy>),
    /// Take a snapshot for a backup of this group, and watch the memory while it is held.
    BackUp(Sender<Result<(Snapshot, SnapshotHold), Rejected>>),
    /// Report once all earlier jobs are done.
    Barrier(Sender<()>),
    /// Take a snapshot for a backup of all groups.
    TakeSnapshot(BackupId),
    /// Have that snapshot written, and watch the memory meanwhile.
    WriteSnapshot(Box<BackupSnapshot>),
    /// Take a step of tiering, as after any other job.
    Tend,
    /// Take up the cycle of defragmentation that has begun.
    Defragment,
    /// Take a snapshot, because it would free or replace value files.
    CollectGarbage,
    /// The node is about to stop: refuse all parked reads, and every read from now on.
    RefuseReads,
    /// End.
    Stop,
}

/// This group's part of a backup of all groups.
pub struct BackupSnapshot {
    /// The backup.
    pub id: BackupId,
    /// The state in which the group was held.
    pub snapshot: Snapshot,
    /// What the other groups had decided by then.
    pub resolution: Resolution,
}

/// Goes with a snapshot to its thread, which drops it after the values that only the snapshot held.
pub struct SnapshotHold {
    /// Its end wakes the apply thread.
    pub _under_way: Sender<()>,
    /// The apply thread sets it.
    pub awaited: Arc<AtomicBool>,
    /// Tells the gauge that the size of the process is transient.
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
    /// Write this snapshot, and send the stubs of the values that it has written.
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
    /// Install the result of a catch-up by digests, and report if that has succeeded.
    Fetched(Box<FetchedState<FileDisk>>, Sender<()>),
    /// Compute the digest at the checkpoint of this index.
    Digest(Index, Arc<StateDigest>),
    /// Free the memory of a state that has been replaced.
    Discard(Box<dyn Send>),
    /// Free what the writer has replaced.
    Free(Garbage),
    /// Free the garbage that a backup or a client has shared until now, and then end this hold.
    Release(SnapshotHold),
    /// Make a spare log segment.
    Spare(SpareJob<FileDisk>),
    /// The log has a spare segment, made here or by the log itself.
    SpareReady,
    /// Drop the states before flushes that must go.
    TrimFlushes,
    /// End.
    Stop,
}

/// The queues into which effects are routed.
pub struct Queues {
    /// To the thread that owns the log.
    pub wal: Sender<WalWork>,
    /// To the thread that owns the store.
    pub apply: Sender<ApplyJob>,
    /// To each peer.
    pub links: RwLock<BTreeMap<NodeId, Arc<PeerLink>>>,
    /// Tells the election thread that its deadline is now earlier.
    pub election: Sender<()>,
    /// Tells the drain thread that its deadline is now earlier.
    pub drain: Sender<()>,
}

impl Queues {
    /// The link to `peer`. `None` if there is none. The lock is released at once: a thread must not
    /// wait for the core's lock while it holds the links.
    pub fn link(&self, peer: NodeId) -> Option<Arc<PeerLink>> {
        self.links.read().get(&peer).map(Arc::clone)
    }

    /// The links to all peers.
    pub fn all_links(&self) -> Vec<Arc<PeerLink>> {
        self.links.read().values().map(Arc::clone).collect()
    }

    /// Makes the watcher of `alarm` read its deadline again.
    pub fn poke(&self, alarm: Alarm) {
        // If the queue is full, the watcher will read the deadline after it takes the present note.
        // So a second note would add nothing.
        let _ = match alarm {
            // The watcher of the heartbeat reads its deadline each time.
            Alarm::Heartbeat => return,
            Alarm::Election => self.election.try_send(()),
            Alarm::Drain => self.drain.try_send(()),
        };
    }
}
