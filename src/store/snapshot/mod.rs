//! A snapshot: the state as of one index, and its byte form on disk and between nodes.
//!
//! All numbers are little-endian, all checksums CRC32 (IEEE).
//!
//! | head, 49 bytes | |
//! |---|---|
//! | magic | `NSIMAGE` and a line feed, which a text-mode transfer would spoil |
//! | version u8 | 3, or a feature level (`version.rs`); 2 has no cluster id, deadlines or time |
//! | group u32 | the Raft group; 0 |
//! | index u64, term u64 | of the last applied entry |
//! | cluster id u64, time of the founding u64 | zeros if there is none |
//! | checksum u32 | of all before it |
//!
//! | section | |
//! |---|---|
//! | kind u8 | 1 requests, 2 records, 3 end, 4 members, 5 users, 6 script, 7 databases, and more |
//! | length u32 | of the content, in bytes |
//! | content checksum u32 | |
//! | checksum u32 | of the three fields before it, so that no length is believed unproved |
//! | content | |
//!
//! The sections: one of *requests* (layout: `proposals/requests.rs`); one of *members*
//! ([`Members::encode`]), if they have changed since the founding; one of *users*, if any has ever
//! been changed; one for each *script* (layout: `metadata/scripts.rs`); one for each other kind of
//! *metadata* that is in use (numbers and order: `metadata/mod.rs`); as many of *records* as it
//! takes, each at most 256 KiB long unless a single string or element is longer; one of
//! *databases*, if any but 0 has records or any has a floor of its own: number u8 and floor u64 of
//! each with such a floor, ascending; in a cluster of several groups one of *groups* (8) and the
//! pieces of a *copy* (9) that is on its way in, one of *locks* (12) once a transaction has come,
//! and the pieces of *staged values* (21; layouts: `groups/`); one of the *source* (11, layout:
//! `types/source.rs`), while the cluster follows one; one of the *switchover* (26, layout:
//! `following.rs`) after a REPLICAOF; one of *deletions* (20, layout: `removal/deletions.rs`) and
//! one of *completions* (22, layout: `proposals/completions.rs`), if there are any; the *end*.
//! Nothing may follow.
//!
//! | record | |
//! |---|---|
//! | key | its stored name, behind its length u32 |
//! | kind u8 | [`Record::code`]; 128 more if the next record goes on with the value |
//! | version u64 | |
//! | value | behind its length u32; a tombstone has nothing, or its mark u64 |
//! | deadline u64 | milliseconds since 1970; behind the end of the value, if the kind says so |
//!
//! | end | of the whole store: |
//! |---|---|
//! | keys u64, bytes u64, tombstones u64 | keys with values, bytes of these keys and values |
//! | floor u64, latest u64 | versions: of keys without a record, and the latest in the log |
//! | digest u64 | of the state (`accounting/totals.rs`) |
//! | time u64 | the latest time in the log, in milliseconds since 1970 |
//!
//! Records are in strictly ascending order of (database, slot, key): equal states have equal bytes,
//! a repeated or misplaced section is found, and a reader builds one slot after the other, each at
//! its final size.
//!
//! # Damage that is found
//! Every byte lies under a checksum of a field whose place and length are already proved. Any
//! single flipped byte is found for certain, any other damage except for one case in 2^32. A
//! missing tail shows in the missing end, a missing section in the end's counts, and any other
//! difference from the written state in the digest.
//!
//! # Memory
//! A reader trusts no length: its buffer grows only as bytes arrive. Values are streamed, so
//! besides the state itself a writer needs one section. A reader also buffers one element of a
//! collection, or one string of up to 16 MiB.
//!
//! Left out: compression.

mod backup_file;
mod outline;
mod record_writer;
mod records;
mod reshard;
mod salvage;
mod section;
mod split;
mod version;

use std::fmt;
use std::io::{self, Read, Write};
use std::ops::RangeBounds;
use std::sync::Arc;

