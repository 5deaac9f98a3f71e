//! The change feed: the latest changes of keys, kept in memory for the command CHANGES and for
//! Redis replicas. The log holds commands and not their effects, so it cannot serve these readers.
//!
//! A *position* is a log index: a client at a position knows all changes up to that entry. Every
//! node derives the same changes, so a client may continue at any node from a position that another
//! node has returned. No position lies between the changes of one entry, so they always come
//! together. Only a client that asks for [`commands`] gets a long entry in parts.
//!
//! Redis replicas read the same changes. They can also read older ones from the [`backlog`], which
//! keeps changes in *short form*: without the value, if a *delta* (such as the bytes that SETRANGE
//! wrote) can stand for it. Replicas also get the changes of function libraries.

mod backlog;
mod changes_command;
mod commands;
mod replica_stream;
mod replicas;

use std::collections::VecDeque;
use std::sync::Arc;

use nodesync_base::types::libraries::{Libraries, Library};
use nodesync_base::types::{Index, Record, Version};
use nodesync_commands::{Delta, Event};
use nodesync_store::{Change, Handover, Store, Writer};

use self::backlog::{Backlog, move_oldest_entry};

pub use changes_command::{ChangesCursor, ChangesProgress};
pub(crate) use replica_stream::ReplicaStream;
pub use replica_stream::{library_loss, replica_commands};
pub(crate) use replicas::{Checkpoint, HistoryId};
pub use replicas::{RedisReplicas, ReplicaEvent, ReplicaLink};

/// The reply to CHANGES at a node without a feed.
pub const NO_FEED: &str = "ERR this node keeps no changes: start it with --feed-memory";

/// The latest changes that a node has applied, within a memory limit.
#[derive(Debug)]
pub struct Feed {
    /// The limit of `changes` and `backlog` together.
    bytes_max: usize,
    /// The memory of `changes`.
    bytes: usize,
    changes: VecDeque<Change>,
    backlog: Backlog,
    /// The latest entry that would take notably less memory in the backlog.
    latest_shrinkable: Index,
    /// The hash slots that have moved to another Raft group during these changes, each with the
    /// index of its entry.
    departures: VecDeque<(Index, Handover)>,
    /// The earliest position from which no change is missing.
    oldest: Index,
    /// The last applied entry.
    latest: Index,
    /// The function libraries after the last applied entry.
    libraries: Arc<Libraries>,
}

/// The changes that follow a given position, up to the end of an entry.
#[derive(Debug, PartialEq, Eq)]
pub struct FeedPage {
    /// The position to continue from.
    pub next: Index,
    /// All changes up to that position, in order.
    pub changes: Vec<Change>,
}

/// The error for a position whose next changes are no longer kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compacted {
    /// The earliest position from which all changes are kept.
    pub oldest: Index,
}

impl Feed {
    /// The feed of a node that has applied the log up to `applied`.
    pub fn new(bytes_max: usize, applied: Index) -> Feed {
        Feed {
            bytes_max,
            bytes: 0,
            changes: VecDeque::new(),
            backlog: Backlog::after(applied),
            latest_shrinkable: 0,
            departures: VecDeque::new(),
            oldest: applied,
            latest: applied,
            libraries: Arc::default(),
        }
    }

    /// The feed of a node, beginning after the last entry that `writer` has applied.
    pub fn of(bytes_max: usize, writer: &Writer) -> Feed {
        let libraries = writer.store().libraries();
        Feed { libraries, ..Feed::new(bytes_max, writer.applied().index) }
    }

    /// True if the feed keeps any changes.
    pub fn is_on(&self) -> bool {
        self.bytes_max > 0
    }

    /// The memory of the kept changes. They may share some of it with the store.
    pub fn bytes(&self) -> usize {
        self.bytes + self.backlog.bytes()
    }

    /// The earliest position from which no change is missing.
    pub fn oldest(&self) -> Index {
        self.oldest
    }

