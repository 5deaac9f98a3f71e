//! The errors of estimates, the format, and damaged encodings.

use super::*;
use crate::rng::Rng;
use crate::values::sketch::checks::{assert_round_trips, encoded, pinned};

fn scores(values: &[f64]) -> Vec<Score> {
    values.iter().map(|value| Score::new(*value).unwrap()).collect()
}

fn filled(compression: u32, values: &[f64]) -> TDigest {
    let mut digest = TDigest::new(compression).unwrap();
    digest.add(&scores(values)).unwrap();
    digest
}

/// Samples of several distributions, each with its name.
fn samples(count: usize) -> Vec<(&'static str, Vec<f64>)> {
    let mut rng = Rng::new(11);
    let mut draw = |of_uniform: fn(f64, usize) -> f64| -> Vec<f64> {
        let mut uniform = || ((rng.bits() >> 11) as f64 + 0.5) / (1_u64 << 53) as f64;
        (0..count).map(|at| of_uniform(uniform(), at)).collect()
    };
    vec![
        ("uniform", draw(|it, _| it)),
        ("exponential", draw(|it, _| -libm::log(it))),
        ("logistic", draw(|it, _| libm::log(it / (1.0 - it)))),
        ("Pareto", draw(|it, _| 1.0 / it)),
        ("ascending", draw(|_, at| at as f64)),
        ("descending", draw(|_, at| -(at as f64))),
        ("drifting", draw(|it, at| it + at as f64 / 1e4)),
        ("two modes", draw(|it, at| it + (at % 2 * 1000) as f64)),
        ("mostly zeros", draw(|it, _| (it - 0.99).max(0.0))),
        ("ten integers", draw(|it, _| (it * 10.0).floor())),
    ]
}

/// The samples whose values leave gaps. A centroid that spans a gap has its mean inside it.
const WITH_GAPS: [&str; 3] = ["two modes", "mostly zeros", "ten integers"];

/// Checks the manual's promise: the fraction of values below an estimate of the quantile `q` misses
/// `q` by at most `ln(n) / compression · q (1 − q)`, half the width of a centroid, and one value.
/// Beside a gap it is six times as much. These are measured bounds: t-digests have no proven one.
fn check_errors(name: &str, digest: &TDigest, values: &[f64]) {
    let (mut sorted, count) = (values.to_vec(), values.len() as f64);
    sorted.sort_by(f64::total_cmp);
    let all = digest.distribution().unwrap();
    let true_value = |position: f64| sorted[(position as usize).min(sorted.len() - 1)];
    let half_width = count.ln() / f64::from(digest.compression());
    let factor = if WITH_GAPS.contains(&name) { 6.0 } else { 1.0 };
    let tails = [1e-4, 1e-3, 0.999, 0.9999];
    for q in (1..100).map(|percent| f64::from(percent) / 100.0).chain(tails) {
        let bound = factor * (half_width * q * (1.0 - q) * count + 1.0);
        let allowed = true_value(q * count - bound)..=true_value(q * count + bound);
        assert!(allowed.contains(&all.quantile(q)), "{name}: quantile {q} of {digest:?}");
        let value = true_value(q * count);
        let below = sorted.partition_point(|it| *it < value) as f64;
        let not_above = sorted.partition_point(|it| *it <= value) as f64;
        let allowed = below - bound..=not_above + bound;
        assert!(allowed.contains(&all.position_of(value)), "{name}: rank {q} of {digest:?}");
    }
    assert_eq!([all.quantile(0.0), all.quantile(1.0)], [sorted[0], true_value(count)], "{name}");
    assert_eq!(digest.extremes(), Some((sorted[0], true_value(count))), "{name}");
    let mean = values.iter().sum::<f64>() / count;
    assert!((all.trimmed_mean(0.0, 1.0) - mean).abs() <= mean.abs() * 1e-9, "{name}");
}

#[test]
fn estimates_keep_to_the_promised_error() {
    for (name, values) in samples(20_000) {
        for compression in [20, 100, 1000] {
            let digest = filled(compression, &values);
            check_errors(name, &digest, &values);
            assert!(digest.compressed().len() <= centroids_max(compression));
        }
        let parts: Vec<_> = values.chunks(500).map(|part| filled(100, part)).collect();
        let merged = TDigest::merged(100, &parts.iter().collect::<Vec<_>>()).unwrap();
        check_errors(name, &merged, &values);
    }
}

#[test]
fn few_values_have_exact_estimates() {
    let digest = filled(100, &[40.0, 20.0, 10.0, 20.0, 50.0, 30.0, 20.0, 40.0]);
    let all = digest.distribution().unwrap();
    let by_rank: Vec<_> = (0..8).map(|rank| all.value_of_rank(rank)).collect();
    assert_eq!(by_rank, [10.0, 20.0, 20.0, 20.0, 30.0, 40.0, 40.0, 50.0]);
    assert_eq!([0.124, 0.125, 0.49, 0.5].map(|q| all.quantile(q)), [10.0, 20.0, 20.0, 30.0]);
    let positions = [5.0, 10.0, 15.0, 20.0, 50.0, 55.0].map(|value| all.position_of(value));
    assert_eq!(positions, [0.0, 0.5, 1.0, 2.5, 7.5, 8.0]);
    assert_eq!([all.trimmed_mean(0.12, 0.13), all.trimmed_mean(0.49, 0.63)], [15.0, 30.0]);
}

