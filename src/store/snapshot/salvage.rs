//! The rest of a damaged image, for `nodesync recover --drop-damaged`.
//!
//! A checksum locates a single flipped bit, which is then corrected. Any other damage costs the
//! records of its section. No other section may be lost: the users or the slots would be wrong.

use std::convert::Infallible;
use std::ops::Range;

use bytes::Buf;
use nodesync_base::codec::{Malformed, StreamReader};
use nodesync_base::types::{Record, Version};

use super::section::{HEAD_LEN, SECTION_HEAD_LEN, SectionWriter};
use super::{END, RECORDS, Snapshot, SnapshotBuilder, SnapshotError, records};
use crate::accounting::totals::Totals;
use crate::records::slot::slot_of;

/// The generator of CRC-32 (IEEE), with its bits reversed.
const POLYNOMIAL: u32 = 0xedb8_8320;

/// The one bit whose flip explains the `syndrome`: the stored CRC-32 of `len` bytes XOR the
/// computed one. Returns its offset and its mask. The offsets from `len` on lie in the checksum.
///
/// Other damage looks the same by a chance of `len` in 2^29, so the caller must verify the result.
pub fn flipped_bit(len: usize, mut syndrome: u32) -> Option<(usize, u8)> {
    if syndrome == 0 {
        return None;
    }
    if syndrome.is_power_of_two() {
        let bit = syndrome.trailing_zeros();
        return Some((len + bit as usize / 8, 1 << (bit % 8)));
    }
    // A CRC is linear. So run its register backwards, until it holds the flipped bit alone.
    (0..len * 8).rev().find_map(|bit| {
        syndrome =
            if syndrome >> 31 == 1 { (syndrome ^ POLYNOMIAL) << 1 | 1 } else { syndrome << 1 };
        (syndrome == 1).then_some((bit / 8, 1 << (bit % 8)))
    })
}

/// The syndrome of bytes that end with their checksum.
fn syndrome_of(sealed: &[u8]) -> u32 {
    let (content, mut checksum) = sealed.split_at(sealed.len() - 4);
    crc32fast::hash(content) ^ checksum.get_u32_le()
}

/// A section whose head is sound.
struct Section {
    kind: u8,
    /// It ends with the image, if that is cut.
    content: Range<usize>,
    /// 0 if the content is sound.
    syndrome: u32,
}

impl Section {
    fn at(image: &[u8], offset: usize) -> Option<Section> {
        let start = offset + SECTION_HEAD_LEN;
        let mut head = image.get(offset..start).filter(|head| syndrome_of(head) == 0)?;
        let kind = head.get_u8();
        let len = head.get_u32_le() as usize;
        let content = start..image.len().min(start + len);
        let syndrome = crc32fast::hash(&image[content.clone()]) ^ head.get_u32_le();
        Some(Section { kind, content, syndrome })
    }
}

/// An image in memory, taken apart.
pub struct DamagedImage<'a> {
    /// The head, and the sections without records.
    rest: Vec<u8>,
    /// The contents of the sections of records. `None` stands for one or more lost ones.
    records: Vec<Option<&'a [u8]>>,
    /// True if the damage reaches beyond the last record, where an image names its group.
    pub lacks_tail: bool,
    has_end: bool,
}

impl<'a> DamagedImage<'a> {
    /// Corrects one flipped bit under each checksum of an image.
    pub fn correct(image: &mut [u8]) {
        let flip = |bytes: &mut [u8], len, syndrome| {
            if let Some((at, mask)) = flipped_bit(len, syndrome).filter(|it| it.0 < bytes.len()) {
                bytes[at] ^= mask;
            }
        };
        let correct_head = |head: &mut [u8]| {
            let len = head.len() - 4;
            let syndrome = syndrome_of(head);
            flip(head, len, syndrome);
        };
        let Some(head) = image.get_mut(..HEAD_LEN) else { return };
        correct_head(head);
        let mut offset = HEAD_LEN;
        while let Some(head) = image.get_mut(offset..offset + SECTION_HEAD_LEN) {
            correct_head(head);
            let Some(Section { content, syndrome, .. }) = Section::at(image, offset) else { break };
            flip(&mut image[content.clone()], content.len(), syndrome);
            offset = content.end;
        }
    }

