//! An empty node whose peers form a cluster without it: a replacement, or a further machine.
//!
//! Such a node has the same settings as a founder. It learns the difference from the greetings of
//! its peers, and then asks a member to add it. It cannot found a cluster any more, because it has
//! heard a committed list that lacks it (`joining.rs`).
//!
//! A peer's cluster may be a mistake, though: a member that has lost its directory, and was started
//! without its peers, founds one alone. So **a node asks only if none of its peers can belong to
//! another cluster.** Each of them must be a member of this one, or must have greeted.

use nodesync_base::types::{Members, NodeId};

use super::greeting::Greetings;
use crate::replica::raft::Raft;
use crate::replica::{Greeting, Standing};

/// The next step of an empty node that the cluster of its peers does not list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Newcomer {
    /// It asks one of these members to add it.
    Asks(Members),
    /// It waits for this peer, which is no member and has not greeted.
    WaitsFor(NodeId),
    /// It waits, because these two peers belong to different clusters.
    SeesTwoClusters(NodeId, NodeId),
}

impl Newcomer {
    /// `None` unless this node is empty, and peers have greeted it from a cluster that lacks it, or
    /// from two clusters.
    pub(in crate::replica) fn of(raft: &Raft, greetings: &Greetings) -> Option<Newcomer> {
        let hard = raft.hard();
        // A seed is blank too, but it knows its cluster, and must keep its state.
        if hard.standing != Standing::Blank || hard.founding.is_some() {
            return None;
        }
        let founded = greetings.early();
        let (witness, newest) = founded.iter().max_by_key(|(_, it)| it.members.epoch())?;
        let cluster = |greeting: &Greeting| greeting.founding.map(|it| it.id);
        if let Some((other, _)) = founded.iter().find(|(_, it)| cluster(it) != cluster(newest)) {
            return Some(Newcomer::SeesTwoClusters(*witness, *other));
        }
        if newest.members.get(raft.id()).is_some() {
            return None;
        }
        // A node without a cluster has met only empty peers.
        let has_greeted = |id: &NodeId| founded.contains_key(id) || hard.met.contains_key(id);
        let is_known = |id: &NodeId| newest.members.get(*id).is_some() || has_greeted(id);
        // With an empty log, the members of this node are those of its settings.
        let silent = raft.members().ids().find(|id| *id != raft.id() && !is_known(id));
        Some(silent.map_or_else(|| Newcomer::Asks(newest.members.clone()), Newcomer::WaitsFor))
    }
}
