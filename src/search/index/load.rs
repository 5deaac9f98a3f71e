//! Reads the file that `save.rs` has written, step by step.
//!
//! A record is *kept* if the store has one with its key and its fingerprint. All that the file says
//! about the others is skipped. So the result is the index of the kept records, whenever and
//! wherever the file was written. The caller puts in the rest.

use std::sync::Arc;

use nodesync_base::types::{Record, UnixTime};

use super::contents::Index;
use super::fields::{FieldIndex, SetKind};
use super::save::fingerprint;
use super::table::{Norms, next_expiry};
use crate::cache_file::{Frame, ItemReader, MALFORMED, ReadAt, Section, require};
use crate::document::{Document, Values};
use crate::shared::DocumentId;
use crate::vector::VectorIndex;
use crate::{Budget, Definition, Error};

/// The work of an item beside one unit for each of its bytes, …
const ITEM_WORK: u64 = 5;

/// … and that of taking a vector from its document, beside one unit for each byte of that.
const VECTOR_WORK: u64 = 100;

/// Returns the resident record of a key, and counts the work of loading it.
type FindRecord<'a> = &'a dyn Fn(&[u8], &mut Budget<'_>) -> Option<Record>;

/// The inputs of a load. They must give the same answers in each step.
pub struct LoadSource<'a> {
    /// Fills a buffer with the bytes of the file from an offset on.
    pub read: ReadAt<'a>,
    /// Returns the resident record of a key.
    pub find: FindRecord<'a>,
    /// The time of the records.
    pub time: UnixTime,
}

/// An index on its way out of a file.
pub struct IndexLoader {
    frame: Frame,
    parts: LoadedParts,
}

/// All that the items have brought so far.
struct LoadedParts {
    index: Index,
    stamp: u64,
    file_len: u64,
    has_vectors: bool,
    id_count: DocumentId,
    kept: KeptIds,
    stale_count: usize,
    /// The number that the next item of `Section::Documents` describes.
    next_id: DocumentId,
    previous_mark: u64,
}

/// One bit for each number. Each posting asks it, so it must fit into the processor's cache.
#[derive(Default)]
struct KeptIds(Vec<u8>);

impl KeptIds {
    #[inline]
    fn contains(&self, id: DocumentId) -> bool {
        self.0.get(id as usize / 8).is_some_and(|bits| bits >> (id % 8) & 1 == 1)
    }
}

impl IndexLoader {
    /// Begins with a file of this length.
    pub fn new(definition: Arc<Definition>, stamp: u64, file_len: u64) -> IndexLoader {
        let parts = LoadedParts {
            has_vectors: definition.fields.iter().any(|field| field.vector().is_some()),
            index: Index::new(definition),
            stamp,
            file_len,
            id_count: 0,
            kept: KeptIds::default(),
            stale_count: 0,
            next_id: 0,
            previous_mark: 0,
        };
        IndexLoader { frame: Frame::default(), parts }
    }

    /// The index. Before the last step only its sizes are valid.
    pub fn index(&self) -> &Index {
        &self.parts.index
    }

    /// The number of records in the file that were not kept.
    pub fn stale_count(&self) -> usize {
        self.parts.stale_count
    }

    /// Reads until the budget has counted `work_max`. Returns true once the index is whole.
    ///
    /// # Errors
    /// Why the file is of no use. Only if the working memory was busy may a later step go on.
    pub fn step(
        &mut self,
        source: &LoadSource<'_>,
        work_max: u64,
        budget: &mut Budget<'_>,
    ) -> Result<bool, Error> {
        let IndexLoader { frame, parts } = self;
        while budget.work() < work_max {
            if frame.section == Section::End {
                require(frame.end == parts.file_len)?;
                return parts.finish().map(|()| true);
            }
            if frame.unread == 0 {
                frame.advance(source.read, parts.file_len, budget)?;
                continue;
            }
            let (mut reader, at) = (frame.items(), frame.field);
            let item = &mut reader;
            match frame.section {
                Section::Head => parts.head(item, budget)?,
                Section::Records => parts.record(item, source, budget)?,
                Section::Keys => parts.key(item)?,
                Section::Codes => parts.code(at, item)?,
                Section::Documents => parts.document(item, budget)?,
                Section::Links => vectors(&mut parts.index, at)?.load_links(item, budget)?,
                Section::Terms => {
                    parts.index.words.load_block(at, item, |id| parts.kept.contains(id), budget)?;
                }
                Section::Sets => parts.set(at, item, budget)?,
                Section::Numbers => parts.number(at, item)?,
                Section::End => {}
            }
            let unread = reader.0.len();
            budget.spend(ITEM_WORK + (frame.unread - unread) as u64)?;
            frame.unread = unread;
        }
        Ok(false)
    }
}

impl LoadedParts {
    fn field(&mut self, at: usize) -> Result<&mut FieldIndex, Error> {
        self.index.fields.get_mut(at).ok_or(MALFORMED)
    }

