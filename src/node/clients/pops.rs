//! The clients of this node that are blocked in BLPOP and similar commands.
//!
//! A pop is a write, so it must go through the log. The thread `pop` (`workers/pop.rs`) proposes
//! pops for the blocked clients once their keys have elements. This file wraps the table of blocked
//! clients, [`WaitingPops`], in a lock, and wakes that thread and the clients.
//!
//! A client that finds no element registers first. Then the client's keys are checked again,
//! and from then on the apply thread reports their changes. So no element is missed, by the same
//! argument as in [`waits`](super::waits).
//!
//! Clients of other nodes, also of other Raft groups (*callers*), may wait for the same key. For
//! fairness the table follows the pops of all nodes in the log, so that the nodes take *turns*.
//!
//! # The path of a blocking pop
//!
//! 1. `BLPOP jobs 0` finds nothing (`src/service/connection/waits/popping.rs:may_pop`), even after
//!    the node has applied all that was committed before. So `block_on_keys` queues the client, and
//!    its loop forgets it.
//! 2. The apply thread reports the keys of an `LPUSH` to `changed`. The thread `pop` proposes pops
//!    for the clients in front, all in one request
//!    (`src/service/blocking/pops/proposing.rs:next_work`).
//! 3. The outcomes come back in that order, and `src/service/blocking/pops/answers.rs:answered`
//!    wakes the clients. If a client has left, `src/service/blocking/pops/returns.rs:put_back`
//!    returns its element.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;

use crossbeam_channel::{Receiver, bounded};
use nodesync_base::clock::{Clock, Now};
use nodesync_base::types::{Key, NodeId, UnixTime};
use nodesync_commands::GroupConsumer;
use nodesync_protocol::BlockingPop;
use nodesync_service::{
    Answer, BlockedId, ElementCounts, Inbox, PopState, PopWakeups, PopWork, Ticket, WaitingPops,
};
use nodesync_store::{Store, Writer};
use parking_lot::Mutex;

use super::registry::ConnectedClient;
use crate::threading::receiver::SleepingReceiver;
use crate::threading::waker::waker;

/// The clients of a node that are blocked on keys.
pub struct BlockedClients {
    table: Mutex<WaitingPops<Arc<ConnectedClient>>>,
    /// False if the table is unused. Then the apply thread need not report changes.
    are_there: AtomicBool,
    /// True if the store refused writes after the latest entry, because of REPLICAOF: the cluster
    /// followed another server, or was fenced so that another server could take over.
    is_replica: AtomicBool,
    /// The time at which the pop thread looks for work by itself. The table's lock guards it.
    wakes_at: AtomicU64,
    /// The pop thread sleeps on this channel, which holds at most one wake-up.
    news: Receiver<()>,
    /// Sends a wake-up to `news`.
    waker: Waker,
    clock: Clock,
}

impl Inbox for BlockedClients {
    fn outlasts_outages(&self) -> bool {
        true
    }

    fn put(&self, ticket: Ticket, answer: Answer) -> bool {
        let PopWakeups { woken, doubtful } =
            self.with(|table| table.answered(self.clock.now(), ticket, answer));
        woken.iter().for_each(|client| client.wake());
        if doubtful > 0 {
            log::warn!(
                target: "FAILURE",
                "{doubtful} clients have left while elements were popped for them: these elements \
                 may be lost"
            );
        }
        false
    }

    fn wake(&self) {}

    fn is_shared(&self) -> bool {
        true
    }
}

impl BlockedClients {
    /// Creates an empty table.
    pub fn new(clock: Clock) -> BlockedClients {
        let (table, are_there) = (Mutex::default(), AtomicBool::new(false));
        let (sender, news) = bounded(1);
        // If the channel is full, a wake-up is pending already.
        let waker = waker(move || _ = sender.try_send(()));
        let (is_replica, wakes_at) = (AtomicBool::new(false), AtomicU64::new(u64::MAX));
        BlockedClients { table, are_there, is_replica, wakes_at, news, waker, clock }
    }

    /// Runs `act` on the locked table, and wakes the pop thread if that has brought earlier work.
    fn with<T>(&self, act: impl FnOnce(&mut WaitingPops<Arc<ConnectedClient>>) -> T) -> T {
        let mut table = self.table.lock();
        let result = act(&mut table);
        self.are_there.store(!table.is_unused(), Ordering::Relaxed);
        let is_earlier = |at: Now| at.0 < self.wakes_at.fetch_min(at.0, Ordering::Relaxed);
        let has_work = table.next_at().is_some_and(is_earlier);
        drop(table);
        if has_work {
            self.wake_thread();
        }
        result
    }

    /// Wakes the pop thread to look for work.
    pub fn wake_thread(&self) {
        self.waker.wake_by_ref();
    }

    /// Sleeps until there may be work, at most until `deadline`. Only the pop thread calls this.
    pub fn sleep(&self, deadline: Option<Now>) {
        let mut news = SleepingReceiver::new(&self.news);
        match deadline {
            Some(at) => _ = news.recv_deadline(self.clock.instant(at)),
            None => _ = news.recv(),
        }
    }

