//! The committed entries in a directory, for tools. They include the retained entries before the
//! snapshot, and are read piece by piece.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use super::{Disk, LogReader, WalError, WalOptions, recover};
use crate::replica::LogRead;
use crate::replica::log::Log;
use crate::types::{Entry, Index, SnapshotMeta};

/// The bytes of one read.
const READ_BYTES: usize = 1 << 20;

/// The entries of a log that its own records prove to be committed.
#[derive(Debug)]
pub struct CommittedLog<D> {
    log: Log,
    commit: Index,
    reader: LogReader<D>,
}

impl<D: Disk> CommittedLog<D> {
    /// Verifies the log on `disk`, and changes nothing.
    ///
    /// # Errors
    /// Those of [`Wal::open`](super::Wal::open).
    pub fn open(disk: Arc<D>, options: WalOptions) -> Result<CommittedLog<D>, WalError> {
        let found = recover::read(&*disk, &options, Some(READ_BYTES))?;
        let evicted = found.stored.unwrap_or_default().evicted;
        let log = Log::with_evicted(found.snapshot, evicted, found.entries);
        Ok(CommittedLog { log, commit: found.commit, reader: LogReader::new(disk, options) })
    }

    /// The index before the first entry.
    pub fn base(&self) -> Index {
        self.log.base_index()
    }

    /// The index of the last entry.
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

    /// Some entries from `first` on; none after the last one.
    ///
    /// # Errors
    /// The disk's; `NotFound` if an entry is dropped or damaged.
    pub fn read(&mut self, first: Index) -> io::Result<Vec<Entry>> {
        match self.log.read(first, self.commit, READ_BYTES) {
            LogRead::Cached(entries) => Ok(entries),
            LogRead::Stored(entries) => self.reader.read(entries),
            LogRead::Dropped(base) => {
                let text = format!("entry {first} is gone: the log begins after entry {base}");
                Err(io::Error::new(ErrorKind::NotFound, text))
            }
        }
    }
}
