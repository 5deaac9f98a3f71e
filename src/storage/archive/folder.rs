//! Reads, writes and lists the objects of one log. Each error names its object: a missing one gives
//! `NotFound`, a cut or damaged one `InvalidData`.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::{Entry, Founding, Index, UnixTime};
use xxhash_rust::xxh3::xxh3_64;

use super::format::{self, FileList, Head, Preamble};
use super::names::{self, ENTRIES, EntriesName, HEAD, PieceName, SNAPSHOTS, SnapshotName};
use super::objects::{Object, ObjectStore};

/// The folder of one log in an archive.
#[derive(Clone)]
pub struct LogFolder {
    /// The archive.
    pub store: Arc<dyn ObjectStore>,
    /// The id of the log's founding.
    pub log: u64,
}

impl LogFolder {
    /// The folders of all logs. Their heads tell their clusters and groups.
    pub fn all(store: &Arc<dyn ObjectStore>) -> io::Result<Vec<LogFolder>> {
        let names = store.children("")?;
        let logs = names.iter().filter_map(|name| Founding::parse_id(name.strip_suffix('/')?));
        Ok(logs.map(|log| LogFolder { store: Arc::clone(store), log }).collect())
    }

    /// The progress of the log's archive.
    pub fn head(&self) -> io::Result<Head> {
        let path = names::in_log(self.log, HEAD);
        Head::from_bytes(&self.read(&path)?).map_err(|error| self.invalid(&path, &error))
    }

    /// The snapshots, by ascending index.
    pub fn list_snapshots(&self) -> io::Result<Vec<SnapshotName>> {
        let objects = self.list(SNAPSHOTS, 0..Index::MAX)?;
        Ok(objects.iter().filter_map(|it| SnapshotName::parse(self.log, &it.name)).collect())
    }

    /// The objects with entries after this index, by ascending last index. They may overlap.
    pub fn list_entries(&self, after: Index) -> io::Result<Vec<EntriesName>> {
        let objects = self.list(ENTRIES, after + 1..Index::MAX)?;
        Ok(objects.iter().filter_map(|it| EntriesName::parse(self.log, &it.name)).collect())
    }

    /// All entries of an object.
    pub fn entries(&self, name: &EntriesName) -> io::Result<(Preamble, Vec<Entry>)> {
        let path = name.path(self.log);
        format::decode_entries(name, &self.read(&path)?)
            .map_err(|error| self.invalid(&path, &error))
    }

    /// The files of a snapshot.
    pub fn file_list(&self, name: &SnapshotName) -> io::Result<FileList> {
        let path = name.path(self.log);
        match FileList::from_bytes(&self.read(&path)?) {
            Ok(list) if list.name == *name => Ok(list),
            Ok(_) => Err(self.invalid(&path, &"it holds another snapshot")),
            Err(error) => Err(self.invalid(&path, &error)),
        }
    }

    /// The verified content of a piece.
    pub fn piece(&self, name: &PieceName) -> io::Result<Vec<u8>> {
        let path = name.path(self.log);
        let content = self.store.read(&path)?;
        if content.len() as u64 != name.len || xxh3_64(&content) != name.checksum {
            return Err(self.invalid(&path, &"cut or damaged: its checksum differs"));
        }
        Ok(content)
    }

    /// Replaces the head.
    pub fn put_head(&self, head: &Head) -> io::Result<()> {
        let sealed = format::seal(self.log, &head.to_bytes(), &[]);
        self.put(&names::in_log(self.log, HEAD), &sealed.parts)
    }

    /// Uploads one or more successive entries.
    pub fn put_entries(&self, preamble: &Preamble, entries: &[Entry]) -> io::Result<EntriesName> {
        let sealed = format::seal(self.log, &preamble.to_bytes(), entries);
        let earlier = preamble.previous.map_or(UnixTime(0), |previous| previous.time);
        let name = EntriesName {
            first: entries[0].index,
            last: entries[entries.len() - 1].index,
            time: entries.iter().filter_map(format::entry_time).max().unwrap_or(earlier),
            checksum: sealed.checksum,
        };
        self.put(&name.path(self.log), &sealed.parts)?;
        Ok(name)
    }

    /// Completes a snapshot whose pieces are uploaded.
    pub fn put_file_list(&self, list: &FileList) -> io::Result<()> {
        self.put(&list.name.path(self.log), &format::seal(self.log, &list.to_bytes(), &[]).parts)
    }

    pub(super) fn put(&self, path: &str, parts: &[Bytes]) -> io::Result<()> {
        let mut upload = self.store.create(path)?;
        parts.iter().try_for_each(|part| upload.write_all(part))?;
        upload.finish()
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

    fn read(&self, path: &str) -> io::Result<Bytes> {
        let object = Bytes::from(self.store.read(path)?);
        format::unseal(self.log, &object).map_err(|reason| self.invalid(path, &reason))
    }

    fn invalid(&self, path: &str, reason: &dyn Display) -> io::Error {
        self.error(ErrorKind::InvalidData, path, reason)
    }

    pub(super) fn error(&self, kind: ErrorKind, path: &str, reason: &dyn Display) -> io::Error {
        io::Error::new(kind, format!("{}: {reason}", self.store.locate(path)))
    }
}
