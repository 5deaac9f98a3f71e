//! The parts that the replies of several commands share, in the shapes that Redis gives them.

use crate::commands::table::Reply;
use crate::search::Budget;
use crate::search::aggregate::NamedRow;
use crate::search::expression::Datum;
use crate::values::{Content, Score};

/// The fields of a document, or the properties of an aggregated row.
pub fn row(row: NamedRow) -> Reply {
    Reply::Map(row.iter().map(|(name, value)| (bulk(name), datum(value))).collect())
}

fn datum(value: &Datum) -> Reply {
    match value {
        Datum::List(items) => Reply::Array(items.iter().map(datum).collect()),
        _ => value.text().map_or(Reply::Null, |text| bulk(&text)),
    }
}

/// A copy of a part of a document. A long one is in chunks, which fit into the allocator's gaps.
pub fn bulk(bytes: &[u8]) -> Reply {
    if bytes.len() < Budget::LONG_BLOCK_BYTES {
        return Reply::bulk(bytes);
    }
    Reply::Bulk(Content::Whole(bytes).to_chunks().into())
}

/// The results in RESP2: their total, and then the page.
pub fn counted(total: u64, items: impl Iterator<Item = Reply>) -> Reply {
    Reply::Array([count(total)].into_iter().chain(items).collect())
}

/// The results in RESP3.
pub fn envelope(total: u64, results: impl Iterator<Item = Reply>) -> Reply {
    map(vec![
        ("attributes", Reply::Array(Vec::new())),
        ("total_results", count(total)),
        ("format", Reply::Simple("STRING")),
        ("results", Reply::Array(results.collect())),
        ("warning", Reply::Array(Vec::new())),
    ])
}

/// One result in RESP3.
pub fn result(mut parts: Vec<(&'static str, Reply)>) -> Reply {
    parts.push(("values", Reply::Array(Vec::new())));
    map(parts)
}

/// A map whose names are simple strings.
pub fn map(pairs: Vec<(&'static str, Reply)>) -> Reply {
    Reply::Map(pairs.into_iter().map(|(name, value)| (Reply::Simple(name), value)).collect())
}

/// A name that a client has chosen. Redis sends a simple string, which cannot hold every name.
pub fn name(name: &[u8]) -> Reply {
    match str::from_utf8(name) {
        Ok(text) if !text.contains(char::is_control) => Reply::Status(text.into()),
        _ => Reply::bulk(name),
    }
}

pub fn count(count: u64) -> Reply {
    Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX))
}

pub fn double(number: f64) -> Reply {
    Score::new(number).map_or_else(|| Reply::Decimal("nan".into()), Reply::Double)
}
