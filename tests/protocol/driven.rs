//! A real connection on the real store. A fake plays the node.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use nodesync::allocations;
use nodesync::clock::Now;
use nodesync::commands::{Command, Event, GroupConsumer};
use nodesync::protocol::{
    AccessControl, AwaitedFounders, BlockingPop, CommandStats, Job, JobEnd, Limits, MigrateRequest,
    NodeHealth, NodeRequest, Parameters, Password, Profile, Protocol, Push, Reply, RunKeys,
    ServerInfo, Shard, ShardNode, SubscriptionChange, Topology, Tracking, UnblockMode,
};
use nodesync::replica::{Recovered, Replica, Settings, Status};
use nodesync::rng::Rng;
use nodesync::service::{
    Administration, Answer, AwaitedEntry, BlockedId, BlockingPops, ChangeSource, CommandClassifier,
    Compacted, Connection, Feed, FeedPage, KeyTracking, Monitoring, Next, NodeCommands, NodeState,
    PopState, RedisReplicas, Request, RunKind, SearchEnd, SearchJob, Signal, StoreReads,
    Throttling, WakeUps, WorkPermit,
};
pub use nodesync::store::testing::logged::{LoggedStore, NOW};
use nodesync::store::{Change, Merges, Store};
use nodesync::testing::cold::{spill_changed, spill_in_memory};
use nodesync::testing::search::run_at_once;
use nodesync::types::groups::{SlotRange, SlotSet};
use nodesync::types::{
    Consistency, Endpoint, Endpoints, GroupId, Index, Key, Level, MemberChange, NodeId, Outcome,
    Record, Rejected, UnixTime, Unserved, Value, Version, Write,
};

/// The addresses for clients: IP addresses inside, names outside.
fn endpoints() -> Endpoints {
    let side = |host: &str| {
        let host = host.to_owned();
        [5001, 5002].map(|port| Endpoint { node: NodeId(port.into()), host: host.clone(), port })
    };
    let inside = Endpoints::default().with(NodeId(5001), false, side("10.0.0.1"));
    inside.and_then(|inside| inside.with(NodeId(5001), true, side("db.example"))).unwrap()
}

/// The way that a run of commands takes to the store.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Route {
    /// One entry of the log.
    Log,
    /// One entry of the log, after the node's undrained eventual writes to the same keys.
    EventualLog,
    /// Strong reads, after a ReadIndex.
    ReadIndex,
    /// Reads of the applied state that need no new ReadIndex.
    Applied,
    /// Eventual reads of the node's own state.
    Local,
}

/// Something that the connection has asked of its node or of its front end.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Commands that share a run, each in its byte form. KEYS and SCAN read the store without
    /// the node, so their run has none.
    Run(Route, Vec<Vec<u8>>),
    Stamp(Vec<Write>),
    Ask(NodeRequest),
    Listen(SubscriptionChange),
    TrackReads(Vec<Key>),
    TrackWrites(Vec<Key>),
    EndTrackedWrites(Vec<ChangeSource>),
    WaitForEver,
    Delay(Duration),
    Flush,
    Close,
}

/// Splits the runs of a log into single commands and writes, so that batching makes no difference.
/// A strong read counts as logged, because it joins the entry of any write next to it.
pub fn unbatched(log: &[Action]) -> Vec<Action> {
    let split = |action: &Action| match action {
        Action::Run(route, commands) => {
            let route = if matches!(route, Route::ReadIndex | Route::Applied) {
                Route::Log
            } else {
                *route
            };
            if commands.is_empty() {
                return vec![Action::Run(route, Vec::new())];
            }
            commands.iter().map(|command| Action::Run(route, vec![command.clone()])).collect()
        }
        Action::Stamp(writes) => {
            writes.iter().map(|write| Action::Stamp(vec![write.clone()])).collect()
        }
        _ => Vec::new(),
    };
    log.iter().flat_map(split).collect()
}

/// Node without peers. Its store is both the log's state and the overlay: all modes reply alike.
pub struct FakeNode {
    pub store: RefCell<LoggedStore>,
    /// The same store, as the connection reads it.
    shared: Arc<Store>,
    pub leader: Option<NodeId>,
    /// Refusal of every request, if set.
    pub refuse: Option<Unserved>,
    pub level: Level,
    /// The end of a CLIENT PAUSE of all commands.
    pub paused_until: Option<Now>,
    now: Cell<Now>,
    status: Status,
    log: RefCell<Vec<Action>>,
    /// Encoded commands of the read in progress.
    reading: RefCell<Vec<Vec<u8>>>,
    /// Their route, unless they follow a ReadIndex at once.
    read_route: Cell<Route>,
    /// True from the start of a run of eventual reads until it is recorded.
    reads_locally: Cell<bool>,
    /// True once the connection has read undrained writes: the next batch is an eventual session's.
    is_update: Cell<bool>,
    /// The end of the client's job.
    job_end: RefCell<Option<JobEnd>>,
    search_end: RefCell<Option<SearchEnd>>,
    /// What the client wants to hear of changed keys.
    tracking: RefCell<Option<Tracking>>,
}

