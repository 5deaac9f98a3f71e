//! The old values that an entry's outcomes keep in memory.
//!
//! GET and HGETALL share their value with the store, so the reply budget does not count it. A later
//! write copies that value, and the outcome keeps the old one. One entry can do so with all data,
//! or with one value again and again. Outcomes are no replicated state, so a node drops them before
//! its memory runs out.

use nodesync_base::types::{Outcome, Record, ReplyBudget};

use super::batch::Batch;

/// Shorter values do not count, and outcomes that keep fewer bytes stay.
const BYTES_MIN: usize = 256;

impl Batch<'_> {
    /// Counts the outcome of a command, or drops it.
    #[inline]
    pub(crate) fn keep_outcome(&mut self, outcome: Outcome) -> Outcome {
        match outcome {
            Outcome::Done | Outcome::Nil | Outcome::Integer(_) => outcome,
            _ if self.reply_budget.is_limited() && !self.may_share(&outcome) => {
                ReplyBudget::DROPPED
            }
            _ => self.reply_budget.take(outcome, self.store.working_memory()),
        }
    }

    /// False if the process could not hold the stored values of an outcome once they are replaced.
    fn may_share(&mut self, outcome: &Outcome) -> bool {
        let mut bytes = 0;
        outcome.for_each_value(&mut |it| bytes += if it.has_key() { it.record_bytes() } else { 0 });
        if bytes < BYTES_MIN {
            return true;
        }
        let bytes = bytes.min(self.successor_bytes_max());
        let fits = !self.store.working_memory().is_short_after(self.shared_len, bytes);
        self.shared_len += if fits { bytes } else { 0 };
        fits
    }

    /// The most memory to keep free for the next version of a shared value.
    fn successor_bytes_max(&self) -> usize {
        let working = self.store.working_memory().max();
        // Above the default maxmemory, one value may exceed the free memory, and stays readable.
        let has_margin = (1..=working.saturating_add(1).saturating_mul(2) as u64)
            .contains(&self.store.memory_max());
        let allowed = self.copies_max() as usize;
        if has_margin { allowed } else { allowed.min(working / 4) }
    }

    /// Call it before a write copies the value of this record.
    #[inline]
    pub(crate) fn before_copy(&mut self, held: &Record) {
        if self.shared_len > 0 {
            self.make_room_for_copy(held);
        }
    }

    #[cold]
    fn make_room_for_copy(&mut self, held: &Record) {
        let len = if held.is_chunked() || held.is_large_object() { 0 } else { held.value_weight() };
        if self.store.working_memory().is_short_after(self.copied_len, len) {
            let mut outcomes = std::mem::take(&mut self.outcomes);
            self.drop_old_values(&mut outcomes);
            self.outcomes = outcomes;
        }
        self.copied_len += len;
    }

    fn drop_old_values(&self, outcomes: &mut [Outcome]) {
        for outcome in outcomes {
            if let Outcome::All(inner) = outcome {
                self.drop_old_values(inner);
                continue;
            }
            let mut bytes = 0;
            outcome.for_each_value(&mut |value| {
                let kept = value.record();
                let is_newer = |now: Record| now.address() != kept.address();
                if value.has_key() && self.raw(kept.key()).is_none_or(is_newer) {
                    bytes += value.record_bytes();
                }
            });
            if bytes >= BYTES_MIN {
                *outcome = ReplyBudget::DROPPED;
            }
        }
    }
}
