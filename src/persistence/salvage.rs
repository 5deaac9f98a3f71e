//! The readable records of a damaged snapshot.
//!
//! Some keys are missing, and some have older records. So a node uses them only to shorten a
//! catch-up by digests, which keeps those that a peer confirms. Only an operator may make them the
//! state of a new cluster.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::mem;
use std::ops::Range;
use std::sync::Arc;

use nodesync_base::types::{Record, SnapshotMeta, Spill};
use nodesync_base::values::cold;
use nodesync_raft::wal::{Disk, is_data_file, snapshot_name};
use nodesync_store::{DamagedImage, Snapshot, SnapshotBuilder, SnapshotError};

use crate::files::{FileSource, FileStream, LoadError};
use crate::key_file::{KeyFileReader, flipped_bits};
use crate::manifest::{KeyFile, Manifest};
use crate::read::{load_spilling, read_records};
use crate::snapshots::Snapshots;
use crate::value_files::{Directory, LoadMode};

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
    /// start: see [`mendable_outline`].
    pub fn salvage(&self, meta: SnapshotMeta, failed: &LoadError) -> Option<Salvaged> {
        let mut root = FileStream::root(Arc::clone(&self.directory.source), meta);
        let (mut manifest, outline) = read_mendable_root(&mut root, meta, failed)?;
        trim_extents(&mut manifest, &*root.source);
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
            let skipped = &mut Vec::new();
            read_records(
                &self.directory,
                &manifest,
                mode,
                &mut builder,
                Ok,
                &root.name,
                Some(skipped),
            )
        });
        drop(builder);
        // A start removes unfinished files next.
        self.spill.end_file().ok()?;
        Some(Salvaged { outline, records })
    }
}

/// The outline of a snapshot whose load has `failed`, if peers can mend it. `None` if the root file
/// is at fault, the failure is no damage, or there is no other member.
pub fn mendable_outline(
    source: Arc<dyn FileSource>,
    meta: SnapshotMeta,
    failed: &LoadError,
) -> Option<Snapshot> {
    Some(read_mendable_root(&mut FileStream::root(source, meta), meta, failed)?.1)
}

fn read_mendable_root(
    root: &mut FileStream,
    meta: SnapshotMeta,
    failed: &LoadError,
) -> Option<(Manifest, Snapshot)> {
    let is_damage = match &failed.error {
        SnapshotError::Io(error) if error.kind() == ErrorKind::InvalidData => true,
        SnapshotError::Io(error) if error.kind() == ErrorKind::PermissionDenied => false,
        _ => is_data_file(&failed.file),
    };
    let manifest = Manifest::read(root).ok().filter(|_| is_damage)??;
    let outline = Snapshot::read_outline(root).ok()?;
    let has_peers = outline.members()?.ids().count() >= 2;
    (outline.meta() == meta && has_peers).then_some((manifest, outline))
}

/// The difference between a damaged snapshot and its rest.
#[derive(Debug, Default)]
pub struct Losses {
    /// The slots, counted through all databases, whose keys may be missing or out of date.
    pub slots: Vec<Range<u32>>,
    /// The further keys whose values are unreadable.
    pub keys: Vec<Vec<u8>>,
    /// The number of keys that the snapshot had, if that is known.
    pub keys_before: Option<u64>,
    /// True if the sections after the records may be lost, which name a group and its slots.
    pub lacks_tail: bool,
}

