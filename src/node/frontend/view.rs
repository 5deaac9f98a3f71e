//! A client's connection is a state machine without I/O, which reaches its node only through the
//! traits of `nodesync_service`. [`ClientView`] implements them for a real node. Most methods only
//! forward to a part of the node: the store, the client's record, or the *core* (the Raft replica
//! behind its lock, with the clients that wait for it).
//!
//! A *turn* is one pass of an event loop over its ready clients. A *run* is a batch of pipelined
//! commands of one kind. A `Job` is a client's work for the script thread.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::{Duration, Instant};

use nodesync_base::clock::Now;
use nodesync_base::types::{
    Index, Key, Level, MemberChange, NodeId, Outcome, Rejected, UnixTime, Version,
};
use nodesync_commands::{Command, GroupConsumer};
use nodesync_protocol::{
    BlockingPop, CommandStats, Job, JobEnd, MigrateRequest, NodeRequest, Profile, Push, Reply,
    RunKeys, SubscriptionChange, UnblockMode,
};
use nodesync_raft::replica::{Input, Status};
use nodesync_service::{
    Administration, AwaitedEntry, BlockedId, BlockingPops, CancelToken, ChangeSource, Compacted,
    FeedPage, KeyTracking, Monitoring, NodeCommands, NodeState, PopState, RedisReplicas,
    ReplicaEvent, RunKind, SearchEnd, SearchJob, Signal, StoreReads, Throttling, WakeUps,
    WorkPermit,
};
use nodesync_store::{Merges, ReaderJob, Store};

use crate::clients::registry::ConnectedClient;
use crate::search::queries;
use crate::server_commands::{self, members, migrate, sentinel};
use crate::state::pubsub;
use crate::state::script_thread::JobOwner;
use crate::state::shared::Shared;
use crate::threading::waker::waker;

/// The time on both clocks at the beginning of a loop's turn. All clients of the turn share it,
/// because reading the clocks costs as much as looking up a key.
#[derive(Clone, Copy)]
pub struct TurnTime {
    /// The time on the node's monotonic clock.
    pub now: Now,
    /// The same time.
    pub instant: Instant,
    wall: UnixTime,
    /// True if many clients share the turn: see [`NodeState::is_in_crowd`].
    pub has_crowd: bool,
}

impl TurnTime {
    /// The time of a turn that begins now.
    pub fn begin(shared: &Shared) -> TurnTime {
        let (now, wall) = (shared.clock.now(), shared.core.time());
        TurnTime { now, instant: shared.clock.instant(now), wall, has_crowd: false }
    }
}

/// The node as one client sees it.
pub struct ClientView<'a> {
    /// The node.
    pub shared: &'a Shared,
    /// The client.
    pub client: &'a Arc<ConnectedClient>,
    /// The beginning of this turn.
    pub turn: TurnTime,
}

impl NodeState for ClientView<'_> {
    fn now(&self) -> Now {
        self.shared.clock.now()
    }

    fn clock(&self) -> UnixTime {
        self.turn.wall
    }

    fn turn(&self) -> Now {
        self.turn.now
    }

    fn leader(&self) -> Option<NodeId> {
        self.shared.core.leader()
    }

    fn cluster_id(&self) -> Option<u64> {
        self.shared.core.greeting().founding.map(|founding| founding.id)
    }

    fn status(&self) -> Status {
        self.shared.core.status()
    }

    fn is_standby(&self) -> bool {
        self.shared.core.is_standby()
    }

    fn level(&self) -> Level {
        self.shared.core.level()
    }

    fn awaits_level(&self) -> bool {
        self.shared.core.awaits_level()
    }

    fn awaited(&self) -> Option<Index> {
        // A group that has yet to enter the cluster that it extends (`--extend`) serves nothing.
        // Any index will do: the entry that brings the layout (which group owns which slots) is not
        // known.
        self.shared.is_outside().then_some(1).or_else(|| self.shared.core.awaited())
    }

    fn admit_merges(&self, newest: Version, len: usize) -> Result<(), Rejected> {
        self.shared.core.admit_merges(newest, len)
    }

    fn is_stopping(&self) -> bool {
        self.shared.stop.wait_for(Duration::ZERO)
    }

    fn is_in_crowd(&self) -> bool {
        self.turn.has_crowd
    }
}