/// Checks that estimates are numbers between the extremes, and rise with their argument.
fn check_order(digest: &TDigest) {
    let (Some(all), Some((min, max))) = (digest.distribution(), digest.extremes()) else { return };
    let fractions = || (0..=50).map(|at| f64::from(at) / 50.0);
    let values: Vec<_> = fractions().map(|q| all.quantile(q)).collect();
    assert!(values.is_sorted() && [values[0], values[50]] == [min, max], "{values:?}");
    let positions: Vec<_> = values.iter().map(|value| all.position_of(*value)).collect();
    assert!(positions.is_sorted() && positions[50] <= all.count() as f64, "{positions:?}");
    assert!(fractions().all(|q| (min..=max).contains(&all.trimmed_mean(q / 2.0, q))));
}

#[test]
fn the_largest_and_the_smallest_numbers_do_not_overflow() {
    let mut rng = Rng::new(5);
    for choices in [&[f64::MAX, f64::MIN][..], &[f64::MAX], &[5e-324, -5e-324, 0.0, f64::MIN]] {
        let values: Vec<_> =
            (0..300).map(|_| choices[rng.below(choices.len() as u64) as usize]).collect();
        for compression in [1, 2, 10] {
            let digest = filled(compression, &values);
            check_order(&digest);
            assert_eq!(TDigest::decode(&encoded(&digest)), Ok(digest));
        }
    }
}

/// Snapshots hold the centroids, and replicas compare the digest.
#[test]
fn centroids_and_digest_never_change() {
    let values: Vec<_> = (0..5_000).map(|at| f64::from(at * 7919 % 1009) / 7.0).collect();
    let digest = filled(20, &values);
    let merged = TDigest::merged(7, &[&digest, &filled(50, &values[..99]), &digest]).unwrap();
    assert_eq!(pinned(&digest), (952, 6_534_755_916_847_113_479, 1_937_106_463_438_620_295));
    assert_eq!(pinned(&merged), (176, 781_253_070_811_428_627, 18_304_293_103_365_752_998));
    assert_eq!([digest.memory(), merged.memory()], [1267, 443]);
    let powers = (1..2_000).map(|at| libm::pow(f64::from(at * at), 2.0 / f64::from(at)).to_bits());
    assert_eq!(powers.fold(0, u64::wrapping_add), 5_415_421_379_798_660_998);
}

#[test]
fn a_decoded_digest_goes_on_like_its_original_whatever_the_batches_are() {
    let (_, values) = samples(1_000).remove(0);
    let mut digest = TDigest::new(30).unwrap();
    for value in scores(&values) {
        let (before, bytes) = (digest.clone(), encoded(&digest));
        assert_eq!(bytes.len(), digest.encoded_len());
        digest.add(&[value]).unwrap();
        assert!(digest.memory() as u64 <= before.memory() as u64 + TDigest::growth(1));
        assert_eq!(encoded(&before), bytes, "a clone keeps its own nodes");
        digest = TDigest::decode(&encoded(&digest)).unwrap();
    }
    let at_once = filled(30, &values);
    assert_eq!((digest.digest(), digest.extremes()), (at_once.digest(), at_once.extremes()));
    assert_eq!(digest, at_once);
}

#[test]
fn a_digest_comes_back_from_its_encoding_and_from_its_command() {
    let (_, values) = samples(1_000).remove(0);
    for (compression, count) in [(1, 0), (5, 40), (5, 41), (100, 1_000)] {
        assert_round_trips(&filled(compression, &values[..count]));
    }
}

#[test]
fn a_damaged_encoding_is_refused_or_is_another_digest_that_works() {
    let values: Vec<_> = (0..25).map(|at| f64::from(at * 7 % 11 - 4)).collect();
    let digest = filled(2, &values);
    let bytes = encoded(&digest);
    // Only the buffer has no stated length.
    let is_whole = |len: usize| len >= bytes.len() - 3 * VALUE_LEN && len.is_multiple_of(VALUE_LEN);
    assert!((0..bytes.len()).all(|len| TDigest::decode(&bytes[..len]).is_ok() == is_whole(len)));
    assert!(TDigest::decode(&[&bytes[..], &[0; 22 * VALUE_LEN]].concat()).is_err());
    for bit in 0..8 * bytes.len() {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let Ok(mut other) = TDigest::decode(&damaged) else { continue };
        assert_ne!(other.digest(), digest.digest(), "{bit}");
        assert_eq!(encoded(&other), damaged);
        other.add(&scores(&values)).unwrap();
        check_order(&other);
        assert_eq!(TDigest::decode(&encoded(&other)), Ok(other));
    }
}

#[test]
fn limits_hold_and_change_nothing() {
    for compression in [0, COMPRESSION_MAX + 1, u32::MAX] {
        assert_eq!(TDigest::new(compression), Err(Refused::Compression));
    }
    let mut digest = filled(COMPRESSION_MAX, &[1.0]);
    let before = digest.clone();
    assert_eq!(digest.add(&scores(&[2.0, f64::INFINITY])), Err(Refused::Infinite));
    assert_eq!(digest, before);
    // Twice as many values and one more, up to 2^63 - 1.
    for value in 0..62 {
        digest = TDigest::merged(5, &[&digest, &digest]).unwrap();
        digest.add(&scores(&[f64::from(value)])).unwrap();
    }
    check_order(&digest);
    assert_eq!(digest.add(&scores(&[1.0])), Err(Refused::Overflow));
    assert_eq!(TDigest::merged(5, &[&digest, &before]), Err(Refused::Overflow));
    assert_eq!(TDigest::decode(&encoded(&digest)).unwrap().observations(), OBSERVATIONS_MAX);
}

#[test]
#[cfg(debug_assertions)]
fn only_the_first_read_after_a_write_merges() {
    let mut digest = TDigest::new(10).unwrap();
    for value in (0..200).map(f64::from) {
        digest.add(&[Score::new(value).unwrap()]).unwrap();
        let read = || (digest.distribution().unwrap().quantile(1.0), steps::counted());
        let (max, steps) = read();
        assert_eq!((max, read()), (value, (value, steps)));
    }
}
