//! One running node: the real shell, store, failure detector and client loops, with the queues and
//! timers of its threads.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::{Index, Level, NodeId, Proposal, Publication};
use nodesync_protocol::{Job, JobEnd};
use nodesync_raft::replica::detector::FailureDetector;
use nodesync_raft::replica::{Input, Recovered, Replica, Settings};
use nodesync_script_runs::{LONG_RUNNERS, LongRunEnd, LongRunner, Scripts, UserId};
use nodesync_service::{
    ApplyWork, CommandClassifier, Delegate, DuplicateFilter, ErrorCounts, Evictor, Feed,
    ParkedReads, RedisReplicas, ReplyTo, Request, RequestHandle, Shell, Subscriptions, Sweeper,
    Ticket, WaitingForReplicas, WaitingPops,
};
use nodesync_store::{DefragCursor, DefragSchedule, StoreMemory, Writer};

use super::archive::ArchiveThreads;
use super::call_reader::CallReader;
use super::client_loop::{ClientLoops, LoopInbox};
use super::gauge::SimGauge;
use super::membership::GroupThread;
use super::message_paths::Published;
use super::residency::ColdWork;
use super::search::SearchThreads;
use super::sleepers::Woken;
use super::source::FollowThread;
use super::storage::Storage;
use super::uploads::UploadQueue;
use crate::plan::Plan;

/// A proposal under way, and the time until which somebody waits for it.
pub type SweepRequest = (RequestHandle, Now);

/// The thread of a node while a slow script computes.
#[derive(Debug, Default)]
pub struct SlowRound {
    /// The end of the round, on the node's clock.
    pub until: Now,
    /// The requests that the thread makes then.
    pub requests: Vec<(Request, ReplyTo)>,
    /// The handles of such requests, by their tickets, until their answers come.
    pub handles: BTreeMap<Ticket, RequestHandle>,
    /// True if the round never ends, because a script has killed the process.
    pub has_crashed: bool,
}

/// The threads of a node for the slow scripts of users.
#[derive(Default)]
pub struct LongThreads {
    pub runners: [LongRunner; LONG_RUNNERS],
    /// The results of their runs, each with the time at which its run ends.
    pub ends: Vec<(Now, LongRunEnd)>,
}

impl fmt::Debug for LongThreads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} long runs", self.ends.len())
    }
}

/// The proposals that followers have delegated, on their way to the thread that runs scripts.
#[derive(Debug, Default)]
pub struct DelegatedInbox(pub parking_lot::Mutex<Vec<(Now, Proposal)>>);

impl Delegate for DelegatedInbox {
    fn accept(&self, arrived: Now, proposal: Proposal) {
        self.0.lock().push((arrived, proposal));
    }
}