    /// Returns the pops that are due, and the time of the next work ([`WaitingPops::next_work`]).
    /// Wakes the clients whose waits have ended.
    pub fn next_work(&self, now: Now, store: &Store, clock: UnixTime) -> (PopWork, Option<Now>) {
        let mut table = self.table.lock();
        let work = table.next_work(now, store, clock, &self.waker);
        let (next_at, settled) = (table.next_at(), table.take_settled());
        self.wakes_at.store(next_at.map_or(u64::MAX, |at| at.0), Ordering::Relaxed);
        drop(table);
        ConnectedClient::wake_all(settled.into_iter());
        (work, next_at)
    }

    /// True if any client waits, or has waited lately. Only then must changes be reported.
    pub fn are_there(&self) -> bool {
        self.are_there.load(Ordering::Relaxed)
    }

    /// True unless popped elements of clients that have left must still be put back.
    pub fn is_idle(&self) -> bool {
        !self.are_there() || self.table.lock().is_idle()
    }

    /// Reports the keys that the latest entry has filled, and the pops that it attempted.
    /// `proposer` is `None` for an entry that this process proposed.
    pub fn changed(&self, writer: &Writer, proposer: Option<NodeId>) {
        let (keys, attempts) = (writer.filled(), writer.pop_attempts());
        if !keys.is_empty() || !attempts.is_empty() {
            self.with(|table| {
                table.note_pops(self.clock.now(), proposer, attempts);
                table.changed(keys);
            });
        }
    }

    /// Wakes all blocked clients if the store has begun or ceased to refuse writes. Each connection
    /// decides whether the change ends its wait. Only the apply thread calls this.
    pub fn note_role(&self, store: &Store) {
        let is_replica = store.following.refuses_writes();
        if self.is_replica.load(Ordering::Relaxed) != is_replica {
            self.is_replica.store(is_replica, Ordering::Relaxed);
            // A client that joins after this lock finds the new role by itself.
            let clients: Vec<_> = self.table.lock().handles().cloned().collect();
            ConnectedClient::wake_all(clients.into_iter());
        }
    }

    /// Begins or continues to track in which order the nodes pop, because a client waits.
    pub fn follow_turns(&self) {
        self.with(WaitingPops::follow_turns);
    }

    /// For each node of another Raft group that waits for this key, the number of clients of this
    /// node's group ahead of it. `queue` numbers the clients that compete for the same elements.
    pub fn rivals_of_callers(&self, key: &Key, queue: u32) -> Vec<u64> {
        self.table.lock().rivals_of_callers(key, queue)
    }

    /// True if this group's own nodes pop from a queue, and leave no turn to another group.
    pub fn overlooks_callers(&self, queue: u32) -> bool {
        self.table.lock().overlooks_callers(queue)
    }

    /// Reports that a reader thread has finished loading a key from disk.
    pub fn loaded(&self, key: Option<&Key>) {
        self.with(|table| table.changed(key));
        // The batch may have waited for this value.
        self.wake_thread();
    }

    /// Reports that any key may have changed.
    pub fn all_changed(&self) {
        self.with(WaitingPops::all_changed);
    }

    /// Takes the reports of other Raft groups on the elements of their keys, for which clients of
    /// this node wait.
    pub fn report_elements(&self, reports: Vec<(Key, ElementCounts)>) {
        self.with(|table| table.report_elements(reports));
    }

    /// True if clients are blocked on any of these keys.
    pub fn has_blocked_clients(&self, keys: &[Key]) -> bool {
        self.are_there() && self.table.lock().has_blocked_clients(keys)
    }

    /// The number of keys that clients wait for, and of those among them with waiting consumers.
    pub fn count_keys(&self) -> (usize, usize) {
        self.table.lock().count_keys()
    }

    /// Adds a client to the queues of its keys. With `must_ask`, the client has not tried to pop
    /// yet.
    pub fn block_on_keys(
        &self,
        client: &Arc<ConnectedClient>,
        pop: &Arc<BlockingPop>,
        must_ask: bool,
        store: &Store,
        clock: UnixTime,
    ) -> BlockedId {
        self.with(|table| {
            let now = self.clock.now();
            let id = table.join(now, Arc::clone(client), Arc::clone(pop), must_ask);
            // Set the flag before the look. The apply thread reads it after it has changed a key,
            // and both take the lock of that key's slot: one of the two sees the other.
            self.are_there.store(true, Ordering::Relaxed);
            table.look_after_join(now, store, clock, pop);
            id
        })
    }

    /// Notes that a consumer of the stream at `key` has polled without an entry of the log.
    pub fn note_empty_poll(&self, key: &[u8], consumer: GroupConsumer<'_>) {
        self.with(|table| table.note_empty_poll(self.clock.now(), key, consumer));
    }

    /// The state of a client's pop. If `is_over`, the client wants to wait no longer.
    pub fn state(&self, id: BlockedId, is_over: bool) -> PopState {
        self.with(|table| table.state(id, is_over))
    }

    /// Removes a client that has left. Elements that were or will be popped for it are put back.
    pub fn leave(&self, id: BlockedId) {
        self.with(|table| table.leave(id));
    }
}
