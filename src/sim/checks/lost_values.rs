//! The promises about a value without a good copy, checked in calm. All nodes lose it at the worst
//! moment: its edit is committed, and none has applied it.

use std::time::Duration;

use nodesync_base::types::{Entry, Index, Payload};
use nodesync_commands::Command;
use nodesync_raft::testing::ReadFault;
use nodesync_storage::read_promises;
use nodesync_storage::testing::cold::noise;
use nodesync_store::Writer;

use super::ending::{RECOVERY_MAX, SERVICE_MAX};
use crate::features::Feature;
use crate::state::Death;
use crate::world::World;

const KEY: &[u8] = b"doomed";
const EDIT: &str = "APPEND doomed !";
const GOES_ON: &str = "a lost value stops no group";

impl World {
    /// Plays one of three scenes, in half of the runs with tiering and repair.
    pub fn lose_every_copy(&mut self) {
        let is_on = self.plan.has(Feature::Tiering)
            && self.plan.has(Feature::Repair)
            && !self.plan.has(Feature::Replicaof)
            && self.oracle.members().level().rules().has_tiering;
        if self.has_failed() || !is_on || self.rng.chance(1, 2) {
            return;
        }
        self.wait_for_idle_logs();
        self.bound_all(0, 0);
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        let client = self.add_reader(node);
        if self.insist(client, &format!("SET doomed {}", noise(0, 600))).is_err() {
            return;
        }
        self.wait("all nodes agree", SERVICE_MAX, World::all_agree);
        match self.rng.below(3) {
            0 => self.give_an_edit_up(client),
            1 => self.crash_during_the_ballot(client),
            _ => self.lose_before_a_replay(client),
        }
        (0..self.nodes.len()).for_each(|node| self.end_doom(node));
        self.wait(GOES_ON, RECOVERY_MAX, World::all_agree);
        self.wait_for_idle_logs();
    }

    fn give_an_edit_up(&mut self, client: usize) {
        self.nodes.iter_mut().for_each(|node| node.disk.is_doomed = true);
        // The request may time out during the ballot.
        let _ = self.call(client, EDIT);
        self.wait(GOES_ON, RECOVERY_MAX, World::all_agree);
        self.wait_for_idle_logs();
        if let Err(error) = self.insist(client, "DEL doomed") {
            self.fail(GOES_ON, error);
        }
    }

    /// A node restarts after its promise or after the decision, and can read the value again.
    fn crash_during_the_ballot(&mut self, client: usize) {
        self.nodes.iter_mut().for_each(|node| node.disk.is_doomed = true);
        self.send_line(client, EDIT);
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        let awaits_decision = self.rng.chance(1, 2);
        let limit = self.scheduler.now() + SERVICE_MAX;
        while let Some(process) =
            self.nodes[node].process.as_ref().filter(|_| self.scheduler.now() < limit)
        {
            let promises = process.writer.store().damage.promises();
            let promises = if awaits_decision { promises.decided() } else { promises };
            if promises.last_index() > 0 || self.has_failed() {
                break;
            }
            self.pass(Duration::from_micros(300));
        }
        self.end_doom(node);
        self.die(node, Death::PowerCut);
        self.note_loss(node, false);
        self.start(node);
        self.pass(Duration::from_secs(1));
    }

    /// The edit is acknowledged, so the nodes must wait until the fault passes.
    fn lose_before_a_replay(&mut self, client: usize) {
        let _ = self.call(client, EDIT);
        self.wait_for_idle_logs();
        (0..self.nodes.len()).for_each(|node| self.kill(node));
        self.nodes.iter_mut().for_each(|node| node.disk.is_doomed = true);
        (0..self.nodes.len()).for_each(|node| self.start(node));
        self.pass(Duration::from_secs(3));
    }

    fn end_doom(&mut self, node: usize) {
        self.nodes[node].disk.is_doomed = false;
        self.nodes[node].disk.files.end_read_faults();
    }

    /// A node is about to apply an entry. If that is the edit, all doomed nodes lose the value.
    pub fn strike_doomed_value(&mut self, node: usize, entry: &Entry) {
        let Payload::Batch { proposal, .. } = &entry.payload else { return };
        let mut is_edit = false;
        if self.nodes[node].disk.is_doomed {
            for command in Command::decode_all(&proposal.commands).flatten() {
                command.needs(&mut |key, _| is_edit |= key == KEY);
            }
        }
        for machine in self.nodes.iter_mut().filter(|it| is_edit && it.disk.is_doomed) {
            if let Some(process) = &mut machine.process
                && let Some(Ok(plain)) = process.writer.store().stored(KEY).map(|it| it.load())
                && let Ok(cold) = machine.disk.snapshots().spill().spill(&plain)
                && cold.is_stub()
            {
                let fault = ReadFault { is_reported: false, len_max: u64::MAX, reads: None };
                machine.disk.files.fail_next_read(fault);
                machine.disk.is_doomed = false;
                machine.disk.has_failed_reads = true;
                let _ = cold.load();
                process.writer.heal(cold);
            }
        }
    }

    /// Gives a new writer the promises on the disk of a node whose log ends at `last`.
    pub fn resume_promises(&mut self, node: usize, writer: &Writer, last: Index) {
        match read_promises(&*self.nodes[node].disk.files) {
            Ok(promises) => writer.store().damage.resume(promises, last, &writer.store().published),
            Err(error) => self.fail("every node recovers from its disk", error.to_string()),
        }
    }
}
