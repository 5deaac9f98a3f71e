//! The image of a snapshot that lies in key files, made piece by piece as a peer takes it. No value
//! is built for it, so it needs only the buffers of the files.

use std::io::Read;
use std::sync::Arc;

use bytes::BufMut;
use nodesync_base::codec::put_bytes;
use nodesync_base::types::{Record, Version};
use nodesync_store::Snapshot;

use super::files::{FileStream, LoadError};
use super::key_file::EntryKind;
use super::manifest::Manifest;
use super::merge::Merge;
use super::value_files::{Directory, LoadMode, ValueReader, ValueStream};

/// A piece ends once it is this long.
const PIECE_LEN: usize = 128 << 10;

/// Puts the merged records between the other sections, which the manifest's file has.
pub(super) struct ImageStream {
    root: FileStream,
    /// The place of the records in the root file.
    records_at: u64,
    /// `None` after the last record.
    merge: Option<Merge>,
    values: ValueReader,
    /// The current record, if its value comes from value files.
    paged: Option<PagedRecord>,
    /// The content of the next section.
    records: Vec<u8>,
}

impl ImageStream {
    /// `root` stands right after its `manifest`.
    pub fn new(root: FileStream, manifest: &Manifest) -> ImageStream {
        let records_at = root.offset + manifest.records_offset;
        let directory = Directory::of_source(Arc::clone(&root.source));
        let values = ValueReader::new(&directory, &manifest.value_files, LoadMode::AsStored);
        let merge = Some(Merge::new(manifest));
        ImageStream { root, records_at, merge, values, paged: None, records: Vec::new() }
    }

    /// Appends the next piece. False at the end.
    pub fn next(&mut self, out: &mut Vec<u8>) -> Result<bool, LoadError> {
        if self.root.offset < self.records_at {
            return self.copy_root(self.records_at - self.root.offset, out);
        }
        self.gather_records()?;
        if self.records.is_empty() {
            return self.copy_root(u64::MAX, out);
        }
        let put = Snapshot::put_records_section(&mut self.records, out);
        put.map(|()| true).map_err(|error| LoadError::of(&self.root.name, error))
    }

    fn copy_root(&mut self, len_max: u64, out: &mut Vec<u8>) -> Result<bool, LoadError> {
        let root: &mut dyn Read = &mut self.root;
        let copied = root.take(len_max.min(PIECE_LEN as u64)).read_to_end(out);
        Ok(copied.map_err(|error| LoadError::of(&self.root.name, error))? > 0)
    }

    fn gather_records(&mut self) -> Result<(), LoadError> {
        let (source, out) = (&*self.root.source, &mut self.records);
        while let Some(merge) = self.merge.as_mut().filter(|_| out.len() < PIECE_LEN) {
            if let Some(paged) = &mut self.paged {
                if !paged.put_piece(&mut self.values, out)? {
                    self.paged = None;
                }
            } else if let Some(entry) = merge.current().filter(|entry| entry.body_len > 0) {
                out.extend_from_slice(entry.body_piece(source)?);
            } else if let Some(entry) = merge.next(source)? {
                if entry.kind == EntryKind::Inline {
                    put_bytes(out, &entry.key);
                    continue;
                }
                let (key, mut buffer) = (entry.key.clone(), Vec::new());
                let body = entry.apart_body(source, &mut buffer)?;
                let value = match entry.kind {
                    EntryKind::Stub => self.values.open_stub(&key, body)?,
                    _ => self.values.open(body.rest)?,
                };
                let (code, version) = (body.code, body.version);
                self.paged = Some(PagedRecord { key, code, version, value, has_begun: false });
            } else {
                self.merge = None;
            }
        }
        Ok(())
    }
}

/// A record whose value is being copied from its blocks.
struct PagedRecord {
    key: Vec<u8>,
    code: u8,
    version: Version,
    value: ValueStream,
    has_begun: bool,
}

impl PagedRecord {
    /// Appends the next piece of the record. False if that was the last.
    fn put_piece(
        &mut self,
        values: &mut ValueReader,
        out: &mut Vec<u8>,
    ) -> Result<bool, LoadError> {
        let (mut piece, mut has_more) = (Vec::new(), true);
        while has_more && piece.len() < PIECE_LEN {
            has_more = values.next(&mut self.value, &mut piece)?;
        }
        // An object may pass 4 GiB, so it comes in parts with a head each. A string has one head.
        let is_object = matches!(Record::object_type_of(self.code), Ok(Some(_)));
        if is_object || !self.has_begun {
            put_bytes(out, &self.key);
            out.put_u8(self.code | if is_object && has_more { Snapshot::MORE } else { 0 });
            out.put_u64_le(self.version.0);
            out.put_u32_le(if is_object { piece.len() as u32 } else { self.value.len as u32 });
        }
        self.has_begun = true;
        out.append(&mut piece);
        if let Some(expiry) = self.value.expiry.filter(|_| !has_more) {
            out.put_u64_le(expiry.0);
        }
        Ok(has_more)
    }
}
