//! Client bytes, in both protocols. For any bytes, in pieces of any size:
//!
//! - the connection's commands, requests to the node and output are the same, in order. From the
//!   level of pipelines on, the route of a command depends on its run, and is not compared;
//! - the output is well-formed RESP, or lines without a carriage return; without a password there
//!   are as many replies as `reference.rs` counts requests, and the connection closes where the
//!   reference does;
//! - each request to the node keeps to the limits and to its description, and is finished before
//!   the next one is handed out;
//! - the buffers stay within the bytes received and the limits;
//! - a closed connection stays closed and writes nothing more.
//!
//! A fake without state plays the node: the outcome of a command depends on its words alone, and
//! values contain line breaks.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use nodesync::clock::Now;
use nodesync::codec::Reader;
use nodesync::commands::{
    Append, ChangeUser, Command, DbSize, Del, Exec, Exists, Expire, Get, GetDel, GetRange,
    GroupConsumer, InDatabase, Keys, Lcs, LcsForm, MGet, MSet, MSetEx, RandomKey, Scan, Set,
    StrLen, Ttl, Watch, When,
};
use nodesync::protocol::{
    AccessControl, AwaitedFounders, BlockingPop, CommandStats, Job, JobEnd, JobStep, Limits,
    MigrateRequest, NodeRequest, Parameters, Password, Profile, Push, Reply, RunKeys, ServerInfo,
    SubscriptionChange, UnblockMode,
};
use nodesync::replica::{Recovered, Replica, Settings, Status};
use nodesync::rng::Rng;
use nodesync::service::{
    Administration, Answer, AwaitedEntry, BlockedId, BlockingPops, ChangeSource, CommandClassifier,
    Compacted, Connection, FeedPage, KeyTracking, Monitoring, Next, NodeCommands, NodeState,
    PopState, RedisReplicas, Request, RunKind, SearchEnd, SearchJob, Signal, StoreReads,
    Throttling, WakeUps, WorkPermit,
};
use nodesync::store::{Merges, Store, Writer};
use nodesync::types::{
    Consistency, Database, Endpoints, Failure, Index, Key, KeyState, Level, Lifetime, MemberChange,
    NodeId, Outcome, Rejected, UnixTime, Unserved, Value, Version, Write,
};

use super::limits::tight;
use super::reference::{self, Expected};
use super::{Case, Seeds};

/// Least space that a read is offered, and the slack in the bound of the buffers, in bytes.
const READ_BYTES: usize = 4 << 10;

/// Longest single reply to these inputs, in bytes: COMMAND DOCS gives it.
const REPLY_BYTES_MAX: usize = 256 << 10;

/// Server of a connection, and the refusal with which its node answers, if any.
#[derive(Clone)]
struct Setting {
    level: Level,
    server_info: Arc<ServerInfo>,
    refused: Option<Unserved>,
    /// True if `reference.rs` knows the expected result.
    plain: bool,
}

fn settings() -> [Setting; 6] {
    let server_info = |limits, password: Option<&str>, consistency| ServerInfo {
        node: NodeId(5001),
        version: "0.1.0".into(),
        password: password.map(|password| Password::new(password.as_bytes())),
        limits,
        consistency,
        config: Parameters::new(vec![("appendonly", "yes".to_owned())]),
        awaited: AwaitedFounders::default(),
        access: AccessControl::default(),
        endpoints: Endpoints::default(),
        sentinel: Default::default(),
        purge_request: Default::default(),
    };
    let plain = server_info(Limits::default(), None, Consistency::Strong);
    let guarded = server_info(tight(), Some("secret"), Consistency::Eventual);
    let narrow = server_info(tight(), None, Consistency::Eventual);
    let no_quorum = Some(Unserved::Rejected(Rejected::NoQuorum));
    let level = Level::NEWEST;
    let newest = [
        Setting { level, server_info: Arc::new(plain), refused: None, plain: true },
        Setting { level, server_info: Arc::new(guarded), refused: no_quorum, plain: false },
        Setting { level, server_info: Arc::new(narrow), refused: None, plain: false },
    ];
    let levels = [level, Level::BOUNDS];
    std::array::from_fn(|at| Setting { level: levels[at / 3], ..newest[at % 3].clone() })
}

