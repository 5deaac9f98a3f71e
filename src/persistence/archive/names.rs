//! The names of the archive's objects. A listing alone tells which indexes can be restored.
//!
//! Numbers that order the names have 20 digits, so a store lists them in the order of the log.

use nodesync_base::types::{Index, NodeId, UnixTime};

pub(super) const ENTRIES: &str = "entries/to-";
pub(super) const SNAPSHOTS: &str = "snapshots/";
pub(super) const PIECES: &str = "pieces/";
pub(super) const HEADS: &str = "heads/";
pub(super) const MEMBERS: &str = "members/";
pub(super) const NOTES: &str = "notes/";

/// The whole name of a head. Number 0 is the one that is overwritten, below feature level 10.
pub(super) fn head(log: u64, number: u64) -> String {
    if number == 0 { in_log(log, "head") } else { at_index(log, HEADS, number) }
}

/// The number in the whole name of a head.
pub(super) fn head_number(path: &str) -> Option<u64> {
    path.rsplit_once('/')?.1.parse().ok()
}

/// The whole name of an object of this log, or a prefix of such names.
pub(super) fn in_log(log: u64, name: &str) -> String {
    format!("{log:016x}/{name}")
}

/// The beginning of the names of one kind with this index. It sorts before all of them.
pub(super) fn at_index(log: u64, kind: &str, index: Index) -> String {
    format!("{log:016x}/{kind}{index:020}")
}

/// The name of an object with successive entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntriesName {
    /// The first index.
    pub first: Index,
    /// The last index.
    pub last: Index,
    /// The latest time of its entries, or of earlier ones if they have none.
    pub time: UnixTime,
    /// The checksum at the end of the object.
    pub checksum: u32,
}

nodesync_base::codec::byte_form!(struct EntriesName { first, last, time, checksum });

impl EntriesName {
    /// The whole name. The last index leads, so a listing can begin at any entry's object.
    pub fn path(&self, log: u64) -> String {
        let EntriesName { first, last, time, checksum } = *self;
        format!("{}-from-{first}-{}-{checksum:08x}", at_index(log, ENTRIES, last), time.0)
    }

    pub(super) fn parse(log: u64, path: &str) -> Option<EntriesName> {
        let mut fields = path.split('-');
        let name = EntriesName {
            last: fields.nth(1)?.parse().ok()?,
            first: fields.nth(1)?.parse().ok()?,
            time: UnixTime(fields.next()?.parse().ok()?),
            checksum: u32::from_str_radix(fields.next()?, 16).ok()?,
        };
        let is_range = (1..=name.last).contains(&name.first) && name.last < Index::MAX;
        (is_range && name.path(log) == path).then_some(name)
    }
}

/// The name of the object that lists the files of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotName {
    /// The last index that the snapshot includes.
    pub index: Index,
    /// The beginning of its upload. The snapshot includes no later write.
    pub time: UnixTime,
    /// The member whose files these are.
    pub node: NodeId,
}

nodesync_base::codec::byte_form!(struct SnapshotName { index, time, node });

impl SnapshotName {
    /// The whole name.
    pub fn path(&self, log: u64) -> String {
        format!("{}-{}-{}", at_index(log, SNAPSHOTS, self.index), self.time.0, self.node)
    }

    pub(super) fn parse(log: u64, path: &str) -> Option<SnapshotName> {
        let mut fields = path.rsplit_once('/')?.1.split('-');
        let name = SnapshotName {
            index: fields.next()?.parse().ok()?,
            time: UnixTime(fields.next()?.parse().ok()?),
            node: NodeId(fields.next()?.parse().ok()?),
        };
        (name.index < Index::MAX && name.path(log) == path).then_some(name)
    }
}

/// The name of an object with a piece of a snapshot's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PieceName {
    /// The index of the first snapshot that needed it. So equal bytes get a new name after their
    /// deletion, and a deletion that arrives late cannot hit them.
    pub index: Index,
    /// Its place among the pieces of that snapshot.
    pub number: u64,
    /// The length of the object in bytes.
    pub len: u64,
    /// The XXH3 of the object.
    pub checksum: u64,
}

nodesync_base::codec::byte_form!(struct PieceName { index, number, len, checksum });

impl PieceName {
    /// The whole name.
    pub fn path(&self, log: u64) -> String {
        format!("{}-{}-{:016x}", at_index(log, PIECES, self.index), self.number, self.checksum)
    }
}

/// The name of a record of the addresses that a member knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RecordName {
    /// Its place among the records of all members. Release 0.4.0 knows only number 0.
    pub number: u64,
    /// The incarnation of the member's data directory.
    pub directory: u64,
}

impl RecordName {
    pub fn path(self, log: u64) -> String {
        let suffix = if self.number == 0 { String::new() } else { format!("-{}", self.number) };
        format!("{}{:016x}{suffix}", in_log(log, MEMBERS), self.directory)
    }

    pub fn parse(log: u64, path: &str) -> Option<RecordName> {
        let mut fields = path.rsplit_once('/')?.1.split('-');
        let directory = u64::from_str_radix(fields.next()?, 16).ok()?;
        let name = RecordName { number: fields.next().unwrap_or("0").parse().ok()?, directory };
        (name.path(log) == path).then_some(name)
    }
}

/// A member's warning to the readers of its log. The name of an empty object holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note {
    /// Two clusters have gone on from copies of one log, and either may have written here.
    Fork,
    /// A clock was wrong, so the times between these two do not order the entries.
    Clock {
        /// The time on the member's clock.
        wall: UnixTime,
        /// A little more than the time that the log had reached, which never goes back.
        logged: UnixTime,
    },
}

impl Note {
    /// The whole name.
    pub fn path(self, log: u64) -> String {
        match self {
            Note::Fork => in_log(log, NOTES) + "fork",
            Note::Clock { wall, logged } => {
                format!("{}clock-{}-{}", in_log(log, NOTES), wall.0, logged.0)
            }
        }
    }

    pub(super) fn parse(log: u64, path: &str) -> Option<Note> {
        let mut times = path.split('-').filter_map(|field| field.parse().ok().map(UnixTime));
        let times = times.next().zip(times.next());
        let note = times.map_or(Note::Fork, |(wall, logged)| Note::Clock { wall, logged });
        (note.path(log) == path).then_some(note)
    }
}
