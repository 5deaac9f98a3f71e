//! The world owns the parts of one simulated group. `dispatch` is its event loop.

use std::collections::BTreeSet;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;

use crate::faults::FaultStep;
use crate::features::Feature;
use crate::journal::Journal;
use crate::mutant::Mutant;
use crate::options::{Options, TraceDetail};
use crate::oracle::Oracle;
use crate::plan::Plan;
use crate::recording::Recording;
use crate::report::Coverage;
use crate::scheduler::{BEGINNING, Scheduler};
use crate::state::archive::SimArchive;
use crate::state::audience::Audience;
use crate::state::clock::{SKEW_MICROS, SimClock};
use crate::state::ids::id_of;
use crate::state::nemesis::Nemesis;
use crate::state::node::SimNode;
use crate::state::requested_members::RequestedMembers;
use crate::state::source::SourceModel;
use crate::state::{Membership, Network, SimConnection, SimEvent, Workload};
use crate::trace::Trace;
use crate::workloads::bursts::Bursts;
use crate::workloads::feed_readers::FeedReaders;
use crate::workloads::greedy::GreedyClient;
use crate::workloads::pipeliners::Pipeliners;
use crate::workloads::samplers::Samplers;
use crate::workloads::searchers::Searchers;
use crate::workloads::source_clients::SourceClients;
use crate::workloads::temporary::TemporaryUser;

/// A simulated group with its clients, its faults and its checks.
///
/// No part refers to the world. A handler takes an event, asks the parts that it concerns, and
/// schedules further events.
#[derive(Debug)]
pub struct World {
    // The choices of the seed and of the caller.
    pub plan: Plan,
    pub mutant: Option<Mutant>,
    /// Shared by most handlers, so one more draw changes the rest of each run.
    pub rng: Rng,

    // The group, and its surroundings.
    pub scheduler: Scheduler,
    pub nodes: Vec<SimNode>,
    pub network: Network,
    pub connections: Vec<SimConnection>,
    /// Its part in a cluster of several groups.
    pub membership: Option<Membership>,
    /// The Redis that the cluster follows, in a run with [`Feature::Replicaof`].
    pub source: Option<SourceModel>,
    /// The archive, in a run with [`Feature::Archive`].
    pub archive: Option<SimArchive>,

    // Faults and operators.
    pub nemesis: Nemesis,
    pub requested: RequestedMembers,

    // Clients.
    pub load: Workload,
    pub audience: Audience,
    pub feed_readers: FeedReaders,
    pub searchers: Searchers,
    pub temporary: TemporaryUser,
    pub source_clients: SourceClients,
    pub greedy: GreedyClient,
    pub bursts: Bursts,
    pub pipeliners: Pipeliners,
    pub samplers: Samplers,

    // Checks and results.
    pub oracle: Oracle,
    pub journal: Journal,
    pub coverage: Coverage,
}

impl World {
    /// A world in which nothing has happened. All nodes, clients and faults are about to start.
    pub fn new(
        mut rng: Rng,
        plan: Plan,
        trace: Trace,
        options: &Options,
        membership: Option<Membership>,
    ) -> World {
        let size = plan.nodes;
        let node = |at: usize| SimNode { id: id_of(at), ..SimNode::default() };
        let load = Workload::new(&plan, &mut rng);
        // Faults and some clients have generators of their own, which all derive from this seed.
        let side_seed = rng.bits();
        let recording = (options.trace == TraceDetail::Recording)
            .then(|| Recording { nodes: (0..size).map(id_of).collect(), ..Recording::default() });
        let mut world = World {
            scheduler: Scheduler::new(membership.as_ref().map_or(BEGINNING, |it| it.since)),
            nodes: (0..size).map(node).collect(),
            network: Network::new(size),
            nemesis: Nemesis::new(side_seed, options.only.clone()),
            requested: RequestedMembers::default(),
            load,
            connections: Vec::new(),
            audience: Audience::new(0),
            feed_readers: FeedReaders::new(0),
            searchers: Searchers::default(),
            temporary: TemporaryUser::default(),
            source_clients: SourceClients::default(),
            greedy: GreedyClient::new(membership.is_some()),
            bursts: Bursts::default(),
            pipeliners: Pipeliners::default(),
            samplers: Samplers::default(),
            oracle: Oracle::new(&plan),
            rng,
            plan,
            journal: Journal::new(trace, recording, membership.as_ref().map(|it| it.place)),
            mutant: options.mutant,
            coverage: Coverage::default(),
            membership,
            source: None,
            archive: None,
        };
        world.begin(side_seed);
        world
    }

