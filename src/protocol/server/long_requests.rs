//! Many clients that upload large values at once could exhaust a node's memory. So a long request
//! queues for *working memory*, the node's budget for requests and replies, before its bytes are
//! read.
//!
//! MSET and MULTI do not announce their length, so a request may need more memory while it holds
//! some. Four rules prevent deadlock and starvation:
//!
//! - The oldest request waits for no other request of this node, only for the *turn*: one member of
//!   a Raft group at a time may exceed its part of the share (`group_turn.rs`).
//! - The others grow only while all together stay within a share of the budget.
//! - No request overtakes one that waits.
//! - A client that stops sending loses its place and its reservation. Its bytes still count against
//!   `--max-client-memory`. When it sends again, it joins the end of the queue.
//!
//! A request that these rules admit acquires its memory from the pool, like any other work. Only
//! the first waiting request can proceed, so each change of the queue wakes only that request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;

use nodesync_base::types::{Consumer, NodeId, QueuePlace, Reserved, Shortage, WorkingMemory};
use parking_lot::Mutex;

use super::group_turn::GroupTurn;

/// The share of the budget for concurrent requests, in eighths. A long reply needs over half of the
/// budget.
const SHARE_EIGHTHS: usize = 3;

/// The most that all requests reserve together, in eighths of the budget.
///
/// The oldest request may need more, but its copies in the log and in the store also count against
/// `--maxmemory`.
const TOTAL_EIGHTHS: usize = 6;

/// A request keeps its place through this many calls of [`LongRequests::drop_stalled`].
const IDLE_CHECKS_MAX: u32 = 2;

/// The queue of a node's long requests.
#[derive(Debug, Default)]
pub struct LongRequests(Mutex<RequestQueue>);

#[derive(Debug, Default)]
struct RequestQueue {
    /// The requests by their numbers, which follow the order of arrival.
    all: BTreeMap<u64, LongRequest>,
    latest: u64,
    turn: GroupTurn,
}

#[derive(Debug, Default)]
struct LongRequest {
    /// The bytes that the request may use.
    granted: usize,
    reserved: Reserved,
    /// Set while the request waits.
    waker: Option<Waker>,
    /// The request's place in the memory pool's queue, while only the pool holds it up.
    place: QueuePlace,
    /// True once the request has exceeded this node's part of the share, and so needs the group's
    /// turn.
    needs_turn: bool,
    /// True once the request has arrived whole, and so waits for the node instead of its client.
    is_launched: bool,
    idle_checks: u32,
}

/// One request's place in the queue and its memory. Dropping the permit frees both.
#[derive(Debug)]
pub struct RequestPermit {
    queue: Arc<LongRequests>,
    number: u64,
    /// The bytes that the request was granted before it [stepped aside](RequestPermit::step_aside).
    set_aside: Option<usize>,
}

impl LongRequests {
    /// A permit that holds no memory yet.
    pub fn permit(self: &Arc<Self>) -> RequestPermit {
        RequestPermit { queue: Arc::clone(self), number: 0, set_aside: None }
    }

    /// Takes the live peers' tickets (their places in the queue for the group's turn), and returns
    /// this node's ticket.
    ///
    /// Call it at each heartbeat. A node that `is_behind` with its snapshots delays the long
    /// requests of its peers.
    pub fn exchange_tickets(
        &self,
        id: NodeId,
        peers: &[(Option<u64>, NodeId)],
        is_behind: bool,
    ) -> Option<u64> {
        let RequestQueue { all, turn, .. } = &mut *self.0.lock();
        let oldest = all.iter().find(|(_, request)| request.needs_turn).map(|(number, _)| *number);
        turn.update(id, peers, oldest, is_behind);
        if oldest.is_some() {
            wake_first(all);
        }
        turn.ticket
    }

    /// Takes the reservations away from clients that have stopped sending. Call it once a second.
    pub fn drop_stalled(&self) {
        self.0.lock().all.retain(|_, request| {
            // A woken request asks again and so resets its count, unless its client has stopped
            // reading earlier replies.
            request.waker.iter().for_each(Waker::wake_by_ref);
            request.idle_checks += u32::from(!request.is_launched);
            request.idle_checks <= IDLE_CHECKS_MAX
        });
    }
}

fn wake_first(all: &BTreeMap<u64, LongRequest>) {
    if let Some(waker) = all.values().find_map(|request| request.waker.as_ref()) {
        waker.wake_by_ref();
    }
}

