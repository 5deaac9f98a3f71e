//! The [`Shell`](super::Shell) decides what to persist, send and apply, but does no I/O, so that it
//! can run in the simulator. The trait [`Outside`] carries out those decisions. A node implements
//! it with queues to its threads, the simulator with events in virtual time.

use nodesync_base::clock::Now;
use nodesync_base::types::{Entry, Index, NodeId, Proposal, Rejected, SnapshotMeta};
use nodesync_raft::replica::{Alarm, Envelope, JobNo, StoredEntries, WalRecord};
use nodesync_store::Snapshot;

use crate::completion::ReplyTo;

/// Work for the apply thread, which owns the store. It must be done in order.
#[derive(Debug)]
pub enum ApplyWork {
    /// Apply these committed entries. The first one follows the last entry of the previous work.
    Entries(Vec<Entry>),
    /// Read these committed entries from the disk, and apply them.
    Stored(StoredEntries),
    /// Grant a read once this index is applied.
    Read(Index, ReplyTo),
    /// Replace the whole state by this snapshot.
    Restore(Box<Snapshot>),
    /// Take a snapshot of the state as of the last entry.
    Snapshot(SnapshotMeta),
    /// Refuse all reads that wait for an index.
    RefuseReads(Rejected),
    /// Step the replica with the applied index, for a WAIT at the leader.
    Report,
}

/// Takes the script calls that followers delegate to the leader, for the node's scripts to run.
pub trait Delegate: Send + Sync {
    /// Takes a proposal that has arrived at this time. Called under the shell's lock.
    fn accept(&self, arrived: Now, proposal: Proposal);
}

impl std::fmt::Debug for dyn Delegate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the node's scripts")
    }
}

/// Carries out the decisions of a step. [`Shell::route`](super::Shell::route) calls the methods
/// under the shell's lock, in the order that the effects need. So no method may block.
///
/// There is one call without the lock: after a sync, `Core::release` (node/state/core.rs) posts the
/// messages that waited for the disk. That is sound because a replica accepts messages in any
/// order.
pub trait Outside {
    /// Appends `records` to the log and syncs it. Then sends `after`, and reports
    /// [`Input::Persisted`](nodesync_raft::replica::Input::Persisted) with `job`, the serial number
    /// of this disk write.
    fn persist(&mut self, records: Vec<WalRecord>, after: Vec<Envelope>, job: JobNo);

    /// Sends a message. The network may lose it.
    fn post(&mut self, envelope: Envelope);

    /// Calls [`Replica::pull`](nodesync_raft::replica::Replica::pull) for the link to `peer` until
    /// there is no message left, whenever the link has capacity.
    fn pull(&mut self, peer: NodeId);

    /// Queues work for the apply thread.
    fn apply(&mut self, work: ApplyWork);

    /// Wakes the thread that sleeps until the deadline of `alarm`, because that deadline has become
    /// earlier.
    fn poke(&mut self, alarm: Alarm);
}