/// Node without state, behind a connection.
struct FakeNode<'a> {
    setting: &'a Setting,
    status: Status,
    /// An empty store. The outcomes of reads come from their words instead.
    shared: Arc<Store>,
    /// Encoded commands in order, each behind a letter for its route.
    trace: RefCell<Vec<u8>>,
    questions: RefCell<Vec<NodeRequest>>,
    job: RefCell<Option<Job>>,
    /// True once the connection has read undrained writes: the next batch is an eventual session's.
    is_update: Cell<bool>,
}

impl NodeState for FakeNode<'_> {
    fn now(&self) -> Now {
        Now(0)
    }

    fn clock(&self) -> UnixTime {
        UnixTime(1_700_000_000_000)
    }

    fn turn(&self) -> Now {
        self.now()
    }

    fn leader(&self) -> Option<NodeId> {
        Some(NodeId(5003))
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
        self.setting.level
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

impl StoreReads for FakeNode<'_> {
    fn read(&self, command: &Command<'_>, is_local: bool, _: UnixTime) -> Outcome {
        self.read_as(if is_local { b'l' } else { b's' }, command)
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

    fn changes(&self, _: Option<Index>, _: usize) -> Option<Result<FeedPage, Compacted>> {
        None
    }

    fn replica_changes(&self, _: Option<Index>, _: usize) -> Option<Result<FeedPage, Compacted>> {
        None
    }
}

impl NodeCommands for FakeNode<'_> {
    fn redis_replicas<T>(&self, act: impl FnOnce(&mut RedisReplicas) -> T) -> T {
        act(&mut RedisReplicas::new(0))
    }

    fn answer(&self, _: &Profile, request: &NodeRequest) -> Reply {
        self.questions.borrow_mut().push(request.clone());
        answer(request)
    }

    fn listen(&self, _: &SubscriptionChange, _: &mut dyn FnMut(&Push)) {}

    fn submit(&self, job: Box<Job>) {
        self.job.replace(Some(*job));
    }

    fn job_end(&self) -> Option<JobEnd> {
        let job = self.job.take()?;
        if let Some(why) = self.setting.refused {
            return Some(JobEnd::Unserved(why));
        }
        let (mut replies, mut outcomes) = (Vec::new(), Vec::new());
        for step in &job.steps {
            match step {
                JobStep::Logged(bytes) => {
                    outcomes.extend(Command::decode_all(bytes).map(|it| outcome(&it.unwrap())))
                }
                _ => replies.push(Reply::Null),
            }
        }
        let (rest, read, shown) = Default::default();
        Some(JobEnd::Done {
            replies,
            outcomes,
            rest,
            read,
            shown,
            audited: Vec::new(),
            entry: None,
        })
    }

    fn search(&self, _: SearchJob) {}

    fn search_end(&self) -> Option<SearchEnd> {
        Some(SearchEnd::Reply(Reply::Null))
    }
}

impl BlockingPops for FakeNode<'_> {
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

impl WakeUps for FakeNode<'_> {
    fn wake_at(&self, _: &Signal) {}

    fn waker(&self) -> Waker {
        Waker::noop().clone()
    }

    fn end_wait(&self) {}

    fn unblocked(&self) -> Option<UnblockMode> {
        None
    }
}

impl Throttling for FakeNode<'_> {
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

impl Administration for FakeNode<'_> {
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
        None
    }

    fn has_closed_itself(&self) -> bool {
        false
    }

    fn must_rediscover(&self, _: &Profile) -> bool {
        false
    }
}

impl KeyTracking for FakeNode<'_> {
    fn track(&self, _: &RunKeys) {}

    fn end_tracked_writes(&self, _: u64, _: &[ChangeSource]) {}

    fn invalidate(&self, _: &[Key]) {}
}

impl Monitoring for FakeNode<'_> {
    fn is_monitored(&self) -> bool {
        false
    }

    fn counts_keys(&self) -> bool {
        false
    }

    fn count(&self, _: RunKind) {}

    fn count_answered(&self, _: &Profile, _: &CommandStats, _: Option<AwaitedEntry>) {}

    fn rest(&self, _: &Profile) {}

    fn count_refused_for_memory(&self, _: u64) {}

    fn note_wrong_password(&self) {}
}

/// A connection with its node.
struct Conversation<'a> {
    connection: Connection,
    node: FakeNode<'a>,
    received: usize,
    output: Vec<u8>,
    closed: bool,
}

