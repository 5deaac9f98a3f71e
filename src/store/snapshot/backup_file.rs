//! The file of a backup: one snapshot, or one of each group after a manifest.
//!
//! | a backup of several groups | |
//! |---|---|
//! | magic | that of a snapshot |
//! | version u8 | 129; 128 without an origin. An older program calls it newer, and not damaged |
//! | manifest | a section of kind 13: the byte form of [`Manifest`], then the origin u32 |
//! | snapshots | in the order of the manifest, each [resolved](Snapshot::resolved) |
//!
//! The *origin* is the group of the node that was asked for the backup. A plain `nodesync restore`
//! replaces that group.

use std::io::{Chain, Cursor, Read};
use std::sync::Arc;

use nodesync_base::codec::{ByteForm, byte_form};
use nodesync_base::types::groups::{SLOTS, SlotSet};
use nodesync_base::types::{Founding, GroupId, Index, Record, Spill};

use super::records::SlotsBuilder;
use super::section::{SectionReader, SectionWriter, decode_whole};
use super::{MAGIC, Snapshot, SnapshotError, Summary};

const FORMAT: u8 = 129;
const FORMAT_WITHOUT_ORIGIN: u8 = 128;
const MANIFEST: u8 = 13;

/// The list of the snapshots in a backup of several groups. The group that keeps the users and the
/// libraries comes first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest(pub Vec<ManifestEntry>);

/// One group's snapshot in a [`Manifest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestEntry {
    /// The group.
    pub group: GroupId,
    /// The last index of its log that the snapshot covers.
    pub index: Index,
    /// Its slots.
    pub slots: SlotSet,
    /// The length of the snapshot, in bytes.
    pub len: u64,
}

byte_form!(Manifest(Vec<ManifestEntry>));
byte_form!(struct ManifestEntry { group, index, slots, len });

impl Manifest {
    /// The bytes of the file before its first snapshot.
    pub fn head(&self, origin: Option<GroupId>) -> Vec<u8> {
        let (format, mut content) = match origin {
            Some(origin) => (FORMAT, [self.to_bytes(), origin.to_bytes()].concat()),
            None => (FORMAT_WITHOUT_ORIGIN, self.to_bytes().to_vec()),
        };
        let mut head = [&MAGIC[..], &[format]].concat();
        let mut sink = SectionWriter { out: &mut head, offset: 0 };
        sink.section(MANIFEST, &mut content).expect("a vector takes all bytes");
        head
    }

    /// True if each slot is in exactly one snapshot.
    pub fn is_whole(&self) -> bool {
        let all = self.0.iter().fold(SlotSet::default(), |all, entry| all.or(&entry.slots));
        let count: usize = self.0.iter().map(|entry| entry.slots.len()).sum();
        all.len() == usize::from(SLOTS) && count == usize::from(SLOTS)
    }
}

/// Reads the snapshot of the group that the manifest names.
type ReadOne<'r> =
    &'r mut dyn FnMut(Option<GroupId>, &mut dyn Read) -> Result<Snapshot, SnapshotError>;

/// A backup that is being read. It is read once, from its beginning to its end.
pub struct BackupFile<'a> {
    input: Chain<Cursor<Vec<u8>>, &'a mut dyn Read>,
    manifest: Option<Manifest>,
    origin: Option<GroupId>,
    /// The offset of the first snapshot.
    start: u64,
    pub(super) spill: Option<Arc<dyn Spill>>,
}

impl<'a> BackupFile<'a> {
    /// Reads the manifest, if there is one.
    pub fn open(input: &'a mut dyn Read) -> Result<BackupFile<'a>, SnapshotError> {
        let mut head = Vec::new();
        (&mut *input).take(MAGIC.len() as u64 + 1).read_to_end(&mut head)?;
        let Some(&[format @ (FORMAT | FORMAT_WITHOUT_ORIGIN)]) = head.strip_prefix(&MAGIC) else {
            let input = Cursor::new(head).chain(input);
            return Ok(BackupFile { input, manifest: None, origin: None, start: 0, spill: None });
        };
        let mut source = SectionReader::new(&mut *input, head.len() as u64);
        if source.section()? != MANIFEST {
            return Err(source.corrupt("the manifest does not come first"));
        }
        let (manifest, origin) = source.sound(decode_whole(&source.content, |reader| {
            let manifest = Manifest::take(reader)?;
            Ok((manifest, if format == FORMAT { Some(GroupId::take(reader)?) } else { None }))
        }))?;
        if !manifest.is_whole() {
            return Err(source.corrupt("the manifest does not have each slot once"));
        }
        let start = source.end;
        let input = Cursor::default().chain(input);
        Ok(BackupFile { input, manifest: Some(manifest), origin, start, spill: None })
    }

    /// Lets `spill` take the values that do not fit into memory.
    pub fn spilling(self, spill: Arc<dyn Spill>) -> BackupFile<'a> {
        BackupFile { spill: Some(spill), ..self }
    }

