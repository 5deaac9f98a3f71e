//! The module type `TSDB-TYPE` in its encoding 8, as the time series of Redis Stack 7.4 write it.
//! The format has no public description: all this is read from that server's files.
//!
//! | fields | |
//! |---|---|
//! | key, retention, chunk size, encoding | 1 is uncompressed, 2 compressed |
//! | last timestamp, last value, samples | |
//! | duplicate policy | 0 for none |
//! | 0, or 1 and the source's key | a payload of DUMP has neither source nor rules |
//! | the two arguments of IGNORE | |
//! | labels, rules, chunks | each after their number: see `rule` and `chunk` |

mod chunk;
mod rule;

use std::io::{self, Write};
use std::mem;

use nodesync_base::values::time_series::{
    CHUNK_SAMPLES_MAX, DuplicatePolicy, Float, Links, Options, PART_SAMPLES, Sample, SeriesRef,
    TIMESTAMP_MAX,
};
use nodesync_base::values::{Collection, Kind};

use super::error::Error;
use super::module_fields::Field::{self, Double, End, Integer};
use super::module_fields::{Fields, write_fields};
use super::output::Output;
use chunk::{Chunk, chunk_fields};
use rule::{read_rule, rule_fields};

/// The id of the type, without its encoding.
pub const SERIES_ID: u64 = 0x4d20_c1f9_360f_1000;
pub const SERIES_ENCODING: u64 = 8;

const UNCOMPRESSED: u64 = 1;
const COMPRESSED: u64 = 2;

/// The samples of a written chunk. The number of chunks stands first, so their lengths vary.
const CHUNK_SAMPLES: usize = 1 << 10;

const BAD_SERIES: Error = Error::Damaged("time series");

/// Reads a series in parts.
pub struct SeriesReader {
    options: Options,
    /// The last part gets them.
    links: Links,
    part: Collection,
    chunk: Chunk,
    unread_chunks: u64,
    /// The sample after `part`.
    next: Option<Sample>,
}

impl SeriesReader {
    /// Reads all that follows the id, up to the first sample.
    pub fn begin(input: &mut dyn Fields) -> Result<SeriesReader, Error> {
        let (_key, retention_ms) = (input.text()?, input.integer()?);
        let chunk_size = input.integer()?.try_into().map_err(|_| BAD_SERIES)?;
        let is_compressed = match input.integer()? {
            UNCOMPRESSED => false,
            COMPRESSED => true,
            _ => return Err(BAD_SERIES),
        };
        let (newest, _value, _count) = (input.integer()?, input.double()?, input.integer()?);
        let duplicate_policy = match input.integer()?.checked_sub(1) {
            Some(number) => Some(*DuplicatePolicy::ALL.get(number as usize).ok_or(BAD_SERIES)?),
            None => None,
        };
        let source = if input.integer()? == 0 { None } else { Some(input.text()?) };
        let ignore = (input.integer()?, Float(input.double()?));
        let options = Options { retention_ms, chunk_size, is_compressed, duplicate_policy, ignore };

        let (mut labels, mut len) = (Vec::new(), 0);
        for _ in 0..input.integer()? {
            let label = [input.text()?, input.text()?];
            len += label[0].len() + label[1].len();
            input.admit(len)?;
            labels.push(label);
        }
        let mut links = Links { source, rules: Vec::new() };
        for _ in 0..input.integer()? {
            let rule = read_rule(input, newest)?;
            len += rule.destination.len();
            input.admit(len)?;
            links.rules.push(rule);
        }
        let part = Collection::new_series(options, &labels).ok_or(BAD_SERIES)?;
        let (chunk, unread_chunks) = (Chunk::default(), input.integer()?);
        let mut reader = SeriesReader { options, links, part, chunk, unread_chunks, next: None };
        reader.advance(input)?;
        Ok(reader)
    }

