//! The part of an archive that a command needs. A week has 600,000 objects for each group, and a
//! restore needs those of an hour.

use std::io;
use std::ops::RangeInclusive;

use nodesync_base::types::{Founding, GroupId, Index, UnixTime};
use nodesync_persistence::archive::history::{CLOCK_SKEW_MS, IDLE_MS_MAX};
use nodesync_persistence::archive::{Head, Identities, LogFolder};

use super::time;
use crate::admin::Failure;
use crate::admin::secret_keys::SecretKeys;

/// A cut across groups examines the steps within this time of its point.
const MARGIN_MS: u64 = IDLE_MS_MAX + 4 * CLOCK_SKEW_MS;

/// The wishes of a command.
pub struct Query {
    pub cluster: Option<u64>,
    pub keys: Identities,
    /// The time of the wanted state.
    pub at: Option<UnixTime>,
    /// Each idle group must report that its history reaches this time, if it still runs.
    pub reported_until: Option<UnixTime>,
    pub before: Option<(Option<GroupId>, Index)>,
    /// False if only one state is needed: that of `at` or `before`, or else the latest.
    pub lists_all: bool,
}

impl Query {
    /// The whole history of all clusters, or of the one with this id.
    pub fn new(cluster: Option<&str>, keys: &SecretKeys) -> Result<Query, Failure> {
        let wrong_id = || Failure::usage("--from-cluster needs 16 hexadecimal digits");
        let cluster = cluster.map(|id| Founding::parse_id(id).ok_or_else(wrong_id)).transpose()?;
        let (at, reported_until, before) = Default::default();
        Ok(Query { cluster, keys: keys.read()?, at, reported_until, before, lists_all: true })
    }

    /// Asks only for the state that the values of `--at` and `--before` name.
    pub fn narrow_to(&mut self, at: Option<&str>, before: Option<&str>) -> Result<(), Failure> {
        (self.at, self.before) =
            (at.map(time::parse).transpose()?, before.map(parse_entry).transpose()?);
        self.lists_all = false;
        Ok(())
    }

    /// The times whose entries are needed from the `logs` of one cluster.
    pub fn period(&self, logs: &[(LogFolder, Head)]) -> io::Result<RangeInclusive<UnixTime>> {
        let (mut first, mut last) = (u64::MAX, 0);
        for (folder, head) in logs {
            let (from, until) = match (self.at, self.before) {
                _ if self.lists_all => (0, u64::MAX),
                (Some(at), _) => (at.0, at.0),
                (_, Some((Some(group), _))) if group != head.identity.group => continue,
                (_, Some((_, index))) => {
                    let all = folder.list_snapshots()?;
                    let (earlier, later) = all.split_at(all.partition_point(|it| it.index < index));
                    (
                        earlier.last().map_or(0, |it| it.time.0 + 1),
                        later.first().map_or(u64::MAX, |it| it.time.0),
                    )
                }
                (None, None) => (head.time.0, u64::MAX),
            };
            (first, last) = (first.min(from), last.max(until));
        }
        let margin = if logs.len() > 1 { MARGIN_MS } else { 0 };
        Ok(UnixTime(first.saturating_sub(margin))..=UnixTime(last.saturating_add(margin)))
    }
}

/// Reads `INDEX` or `GROUP:INDEX`.
fn parse_entry(text: &str) -> Result<(Option<GroupId>, Index), Failure> {
    let (group, index) = text.split_once(':').map_or((None, text), |(group, it)| (Some(group), it));
    match (group.map(str::parse::<u32>).transpose(), index.parse::<Index>()) {
        // The first entry founds the cluster.
        (Ok(group), Ok(index @ 2..)) => Ok((group.map(GroupId), index)),
        _ => Err(Failure::usage("--before needs INDEX or GROUP:INDEX, with an index from 2 on")),
    }
}
