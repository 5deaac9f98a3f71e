//! Time series in both forms of an export.
//!
//! In JSON the `value` is an object, whose fields are all optional:
//!
//! | field | |
//! |---|---|
//! | `samples` | pairs of a timestamp and a number, or `"NaN"`; the timestamps rise |
//! | `retention_ms`, `chunk_size`, `compressed`, `duplicate_policy`, `ignore` | the options |
//! | `labels` | pairs of a name and a value |
//! | `source` | the key whose rule writes it |
//! | `rules` | objects with `destination`, `aggregator`, `bucket_ms`, `alignment_ms` and `state` |
//!
//! The `state` is the open bucket, in base64. Of several lines, the first one has the options and
//! the labels, and the last one the source and the rules.

use nodesync_base::codec::ByteForm;
use nodesync_base::types::parse_integer;
use nodesync_base::values::Collection;
use nodesync_base::values::time_series::{
    Aggregator, DuplicatePolicy, Float, Links, Options, Rule, Sample, SeriesRef, TIMESTAMP_MAX,
};
use serde_json::{Map, Number, Value, json};

use super::json_text::{bytes_of, text};

/// The value of a part, and true unless its texts are in base64.
pub fn to_json(part: SeriesRef<'_>) -> (Value, bool) {
    let (options, Links { source, rules }) = (part.options(), Links::of(part.collection()));
    let keys = source.iter().chain(rules.iter().map(|rule| &rule.destination)).map(Vec::as_slice);
    let is_utf8 = |bytes: &[u8]| str::from_utf8(bytes).is_ok();
    let is_text = part.labels().flat_map(|(name, value)| [name, value]).chain(keys).all(is_utf8);
    let sample = |it: Sample| json!([it.timestamp, number(it.value)]);
    let labels =
        part.labels().map(|(name, value)| json!([text(name, is_text), text(value, is_text)]));
    let rules = rules.iter().map(|rule| {
        json!({
            "destination": text(&rule.destination, is_text),
            "aggregator": rule.aggregator.name(),
            "bucket_ms": rule.duration,
            "alignment_ms": rule.alignment,
            "state": text(&rule.open.to_bytes(), false),
        })
    });
    let (usual, mut fields) = (Options::default(), Map::new());
    let mut put = |name: &str, value: Value, default: Value| {
        if value != default {
            fields.insert(name.into(), value);
        }
    };
    let ignore = |of: Options| json!([of.ignore.0, number(of.ignore.1.0)]);
    put("samples", part.samples(0..=TIMESTAMP_MAX).map(sample).collect(), Value::Null);
    put("retention_ms", options.retention_ms.into(), usual.retention_ms.into());
    put("chunk_size", options.chunk_size.into(), usual.chunk_size.into());
    put("compressed", options.is_compressed.into(), usual.is_compressed.into());
    put(
        "duplicate_policy",
        options.duplicate_policy.map(DuplicatePolicy::name).into(),
        Value::Null,
    );
    put("ignore", ignore(options), ignore(usual));
    put("labels", labels.collect(), json!([]));
    put("source", source.map(|key| text(&key, is_text)).into(), Value::Null);
    put("rules", rules.collect(), json!([]));
    (fields.into(), is_text)
}

fn number(value: f64) -> Value {
    Number::from_f64(value).map_or_else(|| Float(value).to_string().into(), Value::Number)
}

/// The fields of a value that have been read.
#[derive(Default)]
struct Described {
    is_base64: bool,
    options: Options,
    labels: Vec<[Vec<u8>; 2]>,
    links: Links,
    samples: Vec<Sample>,
}

impl Described {
    fn take(&mut self, name: &str, value: &Value) -> Option<()> {
        let Described { is_base64, options, labels, links, samples } = self;
        let bytes = |text: &Value| bytes_of("value", text, *is_base64).ok();
        match name {
            "samples" => {
                *samples = value.as_array()?.iter().map(sample_of).collect::<Option<_>>()?
            }
            "retention_ms" => options.retention_ms = value.as_u64()?,
            "chunk_size" => options.chunk_size = value.as_u64()?.try_into().ok()?,
            "compressed" => options.is_compressed = value.as_bool()?,
            "duplicate_policy" => {
                options.duplicate_policy = Some(DuplicatePolicy::named(value.as_str()?.as_bytes())?)
            }
            "ignore" => {
                options.ignore = sample_of(value).map(|it| (it.timestamp, Float(it.value)))?
            }
            "labels" => {
                for label in value.as_array()? {
                    let [name, value] = &label.as_array()?[..] else { return None };
                    labels.push([bytes(name)?, bytes(value)?]);
                }
            }
            "source" => links.source = Some(bytes(value)?),
            "rules" => {
                for rule in value.as_array()? {
                    links.rules.push(rule_of(bytes(rule.get("destination")?)?, rule.as_object()?)?);
                }
            }
            _ => return None,
        }
        Some(())
    }
}

