//! TS.INFO.

use nodesync_base::types::Database;
use nodesync_base::values::Score;
use nodesync_base::values::time_series::{
    CHUNK_SAMPLES_MAX, ChunkInfo, DuplicatePolicy, Links, Rule, SeriesRef, TIMESTAMP_MAX,
};

use super::family::*;
use crate::prelude::*;
use crate::sketches::figures;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("ts.info", -2, READ, ACCESSED, info,
        "Returns the options, the labels, the rules and the sizes of a time series.")
        .syntax("key [DEBUG]"),
];

type Format = fn(Outcome) -> Reply;

/// The fields in the order of the outcome. Only DEBUG has the last two.
const FIELDS: [(&str, Format); 16] = [
    ("totalSamples", Reply::of),
    ("memoryUsage", Reply::of),
    ("firstTimestamp", Reply::of),
    ("lastTimestamp", Reply::of),
    ("retentionTime", Reply::of),
    ("chunkCount", Reply::of),
    ("chunkSize", Reply::of),
    ("chunkType", word_reply),
    ("duplicatePolicy", word_reply),
    ("labels", labels_reply),
    ("sourceKey", Reply::of),
    ("rules", rules_reply),
    ("ignoreMaxTimeDiff", Reply::of),
    ("ignoreMaxValDiff", Reply::of),
    ("keySelfName", Reply::of),
    ("Chunks", |chunks| Reply::of_nested(chunks, |chunk| figures(&CHUNK_FIELDS, chunk))),
];

const CHUNK_FIELDS: [&str; 5] =
    ["startTimestamp", "endTimestamp", "samples", "size", "bytesPerSample"];

/// About the memory of one chunk in the outcome and in the reply.
const CHUNK_REPLY_BYTES: u64 = 1 << 10;

fn info(args: Args<'_>) -> Parsed<'_> {
    let is_debug = match args.count() {
        2 => false,
        3 if args.is(2, "debug") => true,
        3 => return Err(unknown_option(args.at(2))),
        _ => return Err(wrong_count("ts.info")),
    };
    formatted(
        TsInfo { key: args.at(1), is_debug, is_redis_8: false, wants_links: true },
        |outcome| {
            let Outcome::All(values) = outcome else { return Reply::of(outcome) };
            let fields = FIELDS.into_iter().zip(values);
            Reply::Map(
                fields.map(|((name, format), it)| (Reply::Simple(name), format(it))).collect(),
            )
        },
    )
}

fn word_reply(outcome: Outcome) -> Reply {
    let Outcome::Value(word) = outcome else { return Reply::of(outcome) };
    Reply::Status(String::from_utf8_lossy(&word).into_owned())
}

fn labels_reply(outcome: Outcome) -> Reply {
    let Outcome::Names(words) = outcome else { return Reply::of(outcome) };
    Reply::Keyed(words.into_iter().map(Reply::Bulk).collect())
}

/// Each rule is an `All` of its destination, its duration, its aggregator and its alignment.
fn rules_reply(outcome: Outcome) -> Reply {
    let Outcome::All(rules) = outcome else { return Reply::of(outcome) };
    let (mut lists, mut pairs) = (Vec::new(), Vec::new());
    for rule in rules {
        let Outcome::All(parts) = rule else { continue };
        let mut parts = parts.into_iter();
        let destination = parts.next().map_or(Reply::Null, Reply::of);
        let mut rest: Vec<Reply> = parts.map(word_reply).collect();
        pairs.push((destination.clone(), Reply::Array(rest.clone())));
        rest.insert(0, destination);
        lists.push(Reply::Array(rest));
    }
    Reply::ByProtocol(Box::new([Reply::Array(lists), Reply::Map(pairs)]))
}

/// TS.INFO → `All` with the values of its fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TsInfo<'a> {
    pub key: &'a [u8],
    pub is_debug: bool,
    /// Redis 8 shows the default duplicate policy by its name, and Redis 7 as null.
    pub is_redis_8: bool,
    /// False for the step that reads all but the source and the rules.
    pub wants_links: bool,
}

