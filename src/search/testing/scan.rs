//! The answer to a query by a look at every document. It shares with the index only the reading of
//! values, the tokenizer, the stemmer and the distance functions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use nodesync_base::types::glob::Glob;
use nodesync_base::types::{Record, UnixTime};
use nodesync_base::values::geo::Point;

use crate::Budget;
use crate::document::{Document, Values};
use crate::index::{Options, Scorer};
use crate::query::{Pattern, Query, TextFields};
use crate::schema::{Definition, FieldId, FieldKind};
use crate::text::tokens;
use crate::vector::Vector;

/// The documents that an index must hold, in the order of their keys.
pub struct Scan<'a> {
    definition: &'a Definition,
    pub documents: Vec<Scanned<'a>>,
    /// For each field, the keys that do not fit it.
    pub misfits: Vec<Vec<&'a [u8]>>,
    /// The number of documents with each word or stem, and with each tag of a field.
    term_counts: BTreeMap<Term, usize>,
    tag_counts: BTreeMap<(FieldId, Vec<u8>), usize>,
    mean_len: f64,
}

/// A word, or a stem after `true`.
type Term = (bool, Vec<u8>);

pub struct Scanned<'a> {
    pub document: Document<'a>,
    values: Vec<Values<'a>>,
    pub tags: BTreeSet<(FieldId, Vec<u8>)>,
    terms: BTreeMap<Term, Vec<Occurrence>>,
    len: f64,
}

struct Occurrence {
    position: u32,
    ordinal: u8,
    weight: f64,
}

/// What a part of a query has found in a document.
#[derive(Default)]
struct Found {
    score: f64,
    /// The positions of its words; of an intersection or a union, those of each part.
    parts: Vec<Vec<u32>>,
}

impl<'a> Scanned<'a> {
    fn of(document: Document<'a>, values: Vec<Values<'a>>, definition: &Definition) -> Scanned<'a> {
        let (mut tags, mut terms) = (BTreeSet::new(), BTreeMap::<_, Vec<_>>::new());
        let (mut position, mut len) = (0, 0.0);
        for (id, field) in definition.fields.iter().enumerate() {
            if let FieldKind::Tag(options) = field.kind {
                let own = values[id]
                    .tags(options, field.indexes_empty, &mut Budget::unlimited())
                    .unwrap();
                tags.extend(own.into_iter().map(|tag| (id, tag.into_owned())));
            }
            let Some(options) = field.text() else { continue };
            let mut add = |term, position| {
                let (ordinal, weight) = (options.ordinal, options.weight.floor().max(1.0));
                terms.entry(term).or_default().push(Occurrence { position, ordinal, weight });
                weight
            };
            for (number, string) in values[id].strings().iter().enumerate() {
                position += 99 * u32::from(number > 0);
                if string.is_empty() && field.indexes_empty {
                    add((false, Vec::new()), position);
                }
                for token in tokens(string, false).filter(|it| !definition.is_stop_word(&it.word)) {
                    let stem = document.language().stem(&token.word);
                    if options.is_stemmed && token.word.len() >= 4 && stem != token.word {
                        add((true, stem.to_vec()), position);
                    }
                    len += add((false, token.word.to_vec()), position);
                    position += 1;
                }
            }
        }
        Scanned { document, values, tags, terms, len }
    }

    fn frequency_max(&self) -> f64 {
        let words = self.terms.iter().filter(|(term, _)| !term.1.is_empty());
        words.map(|(_, occurrences)| frequency(occurrences)).fold(1.0, f64::max)
    }
}

