//! Count-min sketches (Cormode and Muthukrishnan, 2005), which estimate how often items occur.
//!
//! An item has one counter in each row. Other items may share it, so the lowest of its counters is
//! the estimate, and is never too low. In one row the excess is above `2 / width` of the total with
//! a probability of at most a half (Markov), and in all rows with one of `2^-depth`.
//!
//! The encoding is a header and then the counters, u32, row by row:
//!
//! | field | |
//! |---|---|
//! | magic | `NSCM` |
//! | width u64, depth u64 | the [`Dimensions`] |
//! | total u64 | the sum of all increments |

#[cfg(test)]
mod tests;

use super::sketch::{Dimensions, ItemHash, Layout, Loadable, PAGE_LEN, Sketch, header_of};
use super::steps;
use crate::codec::{ByteForm, Malformed};

const MAGIC: &[u8] = b"NSCM";

const COUNTER_LEN: usize = size_of::<u32>();

/// The total stays a positive integer in a reply.
const TOTAL_MAX: u64 = i64::MAX as u64;

/// The dimensions with which an estimate is too high by more than `error` times the total only with
/// this `probability`. Both lie between 0 and 1.
pub fn dimensions_for(error: f64, probability: f64) -> Dimensions {
    Dimensions {
        width: (2.0 / error).ceil() as u64,
        depth: (-libm::log2(probability)).ceil() as u64,
    }
}

/// All of a sketch but its counters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CountMinLayout {
    dimensions: Dimensions,
    total: u64,
}

impl CountMinLayout {
    /// Its width and depth.
    pub fn dimensions(&self) -> Dimensions {
        self.dimensions
    }

    /// The sum of all increments.
    pub fn total(&self) -> u64 {
        self.total
    }
}

impl Layout for CountMinLayout {
    type Options = Dimensions;

    const NAME: &'static str = "CMSk-TYPE";
    const TAG: u8 = 8;
    const LOAD_COMMAND: &'static str = "CMS.LOADCHUNK";
    const HEADER_LEN: usize = MAGIC.len() + 8 + 8 + 8;
    const OWN_MEMORY_MAX: u64 = 0;

    fn new(dimensions: Dimensions) -> Option<CountMinLayout> {
        dimensions.are_valid(COUNTER_LEN).then_some(CountMinLayout { dimensions, total: 0 })
    }

    fn of_header(bytes: &[u8]) -> Result<CountMinLayout, Malformed> {
        let malformed = Malformed("header of a count-min sketch");
        let (dimensions, total) =
            ByteForm::from_bytes(bytes.strip_prefix(MAGIC).ok_or(malformed)?)?;
        let empty = CountMinLayout::new(dimensions).filter(|_| total <= TOTAL_MAX);
        empty.map(|empty| CountMinLayout { total, ..empty }).ok_or(malformed)
    }

    fn header(&self) -> Vec<u8> {
        header_of(MAGIC, &(self.dimensions, self.total))
    }

    fn table_len(&self) -> usize {
        self.dimensions.table_len(COUNTER_LEN)
    }

    fn count(&self) -> usize {
        self.dimensions.depth as usize
    }

    fn words_per_item(&self) -> usize {
        self.count()
    }
}

/// A count-min sketch.
pub type CountMin = Sketch<CountMinLayout>;

impl CountMin {
    fn counters(&self, item: &[u8]) -> impl Iterator<Item = usize> + use<> {
        self.layout.dimensions.cells(ItemHash::of(item), COUNTER_LEN)
    }

    /// The sum of an item's increments, or more.
    pub fn estimate(&self, item: &[u8]) -> u32 {
        let counts = self.counters(item).map(|at| u32::from_le_bytes(self.table.get(at)));
        counts.fold(u32::MAX, u32::min)
    }

    /// Counts an item, and returns its new estimate. Counters stop at `u32::MAX`.
    pub fn increase(&mut self, item: &[u8], increment: u64) -> u32 {
        self.layout.total = self.layout.total.saturating_add(increment).min(TOTAL_MAX);
        let (increment, mut estimate) = (u32::try_from(increment).unwrap_or(u32::MAX), u32::MAX);
        for at in self.counters(item) {
            let count = u32::from_le_bytes(self.table.get(at)).saturating_add(increment);
            self.table.set(at, &count.to_le_bytes());
            estimate = estimate.min(count);
        }
        estimate
    }

    /// The sum of sketches with these dimensions, each times its weight. `None` if a counter or the
    /// total would be negative or too high.
    ///
    /// # Panics
    /// If a source has other dimensions.
    pub fn merged(dimensions: Dimensions, sources: &[(&CountMin, i64)]) -> Option<CountMin> {
        assert!(sources.iter().all(|(source, _)| source.layout.dimensions == dimensions));
        let total = sources.iter().try_fold(0_i128, |sum, (source, weight)| {
            sum.checked_add(i128::from(source.layout.total) * i128::from(*weight))
        })?;
        let total = u64::try_from(total).ok().filter(|total| *total <= TOTAL_MAX)?;
        let mut merged =
            CountMin::new(CountMinLayout { total, ..CountMinLayout::new(dimensions)? });
        let (mut sums, mut page) = (Vec::new(), Vec::new());
        for at in (0..merged.table.len()).step_by(PAGE_LEN) {
            sums.resize(merged.table.piece(at).len() / COUNTER_LEN, 0_i128);
            for (source, weight) in sources {
                let (counters, _) = source.table.piece(at).as_chunks();
                steps::count_bytes(counters.len() * COUNTER_LEN);
                // A product is below 2^95, so only 2^32 sources could overflow a sum.
                for (sum, counter) in sums.iter_mut().zip(counters) {
                    *sum += i128::from(u32::from_le_bytes(*counter)) * i128::from(*weight);
                }
            }
            page.clear();
            for sum in sums.drain(..) {
                page.extend(u32::try_from(sum).ok()?.to_le_bytes());
            }
            merged.table.write(at, &page);
        }
        Some(merged)
    }
}
