//! The world: nodes, links, clients, virtual time, and a queue of events. Its handlers are in files
//! of their own, and `dispatch` calls them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::{Index, Level, Members, NodeId, RequestId};
use nodesync_raft::testing::MemoryDisk;

use crate::faults::{FaultStep, Slowness, Struck};
use crate::features::Feature;
use crate::mutant::Mutant;
use crate::options::{Options, TraceDetail};
use crate::plan::Plan;
use crate::recording::Recording;
use crate::report::Coverage;
use crate::state::archive::SimArchive;
use crate::state::audience::Audience;
use crate::state::bursts::Bursts;
use crate::state::feed_readers::FeedReaders;
use crate::state::oracle::Oracle;
use crate::state::pipeliners::Pipeliners;
use crate::state::residency::TierSettings;
use crate::state::samplers::Samplers;
use crate::state::search::Searchers;
use crate::state::source::SourceModel;
use crate::state::traced_start::TracedStart;
use crate::state::{
    DirectoryCopy, LogModel, LoopInbox, Membership, OwnDirectory, Process, Promises, Scheduled,
    SimConnection, SimDisk, SimEvent, SimLink, SlowRound, Workload,
};
use crate::trace::Trace;

/// A node: its machine and its disk, which stay when its process ends, and its process.
#[derive(Debug, Default)]
pub struct SimNode {
    pub id: NodeId,
    pub disk: SimDisk,
    /// The index cache. It outlives the directory, so it meets older and foreign states too.
    pub index_files: Arc<MemoryDisk>,
    /// Names the directory that the disk holds.
    pub incarnation: u64,
    /// The number of the latest start.
    pub boot: u64,
    /// The starts that the directory lists.
    pub boots: Vec<u64>,
    /// Older copies of the directory.
    pub copies: Vec<DirectoryCopy>,
    /// The node's own directory, while a foreign one is in its place.
    pub own: Option<Box<OwnDirectory>>,
    /// An older copy is in place, and no start has noticed it yet.
    pub rolled_back: bool,
    /// The log of this directory has its first record.
    pub has_log: bool,
    pub process: Option<Process>,
    /// The start of that process, while the node is in a crash loop.
    pub traced_start: Option<Arc<TracedStart>>,
    /// The process is stopped (SIGSTOP).
    pub paused: bool,
    /// Events that wait for the end of the pause.
    pub deferred: Vec<SimEvent>,
    /// The newest feature level that its program knows.
    pub program: Level,
    /// The latest start of a process.
    pub started_at: Now,
    /// No member, and without a process.
    pub is_out: bool,
    /// The role that operators give it in calm.
    pub duty: Duty,
    /// The members by its replica, at its latest step.
    pub members: Members,
    /// The node has been a full member.
    pub founded: bool,
    /// The durable records of the directories that it has lost since it was last a full member.
    pub ghosts: Vec<LogModel>,
    /// Files in which a bit has flipped. A start that finds all it needs clears the list.
    pub rotten: BTreeSet<String>,
    /// How far its wall clock is ahead of the true time, in microseconds.
    pub skew_micros: i64,
    /// The excess speed of its monotonic clock, in millionths.
    pub rate_ppm: i64,
    pub disk_slow_until: Now,
    pub disk_stalled_until: Now,
    pub tier: TierSettings,
    /// The bytes that the simulator has spilled for it, which a server would have kept in memory.
    pub spilled_bytes: u64,
}

/// The part that a node plays in a scene of the calm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Duty {
    #[default]
    Voter,
    Maintenance,
    Standby,
    /// A standby with a bound on memory of one byte.
    FullStandby,
}

impl SimNode {
    /// False if damage to its files may have cost it data.
    pub fn is_sound(&self) -> bool {
        self.rotten.is_empty() && !self.disk.has_failed_reads
    }
}

/// The virtual time at which a run begins. It is not zero, so that a moment long ago can be written
/// as a subtraction.
pub const BEGINNING: Now = Now(3_600_000_000);

/// The greatest error of a sound wall clock, in microseconds.
pub const SKEW_MICROS: i64 = 200_000;

