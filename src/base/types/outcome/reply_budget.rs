//! The part of the [`WorkingMemory`] for the outcomes of one batch. `GET` shares its value with the
//! store, but `HGET`, `SORT` and many others copy theirs. A batch cannot wait, and makes all its
//! outcomes before the first one leaves, so a few kilobytes of commands can ask for more memory
//! than the machine has.
//!
//! An entry may hold the commands of many clients. One of them may use up the whole reply budget,
//! so each command or transaction is also sure of an equal share of a second one. An entry's
//! outcomes therefore take at most twice the reply budget, and one more outcome.
//!
//! Outcomes are no replicated state: each node has its own bound.

use std::sync::Arc;

use super::{Failure, Outcome};
use crate::allocations;
use crate::types::{Consumer, Reserved, Unknown, Unserved, WorkingMemory};

/// An outcome of up to this size always stays. Other clients may have commands in the same batch.
const SMALL_BYTES: usize = 256;

/// The working memory that the outcomes of a batch have taken, and that further ones may take.
#[derive(Debug)]
pub struct ReplyBudget {
    /// The bytes at the beginning.
    whole: usize,
    left: usize,
    /// The bytes that each command of the entry is sure of, once that matters.
    share: Option<usize>,
    /// True once the commands live on their shares.
    is_shared_out: bool,
    /// `None` in nearly all batches, which then touch no shared counter.
    reserved: Option<Reserved>,
}

impl ReplyBudget {
    /// No bound, and no reservation.
    pub const UNLIMITED: ReplyBudget = ReplyBudget::of(usize::MAX);

    /// The outcome in the place of one that does not fit.
    pub const DROPPED: Outcome =
        Outcome::Failed(Failure::Unserved(Unserved::Unknown(Unknown::Dropped)));

    /// The part of this memory for a new batch.
    #[inline]
    pub fn new(memory: &WorkingMemory) -> ReplyBudget {
        ReplyBudget::of(memory.batch_replies_max())
    }

    const fn of(bytes: usize) -> ReplyBudget {
        ReplyBudget { whole: bytes, left: bytes, share: None, is_shared_out: false, reserved: None }
    }

    /// Begins a command or a transaction. `count` returns their number in the entry.
    #[inline]
    pub fn begin(&mut self, count: impl FnOnce() -> usize) {
        // With several commands no share is more than half, so nearly no entry is ever counted.
        if self.left >= self.whole / 2 {
            return;
        }
        let share = *self.share.get_or_insert_with(|| self.whole / count().max(2));
        if self.left < share {
            (self.left, self.is_shared_out) = (share, true);
        }
    }

    /// False if no outcome may be dropped.
    pub fn is_limited(&self) -> bool {
        self.whole < usize::MAX
    }

    /// True if only small outcomes of the current command or transaction stay from now on.
    pub fn is_spent(&self) -> bool {
        self.left == 0
    }

    /// Counts an outcome, or drops it. The one that passes the whole reply budget still stays.
    #[inline]
    pub fn take(&mut self, outcome: Outcome, memory: &Arc<WorkingMemory>) -> Outcome {
        let bytes = outcome.own_bytes();
        // The outcome exists already. One that is dropped has been the only one beyond the budget.
        allocations::admit(bytes as u64);
        if bytes <= SMALL_BYTES || self.reserve(bytes, memory) {
            outcome
        } else {
            ReplyBudget::DROPPED
        }
    }

    fn reserve(&mut self, bytes: usize, memory: &Arc<WorkingMemory>) -> bool {
        let fits = if self.is_shared_out { bytes <= self.left } else { !self.is_spent() };
        self.left = self.left.saturating_sub(bytes);
        if fits && self.is_limited() {
            let reserved = self.reserved.get_or_insert_with(|| memory.empty(Consumer::Reply));
            // A small, full process has less memory than the least reply budget. This outcome
            // exists already, so it is the last one to stay.
            if memory.is_short_after(reserved.bytes(), bytes) {
                (self.left, self.share) = (0, Some(0));
            }
            // The reservation admits these bytes again.
            allocations::release(bytes as u64);
            reserved.force(bytes);
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(len: usize) -> Outcome {
        Outcome::Value(vec![0; len].into())
    }

    #[test]
    fn copies_beyond_the_reply_budget_are_dropped_but_shares_and_small_outcomes_stay() {
        let (mut reply_budget, stored) = (ReplyBudget::of(1_500), copy(1_000));
        let outcomes = [stored.clone(), copy(1_000), copy(1_000), copy(1_000), copy(100)];
        let nested = Outcome::All(vec![copy(1_000)]);
        let all = outcomes.into_iter().chain([stored.clone(), nested]);
        let are_dropped: Vec<bool> =
            all.map(|it| reply_budget.take(it, &Arc::default()) == ReplyBudget::DROPPED).collect();
        assert_eq!(are_dropped, [false, false, false, true, false, false, true]);
    }

    #[test]
    fn outcomes_count_as_working_memory_until_the_batch_ends() {
        let (memory, mut reply_budget) =
            (Arc::<WorkingMemory>::default(), ReplyBudget::of(4 << 20));
        reply_budget.take(copy(1 << 20), &memory);
        assert_eq!(memory.used(), 1 << 20);
        drop(reply_budget);
        assert_eq!(memory.used(), 0);
    }

    #[test]
    fn each_command_is_sure_of_its_share_and_of_no_more() {
        let mut reply_budget = ReplyBudget::of(4_000);
        let stay = [3_000, 3_000, 1_500, 500].map(|len| {
            reply_budget.begin(|| 4);
            reply_budget.take(copy(len), &Arc::default()) != ReplyBudget::DROPPED
        });
        assert_eq!(stay, [true, false, false, true]);
    }
}
