//! The faults that know of groups. Each world adds its own.

use std::time::Duration;

use super::federation::Federation;
use super::state::links::Cut;
use crate::faults::FaultStep;
use crate::stage::Stage;
use crate::state::SimEvent;

impl Federation {
    /// Links between groups may break or be cut in this turn.
    pub fn strike(&mut self) {
        if self.one_in(self.plan.break_every) {
            self.break_any_link();
        }
        if !self.one_in(self.plan.cut_every) {
            return;
        }
        // Both may be the same group: its leader calls the members to drain them.
        let from = self.any_node().group;
        let to = self.any_node().group;
        let nodes = if self.rng.chance(1, 2) { u64::MAX } else { self.rng.bits() };
        let until = self.act(from, |world| world.soon(4_000));
        self.note(from, || format!("IS CUT from group {to}, nodes {:b}", nodes & 31));
        self.coverage.count("links cut");
        self.links.cuts.retain(|cut| cut.until > self.now);
        self.links.cuts.push(Cut { from, nodes, to, until });
        if self.rng.chance(1, 2) {
            self.links.cuts.push(Cut { from: to, nodes: u64::MAX, to: from, until });
        }
    }

    /// A group has committed a step of a move or a transaction. Its leader may die now, with those
    /// of the others.
    pub fn strike_at_step(&mut self, place: usize) {
        // Responses to writes just before the step get lost, so the writes come again after it.
        if !self.calm && self.plan.break_every > 0 && self.rng.chance(1, 2) {
            self.break_links_to(place);
        }
        if self.calm || !self.one_in(self.plan.deadly_every) {
            return;
        }
        let all_die = self.rng.chance(2, 3);
        self.coverage.count("steps at which leaders died");
        for group in (0..self.worlds.len()).filter(|group| all_die || *group == place) {
            // At once no other node has heard of the commit. A little later some have.
            let at = self.now + Duration::from_micros(self.rng.below(2) * self.rng.below(5_000));
            let world = &mut self.worlds[group];
            if let Some(leader) = world.view().leader() {
                world.schedule(at, SimEvent::FaultStep(FaultStep::Crash(leader)));
            }
        }
    }

    /// Kills a majority of a group, and does not start it again.
    pub fn take_quorum(&mut self, place: usize) {
        self.note(place, || "LOSES ITS QUORUM".to_owned());
        self.act(place, |world| {
            for node in world.nodes().len() / 2..world.nodes().len() {
                world.node(node).kill();
            }
        });
    }

    /// Lets a long time pass in one leap: all clocks advance, and no thread runs meanwhile. An hour
    /// of heartbeats would cost as much as hundreds of runs.
    pub fn leap(&mut self, time: Duration) {
        self.now += time;
        self.links.postpone(time);
        for world in &mut self.worlds {
            world.leap(time);
        }
    }
}