impl StoreReads for ClientView<'_> {
    fn read(&self, command: &Command<'_>, is_local: bool, clock: UnixTime) -> Outcome {
        self.shared.store.view(is_local, clock).read(command)
    }

    fn store(&self) -> &Store {
        &self.shared.store
    }

    fn submit_read(&self, job: ReaderJob) {
        let client = Arc::clone(self.client);
        self.shared.readers.stage(job, Box::new(move || client.wake()));
        // An event loop wakes the reader threads itself, once for many clients.
        if !self.client.is_on_loop() {
            self.shared.readers.call();
        }
    }

    fn undrained(&self, commands: &[u8]) -> Merges {
        self.shared.store.overlays().undrained(commands)
    }

    fn changes(&self, since: Option<Index>, count: usize) -> Option<Result<FeedPage, Compacted>> {
        self.shared.feed.page(since, count)
    }

    fn replica_changes(
        &self,
        since: Option<Index>,
        count: usize,
    ) -> Option<Result<FeedPage, Compacted>> {
        self.shared.feed.replica_page(since, count)
    }
}

impl NodeCommands for ClientView<'_> {
    fn answer(&self, profile: &Profile, request: &NodeRequest) -> Reply {
        // Publish the client's state first, so that CLIENT LIST includes this very command.
        self.client.publish(Instant::now(), profile);
        server_commands::answer(self.shared, self.client, request)
    }

    fn listen(&self, listening: &SubscriptionChange, say: &mut dyn FnMut(&Push)) {
        self.shared.pubsub.listen(self.client, listening, &self.shared.clients.memory);
        if listening.ends_tracking {
            self.shared.core.caches.track(self.client, None, None);
        }
        // The first messages of a topic must come after the reply that confirms the subscription.
        if !listening.begins {
            self.client.pushes.take(|push| {
                say(push);
                true
            });
        }
    }

    fn redis_replicas<T>(&self, act: impl FnOnce(&mut RedisReplicas) -> T) -> T {
        let (result, news) = self.shared.feed.update_replicas(act);
        let ip = self.client.address.ip();
        match news {
            None => {}
            Some(ReplicaEvent::Copied) => {
                log::info!(target: "NodeSync", "The Redis replica at {ip} gets a full copy");
            }
            Some(ReplicaEvent::Resumed) => {
                log::info!(target: "NodeSync", "The Redis replica at {ip} resumes");
            }
            Some(ReplicaEvent::Failed(reason)) => {
                self.shared
                    .log_limiter
                    .warn(&format!("No link to the Redis replica at {ip}: {reason}"));
            }
        }
        result
    }

    fn submit(&self, job: Box<Job>) {
        self.shared.scripts.submit(self.now(), JobOwner::Client(Arc::clone(self.client)), job);
    }

    fn job_end(&self) -> Option<JobEnd> {
        self.client.job_ends.lock().pop_front()
    }

    fn search(&self, job: SearchJob) {
        queries::submit(self.shared, JobOwner::Client(Arc::clone(self.client)), job);
    }

    fn search_end(&self) -> Option<SearchEnd> {
        self.client.search_end.lock().take().map(|end| *end)
    }
}

impl BlockingPops for ClientView<'_> {
    fn has_blocked_clients(&self, keys: &[Key]) -> bool {
        self.shared.core.pops.has_blocked_clients(keys)
    }

    fn block_on_keys(&self, pop: &Arc<BlockingPop>, must_ask: bool) -> BlockedId {
        self.client.block();
        let Shared { core, store, .. } = self.shared;
        core.pops.block_on_keys(self.client, pop, must_ask, store, self.turn.wall)
    }

    fn pop_state(&self, id: BlockedId, is_over: bool) -> PopState {
        self.shared.core.pops.state(id, is_over)
    }

    fn leave_queues(&self, id: BlockedId) {
        self.shared.core.pops.leave(id);
    }

    fn note_empty_poll(&self, key: &[u8], consumer: GroupConsumer<'_>) {
        self.shared.core.pops.note_empty_poll(key, consumer);
    }
}

impl WakeUps for ClientView<'_> {
    fn wake_at(&self, signal: &Signal) {
        // Only blocking commands count as blocked, and CLIENT UNBLOCK ends no other wait.
        if matches!(signal, Signal::Change | Signal::Replicas(_)) {
            self.client.block();
        }
        self.shared.core.waits.add(self.client, signal);
        if let Signal::Replicas(wait) = signal
            && let Some(index) = wait.index_to_apply()
        {
            self.shared.core.step([Input::AwaitApplied(index)]);
        }
    }

    fn waker(&self) -> Waker {
        let client = Arc::clone(self.client);
        waker(move || client.wake())
    }

    fn end_wait(&self) {
        self.client.end_block();
        self.shared.core.waits.remove(self.client);
    }

    fn unblocked(&self) -> Option<UnblockMode> {
        self.client.unblocked()
    }
}

