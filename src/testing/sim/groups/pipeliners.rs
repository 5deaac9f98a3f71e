//! [Mixed pipelines](crate::testing::pipelines) on the keys of all groups.

use std::mem;

use super::federation::Federation;
use crate::testing::linearizability::Seen;
use crate::testing::sim::features::Feature;
use crate::testing::sim::state::pipeliners::workload;
use crate::testing::sim::world::World;

impl Federation {
    /// Compares the messages that the nodes of a group have just delivered with the committed data.
    pub fn hear_pipeliners(&mut self, place: usize) {
        for message in mem::take(&mut self.worlds[place].pipeliners.messages) {
            // A decided transaction is committed before its groups have written its keys.
            if let Some(key) = self.pipelines.hear(&message)
                && self.are_unlocked()
                && let Some(list) = self.ownership.served_value(&key)
            {
                self.pipelines.read_after_message(&message, &list);
            }
        }
    }

    /// A restore takes keys back in time, so the clients begin anew with other keys.
    pub fn restart_pipeliners(&mut self) {
        let (groups, features) = (self.worlds.len(), self.worlds[0].plan.features);
        if features.has(Feature::Pipelines) {
            (0..groups).for_each(|place| self.act(place, World::disconnect_pipeliners));
            self.pipelines = workload(groups, features, self.restores.former.len() + 1);
        }
    }

    /// Judges their requests in a cluster at rest.
    pub fn judge_pipelines(&mut self) {
        let list = |key: &String| self.ownership.served_value(key).map_or(Seen::Nil, Seen::Value);
        let lists: Vec<Seen> = self.pipelines.keys().concat().iter().map(list).collect();
        if let Err((invariant, how)) = self.pipelines.judge(&lists) {
            self.fail(invariant, how);
        }
    }
}
