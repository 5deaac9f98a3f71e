//! The manifest: the root file of a snapshot that lies in key files.
//!
//! | manifest | |
//! |---|---|
//! | magic | `NSFILES` and a line feed |
//! | version u8 | 3 |
//! | length u32, checksum u32 | of the listing; CRC32 |
//! | listing | the byte form of `Manifest` |
//! | the rest | the snapshot's image without its records, so with their counts and their digest |

use std::io::Read;
use std::ops::Range;

use bytes::{Buf, BufMut};
use nodesync_base::codec::{ByteForm, Malformed, Reader, byte_form};
use nodesync_raft::wal::is_data_file;
use nodesync_store::{Snapshot, SnapshotError, flipped_bit};

use super::files::{FileStream, LoadError, StoredFile};

const MAGIC: [u8; 8] = Snapshot::MANIFEST_MAGIC;

/// Images and manifests count their versions together.
const FORMAT: u8 = 3;

/// The bytes before the listing.
const HEAD_LEN: usize = MAGIC.len() + 1 + 4 + 4;

/// The files of a snapshot, and the parts of them that count.
#[derive(Clone, Debug, Default)]
pub(super) struct Manifest {
    /// From the oldest to the newest. Of a key's entries, that in the newest file counts.
    pub key_files: Vec<KeyFile>,
    /// The value files, by the numbers that references use.
    pub value_files: Vec<(u64, StoredFile)>,
    /// The slot with which the lap goes on.
    pub next_slot: u32,
    /// The bytes that the lap may still rewrite. A large slot waits until they are enough.
    pub credit: u64,
    /// About the length of all records in an image.
    pub data_bytes: u64,
    /// The place of the records in the rest of the file.
    pub records_offset: u64,
    /// The memory that all data would take, if it was written with tiering. Otherwise 0.
    pub tiered_bytes: u64,
}

/// A key file that still has live extents.
#[derive(Clone, Debug)]
pub(super) struct KeyFile {
    pub file: StoredFile,
    /// In the order of their slots, which do not overlap.
    pub extents: Vec<Extent>,
}

/// A part of a key file that can be read by itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    pub offset: u64,
    pub len: u64,
    /// Only its entries from this slot on count, …
    pub first_slot: u32,
    /// … and before this one. Later files have complete copies of its other slots.
    pub end_slot: u32,
}

byte_form!(struct Manifest {
    key_files, value_files, next_slot, credit, data_bytes, records_offset, tiered_bytes
});
byte_form!(struct KeyFile { file, extents });
byte_form!(struct Extent { offset, len, first_slot, end_slot });
byte_form!(struct StoredFile { name, len });

impl Manifest {
    /// The bytes of the file before the image.
    ///
    /// # Panics
    /// If a file lacks its final name, which it gets only after its sync.
    pub fn encode(&self) -> Vec<u8> {
        assert!(
            self.files().all(|file| is_data_file(&file.name)),
            "a manifest names only finished key files and value files"
        );
        let listing = self.to_bytes();
        [&head_of(&listing), &listing[..]].concat()
    }

    /// Reads a root file up to its image. `None` if all of the file is an image.
    pub fn read(root: &mut FileStream) -> Result<Option<Manifest>, LoadError> {
        let head = read_up_to(root, HEAD_LEN as u64)?;
        if head.starts_with(&Snapshot::MAGIC) {
            root.offset = 0;
            return Ok(None);
        }
        let name = root.name.clone();
        let corrupt = |Malformed(what)| LoadError::corrupt(&name, 0, what);
        let fields = head.strip_prefix(&MAGIC).ok_or(Malformed("this is no snapshot"));
        let mut fields = Reader::new(fields.map_err(corrupt)?);
        let format = fields.u8("cut off").map_err(corrupt)?;
        if format > FORMAT {
            return Err(LoadError::of(&name, SnapshotError::NewerFormat(format)));
        }
        let listing = read_up_to(root, fields.u32("cut off").map_err(corrupt)?.into())?;
        if format < FORMAT || fields.u32("cut off") != Ok(crc32fast::hash(&listing)) {
            return Err(corrupt(Malformed("checksum of the manifest")));
        }
        let manifest = Manifest::from_bytes(&listing).map_err(corrupt)?;
        // A manifest may come from an archive, and its names become paths.
        if !manifest.files().all(|file| is_data_file(&file.name)) {
            return Err(corrupt(Malformed("name of a file")));
        }
        Ok(Some(manifest))
    }

    /// Corrects one flipped bit before the image of a root file. Returns the image's offset.
    pub fn correct(root: &mut [u8]) -> usize {
        let Some((head, rest)) = root.split_first_chunk_mut::<HEAD_LEN>() else { return 0 };
        if head.iter().zip(MAGIC).filter(|(found, wanted)| *found != wanted).count() > 1 {
            return 0;
        }
        let mut fields = &head[MAGIC.len() + 1..];
        let (len, checksum) = (fields.get_u32_le() as usize, fields.get_u32_le());
        let is_sound = |len: &usize| rest.get(..*len).map(crc32fast::hash) == Some(checksum);
        // No checksum covers the length.
        let len = (0..u32::BITS).map(|bit| len ^ 1 << bit).find(is_sound).unwrap_or(len);
        let Some(listing) = rest.get_mut(..len) else { return 0 };
        let syndrome = crc32fast::hash(listing) ^ checksum;
        match flipped_bit(len, syndrome) {
            Some((at, mask)) if at < len => listing[at] ^= mask,
            None if syndrome != 0 => return 0,
            _ => {}
        }
        head.copy_from_slice(&head_of(listing));
        HEAD_LEN + len
    }

    /// All key files and value files.
    pub fn files(&self) -> impl Iterator<Item = &StoredFile> {
        let values = self.value_files.iter().map(|(_, file)| file);
        self.key_files.iter().map(|it| &it.file).chain(values)
    }

    /// Forgets the entries of these slots, and the files that have no others.
    pub fn forget(&mut self, slots: &Range<u32>) {
        for file in self.key_files.iter_mut().filter(|_| !slots.is_empty()) {
            for extent in std::mem::take(&mut file.extents) {
                let before = Extent { end_slot: extent.end_slot.min(slots.start), ..extent };
                let after = Extent { first_slot: extent.first_slot.max(slots.end), ..extent };
                let rests = [before, after].into_iter().filter(|it| it.first_slot < it.end_slot);
                file.extents.extend(rests);
            }
        }
        self.key_files.retain(|file| !file.extents.is_empty());
    }
}

fn head_of(listing: &[u8]) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    out.put_u8(FORMAT);
    out.put_u32_le(u32::try_from(listing.len()).expect("a gigabyte takes 50 kB of it"));
    out.put_u32_le(crc32fast::hash(listing));
    out
}

/// The buffer grows only as bytes arrive, because a length may be damaged.
fn read_up_to(root: &mut FileStream, len: u64) -> Result<Vec<u8>, LoadError> {
    let (mut bytes, input): (_, &mut dyn Read) = (Vec::new(), &mut *root);
    let read = input.take(len).read_to_end(&mut bytes);
    read.map_err(|error| LoadError::of(&root.name, error))?;
    Ok(bytes)
}
