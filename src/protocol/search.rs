//! The replies to the commands of search, in the shapes that Redis gives them.

mod info;

use bytes::Bytes;

use crate::commands::table::Reply;
use crate::search::aggregate::{Aggregate, NamedRow};
use crate::search::expression::Datum;
use crate::search::request::{Hit, Results, SearchResponse, Shown};
use crate::values::Score;

/// The reply with this result. RESP3 has other shapes than RESP2, not only other types.
pub fn reply(response: SearchResponse, is_resp3: bool) -> Reply {
    let bulks = |items: &[Bytes]| items.iter().map(|item| Reply::bulk(item)).collect();
    match response {
        SearchResponse::Results(results) if is_resp3 => {
            let Results { total, shown, hits } = results;
            envelope(total, hits.into_iter().map(|hit| result(parts(hit, shown))))
        }
        SearchResponse::Results(Results { total, shown, hits }) => {
            let parts = hits.into_iter().flat_map(|hit| parts(hit, shown));
            counted(total, parts.map(|(_, part)| part))
        }
        SearchResponse::Aggregate(rows) => aggregate(rows, is_resp3),
        SearchResponse::Cursor(read) => {
            Reply::Array(vec![aggregate(read.aggregate, is_resp3), count(read.id)])
        }
        SearchResponse::Info(definition, figures) => info::reply(&definition, &figures, is_resp3),
        SearchResponse::Tags(tags) => Reply::Set(bulks(&tags)),
        SearchResponse::Keys(keys) => Reply::Array(bulks(&keys)),
        SearchResponse::Names(names) => Reply::Set(names.iter().map(|it| name(it)).collect()),
        SearchResponse::Explanation(text) => Reply::text(text),
        SearchResponse::ExplanationLines(text) => {
            Reply::Array(text.split('\n').map(|line| name(line.as_bytes())).collect())
        }
    }
}

/// The parts of a hit, each with its name in RESP3.
fn parts(hit: Hit, shown: Shown) -> Vec<(&'static str, Reply)> {
    let mut parts = vec![("id", Reply::bulk(&hit.key))];
    if shown.score {
        parts.push(("score", double(hit.score)));
    }
    if shown.payload {
        parts.push(("payload", hit.payload.map_or(Reply::Null, |it| Reply::bulk(&it))));
    }
    if shown.sort_key {
        parts.push(("sortkey", hit.sort_key.map_or(Reply::Null, sort_key)));
    }
    if shown.fields {
        parts.push(("extra_attributes", row(hit.fields)));
    }
    parts
}

/// A sort key starts with a sign of its type.
fn sort_key(key: Datum) -> Reply {
    match key {
        Datum::Number(number) => {
            Score::new(number).map_or(Reply::Null, |it| Reply::text(format!("#{it}")))
        }
        Datum::String(string) => Reply::bulk(&[b"$", &string[..]].concat()),
        Datum::Null | Datum::List(_) => Reply::Null,
    }
}

fn aggregate(Aggregate { total, rows }: Aggregate, is_resp3: bool) -> Reply {
    let rows = rows.into_iter().map(row);
    if is_resp3 {
        envelope(total, rows.map(|row| result(vec![("extra_attributes", row)])))
    } else {
        counted(total, rows)
    }
}

fn row(row: NamedRow) -> Reply {
    Reply::Map(row.iter().map(|(name, value)| (Reply::bulk(name), datum(value))).collect())
}

fn datum(value: &Datum) -> Reply {
    match value {
        Datum::List(items) => Reply::Array(items.iter().map(datum).collect()),
        _ => value.text().map_or(Reply::Null, |text| Reply::bulk(&text)),
    }
}

/// The results in RESP2: their total, and then the page.
fn counted(total: u64, items: impl Iterator<Item = Reply>) -> Reply {
    Reply::Array([count(total)].into_iter().chain(items).collect())
}

/// The results in RESP3.
fn envelope(total: u64, results: impl Iterator<Item = Reply>) -> Reply {
    map(vec![
        ("attributes", Reply::Array(Vec::new())),
        ("total_results", count(total)),
        ("format", Reply::Simple("STRING")),
        ("results", Reply::Array(results.collect())),
        ("warning", Reply::Array(Vec::new())),
    ])
}

/// One result in RESP3.
fn result(mut parts: Vec<(&'static str, Reply)>) -> Reply {
    parts.push(("values", Reply::Array(Vec::new())));
    map(parts)
}

/// A map whose names are simple strings.
fn map(pairs: Vec<(&'static str, Reply)>) -> Reply {
    Reply::Map(pairs.into_iter().map(|(name, value)| (Reply::Simple(name), value)).collect())
}

/// A name that a client has chosen. Redis sends a simple string, which cannot hold every name.
fn name(name: &[u8]) -> Reply {
    match str::from_utf8(name) {
        Ok(text) if !text.contains(char::is_control) => Reply::Status(text.into()),
        _ => Reply::bulk(name),
    }
}

fn count(count: u64) -> Reply {
    Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX))
}

fn double(number: f64) -> Reply {
    Score::new(number).map_or_else(|| Reply::Decimal("nan".into()), Reply::Double)
}
