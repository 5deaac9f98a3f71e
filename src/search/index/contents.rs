//! The data of an index, and how a record enters and leaves it.

use std::sync::Arc;

use nodesync_base::types::groups::SlotRange;
use nodesync_base::types::{Record, UnixTime};
use nodesync_base::values::relocatable;

use super::fields::{FieldChange, FieldIndex};
use super::table::{Norms, Table, next_expiry};
use super::words::{Terms, WordIndex};
use crate::document::{Document, Misfit, Values, share_field};
use crate::expression::Datum;
use crate::schema::{Definition, Language};
use crate::shared::{DocumentId, DocumentSet, SharedVec};
use crate::{Budget, Error};

/// A document fails a FILTER that takes more work for it, about 0.2 s, or reads more bytes of it.
const FILTER_WORK_MAX: u64 = 16 << 20;
const FILTER_BYTES_MAX: usize = 64 << 20;

/// The documents of one definition, with all that finds them. A clone is cheap, and sees no later
/// change.
#[derive(Clone)]
pub struct Index {
    pub(super) definition: Arc<Definition>,
    /// The documents, the misfits, and the hashes that fail the FILTER but have a field that will
    /// expire: without that field they may pass.
    pub(super) table: Table,
    pub(super) documents: DocumentSet,

    pub(super) norms: SharedVec<Norms>,
    /// The sum of the documents' lengths.
    pub(super) total_len: u64,
    pub(super) words: WordIndex,
    pub(super) fields: Vec<FieldIndex>,
    numbering: Numbering,
}

relocatable!(struct Index { table, documents, norms, words, fields });

/// Two versions of an index have equal numberings only if they cover the same slots, and each
/// document that has existed in between has kept its number.
#[derive(Clone, Debug, Default)]
pub struct Numbering(Arc<()>);

impl PartialEq for Numbering {
    fn eq(&self, other: &Numbering) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// All that an index derives from a document.
struct Indexed<'a> {
    values: Vec<Values<'a>>,
    language: Language,
    score: f32,
}

impl<'a> Indexed<'a> {
    fn of(
        document: Document<'a>,
        budget: &mut Budget<'_>,
    ) -> Result<Result<Indexed<'a>, Misfit>, Error> {
        document.reserve_for_special_fields(budget)?;
        let (language, score) = (document.language(), document.score());
        Ok(document.values(budget)?.map(|values| Indexed { values, language, score }))
    }
}

impl Index {
    /// An index without documents.
    pub fn new(definition: Arc<Definition>) -> Index {
        Index {
            table: Table::default(),
            documents: DocumentSet::default(),

            norms: SharedVec::default(),
            total_len: 0,
            words: WordIndex::new(&definition),
            fields: definition.fields.iter().map(FieldIndex::new).collect(),
            numbering: Numbering::default(),
            definition,
        }
    }

    /// The definition.
    pub fn definition(&self) -> &Arc<Definition> {
        &self.definition
    }

    /// Its numbering.
    pub fn numbering(&self) -> &Numbering {
        &self.numbering
    }

    /// Call it when its slots change, or when a document that still exists leaves it for a while.
    pub fn begin_numbering(&mut self) {
        self.numbering = Numbering::default();
    }

    /// About its bytes, without the records.
    pub fn memory(&self) -> usize {
        (self.table.memory() + self.documents.memory())
            + (self.norms.memory() + self.words.memory())
            + self.fields.iter().map(FieldIndex::memory).sum::<usize>()
    }

    /// The memory of the values that it keeps resident.
    pub fn document_bytes(&self) -> usize {
        self.table.value_bytes
    }

    /// The part of that memory that could go cold without the index.
    pub fn pinned_bytes(&self) -> usize {
        self.table.long_value_bytes
    }

    /// About the bytes by which [`Index::work`] will enlarge it, when it links its new vectors.
    pub fn unlinked_bytes(&self) -> usize {
        let vectors = self.fields.iter().filter_map(|field| field.vectors.as_ref());
        vectors.map(|it| it.unlinked_bytes()).sum()
    }

