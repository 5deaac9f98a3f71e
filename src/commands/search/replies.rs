//! The parts that the replies of several commands share, in the shapes that Redis gives them.

use nodesync_base::values::{Content, Score};
use nodesync_search::aggregate::NamedRow;
use nodesync_search::expression::Datum;
use nodesync_search::query::DEPTH_MAX;
use nodesync_search::{Budget, Error};

use crate::table::Reply;

/// The fields of a document, or the properties of an aggregated row.
pub fn row(row: NamedRow) -> Result<Reply, Error> {
    let mut pairs = list(row.len())?;
    for (name, value) in row {
        pairs.push((bulk(&name), datum(&value)?));
    }
    Ok(Reply::Map(pairs))
}

fn datum(value: &Datum) -> Result<Reply, Error> {
    let Datum::List(items) = value else {
        return Ok(value.text().map_or(Reply::Null, |text| bulk(&text)));
    };
    let mut replies = list(items.len())?;
    for item in items.iter() {
        replies.push(datum(item)?);
    }
    Ok(Reply::Array(replies))
}

/// A list with capacity for this many parts of a reply, unless the allocator has no such block.
pub fn list<T>(len: usize) -> Result<Vec<T>, Error> {
    let mut list = Vec::new();
    list.try_reserve_exact(len).map(|()| list).map_err(|_| Budget::OUT_OF_MEMORY)
}

/// A copy of a part of a document. A long one is in chunks, which fit into the allocator's gaps.
pub fn bulk(bytes: &[u8]) -> Reply {
    if bytes.len() < Budget::LONG_BLOCK_BYTES {
        return Reply::bulk(bytes);
    }
    Reply::Bulk(Content::Whole(bytes).to_chunks().into())
}

/// The parts of one result, each with its name in RESP3.
pub type ResultParts = Vec<(&'static str, Reply)>;

/// A page of results, and their total. In RESP2 the parts of all results follow the total.
pub fn page(
    total: u64,
    results: &mut dyn ExactSizeIterator<Item = Result<ResultParts, Error>>,
    is_resp3: bool,
) -> Result<Reply, Error> {
    let mut items: Vec<Reply> = list(1 + results.len())?;
    items.extend((!is_resp3).then(|| count(total)));
    for parts in results {
        let parts = parts?;
        if is_resp3 {
            items.push(result(parts));
        } else {
            items.try_reserve(parts.len()).map_err(|_| Budget::OUT_OF_MEMORY)?;
            items.extend(parts.into_iter().map(|(_, part)| part));
        }
    }
    Ok(if is_resp3 { envelope(total, items) } else { Reply::Array(items) })
}

/// The results in RESP3.
fn envelope(total: u64, results: Vec<Reply>) -> Reply {
    map(vec![
        ("attributes", Reply::Array(Vec::new())),
        ("total_results", count(total)),
        ("format", Reply::Simple("STRING")),
        ("results", Reply::Array(results)),
        ("warning", Reply::Array(Vec::new())),
    ])
}

/// One result in RESP3.
fn result(mut parts: ResultParts) -> Reply {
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

/// A time of microseconds, in milliseconds.
pub fn millis(micros: u64) -> Reply {
    double(micros as f64 / 1e3)
}

/// The tree of EXPLAINSCORE from its lines, which are indented by tabs. A line with lines below it
/// is an array of itself and their array.
pub fn explanation(text: &[u8]) -> Result<Reply, Error> {
    // From the last line up, the children of a line are complete when it comes.
    let mut levels: Vec<Vec<Reply>> = Vec::new();
    for line in text.rsplit(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        // A reply is written by recursion. Each level of a query has only a few parts.
        let depth = line.iter().take(4 * DEPTH_MAX).take_while(|byte| **byte == b'\t').count();
        levels.resize_with(depth + 2, Vec::new);
        let (mut children, mut tree) = (levels.pop().unwrap_or_default(), name(&line[depth..]));
        if !children.is_empty() {
            children.reverse();
            tree = Reply::Array(vec![tree, Reply::Array(children)]);
        }
        levels[depth].try_reserve(1).map_err(|_| Budget::OUT_OF_MEMORY)?;
        levels[depth].push(tree);
    }
    Ok(levels.first_mut().and_then(Vec::pop).unwrap_or(Reply::Null))
}
