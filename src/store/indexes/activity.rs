//! Tells the few indexes that have work from the many that have none, so that a write pays only for
//! the indexes that it changes.
//!
//! An index is *active* from its creation, and from each change in its backlog. It *rests* once it
//! has nothing left to do. A failed index never rests. The figures of a resting index do not
//! change, so they are kept as sums, and a measurement visits only the active indexes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use nodesync_base::values::steps;

/// The figures of an index that has come to rest.
#[derive(Clone, Copy, Debug)]
pub(super) struct RestingIndex {
    pub index_bytes: u64,
    /// The bytes that one byte of a document adds to the index.
    pub rate: u64,
    /// Equal for indexes of the same keys, which share their documents.
    pub scope: u64,
    pub document_bytes: u64,
}

/// The names of the active indexes, and the sums of all others.
///
/// Invariant: each index is either active or resting.
#[derive(Debug, Default)]
pub(super) struct Activity {
    active: BTreeSet<Bytes>,
    resting: BTreeMap<Bytes, RestingIndex>,
    index_bytes: u64,
    rate_sum: u64,
    by_rate: BTreeSet<(u64, Bytes)>,
    /// The sum over all scopes of the most document bytes in each.
    document_bytes: u64,
    /// Within a scope, the index with the most document bytes comes first.
    by_scope: BTreeSet<(u64, Reverse<u64>, Bytes)>,
}

impl Activity {
    /// The names of the active indexes, ascending.
    pub fn active(&self) -> impl Iterator<Item = &Bytes> {
        self.active.iter().inspect(|_| steps::count(1))
    }

    /// Makes an index active. True if it has been resting.
    pub fn wake(&mut self, name: &Bytes) -> bool {
        if self.active.contains(name) {
            return false;
        }
        self.active.insert(name.clone());
        let Some(index) = self.resting.remove(name) else { return false };
        self.index_bytes -= index.index_bytes;
        self.rate_sum -= index.rate;
        self.by_rate.remove(&(index.rate, name.clone()));
        self.document_bytes -= self.document_bytes_of(index.scope);
        self.by_scope.remove(&(index.scope, Reverse(index.document_bytes), name.clone()));
        self.document_bytes += self.document_bytes_of(index.scope);
        true
    }

    /// Lets an index rest, if it is active.
    pub fn rest(&mut self, name: &[u8], index: RestingIndex) {
        let Some(name) = self.active.take(name) else { return };
        self.index_bytes += index.index_bytes;
        self.rate_sum += index.rate;
        self.by_rate.insert((index.rate, name.clone()));
        self.document_bytes +=
            index.document_bytes.saturating_sub(self.document_bytes_of(index.scope));
        self.by_scope.insert((index.scope, Reverse(index.document_bytes), name.clone()));
        self.resting.insert(name, index);
    }

    /// Forgets an index that was dropped.
    pub fn forget(&mut self, name: &Bytes) {
        self.wake(name);
        self.active.remove(name);
    }

    /// The memory of the resting indexes.
    pub fn index_bytes(&self) -> u64 {
        self.index_bytes
    }

    /// The sum of the rates of the resting indexes.
    pub fn rate_sum(&self) -> u64 {
        self.rate_sum
    }

    /// The highest rate of a resting index.
    pub fn rate_max(&self) -> u64 {
        self.by_rate.last().map_or(0, |(rate, _)| *rate)
    }

    /// The memory of the documents of the resting indexes.
    pub fn document_bytes(&self) -> u64 {
        self.document_bytes
    }

    /// The part of [`Activity::document_bytes`] that belongs to one scope.
    pub fn document_bytes_of(&self, scope: u64) -> u64 {
        let largest = self.by_scope.range((scope, Reverse(u64::MAX), Bytes::new())..).next();
        largest.filter(|(own, ..)| *own == scope).map_or(0, |(_, Reverse(bytes), _)| *bytes)
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::rng::Rng;

    use super::*;

    #[test]
    fn the_sums_are_those_of_the_resting_indexes() {
        let (mut rng, mut activity) = (Rng::new(1), Activity::default());
        let mut resting = BTreeMap::new();
        for _ in 0..2_000 {
            let name = Bytes::from(rng.below(8).to_string());
            let had_rested = resting.remove(&name).is_some();
            assert_eq!(activity.wake(&name), had_rested);
            if rng.chance(1, 2) {
                let [index_bytes, rate, scope, document_bytes] = [9, 4, 3, 5].map(|n| rng.below(n));
                let index = RestingIndex { index_bytes, rate, scope, document_bytes };
                activity.rest(&name, index);
                resting.insert(name, index);
            } else if rng.chance(1, 2) {
                activity.forget(&name);
            }
            let all = || resting.values();
            let largest = |scope| {
                all().filter(|it| it.scope == scope).map(|it| it.document_bytes).max().unwrap_or(0)
            };
            assert_eq!(activity.index_bytes(), all().map(|it| it.index_bytes).sum::<u64>());
            assert_eq!(activity.rate_sum(), all().map(|it| it.rate).sum::<u64>());
            assert_eq!(activity.rate_max(), all().map(|it| it.rate).max().unwrap_or(0));
            assert_eq!(activity.document_bytes(), (0..3).map(largest).sum::<u64>());
            assert!(activity.active().all(|name| !resting.contains_key(name)));
        }
    }
}