use nodesync_base::codec::{ByteForm, Malformed, Reader, StreamReader};
use nodesync_base::types::groups::{Layout, SlotSet};
use nodesync_base::types::{
    Founding, Index, Level, Members, Record, SnapshotMeta, Source, UnixTime,
};
use nodesync_base::values::cold;
use thiserror::Error;

use crate::Stats;
use crate::accounting::changed_keys::ChangedKeys;
use crate::accounting::keyspace::PerDatabase;
use crate::accounting::totals::Totals;
use crate::following::Switchover;
use crate::groups::{GroupsSnapshot, Locks, OpenTransaction, SpillRule};
use crate::metadata::scripts::Scripts;
use crate::metadata::{MetadataSnapshot, kinds};
use crate::proposals::completions::Completions;
use crate::proposals::requests::AppliedRequests;
use crate::records::slot::Maps;
use crate::removal::deletions::Deletions;

pub use backup_file::{BackupFile, Manifest, ManifestEntry};
use record_writer::RecordWriter;
use records::SlotsBuilder;
pub use salvage::{DamagedImage, flipped_bit};
use section::{SectionReader, SectionWriter, decode_whole};
pub use split::{SlotRecords, SnapshotBuilder};

const MAGIC: [u8; 8] = *b"NSIMAGE\n";
const FORMAT: u8 = 3;
const FORMAT_MAX: u8 = Level::NEWEST.0;
const FORMAT_WITHOUT_FOUNDING: u8 = 2;

// `metadata/mod.rs` has the numbers of the other sections.
const REQUESTS: u8 = 1;
const RECORDS: u8 = 2;
const END: u8 = 3;
const MEMBERS: u8 = 4;
const SCRIPT: u8 = 6;
const DATABASES: u8 = 7;
const GROUPS: u8 = 8;
const COPY: u8 = 9;
const SOURCE: u8 = 11;
const LOCKS: u8 = 12;
const DELETIONS: u8 = 20;
const STAGED: u8 = 21;
const COMPLETIONS: u8 = 22;
const SWITCHOVER: u8 = 26;

/// A section of records is closed before it would become longer than this.
const SECTION_LEN: usize = 256 << 10;

/// The state as of one index. It shares its maps with the store that it was taken from, which does
/// not change shared maps. Dropping a snapshot frees the records that the store has replaced since:
/// a thread other than the writer should do it.
#[derive(Clone)]
pub struct Snapshot {
    pub(super) meta: SnapshotMeta,
    pub(super) founding: Option<Founding>,
    pub(super) members: Option<Members>,
    pub(super) metadata: MetadataSnapshot,
    pub(super) scripts: Arc<Scripts>,
    pub(super) deletions: Arc<Deletions>,
    pub(super) groups: Option<GroupsSnapshot>,
    pub(super) source: Option<Source>,
    pub(super) switchover: Switchover,
    pub(super) requests: AppliedRequests,
    pub(super) completions: Completions,
    pub(super) slots: Maps,
    pub(super) totals: Totals,
    pub(super) parts: PerDatabase,
    /// The records whose digests the totals lack.
    pub(super) unread: Vec<Record>,
    /// Records that the store has replaced since an earlier snapshot, and no longer needs.
    pub(super) freed: Vec<Record>,
    /// The keys that have changed since an earlier snapshot, if they are known.
    pub(super) changed_keys: Option<ChangedKeys>,
}

/// The facts about a snapshot, without its records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The members; `None` if they have not changed since the founding.
    pub members: Option<Members>,
    /// The last applied index and its term.
    pub meta: SnapshotMeta,
    /// The id of the cluster, if the snapshot knows it.
    pub founding: Option<Founding>,
    /// The size of the state.
    pub stats: Stats,
    /// The time of the latest write.
    pub written: UnixTime,
    /// The users, and the other metadata.
    pub metadata: MetadataSnapshot,
    /// The layout, which names the group and its slots; `None` in a cluster of one group.
    pub layout: Option<Layout>,
    /// The slots that came back empty in a restore, and whose loss no operator has accepted.
    pub restored_empty: SlotSet,
    /// The number of transactions across groups that await their decisions.
    pub in_doubt: usize,
}

