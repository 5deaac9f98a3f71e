//! The server's end of client connections: a real [`Connection`] for each. Bytes arrive late and in
//! pieces, and some clients take their replies slowly. `loops` gives each connection its turns.

use std::cell::{Cell, LazyCell, RefCell};
use std::sync::Arc;

use nodesync_base::clock::Now;
use nodesync_base::types::{
    Index, Key, Level, NodeId, Outcome, Rejected, UnixTime, Version, Write,
};
use nodesync_base::values::cold;
use nodesync_commands::{Command, Get, GroupConsumer, IncrBy};
use nodesync_protocol::{
    AccessControl, BlockingPop, Job, JobEnd, Limits, NodeRequest, Parameters, Profile, Push, Reply,
    ServerInfo, SubscriptionChange,
};
use nodesync_raft::replica::{Input, Status};
use nodesync_service::{
    BlockedId, BlockingPops, ClientAnswer, Compacted, Connection, FeedPage, InFlight, LoopClient,
    Next, NodeCommands, NodeState, PopState, RedisReplicas, Request, Requester, SearchEnd,
    SearchJob, StoreReads,
};
use nodesync_store::{Merges, ReaderJob, Store};

use super::handle::Node;
use super::threads::Threads;
use crate::mutant::Mutant;
use crate::plan::Plan;
use crate::scheduler::short_delay;
use crate::state::audience::Talk;
use crate::state::message_paths::Published;
use crate::state::node::SimNode;
use crate::state::sleepers::Woken;
use crate::state::{Process, ReadOwner, SimConnection, SimEvent, WaitsFor};

/// The time-out of an upload. That of other requests may end before a ticket is announced.
const UPLOAD_TIMEOUT_HEARTBEATS: u32 = 50;

/// A connection's view of its node. It remembers local reads, which the checks look at afterwards.
/// `left_out.rs` has the jobs of a node that it does not simulate.
pub struct RecordingView<'a> {
    /// The node's monotonic clock and its wall clock.
    now: Now,
    clock: UnixTime,
    pub process: &'a Process,
    store: &'a Store,
    /// The connection, by which the node finds a client that waits for an element.
    pub connection: usize,
    /// The keys that were read locally, and the results.
    local_reads: RefCell<Vec<(Key, Outcome)>>,
    /// The key that an eventual session increments.
    incremented: Cell<Option<Key>>,
    /// The index that a WAIT wants the other members to apply.
    pub awaited_index: Cell<Option<Index>>,
    /// True after an empty poll, whose time the thread for pops must log.
    has_polled: Cell<bool>,
    /// What the client publishes and listens to.
    pub talk: RefCell<Vec<Talk>>,
    /// The jobs for readers. Without a list they run at once.
    reads: Option<RefCell<Vec<ReaderJob>>>,
    /// The wake-ups of a client whose connection the node does not know.
    pub woken: LazyCell<Woken>,
}

impl<'a> RecordingView<'a> {
    /// A view at these moments of the node's two clocks.
    pub fn new(
        (now, wall): (Now, u64),
        process: &'a Process,
        store: &'a Store,
    ) -> RecordingView<'a> {
        let clock = UnixTime(wall / 1000);
        RecordingView {
            now,
            clock,
            process,
            store,
            connection: Default::default(),
            local_reads: Default::default(),
            incremented: Default::default(),
            awaited_index: Default::default(),
            has_polled: Default::default(),
            talk: Default::default(),
            reads: None,
            woken: LazyCell::default(),
        }
    }

    /// The view of a connection, whose cold reads take time.
    fn of_connection(self, connection: usize) -> RecordingView<'a> {
        RecordingView { connection, reads: Some(RefCell::default()), ..self }
    }

    /// True for a view that [`of_connection`](Self::of_connection) has made.
    pub fn has_connection(&self) -> bool {
        self.reads.is_some()
    }
}

