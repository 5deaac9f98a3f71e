//! Reads, writes and lists the objects of one log. Each error names its object: a missing one gives
//! `NotFound`, a cut or damaged one `InvalidData`.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::{Entry, Founding, Index, Level, UnixTime};
use xxhash_rust::xxh3::xxh3_64;

use super::encryption::{Identities, Recipients, is_encrypted};
use super::format::{self, Encoding, FileList, Preamble, StoredHead};
use super::names::{
    self, ENTRIES, EntriesName, HEADS, NOTES, Note, PieceName, SNAPSHOTS, SnapshotName,
};
use super::objects::{Object, ObjectStore, PAGE_NAMES, is_refusal};
use super::payload;

/// The folder of one log in an archive.
#[derive(Clone)]
pub struct LogFolder {
    /// The archive.
    pub store: Arc<dyn ObjectStore>,
    /// The id of the log's founding.
    pub log: u64,
    /// The keys to which new entries and pieces are encrypted.
    pub(super) recipients: Recipients,
    /// The keys with which they are read.
    pub identities: Identities,
    /// The cluster's feature level, which decides the form of new objects.
    pub(super) level: Level,
}

/// An object of entries that has been read.
pub struct StoredEntries {
    /// The fields before its entries.
    pub preamble: Preamble,
    /// Its entries.
    pub entries: Vec<Entry>,
    /// False for plain text.
    pub is_encrypted: bool,
}

impl LogFolder {
    /// The folder of this log, without any keys.
    pub fn new(store: Arc<dyn ObjectStore>, log: u64) -> LogFolder {
        let (recipients, identities, level) = Default::default();
        LogFolder { store, log, recipients, identities, level }
    }

    /// The folders of all logs. Their heads tell their clusters and groups.
    pub fn all(store: &Arc<dyn ObjectStore>) -> io::Result<Vec<LogFolder>> {
        let names = store.children("")?;
        let logs = names.iter().filter_map(|name| Founding::parse_id(name.strip_suffix('/')?));
        Ok(logs.map(|log| LogFolder::new(Arc::clone(store), log)).collect())
    }

    /// The progress of the log's archive.
    pub fn head(&self) -> io::Result<StoredHead> {
        self.head_at(self.newest_head(0)?.unwrap_or(0))
    }

    /// The numbers of the heads from `first` on, ascending. Number 0 is never among them.
    pub fn list_heads(&self, first: u64) -> io::Result<Vec<u64>> {
        let objects = self.list(HEADS, first.saturating_sub(1)..u64::MAX)?;
        Ok(objects.iter().filter_map(|it| names::head_number(&it.name)).collect())
    }

    /// The first page of [`LogFolder::list_heads`], and whether it is full.
    pub(super) fn first_heads(&self, first: u64) -> io::Result<(Vec<u64>, bool)> {
        let after = names::at_index(self.log, HEADS, first.saturating_sub(1));
        let page = self.store.first_names(&names::in_log(self.log, HEADS), &after)?;
        Ok((
            page.iter().filter_map(|it| names::head_number(it)).collect(),
            page.len() == PAGE_NAMES,
        ))
    }

    /// The last of [`LogFolder::list_heads`]. A retention lock keeps millions of them.
    pub(super) fn newest_head(&self, first: u64) -> io::Result<Option<u64>> {
        let (mut page, is_full) = self.first_heads(first)?;
        if !is_full {
            return Ok(page.pop());
        }
        // The numbers are successive, so an exponential search skips all but the last page.
        let (mut found, mut step) = (page.pop().unwrap_or(first), PAGE_NAMES as u64);
        while step >= PAGE_NAMES as u64 {
            if self.exists(&names::head(self.log, found + step))? {
                (found, step) = (found + step, 2 * step);
            } else {
                step /= 2;
            }
        }
        Ok(self.list_heads(found)?.pop())
    }

    pub(super) fn head_at(&self, number: u64) -> io::Result<StoredHead> {
        let path = names::head(self.log, number);
        StoredHead::decode(number, &self.read(&path)?).map_err(|error| self.invalid(&path, &error))
    }

    /// The members' warnings.
    pub fn notes(&self) -> io::Result<Vec<Note>> {
        let objects = self.store.list(&names::in_log(self.log, NOTES), "")?;
        Ok(objects.iter().filter_map(|it| Note::parse(self.log, &it.name)).collect())
    }

    /// The snapshots, by ascending index.
    pub fn list_snapshots(&self) -> io::Result<Vec<SnapshotName>> {
        let objects = self.list(SNAPSHOTS, 0..Index::MAX)?;
        Ok(objects.iter().filter_map(|it| SnapshotName::parse(self.log, &it.name)).collect())
    }

    /// The objects with entries after this index, by ascending last index. They may overlap.
    pub fn list_entries(&self, after: Index) -> io::Result<Vec<EntriesName>> {
        self.list_entries_ending(after + 1..Index::MAX)
    }

    pub(super) fn list_entries_ending(&self, last: Range<Index>) -> io::Result<Vec<EntriesName>> {
        let objects = self.list(ENTRIES, last)?;
        Ok(objects.iter().filter_map(|it| EntriesName::parse(self.log, &it.name)).collect())
    }

    /// All entries of an object.
    pub fn entries(&self, name: &EntriesName) -> io::Result<(Preamble, Vec<Entry>)> {
        self.stored_entries(name).map(|it| (it.preamble, it.entries))
    }

