//! A series on its way to another server: as Redis's commands, or in *parts*.
//!
//! A part is a short series of its own. The first one has the labels, and the last one the links,
//! so no rule sees a sample twice.

use std::borrow::Cow;

use super::aggregate::{Accumulator, Aggregator, BucketTotals};
use super::options::Options;
use super::rules::{Links, OpenBucket, RULES_MAX, Rule};
use super::sample::{Float, TIMESTAMP_MAX};
use super::{SeriesMut, SeriesRef};
use crate::values::{Collection, CollectionRef, CommandWords, Kind};

/// The most samples of a part.
pub const PART_SAMPLES: usize = 1 << 14;

/// The encoding of a part is cut into words of this length, which any `--max-value-size` allows.
const WORD_LEN: usize = 512;

/// About the most bytes of a TS.MADD, and those of one sample beside its key.
const MADD_LEN_MAX: usize = 256 << 10;
const SAMPLE_TEXT_LEN: usize = 64;

/// Position 0 of a rewrite is TS.CREATE. From `SAMPLES` on a position names the next timestamp.
const IGNORE: usize = 1;
const LINKS: usize = 2;
const SAMPLES: usize = 3;

impl Collection {
    /// A series without samples. `None` if an option is out of its range.
    pub fn new_series(options: Options, labels: &[[Vec<u8>; 2]]) -> Option<Collection> {
        let Options { retention_ms, chunk_size, ignore: (millis, Float(difference)), .. } = options;
        let is_valid =
            retention_ms.max(millis) <= TIMESTAMP_MAX && chunk_size > 0 && difference >= 0.0;
        let labels = Vec::from_iter(labels.iter().map(|[name, value]| (&name[..], &value[..])));
        let mut series = Collection::new(Kind::TimeSeries);
        series.series_mut().set_options(options);
        series.series_mut().set_labels(&labels);
        is_valid.then_some(series)
    }
}

impl SeriesMut<'_> {
    /// Creates the series from its first encoded part, or adds a further one. Returns `None` and
    /// changes nothing if the part is invalid, too long, or does not begin after the newest sample.
    pub fn join_part(&mut self, encoded: &[u8]) -> Option<()> {
        let table = Collection::decode(Kind::TimeSeries, encoded).ok()?;
        let (part, links) = (SeriesRef(table.as_ref()), Links::of(table.as_ref()));
        let samples = Vec::from_iter(part.samples(0..=TIMESTAMP_MAX).take(PART_SAMPLES + 1));
        if samples.len() > PART_SAMPLES || links.rules.len() > RULES_MAX {
            return None;
        }
        if !self.as_ref().exists() {
            self.set_options(part.options());
            self.set_labels(&Vec::from_iter(part.labels()));
        }
        self.extend(&samples).then_some(())?;
        self.rewritten_samples += samples.len() as u64;
        // The commands of a rewrite name IGNORE only after the samples.
        let ignore = part.options().ignore;
        if ignore != Options::default().ignore {
            self.set_options(Options { ignore, ..self.as_ref().options() });
        }
        links.store(self.rows);
        Some(())
    }
}

