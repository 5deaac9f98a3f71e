//! The promises while no log has space for another entry: the leader stays, all nodes answer reads,
//! and no read is stale. The requests are part of the history whose linearizability is checked.

use std::time::Duration;

use super::ending::{RECOVERY_MAX, SERVICE_MAX};
use super::fresh::set;
use crate::features::Feature;
use crate::linearizability::Action;
use crate::state::Death;
use crate::world::World;

const KEY: &[u8] = b"stuck";

/// The time between two looks for a state that does not last.
pub(super) const GLANCE: Duration = Duration::from_micros(200);

impl World {
    /// Stops all logs twice: before an election, and under a leader that has just taken over.
    pub fn read_while_logs_are_stuck(&mut self) {
        if self.plan.has(Feature::StuckLogs) {
            self.read_under_a_new_leader();
            self.read_under_the_leader_that_stays();
        }
    }

    /// The leader dies right after a commit. Its successor cannot learn of that by a commit of its
    /// own, so reads may fail.
    fn read_under_a_new_leader(&mut self) {
        self.wait_for_idle_logs();
        let leader = self.nodes.len() - 1;
        let limit = self.scheduler.now() + SERVICE_MAX;
        self.send_for_key(leader, set("committed".into()));
        while !self.has_failed() && !self.load.all_ended() && self.scheduler.now() < limit {
            self.pass(GLANCE);
        }
        self.stick_logs(true);
        self.kill(leader);
        self.pass(self.plan.settings.election_timeout * 4);
        (0..leader).for_each(|node| self.send_for_key(node, Action::Get));
        self.wait("fresh requests end", SERVICE_MAX, |world| world.load.all_ended());
        self.stick_logs(false);
        self.start_again(leader, 100);
    }

    /// The write that finds no space is usually the first one of its term.
    fn read_under_the_leader_that_stays(&mut self) {
        self.wait_for_idle_logs();
        self.stick_logs(true);
        let nodes = 0..self.nodes.len();
        self.send_for_key(nodes.end - 1, set("uncommitted".into()));
        nodes.clone().for_each(|node| self.send_for_key(node, Action::Get));
        let settings = &self.plan.settings;
        let stall = settings.disk_timeout + settings.election_timeout * 4;
        self.pass(stall);
        self.coverage.exercise(Feature::StuckLogs);
        let read = |node| (self.add_client(node), vec![(KEY.to_vec(), Action::Get)], false);
        let reads = nodes.map(read).collect();
        let left = self.try_fresh(reads, |_, _| false);
        if !left.is_empty() {
            self.fail("full disks stop no reads", format!("{left:?}{}", self.describe()));
        }
        self.stick_logs(false);
        self.wait_for_idle_logs();
    }

    /// Waits until the highest node leads, and each entry is durable and committed at all nodes.
    pub fn wait_for_idle_logs(&mut self) {
        self.wait("all nodes follow the highest again", RECOVERY_MAX, |world| {
            let processes = world.nodes.iter().filter_map(|node| node.process.as_ref());
            let mut all = processes.map(|process| process.shell.replica().status());
            world.all_serve_under_the_highest()
                && world.all_drained()
                && world.requested.are_settled(world.scheduler.now())
                && all.all(|it| it.durable == it.last && it.commit == it.last && !it.disk_full)
        });
    }

    /// Ends a node's process, and starts no other.
    pub fn kill(&mut self, node: usize) {
        self.die(node, Death::Killed);
        self.note_loss(node, false);
    }

    pub(super) fn stick_logs(&mut self, is_stuck: bool) {
        self.nodes.iter_mut().for_each(|machine| machine.disk.is_stuck = is_stuck);
    }

    fn send_for_key(&mut self, node: usize, action: Action) {
        let client = self.add_client(node);
        self.send_requests(client, vec![(KEY.to_vec(), action)], false);
    }
}