    /// Sets up the machines, and schedules the first events.
    fn begin(&mut self, side_seed: u64) {
        for node in 0..self.nodes.len() {
            self.nodes[node].incarnation = self.rng.bits();
            self.nodes[node].is_out = node >= self.plan.founders;
            self.nodes[node].clock = SimClock::new(self.plan.draw_rate(&mut self.rng));
            self.set_clock(node, SKEW_MICROS);
            let at = self.scheduler.now() + Duration::from_micros(self.rng.below(200_000));
            self.scheduler.at(at, SimEvent::Start(node));
        }
        // A cluster that holds data refuses REPLICAOF, and a flush would take the sown keys.
        if !self.plan.has(Feature::Replicaof) && !self.plan.flushes_documents {
            self.seed_cluster();
        }
        for client in 0..self.load.clients.len() {
            let at = self.scheduler.now() + Duration::from_micros(self.rng.below(500_000));
            self.scheduler.at(at, SimEvent::ClientTurn(client));
        }
        if self.plan.has(Feature::Replicaof) {
            self.begin_source(!side_seed);
        }
        if self.plan.has(Feature::Archive) {
            self.archive = Some(SimArchive::new(Feature::Archive.parameters(side_seed)));
        }
        if self.plan.has(Feature::TemporaryIndexes) {
            self.lend(|it| &mut it.temporary, TemporaryUser::begin);
        }
        if self.plan.has_searchers() {
            self.lend(|it| &mut it.searchers, Searchers::begin);
        }
        if self.plan.features.has_pipeliners() {
            self.lend(|it| &mut it.pipeliners, Pipeliners::begin);
        }
        if self.plan.has(Feature::TimeSeries) {
            self.lend(|it| &mut it.samplers, Samplers::begin);
        }
        self.scheduler.after(self.plan.quiet, SimEvent::Fault);
        // A slow group does little, so the other features get the first half of the trouble.
        if self.plan.has(Feature::Slowness) && !self.plan.trouble.is_zero() {
            let at = self.scheduler.now() + self.plan.quiet + self.plan.trouble / 2;
            self.scheduler.at(at, SimEvent::FaultStep(FaultStep::SlowDown));
        }
        // Listeners know the publications of one group only.
        if self.membership.is_none() {
            self.audience = Audience::new(side_seed);
            self.scheduler.at_once(SimEvent::Talk);
        }
        self.scheduler.at_once(SimEvent::Operate);
        self.feed_readers = FeedReaders::new(!side_seed);
        self.scheduler.at_once(SimEvent::ReadFeed);
    }

    /// Lets the thread of a link pull messages after `delay`.
    pub fn schedule_pull(&mut self, from: usize, to: usize, delay: Duration) {
        let Some(life) = self.life(from) else { return };
        self.scheduler.after(delay, SimEvent::Pull { from, to, life });
    }

    /// Gives a node's wall clock a new error of up to `micros`.
    pub fn set_clock(&mut self, node: usize, micros: i64) {
        self.nodes[node].clock.draw_skew(&mut self.rng, micros);
    }

    /// A node's wall clock, in microseconds since 1970.
    pub fn wall(&self, node: usize) -> u64 {
        self.nodes[node].clock.wall(self.scheduler.now())
    }

    /// A node's monotonic clock.
    pub fn local(&self, node: usize) -> Now {
        self.nodes[node].clock.monotonic(self.scheduler.now())
    }

    /// The true time at which a node's monotonic clock will show `at`.
    pub fn globally(&self, node: usize, at: Now) -> Now {
        self.nodes[node].clock.true_time(at)
    }

    /// The life of a node's running process.
    pub fn life(&self, node: usize) -> Option<u64> {
        self.nodes[node].life()
    }

    /// Adds an event of a node to the trace: in numbers for the hash, in words for the reader.
    pub fn note(&mut self, node: usize, what: [u64; 3], text: impl FnOnce() -> String) {
        self.journal.note(self.scheduler.age_micros(), node, what, text);
    }

    /// Records a node's role, term and commit index, if a diagram wants them.
    pub fn record_status(&mut self, node: usize) {
        let age = self.scheduler.age_micros();
        let Some(recording) = self.journal.recording() else { return };
        let status = self.nodes[node].process.as_ref().map(|p| p.shell.replica().status());
        recording.status(age, node, status.as_ref());
    }

    /// Reports a broken invariant. Only the first one counts: the others may follow from it.
    pub fn fail(&mut self, invariant: &'static str, how: String) {
        self.journal.check(Err((invariant, how)));
    }

    /// True once an invariant is broken.
    pub fn has_failed(&self) -> bool {
        self.journal.failure().is_some()
    }

    /// The nodes that have a process.
    pub fn running(&self) -> BTreeSet<usize> {
        (0..self.nodes.len()).filter(|&node| self.nodes[node].process.is_some()).collect()
    }
}
