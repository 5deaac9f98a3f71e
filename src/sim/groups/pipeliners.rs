//! [Mixed pipelines](crate::pipelines) on the keys of all groups.

use super::federation::Federation;
use crate::linearizability::Seen;
use crate::workloads::cluster::Cluster;
use crate::workloads::pipeliners::workload;
use crate::world::World;

impl Federation {
    /// Compares the messages that the nodes of a group have just delivered with the committed data.
    pub fn hear_pipeliners(&mut self, place: usize) {
        for message in self.worlds[place].workloads().pipeliners.take_messages() {
            if let Some(key) = self.pipelines.hear(&message)
                && let Some(list) = self.settled_list(&key)
            {
                self.pipelines.read_after_message(&message, &list);
            }
        }
    }

    /// The committed list of a key, unless it moves or is locked. A decided transaction is
    /// committed before its groups have written its keys.
    fn settled_list(&self, key: &str) -> Option<Vec<u8>> {
        let is_locked = self
            .ownership
            .states
            .iter()
            .any(|it| it.store().groups.locks.is_locked(key.as_bytes()));
        self.ownership.served_value(key).filter(|_| !is_locked)
    }

    /// A restore takes keys back in time, so the clients begin anew with other keys.
    pub fn restart_pipeliners(&mut self) {
        let groups = self.worlds.len();
        let features = self.worlds[0].plan().features;
        if features.has_pipeliners() {
            (0..groups).for_each(|place| self.act(place, World::disconnect_pipeliners));
            if self.pipelines.keys().concat().iter().all(|key| self.settled_list(key).is_some()) {
                self.judge_pipelines();
            }
            self.pipelines = workload(groups, features, self.restores.former.len() + 1);
        }
    }

    /// Judges their requests while none of their keys moves or is locked.
    pub fn judge_pipelines(&mut self) {
        let list = |key: &String| self.ownership.served_value(key).map_or(Seen::Nil, Seen::Value);
        let lists: Vec<Seen> = self.pipelines.keys().concat().iter().map(list).collect();
        if let Err((invariant, how)) = self.pipelines.judge(&lists) {
            self.fail(invariant, how);
        }
    }
}
