//! The file of a node's [`Promises`]: their byte form, and its CRC32. Most directories have none.

use std::io::{self, ErrorKind, Write};

use nodesync_base::codec::ByteForm;
use nodesync_raft::wal::{Disk, PROMISE_FILE};
use nodesync_store::Promises;

use super::part::SnapshotWriter;
use super::snapshots::Snapshots;

/// Reads the promises in a directory.
///
/// # Errors
/// The disk's; `InvalidData` if the file is damaged. The log cannot be replayed then.
pub fn read_promises(disk: &impl Disk) -> io::Result<Promises> {
    let bytes = match disk.read(PROMISE_FILE) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Promises::default()),
        bytes => bytes?,
    };
    let sound = bytes.split_last_chunk().filter(|(form, sum)| checksum(form) == **sum);
    let promises = sound.and_then(|(form, _)| Promises::from_bytes(form).ok());
    let text = "is damaged, and the log needs it: do not delete the file, replace the directory";
    promises.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, format!("{PROMISE_FILE} {text}")))
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    crc32fast::hash(bytes).to_le_bytes()
}

impl<D: Disk + 'static> Snapshots<D> {
    /// Replaces the promises in the directory, durably.
    pub fn write_promises(&self, promises: &Promises) -> io::Result<()> {
        let mut part = SnapshotWriter::create(&self.disk, PROMISE_FILE.into(), false)?;
        let form = promises.to_bytes();
        part.write_all(&form)?;
        part.write_all(&checksum(&form))?;
        part.finish(PROMISE_FILE)
    }
}
