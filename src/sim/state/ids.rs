//! The two names of a node: a world uses its position, and Raft its id.

use nodesync_base::types::NodeId;

/// The id of the node at position 0.
const FIRST_ID: u32 = 7001;

/// The id of the node at this position.
pub fn id_of(node: usize) -> NodeId {
    NodeId(FIRST_ID + node as u32)
}

/// The position of the node with this id.
pub fn position_of(id: NodeId) -> usize {
    (id.0 - FIRST_ID) as usize
}
