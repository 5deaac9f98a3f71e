//! Any mixed pipeline, cut at any bytes and answered with any lag, gives the bytes that one request
//! at a time gives. The connection and the store are real; a seeded model plays the waits.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::{
    Failure, KeyState, Level, NodeId, Outcome, Rejected, Unknown, Unserved, Version,
};
use nodesync_commands::{Command, Exec, IncrBy, Size};
use nodesync_protocol::{
    Job, JobEnd, JobStep, Limits, NodeRequest, Push, ReadConsistency, Reply, Tracking,
};
use nodesync_store::testing::logged::{LoggedStore, NOW};

use super::{connect, receive};
use crate::connection::testing::Stop;
use crate::connection::{Connection, Next};
use crate::node_view::RunKind;

const LEADER: Option<NodeId> = Some(NodeId(3));

/// `$` stands for a key, and `#` for a new number. The script `say` publishes, the script `look`
/// does nothing, and the script `count` increments its key.
const REQUESTS: &str = "SET $ #|SET $ #|INCR $|INCR $|GET $|GET $|MGET a b|DEL $|APPEND $ 1|\
    LPUSH $ #|BITCOUNT $|DBSIZE|KEYS a|EVAL count 1 $|EVAL count 1 $|EVAL say 0 #|EVAL_RO look 0|\
    PING|ECHO #|TIME|PUBLISH c #|PUBLISH c #|GET|NONSENSE|INCRBY $ x|SELECT 0|SELECT 1|HELLO 2|\
    HELLO 3|CLIENT SETNAME n#|CLIENT GETNAME|CLIENT REPLY SKIP|CLIENT REPLY OFF;INCR $;PING;\
    CLIENT REPLY ON|INFO|MULTI|EXEC|EXEC|DISCARD|WATCH $|UNWATCH|MULTI;INCR $;GET $;EXEC|\
    WATCH $;MULTI;INCR $;EXEC|WATCH $;INCR $;MULTI;INCR $;EXEC|MULTI;PUBLISH c #;PING;EXEC|\
    MULTI;SET $ #;PUBLISH c #;EXEC|MULTI;EVAL count 1 $;GET $;EXEC|MULTI;SELECT 1;INCR $;EXEC|\
    MULTI;SELECT 1;INCR $;SELECT 0;EXEC|WATCH $;MULTI;PING;EXEC|MULTI;SELECT 2;EXEC|\
    WATCH $;GET $;MULTI;INCR $;EXEC|WATCH $;INCR $;MULTI;SELECT 1;EXEC|\
    WATCH $;INCR $;MULTI;SELECT 2;INCR $;EXEC|WATCH $;INCR $;MULTI;EVAL count 1 $;SELECT 0;EXEC|\
    MULTI;INCR $;SELECT 0;EXEC|MULTI;PUBLISH c #;SELECT 1;EXEC|SELECT x|SELECT 99;GET $;SELECT 1|\
    CLIENT TRACKING ON NOLOOP|CLIENT TRACKING OFF|CLIENT GETREDIR|CLIENT TRACKING ON REDIRECT 1#|\
    CLIENT TRACKING OFF;CLIENT TRACKING ON BCAST PREFIX $|\
    CONSISTENCY eventual|CONSISTENCY strong|READONLY|READWRITE|WITH eventual SET $ #";

/// Everything that must not depend on cuts and lags, besides the replies.
#[derive(Debug, Default, PartialEq)]
struct Seen {
    messages: Vec<Vec<u8>>,
    /// The calls, failures and rejections of each command.
    calls: BTreeMap<&'static str, [u64; 3]>,
    monitored: Vec<String>,
    /// The keys of each request, for HOTKEYS.
    keys: Vec<Vec<Box<[u8]>>>,
}

/// A run that the connection has launched ahead.
enum Flight {
    Unsent(RunKind),
    Written(Vec<Outcome>),
    Ended(JobEnd),
}

