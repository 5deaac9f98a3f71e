//! The worlds of all groups, with the clock and the random numbers that they share.
//!
//! Each group is a [`World`] that knows nothing of the others. [`Worlds`] keeps them at one time,
//! and lends them the counters that order the history of all clients. A group's *place* is its
//! index.

use std::mem;
use std::ops::{Deref, DerefMut};
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_store::Snapshot;

use super::plan::ClusterPlan;
use crate::journal::Broken;
use crate::options::Options;
use crate::pipelines::Pipelines;
use crate::plan::{Plan, for_scenario};
use crate::report::GroupCoverage;
use crate::scheduler::BEGINNING;
use crate::stage::Stage;
use crate::state::{Address, Membership};
use crate::trace::Trace;
use crate::workloads::cluster::Cluster;
use crate::workloads::pipeliners::workload;
use crate::world::World;

/// The world of each group, by its place.
pub struct Worlds {
    /// The choices of the seed.
    pub plan: ClusterPlan,
    /// The choices of the caller.
    pub options: Options,
    /// Each draw changes the rest of the run.
    pub rng: Rng,
    /// The counts of the paths that the run has taken.
    pub coverage: GroupCoverage,
    /// The mixed pipelines of all groups. A world borrows them for each of its steps.
    pub pipelines: Box<Pipelines>,
    all: Vec<World>,
    /// The worlds that restores have replaced. Their clients' requests are still in the history.
    former: Vec<World>,
    now: Now,
    /// The latest moment of the history, and the latest value that a client has written.
    counters: (u64, u64),
    is_calm: bool,
}

impl Worlds {
    /// Groups with empty disks.
    pub fn new(seed: u64, rng: Rng, plan: ClusterPlan, options: &Options, trace: &Trace) -> Worlds {
        let groups = options.group_count();
        let features = options.features_of(seed);
        let mut worlds = Worlds {
            plan,
            options: options.clone(),
            rng,
            coverage: GroupCoverage::default(),
            pipelines: workload(groups, features, 0),
            all: Vec::new(),
            former: Vec::new(),
            now: BEGINNING,
            counters: (0, 1_000),
            // A script takes the place of faults and operators.
            is_calm: options.scenario.is_some(),
        };
        for place in 0..groups {
            let mut plan = worlds.plan.draw_group(&mut worlds.rng, options);
            plan.enable(features, seed, Some(place));
            if let Some(scenario) = options.scenario {
                plan = for_scenario(plan, scenario, place);
            }
            let world = worlds.found(place, plan, trace.clone(), None);
            worlds.all.push(world);
        }
        worlds
    }

    /// The world of a group that begins now, with empty disks or from a backup.
    fn found(&mut self, place: usize, plan: Plan, trace: Trace, backup: Option<Snapshot>) -> World {
        let membership = Membership {
            place,
            since: self.now,
            backup,
            settings: self.plan.settings(place, &plan),
            has_seen_restore: false,
            layout: None,
            committed: Vec::new(),
            outbox: Vec::new(),
        };
        World::new(self.rng.fork(), plan, trace, &self.options, Some(membership))
    }

    /// Replaces the world of a group by one that begins with a backup.
    pub fn restore(&mut self, place: usize, plan: Plan, trace: Trace, backup: Snapshot) {
        let world = self.found(place, plan, trace, Some(backup));
        self.former.push(mem::replace(&mut self.all[place], world));
        (0..self.all.len()).for_each(|place| self.membership(place).has_seen_restore = true);
    }

    /// The number of restores so far.
    pub fn restores(&self) -> usize {
        self.former.len()
    }

    /// All worlds, and then those that restores have replaced.
    pub fn with_former(&self) -> impl Iterator<Item = &World> {
        self.all.iter().chain(&self.former)
    }

    /// The true time.
    pub fn now(&self) -> Now {
        self.now
    }

    /// Sets the true time. A world learns it when it next acts.
    pub fn set_time(&mut self, now: Now) {
        self.now = now;
    }

