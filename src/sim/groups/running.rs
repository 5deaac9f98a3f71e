//! The running groups, and the effects that an event in one group has on the others.
//!
//! A world leaves its calls and its commits in its [`Membership`]. [`RunningGroups::act`] puts the
//! calls on the network, and shows the commits to the oracle. So every workload, operator and
//! script changes a world through `act`.

use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::Outcome;
use nodesync_groups::{Addressed, Body, Call, GroupInput, LongCall, Response};

use super::network::{CallNetwork, is_alive};
use super::oracle::ClusterOracle;
use super::oracle::levels::{check_level_of_refusal, check_level_of_stop_reasons};
use super::oracle::pipelines::hear_pipeliners;
use super::worlds::Worlds;
use crate::faults::FaultStep;
use crate::features::Feature;
use crate::stage::Stage;
use crate::state::call_reader::{CallReader, LONG_CALL_LENS};
use crate::state::clock::{SKEW_MICROS, exact_wall};
use crate::state::{Address, Membership, Sent, SimEvent};
use crate::workloads::cluster::Cluster;
use crate::world::World;

/// The groups, with the network between them and the oracle that watches them.
pub struct RunningGroups {
    /// The groups, their clock and their random numbers.
    pub worlds: Worlds,
    /// The links that carry calls.
    pub network: CallNetwork,
    /// The committed states and the checkers.
    pub oracle: ClusterOracle,
}

impl RunningGroups {
    /// Lets something happen in one group, and then carries out its effects on the others.
    pub fn act<T>(&mut self, place: usize, act: impl FnOnce(&mut World) -> T) -> T {
        let result = self.worlds.run(place, act);
        self.spread_effects(place);
        result
    }

    /// Gives an input to the thread of a node that works for its groups.
    pub fn tell(&mut self, at: Address, input: GroupInput) {
        self.act(at.group, |world| world.nodes()[at.node].tell_groups(input));
    }

    fn spread_effects(&mut self, place: usize) {
        let Membership { outbox, committed, .. } = self.worlds.membership(place);
        let outbox = mem::take(outbox);
        let committed = mem::take(committed);
        for (node, sent) in outbox {
            self.send(Address { group: place, node }, sent);
        }
        let commit = |entry| self.oracle.commit(&mut self.worlds, place, entry);
        let steps = committed.iter().filter_map(commit).count();
        hear_pipeliners(&mut self.worlds, &self.oracle.committed, place);
        (0..steps).for_each(|_| self.strike_at_step(place));
    }

    /// A message leaves a node.
    fn send(&mut self, from: Address, sent: Sent) {
        match sent {
            Sent::Call(address, number, bytes) => {
                self.network.send_call(&mut self.worlds, from, &address, number, bytes);
            }
            Sent::Response(link_id, number, bytes) => {
                self.check_response(link_id as usize, &bytes);
                self.network.send_response(&mut self.worlds, link_id as usize, number, bytes);
                self.read_calls_after(from, |reader| reader.long_calls.end(link_id, number));
            }
            Sent::Publication(publication) => {
                for node in 0..self.worlds[from.group].nodes().len() {
                    self.oracle.hear(&mut self.worlds, Address { node, ..from }, &publication);
                }
            }
            Sent::Delivery(publication) => self.oracle.hear(&mut self.worlds, from, &publication),
        }
    }

    fn check_response(&mut self, link_id: usize, bytes: &[u8]) {
        let caller = self.network.caller(link_id).group;
        match Response::from_bytes(bytes).map(|response| response.body) {
            Ok(Body::Outcomes(all)) if all.iter().any(|it| matches!(it, Outcome::Elsewhere(_))) => {
                self.worlds.coverage.count("calls that found their slot elsewhere");
                check_level_of_stop_reasons(&mut self.worlds, &self.oracle.committed, caller, &all);
            }
            Ok(Body::Fetched { .. }) => self.worlds[0].coverage().exercise(Feature::LongResponses),
            Ok(Body::Window { .. }) => self.worlds[0].coverage().exercise(Feature::WorkingMemory),
            Ok(Body::Unserved(why)) => {
                check_level_of_refusal(&mut self.worlds, &self.oracle.committed, caller, why);
            }
            _ => {}
        }
    }

    /// The next message comes to the end of its link.
    pub fn deliver(&mut self) {
        if let Some((at, input)) = self.network.take_next(&self.worlds) {
            self.receive_message(at, input);
        }
    }

    /// A message reaches a node. During the trouble, half of the calls that write count as long.
    pub fn receive_message(&mut self, at: Address, input: GroupInput) {
        match input {
            GroupInput::Call { link_id, number, ref bytes } if self.has_long_calls() => {
                let is_long =
                    !self.worlds.is_calm() && is_write(bytes) && self.worlds.rng.chance(1, 2);
                let len =
                    LONG_CALL_LENS[self.worlds.rng.below(LONG_CALL_LENS.len() as u64) as usize];
                let head = is_long.then_some(LongCall { link_id, number, len });
                self.read_calls_after(at, |reader| reader.receive(link_id, input, head));
            }
            _ => self.tell(at, input),
        }
    }

