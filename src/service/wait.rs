//! The commands WAIT and WAITAOF. Both block a client until enough other nodes hold all writes that
//! were committed before it, and the client's eventual writes, which are acknowledged before they
//! are in the log.
//!
//! | command | a node counts once it has | eventual writes |
//! |---|---|---|
//! | WAIT at the leader | synced and applied the writes, so its readers see them | are awaited |
//! | WAIT at a follower | synced them, which is known of a majority | are not |
//! | WAITAOF | synced them; this node counts apart | are awaited |
//!
//! Both are answered from Raft's replication progress, and add nothing to the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Version};
use nodesync_raft::replica::{PeerStatus, RoleName, Status};

/// What a node must have done with an entry to count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holding {
    /// For WAITAOF.
    Synced,
    /// For WAIT: synced and applied. Only the leader can tell that from [`Holding::Synced`].
    Applied,
}

/// The wait for other nodes to hold an index.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaWait {
    /// The number of other nodes that must hold the index. With 0, this node's own sync wakes the
    /// client.
    pub replicas: usize,
    /// The state in which they must hold it.
    pub holding: Holding,
    /// The latest entry that was committed when WAIT began.
    pub index: Index,
    /// The time of the reply if too few nodes hold the index by then.
    pub deadline: Now,
}

impl ReplicaWait {
    /// Begins to wait for `replicas` other nodes. In Redis a time-out of 0 means for ever; here
    /// `limit` bounds every wait.
    pub fn new(
        now: Now,
        status: &Status,
        holding: Holding,
        replicas: i64,
        timeout_ms: u64,
        limit: Duration,
    ) -> ReplicaWait {
        let wait_max = match timeout_ms {
            0 => limit,
            millis => Duration::from_millis(millis).min(limit),
        };
        let replicas = usize::try_from(replicas).unwrap_or(0).min(status.peers.len());
        ReplicaWait { replicas, holding, index: status.commit, deadline: now + wait_max }
    }

    /// The index for [`Input::AwaitApplied`](nodesync_raft::replica::Input::AwaitApplied), which
    /// the node passes to its replica when the client begins to sleep.
    pub fn index_to_apply(&self) -> Option<Index> {
        (self.holding == Holding::Applied).then_some(self.index)
    }

    fn holders(&self, status: &Status) -> usize {
        held_elsewhere(status, self.holding).iter().filter(|held| **held >= self.index).count()
    }
}

/// A WAIT or a WAITAOF that has not been answered yet.
#[derive(Clone, Copy, Debug)]
pub struct SyncWait {
    pub wait: ReplicaWait,
    /// True if this node must have synced the writes too.
    pub is_local: bool,
    /// The highest version of the client's eventual writes. `None` once they are all *drained*: the
    /// log has them.
    pub undrained: Option<Version>,
}

impl SyncWait {
    /// Whether this node has synced the writes, and how many others hold them.
    pub fn synced(&mut self, status: &Status) -> (bool, usize) {
        let has_drained =
            |own: &mut Version| status.undrained.is_none_or(|(oldest, _)| oldest > *own);
        if self.undrained.take_if(has_drained).is_some() {
            self.wait.index = status.commit;
        }
        if self.undrained.is_some() {
            // Each write is committed by now, or this node still holds it. Which peers hold copies
            // is not known.
            return (status.durable >= status.commit && status.unsynced == 0, 0);
        }
        (status.durable >= self.wait.index, self.wait.holders(status))
    }
}

/// For each way of holding, at position `n`: the latest index that `n` other nodes hold. At
/// position 0: the latest index that this node has synced.
#[derive(Debug)]
pub struct HeldIndexes([(Holding, Vec<Index>); 2]);

impl HeldIndexes {
    /// The indexes that a replica knows to be held.
    pub fn of(status: &Status) -> HeldIndexes {
        HeldIndexes([Holding::Synced, Holding::Applied].map(|holding| {
            let mut held = held_elsewhere(status, holding);
            held.insert(0, status.durable);
            (holding, held)
        }))
    }
}

/// The latest index that one other node is known to hold, then the latest that two nodes hold, and
/// so on.
fn held_elsewhere(status: &Status, holding: Holding) -> Vec<Index> {
    if status.role != RoleName::Leader {
        // Only the leader knows the progress of each node. But a majority of the voters holds every
        // committed entry, and WAIT asks only about committed entries.
        return vec![Index::MAX; status.holders_min];
    }
    let held_by = |peer: &PeerStatus| match holding {
        Holding::Synced => peer.progress.map(|(matched, _)| matched),
        Holding::Applied => peer.applied,
    };
    let mut held: Vec<Index> = status.peers.iter().filter_map(held_by).collect();
    held.sort_unstable_by(|a, b| b.cmp(a));
    held
}

/// The clients that are blocked in WAIT. They are sorted by goal, so new progress finds the
/// finished clients without visiting the others. `L` is a handle that wakes a client.
#[derive(Debug)]
pub struct WaitingForReplicas<L> {
    /// The handle and the goal of each client, by its id.
    clients: BTreeMap<u64, (L, Goal)>,
    /// The goals of all clients, each with the client's id.
    goals: BTreeSet<(Goal, u64)>,
}

