//! Loads a snapshot from its files, and verifies its counts and its digest.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use bytes::Buf;
use nodesync_base::codec::{Malformed, StreamReader, put_bytes};
use nodesync_base::types::{Record, SnapshotMeta, Spill, Version};
use nodesync_base::values::{Kind, cold};
use nodesync_raft::wal::snapshot_name;
use nodesync_store::{Snapshot, SnapshotBuilder, SnapshotError, Summary};

use super::files::{FileSource, FileStream, LoadError};
use super::key_file::{ApartBody, EntryKind, RECORD_HEAD_LEN};
use super::manifest::Manifest;
use super::merge::Merge;
use super::value_files::{Directory, LoadMode, ValueReader};
use super::write::Previous;

/// A piece of merged entries ends once it is this long.
const PIECE_LEN: usize = 128 << 10;

/// Reads, checks and merges the next piece of the key files. The last piece is empty.
pub type Pieces = Box<dyn FnMut() -> Result<Vec<u8>, LoadError> + Send>;

/// Moves that work to another thread. `Ok` leaves it on the thread that builds the records.
pub type ReadAhead = fn(Pieces) -> io::Result<Pieces>;

/// Loads the snapshot of this index and term. Values that were written with tiering stay on disk,
/// and keep `source` alive.
pub fn load(source: Arc<dyn FileSource>, meta: SnapshotMeta) -> Result<Snapshot, LoadError> {
    let builder = SnapshotBuilder::default();
    Ok(read(&Directory::of_source(source), meta, LoadMode::AsStored, builder, Ok)?.0)
}

/// Loads a snapshot like [`load`], and gives the values that would take memory to `spill`.
pub fn load_spilling(
    source: Arc<dyn FileSource>,
    meta: SnapshotMeta,
    spill: Arc<dyn Spill>,
) -> Result<Snapshot, LoadError> {
    let builder = SnapshotBuilder::default().spilling(spill);
    Ok(read(&Directory::of_source(source), meta, LoadMode::Cold, builder, Ok)?.0)
}

/// Verifies a snapshot with all its blocks, and shows each record to `see` instead of keeping it.
/// No record is a stub, but pages may be cold. If `see` returns false, the result is an error.
pub fn visit(
    source: Arc<dyn FileSource>,
    meta: SnapshotMeta,
    see: &mut dyn FnMut(&Record) -> bool,
) -> Result<Summary, LoadError> {
    let builder = SnapshotBuilder::that_shows(see);
    Ok(read(&Directory::of_source(source), meta, LoadMode::Verify, builder, Ok)?.0.summary())
}

/// Verifies a snapshot like [`visit`]. Of an image, only a sorted set needs `spill` meanwhile.
pub fn verify(
    source: Arc<dyn FileSource>,
    meta: SnapshotMeta,
    spill: Arc<dyn Spill>,
) -> Result<Summary, LoadError> {
    let mut see = |_: &Record| true;
    let builder = SnapshotBuilder::that_shows(&mut see).spilling(spill).dropping_pages();
    Ok(read(&Directory::of_source(source), meta, LoadMode::Verify, builder, Ok)?.0.summary())
}

/// Verifies as much of a snapshot as a start with tiering needs. Returns the records whose cold
/// values are damaged too.
pub fn find_unreadable(
    source: Arc<dyn FileSource>,
    meta: SnapshotMeta,
    spill: Arc<dyn Spill>,
) -> Result<(Summary, Vec<Record>), LoadError> {
    let mut unreadable = Vec::new();
    let mut see = |record: &Record| {
        unreadable.extend((!record.is_readable()).then(|| record.clone()));
        true
    };
    let builder = SnapshotBuilder::that_shows(&mut see).spilling(spill);
    let (snapshot, _) = read(&Directory::of_source(source), meta, LoadMode::AsStored, builder, Ok)?;
    Ok((snapshot.summary(), unreadable))
}

/// Reads a snapshot. Unless it is an image, the next one can build on its files.
pub(super) fn read(
    directory: &Directory,
    meta: SnapshotMeta,
    mode: LoadMode,
    builder: SnapshotBuilder<'_>,
    read_ahead: ReadAhead,
) -> Result<(Snapshot, Option<Previous>), LoadError> {
    cold::catch(|| read_files(directory, meta, mode, builder, read_ahead)).map_err(|failure| {
        LoadError::of(&snapshot_name(meta), io::Error::new(ErrorKind::InvalidData, failure))
    })?
}

