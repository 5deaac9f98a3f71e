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
//! (`wal/spare.rs`), and a small snapshot replaces a placeholder (`storage/volume.rs`).

use nodesync_base::types::{Entry, Founding, Index, Rejected};

use super::{DiskSpace, Effects, Heartbeat, Replica};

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
#[derive(Debug)]
pub(super) struct DiskMeter {
    /// `None` if the file system reports no size.
    space: Option<DiskSpace>,
    /// The part of [`Log::bytes_taken`](super::log::Log::bytes_taken) that was on the disk then.
    written_bytes: u64,
    /// The largest size of the data since the latest snapshot.
    data_peak: u64,
    /// True if a snapshot has ended since the measurement.
    is_outdated: bool,
    /// The value of `Log::bytes_taken` at which no majority of the disks has headroom any more.
    log_limit: u64,
    /// A peer with a lower commit index may lack the first feature level of its cluster.
    level_index: Index,
}

impl DiskMeter {
    pub fn new() -> DiskMeter {
        let (space, written_bytes, data_peak, is_outdated, level_index) = Default::default();
        DiskMeter { space, written_bytes, data_peak, is_outdated, log_limit: u64::MAX, level_index }
    }

    /// Notes a new snapshot, which releases the log before it and the former snapshot.
    pub fn note_snapshot(&mut self) {
        self.is_outdated = true;
    }

    /// Notes that a snapshot begins: data that was deleted before will not be in it.
    pub fn forget_peak(&mut self) {
        self.data_peak = 0;
    }

    /// The free bytes of the file system.
    pub fn free(&self) -> Option<u64> {
        self.space.map(|space| space.free)
    }
}

impl Replica {
    /// Takes in a measurement that includes all durable entries.
    pub(super) fn disk_measured(&mut self, space: Option<DiskSpace>, effects: &mut Effects) {
        let first = self.durable.max(self.log.cache_base()) + 1;
        let unwritten = self.log.range(first, self.log.last_index()).map(Entry::encoded_len);
        let meter = &mut self.disk_meter;
        meter.written_bytes = self.log.bytes_taken() - unwritten.sum::<usize>() as u64;
        // Keys of the snapshot may have been deleted before this process started.
        if meter.space.is_none() {
            meter.data_peak = space.map_or(0, |space| space.snapshot);
        }
        // The estimate may have been too hopeful when a snapshot failed, so a large gain counts.
        let free = space.map_or(u64::MAX, |space| space.free);
        if meter.free().is_some_and(|former| free / 2 > former) {
            self.snapshot_backoff.note_space(false);
        }
        (meter.space, meter.is_outdated) = (space, false);
        self.watch_space(effects);
    }

    /// The bytes by which log and data may still grow on this node's disk.
    pub(super) fn disk_headroom(&self) -> Option<u64> {
        let space = self.disk_meter.space?;
        if self.disk_full {
            return Some(0);
        }
        Some(
            space.usable.saturating_sub(
                self.sealed_since_measurement(space) + self.snapshot_reserve(space),
            ),
        )
    }

    /// The space for deletions and the next snapshot.
    fn snapshot_reserve(&self, space: DiskSpace) -> u64 {
        let snapshot = self.snapshot_estimate() + self.unmeasured();
        snapshot + snapshot / GAIN_PART + COPIES * overshoot(space)
    }

    /// The free space that all other users of the volume must leave to the log and the snapshots.
    pub(super) fn disk_reserve(&self) -> u64 {
        self.disk_meter
            .space
            .map_or(0, |space| self.snapshot_reserve(space) + SEGMENTS_AHEAD * space.segment)
    }

    /// About the size to which deletions must shrink the data, for this disk to have headroom.
    pub(super) fn disk_data_max(&self) -> Option<u64> {
        let space = self.disk_meter.space?;
        let data_in = |bytes: u64| {
            bytes.saturating_sub(COPIES * overshoot(space)) / (GAIN_PART + 1) * GAIN_PART
        };
        // Cold values are on the disk once, beside their garbage.
        if self.tier.memory.is_some() {
            return Some(data_in(space.without_data) / 2);
        }
        // A snapshot frees the former one and the log, but must fit first. Then the data counts
        // twice: in that snapshot, and in the reserve for the next one.
        let after_snapshot = space.for_snapshot.min(data_in(space.without_data) / 2);
        Some(data_in(space.usable).max(after_snapshot))
    }

    /// The size of the next snapshot, on the safe side: data takes more memory than disk space.
    fn snapshot_estimate(&self) -> u64 {
        let cold =
            self.tier.memory.map_or(0, |it| self.measured_data().saturating_sub(it.resident));
        self.state_bytes().saturating_sub(cold) + cold / REWRITTEN_PART
    }

    /// The size of the state with its tombstones and its cold values.
    fn state_bytes(&self) -> u64 {
        self.measured_state() + self.eventual.floor.tombstones.snapshot_bytes
    }

    /// The bytes of the whole segments that the log has filled since the measurement.
    fn sealed_since_measurement(&self, space: DiskSpace) -> u64 {
        let logged = self.log.bytes_taken() - self.disk_meter.written_bytes;
        logged - logged % space.segment
    }

