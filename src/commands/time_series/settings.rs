//! The options of the commands that create or alter a series.

use nodesync_base::values::Score;
use nodesync_base::values::time_series::{DuplicatePolicy, Float, Options, SeriesMut};

use super::family::*;
use crate::collections::Words;
use crate::prelude::*;

/// The most bytes in the names and values of the labels of a series. They never leave the memory.
const LABELS_LEN_MAX: usize = 64 << 10;

const BAD_LABELS: &str = "ERR TSDB: Couldn't parse LABELS";

/// The options and labels that a command names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeriesSettings<'a> {
    pub retention_ms: Option<u64>,
    pub is_compressed: Option<bool>,
    pub chunk_size: Option<u32>,
    pub duplicate_policy: Option<DuplicatePolicy>,
    pub ignore: Option<(u64, Float)>,
    pub labels: Option<Vec<(&'a [u8], &'a [u8])>>,
}

borrowed_form!(struct SeriesSettings<'a> {
    retention_ms, is_compressed, chunk_size, duplicate_policy, ignore, labels,
});

/// The name of a command's own option, and the reader of its one argument.
pub type OwnOption<'o> = (&'static str, &'o mut dyn FnMut(&[u8]) -> Result<(), &'static str>);

impl<'a> SeriesSettings<'a> {
    /// Reads all of `args`. As in Redis, the first of two equal options counts.
    pub fn parse(args: Args<'a>, mut own: Option<OwnOption<'_>>) -> Result<Self, Reply> {
        let (mut settings, mut at) = (SeriesSettings::default(), 0);
        while at < args.count() && !args.is(at, "labels") {
            let taken = settings.take(args.behind(at), &mut own).map_err(Reply::error)?;
            at += taken.ok_or_else(|| unknown_option(args.at(at)))?;
        }
        if at == args.count() {
            return Ok(settings);
        }
        // Redis finds options among the labels too, and clients send IGNORE and ON_DUPLICATE there.
        let (words, mut has_option) = (args.behind(at + 1), false);
        for at in 0..words.count() {
            has_option |= matches!(settings.take(words.behind(at), &mut own), Ok(Some(_)));
        }
        let pairs = (0..words.count() / 2).map(|at| (words.at(2 * at), words.at(2 * at + 1)));
        // The filters of queries give these bytes a meaning.
        let is_invalid = |(name, value): (&[u8], &[u8])| {
            name.is_empty() || value.is_empty() || value.iter().any(|byte| b"(),".contains(byte))
        };
        if words.count() % 2 == 1 && !has_option || pairs.clone().any(is_invalid) {
            return Err(Reply::error(BAD_LABELS));
        }
        if words.rest(0).map(<[u8]>::len).sum::<usize>() > LABELS_LEN_MAX {
            return Err(Reply::error("ERR TSDB: the labels of a series take at most 64 KB"));
        }
        Ok(SeriesSettings { labels: Some(pairs.collect()), ..settings })
    }

