//! A file with the entries from a snapshot up to a flush.
//!
//! It is a series of batches: the last index u64, a length u64, and that many bytes in the form of
//! an archive's object. The name has all that a node needs, so a start reads no such file.

use std::fmt;
use std::io::{self, Write};

use nodesync_base::types::{Entry, Index, Level, SnapshotMeta, UnixTime};
use nodesync_raft::wal::FLUSH_FILE;

use crate::archive::format;

/// A file stays in its directory, so its batches need no log id.
pub(in crate::archive) const NO_LOG: u64 = 0;

/// The name of such a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlushFile {
    /// The snapshot that its entries follow. Index 0 is the empty state.
    pub base: SnapshotMeta,
    /// Its last entry, which is a flush.
    pub last: Index,
    /// The time of that flush.
    pub time: UnixTime,
    /// The most keys that one of its entries has flushed.
    pub keys: u64,
}

impl FlushFile {
    /// `None` for the name of any other file.
    pub fn parse(name: &str) -> Option<FlushFile> {
        let mut numbers = name.strip_prefix(FLUSH_FILE)?.split('-');
        let mut next = || numbers.next()?.parse::<u64>().ok();
        let (last, base) = (next()?, SnapshotMeta { index: next()?, term: next()? });
        let file = FlushFile { base, last, time: UnixTime(next()?), keys: next()? };
        (file.to_string() == name).then_some(file)
    }
}

impl fmt::Display for FlushFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FlushFile { base, last, time, keys } = self;
        write!(f, "{FLUSH_FILE}{last}-{}-{}-{}-{keys}", base.index, base.term, time.0)
    }
}

/// Reads some committed entries, from this index on.
pub type ReadEntries<'a> = &'a mut dyn FnMut(Index) -> io::Result<Vec<Entry>>;

/// Writes the entries after `after`, up to `last`. Returns the number of bytes.
pub fn copy_entries(
    mut after: Index,
    last: Index,
    read: ReadEntries<'_>,
    out: &mut dyn Write,
) -> io::Result<u64> {
    let mut bytes = 0;
    while after < last {
        let mut entries = read(after + 1)?;
        entries.truncate((last - after) as usize);
        after = entries.last().ok_or(io::ErrorKind::UnexpectedEof)?.index;
        // The directory's identity file keeps older programs away.
        let parts = format::seal(Level::FIRST, NO_LOG, &[], &entries).parts;
        let len: u64 = parts.iter().map(|part| part.len() as u64).sum();
        let head = [after.to_le_bytes(), len.to_le_bytes()];
        out.write_all(head.as_flattened())?;
        parts.iter().try_for_each(|part| out.write_all(part))?;
        bytes += size_of_val(&head) as u64 + len;
    }
    Ok(bytes)
}
