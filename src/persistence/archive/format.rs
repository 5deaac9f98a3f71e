//! The content of the archive's objects. A piece has the bytes of its file. Heads, lists of files
//! and entries are framed as follows. Pieces and entries are then encoded by `payload.rs`.
//!
//! | field | |
//! |---|---|
//! | magic | `NSARCHV` and a line feed |
//! | version u8 | 1; 2 if the content ends with the fields of feature level 10; or a level |
//! | log id u64 | so that an object in the wrong folder is refused |
//! | content | a [`Head`]; a [`FileList`]; or a [`Preamble`], and entries as the log has them |
//! | checksum u32 | the CRC32 (IEEE) of all before it |
//!
//! From feature level 11 on, the version of entries is their group's level. An older program might
//! decode them, but it would apply them by other rules. Heads and lists keep their versions, so
//! that it can still restore the times before the upgrade.

use bytes::Bytes;
use nodesync_base::codec::sharing::{self, LONG_LEN};
use nodesync_base::codec::{ByteForm, Malformed, Reader, byte_form};
use nodesync_base::types::{
    Entry, Founding, GroupId, Index, Level, NodeId, Payload, Term, UnixTime,
};

use super::names::{EntriesName, PieceName, SnapshotName};

pub(super) const MAGIC: [u8; 8] = *b"NSARCHV\n";
const FORMAT: u8 = 2;
const FIRST_FORMAT: u8 = 1;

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

/// The progress of one log's archive. A slow member may write an outdated one, which is true all
/// the same.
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

/// A head as the archive has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredHead {
    /// The progress.
    pub head: Head,
    /// Its place among the heads; 0 for the one that is overwritten.
    pub number: u64,
    /// True if the next head comes only with a write, or after a minute. Never true for number 0.
    pub is_idle: bool,
}

impl StoredHead {
    pub(super) fn seal(&self, log: u64) -> Sealed {
        let further = (self.number > 0).then(|| self.is_idle.to_bytes());
        seal_extended(log, &self.head.to_bytes(), further)
    }

    pub(super) fn decode(number: u64, content: &[u8]) -> Result<StoredHead, Malformed> {
        let mut reader = Reader::new(content);
        let (head, is_idle) = (Head::take(&mut reader)?, number > 0 && bool::take(&mut reader)?);
        reader.finish("end of the head").map(|()| StoredHead { head, number, is_idle })
    }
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
    /// The form of its pieces.
    pub encoding: Encoding,
}

/// The form in which pieces are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Encoding {
    /// False for plain bytes.
    pub is_compressed: bool,
    /// The digest of the public keys, if they are encrypted too.
    pub recipients: Option<u64>,
}

byte_form!(struct LogIdentity { founding, cluster, group });
byte_form!(struct Head {
    identity, writer, after, last, time, newest, fingerprint, checkpoint, gap_time
});
byte_form!(struct Preamble { previous, checkpoint });
byte_form!(struct Encoding { is_compressed, recipients });

impl FileList {
    pub(super) fn seal(&self, log: u64) -> Sealed {
        let (files, encodings): (Vec<_>, Vec<_>) =
            self.files.iter().map(|it| ((it.name.clone(), it.pieces.clone()), it.encoding)).unzip();
        let further = encodings.iter().any(|it| it.is_compressed).then(|| encodings.to_bytes());
        seal_extended(
            log,
            &[self.name.to_bytes(), self.term.to_bytes(), files.to_bytes()].concat(),
            further,
        )
    }

    pub(super) fn decode(content: &[u8]) -> Result<FileList, Malformed> {
        let mut reader = Reader::new(content);
        let (name, term) = (SnapshotName::take(&mut reader)?, Term::take(&mut reader)?);
        let files = Vec::<(String, Vec<PieceName>)>::take(&mut reader)?;
        let encodings = if reader.is_empty() { Vec::new() } else { Vec::take(&mut reader)? };
        let files = files
            .into_iter()
            .zip(encodings.into_iter().chain(std::iter::repeat(Encoding::default())));
        let files = files.map(|((name, pieces), encoding)| ArchivedFile { name, pieces, encoding });
        reader.finish("end of the list").map(|()| FileList { name, term, files: files.collect() })
    }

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

/// Frames encoded `fields`, and after them the `entries` of a group that has reached `level`.
pub(super) fn seal(level: Level, log: u64, fields: &[u8], entries: &[Entry]) -> Sealed {
    let format = if level.rules().is_format_version { level.0 } else { FIRST_FORMAT };
    seal_as(format, log, fields, entries)
}

/// Frames `fields`, and the `further` ones of the second format.
fn seal_extended(log: u64, fields: &[u8], further: Option<Bytes>) -> Sealed {
    let format = if further.is_some() { FORMAT } else { FIRST_FORMAT };
    seal_as(format, log, &[fields, &further.unwrap_or_default()].concat(), &[])
}

fn seal_as(format: u8, log: u64, fields: &[u8], entries: &[Entry]) -> Sealed {
    let (mut out, mut parts) = (Vec::new(), Vec::new());
    sharing::encode(&mut out, &mut parts, LONG_LEN, |out, share| {
        out.extend_from_slice(&MAGIC);
        out.push(format);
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
    if !(FIRST_FORMAT..=Level::NEWEST.0).contains(format) {
        return Err("a later version of this program has written it: upgrade");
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_their_level_as_their_version_and_only_a_later_one_is_refused() {
        let sealed = |level| Bytes::from(seal(level, 7, b"fields", &[]).parts.concat());
        for (level, version) in [(Level(10), 1), (Level(11), 11), (Level::NEWEST, Level::NEWEST.0)]
        {
            assert_eq!(sealed(level)[MAGIC.len()], version);
            assert_eq!(unseal(7, &sealed(level)).unwrap(), &b"fields"[..]);
        }
        let refusal = unseal(7, &sealed(Level(Level::NEWEST.0 + 1))).unwrap_err();
        assert!(refusal.ends_with("upgrade"), "{refusal}");
    }
}
