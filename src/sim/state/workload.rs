//! The requests of clients, and the history of requests and results, which is judged at the end.
//!
//! Most keys live for half a second, so that a key's history stays short enough to be checked even
//! when many of its operations have no known result. One key lives as long as the run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use nodesync_base::rng::Rng;
use nodesync_base::types::Database;

use super::connection::{SimConnection, WaitsFor};
use super::documents::{self, DOCUMENT_PAIR, is_document};
use crate::linearizability::queue::{self, QueueKind, QueueStep};
use crate::linearizability::{Action, Condition, Operation, Seen, fields};
use crate::plan::Plan;

/// A command, with the stored name of the key that it is about.
pub type KeyAction = (Vec<u8>, Action);

/// A key that strong and eventual sessions write. Versions decide which write wins, so its history
/// need not be linearizable.
pub const MIXED: &[u8] = b"mixed";

/// Two keys that strong sessions always write in one transaction and read in one command. To their
/// clients they are one key.
pub const PAIR: &[u8] = b"pair";

/// True if this key stands for two, which are written together and read together.
pub fn is_pair(key: &[u8]) -> bool {
    key == PAIR || key == DOCUMENT_PAIR
}

/// The beginning of the names of keys whose values are of all types, in turn. Such a key is
/// replaced as a whole, so to its clients it is a register like any other one.
pub const TYPED: &[u8] = b"any";

/// The beginning of the names of two accounts between which scripts move money. To their clients
/// they are one counter.
pub const MONEY: &[u8] = b"money";

/// The beginning of the names of one filter or sketch of each type. A script adds an item to all of
/// them, so to their clients they are one counter.
pub const SKETCHES: &[u8] = b"tally";

/// The beginnings of the names of queues: of lists, sets, sorted sets and streams.
pub const QUEUES: [&str; 4] = ["q", "s", "z", "x"];

/// The stored name of a key of which there is one in each of two databases: every other client
/// works in database 1.
pub fn in_own_database(client: usize, key: &str) -> Vec<u8> {
    Database(u8::from(client % 2 == 1)).qualify(key.as_bytes())
}

/// The first words of errors that say nothing about the keys.
const UNSERVED: [&str; 7] =
    ["CLUSTERDOWN", "IOERR", "TRYAGAIN", "LOADING", "MISCONF", "OOM", "UNKNOWN"];

/// True if an error says nothing about the keys.
pub fn is_unserved(error: &str) -> bool {
    UNSERVED.iter().any(|word| error.starts_with(word))
        || error.contains("until all nodes are upgraded")
}

/// The state of a request, as its client knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestState {
    /// It has no reply yet.
    Open,
    /// It is done, with this result, at this moment.
    Done { at: u64, seen: Seen },
    /// It may or may not be done, now or later.
    Unknown,
    /// Certainly not done.
    NotDone,
    /// Its client has left while it waited for an element. The node must not lose any.
    Left,
}

/// One command of a client.
#[derive(Clone, Debug)]
pub struct SimRequest {
    pub client: usize,
    /// The node and the process that it was sent to.
    pub node: usize,
    pub life: u64,
    pub eventual: bool,
    pub key: Vec<u8>,
    pub action: Action,
    /// Requests of one group happen at one moment.
    pub group: Option<u64>,
    /// The replies before the one that tells the result: to WATCH, MULTI and queued commands.
    pub skipped: usize,
    /// True if it is a GET behind WATCH: a transaction follows.
    pub is_watched: bool,
    /// The moment of the call.
    pub invoked: u64,
    pub state: RequestState,
}

impl SimRequest {
    /// True if it has a part in a transaction: WATCH or EXEC.
    pub fn is_transaction(&self) -> bool {
        let writes_both = self.key == PAIR && self.action != Action::Get;
        let is_typed = self.key.starts_with(TYPED);
        self.is_watched
            || writes_both
            || is_typed
            || matches!(self.action, Action::Exchange { .. } | Action::Queue(_, QueueStep::Look))
    }

