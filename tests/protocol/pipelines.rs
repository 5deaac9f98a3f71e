//! Any mixed pipeline, cut at any bytes and answered with any lag, gives the bytes that one request
//! at a time gives. The session and the store are real; a seeded model plays the driver.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use nodesync::commands::{Command, Exec, IncrBy, Size};
use nodesync::protocol::{
    Job, JobEnd, Limits, NodeRequest, Push, ReadConsistency, Reply, ServerInfo, Step, Tracking,
};
use nodesync::rng::Rng;
use nodesync::service::{Session, Work};
use nodesync::types::{
    Failure, KeyState, Level, NodeId, Outcome, Rejected, Unknown, Unserved, Version,
};

use super::driven::{LoggedStore, NOW, request};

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

/// A run that the session has launched ahead.
enum Flight {
    Unsent(Work),
    Written(Vec<Outcome>),
    Ended(JobEnd),
}

struct Model {
    session: Session,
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

fn session(limits: Limits) -> Session {
    let mut session =
        Session::new(1, Arc::new(ServerInfo { limits, ..ServerInfo::new(NodeId(1), "1") }));
    session.conn_mut().node.clock = NOW;
    session
}

fn resp(text: &str) -> Vec<u8> {
    request(&text.split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

fn receive(session: &mut Session, bytes: &[u8]) {
    session.space()[..bytes.len()].copy_from_slice(bytes);
    session.filled(bytes.len());
}

/// Launches the next run. The node accepts each CLIENT TRACKING before it.
fn next_run(session: &mut Session) -> Option<Work> {
    loop {
        match session.next_ahead()? {
            Work::Ask(question) => session.finish_tracking(question, Reply::OK),
            work => return Some(work),
        }
    }
}

/// True for an EXEC that names a WATCH. The model's log keeps none, so the session fills them in.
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
        let mut session = session(limits);
        session.conn_mut().node.level =
            if rng.chance(1, 8) { Level::BOUNDS } else { Level::NEWEST };
        session.conn_mut().node.has_groups = rng.chance(1, 8);
        session.conn_mut().node.is_monitored = rng.chance(1, 4);
        session.conn_mut().set_counts_keys(rng.chance(1, 2));
        let len = if rng.chance(1, 4) { 2 << 20 } else { 1 };
        session.set_sizes(Arc::new(move |_: &[u8]| Size::of_string(len)));
        let mut store = LoggedStore::default();
        store.writer.count_listeners_by(Box::new(|_| 7));
        Model {
            session,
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
            match self.session.next() {
                Work::Wait | Work::WaitFor(_) if !self.input.is_empty() => self.read(),
                Work::Wait => break,
                Work::WaitFor(_) => {}
                Work::Flush => self.output.extend(self.session.output().take()),
                Work::Ask(NodeRequest::Track(tracking)) => {
                    self.session.conn_mut().set_tracking(tracking);
                    self.session.finish_ask(Reply::OK);
                }
                Work::Ask(NodeRequest::EndFormerTracking) => self.session.finish_ask(Reply::OK),
                Work::Ask(question) => {
                    if let NodeRequest::Publish(publication) = question {
                        self.publish(&publication.message);
                    }
                    self.session.finish_ask(Reply::Integer(7));
                }
                Work::Resume => {
                    let flight = self.flights.pop_front().expect("it was launched ahead");
                    self.finish(flight);
                }
                work => self.finish(Flight::Unsent(work)),
            }
        }
        assert!(self.flights.is_empty() && self.session.input_len() == 0);
        self.output.extend(self.session.output().take());
        self.count();
    }

    fn read(&mut self) {
        let most = if self.rng.chance(1, 4) { 600 } else { 60 };
        let len = self.input.len().min(1 + self.rng.below(most) as usize);
        receive(&mut self.session, &self.input.drain(..len).collect::<Vec<_>>());
    }

    fn count(&mut self) {
        let answered = self.session.conn().answered();
        for it in &answered.calls {
            let sum = self.seen.calls.entry(it.name).or_default();
            *sum = [sum[0] + it.calls, sum[1] + it.failed, sum[2] + it.rejected];
        }
        let lines = answered.shown.iter().map(|it| format!("{} {}", it.database, it.words));
        self.seen.monitored.extend(lines);
        self.seen.keys.extend(answered.uses.iter().map(|it| it.keys.clone()));
        self.session.conn_mut().forget_answered();
    }

    /// Lets more bytes arrive and later runs take effect, and then finishes the oldest run.
    fn finish(&mut self, oldest: Flight) {
        while self.rng.chance(5, 6) {
            if self.session.wants_input() {
                self.read();
            }
            self.flights.extend(next_run(&mut self.session).map(Flight::Unsent));
        }
        assert_eq!(self.flights.len(), self.session.later_runs());
        self.flights_max = self.flights_max.max(self.flights.len());
        let is_local = matches!(oldest, Flight::Unsent(Work::Stamp { .. } | Work::ReadLocal));
        self.flights.push_front(oldest);
        if !is_local && !self.session.run().is_rest() && self.refusal.is_none() {
            self.execute_ahead();
        }
        match self.flights.pop_front().unwrap() {
            Flight::Written(outcomes) => self.finish_write(outcomes),
            Flight::Ended(end) => self.session.finish_job(end, LEADER),
            Flight::Unsent(work) => self.execute(work),
        }
        self.session.note_time(Duration::ZERO);
    }

    /// Executes some runs as writes or jobs, each only after a complete predecessor.
    fn execute_ahead(&mut self) {
        for at in 0..self.rng.below(self.flights.len() as u64 + 1) as usize {
            if matches!(self.flights[at], Flight::Unsent(_)) {
                let write = self.session.run_at(at).as_write().filter(|_| self.rng.chance(2, 3));
                if let Some(Work::Write { commands, .. }) = write {
                    let outcomes = self.write(&commands);
                    self.flights[at] = Flight::Written(outcomes);
                } else if let Some(job) = self.session.job_of(at) {
                    self.flights[at] = Flight::Ended(self.run_job(job));
                }
            }
            match &self.flights[at] {
                Flight::Written(all) if all.len() == self.session.run_at(at).command_count() => {}
                Flight::Ended(JobEnd::Discarded) => {}
                Flight::Ended(JobEnd::Done { rest, .. }) if rest.is_empty() => {}
                _ => return,
            }
        }
    }

    fn execute(&mut self, work: Work) {
        match (work, self.refusal) {
            (Work::Stamp { writes }, _) => {
                self.writes += writes.len();
                let existed = writes.iter().map(|write| self.store.put_overlay(write)).collect();
                self.session.finish_stamp(Ok(existed), LEADER);
            }
            (Work::ReadLocal, _) | (Work::Read, None) => {
                self.session.finish_read(Ok(&mut |command, needs_rest| {
                    *needs_rest = self.rng.chance(1, 8);
                    self.store.run(command)
                }));
            }
            (Work::Read, Some(why)) => self.session.finish_read(Err(why)),
            (Work::Write { .. }, Some(why)) => self.session.finish_write(Err(why), None),
            (Work::Write { commands, .. }, None) => {
                let outcomes = self.write(&commands);
                self.finish_write(outcomes);
            }
            (Work::Script { .. }, refusal) => {
                let job = self.session.take_job();
                let end = match refusal.filter(|_| job.consistency != ReadConsistency::Local) {
                    Some(why) => JobEnd::Unserved(why),
                    None => self.run_job(job),
                };
                self.session.finish_job(end, LEADER);
            }
            (work, _) => panic!("{work:?}"),
        }
    }

    fn finish_write(&mut self, outcomes: Vec<Outcome>) {
        if self.session.run().has_pending_states() {
            return self.session.finish_prefix(outcomes, LEADER);
        }
        assert_eq!(outcomes.len(), self.session.run().command_count());
        self.session.finish_write(Ok(outcomes), LEADER);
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
        let says = |at: &usize| matches!(&job.steps[*at], Step::Run(it) if it.script() == b"say");
        let barrier = (job.publish_barrier.unwrap_or(len)..len).find(says).unwrap_or(len);
        let may_come_back = |command: Command<'_>| match command {
            Command::Exec(exec) => exec.watched.iter().any(|(_, state)| state.is_pending()),
            _ => false,
        };
        let comes_back = |step: &Step| match step {
            Step::Logged(it) => Command::decode_all(it).flatten().any(may_come_back),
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
                Step::Logged(command) => outcomes.extend(self.write(command)),
                Step::Store(it) => replies.push(it.reply(self.run(&it.command()), &job.caller)),
                Step::Run(call) => {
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

fn send(session: &mut Session, requests: &str) {
    receive(session, &requests.split(';').flat_map(resp).collect::<Vec<_>>());
}

/// A session whose first run, which has these requests, is in the log.
fn writing(requests: &str) -> Session {
    let mut session = session(Limits::default());
    send(&mut session, requests);
    assert!(matches!(session.next(), Work::Write { .. }));
    session.output().take();
    session
}

fn output(session: &mut Session) -> String {
    String::from_utf8(session.output().take()).unwrap().replace("\r\n", " ")
}

#[test]
fn only_barriers_hold_back_a_later_write() {
    let launches = |between: &str| {
        let mut session = writing("INCR a");
        send(&mut session, &format!("{between};INCR b"));
        let works: Vec<Work> = std::iter::from_fn(|| next_run(&mut session)).collect();
        session.input_len() == 0 && works.last().is_some_and(|work| *work != Work::Read)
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
        let mut session = writing("INCR a");
        send(&mut session, first);
        while session.wants_input() {
            send(&mut session, repeated);
            session.next_ahead();
            assert!(session.own_bytes() < 1 << 20 && session.later_runs() < 256);
        }
    }
}

#[test]
fn an_invalidation_follows_the_replies_in_flight_and_no_later_ones() {
    let mut session = writing("HELLO 3;INCR a");
    session.conn_mut().set_tracking(Some(Tracking::default()));
    send(&mut session, "GET k");
    assert_eq!(session.next_ahead(), Some(Work::Read));
    assert!(session.push(&Push::invalidation(None)));
    send(&mut session, "GET k");
    assert_eq!(session.next_ahead(), Some(Work::Read));
    for (number, next) in [(1, Work::Resume), (2, Work::Resume), (3, Work::Wait)] {
        session.finish_write(Ok(vec![Outcome::Integer(number)]), LEADER);
        assert_eq!(session.next(), next);
    }
    assert_eq!(output(&mut session), ":1 :2 >2 $10 invalidate _ :3 ");
}

#[test]
fn after_an_unknown_outcome_only_the_last_eventual_reads_are_served() {
    let mut session = writing("CONSISTENCY eventual;INCR a;GET a;SET a 5;GET a");
    assert_eq!(session.run().command_count(), 4);
    session.finish_write(Err(Unknown::ResultLost.into()), None);
    assert_eq!(output(&mut session).matches("-UNKNOWN").count(), 3);
    assert_eq!((session.next(), session.run().command_count()), (Work::ReadLocal, 1));
}

#[test]
fn later_requests_keep_their_database_unless_its_change_is_certain() {
    for why in [Unserved::from(Rejected::NoQuorum), Unknown::TimedOut.into()] {
        let mut session = writing("MULTI;SELECT 1;INCR a;EXEC");
        send(&mut session, "INCR b");
        assert_eq!(session.next_ahead(), None);
        session.finish_write(Err(why), None);
        assert!(matches!(session.next(), Work::Write { .. }));
        assert_eq!(session.profile().database.0, 0);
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
    let mut session = writing("INCR a;PING");
    send(&mut session, "DECR a");
    assert!(session.next_ahead().is_some());
    for millis in [5, 2] {
        session.finish_write(Ok(vec![Outcome::Integer(1)]), LEADER);
        session.note_time(Duration::from_millis(millis));
        session.next();
    }
    let times = session.conn().answered().calls.iter().map(|it| (it.name, it.took.as_millis()));
    assert_eq!(times.collect::<Vec<_>>(), [("incr", 5), ("ping", 0), ("decr", 2)]);
}

#[test]
fn few_long_replies_are_in_flight_together() {
    let in_flight = |requests: &str| {
        let mut session = session(Limits::default());
        session.set_sizes(Arc::new(|_: &[u8]| Size { len: 1 << 20, count: 100, weight: 1 << 20 }));
        send(&mut session, &[requests; 20].join(";"));
        session.next();
        while session.next_ahead().is_some() {}
        (0..=session.later_runs()).map(|at| session.run_at(at).command_count()).sum::<usize>()
    };
    assert_eq!(in_flight("INCR a;PING;JSON.GET j"), 8);
    assert_eq!(in_flight("EVAL s 0;DUMP h"), 8);
    assert_eq!(in_flight("MULTI;DUMP h;PTTL h;EXEC"), 4);
    assert_eq!(in_flight("HSET h f v;PING;HGET h f"), 40);
}

#[test]
fn the_session_sends_a_carried_message_only_if_the_log_certainly_has_not() {
    for (why, is_sent) in [(Rejected::NoQuorum.into(), true), (Unknown::TimedOut.into(), false)] {
        let mut session = session(Limits::default());
        send(&mut session, "EVAL s 0;PUBLISH c m");
        assert!(matches!(session.next(), Work::Script { .. }));
        session.finish_write(Err(why), None);
        assert_eq!(matches!(session.next(), Work::Ask(NodeRequest::Publish(_))), is_sent);
    }
}

#[test]
fn a_message_and_an_eventual_read_that_no_write_joins_need_no_majority() {
    let mut session = session(Limits::default());
    send(&mut session, "CONSISTENCY eventual;EVAL s 0");
    assert!(matches!(session.next(), Work::Script { .. }));
    send(&mut session, "PUBLISH c m;GET a");
    assert_eq!(session.next_ahead(), None);
    session.finish_write(Err(Rejected::NoQuorum.into()), None);
    assert!(matches!(session.next(), Work::Ask(NodeRequest::Publish(_))));
    session.finish_ask(Reply::Integer(0));
    assert_eq!(session.next(), Work::ReadLocal);
}

#[test]
fn an_eventual_watch_among_groups_takes_no_commit_of_its_own() {
    let mut session = writing("CONSISTENCY eventual;INCR a");
    session.conn_mut().node.has_groups = true;
    send(&mut session, "WATCH a");
    assert_eq!(session.next_ahead(), None);
    session.finish_write(Ok(vec![Outcome::Integer(1)]), LEADER);
    assert_eq!(session.next(), Work::ReadLocal);
}

#[test]
fn a_watch_that_its_exec_does_not_check_cannot_fail_alone() {
    let mut session = writing("WATCH a;WATCH b;MULTI;INCR c;EXEC");
    // The node has learnt of other groups meanwhile, and the owner of `a` is older.
    let older = Outcome::Failed(Failure::OwnerNotUpgraded);
    let watched = Outcome::States(vec![KeyState::Present(Version(1))]);
    let executed = Outcome::All(vec![Outcome::Integer(1)]);
    session.finish_write(Ok(vec![older, watched, executed]), LEADER);
    assert_eq!(session.next(), Work::Wait);
    assert_eq!(output(&mut session), "+OK +OK +OK +QUEUED *1 :1 ");
}
