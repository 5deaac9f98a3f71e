//! The queries that count the elements for which a blocked client waits.

use super::outcomes::{Answer, stream_of};
use super::query::*;
use crate::commands::collections::{Len, Queried, QueryProperties};
use crate::commands::prelude::*;
use crate::types::Awaited;
use crate::values::StreamId;

impl Awaited {
    /// The command that counts these elements at a key.
    pub fn count<'a>(&'a self, key: &'a [u8]) -> Command<'a> {
        match self {
            Awaited::Elements(kind) => Query::from(Len).at(key, *kind),
            Awaited::Behind(id) => StreamQuery::at(key, CountAfter { id: *id }),
            Awaited::Undelivered(group) => StreamQuery::at(key, CountUndelivered { group }),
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