    /// True if it waits until there is an element.
    pub fn awaits_element(&self) -> bool {
        matches!(self.action, Action::Queue(_, QueueStep::Await(_) | QueueStep::AwaitWork(_)))
    }

    /// The result that a reply carries. `None` if the request must not get such a reply.
    pub fn result(&self, reply: Seen) -> Option<Seen> {
        match (&self.action, reply) {
            (action, reply) if is_document(&self.key) => documents::result(action, reply),
            (Action::Queue(kind, step), reply) => queue::result(*kind, step, &reply),
            (action, reply) if self.key.contains(&b'/') => fields::result(action, reply),
            // Only the command for the type of the value finds it.
            (Action::Get, Seen::List(items)) if self.key.starts_with(TYPED) => {
                let is_empty = |item: &Seen| matches!(item, Seen::List(items) if items.is_empty());
                let has_value =
                    |item: &Seen| !matches!(item, Seen::Nil | Seen::Failed) && !is_empty(item);
                let mut found = items.into_iter().filter(has_value);
                match (found.next(), found.next()) {
                    (None, _) => Some(Seen::Nil),
                    (Some(Seen::List(mut names)), None) if names.len() == 1 => names.pop(),
                    (value, None) => value,
                    _ => None,
                }
            }
            (_, Seen::List(_)) if self.key.starts_with(TYPED) => Some(Seen::Done),
            // Whoever sees different results has seen a transaction half done.
            (_, Seen::List(items)) => {
                items.windows(2).all(|pair| pair[0] == pair[1]).then(|| items.into_iter().next())?
            }
            (_, reply) => Some(reply),
        }
    }

    /// True if it sets a key to this value. No two requests of a run set the same value.
    pub fn sets(&self, value: &[u8]) -> bool {
        matches!(&self.action, Action::Set { value: set, .. } if **set == *value)
    }

    /// True if both are requests of eventual sessions to the same process.
    pub fn is_of_same_process(&self, other: &SimRequest) -> bool {
        self.eventual && other.eventual && (self.node, self.life) == (other.node, other.life)
    }
}

/// A client.
#[derive(Debug, Default)]
pub struct SimClient {
    /// The node that it connects to.
    pub node: usize,
    pub connection: Option<usize>,
    /// The database that its connection has selected.
    pub database: Database,
    /// Requests without a reply, in order.
    pub open: VecDeque<usize>,
    /// The bytes of a reply that has not come whole.
    pub replies: Vec<u8>,
    /// The queue and the element that it works on.
    pub work: Option<(QueueKind, Vec<u8>, Vec<u8>)>,
    /// True if a WATCH or its GET was not served. No transaction has followed, so the WATCH guards
    /// the next one.
    pub has_left_watch: bool,
    /// True if it reads its replies itself: see `groups/workloads/inspectors.rs`.
    pub is_inspector: bool,
    /// True if its requests wait in the [`UploadQueue`](super::uploads::UploadQueue) of its node.
    pub is_uploader: bool,
}

/// All clients and all requests of a run.
#[derive(Debug)]
pub struct Workload {
    pub clients: Vec<SimClient>,
    pub requests: Vec<SimRequest>,
    /// The requests that were refused because of a node's disk.
    pub refused_for_disk: BTreeSet<usize>,
    /// The processes that may have lost elements which they had popped for clients.
    pub lossy: BTreeSet<(usize, u64)>,
    /// Orders calls and returns.
    moment: u64,
    next_value: u64,
}

impl Workload {
    /// The clients of a plan, at random nodes.
    pub fn new(plan: &Plan, rng: &mut Rng) -> Workload {
        let mut client =
            || SimClient { node: rng.below(plan.nodes as u64) as usize, ..SimClient::default() };
        let clients = (0..plan.clients).map(|_| client()).collect();
        Workload {
            clients,
            requests: Default::default(),
            refused_for_disk: Default::default(),
            lossy: Default::default(),
            moment: 0,
            next_value: 1_000,
        }
    }

    /// True if no request is open.
    pub fn all_ended(&self) -> bool {
        self.requests.iter().all(|request| request.state != RequestState::Open)
    }

