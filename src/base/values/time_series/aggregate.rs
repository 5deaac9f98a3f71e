//! The aggregators. All but `countNaN` and `countAll` skip NaN.

use super::chunk::ChunkSummary;
use super::sample::{Float, Sample};
use crate::codec::{ByteForm, Malformed, Reader, byte_form};

/// No sum of values overflows after each is multiplied by this power of two.
const SHRINK: f64 = 1.0 / (1_u64 << 63) as f64;

/// An integer below this bound stays exact while the integers of a chunk are added.
const EXACT_SUM_END: f64 = (1_u64 << 52) as f64;

/// A function of the samples in a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Redis's")]
pub enum Aggregator {
    Min,
    Max,
    Sum,
    Avg,
    Count,
    First,
    Last,
    Range,
    StdP,
    StdS,
    VarP,
    VarS,
    Twa,
    CountNan,
    CountAll,
}

byte_form!(enum Aggregator {
    0 Min, 1 Max, 2 Sum, 3 Avg, 4 Count, 5 First, 6 Last, 7 Range, 8 StdP, 9 StdS, 10 VarP, 11 VarS,
    12 Twa, 13 CountNan, 14 CountAll,
});

impl Aggregator {
    /// All aggregators.
    #[rustfmt::skip]
    pub const ALL: [Aggregator; 15] = [
        Self::Min, Self::Max, Self::Sum, Self::Avg, Self::Count, Self::First, Self::Last,
        Self::Range, Self::StdP, Self::StdS, Self::VarP, Self::VarS, Self::Twa, Self::CountNan,
        Self::CountAll,
    ];

    /// Its name in lower case.
    pub fn name(self) -> &'static str {
        const NAMES: [&str; Aggregator::ALL.len()] = [
            "min", "max", "sum", "avg", "count", "first", "last", "range", "std.p", "std.s",
            "var.p", "var.s", "twa", "countnan", "countall",
        ];
        NAMES[self as usize]
    }

    /// The aggregator with this name, in any case.
    pub fn named(name: &[u8]) -> Option<Aggregator> {
        Self::ALL.into_iter().find(|it| name.eq_ignore_ascii_case(it.name().as_bytes()))
    }

    pub(super) fn detail(self) -> Detail {
        match self {
            Self::Sum | Self::Avg => Detail::Sum,
            Self::StdP | Self::StdS | Self::VarP | Self::VarS | Self::Twa => Detail::All,
            Self::Min | Self::Max | Self::Range | Self::First | Self::Last => Detail::Extremes,
            Self::Count | Self::CountNan | Self::CountAll => Detail::Extremes,
        }
    }
}

/// How much of an [`Accumulator`] must be right, beside its counts and its first and last sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    Extremes,
    Sum,
    SumAndExtremes,
    All,
}

impl Detail {
    /// The least detail that includes both.
    pub fn union(self, other: Detail) -> Detail {
        match (self, other) {
            _ if self == other => self,
            (Detail::All, _) | (_, Detail::All) => Detail::All,
            _ => Detail::SumAndExtremes,
        }
    }
}

/// The borders of a bucket, and the nearest samples outside of it that are not NaN. `twa` needs
/// them, and so does `last` of an empty bucket.
#[derive(Clone, Copy, Debug, Default)]
pub struct Neighbours {
    /// The start of the bucket.
    pub start: u64,
    /// The start of the next bucket, or the end of the query if that comes first.
    pub end: u64,
    /// The sample before the bucket.
    pub before: Option<Sample>,
    /// The sample after the bucket.
    pub after: Option<Sample>,
}

/// The state of all aggregators for one bucket.
#[derive(Clone, Copy, Debug, Default)]
pub struct Accumulator {
    /// The number of the values that are not NaN.
    count: u64,
    nan_count: u64,
    first: Sample,
    last: Sample,
    min: f64,
    max: f64,
    sum: f64,
    /// The sum times `SHRINK`, for the average of values whose sum overflows.
    shrunk_sum: f64,
    /// The sums of the distances from the first value, and of their squares. Squares of the values
    /// themselves would lose the variance of large values to rounding.
    distances: f64,
    squares: f64,
    /// The area under the lines between the samples.
    area: f64,
}

impl Accumulator {
    /// Adds a sample. Only `twa` looks at the timestamps, which must rise for it.
    pub fn add(&mut self, sample: Sample) {
        self.add_all(&[sample], Detail::All);
    }

