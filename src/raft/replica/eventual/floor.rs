//! The choice of the *floor*: the version up to which the replicas forget their tombstones, and
//! refuse eventual writes to missing keys instead. No floor lets a deleted key return. But a floor
//! that passes an undrained write loses that write if its key has no record.
//!
//! Each member's heartbeats carry a *drained claim*: the member holds no undrained write up to this
//! version, and will stamp none. The floor is the highest of three versions:
//!
//! 1. The lowest claim, if all members are alive. No write is lost.
//! 2. The version a whole horizon back. Older undrained writes are declared too late.
//! 3. If the tombstones have outgrown their budget, the lowest claim of the live members. Only the
//!    writes of absent members can be lost.
//!
//! Tombstones do not count against `maxmemory`, so they cause neither OOM nor eviction while the
//! next checkpoint is on its way. Their budget is a share of the memory that the data leave free.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::{HybridClock, Now};
use nodesync_base::types::{NodeId, Version};

use super::Eventual;
use crate::replica::log::Log;
use crate::replica::peers::Peers;
use crate::replica::raft::Raft;
use crate::replica::{Effects, Event, TombstoneMemory};

/// Tombstones may take the free memory divided by this. One command may fill all free memory before
/// a checkpoint can make way, and the process must hold both.
const FREE_PART: u64 = 2;

/// In a full node, tombstones may take the limit of the data divided by this.
const LIMIT_PART: u64 = 16;

/// Tombstones of this many bytes are not worth a checkpoint of their own.
const NEGLIGIBLE_BYTES: u64 = 64 << 10;

/// A checkpoint may purge this many tombstones, which takes the store some ten milliseconds, …
const PURGED_MIN: u32 = 8 << 10;

/// … or one for this many bytes of all tombstones: about a hundredth of them.
const BYTES_PER_PURGED: u64 = 12 << 10;

/// The reply timeouts after which a member that cannot follow the log counts as absent. It has
/// spread its writes by then, but cannot learn that they have drained, so its claim would hold the
/// floor for ever.
const STUCK_TIMEOUTS: u32 = 10;

/// The facts for the choice of the floor.
///
/// Invariant: within the horizon, no floor passes the drained claim of a member that is present.
#[derive(Debug, Default)]
pub(in crate::replica) struct Floor {
    /// The age at which an undrained write is declared too late.
    horizon: Duration,
    /// The store's tombstones at the latest measurement.
    tombstones: TombstoneMemory,
    /// True if they have been more than negligible since the store last had none.
    is_worth_purging: bool,
    /// The live peers that cannot follow the log, and the time for which that has lasted.
    stuck: BTreeMap<NodeId, Duration>,
    /// The members that were reported as passed over, and have been absent ever since.
    reported: Vec<NodeId>,
    /// The time after which a peer that cannot follow the log counts as absent.
    stuck_timeout: Duration,
    /// The claim in this node's latest heartbeats.
    claim: Version,
}

// This node's own claims.
impl Eventual {
    /// Lets the drained claim reach all tombstones of the latest measurement.
    pub fn observe_tombstones(&mut self, floor: &Floor) {
        // A batch may rise above the stamp of its entry. While versions are ahead of the wall
        // clock, nothing else would take the claim of an idle node that far.
        if floor.is_worth_purging {
            self.clock.observe_logged(floor.tombstones.latest.tick());
        }
    }

    /// Adds a bound for the drained claim to a write to the disk, twice in a checkpoint interval. A
    /// claim that only the process knew could be broken after a restart with its wall clock set
    /// back.
    pub fn persist_claim(
        &mut self,
        now: Now,
        checkpoint_interval: Duration,
        floor: &Floor,
        raft: &Raft,
        effects: &mut Effects,
    ) {
        if self.skew.is_doubted() || raft.leader().is_none() {
            return;
        }
        let claim = self.clock.claim(now);
        // Ahead of the wall clock, ticks grow only with writes. An idle log would get checkpoints
        // that free nothing, until the wall clock has caught up.
        let is_ahead = claim / HybridClock::TICKS > self.clock.wall(now);
        let step = if is_ahead && floor.is_worth_purging {
            1
        } else {
            checkpoint_interval.as_micros() as u64 / 2 * HybridClock::TICKS
        };
        let reservation = &mut self.reservation;
        if claim >= reservation.requested().max(reservation.durable()) + step {
            reservation.extend_to(claim, raft.durability().next_job(), effects);
        }
    }

