//! The clients of this node that wait for elements of keys. The thread `pop` pops for them
//! (`workers/pop.rs`).
//!
//! A client that finds no element registers, then the thread looks at its keys, and after that the
//! apply thread reports their changes. So no element is missed: see [`waits`](super::waits).
//!
//! # The path of a blocking pop
//!
//! 1. `BLPOP jobs 0` finds nothing (`src/service/connection/popping.rs:may_pop`), even after the
//!    node has applied all that was committed before. So `block_on_keys` queues the client, and its
//!    loop forgets it.
//! 2. The apply thread reports the keys of an `LPUSH` to `changed`. The thread `pop` proposes pops
//!    for the clients in front, all in one request (`src/service/blocking/pops.rs:next_work`).
//! 3. The outcomes come back in that order, and `src/service/blocking/pops.rs:answered` wakes the
//!    clients. If a client has left, `src/service/blocking/pops/returns.rs:put_back` returns its
//!    element.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use crossbeam_channel::{Receiver, bounded};
use nodesync_base::clock::{Clock, Now};
use nodesync_base::types::{Key, NodeId, UnixTime};
use nodesync_protocol::BlockingPop;
use nodesync_service::{
    Answer, BlockedId, Counts, Inbox, PopState, PopWork, Served, Ticket, WaitingPops,
};
use nodesync_store::{Store, Writer};
use parking_lot::Mutex;

use super::registry::ConnectedClient;
use crate::threading::waker::waker;

/// The waiting clients of a node.
pub struct Pops {
    table: Mutex<WaitingPops<Arc<ConnectedClient>>>,
    /// False if the table is unused. Then the apply thread need not report changes.
    are_there: AtomicBool,
    /// True if the store had a source or a fence after the latest entry.
    is_replica: AtomicBool,
    /// Wakes the thread. It holds one note.
    news: Receiver<()>,
    /// Sends such a note.
    waker: Waker,
    clock: Clock,
}

impl Inbox for Pops {
    fn put(&self, ticket: Ticket, answer: Answer) -> bool {
        let Served { woken, doubtful } =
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

impl Pops {
    /// Nobody waits yet.
    pub fn new(clock: Clock) -> Pops {
        let (table, are_there) = (Mutex::default(), AtomicBool::new(false));
        let (sender, news) = bounded(1);
        // If the queue is full, there is a note already.
        let waker = waker(move || _ = sender.try_send(()));
        Pops { table, are_there, is_replica: AtomicBool::new(false), news, waker, clock }
    }

    /// Uses the table, and wakes the thread if there is work for it afterwards.
    fn with<T>(&self, act: impl FnOnce(&mut WaitingPops<Arc<ConnectedClient>>) -> T) -> T {
        let mut table = self.table.lock();
        let result = act(&mut table);
        self.are_there.store(!table.is_unused(), Ordering::Relaxed);
        let has_work = table.next_at().is_some();
        drop(table);
        if has_work {
            self.wake_thread();
        }
        result
    }

    /// Lets the thread look for work.
    pub fn wake_thread(&self) {
        self.waker.wake_by_ref();
    }

    /// Sleeps until there may be work, at most until `deadline`. Only the thread calls it.
    pub fn sleep(&self, deadline: Option<Now>) {
        match deadline {
            Some(at) => _ = self.news.recv_deadline(self.clock.instant(at)),
            None => _ = self.news.recv(),
        }
    }

    /// The work that is due, and the time of the thread's next one. Wakes the clients whose waits
    /// are settled. See [`WaitingPops::next_work`].
    pub fn next_work(&self, now: Now, store: &Store, clock: UnixTime) -> (PopWork, Option<Now>) {
        let mut table = self.table.lock();
        let work = table.next_work(now, store, clock, &self.waker);
        let (next_at, settled) = (table.next_at(), table.take_settled());
        drop(table);
        ConnectedClient::wake_all(settled.into_iter());
        (work, next_at)
    }

    /// True if any client waits, or has waited lately. Only then must changes be reported.
    pub fn are_there(&self) -> bool {
        self.are_there.load(Ordering::Relaxed)
    }

    /// True unless elements must still be put back.
    pub fn is_idle(&self) -> bool {
        !self.are_there() || self.table.lock().is_idle()
    }

    /// Reports the keys that the latest entry has changed, and its pops. `proposer` is `None` for
    /// an entry of this process.
    pub fn changed(&self, writer: &Writer, proposer: Option<NodeId>) {
        let (keys, attempts) = (writer.filled(), writer.pop_attempts());
        if !keys.is_empty() || !attempts.is_empty() {
            self.with(|table| {
                table.note_pops(self.clock.now(), proposer, attempts);
                table.changed(keys);
            });
        }
    }

    /// Wakes all clients if the store has begun or ceased to refuse writes. Their drivers decide
    /// whether that ends the wait. Only the apply thread calls it.
    pub fn note_role(&self, store: &Store) {
        let is_replica = store.following.refuses_writes();
        if self.is_replica.load(Ordering::Relaxed) != is_replica {
            self.is_replica.store(is_replica, Ordering::Relaxed);
            // A client that joins after this lock finds the new role by itself.
            let clients: Vec<_> = self.table.lock().ways().cloned().collect();
            ConnectedClient::wake_all(clients.into_iter());
        }
    }

    /// See [`WaitingPops::follow_turns`].
    pub fn follow_turns(&self) {
        self.with(WaitingPops::follow_turns);
    }

    /// See [`WaitingPops::rivals_of_callers`].
    pub fn rivals_of_callers(&self, key: &Key, queue: u32) -> Vec<u64> {
        self.table.lock().rivals_of_callers(key, queue)
    }

    /// See [`WaitingPops::overlooks_callers`].
    pub fn overlooks_callers(&self, queue: u32) -> bool {
        self.table.lock().overlooks_callers(queue)
    }

    /// Reports that a reader thread has done its job for a key.
    pub fn loaded(&self, key: Option<&Key>) {
        self.with(|table| table.changed(key));
    }

    /// Reports that any key may have changed.
    pub fn all_changed(&self) {
        self.with(WaitingPops::all_changed);
    }

    /// See [`WaitingPops::report_elements`].
    pub fn report_elements(&self, reports: Vec<(Key, Counts)>) {
        self.with(|table| table.report_elements(reports));
    }

    /// True if clients are blocked on any of these keys.
    pub fn has_blocked_clients(&self, keys: &[Key]) -> bool {
        self.are_there() && self.table.lock().has_blocked_clients(keys)
    }

    /// See [`WaitingPops::count_keys`].
    pub fn count_keys(&self) -> (usize, usize) {
        self.table.lock().count_keys()
    }

    /// Adds a client to the queues of its keys.
    pub fn block_on_keys(
        &self,
        client: &Arc<ConnectedClient>,
        pop: &Arc<BlockingPop>,
        must_ask: bool,
    ) -> BlockedId {
        self.with(|table| {
            table.join(self.clock.now(), Arc::clone(client), Arc::clone(pop), must_ask)
        })
    }

    /// See [`WaitingPops::state`].
    pub fn state(&self, id: BlockedId, is_over: bool) -> PopState {
        self.with(|table| table.state(id, is_over))
    }

    /// See [`WaitingPops::leave`].
    pub fn leave(&self, id: BlockedId) {
        self.with(|table| table.leave(id));
    }
}