impl FakeNode {
    /// A cluster of two members that serve, and one that is silent.
    fn topology() -> Topology {
        let node = |(port, condition)| ShardNode {
            id: NodeId(port),
            host: "::1".into(),
            port: port as u16,
            condition,
            offset: 12,
            heard_ms: 1_700_000_000_000,
            zone: None,
            should_lead: true,
        };
        let conditions = [NodeHealth::Online, NodeHealth::Fail, NodeHealth::Online];
        let shards = vec![Shard {
            group: GroupId::FIRST,
            slots: SlotSet::of(SlotRange::ALL),
            master: NodeId(5002),
            epoch: 3,
            is_ok: true,
            nodes: (5000..).zip(conditions).map(node).collect(),
        }];
        Topology { cluster: "c".into(), own_group: GroupId::FIRST, own: NodeId(5000), shards }
    }

    fn new(store: RefCell<LoggedStore>) -> FakeNode {
        let shared = store.borrow().writer.store();
        // A node without peers never lags.
        shared.users().extend_lease(Now(u64::MAX));
        let settings = Settings::new(NodeId(5001), (5001..=5005).map(NodeId).collect());
        let replica =
            Replica::new(Now(0), settings, Recovered::default(), Rng::new(1), &CommandClassifier);
        FakeNode {
            store,
            shared,
            leader: Some(NodeId(5003)),
            refuse: None,
            level: Level::NEWEST,
            paused_until: None,
            now: Cell::default(),
            status: replica.status(),
            log: RefCell::default(),
            reading: RefCell::default(),
            reads_locally: Cell::default(),
            read_route: Cell::new(Route::Local),
            is_update: Cell::default(),
            search_end: RefCell::default(),
            job_end: RefCell::default(),
            tracking: RefCell::default(),
        }
    }

    /// Sets a key.
    pub fn put(&self, key: &[u8], value: &[u8]) {
        self.store.borrow_mut().run(&Command::set(key, value));
    }

    /// From now on each command finds its values on a disk.
    pub fn force_cold(&self) {
        let spill = spill_in_memory();
        let mut store = self.store.borrow_mut();
        store.writer.want_changes(true);
        store.after_entry = Some(Box::new(move |writer| spill_changed(writer, &*spill)));
    }

    /// All keys with their values.
    pub fn content(&self) -> BTreeMap<Vec<u8>, Option<Vec<u8>>> {
        let records = self.store.borrow().writer.store().slots.base_records();
        let pair = |record: &Record| (record.key().to_vec(), record.value().map(<[u8]>::to_vec));
        records.iter().map(pair).collect()
    }

    fn note(&self, action: Action) {
        self.log.borrow_mut().push(action);
    }

    /// Records the local read that has ended, if there is one.
    fn note_local_read(&self) {
        let (commands, has_begun) = (self.reading.take(), self.reads_locally.take());
        if !commands.is_empty() {
            self.note(Action::Run(self.read_route.get(), commands));
        } else if has_begun {
            self.note(Action::Run(Route::Local, commands));
        }
    }

    fn run_read(&self, route: Route, command: &Command<'_>) -> Outcome {
        self.read_route.set(route);
        assert!(!command.is_write(), "a read must not write");
        self.reading.borrow_mut().push(command.to_vec());
        self.store.borrow_mut().run(command)
    }

    fn write(&self, commands: &[u8]) -> Answer {
        let is_update = self.is_update.take();
        let (mut outcomes, mut encoded) = (Vec::new(), Vec::new());
        for command in Command::decode_all(commands) {
            let command = command.expect("batches can be decoded");
            let blind = command.is_blind_write() || !command.is_write();
            let may_piggyback =
                self.level >= Level::PIPELINES && Command::decode_all(commands).count() > 1;
            assert!(!is_update || !blind || may_piggyback, "a needless use of the log");
            encoded.push(command.to_vec());
            if self.refuse.is_none() {
                outcomes.push(self.store.borrow_mut().run(&command));
            }
        }
        self.note(Action::Run(if is_update { Route::EventualLog } else { Route::Log }, encoded));
        self.refuse.map_or(Answer::Outcomes(outcomes, 1), Answer::Unserved)
    }

