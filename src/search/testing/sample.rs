//! Random documents and queries over few words, so that most queries find some documents.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::rng::Rng;
use nodesync_base::types::{Record, UnixTime, Version};
use nodesync_base::values::geo::{Point, Unit};
use nodesync_base::values::json::Json;
use nodesync_base::values::{Collection, Entry, Kind, Listed};

use crate::index::{Options, Order, Scorer};
use crate::query::{Circle, Knn, Literal, NumericRange, Pattern, Query, TextFields, VectorRange};
use crate::schema::{Definition, FieldId, Source};
use crate::testing::parsed;

/// The fields of [`definition`], by their ids. `s` and `l` are a document's score and language.
const FIELDS: [&str; 10] = ["t", "u", "g", "h", "n", "m", "p", "v", "s", "l"];
const VECTOR: FieldId = 7;

const WORDS: [&str; 12] = [
    "run",
    "runs",
    "Running",
    "runner",
    "dog",
    "dogs",
    "fog",
    "the",
    "Äpfel",
    "kinder",
    "kind",
    r"a\.word_that_is_longer_than_an_inline_key",
];
const TAGS: [&str; 7] = ["red", "Red", "rose", "a b", "", " red ", "green"];
const NUMBERS: [f64; 8] = [f64::NEG_INFINITY, -2.5, -0.0, 0.0, 1.0, 2.0, 1e300, f64::INFINITY];

/// One of these, at random.
pub fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.below(all.len() as u64) as usize]
}

fn some<T>(rng: &mut Rng, min: u64, max: u64, mut one: impl FnMut(&mut Rng) -> T) -> Vec<T> {
    (0..min + rng.below(max - min + 1)).map(|_| one(rng)).collect()
}

/// The index `i` over the keys that begin with `k`, with fields of every type.
pub fn definition(source: Source) -> Arc<Definition> {
    let line = "i ON SOURCE PREFIX 1 k FILTER !exists(@m)||@m!=2 SCORE_FIELD #s LANGUAGE_FIELD #l \
        SCHEMA #t AS t TEXT INDEXEMPTY INDEXMISSING #u AS u TEXT WEIGHT 3 NOSTEM SORTABLE \
        #g AS g TAG SEPARATOR , INDEXEMPTY INDEXMISSING #h AS h TAG CASESENSITIVE \
        #n AS n NUMERIC INDEXMISSING #m AS m NUMERIC #p AS p GEO \
        #v* AS v VECTOR FLAT 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2";
    let (start, each) = if source == Source::Json { ("$.", "[*]") } else { ("", "") };
    let line = line.replace("SOURCE", source.name()).replace('#', start).replace('*', each);
    Arc::new(parsed(&line).unwrap())
}

/// One of about `count` keys. A few are long, and a few lack the prefix.
pub fn key(rng: &mut Rng, count: u64) -> Vec<u8> {
    let number = rng.below(count);
    let prefix = ["x", "k:with a name of more than twenty bytes:"].get(number as usize % 20);
    format!("{}{number}", prefix.unwrap_or(&"k")).into()
}

/// A new state of a key: mostly a document, else a tombstone or a string. Some expire soon.
pub fn record(rng: &mut Rng, source: Source, key: &[u8], time: UnixTime) -> Record {
    let version = Version(1);
    let expiry = rng.chance(1, 8).then(|| UnixTime(time.0 + rng.below(100)));
    if rng.chance(1, 8) {
        return Record::new(version, key, rng.chance(1, 4).then_some(b"a string"));
    }
    let names: Vec<_> = FIELDS.into_iter().filter(|_| rng.chance(4, 5)).collect();
    if source == Source::Json {
        let members = names.iter().map(|name| (name.to_string(), json_value(rng, name)));
        let text = serde_json::Value::Object(members.collect()).to_string();
        let object = Json::parse(text.as_bytes()).unwrap().into_object();
        return Record::of_object(version, key, object, expiry);
    }
    let mut hash = Collection::new(Kind::Hash);
    for name in names {
        hash.put(Entry::two(name.as_bytes(), &hash_value(rng, name)));
        if rng.chance(1, 15) {
            hash.set_deadline(name.as_bytes(), Some(time.0 + rng.below(100)));
        }
    }
    Record::of_collection(version, key, hash, expiry)
}

