//! Blocking commands (BLPOP and its relatives) on a replicated log, which cannot block.
//!
//! The log never holds a blocked client. A client joins this node's queue for each of its keys.
//! When a key may have elements, the node proposes ordinary pops for the first clients, all in one
//! request, the *batch*. The pops execute in the order in which the clients have blocked, so each
//! node serves first come, first served. The nodes take [turns](crate::blocking::turns). If another
//! node was faster all the same, the outcome is nil and the client keeps its position.
//!
//! Only one batch is under way at a time: in a second batch, a later client could get an element
//! that an earlier client has just missed. The next batch serves the clients that come meanwhile,
//! so more clients make longer requests, not more requests.
//!
//! Keys of other Raft groups have the same queues, and their owners report their elements
//! (`remote_keys`). A pop that this group's log would refuse is *forwarded* as a request of its
//! own, so a lock or a dead group holds up no other pop. A forwarded pop reserves its keys against
//! later clients (`reservations`).
//!
//! XREAD takes nothing away, so the node reads for its clients without the log.
//!
//! A client may disconnect while its pop is under way. Then the node's next request puts the
//! elements back where they came from (`returns`). If the node dies before that, they are lost,
//! like a reply on its way to a client. BLMOVE loses nothing, because the element stays at its
//! destination. Neither does XREADGROUP, because the entries are pending for its consumer.
//!
//! This file holds the table of clients. `proposing` makes the requests, and `answers` handles
//! their answers.

pub mod cold_counts;
mod remote_keys;
mod reservations;
mod returns;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{
    Awaited, CompactMap, Failure, Key, NodeId, Outcome, QueuePlace, UnixTime, Unserved, tree_bytes,
};
use nodesync_base::values::cold;
use nodesync_commands::Command;
use nodesync_protocol::BlockingPop;
use nodesync_store::slot::slot_number;
use nodesync_store::{PopAttempt, ReaderJob, Store};

use self::cold_counts::ColdCount;
use self::remote_keys::RemoteKeys;
pub use self::remote_keys::{Counts, Wants};
use self::reservations::Reservations;
use self::returns::put_back;
use crate::blocking::turns::{Contender, SHOWN_MAX, Turns};
use crate::blocking::wait_queues::{Availability, OfferResponse, WaitQueues, available};
use crate::cold::write_loads::{Loading, RepairWait, WriteLoads};
use crate::completion::{Answer, Ticket};
use crate::forwarding::forwarded::{ForwardedRequest, RoutedCommand};
use crate::shell::Request;

/// The most clients that one request serves.
const CLIENTS_MAX: usize = 1_000;

/// A request of this length gets no further commands.
const REQUEST_BYTES: usize = 1 << 20;

/// The pause after a request that was refused, for example because there was no leader.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// A client that has joined without trying its pop gets a first pop after this time. Only a pop
/// detects a key of another type, or a group that is down.
const FIRST_POP_AFTER: Duration = Duration::from_millis(50);

/// A stream consumer pauses after this many claims that have found nothing.
const MISSED_CLAIMS_MAX: u8 = 4;

/// The ticket of the batch for this group's log. Forwarded requests have higher ones.
const BATCH: Ticket = 0;

/// A node tracks the turns for this long after its last client was unblocked. That client may be
/// working on a job, and must not be first again when it comes back.
const TURNS_KEPT: Duration = Duration::from_secs(600);

/// The id of a blocked client. A client with a lower id has waited longer.
pub type BlockedId = u64;

/// A client's position in a queue: true if it waits for a list or a sorted set, and its number.
/// The readers of a stream come first, because even a missing key may have an error for them.
type Position = (bool, BlockedId);

/// The result of a pop: its outcome, or the reason why it has none.
pub type Popped = Result<Outcome, Unserved>;

/// The state of a client's pop.
#[derive(Debug, PartialEq, Eq)]
pub enum PopState {
    /// There was no element for the client. If it has timed out, it has left its queues.
    Nothing,
    /// The client's pop is in the batch. The client stays in its queues until the outcome is known.
    UnderWay,
    /// The client's pop is forwarded, or soon will be, and has a time-out of its own. The answer
    /// wakes a client that has timed out meanwhile.
    Forwarded,
    /// The client is served, and waits no more.
    Popped(Popped),
    /// There was an element for the client, but its user has lost a permission, or its XREAD needs
    /// the disk. The client has left its queues.
    Denied,
}

/// The blocked clients of a node, and their pops. `L` is a handle that wakes a client.
#[derive(Debug)]
pub struct WaitingPops<L> {
    clients: BTreeMap<BlockedId, BlockedClient<L>>,
    queues: WaitQueues<Position>,
    /// The keys that may have elements for their queues.
    ready_keys: BTreeSet<Key>,
    under_way: BTreeMap<Ticket, UnderWay>,
    last_ticket: Ticket,
    remote_keys: RemoteKeys,
    cold_counts: Vec<ColdCount>,
    /// The cold values (values on disk) of the batch, while they are loaded before its proposal.
    loading: Option<Box<WriteLoads>>,
    /// The loaded values of the proposed batch, kept until its answer.
    loaded: Option<Box<WriteLoads>>,
    /// The position of those loads in the queue for working memory.
    memory_place: QueuePlace,
    reservations: Reservations,
    /// The clients that have joined without trying their pop, each with the time at which its first
    /// pop is due.
    first_pops: VecDeque<(Now, BlockedId)>,
    /// True if the cluster had several groups when `next_work` last checked.
    has_groups: bool,
    /// The clients that were served by a read or denied, and have not been woken.
    settled: Vec<BlockedId>,
    /// `None` while this node has had no waiting client for a long time.
    turns: Option<Turns>,
    /// The time at which the node first noticed that no client is blocked.
    idle_since: Option<Now>,
    /// Encoded commands that put elements back.
    returns: VecDeque<Bytes>,
    next_id: BlockedId,
    /// No batch of pops is proposed before this time.
    pop_at: Now,
    /// No elements are put back before this time.
    return_at: Now,
}

#[derive(Debug)]
struct BlockedClient<L> {
    way: L,
    pop: Arc<BlockingPop>,
    /// Set once the client is served or denied. Then it is in no queue any more.
    end: Option<Box<PopState>>,
    since: Now,
    /// The request under way that holds the client's pop.
    request: Option<Ticket>,
    /// True until a pop has shown that the client's keys are empty.
    must_ask: bool,
    /// True once this group's log has refused the client's pop. On a hot key, a batch may never
    /// pass.
    must_forward: bool,
    is_over: bool,
    /// The client loses its turns until this time, because its pop was refused or has met a damaged
    /// value.
    rests_until: Now,
    repair: RepairWait,
    /// The number of the client's claims that have found nothing since its last rest.
    missed_claims: u8,
}

