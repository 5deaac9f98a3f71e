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

use crate::replica::detector::Liveness;
use crate::replica::{Effects, Event, Replica, TombstoneMemory};

/// Tombstones may take the free memory divided by this. One command may fill all free memory before
/// a checkpoint can make way, and the process must hold both.
const FREE_PART: u64 = 2;

/// In a full node, tombstones may take the limit of the data divided by this.
const LIMIT_PART: u64 = 16;

/// Tombstones of this many bytes are not worth a checkpoint of their own.
const NEGLIGIBLE_BYTES: u64 = 64 << 10;

/// The reply timeouts after which a member that cannot follow the log counts as absent. It has
/// spread its writes by then, but cannot learn that they have drained, so its claim would hold the
/// floor for ever.
const STUCK_TIMEOUTS: u32 = 10;

/// What a node knows for the choice of the floor.
#[derive(Debug, Default)]
pub(in crate::replica) struct Floor {
    /// The store's tombstones at the latest measurement.
    pub tombstones: TombstoneMemory,
    /// True if they have been more than negligible since the store last had none.
    is_worth_purging: bool,
    /// The live peers that cannot follow the log, and the time for which that has lasted.
    stuck: BTreeMap<NodeId, Duration>,
    /// The members that were reported as passed over, and have been absent ever since.
    reported: Vec<NodeId>,
}

impl Floor {
    /// Takes a measurement of the store's tombstones.
    fn measured(&mut self, tombstones: TombstoneMemory) {
        // A floor may fall anywhere in a burst of deletions. The rest of the burst must go too.
        let tolerated_bytes = if self.is_worth_purging { 0 } else { NEGLIGIBLE_BYTES };
        self.is_worth_purging = tombstones.bytes > tolerated_bytes;
        self.tombstones = tombstones;
    }
}

impl Replica {
    /// Takes a measurement of the store's tombstones, and lets the drained claim reach them all.
    pub(in crate::replica) fn tombstones_measured(&mut self, tombstones: TombstoneMemory) {
        self.eventual.floor.measured(tombstones);
        // A batch may rise above the stamp of its entry. While versions are ahead of the wall
        // clock, nothing else would take the claim of an idle node that far.
        if self.eventual.floor.is_worth_purging {
            self.eventual.clock.observe_logged(tombstones.latest.tick());
        }
    }

    /// This node's drained claim for its heartbeats.
    pub(in crate::replica) fn claim_drained(&mut self, now: Now) -> Version {
        let durable = self.durable_claim(now);
        // The durable claim lags by seconds, in which a busy queue could fill the budget many
        // times. Begin at half of it, so that the leader has the claim when it needs it.
        let is_urgent = self.eventual.floor.tombstones.bytes > self.tombstone_budget() / 2;
        if is_urgent { durable.max(self.recent_claim()) } else { durable }
    }

    /// A claim that also holds after a restart.
    fn durable_claim(&mut self, now: Now) -> Version {
        if self.eventual.skew.is_doubted() {
            return Version::default();
        }
        // Beyond the bound on the disk a restarted node could stamp lower versions again.
        let claimed = self.eventual.clock.claim(now).min(self.eventual.reserved);
        self.drained_up_to(claimed)
    }

    /// A claim that holds while this process lives: it stamps above all versions in its log.
    fn recent_claim(&mut self) -> Version {
        self.drained_up_to(self.eventual.clock.logged())
    }

    /// The highest version up to this tick that lies below all writes in the outbox.
    fn drained_up_to(&mut self, tick: u64) -> Version {
        let claimed = Version::new(tick, Version::LOG);
        match self.eventual.outbox.oldest() {
            Some(oldest) => claimed.min(Version(oldest.0.saturating_sub(1))),
            None => claimed,
        }
    }

    /// Adds a bound for the drained claim to a write to the disk, twice in a checkpoint interval. A
    /// claim that only the process knew could be broken after a restart with its wall clock set
    /// back.
    pub(in crate::replica) fn persist_drained_claim(&mut self, now: Now, effects: &mut Effects) {
        if self.eventual.skew.is_doubted() || self.leader().is_none() {
            return;
        }
        let claim = self.eventual.clock.claim(now);
        // Ahead of the wall clock, ticks grow only with writes. An idle log would get checkpoints
        // that free nothing, until the wall clock has caught up.
        let is_ahead = claim / HybridClock::TICKS > self.eventual.clock.wall(now);
        let step = if is_ahead && self.eventual.floor.is_worth_purging {
            1
        } else {
            self.settings.checkpoint_interval.as_micros() as u64 / 2 * HybridClock::TICKS
        };
        let known = self.eventual.reserving.back().map_or(0, |(_, tick)| *tick);
        if claim >= known.max(self.eventual.reserved) + step {
            self.reserve_up_to(claim, effects);
        }
    }