struct Model {
    connection: Connection,
    store: LoggedStore,
    rng: Rng,
    /// The answer to all work that needs a majority, if there is none.
    refusal: Option<Unserved>,
    /// The bytes that have not arrived.
    input: VecDeque<u8>,
    output: Vec<u8>,
    flights: VecDeque<Flight>,
    flights_max: usize,
    seen: Seen,
    writes: usize,
    /// The number of writes that were done when each message left.
    writes_at_messages: Vec<usize>,
}

fn open(limits: Limits) -> Connection {
    let mut connection = connect(limits);
    connection.state.node.clock = NOW;
    connection
}

fn resp(text: &str) -> Vec<u8> {
    let words: Vec<String> =
        text.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{}", words.len(), words.concat()).into_bytes()
}

/// Launches the next run early. The node accepts each CLIENT TRACKING before it.
fn next_run(connection: &mut Connection) -> Option<RunKind> {
    let at = connection.runs.launched_ahead() + 1;
    while connection.runs.launched_ahead() < at {
        connection.launch_early(Now(0), |_, _| Reply::OK).then_some(())?;
    }
    Some(connection.runs.at(at).kind())
}

/// True for an EXEC that names a WATCH. The model's log keeps none, so the connection fills them
/// in.
fn is_pending(command: &Command<'_>) -> bool {
    matches!(command, Command::Exec(it) if it.watched.iter().any(|(_, state)| state.is_pending()))
}

impl Model {
    fn new(seed: u64) -> Model {
        let mut rng = Rng::new(seed).fork();
        let mut limits = Limits::default();
        if rng.chance(1, 3) {
            limits.batch_commands_max = 1 + rng.below(6) as usize;
            limits.output_bytes_max = 1 + rng.below(60) as usize;
        }
        let mut connection = open(limits);
        connection.state.node.level = if rng.chance(1, 8) { Level::BOUNDS } else { Level::NEWEST };
        connection.state.node.has_groups = rng.chance(1, 8);
        connection.state.node.is_monitored = rng.chance(1, 4);
        connection.state.set_counts_keys(rng.chance(1, 2));
        let len = if rng.chance(1, 4) { 2 << 20 } else { 1 };
        connection.set_sizes(Arc::new(move |_: &[u8]| Size::of_string(len)));
        let mut store = LoggedStore::default();
        store.writer.count_listeners_by(Box::new(|_| 7));
        Model {
            connection,
            store,
            refusal: rng.chance(1, 5).then_some(Rejected::NoQuorum.into()),
            rng,
            input: VecDeque::new(),
            output: Vec::new(),
            flights: VecDeque::new(),
            flights_max: 0,
            seen: Seen::default(),
            writes: 0,
            writes_at_messages: Vec::new(),
        }
    }

    /// Serves these bytes until all are answered.
    fn serve(&mut self, bytes: &[u8]) {
        self.input.extend(bytes);
        loop {
            match self.connection.next_without_node() {
                Stop::Next(Next::Read | Next::ReadFor(_)) if !self.input.is_empty() => self.read(),
                Stop::Next(Next::Read) => break,
                Stop::Next(Next::ReadFor(_)) => {}
                Stop::Next(Next::Flush) => self.output.extend(self.connection.output().take()),
                Stop::NodeRequest(NodeRequest::Track(tracking)) => {
                    self.connection.state.set_tracking(tracking);
                    self.connection.finish_ask(Reply::OK);
                }
                Stop::NodeRequest(NodeRequest::EndFormerTracking) => {
                    self.connection.finish_ask(Reply::OK)
                }
                Stop::NodeRequest(request) => {
                    if let NodeRequest::Publish(publication) = request {
                        self.publish(&publication.message);
                    }
                    self.connection.finish_ask(Reply::Integer(7));
                }
                Stop::EarlyRun => {
                    let flight = self.flights.pop_front().expect("it was launched ahead");
                    self.finish(flight);
                }
                Stop::Run(kind) => self.finish(Flight::Unsent(kind)),
                stop => panic!("{stop:?}"),
            }
        }
        assert!(self.flights.is_empty() && self.connection.input_len() == 0);
        self.output.extend(self.connection.output().take());
        self.count();
    }

