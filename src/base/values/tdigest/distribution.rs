//! The distribution that centroids describe: estimates of quantiles, ranks and means.
//!
//! A position is a number of values from the minimum on, with a fraction. The value with the rank
//! `r` lies between the positions `r` and `r + 1`.

use super::centroids::{Centroid, interpolate};

/// A point of the cumulative distribution, which is linear between its points.
#[derive(Clone, Copy)]
struct Point {
    position: f64,
    value: f64,
}

/// The distribution of at least one value.
pub struct Distribution {
    centroids: Vec<Centroid>,
    /// Neither positions nor values fall.
    points: Vec<Point>,
    count: u64,
}

impl Distribution {
    /// That of sorted centroids; `None` if there are none.
    pub(super) fn of(mut centroids: Vec<Centroid>) -> Option<Distribution> {
        let (mut points, mut count) = (Vec::with_capacity(centroids.len()), 0);
        for &Centroid { mean, weight } in &centroids {
            let point = |position: u64| Point { position: position as f64, value: mean };
            if weight == 1 {
                // A single value is known exactly, so it makes a step.
                points.extend([point(count), point(count + 1)]);
            } else {
                // Half of the values are taken to lie on each side of the mean.
                let (start, end) = (count as f64, (count + weight) as f64);
                points.push(Point { position: start.midpoint(end), value: mean });
            }
            count += weight;
        }
        // It may be cached, and the list had capacity for the whole buffer.
        centroids.shrink_to_fit();
        points.shrink_to_fit();
        (count > 0).then_some(Distribution { centroids, points, count })
    }

    /// The bytes that it takes.
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + size_of_val(&self.centroids[..]) + size_of_val(&self.points[..])
    }

    /// The number of values.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The value below which this fraction of all values lies.
    pub fn quantile(&self, fraction: f64) -> f64 {
        self.value_at(fraction * self.count as f64)
    }

    /// The value that has `rank` values below it.
    pub fn value_of_rank(&self, rank: u64) -> f64 {
        self.value_at(rank as f64 + 0.5)
    }

    fn value_at(&self, position: f64) -> f64 {
        let passed = self.points.partition_point(|point| point.position <= position);
        let low = self.points[passed.saturating_sub(1)];
        match self.points.get(passed).filter(|_| passed > 0) {
            Some(high) => {
                let fraction = (position - low.position) / (high.position - low.position);
                interpolate(low.value, high.value, fraction)
            }
            None => low.value,
        }
    }

    /// The number of values below `value`, plus half of those that equal it.
    pub fn position_of(&self, value: f64) -> f64 {
        let below = self.points.partition_point(|point| point.value < value);
        let not_above = self.points.partition_point(|point| point.value <= value);
        if below < not_above {
            return self.points[below].position.midpoint(self.points[not_above - 1].position);
        }
        match (self.points[..below].last(), self.points.get(below)) {
            (None, _) => 0.0,
            (_, None) => self.count as f64,
            (Some(low), Some(high)) => {
                // A span that is infinite is finite in halves.
                let scale = if (high.value - low.value).is_finite() { 1.0 } else { 0.5 };
                let above_low = |value: f64| value * scale - low.value * scale;
                interpolate(low.position, high.position, above_low(value) / above_low(high.value))
            }
        }
    }

    /// The mean of the values between two quantiles. As in Redis, a value that a quantile cuts
    /// counts in full.
    pub fn trimmed_mean(&self, low: f64, high: f64) -> f64 {
        let first = ((low * self.count as f64) as u64).min(self.count - 1);
        let end = ((high * self.count as f64).ceil() as u64).clamp(first + 1, self.count);
        let (mut start, mut inside) = (0, Vec::new());
        for &Centroid { mean, weight } in &self.centroids {
            let overlap = end.min(start + weight).saturating_sub(first.max(start));
            inside.extend((overlap > 0).then_some((mean, overlap as f64)));
            start += weight;
        }
        let count = (end - first) as f64;
        let sum: f64 = inside.iter().map(|(mean, weight)| mean * weight).sum();
        // Dividing first rounds more often, but cannot overflow.
        let mean = if sum.is_finite() {
            sum / count
        } else {
            inside.iter().map(|(mean, weight)| mean * (weight / count)).sum()
        };
        mean.clamp(inside[0].0, inside[inside.len() - 1].0)
    }
}