impl<'a> Scan<'a> {
    /// The documents among the latest records of some keys.
    pub fn of(
        definition: &'a Definition,
        records: impl IntoIterator<Item = &'a Record>,
        time: UnixTime,
    ) -> Scan<'a> {
        let mut records: Vec<_> = records.into_iter().collect();
        records.retain(|record| record.is_live(time) && definition.covers(record.key()));
        records.sort_by_key(|record| record.key());
        let (mut documents, mut misfits) = (Vec::new(), vec![Vec::new(); definition.fields.len()]);
        for document in records.into_iter().filter_map(|it| Document::of(it, time, definition)) {
            let passes = definition.filter.as_ref().is_none_or(|filter| {
                let name = |at: usize| &filter.properties()[at];
                let property = |at| document.datum(name(at), 1, &mut Budget::unlimited()).unwrap();
                filter.accepts(&property, &mut Budget::unlimited()) == Ok(true)
            });
            match document.values(&mut Budget::unlimited()).unwrap() {
                _ if !passes => {}
                Ok(values) => documents.push(Scanned::of(document, values, definition)),
                Err(misfit) => misfits[misfit.field].push(document.key()),
            }
        }
        let (mut term_counts, mut tag_counts) = (BTreeMap::new(), BTreeMap::new());
        for it in &documents {
            it.terms.keys().for_each(|term| *term_counts.entry(term.clone()).or_default() += 1);
            it.tags.iter().for_each(|tag| *tag_counts.entry(tag.clone()).or_default() += 1);
        }
        let mean_len = documents.iter().map(|it| it.len).sum::<f64>() / documents.len() as f64;
        Scan { definition, documents, misfits, term_counts, tag_counts, mean_len }
    }

    pub fn term_count(&self) -> usize {
        self.term_counts.len()
    }

    /// The matches among the visible keys, with their scores, in the order of their keys.
    pub fn find(
        &self,
        query: &Query,
        options: &Options,
        is_visible: &dyn Fn(&[u8]) -> bool,
    ) -> Vec<(&Scanned<'a>, f64)> {
        let is_named =
            |key: &[u8]| options.in_keys.as_ref().is_none_or(|it| it.iter().any(|it| it == key));
        let filter = match query {
            Query::Knn(knn) if knn.filter == Query::All => &Query::Not(Box::new(Query::Nothing)),
            Query::Knn(knn) => &knn.filter,
            _ => query,
        };
        let mut matches = Vec::new();
        for scanned in &self.documents {
            let (key, look) = (scanned.document.key(), Look { scan: self, scanned, options });
            if is_visible(key) && is_named(key) {
                matches.extend(look.at(filter).map(|found| (scanned, look.final_score(&found))));
            }
        }
        if let Query::Knn(knn) = query {
            let distance = |it: &Scanned<'_>| self.nearest(it, knn.field, &knn.vector);
            matches.retain(|it| distance(it.0).is_some());
            matches.sort_by(|a, b| distance(a.0).partial_cmp(&distance(b.0)).unwrap());
            matches.truncate(knn.k);
            matches.sort_by_key(|it| it.0.document.key());
        }
        matches
    }

    /// The distance that a query yields for a match under a name.
    pub fn distance(&self, scanned: &Scanned<'_>, query: &Query, name: &Bytes) -> Option<f64> {
        match query {
            Query::Knn(knn) if knn.distance_name == name => {
                self.nearest(scanned, knn.field, &knn.vector)
            }
            Query::VectorRange(range) if range.distance_name.as_ref() == Some(name) => {
                self.nearest(scanned, range.field, &range.vector).filter(|it| *it <= range.radius)
            }
            _ => query.children().iter().find_map(|part| self.distance(scanned, part, name)),
        }
    }

    fn nearest(&self, scanned: &Scanned<'_>, field: FieldId, blob: &[u8]) -> Option<f64> {
        let FieldKind::Vector(options) = &self.definition.fields[field].kind else { panic!() };
        let wanted = Vector::from_blob(options, blob).unwrap();
        let vectors = scanned.values[field].vectors().iter();
        vectors.map(|vector| vector.distance(&wanted, options)).reduce(f64::min)
    }
}

/// One query's look at one document.
struct Look<'a> {
    scan: &'a Scan<'a>,
    scanned: &'a Scanned<'a>,
    options: &'a Options,
}