    pub(super) fn add_all(&mut self, samples: &[Sample], detail: Detail) {
        if self.count == 0
            && let Some(first) = samples.iter().find(|sample| !sample.value.is_nan())
        {
            (self.first, self.last) = (*first, *first);
            (self.min, self.max) = (first.value, first.value);
        }
        if detail == Detail::Sum
            && let Some(&last) = samples.last()
        {
            let sum = samples.iter().fold(self.sum, |sum, sample| sum + sample.value);
            // A finite sum proves that no value is NaN, and that nothing has overflowed.
            if sum.is_finite() {
                (self.sum, self.shrunk_sum, self.last) = (sum, sum * SHRINK, last);
                self.count = self.count.saturating_add(samples.len() as u64);
                return;
            }
        }
        // A copy stays in registers.
        let (mut next, mut nan_count) = (*self, 0);
        for &sample in samples {
            let value = sample.value;
            if value.is_nan() {
                nan_count += 1;
                continue;
            }
            next.include(value, value, value);
            if detail == Detail::All {
                let distance = value - next.first.value;
                next.distances += distance;
                next.squares += distance * distance;
                next.area += area_between(next.last, sample);
            }
            next.last = sample;
        }
        next.count = next.count.saturating_add(samples.len() as u64 - nan_count);
        next.nan_count = next.nan_count.saturating_add(nan_count);
        *self = next;
    }

    /// Adds a whole chunk, if its summary gives the same bits as its samples would.
    pub(super) fn add_summary(&mut self, chunk: &ChunkSummary, detail: Detail) -> bool {
        let is_exact = match detail {
            Detail::Extremes => !chunk.min.is_nan(),
            Detail::Sum | Detail::SumAndExtremes => {
                !chunk.sum.is_nan() && self.sum.abs() < EXACT_SUM_END && self.sum.fract() == 0.0
            }
            Detail::All => false,
        };
        if is_exact {
            if self.count == 0 {
                (self.first, self.min, self.max) = (chunk.first, chunk.min, chunk.max);
            }
            self.include(chunk.min, chunk.max, chunk.sum);
            (self.count, self.last) = (self.count + chunk.count as u64, chunk.last);
        }
        is_exact
    }

    #[inline]
    fn include(&mut self, min: f64, max: f64, sum: f64) {
        // `f64::min` may return either of two zeros, so replicas could differ.
        self.min = if min < self.min { min } else { self.min };
        self.max = if max > self.max { max } else { self.max };
        self.sum += sum;
        self.shrunk_sum += sum * SHRINK;
    }

    /// The newest of its samples that is not NaN.
    pub fn last(&self) -> Option<Sample> {
        (self.count > 0).then_some(self.last)
    }

    /// True if the bucket counts as empty for this aggregator.
    pub fn is_empty_for(&self, aggregator: Aggregator) -> bool {
        let sees_nan = matches!(aggregator, Aggregator::CountNan | Aggregator::CountAll);
        self.count == 0 && (self.nan_count == 0 || !sees_nan)
    }

    /// The result of an aggregator, also for an empty bucket.
    pub fn value(&self, aggregator: Aggregator, neighbours: &Neighbours) -> f64 {
        let count = self.count as f64;
        match aggregator {
            Aggregator::Count => count,
            Aggregator::CountNan => self.nan_count as f64,
            Aggregator::CountAll => count + self.nan_count as f64,
            Aggregator::Sum => self.sum,
            Aggregator::Twa => self.time_weighted_average(neighbours),
            Aggregator::Last => self.last().or(neighbours.before).map_or(f64::NAN, |it| it.value),
            _ if self.count == 0 => f64::NAN,
            Aggregator::First => self.first.value,
            Aggregator::Min => self.min,
            Aggregator::Max => self.max,
            Aggregator::Range => self.max - self.min,
            Aggregator::Avg if self.sum.is_finite() => self.sum / count,
            Aggregator::Avg => self.shrunk_sum / count / SHRINK,
            Aggregator::VarP => self.variance(count),
            Aggregator::VarS => self.variance(count - 1.0),
            Aggregator::StdP => self.variance(count).sqrt(),
            Aggregator::StdS => self.variance(count - 1.0).sqrt(),
        }
    }

