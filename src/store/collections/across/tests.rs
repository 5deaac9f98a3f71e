//! Joins against their definition, which looks every member up in every source. Released versions
//! compute just that, and their entries must give the same bytes when they are applied again.

use super::*;
use crate::rng::Rng;
use crate::types::Version;

/// Their sums depend on the order of addition, and some products and sums are no numbers.
const NUMBERS: [f64; 9] = [0.0, 0.1, -0.3, 1.0, 3.7, 1e16, -1e16, f64::INFINITY, f64::NEG_INFINITY];

fn any_score(rng: &mut Rng) -> Score {
    Score::new(NUMBERS[rng.below(NUMBERS.len() as u64) as usize]).unwrap()
}

/// Up to six keys out of four: small, large, missing and repeated ones.
fn any_sources(rng: &mut Rng, kinds: &[Kind]) -> Vec<Option<Record>> {
    let (range, prefix) = ([12, 200, 700][rng.below(3) as usize], ["", "m"][rng.below(2) as usize]);
    let mut record = |key: u8| {
        let mut set = Collection::new(kinds[rng.below(kinds.len() as u64) as usize]);
        for _ in 0..[0, 3, 3, range / 2, range, range][rng.below(6) as usize] {
            let member = format!("{prefix}{}", rng.below(range));
            match set.as_ref().kind() {
                Kind::Set => _ = set.put(Entry::one(member.as_bytes())),
                _ => _ = set.set_score(member.as_bytes(), any_score(rng)),
            }
        }
        (!set.is_empty()).then(|| Record::of_collection(Version(1), &[key], set, None))
    };
    let records = [0, 1, 2, 3].map(&mut record);
    (0..=rng.below(6)).map(|_| records[rng.below(4) as usize].clone()).collect()
}

/// The members of a join in their order.
fn members<'r>(sets: &[Option<CollectionRef<'r>>], how: Joined) -> Vec<&'r [u8]> {
    let all = |set: Option<CollectionRef<'r>>| {
        set.into_iter().flat_map(|set| set.from(0)).map(|entry| entry.first)
    };
    let has = |set: &Option<CollectionRef<'_>>, member: &[u8]| set.is_some_and(|it| it.has(member));
    let only_in = |at: usize, others: &[Option<CollectionRef<'_>>]| -> Vec<_> {
        all(sets[at]).filter(|member| !others.iter().any(|set| has(set, member))).collect()
    };
    match how {
        Joined::Union => (0..sets.len()).flat_map(|at| only_in(at, &sets[..at])).collect(),
        Joined::Intersection => {
            let smallest = sets.iter().min_by_key(|set| set.map_or(0, |set| set.count())).unwrap();
            all(*smallest).filter(|member| sets.iter().all(|set| has(set, member))).collect()
        }
        Joined::Difference => only_in(0, &sets[1..]),
    }
}

fn collections(held: &[Option<Record>]) -> Vec<Option<CollectionRef<'_>>> {
    held.iter().map(|held| held.as_ref().and_then(Record::collection)).collect()
}

#[test]
fn joined_sets_keep_their_members_and_their_order() {
    for seed in 0..60 {
        let held = any_sources(&mut Rng::new(seed), &[Kind::Set]);
        for how in [Joined::Union, Joined::Intersection, Joined::Difference] {
            let expected = Collection::of_members(&members(&collections(&held), how));
            assert!(
                join_sets(&held, how, Headroom::UNLIMITED).unwrap() == expected,
                "seed {seed}, {how:?}"
            );
        }
        let count = members(&collections(&held), Joined::Intersection).len() as i64;
        assert_eq!(count_common(&held, Kind::Set, 0), Outcome::Integer(count));
        assert_eq!(count_common(&held, Kind::Set, 2), Outcome::Integer(count.min(2)));
    }
}

#[test]
fn scores_are_added_in_the_order_of_the_request() {
    let or_zero = |number: f64| if number.is_nan() { 0.0 } else { number };
    for seed in 0..60 {
        let rng = &mut Rng::new(seed);
        let held = any_sources(rng, &[Kind::SortedSet, Kind::SortedSet, Kind::Set]);
        let (sets, weights): (_, Vec<_>) =
            (collections(&held), held.iter().map(|_| any_score(rng)).collect());
        let aggregate = [Aggregate::Sum, Aggregate::Sum, Aggregate::Min, Aggregate::Max];
        let aggregate = aggregate[seed as usize % 4];
        let add = |sum: f64, score: f64| match aggregate {
            Aggregate::Sum => or_zero(sum + score),
            Aggregate::Min => sum.min(score),
            Aggregate::Max => sum.max(score),
        };
        for how in [Joined::Union, Joined::Intersection, Joined::Difference] {
            let scored = |member| {
                let weighted = |(set, weight): (&Option<_>, &Score)| {
                    Some(or_zero(score_of((*set)?, member)? * weight.get()))
                };
                let score = match how {
                    Joined::Difference => score_of(sets[0].unwrap(), member),
                    _ => sets.iter().zip(&weights).filter_map(weighted).reduce(add),
                };
                (Score::new(score.unwrap()).unwrap(), member)
            };
            let expected = members(&sets, how).into_iter().map(scored).collect();
            let joined = join_sorted(&held, how, &weights, aggregate, Headroom::UNLIMITED).unwrap();
            assert!(joined == Collection::of_scores(expected), "seed {seed}, {how:?}");
        }
    }
}