impl<'a> SeriesRef<'a> {
    /// Its parts, at least one. They keep no cold chunk in memory.
    pub fn parts(self) -> impl Iterator<Item = Collection> + use<'a> {
        let (mut samples, mut is_first) = (self.samples(0..=TIMESTAMP_MAX).peekable(), true);
        std::iter::from_fn(move || {
            let mut part = self.bare_part();
            if std::mem::take(&mut is_first) {
                part.series_mut().set_labels(&Vec::from_iter(self.labels()));
            } else {
                samples.peek()?;
            }
            part.series_mut().extend(&Vec::from_iter(samples.by_ref().take(PART_SAMPLES)));
            if samples.peek().is_none() {
                Links::of(self.0).store(&mut part);
            }
            Some(part)
        })
    }

    /// A part that only replaces the links by those of this series.
    pub fn links_part(self) -> Collection {
        let mut part = self.bare_part();
        Links::of(self.0).store(&mut part);
        part
    }

    fn bare_part(self) -> Collection {
        let mut part = Collection::new(Kind::TimeSeries);
        part.series_mut().set_options(self.options());
        part
    }

    /// Its commands for [`ObjectRef::rewrite`](crate::values::ObjectRef::rewrite).
    pub(in crate::values) fn rewrite(
        self,
        key: &'a [u8],
        from: usize,
        put: &mut dyn FnMut(CommandWords<'a>) -> bool,
    ) -> Option<usize> {
        if from == 0 && !put(self.creation(key)) {
            return Some(SAMPLES);
        }
        if from == 0 || from >= SAMPLES {
            let mut samples =
                self.samples(from.saturating_sub(SAMPLES) as u64..=TIMESTAMP_MAX).peekable();
            while samples.peek().is_some() {
                let mut words = vec![word("TS.MADD")];
                for sample in
                    samples.by_ref().take(MADD_LEN_MAX.div_ceil(key.len() + SAMPLE_TEXT_LEN))
                {
                    words.extend([key.into(), word(sample.timestamp), word(Float(sample.value))]);
                }
                if !put(words) {
                    return Some(
                        samples.peek().map_or(IGNORE, |next| next.timestamp as usize + SAMPLES),
                    );
                }
            }
        }
        // Before the samples, IGNORE would drop those that have come late, or are older than it.
        let ignore = self.options().ignore;
        let alter =
            || vec![word("TS.ALTER"), key.into(), word("IGNORE"), word(ignore.0), word(ignore.1)];
        if from != LINKS && ignore != Options::default().ignore && !put(alter()) {
            return Some(LINKS);
        }
        // TS.CREATERULE needs both keys, and would lose the open bucket.
        if Links::of(self.0).names().next().is_some() {
            put(loading(key, self.links_part().as_ref()).into_iter().map(Cow::Owned).collect());
        }
        None
    }

    fn creation(self, key: &'a [u8]) -> CommandWords<'a> {
        let Options { retention_ms, chunk_size, is_compressed, duplicate_policy, .. } =
            self.options();
        let mut words = vec![word("TS.CREATE"), key.into(), word("RETENTION"), word(retention_ms)];
        let encoding = if is_compressed { "COMPRESSED" } else { "UNCOMPRESSED" };
        words.extend([word("ENCODING"), word(encoding)]);
        words.extend([word("CHUNK_SIZE"), word(chunk_size)]);
        if let Some(policy) = duplicate_policy {
            words.extend([word("DUPLICATE_POLICY"), word(policy.name())]);
        }
        // A label with the name of an option counts as that option, unless it stands before.
        words.extend(["IGNORE", "0", "0", "LABELS"].map(word));
        self.labels().for_each(|(name, value)| words.extend([name, value].map(Cow::from)));
        words
    }
}

impl Rule {
    /// A rule of another server, unless a number is out of its range.
    pub fn checked(
        destination: Vec<u8>,
        aggregator: Aggregator,
        duration: u64,
        alignment: u64,
    ) -> Option<Rule> {
        let is_valid = duration > 0 && duration.max(alignment) <= TIMESTAMP_MAX;
        is_valid.then(|| Rule::new(destination, aggregator, duration, alignment))
    }

    /// Opens a bucket with these totals, which include the newest sample.
    pub fn set_totals(&mut self, totals: &BucketTotals) {
        let earlier = Accumulator::of_totals(totals);
        self.open = Some(OpenBucket { earlier, has_newest: true, before: None });
    }
}

/// The TS.LOADCHUNK that adds a part to a key.
pub fn loading(key: &[u8], part: CollectionRef<'_>) -> Vec<Vec<u8>> {
    let mut encoded = Vec::new();
    part.encode(&mut |piece| encoded.extend_from_slice(piece));
    [&b"TS.LOADCHUNK"[..], key].into_iter().chain(encoded.chunks(WORD_LEN)).map(Vec::from).collect()
}

fn word(text: impl ToString) -> Cow<'static, [u8]> {
    text.to_string().into_bytes().into()
}
