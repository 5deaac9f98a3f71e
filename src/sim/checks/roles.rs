//! The promises about standbys and maintenance. The voters depend on no standby, and the leadership
//! avoids a member in maintenance.

use nodesync_base::types::Database;
use nodesync_raft::replica::Input;

use super::ending::RECOVERY_MAX;
use super::fresh::set;
use crate::faults::Fault;
use crate::features::Feature;
use crate::state::node::Duty;
use crate::state::{Death, SimEvent};
use crate::world::World;

/// The floor passes a deletion within this many checkpoints.
const CHECKPOINTS_MAX: u32 = 30;

impl World {
    /// In calm, the highest node goes into maintenance, becomes a standby, and returns.
    pub(super) fn serve_in_other_roles(&mut self) {
        let highest = self.nodes.len() - 1;
        if highest == 0 || !self.plan.changes_roles() {
            return;
        }
        self.wait("all nodes follow the highest again", RECOVERY_MAX, |world| {
            world.all_serve_under_the_highest()
                && world.requested.are_settled(world.scheduler.now())
        });
        if self.plan.has(Feature::Maintenance) {
            self.assign(highest, Duty::Maintenance);
            self.write_at(highest, "a member in maintenance serves");
            self.pass(2 * self.plan.settings.takeover_delay);
        }
        if self.plan.has(Feature::Standbys) {
            self.assign(highest, Duty::Standby);
            self.write_at(highest, "a standby serves");
            self.assign(highest, Duty::FullStandby);
            self.pass(self.plan.settings.election_timeout);
            self.write_at(highest - 1, "a full standby stops no write");
            self.die(highest, Death::Killed);
            self.note_loss(highest, false);
            self.pass_a_deletion(highest - 1);
            self.scheduler.at_once(SimEvent::Start(highest));
        }
        self.assign(highest, Duty::Voter);
        self.wait("the highest node returns", RECOVERY_MAX, World::all_serve_under_the_highest);
    }

    fn assign(&mut self, node: usize, duty: Duty) {
        self.nodes[node].duty = duty;
        self.step(node, vec![Input::MemoryBound(self.memory_max(node))]);
        self.wait("the highest voter on duty leads", RECOVERY_MAX, World::all_do_their_duty);
    }

    /// A new client of this node writes, in the eventual mode if the run has it.
    fn write_at(&mut self, node: usize, promise: &'static str) {
        // A cluster that follows a source takes no client's write.
        if self.has_failed() || self.source.is_some() {
            return;
        }
        let client = self.add_client(node);
        let write = (format!("own{client}").into_bytes(), set(format!("role-{client}")));
        let fresh = vec![(client, vec![write], self.plan.eventual_share > 0)];
        let left = self.try_fresh(fresh, |_, _| false);
        if !left.is_empty() {
            self.fail(promise, format!("{left:?}"));
        }
    }

    /// The floor at this leader passes a new deletion.
    fn pass_a_deletion(&mut self, leader: usize) {
        // Versions that are ahead of the clocks keep their tombstones in any case.
        let may_be_ahead = self.plan.faults.contains(&Fault::ClocksAhead);
        let Some(process) = &self.nodes[leader].process else { return };
        if self.has_failed() || self.source.is_some() || may_be_ahead {
            return;
        }
        let store = process.writer.store();
        let client = self.add_reader(leader);
        self.call(client, "DEL passed").ok();
        let deleted = store.version(b"passed");
        for _ in 0..CHECKPOINTS_MAX {
            if self.has_failed() || store.published.floor_of(Database::of(b"passed")) >= deleted {
                return;
            }
            // An idle log gets no checkpoint.
            self.call(client, "SET busy 1").ok();
            self.pass(self.plan.settings.checkpoint_interval);
        }
        self.fail("tombstones go while a standby is dead", self.describe());
    }
}
