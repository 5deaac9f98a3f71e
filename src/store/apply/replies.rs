//! Collects the outcomes of an entry for this node's clients, within the node's memory.
//!
//! An outcome takes memory in two ways. HGET copies its value, and the [`ReplyBudget`] counts that.
//! GET shares its value with the store, which is free until a later write replaces the value. Then
//! the outcome alone keeps the old one, and a single entry can do that with all data.

use std::sync::Arc;

use nodesync_base::types::{Outcome, Record, ReplyBudget, WorkingMemory};
use nodesync_base::values::cold;
use nodesync_commands::COMMAND_WORK_MAX;

/// An outcome that shares fewer bytes is neither counted nor dropped.
const SHARED_BYTES_MIN: usize = 256;

/// Allocating at once is cheaper than growing from nothing, as the first push would.
const FIRST_CAPACITY: usize = 4;

/// The outcomes of a batch.
///
/// Invariant: an outcome that does not fit is replaced by [`ReplyBudget::DROPPED`], and never
/// removed. So the nth outcome always belongs to the nth command that has one.
pub(crate) struct Replies {
    are_wanted: bool,
    outcomes: Vec<Outcome>,
    budget: ReplyBudget,
    /// The memory to keep free in case writes replace the values that outcomes share.
    shared_bytes: usize,
    /// The bytes that writes have copied while outcomes shared values.
    copied_bytes: usize,
    /// The estimated work of the slow reads that are left to reader threads.
    deferred_work: u64,
}

impl Replies {
    /// Replies of which none is dropped.
    #[inline]
    pub fn unlimited(are_wanted: bool) -> Replies {
        Replies {
            are_wanted,
            outcomes: Vec::new(),
            budget: ReplyBudget::UNLIMITED,
            shared_bytes: 0,
            copied_bytes: 0,
            deferred_work: 0,
        }
    }

    /// Limits the replies to an entry's share of the working memory.
    #[inline]
    pub fn begin_entry(&mut self, are_wanted: bool, memory: &WorkingMemory) {
        debug_assert!(self.outcomes.is_empty(), "a batch applies one entry");
        self.are_wanted = are_wanted;
        self.budget = ReplyBudget::new(memory);
        if are_wanted {
            self.outcomes = Vec::with_capacity(FIRST_CAPACITY);
        }
    }

    /// False if no client of this node waits for the outcomes. Reads are skipped then.
    #[inline]
    pub fn are_wanted(&self) -> bool {
        self.are_wanted
    }

    /// Overrides [`Replies::are_wanted`] for nested commands. Returns the value to restore.
    pub fn set_wanted(&mut self, are_wanted: bool) -> bool {
        std::mem::replace(&mut self.are_wanted, are_wanted)
    }

    /// Begins a command or a transaction. `count` returns their number in the entry.
    #[inline]
    pub fn begin_command(&mut self, count: impl FnOnce() -> usize) {
        self.budget.begin(count);
    }

    /// True if the current command or transaction can keep only small outcomes from now on.
    pub fn is_budget_spent(&self) -> bool {
        self.budget.is_spent()
    }

    /// The bytes that outcomes share with the store.
    #[inline]
    pub fn shared_bytes(&self) -> usize {
        self.shared_bytes
    }

    /// The bytes that a new outcome shares with the store, if they must be counted.
    #[inline]
    pub fn shared_by(&self, outcome: &Outcome) -> Option<usize> {
        if !self.budget.is_limited() {
            return None;
        }
        Some(stored_bytes(outcome, &|_| true)).filter(|bytes| *bytes >= SHARED_BYTES_MIN)
    }

    /// Counts shared bytes. False if the process could not hold them once they are replaced.
    pub fn try_share(&mut self, bytes: usize, memory: &WorkingMemory) -> bool {
        let fits = !memory.is_short_after(self.shared_bytes, bytes);
        if fits {
            self.shared_bytes += bytes;
        }
        fits
    }

    /// Counts the work of a slow read. False if the deferred reads might spend a whole budget. This
    /// one and the later ones then run at once, where the work that they really do counts.
    pub fn try_defer(&mut self, work: u64) -> bool {
        self.deferred_work = self.deferred_work.saturating_add(work);
        self.deferred_work < COMMAND_WORK_MAX
    }

    /// Counts the copies in an outcome. Returns it, or its replacement if they do not fit.
    #[inline]
    pub fn admit(&mut self, outcome: Outcome, memory: &Arc<WorkingMemory>) -> Outcome {
        self.budget.take(outcome, memory)
    }

    /// Prepares for a write that copies this many bytes. If the process lacks them, drops the
    /// outcomes that keep replaced records alive.
    pub fn before_copy(
        &mut self,
        bytes: usize,
        memory: &Arc<WorkingMemory>,
        is_replaced: &impl Fn(&Record) -> bool,
    ) {
        if memory.is_short_after(self.copied_bytes, bytes) {
            let admit = &mut |result| self.budget.take(result, memory);
            drop_replaced(&mut self.outcomes, is_replaced, admit);
        }
        self.copied_bytes += bytes;
    }

    #[inline]
    pub fn push(&mut self, outcome: Outcome) {
        self.outcomes.push(outcome);
    }

    #[inline]
    pub fn into_outcomes(self) -> Vec<Outcome> {
        self.outcomes
    }
}

/// The bytes of the selected records that an outcome has from the store.
fn stored_bytes(outcome: &Outcome, is_selected: &impl Fn(&Record) -> bool) -> usize {
    let mut bytes = 0;
    outcome.for_each_value(&mut |value| {
        if value.has_key() && is_selected(value.record()) {
            bytes += value.record_bytes();
        }
    });
    bytes
}

fn drop_replaced(
    outcomes: &mut [Outcome],
    is_replaced: &impl Fn(&Record) -> bool,
    admit: &mut dyn FnMut(Outcome) -> Outcome,
) {
    let keeps_replaced = |outcome: &Outcome| stored_bytes(outcome, is_replaced) >= SHARED_BYTES_MIN;
    for outcome in outcomes {
        if let Outcome::All(inner) = outcome {
            // The other replies of a transaction still reach its client.
            drop_replaced(inner, is_replaced, admit);
        } else if keeps_replaced(outcome) {
            // A slow read such as BITCOUNT runs now instead, because its result needs no record.
            let result = match outcome {
                Outcome::Deferred(read) if read.is_long() => cold::without_reads(|| read.outcome()),
                _ => None,
            };
            *outcome =
                result.filter(|it| !keeps_replaced(it)).map_or(ReplyBudget::DROPPED, &mut *admit);
        }
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::Version;

    use super::*;

    fn get(key: &[u8], len: usize) -> Outcome {
        Outcome::Value(Record::new(Version(1), key, Some(&vec![0; len])).share_value().unwrap())
    }

    #[test]
    fn only_long_replaced_values_are_dropped_and_each_outcome_keeps_its_position() {
        let with = |inner| [get(b"old", 1), Outcome::All(vec![inner, get(b"current", 999)])];
        let mut outcomes = with(get(b"old", 999));
        drop_replaced(&mut outcomes, &|record| record.key() == b"old", &mut |it| it);
        assert_eq!(outcomes, with(ReplyBudget::DROPPED));
    }
}