/// One running node.
#[derive(Debug)]
pub struct Process {
    /// Names the process among all of its node; equal to its boot number.
    pub life: u64,
    pub shell: Shell,
    pub writer: Writer,
    /// The latest changes of its keys.
    pub feed: Feed,
    /// The memory that changes of libraries have taken in that feed.
    pub feed_library_bytes: usize,
    pub redis_replicas: RefCell<RedisReplicas>,
    /// The index at which its feed began, as a rule that of a snapshot: it knows no change before.
    pub snapshot: Index,
    pub detector: FailureDetector,
    /// The replica's peers that the detector watches.
    pub peers_revision: u64,
    /// The queue of the apply thread.
    pub apply_queue: VecDeque<ApplyWork>,
    pub apply_is_busy: bool,
    /// True while a script has stopped the apply thread.
    pub apply_is_stalled: bool,
    pub cold: ColdWork,
    pub defrag_schedule: DefragSchedule,
    /// The position of the cycle of defragmentation that runs.
    pub defrag_cursor: Option<DefragCursor>,
    pub parked_reads: ParkedReads,
    /// The loops that serve its clients. If each client has a thread, one loop for each client.
    pub loops: ClientLoops,
    /// The connections that wait for [`Signal::Progress`](nodesync_service::Signal::Progress).
    pub awaiting_progress: RefCell<BTreeSet<usize>>,
    /// The connections that wait in WAIT or WAITAOF.
    pub awaiting_replicas: RefCell<WaitingForReplicas<usize>>,
    pub woken: Woken,
    pub gauge: SimGauge,
    /// The connections that wait for elements.
    pub pops: RefCell<WaitingPops<usize>>,
    /// The answers for them.
    pub pop_inbox: Arc<LoopInbox>,
    /// The time at which it looks whether it can pop for them.
    pub pops_at: Option<Now>,
    /// The jobs of its connections, …
    pub scripts: RefCell<Scripts<usize>>,
    /// … the answers for them, …
    pub script_inbox: Arc<LoopInbox>,
    /// The rounds of followers for that thread.
    pub delegated_rounds: Arc<DelegatedInbox>,
    /// … the time at which their thread wakes up, …
    pub scripts_at: Option<Now>,
    /// … and their ends, until the connections take them.
    pub job_ends: RefCell<Vec<(usize, JobEnd)>>,
    pub slow_round: SlowRound,
    pub long_threads: LongThreads,
    /// True if each connection counts as a user of scripts.
    has_script_users: bool,
    pub search: RefCell<SearchThreads>,
    /// Its thread for groups, if there are several.
    pub groups: Option<Box<GroupThread>>,
    /// Its thread for the source, while it leads a cluster that follows one.
    pub follow: Option<FollowThread>,
    /// Its threads for the archive, once it knows the cluster's id.
    pub archive: Option<Box<ArchiveThreads>>,
    pub call_reader: CallReader,
    pub uploads: UploadQueue,
    pub sweeper: Sweeper,
    /// True while the sweep thread gets no processor.
    pub is_sweep_stalled: bool,
    pub evictor: Evictor,
    /// A copy of [`Plan::tombstone_weight`].
    pub tombstone_weight: u64,
    /// The proposal of the sweeper or of the evictor.
    pub sweep: Option<SweepRequest>,
    /// The changes of members for which an operator waits here.
    pub changes: Vec<SweepRequest>,
    /// The times for which an event is scheduled: heartbeat, election, drain, detector.
    pub timers: [Option<Now>; 4],
    /// Peers for which a pull is scheduled.
    pub pulls: BTreeSet<usize>,
    /// What its talkers listen to, by their place in the audience.
    pub subscriptions: Subscriptions<usize>,
    /// The errors that its clients have got.
    pub errors: RefCell<ErrorCounts>,
    /// The publications of its peers.
    pub heard: DuplicateFilter,
    /// The number of its own publications.
    pub published: u64,
    /// The messages of its own clients and their scripts, until a check takes them.
    pub own_messages: RefCell<Vec<Publication>>,
    /// The messages that have yet to start on their paths to the listeners of pipelines.
    pub new_messages: RefCell<Vec<Published>>,
    pub storage: Storage,
    pub stopping: bool,
    /// The time at which the latest news reaches the detector thread.
    pub detector_news_at: Now,
    /// The first and last index of the log that it found at its start.
    pub found: (Index, Index),
    /// True once it answers clients from its own state.
    pub serves: bool,
    /// The mutant that does not wait until it may.
    pub is_hasty: bool,
}

/// Asks a writer for all that the checks need.
fn prepare_writer(writer: &mut Writer, plan: &Plan) {
    writer.want_changes(true);
    // Also before a replica has come: the changes of all nodes are compared.
    writer.want_deltas(true);
    writer.want_filled(true);
    writer.audit_installs();
    if plan.has_searchers() {
        writer.store().indexes().shorten_turns();
    }
    writer.derive_indexes();
}

impl Process {
    /// Gives the job of a connection to the thread that runs scripts.
    pub fn submit_job(&self, now: Now, connection: usize, job: Box<Job>) {
        let mut scripts = self.scripts.borrow_mut();
        if self.has_script_users {
            scripts.submit_as(now, UserId::of(&connection.to_string()), connection, job);
        } else {
            scripts.submit(now, connection, job);
        }
    }

