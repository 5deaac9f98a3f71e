//! The clients: threads that send all kinds of commands to all nodes, and record the results.
//!
//! Strong clients share keys. Most keys are in use for about a second, so that the history of each
//! stays short enough for the checker; a few are in use for the whole run. Every value is written
//! once. All values are numbers, so that every command works on every key. A client never repeats a
//! request. Some keys expire, some are a pair that transactions write, and any key may be replaced
//! by a transaction behind WATCH. A queue has workers that wait for its elements, and a hash has
//! counters. Some reads and increments are scripts, beside plain commands on the same keys.
//! The fields of another hash expire as keys do. One in eight requests goes to the bank.
//!
//! One in four clients is an eventual session. Each of its connections has keys of its own, on
//! which it must read its own writes; all eventual sessions share further keys, on which the nodes
//! must agree in the end.
//!
//! A client whose node is down or refuses moves to the next node, and returns after a while.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nodesync_base::rng::Rng;
use nodesync_client::{Connection, Error, Options, Reply};
use nodesync_sim::bank::{ACCOUNTS, Bank};
use nodesync_sim::linearizability::queue::QueueKind::{List, Stream};
use nodesync_sim::linearizability::queue::QueueStep;
use nodesync_sim::linearizability::{Action, Condition, Seen};
use parking_lot::Mutex;

use crate::tools::verify::bank::Teller;
use crate::tools::verify::history::{
    self, EventualAction, EventualRecord, Fate, History, StrongRecord, Tickets,
};
use crate::tools::verify::requests::{
    COUNTERS, PAIR, QUEUE, STREAM, TIMED, encode_request, encode_script, kind_of, receive, seen,
};

/// Number of short-lived keys in use, and the operations on them before new ones replace them.
const KEYS: u64 = 8;
const OPERATIONS_PER_GENERATION: u64 = 2400;
/// Number of further keys beside them: a pair, a queue, a hash with counters, and two whose values
/// have deadlines. Those of the second get no new deadline once they have lost theirs, so they must
/// stay.
const SPECIAL_KEYS: u64 = 6;
const EXPIRING: &str = "expiring";
const PERSISTED: &str = "persisted";
/// Number of keys for the whole run, and the most operations on them that the checker can decide.
const LONG_KEYS: u64 = 4;
const LONG_OPERATIONS_MAX: u64 = 8_000;
/// Most operations of a run, to bound the memory of the history.
const OPERATIONS_MAX: u64 = 2_000_000;
/// Least mean pause between two requests of a client.
const PAUSE: Duration = Duration::from_micros(1500);
/// Number of keys that all eventual sessions share.
const EVENTUAL_KEYS: u64 = 6;
/// Bound on the requests of a pipeline, exclusive.
const PIPELINE_MAX: u64 = 6;
/// Time that a client stays away from its home node, and the length of an eventual session.
const AWAY: Duration = Duration::from_secs(1);
const SESSION: Duration = Duration::from_secs(3);
/// Distance between the values of different writes, so that increments do not make them equal.
const VALUE_STEP: u64 = 1_000_000;

/// True if the values of this key may have deadlines.
pub fn may_expire(key: &str) -> bool {
    key.ends_with(EXPIRING) || key.ends_with(PERSISTED)
}

/// The state that all clients share.
#[derive(Debug)]
pub struct Board {
    /// The addresses of the nodes.
    pub addresses: Vec<String>,
    /// Number of clients; also the client number of the final reads.
    pub clients: usize,
    /// Number of the cluster's groups.
    pub groups: usize,
    /// False if a command must have all its keys in one group. Then there is no bank.
    pub has_transactions: bool,
    /// The accounts and items of transactions over several keys, and their history.
    pub bank: Mutex<Bank>,
    /// The prefix of each key.
    pub prefix: String,
    /// The options of each connection.
    pub options: Options,
    /// True if each connection draws its time-out, from a sixth of `options.timeout` upwards.
    pub draws_timeouts: bool,
    /// The order of all calls and returns.
    pub tickets: Tickets,
    /// True once the clients must finish.
    pub stop: AtomicBool,
    requests: AtomicU64,
    /// Observations that no client may make.
    pub findings: Mutex<Vec<String>>,
    /// The longest gap between acknowledged strong writes.
    pub gap: Mutex<WriteGap>,
    /// The mean pause between two requests of a client.
    pub pause: Duration,
    long_every: u64,
    on_short_keys: AtomicU64,
    on_long_keys: AtomicU64,
    values: AtomicU64,
}

