//! The scorers of Redis. A score is the sum of the scores of the parts that match, each times its
//! `$weight`; with `f` the frequency of a term, `n` its documents among `N`, and `k` = 1.2:
//!
//! | scorer | a term | the sum |
//! |---|---|---|
//! | TFIDF | `f · idf`, with `idf = ⌊log₂(1 + (N + 1) / n)⌋` | ÷ highest frequency ÷ slop |
//! | TFIDF.DOCNORM | the same | ÷ length ÷ slop |
//! | BM25 | `idf · f / (f + k (1 + mean length) / 2)` | ÷ slop |
//! | BM25STD | `ln(1 + (N - n + ½) / (n + ½)) · f (k + 1) / (f + k (1 + length / mean) / 2)` | |
//! | DISMAX | `f`, and a union takes the greatest | |
//!
//! All but DISMAX multiply by the document's own score. The formulas are those of Redis's manual
//! and of its EXPLAINSCORE. Where Redis divides by a length of 0, the divisor here is 1.
//! `Options` has the variants of BM25STD.

use roaring::RoaringBitmap;

use super::contents::Index;
use super::cursor::{Condition, Node, Positions};
use super::options::{Normalization, Options, Scorer};
use super::table::{Norms, RECORD_WORK};
use super::words::unpack;
use crate::shared::DocumentId;
use crate::{Budget, Error};

/// BM25's `k₁`. Redis keeps it in 32 bits, and clients' tests compare all digits of a score.
const K1: f64 = 1.2_f32 as f64;

/// BM25's `b`.
const B: f64 = 0.5;

/// The `b` of BM25STD in Redis 8.
const B_OF_REDIS_8: f64 = 0.75;

/// The statistics of an index, for one scorer.
pub struct Scoring<'a> {
    index: &'a Index,
    pub scorer: Scorer,
    pub mean_len: f64,
    pub b: f64,
    counts_tags: bool,
}

/// The score of each document of a set, in the set's order. All of them match `root`.
pub fn scores(
    index: &Index,
    scorer: Scorer,
    options: &Options,
    root: &mut Node<'_>,
    set: &RoaringBitmap,
    budget: &mut Budget<'_>,
) -> Result<Vec<f64>, Error> {
    budget.hold(set.len() as usize * size_of::<f64>())?;
    let (scoring, payload) = (Scoring::new(index, scorer, options), options.payload.as_deref());
    let mut has_words = false;
    let reads_terms = !matches!(scorer, Scorer::DocScore | Scorer::Hamming);
    if reads_terms || options.keeps_terms {
        root.load(set, budget)?;
        root.for_each_cursor(&mut |cursor| {
            let factor = if scoring.counts_tags || cursor.has_words() { 1.0 } else { 0.0 };
            let idfs = cursor
                .terms
                .iter()
                .map(|it| factor * scoring.idf(cursor.group_count.unwrap_or(it.document_count())));
            cursor.idfs = budget.collect(idfs)?;
            has_words |= cursor.has_words();
            Ok(())
        })?;
    }
    let has_slop =
        has_words && matches!(scorer, Scorer::TfIdf | Scorer::TfIdfDocNorm | Scorer::Bm25);
    let (mut scores, mut positions) = (budget.list(set.len() as usize)?, Positions::default());
    // Most queries are filters. Their sum is the same for all, unless it depends on the length.
    let (is_uniform, mut known_sum) = (root.is_uniform() && scorer != Scorer::Bm25Std, None);
    let work = if is_uniform { 1 } else { root.size() };
    for id in set {
        let norms = index.norms.get(id as usize).copied().unwrap_or_default();
        let sum = match known_sum {
            _ if !reads_terms => 0.0,
            Some(sum) if is_uniform => sum,
            _ => *known_sum.insert(scoring.node(root, id, true, norms, budget)?.unwrap_or(0.0)),
        };
        let own = f64::from(norms.score);
        let mut score = match scorer {
            Scorer::TfIdf => own * sum / f64::from(norms.frequency_max.max(1)),
            Scorer::TfIdfDocNorm => own * sum / f64::from(norms.len.max(1)),
            Scorer::Bm25 | Scorer::Bm25Std => own * sum,
            Scorer::DisMax => sum,
            Scorer::DocScore => own,
            Scorer::Hamming => {
                budget
                    .spend(RECORD_WORK + payload.map_or(0, |payload| payload.len() as u64 / 16))?;
                hamming(payload, index.document(id).payload().as_deref())
            }
        };
        if has_slop && let Some(parts) = outermost_parts(root) {
            positions.read(parts, id, budget)?;
            score /= positions.slop() as f64;
        }
        budget.spend(work)?;
        // Nested weights can overflow, and infinity times 0 is NaN, which has no rank.
        scores.push(if score.is_nan() { 0.0 } else { score + 0.0 });
    }
    if let Normalization::Tanh(factor) = options.normalization {
        scores.iter_mut().for_each(|score| *score = libm::tanh(*score / factor));
    }
    Ok(scores)
}

