//! The simulated cluster of several groups: its parts, and the loop that gives each its turn.
//!
//! The next event is the earliest one of all worlds and of the network. After each [`TURN`] the
//! workloads and operators act, always in the same order, because they draw from one generator.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;

use super::network::CallNetwork;
use super::operators::backups::BackupOperator;
use super::operators::moves::order_moves;
use super::operators::removals::RemovalOperator;
use super::operators::restores::RestoreOperator;
use super::operators::strikes::strike;
use super::oracle::ClusterOracle;
use super::plan::ClusterPlan;
use super::running::RunningGroups;
use super::workloads::inspectors::Inspectors;
use super::workloads::listeners::Listeners;
use super::workloads::setters::Setters;
use super::workloads::tellers::Tellers;
use super::worlds::Worlds;
use crate::features::Feature;
use crate::options::Options;
use crate::scenario::Scenario;
use crate::stage::Stage;
use crate::trace::Trace;
use crate::world::World;

/// The time between two turns of operators and inspectors.
pub const TURN: Duration = Duration::from_millis(20);

/// A cluster of several groups, with its clients and its operators.
pub struct ShardedCluster {
    /// The groups, their network and their oracle.
    pub groups: RunningGroups,
    pub inspectors: Inspectors,
    pub tellers: Tellers,
    pub listeners: Listeners,
    pub backups: BackupOperator,
    pub removals: RemovalOperator,
    pub restores: RestoreOperator,
    setters: Setters,
    steps: u64,
}

impl ShardedCluster {
    /// A cluster in which nothing has happened.
    pub fn new(seed: u64, options: &Options, trace: &Trace) -> ShardedCluster {
        let count = options.group_count();
        let is_scripted = options.scenario.is_some();
        let mut rng = Rng::new(seed);
        let mut plan = ClusterPlan::draw(&mut rng);
        let setters = Setters::new(seed, count, is_scripted);
        plan.joins_eagerly = setters.are_on() || options.scenario == Some(Scenario::JoinedWrites);
        if let Some(scenario) = options.scenario {
            plan.tellers = match scenario {
                Scenario::HotKey | Scenario::RestoredOwnLocks => 9,
                Scenario::SkewedRestores => 3,
                _ => 0,
            };
            plan.backup_every = 0;
        }
        ShardedCluster {
            inspectors: Inspectors::new(count, is_scripted),
            tellers: Tellers::new(plan.tellers, count),
            listeners: Listeners::new(seed),
            backups: BackupOperator::default(),
            removals: RemovalOperator::new(options.features_of(seed).has(Feature::Removals)),
            restores: RestoreOperator::new(count),
            setters,
            steps: 0,
            groups: RunningGroups {
                worlds: Worlds::new(seed, rng, plan, options, trace),
                network: CallNetwork::default(),
                oracle: ClusterOracle::new(seed, options),
            },
        }
    }

    /// The number of events so far.
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// Lets the operators act and the faults strike, as they do before each turn of the trouble.
    pub fn make_trouble(&mut self) {
        order_moves(&mut self.groups, self.removals.leaver());
        self.work_on_removal();
        if let Some(place) = self.restores.take_turn(&mut self.groups) {
            self.restore(place);
        }
        strike(&mut self.groups);
    }

    /// Gives the operator who removes groups a turn.
    pub fn work_on_removal(&mut self) {
        self.removals.take_turn(&mut self.groups, &mut self.inspectors);
    }

    /// Restores a group, if it has a backup. Its clients are lost with its machines.
    pub fn restore(&mut self, place: usize) {
        if self.restores.restore(&mut self.groups, place) {
            self.inspectors.begin_anew(place);
            self.tellers.begin_anew(place);
            self.setters.begin_anew(place);
        }
    }

    /// Lets the cluster go on for one [`TURN`], or until an invariant is broken.
    pub fn run_turn(&mut self) {
        let until = self.groups.worlds.now() + TURN;
        while !self.groups.worlds.has_failed() && self.take_step(until) {}
        let groups = &mut self.groups;
        if !groups.worlds.has_failed() {
            groups.worlds.set_time(until);
            groups.notice_dead_ends();
            self.inspectors.take_turn(groups);
            groups.oracle.judge_answers(&mut groups.worlds);
            self.backups.take_turn(groups);
            self.tellers.take_turn(groups);
            self.setters.take_turn(groups);
            self.listeners.take_turn(groups);
        }
    }

    /// Lets the next event happen. False if none is due by `until`.
    pub fn take_step(&mut self, until: Now) -> bool {
        let groups = &mut self.groups;
        let first = |(place, world): (usize, &World)| {
            world.view().scheduler.peek().map(|(at, _)| (at, Some(place)))
        };
        let events = groups.worlds.iter().enumerate().filter_map(first);
        let next = events.chain(groups.network.next_at().map(|at| (at, None))).min();
        let Some((at, place)) = next.filter(|(at, _)| *at <= until) else { return false };
        groups.worlds.set_time(at);
        self.steps += 1;
        match place {
            Some(place) => {
                groups.act(place, |world| world.run_for(at, world.view().scheduler.steps() + 1));
                self.tellers.wake(groups, place);
            }
            None => groups.deliver(),
        }
        true
    }
}
