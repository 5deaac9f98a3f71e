//! The backups of the groups, and the effects of restores on the history.

use std::collections::BTreeMap;

use nodesync_base::types::groups::SlotSet;
use nodesync_store::Snapshot;
use nodesync_store::slot::slot_number;

use crate::linearizability::Operation;
use crate::state::is_pair;
use crate::world::World;

/// The backups, and the effects of restores on the history.
#[derive(Debug)]
pub struct Restores {
    /// One of each group.
    pub backups: Vec<Option<Snapshot>>,
    /// For each restore: its moment in the history, and the slots that it took back in time.
    pub forfeits: Vec<(u64, SlotSet)>,
    /// The worlds that were replaced. Their clients' requests are still part of the history.
    pub former: Vec<World>,
    /// True once a group was restored that keeps the users, or has kept them.
    pub has_lost_users: bool,
}

impl Restores {
    /// No backup yet.
    pub fn new(groups: usize) -> Restores {
        let (forfeits, former, has_lost_users) = Default::default();
        Restores { backups: vec![None; groups], forfeits, former, has_lost_users }
    }

    /// Drops the history of each key that clients had used before a restore took it back in time.
    pub fn excuse(&self, histories: &mut BTreeMap<Vec<u8>, Vec<Operation>>) {
        histories.retain(|key, history| {
            let keys = if is_pair(key) { vec![&b"{a}"[..], b"{b}"] } else { vec![&key[..]] };
            !self.forfeits.iter().any(|(moment, slots)| {
                keys.iter().any(|key| slots.get(slot_number(key)))
                    && history.iter().any(|operation| operation.invoked <= *moment)
            })
        });
    }
}