    fn read(&mut self) {
        let most = if self.rng.chance(1, 4) { 600 } else { 60 };
        let len = self.input.len().min(1 + self.rng.below(most) as usize);
        receive(&mut self.connection, &self.input.drain(..len).collect::<Vec<_>>());
    }

    fn count(&mut self) {
        let answered = self.connection.state.answered();
        for it in &answered.calls {
            let sum = self.seen.calls.entry(it.name).or_default();
            *sum = [sum[0] + it.calls, sum[1] + it.failed, sum[2] + it.rejected];
        }
        let lines = answered.shown.iter().map(|it| format!("{} {}", it.database, it.words));
        self.seen.monitored.extend(lines);
        self.seen.keys.extend(answered.uses.iter().map(|it| it.keys.clone()));
        self.connection.state.forget_answered();
    }

    /// Lets more bytes arrive and later runs take effect, and then finishes the oldest run.
    fn finish(&mut self, oldest: Flight) {
        while self.rng.chance(5, 6) {
            if self.connection.may_read_ahead() {
                self.read();
            }
            self.flights.extend(next_run(&mut self.connection).map(Flight::Unsent));
        }
        assert_eq!(self.flights.len(), self.connection.runs.launched_ahead());
        self.flights_max = self.flights_max.max(self.flights.len());
        let is_local = matches!(oldest, Flight::Unsent(RunKind::Stamp | RunKind::LocalRead));
        self.flights.push_front(oldest);
        if !is_local && !self.connection.run().is_rest() && self.refusal.is_none() {
            self.execute_ahead();
        }
        match self.flights.pop_front().unwrap() {
            Flight::Written(outcomes) => self.finish_write(outcomes),
            Flight::Ended(end) => self.connection.finish_job(end, LEADER),
            Flight::Unsent(kind) => self.execute(kind),
        }
        self.connection.add_time(Duration::ZERO);
    }

    /// Executes some runs as writes or jobs, each only after a complete predecessor.
    fn execute_ahead(&mut self) {
        for at in 0..self.rng.below(self.flights.len() as u64 + 1) as usize {
            if matches!(self.flights[at], Flight::Unsent(_)) {
                let run = self.connection.runs.at(at);
                if run.is_batch() && self.rng.chance(2, 3) {
                    let commands = run.unanswered().to_vec();
                    let outcomes = self.write(&commands);
                    self.flights[at] = Flight::Written(outcomes);
                } else if let Some(job) = self.connection.job_of(at) {
                    self.flights[at] = Flight::Ended(self.run_job(*job));
                }
            }
            match &self.flights[at] {
                Flight::Written(all)
                    if all.len() == self.connection.runs.at(at).command_count() => {}
                Flight::Ended(JobEnd::Discarded) => {}
                Flight::Ended(JobEnd::Done { rest, .. }) if rest.is_empty() => {}
                _ => return,
            }
        }
    }

    fn execute(&mut self, kind: RunKind) {
        let keep = self.connection.repeats_keys();
        match (kind, self.refusal) {
            (RunKind::Stamp, _) => {
                let writes = self.connection.runs.current.take_writes(keep);
                self.writes += writes.len();
                let existed = writes.iter().map(|write| self.store.stamp(write)).collect();
                self.connection.finish_stamp(Ok(existed), LEADER);
            }
            (RunKind::LocalRead, _) | (RunKind::Read, None) => {
                while self.connection.has_next_read() {
                    let (command, cursor) = self.connection.run().next_read();
                    let outcome = self.store.run(&command);
                    drop(command);
                    if !self.connection.reply_to_read(cursor, outcome) || self.rng.chance(1, 8) {
                        break;
                    }
                }
                self.connection.end_reads();
            }
            (RunKind::Read | RunKind::Write, Some(why)) => {
                self.connection.finish_write(Err(why), None)
            }
            (RunKind::Write, None) => {
                let commands = self.connection.runs.current.take_batch(keep);
                let outcomes = self.write(&commands);
                self.finish_write(outcomes);
            }
            (RunKind::Script, refusal) => {
                let job = *self.connection.take_job();
                let end = match refusal.filter(|_| job.consistency != ReadConsistency::Local) {
                    Some(why) => JobEnd::Unserved(why),
                    None => self.run_job(job),
                };
                self.connection.finish_job(end, LEADER);
            }
        }
    }

