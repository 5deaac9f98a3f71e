//! The queue in which long requests get working memory, before the node reads their bytes.
//!
//! MSET and MULTI do not announce their length, so a request may need more memory while it holds
//! some. Four rules prevent deadlock and starvation:
//!
//! - The oldest request waits for no other request of this node, only for the group's turn.
//! - The others grow only while all together stay within a share of the budget.
//! - No request overtakes one that waits.
//! - A client that stops sending loses its place and its reservation. Its bytes still count against
//!   `--max-client-memory`. When it sends again, it joins the end of the queue.

use std::collections::BTreeMap;
use std::sync::Arc;

use nodesync_base::types::{NodeId, Reserved, WorkingMemory};
use parking_lot::Mutex;

use super::group_turn::GroupTurn;

/// The share of concurrent requests, in eighths of the budget. A long reply needs over half.
const SHARE_EIGHTHS: usize = 3;

/// The most that all requests reserve, in eighths. The oldest one may need more, but its copies in
/// the log and in the store count against `--maxmemory` too.
const TOTAL_EIGHTHS: usize = 6;

/// A request keeps its place through this many calls of [`LongRequests::drop_stalled`].
const IDLE_CHECKS_MAX: u32 = 2;

/// The long requests of a node.
#[derive(Debug, Default)]
pub struct LongRequests(Mutex<Admissions>);

#[derive(Debug, Default)]
struct Admissions {
    /// By the order of arrival.
    all: BTreeMap<u64, Admission>,
    latest: u64,
    turn: GroupTurn,
}

#[derive(Debug, Default)]
struct Admission {
    /// The bytes that the request may use.
    granted: usize,
    reserved: Reserved,
    is_waiting: bool,
    /// True once it has not fitted into this node's part of the share.
    needs_turn: bool,
    /// True once the request waits for the node, and no longer for its client.
    is_launched: bool,
    idle_checks: u32,
}

/// The place of one request in the queue, and its memory, until it is dropped.
#[derive(Debug)]
pub struct RequestPermit {
    queue: Arc<LongRequests>,
    number: u64,
}

impl LongRequests {
    /// A permit for no bytes yet.
    pub fn permit(self: &Arc<Self>) -> RequestPermit {
        RequestPermit { queue: Arc::clone(self), number: 0 }
    }

    /// Takes the tickets of the live peers at each heartbeat. Returns this node's ticket.
    /// A node that `is_behind` with its snapshots delays the long requests of its peers.
    pub fn exchange_tickets(
        &self,
        id: NodeId,
        peers: &[(Option<u64>, NodeId)],
        is_behind: bool,
    ) -> Option<u64> {
        let Admissions { all, turn, .. } = &mut *self.0.lock();
        let oldest = all.iter().find(|(_, it)| it.needs_turn).map(|(number, _)| *number);
        turn.update(id, peers, oldest, is_behind);
        turn.ticket
    }

    /// Takes the memory of clients that have stopped sending. Call it once a second.
    pub fn drop_stalled(&self) {
        self.0.lock().all.retain(|_, it| {
            it.idle_checks += u32::from(!it.is_launched);
            it.idle_checks <= IDLE_CHECKS_MAX
        });
    }
}

impl RequestPermit {
    /// Asks for `bytes` in all, and shows that the client is active. False if it must ask again.
    pub fn grow_to(&mut self, bytes: usize, memory: &Arc<WorkingMemory>) -> bool {
        let Admissions { all, latest, turn } = &mut *self.queue.0.lock();
        let mut own = all.remove(&self.number).unwrap_or_else(|| {
            *latest += 1;
            self.number = *latest;
            Admission { reserved: memory.count(0), ..Admission::default() }
        });
        let (mut older, eighth) = (all.range(..self.number).peekable(), memory.max() / 8);
        let others: usize = all.values().map(|it| it.granted).sum();
        let share = SHARE_EIGHTHS * eighth;
        let is_next = older.peek().is_none()
            || others + bytes <= share && older.all(|(_, it)| !it.is_waiting);
        let needs_turn = others + bytes > share / (turn.live_peers + 1);
        own.needs_turn |= needs_turn;
        if bytes > own.granted && is_next && (!needs_turn || turn.admits(self.number)) {
            let wanted = bytes.min((TOTAL_EIGHTHS * eighth).saturating_sub(others));
            if own.reserved.grow(wanted.saturating_sub(own.reserved.bytes())) {
                own.granted = bytes;
            }
        }
        let is_granted = bytes <= own.granted;
        all.insert(self.number, Admission { is_waiting: !is_granted, idle_checks: 0, ..own });
        is_granted
    }

    /// Notes that the request has arrived whole. It keeps its place however long its answer takes.
    pub fn launch(&self) {
        if let Some(own) = self.queue.0.lock().all.get_mut(&self.number) {
            own.is_launched = true;
        }
    }

    /// The working memory that the request holds.
    pub fn reserved_bytes(&self) -> usize {
        self.queue.0.lock().all.get(&self.number).map_or(0, |own| own.reserved.bytes())
    }

    /// Keeps only the place, for a command that reserves memory itself and would wait for its own.
    pub fn release_memory(&self) {
        if let Some(own) = self.queue.0.lock().all.get_mut(&self.number) {
            own.reserved.shrink(usize::MAX);
        }
    }
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        self.queue.0.lock().all.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::rng::Rng;

    use super::*;

    const MB: usize = 1 << 20;

    fn node() -> (Arc<LongRequests>, Arc<WorkingMemory>) {
        let memory = Arc::<WorkingMemory>::default();
        memory.set_max(80 * MB);
        (Arc::default(), memory)
    }

    #[test]
    fn requests_that_grow_in_any_order_all_end_within_the_budget() {
        for seed in 0..20 {
            let ((queue, memory), mut rng) = (node(), Rng::new(seed));
            let request = |_| (queue.permit(), 1..2 + rng.below(100) as usize);
            let mut requests: Vec<_> = (0..12).map(request).collect();
            for step in 0.. {
                assert!(step < 100_000, "seed {seed} is stuck: {queue:?}");
                let at = rng.below(requests.len() as u64) as usize;
                let (permit, sizes) = &mut requests[at];
                sizes.start += usize::from(permit.grow_to(sizes.start * MB, &memory));
                requests.retain(|(_, sizes)| sizes.start < sizes.end);
                if requests.is_empty() {
                    break;
                }
            }
            assert!(memory.used() == 0 && memory.peak() <= 60 * MB, "seed {seed}: {memory:?}");
        }
    }

    #[test]
    fn nobody_overtakes_a_request_unless_its_client_stalls() {
        let (queue, memory) = node();
        let [mut stalled, mut long, mut short] = [(); 3].map(|()| queue.permit());
        assert!(stalled.grow_to(10 * MB, &memory));
        for _ in 0..=IDLE_CHECKS_MAX {
            assert!(!long.grow_to(25 * MB, &memory) && !short.grow_to(MB, &memory));
            queue.drop_stalled();
        }
        assert!(long.grow_to(25 * MB, &memory) && short.grow_to(MB, &memory));
        assert!(!stalled.grow_to(10 * MB, &memory));
        long.launch();
        (0..=IDLE_CHECKS_MAX).for_each(|_| queue.drop_stalled());
        assert_eq!(memory.used(), 25 * MB);
    }
}
