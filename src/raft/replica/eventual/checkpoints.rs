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
use nodesync_base::types::{Index, NodeId, Payload, Purge, Term, Version};

use super::Eventual;
use super::floor::Floor;
use crate::replica::log::Log;
use crate::replica::peers::Peers;
use crate::replica::raft::Raft;
use crate::replica::{Effects, Settings, Unusable};

/// The time for which a difference must last before it is judged: all members get time to show
/// their digests.
const JUDGE_AFTER: Duration = Duration::from_secs(1);

/// The latest checkpoint of this node, and the times of the next decisions.
///
/// Invariant: the index of the latest applied checkpoint never falls.
#[derive(Debug)]
pub(in crate::replica) struct Checkpoints {
    interval: Duration,
    /// The most tombstones that one checkpoint purges.
    purged_max: u32,
    /// The moment at which this node, as a leader, last considered a checkpoint.
    considered_at: Now,
    /// The latest checkpoint applied here, and the digest there.
    own: Option<(Index, u64)>,
    /// The moment since which a peer has shown another digest for it.
    differs_since: Option<Now>,
    appended: AppendedCheckpoint,
}

/// The facts about the rest of a leader on which its next checkpoint depends.
#[derive(Clone, Copy, Debug)]
pub(in crate::replica) struct CheckpointFacts {
    /// The memory that tombstones may take.
    pub budget: u64,
    /// The last index that the store has applied.
    pub applied: Index,
    /// True while a script or a backup has claimed everything.
    pub is_claimed: bool,
}

/// The latest checkpoint that this node has appended as a leader.
#[derive(Debug, Default)]
struct AppendedCheckpoint {
    index: Index,
    term: Term,
    floor: Version,
}

impl Checkpoints {
    pub fn new(now: Now, settings: &Settings) -> Checkpoints {
        Checkpoints {
            interval: settings.checkpoint_interval,
            purged_max: settings.purged_tombstones_max,
            considered_at: now,
            own: None,
            differs_since: None,
            appended: AppendedCheckpoint::default(),
        }
    }

    /// Takes in the digest at a checkpoint that the store has applied.
    pub fn note_applied(&mut self, index: Index, digest: u64) {
        // A digest that takes long to compute may come after that of a later checkpoint.
        if self.own.is_some_and(|(latest, _)| index < latest) {
            return;
        }
        self.own = Some((index, digest));
        self.differs_since = None;
    }

    /// The latest checkpoint applied here, and the digest of the state there.
    pub fn latest(&self) -> Option<(Index, u64)> {
        self.own
    }

    /// At each heartbeat of a leader that may append: the purge for a checkpoint, if a regular one
    /// is due or tombstones must go.
    pub fn due(
        &mut self,
        now: Now,
        facts: CheckpointFacts,
        floor: &Floor,
        eventual: &mut Eventual,
        raft: &Raft,
        peers: &Peers,
    ) -> Option<Purge> {
        let purge = self.purge(raft, floor.purged_at_once(facts.budget))?;
        let latest = self.settled_floor(raft.term(), facts.applied);
        let mut is_urgent =
            || latest.is_some_and(|latest| floor.must_pass(latest, facts.budget, eventual, peers));
        // Any entry spoils the hold of a backup, and on slow disks a hold outlasts the interval.
        if facts.is_claimed && !is_urgent() {
            return None;
        }
        // An idle cluster writes nothing, once its tombstones are gone.
        let is_regular = self.take_turn(now)
            && (has_worked(raft.log()) || floor.can_free_tombstones(raft, peers));
        (is_regular || is_urgent()).then_some(purge)
    }

    /// Appends a checkpoint to this leader's log.
    pub fn append(
        &mut self,
        floor: Version,
        purge: Purge,
        eventual: &mut Eventual,
        raft: &mut Raft,
        effects: &mut Effects,
    ) {
        let payload = Payload::Checkpoint { floor, purge };
        // The floor follows the wall clock, which may be set back afterwards.
        eventual.observe(&payload);
        raft.append(payload, effects);
        self.appended =
            AppendedCheckpoint { index: raft.log().last_index(), term: raft.term(), floor };
    }

    /// True once in each interval: the leader considers a regular checkpoint.
    fn take_turn(&mut self, now: Now) -> bool {
        let is_due = now.since(self.considered_at) >= self.interval;
        if is_due {
            self.considered_at = now;
        }
        is_due
    }

    /// The latest floor of this term, if an early checkpoint may follow it now. The store has
    /// `applied` the log up to that index.
    fn settled_floor(&self, term: Term, applied: Index) -> Option<Version> {
        // A checkpoint of an earlier term may have been cut off the log.
        let latest = Some(&self.appended).filter(|it| it.term == term);
        let is_under_way = latest.is_some_and(|it| applied < it.index);
        // Each checkpoint restarts the comparison of the digests, which would never end.
        if is_under_way || self.differs_since.is_some() {
            return None;
        }
        Some(latest.map(|it| it.floor).unwrap_or_default())
    }

    /// The kind of purge that the feature level allows; `None` while that is undecided.
    fn purge(&self, raft: &Raft, count: u32) -> Option<Purge> {
        if !raft.members().level().rules().has_deletion_history {
            return Some(Purge::Unbounded);
        }
        // A new leader may not know yet that the level is committed. It waits, because an unbounded
        // purge after a bounded one would drop tombstones that must stay or enter the history.
        let purge = Purge::Bounded(count.min(self.purged_max));
        raft.level().rules().has_deletion_history.then_some(purge)
    }

    /// At each heartbeat: compares this node's digest with those of its peers.
    pub fn compare(&mut self, now: Now, raft: &Raft, peers: &Peers, effects: &mut Effects) {
        let Some((index, digest)) = self.own else { return };
        let mut by_digest: BTreeMap<u64, Vec<NodeId>> = BTreeMap::new();
        by_digest.entry(digest).or_default().push(raft.id());
        for (id, peer) in peers.iter() {
            if peer.is_alive()
                && let Some((at, digest)) =
                    peer.heartbeat().and_then(|heartbeat| heartbeat.checkpoint)
                && at == index
            {
                by_digest.entry(digest).or_default().push(*id);
            }
        }
        let since = &mut self.differs_since;
        if by_digest.len() == 1 {
            *since = None;
            return;
        }
        if now.since(*since.get_or_insert(now)) < JUDGE_AFTER {
            return;
        }
        let leader = raft.leader();
        // The larger side is right; of two halves, the leader's. Standbys only break a tie.
        let weight = |members: &Vec<NodeId>| {
            let counted = members.iter().filter(|id| !peers.is_standby(**id, raft)).count();
            (counted, members.len(), leader.is_some_and(|leader| members.contains(&leader)))
        };
        let own = weight(&by_digest[&digest]);
        if by_digest.values().any(|others| weight(others) > own) {
            effects.unusable = Some(Unusable::Diverged(index));
        }
    }
}

/// True if the log has had work since the last checkpoint or election.
fn has_worked(log: &Log) -> bool {
    log.get(log.last_index()).is_some_and(|last| {
        !matches!(last.payload, Payload::Checkpoint { .. } | Payload::Noop | Payload::Founding(_))
    })
}