pub fn run(case: &Case<'_>) -> bool {
    let mut rng = Rng::new(crc32fast::hash(case.bytes).into());
    let bytes = case.bytes;
    let mut closed = false;
    for setting in &settings() {
        let whole = Conversation::of(setting, bytes, |_| usize::MAX);
        let longest = 1 + rng.below(40);
        let pieces = Conversation::of(setting, bytes, |_| 1 + rng.below(longest) as usize);
        whole.check_same(&pieces, "in pieces");
        if bytes.len() <= 1500 {
            whole.check_same(&Conversation::of(setting, bytes, |_| 1), "byte by byte");
        }
        whole.check_output(bytes);
        closed |= setting.plain && whole.closed;
    }
    !closed
}

impl<'a> Conversation<'a> {
    /// Feeds the bytes in pieces; `piece` maps the number of bytes left to the length of the next
    /// piece.
    fn of(
        setting: &'a Setting,
        bytes: &[u8],
        mut piece: impl FnMut(usize) -> usize,
    ) -> Conversation<'a> {
        let connection =
            Connection::new(7, Arc::clone(&setting.server_info), Duration::from_secs(1));
        let settings = Settings::new(NodeId(5001), vec![NodeId(5001)]);
        let replica =
            Replica::new(Now(0), settings, Recovered::default(), Rng::new(1), &CommandClassifier);
        let (trace, questions, job, is_update) = Default::default();
        let (status, shared) = (replica.status(), Writer::new().store());
        // A node without peers never lags.
        shared.users().extend_lease(Now(u64::MAX));
        let node = FakeNode { setting, status, shared, trace, questions, job, is_update };
        let mut conversation =
            Conversation { connection, node, received: 0, output: Vec::new(), closed: false };
        let mut rest = bytes;
        while !rest.is_empty() && !conversation.closed {
            let (now, later) = rest.split_at(piece(rest.len()).min(rest.len()));
            conversation.receive(now);
            conversation.serve();
            rest = later;
        }
        if conversation.closed {
            conversation.check_closed();
        }
        conversation
    }

    fn receive(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let space = self.connection.space();
            let len = space.len();
            assert!(len >= READ_BYTES, "too little space: {len}");
            let bound = 2 * (self.received + 2 * READ_BYTES);
            assert!(len <= bound, "{len} bytes of space after {} bytes", self.received);
            let len = bytes.len().min(len);
            space[..len].copy_from_slice(&bytes[..len]);
            self.connection.filled(len);
            self.received += len;
            bytes = &bytes[len..];
        }
    }

    fn serve(&mut self) {
        loop {
            match self.connection.next(&self.node) {
                Next::Read => break self.flush(),
                Next::Flush => {
                    assert!(!self.connection.output().is_empty(), "nothing to flush");
                    self.flush();
                }
                Next::Close => {
                    self.closed = true;
                    break self.flush();
                }
                Next::Yield | Next::Delay(_) | Next::ReadFor(_) => {}
                Next::Wait(_) => panic!("the only node has nothing to wait for"),
                Next::WaitWhileOpen(_) => break self.flush(),
                Next::Ask(request) => {
                    let mut answer =
                        self.node.answer_request(request, self.connection.commands_under_way());
                    self.connection.complete(&self.node, answer.for_one_client());
                }
            }
        }
    }

    fn flush(&mut self) {
        let bound = self.node.setting.server_info.limits.output_bytes_max + REPLY_BYTES_MAX;
        let len = self.connection.output().len();
        assert!(len <= bound, "{len} bytes of output without a flush");
        self.output.append(&mut self.connection.output().take());
    }

    fn check_same(&self, other: &Conversation<'_>, how: &str) {
        let trace = |conversation: &Conversation<'_>| {
            conversation.node.trace.borrow().escape_ascii().to_string()
        };
        if self.node.setting.level < Level::PIPELINES {
            assert_eq!(trace(self), trace(other));
        }
        assert_eq!(self.node.questions, other.node.questions);
        assert_eq!(
            self.output.escape_ascii().to_string(),
            other.output.escape_ascii().to_string(),
            "{how}"
        );
        assert_eq!(self.closed, other.closed, "{how}");
    }

    fn check_output(&self, input: &[u8]) {
        let Expected { line, replies, closed, three } = reference::expected(input);
        let found = if line {
            reference::lines(&self.output)
        } else {
            reference::resp_replies(&self.output, three)
        };
        let found = found.unwrap_or_else(|what| {
            panic!("{what}, in {}", self.output.escape_ascii());
        });
        if self.node.setting.plain {
            let output = self.output.escape_ascii();
            assert_eq!((found, self.closed), (replies, closed), "replies, closed: {output}");
        }
    }

    /// Checks that a closed connection ignores further bytes.
    fn check_closed(&mut self) {
        let (trace, output) = (self.node.trace.borrow().clone(), self.output.clone());
        for more in [&b""[..], b"*1\r\n$4\r\nPING\r\n", b"PING\nSET k v\n"] {
            self.receive(more);
            assert!(matches!(self.connection.next(&self.node), Next::Close));
            self.serve();
        }
        let same = (trace, &output) == (self.node.trace.borrow().clone(), &self.output);
        assert!(same, "a closed connection wrote more output");
    }
}

