//! Writes wait for eviction instead of being refused.
//!
//! Redis evicts before it executes a command. Here an eviction is an entry of the log, which takes
//! a round trip (`service/background/evictor.rs`). It begins below the limit, so as a rule no write
//! waits. But writers may be faster, a value may be larger than the free memory, or a new leader
//! may find memory full. As long as eviction can help, no node refuses a write then:
//!
//! - The leader holds back the proposals that add data, in their order, until they fit.
//! - The stamper lets eventual writes wait, as it does for a full backlog.
//! - Entries have no soft limit, because the leader has already admitted them.
//!
//! Once nothing is left to evict, the rules of `memory.rs` hold again.
//!
//! With tiering, writes wait in the same way until values have left the memory. Proposals also
//! wait for the leader's indexes of search, if the documents that these lack may fill it, and for a
//! slow leader's backlog (`memory/backlog.rs`).

use std::collections::VecDeque;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Proposal, Version};

/// A proposal that has waited this long is refused. That bounds the queue, and comes before the
/// default time-out of its client.
const WAIT_MAX: Duration = Duration::from_secs(8);

/// What the leader's evictor must know of the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryPressure {
    /// The size of data at which all live members have memory for the next waiting write.
    pub limit: u64,
    /// No live member holds an undrained eventual write up to this version.
    pub drained: Version,
}

/// The proposals that wait for memory at a leader.
///
/// Invariant: they leave in the order of their arrival.
#[derive(Debug, Default)]
pub(in crate::replica) struct EvictionQueue {
    /// Each with the end of its wait.
    waiting: VecDeque<(Proposal, Now)>,
    wanted: u64,
    tiering_waits: u64,
}

impl EvictionQueue {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Adds a proposal. `is_for_tiering` says that it waits for values to leave the memory.
    pub fn push(&mut self, now: Now, proposal: Proposal, is_for_tiering: bool) {
        self.tiering_waits += u64::from(is_for_tiering);
        self.waiting.push_back((proposal, now + WAIT_MAX));
    }

    /// The length of the first proposal.
    pub fn first_len(&self) -> Option<usize> {
        self.waiting.front().map(|(proposal, _)| proposal.commands.len())
    }

    /// The length of the first proposal, if half of its time is over.
    pub fn overdue_len(&self, now: Now) -> Option<usize> {
        let first = self.waiting.front().filter(|(_, until)| now + WAIT_MAX / 2 >= *until);
        first.map(|(proposal, _)| proposal.commands.len())
    }

    /// Takes the first proposal, unless it `must_wait` and still has time for that.
    pub fn pop(&mut self, now: Now, must_wait: bool) -> Option<Proposal> {
        let (proposal, _) = self.waiting.pop_front_if(|(_, until)| !must_wait || now >= *until)?;
        Some(proposal)
    }

    pub fn clear(&mut self) {
        self.waiting.clear();
    }

    /// The memory that the next waiting write needs, in bytes.
    pub fn wanted(&self) -> u64 {
        self.wanted
    }

    /// Notes that a write waits for this much memory.
    pub fn want(&mut self, bytes: u64) {
        self.wanted = self.wanted.max(bytes);
    }

    /// Forgets the demand. The writes that still wait renew it in the same step.
    pub fn reset_wanted(&mut self) {
        self.wanted = 0;
    }

    /// The number of proposals that have waited for values to leave the memory.
    pub fn tiering_waits(&self) -> u64 {
        self.tiering_waits
    }
}
