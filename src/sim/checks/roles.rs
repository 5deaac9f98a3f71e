//! The promises about standbys and maintenance. The voters depend on no standby, and the leadership
//! avoids a member in maintenance.

use nodesync_base::types::{Database, Entry, MemberRole, Payload, Write};
use nodesync_commands::Command;
use nodesync_raft::replica::{Event, Input};

use super::ending::RECOVERY_MAX;
use super::fresh::set;
use crate::faults::Fault;
use crate::features::Feature;
use crate::state::node::Duty;
use crate::state::{Death, SimEvent, raise};
use crate::world::World;

/// The floor passes a deletion within this many checkpoints.
const CHECKPOINTS_MAX: u32 = 30;

impl World {
    /// After each step: a standby holds neither an eventual write nor a claim, and does not lead.
    pub(super) fn check_role(&mut self, node: usize) {
        let machine = &self.nodes[node];
        let Some(process) = &machine.process else { return };
        if self.oracle.members.is_in_maintenance(machine.id) {
            self.coverage.exercise(Feature::Maintenance);
        }
        let replica = process.shell.replica();
        let is_standby = |id: &_| replica.members().role(*id) == Some(MemberRole::Standby);
        if let Some(holder) = replica.claim_holders().into_iter().find(is_standby) {
            return self.fail("no write waits for a standby", format!("{holder} has a claim"));
        }
        if self.oracle.members.role(machine.id) != Some(MemberRole::Standby) {
            return;
        }
        self.coverage.exercise(Feature::Standbys);
        let (held, _) = replica.queue_sizes().backlog;
        // An older copy of its directory may be that of a voter.
        if held > 0 && self.coverage.rolled_back == 0 {
            self.fail("a standby holds no eventual write", format!("#{node} holds {held}"));
        } else if replica.is_leader() {
            self.fail("a standby never leads", format!("#{node}"));
        }
    }

    /// Notes the deletions of an applied batch: at a standby, eventual ones go through the log.
    pub(super) fn note_logged_deletions(&mut self, node: usize, entry: &Entry) {
        let Payload::Batch { proposal, .. } = &entry.payload else { return };
        let Some(process) = &self.nodes[node].process else { return };
        let store = process.writer.store();
        for command in Command::decode_all(&proposal.commands).map_while(Result::ok) {
            let Command::Del(del) = command else { continue };
            for key in del.keys {
                raise(&mut self.promises.deletions, &[Write::new(store.version(key), key, None)]);
            }
        }
    }

    /// Only a leader in trouble hands over to a member in maintenance.
    pub fn check_successor(&mut self, node: usize, event: &Event) {
        let (Event::Transfer { to }, Some(process)) = (event, &self.nodes[node].process) else {
            return;
        };
        let replica = process.shell.replica();
        if replica.members().is_in_maintenance(*to) && replica.is_fit(self.local(node)) {
            self.fail("a member in maintenance gets no leadership", format!("#{node} to {to}"));
        }
    }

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
        let (store, client) = (process.writer.store(), self.add_reader(leader));
        self.call(client, "DEL passed").ok();
        let deleted = store.version(b"passed");
        for _ in 0..CHECKPOINTS_MAX {
            if self.has_failed() || store.floor_of(Database::of(b"passed")) >= deleted {
                return;
            }
            // An idle log gets no checkpoint.
            self.call(client, "SET busy 1").ok();
            self.pass(self.plan.settings.checkpoint_interval);
        }
        self.fail("tombstones go while a standby is dead", self.describe());
    }
}
