//! The scripts of one node, with a log that applies a proposal only when a test says so.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{
    Entry, Level, NodeId, Payload, Predecessor, Proposal, Rejected, RequestId, Stamp, UnixTime,
    Unserved, Version,
};
use nodesync_lua::{Aborted, Engine, Host, Invocation, Isolated, Resp};
use nodesync_persistence::testing::cold::{spill_changed, spill_in_memory};
use nodesync_protocol::{Job, JobEnd, JobHandle, JobPredecessor, NodeRequest, Reply, ServerInfo};
use nodesync_raft::replica::ReadId;
use nodesync_service::{Answer, Connection, Request, RequestHandle, Ticket};
use nodesync_store::testing::requests::{encoded, raise_level};
use nodesync_store::{Applied, ReaderJob, Store, Writer};

use crate::{ScriptNode, ScriptShell, ScriptTask, Scripts, UserId};

/// The node's clock is behind the leader's.
const NODE_CLOCK: UnixTime = UnixTime(1_000_000);
const LEADER_CLOCK: UnixTime = UnixTime(1_000_500);

pub struct Node {
    store: Arc<Store>,
    pub now: Cell<Now>,
    /// The time that each script takes.
    pub script_time: Cell<Duration>,
    pub is_leader: Cell<bool>,
    pub is_follower: Cell<bool>,
    pub is_standby: Cell<bool>,
    pub isolated: Rc<CountingInterpreter>,
    /// True if a job of another user waits in the mailbox.
    pub has_rival: Cell<bool>,
    reads: RefCell<Vec<ReaderJob>>,
}

/// An isolated interpreter that counts its runs, and dies at the argument `fatal`.
#[derive(Default)]
pub struct CountingInterpreter(pub Cell<usize>);

impl Isolated for CountingInterpreter {
    fn run(
        &self,
        invocation: &Invocation<'_>,
        host: &Rc<RefCell<dyn Host>>,
    ) -> Option<Result<Resp, Aborted>> {
        self.0.set(self.0.get() + 1);
        let result = invocation.run(&mut Engine::new(0), host);
        (!invocation.call.args.contains(&&b"fatal"[..])).then_some(result)
    }
}

impl ScriptNode for Node {
    fn store(&self) -> Arc<Store> {
        Arc::clone(&self.store)
    }

    fn now(&self) -> Now {
        self.now.get()
    }

    fn clock(&self) -> UnixTime {
        NODE_CLOCK
    }

    fn time_limit(&self) -> Duration {
        Duration::from_secs(5)
    }

    fn is_leader(&self) -> bool {
        self.is_leader.get()
    }

    fn is_follower(&self) -> bool {
        self.is_follower.get()
    }

    fn is_standby(&self) -> bool {
        self.is_standby.get()
    }

    fn can_isolate(&self) -> bool {
        true
    }

    fn isolated_interpreter(&self) -> Option<Rc<dyn Isolated>> {
        Some(Rc::clone(&self.isolated) as _)
    }

    fn set_task(&self, task: Option<ScriptTask<'_>>) {
        if task.is_some() {
            self.now.set(self.now.get() + self.script_time.get());
        }
    }

    fn has_rival(&self, _: UserId) -> bool {
        self.has_rival.get()
    }

    fn load(&self, job: ReaderJob) {
        self.reads.borrow_mut().push(job);
    }

    fn answer(&self, _: &NodeRequest) -> Option<Reply> {
        Some(Reply::Integer(0))
    }
}

#[derive(Default)]
pub struct Log {
    /// The requests without an answer, each with the number of its proposal.
    pub asked: VecDeque<(Ticket, u64, Request)>,
    /// The number of proposals so far.
    pub proposals: u64,
}

pub fn id(seq: u64) -> RequestId {
    RequestId { node: NodeId(2), boot: 1, seq }
}

impl ScriptShell for Log {
    fn ask(&mut self, request: Request, ticket: Ticket, _: Now) -> RequestHandle {
        let is_write = matches!(request, Request::Write(_));
        self.proposals += u64::from(is_write);
        self.asked.push_back((ticket, self.proposals, request));
        if is_write {
            RequestHandle::Write(id(self.proposals))
        } else {
            RequestHandle::Read(ReadId(ticket))
        }
    }

