//! XINFO.

use super::query::{LISTED_MAX, has_gap_behind, listed, read_through, shared, too_many};
use super::{Answer, entry, id_text, integer, no_group, number};
use crate::store::collections::text;
use crate::types::{Outcome, Record, StreamQuery, Trim};
use crate::values::{Consumer, Group, StreamId, StreamRef};

/// The outcome of XINFO for a stream that exists.
pub fn answer(
    key: &[u8],
    (stream, record): (StreamRef<'_>, &Record),
    query: &StreamQuery<'_>,
    now: u64,
) -> Answer {
    match *query {
        StreamQuery::Consumers { group } if stream.group(group).is_none() => {
            Err(no_group(key, group))
        }
        StreamQuery::Consumers { group } => {
            let since = |time: u64| number(now.saturating_sub(time));
            listed(stream.consumers(group).map(|(name, Consumer { seen, active })| {
                map(vec![
                    ("name", text(name)),
                    ("pending", integer(stream.pending_count(group, Some(name)))),
                    ("idle", since(seen)),
                    ("inactive", active.map_or(Outcome::Integer(-1), since)),
                ])
            }))
        }
        StreamQuery::Describe { full } => {
            let mut pairs = about(stream, now);
            let more = match full {
                None => in_short(stream),
                Some(count) => in_full(stream, record, count)?,
            };
            pairs.extend(more);
            Ok(map(pairs))
        }
        _ => listed(stream.groups().map(|(name, group)| {
            let mut pairs = vec![
                ("name", text(name)),
                ("consumers", integer(stream.consumer_count(name))),
                ("pending", integer(stream.pending_count(name, None))),
            ];
            pairs.extend(progress(stream, group));
            map(pairs)
        })),
    }
}

type Pairs = Vec<(&'static str, Outcome)>;

fn map(pairs: Pairs) -> Outcome {
    let names = Outcome::Names(pairs.iter().map(|(name, _)| name.as_bytes().into()).collect());
    Outcome::All([names].into_iter().chain(pairs.into_iter().map(|(_, value)| value)).collect())
}

fn about(stream: StreamRef<'_>, now: u64) -> Pairs {
    let (head, len) = (stream.head(), stream.entries().len());
    let (producers, messages) = stream.known_count(now);
    // There is no radix tree, but clients expect the fields: these are the least that Redis needs.
    let nodes = len.div_ceil(Trim::ROUGH_STEP as usize);
    vec![
        ("length", integer(len)),
        ("radix-tree-keys", integer(nodes)),
        ("radix-tree-nodes", integer(nodes + 1)),
        ("last-generated-id", id_text(head.last)),
        ("max-deleted-entry-id", id_text(head.deleted)),
        ("entries-added", number(head.added)),
        ("recorded-first-entry-id", id_text(stream.ends().unwrap_or_default().0)),
        ("idmp-duration", number(head.once_seconds)),
        ("idmp-maxsize", number(head.once_count)),
        ("pids-tracked", integer(producers)),
        ("iids-tracked", integer(messages)),
        ("iids-added", number(head.once_added)),
        ("iids-duplicates", number(head.duplicates)),
    ]
}

fn in_short(stream: StreamRef<'_>) -> Pairs {
    let end = |id: Option<StreamId>| id.map_or(Outcome::Nil, |id| entry(id, stream.fields(id)));
    let (first, last) = stream.ends().unzip();
    let groups = integer(stream.group_count());
    vec![("groups", groups), ("first-entry", end(first)), ("last-entry", end(last))]
}

/// The entries and the groups. Lists of entries have up to `count` items.
fn in_full(stream: StreamRef<'_>, record: &Record, count: u64) -> Result<Pairs, Outcome> {
    let each = usize::try_from(count).unwrap_or(usize::MAX);
    let mut items = stream.entries().len().min(each);
    for (group, _) in stream.groups() {
        let (consumers, pending) =
            (stream.consumer_count(group), stream.pending_count(group, None));
        items += 1 + consumers + pending.min(each) + pending.min(each.saturating_mul(consumers));
    }
    if items > LISTED_MAX {
        return Err(too_many());
    }
    let groups = stream.groups().map(|(name, group)| group_in_full(stream, name, group, each));
    let entries = shared(record, stream.entries(), count, false);
    Ok(vec![("entries", entries), ("groups", Outcome::All(groups.collect()))])
}

fn group_in_full(stream: StreamRef<'_>, name: &[u8], group: Group, count: usize) -> Outcome {
    let pending = |owner: Option<&[u8]>| {
        let all = stream.pending_within(name, owner, StreamId::MIN..=StreamId::MAX);
        let items = all.take(count).map(|(id, pending)| {
            let by = owner.is_none().then(|| text(pending.owner.unwrap_or_default()));
            let times = [number(pending.time), number(pending.count)];
            Outcome::All([id_text(id)].into_iter().chain(by).chain(times).collect())
        });
        Outcome::All(items.collect())
    };
    let consumers = stream.consumers(name).map(|(consumer, Consumer { seen, active })| {
        map(vec![
            ("name", text(consumer)),
            ("seen-time", number(seen)),
            ("active-time", active.map_or(Outcome::Integer(-1), number)),
            ("pel-count", integer(stream.pending_count(name, Some(consumer)))),
            ("pending", pending(Some(consumer))),
        ])
    });
    let all = stream.pending_count(name, None);
    let owned = stream.consumers(name).map(|(owner, _)| stream.pending_count(name, Some(owner)));
    let mut pairs = vec![("name", text(name))];
    pairs.extend(progress(stream, group));
    pairs.extend([
        ("pel-count", integer(all)),
        ("nacked-count", integer(all.saturating_sub(owned.sum()))),
        ("pending", pending(None)),
        ("consumers", Outcome::All(consumers.collect())),
    ]);
    map(pairs)
}

/// How far a group has come.
fn progress(stream: StreamRef<'_>, group: Group) -> Pairs {
    let (head, len) = (stream.head(), stream.entries().len() as u64);
    let first = stream.ends().unwrap_or_default().0;
    let behind = |read: u64| i128::from(head.added) - i128::from(read);
    let lag = match group.read {
        _ if head.added == 0 || len == 0 => Some(0),
        _ if group.last < first && head.deleted < first => Some(len.into()),
        Some(read) if !has_gap_behind(&head, group.last) => Some(behind(read)),
        _ => read_through(stream, group.last).map(behind),
    };
    let lag = lag.and_then(|lag| lag.try_into().ok());
    vec![
        ("last-delivered-id", id_text(group.last)),
        ("entries-read", group.read.map_or(Outcome::Nil, number)),
        ("lag", lag.map_or(Outcome::Nil, Outcome::Integer)),
    ]
}
