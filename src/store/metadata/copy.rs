//! The copy of the metadata that travels between groups, in a [`GossipReport`].
//!
//! It lists the kinds from the newest to the oldest, each in its [`Framing`], and leaves out those
//! that have their default values. So the copy for a lower feature level is a suffix, except that
//! its users and its catalog lack the parts that such a group could not read.

use std::ops::RangeToInclusive;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::{Malformed, Reader, put_bytes};
use nodesync_base::types::groups::{GossipReport, GroupStep, Layout};
use nodesync_base::types::{Level, Metadata};
use nodesync_commands::Command;

use super::{KINDS, Kind, MetadataSnapshot, SharedMetadata, kinds};

/// Every release with groups knows this level. A sender includes its kinds for any receiver, and
/// the receiver drops those that its log may not hold yet.
const ALWAYS_SENT: Level = Level::STREAMS;

/// A mark repeats its byte this often. The users have no mark, and begin with a count u64 that
/// never gets so high.
const MARK_LEN: usize = 8;

/// The bytes before the byte form of a kind.
#[derive(Clone, Copy)]
pub(super) enum Framing {
    /// No bytes. Only the oldest kind can do without them.
    Bare,
    /// A mark of this byte.
    Marked(u8),
    /// A mark of this byte, and the length u32.
    Delimited(u8),
}

impl Framing {
    /// The bytes after the mark, if `copy` begins with the kind that has this framing.
    fn strip_mark(self, copy: &[u8]) -> Option<&[u8]> {
        match self {
            Framing::Bare => (!copy.is_empty()).then_some(copy),
            Framing::Marked(mark) | Framing::Delimited(mark) => {
                copy.strip_prefix(&[mark; MARK_LEN])
            }
        }
    }
}

/// The levels of the kinds that a group at this level gets. A program that does not know a newer
/// kind would log it, and then fail to apply the entry.
fn sent_to(level: Level) -> RangeToInclusive<Level> {
    ..=level.max(ALWAYS_SENT)
}

impl MetadataSnapshot {
    /// The copy for a group at this feature level.
    pub fn encode_copy(&self, level: Level) -> Bytes {
        if let Some(older) = self.downgraded(level) {
            return older.encode_copy(level);
        }
        let mut copy = Vec::new();
        for kind in kinds(sent_to(level)).rev().filter(|kind| !(kind.is_default)(self)) {
            if let Framing::Marked(mark) | Framing::Delimited(mark) = kind.framing {
                copy.extend([mark; MARK_LEN]);
            }
            if let Framing::Delimited(_) = kind.framing {
                let mut content = Vec::new();
                (kind.encode)(self, &mut content);
                put_bytes(&mut copy, &content);
            } else {
                (kind.encode)(self, &mut copy);
            }
        }
        copy.into()
    }

    /// True if the copy for this feature level lacks nothing, so its programs can read all kinds.
    pub(crate) fn is_whole_at(&self, level: Level) -> bool {
        let mut newer = KINDS.iter().filter(|kind| kind.level > level);
        newer.all(|kind| (kind.is_default)(self)) && self.downgraded(level).is_none()
    }

    /// A copy with the users and the catalog for a group at this feature level, if those differ.
    fn downgraded(&self, level: Level) -> Option<MetadataSnapshot> {
        let users = self.users.downgraded(level);
        let catalog = self.catalog.downgraded(level);
        (users.is_some() || catalog.is_some()).then(|| MetadataSnapshot {
            users: users.map_or_else(|| Arc::clone(&self.users), Arc::new),
            catalog: catalog.map_or_else(|| Arc::clone(&self.catalog), Arc::new),
            ..self.clone()
        })
    }

    /// Reads a copy. The kinds that it lacks get their default values.
    pub(crate) fn decode_copy(copy: &[u8]) -> Result<MetadataSnapshot, Malformed> {
        let mut metadata = MetadataSnapshot::default();
        KINDS.iter().try_rfold(copy, |rest, kind| metadata.decode_kind(kind, rest))?;
        Ok(metadata)
    }

    /// Reads this kind if `copy` begins with it. Returns the bytes that follow.
    fn decode_kind<'a>(&mut self, kind: &Kind, copy: &'a [u8]) -> Result<&'a [u8], Malformed> {
        let Some(mut reader) = kind.framing.strip_mark(copy).map(Reader::new) else {
            return Ok(copy);
        };
        if let Framing::Delimited(_) = kind.framing {
            let mut content = Reader::new(reader.bytes("metadata")?);
            (kind.decode)(self, &mut content)?;
            content.finish("length of metadata")?;
        } else {
            (kind.decode)(self, &mut reader)?;
        }
        Ok(reader.rest())
    }
}

impl SharedMetadata {
    /// The digest of the copy for a group at this feature level.
    pub fn copy_digest(&self, level: Level) -> u64 {
        let older = self.users.get().downgraded(level);
        let catalog = self.catalog.get();
        // The digests of the kinds are combined by XOR, so this replaces those of two kinds.
        self.digest(sent_to(level))
            ^ older.map_or(0, |users| users.digest() ^ self.users.digest())
            ^ catalog.downgraded(level).map_or(0, |older| older.digest() ^ catalog.digest())
    }
}

/// The part of a copy that a log at this feature level may hold. A malformed copy stays as it is.
pub fn downgrade_metadata(copy: &Bytes, level: Level) -> Bytes {
    let mut too_new = KINDS.iter().filter(|kind| kind.level > level.max(Level::GROUPS));
    let mut dropped = MetadataSnapshot::default();
    let rest = too_new.try_rfold(&copy[..], |rest, kind| dropped.decode_kind(kind, rest));
    let part = rest.unwrap_or(copy);
    downgrade_parts(part, level).unwrap_or_else(|| copy.slice_ref(part))
}

/// A copy with the users and the catalog for a group at this feature level, if those differ.
fn downgrade_parts(copy: &[u8], level: Level) -> Option<Bytes> {
    // Any older level may lack a part, and only the users and the catalog know which one.
    if level >= Level::NEWEST {
        return None;
    }
    Some(MetadataSnapshot::decode_copy(copy).ok()?.downgraded(level)?.encode_copy(level))
}

/// True if a batch brings a copy with users from another group.
pub fn brings_users(commands: &[u8]) -> bool {
    Command::group_step(commands).is_some_and(|step| match *step {
        GroupStep::Enter { report, .. } | GroupStep::Learn(report) => {
            let copy = report.metadata.and_then(|it| MetadataSnapshot::decode_copy(&it).ok());
            copy.is_some_and(|it| !it.users.is_default())
        }
        _ => false,
    })
}

/// True if a report's copy has the version of the one in this layout, but may hold more. The sender
/// has left newer kinds and rules out of the earlier copy if this group lacked their level then.
pub fn completes_metadata(layout: &Layout, report: &GossipReport) -> bool {
    let has_newer_part = |copy: &Bytes| {
        KINDS.iter().any(|kind| kind.level > ALWAYS_SENT && kind.framing.strip_mark(copy).is_some())
            || downgrade_parts(copy, ALWAYS_SENT).is_some()
    };
    report.layout.keeps_metadata()
        && !layout.keeps_metadata()
        && report.metadata_version() == layout.metadata_version()
        && report.metadata.as_ref().is_some_and(has_newer_part)
}