    /// The group that was asked for a backup of several groups, if the file names it.
    pub fn origin(&self) -> Option<GroupId> {
        self.origin
    }

    /// The manifest; `None` if the file is one snapshot.
    pub fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_ref()
    }

    /// The id of the log whose snapshot comes first. It reads only the head of that snapshot.
    pub fn first_founding(mut self) -> Result<Option<Founding>, SnapshotError> {
        Ok(SectionReader::new(&mut self.input, self.start).head()?.1)
    }

    /// Verifies all snapshots.
    pub fn verify(self) -> Result<Vec<Summary>, SnapshotError> {
        let spill = self.spill.clone();
        let snapshots = self.read_each(&mut |_, input| verify(input, spill.clone()))?;
        Ok(snapshots.into_iter().map(Snapshot::summary).collect())
    }

    /// Verifies all snapshots, and shows each record to `see`, like [`Snapshot::visit`].
    pub fn visit(
        self,
        see: &mut dyn FnMut(&Record) -> bool,
    ) -> Result<Vec<Summary>, SnapshotError> {
        Ok(self.without_records(see)?.into_iter().map(Snapshot::summary).collect())
    }

    /// The snapshots without their records, which `see` gets instead.
    pub(super) fn without_records(
        self,
        see: &mut dyn FnMut(&Record) -> bool,
    ) -> Result<Vec<Snapshot>, SnapshotError> {
        let spill = self.spill.clone();
        self.read_each(&mut |_, input| {
            read(SlotsBuilder::that_shows(&mut *see), input, spill.clone())
        })
    }

    /// Verifies all snapshots, and returns that of `group`, if there is one. Without a group it
    /// returns the only snapshot of a file that has no manifest.
    pub fn read_group(self, group: Option<GroupId>) -> Result<Option<Snapshot>, SnapshotError> {
        let has_manifest = self.manifest.is_some();
        let spill = self.spill.clone();
        let snapshots = self.read_each(&mut |listed, input| {
            if listed.is_none() || listed == group {
                return read(SlotsBuilder::default(), input, spill.clone());
            }
            verify(input, spill.clone())
        })?;
        Ok(snapshots.into_iter().find(|snapshot| match group {
            Some(group) => snapshot.layout().is_some_and(|layout| layout.own == group),
            None => !has_manifest,
        }))
    }

    /// Lets `read` read one snapshot after the other, and compares each with the manifest.
    fn read_each(mut self, read: ReadOne<'_>) -> Result<Vec<Snapshot>, SnapshotError> {
        let Some(Manifest(entries)) = &self.manifest else {
            return Ok(vec![read(None, &mut self.input)?]);
        };
        let mut snapshots = Vec::new();
        let mut start = self.start;
        for entry in entries {
            let mut input = (&mut self.input).take(entry.len);
            let snapshot = read(Some(entry.group), &mut input).map_err(|error| match error {
                SnapshotError::Corrupt { offset, what } => {
                    SnapshotError::Corrupt { offset: start + offset, what }
                }
                error => error,
            })?;
            let is_listed = snapshot.meta.index == entry.index
                && input.limit() == 0
                && snapshot.layout().is_some_and(|layout| {
                    layout.own == entry.group && layout.held() == entry.slots
                });
            if !is_listed {
                let what = "a snapshot differs from the manifest";
                return Err(SnapshotError::Corrupt { offset: start, what });
            }
            snapshots.push(snapshot);
            start += entry.len;
        }
        SectionReader::new(&mut self.input, start).finish()?;
        Ok(snapshots)
    }
}

fn read(
    mut builder: SlotsBuilder<'_>,
    input: &mut dyn Read,
    spill: Option<Arc<dyn Spill>>,
) -> Result<Snapshot, SnapshotError> {
    builder.spill = spill;
    Snapshot::read_into(builder, input)
}

/// Verifies a snapshot, and returns it without its records.
fn verify(input: &mut dyn Read, spill: Option<Arc<dyn Spill>>) -> Result<Snapshot, SnapshotError> {
    let mut see = |_: &Record| true;
    let mut builder = SlotsBuilder::that_shows(&mut see);
    builder.drops_pages = true;
    read(builder, input, spill)
}