    fn cancel(&mut self, _: RequestHandle) -> Option<Answer> {
        None
    }

    fn admit_merges(&self, _: Version, _: usize) -> Result<(), Rejected> {
        Ok(())
    }
}

pub struct Bench {
    pub scripts: Scripts<Box<Connection>>,
    pub node: Rc<Node>,
    pub log: Log,
    /// The user of the next jobs.
    pub user: &'static str,
    writer: Writer,
    level: Level,
}

impl Bench {
    pub fn new(level: Level) -> Bench {
        let mut writer = Writer::new();
        raise_level(&mut writer, level);
        let (now, script_time, is_leader, is_follower, is_standby, isolated, reads) =
            Default::default();
        let store = writer.store();
        let node = Rc::new(Node {
            store,
            now,
            script_time,
            is_leader,
            is_follower,
            is_standby,
            isolated,
            has_rival: Cell::new(false),
            reads,
        });
        let scripts = Scripts::new(Duration::from_secs(60));
        Bench { scripts, node, log: Log::default(), user: "default", writer, level }
    }

    /// Submits requests that semicolons separate, after `change` has seen their job. A request
    /// with a leading `!` is a script that declares the first argument, and makes that call.
    pub fn submit_with(&mut self, requests: &str, change: &dyn Fn(&mut Job)) -> JobHandle {
        let server_info = Arc::new(ServerInfo::new(NodeId(2), ""));
        let mut connection = Box::new(Connection::new(1, server_info, Duration::ZERO));
        connection.state_mut().node.level = self.level;
        let mut bytes = String::new();
        for request in requests.split("; ") {
            let mut words: Vec<&str> = request.trim_start_matches('!').split(' ').collect();
            if request.starts_with('!') {
                let key = words.get(1).copied().unwrap_or("none");
                words =
                    [&["EVAL", "return redis.call(unpack(ARGV))", "1", key], &words[..]].concat();
            }
            bytes += &format!("*{}\r\n", words.len());
            bytes.extend(words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())));
        }
        connection.space()[..bytes.len()].copy_from_slice(bytes.as_bytes());
        connection.filled(bytes.len());
        let stop = connection.next_without_node();
        let mut job =
            connection.job_without_node().unwrap_or_else(|| panic!("{requests}: {stop:?}"));
        change(&mut job);
        let handle = job.handle.clone();
        self.scripts.submit_as(self.node.now(), UserId::of(self.user), connection, Box::new(job));
        handle
    }

    /// Submits the requests of a new client, and runs all rounds that can run.
    pub fn send(&mut self, requests: &str) -> JobPredecessor {
        let handle = self.submit_with(requests, &|_| {});
        self.work();
        JobPredecessor::Job(handle)
    }

    /// Submits further requests of an existing client, and runs all rounds that can run.
    pub fn send_after(&mut self, after: &JobPredecessor, requests: &str) -> JobPredecessor {
        let handle = self.submit_with(requests, &|job| job.after = Some(after.clone()));
        self.work();
        JobPredecessor::Job(handle)
    }

    /// Submits further requests of an existing client, with a job for each request. A connection
    /// keeps a command that may take long out of the job of a script.
    pub fn send_apart(&mut self, mut after: JobPredecessor, requests: &str) -> JobPredecessor {
        for request in requests.split("; ") {
            let handle = self.submit_with(request, &|job| job.after = Some(after.clone()));
            after = JobPredecessor::Job(handle);
        }
        self.work();
        after
    }

    pub fn work(&mut self) {
        let node = Rc::clone(&self.node) as Rc<dyn ScriptNode>;
        while self.scripts.has_round() {
            self.scripts.work(&node, &mut self.log);
        }
    }

    fn apply(&mut self, seq: u64, commands: Bytes) -> Answer {
        let index = self.writer.applied().index + 1;
        let stamp = Stamp::new(Version::at(LEADER_CLOCK), LEADER_CLOCK);
        let payload =
            Payload::Batch { stamp, proposal: Proposal { id: id(seq), floor: 1, commands } };
        match self.writer.apply(&Entry { index, term: 1, payload }, true) {
            Ok(Applied::Done(outcomes)) => Answer::Outcomes(outcomes, index),
            other => panic!("{other:?}"),
        }
    }

    /// Applies an ordinary write before the proposals in flight.
    pub fn write(&mut self, request: &str) -> JobPredecessor {
        self.log.proposals += 1;
        self.apply(self.log.proposals, encoded(request).into());
        JobPredecessor::Write(Predecessor { seq: self.log.proposals, part: 0 })
    }

    /// Applies a write, and moves its value to a disk.
    pub fn write_cold(&mut self, request: &str) {
        self.writer.want_changes(true);
        self.write(request);
        spill_changed(&mut self.writer, &*spill_in_memory());
    }

    /// Runs the jobs that wait for a reader, and returns their number.
    pub fn run_readers(&self) -> usize {
        self.node.reads.take().into_iter().map(|job| usize::from(job.run(&self.node.store))).sum()
    }

    /// Serves the request in flight at this position.
    pub fn serve(&mut self, at: usize) {
        let (ticket, seq, request) = self.log.asked.remove(at).unwrap();
        let answer = match request {
            Request::Write(commands) => self.apply(seq, commands),
            _ => Answer::MayRead,
        };
        self.scripts.answered(self.node.now(), &self.node.store, ticket, answer);
    }

    /// Drops the oldest request in flight.
    pub fn refuse(&mut self, unserved: Unserved) {
        let (ticket, ..) = self.log.asked.pop_front().unwrap();
        self.scripts.answered(
            self.node.now(),
            &self.node.store,
            ticket,
            Answer::Unserved(unserved),
        );
    }

    /// Works, and lets the time pass if only a lingering round is left.
    fn work_or_linger(&mut self) {
        self.work();
        while self.log.asked.is_empty()
            && self.scripts.lanes.front().is_some()
            && let Some(end) = self.scripts.linger.until(self.scripts.lanes.open_jobs)
        {
            assert!(self.scripts.deadline().is_some_and(|deadline| deadline <= end));
            self.node.now.set(end.max(self.node.now.get()));
            // As in a node, the deadline leads to this call although no round is ready.
            self.scripts.work(&(self.node.clone() as _), &mut self.log);
            self.work();
        }
    }

    /// Serves all requests. Returns the number of round trips, and the ends of the jobs.
    pub fn finish(&mut self) -> (usize, String) {
        let mut round_trips = 0;
        self.work_or_linger();
        while !self.log.asked.is_empty() {
            (0..self.log.asked.len()).for_each(|_| self.serve(0));
            self.work_or_linger();
            round_trips += 1;
            assert!(round_trips < 1_000, "no progress: {:?}", self.scripts);
        }
        let ends: Vec<String> =
            self.scripts.take_ended().map(|(mut it, end)| show(&mut it, end)).collect();
        if self.scripts.lanes.open().is_empty() {
            assert_eq!(self.scripts.lanes.open_jobs, Default::default());
        }
        (round_trips, ends.join(" | "))
    }
}

/// The first word of each line of a job's replies, and a `?` for each step that has come back.
fn show(connection: &mut Connection, end: JobEnd) -> String {
    let returned = match &end {
        JobEnd::Done { rest, .. } => rest.len(),
        JobEnd::Returned(job) => job.steps.len(),
        _ => 0,
    };
    connection.finish_job_without_node(end);
    let mut bytes = Vec::new();
    connection.output().write_to(&mut bytes).unwrap();
    let text = String::from_utf8(bytes).unwrap();
    let lines = text.lines().filter(|line| *line == "$-1" || !line.starts_with(['$', '*']));
    let words = lines.map(|line| line.trim_start_matches([':', '+']).split(' ').next().unwrap());
    let words = words.map(|word| &word[..word.len().min(40)]);
    words.chain(vec!["?"; returned]).collect::<Vec<_>>().join(" ")
}
