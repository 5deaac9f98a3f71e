//! Retention: the entries that stay on the disk although a snapshot covers them.
//!
//! A *hold* keeps the entries after an index. Each peer has one at its position in the log, also at
//! a follower, which may lead next. The archive sets its own.
//!
//! | hold | ends when the entries up to the snapshot exceed |
//! |---|---|
//! | a live peer, one that was sent a snapshot, the archive | the bound |
//! | an absent peer | half of the data, because a snapshot is then about as cheap |
//!
//! The disk's headroom counts retained segments as free space, and the bound is a part of that
//! headroom. So all holds have ended before a write is refused.

use nodesync_base::types::{Index, NodeId};

use crate::replica::log::Log;
use crate::replica::peers::{Peer, Peers};
use crate::replica::raft::Raft;
use crate::replica::{Effects, Settings, WalRecord};

/// The default bound is this many times the data, because a transfer takes longer with more data, …
const DATA_FACTOR: u64 = 4;

/// … but at least this.
const DEFAULT_BYTES_MIN: u64 = 1 << 30;

/// Retained entries take at most the headroom divided by this, and so do pinned snapshots. With
/// frames and unused ends, segments may be twice as long as their entries.
const HEADROOM_PART: u64 = 4;

/// The part of the log that can be read from the disk.
///
/// Invariant: the disk is never told to drop an entry after the latest snapshot.
#[derive(Debug, Default)]
pub(in crate::replica) struct LogRetention {
    /// The operator's bound on the retained entries.
    bytes_max: Option<u64>,
    /// The least bound for the hold of an absent peer.
    absent_bytes_min: u64,
    /// The disk may have dropped the entries up to here.
    dropped: Index,
    /// The latest [`WalRecord::Retain`].
    requested: Option<Index>,
    /// The highest index that could not be read.
    unreadable: Index,
    /// A follower waits for a snapshot that covers this index.
    unsendable: Index,
    /// The hold of the archive.
    archived: Option<Index>,
    /// The base of the log at the start.
    first_base: Index,
    /// The store reads the entries up to here from the disk.
    replayed_upto: Index,
    /// The length of the retained entries.
    bytes: u64,
}

/// The lengths of the retained entries at which holds end.
#[derive(Clone, Copy, Debug)]
pub(in crate::replica) struct HoldBounds {
    present: u64,
    /// For the hold of an absent peer.
    absent: u64,
}

/// The part of a disk's headroom that retained entries may take.
pub(in crate::replica) fn space_for_holds(headroom: Option<u64>) -> u64 {
    headroom.map_or(u64::MAX, |headroom| headroom / HEADROOM_PART)
}

impl LogRetention {
    /// The retention of a node that starts with this log.
    pub fn new(settings: &Settings, log: &Log) -> LogRetention {
        let base = log.base_index();
        let snapshot = log.snapshot().index;
        LogRetention {
            bytes_max: settings.retained_log_max,
            absent_bytes_min: settings.log_retain_bytes as u64,
            dropped: base,
            // The write-ahead log opens with this request.
            requested: Some(base).filter(|base| *base < snapshot),
            first_base: base,
            replayed_upto: if log.cache_base() > snapshot { log.cache_base() } else { 0 },
            ..LogRetention::default()
        }
    }

    /// The bounds of a node with this much `data`, and this disk `space` for retained entries.
    pub fn bounds(&self, data: u64, space: u64) -> HoldBounds {
        let default = data.saturating_mul(DATA_FACTOR).max(DEFAULT_BYTES_MIN);
        let present = self.bytes_max.unwrap_or(default).min(space);
        let absent = (data / 2).max(self.absent_bytes_min).min(present);
        HoldBounds { present, absent }
    }

    /// The index after which this node's disk keeps all entries.
    pub fn reach(&self, log: &Log) -> Index {
        self.dropped.max(log.base_index())
    }

    /// The length of the entries that the disk keeps although a snapshot covers them.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The index after which the archive needs the entries.
    pub fn archive_hold(&self) -> Option<Index> {
        self.archived
    }