scope!(TsInfo<'a> = keys { key });
encoding!(TsInfo<'a> = TIME_SERIES {} 4 { key, is_debug, is_redis_8, wants_links });
bindings!(TsInfo<'_> { is_redis_8: IsRedis8 });

impl<'a> Operation<'a> for TsInfo<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let chunks = if self.is_debug { estimate.size(self.key).count } else { 0 };
        // The retention may cut the first chunk, which is then decompressed.
        let oldest = estimate.at_worst(CHUNK_SAMPLES_MAX as u64 * SAMPLE_WORK);
        Cost::of_work(oldest + chunks * ELEMENT_WORK)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        if self.wants_links {
            return keys.read_linked(&self.clone().into());
        }
        read_series(keys.find(self.key).as_ref(), |series| {
            if self.is_debug {
                keys.headroom().take(series.chunk_rows().len() as u64 * CHUNK_REPLY_BYTES)?;
            }
            Ok(self.describe(series))
        })
    }
}

impl TsInfo<'_> {
    /// Puts the source and the rules into the outcome of that step.
    pub(crate) fn with_links(mut outcome: Outcome, links: &Links) -> Outcome {
        let Outcome::All(values) = &mut outcome else { return outcome };
        for ((name, _), value) in FIELDS.into_iter().zip(values) {
            match name {
                "sourceKey" => {
                    *value = links.source.as_deref().map_or(Outcome::Nil, Outcome::string)
                }
                "rules" => *value = Outcome::All(links.rules.iter().map(describe_rule).collect()),
                _ => {}
            }
        }
        outcome
    }

    fn describe(&self, series: SeriesRef<'_>) -> Outcome {
        let (options, first) = (series.options(), series.cursor().find(0..=TIMESTAMP_MAX, false));
        let policy = options.duplicate_policy.or(self.is_redis_8.then_some(DuplicatePolicy::Block));
        let encoding = if options.is_compressed { "compressed" } else { "uncompressed" };
        let labels = series.labels().flat_map(|(name, value)| [name, value]);
        let mut values = vec![
            integer(series.sample_count()),
            integer(series.collection().weight() as u64 + record_bytes(self.key)),
            integer(first.unwrap_or_default().timestamp),
            integer(series.last().unwrap_or_default().timestamp),
            integer(options.retention_ms),
            // The tail counts as a chunk.
            Outcome::count(series.chunk_rows().len() + 1),
            integer(options.chunk_size.into()),
            Outcome::string(encoding.as_bytes()),
            policy.map_or(Outcome::Nil, |policy| Outcome::string(policy.name().as_bytes())),
            Outcome::Names(labels.map(Value::from).collect()),
            Outcome::Nil,
            Outcome::All(Vec::new()),
            integer(options.ignore.0),
            double(options.ignore.1.0),
        ];
        if self.is_debug {
            let mut chunks = Vec::new();
            series.describe_chunks(&mut |chunk| chunks.push(describe_chunk(chunk)));
            values.extend([Outcome::string(Database::split(self.key).1), Outcome::All(chunks)]);
        }
        Outcome::All(values)
    }
}

fn describe_rule(rule: &Rule) -> Outcome {
    Outcome::All(vec![
        Outcome::string(&rule.destination),
        integer(rule.duration),
        Outcome::string(rule.aggregator.name().to_ascii_uppercase().as_bytes()),
        integer(rule.alignment),
    ])
}

fn describe_chunk(ChunkInfo { start, end, count, len }: ChunkInfo) -> Outcome {
    let timestamp = |it| if count == 0 { Outcome::Integer(-1) } else { integer(it) };
    Outcome::All(vec![
        timestamp(start),
        timestamp(end),
        Outcome::count(count),
        Outcome::count(len),
        double(len as f64 / count.max(1) as f64),
    ])
}

fn integer(number: u64) -> Outcome {
    Outcome::Integer(number.cast_signed())
}

fn double(number: f64) -> Outcome {
    Outcome::Score(Score::new(number).unwrap_or_default())
}
