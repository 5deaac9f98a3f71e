//! The context of a query by labels, which each group gets beside its words.
//!
//! The open bucket of a compaction lies in its source. If another group has that, LATEST takes
//! three rounds: the first names such sources, the second reads their buckets, and the third
//! answers with them. A bucket that has closed meanwhile is in its series, which then ignores it.

use bytes::Bytes;
use nodesync_base::codec::byte_form;
use nodesync_base::types::Database;
use nodesync_base::values::time_series::Sample;
use nodesync_search::{Budget, Error};

/// Further rounds are needed only if rules change or slots move between them.
const ROUNDS_MAX: u8 = 9;

/// The context of a query by labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelScope {
    /// The selected database.
    pub database: Database,
    /// True in a round that only reads the buckets of `links`.
    pub(super) reads_buckets: bool,
    /// In the order of their names.
    pub(super) links: Vec<RemoteLink>,
    round: u8,
}

/// A rule whose ends are in different groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RemoteLink {
    pub destination: Bytes,
    pub source: Bytes,
    pub open_bucket: Option<Sample>,
}

byte_form!(struct LabelScope { database, reads_buckets, links, round });
byte_form!(struct RemoteLink { destination, source, open_bucket });

impl LabelScope {
    /// The scope of a client's command.
    pub fn new(database: Database) -> LabelScope {
        LabelScope { database, ..LabelScope::default() }
    }

    /// The database of an encoded scope.
    pub fn database_in(encoded: &[u8]) -> Database {
        encoded.first().copied().map_or(Database::ZERO, Database)
    }

    pub(super) fn link(&self, destination: &[u8], source: &[u8]) -> Option<&RemoteLink> {
        let at = self.links.binary_search_by_key(&(destination, source), RemoteLink::names).ok()?;
        Some(&self.links[at])
    }

    /// The scope of the next round, after the groups have returned these links.
    pub(super) fn next(
        &self,
        mut links: Vec<RemoteLink>,
        budget: &mut Budget<'_>,
    ) -> Result<LabelScope, Error> {
        if self.round + 1 == ROUNDS_MAX {
            return Err(Error::new("TRYAGAIN the compaction rules keep changing"));
        }
        if !self.reads_buckets {
            links.extend_from_slice(&self.links);
        }
        budget.hold(links.iter().map(RemoteLink::memory).sum())?;
        budget.sort(&mut links, &|one, other| one.names().cmp(&other.names()))?;
        let (database, round) = (self.database, self.round + 1);
        Ok(LabelScope { database, reads_buckets: !self.reads_buckets, links, round })
    }
}

impl RemoteLink {
    pub fn memory(&self) -> usize {
        size_of::<RemoteLink>() + self.destination.len() + self.source.len()
    }

    fn names(&self) -> (&[u8], &[u8]) {
        (&self.destination, &self.source)
    }
}