    /// The next part. Its samples count uncompressed, because the work for it grows with them.
    pub fn next_part(
        &mut self,
        input: &mut dyn Fields,
        part_len: usize,
    ) -> Result<Collection, Error> {
        let mut part = mem::replace(&mut self.part, Collection::new(Kind::TimeSeries));
        part.series_mut().set_options(self.options);
        let (mut samples, mut count) = (Vec::new(), 0);
        while let Some(sample) = self.next.filter(|_| count <= part_len / Sample::LEN) {
            samples.push(sample);
            count += 1;
            self.advance(input)?;
            if samples.len() == PART_SAMPLES {
                part.series_mut().extend(&mem::take(&mut samples));
                input.admit(part.as_ref().len().max(count))?;
            }
        }
        part.series_mut().extend(&samples);
        if !self.has_more() {
            self.links.store(&mut part);
        }
        Ok(part)
    }

    pub fn has_more(&self) -> bool {
        self.next.is_some()
    }

    /// Reads the next sample, or the end of the value.
    fn advance(&mut self, input: &mut dyn Fields) -> Result<(), Error> {
        let earliest = self.next.take().map_or(0, |previous| previous.timestamp + 1);
        loop {
            if let Some(sample) = self.chunk.next_sample()? {
                let rises = (earliest..=TIMESTAMP_MAX).contains(&sample.timestamp);
                self.next = Some(sample);
                return if rises { Ok(()) } else { Err(Error::Damaged("order of samples")) };
            }
            if self.unread_chunks == 0 {
                return if input.field()? == End { Ok(()) } else { Err(BAD_SERIES) };
            }
            self.unread_chunks -= 1;
            self.chunk = Chunk::read(input, self.options.is_compressed)?;
        }
    }
}

/// True if it has a rule that this encoding cannot hold.
pub fn has_newer_rule(series: SeriesRef<'_>) -> bool {
    series.rules().iter().any(|rule| rule_fields(rule, Sample::default()).is_none())
}

/// Writes what follows the type and the key of a series. A payload has no `key`.
pub async fn write_series(
    series: SeriesRef<'_>,
    key: Option<&[u8]>,
    out: &mut Output<impl Write>,
) -> io::Result<()> {
    // RESTORE can bring any count, which must not make the file endless.
    let count =
        (series.sample_count() as usize).min(series.collection().count() * CHUNK_SAMPLES_MAX);
    let chunks = count.div_ceil(CHUNK_SAMPLES).max(1);
    out.length(SERIES_ID | SERIES_ENCODING)?;
    write_fields(&head_fields(series, key, count, chunks), out).await?;
    let mut samples = series.samples(0..=TIMESTAMP_MAX);
    for _ in 0..chunks {
        let chunk = Vec::from_iter(samples.by_ref().take(CHUNK_SAMPLES));
        write_fields(&chunk_fields(&chunk, series.options().is_compressed), out).await?;
    }
    write_fields(&[End], out).await
}

fn head_fields(
    series: SeriesRef<'_>,
    key: Option<&[u8]>,
    count: usize,
    chunks: usize,
) -> Vec<Field> {
    let (options, last) = (series.options(), series.last().unwrap_or_default());
    let Links { source, rules } = key.map(|_| Links::of(series.collection())).unwrap_or_default();
    let mut fields = vec![
        Field::String(key.unwrap_or_default().into()),
        Integer(options.retention_ms),
        Integer(options.chunk_size.into()),
        Integer(if options.is_compressed { COMPRESSED } else { UNCOMPRESSED }),
        Integer(last.timestamp),
        Double(last.value),
        Integer(count as u64),
        Integer(options.duplicate_policy.map_or(0, |policy| policy as u64 + 1)),
        Integer(source.is_some().into()),
    ];
    fields.extend(source.map(Field::String));
    let (millis, Float(difference)) = options.ignore;
    fields.extend([Integer(millis), Double(difference), Integer(series.labels().count() as u64)]);
    for (name, value) in series.labels() {
        fields.extend([Field::String(name.into()), Field::String(value.into())]);
    }
    let rules = Vec::from_iter(rules.iter().filter_map(|rule| rule_fields(rule, last)));
    fields.push(Integer(rules.len() as u64));
    fields.append(&mut rules.concat());
    fields.push(Integer(chunks as u64));
    fields
}
