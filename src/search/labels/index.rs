//! An inverted index from labels to the names of time series. It holds no record, so an append
//! does not concern it, and a series may go cold.

use nodesync_base::codec::{Reader, put_bytes};
use nodesync_base::values::relocatable;
use roaring::RoaringBitmap;

use super::filter::{LabelFilter, term};
use crate::shared::{CompactBytes, DocumentId, DocumentSet, SharedMap, SharedVec, Union};
use crate::{Budget, Error};

/// A short query has at most this many terms, …
const SHORT_TERMS_MAX: usize = 64;

/// … and one condition that at most this many series satisfy.
const SHORT_SERIES_MAX: usize = 2_048;

/// The series of one database that have labels. A clone shares its pages.
#[derive(Clone, Default)]
pub struct LabelIndex {
    ids: SharedMap<CompactBytes, DocumentId>,
    series: SharedVec<IndexedSeries>,
    free_ids: SharedVec<DocumentId>,
    postings: SharedMap<CompactBytes, DocumentSet>,
    /// The memory that the entries of those containers point to.
    heap_bytes: usize,
}

#[derive(Clone, Default)]
struct IndexedSeries {
    key: CompactBytes,
    /// Encoded names and values in turn. The record has lost them by the time of a removal.
    labels: CompactBytes,
}

relocatable!(struct LabelIndex { ids, series, free_ids, postings });
relocatable!(struct IndexedSeries { key, labels });

impl IndexedSeries {
    fn heap_bytes(&self) -> usize {
        CompactBytes::heap_bytes(self.key.len()) + CompactBytes::heap_bytes(self.labels.len())
    }
}

impl LabelIndex {
    /// About its bytes.
    pub fn memory(&self) -> usize {
        let by_id = self.series.memory() + self.free_ids.memory();
        by_id + self.ids.memory() + self.postings.memory() + self.heap_bytes
    }

    /// Replaces the labels of a key.
    pub fn put(&mut self, key: &CompactBytes, labels: &mut dyn Iterator<Item = (&[u8], &[u8])>) {
        let mut encoded = Vec::new();
        for (name, value) in labels {
            put_bytes(&mut encoded, name);
            put_bytes(&mut encoded, value);
        }
        if self.ids.get(key).is_some_and(|id| *self.series[*id as usize].labels == *encoded) {
            return;
        }
        self.remove(key);
        // Each filter requires a label, so it never finds a series without one.
        if encoded.is_empty() {
            return;
        }
        let id = self.free_ids.pop().unwrap_or(self.series.len() as DocumentId);
        let series = IndexedSeries { key: key.clone(), labels: encoded[..].into() };
        self.heap_bytes += series.heap_bytes();
        *self.series.entry(id as usize) = series;
        self.ids.insert(key.clone(), id);
        self.set_postings(id, &encoded, true);
    }

    /// Removes a key.
    pub fn remove(&mut self, key: &CompactBytes) {
        let Some(id) = self.ids.remove(key) else { return };
        let series = std::mem::take(self.series.entry(id as usize));
        self.heap_bytes -= series.heap_bytes();
        self.set_postings(id, &series.labels, false);
        self.free_ids.push(id);
        if self.ids.is_empty() {
            // The arrays never shrink otherwise.
            *self = LabelIndex::default();
        }
    }

    fn set_postings(&mut self, id: DocumentId, labels: &[u8], is_member: bool) {
        let mut reader = Reader::new(labels);
        while let (Ok(name), Ok(value)) = (reader.bytes("label"), reader.bytes("value")) {
            for term in [term(name, value), term(name, b"")] {
                if self.postings.get(&term).is_none() {
                    self.heap_bytes += CompactBytes::heap_bytes(term.len());
                    self.postings.insert(term.clone(), DocumentSet::default());
                }
                let set = self.postings.get_mut(&term).expect("it was inserted above");
                self.heap_bytes -= set.memory();
                set.set(id, is_member);
                self.heap_bytes += set.memory();
                if set.is_empty() {
                    self.heap_bytes -= CompactBytes::heap_bytes(term.len());
                    self.postings.remove(&term);
                }
            }
        }
    }

