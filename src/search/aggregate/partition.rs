//! Tells a batch which documents to visit, so that it need not visit all matches.
//!
//! As in a sample sort, the order keys of some matches split the order into ranges, and one scan
//! notes the documents of each range. A partition holds only their numbers, so it pins no record.
//! A batch runs the query on these documents again, and ignores the rows outside of its range.

use bytes::Bytes;
use nodesync_base::rng::Rng;
use nodesync_base::types::groups::SlotSet;
use roaring::RoaringBitmap;

use super::order::{OrderRange, for_each_key, separator};
use super::plan::Plan;
use crate::index::{Index, KeyScope, Matches, Numbering};
use crate::{Budget, Error};

/// About the most ranges. A result as large as the data of a full node has as many batches.
const RANGES_MAX: usize = 1024;

/// The sample takes at most the memory of a query divided by this.
const SAMPLE_PARTS: usize = 8;

/// About the memory of a document in a sparse set.
const DOCUMENT_BYTES: usize = 4;

/// One group's matches of one cursor, by ranges of their order keys. It is a cache: a node that
/// lacks it makes a new one.
#[derive(Debug)]
pub struct Partition {
    numbering: Numbering,
    slots: Option<SlotSet>,
    /// The least key of each range, and its documents. Empty if the rows are in the order of the
    /// index's own keys, or if the sets would take too much memory.
    ranges: Vec<(Bytes, RoaringBitmap)>,
    bytes: usize,
    /// The number of ranges, or of the index's keys, that the next batch visits.
    stride: usize,
}

/// The range of a batch, and the documents that may have rows in it. The default has all.
#[derive(Default)]
pub struct Candidates {
    pub range: OrderRange,
    pub documents: Option<RoaringBitmap>,
}

impl Partition {
    /// A partition without ranges.
    pub(super) fn new(index: &Index, scope: &KeyScope<'_>) -> Partition {
        let (numbering, slots) = (index.numbering().clone(), scope.slots.cloned());
        Partition { numbering, slots, ranges: Vec::new(), bytes: size_of::<Partition>(), stride: 2 }
    }

    /// True if it still has each document that has matched all the time.
    pub(super) fn is_valid(&self, index: &Index, scope: &KeyScope<'_>) -> bool {
        self.numbering == *index.numbering() && self.slots.as_ref() == scope.slots
    }

    pub(super) fn memory(&self) -> usize {
        self.bytes
    }

    /// Notes the ranges of all matches. The batch that meets a failing expression reports it.
    pub(super) fn fill(
        &mut self,
        plan: &Plan,
        matches: &Matches<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let (barrier, bytes_max) = (plan.halves().1, budget.bytes_max() / 2);
        let starts = range_starts(plan, matches, budget)?;
        let mut bytes: usize = starts.iter().map(|start| range_bytes(start)).sum();
        let mut sets = vec![RoaringBitmap::new(); starts.len()];
        let scanned = plan.scan(&mut matches.iter(), budget, &mut |values, found, budget| {
            for_each_key(barrier, values, found.key(), budget, &mut |key, _, budget| {
                let at = starts.partition_point(|start| start[..] <= *key) - 1;
                if bytes <= bytes_max && sets[at].insert(found.id()) {
                    bytes += DOCUMENT_BYTES;
                }
                budget.spend(10)?;
                budget.reserve(bytes)
            })
        })?;
        // GROUPBY over long lists may put each document into most ranges.
        if bytes <= bytes_max && scanned.failure.is_none() {
            self.ranges = starts.into_iter().zip(sets).collect();
            self.bytes += bytes;
        }
        Ok(())
    }

    /// The candidates of the batch that starts at this order key.
    pub(super) fn candidates(&self, plan: &Plan, index: &Index, from: Bytes) -> Candidates {
        let (documents, until) = if plan.is_in_key_order() {
            let (documents, until) = index.key_range(&from, self.stride);
            (Some(documents), until.map(Bytes::copy_from_slice))
        } else if self.ranges.is_empty() {
            (None, None)
        } else {
            let rest = &self.ranges[self.ranges.partition_point(|it| it.0 <= from) - 1..];
            let mut documents = RoaringBitmap::new();
            rest.iter().take(self.stride).for_each(|(_, set)| documents |= set);
            (Some(documents), rest.get(self.stride).map(|(start, _)| start.clone()))
        };
        Candidates { range: OrderRange { from, until }, documents }
    }

    /// Lets the next batch visit more documents.
    pub(super) fn widen(&mut self) {
        self.stride *= 2;
    }

    /// Lets the next batch visit fewer documents. The first range may be nearly done, so two stay.
    pub(super) fn narrow(&mut self) {
        self.stride = (self.stride / 2).max(2);
    }
}

fn range_bytes(start: &[u8]) -> usize {
    size_of::<(Bytes, RoaringBitmap)>() + start.len()
}

/// Ascending order keys that split the matches about evenly. The first one is empty.
fn range_starts(
    plan: &Plan,
    matches: &Matches<'_>,
    budget: &mut Budget<'_>,
) -> Result<Vec<Bytes>, Error> {
    let (barrier, bytes_max) = (plan.halves().1, budget.bytes_max() / SAMPLE_PARTS);
    // Every n-th match would be a bad sample of periodic data.
    let (mut match_rng, mut key_rng) = (Rng::new(1), Rng::new(2));
    let match_odds = (matches.count() / RANGES_MAX).max(2) as u64;
    let mut sampled = matches.iter().filter(|_| match_rng.chance(1, match_odds));
    let (mut keys, mut bytes, mut key_odds) = (Vec::<Bytes>::new(), 0, 1_u64);
    plan.scan(&mut sampled, budget, &mut |values, found, budget| {
        for_each_key(barrier, values, found.key(), budget, &mut |key, _, budget| {
            if key_rng.chance(1, key_odds) {
                // A prefix is a bound too. One long key must not displace all others.
                let key = &key[..key.len().min(bytes_max / 16)];
                keys.push(budget.copy(key)?);
                bytes += range_bytes(key);
            }
            if bytes > bytes_max || keys.len() > 2 * RANGES_MAX {
                key_odds *= 2;
                keys.retain(|_| key_rng.chance(1, 2));
                bytes = keys.iter().map(|key| range_bytes(key)).sum::<usize>();
            }
            budget.reserve(2 * bytes)
        })
    })?;
    budget.sort(&mut keys, &Bytes::cmp)?;
    keys.dedup();
    let mut starts = vec![Bytes::new()];
    for pair in keys.windows(2) {
        starts.push(budget.copy(separator(&pair[0], &pair[1]))?);
    }
    Ok(starts)
}