    /// The connection `number` is gone. Its open requests may or may not be done. Returns them.
    pub fn lose_connection(&mut self, number: usize, connection: &mut SimConnection) -> Vec<usize> {
        let client = &mut self.clients[connection.client];
        // The client has another connection by now.
        if client.connection != Some(number) {
            return Vec::new();
        }
        client.connection = None;
        client.has_left_watch = false;
        // The rest of a reply is lost with its client, and so are the elements in it.
        let is_in_reply = !std::mem::take(&mut client.replies).is_empty();
        // An element that is there at once is popped by an ordinary write: that one's outcome is
        // lost with its client, as that of any other write.
        let has_asked = connection.waits_for == WaitsFor::Answer;
        let open = Vec::from(std::mem::take(&mut client.open));
        for &request in &open {
            let request = &mut self.requests[request];
            let waits = request.awaits_element() && !has_asked && !is_in_reply;
            request.state = if waits { RequestState::Left } else { RequestState::Unknown };
        }
        connection.left.extend(&open);
        open
    }

    /// The next moment. No two calls and returns share one.
    pub fn moment(&mut self) -> u64 {
        self.moment += 1;
        self.moment
    }

    /// Exchanges the latest moment and the latest value with those of a cluster, whose groups take
    /// turns at them.
    pub fn swap_counters(&mut self, (moment, value): &mut (u64, u64)) {
        std::mem::swap(&mut self.moment, moment);
        std::mem::swap(&mut self.next_value, value);
    }

    /// A value that no other request writes.
    pub fn value(&mut self) -> Vec<u8> {
        self.next_value += 100;
        self.next_value.to_string().into_bytes()
    }

    /// A command of a strong session.
    pub fn action(&mut self, rng: &mut Rng) -> Action {
        let value = self.value();
        let get = rng.chance(1, 4);
        match rng.below(12) {
            0..4 => Action::Get,
            4..6 => Action::Set { value, when: Condition::Always, get },
            6 => Action::Set { value, when: Condition::Absent, get },
            7 => Action::Set { value, when: Condition::Present, get },
            8..10 => Action::Increment(1),
            10 => Action::Take,
            _ => Action::Delete,
        }
    }

    /// A command on a key whose values have a time to live. None of them makes a value of another
    /// one: each value vanishes as it was set.
    pub fn lease(&mut self, rng: &mut Rng) -> Action {
        let value = self.value();
        let when = Condition::Absent;
        match rng.below(10) {
            0..4 => Action::Get,
            4..7 => Action::Lease { value, millis: [5, 30, 300][rng.below(3) as usize] },
            7 => Action::Expire([5, 30, 300][rng.below(3) as usize]),
            8 => Action::Set { value, when, get: false },
            _ => Action::Take,
        }
    }

    /// A command on a key whose type changes.
    pub fn typed(&mut self, rng: &mut Rng) -> Action {
        match rng.below(10) {
            0..4 => Action::Get,
            4 => Action::Delete,
            _ => self.set(),
        }
    }

    /// A command on a queue.
    pub fn queue_step(&mut self, kind: QueueKind, rng: &mut Rng) -> QueueStep {
        let millis = [5, 30, 100][rng.below(3) as usize];
        let is_list = kind == QueueKind::List;
        let is_stream = kind == QueueKind::Stream;
        match rng.below(12) {
            0..4 => {
                let is_single = is_stream || kind == QueueKind::SortedSet;
                let count = if is_single { 1 } else { 1 + rng.below(2) };
                QueueStep::Put((0..count).map(|_| self.value()).collect())
            }
            4..8 if is_stream => QueueStep::AwaitWork(millis),
            8..11 if is_stream => QueueStep::Begin,
            _ if is_stream => QueueStep::Claim,
            4..7 if kind != QueueKind::Set => QueueStep::Await(millis),
            7 if is_list => QueueStep::AwaitWork(millis),
            8..10 if is_list => QueueStep::Begin,
            _ => QueueStep::Take(1 + rng.below(3)),
        }
    }