    fn stamp(&self, writes: &[Write]) -> Answer {
        assert!(!writes.is_empty());
        let mut existed = Vec::new();
        for write in writes {
            assert_eq!(
                write.version(),
                Version::default(),
                "only the stamping node gives a version"
            );
            if self.refuse.is_none() {
                existed.push(Some(self.store.borrow_mut().stamp(write)));
            }
        }
        self.note(Action::Stamp(writes.to_vec()));
        let stamped = Answer::Stamped { existed, by: self.leader };
        self.refuse.map_or(stamped, Answer::Unserved)
    }
}

impl NodeState for FakeNode {
    fn now(&self) -> Now {
        self.now.get()
    }

    fn clock(&self) -> UnixTime {
        NOW
    }

    fn turn(&self) -> Now {
        self.now()
    }

    fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    fn cluster_id(&self) -> Option<u64> {
        None
    }

    fn status(&self) -> Status {
        self.status.clone()
    }

    fn is_standby(&self) -> bool {
        false
    }

    fn level(&self) -> Level {
        self.level
    }

    fn awaits_level(&self) -> bool {
        false
    }

    fn awaited(&self) -> Option<Index> {
        None
    }

    fn admit_merges(&self, _: Version, _: usize) -> Result<(), Rejected> {
        Ok(())
    }

    fn is_stopping(&self) -> bool {
        false
    }

    fn is_in_crowd(&self) -> bool {
        false
    }
}

impl StoreReads for FakeNode {
    fn read(&self, command: &Command<'_>, is_local: bool, _: UnixTime) -> Outcome {
        self.run_read(if is_local { Route::Local } else { Route::Applied }, command)
    }

    fn store(&self) -> &Store {
        &self.shared
    }

    fn submit_read(&self, job: nodesync::store::ReaderJob) {
        job.run(&self.shared);
    }

    fn undrained(&self, _: &[u8]) -> Merges {
        self.is_update.set(true);
        Merges::default()
    }

    /// The latest change is that of the entry 12, and those up to 10 are no longer kept.
    fn changes(&self, since: Option<Index>, _: usize) -> Option<Result<FeedPage, Compacted>> {
        let mut feed = Feed::new(1 << 10, 10);
        let (key, value) = (Value::from(*b"k"), Some(Value::from(*b"a value")));
        let deadline = Some(UnixTime(1_700_000_000_000));
        feed.add(12, &[Change { value, deadline, ..Change::new(12, Event::Set, key) }]);
        Some(feed.page(since, 1))
    }

    fn replica_changes(
        &self,
        since: Option<Index>,
        count: usize,
    ) -> Option<Result<FeedPage, Compacted>> {
        self.changes(since, count)
    }
}

impl NodeCommands for FakeNode {
    fn redis_replicas<T>(&self, act: impl FnOnce(&mut RedisReplicas) -> T) -> T {
        act(&mut RedisReplicas::new(0))
    }

    fn answer(&self, _: &Profile, request: &NodeRequest) -> Reply {
        self.note_local_read();
        self.note(Action::Ask(request.clone()));
        self.reply(request)
    }

    fn listen(&self, listening: &SubscriptionChange, _: &mut dyn FnMut(&Push)) {
        self.note_local_read();
        self.note(Action::Listen(listening.clone()));
    }

    fn submit(&self, job: Box<Job>) {
        let store = self.store.borrow().writer.store();
        let answer = |request| match request {
            Request::Write(commands) => self.write(&commands),
            _ => {
                self.note(Action::Run(Route::ReadIndex, Vec::new()));
                self.refuse.map_or(Answer::MayRead, Answer::Unserved)
            }
        };
        // A node runs the job on its thread for scripts, which has limits of its own.
        let run = || *self.job_end.borrow_mut() = Some(super::scripted::run(job, store, answer));
        allocations::admit(allocations::measure(run).peak);
    }

    fn job_end(&self) -> Option<JobEnd> {
        self.job_end.take()
    }

    fn search(&self, job: SearchJob) {
        let store = self.store.borrow().writer.store();
        self.search_end.replace(Some(run_at_once(job, &store, self.now.get())));
    }

    fn search_end(&self) -> Option<SearchEnd> {
        self.search_end.take()
    }
}