/// The longest time in which no strong write of any client was acknowledged.
#[derive(Debug)]
pub struct WriteGap {
    began: Instant,
    last: Instant,
    /// The longest gap up to the last write.
    pub longest: Duration,
    /// The start of that gap, from the beginning of the run.
    pub since: Duration,
}

impl WriteGap {
    fn new() -> WriteGap {
        let now = Instant::now();
        WriteGap { began: now, last: now, longest: Duration::ZERO, since: Duration::ZERO }
    }

    /// Starts the measurement.
    pub fn restart(&mut self) {
        *self = WriteGap::new();
    }

    /// Notes an acknowledged write, or the end of the run.
    pub fn note(&mut self) {
        let now = Instant::now();
        if now - self.last > self.longest {
            (self.longest, self.since) = (now - self.last, self.last - self.began);
        }
        self.last = now;
    }
}

impl Board {
    /// A board for `clients` that work for `time`.
    pub fn new(
        addresses: Vec<String>,
        prefix: String,
        options: Options,
        clients: usize,
        time: Duration,
    ) -> Board {
        let client_time = time.saturating_mul(clients as u32);
        let pause = PAUSE.max(client_time / OPERATIONS_MAX as u32);
        let expected = client_time.as_micros() as u64 / pause.as_micros() as u64;
        Board {
            addresses,
            clients,
            groups: 1,
            has_transactions: true,
            bank: Mutex::new(Bank::new(&prefix, [""; ACCOUNTS])),
            prefix,
            options,
            draws_timeouts: false,
            tickets: Tickets::default(),
            stop: AtomicBool::new(false),
            requests: AtomicU64::new(0),
            findings: Mutex::default(),
            gap: Mutex::new(WriteGap::new()),
            pause,
            long_every: (expected / LONG_OPERATIONS_MAX).max(30),
            on_short_keys: AtomicU64::new(0),
            on_long_keys: AtomicU64::new(0),
            values: AtomicU64::new(0),
        }
    }

    /// The key with its prefix, as the nodes know it.
    pub fn full(&self, key: &str) -> String {
        // The two keys of a pair or a queue lie in two slots, which is the harder case.
        if self.has_transactions {
            return format!("{}{key}", self.prefix);
        }
        // Else a hash tag keeps them together. The fields of a hash share its tag.
        let tag = key.split_once('/').map_or(key, |(hash, _)| hash);
        format!("{}{{{tag}}}{key}", self.prefix)
    }

    /// A value that was never written before.
    fn value(&self) -> Vec<u8> {
        let number = 1 + self.values.fetch_add(1, Ordering::Relaxed);
        (number * VALUE_STEP).to_string().into_bytes()
    }

    /// A key and a command that fits it.
    fn request(&self, rng: &mut Rng) -> (String, Action) {
        if rng.chance(SPECIAL_KEYS, KEYS + SPECIAL_KEYS) {
            let generation = self.on_short_keys.load(Ordering::Relaxed) / OPERATIONS_PER_GENERATION;
            let kinds = [PAIR, EXPIRING, PERSISTED, QUEUE, STREAM, COUNTERS];
            let kind = kinds[rng.below(SPECIAL_KEYS) as usize];
            let field = if kind == COUNTERS { ["a", "b"][rng.below(2) as usize] } else { "" };
            let action = match kind {
                PAIR => action(self, rng),
                QUEUE => Action::Queue(List, queue_step(self, rng)),
                STREAM => Action::Queue(Stream, stream_step(self, rng)),
                COUNTERS => [Action::Increment(1), Action::Get][rng.below(2) as usize].clone(),
                _ => lease(self, kind, rng),
            };
            // Every other value with a deadline is that of a field.
            let hash = if may_expire(kind) && rng.chance(1, 2) { TIMED } else { "" };
            return (format!("{generation}.{hash}{kind}{field}"), action);
        }
        (self.key(rng), action(self, rng))
    }

    fn key(&self, rng: &mut Rng) -> String {
        if rng.chance(1, self.long_every)
            && self.on_long_keys.fetch_add(1, Ordering::Relaxed) < LONG_OPERATIONS_MAX
        {
            return format!("long{}", rng.below(LONG_KEYS));
        }
        let nth = self.on_short_keys.fetch_add(1, Ordering::Relaxed);
        format!("{}.{}", nth / OPERATIONS_PER_GENERATION, rng.below(KEYS))
    }

    /// Number of requests so far.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// True if a client has reported a finding.
    pub fn has_findings(&self) -> bool {
        !self.findings.lock().is_empty()
    }

    /// Notes an observation that no client may make.
    pub fn report(&self, finding: String) {
        self.findings.lock().push(finding);
    }