impl Throttling for ClientView<'_> {
    fn work_permit(&self) -> Option<WorkPermit> {
        self.shared.core.waits.permit().map(|permit| Arc::new(permit) as WorkPermit)
    }

    fn may_overlap_more(&self, own_bytes: usize) -> bool {
        self.shared.clients.memory.may_overlap_more(own_bytes)
    }

    fn growth_refusal(&self) -> Option<Rejected> {
        self.shared.core.growth_refusal()
    }
}

impl Administration for ClientView<'_> {
    fn change_members(&self, change: &MemberChange) -> Option<Reply> {
        members::change_members(self.shared, change)
    }

    fn migrate(&self, migration: &Arc<MigrateRequest>) -> Option<Reply> {
        migrate::migrate(self.shared, self.client, migration)
    }

    fn paused_until(&self, is_write: impl Fn() -> bool) -> Option<Now> {
        let holds = || self.shared.clients.pause.holds(|| self.now(), &is_write);
        if holds().is_some() {
            self.client.set_paused(true);
            // The thread that ends the pause wakes only clients with this flag. So check the pause
            // again after setting the flag.
            if let Some(until) = holds() {
                return Some(until);
            }
        }
        self.client.set_paused(false);
        None
    }

    fn has_closed_itself(&self) -> bool {
        self.client.closes_itself.load(Ordering::Relaxed)
    }

    fn has_hung_up(&self) -> bool {
        self.client.is_cancelled()
    }

    fn must_rediscover(&self, profile: &Profile) -> bool {
        sentinel::must_rediscover(self.shared, self.client, profile)
    }
}

impl KeyTracking for ClientView<'_> {
    fn track(&self, run: &RunKeys) {
        self.shared.core.caches.note(self.client, run);
    }

    fn end_tracked_writes(&self, run: u64, own: &[ChangeSource]) {
        self.shared.core.caches.end_writes(self.client, run, own);
    }

    fn invalidate(&self, keys: &[Key]) {
        self.shared.core.caches.changed(keys, ChangeSource::Other);
    }

    #[inline]
    fn pushed_bytes(&self) -> usize {
        self.client.pushes.bytes()
    }

    fn take_pushes(&self, say: &mut dyn FnMut(&Push) -> bool) {
        self.client.pushes.take(say);
    }
}

impl Monitoring for ClientView<'_> {
    fn is_monitored(&self) -> bool {
        self.shared.pubsub.is_monitored()
    }

    fn counts_keys(&self) -> bool {
        self.shared.statistics.hot_keys.is_on()
    }

    fn count(&self, kind: RunKind) {
        let clients = &self.shared.clients;
        let counter = match kind {
            RunKind::Write => &clients.writes,
            RunKind::Read => &clients.reads,
            RunKind::Stamp => &clients.stamps,
            RunKind::LocalRead => &clients.local_reads,
            RunKind::Script => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    fn count_answered(
        &self,
        profile: &Profile,
        answered: &CommandStats,
        awaited: Option<AwaitedEntry>,
    ) {
        self.shared.statistics.record(answered);
        if !answered.slow.is_empty() {
            let stops = awaited.and_then(|awaited| self.shared.core.timeline.stops(awaited));
            let address = self.client.peer_address();
            self.shared.executions.log_calls(&answered.slow, &address, &profile.name, stops);
        }
        if !answered.shown.is_empty() {
            let path = self.client.unix_path().map(|path| format!("unix:{path}"));
            let address = path.unwrap_or_else(|| self.client.peer_address());
            pubsub::show(self.shared, Some(&address), &answered.shown);
        }
    }

    fn rest(&self, profile: &Profile) {
        self.client.publish(self.turn.instant, profile);
    }

    fn count_refused_for_memory(&self, commands: u64) {
        self.shared.clients.refused_for_memory.fetch_add(commands, Ordering::Relaxed);
    }

    fn note_wrong_password(&self) {
        self.shared.note_wrong_password(self.client.address.ip());
    }
}
