//! The world: nodes, links, clients, virtual time, and a queue of events. Its handlers are in files
//! of their own, and `dispatch` calls them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::{Index, NodeId, RequestId};

use crate::faults::FaultStep;
use crate::features::Feature;
use crate::journal::Journal;
use crate::mutant::Mutant;
use crate::options::{Options, TraceDetail};
use crate::plan::Plan;
use crate::recording::Recording;
use crate::report::Coverage;
use crate::scheduler::{BEGINNING, Scheduler};
use crate::state::archive::SimArchive;
use crate::state::audience::Audience;
use crate::state::bursts::Bursts;
use crate::state::clock::{SKEW_MICROS, SimClock};
use crate::state::feed_readers::FeedReaders;
use crate::state::ids::id_of;
use crate::state::nemesis::Nemesis;
use crate::state::node::SimNode;
use crate::state::oracle::Oracle;
use crate::state::pipeliners::Pipeliners;
use crate::state::requested_members::RequestedMembers;
use crate::state::samplers::Samplers;
use crate::state::search::Searchers;
use crate::state::source::SourceModel;
use crate::state::{LoopInbox, Membership, Network, Promises, SimConnection, SimEvent, Workload};
use crate::trace::Trace;

/// A simulated cluster with its clients, its faults and its checks.
#[derive(Debug)]
pub struct World {
    pub scheduler: Scheduler,
    pub rng: Rng,
    pub plan: Plan,
    pub nodes: Vec<SimNode>,
    pub network: Network,
    pub nemesis: Nemesis,
    pub requested: RequestedMembers,
    pub load: Workload,
    pub connections: Vec<SimConnection>,
    pub audience: Audience,
    pub feed_readers: FeedReaders,
    pub searchers: Searchers,
    /// Each unanswered request of the greedy clients (`clients/memory.rs`) holds this inbox.
    pub greedy_inbox: Arc<LoopInbox>,
    pub bursts: Bursts,
    pub pipeliners: Pipeliners,
    pub samplers: Samplers,
    pub oracle: Oracle,
    pub promises: Promises,
    pub journal: Journal,
    pub mutant: Option<Mutant>,
    /// The last index of the state that the cluster was founded from; 0 if there was none.
    pub sown: Index,
    pub coverage: Coverage,
    /// The proposals that the scripts of a leader have got from followers.
    pub delegated: BTreeSet<RequestId>,
    /// Its part in a cluster of several groups.
    pub membership: Option<Membership>,
    /// The Redis that the cluster follows, in a run with [`Feature::Replicaof`].
    pub source: Option<SourceModel>,
    /// The archive, in a run with [`Feature::Archive`].
    pub archive: Option<SimArchive>,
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
        let founders: Vec<NodeId> = (0..plan.founders.min(size)).map(id_of).collect();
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
            greedy_inbox: Arc::default(),
            bursts: Bursts::default(),
            pipeliners: Pipeliners::default(),
            samplers: Samplers::default(),
            oracle: Oracle::new(founders),
            promises: Promises::new(size),
            rng,
            plan,
            journal: Journal::new(trace, recording, membership.as_ref().map(|it| it.place)),
            mutant: options.mutant,
            sown: 0,
            coverage: Coverage::default(),
            delegated: BTreeSet::new(),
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
            self.sow();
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
            self.begin_temporary_indexes();
        }
        if self.plan.has_searchers() {
            self.begin_search();
        }
        if self.plan.features.has_pipeliners() {
            self.begin_pipeliners();
        }
        if self.plan.has(Feature::TimeSeries) {
            self.begin_samplers();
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
        self.nodes[node].process.as_ref().map(|process| process.life)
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