impl LongRequest {
    /// Grows the reservation to `bytes`. False if the pool lacks the memory; the pool then wakes
    /// `waker` later.
    fn reserve(
        &mut self,
        bytes: usize,
        is_oldest: bool,
        memory: &Arc<WorkingMemory>,
        waker: &Waker,
    ) -> bool {
        // `bytes` is an upper bound. The connection refuses a request whose real need does not fit.
        let more = bytes.saturating_sub(self.reserved.bytes()).min(self.reserved.available().alone);
        if self.granted == 0 {
            let acquired = memory.acquire(Consumer::Request, more, &mut self.place, waker);
            return acquired.map(|reserved| self.reserved = reserved).is_ok();
        }
        if self.reserved.try_grow(more).is_err() {
            // An upload cannot free its bytes and begin again. So let the oldest upload exceed the
            // budget: it finishes, and the waiting requests soon get its memory.
            if !is_oldest || !memory.may_overdraw(more) {
                memory.wait(Shortage(more), &mut self.place, waker);
                return false;
            }
            self.reserved.force(more);
        }
        self.place.leave();
        true
    }
}

impl RequestPermit {
    /// Requests a total of `bytes`, and marks the client as active.
    ///
    /// Returns false if the request must wait. Call again when `waker` is woken.
    pub fn grow_to(&mut self, bytes: usize, memory: &Arc<WorkingMemory>, waker: &Waker) -> bool {
        let RequestQueue { all, latest, turn } = &mut *self.queue.0.lock();
        self.set_aside = None;
        let mut own = all.remove(&self.number).unwrap_or_else(|| {
            *latest += 1;
            self.number = *latest;
            LongRequest { reserved: memory.empty(Consumer::Request), ..LongRequest::default() }
        });
        let (mut older, eighth) = (all.range(..self.number).peekable(), memory.max() / 8);
        let others: usize = all.values().map(|request| request.granted).sum();
        let share = SHARE_EIGHTHS * eighth;
        let is_oldest = older.peek().is_none();
        let is_next = is_oldest
            || others + bytes <= share && older.all(|(_, request)| request.waker.is_none());
        let needs_turn = others + bytes > share / (turn.live_peers + 1);
        own.needs_turn |= needs_turn;
        if bytes > own.granted && is_next && (!needs_turn || turn.admits(self.number)) {
            let wanted = bytes.min((TOTAL_EIGHTHS * eighth).saturating_sub(others));
            if own.reserve(wanted, is_oldest, memory, waker) {
                own.granted = bytes;
            }
        } else {
            own.place.leave();
        }
        let is_granted = bytes <= own.granted;
        let ends_wait = is_granted && own.waker.is_some();
        let waker = (!is_granted).then(|| waker.clone());
        all.insert(self.number, LongRequest { waker, idle_checks: 0, ..own });
        if ends_wait {
            wake_first(all);
        }
        is_granted
    }

    /// Notes that `bytes` of the reservation are allocated, so that the pool does not count them
    /// twice.
    pub fn note_allocated(&self, bytes: usize) {
        if let Some(LongRequest { reserved, .. }) = self.queue.0.lock().all.get_mut(&self.number) {
            reserved.set_unallocated(reserved.bytes().saturating_sub(bytes));
        }
    }

    /// Takes a complete request out of the queue until [`RequestPermit::launch`].
    ///
    /// Call it if the request waits for memory that a younger request may hold.
    pub fn step_aside(&mut self) {
        let all = &mut self.queue.0.lock().all;
        if let Some(own) = all.remove(&self.number) {
            self.set_aside = Some(own.granted);
            wake_first(all);
        }
    }

    /// Notes that the request has arrived whole. It keeps its place however long its answer takes.
    pub fn launch(&mut self) {
        let RequestQueue { all, latest, .. } = &mut *self.queue.0.lock();
        // A request that has stepped aside rejoins without a wait: its bytes exist already.
        if let Some(granted) = self.set_aside.take() {
            *latest += 1;
            self.number = *latest;
            all.insert(self.number, LongRequest { granted, ..LongRequest::default() });
        }
        if let Some(own) = all.get_mut(&self.number) {
            own.is_launched = true;
            // Nothing more will be allocated here: the store's copy counts against `--maxmemory`.
            own.reserved.set_unallocated(0);
        }
    }

    /// The working memory that the request holds.
    pub fn reserved_bytes(&self) -> usize {
        self.queue.0.lock().all.get(&self.number).map_or(0, |own| own.reserved.bytes())
    }