    /// Finds the sound sections.
    ///
    /// # Errors
    /// Another section than one of records is damaged.
    pub fn new(image: &'a [u8]) -> Result<DamagedImage<'a>, SnapshotError> {
        let mut offset = HEAD_LEN.min(image.len());
        let mut kind = 0;
        let mut rest = image[..offset].to_vec();
        let mut records = Vec::new();
        let mut lacks_tail = false;
        while kind != END {
            let lost = || SnapshotError::Corrupt {
                offset: offset as u64,
                what: "its users or other metadata are lost",
            };
            let next = (offset..image.len()).find_map(|at| Some((at, Section::at(image, at)?)));
            if next.as_ref().is_none_or(|(start, _)| *start > offset) {
                if kind != RECORDS {
                    return Err(lost());
                }
                records.push(None);
                lacks_tail = next.as_ref().is_none_or(|(_, section)| section.kind != RECORDS);
            }
            let Some((start, section)) = next else { break };
            match (section.kind, section.syndrome) {
                (RECORDS, 0) => records.push(Some(&image[section.content.clone()])),
                (RECORDS, _) => records.push(None),
                (_, 0) => rest.extend_from_slice(&image[start..section.content.end]),
                (END, _) if !records.is_empty() => break,
                _ => return Err(lost()),
            }
            offset = section.content.end;
            kind = section.kind;
        }
        Ok(DamagedImage { rest, records, lacks_tail, has_end: kind == END })
    }

    /// The number of keys that the whole state had, if that is readable.
    pub fn keys(&self) -> Option<u64> {
        Snapshot::read_outline(&mut &self.rest[..]).ok().map(|outline| outline.stats().keys)
    }

    /// Adds its readable records to those in `builder`, and the slots that may lack some to `lost`.
    ///
    /// # Errors
    /// Its head is damaged.
    pub fn finish(
        mut self,
        mut builder: SnapshotBuilder<'_>,
        lost: &mut Vec<Range<u32>>,
    ) -> Result<Snapshot, SnapshotError> {
        let mut sections = self.records.iter();
        let mut slot = 0;
        let mut latest = Version(0);
        let mut follows_gap = false;
        while sections.len() > 0 {
            let is_whole = read_run(&mut sections, follows_gap, &mut |record| {
                let next = slot_of(record.key()) as u32;
                let version = record.version();
                builder.push(record)?;
                lost.extend(follows_gap.then_some(slot..next + 1));
                slot = next;
                latest = latest.max(version);
                follows_gap = false;
                Ok(())
            });
            follows_gap |= !is_whole;
        }
        lost.extend(follows_gap.then_some(slot..u32::MAX));
        if !self.has_end {
            let mut totals = Totals::default();
            let mut end = Vec::new();
            totals.latest = latest;
            totals.encode(Vec::new(), &mut end);
            SectionWriter { out: &mut self.rest, offset: 0 }.section(END, &mut end)?;
        }
        builder.0.is_partial = true;
        builder.finish(&mut &self.rest[..])
    }
}

/// Reads the records of successive sections. False if it has ended before the last of them.
fn read_run(
    sections: &mut std::slice::Iter<'_, Option<&[u8]>>,
    mut skips_first: bool,
    take: &mut dyn FnMut(Record) -> Result<(), Malformed>,
) -> bool {
    let mut is_cut = false;
    let refill = |buffer: &mut Vec<u8>| {
        let next = if is_cut { None } else { sections.next().copied() };
        is_cut |= next == Some(None);
        Ok::<_, Infallible>(next.flatten().inspect(|it| buffer.extend_from_slice(it)).is_some())
    };
    let Ok(read) = StreamReader::over(refill, |input| -> Result<(), Malformed> {
        let mut key = Vec::new();
        while !input.has_ended() {
            let record = records::read(input, &mut key, &mut |of, value| of.read(value))?;
            // After a gap it may be the last part of a long value.
            if !std::mem::take(&mut skips_first) {
                take(record)?;
            }
        }
        Ok(())
    });
    read.is_ok() && !is_cut
}
