//! The other machines of a node's group.

use crate::state::node::SimNode;

/// All machines but one.
pub struct Peers<'a> {
    before: &'a mut [SimNode],
    after: &'a mut [SimNode],
}

impl<'a> Peers<'a> {
    /// Takes the machine at `position` apart from its peers.
    pub fn split(nodes: &'a mut [SimNode], position: usize) -> (&'a mut SimNode, Peers<'a>) {
        let (before, rest) = nodes.split_at_mut(position);
        let (own, after) = rest.split_first_mut().expect("the group has this node");
        (own, Peers { before, after })
    }

    /// The number of machines in the group.
    pub fn group_size(&self) -> usize {
        self.before.len() + 1 + self.after.len()
    }

    /// All machines by their positions, for the checks that count majorities.
    pub fn with<'b>(&'b self, own: &'b SimNode) -> Vec<&'b SimNode> {
        self.before.iter().chain([own]).chain(self.after.iter()).collect()
    }

    /// The machine at `position`, which may be the `own` one.
    pub fn any_mut<'b>(&'b mut self, own: &'b mut SimNode, position: usize) -> &'b mut SimNode {
        match position.checked_sub(self.before.len()) {
            None => &mut self.before[position],
            Some(0) => own,
            Some(distance) => &mut self.after[distance - 1],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::ids::id_of;

    #[test]
    fn each_machine_keeps_its_position() {
        let mut nodes = [0, 1, 2].map(|at| SimNode { id: id_of(at), ..SimNode::default() });
        for position in 0..3 {
            let (own, mut peers) = Peers::split(&mut nodes, position);
            assert_eq!(own.position(), position);
            for at in 0..peers.group_size() {
                assert_eq!(peers.with(own)[at].position(), at);
                assert_eq!(peers.any_mut(own, at).position(), at);
            }
        }
    }
}
