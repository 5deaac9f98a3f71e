//! The history of one log: the states from which a replay can begin, and the entries after them.

use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::sync::Arc;

use nodesync_base::types::{Entry, Index, Spill, UnixTime};
use nodesync_store::Snapshot;

use crate::archive::catalog::{Catalog, Span};
use crate::archive::format::{LogIdentity, entry_time};
use crate::archive::names;

/// The longest time between two heads of an idle group, also if a follower must step in.
pub const IDLE_MS_MAX: u64 = 90_000;

/// The snapshots and committed entries of one log. Each error names its object or file.
pub trait History {
    /// Its extent.
    fn outline(&self) -> &Outline;

    /// Loads the snapshot of an [`Origin`] whose index is not 0.
    fn load(&mut self, index: Index) -> io::Result<Snapshot>;

    /// The place for the values of a replay that do not fit into memory.
    fn spill(&self) -> Option<Arc<dyn Spill>> {
        None
    }

    /// Reads the entry `first`, which is at most [`Outline::last`], and any number of neighbours.
    fn read(&mut self, first: Index) -> io::Result<EntryBatch>;

    /// The stored objects with data from this index on, ascending. A data directory has none.
    fn object_forms(&mut self, _first: Index) -> io::Result<Vec<ObjectForm>> {
        Ok(Vec::new())
    }

    /// The first entry from `first` on that has a time, and that time. The others change no key.
    fn next_dated(&mut self, first: Index) -> io::Result<Option<(Entry, UnixTime)>> {
        for next in first..=self.outline().last {
            let mut later = self.read(next)?.entries.into_iter().filter(|it| it.index >= next);
            if let Some(found) = later.find_map(|it| entry_time(&it).map(|time| (it, time))) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}

/// Whether an object of entries, or a snapshot, is stored encrypted.
#[derive(Debug)]
pub struct ObjectForm {
    /// Its last entry.
    pub index: Index,
    /// Its path or URL.
    pub location: String,
    /// True for a snapshot.
    pub is_snapshot: bool,
    /// False if any part of it is plain text.
    pub is_encrypted: bool,
}

/// Successive entries.
#[derive(Debug, Default)]
pub struct EntryBatch {
    /// The entries.
    pub entries: Vec<Entry>,
    /// A nearby checkpoint, and the digest that a member had there.
    pub checkpoint: Option<(Index, u64)>,
}

/// The extent of a [`History`].
#[derive(Clone, Debug)]
pub struct Outline {
    /// The log.
    pub identity: LogIdentity,
    /// Its folder or directory, for messages.
    pub location: String,
    /// The states from which a replay can begin, by ascending index.
    pub origins: Vec<Origin>,
    /// The states that can be restored, oldest first. Entries are missing between two ranges.
    pub ranges: Vec<RangeInclusive<(Index, UnixTime)>>,
    /// The last index.
    pub last: Index,
    /// Every strong write that was acknowledged before this time is at or before `last`.
    pub complete_until: UnixTime,
    /// True if the group was idle then, so that only a write would have changed that time soon.
    pub is_idle: bool,
    /// The latest checkpoint, and the digest that a member had there.
    pub checkpoint: Option<(Index, u64)>,
}

/// A snapshot, or by default the empty state before entry 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// Its last index.
    pub index: Index,
    /// It includes no later write.
    pub time: UnixTime,
    /// True if entries are missing between the previous origin and this one.
    pub follows_gap: bool,
}

/// The end of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// After this entry.
    Index(Index),
    /// Before the first entry of this time or a later one.
    Time(UnixTime),
}

impl Limit {
    pub(super) fn includes(self, entry: &Entry) -> bool {
        match self {
            Limit::Index(last) => entry.index <= last,
            Limit::Time(end) => entry_time(entry).is_none_or(|time| time < end),
        }
    }
}