    fn finish_write(&mut self, outcomes: Vec<Outcome>) {
        if self.connection.run().has_pending_states() {
            return self.connection.finish_prefix(outcomes, LEADER);
        }
        assert_eq!(outcomes.len(), self.connection.run().command_count());
        self.connection.finish_write(Ok(outcomes), LEADER);
    }

    fn run(&mut self, command: &Command<'_>) -> Outcome {
        let changes_data = |it: &Command<'_>| it.is_write() && !it.is_message();
        let is_write = match command {
            Command::Exec(it) => {
                Command::decode_all(it.commands).flatten().any(|it| changes_data(&it))
            }
            command => changes_data(command),
        };
        let outcome = self.store.run(command);
        self.writes += usize::from(is_write && !matches!(outcome, Outcome::Elsewhere(_)));
        if command.is_write() {
            let published = self.store.writer.published().to_vec();
            published.iter().for_each(|it| self.publish(&it.message));
        }
        outcome
    }

    fn write(&mut self, commands: &[u8]) -> Vec<Outcome> {
        let commands = Command::decode_all(commands).map(Result::unwrap);
        let outcomes = commands.take_while(|it| !is_pending(it)).map(|it| self.run(&it));
        outcomes.take_while(|it| !matches!(it, Outcome::Elsewhere(_))).collect()
    }

    fn publish(&mut self, message: &[u8]) {
        self.seen.messages.push(message.to_vec());
        self.writes_at_messages.push(self.writes);
    }

    /// Runs any number of the first steps.
    fn run_job(&mut self, mut job: Job) -> JobEnd {
        let len = job.steps.len();
        let says =
            |at: &usize| matches!(&job.steps[*at], JobStep::Run(it) if it.script() == b"say");
        let barrier = (job.publish_barrier.unwrap_or(len)..len).find(says).unwrap_or(len);
        let may_come_back = |command: Command<'_>| match command {
            Command::Exec(exec) => exec.watched.iter().any(|(_, state)| state.is_pending()),
            _ => false,
        };
        let comes_back = |step: &JobStep| match step {
            JobStep::Logged(it) => Command::decode_all(it).flatten().any(may_come_back),
            _ => job.watched.iter().any(|(_, state)| state.is_pending()),
        };
        let barrier = barrier.min(job.steps.iter().position(comes_back).unwrap_or(len));
        let done = barrier.min(self.rng.below(3 * len as u64) as usize);
        if done == 0 || job.is_transaction && done < len {
            return JobEnd::Returned(Box::new(job));
        }
        let store = self.store.writer.store();
        if !job.watched.iter().all(|(key, state)| store.is_unchanged(key, *state)) {
            return JobEnd::Discarded;
        }
        let (rest, mut replies, mut outcomes) = (job.steps.split_off(done), Vec::new(), Vec::new());
        for step in &job.steps {
            match step {
                JobStep::Logged(command) => outcomes.extend(self.write(command)),
                JobStep::Store(it) => replies.push(it.reply(self.run(&it.command()), &job.caller)),
                JobStep::Run(call) => {
                    call.args().for_each(|message| self.publish(message));
                    let counted = call
                        .keys()
                        .next()
                        .map(|key| self.run(&Command::IncrBy(IncrBy { key, by: 1 })));
                    replies.push(counted.map_or(Reply::Null, Reply::of));
                }
                step => panic!("{step:?}"),
            }
        }
        JobEnd::Done {
            replies,
            outcomes,
            rest,
            read: Vec::new(),
            shown: Vec::new(),
            audited: Vec::new(),
            entry: None,
        }
    }
}

