//! The cluster: its worlds, stepped by their earliest event, and all that lies between them.

use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_store::Snapshot;

use super::plan::ClusterPlan;
use super::state::backups::Backups;
use super::state::inspectors::Inspectors;
use super::state::links::Links;
use super::state::listeners::Listeners;
use super::state::ownership::OwnershipHistory;
use super::state::past::Past;
use super::state::removals::Removals;
use super::state::restores::Restores;
use super::state::setters::Setters;
use super::state::tellers::Tellers;
use super::state::transactions::Transactions;
use crate::features::Feature;
use crate::options::Options;
use crate::pipelines::Pipelines;
use crate::plan::{Plan, for_scenario};
use crate::report::GroupCoverage;
use crate::scenario::Scenario;
use crate::scheduler::BEGINNING;
use crate::stage::Stage;
use crate::state::{Address, Membership};
use crate::trace::Trace;
use crate::workloads::pipeliners::workload;
use crate::world::World;

/// The time between two turns of operators and inspectors.
pub const TURN: Duration = Duration::from_millis(20);

/// A cluster of several groups.
pub struct Federation {
    /// The true time.
    pub now: Now,
    pub rng: Rng,
    pub plan: ClusterPlan,
    pub options: Options,
    pub worlds: Vec<World>,
    pub links: Links,
    pub ownership: OwnershipHistory,
    pub transactions: Transactions,
    pub restores: Restores,
    pub removals: Removals,
    pub backups: Backups,
    /// Recorded with [`Feature::Archive`].
    pub past: Option<Past>,
    pub inspectors: Inspectors,
    pub tellers: Tellers,
    pub setters: Setters,
    /// The mixed pipelines of all groups. A world borrows them for each of its steps.
    pub pipelines: Box<Pipelines>,
    pub listeners: Listeners,
    /// The latest moment of the history, and the latest value that a client has written.
    pub counters: (u64, u64),
    /// No fault strikes any more, and no order comes unasked.
    pub calm: bool,
    /// The number of events so far.
    pub steps: u64,
    pub coverage: GroupCoverage,
}

impl Federation {
    /// A cluster in which nothing has happened.
    pub fn new(seed: u64, options: &Options, trace: &Trace) -> Federation {
        let groups = options.group_count();
        let features = options.features_of(seed);
        let mut rng = Rng::new(seed);
        let mut plan = ClusterPlan::draw(&mut rng);
        let setters = Setters::new(seed, groups, options.scenario.is_some());
        plan.joins_eagerly =
            setters.rng.is_some() || options.scenario == Some(Scenario::JoinedWrites);
        if let Some(scenario) = options.scenario {
            plan.tellers = match scenario {
                Scenario::HotKey | Scenario::RestoredOwnLocks => 9,
                Scenario::SkewedRestores => 3,
                _ => 0,
            };
            plan.backup_every = 0;
        }
        let mut cluster = Federation {
            now: BEGINNING,
            tellers: Tellers::new(plan.tellers, groups),
            setters,
            pipelines: workload(groups, features, 0),
            plan,
            rng,
            options: options.clone(),
            worlds: Vec::new(),
            links: Links::default(),
            ownership: OwnershipHistory::new(groups),
            transactions: Transactions::new(),
            restores: Restores::new(groups),
            removals: Removals {
                are_wanted: features.has(Feature::Removals),
                ..Removals::default()
            },
            backups: Backups::default(),
            past: features
                .has(Feature::Archive)
                .then(|| Past::new(Feature::Archive.parameters(seed), groups)),
            inspectors: Inspectors::new(groups),
            listeners: Listeners::new(seed, features.has(Feature::ClusterFeed)),
            counters: (0, 1_000),
            calm: false,
            steps: 0,
            coverage: GroupCoverage::default(),
        };
        // A script takes the place of operators and inspectors.
        if options.scenario.is_some() {
            cluster.calm = true;
            cluster.inspectors.all.iter_mut().for_each(|inspector| inspector.calm_surveys = 1);
        }
        for place in 0..groups {
            let mut plan = cluster.plan.draw_group(&mut cluster.rng, options);
            plan.enable(features, seed, Some(place));
            if let Some(scenario) = options.scenario {
                plan = for_scenario(plan, scenario, place);
            }
            let world = cluster.found(place, plan, trace.clone(), None);
            cluster.worlds.push(world);
        }
        cluster
    }