    fn head(&mut self, item: &mut ItemReader<'_>, budget: &mut Budget<'_>) -> Result<(), Error> {
        if item.hash()? != self.stamp {
            return Err(Error::new("it is of another version of the program, or of another index"));
        }
        self.id_count = item.small()?;
        // Each number has an item, so the file bounds the arrays by number.
        require(u64::from(self.id_count) <= self.file_len)?;
        let len = (self.id_count as usize).div_ceil(8);
        budget.allocate(&mut self.kept.0, len)?;
        self.kept.0.resize(len, 0);
        Ok(())
    }

    fn record(
        &mut self,
        item: &mut ItemReader<'_>,
        source: &LoadSource<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let (id, key, saved) = (item.small()?, item.bytes()?, item.hash()?);
        require(id < self.id_count && !self.kept.contains(id))?;
        if let Some(record) = (source.find)(key, budget)
            && record.is_live(source.time)
            && Document::of(&record, source.time, &self.index.definition).is_some()
            && let expiry = next_expiry(&record, source.time)
            && fingerprint(&record, expiry) == saved
        {
            self.kept.0[id as usize / 8] |= 1 << (id % 8);
            return require(self.index.table.push_by_slot(id, record, expiry));
        }
        self.stale_count += 1;
        Ok(())
    }

    fn key(&mut self, item: &mut ItemReader<'_>) -> Result<(), Error> {
        // Each key is a cache miss. The misses of several items overlap.
        let (mut ids, mut len) = ([0; 64], 0);
        while len < ids.len() && !item.0.is_empty() {
            ids[len] = item.small()?;
            len += usize::from(self.kept.contains(ids[len]));
        }
        require(self.index.table.push_by_key(&ids[..len]))
    }

    fn code(&mut self, at: usize, item: &mut ItemReader<'_>) -> Result<(), Error> {
        vectors(&mut self.index, at)?.load_code(item, |id| self.kept.contains(id))
    }

    fn document(
        &mut self,
        item: &mut ItemReader<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let (id, is_document) = (self.next_id, item.small()? == 1);
        let (len, frequency_max) = (item.small()?, item.small()?);
        let score = f32::from_bits(item.small()?.reverse_bits());
        require(id < self.id_count && score.is_finite())?;
        if !self.kept.contains(id) {
            self.index.table.push_free(id);
        } else if is_document {
            // This comes first: it may have to wait for memory, and the item is then read again.
            if self.has_vectors {
                self.insert_vectors(id, budget)?;
            }
            self.index.documents.set(id, true);
            *self.index.norms.entry(id as usize) = Norms { len, frequency_max, score };
            self.index.total_len += u64::from(len);
        }
        self.next_id += 1;
        Ok(())
    }

    /// The file has no vectors, because they would double the size of the data on the disk.
    fn insert_vectors(&mut self, id: DocumentId, budget: &mut Budget<'_>) -> Result<(), Error> {
        let Index { table, definition, fields, .. } = &mut self.index;
        let document = Document::of(table.record(id), table.expiry(id), definition);
        let all = document.ok_or(MALFORMED)?.values(budget)?.map_err(|_| MALFORMED)?;
        for (field, values) in fields.iter_mut().zip(all) {
            if let (Some(index), Values::Vectors(vectors)) = (&mut field.vectors, values) {
                index.load_vectors(id, vectors);
            }
        }
        let held = budget.held();
        budget.release(held);
        budget.spend(VECTOR_WORK + held as u64)
    }

    fn set(
        &mut self,
        at: usize,
        item: &mut ItemReader<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let kind = *SetKind::ALL.get(item.small()? as usize).ok_or(MALFORMED)?;
        let (tag, mut ids, mut next) = (item.bytes()?, Vec::new(), 0);
        for _ in 0..item.small()? {
            let id = item.small()?.saturating_add(next);
            require(id < self.id_count)?;
            if self.kept.contains(id) {
                ids.push(id);
            }
            next = id + 1;
        }
        if ids.is_empty() { Ok(()) } else { self.field(at)?.push_ids(kind, tag, &ids, budget) }
    }

    fn number(&mut self, at: usize, item: &mut ItemReader<'_>) -> Result<(), Error> {
        let (mark, id) = (self.previous_mark.wrapping_add(item.number()?), item.small()?);
        self.previous_mark = mark;
        require(!self.kept.contains(id) || self.field(at)?.numbers.push(mark, id))
    }

    fn finish(&mut self) -> Result<(), Error> {
        let mut graphs = self.index.fields.iter().filter_map(|field| field.vectors.as_ref());
        require(self.next_id == self.id_count && self.index.table.is_whole())?;
        require(graphs.all(|vectors| vectors.is_whole()))
    }
}

fn vectors(index: &mut Index, at: usize) -> Result<&mut VectorIndex, Error> {
    index.fields.get_mut(at).and_then(|field| field.vectors.as_deref_mut()).ok_or(MALFORMED)
}