fn draw_requests(rng: &mut Rng) -> Vec<String> {
    // Few kinds make each pair of them frequent.
    let all: Vec<&str> = REQUESTS.split('|').collect();
    let kinds: Vec<&str> =
        (0..2 + rng.below(20)).map(|_| all[rng.below(all.len() as u64) as usize]).collect();
    let first = ["PING", "PING", "CONSISTENCY eventual", "READONLY"][rng.below(4) as usize];
    let mut requests = vec![first.to_owned()];
    for number in 0..30 {
        for text in kinds[rng.below(kinds.len() as u64) as usize].split(';') {
            let key = if rng.chance(1, 2) { "a" } else { "b" };
            requests.push(text.replace('$', key).replace('#', &number.to_string()));
        }
    }
    requests
}

fn check_seeds(seeds: std::ops::Range<u64>) {
    let mut flights_max = 0;
    for seed in seeds {
        let mut rng = Rng::new(seed);
        let (requests, on_line) = (draw_requests(&mut rng), rng.chance(1, 5));
        let encode = |it: &String| if on_line { format!("{it}\n").into_bytes() } else { resp(it) };
        let encoded: Vec<Vec<u8>> = requests.iter().map(encode).collect();
        let (mut single, mut piped) = (Model::new(seed), Model::new(seed));
        encoded.iter().for_each(|request| single.serve(request));
        // The first request decides the protocol.
        piped.serve(&encoded[0]);
        piped.serve(&encoded[1..].concat());
        let case = format!("seed {seed}: {}", requests.join("; "));
        let text = |model: &Model| model.output.escape_ascii().to_string();
        assert_eq!(text(&piped), text(&single), "{case}");
        assert_eq!(piped.seen, single.seen, "{case}");
        let mut counts = piped.writes_at_messages.iter().zip(&single.writes_at_messages);
        assert!(counts.all(|(done, before)| done >= before), "an early message, {case}");
        flights_max = flights_max.max(piped.flights_max);
    }
    assert!(flights_max >= 8, "only {flights_max} runs were in flight");
}

#[test]
fn cuts_and_lags_change_no_reply() {
    let count = std::env::var("PIPELINE_SEEDS").map_or(200, |it| it.parse().unwrap());
    check_seeds(0..count);
}

fn send(connection: &mut Connection, requests: &str) {
    receive(connection, &requests.split(';').flat_map(resp).collect::<Vec<_>>());
}

/// A connection whose first run, which has these requests, is in the log.
fn writing(requests: &str) -> Connection {
    let mut connection = open(Limits::default());
    send(&mut connection, requests);
    assert!(matches!(connection.next_without_node(), Stop::Run(RunKind::Write)));
    connection.output().take();
    connection
}

fn output(connection: &mut Connection) -> String {
    String::from_utf8(connection.output().take()).unwrap().replace("\r\n", " ")
}

#[test]
fn only_barriers_hold_back_a_later_write() {
    let launches = |between: &str| {
        let mut connection = writing("INCR a");
        send(&mut connection, &format!("{between};INCR b"));
        let kinds: Vec<RunKind> = std::iter::from_fn(|| next_run(&mut connection)).collect();
        connection.input_len() == 0 && kinds.last().is_some_and(|kind| *kind != RunKind::Read)
    };
    let passed = "PING|HELLO 3|SELECT 1|CLIENT REPLY OFF|PUBLISH c m|GET|WATCH a|EVAL s 0|\
        WATCH a;MULTI;INCR a;EXEC|MULTI;EVAL s 0;PUBLISH c m;EXEC|COMMAND COUNT|\
        MULTI;SELECT 1;EXEC|\
        MULTI;SELECT 1;INCR a;SELECT 0;EXEC|MULTI;SELECT 1;INCR a;EXEC;SELECT 0|\
        WATCH a;GET a;MULTI;INCR a;EXEC|CLIENT TRACKING ON NOLOOP;INCR a;CLIENT TRACKING OFF";
    passed.split('|').for_each(|it| assert!(launches(it), "{it}"));
    let barriers = "AUTH p|HELLO 3 AUTH u p|READONLY|INFO|BLPOP l 1|SCAN 0|WITH eventual GET a|\
        MULTI;SELECT 1;INCR a;EXEC|WATCH a;MULTI;SELECT 1;EXEC|SUBSCRIBE c|\
        CLIENT SETNAME slot-aware";
    barriers.split('|').for_each(|it| assert!(!launches(it), "{it}"));
}

