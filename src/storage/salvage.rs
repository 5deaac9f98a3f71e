//! The readable records of a snapshot whose key files or value files are damaged.
//!
//! They are no state: some keys are missing, and some have older records. They only shorten a
//! catch-up by digests, which keeps those that a peer confirms.

use std::io::ErrorKind;
use std::mem;
use std::sync::Arc;

use nodesync_base::types::{Record, SnapshotMeta};
use nodesync_base::values::cold;
use nodesync_raft::wal::{Disk, is_data_file};
use nodesync_store::{Snapshot, SnapshotBuilder, SnapshotError};

use super::files::{FileSource, FileStream, LoadError};
use super::key_file::KeyFileReader;
use super::manifest::{KeyFile, Manifest};
use super::read::read_records;
use super::snapshots::Snapshots;
use super::value_files::LoadMode;

/// The rest of a damaged snapshot.
#[derive(Debug)]
pub struct Salvaged {
    /// Its members and its position, for the replica. No store may restore it.
    pub outline: Snapshot,
    /// The readable records, in the order of slots and keys.
    pub records: Vec<Record>,
}

impl<D: Disk + 'static> Snapshots<D> {
    /// Reads a snapshot at which [`Snapshots::resume`] has `failed`. `None` if the node must not
    /// start: the root file is at fault, the failure is no damage, or no other member could help.
    pub fn salvage(&self, meta: SnapshotMeta, failed: &LoadError) -> Option<Salvaged> {
        let is_damage = match &failed.error {
            SnapshotError::Io(error) if error.kind() == ErrorKind::InvalidData => true,
            SnapshotError::Io(error) if error.kind() == ErrorKind::PermissionDenied => false,
            _ => is_data_file(&failed.file),
        };
        let mut root = FileStream::root(Arc::clone(&self.directory.source), meta);
        let mut manifest = Manifest::read(&mut root).ok().filter(|_| is_damage)??;
        let outline = Snapshot::read_outline(&mut root).ok()?;
        if outline.meta() != meta || outline.members()?.ids().count() < 2 {
            return None;
        }
        for key_file in &mut manifest.key_files {
            for extent in mem::take(&mut key_file.extents) {
                let alone = KeyFile { file: key_file.file.clone(), extents: vec![extent] };
                key_file.extents.extend(read_all(&alone, &*root.source).ok().map(|()| extent));
            }
        }
        let mut records = Vec::new();
        let mut keep = |record: &Record| {
            records.push(record.clone());
            true
        };
        let (mut builder, mut mode) = (SnapshotBuilder::that_shows(&mut keep), LoadMode::Resident);
        if self.tiering().is_some() {
            (builder, mode) = (builder.spilling(self.spill()), LoadMode::Cold);
        }
        // After any further failure, the peer sends the rest.
        let _ = cold::catch(|| {
            read_records(&self.directory, &manifest, mode, &mut builder, Ok, &root.name, true)
        });
        drop(builder);
        // A start removes unfinished files next.
        self.spill.end_file().ok()?;
        Some(Salvaged { outline, records })
    }
}

/// Verifies each block of the live entries.
fn read_all(file: &KeyFile, source: &dyn FileSource) -> Result<(), LoadError> {
    let mut reader = KeyFileReader::new(file);
    while reader.advance(source)? {
        while !reader.body_piece(source)?.is_empty() {}
    }
    Ok(())
}