/// The hash with a new value in one field.
pub fn changed(rng: &mut Rng, old: &Record) -> Option<Record> {
    let (mut hash, name) = (old.collection()?.to_owned(), pick(rng, &FIELDS));
    hash.put(Entry::two(name.as_bytes(), &hash_value(rng, name)));
    Some(Record::of_collection(old.version(), old.key(), hash, old.deadline()))
}

fn hash_value(rng: &mut Rng, name: &str) -> Vec<u8> {
    match name {
        "n" | "p" | "v" if rng.chance(1, 30) => "misfit".into(),
        "v" => vector(rng),
        _ => string(rng, name).into(),
    }
}

fn json_value(rng: &mut Rng, name: &str) -> serde_json::Value {
    let one = |rng: &mut Rng| match name {
        _ if rng.chance(1, 10) => serde_json::Value::Null,
        "h" | "n" if rng.chance(1, 20) => true.into(),
        "n" | "m" | "s" => pick(rng, &NUMBERS[1..7]).into(),
        "v" => vector(rng).into(),
        _ => string(rng, name).into(),
    };
    if name == "v" || rng.chance(1, 4) { some(rng, 0, 3, one).into() } else { one(rng) }
}

fn string(rng: &mut Rng, name: &str) -> String {
    match name {
        "t" | "u" => some(rng, 0, 6, |rng| pick(rng, &WORDS)).join(pick(rng, &[" ", ", ", "\n"])),
        "g" | "h" => some(rng, 1, 2, |rng| pick(rng, &TAGS)).join(","),
        "n" | "m" => pick(rng, &NUMBERS).to_string(),
        "s" => pick(rng, &["0.5", "1", "-1", "x"]).into(),
        "l" => pick(rng, &["german", "english", "klingon"]).into(),
        _ => {
            let Point { longitude, latitude } = point(rng);
            format!("{longitude},{latitude}")
        }
    }
}

/// Few different vectors, so that many distances are equal.
fn vector(rng: &mut Rng) -> Vec<u8> {
    vec![rng.below(4) as u8, rng.below(4) as u8]
}

/// Places near the date line, and places anywhere up to the edges of the map.
fn point(rng: &mut Rng) -> Point {
    let mut degrees = |max: f64| (rng.below(41) as f64 / 20.0 - 1.0) * max;
    let (longitude, latitude, near) = (degrees(180.0), degrees(85.051_128_78), degrees(1.0));
    if rng.chance(1, 2) {
        return Point { longitude, latitude };
    }
    Point { longitude: 180_f64.copysign(near) - near, latitude: latitude / 85.0 }
}

