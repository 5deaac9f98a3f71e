//! The catalog of one log: which indexes can be restored, and from which objects.

use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;

use nodesync_base::types::{Index, UnixTime};

use super::folder::LogFolder;
use super::format::{Head, StoredHead};
use super::names::{self, EntriesName, SnapshotName};

/// A listing of one log's folder.
#[derive(Clone)]
pub struct Catalog {
    /// Reads the objects.
    pub folder: LogFolder,
    /// The progress at the time of the listing.
    pub head: Head,
    /// True if that head is [idle](super::StoredHead::is_idle).
    pub is_idle: bool,
    /// The snapshots, by ascending index.
    pub snapshots: Vec<SnapshotName>,
    /// The objects with entries, by ascending last index. They may overlap.
    pub entries: Vec<EntriesName>,
}

/// Indexes that can all be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The state at its beginning. `None` is the empty state before entry 1.
    pub base: Option<SnapshotName>,
    /// The last index. If that is before [`Catalog::last`], a gap follows.
    pub last: Index,
}

impl Catalog {
    /// Lists all snapshots and entries.
    pub fn read(folder: LogFolder) -> io::Result<Catalog> {
        Catalog::read_period(folder, &(UnixTime(0)..=UnixTime(u64::MAX)))
    }

    /// Lists the snapshots, and the entries for the states of a period. The others look like gaps.
    pub fn read_period(
        folder: LogFolder,
        period: &RangeInclusive<UnixTime>,
    ) -> io::Result<Catalog> {
        // The reverse of the order of uploads, so that a running cluster causes no apparent gap.
        let snapshots = folder.list_snapshots()?;
        let StoredHead { head, is_idle, .. } = folder.head()?;
        let base = snapshots.iter().rfind(|it| it.time < *period.start()).map_or(0, |it| it.index);
        // A snapshot is older than its time, so the first later one may still lie in the period.
        let end = snapshots.iter().filter(|it| it.index > base && it.time > *period.end()).nth(1);
        let entries =
            folder.list_entries_ending(base + 1..end.map_or(Index::MAX, |it| it.index + 1))?;
        Ok(Catalog { folder, head, is_idle, snapshots, entries })
    }

    /// The last index that was archived, even if its object is lost.
    pub fn last(&self) -> Index {
        self.reach(self.snapshots.last().map_or(0, |it| it.index).max(self.head.last))
    }

    /// The last index up to which no entry after `after` is missing.
    pub fn reach(&self, mut after: Index) -> Index {
        for name in &self.entries {
            if name.last > after && name.first <= after + 1 {
                after = name.last;
            }
        }
        after
    }

    /// All that can be restored, oldest first.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans = Vec::new();
        if let last @ 1.. = self.reach(0) {
            spans.push(Span { base: None, last });
        }
        for snapshot in &self.snapshots {
            if spans.last().is_none_or(|span| span.last < snapshot.index) {
                spans.push(Span { base: Some(*snapshot), last: self.reach(snapshot.index) });
            }
        }
        spans
    }

    /// The latest snapshot at or before `index`. Without one, a replay begins with entry 1.
    pub fn base_for(&self, index: Index) -> Option<SnapshotName> {
        self.snapshots.iter().rfind(|snapshot| snapshot.index <= index).copied()
    }

    /// An object with this entry. It may begin with earlier ones.
    ///
    /// # Errors
    /// `NotFound`, with the name of the lost object or the extent of the gap.
    pub fn object_with(&self, index: Index) -> io::Result<EntriesName> {
        let later = &self.entries[self.entries.partition_point(|name| name.last < index)..];
        if let Some(name) = later.iter().find(|name| name.first <= index) {
            return Ok(*name);
        }
        let (previous, last) = match later.iter().min_by_key(|name| name.first) {
            Some(next) => (self.folder.entries(next)?.0.previous, next.first - 1),
            None => (self.head.newest.filter(|name| name.last >= index), self.last()),
        };
        let log = self.folder.log;
        let (path, reason) = match previous {
            Some(lost) => {
                (lost.path(log), format!("missing, so entries {index} to {last} are lost"))
            }
            None if index > last => (names::in_log(log, "entries"), format!("they end at {last}")),
            None => (
                names::in_log(log, "entries"),
                format!("a gap: entries {index} to {last} were never archived"),
            ),
        };
        Err(self.folder.error(ErrorKind::NotFound, &path, &reason))
    }
}
