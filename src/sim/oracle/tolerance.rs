//! The faults that a group can still take. Beyond them Raft promises nothing.

use nodesync_base::clock::Now;
use nodesync_base::types::{Member, Members};

use super::log::LogHistory;
use crate::state::ids::position_of;
use crate::state::node::SimNode;
use crate::state::requested_members::RequestedMembers;

/// The disks of a group, and the lists of members that count on them.
///
/// Invariant: a loss is allowed only if it leaves a majority of every list that a node goes by, or
/// may go by soon.
pub struct Tolerance<'a> {
    /// All nodes, by their positions.
    nodes: Vec<&'a SimNode>,
    log: &'a LogHistory,
    lists: Vec<&'a Members>,
}

impl<'a> Tolerance<'a> {
    /// The tolerance of these nodes at `now`.
    pub fn new(
        nodes: Vec<&'a SimNode>,
        log: &'a LogHistory,
        requested: &'a RequestedMembers,
        now: Now,
    ) -> Tolerance<'a> {
        let own = nodes.iter().map(|&node| &node.members).filter(|list| list.voters() > 0);
        let lists = own.chain(requested.open(now)).chain([log.members()]).collect();
        Tolerance { nodes, log, lists }
    }

    /// The committed list of members, every other one that a node goes by, and those that a node
    /// may go by soon.
    pub fn lists(&self) -> &[&'a Members] {
        &self.lists
    }

    /// True if no voter of any list has lost anything.
    pub fn all_are_sound(&self) -> bool {
        self.lists.iter().flat_map(|list| list.voter_ids()).all(|id| {
            let node = self.nodes[position_of(id)];
            node.founded && node.ghosts.is_empty() && node.is_sound() && node.own.is_none()
        })
    }

    /// True if this node may lose its directory. Raft survives the loss of a minority's disks, so
    /// all nodes must have been full members, and only a minority may have lost or damaged
    /// something and not caught up since.
    pub fn may_lose_directory(&self, node: usize) -> bool {
        let loses = |(at, other): &(usize, &SimNode)| {
            *at == node || !other.ghosts.is_empty() || !other.is_sound()
        };
        let may_lose = |list: &&Members| {
            // A learner may get its vote at any moment, before anybody knows of its loss.
            let votes = |member: &&Member| member.is_voter() || member.id == self.nodes[node].id;
            let voters = || list.iter().filter(votes).map(|member| position_of(member.id));
            let losing = voters().map(|at| (at, self.nodes[at])).filter(loses).count();
            voters().all(|at| self.nodes[at].founded) && losing <= (voters().count() - 1) / 2
        };
        !self.nodes[node].is_out && self.log.seed_has_spread() && self.lists.iter().all(may_lose)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::LogModel;
    use crate::state::ids::id_of;

    #[test]
    fn only_a_minority_may_lose_its_directories() {
        let ids = [0, 1, 2].map(id_of);
        let log = LogHistory::new(&ids);
        let requested = RequestedMembers::default();
        let may_lose = |nodes: &[SimNode; 3]| {
            let tolerance = Tolerance::new(nodes.iter().collect(), &log, &requested, Now(0));
            [0, 1, 2].map(|node| tolerance.may_lose_directory(node))
        };
        let mut nodes = ids.map(|id| SimNode { id, founded: true, ..SimNode::default() });
        assert_eq!(may_lose(&nodes), [true; 3]);
        nodes[1].ghosts.push(LogModel::default());
        assert_eq!(may_lose(&nodes), [false, true, false]);
        nodes[2].founded = false;
        assert_eq!(may_lose(&nodes), [false; 3]);
    }
}