impl<L> BlockedClient<L> {
    /// True if the client can take an element now.
    fn is_ready(&self, now: Now) -> bool {
        self.request.is_none() && self.rests_until <= now
    }

    /// Notes a pop that has found nothing. True if the client must rest: if the node's clock is
    /// ahead of the log's, a pending entry seems idle too early, and the node would claim it in a
    /// busy loop.
    fn rests_after_miss(&mut self) -> bool {
        self.missed_claims = (self.missed_claims + 1) % MISSED_CLAIMS_MAX;
        self.missed_claims == 0 && self.pop.claims()
    }
}

/// A request that awaits its answer, with its commands in order. Returns and pops never share a
/// request, because the log takes only pops while memory is full.
#[derive(Debug)]
enum UnderWay {
    Returns(Vec<Bytes>),
    Pops(BTreeMap<BlockedId, Arc<BlockingPop>>),
}

/// The work that the node must do for its blocked clients.
#[derive(Debug, Default)]
#[must_use = "its clients wait"]
pub struct PopWork {
    /// Requests to submit. Each answer goes to [`WaitingPops::answered`] with its ticket.
    pub requests: Vec<(Ticket, Request)>,
    /// Changes of watches, to send to the groups that own these keys.
    pub wants: Vec<(Key, Wants)>,
    /// Jobs for the reader threads. After each job, call [`WaitingPops::changed`] with its key, if
    /// it has one.
    pub reads: Vec<(Option<Key>, ReaderJob)>,
}

/// The store and the time for one call of [`WaitingPops::next_work`].
#[derive(Clone, Copy)]
struct Look<'a> {
    now: Now,
    store: &'a Store,
    clock: UnixTime,
    waker: &'a Waker,
}

impl Look<'_> {
    fn read(&self, command: &Command<'_>) -> Outcome {
        self.store.applied_view(self.clock).read(command)
    }

    /// True if this group's log would refuse an encoded command.
    fn is_refused(&self, command: &[u8]) -> bool {
        !self.store.groups.serves(command) || self.store.groups.locks.is_blocked(command)
    }

    fn must_forward<L>(&self, client: &BlockedClient<L>) -> bool {
        client.must_forward || client.must_ask || self.is_refused(&client.pop.command)
    }

    /// True if another group owns a key.
    fn is_remote(&self, key: &Key) -> bool {
        self.store.groups.hold_layout().is_some_and(|layout| !layout.holds(slot_number(key)))
    }
}

/// The clients that one call of [`WaitingPops::next_work`] has chosen to serve.
#[derive(Default)]
struct Chosen {
    pops: BTreeMap<BlockedId, Arc<BlockingPop>>,
    /// The clients in `pops` whose pop must be forwarded instead of joining the batch.
    forwarded: BTreeSet<BlockedId>,
    /// The length of the commands of `pops`.
    bytes: usize,
    readers: BTreeSet<BlockedId>,
    denied: BTreeSet<BlockedId>,
    /// Keys with elements for clients that do not fit into the request.
    unfinished: Vec<Key>,
}

impl Chosen {
    /// Adds the pop of a client. False if the request is full.
    fn add(&mut self, id: BlockedId, pop: &Arc<BlockingPop>) -> bool {
        let has_capacity = self.pops.len() < CLIENTS_MAX && self.bytes < REQUEST_BYTES;
        if has_capacity {
            self.bytes += pop.command.len();
            self.pops.insert(id, Arc::clone(pop));
        }
        has_capacity
    }
}

/// The effects of an answer that the node must act on.
#[derive(Debug)]
#[must_use = "its clients wait"]
pub struct Served<L> {
    /// The handles of the clients to wake: they have an outcome, or have timed out.
    pub woken: Vec<L>,
    /// The number of commands with an unknown result, whose elements may be lost.
    pub doubtful: usize,
}

impl<L> Default for WaitingPops<L> {
    fn default() -> WaitingPops<L> {
        WaitingPops {
            clients: BTreeMap::new(),
            queues: WaitQueues::default(),
            ready_keys: BTreeSet::new(),
            under_way: BTreeMap::new(),
            last_ticket: BATCH,
            remote_keys: RemoteKeys::default(),
            cold_counts: Vec::new(),
            loading: None,
            loaded: None,
            memory_place: QueuePlace::default(),
            reservations: Reservations::default(),
            first_pops: VecDeque::new(),
            has_groups: false,
            settled: Vec::new(),
            turns: None,
            idle_since: None,
            returns: VecDeque::new(),
            next_id: 0,
            pop_at: Now(0),
            return_at: Now(0),
        }
    }
}

impl<L> WaitingPops<L> {
    /// Puts a client at the end of the queues of all its keys. The keys may have elements already,
    /// so the next request examines them. `needs_first_pop` means that the client has not tried its
    /// pop yet.
    pub fn join(&mut self, now: Now, way: L, pop: Arc<BlockingPop>, must_ask: bool) -> BlockedId {
        let id = self.next_id;
        self.next_id += 1;
        for (key, awaited) in pop.wants() {
            self.queues.add(key, position(id, awaited), awaited);
            self.ready_keys.insert(key.clone());
        }
        let client = BlockedClient {
            way,
            pop,
            end: None,
            since: now,
            request: None,
            must_ask,
            must_forward: false,
            is_over: false,
            rests_until: Now(0),
            repair: RepairWait::default(),
            missed_claims: 0,
        };
        self.clients.insert(id, client);
        self.first_pops.extend(must_ask.then_some((now + FIRST_POP_AFTER, id)));
        self.follow_turns();
        id
    }

    /// Begins or continues to track the turns of the nodes, because a client is blocked.
    pub fn follow_turns(&mut self) {
        self.turns.get_or_insert_default();
        self.idle_since = None;
    }

    /// Updates the turns from the pops of an applied entry. `proposer` is `None` for an entry of
    /// this process.
    pub fn note_pops(&mut self, now: Now, proposer: Option<NodeId>, attempts: &[PopAttempt]) {
        if self.clients.is_empty() && now.since(*self.idle_since.get_or_insert(now)) >= TURNS_KEPT {
            self.turns = None;
        }
        if let Some(turns) = self.turns.as_mut().filter(|_| !attempts.is_empty()) {
            turns.note(proposer.map_or(Contender::Own, Contender::Member), attempts);
            // The rivals may have had their turn.
            self.ready_keys.extend(self.queues.yielded_until(Now(u64::MAX)).cloned());
        }
    }

    /// For each node of another group that waits in a queue of this key: the number of this group's
    /// blocked clients that come before that node.
    pub fn rivals_of_callers(&self, key: &Key, queue: u32) -> Vec<u64> {
        let mut clients = self.queues.clients_of(key);
        let own_waits = clients.any(|((_, id), awaited)| {
            let client = &self.clients[id];
            client.request.is_none() && !client.pop.only_reads() && awaited.queue(key) == queue
        });
        self.turns
            .as_ref()
            .map(|turns| turns.rivals_of_callers(queue, own_waits))
            .unwrap_or_default()
    }

