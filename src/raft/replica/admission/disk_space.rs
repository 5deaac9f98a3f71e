//! Free disk space. Only a snapshot frees space, and it needs space first. So writes that add data
//! are refused while deletions and a snapshot still fit. An operator recovers by deleting keys.
//!
//! A disk's *headroom* is its free space beyond that reserve. Each heartbeat carries it. Data is
//! accepted while a majority of the disks has headroom. A minority may fill up completely
//! (`disk_watch.rs`), because one bad disk must not stop the cluster.
//!
//! The figures are estimates, and may be a second old. If they were too hopeful, the space that was
//! reserved for the snapshot takes the deletions, and the snapshot fits after them.
//!
//! Another program may take the whole reserve. Deletions then go into the log segments that exist
//! (`wal/spare.rs`), and a small snapshot replaces a placeholder (`persistence/volume.rs`).

use nodesync_base::types::{Founding, Index};

use crate::replica::compaction::snapshot_schedule::SpaceOutlook;
use crate::replica::log::Log;
use crate::replica::peers::Peers;
use crate::replica::raft::Raft;
use crate::replica::{DiskSpace, Heartbeat};

/// A write takes this many times its length: once in the log, once in the next snapshot.
const COPIES: u64 = 2;

/// The most bytes by which a write may pass the headroom.
const OVERSHOOT_BYTES_MAX: u64 = 1 << 20;

/// An early snapshot must free at least its own size divided by this.
const GAIN_PART: u64 = 16;

/// With tiering, a snapshot copies at most the cold data divided by this, to collect garbage.
const REWRITTEN_PART: u64 = 8;

/// The log segments for the writes that arrive while other files give way.
const SEGMENTS_AHEAD: u64 = 8;

/// The latest measurement of this node's disk, and the limit that follows from all disks.
///
/// Invariant: the headroom never includes the reserve for deletions and a snapshot.
#[derive(Debug)]
pub(in crate::replica) struct DiskMeter {
    /// `None` if the file system reports no size.
    space: Option<DiskSpace>,
    /// The part of [`Log::bytes_taken`] that was on the disk then.
    written_bytes: u64,
    /// The value of `Log::bytes_taken` at which no majority of the disks has headroom any more.
    log_limit: u64,
    /// A peer with a lower commit index may lack the first feature level of its cluster.
    level_index: Index,
}

/// The demands on this node's disk at one moment, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::replica) struct DiskLoad {
    /// The value of `Log::bytes_taken`.
    pub logged: u64,
    /// The state with its tombstones and its cold values.
    pub state: u64,
    /// The values that only the disk holds.
    pub cold: u64,
    /// The entries that the store had not applied when it was measured.
    pub unmeasured: u64,
    /// True if a write has already found no space.
    pub is_full: bool,
}

impl DiskLoad {
    /// The size of the next snapshot, on the safe side: data takes more memory than disk space.
    fn snapshot_estimate(self) -> u64 {
        self.state.saturating_sub(self.cold) + self.cold / REWRITTEN_PART
    }

    /// The space for deletions and the next snapshot.
    fn snapshot_reserve(self, space: DiskSpace) -> u64 {
        let snapshot = self.snapshot_estimate() + self.unmeasured;
        snapshot + snapshot / GAIN_PART + COPIES * overshoot(space)
    }
}

impl DiskMeter {
    pub fn new() -> DiskMeter {
        DiskMeter { space: None, written_bytes: 0, log_limit: u64::MAX, level_index: 0 }
    }

    /// Takes in a measurement that includes all durable entries.
    pub fn measure(&mut self, space: Option<DiskSpace>, raft: &Raft) {
        self.space = space;
        self.written_bytes = raft.log().bytes_taken_upto(raft.durable());
    }

    /// The free bytes of the file system.
    pub fn free(&self) -> Option<u64> {
        self.space.map(|space| space.free)
    }

    /// The bytes by which log and data may still grow on this node's disk.
    pub fn headroom(&self, load: DiskLoad) -> Option<u64> {
        let space = self.space?;
        if load.is_full {
            return Some(0);
        }
        let taken = self.sealed_since_measurement(space, load) + load.snapshot_reserve(space);
        Some(space.usable.saturating_sub(taken))
    }

    /// The free space that all other users of the volume must leave to the log and the snapshots.
    pub fn reserve(&self, load: DiskLoad) -> u64 {
        self.space.map_or(0, |space| load.snapshot_reserve(space) + SEGMENTS_AHEAD * space.segment)
    }

