//! Type aliases for the log and the snapshots on the real file system. Those types are generic over
//! the disk, so that the simulator can replace it.

use nodesync_persistence::{SnapshotWriter, Snapshots};
use nodesync_raft::wal::{self, FileDisk, Wal};

/// The log.
pub type FileWal = Wal<FileDisk>;

/// Reads entries back from the log.
pub type FileLogReader = wal::LogReader<FileDisk>;

/// The directory's snapshots.
pub type FileSnapshots = Snapshots<FileDisk>;

/// A snapshot on its way to a peer.
pub type OutgoingSnapshot = nodesync_persistence::OutgoingSnapshot<FileDisk>;

/// A snapshot on its way from a peer.
pub type IncomingSnapshot = nodesync_persistence::IncomingSnapshot<FileDisk>;

/// The file of a snapshot that is being written, or that has arrived and is not verified yet.
pub type SnapshotFile = SnapshotWriter<FileDisk>;