/// Loads as much as possible of a snapshot that has failed to load. `root` is its root file. There
/// are no losses if flipped bits were all its damage.
pub fn load_damaged(
    source: &Arc<dyn FileSource>,
    meta: SnapshotMeta,
    root: &[u8],
    spill: Arc<dyn Spill>,
) -> Result<(Snapshot, Option<Losses>), LoadError> {
    // The digest proves the corrections. Without that proof, none of them is used.
    let corrected = Corrected::new(source, meta, root);
    if let Ok(snapshot) = load_spilling(Arc::new(corrected), meta, Arc::clone(&spill)) {
        return Ok((snapshot, None));
    }
    let mut stream = FileStream::root(Arc::clone(source), meta);
    let manifest = Manifest::read(&mut stream)?;
    let failed = |error| LoadError::of(&stream.name, error);
    let image = DamagedImage::new(&root[stream.offset as usize..]).map_err(failed)?;
    let mut losses =
        Losses { keys_before: image.keys(), lacks_tail: image.lacks_tail, ..Losses::default() };
    let mut builder = SnapshotBuilder::default().spilling(spill);
    if let Some(mut manifest) = manifest {
        losses.slots = trim_extents(&mut manifest, &**source);
        let (files, skipped) = (Directory::of_source(Arc::clone(source)), Some(&mut losses.keys));
        let read = cold::catch(|| {
            read_records(&files, &manifest, LoadMode::Cold, &mut builder, Ok, &stream.name, skipped)
        });
        read.map_err(|failure| failed(io::Error::from(failure).into()))??;
    }
    let snapshot = image.finish(builder, &mut losses.slots).map_err(failed)?;
    if snapshot.meta() != meta {
        return Err(LoadError::corrupt(&stream.name, 0, "it holds another snapshot"));
    }
    Ok((snapshot, Some(losses)))
}

/// The files of a snapshot, without the flipped bits in its root file and its key files.
#[derive(Clone)]
struct Corrected {
    source: Arc<dyn FileSource>,
    /// The file, the offset and the mask of each.
    bits: BTreeSet<(String, u64, u8)>,
}

impl Corrected {
    fn new(source: &Arc<dyn FileSource>, meta: SnapshotMeta, root: &[u8]) -> Corrected {
        let mut sound = root.to_vec();
        let start = Manifest::correct(&mut sound);
        DamagedImage::correct(&mut sound[start..]);
        let masks = (0..).zip(root.iter().zip(sound).map(|(old, new)| old ^ new));
        let bits = masks.filter(|it| it.1 != 0).map(|(at, mask)| (snapshot_name(meta), at, mask));
        let mut files = Corrected { source: Arc::clone(source), bits: bits.collect() };
        let manifest = Manifest::read(&mut FileStream::root(Arc::new(files.clone()), meta));
        for KeyFile { file, extents } in manifest.ok().flatten().unwrap_or_default().key_files {
            let bits = extents.iter().flat_map(|it| flipped_bits(&**source, &file.name, *it));
            files.bits.extend(bits.map(|(at, mask)| (file.name.clone(), at, mask)));
        }
        files
    }
}

impl FileSource for Corrected {
    fn read_file(&self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        let len = self.source.read_file(name, offset, bytes)?;
        let [start, end] = [offset, offset + len as u64].map(|at| (name.to_owned(), at, 0));
        for (_, at, mask) in self.bits.range(start..end) {
            bytes[(at - offset) as usize] ^= mask;
        }
        Ok(len)
    }
}

/// Ends each extent before its first damage. Returns the slots that have lost entries by that.
fn trim_extents(manifest: &mut Manifest, source: &dyn FileSource) -> Vec<Range<u32>> {
    let mut lost = Vec::new();
    for KeyFile { file, extents } in &mut manifest.key_files {
        for extent in extents.iter_mut() {
            let alone = KeyFile { file: file.clone(), extents: vec![*extent] };
            if let Err(slot) = read_all(&alone, source) {
                lost.push(slot..mem::replace(&mut extent.end_slot, slot));
            }
        }
        extents.retain(|extent| extent.first_slot < extent.end_slot);
    }
    lost
}

/// Verifies each block of the live entries. An error is the first slot that is not whole.
fn read_all(file: &KeyFile, source: &dyn FileSource) -> Result<(), u32> {
    let mut reader = KeyFileReader::new(file);
    let mut slot = reader.slot;
    while reader.advance(source).map_err(|_| slot)? {
        slot = reader.slot;
        while !reader.body_piece(source).map_err(|_| slot)?.is_empty() {}
    }
    Ok(())
}
