//! Seeded documents and pipelines.

use std::collections::{BTreeMap, BTreeSet};

use nodesync_base::rng::Rng;

use super::*;
use crate::aggregate::sum::ExactSum;
use crate::expression::print_number;

const SCHEMA: &str =
    "i SCHEMA c TAG n NUMERIC x NUMERIC v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2";

fn pick<'a>(rng: &mut Rng, choices: &[&'a str]) -> &'a str {
    choices[rng.below(choices.len() as u64) as usize]
}

/// The documents in a random order, over `count` groups.
fn spread(documents: &[String], count: u64, rng: &mut Rng) -> Vec<Index> {
    let mut placed: Vec<_> = documents.iter().map(|it| (rng.bits(), it)).collect();
    placed.sort();
    let of = |group| placed.iter().filter(move |it| it.0 % count == group).map(|it| it.1);
    (0..count).map(|group| index(SCHEMA, of(group))).collect()
}

#[test]
fn groups_and_windows_equal_a_naive_computation() {
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let rows: Vec<(String, u64, i64)> = (0..150)
            .map(|key| (format!("k{key:03}"), rng.below(9), rng.below(40) as i64 - 20))
            .collect();
        let lines: Vec<_> = rows.iter().map(|(key, c, n)| format!("{key} c {c} n {n}")).collect();
        let groups = spread(&lines, 1 + seed % 3, &mut rng);
        let (least, offset, count) = (rng.below(30) as i64 - 20, rng.below(9), 1 + rng.below(20));
        let mut kept: Vec<_> = rows.iter().filter(|row| row.2 >= least).collect();

        let mut buckets = BTreeMap::<u64, Vec<i64>>::new();
        kept.iter().for_each(|row| buckets.entry(row.1).or_default().push(row.2));
        let expected: Vec<_> = buckets.iter().map(|(c, all)| naive_row(*c, all)).collect();
        let line = format!(
            "* FILTER @n>={least} GROUPBY 1 @c REDUCE COUNT 0 AS r REDUCE SUM 1 n AS s \
             REDUCE MIN 1 n AS l REDUCE MAX 1 n AS h REDUCE AVG 1 n AS a REDUCE STDDEV 1 n AS d \
             REDUCE QUANTILE 2 n 0.75 AS q REDUCE FIRST_VALUE 1 n AS f \
             REDUCE COUNT_DISTINCT 1 n AS u REDUCE TOLIST 1 n AS t"
        );
        let expected = format!("{}: {}", expected.len(), expected.join("; "));
        assert_eq!(shown(aggregate(&groups, &line)), expected, "seed {seed}");

        kept.sort_by_key(|row| (std::cmp::Reverse(row.1), row.2 * row.2));
        let page = kept.iter().skip(offset as usize).take(count as usize);
        let page: Vec<_> =
            page.map(|(key, c, n)| format!("__key={key} n={n} m={} c={c}", n * n)).collect();
        let line = format!(
            "* LOAD 1 __key FILTER @n>={least} APPLY @n^2 AS m SORTBY 3 @c DESC @m \
             LIMIT {offset} {count}"
        );
        let expected = format!("{}: {}", kept.len(), page.join("; "));
        assert_eq!(shown(aggregate(&groups, &line)), expected, "seed {seed}");
    }
}

fn naive_row(c: u64, numbers: &[i64]) -> String {
    let (count, sum) = (numbers.len(), numbers.iter().sum::<i64>());
    let (n, squares) = (count as i64, numbers.iter().map(|it| it * it).sum::<i64>());
    let variance = (n * squares - sum * sum) as f64 / (n * (n - 1)).max(1) as f64;
    let mut sorted = numbers.to_vec();
    sorted.sort();
    let distinct: Vec<_> = BTreeSet::from_iter(numbers).iter().map(|it| it.to_string()).collect();
    format!(
        "c={c} r={count} s={sum} l={} h={} a={} d={} q={} f={} u={} t=[{}]",
        sorted[0],
        sorted[count - 1],
        print_number(sum as f64 / count as f64),
        print_number(variance.sqrt()),
        sorted[(3 * count).div_ceil(4) - 1],
        numbers[0],
        distinct.len(),
        distinct.join("|"),
    )
}

/// A pipeline whose rows always have `c`, `n` and `x`.
fn pipeline(rng: &mut Rng) -> String {
    let reducer = |rng: &mut Rng| {
        let reducers = "COUNT 0,SUM 1 x,AVG 1 x,STDDEV 1 x,MIN 1 x,MAX 1 x,QUANTILE 2 x 0.3,\
            TOLIST 1 n,COUNT_DISTINCT 1 x,COUNT_DISTINCTISH 1 x,FIRST_VALUE 1 x,\
            FIRST_VALUE 4 x BY n DESC,RANDOM_SAMPLE 2 x 3";
        pick(rng, &reducers.split(',').collect::<Vec<_>>())
    };
    let queries = ["*", "*", "@n:[1␣4]", "*=>[KNN␣25␣@v␣$q]"];
    let mut line = format!("{} PARAMS 2 q c DIALECT 2 ", pick(rng, &queries));
    line += pick(rng, &["LOAD *", "LOAD 4 __key c n x"]);
    let mut may_sort = true;
    for _ in 0..1 + rng.below(4) {
        line += &match rng.below(6) {
            0 => format!(" FILTER {}", pick(rng, &["@n!=2", "@c>'a'||@x>0", "@n!=5||@c+1"])),
            1 => format!(" APPLY {}", pick(rng, &["@x*-1 AS x", "split(@c) AS c", "1/@x AS n"])),
            2 if std::mem::take(&mut may_sort) => {
                format!(" SORTBY {}", pick(rng, &["1 @n", "2 @x DESC MAX 7", "3 @c DESC @n"]))
            }
            2 | 3 => format!(" LIMIT {} {}", rng.below(3), rng.below(30)),
            _ => {
                may_sort = true;
                format!(" GROUPBY 1 @c REDUCE {} AS x REDUCE {} AS n", reducer(rng), reducer(rng))
            }
        };
    }
    line
}

