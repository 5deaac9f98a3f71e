//! A snapshot on its way between two nodes, as an image in chunks.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::mem;
use std::sync::Arc;

use nodesync_base::types::{NodeId, Record, SnapshotMeta, Term};
use nodesync_base::values::cold;
use nodesync_raft::replica::Chunk;
use nodesync_raft::wal::{Disk, snapshot_name};
use nodesync_store::{Snapshot, SnapshotError};

use super::files::{FileStream, LoadError};
use super::image::ImageStream;
use super::manifest::Manifest;
use super::part::{Pace, SnapshotWriter};
use super::snapshots::Snapshots;
use super::value_files::Directory;

/// A snapshot on its way to a peer. It stays readable after newer ones have replaced it.
pub struct OutgoingSnapshot<D: Disk> {
    source: Source<D>,
    meta: SnapshotMeta,
    offset: u64,
    /// The length of the image. That of merged files is an estimate until their end.
    total: u64,
    chunk_bytes: u64,
}

enum Source<D: Disk> {
    File(Arc<D>, D::File),
    Merged { image: Box<ImageStream>, ahead: Vec<u8>, directory: Arc<Directory> },
    Failed(LoadError),
}

impl<D: Disk + 'static> Snapshots<D> {
    /// Opens a snapshot to be sent, in chunks of `chunk_bytes`.
    ///
    /// # Errors
    /// The disk's; `NotFound` if there is no such snapshot.
    pub fn open_to_send(
        &self,
        meta: SnapshotMeta,
        chunk_bytes: u64,
    ) -> io::Result<OutgoingSnapshot<D>> {
        let file = self.disk.open_to_read(&snapshot_name(meta))?;
        let (mut total, mut source) =
            (self.disk.len(&file)?, Source::File(Arc::clone(&self.disk), file));
        match self.pin_to_send(meta) {
            Ok(pinned) => {
                let mut root = FileStream::root(pinned, meta);
                if let Some(manifest) = Manifest::read(&mut root)? {
                    let image = Box::new(ImageStream::new(root, &manifest));
                    let directory = Arc::clone(&self.directory);
                    source = Source::Merged { image, ahead: Vec::new(), directory };
                    total += manifest.data_bytes;
                }
            }
            // The peer refuses a damaged root file, and the replica then takes a new snapshot.
            Err(error) if error.kind() == ErrorKind::InvalidData => {}
            Err(error) => return Err(error),
        }
        Ok(OutgoingSnapshot { source, meta, offset: 0, total, chunk_bytes })
    }

    /// Verifies a whole image from a peer, and makes it durable. With tiering its values are cold.
    ///
    /// # Errors
    /// Those of the disk and of `pace`; `Corrupt` unless it is a sound image of this snapshot.
    pub fn accept(
        &self,
        image: SnapshotWriter<D>,
        meta: SnapshotMeta,
        pace: Pace<'_>,
    ) -> Result<Snapshot, SnapshotError> {
        if self.tiering().is_some() {
            return self.import(&mut image.drain(), Vec::new(), meta, pace);
        }
        let snapshot = self.build(&mut Paced(&mut image.read()?, pace), Vec::new(), meta)?;
        self.finish(image, meta)?;
        Ok(snapshot)
    }

    /// Verifies and stores a snapshot whose image lacks the records in `kept`. These are in the
    /// order of slots and keys, and their cold values are neither read nor copied.
    ///
    /// # Errors
    /// Those of [`Snapshots::accept`].
    pub fn import(
        &self,
        image: &mut dyn Read,
        kept: Vec<Record>,
        meta: SnapshotMeta,
        pace: Pace<'_>,
    ) -> Result<Snapshot, SnapshotError> {
        let snapshot = self.build(&mut Paced(image, pace), kept, meta)?;
        self.write_received(&snapshot, pace)?;
        Ok(snapshot)
    }

    fn build(
        &self,
        image: &mut dyn Read,
        kept: Vec<Record>,
        meta: SnapshotMeta,
    ) -> Result<Snapshot, SnapshotError> {
        let corrupt = |what| SnapshotError::Corrupt { offset: 0, what };
        let built = cold::catch(|| self.builder().merging(kept).finish(image));
        let snapshot = built.map_err(|_| corrupt("a spilled block cannot be read back"))??;
        // The snapshot is sound in itself. It must also be the one that the peer has announced.
        if snapshot.meta() == meta { Ok(snapshot) } else { Err(corrupt("it is another snapshot")) }
    }

    fn write_received(&self, snapshot: &Snapshot, pace: Pace<'_>) -> io::Result<()> {
        self.write(snapshot.clone(), pace)?;
        // The replica may not install it, and the store may be at the same index with other blocks.
        if let Some(written) = &mut *self.previous.lock() {
            written.is_outdated = true;
        }
        self.stubs.lock().clear();
        Ok(())
    }
}

