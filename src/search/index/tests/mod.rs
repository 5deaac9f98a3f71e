//! An index against a scan of its documents. The store's tests use the same generator and check.
//!
//! | file | holds |
//! |---|---|
//! | `sample` | random documents and queries |
//! | `scan` | the answers without an index |
//! | `cases` | single cases, and scores as Redis has answered them |
//! | `cache` | an index that comes out of a file |

mod cache;
mod cases;
pub mod sample;
mod scan;

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::rng::Rng;
use crate::search::schema::Source;
use crate::search::{Budget, Query};
use crate::types::groups::{SlotRange, SlotSet, key_slot};
use crate::types::{Record, UnixTime, Version};
use scan::Scan;

/// Lets keys and fields expire.
fn advance(index: &mut Index, time: UnixTime) {
    while let Some(record) = index.due(time).cloned() {
        index.put(record, time);
    }
}

/// Checks an index of [`sample::definition`] against the latest records of all keys: its
/// statistics, its tags, and `query_count` random queries. Returns the number of matches.
pub fn check_against_scan<'a>(
    index: &'a Index,
    records: impl IntoIterator<Item = &'a Record>,
    time: UnixTime,
    rng: &mut Rng,
    query_count: usize,
) -> usize {
    let (scan, budget) = (Scan::of(index.definition(), records, time), &mut Budget::unlimited());
    let statistics = index.statistics(&KeyScope::default(), budget).unwrap();
    assert_eq!((statistics.documents, statistics.terms), (scan.documents.len(), scan.term_count()));
    for (misfits, keys) in statistics.misfits.iter().zip(&scan.misfits) {
        let first = misfits.first.as_ref().map(|(key, _)| &key[..]);
        assert_eq!((misfits.count, first), (keys.len(), keys.first().copied()));
    }
    // An index built anew, in another order, gives other numbers to the documents.
    let mut shuffled: Vec<_> = index.records().map(|record| (rng.bits(), record)).collect();
    shuffled.sort_by_key(|(draw, _)| *draw);
    let mut twin = Index::new(index.definition().clone());
    shuffled.into_iter().for_each(|(_, record)| twin.put(record.clone(), time));
    assert_eq!(twin.statistics(&KeyScope::default(), budget).unwrap().records, statistics.records);
    let check = |_| {
        let slots = rng.chance(1, 8).then(|| SlotSet::of(SlotRange { first: 4_000, last: 12_000 }));
        let may_read: Option<MayRead<'_>> = rng.chance(1, 8).then_some(&|key| key.len() % 2 == 1);
        check_query(
            [index, &twin],
            &scan,
            &KeyScope { slots: slots.as_ref(), may_read, log: 0 },
            rng,
        )
    };
    (0..query_count).map(check).sum()
}

fn check_query(
    indexes: [&Index; 2],
    scan: &Scan<'_>,
    scope: &KeyScope<'_>,
    rng: &mut Rng,
) -> usize {
    let is_visible = |key: &[u8]| {
        scope.slots.is_none_or(|slots| slots.get(key_slot(key)))
            && scope.may_read.is_none_or(|may_read| may_read(key))
    };
    let (query, options, budget) =
        (sample::query(rng), sample::options(rng), &mut Budget::unlimited());
    let (order, k) = (sample::order(rng, &query), sample::pick(rng, &[1, 3, 10, 150, usize::MAX]));
    let wanted = scan.find(&query, &options, &is_visible);
    let [own, twin] = indexes.map(|index| index.find(&query, &options, scope, budget).unwrap());
    let context = format!("{query:?} {options:?} {order:?} {k}");
    let mut all: Vec<_> = own.iter().collect();
    all.sort_by_key(Match::key);
    let keys = wanted.iter().map(|(scanned, _)| scanned.document.key());
    assert!(all.iter().map(Match::key).eq(keys) && own.count() == all.len(), "{context}");
    for (found, (scanned, score)) in all.iter().zip(&wanted) {
        let is_close = (found.score - score).abs() <= 1e-5 * score.abs();
        assert!(is_close, "{} for {score} in {context}", found.score);
        for name in query.distance_names() {
            assert_eq!(found.distance(name), scan.distance(scanned, &query, name), "{context}");
        }
    }
    sort(&mut all, &order);
    let shown = |found: &Match<'_>| (found.key().to_vec(), found.score.to_bits());
    for matches in [&own, &twin] {
        let first = matches.first(k, &order, budget).unwrap();
        assert!(first.iter().map(shown).eq(all.iter().take(k).map(shown)), "{context}");
    }
    if rng.chance(1, 10) {
        let visible = scan.documents.iter().filter(|it| is_visible(it.document.key()));
        let tags = visible.flat_map(|it| &it.tags).filter(|it| it.0 == 2).map(|it| &it.1);
        assert!(
            indexes[0].tag_values(2, scope, budget).unwrap().iter().eq(BTreeSet::from_iter(tags))
        );
    }
    all.len()
}

