//! The outline of a snapshot: its index, its members and its size, without its state. That is all
//! that Raft needs, and a node can read it even if it has no memory for a single further value.

use std::io::Read;

use nodesync_base::codec::{Malformed, Reader};
use nodesync_base::types::{Members, Stamp, UnixTime, Version};

use super::section::{SECTION_HEAD_LEN, SectionReader, decode_whole};
use super::{END, MEMBERS, RECORDS, Snapshot, SnapshotError};
use crate::Stats;
use crate::accounting::totals::Totals;

impl Snapshot {
    /// The length of the last section of the byte form.
    pub const END_LEN: u64 = (SECTION_HEAD_LEN + 7 * size_of::<u64>()) as u64;

    /// The size of the state, from the last [`Snapshot::END_LEN`] bytes. `None` if they are
    /// damaged, or of the format before the present one.
    pub fn read_stats(end: &mut dyn Read) -> Option<Stats> {
        let mut source = SectionReader::new(end, 0);
        let mut stats = Stats::default();
        source.section().ok().filter(|section| *section == END)?;
        stats.read_counts(&mut Reader::new(&source.content)).ok()?;
        Some(stats)
    }

    /// Verifies the checksums of the byte form, and returns its outline. No store may restore it.
    pub fn read_outline(input: &mut dyn Read) -> Result<Snapshot, SnapshotError> {
        let mut source = SectionReader::new(input, 0);
        let (meta, founding) = source.head()?;
        let mut section = source.section()?;
        let mut members = None;
        let mut skipped = Vec::new();
        while section != END {
            if section == MEMBERS {
                members = Some(source.sound(decode_whole(&source.content, Members::decode))?);
            }
            if section == RECORDS {
                source.next_records(&mut section, &mut skipped)?;
                skipped.clear();
            } else {
                section = source.section()?;
            }
        }
        let mut totals = Totals::default();
        source.sound(totals.read_outline(&mut Reader::new(&source.content)))?;
        source.finish()?;
        let (metadata, scripts, deletions, completions, groups, source) = Default::default();
        let (requests, slots, parts, unread, freed, switchover) = Default::default();
        Ok(Snapshot {
            meta,
            founding,
            members,
            metadata,
            scripts,
            deletions,
            completions,
            groups,
            source,
            switchover,
            requests,
            slots,
            totals,
            parts,
            unread,
            freed,
            changed_keys: None,
        })
    }

    /// The latest version and time in its log.
    pub fn latest(&self) -> Stamp {
        Stamp::new(self.totals.latest, self.totals.time)
    }

    /// True if it counts keys, and lacks their records.
    pub fn is_outline(&self) -> bool {
        self.totals.stats.keys > 0 && self.slots.is_empty()
    }
}

impl Totals {
    /// Takes the end of a snapshot, except for its digest.
    fn read_outline(&mut self, end: &mut Reader<'_>) -> Result<(), Malformed> {
        self.stats.read_counts(end)?;
        self.floor = Version(end.u64("floor")?);
        self.latest = Version(end.u64("latest")?);
        end.u64("digest")?;
        // The log of an earlier format had no time.
        self.time = UnixTime(end.u64("time").unwrap_or(0));
        Ok(())
    }
}