impl NodeState for RecordingView<'_> {
    fn now(&self) -> Now {
        self.now
    }

    fn clock(&self) -> UnixTime {
        self.clock
    }

    /// A turn takes no virtual time.
    fn turn(&self) -> Now {
        self.now
    }

    fn leader(&self) -> Option<NodeId> {
        self.process.shell.replica().leader()
    }

    fn cluster_id(&self) -> Option<u64> {
        self.process.shell.replica().greeting().founding.map(|founding| founding.id)
    }

    fn status(&self) -> Status {
        self.process.shell.replica().status()
    }

    fn is_standby(&self) -> bool {
        self.process.shell.is_standby()
    }

    fn level(&self) -> Level {
        self.process.shell.replica().committed_members().level()
    }

    fn awaits_level(&self) -> bool {
        self.process.shell.replica().awaits_level()
    }

    fn awaited(&self) -> Option<Index> {
        self.process.awaited()
    }

    fn admit_merges(&self, newest: Version, len: usize) -> Result<(), Rejected> {
        self.process.shell.admit_merges(self.now, newest, len)
    }

    fn is_stopping(&self) -> bool {
        self.process.stopping
    }

    /// Virtual time has no cache misses. So a client never yields its turn for a common prefetch,
    /// as the clients of a server's crowded loop do before an eventual read.
    fn is_in_crowd(&self) -> bool {
        false
    }
}

impl StoreReads for RecordingView<'_> {
    fn read(&self, command: &Command<'_>, is_local: bool, clock: UnixTime) -> Outcome {
        let outcome = self.store.view(is_local, clock).read(command);
        if is_local
            && let Command::Get(Get { key }) = command
            && !cold::has_declined()
        {
            self.local_reads.borrow_mut().push(((*key).into(), outcome.clone()));
        }
        outcome
    }

    fn store(&self) -> &Store {
        self.store
    }

    fn submit_read(&self, job: ReaderJob) {
        match &self.reads {
            Some(reads) => reads.borrow_mut().push(job),
            None => _ = job.run(self.store),
        }
    }

    fn undrained(&self, commands: &[u8]) -> Merges {
        if let Some(Command::IncrBy(IncrBy { key, .. })) =
            Command::decode_all(commands).find_map(Result::ok)
        {
            self.incremented.set(Some(key.into()));
        }
        self.store.overlays().undrained(commands)
    }

    fn changes(&self, since: Option<Index>, count: usize) -> Option<Result<FeedPage, Compacted>> {
        Some(self.process.feed.page(since, count))
    }

    fn replica_changes(
        &self,
        since: Option<Index>,
        count: usize,
    ) -> Option<Result<FeedPage, Compacted>> {
        Some(self.process.feed.replica_page(since, count))
    }
}

impl NodeCommands for RecordingView<'_> {
    /// No client makes another request: an error would show up as an unexpected reply.
    fn answer(&self, _: &Profile, request: &NodeRequest) -> Reply {
        let publication = match request {
            NodeRequest::Publish(publication) => publication,
            // The connection itself writes a change of the eviction policies to the log.
            NodeRequest::Configure(_) => return Reply::OK,
            // Tracking changes the way of writes to the log. No client listens for invalidations.
            NodeRequest::Track(_) | NodeRequest::TrackAhead(_) | NodeRequest::EndFormerTracking => {
                return Reply::OK;
            }
            // `rdb` has tests of its own for the bytes of a copy.
            NodeRequest::Rdb(_) => {
                let index = self.process.writer.applied().index.cast_signed();
                return Reply::Array(vec![Reply::Integer(index), Reply::Integer(0)]);
            }
            _ => return Reply::Error(format!("{request:?}").into()),
        };
        self.talk.borrow_mut().push(Talk::Publish(publication.clone()));
        self.process.own_messages.borrow_mut().push(publication.clone());
        self.process.new_messages.borrow_mut().push(Published::Direct(publication.clone()));
        Reply::Integer(0)
    }

    fn listen(&self, listening: &SubscriptionChange, _: &mut dyn FnMut(&Push)) {
        self.talk.borrow_mut().push(Talk::Listen(listening.clone()));
    }

    fn redis_replicas<T>(&self, act: impl FnOnce(&mut RedisReplicas) -> T) -> T {
        act(&mut self.process.redis_replicas.borrow_mut())
    }

    fn submit(&self, job: Box<Job>) {
        self.process.submit_job(self.now, self.connection, job);
    }

    fn job_end(&self) -> Option<JobEnd> {
        let mut ends = self.process.job_ends.borrow_mut();
        let oldest = ends.iter().position(|(connection, _)| *connection == self.connection)?;
        Some(ends.remove(oldest).1)
    }

    fn search(&self, job: SearchJob) {
        self.process.search.borrow_mut().jobs.push((self.now, self.connection, job));
    }

    fn search_end(&self) -> Option<SearchEnd> {
        self.process.search.borrow_mut().ends.remove(&self.connection)
    }
}

