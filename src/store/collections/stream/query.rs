//! Questions about one stream, but for XINFO.

use std::ops::Range;

use super::{Answer, id_text, info, integer, no_key_or_group, number};
use crate::store::collections::{of_kind, text};
use crate::types::{Elements, Failure, Outcome, Record, Shown, StreamQuery, UnixTime};
use crate::values::{CollectionRef, Head, Kind, StreamId, StreamRef};

/// The most items of a reply that is made in memory: pending entries, consumers and groups.
pub const LISTED_MAX: usize = 200_000;

/// The outcome of a question about the stream in `held`, whose stored name is `key`.
pub fn query(key: &[u8], held: Option<&Record>, query: &StreamQuery<'_>, now: UnixTime) -> Outcome {
    let (Ok(outcome) | Err(outcome)) = answer(key, held, query, now.0);
    outcome
}

/// The stream of a record; `None` without a record.
pub fn stream_of(held: Option<&Record>) -> Result<Option<StreamRef<'_>>, Outcome> {
    let held = of_kind(held, Kind::Stream).map_err(Outcome::Failed)?;
    Ok(held.and_then(CollectionRef::stream))
}

fn answer(key: &[u8], held: Option<&Record>, query: &StreamQuery<'_>, now: u64) -> Answer {
    let stream = stream_of(held);
    if let StreamQuery::Undelivered { group } = query {
        let count = |stream: StreamRef<'_>| Some(stream.entries_behind(stream.group(group)?.last));
        let rows = stream.ok().flatten().and_then(count);
        return Ok(rows.map_or(Outcome::Integer(i64::MAX), |rows| integer(rows.len())));
    }
    let stream = stream?;
    let with_group = |group| {
        let stream = stream.filter(|stream| stream.group(group).is_some());
        stream.ok_or_else(|| no_key_or_group(key, group, ""))
    };
    match (query, stream.zip(held)) {
        (StreamQuery::PendingSummary { group }, _) => summary(with_group(group)?, group),
        (&StreamQuery::Pending { group, owner, start, end, count, idle_min }, _) => {
            let all = with_group(group)?.pending_within(group, owner, start..=end);
            let idle = all.filter(|(_, pending)| now.saturating_sub(pending.time) >= idle_min);
            listed(idle.take(size(count)).map(|(id, pending)| {
                let idle = pending.owner.map(|_| number(now.saturating_sub(pending.time)));
                let (owner, idle) = (pending.owner, idle.unwrap_or(Outcome::Integer(-1)));
                let owner = text(owner.unwrap_or_default());
                Outcome::All(vec![id_text(id), owner, idle, number(pending.count)])
            }))
        }
        (StreamQuery::Length | StreamQuery::Behind(_), None) => Ok(integer(0)),
        (StreamQuery::Range { .. }, None) => Ok(Outcome::Elements(Elements::none(Shown::Entries))),
        (_, None) => Err(Outcome::Failed(Failure::NoSuchKey)),
        (StreamQuery::Length, Some((stream, _))) => Ok(integer(stream.entries().len())),
        (StreamQuery::Behind(id), Some((stream, _))) => {
            Ok(integer(stream.entries_behind(*id).len()))
        }
        (StreamQuery::Range { count: 0, .. }, _) => Ok(Outcome::Nil),
        (&StreamQuery::Range { start, end, is_reversed, count }, Some((stream, record))) => {
            Ok(shared(record, stream.entries_between(start, end), count, is_reversed))
        }
        (query, Some((stream, record))) => info::answer(key, (stream, record), query, now),
    }
}

fn size(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

/// Up to `count` of the entries in these rows, which the outcome shares with the record.
pub fn shared(record: &Record, rows: Range<usize>, count: u64, is_reversed: bool) -> Outcome {
    let start = if is_reversed { rows.end } else { rows.start };
    let (of, count) = (record.share_collection(), rows.len().min(size(count)));
    Outcome::Elements(Elements { of, start, count, is_reversed, shown: Shown::Entries })
}

/// A list, or an error if it has more than [`LISTED_MAX`] items.
pub fn listed(items: impl Iterator<Item = Outcome>) -> Answer {
    let items: Vec<Outcome> = items.take(LISTED_MAX + 1).collect();
    if items.len() > LISTED_MAX { Err(too_many()) } else { Ok(Outcome::All(items)) }
}

pub fn too_many() -> Outcome {
    super::error(&format!("ERR the reply would have more than {LISTED_MAX} items: ask for fewer"))
}

fn summary(stream: StreamRef<'_>, group: &[u8]) -> Answer {
    let Some((first, last)) = stream.pending_ends(group) else {
        return Ok(Outcome::All(vec![integer(0), Outcome::Nil, Outcome::Nil, Outcome::Nil]));
    };
    let owners = stream.consumers(group).filter_map(|(name, _)| {
        let count = stream.pending_count(group, Some(name));
        (count > 0)
            .then(|| Outcome::Names(vec![name.into(), count.to_string().into_bytes().into()]))
    });
    let count = integer(stream.pending_count(group, None));
    Ok(Outcome::All(vec![count, id_text(first), id_text(last), listed(owners)?]))
}

/// True if XDEL may have deleted an entry from this id on, in a stream with entries.
pub fn has_gap_behind(head: &Head, id: StreamId) -> bool {
    head.deleted != StreamId::MIN && id <= head.deleted
}

/// The number of entries that were ever added up to this id, if the stream can tell: at its ends,
/// unless there are gaps (Redis: `streamEstimateDistanceFromFirstEverEntry`).
pub fn read_through(stream: StreamRef<'_>, id: StreamId) -> Option<u64> {
    let (head, len) = (stream.head(), stream.entries().len() as u64);
    let first = stream.ends().map_or(StreamId::MIN, |(first, _)| first);
    match () {
        () if head.added == 0 || len == 0 && id <= head.last => Some(head.added),
        () if id != StreamId::MIN && id < head.deleted => None,
        () if id == head.last => Some(head.added),
        () if id > first || head.deleted != StreamId::MIN && head.deleted >= first => None,
        () => Some(head.added.saturating_sub(len).saturating_add((id == first).into())),
    }
}