impl FakeNode<'_> {
    fn answer_request(&self, request: Request, commands: usize) -> Answer {
        let answer = match request {
            Request::Write(bytes) => self.write(&bytes, commands),
            Request::Stamp(writes) => self.stamp(&writes),
            Request::Read | Request::ReadAfterTick => Answer::MayRead,
            Request::Forwarded(request) => panic!("this cluster has one group: {request:?}"),
        };
        self.setting.refused.map_or(answer, Answer::Unserved)
    }

    fn write(&self, commands: &[u8], expected: usize) -> Answer {
        let is_update = self.is_update.take();
        let mut reader = Reader::new(commands);
        let (mut outcomes, mut writes) = (Vec::new(), 0);
        while !reader.is_empty() {
            let command = Command::decode(&mut reader).expect("batches can be decoded");
            writes += usize::from(command.is_write());
            let blind = command.is_blind_write() || !command.is_write();
            let may_piggyback = self.setting.level >= Level::PIPELINES && expected > 1;
            assert!(!is_update || !blind || may_piggyback, "no update: {command:?}");
            self.check_words(&command);
            // After a refusal the connection requests no reads, except in a batch with a write.
            if self.setting.refused.is_none() || command.is_write() {
                self.trace.borrow_mut().push(if is_update { b'u' } else { b's' });
                command.encode(&mut self.trace.borrow_mut());
            }
            outcomes.push(outcome(&command));
        }
        assert!(writes > 0, "a batch without a write");
        assert_eq!(outcomes.len(), expected, "commands in a batch");
        self.check_batch(outcomes.len(), commands.len());
        Answer::Outcomes(outcomes, 1)
    }

    fn stamp(&self, writes: &[Write]) -> Answer {
        assert!(!writes.is_empty());
        for write in writes {
            assert_eq!(
                write.version(),
                Version::default(),
                "only the stamping node gives a version"
            );
            self.check_key(write.key());
            self.trace.borrow_mut().push(b'a');
            write.encode(&mut self.trace.borrow_mut());
        }
        // The encoded form of each write is a few bytes longer than its request.
        let len: usize = writes.iter().map(|write| write.encoded_len() - 13).sum();
        self.check_batch(0, len);
        let existed = writes.iter().map(|it| Some(digest(it.key()).is_multiple_of(2))).collect();
        Answer::Stamped { existed, by: Some(NodeId(5003)) }
    }

    fn read_as(&self, service: u8, command: &Command<'_>) -> Outcome {
        assert!(!command.is_write(), "a read must not write");
        let mut trace = self.trace.borrow_mut();
        trace.push(service);
        // Not every level has a logged form of these two.
        if !matches!(command, Command::Watch(_) | Command::Type(_)) {
            command.encode(&mut trace);
        } else {
            trace.extend(format!("{command:?}").into_bytes());
        }
        outcome(command)
    }

    /// Checks keys and values against the limits; a line's length bounds its value.
    fn check_words(&self, command: &Command<'_>) {
        let limits = &self.setting.server_info.limits;
        let value_max = limits.value_bytes_max.max(limits.line_bytes_max);
        let check_value = |value: &[u8]| assert!(value.len() <= value_max, "a long value");
        command.for_each_key(&mut |key| self.check_key(key));
        match command {
            Command::MSet(MSet { pairs, .. }) | Command::MSetEx(MSetEx { pairs, .. }) => {
                pairs.iter().for_each(|(_, value)| check_value(value))
            }
            Command::Set(Set { value, .. }) | Command::Append(Append { value, .. }) => {
                check_value(value);
            }
            Command::Exec(Exec { commands, .. }) => {
                let commands = Command::decode_all(commands);
                commands.for_each(|command| self.check_words(&command.expect("it can be decoded")));
            }
            Command::Merge(_) | Command::DeleteExpired(_) | Command::ChangeMembers(_) => {
                panic!("no connection can put this into the log: {command:?}");
            }
            _ => {}
        }
    }

    fn check_key(&self, stored: &[u8]) {
        let (_, key) = Database::split(stored);
        assert!(key.len() <= self.setting.server_info.limits.key_bytes_max, "a long key: {key:?}");
    }

    /// Checks the batch limits; the last command's encoded form may be longer than its request.
    fn check_batch(&self, count: usize, len: usize) {
        let limits = &self.setting.server_info.limits;
        assert!(count <= limits.batch_commands_max, "{count} commands in a batch");
        let longest = limits.request_bytes_max.max(4 * limits.line_bytes_max);
        assert!(len <= limits.batch_bytes_max + longest, "{len} bytes in a batch");
    }
}

