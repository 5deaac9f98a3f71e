//! Compares the answers of an index with those of a scan of its documents.

use std::collections::BTreeSet;

use nodesync_base::rng::Rng;
use nodesync_base::types::groups::{SlotRange, SlotSet, key_slot};
use nodesync_base::types::{Record, UnixTime};

use super::sample;
use super::scan::Scan;
use crate::Budget;
use crate::index::{Index, KeyScope, Match, MayRead, Order};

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