/// Why bytes hold no snapshot that this program can use.
#[derive(Debug, Error)]
pub enum SnapshotError {
    /// The source failed; the snapshot itself may be sound.
    #[error("reading a snapshot: {0}")]
    Io(#[from] io::Error),
    /// The bytes are no snapshot, or not all of one.
    #[error("snapshot damaged at byte {offset}: {what}")]
    Corrupt {
        /// The offset of the damaged section.
        offset: u64,
        /// The damage in words.
        what: &'static str,
    },
    /// A later version of the program wrote it.
    #[error("snapshot format {0} is newer than this program's {FORMAT_MAX}: upgrade")]
    NewerFormat(u8),
    /// A program older than the first release wrote it.
    #[error("snapshot format {0}, which no release has written (this program reads {FORMAT})")]
    OlderFormat(u8),
}

impl Snapshot {
    /// The first bytes of the byte form.
    pub const MAGIC: [u8; 8] = MAGIC;

    /// The first bytes of a file in a data directory that only names the files with the records.
    pub const MANIFEST_MAGIC: [u8; 8] = *b"NSFILES\n";

    /// The last applied index and its term.
    pub fn meta(&self) -> SnapshotMeta {
        self.meta
    }

    /// The id of the cluster, if the snapshot knows it.
    pub fn founding(&self) -> Option<Founding> {
        self.founding
    }

    /// The members; `None` if they have not changed since the founding.
    pub fn members(&self) -> Option<&Members> {
        self.members.as_ref()
    }

    /// The layout; `None` in a cluster of one group.
    pub fn layout(&self) -> Option<&Layout> {
        self.groups.as_ref().map(GroupsSnapshot::layout)
    }

    /// The slots that came back empty in a restore, and whose loss no operator has accepted.
    pub fn restored_empty(&self) -> SlotSet {
        self.groups.as_ref().map(|groups| groups.restored_empty().clone()).unwrap_or_default()
    }

    /// This state without [`Snapshot::restored_empty`].
    pub fn without_restored_empty(self) -> Snapshot {
        Snapshot { groups: self.groups.map(GroupsSnapshot::without_restored_empty), ..self }
    }

    /// The transactions across groups that hold locks, or wait for them.
    pub fn open_transactions(&self) -> Vec<OpenTransaction> {
        self.groups.as_ref().map(|groups| groups.locks.open()).unwrap_or_default()
    }

    /// The number of those that are prepared, and await their decisions.
    pub fn in_doubt(&self) -> usize {
        self.open_transactions().iter().filter(|open| open.is_prepared).count()
    }

    /// The feature level of the cluster.
    pub fn level(&self) -> Level {
        self.members.as_ref().map(Members::level).unwrap_or_default()
    }

    /// These keys as the state of a cluster of one group, which owns all slots.
    pub fn alone(self) -> Snapshot {
        Snapshot { groups: None, ..self }
    }

    /// The time of the latest write.
    pub fn written(&self) -> UnixTime {
        self.totals.latest.time().max(self.totals.time)
    }

    /// This state as the beginning of a new cluster, whose log goes on behind `index`. No
    /// request of the former cluster can reach it, and its nodes may have restarted their numbers:
    /// the applied ones are forgotten, and so are the former members. One group of several serves
    /// nothing until the others have confirmed its slots.
    pub fn refounded(self, founding: Founding, index: Index) -> Snapshot {
        Snapshot {
            meta: SnapshotMeta { index, ..self.meta },
            founding: Some(founding),
            members: None,
            deletions: Arc::default(),
            groups: self.groups.map(|groups| groups.restored(founding)),
            source: self.source.and_then(|source| source.restored()),
            switchover: Switchover::default(),
            requests: AppliedRequests::default(),
            completions: Completions::default(),
            ..self
        }
    }

