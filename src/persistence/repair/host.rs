//! The node as repair sees it. A server implements it with threads, the simulator with events.

use std::fmt;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Database, Index, NodeId, Record, SnapshotMeta, counted_keys};
use nodesync_raft::replica::{RepairInput, RepairStatus};
use nodesync_raft::wal::{Disk, LogScrubber};
use nodesync_store::{GoodCopy, Snapshot, SnapshotError};

use crate::{Pace, SnapshotWriter, Snapshots};

/// The most keys that one line of the log names, and the most bytes of each.
const NAMED_KEYS_MAX: usize = 100;
const NAME_LEN_MAX: usize = 200;

/// The parts of a node that repair uses. A method may wait for another thread.
pub trait Host<D: Disk> {
    /// The present moment.
    fn now(&self) -> Now;

    /// The files of the snapshots.
    fn snapshots(&self) -> &Snapshots<D>;

    /// The segments of the log.
    fn log(&self) -> &LogScrubber<D>;

    /// The replica's present state.
    fn status(&self) -> RepairStatus;

    /// Steps the replica.
    fn step(&mut self, input: RepairInput);

    /// Sends a message, which may get lost.
    fn send(&mut self, to: NodeId, message: Bytes);

    /// The applied state, and a guard that must live as long as its records. `None` if the state
    /// is incomplete.
    fn take_snapshot(&mut self) -> Option<(Snapshot, Box<dyn Send>)>;

    /// True if writes wait until such a guard is dropped.
    fn is_short_of_memory(&self) -> bool;

    /// True once long work should be given up.
    fn is_interrupted(&self) -> bool;

    /// The most bytes of records that a lagging node takes beside its state.
    fn difference_bytes_max(&self) -> u64;

    /// Puts good copies in place of damaged values, and lets a blocked apply try again.
    fn heal(&mut self, copies: Vec<GoodCopy>);

    /// Verifies a state, makes it durable, and gives it to the replica. False if that has failed.
    fn install(&mut self, state: FetchedState<D>) -> bool;

    /// Writes to the node's log.
    fn report(&mut self, event: RepairEvent<'_>);
}

/// A peer's state, as the difference from this node's.
pub struct FetchedState<D: Disk> {
    /// The peer.
    pub from: NodeId,
    /// The position of the state.
    pub meta: SnapshotMeta,
    /// The image, without the records that this node has.
    pub image: SnapshotWriter<D>,
    /// Those records, in the order of slots and keys.
    pub kept: Vec<Record>,
}

impl<D: Disk + 'static> FetchedState<D> {
    /// Puts the state together, verifies its counts and its digest, and makes it durable.
    pub fn import(self, into: &Snapshots<D>, pace: Pace<'_>) -> Result<Snapshot, SnapshotError> {
        into.import(&mut self.image.drain(), self.kept, self.meta, pace)
    }
}

/// An event for the node's log.
#[derive(Clone, Copy, Debug)]
pub enum RepairEvent<'a> {
    /// A read or the scrubber has found this fault.
    Damage(&'a str),
    /// Peers have sent good copies of this many keys.
    Healed(u64),
    /// No live peer has helped with these keys.
    NoGoodCopy(&'a [Bytes]),
    /// All members have given this entry up.
    Void(Index),
    /// This node has installed a peer's state, of which this many bytes have travelled.
    Fetched(NodeId, u64),
    /// A catch-up from this peer has failed, for this reason.
    FetchFailed(NodeId, &'a str),
}

impl fmt::Display for RepairEvent<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            RepairEvent::Damage(fault) => write!(f, "Damage on the disk: {fault}"),
            RepairEvent::Healed(keys) => write!(f, "Healed {} from peers", counted_keys(keys)),
            RepairEvent::NoGoodCopy(keys) => {
                write!(f, "No peer has sent a good copy of {}:", counted_keys(keys.len() as u64))?;
                for key in keys.iter().take(NAMED_KEYS_MAX) {
                    let (Database(database), name) = Database::split(key);
                    write!(f, " \"{}\"", name[..name.len().min(NAME_LEN_MAX)].escape_ascii())?;
                    if database > 0 {
                        write!(f, " (database {database})")?;
                    }
                }
                f.write_str(if keys.len() > NAMED_KEYS_MAX { " and more" } else { "" })
            }
            RepairEvent::Void(index) => {
                write!(f, "Entry {index} is void, because no member can read a value that it needs")
            }
            RepairEvent::Fetched(peer, bytes) => {
                write!(f, "Caught up with {peer} by digests: {bytes} bytes differed")
            }
            RepairEvent::FetchFailed(peer, reason) => {
                write!(f, "No catch-up by digests from {peer}: {reason}")
            }
        }
    }
}

/// The figures of INFO. No other memory depends on them, so all accesses are relaxed.
#[derive(Debug, Default)]
pub struct RepairCounters {
    /// The unreadable blocks found so far. A damaged file that the scrubber finds counts as one.
    pub damaged_blocks: AtomicU64,
    /// The keys that are known to be unreadable now.
    pub damaged_keys: AtomicU64,
    /// The keys that peers have healed.
    pub repaired_keys: AtomicU64,
    /// The bytes that the scrubber has read.
    pub scrubbed_bytes: AtomicU64,
    /// Its complete passes.
    pub scrub_passes: AtomicU64,
    /// The bytes sent to peers as snapshots, digests and records.
    pub catch_up_sent_bytes: AtomicU64,
}
