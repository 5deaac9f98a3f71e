//! Writes wait for eviction instead of being refused.
//!
//! Redis evicts before it executes a command. Here an eviction is an entry of the log, which takes
//! a round trip (`service/evictor.rs`). It begins below the limit, so as a rule no write waits. But
//! writers may be faster, a value may be larger than the free memory, or a new leader may find
//! memory full. As long as eviction can help, no node refuses a write then:
//!
//! - The leader holds back the proposals that add data, in their order, until they fit.
//! - The stamper lets eventual writes wait, as it does for a full backlog.
//! - Entries have no soft limit, because the leader has already admitted them.
//!
//! Once nothing is left to evict, the rules of `memory.rs` hold again.
//!
//! With tiering, writes wait in the same way until values have left the memory (`tiering.rs`).

use std::collections::VecDeque;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Evictable, MemoryLimit, Proposal, Rejected, Version, control};

use super::memory::COPIES;
use super::{Effects, Replica};

/// A proposal that has waited this long is refused. That bounds the queue, and comes before the
/// default time-out of its client.
const PATIENCE: Duration = Duration::from_secs(8);

/// What a replica knows of eviction.
#[derive(Debug, Default)]
pub(crate) struct Eviction {
    /// The state of this node's store.
    pub evictable: Evictable,
    /// At a leader: the proposals that wait, each with the end of its patience.
    waiting: VecDeque<(Proposal, Now)>,
    /// The memory that the next waiting write needs, in bytes.
    wanted: u64,
}

/// What the leader's evictor must know of the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryPressure {
    /// The size of data at which all live members have memory for the next waiting write.
    pub limit: u64,
    /// No live member holds an undrained eventual write up to this version.
    pub drained: Version,
}

impl Replica {
    /// The input of the evictor. `None` unless this node leads and may evict now.
    pub fn memory_pressure(&mut self) -> Option<MemoryPressure> {
        let limit = self.memory_limit();
        if !limit.is_set() || !self.may_append() || self.stopping {
            return None;
        }
        let limit = limit.soft.saturating_sub(self.eviction.wanted);
        Some(MemoryPressure { limit, drained: self.drained_by_live() })
    }

    /// True if a write of this length will fit after evictions, if it does not fit already.
    pub(super) fn can_evict_for(&self, len: usize) -> bool {
        let (needed, max) = (COPIES * len as u64, self.settings.memory_max);
        let helps = match self.eviction.evictable {
            Evictable::Off => return false,
            Evictable::Keys => true,
            // The entries under way may bring keys to evict, and a snapshot frees the log.
            Evictable::NoKeys => self.measured_data() + needed < self.memory_limit().soft,
        };
        // A write that can never fit must not empty the cache.
        let fits_disk = self.tier.memory.is_none_or(|tier| needed <= tier.disk_max);
        let may_fit = (max == 0 || needed <= max) && fits_disk;
        let may_log = !self.quorum_is_lost() && !self.disk_full;
        helps && may_fit && may_log && self.committed_members().level().rules().has_eviction
    }

    /// The limit for a new entry.
    pub(super) fn entry_memory_limit(&self) -> MemoryLimit {
        let limit = self.memory_limit();
        if self.can_evict_for(0) { MemoryLimit { soft: u64::MAX, ..limit } } else { limit }
    }

    /// True if a write of this length must wait. Then the evictor frees memory for it.
    pub(super) fn awaits_eviction(&mut self, len: usize) -> bool {
        if !self.can_evict_for(len) {
            return false;
        }
        let needed = COPIES * len as u64;
        // This leader's own estimate is earlier than the heartbeat of a follower that is full.
        let must_wait = self.is_any_member_full()
            || self.measured_data() + self.unmeasured() + needed > self.memory_limit().soft;
        if must_wait {
            self.eviction.wanted = self.eviction.wanted.max(needed);
        }
        must_wait
    }

    /// Holds back a proposal that must wait, or returns it.
    pub(super) fn hold_for_eviction(&mut self, now: Now, proposal: Proposal) -> Option<Proposal> {
        let commands = &proposal.commands;
        // Small writes must not overtake a large one for ever.
        let is_short = !self.eviction.waiting.is_empty()
            || self.awaits_eviction(commands.len())
            || self.awaits_demotion();
        // An eviction waits for a claim of everything, so the end of that claim must not wait.
        if !is_short
            || !self.classifier.grows(commands)
            || control::long_claim_in(commands).is_some()
        {
            return Some(proposal);
        }
        self.tier.write_waits += u64::from(self.awaits_demotion());
        self.eviction.waiting.push_back((proposal, now + PATIENCE));
        None
    }

    /// Appends or refuses the proposals whose wait is over. Each step ends with it.
    #[inline]
    pub(super) fn release_for_eviction(&mut self, now: Now, effects: &mut Effects) {
        self.eviction.wanted = 0;
        if !self.eviction.waiting.is_empty() {
            self.release_waiting(now, effects);
        }
    }

    fn release_waiting(&mut self, now: Now, effects: &mut Effects) {
        // Their nodes send them to the next leader.
        if !self.is_leader() {
            return self.eviction.waiting.clear();
        }
        while let Some((proposal, until)) = self.eviction.waiting.pop_front() {
            let lacks_room = self.may_append() && self.awaits_eviction(proposal.commands.len());
            let must_wait = lacks_room || !self.may_append() || self.awaits_demotion();
            if must_wait && now < until {
                return self.eviction.waiting.push_front((proposal, until));
            }
            if must_wait && !lacks_room && self.tier.memory.is_some() {
                // The disk is only slow, so a later attempt may succeed.
                self.refuse_held(proposal.id, Rejected::Busy, effects);
            } else if must_wait || self.memory_refusal(&proposal.commands).is_some() {
                self.refuse_held(proposal.id, self.oom_reason(), effects);
            } else {
                self.append_admitted(now, proposal, effects);
            }
        }
    }
}