/// A simulated cluster with its clients, its faults and its checks.
#[derive(Debug)]
pub struct World {
    /// The true time.
    pub now: Now,
    pub sequence: u64,
    pub queue: BinaryHeap<Reverse<Scheduled>>,
    pub rng: Rng,
    pub plan: Plan,
    pub nodes: Vec<SimNode>,
    /// Lists of members that operators have asked for, until when they may come.
    pub asked: Vec<(Now, Members)>,
    /// From each node to each node.
    pub links: Vec<SimLink>,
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
    pub trace: Trace,
    /// The events for a diagram, if the options ask for them.
    pub recording: Option<Recording>,
    pub mutant: Option<Mutant>,
    /// The faults that have struck.
    pub struck: Vec<Struck>,
    /// Seeds the random numbers of each fault, so that leaving one out changes no other one.
    pub fault_seed: u64,
    /// The faults that strike, by their numbers; `None`: all.
    pub only: Option<BTreeSet<u64>>,
    /// Time has passed while no thread ran, as if all processes had been paused.
    pub has_leapt: bool,
    /// The number of faults so far, with those that were left out.
    pub faults: u64,
    pub slowness: Slowness,
    /// No fault strikes any more.
    pub calm: bool,
    /// The last index of the state that the cluster was founded from; 0 if there was none.
    pub sown: Index,
    /// The first broken invariant, and the facts that contradict it.
    pub failure: Option<(&'static str, String)>,
    /// The number of events so far.
    pub steps: u64,
    pub coverage: Coverage,
    /// The rounds that take time, by node and life of their process.
    pub slow_rounds: BTreeMap<(usize, u64), SlowRound>,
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
        let founders: Vec<NodeId> =
            (0..plan.founders.min(size)).map(|at| NodeId(7001 + at as u32)).collect();
        let node = |at: usize| SimNode { id: NodeId(7001 + at as u32), ..SimNode::default() };
        let load = Workload::new(&plan, &mut rng);
        let mut world = World {
            now: membership.as_ref().map_or(BEGINNING, |membership| membership.since),
            sequence: 0,
            queue: BinaryHeap::new(),
            nodes: (0..size).map(node).collect(),
            asked: Vec::new(),
            links: (0..size * size).map(|_| SimLink::default()).collect(),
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
            fault_seed: rng.bits(),
            rng,
            plan,
            trace,
            recording: None,
            mutant: options.mutant,
            struck: Vec::new(),
            only: options.only.clone(),
            has_leapt: false,
            faults: 0,
            slowness: Slowness::NONE,
            calm: false,
            sown: 0,
            failure: None,
            steps: 0,
            coverage: Coverage::default(),
            slow_rounds: BTreeMap::new(),
            delegated: BTreeSet::new(),
            membership,
            source: None,
            archive: None,
        };
        if options.trace == TraceDetail::Recording {
            let nodes = world.nodes.iter().map(|node| node.id).collect();
            world.recording = Some(Recording { nodes, ..Recording::default() });
        }
        world.begin();
        world
    }