impl Look<'_> {
    fn at(&self, query: &Query) -> Option<Found> {
        let values = &self.scanned.values;
        let plain = |is_match: bool, score| is_match.then(|| Found { score, parts: Vec::new() });
        let one = self.term_score(None, 1.0);
        let range = if self.options.scorer == Some(Scorer::Bm25Std) { 0.0 } else { one };
        match query {
            Query::All => plain(true, one),
            Query::Nothing | Query::Knn(_) => None,
            Query::And(parts) => self.intersection(parts, None, false),
            Query::Near { parts, slop, in_order } => self.intersection(parts, *slop, *in_order),
            Query::Or(parts) => self.union(parts.iter().filter_map(|part| self.at(part))),
            Query::Not(part) => plain(self.at(part).is_none(), 0.0),
            Query::Optional(part) => Some(self.at(part).unwrap_or_default()),
            Query::Weighted(weight, part) => {
                self.at(part).map(|found| Found { score: weight * found.score, ..found })
            }
            Query::Text(fields, pattern) => self.text(*fields, pattern),
            Query::Phrase(fields, words) => {
                let each = words.iter().map(|word| self.term(&(false, word.to_vec()), *fields));
                near(each.collect::<Option<_>>()?, Some(0), true)
            }
            Query::Literal(literal) => {
                let has_words = |string: &[u8]| {
                    let own: Vec<Bytes> =
                        tokens(string, false).map(|it| it.word.to_vec().into()).collect();
                    own.windows(literal.words.len()).any(|window| window == literal.words)
                };
                let is_match =
                    self.scan.definition.fields.iter().zip(values).any(|(field, own)| {
                        field.text().is_some_and(|it| literal.fields.contains(it.ordinal))
                            && own.strings().iter().any(|string| has_words(string))
                    });
                self.at(&literal.candidates).filter(|_| is_match)
            }
            Query::Tags(field, patterns) => self.union(patterns.iter().flat_map(|pattern| {
                let own = self.scanned.tags.iter();
                let matched = own.filter(|(id, tag)| id == field && fits(pattern, tag));
                matched.filter_map(|tag| {
                    plain(true, self.term_score(Some(self.scan.tag_counts[tag]), 1.0))
                })
            })),
            Query::Numeric(field, wanted) => {
                plain(values[*field].numbers().iter().any(|it| wanted.contains(it.get())), range)
            }
            Query::Geo(field, circle) => {
                let mut places = values[*field].numbers().iter().map(|it| Point::of_score(*it));
                let metres = circle.radius * circle.unit.metres();
                plain(places.any(|place| circle.centre.distance(place) <= metres), range)
            }
            Query::Shape(..) => unreachable!("shapes have a scan of their own"),
            Query::Missing(field) => plain(values[*field] == Values::Missing, 0.0),
            Query::VectorRange(it) => {
                plain(self.scan.nearest(self.scanned, it.field, &it.vector)? <= it.radius, 0.0)
            }
        }
    }

    fn intersection(&self, parts: &[Query], slop: Option<u32>, in_order: bool) -> Option<Found> {
        let each = parts.iter().map(|part| self.at(part)).collect::<Option<_>>()?;
        near(each, slop.or(self.options.slop), in_order || self.options.in_order)
    }

    fn union(&self, each: impl Iterator<Item = Found>) -> Option<Found> {
        let each: Vec<_> = each.collect();
        let is_max = self.options.scorer == Some(Scorer::DisMax);
        let score =
            each.iter().map(|it| it.score).reduce(|a, b| if is_max { a.max(b) } else { a + b })?;
        Some(Found { score, parts: positions_of(&each) })
    }

    fn text(&self, fields: TextFields, pattern: &Pattern) -> Option<Found> {
        let own = self.scanned.terms.keys().filter(|term| !term.0 && fits(pattern, &term.1));
        let mut each: Vec<_> = own.filter_map(|term| self.term(term, fields)).collect();
        if let (Pattern::Word(word), false) = (pattern, self.options.is_verbatim) {
            let definition = self.scan.definition;
            let stem = self.options.language.unwrap_or(definition.language).stem(word).to_vec();
            each.extend(self.term(&(true, stem.clone()), fields));
            if stem != *word {
                let texts = definition.fields.iter().filter_map(|field| field.text());
                let stemmed: u128 = texts.map(|it| u128::from(it.is_stemmed) << it.ordinal).sum();
                each.extend(self.term(&(false, stem), TextFields(fields.0 & stemmed)));
            }
        }
        self.union(each.into_iter()).map(|it| Found { parts: vec![it.parts.concat()], ..it })
    }

    fn term(&self, term: &Term, fields: TextFields) -> Option<Found> {
        let occurrences = self.scanned.terms.get(term)?;
        let wanted = occurrences.iter().filter(|it| fields.contains(it.ordinal));
        let positions: Vec<_> = wanted.map(|it| it.position).collect();
        let score = self.term_score(Some(self.scan.term_counts[term]), frequency(occurrences));
        (!positions.is_empty()).then(|| Found { score, parts: vec![positions] })
    }

    /// `count` is the number of documents with the term; a condition has none.
    fn term_score(&self, count: Option<usize>, f: f64) -> f64 {
        let (all, mean, k) = (self.scan.documents.len() as f64, self.scan.mean_len, 1.2);
        let idf = count.map_or(1.0, |n| (1.0 + (all + 1.0) / n as f64).log2().floor());
        match self.options.scorer {
            Some(Scorer::DisMax) => f,
            Some(Scorer::Bm25) => idf * f / (f + k * (1.0 + mean) / 2.0),
            Some(Scorer::Bm25Std) => {
                let idf = count.map_or(1.0, |n| ((all + 1.0) / (n as f64 + 0.5)).ln());
                let len = if mean > 0.0 { self.scanned.len / mean } else { 1.0 };
                idf * f * (k + 1.0) / (f + k * (1.0 + len) / 2.0)
            }
            _ => idf * f,
        }
    }

    fn final_score(&self, found: &Found) -> f64 {
        let least = |pair: &[Vec<u32>]| {
            let all = pair[0].iter().flat_map(|a| pair[1].iter().map(|b| a.abs_diff(*b)));
            f64::from(all.min().unwrap()).powi(2)
        };
        let slop = found.parts.windows(2).map(least).sum::<f64>().sqrt().floor().max(1.0);
        let own = f64::from(self.scanned.document.score());
        match self.options.scorer {
            None | Some(Scorer::Hamming) => 0.0,
            Some(Scorer::TfIdf) => own * found.score / self.scanned.frequency_max() / slop,
            Some(Scorer::TfIdfDocNorm) => own * found.score / self.scanned.len.max(1.0) / slop,
            Some(Scorer::Bm25) => own * found.score / slop,
            Some(Scorer::Bm25Std) => own * found.score,
            Some(Scorer::DisMax) => found.score,
            Some(Scorer::DocScore) => own,
        }
    }
}