    /// True once the clients must finish.
    pub fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// Runs one client until the board says stop. Returns its part of the history.
pub fn run(board: &Board, client: usize, rng: Rng) -> History {
    let mut client_thread = VerifyClient::new(board, client, rng);
    let eventual = client % 4 == 3;
    while !board.stopped() {
        if client_thread.connect(eventual) {
            if eventual { client_thread.eventual() } else { client_thread.strong() }
        }
        client_thread.pause();
    }
    client_thread.history
}

struct VerifyClient<'a> {
    board: &'a Board,
    client: usize,
    home: usize,
    /// The node that it is connected to, or tries next.
    at: usize,
    rng: Rng,
    connection: Option<Connection>,
    /// When the connection was made.
    since: Instant,
    /// Number of its connections so far.
    sessions: u64,
    /// A queue, and the element of it that the client works on.
    work: Option<(String, Vec<u8>)>,
    history: History,
}

impl<'a> VerifyClient<'a> {
    fn new(board: &'a Board, client: usize, rng: Rng) -> Self {
        let home = client % board.addresses.len();
        VerifyClient {
            board,
            client,
            home,
            at: home,
            rng,
            connection: None,
            since: Instant::now(),
            sessions: 0,
            work: None,
            history: History::default(),
        }
    }

    /// Pauses for a random time, from zero to twice the mean.
    fn pause(&mut self) {
        let micros = self.rng.below(2 * self.board.pause.as_micros() as u64);
        std::thread::sleep(Duration::from_micros(micros));
    }

    /// Connects, unless it is connected already. False if that fails.
    fn connect(&mut self, eventual: bool) -> bool {
        let age = self.since.elapsed();
        if (self.at != self.home && age > AWAY) || (eventual && age > SESSION) {
            self.at = self.home;
            self.connection = None;
        }
        if self.connection.is_some() {
            return true;
        }
        let mut options = self.board.options.clone();
        if self.board.draws_timeouts {
            let most = options.timeout.as_millis() as u64;
            options.timeout = Duration::from_millis(most / 6 + self.rng.below(most));
        }
        let connected = Connection::connect(&self.board.addresses[self.at], &options);
        let ready = connected.and_then(|mut client| {
            if eventual && !client.call(&["CONSISTENCY", "eventual"])?.is_ok() {
                return Err(Error::Refused("CONSISTENCY eventual".into()));
            }
            Ok(client)
        });
        self.since = Instant::now();
        match ready {
            Ok(client) => {
                self.connection = Some(client);
                self.sessions += 1;
                true
            }
            Err(error) => {
                // No fault of the nemesis can make a node refuse the greeting: report it.
                if matches!(error, Error::Refused(_)) {
                    let node = &self.board.addresses[self.at];
                    self.board.report(format!("client {} at {node}: {error}", self.client));
                }
                self.move_on();
                false
            }
        }
    }

    /// Moves to the next node after a short pause.
    fn move_on(&mut self) {
        self.connection = None;
        self.at = (self.at + 1) % self.board.addresses.len();
        std::thread::sleep(Duration::from_millis(1 + self.rng.below(20)));
    }

    /// Sends one strong request, a small pipeline, or a transaction behind WATCH.
    fn strong(&mut self) {
        if let Some((key, element)) = self.work.take() {
            let kind = kind_of(&key);
            let step = QueueStep::ending(kind, element, self.rng.chance(3, 4));
            self.ask(vec![(key, Action::Queue(kind, step))]);
            return;
        }
        if self.board.has_transactions && self.rng.chance(1, 8) {
            return self.use_bank();
        }
        if self.rng.chance(1, 12) {
            return self.exchange();
        }
        let count = if self.rng.chance(1, 6) { 2 + self.rng.below(PIPELINE_MAX - 2) } else { 1 };
        let requests = (0..count).map(|_| self.board.request(&mut self.rng)).collect();
        self.ask(requests);
    }

    fn use_bank(&mut self) {
        let Some(connection) = &mut self.connection else { return };
        let Board { bank, tickets, requests, .. } = self.board;
        let fates = Teller { bank, tickets, connection }.work(&mut self.rng);
        requests.fetch_add(fates.len() as u64, Ordering::Relaxed);
        for fate in &fates {
            self.history.fates.count(fate);
            if let Fate::Unexpected(text) = fate {
                self.unexpected("bank", text);
            }
        }
        // A failure may have left a WATCH behind.
        if fates.iter().any(|fate| *fate != Fate::Done(())) {
            self.move_on();
        }
    }