    /// The applied requests.
    pub fn requests(&self) -> &AppliedRequests {
        &self.requests
    }

    /// All records, tombstones too, one database after the other.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.slots.iter().flat_map(|(_, map)| map.iter())
    }

    /// All records in the order of the byte form.
    pub fn sorted_records(&self) -> impl Iterator<Item = &Record> {
        self.slots.iter().flat_map(|(_, map)| records::by_key(map))
    }

    /// The users, and the other metadata.
    pub fn metadata(&self) -> &MetadataSnapshot {
        &self.metadata
    }

    /// This state for a backup, which may keep it for long. It shares only the records with the
    /// store, and no map: the writer would have to copy each shared map for its next snapshot.
    pub fn detached(mut self) -> Snapshot {
        for (_, map) in &mut self.slots {
            *map = map.iter().map(Record::for_long_hold).collect();
        }
        // No WATCH, proposal or migration outlives a restore, and older programs cannot read these
        // sections.
        let (deletions, completions, switchover, freed) = Default::default();
        Snapshot { deletions, completions, switchover, freed, ..self }
    }

    /// The size of the state.
    pub fn stats(&self) -> Stats {
        self.totals.stats
    }

    /// The size of its records, as the memory limit counts them at its feature level.
    pub fn counted_bytes(&self) -> u64 {
        self.totals.stats.memory() - self.totals.discount_at(self.level())
    }

    /// Writes the byte form in large pieces, and returns its length in bytes. Does not flush.
    ///
    /// # Errors
    /// Those of `out`, and `InvalidData` if a cold value is damaged.
    pub fn write(self, out: &mut dyn Write) -> io::Result<u64> {
        cold::catch(|| self.write_sections(out, false))?
    }

    /// Writes as many bytes as [`Snapshot::write`], but zeros instead of the cold values of keys.
    pub fn measure(self, out: &mut dyn Write) -> io::Result<u64> {
        cold::catch(|| self.write_sections(out, true))?
    }

    fn write_sections(self, out: &mut dyn Write, only_measures: bool) -> io::Result<u64> {
        let mut sink = SectionWriter { out, offset: 0 };
        let level = self.level();
        self.write_before_records(&mut sink)?;
        let Snapshot { slots, totals, unread, .. } = self;
        let mut writer = RecordWriter::new(&mut sink, only_measures);
        // Each slot's map is released as soon as it is written: from then on the store changes it
        // in place again.
        for (_, map) in slots {
            for record in records::by_key(&map) {
                writer.push(record)?;
            }
        }
        writer.finish()?;
        let mut content = Vec::new();
        // Also without a floor: an older program must not take the records for those of database 0.
        if self.parts.are_needed() {
            self.parts.encode(&mut content);
            sink.section(DATABASES, &mut content)?;
        }
        if let Some(groups) = self.groups {
            groups.encode(&mut content);
            sink.section(GROUPS, &mut content)?;
            groups.write_pieces(level, |piece| sink.streamed_section(COPY, |put| put(piece)))?;
            if !groups.locks.is_unused() {
                groups.locks.put(&mut content);
                sink.section(LOCKS, &mut content)?;
                groups.write_staged(|piece| sink.streamed_section(STAGED, |put| put(piece)))?;
            }
        }
        if let Some(source) = self.source {
            source.put(&mut content);
            sink.section(SOURCE, &mut content)?;
        }
        if !self.switchover.is_unused() {
            self.switchover.put(&mut content);
            sink.section(SWITCHOVER, &mut content)?;
        }
        if !self.deletions.is_empty() {
            self.deletions.encode(&mut content);
            sink.section(DELETIONS, &mut content)?;
        }
        if !self.completions.is_empty() {
            self.completions.put(&mut content);
            sink.section(COMPLETIONS, &mut content)?;
        }
        totals.encode(unread, &mut content);
        sink.section(END, &mut content)?;
        Ok(sink.offset)
    }

