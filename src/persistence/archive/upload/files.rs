//! The upload of one snapshot's files, piece by piece. A failed piece is simply tried again.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::Index;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::member::{LocalData, MemberView};
use crate::archive::folder::LogFolder;
use crate::archive::format::{ArchivedFile, Encoding, FileList};
use crate::archive::names::{PieceName, SnapshotName};
use crate::{FileSource, Pinned, StoredFile};

/// An upload under way.
pub(super) struct FileUpload {
    pinned: Arc<Pinned>,
    /// The files that are complete.
    pub list: FileList,
    /// The uploaded pieces of the next file.
    pieces: Vec<PieceName>,
    /// Their form, and the length of their content.
    pub encoding: Encoding,
    offset: u64,
    /// Their hash, …
    hash: Box<Xxh3>,
    /// … and that of the whole file, once it is verified.
    verified_hash: Option<u64>,
    /// The number of pieces uploaded so far.
    count: u64,
    /// The member's latest snapshot, and the pinned bytes that it does not share.
    obsolete: (Index, u64),
}

impl FileUpload {
    pub fn new(pinned: Arc<Pinned>, name: SnapshotName, encoding: Encoding) -> FileUpload {
        let list = FileList { name, term: pinned.meta().term, files: Vec::new() };
        let (pieces, hash, verified_hash, count) = Default::default();
        FileUpload {
            pinned,
            list,
            pieces,
            encoding,
            offset: 0,
            hash,
            verified_hash,
            count,
            obsolete: (name.index, 0),
        }
    }

    pub fn is_complete(&self) -> bool {
        self.list.files.len() == self.pinned.files().len()
    }

    /// True if files that only this upload keeps take more space than the disk can spare.
    pub fn takes_too_much_space(&mut self, view: &MemberView, local: &mut dyn LocalData) -> bool {
        if self.obsolete.0 != view.snapshot
            && let Ok(latest) = local.pin(view.snapshot)
        {
            let obsolete = self.pinned.files().iter().filter(|it| !latest.files().contains(it));
            self.obsolete = (view.snapshot, obsolete.map(|file| file.len).sum());
        }
        self.obsolete.1 > local.retention_space()
    }

    /// Reads the next piece from the member's disk. `None` if the next file is among `archived`.
    pub fn read_next(
        &mut self,
        archived: [&[ArchivedFile]; 2],
        len_max: usize,
    ) -> io::Result<Option<Vec<u8>>> {
        let file = self.next_file().clone();
        // The name of each file but the last holds a hash of its content.
        let is_root = self.list.files.len() + 1 == self.pinned.files().len();
        // With new keys, all files are uploaded again. Otherwise the old ones would never expire.
        let is_same = |it: &&ArchivedFile| {
            it.name == file.name && it.encoding.recipients == self.encoding.recipients
        };
        if let Some(same) = archived.into_iter().flatten().find(is_same).filter(|_| !is_root) {
            self.finish_file(same.clone());
            return Ok(None);
        }
        // Retention would replace sound snapshots by a damaged one.
        if self.verified_hash.is_none() {
            self.verified_hash = Some(self.pinned.verify(&file)?);
        }
        let (offset, mut filled) = (self.offset, 0);
        let mut piece = vec![0; (file.len - offset).min(len_max as u64) as usize];
        while filled < piece.len() {
            match self.pinned.read_file(&file.name, offset + filled as u64, &mut piece[filled..])? {
                0 => return Err(io::Error::new(ErrorKind::InvalidData, file.name + ": cut off")),
                len => filled += len,
            }
        }
        // The upload may take minutes, and the disk may have failed since the verification.
        if offset + piece.len() as u64 == file.len {
            let mut hash = self.hash.clone();
            hash.update(&piece);
            if self.verified_hash != Some(hash.digest()) {
                let text = file.name + ": damaged during its upload";
                return Err(io::Error::new(ErrorKind::InvalidData, text));
            }
        }
        Ok(Some(piece))
    }

    /// Uploads that piece. Returns its file if that is complete now.
    pub fn put(&mut self, folder: &LogFolder, piece: Vec<u8>) -> io::Result<Option<ArchivedFile>> {
        let (piece, mut stored) = (Bytes::from(piece), Vec::new());
        folder.encode(self.encoding, std::slice::from_ref(&piece), &mut stored)?;
        let (len, checksum) = (stored.len() as u64, xxh3_64(&stored));
        let name = PieceName { index: self.list.name.index, number: self.count, len, checksum };
        folder.put(&name.path(folder.log), &[stored.into()])?;
        self.hash.update(&piece);
        self.offset += piece.len() as u64;
        self.pieces.push(name);
        self.count += 1;
        if self.offset < self.next_file().len {
            return Ok(None);
        }
        let file = ArchivedFile {
            name: self.next_file().name.clone(),
            pieces: self.pieces.clone(),
            encoding: self.encoding,
        };
        self.finish_file(file.clone());
        Ok(Some(file))
    }

    fn next_file(&self) -> &StoredFile {
        &self.pinned.files()[self.list.files.len()]
    }

    fn finish_file(&mut self, file: ArchivedFile) {
        self.list.files.push(file);
        (self.pieces, self.offset, self.hash, self.verified_hash) = Default::default();
    }
}