/// The way in which other nodes must hold an index, their number, and the index.
type Goal = (Holding, usize, Index);

impl<L> Default for WaitingForReplicas<L> {
    fn default() -> WaitingForReplicas<L> {
        WaitingForReplicas { clients: BTreeMap::new(), goals: BTreeSet::new() }
    }
}

impl<L> WaitingForReplicas<L> {
    /// Adds a client, or gives it a new goal.
    pub fn add(&mut self, id: u64, handle: L, wait: &ReplicaWait) {
        self.remove(id);
        let goal = (wait.holding, wait.replicas, wait.index);
        self.clients.insert(id, (handle, goal));
        self.goals.insert((goal, id));
    }

    /// Removes a client, if it is here.
    pub fn remove(&mut self, id: u64) -> Option<L> {
        let (handle, goal) = self.clients.remove(&id)?;
        self.goals.remove(&(goal, id));
        Some(handle)
    }

    /// True if no client waits.
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Removes the clients whose goal is reached, and returns their handles.
    pub fn reached(&mut self, held: &HeldIndexes) -> Vec<L> {
        let mut handles = Vec::new();
        for (holding, held) in &held.0 {
            for (replicas, held) in (0..).zip(held) {
                let reached =
                    ((*holding, replicas, 0), 0)..=((*holding, replicas, *held), u64::MAX);
                while let Some((_, id)) = self.goals.range(reached.clone()).next() {
                    handles.extend(self.remove(*id));
                }
            }
        }
        handles
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::rng::Rng;
    use nodesync_base::types::NodeId;
    use nodesync_raft::replica::{Recovered, Replica, Settings};

    use super::*;
    use crate::CommandClassifier;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_limit_bounds_every_wait() {
        let settings = Settings::new(NodeId(1), vec![NodeId(1)]);
        let replica =
            Replica::new(Now(0), settings, Recovered::default(), Rng::new(1), &CommandClassifier);
        let status = replica.status();
        for timeout_ms in [0, 1_000, 100_000] {
            let wait = ReplicaWait::new(Now(0), &status, Holding::Applied, 0, timeout_ms, SECOND);
            assert_eq!(wait.deadline, Now(0) + SECOND, "{timeout_ms}");
        }
        let wait = ReplicaWait::new(Now(0), &status, Holding::Applied, 0, 5, SECOND);
        assert_eq!(wait.deadline, Now(5_000));
    }

    #[test]
    fn an_eventual_write_counts_with_the_entry_that_commits_it() {
        let settings = Settings::new(NodeId(1), vec![NodeId(1), NodeId(2), NodeId(3)]);
        let replica =
            Replica::new(Now(0), settings, Recovered::default(), Rng::new(1), &CommandClassifier);
        let wait =
            ReplicaWait { replicas: 1, holding: Holding::Synced, index: 3, deadline: Now(0) };
        let mut sync = SyncWait { wait, is_local: true, undrained: Some(Version(20)) };
        for (oldest, unsynced, commit, durable, expected) in [
            (10, 1, 3, 3, (false, 0)),
            (20, 0, 4, 3, (false, 0)),
            (20, 0, 4, 4, (true, 0)),
            (21, 1, 5, 4, (false, 1)),
            (21, 1, 6, 5, (true, 1)),
        ] {
            let undrained = Some((Version(oldest), Version(30)));
            let status = Status { undrained, unsynced, commit, durable, ..replica.status() };
            assert_eq!(sync.synced(&status), expected, "{oldest} {commit} {durable}");
        }
    }

    #[test]
    fn progress_reaches_the_clients_whose_writes_are_held_and_no_other() {
        let wait =
            |holding, replicas, index| ReplicaWait { replicas, holding, index, deadline: Now(0) };
        let held = |synced: &[Index], applied: &[Index]| {
            HeldIndexes([(Holding::Synced, synced.to_vec()), (Holding::Applied, applied.to_vec())])
        };
        let mut waiting = WaitingForReplicas::default();
        for (id, replicas, index) in [(1, 1, 10), (2, 2, 10), (3, 1, 12), (4, 2, 8), (5, 3, 1)] {
            waiting.add(id, id, &wait(Holding::Synced, replicas, index));
        }
        waiting.add(6, 6, &wait(Holding::Applied, 1, 10));
        assert!(waiting.reached(&held(&[], &[])).is_empty());
        assert_eq!(waiting.reached(&held(&[0, 11, 7], &[0, 9, 7])), [1]);
        assert_eq!(waiting.reached(&held(&[0, 11, 8], &[0, 10, 7])), [4, 6]);
        // A client that waits again has a new goal.
        waiting.add(2, 2, &wait(Holding::Synced, 1, 13));
        assert_eq!(waiting.reached(&held(&[0, 12, 12], &[])), [3]);
        assert_eq!(waiting.remove(5), Some(5));
        assert_eq!(waiting.reached(&held(&[Index::MAX; 4], &[])), [2]);
        assert!(waiting.is_empty() && waiting.goals.is_empty());
    }
}
