//! XINFO STREAM, GROUPS and CONSUMERS. A map in an outcome is `All`: its `Names`, and then their
//! values.

use nodesync_base::values::{Consumer, Group, StreamId, StreamRef};

use super::args::{ArgReader, name};
use super::groups::{has_gap_from, read_through};
use super::outcomes::*;
use super::query::*;
use super::xtrim::StreamTrim;
use crate::collections::{Queried, QueryProperties};
use crate::prelude::*;

/// Redis's default for the length of each list with FULL.
const FULL_COUNT: u64 = 10;

/// About the memory of a pending entry in a reply.
const ITEM_BYTES: usize = 384;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xinfo", -2, "", NO_KEY, Help, "stream",
        "A container for the commands that describe a stream.").categories(""),
    spec("xinfo|consumers", 4, "readonly", &[key(2, "RO access")], Store(consumers), "stream",
        "Describes the consumers of a group.").syntax("key group"),
    spec("xinfo|groups", 3, "readonly", &[key(2, "RO access")], Store(groups), "stream",
        "Describes the groups of a stream.").syntax("key"),
    spec("xinfo|help", 2, ABOUT, NO_KEY, Help, "stream",
        "Returns helpful text about the different subcommands."),
    spec("xinfo|stream", -3, "readonly", &[key(2, "RO access")], Store(describe), "stream",
        "Describes a stream.").syntax("key [FULL] [COUNT count]"),
];