    fn write_before_records(&self, sink: &mut SectionWriter<'_>) -> io::Result<()> {
        sink.head(self.version(), self.meta, self.founding)?;
        let mut content = Vec::new();
        self.requests.encode(&mut content);
        sink.section(REQUESTS, &mut content)?;
        if let Some(members) = &self.members {
            members.encode(&mut content);
            sink.section(MEMBERS, &mut content)?;
        }
        sink.metadata(&self.metadata, ..Level::SCRIPTS)?;
        for mut script in self.scripts.encoded() {
            sink.section(SCRIPT, &mut script)?;
        }
        sink.metadata(&self.metadata, Level::SCRIPTS..)
    }

    /// Reads the byte form, which must fill `input` to its end. Reads in large pieces: no buffering
    /// is needed around a file.
    pub fn read(input: &mut dyn Read) -> Result<Snapshot, SnapshotError> {
        Snapshot::read_into(SlotsBuilder::default(), input)
    }

    /// Verifies the byte form as [`Snapshot::read`] does, but keeps no record: the memory of two
    /// values is enough.
    pub fn verify(input: &mut dyn Read) -> Result<Summary, SnapshotError> {
        Snapshot::visit(input, &mut |_| true)
    }

    /// Verifies a snapshot, and shows each record to `see`. If that returns false, the rest is not
    /// read, and the result is an error.
    pub fn visit(
        input: &mut dyn Read,
        see: &mut dyn FnMut(&Record) -> bool,
    ) -> Result<Summary, SnapshotError> {
        Snapshot::read_into(SlotsBuilder::that_shows(see), input).map(Snapshot::summary)
    }

    /// The facts about it.
    pub fn summary(self) -> Summary {
        let written = self.written();
        let layout = self.layout().cloned();
        let in_doubt = self.in_doubt();
        let stats = self.stats();
        let restored_empty = self.restored_empty();
        let Snapshot { meta, founding, members, metadata, .. } = self;
        Summary {
            members,
            meta,
            founding,
            stats,
            written,
            metadata,
            layout,
            restored_empty,
            in_doubt,
        }
    }

    fn read_into(
        mut builder: SlotsBuilder<'_>,
        input: &mut dyn Read,
    ) -> Result<Snapshot, SnapshotError> {
        let mut source = SectionReader::new(input, 0);
        let (meta, founding) = source.head()?;
        if source.section()? != REQUESTS {
            return Err(source.corrupt("the requests do not come first"));
        }
        let requests = source.sound(decode_whole(&source.content, AppliedRequests::decode))?;
        let mut section = source.section()?;
        let members = source.optional(&mut section, MEMBERS, Members::decode)?;
        let mut metadata = MetadataSnapshot::default();
        source.metadata(&mut section, &mut metadata, ..Level::SCRIPTS)?;
        let mut scripts = Scripts::default();
        while section == SCRIPT {
            source.sound(decode_whole(&source.content, |reader| scripts.decode(reader)))?;
            section = source.section()?;
        }
        source.metadata(&mut section, &mut metadata, Level::SCRIPTS..)?;
        let records = |buffer: &mut Vec<u8>| source.next_records(&mut section, buffer);
        let pushed = StreamReader::over(records, |input| builder.push_all(input))?;
        builder.spill_error.take().map_or(Ok(()), Err)?;
        source.sound(pushed)?;
        let rule = builder.spill.clone().map(SpillRule::new);
        let is_partial = builder.is_partial;
        let (slots, mut totals, mut parts) = builder.finish();
        if section == DATABASES {
            source.sound(decode_whole(&source.content, |reader| parts.decode(reader)))?;
            totals.add_digest(parts.floors_digest());
            section = source.section()?;
        }
        let groups = (section == GROUPS).then(|| read_groups(&mut source, &mut section, rule));
        let groups = groups.transpose()?;
        let followed = source.optional(&mut section, SOURCE, Source::take)?;
        let switchover = source.optional(&mut section, SWITCHOVER, Switchover::take)?;
        let deletions = source.optional(&mut section, DELETIONS, Deletions::decode)?;
        let completions = source.optional(&mut section, COMPLETIONS, Completions::take)?;
        if section != END {
            return Err(source.corrupt("unknown or misplaced section"));
        }
        // The totals of the records that were read must be those that the writer counted.
        let totals = source
            .sound(decode_whole(&source.content, |reader| totals.check(reader, is_partial)))?;
        source.finish()?;
        let unread = Vec::new();
        let freed = Vec::new();
        Ok(Snapshot {
            meta,
            founding,
            members,
            metadata,
            scripts: Arc::new(scripts),
            deletions: Arc::new(deletions.unwrap_or_default()),
            groups,
            source: followed,
            switchover: switchover.unwrap_or_default(),
            requests,
            completions: completions.unwrap_or_default(),
            slots,
            totals,
            parts,
            unread,
            freed,
            changed_keys: None,
        })
    }
}