    /// The records of its documents, in an order that differs between nodes.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.documents.iter().map(|id| self.table.record(id))
    }

    /// Does [`Index::try_put`] without a limit of memory.
    pub fn put(&mut self, record: Record, time: UnixTime) {
        self.try_put(&record, time, &mut Budget::unlimited()).expect("the budget never ends");
    }

    /// Takes the new state of a key at `time`. A tombstone, an expired value, another type or a
    /// failed FILTER removes the key's document. So does a misfit, which is counted while it lasts.
    ///
    /// # Errors
    /// The budget cannot hold the old and the new values. The index is unchanged then.
    pub fn try_put(
        &mut self,
        record: &Record,
        time: UnixTime,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let definition = Arc::clone(&self.definition);
        let is_covered = record.is_live(time)
            && definition.covers(record.key())
            && !definition.skips(record.version());
        let document = Document::of(record, time, &definition).filter(|_| is_covered);
        let field_expiry = record.timed_hash().and_then(|hash| hash.next_deadline(time.0));
        let passed = match document {
            Some(document) if Index::passes_filter(&definition, document, budget)? => {
                Some(document)
            }
            _ => None,
        };
        if passed.is_none() && (document.is_none() || field_expiry.is_none()) {
            return self.remove(record.key(), budget);
        }
        let new = passed.map(|document| Indexed::of(document, budget)).transpose()?;
        let fitting = new.as_ref().and_then(|new| new.as_ref().ok());
        let id = self.replace(record.key(), self.table.id(record.key()), fitting, budget)?;
        if let Some(Err(misfit)) = new {
            self.fields[misfit.field].misfits.set(id, true);
        }
        self.table.set(id, record.clone(), next_expiry(record, time));
        Ok(())
    }

    /// Removes a key. That takes no more memory than putting it in has taken.
    ///
    /// # Errors
    /// The budget cannot hold the old values. The index is unchanged then.
    pub fn remove(&mut self, key: &[u8], budget: &mut Budget<'_>) -> Result<(), Error> {
        let Some(id) = self.table.id(key) else { return Ok(()) };
        self.replace(key, Some(id), None, budget)?;
        self.table.remove(id);
        if self.table.is_empty() {
            // The arrays by number never shrink otherwise.
            *self = Index::new(Arc::clone(&self.definition));
        }
        Ok(())
    }

    /// Takes a record that defragmentation has moved in the place of the [same](Record::is_same)
    /// one. False if it does not hold that.
    pub fn take_moved(&mut self, record: &Record) -> bool {
        let held = self.table.id(record.key()).filter(|id| self.table.record(*id).is_same(record));
        let Some(id) = held else { return false };
        // The plain record keeps no value file from being removed.
        let record = record.plain();
        self.table.set(id, record.clone(), self.table.expiry(id));
        for (field, index) in self.definition.fields.iter().zip(&mut self.fields) {
            if let Some(vectors) = &mut index.vectors {
                vectors.follow_record(id, || share_field(record, field));
            }
        }
        true
    }

    /// True if it holds a record of this key.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.table.id(key).is_some()
    }

    /// The number of its records, with those that are left out.
    pub fn record_count(&self) -> usize {
        self.table.len()
    }

    /// The number of nodes in its HNSW graphs.
    pub fn node_count(&self) -> usize {
        let vectors = self.fields.iter().filter_map(|field| field.vectors.as_ref());
        vectors.map(|it| it.linked() as usize).sum()
    }

    /// True if it holds this very record, or the value of this cold one, as it is at `time`.
    pub fn holds(&self, record: &Record, time: UnixTime) -> bool {
        self.table.id(record.key()).is_some_and(|id| {
            let own = self.table.record(id);
            (own.address() == record.address() || record.is_cold() && own.is_same(record))
                && self.table.expiry(id) >= time
        })
    }

    /// True if a document, or a field of one, has an expiry.
    pub fn has_expiries(&self) -> bool {
        self.due(UnixTime(u64::MAX)).is_some()
    }

    /// A record that must be put in again, because it or one of its fields has expired at `time`.
    pub fn due(&self, time: UnixTime) -> Option<&Record> {
        self.table.due(time).map(|id| self.table.record(id))
    }

    /// All records that it holds in these slots, also those that are left out.
    pub fn in_slots(&self, slots: SlotRange) -> impl Iterator<Item = &Record> {
        self.table.in_slots(slots).map(|id| self.table.record(id))
    }

    /// True if an HNSW graph lacks a vector or holds a removed one. No query waits for that work.
    pub fn has_work(&self) -> bool {
        self.fields.iter().filter_map(|field| field.vectors.as_ref()).any(|it| it.has_work())
    }

    /// True if the next step of that work frees memory.
    pub fn has_removed_vectors(&self) -> bool {
        self.fields.iter().filter_map(|field| field.vectors.as_ref()).any(|it| it.has_removed())
    }

    /// Does one small step of that work.
    pub fn work(&mut self) {
        let frees = self.has_removed_vectors();
        let mut vectors = self.fields.iter_mut().filter_map(|field| field.vectors.as_mut());
        if let Some(vectors) = vectors.find(|it| it.has_work() && it.has_removed() == frees) {
            vectors.work();
        }
    }

    /// The document with this number, as it was indexed.
    pub(super) fn document(&self, id: DocumentId) -> Document<'_> {
        Document::of(self.table.record(id), self.table.expiry(id), &self.definition)
            .expect("the table holds only records of the definition's type")
    }

    /// True if the FILTER of a definition keeps a resident record out of its index, at any time.
    pub fn filters_out(definition: &Definition, record: &Record) -> bool {
        let fails = |document| {
            let verdict = Index::passes_filter(definition, document, &mut Budget::unlimited());
            matches!(verdict, Ok(false))
        };
        definition.filter.is_some()
            && !record.has_field_expiries()
            && Document::of(record, UnixTime(0), definition).is_some_and(fails)
    }

    fn passes_filter(
        definition: &Definition,
        document: Document<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<bool, Error> {
        let Some(filter) = &definition.filter else { return Ok(true) };
        // All nodes must agree, so neither a clock nor this node's memory may decide.
        let verdict =
            budget.lend(&mut Budget::of_work(FILTER_WORK_MAX, FILTER_BYTES_MAX), |budget| {
                // Each value is copied once, however often the expression names it.
                let mut values = Vec::with_capacity(filter.properties().len());
                for name in filter.properties() {
                    let value = match &name[..] {
                        b"__key" => Some(Datum::string(document.key())),
                        name => document.datum(name, 1, budget)?,
                    };
                    budget.hold(value.as_ref().map_or(0, Datum::size))?;
                    values.push(value);
                }
                filter.accepts(&|at| values[at].clone(), budget)
            });
        if budget.refusal().is_some() {
            Err(Budget::OUT_OF_MEMORY)
        } else {
            Ok(verdict == Ok(true))
        }
    }

    /// Replaces what was derived from the record that the table still has under the `known` number.
    /// Returns the number of the key, which is new if it had none.
    fn replace(
        &mut self,
        key: &[u8],
        known: Option<DocumentId>,
        new: Option<&Indexed<'_>>,
        budget: &mut Budget<'_>,
    ) -> Result<DocumentId, Error> {
        let definition = &*Arc::clone(&self.definition);
        let former = known.filter(|id| self.documents.contains(*id));
        let former = former.map(|id| (self.table.record(id).clone(), self.table.expiry(id)));
        let old =
            former.as_ref().and_then(|(record, time)| Document::of(record, *time, definition));
        let old = old.map(|document| Indexed::of(document, budget)).transpose()?;
        let old = old.map(|it| it.expect("the same record at the same time fits the schema again"));
        let mut has_same_text = old.as_ref().map(|it| it.language) == new.map(|it| it.language);
        let mut changes = Vec::with_capacity(definition.fields.len());
        for (at, field) in definition.fields.iter().enumerate() {
            let (old, new) = (old.as_ref().map(|it| &it.values[at]), new.map(|it| &it.values[at]));
            has_same_text &= field.text().is_none() || old == new;
            changes.push(FieldChange::new(field, old, new, budget)?);
        }
        let [old_terms, new_terms] = [old.as_ref(), new].map(|indexed| match indexed {
            Some(it) if !has_same_text => Terms::of(&it.values, definition, it.language, budget),
            _ => Ok(Terms::default()),
        });
        let (old_terms, new_terms) = (old_terms?, new_terms?);

        let id = known.unwrap_or_else(|| self.table.next_id());
        // All memory is reserved, but the allocator may lack a long block. With a backup a change
        // copies each page that it touches. So short changes run without one, and cannot fail.
        let may_fail = budget.held() >= Budget::LONG_BLOCK_BYTES
            || [&old_terms, &new_terms].iter().any(|terms| self.words.has_long_block(id, terms));
        let backup = may_fail.then(|| self.clone());
        if known.is_none() {
            self.table.add(key);
        }
        let write = |budget: &mut Budget<'_>| -> Result<(), Error> {
            for (at, change) in changes.into_iter().enumerate() {
                self.fields[at].replace(&definition.fields[at], id, change, budget)?;
            }
            self.words.replace(id, &old_terms, &new_terms, budget)
        };
        let written = if may_fail { write(budget) } else { write(&mut Budget::unlimited()) };
        if let Err(error) = written {
            *self = backup.expect("an unlimited budget never ends");
            return Err(error);
        }
        let old_norms = self.norms.get(id as usize).copied().unwrap_or_default();
        let mut norms = Norms { score: new.map_or(0.0, |it| it.score), ..old_norms };
        if !has_same_text {
            (norms.len, norms.frequency_max) =
                (new_terms.weighted_len(), new_terms.frequency_max());
            self.total_len = self.total_len + u64::from(norms.len) - u64::from(old_norms.len);
        }
        if norms != old_norms {
            *self.norms.entry(id as usize) = norms;
        }
        self.documents.set(id, new.is_some());
        Ok(id)
    }
}