fn frequency(occurrences: &[Occurrence]) -> f64 {
    occurrences.iter().map(|it| it.weight).sum()
}

fn positions_of(each: &[Found]) -> Vec<Vec<u32>> {
    each.iter().map(|found| found.parts.concat()).filter(|it| !it.is_empty()).collect()
}

/// The intersection, if some choice of one position for each part is near enough.
fn near(each: Vec<Found>, slop: Option<u32>, in_order: bool) -> Option<Found> {
    let (parts, mut choices) = (positions_of(&each), vec![Vec::new()]);
    for positions in parts.iter().filter(|_| slop.is_some() || in_order) {
        let longer = |choice| positions.iter().map(move |it| [choice, &[*it][..]].concat());
        choices = choices.iter().map(Vec::as_slice).flat_map(longer).collect();
    }
    let is_near = |choice: &Vec<u32>| {
        let span = choice.iter().max().unwrap_or(&0) - choice.iter().min().unwrap_or(&0);
        let between = (span + 1).saturating_sub(choice.len().max(1) as u32);
        slop.is_none_or(|slop| between <= slop) && (!in_order || choice.is_sorted_by(|a, b| a < b))
    };
    let score = each.iter().map(|found| found.score).sum();
    choices.iter().any(is_near).then_some(Found { score, parts })
}

fn fits(pattern: &Pattern, term: &[u8]) -> bool {
    match pattern {
        Pattern::Word(word) => word == term,
        Pattern::Expanded(_) => unreachable!("no sample has synonyms or sounds"),
        _ if term.is_empty() => false,
        Pattern::Prefix(prefix) => term.starts_with(prefix),
        Pattern::Suffix(suffix) => term.ends_with(suffix),
        Pattern::Infix(infix) => term.windows(infix.len()).any(|part| part == infix),
        Pattern::Wildcard(glob) => Glob::new(glob).matches(term),
        Pattern::Fuzzy(word, edits) => {
            let [a, b] = [word, term].map(|it| Vec::from_iter(String::from_utf8_lossy(it).chars()));
            is_within(&a, &b, *edits)
        }
    }
}

fn is_within(a: &[char], b: &[char], edits: u8) -> bool {
    let ([x, after_x @ ..], [y, after_y @ ..]) = (a, b) else {
        return a.len() + b.len() <= edits.into();
    };
    if x == y {
        return is_within(after_x, after_y, edits);
    }
    let edited = [(after_x, b), (a, after_y), (after_x, after_y)];
    edits > 0 && edited.into_iter().any(|(a, b)| is_within(a, b, edits - 1))
}