fn read_files(
    directory: &Directory,
    meta: SnapshotMeta,
    mode: LoadMode,
    mut builder: SnapshotBuilder<'_>,
    read_ahead: ReadAhead,
) -> Result<(Snapshot, Option<Previous>), LoadError> {
    let mut root = FileStream::root(Arc::clone(&directory.source), meta);
    let mut files = None;
    if let Some(manifest) = Manifest::read(&mut root)? {
        let values =
            read_records(directory, &manifest, mode, &mut builder, read_ahead, &root.name, None)?;
        files = Some((manifest, values));
    }
    let start = root.offset;
    let snapshot = match builder.finish(&mut root) {
        Ok(snapshot) if snapshot.meta() == meta => Ok(snapshot),
        Ok(_) => Err(LoadError::corrupt(&root.name, start, "it holds another snapshot")),
        Err(SnapshotError::Corrupt { offset, what }) => {
            Err(LoadError::corrupt(&root.name, start + offset, what))
        }
        Err(error) => Err(LoadError::of(&root.name, error)),
    }?;
    let data_bytes = snapshot.stats().memory();
    let previous = files.map(|(manifest, values)| {
        let is_outdated = values.has_converted;
        Previous { meta, manifest, values: values.into_files(data_bytes), is_outdated }
    });
    Ok((snapshot, previous))
}

/// Gives the records of the key files to `builder`. With `skipped`, it leaves out those whose
/// blocks cannot be read, and adds their keys there.
pub(super) fn read_records(
    directory: &Directory,
    manifest: &Manifest,
    mode: LoadMode,
    builder: &mut SnapshotBuilder<'_>,
    read_ahead: ReadAhead,
    root_name: &str,
    skipped: Option<&mut Vec<Vec<u8>>>,
) -> Result<ValueReader, LoadError> {
    let source = Arc::clone(&directory.source);
    let mut values = ValueReader::new(directory, &manifest.value_files, mode);
    let mut merge = Merge::new(manifest);
    let pieces = read_ahead(Box::new(move || next_piece(&mut merge, &*source)));
    let mut pieces = pieces.map_err(|error| LoadError::of(root_name, error))?;
    let refill = |buffer: &mut Vec<u8>| {
        let piece = pieces()?;
        buffer.extend_from_slice(&piece);
        Ok::<_, LoadError>(!piece.is_empty())
    };
    StreamReader::over(refill, |input| push_all(input, &mut values, builder, root_name, skipped))??;
    Ok(values)
}

/// Copies the next merged entries: kind u8, key and body behind their lengths u32.
fn next_piece(merge: &mut Merge, source: &dyn FileSource) -> Result<Vec<u8>, LoadError> {
    let mut piece = Vec::with_capacity(2 * PIECE_LEN);
    while piece.len() < PIECE_LEN {
        if let Some(entry) = merge.current().filter(|entry| entry.body_len > 0) {
            piece.extend_from_slice(entry.body_piece(source)?);
        } else if let Some(entry) = merge.next(source)? {
            piece.push(entry.kind as u8);
            put_bytes(&mut piece, &entry.key);
            piece.extend_from_slice(&(entry.body_len as u32).to_le_bytes());
        } else {
            break;
        }
    }
    Ok(piece)
}

/// Builds the records of those pieces. Their checksums have held, so an error names the root file.
fn push_all(
    input: &mut StreamReader<'_>,
    values: &mut ValueReader,
    builder: &mut SnapshotBuilder<'_>,
    root_name: &str,
    mut skipped: Option<&mut Vec<Vec<u8>>>,
) -> Result<(), LoadError> {
    let corrupt = |Malformed(what)| LoadError::corrupt(root_name, 0, what);
    let (mut key, spill) = (Vec::new(), builder.spill());
    while !input.has_ended() {
        let kind = input.u8("kind of an entry").map_err(corrupt)?;
        input.bytes("key").map_err(corrupt)?.clone_into(&mut key);
        let mut head = input.take(size_of::<u32>() + RECORD_HEAD_LEN, "record").map_err(corrupt)?;
        let len = (head.get_u32_le() as usize).saturating_sub(RECORD_HEAD_LEN);
        let (code, version) = (head.get_u8(), Version(head.get_u64_le()));
        let is_paged = kind == EntryKind::Paged as u8;
        let mut record = if kind == EntryKind::Inline as u8 {
            Record::read_value(version, &key, code, input).map_err(corrupt)?
        } else {
            let body = ApartBody { code, version, rest: input.take(len, "root").map_err(corrupt)? };
            match if is_paged { values.load(&key, body) } else { values.load_stub(&key, body) } {
                Err(_) if let Some(skipped) = &mut skipped => {
                    skipped.push(key.clone());
                    continue;
                }
                loaded => loaded?,
            }
        };
        // The pages of a collection have their blocks already. But without tiering the index of a
        // sorted set's members was not stored, and has just been built in memory.
        let has_new_index = |kind| kind == Kind::SortedSet && values.has_converted;
        if let Some(spill) = &spill
            && !record.is_stub()
            && (!is_paged || record.collection().is_none_or(|it| has_new_index(it.kind())))
        {
            record = spill.spill(&record).map_err(|error| LoadError::of(root_name, error))?;
            values.has_converted |= record.is_cold();
        }
        builder.push(record).map_err(corrupt)?;
    }
    Ok(())
}
