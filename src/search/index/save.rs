//! Writes an index into a file, from which `load.rs` takes all that still fits the records.
//!
//! | section | one item for each | holds |
//! |---|---|---|
//! | `Head` | | the stamp, and the count of document numbers |
//! | `Records` | record, by slot | number, key, fingerprint |
//! | `Keys` | record, by key | number |
//! | `Codes` | node of a graph | its document, the hash of its vector, and its code |
//! | `Documents` | number | whether it is a document, and its norms |
//! | `Links` | node of a graph | its level, and its links |
//! | `Terms` | block of postings | term, block |
//! | `Sets` | part of a set | which set of the field, tag, numbers |
//! | `Numbers` | numeric value | the distance from the previous value, number |
//!
//! Each map is in its own order, so a load only appends.

use std::io::{self, Write};

use nodesync_base::rng::mix;
use nodesync_base::types::{Record, UnixTime};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::contents::Index;
use super::fields::{FieldIndex, SetKind};
use crate::Definition;
use crate::cache_file::{ItemWriter, Section};
use crate::shared::DocumentSet;

/// Raise it when the file changes, and **whenever a document gets other terms, tags, numbers or
/// codes than before**: by the tokenizer, a stemmer, a JSON path, a FILTER or a limit.
pub(super) const FORMAT: u8 = 2;

/// The most documents in one item of a set.
const SET_ITEM_LEN: usize = 4096;

/// Proves that a record gives the index the same values as when it was saved. The next expiry
/// tells which fields of a hash have expired.
pub(super) fn fingerprint(record: &Record, expiry: UnixTime) -> u64 {
    record.digest() ^ mix(expiry.0)
}

impl Index {
    /// A hash of all that decides the contents of an index, beside its records.
    pub fn stamp(definition: &Definition) -> u64 {
        // The standard library folds the case of words.
        let (major, minor, update) = char::UNICODE_VERSION;
        xxh3_64_with_seed(&[FORMAT, major, minor, update], definition.digest())
    }

    /// Writes it for an [`IndexLoader`](super::IndexLoader) with the same stamp.
    ///
    /// # Errors
    /// Those of `out`, or a lack of memory.
    pub fn save(&self, stamp: u64, out: &mut dyn Write) -> io::Result<()> {
        let (out, table) = (&mut ItemWriter::new(out), &self.table);
        out.item(Section::Head, 0)?;
        out.hash(stamp);
        out.number(table.id_count().into());
        for id in table.by_slot() {
            out.item(Section::Records, 0)?;
            out.number(id.into());
            out.bytes(table.record(id).key())?;
            out.hash(fingerprint(table.record(id), table.expiry(id)));
        }
        for id in table.after(None) {
            out.item(Section::Keys, 0)?;
            out.number(id.into());
        }
        let fields = || self.fields.iter().enumerate();
        let graphs = || fields().filter_map(|(at, field)| Some((at, field.vectors.as_ref()?)));
        graphs().try_for_each(|(at, vectors)| vectors.save_codes(at, out))?;
        self.save_documents(out)?;
        graphs().try_for_each(|(at, vectors)| vectors.save_links(at, out))?;
        self.words.save(out)?;
        fields().try_for_each(|(at, field)| save_sets(at, field, out))?;
        let mut previous = 0;
        for (at, field) in fields() {
            for (mark, id) in field.numbers.iter() {
                out.item(Section::Numbers, at)?;
                out.number(mark.wrapping_sub(previous));
                out.number(id.into());
                previous = mark;
            }
        }
        out.item(Section::End, 0)?;
        out.flush()
    }

    fn save_documents(&self, out: &mut ItemWriter<'_>) -> io::Result<()> {
        for id in 0..self.table.id_count() {
            out.item(Section::Documents, 0)?;
            out.number(self.documents.contains(id).into());
            let norms = self.norms.get(id as usize).copied().unwrap_or_default();
            // The low bits of a usual score are zero.
            for number in [norms.len, norms.frequency_max, norms.score.to_bits().reverse_bits()] {
                out.number(number.into());
            }
        }
        Ok(())
    }
}

fn save_sets(at: usize, field: &FieldIndex, out: &mut ItemWriter<'_>) -> io::Result<()> {
    let mut save = |kind: SetKind, tag: &[u8], set: &DocumentSet| -> io::Result<()> {
        let mut next = 0;
        for (done, id) in set.iter().enumerate() {
            if done.is_multiple_of(SET_ITEM_LEN) {
                out.item(Section::Sets, at)?;
                out.number(kind as u64);
                out.bytes(tag)?;
                out.number((set.len() - done).min(SET_ITEM_LEN) as u64);
                next = 0;
            }
            out.number((id - next).into());
            next = id + 1;
        }
        Ok(())
    };
    save(SetKind::Missing, &[], &field.missing)?;
    save(SetKind::Misfits, &[], &field.misfits)?;
    field.tags.iter().try_for_each(|(tag, set)| save(SetKind::Tag, tag, set))
}