impl SectionWriter<'_> {
    /// Writes a section for each kind of metadata of these feature levels that is in use.
    fn metadata(
        &mut self,
        metadata: &MetadataSnapshot,
        levels: impl RangeBounds<Level>,
    ) -> io::Result<()> {
        let mut content = Vec::new();
        for kind in kinds(levels).filter(|kind| !(kind.is_default)(metadata)) {
            (kind.encode)(metadata, &mut content);
            self.section(kind.section, &mut content)?;
        }
        Ok(())
    }
}

impl SectionReader<'_> {
    /// Reads the metadata of these feature levels, from the current `section` on.
    fn metadata(
        &mut self,
        section: &mut u8,
        metadata: &mut MetadataSnapshot,
        levels: impl RangeBounds<Level>,
    ) -> Result<(), SnapshotError> {
        for kind in kinds(levels) {
            self.optional(section, kind.section, |reader| (kind.decode)(metadata, reader))?;
        }
        Ok(())
    }

    /// Decodes the current `section` if it is of this `kind`, and then goes on to the next one.
    fn optional<T>(
        &mut self,
        section: &mut u8,
        kind: u8,
        decode: impl FnOnce(&mut Reader<'_>) -> Result<T, Malformed>,
    ) -> Result<Option<T>, SnapshotError> {
        if *section != kind {
            return Ok(None);
        }
        let content = self.sound(decode_whole(&self.content, decode))?;
        *section = self.section()?;
        Ok(Some(content))
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot")
            .field("meta", &self.meta)
            .field("stats", &self.totals.stats)
            .finish_non_exhaustive()
    }
}

/// Reads the sections on groups. `section` is the kind of the current one.
fn read_groups(
    source: &mut SectionReader<'_>,
    section: &mut u8,
    rule: Option<SpillRule>,
) -> Result<GroupsSnapshot, SnapshotError> {
    let mut groups = source.sound(decode_whole(&source.content, GroupsSnapshot::decode))?;
    *section = source.section()?;
    while *section == COPY {
        let taken = cold::catch(|| groups.take_piece(&source.content, rule.as_ref()));
        source.sound(taken.map_err(io::Error::from)?)?;
        *section = source.section()?;
    }
    groups.locks = source.optional(section, LOCKS, Locks::take)?.unwrap_or_default();
    while *section == STAGED {
        let taken = cold::catch(|| groups.take_staged(&source.content, rule.as_ref()));
        source.sound(taken.map_err(io::Error::from)?)?;
        *section = source.section()?;
    }
    Ok(groups)
}