    /// The index of the latest entry that the feed has taken.
    pub fn latest(&self) -> Index {
        self.latest
    }

    /// True if a client at this position has changes to read, or has missed some.
    pub fn has_news(&self, since: Index) -> bool {
        since < self.oldest || self.changes.back().is_some_and(|change| change.index > since)
    }

    /// The slots that have left this group after a position.
    pub fn departures(&self, since: Index) -> Vec<Handover> {
        let first = self.departures.partition_point(|(index, _)| *index <= since);
        self.departures.range(first..).map(|(_, departure)| *departure).collect()
    }

    /// Takes the entry or snapshot that a writer has just applied. Returns the old changes that no
    /// longer fit. The caller frees them later, because freeing may be slow while readers wait for
    /// the feed.
    pub fn take_entry(&mut self, writer: &Writer) -> Vec<Change> {
        let (index, mut old) = (writer.applied().index, Vec::new());
        if writer.changes_are_bare() {
            self.restart(index);
        } else if writer.changes_are_shortened() {
            old = self.add_to_backlog(index, writer.changes());
        } else {
            old = self.add(index, writer.changes());
        }
        self.note_libraries(writer.store().libraries());
        old
    }

    /// Adds the changes of the next entry, and returns the old changes that no longer fit.
    pub fn add(&mut self, index: Index, changes: &[Change]) -> Vec<Change> {
        self.latest = index;
        let bytes = changes.iter().map(Change::bytes).sum::<usize>();
        if bytes > self.bytes_max {
            return self.add_to_backlog(index, changes);
        }
        if bytes >= short_bytes(changes) + Delta::SAVING_MIN {
            self.latest_shrinkable = index;
        }
        self.bytes += bytes;
        self.changes.extend(changes.iter().cloned());
        self.departures.extend(
            changes.iter().filter_map(Change::departure).map(|departure| (index, departure)),
        );
        self.trim()
    }

    /// Adds an entry that is too large for CHANGES or lacks its values, so CHANGES starts anew
    /// after it. Returns the old changes that no longer fit.
    fn add_to_backlog(&mut self, index: Index, changes: &[Change]) -> Vec<Change> {
        let mut old = Vec::from(std::mem::take(&mut self.changes));
        (self.bytes, self.oldest, self.latest) = (0, index, index);
        self.departures.clear();
        // Even in short form these changes exceed the limit, so do not copy them.
        if short_bytes(changes) > self.bytes_max {
            old.extend(std::mem::replace(&mut self.backlog, Backlog::after(index)).into_changes());
            return old;
        }
        self.backlog.extend(&old);
        self.backlog.extend(changes);
        old.extend(self.trim());
        old
    }

    /// Forgets all changes, and continues from the present state of a store. This is needed when
    /// the feed is turned on, because it has missed entries.
    pub fn begin_at(&mut self, store: &Store) {
        *self = Feed { libraries: store.libraries(), ..Feed::new(self.bytes_max, store.applied()) };
    }

    /// Changes the limit, and returns the old changes that no longer fit.
    pub fn set_bytes_max(&mut self, bytes_max: usize) -> Vec<Change> {
        self.bytes_max = bytes_max;
        self.trim()
    }

    /// Removes and returns the oldest changes, until the others fit.
    fn trim(&mut self) -> Vec<Change> {
        let mut old = Vec::new();
        while self.bytes() > self.bytes_max {
            // The backlog helps replicas only if an entry shrinks in it. In that case CHANGES and
            // the backlog may each use half of the memory.
            let feeds_backlog = self.latest_shrinkable > self.oldest;
            let backlog_bytes_max = if feeds_backlog { self.bytes_max / 2 } else { 0 };
            if self.backlog.bytes() > backlog_bytes_max && self.backlog.drop_entry(&mut old) {
                continue;
            }
            let first = old.len();
            let Some((index, bytes)) = move_oldest_entry(&mut self.changes, &mut old) else {
                break;
            };
            self.bytes -= bytes;
            self.oldest = index;
            if feeds_backlog {
                self.backlog.extend(&old[first..]);
            } else {
                self.backlog = Backlog::after(index);
            }
        }
        while self.departures.front().is_some_and(|(index, _)| *index <= self.oldest) {
            self.departures.pop_front();
        }
        old
    }