    /// The memory that tombstones may take at every live member, in bytes.
    fn tombstone_budget(&self) -> u64 {
        // Below feature level 8 a node knows only its own bound.
        let own = Some(self.settings.memory_max).filter(|max| *max > 0).unwrap_or(u64::MAX);
        let limit = self.memory_limit().soft.min(own);
        let free = limit.saturating_sub(self.measured_data());
        let in_memory = (free / FREE_PART).max(limit / LIMIT_PART);
        // Snapshots hold them too, and no deletion could free the disk space that they take.
        in_memory.min(self.disk_space_left()).max(NEGLIGIBLE_BYTES)
    }

    /// True if the tombstones have outgrown their budget.
    pub(super) fn has_too_many_tombstones(&self) -> bool {
        self.eventual.floor.tombstones.bytes > self.tombstone_budget()
    }

    /// True if a checkpoint would free memory that is worth waking an idle log for.
    pub(super) fn can_free_tombstones(&self) -> bool {
        self.eventual.floor.is_worth_purging && self.absent_members().is_empty()
    }

    /// The floor of the next checkpoint.
    pub(super) fn tombstone_floor(&mut self, now: Now) -> Version {
        let usual = self.usual_floor(now);
        if self.has_too_many_tombstones() { usual.max(self.drained_by_live()) } else { usual }
    }

    /// The floor while the tombstones have memory.
    fn usual_floor(&mut self, now: Now) -> Version {
        if self.eventual.skew.is_doubted() {
            return Version::default();
        }
        let own = self.claim_drained(now);
        let alive = self.counted_peers().filter(|(_, peer)| peer.liveness == Liveness::Alive);
        let claims = alive.filter_map(|(id, peer)| Some((*id, peer.heartbeat.as_ref()?.drained)));
        let claims: BTreeMap<NodeId, Version> = claims.chain([(self.settings.id, own)]).collect();
        // A member that is down may come back with any undrained write. Counting the claims is not
        // enough: a node that is being removed is still a peer.
        let all_claimed = self.possible_holders().all(|id| claims.contains_key(&id));
        let drained = claims.into_values().min().filter(|_| all_claimed).unwrap_or_default();
        // The horizon bounds the number of tombstones while a member stays away.
        let horizon = self.settings.tombstone_horizon.as_micros() as u64;
        let late = self.eventual.clock.wall(now).saturating_sub(horizon);
        drained.max(Version::new(late.saturating_mul(HybridClock::TICKS), 0))
    }

    /// The version up to which no live member holds an undrained write.
    pub(in crate::replica) fn drained_by_live(&mut self) -> Version {
        let own = self.recent_claim();
        let live = self.counted_peers().filter(|(id, _)| !self.is_absent(**id));
        let claims = live.map(|(_, peer)| peer.heartbeat.as_ref().map(|it| it.drained));
        claims.map(Option::unwrap_or_default).fold(own, Version::min)
    }

    /// True if a peer is down, or has long been unable to follow the log.
    fn is_absent(&self, peer: NodeId) -> bool {
        let patience = self.timeouts.reply * STUCK_TIMEOUTS;
        self.peers.get(&peer).is_none_or(|it| it.liveness != Liveness::Alive)
            || self.eventual.floor.stuck.get(&peer).is_some_and(|time| *time > patience)
    }

    /// The members that may hold eventual writes.
    fn possible_holders(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members().ids().filter(|id| !self.is_standby(*id))
    }

    fn absent_members(&self) -> Vec<NodeId> {
        self.possible_holders()
            .filter(|id| *id != self.settings.id && self.is_absent(*id))
            .collect()
    }

    /// At each heartbeat: notes the peers that have a full disk or need a snapshot, and the absent
    /// members that have returned.
    pub(in crate::replica) fn watch_absences(&mut self) {
        let before = std::mem::take(&mut self.eventual.floor.stuck);
        for (id, peer) in &self.peers {
            if peer.liveness == Liveness::Alive
                && let Some(heartbeat) = &peer.heartbeat
                && (heartbeat.disk_full || heartbeat.commit < self.log.base_index())
            {
                let time = before.get(id).copied().unwrap_or_default();
                self.eventual.floor.stuck.insert(*id, time + self.settings.heartbeat_interval);
            }
        }
        let mut reported = std::mem::take(&mut self.eventual.floor.reported);
        reported.retain(|id| self.is_absent(*id));
        self.eventual.floor.reported = reported;
    }

    /// Reports that the floor passes over the absent members, once for each absence.
    pub(super) fn report_early_floor(&mut self, effects: &mut Effects) {
        let absent = self.absent_members();
        if absent.iter().any(|id| !self.eventual.floor.reported.contains(id)) {
            self.eventual.floor.reported.clone_from(&absent);
            effects.events.push(Event::TombstonesPurged { absent });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