impl BlockingPops for RecordingView<'_> {
    fn has_blocked_clients(&self, keys: &[Key]) -> bool {
        self.process.pops.borrow().has_blocked_clients(keys)
    }

    fn block_on_keys(&self, pop: &Arc<BlockingPop>, must_ask: bool) -> BlockedId {
        let mut pops = self.process.pops.borrow_mut();
        let id = pops.join(self.now, self.connection, Arc::clone(pop), must_ask);
        pops.look_after_join(self.now, self.store(), self.clock(), pop);
        id
    }

    fn pop_state(&self, id: BlockedId, is_over: bool) -> PopState {
        self.process.pops.borrow_mut().state(id, is_over)
    }

    fn leave_queues(&self, id: BlockedId) {
        self.process.pops.borrow_mut().leave(id);
    }

    fn note_empty_poll(&self, key: &[u8], consumer: GroupConsumer<'_>) {
        self.process.pops.borrow_mut().note_empty_poll(self.now, key, consumer);
        self.has_polled.set(true);
    }
}

/// Runs the work of a client loop, which must not read the disk.
fn on_loop<T>(work: impl FnOnce() -> T) -> T {
    let _rule = cold::forbid_reads();
    work()
}

/// Lets a connection go on until it has to wait, and returns its output.
pub fn converse(connection: &mut Connection, view: &RecordingView<'_>) -> Vec<u8> {
    let mut output = Vec::new();
    while let Next::Flush | Next::Yield = connection.next(view) {
        output.append(&mut connection.output().take());
    }
    output.append(&mut connection.output().take());
    output
}

/// Lets the connection of a replica go on until it has to wait, and returns its output; `None` if
/// it closes. It gets its ReadIndex at once: the checks hold for a copy of any age.
pub fn feed_replica(connection: &mut Connection, view: &RecordingView<'_>) -> Option<Vec<u8>> {
    let mut output = Vec::new();
    loop {
        let next = connection.next(view);
        output.append(&mut connection.output().take());
        match next {
            Next::Ask(_) => connection.complete(view, ClientAnswer::MayRead),
            Next::Flush | Next::Yield => {}
            Next::Close => return None,
            // A resumed stream skips the pages that the replica has, and wakes itself after each.
            Next::Read if output.is_empty() && !view.woken.take().is_empty() => {}
            _ => return Some(output),
        }
    }
}

/// The facts and limits that all connections of a node share.
pub fn server_info(node: NodeId, limits: &Limits) -> Arc<ServerInfo> {
    Arc::new(ServerInfo { limits: limits.clone(), ..ServerInfo::new(node, "simulated") })
}

/// Turns keyspace notifications on, if the node `notifies`.
pub fn with_notifications(info: Arc<ServerInfo>, notifies: bool) -> Arc<ServerInfo> {
    if notifies {
        info.config.change([("notify-keyspace-events", "AE".to_owned())]);
    }
    info
}

/// The server's end of the new connection `number`. `None` if no process runs on the machine.
pub fn accept(
    machine: &mut SimNode,
    number: usize,
    client: usize,
    is_uploader: bool,
    plan: &Plan,
    now: Now,
) -> Option<SimConnection> {
    let node = machine.position();
    let process = machine.process.as_ref()?;
    let life = process.life;
    let limits = if is_uploader { &process.uploads.limits } else { &plan.limits };
    let upload_timeout = plan.settings.heartbeat_interval * UPLOAD_TIMEOUT_HEARTBEATS;
    let timeout = if is_uploader { upload_timeout } else { plan.request_timeout };
    let mut info = server_info(machine.id, limits);
    let store = process.writer.store();
    Arc::make_mut(&mut info).access =
        AccessControl::new(store.users().clone(), store.metadata().shared_catalog());
    Arc::make_mut(&mut info).config = Parameters::default().with_quotas(store.quotas());
    if plan.connections_share_pool {
        Arc::make_mut(&mut info).limits.working_memory = Arc::clone(store.working_memory());
    }
    let info = with_notifications(info, plan.notifying_node == Some(node));
    let connection = Connection::new(number as u64, info, timeout);
    Some(SimConnection {
        client,
        node,
        life,
        client_loop: machine.loop_for(number, plan),
        connection: Some(Box::new(connection)),
        waits_for: WaitsFor::Bytes,
        inbox: Vec::new(),
        latest: [now; 2],
        incremented: None,
        left: Vec::new(),
    })
}