#[test]
fn the_requests_in_flight_are_bounded() {
    let long = format!("SET k {}", "v".repeat(3_000));
    for (first, repeated) in
        [("PING", "INCR a"), ("PING", "PING"), ("MULTI", &long[..]), ("INFO", &long[..])]
    {
        let mut connection = writing("INCR a");
        send(&mut connection, first);
        while connection.may_read_ahead() {
            send(&mut connection, repeated);
            next_run(&mut connection);
            assert!(
                connection.buffered_bytes() < 1 << 20 && connection.runs.launched_ahead() < 256
            );
        }
    }
}

#[test]
fn an_invalidation_follows_the_replies_in_flight_and_no_later_ones() {
    let mut connection = writing("HELLO 3;INCR a");
    connection.state.set_tracking(Some(Tracking::default()));
    send(&mut connection, "GET k");
    assert_eq!(next_run(&mut connection), Some(RunKind::Read));
    assert!(connection.push(&Push::invalidation(None)));
    send(&mut connection, "GET k");
    assert_eq!(next_run(&mut connection), Some(RunKind::Read));
    for (number, has_next) in [(1, true), (2, true), (3, false)] {
        connection.finish_write(Ok(vec![Outcome::Integer(number)]), LEADER);
        assert_eq!(matches!(connection.next_without_node(), Stop::EarlyRun), has_next);
    }
    assert_eq!(output(&mut connection), ":1 :2 >2 $10 invalidate _ :3 ");
}

#[test]
fn after_an_unknown_outcome_only_the_last_eventual_reads_are_served() {
    let mut connection = writing("CONSISTENCY eventual;INCR a;GET a;SET a 5;GET a");
    assert_eq!(connection.run().command_count(), 4);
    connection.finish_write(Err(Unknown::ResultLost.into()), None);
    assert_eq!(output(&mut connection).matches("-UNKNOWN").count(), 3);
    assert!(matches!(connection.next_without_node(), Stop::Run(RunKind::LocalRead)));
    assert_eq!(connection.run().command_count(), 1);
}

#[test]
fn later_requests_keep_their_database_unless_its_change_is_certain() {
    for why in [Unserved::from(Rejected::NoQuorum), Unknown::TimedOut.into()] {
        let mut connection = writing("MULTI;SELECT 1;INCR a;EXEC");
        send(&mut connection, "INCR b");
        assert_eq!(next_run(&mut connection), None);
        connection.finish_write(Err(why), None);
        assert!(matches!(connection.next_without_node(), Stop::Run(RunKind::Write)));
        assert_eq!(connection.profile().database.0, 0);
    }
}

/// Version 0.3 proposes such transactions, and all members must skip the same successors.
#[test]
fn the_log_sends_a_guessed_transaction_back_instead_of_discarding_it() {
    let changed = (&b"a"[..], KeyState::Present(Version(1)));
    let guessed = (&b"a"[..], KeyState::GUESSED);
    let mut store = LoggedStore::default();
    let mut run = |watched| store.run(&Command::Exec(Exec { watched, commands: &[] }));
    assert_eq!(run(vec![guessed]), Outcome::All(Vec::new()));
    assert_eq!(run(vec![changed]), Outcome::Nil);
    assert!(matches!(run(vec![changed, guessed]), Outcome::Elsewhere(_)));
}

