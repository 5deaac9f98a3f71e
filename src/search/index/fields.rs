//! The part of an index that belongs to one field.

use nodesync_base::values::relocatable;

use super::numbers::NumberIndex;
use crate::cache_file::require;
use crate::document::{Tags, Values};
use crate::schema::{Field, FieldKind, TagOptions};
use crate::shared::{CompactBytes, DocumentId, DocumentSet, SharedMap};
use crate::vector::{Vector, VectorIndex};
use crate::{Budget, Error};

/// The structures of one field. Those that its type does not use stay empty. The words of all TEXT
/// fields are in one place, `WordIndex`.
#[derive(Clone, Default)]
pub struct FieldIndex {
    /// The tags, or the keys of the shapes.
    pub tags: SharedMap<CompactBytes, DocumentSet>,
    pub numbers: NumberIndex,
    pub vectors: Option<Box<VectorIndex>>,
    /// INDEXMISSING: the documents without the field.
    pub missing: DocumentSet,
    /// The keys that are left out because of their value in this field.
    pub misfits: DocumentSet,
    /// The number of entries in all sets of `tags`.
    tagged_count: usize,
    tag_heap_bytes: usize,
}

relocatable!(struct FieldIndex { tags, numbers, vectors, missing, misfits });

/// One of the sets of a field.
#[derive(Clone, Copy)]
pub enum SetKind {
    Missing,
    Misfits,
    Tag,
}

impl SetKind {
    pub const ALL: [SetKind; 3] = [SetKind::Missing, SetKind::Misfits, SetKind::Tag];
}

/// The old and the new values of a document in one field. `None` stands for a document that is not
/// indexed.
pub struct FieldChange<'a> {
    old: Option<&'a Values<'a>>,
    new: Option<&'a Values<'a>>,
    /// The old and the new tags, if the values differ.
    tags: Option<[Tags<'a>; 2]>,
}

impl<'a> FieldChange<'a> {
    pub fn new(
        field: &Field,
        old: Option<&'a Values<'a>>,
        new: Option<&'a Values<'a>>,
        budget: &mut Budget<'_>,
    ) -> Result<FieldChange<'a>, Error> {
        let mut tags = None;
        let options = match field.kind {
            FieldKind::Shape(_) => Some(TagOptions { separator: None, is_case_sensitive: true }),
            _ => field.tag().copied(),
        };
        if let Some(options) = options
            && old != new
        {
            let mut tags_of = |values: Option<&'a Values<'a>>| match values {
                Some(values) => values.tags(options, field.indexes_empty, budget),
                None => Ok(Tags::new()),
            };
            tags = Some([tags_of(old)?, tags_of(new)?]);
        }
        Ok(FieldChange { old, new, tags })
    }
}

impl FieldIndex {
    pub fn new(field: &Field) -> FieldIndex {
        let FieldKind::Vector(options) = &field.kind else { return FieldIndex::default() };
        FieldIndex { vectors: Some(Box::new(VectorIndex::new(options))), ..FieldIndex::default() }
    }

    /// The number of its tags, numbers and vectors, counted once for each document.
    pub fn value_count(&self) -> usize {
        self.tagged_count + self.numbers.len() + self.vectors.as_ref().map_or(0, |it| it.len())
    }

    pub fn memory(&self) -> usize {
        (size_of::<FieldIndex>() + self.tags.memory() + self.tag_heap_bytes)
            + (self.numbers.memory() + self.missing.memory() + self.misfits.memory())
            + self.vectors.as_ref().map_or(0, |vectors| vectors.memory())
    }

    /// Replaces the values of a document.
    pub fn replace(
        &mut self,
        field: &Field,
        id: DocumentId,
        change: FieldChange<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let FieldChange { old, new, tags } = change;
        self.misfits.set(id, false);
        let is_missing = |values| matches!(values, Some(&Values::Missing));
        if field.indexes_missing && is_missing(old) != is_missing(new) {
            self.missing.set(id, is_missing(new));
        }
        let (old, new) = (old.unwrap_or(&Values::Missing), new.unwrap_or(&Values::Missing));
        // An equal vector must still move to the new record, or it would keep the old one.
        if old == new && !new.vectors().iter().any(Vector::is_shared) {
            return Ok(());
        }
        if let Some([old, new]) = tags {
            old.difference(&new).try_for_each(|tag| self.set_tag(tag, id, false, budget))?;
            new.difference(&old).try_for_each(|tag| self.set_tag(tag, id, true, budget))?;
        } else if let Some(vectors) = &mut self.vectors {
            vectors.remove(id);
            new.vectors().iter().for_each(|vector| vectors.insert(id, vector));
        } else if old.numbers() != new.numbers() {
            self.numbers.replace(id, old.numbers(), new.numbers());
        }
        Ok(())
    }

    /// Appends documents to a set during a load. Tags and documents must come in order.
    pub fn push_ids(
        &mut self,
        kind: SetKind,
        tag: &[u8],
        ids: &[DocumentId],
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let (tag, mut fresh) = (CompactBytes::copy(tag, budget)?, DocumentSet::default());
        let set = match kind {
            SetKind::Missing => return require(self.missing.append(ids)),
            SetKind::Misfits => return require(self.misfits.append(ids)),
            SetKind::Tag => self.tags.last_mut(&tag).unwrap_or(&mut fresh),
        };
        let (old_len, old_bytes) = (set.len(), set.memory());
        require(set.append(ids))?;
        self.tagged_count += set.len() - old_len;
        self.tag_heap_bytes = self.tag_heap_bytes + set.memory() - old_bytes;
        if old_len == 0 {
            self.tag_heap_bytes += CompactBytes::heap_bytes(tag.len());
            require(self.tags.push(tag, fresh))?;
        }
        Ok(())
    }

    fn set_tag(
        &mut self,
        tag: &[u8],
        id: DocumentId,
        has_it: bool,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let (tag, mut fresh) = (CompactBytes::copy(tag, budget)?, DocumentSet::default());
        let set = self.tags.get_mut(&tag).unwrap_or(&mut fresh);
        let (old_len, old_bytes) = (set.len(), set.memory());
        set.set(id, has_it);
        self.tagged_count = self.tagged_count + set.len() - old_len;
        self.tag_heap_bytes = self.tag_heap_bytes + set.memory() - old_bytes;
        if set.is_empty() {
            self.tags.remove(&tag);
            self.tag_heap_bytes -= CompactBytes::heap_bytes(tag.len());
        } else if old_len == 0 {
            self.tag_heap_bytes += CompactBytes::heap_bytes(tag.len());
            self.tags.insert(tag, fresh);
        }
        Ok(())
    }
}