    /// Frees the memory, but keeps the place in the queue.
    ///
    /// A command that reserves memory itself would otherwise wait for its own reservation.
    pub fn release_memory(&self) {
        if let Some(own) = self.queue.0.lock().all.get_mut(&self.number) {
            own.reserved.shrink(usize::MAX);
        }
    }
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        let all = &mut self.queue.0.lock().all;
        all.remove(&self.number);
        wake_first(all);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::Wake;

    use nodesync_base::rng::Rng;

    use super::*;

    const MB: usize = 1 << 20;

    /// A waker that remembers a wake-up until the test takes it.
    #[derive(Default)]
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    impl Woken {
        fn take(&self) -> bool {
            self.0.swap(false, Ordering::Relaxed)
        }
    }

    fn node() -> (Arc<LongRequests>, Arc<WorkingMemory>) {
        let memory = Arc::<WorkingMemory>::default();
        memory.set_max(80 * MB);
        (Arc::default(), memory)
    }

    #[test]
    fn requests_that_grow_in_any_order_all_end_within_the_budget() {
        for seed in 0..20 {
            let ((queue, memory), mut rng) = (node(), Rng::new(seed));
            let request = |_| {
                let may_ask = Arc::new(Woken(AtomicBool::new(true)));
                (queue.permit(), 1..2 + rng.below(100) as usize, may_ask)
            };
            let mut requests: Vec<_> = (0..12).map(request).collect();
            for step in 0.. {
                assert!(step < 100_000, "seed {seed} is stuck: {queue:?}");
                let at = rng.below(requests.len() as u64) as usize;
                let (permit, sizes, may_ask) = &mut requests[at];
                let waker = Waker::from(Arc::clone(may_ask));
                // A request that waits asks again only after a wake-up.
                if may_ask.take() && permit.grow_to(sizes.start * MB, &memory, &waker) {
                    sizes.start += 1;
                    waker.wake();
                }
                requests.retain(|(_, sizes, _)| sizes.start < sizes.end);
                if requests.is_empty() {
                    break;
                }
            }
            assert!(memory.used() == 0 && memory.peak() <= 60 * MB, "seed {seed}: {memory:?}");
        }
    }

    #[test]
    fn a_release_of_other_work_wakes_the_first_request() {
        let ((queue, memory), woken) = (node(), Arc::<Woken>::default());
        let (mut permit, waker) = (queue.permit(), Waker::from(Arc::clone(&woken)));
        let read = memory.force(Consumer::Read, 75 * MB);
        assert!(!permit.grow_to(10 * MB, &memory, &waker) && !woken.take());
        drop(read);
        assert!(woken.take() && permit.grow_to(10 * MB, &memory, &waker));

        let _read = memory.force(Consumer::Read, 70 * MB);
        assert!(permit.grow_to(20 * MB, &memory, &waker), "the oldest upload exceeds the budget");
    }

    #[test]
    fn a_request_that_steps_aside_holds_up_nobody_and_counts_again_at_its_launch() {
        let ((queue, memory), woken) = (node(), Arc::<Woken>::default());
        let waker = Waker::from(Arc::clone(&woken));
        let [mut restore, mut upload, mut later] = [(); 3].map(|()| queue.permit());
        assert!(restore.grow_to(20 * MB, &memory, &waker));
        assert!(!upload.grow_to(20 * MB, &memory, &waker) && !woken.take());
        restore.step_aside();
        assert!(woken.take() && upload.grow_to(20 * MB, &memory, &waker));
        restore.launch();
        drop(upload);
        assert!(!later.grow_to(20 * MB, &memory, &waker));
        drop(restore);
        assert!(later.grow_to(20 * MB, &memory, &waker));
    }

    #[test]
    fn nobody_overtakes_a_request_unless_its_client_stalls() {
        let ((queue, memory), waker) = (node(), Waker::noop());
        let [mut stalled, mut long, mut short] = [(); 3].map(|()| queue.permit());
        assert!(stalled.grow_to(10 * MB, &memory, waker));
        for _ in 0..=IDLE_CHECKS_MAX {
            assert!(!long.grow_to(25 * MB, &memory, waker) && !short.grow_to(MB, &memory, waker));
            queue.drop_stalled();
        }
        assert!(long.grow_to(25 * MB, &memory, waker) && short.grow_to(MB, &memory, waker));
        assert!(!stalled.grow_to(10 * MB, &memory, waker));
        long.launch();
        (0..=IDLE_CHECKS_MAX).for_each(|_| queue.drop_stalled());
        assert_eq!(memory.used(), 25 * MB);
    }
}