    /// Replaces a value, unless another client changes it meanwhile.
    fn exchange(&mut self) {
        let key = self.board.key(&mut self.rng);
        let Some(connection) = &mut self.connection else { return };
        // An unknown fate does no harm: WATCH changes nothing.
        let answer = connection.call(&["WATCH", &self.board.full(&key)]);
        match Fate::of(answer, |reply| reply.is_ok().then_some(())) {
            Fate::Done(()) => {}
            Fate::Refused | Fate::Unknown => return self.move_on(),
            Fate::Unexpected(text) => return self.unexpected("WATCH", &text),
        }
        let old = match self.ask(vec![(key.clone(), Action::Get)]) {
            Some(Seen::Value(value)) => Some(value),
            Some(_) => None,
            // The WATCH must end, or it would abort the next transaction, whatever its keys.
            None => {
                self.connection = None;
                return;
            }
        };
        self.ask(vec![(key, Action::Exchange { old, new: self.board.value() })]);
    }

    /// Sends requests and records the results. Returns the last one, if it is certain.
    fn ask(&mut self, requests: Vec<(String, Action)>) -> Option<Seen> {
        let (mut bytes, mut sent) = (Vec::new(), Vec::new());
        for (key, action) in requests {
            let (full, is_script) = (self.board.full(&key), self.rng.chance(1, 3));
            let script = is_script.then(|| encode_script(&full, &action, &mut bytes)).flatten();
            let commands = script.unwrap_or_else(|| encode_request(full, &action, &mut bytes));
            sent.push((key, action, commands, self.board.tickets.draw()));
        }
        if let Err(Error::NotSent(_)) = self.connection.as_mut()?.send(&bytes) {
            self.move_on();
            return None;
        }
        // Bytes may have left: if the connection fails now, every `receive` returns `Lost`.
        let (mut trouble, mut last) = (false, None);
        for (key, action, commands, invoked) in sent {
            let answer = receive(self.connection.as_mut()?, commands);
            trouble |= answer.is_err();
            let fate = Fate::of(answer, |reply| seen(&key, &action, reply));
            trouble |= matches!(fate, Fate::Refused);
            last = if let Fate::Done(seen) = &fate { Some(seen.clone()) } else { None };
            self.note(key, action, invoked, fate);
        }
        if trouble {
            self.move_on();
        }
        last
    }

    fn note(&mut self, key: String, action: Action, invoked: u64, fate: Fate<Seen>) {
        self.board.requests.fetch_add(1, Ordering::Relaxed);
        self.history.fates.count(&fate);
        let (client, node) = (self.client, self.at);
        let mut record =
            StrongRecord { client, node, key, action, invoked, returned: None, seen: None };
        match fate {
            // It says nothing about the value.
            Fate::Done(Seen::Nil) if matches!(record.action, Action::Exchange { .. }) => return,
            // An element may have come too late, and have been lost with its node.
            Fate::Done(Seen::List(found)) if found.is_empty() && waits(&record.action) => {}
            Fate::Done(seen) => {
                record.returned = Some(self.board.tickets.draw());
                self.work = begun(&record, &seen).or(self.work.take());
                record.seen = Some(seen);
                if history::changes(&record.action) {
                    self.history.fates.strong_writes += 1;
                    self.board.gap.lock().note();
                }
            }
            Fate::Refused => return,
            Fate::Unknown => {}
            Fate::Unexpected(text) => self.unexpected(&history::describe(&record), &text),
        }
        self.history.records.push(record);
    }

    fn unexpected(&self, request: &str, text: &str) {
        let node = &self.board.addresses[self.at];
        self.board.report(format!("client {} at {node}: {request}: {text}", self.client));
    }

