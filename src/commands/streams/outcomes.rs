//! The outcomes of commands on streams. An error that names a key or a group is an
//! `Outcome::Error`.

use std::ops::Range;

use nodesync_base::types::Database;
use nodesync_base::values::{StreamId, StreamRef};

use crate::collections::{Queried, of_kind};
use crate::prelude::*;

/// The most items of a reply that is made in memory: pending entries, consumers and groups.
pub const LISTED_MAX: usize = 200_000;

/// An outcome. `Err` holds an `Outcome::Error` or an `Outcome::Failed`.
pub type Answer = Result<Outcome, Outcome>;

/// An answer as the result of an operation.
pub fn ran(answer: Answer) -> Ran {
    match answer {
        Err(Outcome::Failed(failure)) => Err(failure),
        Ok(outcome) | Err(outcome) => Ok(outcome),
    }
}

/// The stream of a record; `None` without a record.
pub fn stream_of(held: Option<&Record>) -> Result<Option<StreamRef<'_>>, Outcome> {
    let held = of_kind(held, Kind::Stream).map_err(Outcome::Failed)?;
    Ok(held.and_then(CollectionRef::stream))
}

/// A client's count as a number of rows.
pub fn saturated(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

/// A count or a time. Replies have no higher integers.
pub fn number(number: u64) -> Outcome {
    Outcome::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

/// An id as a string.
pub fn id_string(id: StreamId) -> Outcome {
    let (mut ms, mut seq) = (itoa::Buffer::new(), itoa::Buffer::new());
    let (ms, seq) = (ms.format(id.ms).as_bytes(), seq.format(id.seq).as_bytes());
    Outcome::Value(Value::filled(ms.len() + 1 + seq.len(), |to| {
        to[..ms.len()].copy_from_slice(ms);
        to[ms.len()] = b'-';
        to[ms.len() + 1..].copy_from_slice(seq);
    }))
}

/// An entry → `All`: its id, and `Names`. A deleted entry has no `fields`, and `Nil` instead.
pub fn entry<'f>(id: StreamId, fields: Option<impl Iterator<Item = [&'f [u8]; 2]>>) -> Outcome {
    let words = fields.map(|fields| Outcome::Names(fields.flatten().map(Into::into).collect()));
    Outcome::All(vec![id_string(id), words.unwrap_or(Outcome::Nil)])
}

/// Up to `count` of the entries in these rows, which the outcome shares with the record.
pub fn shared(record: &Record, rows: Range<usize>, count: u64, is_reversed: bool) -> Outcome {
    let start = if is_reversed { rows.end } else { rows.start };
    let (of, count) = (record.share_object(), rows.len().min(saturated(count)));
    Outcome::Elements(Elements { of, start, count, is_reversed, shown: ReplyFormat::Entries })
}

/// A list, or an error if it has more than [`LISTED_MAX`] items, or does not fit into memory.
pub fn listed(found: Queried<'_>, items: impl Iterator<Item = Outcome>) -> Answer {
    let mut meter = found.overdraft();
    let metered =
        items.take(LISTED_MAX + 1).map(|item| meter.take(item.own_bytes()).map(|()| item));
    let items = metered.collect::<Result<Vec<_>, _>>().map_err(Outcome::Failed)?;
    if items.len() > LISTED_MAX { Err(too_many()) } else { Ok(Outcome::All(items)) }
}

/// The error for a reply of more than [`LISTED_MAX`] items.
pub fn too_many() -> Outcome {
    error(&format!("ERR the reply would have more than {LISTED_MAX} items: ask for fewer"))
}

/// The error for a missing key or group, with an addition after their names.
pub fn no_key_or_group(key: &[u8], group: &[u8], addition: &str) -> Outcome {
    let [key, group] = [Database::split(key).1, group].map(String::from_utf8_lossy);
    error(&format!("NOGROUP No such key '{key}' or consumer group '{group}'{addition}"))
}

/// The error for a missing group of a key that exists.
pub fn no_group(key: &[u8], group: &[u8]) -> Outcome {
    let [key, group] = [Database::split(key).1, group].map(String::from_utf8_lossy);
    error(&format!("NOGROUP No such consumer group '{group}' for key name '{key}'"))
}