    /// As in Redis, one value has the variance 0 also as a sample of a population.
    fn variance(&self, divisor: f64) -> f64 {
        let count = self.count as f64;
        // With one division at the end, the result for small integers is rounded only once.
        let spread = self.squares * count - self.distances * self.distances;
        if self.count == 1 || spread < 0.0 { 0.0 } else { spread / (count * divisor) }
    }

    fn time_weighted_average(&self, neighbours: &Neighbours) -> f64 {
        let Neighbours { start, end, before, after } = *neighbours;
        if self.count == 0 {
            let Some((before, after)) = before.zip(after) else { return f64::NAN };
            let at = |timestamp| interpolate(before, after, timestamp).value;
            return (at(start) + at(end)) / 2.0;
        }
        // Without a neighbour the average begins or ends at the bucket's own sample.
        let left = before.map_or(self.first, |before| interpolate(before, self.first, start));
        let right = after.map_or(self.last, |after| interpolate(self.last, after, end));
        if left.timestamp == right.timestamp {
            return self.last.value;
        }
        let area = area_between(left, self.first) + self.area + area_between(self.last, right);
        area / millis_between(left.timestamp, right.timestamp)
    }
}

/// An [`Accumulator`] as Redis keeps it. Only the totals that its aggregator needs must be right.
#[derive(Clone, Copy, Debug, Default)]
#[expect(missing_docs, reason = "most names are those of aggregators")]
pub struct BucketTotals {
    pub count: u64,
    pub sum: f64,
    /// It counts only if the sum has overflowed.
    pub mean: f64,
    /// The sum of the squares of the values.
    pub squares: f64,
    pub min: f64,
    pub max: f64,
    /// The first value, and the timestamp at which the area begins.
    pub first: Sample,
    pub last: Sample,
    /// The area under the lines up to the last sample.
    pub area: f64,
}

impl Accumulator {
    /// The state with these totals. For a variance their first value must be 0.
    pub fn of_totals(totals: &BucketTotals) -> Accumulator {
        let BucketTotals { count, sum, mean, squares, min, max, first, last, area } = *totals;
        let shrunk_sum = if sum.is_finite() { sum * SHRINK } else { mean * SHRINK * count as f64 };
        Accumulator {
            count,
            nan_count: 0,
            first,
            last,
            min,
            max,
            sum,
            shrunk_sum,
            distances: sum,
            squares,
            area,
        }
    }

    /// Its totals, in a bucket with this start and this sample before it.
    pub fn totals(&self, start: u64, before: Option<Sample>) -> BucketTotals {
        let Accumulator { count, first, last, min, max, sum, .. } = *self;
        let left = before.map_or(first, |before| interpolate(before, first, start));
        let mean = self.value(Aggregator::Avg, &Neighbours::default());
        let squares =
            self.squares + first.value * (2.0 * self.distances + count as f64 * first.value);
        let area = area_between(left, first) + self.area;
        let first = Sample { timestamp: left.timestamp, ..first };
        BucketTotals { count, sum, mean, squares, min, max, first, last, area }
    }
}

#[inline]
fn millis_between(earlier: u64, later: u64) -> f64 {
    later.wrapping_sub(earlier).cast_signed() as f64
}

#[inline]
fn area_between(left: Sample, right: Sample) -> f64 {
    (left.value / 2.0 + right.value / 2.0) * millis_between(left.timestamp, right.timestamp)
}

/// The point at a timestamp on the line through two samples.
fn interpolate(left: Sample, right: Sample, timestamp: u64) -> Sample {
    let rise = (right.value - left.value) * millis_between(left.timestamp, timestamp);
    Sample { timestamp, value: left.value + rise / millis_between(left.timestamp, right.timestamp) }
}

impl ByteForm for Accumulator {
    fn put(&self, out: &mut Vec<u8>) {
        let Accumulator { min, max, sum, shrunk_sum, distances, squares, area, .. } = *self;
        ((self.count, self.nan_count), (self.first, self.last)).put(out);
        for number in [min, max, sum, shrunk_sum, distances, squares, area] {
            Float(number).put(out);
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Accumulator, Malformed> {
        let ((count, nan_count), (first, last)) = ByteForm::take(reader)?;
        let mut number = || Float::take(reader).map(|it| it.0);
        Ok(Accumulator {
            count,
            nan_count,
            first,
            last,
            min: number()?,
            max: number()?,
            sum: number()?,
            shrunk_sum: number()?,
            distances: number()?,
            squares: number()?,
            area: number()?,
        })
    }
}
