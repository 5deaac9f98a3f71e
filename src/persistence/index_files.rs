//! The files of the index cache (`store/indexes`). No snapshot names them, so neither backups nor
//! peers get them.

use std::io;
use std::sync::Arc;

use nodesync_raft::wal::{Disk, UnlinkedFile, index_file_id, index_file_name};
use nodesync_store::{CacheFiles, FillFile};

use super::files::read_exact;
use super::part::SnapshotWriter;

/// The index cache on a disk.
pub struct IndexFiles<D>(pub Arc<D>);

impl<D: Disk> CacheFiles for IndexFiles<D> {
    fn list(&self) -> io::Result<Vec<(u64, u64)>> {
        let files = self.0.list()?.into_iter();
        Ok(files.filter_map(|(name, len)| Some((index_file_id(&name)?, len))).collect())
    }

    fn read(&self, id: u64, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        Ok(read_exact(&*self.0, &index_file_name(id), offset, bytes)?)
    }

    fn write(&self, id: u64, fill: FillFile<'_>) -> io::Result<u64> {
        let mut part = SnapshotWriter::create(&self.0, "index".into(), false)?;
        fill(&mut part)?;
        let len = part.offset;
        part.finish(&index_file_name(id)).map(|()| len)
    }

    fn remove(&self, id: u64) -> io::Result<()> {
        self.0.unlink(&index_file_name(id)).map(UnlinkedFile::free)
    }
}
