//! The content of the archive's objects. A piece is the plain bytes of its file. All others are:
//!
//! | field | |
//! |---|---|
//! | magic | `NSARCHV` and a line feed |
//! | version u8 | 1 |
//! | log id u64 | so that an object in the wrong folder is refused |
//! | content | a [`Head`]; a [`FileList`]; or a [`Preamble`], and entries as the log has them |
//! | checksum u32 | the CRC32 (IEEE) of all before it |

use bytes::Bytes;
use nodesync_base::codec::sharing::{self, LONG_LEN};
use nodesync_base::codec::{ByteForm, Malformed, Reader, byte_form};
use nodesync_base::types::{Entry, Founding, GroupId, Index, NodeId, Payload, Term, UnixTime};

use super::names::{EntriesName, PieceName, SnapshotName};

const MAGIC: [u8; 8] = *b"NSARCHV\n";
const FORMAT: u8 = 1;

/// Whose log a folder of the archive holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogIdentity {
    /// Its id names the folder. A restored group or cluster has a new one.
    pub founding: Founding,
    /// The id that the groups of a cluster share. Without a layout it is the founding's.
    pub cluster: u64,
    /// The group; the first one without a layout.
    pub group: GroupId,
}

/// The progress of one log's archive. It is the only object that is overwritten. A slow member may
/// replace it by an older one, which is true all the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The log.
    pub identity: LogIdentity,
    /// The member that wrote it.
    pub writer: NodeId,
    /// The entries after this index were uploaded without a gap, …
    pub after: Index,
    /// … up to this one.
    pub last: Index,
    /// Every strong write that was acknowledged before this time is at or before `last`. It also
    /// advances while the group is idle.
    pub time: UnixTime,
    /// The object that ends at `last`, unless that is `after`.
    pub newest: Option<EntriesName>,
    /// Tells the entry at `last` from that of a cluster that runs on copied directories.
    pub fingerprint: Option<u64>,
    /// The writer's latest checkpoint, and the digest of its state there.
    pub checkpoint: Option<(Index, u64)>,
    /// When the latest gap was noticed.
    pub gap_time: Option<UnixTime>,
}

/// The fields before the entries of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Preamble {
    /// The object before, so that its loss can be reported by name. `None` records that the entry
    /// before was not uploaded: the archive begins here, or has a gap.
    pub previous: Option<EntriesName>,
    /// The writer's latest checkpoint, and the digest of its state there. That checkpoint may be in
    /// an earlier or a later object.
    pub checkpoint: Option<(Index, u64)>,
}

/// The files of a snapshot. It is uploaded after all their pieces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileList {
    /// The name of this object.
    pub name: SnapshotName,
    /// The term of the snapshot's last entry.
    pub term: Term,
    /// The files, as the data directory had them.
    pub files: Vec<ArchivedFile>,
}

/// A file of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedFile {
    /// Its name in the data directory.
    pub name: String,
    /// Its content.
    pub pieces: Vec<PieceName>,
}

byte_form!(struct LogIdentity { founding, cluster, group });
byte_form!(struct Head {
    identity, writer, after, last, time, newest, fingerprint, checkpoint, gap_time
});
byte_form!(struct Preamble { previous, checkpoint });
byte_form!(struct FileList { name, term, files });
byte_form!(struct ArchivedFile { name, pieces });

impl FileList {
    /// The pieces of all files.
    pub fn pieces(&self) -> impl Iterator<Item = &PieceName> {
        self.files.iter().flat_map(|file| &file.pieces)
    }
}

/// The time of an entry's writes. A merge has no stamp, so its newest version tells.
pub fn entry_time(entry: &Entry) -> Option<UnixTime> {
    match &entry.payload {
        Payload::Batch { stamp, .. } if stamp.time.0 == 0 => Some(stamp.version.time()),
        Payload::Batch { stamp, .. } => Some(stamp.time),
        Payload::Merge(writes) => writes.iter().map(|write| write.version().time()).max(),
        Payload::Noop | Payload::Founding(_) | Payload::Checkpoint { .. } => None,
    }
}

/// The bytes of an object, in parts that share long values with the log.
pub(super) struct Sealed {
    pub parts: Vec<Bytes>,
    pub checksum: u32,
}

/// Frames encoded `fields`, and the `entries` after them.
pub(super) fn seal(log: u64, fields: &[u8], entries: &[Entry]) -> Sealed {
    let (mut out, mut parts) = (Vec::new(), Vec::new());
    sharing::encode(&mut out, &mut parts, LONG_LEN, |out, share| {
        out.extend_from_slice(&MAGIC);
        out.push(FORMAT);
        log.put(out);
        out.extend_from_slice(fields);
        for entry in entries {
            entry.encode_sharing(out, share);
        }
    });
    parts.push(out.into());
    let mut hasher = crc32fast::Hasher::new();
    parts.iter().for_each(|part| hasher.update(part));
    let checksum = hasher.finalize();
    parts.push(checksum.to_bytes());
    Sealed { parts, checksum }
}

/// The content of an object, or the reason to refuse it.
pub(super) fn unseal(log: u64, object: &Bytes) -> Result<Bytes, &'static str> {
    const DAMAGED: &str = "cut or damaged: its checksum differs";
    let (covered, checksum) = object.split_last_chunk().ok_or(DAMAGED)?;
    if crc32fast::hash(covered) != u32::from_le_bytes(*checksum) {
        return Err(DAMAGED);
    }
    let (format, rest) =
        covered.strip_prefix(&MAGIC).and_then(<[u8]>::split_first).ok_or(DAMAGED)?;
    if *format != FORMAT {
        return Err("a later version of this program has written it");
    }
    let content = rest.strip_prefix(&log.to_le_bytes()).ok_or("it belongs to another log")?;
    Ok(object.slice_ref(content))
}

/// Decodes the content of the object with this name.
pub(super) fn decode_entries(
    name: &EntriesName,
    content: &Bytes,
) -> Result<(Preamble, Vec<Entry>), Malformed> {
    let mut reader = Reader::new(content);
    let (preamble, mut entries) = (Preamble::take(&mut reader)?, Vec::new());
    for index in name.first..=name.last {
        let entry = Entry::decode(&mut reader, content)?;
        if entry.index != index {
            return Err(Malformed("entry index"));
        }
        entries.push(entry);
    }
    reader.finish("end of the entries")?;
    Ok((preamble, entries))
}