    /// True if finding the keys for a filter and their records takes less than a millisecond.
    pub fn is_short(&self, filter: &LabelFilter) -> bool {
        let required: usize = filter.required.iter().map(|terms| terms.len().max(1)).sum();
        required + filter.excluded.len() <= SHORT_TERMS_MAX
            && filter.required.iter().any(|terms| self.count(terms) <= SHORT_SERIES_MAX)
    }

    /// The keys that satisfy a filter, in an order that differs between nodes.
    ///
    /// # Errors
    /// The time is over.
    pub fn find<'a>(
        &'a self,
        filter: &LabelFilter,
        budget: &mut Budget<'_>,
    ) -> Result<impl Iterator<Item = &'a [u8]> + use<'a>, Error> {
        // The rarest condition comes first, so that the sets of the others are not copied.
        let rarest = filter.required.iter().min_by_key(|terms| self.count(terms));
        let mut union = Union::default();
        for set in rarest.into_iter().flatten().filter_map(|term| self.postings.get(term)) {
            budget.spend(20 + set.len() as u64)?;
            union.add_set(set);
        }
        let mut found = union.finish();
        for terms in &filter.required {
            found = self.select(terms, &found, budget)?;
        }
        found -= self.select(&filter.excluded, &found, budget)?;
        Ok(found.into_iter().map(|id| &*self.series[id as usize].key))
    }

    /// At least the number of series with one of these terms.
    fn count(&self, terms: &[CompactBytes]) -> usize {
        terms.iter().filter_map(|term| self.postings.get(term)).map(DocumentSet::len).sum()
    }

    /// The series `within` that have one of these terms.
    fn select(
        &self,
        terms: &[CompactBytes],
        within: &RoaringBitmap,
        budget: &mut Budget<'_>,
    ) -> Result<RoaringBitmap, Error> {
        let mut selected = RoaringBitmap::new();
        for set in terms.iter().filter_map(|term| self.postings.get(term)) {
            budget.spend(100 + within.len().min(set.len() as u64))?;
            selected |= set.select(Some(within));
        }
        Ok(selected)
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::rng::Rng;

    use super::*;

    #[test]
    fn it_finds_what_a_scan_finds_and_gives_its_memory_back() {
        type Condition = fn([u8; 2]) -> bool;
        let conditions: [(&str, Condition); 6] = [
            ("a=1", |[a, _]| a == b'1'),
            ("a=(1,2) b=1", |[a, b]| a != b'0' && b == b'1'),
            ("a=2 b=", |[a, b]| a == b'2' && b == b'0'),
            ("b!= a=2", |[a, b]| a == b'2' && b != b'0'),
            ("a=1 b!=2", |[a, b]| a == b'1' && b != b'2'),
            ("a=1 b!=(1,2) c=", |[a, b]| a == b'1' && b == b'0'),
        ];
        let (mut rng, mut index) = (Rng::new(1), LabelIndex::default());
        let mut plain = [*b"00"; 1_000];
        for _ in 0..10 {
            for _ in 0..500 {
                let at = rng.below(1_000) as usize;
                plain[at] = [(); 2].map(|()| b'0' + rng.below(3) as u8);
                let labels = b"ab".chunks(1).zip(plain[at].chunks(1));
                index.put(&at.to_be_bytes()[..].into(), &mut labels.filter(|it| it.1 != b"0"));
            }
            for (text, holds) in conditions {
                let words = Vec::from_iter(text.split(' ').map(str::as_bytes));
                let filter = LabelFilter::parse(&words).unwrap();
                let found = index.find(&filter, &mut Budget::unlimited()).unwrap();
                let mut found = Vec::from_iter(found);
                found.sort_unstable();
                let expected = (0..plain.len()).filter(|at| holds(plain[*at]));
                assert_eq!(found, Vec::from_iter(expected.map(usize::to_be_bytes)), "{text}");
            }
        }
        (0..plain.len()).for_each(|at| index.remove(&at.to_be_bytes()[..].into()));
        assert_eq!(index.memory(), LabelIndex::default().memory());
    }
}