    /// A process that begins at `now` with the content of its disk.
    pub fn new(
        now: Now,
        settings: Settings,
        recovered: Recovered,
        mut writer: Writer,
        plan: &Plan,
        rng: Rng,
    ) -> Process {
        let peers: Vec<_> = settings.peers().collect();
        let detector = FailureDetector::new(now, settings.election_timeout, peers);
        let (snapshot, life) = (recovered.snapshot.index, settings.boot);
        let replication_seed = u64::from(settings.id.0) << 32 | life;
        let last = recovered.last_index();
        prepare_writer(&mut writer, plan);
        let replica = Replica::new(now, settings, recovered, rng, &CommandClassifier);
        let mut shell = Shell::new(replica, writer.store());
        let delegated_rounds = Arc::<DelegatedInbox>::default();
        shell.set_delegate(Arc::clone(&delegated_rounds) as _);
        Process {
            life,
            shell,
            delegated_rounds,
            loops: ClientLoops::new(plan),
            feed: Feed::of(plan.feed_bytes_max, &writer),
            feed_library_bytes: 0,
            redis_replicas: RefCell::new(RedisReplicas::new(replication_seed)),
            writer,
            snapshot,
            detector,
            peers_revision: 0,
            apply_queue: VecDeque::new(),
            apply_is_busy: false,
            apply_is_stalled: false,
            cold: ColdWork::default(),
            defrag_schedule: DefragSchedule::default(),
            defrag_cursor: None,
            parked_reads: ParkedReads::default(),
            awaiting_progress: RefCell::default(),
            awaiting_replicas: RefCell::default(),
            woken: Woken::default(),
            gauge: SimGauge::default(),
            pops: RefCell::default(),
            pop_inbox: Arc::default(),
            pops_at: None,
            scripts: RefCell::new(Scripts::new(plan.request_timeout)),
            script_inbox: Arc::default(),
            scripts_at: None,
            slow_round: SlowRound::default(),
            long_threads: LongThreads::default(),
            has_script_users: plan.has_script_users,
            job_ends: RefCell::default(),
            search: RefCell::default(),
            groups: None,
            follow: None,
            archive: None,
            call_reader: CallReader::default(),
            uploads: UploadQueue::new(now),
            sweeper: Sweeper::default(),
            evictor: Evictor::new(None, Rng::new(life)),
            tombstone_weight: plan.tombstone_weight,
            sweep: None,
            is_sweep_stalled: false,
            changes: Vec::new(),
            timers: [None; 4],
            pulls: BTreeSet::new(),
            subscriptions: Subscriptions::default(),
            errors: RefCell::default(),
            heard: DuplicateFilter::default(),
            published: 0,
            own_messages: RefCell::default(),
            new_messages: RefCell::default(),
            storage: Storage::default(),
            stopping: false,
            detector_news_at: Now(0),
            found: (snapshot + 1, last),
            serves: false,
            is_hasty: false,
        }
    }

    /// Measures the memory of its store for the replica.
    pub fn measure_store(&self) -> Input {
        let StoreMemory { bytes, data, indexes, evictable, applied } =
            self.writer.store().measure();
        let mut tombstones = self.writer.store().tombstone_memory();
        tombstones.bytes *= self.tombstone_weight;
        let copy_reserve = self.writer.store().copy_reserve();
        let tier = self.writer.store().measure_tier(bytes - data);
        Input::StoreMeasured {
            bytes,
            data,
            indexes,
            index_window: self.writer.store().index_write_window().map(|window| window.bytes),
            tombstones,
            copy_reserve,
            tier,
            evictable,
            applied,
        }
    }

    /// The state whose change in a turn wakes [`Process::awaiting_progress`], if any client waits.
    pub fn awaited_state(&self) -> Option<(Option<NodeId>, Level, bool, Option<Index>)> {
        let replica = self.shell.replica();
        let level = replica.committed_members().level();
        let state = || (replica.leader(), level, replica.awaits_level(), self.awaited());
        (!self.awaiting_progress.borrow().is_empty()).then(state)
    }

    /// The index that its store must reach before it serves, see
    /// [`NodeState::awaited`](nodesync_service::NodeState::awaited).
    pub fn awaited(&self) -> Option<Index> {
        // A new group serves nothing until it has the layout and the users of its cluster.
        let extends = self.groups.as_ref().is_some_and(|thread| thread.extends);
        if extends && !self.writer.store().has_groups() {
            return Some(1);
        }
        let awaited = self.shell.replica().awaited();
        let is_early = !self.serves && !self.is_hasty && self.writer.applied().index < awaited;
        is_early.then_some(awaited)
    }
}