    /// The queues that clients have used.
    pub fn queues(&self) -> BTreeMap<Vec<u8>, QueueKind> {
        let kind = |request: &SimRequest| match request.action {
            Action::Queue(kind, _) if request.state != RequestState::NotDone => {
                Some((request.key.clone(), kind))
            }
            _ => None,
        };
        self.requests.iter().filter_map(kind).collect()
    }

    /// A transaction that replaces the value that its client has seen.
    pub fn exchange(&mut self, old: Option<Vec<u8>>) -> Action {
        Action::Exchange { old, new: self.value() }
    }

    /// A command that writes a new value.
    pub fn set(&mut self) -> Action {
        Action::Set { value: self.value(), when: Condition::Always, get: false }
    }

    /// The commands of an eventual session: a read, some blind writes, or an increment.
    pub fn eventual_parts(&mut self, client: usize, at: u64, rng: &mut Rng) -> Vec<KeyAction> {
        let key = |rng: &mut Rng| match rng.below(10) {
            0 => MIXED.to_vec(),
            // A key of its own time has no record: only the floor bounds the age of a write to it.
            1..4 => in_own_database(client, &format!("e-{}-{}", at / 500_000, rng.below(3))),
            number => in_own_database(client, &format!("e{}", number % 4)),
        };
        match rng.below(12) {
            0..4 => return vec![(key(rng), Action::Get)],
            4 => return vec![(key(rng), Action::Increment(1))],
            _ => {}
        }
        let mut parts = Vec::new();
        for _ in 0..1 + rng.below(3) {
            let action = if rng.chance(1, 5) { Action::Delete } else { self.set() };
            parts.push((key(rng), action));
        }
        // Anywhere among them: a run that is only partly stamped may hold it, or not.
        let place = rng.below(parts.len() as u64 + 1) as usize;
        parts.insert(place, (format!("own{client}").into_bytes(), self.set()));
        parts
    }

    /// The history of each key that only strong sessions write. Requests that are certainly not
    /// done are no part of it.
    pub fn histories(&self) -> BTreeMap<Vec<u8>, Vec<Operation>> {
        let mut histories: BTreeMap<Vec<u8>, Vec<Operation>> = BTreeMap::new();
        let mut groups: BTreeMap<(u64, &Vec<u8>), usize> = BTreeMap::new();
        for request in self.requests.iter().filter(|request| !request.eventual) {
            let nothing = Seen::List(Vec::new());
            let may_be_lost = self.lossy.contains(&(request.node, request.life));
            let (returned, seen) = match &request.state {
                RequestState::NotDone => continue,
                // An element that came too late was lost with its node.
                RequestState::Done { seen, .. }
                    if may_be_lost && request.awaits_element() && *seen == nothing =>
                {
                    (None, None)
                }
                RequestState::Done { at, seen } => (Some(*at), Some(seen.clone())),
                RequestState::Left if !may_be_lost => (None, Some(nothing)),
                RequestState::Open | RequestState::Unknown | RequestState::Left => (None, None),
            };
            // A transaction that was not executed, because a watched key had changed, says nothing
            // about the value.
            if request.is_transaction() && request.action != Action::Get && seen == Some(Seen::Nil)
            {
                continue;
            }
            let action = (request.action.clone(), seen);
            // Versions decide about this key: `eventual` checks it.
            if request.key == MIXED {
                continue;
            }
            let history = histories.entry(request.key.clone()).or_default();
            let group = request.group.map(|group| (group, &request.key));
            match group.and_then(|group| groups.get(&group)) {
                // Another command of the same batch: both happen at one moment.
                Some(&at) => {
                    let operation = &mut history[at];
                    operation.actions.push(action);
                    operation.returned = operation.returned.zip(returned).map(|(a, b)| a.max(b));
                }
                None => {
                    group.map(|group| groups.insert(group, history.len()));
                    let invoked = request.invoked;
                    let actions = vec![action];
                    history.push(Operation { invoked, returned, actions });
                }
            }
        }
        histories
    }
}
