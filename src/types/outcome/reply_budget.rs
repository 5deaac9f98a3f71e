//! A bound on the memory of outcomes. `GET` shares its value with the store, but `HGET`, `SORT` and
//! many others copy theirs. A batch makes all its outcomes before the first one leaves, so a few
//! kilobytes of commands can ask for more memory than the machine has.
//!
//! An entry may hold the commands of many clients. One of them may use up the whole reply budget,
//! so each command or transaction is also sure of an equal share of a second one. An entry's
//! outcomes therefore take at most twice the reply budget, and one more outcome.
//!
//! Outcomes are no replicated state: each node has its own bound.

use super::{Failure, Outcome};
use crate::types::{Unknown, Unserved};

/// The least reply budget. A client that reads quickly may get more than it could leave unread.
const BYTES_MIN: usize = 64 << 20;

/// An outcome of up to this size always stays. Other clients may have commands in the same batch.
const SMALL_BYTES: usize = 256;

/// The memory that further outcomes may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyBudget {
    /// The bytes at the beginning.
    whole: usize,
    left: usize,
    /// The bytes that each command of the entry is sure of, once that matters.
    share: Option<usize>,
    /// True once the commands live on their shares.
    is_shared_out: bool,
}

impl ReplyBudget {
    /// No bound.
    pub const UNLIMITED: ReplyBudget = ReplyBudget::of(usize::MAX);

    /// The outcome in the place of one that has no room.
    pub const DROPPED: Outcome =
        Outcome::Failed(Failure::Unserved(Unserved::Unknown(Unknown::Dropped)));

    /// This many bytes, and 64 MB in any case.
    pub fn new(bytes: usize) -> ReplyBudget {
        ReplyBudget::of(bytes.max(BYTES_MIN))
    }

    const fn of(bytes: usize) -> ReplyBudget {
        ReplyBudget { whole: bytes, left: bytes, share: None, is_shared_out: false }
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

    /// True if only small outcomes of the current command or transaction stay from now on.
    pub fn is_spent(self) -> bool {
        self.left == 0
    }

    /// Counts an outcome, or drops it. The one that passes the whole reply budget still stays.
    #[inline]
    pub fn take(&mut self, outcome: Outcome) -> Outcome {
        match outcome.own_bytes() {
            ..=SMALL_BYTES => outcome,
            bytes => {
                let stays = if self.is_shared_out { bytes <= self.left } else { !self.is_spent() };
                self.left = self.left.saturating_sub(bytes);
                if stays { outcome } else { ReplyBudget::DROPPED }
            }
        }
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
            all.map(|it| reply_budget.take(it) == ReplyBudget::DROPPED).collect();
        assert_eq!(are_dropped, [false, false, false, true, false, false, true]);
    }

    #[test]
    fn each_command_is_sure_of_its_share_and_of_no_more() {
        let mut reply_budget = ReplyBudget::of(4_000);
        let stay = [3_000, 3_000, 1_500, 500].map(|len| {
            reply_budget.begin(|| 4);
            reply_budget.take(copy(len)) != ReplyBudget::DROPPED
        });
        assert_eq!(stay, [true, false, false, true]);
    }
}