    /// A claim that also holds after a restart.
    fn durable_claim(&mut self, now: Now) -> Version {
        if self.skew.is_doubted() {
            return Version::default();
        }
        // Beyond the bound on the disk a restarted node could stamp lower versions again.
        let claimed = self.clock.claim(now).min(self.reservation.durable());
        self.drained_up_to(claimed)
    }

    /// A claim that holds while this process lives: it stamps above all versions in its log.
    fn recent_claim(&mut self) -> Version {
        self.drained_up_to(self.clock.logged())
    }

    /// The highest version up to this tick that lies below all writes in the outbox.
    fn drained_up_to(&mut self, tick: u64) -> Version {
        let claimed = Version::new(tick, Version::LOG);
        match self.outbox.oldest() {
            Some(oldest) => claimed.min(Version(oldest.0.saturating_sub(1))),
            None => claimed,
        }
    }
}

impl Floor {
    pub fn new(horizon: Duration) -> Floor {
        Floor { horizon, ..Floor::default() }
    }

    /// The memory that tombstones may take at every live member, if `data` may grow to `limit` and
    /// the disks have `disk_space` left.
    pub fn budget(limit: u64, data: u64, disk_space: u64) -> u64 {
        let in_memory = (limit.saturating_sub(data) / FREE_PART).max(limit / LIMIT_PART);
        // Snapshots hold them too, and no deletion could free the disk space that they take.
        in_memory.min(disk_space).max(NEGLIGIBLE_BYTES)
    }

    pub fn set_reply_timeout(&mut self, timeout: Duration) {
        self.stuck_timeout = timeout * STUCK_TIMEOUTS;
    }

    /// Takes a measurement of the store's tombstones.
    pub fn measured(&mut self, tombstones: TombstoneMemory) {
        // A floor may fall anywhere in a burst of deletions. The rest of the burst must go too.
        let tolerated_bytes = if self.is_worth_purging { 0 } else { NEGLIGIBLE_BYTES };
        self.is_worth_purging = tombstones.bytes > tolerated_bytes;
        self.tombstones = tombstones;
    }

    /// This node's drained claim for its heartbeats.
    pub fn claim(&self) -> Version {
        self.claim
    }

    /// At each heartbeat: advances that claim.
    pub fn renew_claim(&mut self, now: Now, budget: u64, eventual: &mut Eventual) {
        self.claim = self.present_claim(now, budget, eventual);
    }

    /// The highest claim that this node should make now.
    fn present_claim(&self, now: Now, budget: u64, eventual: &mut Eventual) -> Version {
        let durable = eventual.durable_claim(now);
        // The durable claim lags by seconds, in which a busy queue could fill the budget many
        // times. Begin at half of it, so that the leader has the claim when it needs it.
        let is_urgent = self.tombstones.bytes > budget / 2;
        if is_urgent { durable.max(eventual.recent_claim()) } else { durable }
    }

    /// True if the tombstones have outgrown their budget.
    fn exceeds(&self, budget: u64) -> bool {
        self.tombstones.bytes > budget
    }

    /// The number of tombstones that the next checkpoint should purge. Later entries wait for it,
    /// so it takes few. The number rises with the tombstones, to keep up with fast deletions.
    pub(super) fn purged_at_once(&self, budget: u64) -> u32 {
        if self.exceeds(budget) {
            return u32::MAX;
        }
        u32::try_from(self.tombstones.bytes / BYTES_PER_PURGED).unwrap_or(u32::MAX).max(PURGED_MIN)
    }

    /// True if a checkpoint would free memory that is worth waking an idle log for.
    pub(super) fn can_free_tombstones(&self, raft: &Raft, peers: &Peers) -> bool {
        self.is_worth_purging && self.absent_members(raft, peers).is_empty()
    }

    /// True if tombstones that the `latest` floor has left must not wait for a regular checkpoint.
    pub(super) fn must_pass(
        &self,
        latest: Version,
        budget: u64,
        eventual: &mut Eventual,
        peers: &Peers,
    ) -> bool {
        self.tombstones.is_purge_unfinished
            || self.exceeds(budget) && self.drained_by_live(eventual, peers) > latest
    }

    /// The floor for the next checkpoint.
    pub fn choose(
        &mut self,
        now: Now,
        budget: u64,
        eventual: &mut Eventual,
        raft: &Raft,
        peers: &Peers,
        effects: &mut Effects,
    ) -> Version {
        let usual = self.usual_floor(now, budget, eventual, raft, peers);
        if !self.exceeds(budget) {
            return usual;
        }
        // The tombstones cannot wait for the absent members.
        self.report_early_floor(raft, peers, effects);
        usual.max(self.drained_by_live(eventual, peers))
    }