fn pattern(rng: &mut Rng, words: &[&'static str]) -> Pattern {
    let word = Bytes::from(pick(rng, words));
    let part = Bytes::from(pick(rng, &["r", "un", "og", "ed", "ä", "s"]));
    match rng.below(10) {
        0 => Pattern::Prefix(part),
        1 => Pattern::Suffix(part),
        2 => Pattern::Infix(part),
        3 => Pattern::Wildcard(pick(rng, &["r?n*", "*o?", "*", "r*e*"]).into()),
        4 => Pattern::Fuzzy(word, 1 + rng.below(3) as u8),
        _ => Pattern::Word(word),
    }
}

fn leaf(rng: &mut Rng, names: &mut usize) -> Query {
    let words = ["run", "runs", "running", "dog", "dogs", "fog", "apfel", "kindern", "", "none"];
    let fields = TextFields(pick(rng, &[u128::MAX, u128::MAX, 1, 2]));
    match rng.below(14) {
        0 => pick(rng, &[&Query::All, &Query::All, &Query::Nothing]).clone(),
        1 => Query::Missing(pick(rng, &[0, 2, 4])),
        2 | 3 => {
            let tags = some(rng, 1, 2, |rng| pattern(rng, &["red", "Red", "a b", "", "green"]));
            Query::Tags(pick(rng, &[2, 3]), tags)
        }
        4 | 5 => {
            let (min, max) = (pick(rng, &NUMBERS[..6]), pick(rng, &NUMBERS[2..]));
            let (excludes_min, excludes_max) = (rng.chance(1, 2), rng.chance(1, 2));
            Query::Numeric(
                pick(rng, &[4, 5]),
                NumericRange { min, max, excludes_min, excludes_max },
            )
        }
        6 => {
            let radius = pick(rng, &[0.1, 60.0, 150.0, 900.0, 4_000.0, 9_000.0, 30_000.0]);
            Query::Geo(6, Circle { centre: point(rng), radius, unit: Unit::Kilometres })
        }
        7 => {
            *names += 1;
            let distance_name = rng.chance(2, 3).then(|| format!("d{names}").into());
            let (vector, radius) = (vector(rng).into(), rng.below(6) as f64);
            let range = VectorRange { field: VECTOR, vector, radius, epsilon: None, distance_name };
            Query::VectorRange(Box::new(range))
        }
        8 => Query::Phrase(fields, some(rng, 1, 3, |rng| pick(rng, &words[..6]).into())),
        9 => {
            let mut words: Vec<Bytes> = some(rng, 1, 2, |rng| pick(rng, &words[..6]).into());
            let candidates = Query::Phrase(fields, words.clone());
            words.insert(rng.below(2) as usize, "the".into());
            Query::Literal(Box::new(Literal { fields, words, candidates }))
        }
        _ => Query::Text(fields, pattern(rng, &words)),
    }
}

fn tree(rng: &mut Rng, depth: u64, names: &mut usize) -> Query {
    if depth == 0 || rng.chance(1, 4) {
        return leaf(rng, names);
    }
    let mut parts = some(rng, 2, 3, |rng| tree(rng, depth - 1, names));
    match rng.below(9) {
        0 | 1 => Query::And(parts),
        2 | 3 => Query::Or(parts),
        4 | 5 => {
            let slop = rng.chance(3, 4).then(|| pick(rng, &[0, 1, 3, 99, u32::MAX]));
            Query::Near { parts, slop, in_order: rng.chance(1, 2) }
        }
        6 => Query::Not(Box::new(parts.remove(0))),
        7 => Query::Optional(Box::new(parts.remove(0))),
        _ => Query::Weighted(pick(rng, &[0.0, 0.3, 2.0]), Box::new(parts.remove(0))),
    }
}

/// A random query on the fields of [`definition`].
pub fn query(rng: &mut Rng) -> Query {
    let depth = rng.below(4);
    let filter = tree(rng, depth, &mut 0);
    if rng.chance(4, 5) {
        return filter;
    }
    let (k, vector) = (pick(rng, &[0, 1, 5, 10_000]), vector(rng).into());
    let distance_name = "d0".into();
    Query::Knn(Box::new(Knn { filter, k, field: VECTOR, vector, ef_runtime: None, distance_name }))
}

/// Random options of a query.
pub fn options(rng: &mut Rng) -> Options {
    Options {
        scorer: rng.chance(5, 6).then(|| pick(rng, &Scorer::ALL).0),
        in_keys: rng.chance(1, 10).then(|| some(rng, 0, 30, |rng| key(rng, 50).into())),
        is_verbatim: rng.chance(1, 6),
        slop: rng.chance(1, 10).then_some(1),
        in_order: rng.chance(1, 10),
        ..Options::default()
    }
}

/// A random order for the matches of this query.
pub fn order(rng: &mut Rng, query: &Query) -> Order {
    let is_descending = rng.chance(1, 2);
    match (rng.below(5), query.distance_names().first()) {
        (0, _) => Order::Key,
        (1 | 2, _) => Order::Field { field: rng.below(6) as usize, is_descending },
        (3, Some(name)) => Order::Distance { name: (*name).clone(), is_descending },
        _ => Order::Score,
    }
}
