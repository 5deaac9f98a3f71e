//! The state behind the removal of a dead group without slots. `gossip/dead_groups.rs` has the
//! rules and keeps this state current, and the router passes an operator's request through it.

use std::cell::Cell;
use std::collections::BTreeMap;

use nodesync_base::clock::Now;
use nodesync_base::types::GroupId;

/// This node's knowledge of the groups that can be removed without their own consent.
#[derive(Debug, Default)]
pub(crate) struct DeadGroups {
    /// The time since which this node could have heard each group.
    pub listening_since: BTreeMap<GroupId, Now>,
    /// The latest list of dispensable groups from each group, and the time of the call for it.
    pub lists: BTreeMap<GroupId, (Now, Vec<GroupId>)>,
    /// The start of the latest ReadIndex that has succeeded. The store has all earlier entries.
    pub read_index_at: Option<Now>,
    /// For each silent group, the groups that may remove it on this node's word. Each has the
    /// latest time at which it could have got that word.
    pub promises: BTreeMap<GroupId, BTreeMap<GroupId, Now>>,
    /// The groups that were dispensable for all groups at the latest check.
    pub removable: Vec<GroupId>,
    /// The group that an operator has asked to remove. The router sets it while it reads the hints.
    pub requested: Cell<Option<GroupId>>,
}

impl DeadGroups {
    /// Records the groups that are dispensable for `sender`.
    pub fn take_list(&mut self, asked_at: Now, sender: GroupId, dispensable: Vec<GroupId>) {
        self.lists.insert(sender, (asked_at, dispensable));
    }

    /// True if a removal of `group` may be under way, so that nothing new may depend on its log.
    pub fn may_be_removed(&self, group: GroupId) -> bool {
        self.promises.contains_key(&group)
    }

    /// Asks for the removal of a dead group. False if only the group itself can decide to leave.
    pub fn request_removal(&self, group: GroupId) -> bool {
        let is_removable = self.removable.contains(&group);
        if is_removable {
            self.requested.set(Some(group));
        }
        is_removable
    }
}