impl BlockingPops for FakeNode {
    fn has_blocked_clients(&self, _: &[Key]) -> bool {
        false
    }

    fn block_on_keys(&self, _: &Arc<BlockingPop>, _: bool) -> BlockedId {
        0
    }

    fn pop_state(&self, _: BlockedId, _: bool) -> PopState {
        PopState::Nothing
    }

    fn leave_queues(&self, _: BlockedId) {}

    fn note_empty_poll(&self, _: &[u8], _: GroupConsumer<'_>) {}
}

impl WakeUps for FakeNode {
    fn wake_at(&self, _: &Signal) {}

    fn waker(&self) -> Waker {
        Waker::noop().clone()
    }

    fn end_wait(&self) {}

    fn unblocked(&self) -> Option<UnblockMode> {
        None
    }
}

impl Throttling for FakeNode {
    fn work_permit(&self) -> Option<WorkPermit> {
        Some(Arc::new(()))
    }

    fn may_overlap_more(&self, _: usize) -> bool {
        true
    }

    fn growth_refusal(&self) -> Option<Rejected> {
        None
    }
}

impl Administration for FakeNode {
    fn has_hung_up(&self) -> bool {
        false
    }

    fn change_members(&self, _: &MemberChange) -> Option<Reply> {
        Some(Reply::error("ERR the members of this node do not change"))
    }

    fn migrate(&self, _: &Arc<MigrateRequest>) -> Option<Reply> {
        Some(Reply::Simple("NOKEY"))
    }

    fn paused_until(&self, _: impl Fn() -> bool) -> Option<Now> {
        self.paused_until
    }

    fn has_closed_itself(&self) -> bool {
        false
    }

    fn must_rediscover(&self, _: &Profile) -> bool {
        false
    }
}

impl KeyTracking for FakeNode {
    fn track(&self, run: &RunKeys) {
        self.note_local_read();
        if !run.read.is_empty() {
            self.note(Action::TrackReads(run.read.clone()));
        }
        if !run.written.is_empty() {
            self.note(Action::TrackWrites(run.written.clone()));
        }
    }

    fn end_tracked_writes(&self, _: u64, own: &[ChangeSource]) {
        self.note(Action::EndTrackedWrites(own.to_vec()));
    }

    fn invalidate(&self, _: &[Key]) {}
}

impl Monitoring for FakeNode {
    fn is_monitored(&self) -> bool {
        false
    }

    fn counts_keys(&self) -> bool {
        false
    }

    /// Notices that a piece of work begins, so a local read before it has ended.
    fn count(&self, kind: RunKind) {
        self.note_local_read();
        self.reads_locally.set(kind == RunKind::LocalRead);
    }

    fn count_answered(&self, _: &Profile, _: &CommandStats, _: Option<AwaitedEntry>) {}

    fn rest(&self, _: &Profile) {}

    fn count_refused_for_memory(&self, _: u64) {}

    fn note_wrong_password(&self) {}
}

/// A real connection, and the node that serves it.
pub struct Driven {
    pub connection: Connection,
    pub node: FakeNode,
    pub output: Vec<u8>,
    pub closed: bool,
}

impl Driven {
    pub fn new(limits: Limits, password: Option<&str>) -> Driven {
        Driven::on(RefCell::default(), limits, password, Consistency::Strong)
    }

    /// Opens a connection that begins with this consistency, on the store of an earlier one.
    pub fn on(
        store: RefCell<LoggedStore>,
        limits: Limits,
        password: Option<&str>,
        consistency: Consistency,
    ) -> Driven {
        let config = [("appendonly", "yes"), ("maxclients", "10000"), ("save", "")];
        let node = FakeNode::new(store);
        let password = password.map(|password| Password::new(password.as_bytes()));
        let server_info = ServerInfo {
            node: NodeId(5001),
            version: "0.1.0".into(),
            password,
            limits,
            consistency,
            config: Parameters::new(config.map(|(name, value)| (name, value.to_owned())).to_vec()),
            awaited: AwaitedFounders::default(),
            access: AccessControl::new(
                node.store.borrow().writer.store().users().clone(),
                node.store.borrow().writer.store().metadata().shared_catalog(),
            ),
            endpoints: endpoints(),
            sentinel: Default::default(),
            purge_request: Default::default(),
        };
        Driven {
            connection: Connection::new(7, Arc::new(server_info), Duration::from_secs(1)),
            node,
            output: Vec::new(),
            closed: false,
        }
    }

    pub fn profile(&self) -> &Profile {
        self.connection.profile()
    }

