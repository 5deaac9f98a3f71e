//! Compaction rules as a series stores them: its rules if it is a source, or else its source.
//!
//! Both hold the other key by the client's name, which means a key of the same database. A link
//! counts only while both ends name each other. So a key can go without a look at its links.

use std::ops::RangeInclusive;

use super::aggregate::{Accumulator, Aggregator, Neighbours};
use super::range::Aggregation;
use super::sample::Sample;
use super::{RULES, SOURCE, SeriesMut, SeriesRef};
use crate::codec::{ByteForm, byte_form};
use crate::values::{Collection, CollectionRef};

/// The most rules of one source.
pub const RULES_MAX: usize = 64;

/// The links of a series, also those whose other end is gone.
#[derive(Clone, Debug, Default)]
pub struct Links {
    /// The series that it compacts.
    pub source: Option<Vec<u8>>,
    /// Its rules, the oldest one first.
    pub rules: Vec<Rule>,
}

/// A rule at its source.
#[derive(Clone, Debug)]
pub struct Rule {
    /// The series that gets one sample for each closed bucket.
    pub destination: Vec<u8>,
    /// The function of each bucket.
    pub aggregator: Aggregator,
    /// The duration of a bucket in milliseconds.
    pub duration: u64,
    /// A timestamp at which a bucket begins.
    pub alignment: u64,
    /// `None` until the first sample after its creation. As in Redis, older samples do not count.
    pub open: Option<OpenBucket>,
}

/// The bucket of the newest sample. Its samples may expire before it closes.
#[derive(Clone, Copy, Debug, Default)]
pub struct OpenBucket {
    /// Its samples but the newest one, which counters replace many times.
    pub earlier: Accumulator,
    /// True if `earlier` has the newest sample too, as after an import.
    pub has_newest: bool,
    /// The last number before the bucket, for `twa`.
    pub before: Option<Sample>,
}

byte_form!(struct Links { source, rules });
byte_form!(struct Rule { destination, aggregator, duration, alignment, open });
byte_form!(struct OpenBucket { earlier, has_newest, before });

impl Links {
    /// The links of a series.
    pub fn of(series: CollectionRef<'_>) -> Links {
        let source = series.row(&[SOURCE]).map(<[u8]>::to_vec);
        Links { source, rules: SeriesRef(series).rules() }
    }

    /// Replaces the links of a series that exists.
    pub fn store(&self, series: &mut Collection) {
        match &self.source {
            Some(source) => series.put_row(&[SOURCE], source),
            None => _ = series.remove_row(&[SOURCE]),
        }
        series.series_mut().set_rules(&self.rules);
    }

    /// The rule with this destination.
    pub fn rule_to(&self, destination: &[u8]) -> Option<&Rule> {
        self.rules.iter().find(|rule| rule.destination == destination)
    }

    /// The names of all other ends.
    pub fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.source.as_deref().into_iter().chain(self.rules.iter().map(|it| &it.destination[..]))
    }
}

impl SeriesMut<'_> {
    /// Replaces the rules of a series that exists.
    pub fn set_rules(&mut self, rules: &Vec<Rule>) {
        if rules.is_empty() {
            self.rows.remove_row(&[RULES]);
        } else {
            self.rows.put_row(&[RULES], &rules.to_bytes());
        }
    }
}

impl SeriesRef<'_> {
    /// Its rules, also those whose destination is gone.
    #[inline]
    pub fn rules(self) -> Vec<Rule> {
        self.0.row(&[RULES]).and_then(|row| Vec::from_bytes(row).ok()).unwrap_or_default()
    }
}

impl OpenBucket {
    /// All its samples.
    pub fn with_newest(&self, newest: Sample) -> Accumulator {
        let mut all = self.earlier;
        if !self.has_newest {
            all.add(newest);
        }
        all
    }
}

impl Rule {
    /// A rule that has seen no sample.
    pub fn new(
        destination: Vec<u8>,
        aggregator: Aggregator,
        duration: u64,
        alignment: u64,
    ) -> Rule {
        Rule { destination, aggregator, duration, alignment, open: None }
    }

    /// The timestamps of the bucket around a timestamp.
    pub fn bucket(&self, timestamp: u64) -> RangeInclusive<u64> {
        Aggregation::bucket(timestamp, self.duration, self.alignment)
    }

    /// The sample that LATEST shows, if the source has this newest sample.
    pub fn open_sample(&self, newest: Sample) -> Option<Sample> {
        let open = self.open.as_ref()?;
        self.sample_of(newest.timestamp, &open.with_newest(newest), open.before, None)
    }

    /// The sample for the bucket around a timestamp, which has these samples and neighbours.
    pub(super) fn sample_of(
        &self,
        timestamp: u64,
        samples: &Accumulator,
        before: Option<Sample>,
        after: Option<Sample>,
    ) -> Option<Sample> {
        let (start, last) = self.bucket(timestamp).into_inner();
        let value =
            samples.value(self.aggregator, &Neighbours { start, end: last + 1, before, after });
        (!samples.is_empty_for(self.aggregator)).then_some(Sample { timestamp: start, value })
    }
}

/// The open bucket of a source's rule for this destination.
pub fn open_bucket(source: CollectionRef<'_>, destination: &[u8]) -> Option<Sample> {
    let newest = source.series()?.last()?;
    Links::of(source).rule_to(destination)?.open_sample(newest)
}