    /// All entries of an object, and the form in which it is stored.
    pub fn stored_entries(&self, name: &EntriesName) -> io::Result<StoredEntries> {
        let path = name.path(self.log);
        let stored = self.store.read(&path)?;
        let is_encrypted = is_encrypted(&stored);
        let object =
            if stored.starts_with(&format::MAGIC) { stored } else { self.decode(&path, stored)? };
        let (preamble, entries) = format::decode_entries(name, &self.unseal(&path, object)?)
            .map_err(|error| self.invalid(&path, &error))?;
        Ok(StoredEntries { preamble, entries, is_encrypted })
    }

    /// The files of a snapshot.
    pub fn file_list(&self, name: &SnapshotName) -> io::Result<FileList> {
        let path = name.path(self.log);
        match FileList::decode(&self.read(&path)?) {
            Ok(list) if list.name == *name => Ok(list),
            Ok(_) => Err(self.invalid(&path, &"it holds another snapshot")),
            Err(error) => Err(self.invalid(&path, &error)),
        }
    }

    /// The verified content of a piece.
    pub fn piece(&self, name: &PieceName, encoding: Encoding) -> io::Result<Vec<u8>> {
        let path = name.path(self.log);
        let content = self.store.read(&path)?;
        if content.len() as u64 != name.len || xxh3_64(&content) != name.checksum {
            return Err(self.invalid(&path, &"cut or damaged: its checksum differs"));
        }
        if encoding.is_compressed { self.decode(&path, content) } else { Ok(content) }
    }

    /// Writes a head.
    pub fn put_head(&self, head: &StoredHead) -> io::Result<()> {
        self.put(&names::head(self.log, head.number), &head.seal(self.log).parts)
    }

    /// Uploads one or more successive entries.
    pub fn put_entries(&self, preamble: &Preamble, entries: &[Entry]) -> io::Result<EntriesName> {
        let sealed = format::seal(self.level, self.log, &preamble.to_bytes(), entries);
        let earlier = preamble.previous.map_or(UnixTime(0), |previous| previous.time);
        let name = EntriesName {
            first: entries[0].index,
            last: entries[entries.len() - 1].index,
            time: entries.iter().filter_map(format::entry_time).max().unwrap_or(earlier),
            checksum: sealed.checksum,
        };
        let path = name.path(self.log);
        match self.write(&path, &|out| self.encode(self.encoding(), &sealed.parts, out)) {
            // As in `put`. Encryption gives other bytes each time, but the name has their checksum.
            Err(error) if is_refusal(&error) && self.exists(&path)? => Ok(name),
            written => written.map(|()| name),
        }
    }

    /// Completes a snapshot whose pieces are uploaded.
    pub fn put_file_list(&self, list: &FileList) -> io::Result<()> {
        self.put(&list.name.path(self.log), &list.seal(self.log).parts)
    }

    pub(super) fn put(&self, path: &str, parts: &[Bytes]) -> io::Result<()> {
        let is_stored = || Ok::<_, io::Error>(self.store.read(path)? == parts.concat());
        match self.write(path, &|out| parts.iter().try_for_each(|part| out.write_all(part))) {
            // A locked object cannot be replaced. Another member has written it, or an attempt
            // whose reply was lost.
            Err(error) if is_refusal(&error) && self.exists(path)? && is_stored()? => Ok(()),
            written => written,
        }
    }

    fn write(
        &self,
        path: &str,
        fill: &dyn Fn(&mut dyn io::Write) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut upload = self.store.create(path)?;
        fill(&mut upload)?;
        upload.finish()
    }

    fn exists(&self, path: &str) -> io::Result<bool> {
        match self.store.get(path, 0) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            opened => opened.map(|_| true),
        }
    }

    /// The objects of one kind whose names have these indexes.
    pub(super) fn list(&self, kind: &str, indexes: Range<Index>) -> io::Result<Vec<Object>> {
        let at = |index| names::at_index(self.log, kind, index);
        self.store.list_between(
            &names::in_log(self.log, kind),
            &at(indexes.start),
            &at(indexes.end),
        )
    }

    /// The form of new entries and pieces. With keys, no level lets them leave as plain text.
    pub(super) fn encoding(&self) -> Encoding {
        let recipients = self.recipients.digest();
        Encoding {
            is_compressed: self.level.rules().has_numbered_heads || recipients.is_some(),
            recipients,
        }
    }

    pub(super) fn encode(
        &self,
        encoding: Encoding,
        parts: &[Bytes],
        out: &mut dyn io::Write,
    ) -> io::Result<()> {
        if encoding.is_compressed {
            return payload::encode(parts, &self.recipients, out);
        }
        parts.iter().try_for_each(|part| out.write_all(part))
    }

    fn decode(&self, path: &str, stored: Vec<u8>) -> io::Result<Vec<u8>> {
        payload::decode(stored, &self.identities).map_err(|it| self.error(it.kind(), path, &it))
    }

    fn read(&self, path: &str) -> io::Result<Bytes> {
        self.unseal(path, self.store.read(path)?)
    }

    fn unseal(&self, path: &str, object: Vec<u8>) -> io::Result<Bytes> {
        format::unseal(self.log, &object.into()).map_err(|reason| self.invalid(path, &reason))
    }

    fn invalid(&self, path: &str, reason: &dyn Display) -> io::Error {
        self.error(ErrorKind::InvalidData, path, reason)
    }

    pub(super) fn error(&self, kind: ErrorKind, path: &str, reason: &dyn Display) -> io::Error {
        io::Error::new(kind, format!("{}: {reason}", self.store.locate(path)))
    }
}