    /// True if this group's own nodes pop from a queue, and leave no turn to another group.
    pub fn overlooks_callers(&self, queue: u32) -> bool {
        self.turns.as_ref().is_some_and(|turns| turns.overlooks_callers(queue))
    }

    /// True if the table need not be told about applied entries.
    pub fn is_unused(&self) -> bool {
        self.is_empty() && self.turns.is_none()
    }

    /// True if no client is blocked, and no element is left to be put back.
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty() && self.returns.is_empty() && self.under_way.is_empty()
    }

    /// True unless a request is under way, a client has not taken its element, or elements must be
    /// put back.
    pub fn is_idle(&self) -> bool {
        let is_served = |client: &BlockedClient<L>| client.end.is_some();
        self.returns.is_empty()
            && self.under_way.is_empty()
            && !self.clients.values().any(is_served)
    }

    /// True if any client is blocked on one of these keys.
    pub fn has_blocked_clients(&self, keys: &[Key]) -> bool {
        keys.iter().any(|key| self.queues.by_key().contains_key(key))
    }

    /// The handles of all blocked clients.
    pub fn ways(&self) -> impl Iterator<Item = &L> {
        self.clients.values().map(|client| &client.way)
    }

    /// The number of keys with blocked clients, and the number of those keys with blocked stream
    /// consumers.
    pub fn count_keys(&self) -> (usize, usize) {
        let is_consumer = |awaited: &Awaited| awaited.group().is_some();
        let queues = self.queues.by_key().values();
        (queues.len(), queues.filter(|queue| queue.values().any(is_consumer)).count())
    }

    /// Reports that these keys have changed.
    pub fn changed<'a>(&mut self, keys: impl IntoIterator<Item = &'a Key>) {
        let keys = keys.into_iter().filter(|key| self.queues.by_key().contains_key(*key));
        self.ready_keys.extend(keys.cloned());
    }

    /// Reports that the whole state was replaced, or that slots have come or gone.
    pub fn all_changed(&mut self) {
        self.ready_keys.extend(self.queues.by_key().keys().cloned());
    }

    /// Takes the reports of other groups that watched keys have elements.
    pub fn report_elements(&mut self, reports: Vec<(Key, Counts)>) {
        for (key, counts) in reports {
            if self.remote_keys.add_report(&key, counts) {
                self.ready_keys.insert(key);
            }
        }
    }

    fn has_batch(&self) -> bool {
        self.under_way.contains_key(&BATCH)
    }

    /// The earliest time at which [`WaitingPops::next_work`] may return work. `None` if only an
    /// event can cause work.
    pub fn next_at(&self) -> Option<Now> {
        let of_loads = self.loading.as_ref().and_then(|loads| loads.next_at());
        // In a cluster of one group, all work waits for the answer to the batch.
        if self.has_batch() && !self.has_groups {
            return of_loads;
        }
        let times = [
            of_loads,
            (!self.ready_keys.is_empty()).then_some(Now(0)),
            (!self.returns.is_empty() && !self.has_batch()).then_some(self.return_at),
            self.reservations.due_at(),
            self.queues.first_idle_at(),
            self.first_pops.front().map(|(at, _)| *at),
        ];
        let yields = self.queues.yields().filter(|(key, _)| {
            let is_counting = |count: &ColdCount| count.key == **key && !count.result.is_ready();
            !self.reservations.is_deferred(key) && !self.cold_counts.iter().any(is_counting)
        });
        times.into_iter().flatten().chain(yields.map(|(_, until)| until)).min()
    }

    /// The work that is due. `clock` is the node's wall clock. When `waker` is woken, the node must
    /// call this function again.
    pub fn next_work(
        &mut self,
        now: Now,
        store: &Store,
        clock: UnixTime,
        waker: &Waker,
    ) -> PopWork {
        let (mut work, look) = (PopWork::default(), Look { now, store, clock, waker });
        self.propose_loaded(look, &mut work);
        if self.next_at().is_none_or(|at| now < at) {
            return work;
        }
        self.has_groups = store.layout_revision() > 0;
        if now >= self.return_at && !self.has_batch() {
            self.ask_for_returns(look, &mut work);
        }
        if self.reservations.due_at().is_some_and(|at| at <= now) {
            self.ready_keys.append(&mut self.reservations.take_deferred());
        }
        self.ready_keys.extend(self.queues.yielded_until(now).cloned());
        self.ready_keys.extend(self.queues.take_idle(now));
        let mut chosen = Chosen::default();
        for key in mem::take(&mut self.ready_keys) {
            self.look_at(key, look, &mut chosen, &mut work);
        }
        self.choose_first_pops(now, &mut chosen);
        self.ask_for_pops(look, chosen, &mut work);
        work
    }

    /// Proposes or forwards the commands that put elements back.
    fn ask_for_returns(&mut self, look: Look<'_>, work: &mut PopWork) {
        let (mut returns, mut bytes) = (Vec::new(), 0);
        while bytes < REQUEST_BYTES
            && let Some(command) = self.returns.pop_front()
        {
            bytes += command.len();
            if look.is_refused(&command) {
                self.forward(&command, UnderWay::Returns(vec![command.clone()]), work);
            } else {
                returns.push(command);
            }
        }
        if !returns.is_empty() {
            self.load_batch(look, returns.concat().into(), work);
            self.under_way.insert(BATCH, UnderWay::Returns(returns));
        }
    }

    /// Makes a forwarded request for one encoded command.
    fn forward(&mut self, command: &Bytes, under_way: UnderWay, work: &mut PopWork) -> Ticket {
        self.last_ticket += 1;
        let request = ForwardedRequest::Write(RoutedCommand::decode_all(command));
        work.requests.push((self.last_ticket, Request::Forwarded(request)));
        self.under_way.insert(self.last_ticket, under_way);
        self.last_ticket
    }

    /// Hands out the elements of a key, or asks the group that owns the key to watch it.
    fn look_at(&mut self, key: Key, look: Look<'_>, chosen: &mut Chosen, work: &mut PopWork) {
        let (now, is_remote) = (look.now, look.is_remote(&key));
        if let Some(until) = self.reservations.reserved_until(now, &key) {
            return self.reservations.defer(key, Some(until));
        }
        if !is_remote && (self.has_batch() || now < self.pop_at) {
            return self.reservations.defer(key, Some(self.pop_at).filter(|at| now < *at));
        }
        match self.remote_keys.take_report(&key).filter(|_| is_remote) {
            Some(counts) => {
                let counts: BTreeMap<_, _> = counts.into_iter().collect();
                let count =
                    |awaited: &Awaited| counts.get(awaited).copied().map(Availability::Elements);
                self.choose(&key, look, count, chosen);
                // The report has ended the watch. The next watch begins when the pops have ended.
                chosen.unfinished.push(key);
            }
            None if is_remote => {
                let wants = self.wants_at(now, &key);
                work.wants.extend(self.remote_keys.set_wants(&key, wants));
            }
            None => {
                // The key's slot may just have moved to this group: end any watch.
                work.wants.extend(self.remote_keys.set_wants(&key, Vec::new()));
                if look.store.has_cold() {
                    return self.look_at_tiered(key, look, chosen, work);
                }
                let read = |command: &Command<'_>| look.read(command);
                self.choose(&key, look, |awaited| available(&key, awaited, &read), chosen);
            }
        }
    }

    /// Hands out the elements of a key that may be cold, or has a reader thread count them.
    fn look_at_tiered(
        &mut self,
        key: Key,
        look: Look<'_>,
        chosen: &mut Chosen,
        work: &mut PopWork,
    ) {
        let Look { store, clock, .. } = look;
        let Some(queue) = self.queues.by_key().get(&key) else { return };
        // The in-memory stub of a cold list or sorted set knows its length, so only streams need
        // the disk. Their readers are at the front of the queue.
        let of_streams = queue.iter().take_while(|((is_pop, _), _)| !is_pop);
        let (readers, mut wanted): (Vec<BlockedId>, Vec<Awaited>) =
            of_streams.map(|((_, id), awaited)| (*id, awaited.clone())).unzip();
        wanted.dedup();
        let counted = match self.cold_counts.iter().position(|count| count.key == key) {
            Some(at) if !self.cold_counts[at].result.is_ready() => return,
            Some(at) => {
                let count = self.cold_counts.swap_remove(at);
                if !count.is_complete(store, clock, &wanted) {
                    chosen.unfinished.push(key.clone());
                }
                count.result.take()
            }
            None => cold::without_reads(|| cold_counts::count(store, clock, &key, &wanted)),
        };
        match counted {
            Some(Ok(counts)) => {
                let counts: BTreeMap<_, _> = counts.into_iter().collect();
                let count = |awaited: &Awaited| match awaited {
                    Awaited::Elements(_) => available(&key, awaited, &|command| look.read(command)),
                    _ => counts.get(awaited).copied(),
                };
                self.choose(&key, look, count, chosen);
            }
            // The stream is damaged. Each client reads it by itself, and gets the error unless the
            // key is repaired.
            Some(Err(_)) => {
                let ids = readers.into_iter();
                chosen.denied.extend(ids.filter(|id| self.clients[id].request.is_none()));
            }
            None => {
                let (count, job) = ColdCount::begin(store, clock, &key, wanted);
                self.cold_counts.push(count);
                work.reads.push((Some(key), job));
            }
        }
    }

    /// The kinds of elements that the ready clients of a key await.
    fn wants_at(&self, now: Now, key: &Key) -> Wants {
        let mut wants = BTreeMap::new();
        for ((_, id), awaited) in self.queues.clients_of(key) {
            if !wants.contains_key(awaited) && self.clients[id].is_ready(now) {
                wants.insert(awaited.clone(), self.clients[id].since);
            }
        }
        wants.into_iter().collect()
    }

    /// Chooses the clients that get the elements of a key. `count` looks at the key as
    /// [`available`] does.
    fn choose(
        &mut self,
        key: &Key,
        look: Look<'_>,
        count: impl Fn(&Awaited) -> Option<Availability>,
        chosen: &mut Chosen,
    ) {
        // The owner of a remote key has applied the turns already.
        let (now, is_remote) = (look.now, look.is_remote(key));
        let turns = self.turns.as_ref().filter(|_| !is_remote);
        let is_own = |contender| contender == Contender::Own;
        let rivals_ahead =
            |queue| turns.map(|turns| turns.rivals_ahead(queue, is_own)).unwrap_or_default();
        // For each queue with rivals: the number of further clients to show to them.
        let mut to_show = BTreeMap::new();
        let has_yielded =
            self.queues.hand_out(key, now, count, rivals_ahead, |(_, id), awaited| {
                let client = &self.clients[&id];
                if !client.is_ready(now) {
                    return OfferResponse::Skip;
                }
                let (pop, is_forwarded) = (&client.pop, is_remote || look.must_forward(client));
                if !pop.is_permitted() {
                    chosen.denied.insert(id);
                    return OfferResponse::Skip;
                }
                if pop.only_reads() && !is_forwarded {
                    chosen.readers.insert(id);
                } else if !chosen.add(id, pop) {
                    chosen.unfinished.push(key.clone());
                    return OfferResponse::Stop;
                } else if is_forwarded {
                    chosen.forwarded.insert(id);
                } else if turns.is_some_and(|turns| turns.has_rivals(awaited.queue(key))) {
                    to_show.insert(awaited.clone(), SHOWN_MAX);
                }
                OfferResponse::Take(pop.count)
            });
        // A further pop would take the element that is left to another node.
        if !has_yielded {
            self.show(key, look, to_show, chosen);
        }
    }

    /// Chooses the clients whose first pop is due.
    fn choose_first_pops(&mut self, now: Now, chosen: &mut Chosen) {
        while let Some((_, id)) = self.first_pops.pop_front_if(|(at, _)| *at <= now) {
            let needs_pop =
                |client: &&BlockedClient<L>| client.must_ask && client.request.is_none();
            let Some(client) = self.clients.get(&id).filter(needs_pop) else { continue };
            let is_reserved = |key| self.reservations.reserved_until(now, key).is_some();
            if !client.pop.is_permitted() {
                chosen.denied.insert(id);
                continue;
            }
            // Earlier clients of these keys are being served. This pop would overtake the clients
            // that are next.
            let is_early = !client.is_over && client.pop.keys.iter().any(is_reserved);
            if !is_early && chosen.add(id, &client.pop) {
                chosen.forwarded.insert(id);
            } else {
                self.first_pops.push_back((now + FIRST_POP_AFTER, id));
            }
        }
    }

    /// Ends the waits that need no log, sends the forwarded pops, and proposes the batch.
    fn ask_for_pops(&mut self, look: Look<'_>, chosen: Chosen, work: &mut PopWork) {
        let Chosen { mut pops, forwarded, readers, denied, unfinished, .. } = chosen;
        self.ready_keys.extend(unfinished);
        // Permissions may have changed between two keys of a client. If a pop was chosen, the pop
        // counts.
        let denied = denied.into_iter().filter(|id| !pops.contains_key(id));
        denied.for_each(|id| self.settle(id, PopState::Denied));
        for id in readers.into_iter().filter(|id| !pops.contains_key(id)) {
            // The stream's entries may have gone since they were counted.
            match cold::without_reads(|| look.read(&self.clients[&id].pop.decoded())) {
                Some(Outcome::Nil) => {}
                Some(outcome) => self.settle(id, PopState::Popped(Ok(outcome))),
                None => self.settle(id, PopState::Denied),
            }
        }
        for (id, pop) in pops.extract_if(.., |id, _| forwarded.contains(id)) {
            self.reservations.reserve(look.now, &pop.keys);
            let under_way = UnderWay::Pops([(id, Arc::clone(&pop))].into());
            let ticket = self.forward(&pop.command, under_way, work);
            self.clients.entry(id).and_modify(|client| client.request = Some(ticket));
        }
        if pops.is_empty() {
            return;
        }
        for id in pops.keys() {
            self.clients.entry(*id).and_modify(|client| client.request = Some(BATCH));
        }
        let commands: Vec<&[u8]> = pops.values().map(|pop| &pop.command[..]).collect();
        self.load_batch(look, commands.concat().into(), work);
        self.under_way.insert(BATCH, UnderWay::Pops(pops));
    }

    /// Proposes the batch, or first has the reader threads load its cold values.
    fn load_batch(&mut self, look: Look<'_>, commands: Bytes, work: &mut PopWork) {
        self.loading = WriteLoads::plan(look.store, &commands);
        match &mut self.loading {
            Some(loads) => loads.skip_repair_wait(),
            None => work.requests.push((BATCH, Request::Write(commands))),
        }
        self.propose_loaded(look, work);
    }

    /// Proposes the batch once its cold values are loaded. A damaged value would block the log.
    fn propose_loaded(&mut self, look: Look<'_>, work: &mut PopWork) {
        let Some(loads) = &mut self.loading else { return };
        let mut submit = |job: ReaderJob| work.reads.push((None, job));
        let polled =
            loads.poll(look.now, look.store, &mut self.memory_place, look.waker, &mut submit);
        if let Loading::Ready(commands) = polled {
            work.requests.push((BATCH, Request::Write(commands)));
            self.loaded = self.loading.take();
        }
    }

    /// Adds pops for clients that will get nothing, so that the log shows them to the other nodes.
    fn show(
        &self,
        key: &Key,
        look: Look<'_>,
        mut to_show: BTreeMap<Awaited, usize>,
        chosen: &mut Chosen,
    ) {
        for ((_, id), awaited) in self.queues.clients_of(key) {
            if to_show.is_empty() {
                return;
            }
            let client @ BlockedClient { pop, .. } = &self.clients[id];
            let Some(left) = to_show.get_mut(awaited) else { continue };
            let is_free = !chosen.pops.contains_key(id) && client.is_ready(look.now);
            if is_free && pop.is_permitted() && !look.must_forward(client) {
                *left = if chosen.add(*id, pop) { *left - 1 } else { 0 };
            }
            if *left == 0 {
                to_show.remove(awaited);
            }
        }
    }

    /// Ends the wait of a client without proposing a pop.
    fn settle(&mut self, id: BlockedId, end: PopState) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        (client.end, client.must_ask) = (Some(Box::new(end)), false);
        let pop = Arc::clone(&client.pop);
        self.settled.push(id);
        self.leave_queues(id, &pop);
    }

    /// The handles of the clients whose waits [`WaitingPops::next_work`] has ended without a pop.
    pub fn take_settled(&mut self) -> Vec<L>
    where
        L: Clone,
    {
        let settled = self.settled.drain(..).filter_map(|id| self.clients.get(&id));
        settled.map(|client| client.way.clone()).collect()
    }

    /// Handles the answer to the request with this ticket.
    pub fn answered(&mut self, now: Now, ticket: Ticket, mut answer: Answer) -> Served<L>
    where
        L: Clone,
    {
        let mut served = Served { woken: Vec::new(), doubtful: 0 };
        if ticket == BATCH {
            self.end_batch(&mut answer);
        }
        let pops = match self.under_way.remove(&ticket) {
            Some(UnderWay::Pops(pops)) => pops,
            Some(UnderWay::Returns(returns)) => {
                served.doubtful = self.returned(now, returns, answer);
                return served;
            }
            None => return served,
        };
        if ticket != BATCH {
            pops.values().for_each(|pop| self.reservations.release(&pop.keys));
        }
        // Examine all these keys again. A client may have got its element from another of its keys,
        // which leaves this key's element to the next client.
        self.changed(pops.values().flat_map(|pop| &pop.keys));
        let outcomes: Vec<Popped> = match answer {
            Answer::Outcomes(outcomes, _) => outcomes.into_iter().map(Ok).collect(),
            Answer::Unserved(unserved) => vec![Err(unserved); pops.len()],
            _ => unreachable!("a write has outcomes, or is not served"),
        };
        let mut abandoned = Vec::new();
        for ((mut id, pop), popped) in pops.into_iter().zip(outcomes) {
            if ticket != BATCH && matches!(popped, Ok(Outcome::All(_) | Outcome::Value(_))) {
                id = self.pass_to_earlier_client(now, id, &pop);
            }
            let Some(client) = self.clients.get_mut(&id) else {
                served.doubtful += usize::from(matches!(popped, Err(Unserved::Unknown(_))));
                abandoned.extend(popped.ok().and_then(|outcome| put_back(&pop, &outcome)));
                continue;
            };
            client.request = None;
            let was_first = mem::take(&mut client.must_ask);
            // A refused first pop fails. Later, only a pop that adds to another key (BLMOVE) fails
            // for lack of memory or disk space.
            let gives_up = |reason| {
                let is_full = Unserved::Rejected(reason).is_lack_of_space();
                was_first || is_full && Command::any_grows(&pop.command)
            };
            let rests = match &popped {
                Ok(Outcome::Nil) => client.rests_after_miss(),
                Ok(Outcome::Failed(Failure::Unreadable)) => client.repair.goes_on(now),
                Err(Unserved::Rejected(reason)) => !gives_up(*reason) && ticket != BATCH,
                _ => false,
            };
            match popped {
                // Another node was faster.
                Ok(Outcome::Nil) if !rests => {}
                // The log has sent the pop back. In a cluster of one group, the pop waits for an
                // eviction, or for an entry that has loaded less.
                Ok(Outcome::Elsewhere(_)) => client.must_forward = self.has_groups,
                // The pop has certainly not happened, so the client stays blocked.
                _ if rests => {
                    client.rests_until = now + RETRY_AFTER;
                    for key in &pop.keys {
                        self.reservations.defer(key.clone(), Some(client.rests_until));
                    }
                }
                Err(Unserved::Rejected(reason)) if !gives_up(reason) => {
                    if !reason.is_oom() {
                        self.pop_at = now + RETRY_AFTER;
                    }
                }
                popped => client.end = Some(Box::new(PopState::Popped(popped))),
            }
            if client.end.is_some() || client.is_over {
                served.woken.push(client.way.clone());
            }
            if client.end.is_some() {
                self.leave_queues(id, &pop);
            }
        }
        // Put back the last popped element first, to restore the order.
        abandoned.into_iter().for_each(|command| self.returns.push_front(command));
        served
    }

    /// Releases the deferred keys and loaded values of the batch. Pops that were withheld because
    /// of a damaged value get their errors.
    fn end_batch(&mut self, answer: &mut Answer) {
        self.ready_keys.append(&mut self.reservations.take_deferred());
        if let (Some(loads), Answer::Outcomes(outcomes, _)) = (self.loaded.take(), answer) {
            loads.explain(outcomes);
        }
    }

    /// The client that gets the elements of a forwarded pop.
    ///
    /// The first pop of a client can reach an element before the owner has reported that element
    /// for earlier clients. If an earlier client waits with the same command, it gets the elements,
    /// and the later client stays blocked.
    fn pass_to_earlier_client(&mut self, now: Now, id: BlockedId, pop: &BlockingPop) -> BlockedId {
        if pop.only_reads() || !self.clients.get(&id).is_some_and(|client| client.must_ask) {
            return id;
        }
        let Some(key) = pop.keys.first() else { return id };
        let waiting = self.queues.clients_of(key).map(|((_, other), _)| *other);
        let earlier = waiting.take_while(|other| *other < id).find(|other| {
            let client = &self.clients[other];
            client.request.is_none()
                && client.pop.command == pop.command
                && client.pop.is_permitted()
        });
        let Some(earlier) = earlier else { return id };
        // Nothing has shown yet that the keys are empty, so the later client needs another pop.
        self.clients.entry(id).and_modify(|later| later.request = None);
        self.first_pops.push_back((now + FIRST_POP_AFTER, id));
        earlier
    }

    /// Handles the answer to commands that put elements back. Returns the number of commands with
    /// an unknown result.
    fn returned(&mut self, now: Now, returns: Vec<Bytes>, answer: Answer) -> usize {
        match answer {
            Answer::Unserved(Unserved::Rejected(_)) => self.return_later(now, returns),
            // A retry might put the elements back twice.
            Answer::Unserved(Unserved::Unknown(_)) => return returns.len(),
            // Memory may have become full while the request was in the log, or a key locked.
            Answer::Outcomes(outcomes, _) => {
                let is_refused = |outcome: &Outcome| {
                    outcome.oom_reason().is_some()
                        || matches!(
                            outcome,
                            Outcome::Elsewhere(_) | Outcome::Failed(Failure::Unreadable)
                        )
                };
                let refused =
                    returns.into_iter().zip(outcomes).filter(|(_, outcome)| is_refused(outcome));
                self.return_later(now, refused.map(|(command, _)| command).collect());
            }
            _ => {}
        }
        0
    }

    /// Queues refused returns for a retry after a pause.
    fn return_later(&mut self, now: Now, returns: Vec<Bytes>) {
        for command in returns.into_iter().rev() {
            self.return_at = now + RETRY_AFTER;
            self.returns.push_front(command);
        }
    }

    fn leave_queues(&mut self, id: BlockedId, pop: &BlockingPop) {
        for (key, awaited) in pop.wants() {
            let was_last = self.queues.remove(key, position(id, awaited));
            self.cold_counts.retain(|count| !was_last || count.key != *key);
            if self.remote_keys.is_watched(key) {
                self.ready_keys.insert(key.clone());
            } else if was_last {
                self.ready_keys.remove(key);
            }
        }
    }

    /// The state of a client's pop. `is_timed_out` means that the client wants to wait no longer.
    pub fn state(&mut self, id: BlockedId, is_over: bool) -> PopState {
        let Some(client) = self.clients.get_mut(&id) else { return PopState::Nothing };
        if let Some(end) = client.end.take() {
            self.clients.remove(&id);
            return *end;
        }
        client.is_over = is_over;
        if client.request == Some(BATCH) {
            return PopState::UnderWay;
        }
        // Nil would be wrong for a client whose keys were never seen empty.
        if client.request.is_some() || client.must_ask {
            return PopState::Forwarded;
        }
        if is_over && let Some(client) = self.clients.remove(&id) {
            self.leave_queues(id, &client.pop);
        }
        PopState::Nothing
    }

    /// Removes a client that has disconnected. Its popped elements are put back, here or in
    /// [`WaitingPops::answered`].
    pub fn leave(&mut self, id: BlockedId) {
        if let Some(BlockedClient { pop, end, .. }) = self.clients.remove(&id) {
            match end.map(|end| *end) {
                Some(PopState::Popped(Ok(outcome))) => {
                    self.returns.extend(put_back(&pop, &outcome))
                }
                Some(_) => {}
                None => self.leave_queues(id, &pop),
            }
        }
    }
}