impl Outline {
    /// The extent of an archived log.
    pub fn of(catalog: &Catalog) -> Outline {
        let (Catalog { folder, head, snapshots, .. }, spans) = (catalog, catalog.spans());
        let mut origins = Vec::new();
        // Without a snapshot nothing has expired, so a lost first object is reported by its name.
        if catalog.reach(0) > 0 || snapshots.is_empty() && head.after == 0 {
            origins.push(Origin::default());
        }
        for name in snapshots {
            // A second snapshot of one index replaces a damaged one.
            if origins.last().is_some_and(|origin| origin.index == name.index) {
                continue;
            }
            let follows_gap = !origins.is_empty() && spans.iter().any(|it| it.base == Some(*name));
            origins.push(Origin { index: name.index, time: name.time, follows_gap });
        }
        let range = |span: &Span| {
            let founded = UnixTime(head.identity.founding.at_ms);
            let first = span.base.map_or((0, founded), |base| (base.index, base.time));
            let object = catalog.entries.iter().rfind(|name| name.last == span.last);
            let until =
                if span.last >= head.last { Some(head.time) } else { object.map(|it| it.time) };
            first..=(span.last, first.1.max(until.unwrap_or_default()))
        };
        Outline {
            identity: head.identity,
            location: folder.store.locate(&names::in_log(folder.log, "")),
            origins,
            ranges: spans.iter().map(range).collect(),
            last: catalog.last(),
            complete_until: head.time,
            is_idle: catalog.is_idle && catalog.last() == head.last,
            checkpoint: head.checkpoint,
        }
    }

    /// The time by which an idle group that still runs has written its next head.
    pub fn idle_until(&self) -> UnixTime {
        UnixTime(self.complete_until.0 + if self.is_idle { IDLE_MS_MAX } else { 0 })
    }

    /// True if this time lies between the last head of an idle group and its next one. The group
    /// has then stayed idle, unless it was lost or cut off from the archive right after a write.
    pub fn is_presumed_at(&self, time: UnixTime) -> bool {
        self.complete_until < time && time <= self.idle_until()
    }

    /// The time until which the history counts as complete among the `logs` of its cluster. If they
    /// all end before its next head was due, an idle group is presumed to have stayed idle.
    pub fn presumed_until(&self, logs: &[Box<dyn History>]) -> UnixTime {
        let ends = logs.iter().map(|log| log.outline().complete_until);
        ends.max().filter(|end| *end <= self.idle_until()).unwrap_or(self.complete_until)
    }

    /// True if this entry lies between the first origin and the end.
    pub fn has_entry(&self, index: Index) -> bool {
        self.origins.first().is_some_and(|origin| origin.index < index) && index <= self.last
    }

    /// The origins from which a replay may reach `limit`, oldest first. There is at least one.
    pub fn origins_for(&self, limit: Limit) -> io::Result<&[Origin]> {
        let Some(first) = self.origins.first() else {
            return Err(self.error(ErrorKind::NotFound, "it has no snapshot for its entries"));
        };
        let is_early = |origin: &Origin| match limit {
            Limit::Index(last) => origin.index <= last,
            Limit::Time(end) => origin.time < end,
        };
        let Some(last) = self.origins.iter().rposition(is_early) else {
            let text = format!(
                "its history begins at index {}, after {}",
                first.index,
                exact_time(first.time)
            );
            return Err(self.error(ErrorKind::InvalidInput, &text));
        };
        let origins = &self.origins[..=last];
        Ok(&origins[origins.iter().rposition(|origin| origin.follows_gap).unwrap_or(0)..])
    }

    /// True if the replay from the origin at this place has only met the usual gap of a data
    /// directory, which keeps no entries between a flush and its latest snapshot.
    pub fn is_expected_gap(&self, origin: usize, error: &io::Error) -> bool {
        error.kind() == ErrorKind::InvalidInput
            && self.origins.get(origin + 1).is_some_and(|next| next.follows_gap)
    }

    /// The error for a limit after the end.
    pub fn ends_early(&self) -> io::Error {
        let text =
            format!("its history ends at index {}, {}", self.last, exact_time(self.complete_until));
        self.error(ErrorKind::InvalidInput, &text)
    }

    /// An error that names the log.
    pub fn error(&self, kind: ErrorKind, reason: &str) -> io::Error {
        io::Error::new(kind, format!("{} (group {}): {reason}", self.location, self.identity.group))
    }
}

/// RFC 3339 with milliseconds, which `--at` takes without quotes.
pub fn exact_time(time: UnixTime) -> String {
    let seconds = time.to_string().replace(" UTC", "").replace(' ', "T");
    format!("{seconds}.{:03}Z", time.0 % 1000)
}