pub fn outermost_parts<'n, 'a>(node: &'n mut Node<'a>) -> Option<&'n mut [Node<'a>]> {
    match node {
        Node::All(_, parts) | Node::Any(parts) => Some(parts),
        Node::Optional(part) | Node::Weighted(_, part) => outermost_parts(part),
        Node::Filter(..) | Node::Terms(_) => None,
    }
}

fn hamming(wanted: Option<&[u8]>, own: Option<&[u8]>) -> f64 {
    match wanted.zip(own) {
        Some((wanted, own)) if wanted.len() == own.len() && !own.is_empty() => {
            let bits = wanted.iter().zip(own).map(|(a, b)| u64::from((a ^ b).count_ones()));
            1.0 / (1 + bits.sum::<u64>()) as f64
        }
        _ => 0.0,
    }
}

impl<'a> Scoring<'a> {
    pub fn new(index: &'a Index, scorer: Scorer, options: &Options) -> Scoring<'a> {
        let mean_len = index.total_len as f64 / index.documents.len().max(1) as f64;
        let is_redis_8 = options.scores_as_redis_8 && scorer == Scorer::Bm25Std;
        let b = if is_redis_8 { B_OF_REDIS_8 } else { B };
        Scoring { index, scorer, mean_len, b, counts_tags: !is_redis_8 }
    }

    /// The score of a part in a document; `None` if it does not match. `is_certain` says that it
    /// does, which saves a search in its set.
    pub fn node(
        &self,
        node: &mut Node<'_>,
        id: DocumentId,
        is_certain: bool,
        norms: Norms,
        budget: &mut Budget<'_>,
    ) -> Result<Option<f64>, Error> {
        let mut total = None;
        let mut add = |score: Option<f64>, is_union: bool| {
            total = match total.zip(score) {
                Some((a, b)) if is_union && self.scorer == Scorer::DisMax => Some(f64::max(a, b)),
                Some((a, b)) => Some(a + b),
                None => total.or(score),
            };
        };
        match node {
            Node::Filter(set, _) | Node::All(set, _) if !is_certain && !set.contains(id) => {}
            Node::Filter(_, condition) => add(Some(self.condition(*condition, norms)), false),
            Node::Terms(cursor) => {
                let range = cursor.seek(id);
                for posting in cursor.postings(range) {
                    budget.spend(1 + posting.occurrences.len() as u64 / 4)?;
                    let frequency = self.frequency(posting.occurrences);
                    add(
                        Some(self.term(cursor.idfs[posting.term as usize], frequency, norms)),
                        true,
                    );
                }
            }
            Node::All(_, parts) => {
                for part in parts {
                    add(self.node(part, id, true, norms, budget)?, false);
                }
            }
            Node::Any(parts) => {
                for part in parts {
                    add(self.node(part, id, false, norms, budget)?, true);
                }
            }
            Node::Optional(part) => {
                add(self.node(part, id, false, norms, budget)?.or(Some(0.0)), false)
            }
            Node::Weighted(weight, part) => {
                add(self.node(part, id, is_certain, norms, budget)?.map(|it| *weight * it), false);
            }
        }
        Ok(total)
    }

    fn condition(&self, condition: Condition, norms: Norms) -> f64 {
        match condition {
            Condition::Unscored => 0.0,
            Condition::Range if self.scorer == Scorer::Bm25Std => 0.0,
            Condition::Range | Condition::Wildcard => self.term(1.0, 1.0, norms),
            Condition::Tag(_) if !self.counts_tags => 0.0,
            Condition::Tag(count) => self.term(self.idf(count), 1.0, norms),
        }
    }

    /// The weighted occurrences in all fields, also in those that the query does not name. A tag
    /// counts once.
    pub fn frequency(&self, occurrences: &[u8]) -> f64 {
        if self.index.definition.no_frequencies || occurrences.is_empty() {
            return 1.0;
        }
        let weight = |(_, ordinal): (u32, u8)| self.index.words.weights[usize::from(ordinal)];
        unpack(occurrences).map(weight).fold(0, u32::saturating_add).into()
    }

    fn idf(&self, count: usize) -> f64 {
        let all = self.index.documents.len();
        match self.scorer {
            // Redis has the argument of the logarithm in 32 bits.
            Scorer::Bm25Std => {
                libm::log((1.0 + ((all - count) as f32 + 0.5) / (count as f32 + 0.5)).into())
            }
            _ => (1 + (all + 1) / count).ilog2().into(),
        }
    }

    pub fn term(&self, idf: f64, frequency: f64, norms: Norms) -> f64 {
        let saturation = |len: f64| frequency + K1 * (1.0 - self.b + self.b * len);
        match self.scorer {
            Scorer::Bm25 => idf * frequency / saturation(self.mean_len),
            Scorer::Bm25Std => {
                // In an index without words every document has the mean length.
                let len =
                    if self.mean_len > 0.0 { f64::from(norms.len) / self.mean_len } else { 1.0 };
                idf * frequency * (K1 + 1.0) / saturation(len)
            }
            Scorer::DisMax => frequency,
            _ => idf * frequency,
        }
    }
}