#[test]
fn each_run_has_its_own_time_and_a_ping_has_none() {
    let mut connection = writing("INCR a;PING");
    send(&mut connection, "DECR a");
    assert!(next_run(&mut connection).is_some());
    for millis in [5, 2] {
        connection.finish_write(Ok(vec![Outcome::Integer(1)]), LEADER);
        connection.add_time(Duration::from_millis(millis));
        connection.next_without_node();
    }
    let times = connection.state.answered().calls.iter().map(|it| (it.name, it.took.as_millis()));
    assert_eq!(times.collect::<Vec<_>>(), [("incr", 5), ("ping", 0), ("decr", 2)]);
}

#[test]
fn few_long_replies_are_in_flight_together() {
    let in_flight = |requests: &str| {
        let mut connection = open(Limits::default());
        connection.set_sizes(Arc::new(|_: &[u8]| Size {
            len: 1 << 20,
            count: 100,
            weight: 1 << 20,
        }));
        send(&mut connection, &[requests; 20].join(";"));
        connection.next_without_node();
        while next_run(&mut connection).is_some() {}
        (0..=connection.runs.launched_ahead())
            .map(|at| connection.runs.at(at).command_count())
            .sum::<usize>()
    };
    assert_eq!(in_flight("INCR a;PING;JSON.GET j"), 8);
    assert_eq!(in_flight("EVAL s 0;DUMP h"), 8);
    assert_eq!(in_flight("MULTI;DUMP h;PTTL h;EXEC"), 4);
    assert_eq!(in_flight("HSET h f v;PING;HGET h f"), 40);
}

#[test]
fn the_connection_sends_a_carried_message_only_if_the_log_certainly_has_not() {
    for (why, is_sent) in [(Rejected::NoQuorum.into(), true), (Unknown::TimedOut.into(), false)] {
        let mut connection = open(Limits::default());
        send(&mut connection, "EVAL s 0;PUBLISH c m");
        assert!(matches!(connection.next_without_node(), Stop::Run(RunKind::Script)));
        connection.finish_write(Err(why), None);
        assert_eq!(
            matches!(connection.next_without_node(), Stop::NodeRequest(NodeRequest::Publish(_))),
            is_sent
        );
    }
}

#[test]
fn a_message_and_an_eventual_read_that_no_write_joins_need_no_majority() {
    let mut connection = open(Limits::default());
    send(&mut connection, "CONSISTENCY eventual;EVAL s 0");
    assert!(matches!(connection.next_without_node(), Stop::Run(RunKind::Script)));
    send(&mut connection, "PUBLISH c m;GET a");
    assert_eq!(next_run(&mut connection), None);
    connection.finish_write(Err(Rejected::NoQuorum.into()), None);
    assert!(matches!(connection.next_without_node(), Stop::NodeRequest(NodeRequest::Publish(_))));
    connection.finish_ask(Reply::Integer(0));
    assert!(matches!(connection.next_without_node(), Stop::Run(RunKind::LocalRead)));
}

#[test]
fn an_eventual_watch_among_groups_takes_no_commit_of_its_own() {
    let mut connection = writing("CONSISTENCY eventual;INCR a");
    connection.state.node.has_groups = true;
    send(&mut connection, "WATCH a");
    assert_eq!(next_run(&mut connection), None);
    connection.finish_write(Ok(vec![Outcome::Integer(1)]), LEADER);
    assert!(matches!(connection.next_without_node(), Stop::Run(RunKind::LocalRead)));
}

#[test]
fn a_watch_that_its_exec_does_not_check_cannot_fail_alone() {
    let mut connection = writing("WATCH a;WATCH b;MULTI;INCR c;EXEC");
    // The node has learnt of other groups meanwhile, and the owner of `a` is older.
    let older = Outcome::Failed(Failure::OwnerNotUpgraded);
    let watched = Outcome::States(vec![KeyState::Present(Version(1))]);
    let executed = Outcome::All(vec![Outcome::Integer(1)]);
    connection.finish_write(Ok(vec![older, watched, executed]), LEADER);
    assert!(matches!(connection.next_without_node(), Stop::Next(Next::Read)));
    assert_eq!(output(&mut connection), "+OK +OK +OK +QUEUED *1 :1 ");
}
