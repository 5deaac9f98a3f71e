//! Centroids, and the merge that keeps their number small (Dunning and Ertl, Algorithm 1).

use crate::values::steps;

/// Values that are kept only as their mean and their number.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Centroid {
    /// Finite, and no negative zero.
    pub mean: f64,
    /// At least 1.
    pub weight: u64,
}

// No mean is NaN.
impl Eq for Centroid {}

/// The most centroids that [`compress`] leaves. The scale has `compression` units between the two
/// extremes, and any two neighbours span more than one unit.
pub const fn centroids_max(compression: u32) -> usize {
    2 * compression as usize + 3
}

/// The number at `fraction` of the way from `low` up to `high`.
pub fn interpolate(low: f64, high: f64, fraction: f64) -> f64 {
    let span = high - low;
    // The span of two finite numbers of different signs may be infinite.
    let number = if span.is_finite() {
        low + span * fraction
    } else {
        low * (1.0 - fraction) + high * fraction
    };
    number.min(high)
}

/// Sorts centroids, and merges neighbours as long as they span at most one unit of the scale.
///
/// The scale is the paper's k₂ with another normalizer: `compression / (2 ln n) · ln(q / (1 − q))`
/// for the quantile `q` of `n` values. So the odds `q / (1 − q)` may rise by the factor
/// `n^(2 / compression)` within one centroid. They are 0 and infinite at the two ends, where the
/// minimum and the maximum therefore stay centroids of their own.
pub fn compress(centroids: &mut Vec<Centroid>, compression: u32) {
    steps::count(centroids.len());
    // A stable sort has one result in every version of Rust. It also keeps a heavy centroid from
    // passing equal values on its way to an end, where it would be too heavy.
    centroids.sort_by(|a, b| a.mean.total_cmp(&b.mean));
    let total: u64 = centroids.iter().map(|it| it.weight).sum();
    // C libraries round differently, so the one transcendental function comes from `libm`.
    let factor = libm::pow(total as f64, 2.0 / f64::from(compression));
    // The place of the centroid that grows, and the weight of all before it.
    let (mut open, mut start) = (0, 0);
    for at in 1..centroids.len() {
        let (kept, next) = (centroids[open], centroids[at]);
        let weight = kept.weight + next.weight;
        let end = start + weight;
        let fits =
            end as f64 * (total - start) as f64 <= factor * start as f64 * (total - end) as f64;
        if fits {
            let mean = interpolate(kept.mean, next.mean, next.weight as f64 / weight as f64);
            centroids[open] = Centroid { mean, weight };
        } else {
            (open, start) = (open + 1, start + kept.weight);
            centroids[open] = next;
        }
    }
    centroids.truncate(open + 1);
}