    /// Passes an event to a node's reader, and then lets the node read its links.
    fn read_calls_after(&mut self, at: Address, event: impl FnOnce(&mut CallReader)) {
        if !self.has_long_calls() {
            return;
        }
        let world = &mut self.worlds[at.group];
        let Some(process) = &mut world.machines()[at.node].process else { return };
        let reader = &mut process.call_reader;
        event(reader);
        let inputs = reader.read();
        let excess =
            (!reader.is_within_budget()).then(|| format!("{at:?}: {:?}", reader.long_calls));
        if reader.has_unread_calls() {
            world.coverage().exercise(Feature::LongCalls);
        }
        if let Some(how) = excess {
            self.worlds.fail("only a single long call exceeds the budget", how);
        }
        for input in inputs {
            self.tell(at, input);
        }
    }

    fn has_long_calls(&self) -> bool {
        self.worlds[0].plan().has(Feature::LongCalls)
    }

    /// Callers notice that their callees have died, sooner or later.
    pub fn notice_dead_ends(&mut self) {
        for link_id in self.network.dead_links(&self.worlds) {
            if self.worlds.is_calm() || self.worlds.rng.chance(1, 3) {
                self.break_link(link_id, self.worlds.now());
            }
        }
    }

    /// Any open connection breaks. Calls that are on their way may still arrive.
    pub fn break_any_link(&mut self) {
        if let Some(link_id) = self.network.any_link(&mut self.worlds.rng) {
            let linger = Duration::from_secs(self.worlds.rng.below(2) * 10);
            self.worlds.coverage.count("links broken");
            self.break_link(link_id, self.worlds.now() + linger);
        }
    }

    /// All connections break over which a group is called.
    pub fn break_links_to(&mut self, group: usize) {
        for link_id in self.network.links_to(group) {
            self.break_link(link_id, Now(u64::MAX));
        }
    }

    /// Ends all connections of a group whose machines are gone. Its successor uses the same
    /// addresses, and the same numbers for its lives.
    pub fn disconnect(&mut self, group: usize) {
        // Calls of the former group may still reach the others.
        for link_id in self.network.links_of(group) {
            self.break_link(link_id, Now(u64::MAX));
        }
        self.network.forget_group(group, self.worlds.now());
    }

    /// A connection ends: at once for its caller, and at `callee_at` for its callee.
    fn break_link(&mut self, link_id: usize, callee_at: Now) {
        let now = self.worlds.now();
        let [caller, callee] = self.network.close(link_id, [now, callee_at]);
        if callee_at <= now && is_alive(&self.worlds, callee) {
            self.read_calls_after(callee.0, |reader| reader.close(link_id as u64));
        }
        if is_alive(&self.worlds, caller) {
            self.tell(caller.0, GroupInput::LinkLost(callee.0.text()));
        }
    }

    /// A group has committed a step of a move or a transaction. Its leader may die now, with those
    /// of the others.
    fn strike_at_step(&mut self, place: usize) {
        // Responses to writes just before the step get lost, so the writes come again after it.
        if !self.worlds.is_calm()
            && self.worlds.plan.break_every > 0
            && self.worlds.rng.chance(1, 2)
        {
            self.break_links_to(place);
        }
        if self.worlds.is_calm() || !self.worlds.one_in(self.worlds.plan.deadly_every) {
            return;
        }
        let all_die = self.worlds.rng.chance(2, 3);
        self.worlds.coverage.count("steps at which leaders died");
        for group in (0..self.worlds.len()).filter(|group| all_die || *group == place) {
            // At once no other node has heard of the commit. A little later some have.
            let at = self.worlds.now()
                + Duration::from_micros(self.worlds.rng.below(2) * self.worlds.rng.below(5_000));
            let world = &mut self.worlds[group];
            if let Some(leader) = world.view().leader() {
                world.schedule(at, SimEvent::FaultStep(FaultStep::Crash(leader)));
            }
        }
    }

    /// Lets a long time pass in one leap: all clocks advance, and no thread runs meanwhile. An hour
    /// of heartbeats would cost as much as hundreds of runs.
    pub fn leap(&mut self, time: Duration) {
        self.network.postpone(time);
        self.worlds.leap(time);
    }

    /// True if the time of a log is ahead of all sound clocks. Its group rightly refuses moves.
    pub fn has_log_ahead(&self) -> bool {
        let world = &self.worlds[0];
        let wall = exact_wall(world.now()).saturating_add_signed(SKEW_MICROS);
        self.oracle.committed.iter().any(|state| state.store().time().0 > wall / 1_000 + 100)
    }
}

fn is_write(bytes: &[u8]) -> bool {
    let call = Addressed::from_bytes(bytes).map(|it| it.call);
    matches!(call, Ok(Call::Write { .. } | Call::RenderedWrite { .. } | Call::Job { .. }))
}
