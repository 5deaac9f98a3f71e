//! The questions that an index answers: a query, the tags of a field, and its statistics.

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, Malformed, Reader};
use nodesync_base::types::groups::SlotSet;
use roaring::RoaringBitmap;

use super::contents::Index;
use super::cursor::{Condition, Node};
use super::evaluation::{Evaluation, Within, Yielding};
use super::matches::{Matches, Order};
use super::options::{KeyScope, Options};
use super::profiling::describe;
use super::scores::scores;
use super::table::RECORD_WORK;
use crate::query::{Knn, Query};
use crate::schema::FieldId;
use crate::shared::Union;
use crate::vector::Neighbour;
use crate::{Budget, Error};

/// The figures of FT.INFO. All but the bytes are the same on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The documents in the scope's slots.
    pub documents: usize,
    /// The different words and stems.
    pub terms: usize,
    /// The words, stems, tags, numbers and vectors, each counted once for each document.
    pub records: usize,
    /// For each field, the keys in the scope's slots that are left out because of it.
    pub misfits: Vec<Misfits>,
    /// The memory of the table of documents.
    pub table_bytes: usize,
    /// The memory of the vectors and their graphs.
    pub vector_bytes: usize,
    /// All other memory.
    pub inverted_bytes: usize,
}

/// The keys that do not fit one field of the schema.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Misfits {
    /// Their number.
    pub count: usize,
    /// The lowest of them that the scope may read, with the reason.
    pub first: Option<(Bytes, Error)>,
}

impl Misfits {
    /// Adds those of another field or group. The lowest key stays, so the order does not matter.
    pub fn add(&mut self, other: &Misfits) {
        self.count = self.count.saturating_add(other.count);
        let firsts = [self.first.take(), other.first.clone()].into_iter().flatten();
        self.first = firsts.min_by(|a, b| a.0.cmp(&b.0));
    }
}

impl ByteForm for Misfits {
    fn put(&self, out: &mut Vec<u8>) {
        let first = self.first.as_ref().map(|(key, reason)| (key.clone(), reason.to_string()));
        (self.count as u64, first).put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Misfits, Malformed> {
        let (count, first) = <(u64, Option<(Bytes, String)>)>::take(reader)?;
        let first = first.map(|(key, reason)| (key, Error::new(reason)));
        Ok(Misfits { count: usize::try_from(count).unwrap_or(usize::MAX), first })
    }
}

impl Index {
    /// The documents in a scope that match a query.
    ///
    /// # Errors
    /// The budget has ended.
    pub fn find(
        &self,
        query: &Query,
        options: &Options,
        scope: &KeyScope<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<Matches<'_>, Error> {
        self.find_within(query, options, scope, None, budget)
    }

    /// The matches among the documents with these numbers, or among all.
    ///
    /// # Errors
    /// The budget has ended.
    pub fn find_within(
        &self,
        query: &Query,
        options: &Options,
        scope: &KeyScope<'_>,
        within: Option<&RoaringBitmap>,
        budget: &mut Budget<'_>,
    ) -> Result<Matches<'_>, Error> {
        let (knn, filter) = match query {
            Query::Knn(knn) => (Some(knn), &knn.filter),
            _ => (None, query),
        };
        let mut named =
            options.in_keys.as_ref().map(|keys| self.with_keys(keys, budget)).transpose()?;
        if within.is_some() {
            let existing = self.documents.select(within);
            named = Some(if let Some(named) = named { named & existing } else { existing });
        }
        let mark = budget.mark();
        let mut evaluation =
            Evaluation { index: self, options, log: scope.log, budget, yielding: Vec::new() };
        let (set, mut root) = evaluation.evaluate(filter, named.as_ref())?;
        let set = self.in_scope(set, scope, evaluation.budget)?;
        let mut matches = Matches {
            index: self,
            set,
            scores: Vec::new(),
            distances: Vec::new(),
            root: None,
            shorter_keys_first: options.shorter_keys_first,
        };
        if let Some(knn) = knn {
            keep_nearest(&mut matches, knn, &mut evaluation)?;
            if let Some(mark) = mark
                && let Some(entry) = describe(query, &root, matches.set.len())
            {
                evaluation.budget.add_iterator(mark, entry)?;
            }
            if *filter == Query::All {
                // Here `*` is only the absence of a filter, and Redis gives it no score.
                root = Node::Filter(RoaringBitmap::new(), Condition::Unscored);
            }
        }
        for Yielding { range, mut hits, candidates } in std::mem::take(&mut evaluation.yielding) {
            // A match of another branch of a union may be within the radius too.
            let unseen = candidates.map(|candidates| &matches.set - candidates);
            if let Some(unseen) = unseen.filter(|unseen| !unseen.is_empty()) {
                let more = evaluation.hits_in(range, Some(&unseen))?;
                hits = evaluation.budget.concat(vec![hits, more])?;
            }
            add_distances(&mut matches, range.distance_name.clone().unwrap_or_default(), hits);
        }
        budget.lap("Index", matches.count());
        if let Some(scorer) = options.scorer {
            matches.scores = scores(self, scorer, options, &mut root, &matches.set, budget)?;
            budget.lap("Scorer", matches.count());
        } else if options.keeps_terms {
            root.load(&matches.set, budget)?;
        }
        matches.root = options.keeps_terms.then_some(root);
        Ok(matches)
    }