    /// Takes the function libraries after the latest entry, and adds their differences to that
    /// entry's changes.
    fn note_libraries(&mut self, libraries: Arc<Libraries>) {
        let former = std::mem::replace(&mut self.libraries, libraries);
        if self.latest == self.backlog.oldest() || Arc::ptr_eq(&former, &self.libraries) {
            return;
        }
        let lacks = |all: &Libraries, library: &Library| {
            all.get(&library.name).is_none_or(|own| own.sha != library.sha)
        };
        // Deletions come first, because a function may pass from one library to another.
        let deleted =
            former.iter().filter(|old| lacks(&self.libraries, old)).map(|old| (old, None));
        let loaded = self.libraries.iter().filter(|new| lacks(&former, new));
        for (library, code) in deleted.chain(loaded.map(|new| (new, Some(&new.code[..])))) {
            let record = Record::new(Version::default(), library.name.as_bytes(), code);
            let change = Change::new(self.latest, Event::Library, record.share_key());
            let change = Change { value: record.share_value(), ..change };
            if self.latest == self.oldest {
                self.backlog.extend(&[change]);
            } else {
                self.bytes += change.bytes();
                self.changes.push_back(change);
            }
        }
    }

    /// Starts anew after a snapshot, which has replaced the state up to `applied` and brings no
    /// changes.
    fn restart(&mut self, applied: Index) {
        *self = Feed::new(self.bytes_max, applied);
    }

    /// About `count` changes after `since`, always up to the end of an entry. Without `since`, the
    /// page is empty and gives the present position.
    ///
    /// # Errors
    /// [`Compacted`] if some of these changes are no longer kept.
    pub fn page(&self, since: Option<Index>, count: usize) -> Result<FeedPage, Compacted> {
        let since = since.unwrap_or(self.latest);
        if since < self.oldest {
            return Err(Compacted { oldest: self.oldest });
        }
        Ok(FeedPage::of(&self.changes, self.latest, since, count))
    }

    /// A [page](Feed::page) for a Redis replica, in which changes with a delta may lack their
    /// values.
    ///
    /// # Errors
    /// [`Compacted`] if some of these changes are no longer kept.
    pub fn replica_page(&self, since: Option<Index>, count: usize) -> Result<FeedPage, Compacted> {
        let oldest = self.backlog.oldest();
        match since {
            Some(since) if since < oldest => Err(Compacted { oldest }),
            Some(since) if since < self.oldest => {
                Ok(FeedPage::of(self.backlog.changes(), self.oldest, since, count))
            }
            _ => self.page(since, count),
        }
    }
}

impl FeedPage {
    /// About `count` changes after `since`, from a list of `all` changes up to the entry `latest`.
    fn of(all: &VecDeque<Change>, latest: Index, since: Index, count: usize) -> FeedPage {
        let first = all.partition_point(|change| change.index <= since);
        let last = all.get(first.saturating_add(count.max(1)) - 1);
        let Some(last) = last.map(|change| change.index) else {
            // A position never goes back, even if the client comes from a node that was ahead of
            // this one.
            return FeedPage {
                next: latest.max(since),
                changes: all.range(first..).cloned().collect(),
            };
        };
        let end = all.partition_point(|change| change.index <= last);
        FeedPage { next: last, changes: all.range(first..end).cloned().collect() }
    }
}

/// The approximate memory of these changes in the backlog.
fn short_bytes(changes: &[Change]) -> usize {
    changes.iter().map(Change::short_bytes).sum()
}

#[cfg(test)]
mod tests;
