//! The scores of combined sorted sets against their definition, which released versions compute.

use nodesync_base::rng::Rng;
use nodesync_base::values::Score;

use super::{Aggregate, SortedSetAlgebra};
use crate::prelude::*;
use crate::sets::SetOperator;
use crate::sets::tests::{any_score, any_sources, collections, members, score_of};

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
            Aggregate::Sum | Aggregate::Count => or_zero(sum + score),
            Aggregate::Min => sum.min(score),
            Aggregate::Max => sum.max(score),
        };
        for how in [SetOperator::Union, SetOperator::Intersection, SetOperator::Difference] {
            let scored = |member| {
                let weighted = |(set, weight): (&Option<_>, &Score)| {
                    Some(or_zero(score_of((*set)?, member)? * weight.get()))
                };
                let score = match how {
                    SetOperator::Difference => score_of(sets[0].unwrap(), member),
                    _ => sets.iter().zip(&weights).filter_map(weighted).reduce(add),
                };
                (Score::new(score.unwrap()).unwrap(), member)
            };
            let expected = members(&sets, how).into_iter().map(scored).collect();
            let (keys, weights, shown) = (Vec::new(), weights.clone(), ReplyFormat::Pairs);
            let algebra = SortedSetAlgebra {
                how,
                keys,
                weights,
                aggregate,
                adds_by_size: false,
                to: None,
                shown,
            };
            let combined = algebra.combine(&held, Headroom::UNLIMITED).unwrap();
            assert!(combined == Collection::of_scores(expected), "seed {seed}, {how:?}");
        }
    }
}
