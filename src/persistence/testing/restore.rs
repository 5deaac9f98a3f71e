//! A restore of one log from an archive, in memory and without threads.

use std::io;
use std::sync::Arc;

use nodesync_base::types::{Index, SnapshotMeta};
use nodesync_raft::testing::MemoryDisk;
use nodesync_raft::wal::Disk;
use nodesync_store::Snapshot;

use crate::archive::Catalog;
use crate::archive::history::{EntryBatch, History, Limit, Outline, Replay};

/// The digest of the archived state at this index.
pub fn restored_digest(catalog: &Catalog, index: Index) -> io::Result<u64> {
    let mut log = ListedLog { catalog, outline: Outline::of(catalog) };
    Ok(Replay::at(&mut log, Limit::Index(index))?.writer.digest())
}

struct ListedLog<'a> {
    catalog: &'a Catalog,
    outline: Outline,
}

impl History for ListedLog<'_> {
    fn outline(&self) -> &Outline {
        &self.outline
    }

    fn load(&mut self, index: Index) -> io::Result<Snapshot> {
        let (folder, disk) = (&self.catalog.folder, MemoryDisk::new());
        let name = self.catalog.base_for(index).expect("each origin is a listed snapshot");
        let list = folder.file_list(&name)?;
        for archived in &list.files {
            let (file, mut offset) = (disk.begin(&archived.name)?, 0);
            for piece in &archived.pieces {
                let content = folder.piece(piece, archived.encoding)?;
                disk.write_at(&file, offset, &content)?;
                offset += content.len() as u64;
            }
        }
        Ok(crate::load(Arc::new(disk), SnapshotMeta { index, term: list.term })?)
    }

    fn read(&mut self, first: Index) -> io::Result<EntryBatch> {
        let (preamble, entries) = self.catalog.folder.entries(&self.catalog.object_with(first)?)?;
        Ok(EntryBatch { entries, checkpoint: preamble.checkpoint })
    }
}