fn consumers(args: Args<'_>) -> Parsed<'_> {
    formatted(StreamQuery::at(args.at(2), XInfoConsumers { group: name(args.at(3))? }), with_maps)
}

fn groups(args: Args<'_>) -> Parsed<'_> {
    formatted(StreamQuery::at(args.at(2), XInfoGroups), with_maps)
}

fn describe(args: Args<'_>) -> Parsed<'_> {
    let mut words = ArgReader::new(args, 3);
    let mut full = words.flag("full").then_some(FULL_COUNT);
    if let Some([count]) = full.and_then(|_| words.option("count")) {
        full = Some(match integer(count)? {
            ..0 => FULL_COUNT,
            0 => u64::MAX,
            count => count.cast_unsigned(),
        });
    }
    words.finish().map_err(|_| misused(args))?;
    formatted(StreamQuery::at(args.at(2), XInfoStream { full }), with_maps)
}

/// The reply for an outcome that has maps at any depth.
fn with_maps(outcome: Outcome) -> Reply {
    let Outcome::All(items) = outcome else { return Reply::of(outcome) };
    let mut items = items.into_iter().peekable();
    let names = items.next_if(|first| matches!(first, Outcome::Names(_)));
    let items = items.map(with_maps);
    match names {
        Some(Outcome::Names(names)) => {
            Reply::Map(names.into_iter().map(Reply::Bulk).zip(items).collect())
        }
        _ => Reply::Array(items.collect()),
    }
}

/// → `All`: a map for each consumer of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XInfoConsumers<'a> {
    pub group: &'a [u8],
}

encoding!(XInfoConsumers<'a> = 8 { group });
bindings!(XInfoConsumers<'_> {});

impl ReadsStream for XInfoConsumers<'_> {
    fn properties(&self) -> QueryProperties {
        BULK
    }

    fn work(&self, _: &[u8], _: &Estimate<'_, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Answer {
        let ((stream, _), group) = (existing(found)?, self.group);
        if stream.group(group).is_none() {
            return Err(no_group(found.key, group));
        }
        let since = |time: u64| number(found.now.0.saturating_sub(time));
        listed(
            found,
            stream.consumers(group).map(|(name, Consumer { seen, active })| {
                map(vec![
                    ("name", Outcome::string(name)),
                    ("pending", Outcome::count(stream.pending_count(group, Some(name)))),
                    ("idle", since(seen)),
                    ("inactive", active.map_or(Outcome::Integer(-1), since)),
                ])
            }),
        )
    }
}

/// → `All`: a map for each group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XInfoGroups;

encoding!(XInfoGroups = 7 {});
bindings!(XInfoGroups {});

impl ReadsStream for XInfoGroups {
    fn properties(&self) -> QueryProperties {
        BULK
    }

    fn work(&self, _: &[u8], _: &Estimate<'_, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Answer {
        let (stream, _) = existing(found)?;
        listed(
            found,
            stream.groups().map(|(name, group)| {
                let mut pairs = vec![
                    ("name", Outcome::string(name)),
                    ("consumers", Outcome::count(stream.consumer_count(name))),
                    ("pending", Outcome::count(stream.pending_count(name, None))),
                ];
                pairs.extend(progress(stream, group));
                map(pairs)
            }),
        )
    }
}

/// → a map about the stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XInfoStream {
    /// FULL: also groups and entries, each list up to this length.
    pub full: Option<u64>,
}

encoding!(XInfoStream = 6 { full });
bindings!(XInfoStream {});

impl ReadsStream for XInfoStream {
    fn properties(&self) -> QueryProperties {
        BULK
    }

    fn work(&self, _: &[u8], _: &Estimate<'_, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Answer {
        let (stream, _) = existing(found)?;
        let mut pairs = about(stream, found.now.0);
        pairs.extend(match self.full {
            None => in_short(stream),
            Some(count) => in_full(found, count)?,
        });
        Ok(map(pairs))
    }
}

/// The stream, which must exist, and its record.
fn existing(found: Queried<'_>) -> Result<(StreamRef<'_>, &Record), Outcome> {
    stream_of(found.record)?.zip(found.record).ok_or(Outcome::Failed(Failure::NoSuchKey))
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
    let nodes = len.div_ceil(StreamTrim::DEFAULT_STEP as usize);
    vec![
        ("length", Outcome::count(len)),
        ("radix-tree-keys", Outcome::count(nodes)),
        ("radix-tree-nodes", Outcome::count(nodes + 1)),
        ("last-generated-id", id_string(head.last)),
        ("max-deleted-entry-id", id_string(head.deleted)),
        ("entries-added", number(head.added)),
        ("recorded-first-entry-id", id_string(stream.ends().unwrap_or_default().0)),
        ("idmp-duration", number(head.once_seconds)),
        ("idmp-maxsize", number(head.once_count)),
        ("pids-tracked", Outcome::count(producers)),
        ("iids-tracked", Outcome::count(messages)),
        ("iids-added", number(head.once_added)),
        ("iids-duplicates", number(head.duplicates)),
    ]
}

fn in_short(stream: StreamRef<'_>) -> Pairs {
    let end = |id: Option<StreamId>| id.map_or(Outcome::Nil, |id| entry(id, stream.fields(id)));
    let (first, last) = stream.ends().unzip();
    let groups = Outcome::count(stream.group_count());
    vec![("groups", groups), ("first-entry", end(first)), ("last-entry", end(last))]
}

/// The entries and the groups. Lists of entries have up to `count` items.
fn in_full(found: Queried<'_>, count: u64) -> Result<Pairs, Outcome> {
    let (stream, record) = existing(found)?;
    let each = saturated(count);
    let mut items = stream.entries().len().min(each);
    for (group, _) in stream.groups() {
        let (consumers, pending) =
            (stream.consumer_count(group), stream.pending_count(group, None));
        items += 1 + consumers + pending.min(each) + pending.min(each.saturating_mul(consumers));
    }
    if items > LISTED_MAX {
        return Err(too_many());
    }
    let copied = items - stream.entries().len().min(each);
    found.overdraft().take(copied * ITEM_BYTES).map_err(Outcome::Failed)?;
    let groups = stream.groups().map(|(name, group)| group_in_full(stream, name, group, each));
    let entries = shared(record, stream.entries(), count, false);
    Ok(vec![("entries", entries), ("groups", Outcome::All(groups.collect()))])
}

fn group_in_full(stream: StreamRef<'_>, name: &[u8], group: Group, count: usize) -> Outcome {
    let pending = |owner: Option<&[u8]>| {
        let all = stream.pending_within(name, owner, StreamId::MIN..=StreamId::MAX);
        let items = all.take(count).map(|(id, pending)| {
            let by = owner.is_none().then(|| Outcome::string(pending.owner.unwrap_or_default()));
            let times = [number(pending.time), number(pending.count)];
            Outcome::All([id_string(id)].into_iter().chain(by).chain(times).collect())
        });
        Outcome::All(items.collect())
    };
    let consumers = stream.consumers(name).map(|(consumer, Consumer { seen, active })| {
        map(vec![
            ("name", Outcome::string(consumer)),
            ("seen-time", number(seen)),
            ("active-time", active.map_or(Outcome::Integer(-1), number)),
            ("pel-count", Outcome::count(stream.pending_count(name, Some(consumer)))),
            ("pending", pending(Some(consumer))),
        ])
    });
    let all = stream.pending_count(name, None);
    let owned = stream.consumers(name).map(|(owner, _)| stream.pending_count(name, Some(owner)));
    let mut pairs = vec![("name", Outcome::string(name))];
    pairs.extend(progress(stream, group));
    pairs.extend([
        ("pel-count", Outcome::count(all)),
        ("nacked-count", Outcome::count(all.saturating_sub(owned.sum()))),
        ("pending", pending(None)),
        ("consumers", Outcome::All(consumers.collect())),
    ]);
    map(pairs)
}

/// How far a group has come.
fn progress(stream: StreamRef<'_>, group: Group) -> Pairs {
    let (head, len) = (stream.head(), stream.entries().len() as u64);
    let first = stream.ends().unwrap_or_default().0;
    let unread = |read: u64| i128::from(head.added) - i128::from(read);
    let lag = match group.read {
        _ if head.added == 0 || len == 0 => Some(0),
        _ if group.last < first && head.deleted < first => Some(len.into()),
        Some(read) if !has_gap_from(&head, group.last) => Some(unread(read)),
        _ => read_through(stream, group.last).map(unread),
    };
    let lag = lag.and_then(|lag| lag.try_into().ok());
    vec![
        ("last-delivered-id", id_string(group.last)),
        ("entries-read", group.read.map_or(Outcome::Nil, number)),
        ("lag", lag.map_or(Outcome::Nil, Outcome::Integer)),
    ]
}
