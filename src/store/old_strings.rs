//! The old strings that an entry's outcomes keep in memory.
//!
//! GET shares its string with the store, so the reply budget does not count it. A later EXPIRE or
//! APPEND copies that string, and the outcome keeps the old one. One pipeline can do so with all
//! data. Outcomes are no replicated state, so a node drops them before its memory runs out.

use super::apply::Batch;
use crate::types::{Content, Outcome, Record, ReplyBudget};

/// Shorter strings do not count, and outcomes that keep fewer bytes stay.
const BYTES_MIN: usize = 256;

impl Batch<'_> {
    /// Call it before a write copies the string of this record.
    #[inline]
    pub(super) fn before_copy(&mut self, held: &Record) {
        if !self.outcomes.is_empty()
            && let Some(Content::Whole(text)) = held.content()
            && text.len() >= BYTES_MIN
        {
            self.make_room_for_copy(text.len());
        }
    }

    #[cold]
    fn make_room_for_copy(&mut self, len: usize) {
        if self.store.working_memory().is_short_after(self.copied_len, len) {
            let mut outcomes = std::mem::take(&mut self.outcomes);
            self.drop_old_strings(&mut outcomes);
            self.outcomes = outcomes;
        }
        self.copied_len += len;
    }

    fn drop_old_strings(&self, outcomes: &mut [Outcome]) {
        for outcome in outcomes {
            if let Outcome::All(inner) = outcome {
                self.drop_old_strings(inner);
                continue;
            }
            let mut bytes = 0;
            outcome.for_each_value(&mut |value| {
                let kept = value.record();
                let is_newer = |now: Record| now.address() != kept.address();
                if value.has_key() && kept.is_text() && self.raw(kept.key()).is_none_or(is_newer) {
                    bytes += value.len();
                }
            });
            if bytes >= BYTES_MIN {
                *outcome = ReplyBudget::DROPPED;
            }
        }
    }
}