/// A stable sort of matches that are in the order of their keys.
fn sort(matches: &mut [Match<'_>], order: &Order) {
    fn by<T: PartialOrd>(a: Option<T>, b: Option<T>, is_descending: bool) -> std::cmp::Ordering {
        let present = if is_descending { b.partial_cmp(&a) } else { a.partial_cmp(&b) };
        a.is_none().cmp(&b.is_none()).then(present.unwrap())
    }
    matches.sort_by(|a, b| match order {
        Order::Key => a.key().cmp(b.key()),
        Order::Score => by(Some(a.score), Some(b.score), true),
        Order::Distance { name, is_descending } => {
            by(a.distance(name), b.distance(name), *is_descending)
        }
        Order::Field { field, is_descending } => {
            let key = |it: &Match<'_>| {
                let key = it.document().sort_key(*field, &mut Budget::unlimited()).unwrap();
                key.map(|key| key.to_datum(&mut Budget::unlimited()).unwrap())
            };
            by(key(a), key(b), *is_descending)
        }
    });
}

/// Writes, expiries and lost slots. Each round keeps its version, and all are checked at the end.
fn run(seed: u64, source: Source, key_count: u64, rounds: usize, query_count: usize) {
    let (rng, mut time) = (&mut Rng::new(seed), UnixTime(0));
    let mut index = Index::new(sample::definition(source));
    let (mut records, mut versions) = (BTreeMap::<Vec<u8>, Record>::new(), Vec::new());
    for _ in 0..rounds {
        for _ in 0..key_count {
            time.0 += u64::from(rng.chance(30, key_count));
            let key = sample::key(rng, key_count);
            let changed = records.get(&key).filter(|_| rng.chance(1, 2));
            let record = changed.and_then(|old| sample::changed(rng, old));
            let record = record.unwrap_or_else(|| sample::record(rng, source, &key, time));
            index.put(record.clone(), time);
            records.insert(key, record);
        }
        if rng.chance(1, 4) {
            let first = rng.below(14_000) as u16;
            let slots = SlotRange { first, last: first + 2_000 };
            let dropped: Vec<_> = index.in_slots(slots).cloned().collect();
            dropped.iter().for_each(|it| index.remove(it.key(), &mut Budget::unlimited()).unwrap());
            records.retain(|key, _| !slots.contains(key_slot(key)));
        }
        advance(&mut index, time);
        assert!(index.due(time).is_none());
        versions.push((index.clone(), records.clone(), time));
    }
    let mut match_count = 0;
    for (index, records, time) in &versions {
        match_count += check_against_scan(index, records.values(), *time, rng, query_count);
    }
    assert!(match_count > rounds * query_count * key_count as usize / 30, "{match_count} matches");

    // With one misfit left, so that the index is not simply replaced by an empty one.
    index.put(cases::document(source, "k", r#"{"n": "misfit"}"#), time);
    records.keys().for_each(|key| index.put(Record::new(Version(2), key, None), time));
    let left = index.statistics(&KeyScope::default(), &mut Budget::unlimited()).unwrap();
    assert_eq!((left.documents, left.terms, left.records, index.words.memory()), (0, 0, 0, 0));
    assert!(index.due(UnixTime(u64::MAX)).is_none());
    let all = index.find(
        &Query::All,
        &Options::default(),
        &KeyScope::default(),
        &mut Budget::unlimited(),
    );
    assert_eq!(all.unwrap().count(), 0);
}

#[test]
fn every_version_of_an_index_of_hashes_answers_as_a_scan() {
    run(1, Source::Hash, 50, 12, 60);
}

#[test]
fn every_version_of_an_index_of_json_answers_as_a_scan() {
    run(1, Source::Json, 50, 12, 60);
}

/// Posting lists have several blocks, sets are bitmaps, and a selection drops candidates early.
#[test]
fn a_larger_index_answers_as_a_scan() {
    run(1, Source::Hash, 1_200, 3, 20);
}

#[test]
fn a_refused_block_leaves_the_index_unchanged() {
    use crate::search::MemoryRefusal;
    use crate::search::aggregate::tests::{index, record};

    let mut index = index("i SCHEMA n NUMERIC g TAG t TEXT", ["first n 1 g x t x"]);
    let long = "X".repeat(Budget::LONG_BLOCK_BYTES);
    let figures = |index: &Index| index.statistics(&KeyScope::default(), &mut Budget::unlimited());
    for line in [
        format!("first n 2 g y,{long} t y,{long}"),
        format!("repeats n 3 t {}", "x,".repeat(Budget::LONG_BLOCK_BYTES)),
        // Its posting follows the long one, in the same block.
        "short n 4 t b,x".into(),
    ] {
        let (record, before) = (record(&line), figures(&index));
        for blocks in 0.. {
            let mut budget = Budget::unlimited().backed_by(&std::sync::Arc::default());
            Budget::limit_long_blocks(blocks);
            if index.try_put(&record, UnixTime(1), &mut budget).is_ok() {
                assert!(blocks > 0 && figures(&index) != before, "{}", &line[..9]);
                break;
            }
            assert_eq!(budget.refusal(), Some(MemoryRefusal::NoBlock));
            assert_eq!(figures(&index), before, "{} after {blocks} blocks", &line[..9]);
        }
    }
}
