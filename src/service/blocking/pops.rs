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
//! XREAD takes nothing away, so the node reads for its clients without the log. The empty polls of
//! consumers stay out of the log too, and a later batch notes their times (`empty_polls`).
//!
//! A client may disconnect while its pop is under way. Then the node's next request puts the
//! elements back where they came from (`returns`). If the node dies before that, they are lost,
//! like a reply on its way to a client. BLMOVE loses nothing, because the element stays at its
//! destination. Neither does XREADGROUP, because the entries are pending for its consumer.
//!
//! This file holds the table of clients. `proposing` makes the requests, and `answers` handles
//! their answers.

mod answers;
pub mod cold_counts;
mod empty_polls;
mod proposing;
mod remote_keys;
mod reservations;
mod returns;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{
    Awaited, CompactMap, Key, NodeId, Outcome, QueuePlace, Unserved, tree_bytes,
};
use nodesync_commands::GroupConsumer;
use nodesync_protocol::BlockingPop;
use nodesync_store::{PopAttempt, ReaderJob};

use self::cold_counts::ColdCount;
use self::empty_polls::EmptyPolls;
use self::remote_keys::RemoteKeys;
pub use self::remote_keys::{ElementCounts, Wants};
use self::reservations::Reservations;
use self::returns::put_back;
use crate::blocking::turns::{Contender, Turns};
use crate::blocking::wait_queues::WaitQueues;
use crate::cold::write_loads::{RepairWait, WriteLoads};
use crate::completion::Ticket;
use crate::shell::Request;

/// The pause after a request that was refused, for example because there was no leader.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// A client that has joined without trying its pop gets a first pop after this time. Only a pop
/// detects a key of another type, or a group that is down.
const FIRST_POP_AFTER: Duration = Duration::from_millis(50);

/// A stream consumer (XREADGROUP … CLAIM) pauses after this many claims that have found nothing.
const MISSED_CLAIMS_MAX: u8 = 4;

/// The ticket (the number by which an answer finds its request) of the batch for this group's log.
/// Forwarded requests have higher ones.
const BATCH: Ticket = 0;

/// A node tracks the turns for this long after its last client was unblocked. That client may be
/// processing its element, and must not be first again when it comes back.
const TURNS_KEPT: Duration = Duration::from_secs(600);

/// The id of a blocked client. A client with a lower id has waited longer.
pub type BlockedId = u64;

/// A client's position in a queue: true if it waits for a list or a sorted set, and its number.
/// The readers of a stream come first, because even a missing key may have an error for them.
type Position = (bool, BlockedId);

/// The result of a pop: its outcome, or `Unserved` if it was refused or its result is unknown.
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
    /// The streams that new clients wait for, with the entries that they await. An idle consumer
    /// blocks again and again, which must not cost a walk through its whole queue.
    joined_streams: BTreeSet<(Key, Awaited)>,
    empty_polls: EmptyPolls,
    under_way: BTreeMap<Ticket, PendingRequest>,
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
    handle: L,
    pop: Arc<BlockingPop>,
    /// Set once the client is served or denied. Then it is in no queue any more.
    end: Option<Box<PopState>>,
    since: Now,
    /// The request under way that holds the client's pop.
    request: Option<Ticket>,
    /// True until a pop has shown that the client's keys are empty.
    needs_first_pop: bool,
    /// True once this group's log has refused the client's pop. On a hot key, a batch may never
    /// pass.
    must_forward: bool,
    is_timed_out: bool,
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
enum PendingRequest {
    Returns(Vec<Bytes>),
    /// The times of empty polls. No client waits for them.
    Touches,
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

/// The effects of an answer that the node must act on.
#[derive(Debug)]
#[must_use = "its clients wait"]
pub struct PopWakeups<L> {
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
            joined_streams: BTreeSet::new(),
            empty_polls: EmptyPolls::default(),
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
    pub fn join(
        &mut self,
        now: Now,
        handle: L,
        pop: Arc<BlockingPop>,
        needs_first_pop: bool,
    ) -> BlockedId {
        let id = self.next_id;
        self.next_id += 1;
        for (key, awaited) in pop.wants() {
            self.queues.add(key, position(id, awaited), awaited);
            if matches!(awaited, Awaited::Elements(_)) {
                self.ready_keys.insert(key.clone());
            } else {
                self.joined_streams.insert((key.clone(), awaited.clone()));
            }
        }
        let client = BlockedClient {
            handle,
            pop,
            end: None,
            since: now,
            request: None,
            needs_first_pop,
            must_forward: false,
            is_timed_out: false,
            rests_until: Now(0),
            repair: RepairWait::default(),
            missed_claims: 0,
        };
        self.clients.insert(id, client);
        self.first_pops.extend(needs_first_pop.then_some((now + FIRST_POP_AFTER, id)));
        self.follow_turns();
        id
    }

    /// Notes that a consumer of the stream at `key` has polled without an entry of the log.
    pub fn note_empty_poll(&mut self, now: Now, key: &[u8], consumer: GroupConsumer<'_>) {
        self.empty_polls.add(now, key, consumer);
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

    /// For each *caller*, a node of another group that waits in a queue of this key: the number of
    /// this group's blocked clients that come before that node. `queue` is from `Awaited::queue`.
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
    pub fn handles(&self) -> impl Iterator<Item = &L> {
        self.clients.values().map(|client| &client.handle)
    }

    /// The number of keys with blocked clients, and the number of those keys with blocked stream
    /// consumers.
    pub fn count_keys(&self) -> (usize, usize) {
        (self.queues.by_key().len(), self.queues.count_keys_with_consumers())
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
    pub fn report_elements(&mut self, reports: Vec<(Key, ElementCounts)>) {
        for (key, counts) in reports {
            if self.remote_keys.add_report(&key, counts) {
                self.ready_keys.insert(key);
            }
        }
    }

    fn has_batch(&self) -> bool {
        self.under_way.contains_key(&BATCH)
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
    pub fn state(&mut self, id: BlockedId, is_timed_out: bool) -> PopState {
        let Some(client) = self.clients.get_mut(&id) else { return PopState::Nothing };
        if let Some(end) = client.end.take() {
            self.clients.remove(&id);
            return *end;
        }
        client.is_timed_out = is_timed_out;
        if client.request == Some(BATCH) {
            return PopState::UnderWay;
        }
        // Nil would be wrong for a client whose keys were never seen empty.
        if client.request.is_some() || client.needs_first_pop {
            return PopState::Forwarded;
        }
        if is_timed_out && let Some(client) = self.clients.remove(&id) {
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
mod tests;