    /// The world of a group that begins now, with empty disks or from a backup.
    pub fn found(
        &mut self,
        place: usize,
        plan: Plan,
        trace: Trace,
        backup: Option<Snapshot>,
    ) -> World {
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

    /// Lets the cluster go on for one [`TURN`], or until an invariant is broken.
    pub fn run_turn(&mut self) {
        let until = self.now + TURN;
        while !self.has_failed() && self.take_step(until) {}
        if !self.has_failed() {
            self.now = until;
            self.notice_dead_ends();
            self.inspect();
            self.judge_answers();
            self.run_backups();
            self.run_tellers();
            self.run_setters();
            self.run_listeners();
        }
    }

    /// Lets the next event happen. False if none is due by `until`.
    pub fn take_step(&mut self, until: Now) -> bool {
        let first = |(place, world): (usize, &World)| {
            world.view().scheduler.peek().map(|(at, _)| (at, Some(place)))
        };
        let events = self.worlds.iter().enumerate().filter_map(first);
        let next = events.chain(self.links.next_at().map(|at| (at, None))).min();
        let Some((at, place)) = next.filter(|(at, _)| *at <= until) else { return false };
        self.now = at;
        self.steps += 1;
        match place {
            Some(place) => {
                self.act(place, |world| world.run_for(at, world.view().scheduler.steps() + 1));
                self.wake_tellers(place);
            }
            None => self.deliver(),
        }
        true
    }

    /// Lets something happen in one group, and then carries out its effects on the others.
    pub fn act<T>(&mut self, place: usize, act: impl FnOnce(&mut World) -> T) -> T {
        let world = &mut self.worlds[place];
        world.set_time(self.now);
        world.swap_shared(&mut self.counters, &mut self.pipelines);
        let result = act(world);
        world.swap_shared(&mut self.counters, &mut self.pipelines);
        (0..world.nodes().len()).for_each(|node| world.threads(node).wake_groups());
        let Membership { outbox, committed, .. } = self.membership(place);
        let outbox = mem::take(outbox);
        let committed = mem::take(committed);
        for (node, sent) in outbox {
            self.send(Address { group: place, node }, sent);
        }
        let steps: Vec<_> = committed.iter().flat_map(|it| self.commit(place, it)).collect();
        self.hear_pipeliners(place);
        steps.into_iter().for_each(|_| self.strike_at_step(place));
        result
    }

    /// The part of a world that concerns the cluster.
    pub fn membership(&mut self, place: usize) -> &mut Membership {
        self.worlds[place].membership().expect("every world of a cluster has one")
    }

    /// Adds a headline to the trace of a group.
    pub fn note(&mut self, place: usize, text: impl FnOnce() -> String) {
        let world = &mut self.worlds[place];
        world.set_time(self.now);
        world.note_group(text);
    }

    /// True in one of `every` calls; never for 0.
    pub fn one_in(&mut self, every: u64) -> bool {
        every > 0 && self.rng.chance(1, every)
    }

    /// Any node of any group.
    pub fn any_node(&mut self) -> Address {
        let group = self.rng.below(self.worlds.len() as u64) as usize;
        Address { group, node: self.rng.below(self.worlds[group].nodes().len() as u64) as usize }
    }

    /// Reports a broken invariant, unless another one was broken before.
    pub fn fail(&mut self, invariant: &'static str, how: String) {
        if !self.has_failed() {
            self.worlds[0].set_time(self.now);
            self.worlds[0].fail(invariant, how);
        }
    }

    /// True once an invariant is broken.
    pub fn has_failed(&self) -> bool {
        self.worlds.iter().any(World::has_failed)
    }
}
