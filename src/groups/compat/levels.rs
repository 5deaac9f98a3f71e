//! A Raft group's *feature level* is the newest format that all its members understand. A node must
//! sometimes call a group whose level it has not heard by gossip. This file has the lower bounds
//! that hold anyway, because the cluster's *layout* (the logged record of its groups and slot
//! owners) could not exist without them.

use nodesync_base::types::groups::Layout;
use nodesync_base::types::{GroupId, Level};

use crate::topology::hints::Hints;

/// Every program in a cluster of several groups knows this level, or it could not read the layout.
pub const KNOWN_TO_ALL: Level = Level::GROUPS;

/// The level that all groups had to reach for this layout, if there is one.
pub fn implied_by(layout: &Layout) -> Option<Level> {
    // A group leaves only once all groups have `Rules::has_group_removal`, which comes with the
    // level named `BOUNDS`.
    layout.has_removals().then_some(Level::BOUNDS)
}

/// The level that a group is known to have reached, also if it has left and is not heard any more.
pub fn known_level(hints: &Hints, group: GroupId) -> Option<Level> {
    hints.reached_level(group).max(hints.layout().and_then(|layout| implied_by(layout)))
}