/// The memory of a blocked client in the table, as if it were alone in the queue of each key.
pub(crate) fn blocked_bytes(pop: &BlockingPop) -> usize {
    let queue = tree_bytes::<(Key, CompactMap<Position, Awaited>)>(1);
    let place = queue + size_of::<(Position, Awaited)>();
    tree_bytes::<(BlockedId, BlockedClient<usize>)>(1) + pop.keys.len() * place
}

fn position(id: BlockedId, awaited: &Awaited) -> Position {
    (matches!(awaited, Awaited::Elements(_)), id)
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::{
        Entry as LogEntry, NodeId, Payload, Proposal, Rejected, ReplyFormat, RequestId, Stamp,
        Unknown, Version,
    };
    use nodesync_base::values::{Entry, Kind, Score};
    use nodesync_commands::{
        Edit, EditCollection, End, FlushAll, LMove, PopFirst, Push, Query, QueryCollection, Range,
        ScoredWhen, ZAdd,
    };
    use nodesync_store::{Applied, Writer};

    use super::*;

    /// A node with its store, and the clients that wait there.
    #[derive(Default)]
    struct Node {
        pops: WaitingPops<&'static str>,
        writer: Writer,
        ids: BTreeMap<&'static str, BlockedId>,
        now: Now,
    }

    fn encoded(command: &Command<'_>) -> Bytes {
        let mut bytes = Vec::new();
        command.encode(&mut bytes);
        bytes.into()
    }

    fn words(text: &str) -> Vec<&[u8]> {
        text.split_whitespace().map(str::as_bytes).collect()
    }

    /// The elements in an outcome, as text.
    fn texts(outcome: &Outcome) -> String {
        match outcome {
            Outcome::Value(value) => String::from_utf8_lossy(value).into_owned(),
            Outcome::All(parts) => parts.iter().map(texts).collect::<Vec<_>>().join(": "),
            Outcome::Elements(elements) => {
                let text = |entry: Entry<'_>| String::from_utf8_lossy(entry.first).into_owned();
                elements.entries().map(text).collect::<Vec<_>>().join(" ")
            }
            other => format!("{other:?}"),
        }
    }

    impl Node {
        fn wait_for(
            &mut self,
            client: &'static str,
            names: &str,
            (kind, end, count): (Kind, End, u64),
        ) {
            let command = Command::PopFirst(PopFirst { kind, keys: words(names), end, count });
            let pop = Arc::new(BlockingPop::new(&command));
            self.ids.insert(client, self.pops.join(self.now, client, pop, false));
        }

        fn wait(&mut self, client: &'static str, names: &str) {
            self.wait_for(client, names, (Kind::List, End::Left, 1));
        }

        /// Applies commands as the next entry of the log.
        fn apply(&mut self, commands: Bytes) -> Vec<Outcome> {
            let index = self.writer.applied().index + 1;
            let id = RequestId { node: NodeId(1), boot: 1, seq: index };
            let proposal = Proposal { id, floor: index, commands };
            let stamp = Stamp::new(Version(index << 8), UnixTime(1_000));
            let payload = Payload::Batch { stamp, proposal };
            self.writer.want_filled(true);
            let applied = self.writer.apply(&LogEntry { index, term: 1, payload }, true).unwrap();
            self.pops.changed(self.writer.filled());
            let Applied::Done(outcomes) = applied else { panic!("{applied:?}") };
            outcomes
        }

        fn push(&mut self, key: &str, elements: &str) {
            let (elements, end) = (words(elements), End::Right);
            let edit = Edit::Push(Push { elements, end, only_existing: false });
            self.apply(encoded(&Command::EditCollection(EditCollection {
                key: key.as_bytes(),
                edit,
            })));
        }

        fn list(&self, key: &str) -> String {
            let query = Query::Range(Range { start: 0, end: -1, shown: ReplyFormat::Names });
            let (key, kind) = (key.as_bytes(), Kind::List);
            texts(&self.writer.store().read(&Command::QueryCollection(QueryCollection {
                key,
                kind,
                query,
            })))
        }

        fn request(&mut self) -> Option<Bytes> {
            let store = self.writer.store();
            match self
                .pops
                .next_work(self.now, &store, UnixTime(1_000), Waker::noop())
                .requests
                .pop()?
            {
                (BATCH, Request::Write(commands)) => Some(commands),
                other => panic!("one group forwards nothing: {other:?}"),
            }
        }

        /// Serves clients until there is no request. Returns the clients in order, with their
        /// elements.
        fn serve(&mut self) -> String {
            let mut served = Vec::new();
            while let Some(request) = self.request() {
                let answer = Answer::Outcomes(self.apply(request), 1);
                for client in self.pops.answered(self.now, BATCH, answer).woken {
                    served.push(format!("{client} {}", self.take(client)));
                }
            }
            served.join(", ")
        }

        fn take(&mut self, client: &str) -> String {
            match self.pops.state(self.ids[client], false) {
                PopState::Popped(Ok(outcome)) => texts(&outcome),
                other => format!("{other:?}"),
            }
        }

        fn leave(&mut self, client: &str) {
            self.pops.leave(self.ids[client]);
        }
    }

    #[test]
    fn clients_are_served_in_the_order_in_which_they_came() {
        let mut node = Node::default();
        for client in ["c1", "c2", "c3"] {
            node.wait(client, "a");
        }
        assert_eq!(node.serve(), "", "there is no element");
        node.push("other", "x");
        assert_eq!(node.pops.next_at(), None);
        node.push("a", "1 2");
        let request = node.request().expect("two can be served");
        // An element that arrives meanwhile waits for the answer.
        node.push("a", "3");
        assert_eq!(node.request(), None);
        let outcomes = node.apply(request);
        assert_eq!(outcomes.len(), 2);
        assert_eq!(
            node.pops.answered(node.now, BATCH, Answer::Outcomes(outcomes, 1)).woken,
            ["c1", "c2"]
        );
        assert_eq!([node.take("c1"), node.take("c2")], ["a: 1", "a: 2"]);
        assert_eq!(node.serve(), "c3 a: 3");
        assert_eq!(node.pops.state(node.ids["c3"], false), PopState::Nothing);
        assert!(node.pops.is_empty() && node.pops.queues.by_key().is_empty());
    }

    #[test]
    fn a_pop_that_the_only_group_sends_back_joins_the_next_batch() {
        let mut node = Node::default();
        node.wait("c1", "a");
        node.push("a", "1");
        let sent_back = Outcome::Elsewhere(node.request().unwrap().to_vec().into());
        let answer = Answer::Outcomes(vec![sent_back], 1);
        assert!(node.pops.answered(node.now, BATCH, answer).woken.is_empty());
        assert_eq!(node.serve(), "c1 a: 1");
    }

    #[test]
    fn the_first_pop_of_a_later_client_serves_the_earlier_one() {
        let mut node = Node::default();
        node.wait("c1", "a");
        let pop = Arc::clone(&node.pops.clients[&node.ids["c1"]].pop);
        node.ids.insert("c2", node.pops.join(node.now, "c2", Arc::clone(&pop), true));
        for (client, element) in [("c1", "1"), ("c2", "2")] {
            node.now += FIRST_POP_AFTER;
            let work =
                node.pops.next_work(node.now, &node.writer.store(), UnixTime(1_000), Waker::noop());
            let [(ticket, Request::Forwarded(_))] = work.requests[..] else { panic!("{work:?}") };
            node.push("a", element);
            let answer = Answer::Outcomes(node.apply(pop.command.clone()), 1);
            assert_eq!(node.pops.answered(node.now, ticket, answer).woken, [client]);
            assert_eq!(node.take(client), format!("a: {element}"));
        }
        assert!(node.pops.is_empty());
    }

    #[test]
    fn a_client_with_several_keys_is_served_once_and_leaves_all_queues() {
        let mut node = Node::default();
        node.wait("c1", "b a");
        node.wait("c2", "a");
        node.push("a", "1");
        node.push("b", "2");
        // The first key of the command wins, so the element of the other key is free again.
        assert_eq!(node.serve(), "c1 b: 2, c2 a: 1");
        assert!(node.pops.is_empty() && node.pops.queues.by_key().is_empty());
    }

    #[test]
    fn clients_get_only_what_they_wait_for() {
        let mut node = Node::default();
        node.wait_for("set", "a", (Kind::SortedSet, End::Left, 1));
        node.wait_for("many", "a", (Kind::List, End::Right, 2));
        node.wait("one", "a");
        node.push("a", "1 2 3");
        assert_eq!(node.serve(), "many a: 3 2, one a: 1");
        let members =
            [(1.0, &b"m"[..]), (2.0, b"n")].map(|(score, name)| (Score::new(score).unwrap(), name));
        let (when, counts_changes, increments) = (ScoredWhen::default(), false, false);
        let edit = Edit::ZAdd(ZAdd { members: members.into(), when, counts_changes, increments });
        node.apply(encoded(&Command::EditCollection(EditCollection { key: b"a", edit })));
        assert_eq!(node.serve(), "set a: m");
    }

    #[test]
    fn a_client_keeps_its_position_if_another_node_was_faster_or_the_log_refuses() {
        let mut node = Node::default();
        node.wait("c1", "a");
        node.wait("c2", "a");
        node.push("a", "1 2");
        let late = node.request().expect("both can be served");
        node.apply(encoded(&Command::FlushAll(FlushAll::default())));
        let outcomes = node.apply(late);
        assert!(
            node.pops.answered(node.now, BATCH, Answer::Outcomes(outcomes, 1)).woken.is_empty()
        );
        assert_eq!(node.request(), None);
        node.push("a", "3");
        node.request().expect("one can be served");
        let refused = Answer::Unserved(Rejected::NoLeader.into());
        assert!(node.pops.answered(node.now, BATCH, refused).woken.is_empty());
        assert_eq!(node.request(), None, "it would be refused again");
        node.now = node.pops.next_at().expect("there is a next time");
        node.request().expect("it is tried again");
        let lost = Answer::Unserved(Unknown::ResultLost.into());
        assert_eq!(node.pops.answered(node.now, BATCH, lost).woken, ["c1"]);
        assert!(node.take("c1").contains("ResultLost"));
        assert_eq!(node.serve(), "c2 a: 3");
    }

    #[test]
    fn elements_of_clients_that_have_left_go_back_where_they_were() {
        let mut node = Node::default();
        node.wait("c1", "a");
        node.wait("c2", "a");
        node.wait_for("c3", "a", (Kind::List, End::Left, 2));
        node.wait_for("c4", "a", (Kind::List, End::Right, 2));
        node.leave("c1");
        node.push("a", "1 2 3 4 5 6");
        let request = node.request().expect("three can be served");
        assert_eq!(node.pops.state(node.ids["c3"], true), PopState::UnderWay);
        ["c2", "c3", "c4"].into_iter().for_each(|client| node.leave(client));
        let outcomes = node.apply(request);
        assert_eq!(node.list("a"), "4");
        assert!(
            node.pops.answered(node.now, BATCH, Answer::Outcomes(outcomes, 1)).woken.is_empty()
        );
        assert_eq!((node.serve(), node.list("a")), (String::new(), "1 2 3 4 5 6".into()));
        assert!(node.pops.is_empty());
    }

    #[test]
    fn others_are_served_while_there_is_no_memory_to_put_an_element_back() {
        let mut node = Node::default();
        node.wait("c1", "a");
        node.push("a", "1 2");
        let request = node.request().expect("it can be served");
        let outcomes = node.apply(request);
        assert_eq!(
            node.pops.answered(node.now, BATCH, Answer::Outcomes(outcomes, 1)).woken,
            ["c1"]
        );
        // The client is served, but leaves before it takes its element.
        node.leave("c1");
        node.request().expect("the element goes back");
        let full = || Answer::Unserved(Rejected::OutOfMemory.into());
        assert!(node.pops.answered(node.now, BATCH, full()).woken.is_empty());
        node.wait("c2", "a");
        assert_eq!(node.serve(), "c2 a: 2");
        assert_eq!(
            (node.list("a"), node.pops.next_at()),
            (String::new(), Some(node.pops.return_at))
        );
        node.now = node.pops.return_at;
        assert_eq!((node.serve(), node.list("a")), (String::new(), "1".into()));

        let from = (&b"a"[..], End::Left);
        let pop = Command::LMove(LMove { from, to: (b"b", End::Left) });
        let pop = BlockingPop::new(&pop);
        let id = node.pops.join(node.now, "move", Arc::new(pop), false);
        node.request().expect("it can be served");
        assert_eq!(node.pops.answered(node.now, BATCH, full()).woken, ["move"]);
        let refused = PopState::Popped(Err(Rejected::OutOfMemory.into()));
        assert_eq!(node.pops.state(id, false), refused);
    }

    #[test]
    fn a_wait_ends_with_what_has_just_come() {
        let mut node = Node::default();
        node.wait("c1", "a b");
        node.wait("c2", "a");
        node.push("a", "1");
        assert_eq!(node.pops.state(node.ids["c1"], true), PopState::Nothing);
        assert_eq!(node.pops.queues.by_key().len(), 1);
        let request = node.request().expect("it can be served");
        let outcomes = node.apply(request);
        assert_eq!(
            node.pops.answered(node.now, BATCH, Answer::Outcomes(outcomes, 1)).woken,
            ["c2"]
        );
        assert!(matches!(node.pops.state(node.ids["c2"], true), PopState::Popped(Ok(_))));
        assert!(node.pops.is_empty());
    }

    #[test]
    fn very_many_clients_are_served_in_parts_and_a_new_state_is_looked_at() {
        let mut node = Node::default();
        (0..2_500).for_each(|_| node.wait("x", "a"));
        assert_eq!(node.request(), None);
        let elements = vec!["e"; 5_000].join(" ");
        let mut other = Node::default();
        other.push("a", &elements);
        node.writer = other.writer;
        node.pops.all_changed();
        let mut served = Vec::new();
        while let Some(request) = node.request() {
            let outcomes = node.apply(request);
            served.push(
                node.pops.answered(node.now, BATCH, Answer::Outcomes(outcomes, 1)).woken.len(),
            );
        }
        assert_eq!(served, [1_000, 1_000, 500]);
    }

    #[test]
    fn a_waiting_client_has_its_turn_before_other_groups_without_a_missed_pop() {
        use nodesync_store::Found;

        let (mut node, key) = (Node::default(), Key::from(&b"jobs"[..]));
        let queue = Awaited::Elements(Kind::List).queue(&key);
        let ahead_after_pop_of = |node: &mut Node, caller| {
            node.pops.note_pops(
                node.now,
                None,
                &[PopAttempt { queue, caller, found: Found::Here }],
            );
            node.pops.rivals_of_callers(&key, queue)[0]
        };
        let (own, other) = (None, Some((2, NodeId(2))));
        node.pops.follow_turns();
        assert_eq!(ahead_after_pop_of(&mut node, other), 0, "no client waits here");
        node.wait("worker", "jobs");
        let ahead = [other, own, other, other].map(|caller| ahead_after_pop_of(&mut node, caller));
        assert_eq!(ahead, [1, 0, 1, 1]);
    }
}
