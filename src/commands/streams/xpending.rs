//! XPENDING.

use nodesync_base::values::{PendingOrder, StreamId, StreamRef};

use super::args::{ArgReader, end_id, name, start_id};
use super::outcomes::*;
use super::query::*;
use crate::collections::{Queried, QueryProperties};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xpending", -3, "readonly", &[key(1, "RO access")], Store(xpending), "stream",
        "Returns the pending entries of a group, or a summary of them.")
        .syntax("key group [[IDLE milliseconds] start=string end=string count [consumer]]"),
];

fn xpending(args: Args<'_>) -> Parsed<'_> {
    let (key, group, mut words) = (args.at(1), name(args.at(2))?, ArgReader::new(args, 3));
    match words.len() {
        0 => return formatted(StreamQuery::at(key, XPendingSummary { group }), summary_reply),
        3..=6 => {}
        _ => return Err(syntax_error()),
    }
    let idle_min = words.option("idle").map_or(Ok(0), |[millis]| integer(millis))?;
    let (Some(start), Some(end), Some(count)) = (words.next(), words.next(), words.next()) else {
        return Err(syntax_error());
    };
    let [idle_min, count] = [idle_min, integer(count)?].map(|it| it.max(0).cast_unsigned());
    let (start, end, owner) = (start_id(start)?, end_id(end)?, words.next().map(name).transpose()?);
    plain(StreamQuery::at(key, XPending { group, owner, start, end, count, idle_min }))
}

/// Without pending entries the two ids are null strings, and the consumers are a null array.
fn summary_reply(outcome: Outcome) -> Reply {
    let Outcome::All(parts) = outcome else { return Reply::of(outcome) };
    let formats: [fn(Outcome) -> Reply; 4] = [Reply::of, Reply::of, Reply::of, nil_as_array];
    Reply::Array(formats.into_iter().zip(parts).map(|(format, part)| format(part)).collect())
}

/// → `All`: the number of pending entries, their lowest and highest id, and their consumers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XPendingSummary<'a> {
    pub group: &'a [u8],
}

encoding!(XPendingSummary<'a> = 4 { group });
bindings!(XPendingSummary<'_> {});

impl ReadsStream for XPendingSummary<'_> {
    fn properties(&self) -> QueryProperties {
        BULK
    }

    fn work(&self, _: &[u8], _: &Estimate<'_, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Answer {
        let (stream, group) = (with_group(found, self.group)?, self.group);
        let Some((first, last)) = stream.pending_ends(group) else {
            let none = vec![Outcome::Integer(0), Outcome::Nil, Outcome::Nil, Outcome::Nil];
            return Ok(Outcome::All(none));
        };
        // A group may have far more consumers than owners of pending entries.
        let mut owners: Vec<_> = stream.owners(group).take(LISTED_MAX + 1).collect();
        owners.sort_unstable();
        let owners = owners.into_iter().map(|(name, count)| {
            Outcome::Names(vec![name.into(), count.to_string().into_bytes().into()])
        });
        let count = Outcome::count(stream.pending_count(group, None));
        Ok(Outcome::All(vec![count, id_string(first), id_string(last), listed(found, owners)?]))
    }
}

/// → `All`: for each pending entry its id, consumer, idle time and number of deliveries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XPending<'a> {
    pub group: &'a [u8],
    /// Only the entries of this consumer.
    pub owner: Option<&'a [u8]>,
    pub start: StreamId,
    pub end: StreamId,
    pub count: u64,
    /// IDLE, in milliseconds.
    pub idle_min: u64,
}

encoding!(XPending<'a> = 5 { group, owner, start, end, count, idle_min });
bindings!(XPending<'_> {});

impl ReadsStream for XPending<'_> {
    fn properties(&self) -> QueryProperties {
        QueryProperties { flags: if self.idle_min > 0 { LONG } else { CHEAP }, ..BULK }
    }

    fn work(&self, key: &[u8], estimate: &Estimate<'_, impl Sizes>) -> u64 {
        // IDLE may skip every pending entry of a consumer.
        if self.idle_min > 0 { estimate.at_worst(estimate.work_to_scan(key, u64::MAX)) } else { 0 }
    }

    fn answer(&self, found: Queried<'_>) -> Answer {
        let XPending { group, owner, start, end, count, idle_min } = *self;
        let since = |time: u64| found.now.0.saturating_sub(time);
        let stream = with_group(found, group)?;
        let idle: Box<dyn Iterator<Item = _>> = if owner.is_none() && idle_min > 0 {
            Box::new(stream.idle_pending(
                group,
                start..=end,
                found.now.0,
                idle_min,
                PendingOrder::Id,
            ))
        } else {
            let all = stream.pending_within(group, owner, start..=end);
            Box::new(all.filter(|(_, pending)| since(pending.time) >= idle_min))
        };
        listed(
            found,
            idle.take(saturated(count)).map(|(id, pending)| {
                // An entry that XNACK has released has neither an owner nor an idle time.
                let idle =
                    pending.owner.map_or(Outcome::Integer(-1), |_| number(since(pending.time)));
                let owner = Outcome::string(pending.owner.unwrap_or_default());
                Outcome::All(vec![id_string(id), owner, idle, number(pending.count)])
            }),
        )
    }
}

/// The stream, which must have this group.
fn with_group<'r>(found: Queried<'r>, group: &[u8]) -> Result<StreamRef<'r>, Outcome> {
    let stream = stream_of(found.record)?.filter(|stream| stream.group(group).is_some());
    stream.ok_or_else(|| no_key_or_group(found.key, group, ""))
}