    /// The floor while the tombstones have memory.
    fn usual_floor(
        &self,
        now: Now,
        budget: u64,
        eventual: &mut Eventual,
        raft: &Raft,
        peers: &Peers,
    ) -> Version {
        let Some(wall) = eventual.undoubted_wall(now) else { return Version::default() };
        let own = self.present_claim(now, budget, eventual);
        let alive = peers.counted().filter(|(_, peer)| peer.is_alive());
        let claims = alive.filter_map(|(id, peer)| Some((*id, peer.heartbeat()?.drained)));
        let claims: BTreeMap<NodeId, Version> = claims.chain([(raft.id(), own)]).collect();
        // A member that is down may come back with any undrained write. Counting the claims is not
        // enough: a node that is being removed is still a peer.
        let all_claimed = possible_holders(raft, peers).all(|id| claims.contains_key(&id));
        let drained = claims.into_values().min().filter(|_| all_claimed).unwrap_or_default();
        // The horizon bounds the number of tombstones while a member stays away.
        let late = wall.saturating_sub(self.horizon.as_micros() as u64);
        drained.max(Version::new(late.saturating_mul(HybridClock::TICKS), 0))
    }

    /// The version up to which no live member holds an undrained write.
    pub fn drained_by_live(&self, eventual: &mut Eventual, peers: &Peers) -> Version {
        let own = eventual.recent_claim();
        let live = peers.counted().filter(|(id, _)| !self.is_absent(**id, peers));
        let claims = live.map(|(_, peer)| peer.heartbeat().map(|it| it.drained));
        claims.map(Option::unwrap_or_default).fold(own, Version::min)
    }

    /// True if a peer is down, or has long been unable to follow the log.
    fn is_absent(&self, peer: NodeId, peers: &Peers) -> bool {
        !peers.is_alive(peer)
            || self.stuck.get(&peer).is_some_and(|time| *time > self.stuck_timeout)
    }

    fn absent_members(&self, raft: &Raft, peers: &Peers) -> Vec<NodeId> {
        possible_holders(raft, peers)
            .filter(|id| *id != raft.id() && self.is_absent(*id, peers))
            .collect()
    }

    /// At each heartbeat: notes the peers that have a full disk or need a snapshot, and the absent
    /// members that have returned.
    pub fn watch_absences(&mut self, heartbeat_interval: Duration, log: &Log, peers: &Peers) {
        let before = std::mem::take(&mut self.stuck);
        for (id, peer) in peers.iter() {
            if peer.is_alive()
                && let Some(heartbeat) = peer.heartbeat()
                && (heartbeat.disk_full || heartbeat.commit < log.base_index())
            {
                let time = before.get(id).copied().unwrap_or_default();
                self.stuck.insert(*id, time + heartbeat_interval);
            }
        }
        let mut reported = std::mem::take(&mut self.reported);
        reported.retain(|id| self.is_absent(*id, peers));
        self.reported = reported;
    }

    /// Reports that the floor passes over the absent members, once for each absence.
    fn report_early_floor(&mut self, raft: &Raft, peers: &Peers, effects: &mut Effects) {
        let absent = self.absent_members(raft, peers);
        if absent.iter().any(|id| !self.reported.contains(id)) {
            self.reported.clone_from(&absent);
            effects.events.push(Event::TombstonesPurged { absent });
        }
    }
}

/// The members that may hold eventual writes.
fn possible_holders(raft: &Raft, peers: &Peers) -> impl Iterator<Item = NodeId> {
    raft.members().ids().filter(|id| !peers.is_standby(*id, raft))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_purge_is_short_unless_tombstones_pile_up_or_lack_memory() {
        let purged = |megabytes: u64, budget_megabytes: u64| {
            let mut floor = Floor::default();
            floor.measured(TombstoneMemory { bytes: megabytes << 20, ..Default::default() });
            floor.purged_at_once(budget_megabytes << 20)
        };
        assert_eq!([purged(1, 999), purged(96, 999)], [PURGED_MIN; 2]);
        assert_eq!(purged(768, 999), 8 * PURGED_MIN);
        assert_eq!(purged(2, 1), u32::MAX);
    }

    #[test]
    fn a_purge_that_wakes_an_idle_log_goes_on_until_no_tombstone_is_left() {
        let mut floor = Floor::default();
        let verdicts = [100, NEGLIGIBLE_BYTES + 1, 100, 0, 100].map(|bytes| {
            floor.measured(TombstoneMemory { bytes, ..TombstoneMemory::default() });
            floor.is_worth_purging
        });
        assert_eq!(verdicts, [false, true, true, false, false]);
    }
}
