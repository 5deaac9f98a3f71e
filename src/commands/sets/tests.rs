//! The set operators against their definition, which looks every member up in every source.
//! Released versions compute just that, and their entries must give the same bytes when they are
//! applied again. The test of sorted sets uses the same sources.

use nodesync_base::rng::Rng;
use nodesync_base::types::Version;
use nodesync_base::values::Score;

use super::algebra::{combine, count_common};
use super::sources::SetOperator;
use crate::prelude::*;

pub use super::sources::score_of;

/// Their sums depend on the order of addition, and some products and sums are no numbers.
const NUMBERS: [f64; 9] = [0.0, 0.1, -0.3, 1.0, 3.7, 1e16, -1e16, f64::INFINITY, f64::NEG_INFINITY];

pub fn any_score(rng: &mut Rng) -> Score {
    Score::new(NUMBERS[rng.below(NUMBERS.len() as u64) as usize]).unwrap()
}

/// Up to six keys out of four: small, large, missing and repeated ones.
pub fn any_sources(rng: &mut Rng, kinds: &[Kind]) -> Vec<Option<Record>> {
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

/// The members of a result in their order.
pub fn members<'r>(sets: &[Option<CollectionRef<'r>>], how: SetOperator) -> Vec<&'r [u8]> {
    let all = |set: Option<CollectionRef<'r>>| {
        set.into_iter().flat_map(|set| set.from(0)).map(|entry| entry.first)
    };
    let has = |set: &Option<CollectionRef<'_>>, member: &[u8]| set.is_some_and(|it| it.has(member));
    let only_in = |at: usize, others: &[Option<CollectionRef<'_>>]| -> Vec<_> {
        all(sets[at]).filter(|member| !others.iter().any(|set| has(set, member))).collect()
    };
    match how {
        SetOperator::Union => (0..sets.len()).flat_map(|at| only_in(at, &sets[..at])).collect(),
        SetOperator::Intersection => {
            let smallest = sets.iter().min_by_key(|set| set.map_or(0, |set| set.count())).unwrap();
            all(*smallest).filter(|member| sets.iter().all(|set| has(set, member))).collect()
        }
        SetOperator::Difference => only_in(0, &sets[1..]),
    }
}

pub fn collections(held: &[Option<Record>]) -> Vec<Option<CollectionRef<'_>>> {
    held.iter().map(|held| held.as_ref().and_then(Record::collection)).collect()
}

#[test]
fn combined_sets_keep_their_members_and_their_order() {
    for seed in 0..60 {
        let held = any_sources(&mut Rng::new(seed), &[Kind::Set]);
        for how in [SetOperator::Union, SetOperator::Intersection, SetOperator::Difference] {
            let expected = Collection::of_members(&members(&collections(&held), how));
            assert!(
                combine(&held, how, Headroom::UNLIMITED).unwrap() == expected,
                "seed {seed}, {how:?}"
            );
        }
        let count = members(&collections(&held), SetOperator::Intersection).len() as i64;
        assert_eq!(count_common(&held, Kind::Set, 0), Ok(Outcome::Integer(count)));
        assert_eq!(count_common(&held, Kind::Set, 2), Ok(Outcome::Integer(count.min(2))));
    }
}
