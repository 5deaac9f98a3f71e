//! Checkpoints in the log. The leader appends one from time to time if entries have come since the
//! last one. At a checkpoint every replica does two things.
//!
//! It drops the tombstones up to the checkpoint's floor (`floor.rs`). If they take too much memory,
//! or are too many for one entry, checkpoints follow each other at every heartbeat.
//!
//! It shows the digest of its state in its heartbeats. Replicas that have applied the same log up
//! to the same checkpoint have the same state, or one of them is broken. Then the minority stops;
//! of two halves, the one without the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Entry, Index, NodeId, Payload, Purge, Term, Version};

use crate::replica::detector::Liveness;
use crate::replica::{Effects, Replica, Unusable};

/// The time for which a difference must last before it is judged: all members get time to show
/// their digests.
const JUDGE_AFTER: Duration = Duration::from_secs(1);

/// The latest checkpoint of this node, and the times of the next decisions.
#[derive(Debug)]
pub(super) struct Checkpoints {
    /// The moment at which this node, as a leader, last considered a checkpoint.
    considered_at: Now,
    /// The latest checkpoint applied here, and the digest there.
    own: Option<(Index, u64)>,
    /// The moment since which a peer has shown another digest for it.
    differs_since: Option<Now>,
    appended: Appended,
}

/// The latest checkpoint that this node has appended as a leader.
#[derive(Debug, Default)]
struct Appended {
    index: Index,
    term: Term,
    floor: Version,
}

impl Checkpoints {
    pub fn new(now: Now) -> Checkpoints {
        Checkpoints {
            considered_at: now,
            own: None,
            differs_since: None,
            appended: Appended::default(),
        }
    }
}

impl Replica {
    /// Takes in the digest at a checkpoint that the store has applied.
    pub(in crate::replica) fn checkpoint_applied(&mut self, index: Index, digest: u64) {
        // A digest that takes long to compute may come after that of a later checkpoint.
        if self.eventual.checkpoints.own.is_some_and(|(latest, _)| index < latest) {
            return;
        }
        self.eventual.checkpoints.own = Some((index, digest));
        self.eventual.checkpoints.differs_since = None;
    }

    /// The latest checkpoint applied here, and the digest of the state there.
    pub(in crate::replica) fn checkpoint(&self) -> Option<(Index, u64)> {
        self.eventual.checkpoints.own
    }

    /// At each heartbeat of a leader: appends a checkpoint if one is due, or if tombstones must go.
    pub(in crate::replica) fn append_checkpoint(&mut self, now: Now, effects: &mut Effects) {
        let Some(purge) = self.purge().filter(|_| self.may_append()) else { return };
        // Any entry spoils the hold of a backup, and on slow disks a hold outlasts the interval.
        if self.is_everything_claimed() && !self.needs_early_checkpoint() {
            return;
        }
        let checkpoints = &mut self.eventual.checkpoints;
        let is_due = now.since(checkpoints.considered_at) >= self.settings.checkpoint_interval;
        if is_due {
            checkpoints.considered_at = now;
        }
        // An idle cluster writes nothing, once its tombstones are gone.
        let is_regular = is_due && (self.has_worked() || self.can_free_tombstones());
        if !is_regular && !self.needs_early_checkpoint() {
            return;
        }
        if self.has_too_many_tombstones() {
            self.report_early_floor(effects);
        }
        let (index, term) = (self.log.last_index() + 1, self.hard.term);
        let floor = self.tombstone_floor(now);
        self.eventual.checkpoints.appended = Appended { index, term, floor };
        let payload = Payload::Checkpoint { floor, purge };
        self.append_entry(Entry { index, term, payload }, effects);
    }

    /// The kind of purge that the feature level allows; `None` while that is undecided.
    fn purge(&self) -> Option<Purge> {
        if !self.members().level().rules().has_deletion_history {
            return Some(Purge::Unbounded);
        }
        // A new leader may not know yet that the level is committed. It waits, because an unbounded
        // purge after a bounded one would drop tombstones that must stay or enter the history.
        (self.committed_members().level().rules().has_deletion_history)
            .then_some(Purge::Bounded(self.settings.purged_tombstones_max))
    }

    /// True if the log has had work since the last checkpoint or election.
    fn has_worked(&self) -> bool {
        self.log.get(self.log.last_index()).is_some_and(|last| {
            !matches!(
                last.payload,
                Payload::Checkpoint { .. } | Payload::Noop | Payload::Founding(_)
            )
        })
    }

    /// True if tombstones can go that must not wait for the next regular checkpoint.
    fn needs_early_checkpoint(&mut self) -> bool {
        let Checkpoints { appended, differs_since, .. } = &self.eventual.checkpoints;
        // A checkpoint of an earlier term may have been cut off the log.
        let latest = Some(appended).filter(|it| it.term == self.hard.term);
        let is_under_way = latest.is_some_and(|it| self.measured_index() < it.index);
        // Each checkpoint restarts the comparison of the digests, which would never end.
        if is_under_way || differs_since.is_some() {
            return false;
        }
        let floor = latest.map(|it| it.floor).unwrap_or_default();
        self.eventual.floor.tombstones.is_purge_unfinished
            || self.has_too_many_tombstones() && self.drained_by_live() > floor
    }

    /// At each heartbeat: compares this node's digest with those of its peers.
    pub(in crate::replica) fn compare_checkpoints(&mut self, now: Now, effects: &mut Effects) {
        let Some((index, digest)) = self.eventual.checkpoints.own else { return };
        let mut by_digest: BTreeMap<u64, Vec<NodeId>> = BTreeMap::new();
        by_digest.entry(digest).or_default().push(self.settings.id);
        for (id, peer) in &self.peers {
            if peer.liveness == Liveness::Alive
                && let Some((at, digest)) =
                    peer.heartbeat.as_ref().and_then(|heartbeat| heartbeat.checkpoint)
                && at == index
            {
                by_digest.entry(digest).or_default().push(*id);
            }
        }
        let since = &mut self.eventual.checkpoints.differs_since;
        if by_digest.len() == 1 {
            *since = None;
            return;
        }
        if now.since(*since.get_or_insert(now)) < JUDGE_AFTER {
            return;
        }
        let leader = self.leader();
        // The larger side is right; of two halves, the leader's. Standbys only break a tie.
        let weight = |members: &Vec<NodeId>| {
            let counted = members.iter().filter(|id| !self.is_standby(**id)).count();
            (counted, members.len(), leader.is_some_and(|leader| members.contains(&leader)))
        };
        let own = weight(&by_digest[&digest]);
        if by_digest.values().any(|others| weight(others) > own) {
            effects.unusable = Some(Unusable::Diverged(index));
        }
    }
}