    /// Sends one request of an eventual session and records the result.
    fn eventual(&mut self) {
        let own = self.rng.chance(1, 2);
        let key = match own {
            true => format!("own{}.{}.{}", self.client, self.sessions, self.rng.below(2)),
            false => format!("shared{}", self.rng.below(EVENTUAL_KEYS)),
        };
        let full = self.board.full(&key);
        let value = match self.rng.below(20) {
            0..8 => Some(Some(self.board.value())),
            8..10 => Some(None),
            _ => None,
        };
        let words: Vec<&[u8]> = match &value {
            Some(Some(value)) => vec![b"SET", full.as_bytes(), value],
            Some(None) => vec![b"DEL", full.as_bytes()],
            None => vec![b"GET", full.as_bytes()],
        };
        let Some(connection) = &mut self.connection else { return };
        let fate = Fate::of(connection.call(&words), |reply| match (&value, reply) {
            (Some(Some(_)), reply) => reply.is_ok().then_some(None),
            (Some(None), Reply::Integer(_)) | (None, Reply::Nil) => Some(None),
            (None, Reply::Bulk(value)) => Some(Some(value.clone())),
            _ => None,
        });
        self.board.requests.fetch_add(1, Ordering::Relaxed);
        self.history.fates.count(&fate);
        let certain = matches!(fate, Fate::Done(_));
        let stays = certain || matches!(fate, Fate::Unexpected(_));
        if let Fate::Unexpected(text) = &fate {
            let words: Vec<_> = words.iter().map(|word| String::from_utf8_lossy(word)).collect();
            self.unexpected(&words.join(" "), text);
        }
        let action = match (value, fate) {
            (_, Fate::Refused) | (None, Fate::Unknown | Fate::Unexpected(_)) => None,
            (Some(value), _) => Some(EventualAction::Write(value)),
            (None, Fate::Done(value)) => Some(EventualAction::Read(value)),
        };
        let (client, node) = (self.client, self.at);
        let record =
            action.map(|action| EventualRecord { client, node, key, own, action, certain });
        self.history.eventual.extend(record);
        if !stays {
            self.move_on();
        }
    }
}

/// A random command on a key whose values have deadlines.
fn lease(board: &Board, kind: &str, rng: &mut Rng) -> Action {
    let millis = [5, 30, 300, 3_000][rng.below(4) as usize];
    match rng.below(100) {
        0..40 => Action::Get,
        40..70 => Action::Lease { value: board.value(), millis },
        70..76 => Action::Set { value: board.value(), when: Condition::Absent, get: false },
        76..82 => Action::Take,
        82..90 if kind == EXPIRING => Action::Expire(millis),
        _ => Action::Persist,
    }
}

/// True if the action waits for an element.
fn waits(action: &Action) -> bool {
    matches!(action, Action::Queue(_, QueueStep::Await(_) | QueueStep::AwaitWork(_)))
}

/// The queue and the element that the client is to work on, if it has got one for that.
fn begun(record: &StrongRecord, seen: &Seen) -> Option<(String, Vec<u8>)> {
    let Action::Queue(_, QueueStep::Begin | QueueStep::AwaitWork(_)) = record.action else {
        return None;
    };
    let Seen::List(found) = seen else { return None };
    let Some(Seen::Value(name)) = found.first() else { return None };
    Some((record.key.clone(), name.clone()))
}

/// A random step of a queue.
fn queue_step(board: &Board, rng: &mut Rng) -> QueueStep {
    let millis = [5, 30, 300][rng.below(3) as usize];
    match rng.below(100) {
        0..45 => QueueStep::Put((0..1 + rng.below(2)).map(|_| board.value()).collect()),
        45..60 => QueueStep::Take(1 + rng.below(3)),
        60..80 => QueueStep::Await(millis),
        80..90 => QueueStep::AwaitWork(millis),
        _ => QueueStep::Begin,
    }
}

/// A random step of a stream and its group.
fn stream_step(board: &Board, rng: &mut Rng) -> QueueStep {
    match rng.below(10) {
        0..5 => QueueStep::Put(vec![board.value()]),
        5..8 => QueueStep::AwaitWork([5, 30, 300][rng.below(3) as usize]),
        _ => QueueStep::Begin,
    }
}

/// A random strong command: mostly reads and plain writes, and some of every other kind.
fn action(board: &Board, rng: &mut Rng) -> Action {
    let set = |when, get| Action::Set { value: board.value(), when, get };
    match rng.below(100) {
        0..36 => Action::Get,
        36..58 => set(Condition::Always, false),
        58..64 => set(Condition::Absent, false),
        64..69 => set(Condition::Present, false),
        69..74 => set(Condition::Always, true),
        74..77 => set(Condition::Present, true),
        77..90 => Action::Increment(1),
        90..95 => Action::Take,
        _ => Action::Delete,
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_read_of_unknown_fate_leaves_no_watch_behind() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addresses = vec![listener.local_addr().unwrap().to_string()];
        let board = Board::new(addresses, String::new(), Options::default(), 1, SESSION);
        let mut client = VerifyClient::new(&board, 0, Rng::new(1));
        assert!(client.connect(false));
        let (mut node, _) = listener.accept().unwrap();
        node.write_all(b"+OK\r\n-UNKNOWN the link has broken\r\n").unwrap();

        client.exchange();
        assert_eq!(client.history.fates.unknown, 1);
        assert!(client.connection.is_none(), "the next transaction is behind the WATCH");
    }
}