fn digest(key: &[u8]) -> u32 {
    crc32fast::hash(key)
}

fn value_of(key: &[u8]) -> Option<Value> {
    let value = || Value::from([key, b"\r\n$5\r\n"].concat());
    (!digest(key).is_multiple_of(4)).then(value)
}

const LIFETIME: Lifetime =
    Lifetime { written: UnixTime(1), deadline: Some(UnixTime(9)), now: UnixTime(2) };

/// Outcome of a command, derived from its words.
fn outcome(command: &Command<'_>) -> Outcome {
    let found = |value: Option<Value>| value.map_or(Outcome::Nil, Outcome::Value);
    let count = |len: usize| Outcome::Integer(len as i64);
    let names = |first: &[u8]| [first, b"a\r\nb", b""].map(Value::from).to_vec();
    let empty = Some(Value::from(&b""[..]));
    match command {
        Command::Get(Get { key }) | Command::GetDel(GetDel { key }) => found(value_of(key)),
        Command::Set(Set { key, get: true, .. }) => found(value_of(key)),
        Command::MGet(MGet { keys }) => {
            Outcome::Values(keys.iter().copied().map(value_of).collect())
        }
        Command::StrLen(StrLen { key }) => count(key.len()),
        Command::Exists(Exists { keys }) => count(keys.len()),
        Command::Del(Del { keys, .. }) => {
            count(keys.iter().filter(|key| digest(key).is_multiple_of(2)).count())
        }
        Command::DbSize(DbSize) => Outcome::Integer(i64::MAX),
        Command::Keys(Keys { pattern }) => Outcome::Names(names(pattern)),
        Command::Scan(Scan { cursor, pattern, .. }) => {
            Outcome::Page(!cursor, names(pattern.unwrap_or(b"\n")))
        }
        Command::Set(Set { when: When::Always, .. }) => Outcome::Done,
        Command::Set(Set { key, .. }) if digest(key).is_multiple_of(2) => Outcome::Done,
        Command::Set(_) => Outcome::Nil,
        Command::BitFieldRo(it) => Outcome::All(vec![Outcome::Integer(5); it.operations.len()]),
        Command::GetRange(GetRange { key, .. }) => found(value_of(key).or(empty)),
        Command::GetBit(_) | Command::BitCount(_) | Command::BitPos(_) => Outcome::Integer(3),
        Command::Digest(_) | Command::BitOp(_) => Outcome::Integer(3),
        Command::Lcs(Lcs { form: LcsForm::Length, .. }) => Outcome::Integer(4),
        Command::Lcs(Lcs { form: LcsForm::Text, keys }) => found(Some(Value::from(keys[0]))),
        Command::Lcs(_) => Outcome::All(vec![Outcome::All(Vec::new()), Outcome::Integer(0)]),
        Command::InDatabase(InDatabase { read, .. }) => outcome(read),
        Command::FlushDb(_) | Command::SwapDb(_) | Command::Restore(_) => Outcome::Done,
        Command::SetEvictionPolicy(_) | Command::Follow(_) => Outcome::Done,
        Command::RandomKey(RandomKey) => found(Some(Value::from(&b"any\r\n"[..]))),
        Command::MSet(MSet { only_new: false, .. }) | Command::FlushAll(_) => Outcome::Done,
        Command::Expire(Expire { key, get: true, .. }) => found(value_of(key)),
        Command::IncrEx(_) => Outcome::All(vec![Outcome::Integer(1); 2]),
        Command::MSet(_)
        | Command::MSetEx(_)
        | Command::Expire(_)
        | Command::DelEx(_)
        | Command::Move(_) => Outcome::Integer(1),
        Command::Ttl(Ttl { key }) if digest(key).is_multiple_of(3) => Outcome::Nil,
        Command::Ttl(_) => Outcome::Lifetime(LIFETIME),
        Command::Watch(Watch { keys, .. }) => {
            Outcome::States(keys.iter().map(|_| KeyState::Absent(Version(7))).collect())
        }
        Command::Exec(Exec { commands, .. }) => match commands.len() % 2 {
            0 => Outcome::All(
                Command::decode_all(commands)
                    .map(|command| outcome(&command.expect("it can be decoded")))
                    .collect(),
            ),
            _ => Outcome::Nil,
        },
        Command::ChangeUser(ChangeUser { rules: Some(_), .. }) => Outcome::Done,
        Command::ChangeUser(_) | Command::EditCollection(_) => Outcome::Integer(1),
        Command::Merge(_)
        | Command::DeleteExpired(_)
        | Command::Evict(_)
        | Command::ChangeMembers(_)
        | Command::Type(_)
        | Command::Foreign(_)
        | Command::Group(_)
        | Command::Scripted(_) => {
            panic!("no client can ask for this")
        }
        write if write.is_write() => written(write),
        // Of an empty store.
        read => Writer::new().store().read(read),
    }
}