fn sample_of(pair: &Value) -> Option<Sample> {
    let [timestamp, value] = &pair.as_array()?[..] else { return None };
    let value = value.as_f64().or_else(|| Some(Float::parse(value.as_str()?.as_bytes())?.0))?;
    Some(Sample { timestamp: timestamp.as_u64()?, value })
}

fn rule_of(destination: Vec<u8>, fields: &Map<String, Value>) -> Option<Rule> {
    const NAMES: [&str; 5] = ["destination", "aggregator", "bucket_ms", "alignment_ms", "state"];
    let aggregator = Aggregator::named(fields.get("aggregator")?.as_str()?.as_bytes())?;
    let alignment = fields.get("alignment_ms").map_or(Some(0), Value::as_u64)?;
    let mut rule =
        Rule::checked(destination, aggregator, fields.get("bucket_ms")?.as_u64()?, alignment)?;
    if let Some(state) = fields.get("state") {
        rule.open = ByteForm::from_bytes(&bytes_of("state", state, true).ok()?).ok()?;
    }
    fields.keys().all(|name| NAMES.contains(&name.as_str())).then_some(rule)
}

/// The part in a value. The error says what to write.
pub fn of_json(value: &Value, is_base64: bool) -> Result<Collection, String> {
    const EXAMPLE: &str = r#"{"labels":[["room","hall"]],"samples":[[1766025060000,21.5]]}"#;
    let wrong = |what: &str| format!("{what}: the `value` of a time series is like {EXAMPLE}");
    let mut read = Described { is_base64, ..Described::default() };
    for (name, field) in value.as_object().ok_or_else(|| wrong("this is no object"))? {
        read.take(name, field).ok_or_else(|| wrong(&format!("`{name}` is unknown or invalid")))?;
    }
    let part = Collection::new_series(read.options, &read.labels);
    let mut part = part.ok_or("an option of the time series is out of its range")?;
    if !part.series_mut().extend(&read.samples) {
        return Err("the timestamps of `samples` must rise, and stay below 2^63".into());
    }
    read.links.store(&mut part);
    Ok(part)
}

/// True for a command that may follow the TS.CREATE of an export.
pub fn continues(words: &[Vec<u8>], key: &[u8]) -> bool {
    matches!(&words[0][..], b"TS.MADD" | b"TS.ALTER" | b"TS.LOADCHUNK")
        && words.get(1).is_some_and(|it| it == key)
}

/// The part that a command of an export begins. `None` unless an export has exactly these words.
pub fn begin(words: &[Vec<u8>]) -> Option<Collection> {
    let mut options = Options::default();
    if words[0] != b"TS.CREATE" {
        let mut part = Collection::new_series(options, &[])?;
        return replay(&mut part, words).map(|()| part);
    }
    let mut rest = &words[2..];
    while let [name, value, others @ ..] = rest
        && name != b"IGNORE"
    {
        match (&name[..], &value[..]) {
            (b"RETENTION", _) => options.retention_ms = integer(value)?,
            (b"CHUNK_SIZE", _) => options.chunk_size = integer(value)?.try_into().ok()?,
            (b"ENCODING", b"COMPRESSED") => {}
            (b"ENCODING", b"UNCOMPRESSED") => options.is_compressed = false,
            (b"DUPLICATE_POLICY", _) => {
                options.duplicate_policy = Some(DuplicatePolicy::named(value)?)
            }
            _ => return None,
        }
        rest = others;
    }
    let (labels, []) =
        rest.strip_prefix(&["IGNORE", "0", "0", "LABELS"].map(Vec::from))?.as_chunks()
    else {
        return None;
    };
    Collection::new_series(options, labels)
}

/// Applies a command that [`continues`] a series. `None` unless an export has exactly these words.
pub fn replay(part: &mut Collection, words: &[Vec<u8>]) -> Option<()> {
    let held = part.as_ref().series()?;
    let (options, usual) = (held.options(), Options::default());
    match (&words[0][..], &words[2..]) {
        (b"TS.MADD", _) if options.ignore == usual.ignore => {
            let (triples, []) = words[1..].as_chunks() else { return None };
            let sample = |[key, timestamp, value]: &[Vec<u8>; 3]| {
                let sample =
                    Sample { timestamp: integer(timestamp)?, value: Float::parse(value)?.0 };
                (*key == words[1]).then_some(sample)
            };
            let samples: Vec<Sample> = triples.iter().map(sample).collect::<Option<_>>()?;
            part.series_mut().extend(&samples).then_some(())
        }
        (b"TS.ALTER", [name, millis, difference]) if name == b"IGNORE" => {
            let ignore = (integer(millis)?, Float::parse(difference).filter(|it| it.0 >= 0.0)?);
            part.series_mut().set_options(Options { ignore, ..options });
            Some(())
        }
        (b"TS.LOADCHUNK", pieces) => part.series_mut().join_part(&pieces.concat()),
        _ => None,
    }
}

fn integer(word: &[u8]) -> Option<u64> {
    parse_integer(word)?.try_into().ok()
}