fn awkward_documents(rng: &mut Rng) -> Vec<String> {
    let numbers = ["0.1", "0.7", "-0", "0", "1e17", "-1e17", "3", "1e-9", "123456.789", "1e308"];
    let document = |key| {
        let mut line = format!("k{key} v {}", pick(rng, &["a", "b", "d", "g"]));
        let (c, n) = (pick(rng, &["a", "b", "a,b", "7"]), rng.below(6));
        for field in [format!(" c {c}"), format!(" n {n}"), format!(" x {}", pick(rng, &numbers))] {
            line += if rng.chance(9, 10) { &field } else { "" };
        }
        line
    };
    (0..60).map(document).collect()
}

#[test]
fn no_split_and_no_order_of_the_documents_changes_a_result() {
    let (mut results, mut errors) = (BTreeSet::new(), 0);
    for seed in 0..8 {
        let mut rng = Rng::new(seed);
        let documents = awkward_documents(&mut rng);
        let splits = [1, 1, 2, 7].map(|count| spread(&documents, count, &mut rng));
        for _ in 0..40 {
            let line = pipeline(&mut rng);
            // Compares all bits of the numbers, of which a reply shows only twelve digits.
            let result = aggregate(&splits[0], &line);
            for groups in &splits[1..] {
                assert_eq!(aggregate(groups, &line), result, "seed {seed}: {line}");
            }
            errors += usize::from(result.is_err());
            results.insert(shown(result));
        }
    }
    assert!(results.len() > 200 && errors > 5, "{} results, {errors} errors", results.len());
}

#[test]
fn of_several_errors_the_reply_names_that_of_the_least_key() {
    let documents = ["a c x n 1", "b c x n 2", "c c x n 2"].map(String::from);
    for seed in 0..12 {
        let groups = spread(&documents, 1 + seed % 3, &mut Rng::new(seed));
        let result = aggregate(&groups, "* FILTER case(@n==1,format('%'),@c+1)");
        assert_eq!(shown(result), "Bad format string!");
    }
}

#[test]
fn no_damaged_partial_result_panics() {
    let mut rng = Rng::new(1);
    let index = index(SCHEMA, &awkward_documents(&mut rng)[..12]);
    let mut previous = PartialAggregate::default();
    for _ in 0..100 {
        let line = pipeline(&mut rng);
        let aggregation = parse(&index, &line).unwrap().1;
        let intact = partial(&index, &line, &mut Budget::unlimited()).unwrap();
        let encoded = intact.to_bytes();
        for _ in 0..30 {
            let mut bytes = encoded.to_vec();
            bytes[rng.below(encoded.len() as u64) as usize] ^= 1 << rng.below(8);
            let partials = PartialAggregate::from_bytes(&bytes).into_iter().chain([intact.clone()]);
            _ = aggregation.merge(partials.collect(), &mut Budget::unlimited());
        }
        _ = aggregation.merge(vec![previous], &mut Budget::unlimited());
        previous = intact;
    }
}

#[test]
fn estimates_and_samples_follow_the_data() {
    let groups = [index(SCHEMA, (0..2000).map(|n| format!("k{n} n {n}")))];
    let line = "* GROUPBY 0 REDUCE COUNT_DISTINCTISH 1 n AS d REDUCE RANDOM_SAMPLE 2 n 400 AS n \
        GROUPBY 2 @d @n GROUPBY 1 @d REDUCE COUNT 0 AS size REDUCE AVG 1 n AS mean \
        APPLY abs(@d-2000)<40&&abs(@mean-1000)<90 AS fits GROUPBY 2 @size @fits";
    assert_eq!(shown(aggregate(&groups, line)), "1: size=400 fits=1");
}

#[test]
fn sums_are_rounded_once() {
    let sums = |numbers: &[f64]| {
        let (mut sum, mut squares) = (ExactSum::default(), ExactSum::default());
        numbers.iter().for_each(|it| (sum.add(*it), squares.add_square(*it)).0);
        (sum, squares)
    };
    let sum = |numbers: &[f64]| sums(numbers).0.divided_by(1.0);
    assert_eq!(sum(&[f64::MAX, f64::MAX, 5e-324, -f64::MAX, -f64::MAX]), 5e-324);
    assert_eq!(sum(&[-f64::MAX, -f64::MAX]), f64::NEG_INFINITY);
    assert_eq!(sums(&[f64::MAX; 2]).0.divided_by(2.0), f64::MAX);
    // The last term alone decides the direction in which the tie is rounded.
    assert_eq!(sum(&[1.0, f64::EPSILON / 2.0, 1e-300]), 1.0 + f64::EPSILON);
    let (total, squares) = sums(&[1e15 + 1.0, 1e15 + 2.0, 1e15 + 3.0]);
    assert_eq!(total.deviation(&squares, 3), 1.0);
    // The processor rounds the sum of two numbers once, too.
    let mut rng = Rng::new(1);
    for _ in 0..5000 {
        let a = f64::from_bits(rng.bits());
        let b = f64::from_bits(a.to_bits() ^ rng.bits() >> rng.below(12) ^ rng.bits() << 63);
        assert!(!a.is_finite() || !b.is_finite() || sum(&[a, b]) == a + b, "{a:e} + {b:e}");
    }
}