    pub fn protocol(&self) -> Protocol {
        self.connection.profile().protocol
    }

    /// The actions of the connection since the last call.
    pub fn take_log(&self) -> Vec<Action> {
        self.node.log.take()
    }

    /// Feeds bytes, in as many reads as the offered space requires.
    pub fn receive(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let space = self.connection.space();
            assert!(space.len() >= 4 << 10, "too little space: {}", space.len());
            let len = bytes.len().min(space.len());
            space[..len].copy_from_slice(&bytes[..len]);
            self.connection.filled(len);
            bytes = &bytes[len..];
        }
    }

    /// The node says something unasked, between two replies.
    pub fn push(&mut self, words: &[Vec<u8>]) {
        let words = words.iter().map(|word| Reply::bulk(word)).collect();
        self.say(&Push::new(Reply::Push(words)));
    }

    /// The node says that these keys have changed; none stand for all.
    pub fn invalidate(&mut self, keys: &[Vec<u8>]) {
        let keys = keys.iter().map(|key| Key::from(&key[..])).collect();
        self.say(&Push::invalidation(Some(keys).filter(|keys: &Vec<Key>| !keys.is_empty())));
    }

    fn say(&mut self, push: &Push) {
        assert!(self.connection.push(push), "no reply is written in part");
        self.flush();
    }

    /// The client's bytes end; true if there is something left to serve.
    pub fn end_input(&mut self) -> bool {
        self.connection.end_input()
    }

    /// Serves until the connection waits for more bytes, or closes.
    pub fn serve(&mut self) {
        loop {
            let next = self.connection.next(&self.node);
            self.node.note_local_read();
            match next {
                Next::Read => break self.flush(),
                Next::Flush => {
                    assert!(!self.connection.output().is_empty(), "there is something to flush");
                    self.node.note(Action::Flush);
                    self.flush();
                }
                Next::Close => {
                    if !std::mem::replace(&mut self.closed, true) {
                        self.node.note(Action::Close);
                    }
                    break self.flush();
                }
                Next::Yield | Next::ReadFor(_) => {}
                Next::Delay(delay) => self.node.note(Action::Delay(delay)),
                // The time passes, and nothing happens.
                Next::Wait(until) | Next::WaitWhileOpen(Some(until)) => self.node.now.set(until),
                Next::WaitWhileOpen(None) => {
                    self.node.note(Action::WaitForEver);
                    break self.flush();
                }
                Next::Ask(request) => self.answer(request),
            }
        }
    }

    fn answer(&mut self, request: Request) {
        assert!(
            matches!(self.connection.next(&self.node), Next::Read | Next::Flush),
            "one at a time"
        );
        self.flush();
        let is_read = matches!(request, Request::Read);
        let mut answer = match request {
            Request::Write(commands) => self.node.write(&commands),
            Request::Stamp(writes) => self.node.stamp(&writes),
            Request::Forwarded(request) => panic!("the only group has no {request:?}"),
            Request::Read | Request::ReadAfterTick => {
                self.node.refuse.map_or(Answer::MayRead, Answer::Unserved)
            }
        };
        self.connection.complete(&self.node, answer.for_one_client());
        if is_read {
            self.node.note(Action::Run(Route::ReadIndex, self.node.reading.take()));
        }
    }

    fn flush(&mut self) {
        self.output.append(&mut self.connection.output().take());
    }
}

