//! Loads a snapshot from its files, and verifies its counts and its digest.

use std::sync::Arc;

use super::files::{FileSource, FileStream, LoadError};
use super::key_file::{EntryKind, KeyFileReader};
use super::manifest::Manifest;
use super::merge::Merge;
use super::value_files::ValueReader;
use super::write::Previous;
use crate::codec::{Malformed, StreamReader};
use crate::store::{Snapshot, SnapshotBuilder, SnapshotError, Summary};
use crate::types::{Record, SnapshotMeta, Version};

/// Loads the snapshot of this index and term.
pub fn load(source: Arc<dyn FileSource>, meta: SnapshotMeta) -> Result<Snapshot, LoadError> {
    Ok(read(source, meta, SnapshotBuilder::default())?.0)
}

/// Verifies a snapshot like [`load`], but shows each record to `see` instead of keeping it. If
/// `see` returns false, the result is an error.
pub fn visit(
    source: Arc<dyn FileSource>,
    meta: SnapshotMeta,
    see: &mut dyn FnMut(&Record) -> bool,
) -> Result<Summary, LoadError> {
    Ok(read(source, meta, SnapshotBuilder::that_shows(see))?.0.summary())
}

/// Reads a snapshot. Unless it is an image, the next one can build on its files.
pub(super) fn read(
    source: Arc<dyn FileSource>,
    meta: SnapshotMeta,
    mut builder: SnapshotBuilder<'_>,
) -> Result<(Snapshot, Option<Previous>), LoadError> {
    let mut root = FileStream::root(Arc::clone(&source), meta);
    let mut previous = None;
    if let Some(manifest) = Manifest::read(&mut root)? {
        let mut merge = Merge::new(&manifest);
        let mut values = ValueReader::new(Arc::clone(&source), manifest.value_files.clone());
        while let Some(entry) = merge.next(&*source)? {
            let record = if entry.kind == EntryKind::Paged {
                let body = entry.paged_body(&*source)?;
                values.load(body.version, &entry.key, body.code, &body.root)?
            } else {
                read_inline(entry, &*source)?
            };
            builder.push(record).map_err(|Malformed(what)| entry.corrupt(what))?;
        }
        previous = Some(Previous { meta, manifest, values: values.into_files() });
    }
    let start = root.offset;
    match builder.finish(&mut root) {
        Ok(snapshot) if snapshot.meta() == meta => Ok((snapshot, previous)),
        Ok(_) => Err(LoadError::corrupt(&root.name, start, "it holds another snapshot")),
        Err(SnapshotError::Corrupt { offset, what }) => {
            Err(LoadError::corrupt(&root.name, start + offset, what))
        }
        Err(error) => Err(LoadError::of(&root.name, error)),
    }
}

fn read_inline(entry: &mut KeyFileReader, source: &dyn FileSource) -> Result<Record, LoadError> {
    let record = if let Some(body) = entry.whole_body() {
        decode(&entry.key, &mut StreamReader::new(body))
    } else {
        let key = entry.key.clone();
        let next_piece = |buffer: &mut Vec<u8>| {
            let piece = entry.body_piece(source)?;
            buffer.extend_from_slice(piece);
            Ok::<_, LoadError>(!piece.is_empty())
        };
        StreamReader::over(next_piece, |body| decode(&key, body))?
    };
    record.map_err(|Malformed(what)| entry.corrupt(what))
}

fn decode(key: &[u8], body: &mut StreamReader<'_>) -> Result<Record, Malformed> {
    let (code, version) = (body.u8("kind of a record")?, Version(body.u64("version")?));
    let record = Record::read_value(version, key, code, body)?;
    if body.has_ended() { Ok(record) } else { Err(Malformed("length of a record")) }
}