/// Outcome of another write, derived from its words.
fn written(command: &Command<'_>) -> Outcome {
    match command {
        Command::Append(it) if digest(it.key).is_multiple_of(5) => {
            Outcome::Failed(Failure::TooLong)
        }
        Command::Append(it) => Outcome::count(it.value.len()),
        Command::IncrBy(it) if it.by % 5 == 2 => Outcome::Failed(Failure::NotAnInteger),
        Command::IncrBy(it) if it.by % 5 == 3 => Outcome::Failed(Failure::Overflow),
        Command::IncrBy(it) => Outcome::Integer(it.by),
        Command::IncrByFloat(it) if it.by.len() % 3 == 0 => Outcome::Failed(Failure::NotAFloat),
        Command::IncrByFloat(it) => Outcome::string(it.by),
        Command::SetRange(it) => Outcome::Integer(it.offset.into()),
        Command::SetBit(it) => Outcome::Integer(it.bit.into()),
        Command::BitField(it) => Outcome::All(vec![Outcome::Nil; it.operations.len()]),
        stores if stores.footprint().destination.is_some() => Outcome::Integer(0),
        _ => Outcome::Nil,
    }
}

fn answer(request: &NodeRequest) -> Reply {
    let pair = |name, value| (Reply::text(name), value);
    match request {
        NodeRequest::Leader => Reply::leader(Some(NodeId(5002))),
        NodeRequest::Time => Reply::time(Duration::from_micros(1_700_000_000_000_042)),
        NodeRequest::Wait { .. } => panic!("WAIT is the connection's own"),
        NodeRequest::Nodes => Reply::Array(vec![Reply::Map(vec![
            pair("id", Reply::Integer(5001)),
            pair("alive", Reply::Boolean(true)),
        ])]),
        NodeRequest::Role => Reply::Array(vec![Reply::text("master"), Reply::Array(Vec::new())]),
        NodeRequest::Info { sections, .. } => {
            Reply::Verbatim(format!("# {}\r\na:b\r\n", sections.join(",")))
        }
        NodeRequest::Listen(..) => panic!("the connection answers this itself"),
        NodeRequest::Publish(_) | NodeRequest::Patterns => Reply::Integer(3),
        NodeRequest::ActiveChannels { .. } | NodeRequest::Listeners { .. } => {
            Reply::Array(Vec::new())
        }
        NodeRequest::ClientInfo | NodeRequest::ClientList(_) => {
            Reply::Verbatim("id=7 name=\n".into())
        }
        _ => Reply::OK,
    }
}

