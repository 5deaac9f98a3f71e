//! The queries that count the elements for which a blocked client waits.

use nodesync_base::types::Awaited;
use nodesync_base::values::StreamId;

use super::idle::longest_idle;
use super::outcomes::{Answer, stream_of};
use super::query::*;
use crate::collections::{Len, Queried, QueryProperties};
use crate::prelude::*;

impl<'a> Command<'a> {
    /// The command that counts these elements at a key.
    pub fn count_awaited(awaited: &'a Awaited, key: &'a [u8]) -> Command<'a> {
        match awaited {
            Awaited::Elements(kind) => Query::from(Len).at(key, *kind),
            Awaited::Behind(id) => StreamQuery::at(key, CountAfter { id: *id }),
            Awaited::Undelivered(group) => StreamQuery::at(key, CountUndelivered { group }),
            Awaited::Claimable(group, idle_min) => {
                StreamQuery::at(key, CountClaimable { group, idle_min: *idle_min })
            }
        }
    }
}

/// → `Integer`, the number of entries with higher ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CountAfter {
    pub id: StreamId,
}

encoding!(CountAfter = 2 { id });
bindings!(CountAfter {});

impl ReadsStream for CountAfter {
    fn properties(&self) -> QueryProperties {
        SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'_, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Answer {
        let stream = stream_of(found.record)?;
        Ok(Outcome::count(stream.map_or(0, |stream| stream.entries_behind(self.id).len())))
    }
}

/// → `Integer`, the number of entries that a group has yet to deliver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CountUndelivered<'a> {
    pub group: &'a [u8],
}

encoding!(CountUndelivered<'a> = 3 { group });
bindings!(CountUndelivered<'_> {});

impl ReadsStream for CountUndelivered<'_> {
    fn properties(&self) -> QueryProperties {
        SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'_, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Answer {
        let stream = stream_of(found.record).ok().flatten();
        let rows = stream.and_then(|it| Some(it.entries_behind(it.group(self.group)?.last)));
        // Without the group, every waiting client must wake up and get its error.
        Ok(rows.map_or(Outcome::Integer(i64::MAX), |rows| Outcome::count(rows.len())))
    }
}

/// → `Integer`: positive if a consumer that claims would get an entry. Otherwise minus the
/// milliseconds until a pending one is idle enough, or 0 if there is none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CountClaimable<'a> {
    pub group: &'a [u8],
    pub idle_min: u64,
}

encoding!(CountClaimable<'a> = 9 { group, idle_min });
bindings!(CountClaimable<'_> {});

impl ReadsStream for CountClaimable<'_> {
    fn properties(&self) -> QueryProperties {
        QueryProperties { level: Level::IDLE_CLAIMS, flags: LONG, ..BULK }
    }

    fn work(&self, key: &[u8], estimate: &Estimate<'_, impl Sizes>) -> u64 {
        estimate.work_to_scan(key, u64::MAX)
    }

    fn answer(&self, found: Queried<'_>) -> Answer {
        let new = CountUndelivered { group: self.group }.answer(found)?;
        let (Outcome::Integer(0), Ok(Some(stream))) = (&new, stream_of(found.record)) else {
            return Ok(new);
        };
        let mut pending = longest_idle(stream, self.group, found.now.0, 0);
        let Some((time, _)) = pending.find(|(_, id)| stream.has(*id)) else {
            return Ok(new);
        };
        let left_ms = self.idle_min.saturating_sub(found.now.0.saturating_sub(time));
        Ok(Outcome::Integer(if left_ms == 0 { 1 } else { -(left_ms.min(u32::MAX.into()) as i64) }))
    }
}