    /// Reads the option at the front, and returns the number of its words. `None` for another word.
    fn take(
        &mut self,
        args: Args<'_>,
        own: &mut Option<OwnOption<'_>>,
    ) -> Result<Option<usize>, &'static str> {
        let word = |at| args.rest(at).next().unwrap_or_default();
        if args.is(0, "retention") {
            self.retention_ms.get_or_insert(parse_retention(word(1))?);
        } else if args.is(0, "chunk_size") {
            self.chunk_size.get_or_insert(parse_chunk_size(word(1))?);
        } else if args.is(0, "duplicate_policy") {
            self.duplicate_policy.get_or_insert(parse_policy(word(1))?);
        } else if args.is(0, "encoding") {
            let is_compressed = parse_encoding(word(1));
            self.is_compressed
                .get_or_insert(is_compressed.ok_or("ERR TSDB: unknown ENCODING parameter")?);
        } else if let Some(is_compressed) = parse_encoding(word(0)) {
            self.is_compressed.get_or_insert(is_compressed);
            return Ok(Some(1));
        } else if args.is(0, "ignore") {
            self.ignore.get_or_insert(parse_ignore(word(1), word(2))?);
            return Ok(Some(3));
        } else if let Some((name, read)) = own
            && args.is(0, name)
        {
            read(word(1))?;
        } else {
            return Ok(None);
        }
        Ok(Some(2))
    }

    /// Creates or alters a series.
    pub fn apply(&self, series: &mut SeriesMut<'_>) {
        let old = series.as_ref().options();
        series.set_options(Options {
            retention_ms: self.retention_ms.unwrap_or(old.retention_ms),
            chunk_size: self.chunk_size.unwrap_or(old.chunk_size),
            is_compressed: self.is_compressed.unwrap_or(old.is_compressed),
            duplicate_policy: self.duplicate_policy.or(old.duplicate_policy),
            ignore: self.ignore.unwrap_or(old.ignore),
        });
        if let Some(labels) = &self.labels {
            series.set_labels(labels);
        }
    }

    /// An upper bound of the bytes of its labels in a series.
    pub fn labels_len(&self) -> usize {
        self.labels.iter().flatten().map(|(name, value)| name.len() + value.len() + 6).sum()
    }

    /// Adds its options to a command.
    pub fn append_to(&self, mut words: Words<'a>) -> Words<'a> {
        if let Some(millis) = self.retention_ms {
            words = words.text("RETENTION").text(millis);
        }
        if let Some(is_compressed) = self.is_compressed {
            let name = if is_compressed { "COMPRESSED" } else { "UNCOMPRESSED" };
            words = words.text("ENCODING").text(name);
        }
        if let Some(size) = self.chunk_size {
            words = words.text("CHUNK_SIZE").text(u64::from(size));
        }
        if let Some(policy) = self.duplicate_policy {
            words = words.text("DUPLICATE_POLICY").text(policy.name());
        }
        if let Some((millis, difference)) = self.ignore {
            words = words.text("IGNORE").text(millis).text(difference);
        }
        if let Some(labels) = &self.labels {
            words = words.text("LABELS");
            words = labels.iter().fold(words, |words, &(name, value)| words.all([name, value]));
        }
        words
    }
}

fn parse_retention(word: &[u8]) -> Result<u64, &'static str> {
    let millis = parse_integer(word).ok_or("ERR TSDB: Couldn't parse RETENTION")?;
    millis.try_into().or(Err("TSDB: Couldn't parse RETENTION"))
}

fn parse_chunk_size(word: &[u8]) -> Result<u32, &'static str> {
    match parse_integer(word).ok_or("ERR TSDB: Couldn't parse CHUNK_SIZE")? {
        size @ 48..=1_048_576 if size % 8 == 0 => Ok(size as u32),
        _ => Err("ERR TSDB: CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]"),
    }
}

/// True for COMPRESSED, and false for UNCOMPRESSED.
fn parse_encoding(word: &[u8]) -> Option<bool> {
    let is_compressed = word.eq_ignore_ascii_case(b"compressed");
    (is_compressed || word.eq_ignore_ascii_case(b"uncompressed")).then_some(is_compressed)
}

/// The argument of DUPLICATE_POLICY or ON_DUPLICATE.
pub fn parse_policy(word: &[u8]) -> Result<DuplicatePolicy, &'static str> {
    if word.is_empty() {
        return Err("ERR TSDB: Couldn't parse DUPLICATE_POLICY");
    }
    DuplicatePolicy::named(word).ok_or("ERR TSDB: Unknown DUPLICATE_POLICY")
}

fn parse_ignore(millis: &[u8], difference: &[u8]) -> Result<(u64, Float), &'static str> {
    let both = parse_integer(millis).zip(Score::parse(difference));
    let (millis, difference) = both.ok_or("ERR TSDB: Couldn't parse IGNORE")?;
    if millis < 0 || difference.get() < 0.0 {
        return Err("ERR TSDB: IGNORE arguments cannot be negative");
    }
    Ok((millis.cast_unsigned(), Float(difference.get())))
}