    pub fn hold_for_archive(&mut self, after: Index) {
        self.archived = Some(after);
    }

    /// Asks for a snapshot that covers `last`, because a follower cannot get that entry.
    pub fn want_snapshot_of(&mut self, last: Index) {
        self.unsendable = self.unsendable.max(last);
    }

    /// True if a follower waits for a later snapshot than that of this log.
    pub fn wants_snapshot(&self, log: &Log) -> bool {
        self.unsendable > log.snapshot().index
    }

    /// Takes in that the disk has not returned the entries up to `last`.
    pub fn note_unreadable(&mut self, last: Index) {
        self.unreadable = self.unreadable.max(last);
        self.want_snapshot_of(last);
    }

    /// Tells the disk to keep the entries after the `lowest_hold`, and forgets the evicted ones
    /// that it may drop. The store has `applied` the log up to that index.
    pub fn update(
        &mut self,
        lowest_hold: Option<Index>,
        applied: Index,
        raft: &mut Raft,
        effects: &mut Effects,
    ) {
        let snapshot = raft.log().snapshot();
        // The leader's snapshot may arrive while the store still reads the log that it replaces.
        if applied >= self.replayed_upto {
            let held = lowest_hold.unwrap_or(Index::MAX);
            self.dropped = held.max(self.unreadable).min(snapshot.index);
        }
        debug_assert!(self.dropped <= snapshot.index);
        let requested = Some(self.dropped).filter(|after| *after < snapshot.index);
        if std::mem::replace(&mut self.requested, requested) != requested {
            effects.persist.push(WalRecord::Retain(requested));
        }
        raft.compact(snapshot, self.dropped.min(raft.log().cache_base()));
        self.bytes = raft.log().bytes_between(self.dropped, snapshot.index);
    }

    /// Ends the holds that exceed their bounds, and returns the lowest other one before `snapshot`.
    pub fn lowest_hold(
        &mut self,
        snapshot: Index,
        bounds: HoldBounds,
        raft: &Raft,
        peers: &Peers,
    ) -> Option<Index> {
        let log = raft.log();
        let reach = self.reach(log);
        let fits = |after: Index, bound: u64| {
            after >= snapshot || bound > 0 && log.bytes_between(after.max(reach), snapshot) <= bound
        };
        self.archived.take_if(|after| !fits(*after, bounds.present));
        let mut lowest = self.archived.unwrap_or(snapshot);
        for (id, peer) in peers.iter() {
            if let Some((after, is_present)) = self.hold_of(*id, peer, raft)
                && after < lowest
                && fits(after, if is_present { bounds.present } else { bounds.absent })
            {
                lowest = after;
            }
        }
        Some(lowest.max(reach)).filter(|after| *after < snapshot)
    }

    /// The index after which a peer needs the entries, and whether the peer counts as present.
    /// `None` if it needs a snapshot anyway.
    fn hold_of(&self, id: NodeId, peer: &Peer, raft: &Raft) -> Option<(Index, bool)> {
        let progress = raft.progress(id);
        let base = raft.log().base_index();
        let reported = match peer.heartbeat() {
            Some(heartbeat) if heartbeat.last < base => None,
            // A follower may commit entries that a crash takes from its own disk.
            Some(heartbeat) if heartbeat.matched > 0 => {
                Some(heartbeat.commit.min(heartbeat.matched))
            }
            Some(heartbeat) => Some(heartbeat.commit),
            // The former process may have retained its entries for this peer.
            None => Some(base).filter(|base| *base == self.first_base),
        };
        // Without the entries after its snapshot, a follower would need one snapshot after the
        // other. It may be silent meanwhile, because it loads the snapshot by a restart.
        let sent = progress.and_then(|progress| progress.catches_up_from);
        let is_loading = progress.is_some_and(|progress| progress.snapshot_index().is_some());
        let after = sent.filter(|index| *index >= base).max(reported.filter(|_| !is_loading))?;
        Some((after, sent.is_some() || peer.is_alive()))
    }
}