    /// About the size to which deletions must shrink the data, for this disk to have headroom.
    pub fn data_max(&self, is_tiered: bool) -> Option<u64> {
        let space = self.space?;
        let data_in = |bytes: u64| {
            bytes.saturating_sub(COPIES * overshoot(space)) / (GAIN_PART + 1) * GAIN_PART
        };
        // Cold values are on the disk once, beside their garbage.
        if is_tiered {
            return Some(data_in(space.without_data) / 2);
        }
        // A snapshot frees the former one and the log, but must fit first. Then the data counts
        // twice: in that snapshot, and in the reserve for the next one.
        let after_snapshot = space.for_snapshot.min(data_in(space.without_data) / 2);
        Some(data_in(space.usable).max(after_snapshot))
    }

    /// The bytes of the whole segments that the log has filled since the measurement.
    fn sealed_since_measurement(&self, space: DiskSpace, load: DiskLoad) -> u64 {
        let logged = load.logged - self.written_bytes;
        logged - logged % space.segment
    }

    /// Derives the limit anew from all disks. `awaits_level` says that the cluster is about to get
    /// its first feature level.
    pub fn renew_limit(&mut self, load: DiskLoad, awaits_level: bool, raft: &Raft, peers: &Peers) {
        let own = log_limit(load.logged, self.headroom(load));
        // The log of a restored cluster begins at any index.
        let known = self.level_index.min(raft.commit()).max(Founding::ENTRIES_MAX);
        let level_index = if awaits_level { Index::MAX } else { known };
        self.level_index = level_index;
        let precedes_level = |it: &Heartbeat| it.disk_headroom.is_none() && it.commit < level_index;
        // Without a majority only eventual writes are accepted, and they go to this node's disk.
        self.log_limit = if peers.quorum_is_alive(raft) {
            raft.reached_by_majority(|id| match peers.get(id) {
                Some(_) if !peers.is_live_voter(id, raft) => 0,
                // Until a new cluster has its feature level, this disk stands for all.
                Some(peer) if peer.heartbeat().is_none_or(precedes_level) => own,
                Some(peer) => peer.log_limit(),
                None => own,
            })
        } else {
            own
        };
    }

    /// The effect that a snapshot would have now. `None` if the file system reports no size.
    pub fn outlook(&self, load: DiskLoad) -> Option<SpaceOutlook> {
        let space = self.space?;
        Some(SpaceOutlook {
            snapshot_fits: space.for_snapshot > load.snapshot_estimate(),
            headroom: self.headroom(load)?,
            sealed: space.sealed + self.sealed_since_measurement(space, load),
            state: load.state,
            gain_min: load.snapshot_estimate().max(space.segment) / GAIN_PART,
        })
    }

    /// The bytes of new data for which a majority of the disks has headroom.
    pub fn space_left(&self, log: &Log) -> u64 {
        self.log_limit.saturating_sub(log.bytes_taken())
    }

    /// True while writes that add data are refused, because too few disks have headroom.
    #[inline]
    pub fn refuses_data(&self, log: &Log) -> bool {
        log.bytes_taken() >= self.log_limit
    }

    /// True if too few disks have headroom for a write of this length.
    #[inline]
    pub fn lacks_space_for(&self, len: usize, log: &Log) -> bool {
        let DiskMeter { space, log_limit, .. } = self;
        let excess = (log.bytes_taken() + len as u64).checked_sub(*log_limit);
        excess.is_some_and(|excess| self.refuses_data(log) || excess > space.map_or(0, overshoot))
    }
}

/// The value of `Log::bytes_taken` at which the sender of this new heartbeat has no headroom.
pub(in crate::replica) fn log_limit_of(heartbeat: &Heartbeat, raft: &Raft) -> u64 {
    // The sender may not have had the uncommitted entries.
    let known = raft.log().bytes_taken().saturating_sub(raft.bytes_in_flight() as u64);
    log_limit(known, heartbeat.disk_headroom)
}

/// The bytes by which a write may pass the headroom. So usual writes use it up: connections then
/// refuse them one by one, and the cluster does not look healthy while it refuses them.
fn overshoot(space: DiskSpace) -> u64 {
    (space.segment / 2).min(OVERSHOOT_BYTES_MAX)
}

fn log_limit(bytes_taken: u64, headroom: Option<u64>) -> u64 {
    headroom.map_or(u64::MAX, |headroom| bytes_taken + headroom / COPIES)
}