    /// Sets up the machines, and schedules the first events.
    fn begin(&mut self) {
        for node in 0..self.nodes.len() {
            self.nodes[node].incarnation = self.rng.bits();
            self.nodes[node].is_out = node >= self.plan.founders;
            self.nodes[node].rate_ppm = self.plan.draw_rate(&mut self.rng);
            self.set_clock(node, SKEW_MICROS);
            let at = self.now + Duration::from_micros(self.rng.below(200_000));
            self.schedule(at, SimEvent::Start(node));
        }
        // A cluster that holds data refuses REPLICAOF, and a flush would take the sown keys.
        if !self.plan.has(Feature::Replicaof) && !self.plan.flushes_documents {
            self.sow();
        }
        for client in 0..self.load.clients.len() {
            let at = self.now + Duration::from_micros(self.rng.below(500_000));
            self.schedule(at, SimEvent::ClientTurn(client));
        }
        if self.plan.has(Feature::Replicaof) {
            self.begin_source();
        }
        if self.plan.has(Feature::Archive) {
            self.archive = Some(SimArchive::new(Feature::Archive.parameters(self.fault_seed)));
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
        self.schedule(self.now + self.plan.quiet, SimEvent::Fault);
        // A slow group does little, so the other features get the first half of the trouble.
        if self.plan.has(Feature::Slowness) && !self.plan.trouble.is_zero() {
            let at = self.now + self.plan.quiet + self.plan.trouble / 2;
            self.schedule(at, SimEvent::FaultStep(FaultStep::SlowDown));
        }
        // Listeners know the publications of one group only.
        if self.membership.is_none() {
            self.audience = Audience::new(self.fault_seed);
            self.schedule(self.now, SimEvent::Talk);
        }
        self.schedule(self.now, SimEvent::Operate);
        self.feed_readers = FeedReaders::new(!self.fault_seed);
        self.schedule(self.now, SimEvent::ReadFeed);
    }

    /// Lets an event happen at `at`.
    pub fn schedule(&mut self, at: Now, event: SimEvent) {
        self.sequence += 1;
        let event = Box::new(event);
        self.queue.push(Reverse(Scheduled { at, sequence: self.sequence, event }));
    }

    /// Lets the thread of a link pull messages after `delay`.
    pub fn schedule_pull(&mut self, from: usize, to: usize, delay: Duration) {
        let Some(life) = self.life(from) else { return };
        self.schedule(self.now + delay, SimEvent::Pull { from, to, life });
    }

    /// Gives a node's wall clock a new error of up to `micros`.
    pub fn set_clock(&mut self, node: usize, micros: i64) {
        let skew = self.rng.below(2 * micros.unsigned_abs() + 1).cast_signed() - micros;
        self.nodes[node].skew_micros = skew;
    }

    /// A node's wall clock, in microseconds since 1970.
    pub fn wall(&self, node: usize) -> u64 {
        const NOON: u64 = 1_800_000_000_000_000;
        (NOON + self.now.0).saturating_add_signed(self.nodes[node].skew_micros)
    }

    /// A node's monotonic clock.
    pub fn local(&self, node: usize) -> Now {
        local(self.now, self.nodes[node].rate_ppm)
    }

    /// The true time at which a node's monotonic clock will show `at`.
    pub fn globally(&self, node: usize, at: Now) -> Now {
        let rate = 1_000_000 + i128::from(self.nodes[node].rate_ppm);
        Now((i128::from(at.0) * 1_000_000 / rate) as u64 + 1)
    }

    /// The time since the run began, in microseconds.
    pub fn age_micros(&self) -> u64 {
        self.now.since(BEGINNING).as_micros() as u64
    }

    /// The life of a node's running process.
    pub fn life(&self, node: usize) -> Option<u64> {
        self.nodes[node].process.as_ref().map(|process| process.life)
    }

    /// A node's place in `nodes`.
    pub fn position(&self, id: NodeId) -> usize {
        (id.0 - self.nodes[0].id.0) as usize
    }

    /// Adds an event of a node to the trace: in numbers for the hash, in words for the reader.
    pub fn note(&mut self, node: usize, what: [u64; 3], text: impl FnOnce() -> String) {
        let what = [what[0] << 8 | node as u64, what[1], what[2]];
        let (id, age) = (self.nodes[node].id, self.age_micros());
        if let Some(recording) = &mut self.recording {
            recording.incident(age, node, text());
            return self.trace.note(age, what, String::new);
        }
        match &self.membership {
            None => self.trace.note(age, what, || format!("{id} {}", text())),
            Some(it) => self.trace.note(age, what, || format!("{}/{id} {}", it.place, text())),
        }
    }

    /// Records a node's role, term and commit index, if a diagram wants them.
    pub fn record_status(&mut self, node: usize) {
        let age = self.age_micros();
        let Some(recording) = &mut self.recording else { return };
        let status = self.nodes[node].process.as_ref().map(|p| p.shell.replica().status());
        recording.status(age, node, status.as_ref());
    }

    /// Reports a broken invariant. Only the first one counts: the others may follow from it.
    pub fn fail(&mut self, invariant: &'static str, how: String) {
        self.failure.get_or_insert((invariant, how));
    }

    /// The nodes that have a process.
    pub fn running(&self) -> BTreeSet<usize> {
        (0..self.nodes.len()).filter(|&node| self.nodes[node].process.is_some()).collect()
    }
}

/// A monotonic clock that runs too fast by `rate_ppm` millionths, at the true time `now`.
pub fn local(now: Now, rate_ppm: i64) -> Now {
    let rate = 1_000_000 + i128::from(rate_ppm);
    Now((i128::from(now.0) * rate / 1_000_000) as u64)
}
