//! A plain restore of one log from an archive, in memory.

use std::io;
use std::sync::Arc;

use super::memory_disk::MemoryDisk;
use crate::archive::Catalog;
use crate::storage;
use crate::store::Writer;
use crate::types::Index;

/// The digest of the archived state at this index.
pub fn restored_digest(catalog: &Catalog, index: Index) -> io::Result<u64> {
    let mut writer = Writer::new();
    if let Some(base) = catalog.base_for(index) {
        let disk = MemoryDisk::new();
        let meta = catalog.folder.download(&base, &disk, &mut |_| ())?;
        writer.restore(storage::load(Arc::new(disk), meta)?);
    }
    while writer.applied().index < index {
        let next = writer.applied().index + 1;
        let (_, entries) = catalog.folder.entries(&catalog.object_with(next)?)?;
        for entry in entries.iter().filter(|entry| (next..=index).contains(&entry.index)) {
            writer.apply(entry, false).map_err(|error| io::Error::other(error.to_string()))?;
        }
    }
    Ok(writer.digest())
}