/// Encodes a RESP request from words that bars separate.
fn request(words: &str) -> Vec<u8> {
    let words: Vec<&str> = words.split('|').collect();
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n{word}\r\n", word.len()).into_bytes());
    }
    bytes
}

const CONVERSATIONS: [(&str, &str); 11] = [
    ("strings", "SET|k|v;GET|k;APPEND|k|more;STRLEN|k;GETSET|k|w;GETDEL|k;SET|k|v|NX|GET;TYPE|k"),
    ("numbers", "INCR|n;DECR|n;INCRBY|n|-9223372036854775808;DECRBY|n|7;INCRBY|n|x"),
    ("many-keys", "MSET|a|1|b|2;MGET|a|b|c;DEL|a|b;EXISTS|a|a;UNLINK|b;SETNX|a|1;DBSIZE;FLUSHALL"),
    ("whole-store", "KEYS|*;SCAN|0|MATCH|a*|COUNT|3;SCAN|7;DBSIZE"),
    (
        "modes",
        "CONSISTENCY|eventual;SET|k|v;GET|k;INCR|n;MSET|a|1|b|2;DEL|a;WITH|strong|GET|k;READONLY;\
         CONSISTENCY|strong;GET|k;WITH|eventual|SET|k|w;READWRITE;RESET;CONSISTENCY",
    ),
    (
        "connection",
        "HELLO|3|SETNAME|me;CLIENT|LIST|ID|7;CLIENT|SETINFO|LIB-NAME|x;CLIENT|GETNAME;INFO|raft;\
         CONFIG|GET|*;NODES;ROLE;TIME;WAIT|1|0;LEADER;COMMAND|COUNT;SELECT|0;ECHO|\u{e4}",
    ),
    (
        "users",
        "ACL|SETUSER|a|on|>p|~k*|&c|+@read|(~w|+set);ACL|GETUSER|a;ACL|LIST;ACL|DRYRUN|a|GET|x;\
         ACL|SETUSER|a|+nope;ACL|CAT|read;ACL|LOG|1;AUTH|a|p;GET|k;ACL|WHOAMI;ACL|DELUSER|a",
    ),
    ("auth", "HELLO|2|AUTH|default|secret;AUTH|secret;AUTH|no;SET|k|v;RESET;GET|k"),
    ("wrong", "GET;SET|k|v|NX|XX;NONSENSE|a|b;CLIENT|NONE;SELECT|9;SCAN|x;HELLO|9;SET|k|v|EX|1"),
    (
        "channels",
        "SUBSCRIBE|a|b|a;PSUBSCRIBE|a*;GET|k;PING;UNSUBSCRIBE;UNSUBSCRIBE|x|y;SSUBSCRIBE|s;RESET;\
         PUNSUBSCRIBE;PUBLISH|a|b;SPUBLISH|s|b;PUBSUB|NUMSUB|a;PUBSUB|CHANNELS|a*;PUBSUB|HELP",
    ),
    ("commands", "COMMAND|DOCS|get;COMMAND|INFO|set|nothing;COMMAND|LIST;CLIENT|HELP"),
];

pub fn seeds() -> Seeds {
    let mut seeds: Seeds = Vec::new();
    for (name, conversation) in CONVERSATIONS {
        let requests = conversation.split(';').map(str::trim_start);
        let resp: Vec<u8> = requests.clone().flat_map(request).collect();
        seeds.push((format!("resp-{name}"), resp));
        if !["commands", "auth"].contains(&name) {
            let lines: Vec<String> =
                requests.map(|words| words.replace('|', " ") + "\r\n").collect();
            seeds.push((format!("line-{name}"), lines.concat().into_bytes()));
        }
    }
    let three = [request("HELLO|3"), request("COMMAND|DOCS|client"), request("GET|a")].concat();
    seeds.push(("resp-three".into(), three));
    let mut quit = request("PING");
    quit.extend(b"\r\n*0\r\n*-1\r\n");
    quit.extend(request("QUIT"));
    seeds.push(("refused-resp-quit".into(), quit));
    let http = b"POST / HTTP/1.1\r\nHost: a\r\n\r\nSET smuggled yes\r\n";
    seeds.push(("refused-line-http".into(), http.to_vec()));
    seeds
}