    /// The headroom for a heartbeat, if the cluster's feature level knows it.
    pub(super) fn announced_headroom(&self) -> Option<u64> {
        self.disk_headroom()
            .filter(|_| self.committed_members().level().rules().has_health_in_heartbeats)
    }

    /// The value of `Log::bytes_taken` at which the sender of this new heartbeat has no headroom.
    pub(super) fn log_limit_of(&self, heartbeat: &Heartbeat) -> u64 {
        // The sender may not have had the uncommitted entries.
        let known = self.log.bytes_taken().saturating_sub(self.bytes_in_flight() as u64);
        log_limit(known, heartbeat.disk_headroom)
    }

    /// At each heartbeat and measurement: renews the limit, and frees space if it runs short.
    pub(super) fn watch_space(&mut self, effects: &mut Effects) {
        let own = log_limit(self.log.bytes_taken(), self.disk_headroom());
        // The log of a restored cluster begins at any index.
        let known = self.disk_meter.level_index.min(self.commit).max(Founding::ENTRIES_MAX);
        let level_index = if self.awaits_level() { Index::MAX } else { known };
        self.disk_meter.level_index = level_index;
        let precedes_level = |it: &Heartbeat| it.disk_headroom.is_none() && it.commit < level_index;
        // Without a majority only eventual writes are accepted, and they go to this node's disk.
        self.disk_meter.log_limit = if self.quorum_is_alive() {
            self.reached_by_majority(|id| match self.peers.get(&id) {
                Some(_) if !self.is_live_voter(id) => 0,
                // Until a new cluster has its feature level, this disk stands for all.
                Some(peer) if peer.heartbeat.as_ref().is_none_or(precedes_level) => own,
                Some(peer) => peer.log_limit,
                None => own,
            })
        } else {
            own
        };
        self.reclaim_space(effects);
    }

    /// Takes a snapshot before it is due, once it would free more than the headroom that is left.
    /// Writes can go on in that headroom meanwhile.
    fn reclaim_space(&mut self, effects: &mut Effects) {
        let Some((space, headroom)) = self.disk_meter.space.zip(self.disk_headroom()) else {
            return self.snapshot_backoff.note_space(true);
        };
        let data = self.snapshot_estimate();
        self.snapshot_backoff.note_space(space.for_snapshot > data);
        self.disk_meter.data_peak = self.disk_meter.data_peak.max(self.state_bytes());
        let deleted = self.disk_meter.data_peak - self.state_bytes();
        let gain = space.sealed + self.sealed_since_measurement(space) + deleted;
        let gain_min = data.max(space.segment) / GAIN_PART;
        // A follower that has no space for the latest snapshot may have it for a smaller one.
        let needs_smaller =
            |peer: &Heartbeat| peer.disk_full && peer.commit < self.log.base_index();
        let live = self.peers.iter().filter(|(id, _)| self.peer_is_alive(**id));
        let mut heartbeats = live.filter_map(|(_, peer)| peer.heartbeat.as_ref());
        let is_worthwhile = gain > headroom && gain >= gain_min
            || deleted >= gain_min && self.is_leader() && heartbeats.any(needs_smaller);
        if is_worthwhile && !self.disk_meter.is_outdated {
            self.take_snapshot(effects);
        }
    }

    /// The bytes of new data for which a majority of the disks has headroom.
    pub(super) fn disk_space_left(&self) -> u64 {
        self.disk_meter.log_limit.saturating_sub(self.log.bytes_taken())
    }

    /// True while writes that add data are refused, because too few disks have headroom.
    #[inline]
    pub fn disks_refuse_data(&self) -> bool {
        self.log.bytes_taken() >= self.disk_meter.log_limit
    }

    /// True if too few disks have headroom for a write of this length.
    #[inline]
    pub(super) fn lacks_space_for(&self, len: usize) -> bool {
        let DiskMeter { space, log_limit, .. } = &self.disk_meter;
        let excess = (self.log.bytes_taken() + len as u64).checked_sub(*log_limit);
        excess.is_some_and(|excess| self.disks_refuse_data() || excess > space.map_or(0, overshoot))
    }

    /// The refusal of a proposal that adds data, for which memory or disk space is missing.
    pub(super) fn growth_refusal(
        &mut self,
        commands: &[u8],
        effects: &mut Effects,
    ) -> Option<Rejected> {
        // Ask the classifier last, because it decodes the commands.
        if self.lacks_space_for(commands.len()) && self.classifier.grows(commands) {
            return Some(Rejected::DiskFull);
        }
        self.memory_refusal(commands).inspect(|_| self.shrink_log_for(commands.len(), effects))
    }
}

/// The bytes by which a write may pass the headroom. So usual writes use it up: sessions then
/// refuse them one by one, and the cluster does not look healthy while it refuses them.
fn overshoot(space: DiskSpace) -> u64 {
    (space.segment / 2).min(OVERSHOOT_BYTES_MAX)
}

fn log_limit(bytes_taken: u64, headroom: Option<u64>) -> u64 {
    headroom.map_or(u64::MAX, |headroom| bytes_taken + headroom / COPIES)
}