    /// The numbers of the first `count` keys from this one on, and the key after them.
    pub fn key_range(&self, from: &[u8], count: usize) -> (RoaringBitmap, Option<&[u8]>) {
        let (mut ids, mut range) = (self.table.starting_at(from), Union::default());
        ids.by_ref().take(count).for_each(|id| range.add(id));
        (range.finish(), ids.next().map(|id| self.table.record(id).key()))
    }

    /// The tags of a field that a document in the scope has, in ascending order.
    ///
    /// # Errors
    /// The budget has ended.
    pub fn tag_values(
        &self,
        field: FieldId,
        scope: &KeyScope<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Bytes>, Error> {
        let visible = self.in_scope(self.documents.to_bitmap(), scope, budget)?;
        let mut tags = Vec::new();
        for (tag, set) in self.fields[field].tags.iter() {
            let passed = set.iter().take_while(|id| !visible.contains(*id)).count();
            budget.spend(5 + passed as u64)?;
            if passed < set.len() {
                budget.allocate(&mut tags, 1)?;
                tags.push(budget.copy(tag)?);
                budget.hold(size_of::<Bytes>() + tag.len())?;
            }
        }
        Ok(tags)
    }

    /// Its figures.
    ///
    /// # Errors
    /// The budget has ended.
    pub fn statistics(
        &self,
        scope: &KeyScope<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<Statistics, Error> {
        let foreign = self.outside_of(scope.slots, budget)?;
        let mut misfits = Vec::new();
        for field in &self.fields {
            budget.spend(10 + field.misfits.len() as u64 / 4)?;
            let own = field.misfits.to_bitmap() - &foreign;
            let count = own.len() as usize;
            let readable = self.in_scope(own, &KeyScope { slots: None, ..*scope }, budget)?;
            let mut first = None;
            if let Some(id) = self.table.first_by_key(&readable, 1, budget)?.pop() {
                // The values of a document may exceed the limit of a query.
                let (document, unlimited) = (self.document(id), &mut Budget::unlimited());
                let misfit = budget.lend(unlimited, |budget| document.values(budget))?.err();
                first = misfit.map(|it| (Bytes::copy_from_slice(document.key()), it.reason));
            }
            misfits.push(Misfits { count, first });
        }
        let vectors = self.fields.iter().filter_map(|field| field.vectors.as_ref());
        let vector_bytes = vectors.map(|vectors| vectors.memory()).sum();
        let table_bytes = self.table.memory() + self.norms.memory();
        let value_count: usize = self.fields.iter().map(|field| field.value_count()).sum();
        Ok(Statistics {
            documents: self.documents.len() - self.documents.select(Some(&foreign)).len() as usize,
            terms: self.words.words.len() + self.words.stems.len(),
            records: self.words.posting_count + value_count,
            misfits,
            table_bytes,
            vector_bytes,
            inverted_bytes: self.memory() - table_bytes - vector_bytes,
        })
    }

    fn with_keys(&self, keys: &[Bytes], budget: &mut Budget<'_>) -> Result<RoaringBitmap, Error> {
        let mut named = Union::default();
        for key in keys {
            budget.spend(50)?;
            if let Some(id) = self.table.id(key).filter(|id| self.documents.contains(*id)) {
                named.add(id);
            }
        }
        Ok(named.finish())
    }

    pub(super) fn in_scope(
        &self,
        set: RoaringBitmap,
        scope: &KeyScope<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<RoaringBitmap, Error> {
        let set = set - self.outside_of(scope.slots, budget)?;
        let Some(may_read) = scope.may_read else { return Ok(set) };
        let mut readable = Union::default();
        for id in &set {
            budget.spend(2 * RECORD_WORK)?;
            if may_read(self.table.record(id).key()) {
                readable.add(id);
            }
        }
        Ok(readable.finish())
    }

    /// The keys of other slots. There are some only while slots move.
    fn outside_of(
        &self,
        slots: Option<&SlotSet>,
        budget: &mut Budget<'_>,
    ) -> Result<RoaringBitmap, Error> {
        let mut outside = Union::default();
        for (range, _) in slots.iter().flat_map(|slots| slots.runs()).filter(|(_, is_in)| !is_in) {
            budget
                .spend(20 + self.table.in_slots(range).map(|id| outside.add(id)).count() as u64)?;
        }
        Ok(outside.finish())
    }
}

/// Keeps the `k` matches that are nearest to the vector. Of equally near ones the lowest keys stay.
fn keep_nearest(
    matches: &mut Matches<'_>,
    knn: &Knn,
    evaluation: &mut Evaluation<'_, '_, '_>,
) -> Result<(), Error> {
    let (vectors, vector) = evaluation.vectors(knn.field, &knn.vector)?;
    let is_everything = matches.count() == matches.index.documents.len();
    let filter: Within<'_> = (!is_everything).then_some(&matches.set);
    let hits = vectors.nearest(&vector, knn.k, filter, knn.ef_runtime, evaluation.budget)?;
    let mut nearest = Union::default();
    hits.iter().for_each(|hit| nearest.add(hit.document));
    matches.set = nearest.finish();
    add_distances(matches, knn.distance_name.clone(), hits);
    if matches.count() > knn.k {
        let order = Order::Distance { name: knn.distance_name.clone(), is_descending: false };
        let first = matches.first_ids(knn.k, &order, evaluation.budget)?;
        matches.set = first.into_iter().collect();
    }
    Ok(())
}

fn add_distances(matches: &mut Matches<'_>, name: Bytes, mut hits: Vec<Neighbour>) {
    hits.sort_unstable_by_key(|hit| hit.document);
    matches.distances.push((name, hits));
}