impl FakeNode {
    fn reply(&self, request: &NodeRequest) -> Reply {
        let node = |id: i64, role: &'static str| {
            let name = Reply::text("id");
            Reply::Map(vec![
                (name, Reply::Integer(id)),
                (Reply::text("role"), Reply::text(role)),
                (Reply::text("alive"), Reply::Boolean(id != 5002)),
            ])
        };
        match request {
            NodeRequest::Leader => Reply::leader(self.leader),
            NodeRequest::Time => Reply::time(Duration::from_micros(1_700_000_000_000_042)),
            NodeRequest::Nodes => Reply::Array(vec![node(5001, "follower"), node(5002, "unknown")]),
            NodeRequest::Role => Reply::Array(vec![
                Reply::text("master"),
                Reply::Integer(12),
                Reply::Array(vec![Reply::Array(vec![Reply::text("127.0.0.1")])]),
            ]),
            NodeRequest::Shard(query) => FakeNode::topology().answer(*query),
            NodeRequest::Info { .. } => {
                Reply::Verbatim("# Server\r\nnodesync_version:0.1.0\r\n\r\n# Raft\r\n".into())
            }
            NodeRequest::Members | NodeRequest::Founders => {
                Reply::Array(vec![Reply::Integer(5001)])
            }
            NodeRequest::Changes { .. }
            | NodeRequest::ChangeMembers(_)
            | NodeRequest::Listen(..) => {
                panic!("the connection answers this itself")
            }
            NodeRequest::Track(Some(Tracking { redirect: Some(0), .. })) => {
                Reply::error("ERR The client ID you want redirect to does not exist")
            }
            NodeRequest::Track(tracking) => {
                self.tracking.replace(tracking.clone());
                Reply::OK
            }
            NodeRequest::TrackAhead(_) | NodeRequest::EndFormerTracking => Reply::OK,
            NodeRequest::TrackingInfo { has_caching_call } => {
                Tracking::describe(self.tracking.borrow().as_ref(), *has_caching_call, false)
            }
            NodeRequest::Backup | NodeRequest::BackupCluster | NodeRequest::BackupRead => {
                Reply::Null
            }
            NodeRequest::Publish(_) | NodeRequest::Patterns => Reply::Integer(3),
            NodeRequest::ActiveChannels { .. } => Reply::Array(vec![Reply::text("news")]),
            NodeRequest::Listeners { names, .. } => {
                let pair = |name: &Value| [Reply::Bulk(name.clone()), Reply::Integer(1)];
                Reply::Array(names.iter().flat_map(pair).collect())
            }
            NodeRequest::ClientInfo | NodeRequest::ClientList(_) => {
                Reply::Verbatim("id=7 addr=127.0.0.1:4 name=\n".into())
            }
            NodeRequest::Kill { is_one: false, .. } | NodeRequest::Unblock(..) => Reply::Integer(1),
            NodeRequest::SlowLogLen | NodeRequest::ResetLatency { .. } => Reply::Integer(0),
            NodeRequest::SlowLog { .. }
            | NodeRequest::SlowExecutions(_)
            | NodeRequest::SlowTransactions(_)
            | NodeRequest::LatencyLatest
            | NodeRequest::LatencyHistory { .. } => Reply::Array(Vec::new()),
            NodeRequest::LatencyHistogram { .. } | NodeRequest::MemoryStats => {
                Reply::Map(Vec::new())
            }
            NodeRequest::LatencyDoctor | NodeRequest::MemoryDoctor => {
                Reply::Verbatim("well\n".into())
            }
            NodeRequest::NewPassword { digits } => Reply::text("7".repeat(*digits)),
            _ => Reply::OK,
        }
    }
}

/// Encodes a RESP request.
pub fn request(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n", word.len()).into_bytes());
        bytes.extend_from_slice(word);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// Splits `output` into its replies, in readable form.
///
/// # Panics
/// If a reply is not well formed.
pub fn replies(mut output: &[u8], protocol: Protocol) -> Vec<String> {
    let mut replies = Vec::new();
    while !output.is_empty() {
        let mut parts = Vec::new();
        if protocol == Protocol::Line {
            let end = output.iter().position(|&byte| byte == b'\n').expect("lines end");
            parts.push(readable(&output[..end]));
            output = &output[end + 1..];
        } else {
            output = resp_reply(output, &mut parts);
        }
        replies.push(parts.join(" "));
    }
    replies
}

/// Reads one RESP reply into its parts; returns the output behind it.
fn resp_reply<'a>(output: &'a [u8], parts: &mut Vec<String>) -> &'a [u8] {
    let end = output.windows(2).position(|two| two == b"\r\n").expect("lines end with CRLF");
    let line = &output[..end];
    let mut rest = &output[end + 2..];
    parts.push(readable(line));
    let number = || String::from_utf8_lossy(&line[1..]).parse::<i64>().expect("a length");
    let children = match line[0] {
        b'+' | b'-' | b':' | b'_' | b'#' | b',' => 0,
        b'$' | b'=' => {
            if let Ok(len) = usize::try_from(number()) {
                parts.push(readable(&rest[..len]));
                assert_eq!(&rest[len..len + 2], b"\r\n");
                rest = &rest[len + 2..];
            }
            0
        }
        b'*' | b'~' | b'>' => number(),
        b'%' => 2 * number(),
        _ => panic!("no reply begins like {}", readable(line)),
    };
    for _ in 0..children {
        rest = resp_reply(rest, parts);
    }
    rest
}

/// Escapes all bytes but printable ones.
pub fn readable(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string().replace("\\'", "'").replace("\\\"", "\"")
}
