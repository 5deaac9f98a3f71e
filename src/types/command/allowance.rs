//! A bound on the memory of outcomes. `GET` shares its value with the store, but `HGET`, `SORT` and
//! many others copy theirs. A batch makes all its outcomes before the first one leaves, so a few
//! kilobytes of commands can ask for more memory than the machine has.
//!
//! Outcomes are no replicated state: each node has its own bound.

use super::{Failure, Outcome, Value};
use crate::types::{Unknown, Unserved};

/// The least allowance. A client that reads quickly may get more than it could leave unread.
const BYTES_MIN: usize = 64 << 20;

/// An outcome of up to this size always stays. Other clients may have commands in the same batch.
const SMALL_BYTES: usize = 256;

/// The memory that further outcomes may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance(usize);

impl Allowance {
    /// No bound.
    pub const UNLIMITED: Allowance = Allowance(usize::MAX);

    /// The outcome in the place of one that has no room.
    pub const DROPPED: Outcome =
        Outcome::Failed(Failure::Unserved(Unserved::Unknown(Unknown::Dropped)));

    /// This many bytes, and 64 MB in any case.
    pub fn new(bytes: usize) -> Allowance {
        Allowance(bytes.max(BYTES_MIN))
    }

    /// True if only small outcomes stay from now on.
    pub fn is_spent(self) -> bool {
        self.0 == 0
    }

    /// Counts an outcome, or drops it. The one that passes the bound still stays.
    #[inline]
    pub fn take(&mut self, outcome: Outcome) -> Outcome {
        match own_bytes(&outcome) {
            ..=SMALL_BYTES => outcome,
            _ if self.is_spent() => Allowance::DROPPED,
            bytes => {
                self.0 = self.0.saturating_sub(bytes);
                outcome
            }
        }
    }
}

/// About the memory that only this outcome keeps.
fn own_bytes(outcome: &Outcome) -> usize {
    let own = |value: &Value| if value.is_shared() { 0 } else { value.record_bytes() };
    match outcome {
        Outcome::Value(value) | Outcome::Collection(value) => own(value),
        Outcome::Elements(elements) => elements.of.as_ref().map_or(0, own),
        Outcome::Values(all) => {
            size_of_val(&all[..]) + all.iter().flatten().map(own).sum::<usize>()
        }
        Outcome::Names(all) | Outcome::Page(_, all) => {
            size_of_val(&all[..]) + all.iter().map(own).sum::<usize>()
        }
        Outcome::All(all) => size_of_val(&all[..]) + all.iter().map(own_bytes).sum::<usize>(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(len: usize) -> Outcome {
        Outcome::Value(vec![0; len].into())
    }

    #[test]
    fn copies_beyond_the_allowance_are_dropped_but_shares_and_small_outcomes_stay() {
        let (mut allowance, stored) = (Allowance(1_500), copy(1_000));
        let outcomes = [stored.clone(), copy(1_000), copy(1_000), copy(1_000), copy(100)];
        let nested = Outcome::All(vec![copy(1_000)]);
        let all = outcomes.into_iter().chain([stored.clone(), nested]);
        let are_dropped: Vec<bool> =
            all.map(|it| allowance.take(it) == Allowance::DROPPED).collect();
        assert_eq!(are_dropped, [false, false, false, true, false, false, true]);
    }
}
