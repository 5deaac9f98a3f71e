//! The nearest documents among those that a search has seen.

use crate::shared::DocumentId;
use crate::{Budget, Error};

/// A document that a search for vectors has found.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Neighbour {
    /// The document.
    pub document: DocumentId,
    /// The distance of the document's nearest vector. It is never NaN.
    pub distance: f64,
}

/// The fewest hits that are worth a selection.
const BATCH_MIN: usize = 32;

/// Collects the `k` nearest documents within a radius, and all that tie with the last of them.
///
/// A heap cannot keep ties or merge the vectors of one document. So hits gather in a list, and a
/// selection cuts the list whenever it has doubled.
pub struct Neighbours {
    hits: Vec<Neighbour>,
    k: usize,
    /// No farther vector can be among the results.
    bound: f64,
    /// Whether a document may be offered more than once.
    has_repeats: bool,
}

impl Neighbours {
    /// `k` is at least 1.
    pub fn new(k: usize, radius: f64, has_repeats: bool) -> Neighbours {
        Neighbours { hits: Vec::new(), k, bound: radius, has_repeats }
    }

    /// Whether a vector at this distance may be among the results.
    #[inline]
    pub fn wants(&self, distance: f64) -> bool {
        distance <= self.bound
    }

    pub fn offer(&mut self, hit: Neighbour, budget: &mut Budget<'_>) -> Result<(), Error> {
        if !self.wants(hit.distance) {
            return Ok(());
        }
        if self.hits.len() == self.hits.capacity() {
            self.select(budget)?;
            let capacity = (2 * self.hits.len()).max(BATCH_MIN);
            budget.hold(capacity.saturating_sub(self.hits.capacity()) * size_of::<Neighbour>())?;
            if self.hits.try_reserve_exact(capacity - self.hits.len()).is_err() {
                budget.refuse_block()?;
            }
        }
        self.hits.push(hit);
        Ok(())
    }

    /// The hits so far, in no order.
    pub fn select(&mut self, budget: &mut Budget<'_>) -> Result<&[Neighbour], Error> {
        budget.spend(self.hits.len() as u64)?;
        if self.has_repeats {
            self.hits.sort_unstable_by(|a, b| a.document.cmp(&b.document).then(by_distance(a, b)));
            self.hits.dedup_by_key(|hit| hit.document);
        }
        if self.hits.len() >= self.k {
            let bound = self.hits.select_nth_unstable_by(self.k - 1, by_distance).1.distance;
            self.hits.retain(|hit| hit.distance <= bound);
            self.bound = bound;
        }
        Ok(&self.hits)
    }

    /// The results, nearest first.
    pub fn finish(mut self, budget: &mut Budget<'_>) -> Result<Vec<Neighbour>, Error> {
        self.select(budget)?;
        self.hits.sort_unstable_by(by_distance);
        Ok(self.hits)
    }
}

fn by_distance(a: &Neighbour, b: &Neighbour) -> std::cmp::Ordering {
    a.distance.total_cmp(&b.distance)
}