impl Node<'_> {
    /// A connection goes on until it has to wait, or has a request for its loop.
    pub(super) fn serve(&mut self, number: usize) -> Option<(Request, Requester)> {
        loop {
            let clocks = self.machine.clocks(self.scheduler.now());
            let SimConnection { waits_for, connection, client_loop, .. } =
                &mut self.connections[number];
            let connection = connection.as_mut().filter(|_| *waits_for == WaitsFor::Bytes)?;
            let process = self.machine.process.as_ref()?;
            let store = process.writer.store();
            let view = RecordingView::new(clocks, process, &store).of_connection(number);
            let client = LoopClient { io_loop: *client_loop, key: number };
            let coalescer = || &process.loops.coalescer;
            let next = on_loop(|| connection.next_overlapping(&view, &coalescer, client));
            let requester = connection.requester(client);
            let in_flight = connection.in_flight();
            let RecordingView {
                incremented, local_reads, reads, awaited_index, has_polled, ..
            } = view;
            if has_polled.get() {
                self.threads().wake_pops();
            }
            if let Some(index) = awaited_index.get() {
                self.turn(|process, now| process.shell.step(now, Input::AwaitApplied(index)));
            }
            self.threads().submit_reads(number, reads);
            self.threads().wake_scripts();
            self.threads().wake_search();
            self.check_local_reads(number, &local_reads.into_inner());
            match next {
                Next::Ask(request) => {
                    self.connections[number].incremented =
                        incremented.take().map(|it| (requester.tag, it));
                    return Some((request, requester));
                }
                Next::Read if in_flight == InFlight::Exclusive => {
                    self.connections[number].waits_for = WaitsFor::Answer;
                    return None;
                }
                Next::Wait(until) | Next::WaitWhileOpen(Some(until)) => {
                    self.threads().has_turn_after(number, until.since(clocks.0));
                    self.threads().wake_pops();
                    return None;
                }
                Next::WaitWhileOpen(None) => {
                    self.threads().wake_pops();
                    return None;
                }
                Next::Delay(delay) => {
                    self.threads().has_turn_after(number, delay);
                    return None;
                }
                Next::Yield | Next::ReadFor(_) => {
                    self.threads().has_turn_soon(number);
                    return None;
                }
                Next::Flush => {
                    if self.threads().flush(number) {
                        return None;
                    }
                }
                Next::Read => {
                    if self.threads().flush(number) || !self.threads().feed(number) {
                        return None;
                    }
                }
                Next::Close => {
                    self.threads().flush(number);
                    self.close_connection(number);
                    return None;
                }
            }
        }
    }

    fn check_local_reads(&mut self, number: usize, reads: &[(Key, Outcome)]) {
        if !reads.is_empty()
            && let Some(process) = &mut self.machine.process
            && !std::mem::replace(&mut process.serves, true)
        {
            self.journal.check(self.oracle.replicas[self.position].check_first_read(self.machine));
        }
        for (key, outcome) in reads {
            self.check_read(number, key, outcome);
        }
    }

    /// A connection gets its part of an answer. `writes` are its own stamped writes, if the answer
    /// acknowledges any.
    pub(super) fn answered(
        &mut self,
        requester: Requester,
        answer: ClientAnswer<'_>,
        writes: &[Write],
    ) {
        let Requester { client: LoopClient { key: number, .. }, tag, .. } = requester;
        if !self.connections[number].is_open() {
            return;
        }
        if let ClientAnswer::Stamped { .. } = &answer {
            let node = &*self.machine;
            let layout = self.membership.as_ref().and_then(|it| it.layout.as_deref());
            let eventual = &mut self.oracle.eventual;
            self.journal.check(eventual.check_acknowledged(node, number, writes, layout));
        }
        // The increment of an eventual session has read the value that it has changed. So the sum
        // tells which value that was.
        if let (ClientAnswer::Outcomes(outcomes, _), Some((_, key))) =
            (&answer, self.connections[number].incremented.take_if(|(asked, _)| *asked == tag))
            && let [Outcome::Integer(sum)] = outcomes[..]
        {
            let before = match sum - 1 {
                0 => Outcome::Nil,
                before => Outcome::Value(before.to_string().as_bytes().into()),
            };
            self.check_read(number, &key, &before);
        }
        let clocks = self.machine.clocks(self.scheduler.now());
        let SimConnection { waits_for, connection, .. } = &mut self.connections[number];
        let (Some(process), Some(connection)) = (&self.machine.process, connection) else { return };
        let store = process.writer.store();
        let is_stamped = matches!(answer, ClientAnswer::Stamped { .. });
        let view = RecordingView::new(clocks, process, &store).of_connection(number);
        on_loop(|| connection.complete_tagged(&view, tag, answer));
        let reads = view.reads;
        // Acknowledged writes without a reply: other parts of them are still to be stamped.
        if is_stamped && connection.output().is_empty() {
            self.coverage.stamped_in_parts += 1;
        }
        if *waits_for == WaitsFor::Answer {
            *waits_for = WaitsFor::Bytes;
        }
        self.threads().submit_reads(number, reads);
    }

    /// Either end has closed a connection.
    pub fn close_connection(&mut self, number: usize) {
        let SimConnection { node: owner, life, ref mut connection, .. } = self.connections[number];
        assert_eq!(owner, self.position, "a node closes only its own connections");
        let connection = connection.take();
        let clocks = self.machine.clocks(self.scheduler.now());
        if let (Some(mut connection), Some(process)) = (connection, &self.machine.process)
            && process.life == life
        {
            if self.mutant != Some(Mutant::PlaceKept) {
                connection.leave(&RecordingView::new(clocks, process, &process.writer.store()));
            }
            self.threads().wake_pops();
        }
        for request in self.load.lose_connection(number, &mut self.connections[number]) {
            let age = self.scheduler.age_micros();
            self.journal.note_end(age, request, &self.load.requests[request]);
        }
    }

    /// A process has ended, and its connections with it.
    pub(super) fn connections_of_the_dead(&mut self) {
        for number in 0..self.connections.len() {
            if self.connections[number].node == self.position && self.connections[number].is_open()
            {
                self.close_connection(number);
            }
        }
    }
}