/// An image whose reading can be ended: gigabytes must not hold up a node that stops.
struct Paced<'a>(&'a mut dyn Read, Pace<'a>);

impl Read for Paced<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        (self.1)()?;
        self.0.read(bytes)
    }
}

impl<D: Disk> OutgoingSnapshot<D> {
    /// The usual length of a chunk, in bytes: small enough that heartbeats between two chunks are
    /// never late.
    pub const CHUNK_BYTES: u64 = 256 << 10;

    /// The snapshot's index and term.
    pub fn meta(&self) -> SnapshotMeta {
        self.meta
    }

    /// The next chunk; `None` after the last, and after a [failure](OutgoingSnapshot::failure).
    ///
    /// # Errors
    /// The disk's.
    pub fn next(&mut self, term: Term) -> io::Result<Option<Chunk>> {
        let OutgoingSnapshot { meta, offset, chunk_bytes, .. } = *self;
        if offset == self.total {
            return Ok(None);
        }
        let data = match &mut self.source {
            Source::Failed(_) => return Ok(None),
            Source::File(disk, file) => {
                let mut data = vec![0; (self.total - offset).min(chunk_bytes) as usize];
                let len = disk.read_at(file, offset, &mut data)?;
                data.truncate(len);
                data
            }
            Source::Merged { image, ahead, directory } => {
                let mut has_more = Ok(true);
                while matches!(has_more, Ok(true)) && ahead.len() as u64 <= chunk_bytes {
                    has_more = image.next(ahead);
                }
                let known = offset + ahead.len() as u64;
                self.total = match has_more {
                    Ok(true) => self.total.max(known),
                    Ok(false) => known,
                    Err(error) => {
                        directory.condemn(&error.file);
                        self.source = Source::Failed(error);
                        return Ok(None);
                    }
                };
                let rest = ahead.split_off(ahead.len().min(chunk_bytes as usize));
                mem::replace(ahead, rest)
            }
        };
        if data.is_empty() {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.offset += data.len() as u64;
        Ok(Some(Chunk { term, meta, offset, total: self.total, data: data.into() }))
    }

    /// The unreadable file at which the chunks have ended. The peer never installs them, so the
    /// replica takes a new snapshot, and that one replaces the file.
    pub fn failure(&self) -> Option<&LoadError> {
        if let Source::Failed(error) = &self.source { Some(error) } else { None }
    }
}

impl<D: Disk> fmt::Debug for OutgoingSnapshot<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OutgoingSnapshot").field(&self.meta).finish()
    }
}

/// A snapshot on its way from a peer, written as its chunks come. Owned by the link's reader.
#[derive(Debug)]
pub struct IncomingSnapshot<D: Disk> {
    snapshot: SnapshotWriter<D>,
    meta: SnapshotMeta,
}

impl<D: Disk + 'static> IncomingSnapshot<D> {
    /// Takes a chunk in; returns the file when it is complete. A chunk that does not continue the
    /// snapshot begins a new one if it is a first chunk, and is dropped if not.
    ///
    /// # Errors
    /// The disk's.
    pub fn take(
        incoming: &mut Option<IncomingSnapshot<D>>,
        snapshots: &Snapshots<D>,
        from: NodeId,
        chunk: &Chunk,
    ) -> io::Result<Option<SnapshotWriter<D>>> {
        // The peer restarts from offset 0 after a lost link, or with a newer snapshot (§7, figure
        // 13: a chunk at offset 0 creates a new file). Assignment removes the old file.
        if chunk.offset == 0 {
            let snapshot = snapshots.begin_from(from)?;
            *incoming = Some(IncomingSnapshot { snapshot, meta: chunk.meta });
        }
        let Some(open) = incoming else { return Ok(None) };
        // Chunks are written in order and never beyond the announced length. A chunk of another
        // snapshot is left over from an earlier sending.
        let offset = open.snapshot.offset;
        let fits = offset + chunk.data.len() as u64 <= chunk.total;
        if (open.meta, offset) != (chunk.meta, chunk.offset) || !fits {
            return Ok(None);
        }
        open.snapshot.write_all(&chunk.data)?;
        let is_complete = open.snapshot.offset == chunk.total;
        Ok(if is_complete { incoming.take().map(|complete| complete.snapshot) } else { None })
    }
}