    /// Lets time pass in all worlds while no thread runs.
    pub fn leap(&mut self, time: Duration) {
        self.now += time;
        self.all.iter_mut().for_each(|world| world.leap(time));
    }

    /// True once no fault strikes any more, and no order comes unasked.
    pub fn is_calm(&self) -> bool {
        self.is_calm
    }

    /// Ends the random faults and orders that concern the whole cluster.
    pub fn begin_calm(&mut self) {
        self.is_calm = true;
    }

    /// Lets something happen in one group. Its messages and commits wait in its [`Membership`].
    pub fn run<T>(&mut self, place: usize, act: impl FnOnce(&mut World) -> T) -> T {
        let world = &mut self.all[place];
        world.set_time(self.now);
        world.swap_shared(&mut self.counters, &mut self.pipelines);
        let result = act(world);
        world.swap_shared(&mut self.counters, &mut self.pipelines);
        (0..world.nodes().len()).for_each(|node| world.threads(node).wake_groups());
        result
    }

    /// The number that [`Worlds::moment`] has returned last, here or in a world.
    pub fn latest_moment(&self) -> u64 {
        self.counters.0
    }

    /// The part of a world that concerns the cluster.
    pub fn membership(&mut self, place: usize) -> &mut Membership {
        self.all[place].membership().expect("every world of a cluster has one")
    }

    /// Adds a headline to the trace of a group.
    pub fn note(&mut self, place: usize, text: impl FnOnce() -> String) {
        let world = &mut self.all[place];
        world.set_time(self.now);
        world.note_group(text);
    }

    /// True in one of `every` calls; never for 0.
    pub fn one_in(&mut self, every: u64) -> bool {
        every > 0 && self.rng.chance(1, every)
    }

    /// Any node of any group.
    pub fn any_node(&mut self) -> Address {
        let group = self.rng.below(self.all.len() as u64) as usize;
        Address { group, node: self.rng.below(self.all[group].nodes().len() as u64) as usize }
    }

    /// Reports a broken invariant, unless another one was broken before.
    pub fn fail(&mut self, invariant: &'static str, how: String) {
        if !self.has_failed() {
            self.all[0].set_time(self.now);
            self.all[0].fail(invariant, how);
        }
    }

    /// True once an invariant is broken.
    pub fn has_failed(&self) -> bool {
        self.failure().is_some()
    }

    /// A broken invariant of any world. Replaced worlds count too, or a restore would hide their
    /// failures. They come first, because a later failure may be a consequence of theirs.
    pub fn failure(&self) -> Option<&Broken> {
        self.former.iter().chain(&self.all).find_map(|world| world.journal().failure())
    }

    /// A number that orders the calls and returns of all clients. No two are equal.
    pub fn moment(&mut self) -> u64 {
        self.counters.0 += 1;
        self.counters.0
    }

    /// True in a run whose groups begin below the feature level of transactions. Even after the
    /// upgrade a node may not have heard of it.
    pub fn may_lack_transactions(&self) -> bool {
        self.all.iter().any(|world| !world.plan().initial_level().rules().has_transactions)
    }
}

impl Deref for Worlds {
    type Target = [World];

    fn deref(&self) -> &[World] {
        &self.all
    }
}

impl DerefMut for Worlds {
    fn deref_mut(&mut self) -> &mut [World] {
        &mut self.all
    }
}

#[cfg(test)]
mod tests {
    use nodesync_store::Writer;

    use super::*;

    #[test]
    fn a_restore_keeps_the_failure_of_the_replaced_world() {
        let options = Options { groups: 2, ..Options::default() };
        let (mut rng, trace) = (Rng::new(1), Trace::new(0, false));
        let plan = ClusterPlan::draw(&mut rng);
        let mut worlds = Worlds::new(1, rng, plan, &options, &trace);
        worlds.fail("cause", String::new());

        let plan = worlds[0].plan().clone();
        worlds.restore(0, plan, trace, Writer::new().snapshot());
        assert!(worlds.has_failed());
        worlds.fail("effect", String::new());
        assert_eq!(worlds.failure().unwrap().0, "cause");
    }
}