impl Threads<'_> {
    /// Bytes have come from a client.
    pub fn client_bytes(&mut self, connection: usize, bytes: Vec<u8>) {
        self.connections[connection].inbox.extend(bytes);
        // While a connection waits for an answer or for its send buffer, nothing reads its socket.
        if self.connections[connection].waits_for == WaitsFor::Bytes {
            self.has_turn_soon(connection);
        }
    }

    /// A client has taken its replies.
    pub fn replies_taken(&mut self, connection: usize) {
        self.connections[connection].waits_for = WaitsFor::Bytes;
        self.has_turn_soon(connection);
    }

    /// Gives the connection the bytes that have come. False if it takes none.
    fn feed(&mut self, number: usize) -> bool {
        let SimConnection { connection, inbox, .. } = &mut self.connections[number];
        let Some(connection) = connection.as_mut().filter(|_| !inbox.is_empty()) else {
            return false;
        };
        if connection.in_flight() != InFlight::Nothing && !connection.wants_input() {
            return false;
        }
        let space = connection.space();
        let len = space.len().min(inbox.len());
        space[..len].copy_from_slice(&inbox[..len]);
        inbox.drain(..len);
        connection.filled(len);
        true
    }

    /// Sends the replies. True if the connection has to wait until the client takes them.
    fn flush(&mut self, number: usize) -> bool {
        let Some(connection) = &mut self.connections[number].connection else { return false };
        let bytes = connection.output().take();
        if bytes.is_empty() {
            return false;
        }
        let delay = self.plan.draw_client_delay(self.rng);
        let at = self.connections[number].arrival_at_client(self.scheduler.now() + delay);
        self.scheduler.at(at, SimEvent::Replies { connection: number, bytes });
        // A slow client: the node's send buffer is full, and the connection waits for space.
        let slow = !self.nemesis.is_calm() && self.rng.chance(self.plan.slow_clients, 100);
        if slow {
            let SimConnection { life, waits_for, .. } = &mut self.connections[number];
            *waits_for = WaitsFor::SendBuffer;
            let event =
                SimEvent::RepliesTaken { node: self.position, life: *life, connection: number };
            let at = self.scheduler.now() + short_delay(self.rng, 500);
            self.scheduler.at(at, event);
        }
        slow
    }

    fn submit_reads(&mut self, number: usize, reads: Option<RefCell<Vec<ReaderJob>>>) {
        for job in reads.unwrap_or_default().into_inner() {
            self.submit_read(job, ReadOwner::Connection(number));
        }
    }
}
