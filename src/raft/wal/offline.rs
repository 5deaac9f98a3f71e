//! The entries in a directory, for tools. They include the retained entries before the snapshot,
//! and are read piece by piece.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use nodesync_base::types::{Entry, Index, SnapshotMeta, Term};

use super::recover::{self, Coverage};
use super::{Disk, LogReader, WalError, WalOptions};
use crate::replica::log::Log;
use crate::replica::{EvictedEntries, LogRead, Recovered};

/// The bytes of one read.
const READ_BYTES: usize = 1 << 20;

/// A log that this process does not write. Only its newest entries are in memory.
#[derive(Debug)]
pub struct OfflineLog<D> {
    log: Log,
    commit: Index,
    is_new: bool,
    reader: LogReader<D>,
}

impl<D: Disk> OfflineLog<D> {
    /// Verifies the log on `disk`, and changes nothing.
    ///
    /// # Errors
    /// Those of [`Wal::open`](super::Wal::open).
    pub fn open(disk: Arc<D>, options: WalOptions) -> Result<OfflineLog<D>, WalError> {
        Ok(OfflineLog::open_with_state(disk, options, Coverage::Unindexed)?.0)
    }

    /// Also returns the state that the records add up to.
    pub(super) fn open_with_state(
        disk: Arc<D>,
        options: WalOptions,
        coverage: Coverage,
    ) -> Result<(OfflineLog<D>, Recovered), WalError> {
        let found = recover::read(&*disk, &options, READ_BYTES, coverage)?;
        let log = OfflineLog::of(disk, options, &found.recovered);
        Ok((OfflineLog { is_new: found.segments.is_empty(), ..log }, found.recovered))
    }

    pub(super) fn of(disk: Arc<D>, options: WalOptions, found: &Recovered) -> OfflineLog<D> {
        let evicted = found.stored.as_ref().map(|it| it.evicted.clone());
        let evicted = evicted.unwrap_or_else(|| EvictedEntries::after(found.snapshot));
        let log = Log::with_evicted(found.snapshot, evicted, found.entries.clone());
        let reader = LogReader::new(disk, options);
        OfflineLog { log, commit: found.commit, is_new: false, reader }
    }

    /// True if there is no segment, as for [`Wal::is_new`](super::Wal::is_new).
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// The index before the first entry.
    pub fn base(&self) -> Index {
        self.log.base_index()
    }

    /// The last entry that the log's own records prove to be committed.
    pub fn commit(&self) -> Index {
        self.commit
    }

    /// The number of further entries, which may be committed or not.
    pub fn uncertain(&self) -> u64 {
        self.log.last_index() - self.commit
    }

    /// The snapshot that the log relies on.
    pub fn snapshot(&self) -> SnapshotMeta {
        self.log.snapshot()
    }

    /// The term of an entry, or of the base.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term_at(index)
    }

    /// The entries after the snapshot and up to `last`, committed or not. The errors are those of
    /// [`OfflineLog::read`].
    pub fn entries(&mut self, last: Index) -> impl Iterator<Item = io::Result<Entry>> {
        let mut piece = Vec::<Entry>::new().into_iter();
        (self.snapshot().index..last).map(move |previous| -> io::Result<Entry> {
            if piece.as_slice().is_empty() {
                piece = self.read_upto(previous + 1, last)?.into_iter();
            }
            Ok(piece.next().expect("a read within the log returns an entry"))
        })
    }

    /// Some committed entries from `first` on; none after the last one.
    ///
    /// # Errors
    /// The disk's; `NotFound` if an entry is dropped or damaged.
    pub fn read(&mut self, first: Index) -> io::Result<Vec<Entry>> {
        self.read_upto(first, self.commit)
    }

    fn read_upto(&mut self, first: Index, last: Index) -> io::Result<Vec<Entry>> {
        match self.log.read(first, last, READ_BYTES) {
            LogRead::Cached(entries) => Ok(entries),
            LogRead::Stored(entries) => self.reader.read(entries),
            LogRead::Dropped(base) => {
                let text = format!("entry {first} is gone: the log begins after entry {base}");
                Err(io::Error::new(ErrorKind::NotFound, text))
            }
        }
    }
}
