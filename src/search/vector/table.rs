//! The vectors of an index, their codes side by side, and the documents that own them.

use nodesync_base::values::relocatable;

use super::codes::{code_len, quantize};
use super::distance::Vector;
use super::kernels::prefetch;
use super::options::VectorOptions;
use super::rows::{RowId, Rows};
use crate::shared::{DocumentId, SharedVec};

/// A write copies one or two such pages while a query holds the version. Smaller pages would waste
/// more memory after their last row.
const PAGE_BYTES: usize = 64 * 1024;

/// Memory delivers about this many bytes in one unit of a budget's work.
const BYTES_PER_WORK: u64 = 100;

/// The owner of a vector whose document is gone, while the graph still needs it.
pub const REMOVED: DocumentId = DocumentId::MAX;

/// The end of a list of rows.
const END: RowId = RowId::MAX;

/// A row's document, and its place in the list of that document's rows.
#[derive(Clone, Copy, Default)]
struct RowOwner {
    document: DocumentId,
    previous: RowId,
    next: RowId,
}

/// Vectors in rows without gaps.
#[derive(Clone)]
pub struct VectorTable {
    options: VectorOptions,
    codes: Rows<u8>,
    vectors: SharedVec<Vector>,
    /// The sum of their [`Vector::memory`].
    vector_bytes: usize,
    owners: SharedVec<RowOwner>,
    /// The first row of each document.
    heads: SharedVec<Option<RowId>>,
    removed_head: RowId,
    removed_count: u32,
    document_count: u32,
}

relocatable!(plain RowOwner);
relocatable!(struct VectorTable { codes, vectors, owners, heads });

impl VectorTable {
    pub fn new(options: &VectorOptions) -> VectorTable {
        VectorTable {
            options: *options,
            codes: Rows::new(code_len(options), PAGE_BYTES),
            vectors: SharedVec::default(),
            vector_bytes: 0,
            owners: SharedVec::default(),
            heads: SharedVec::default(),
            removed_head: END,
            removed_count: 0,
            document_count: 0,
        }
    }

    /// The number of rows, with the removed ones.
    pub fn len(&self) -> u32 {
        self.codes.len()
    }

    /// The number of rows that belong to a document.
    pub fn live_count(&self) -> u32 {
        self.len() - self.removed_count
    }

    /// The number of documents that have a vector.
    pub fn document_count(&self) -> u32 {
        self.document_count
    }

    #[inline]
    pub fn vector(&self, row: RowId) -> &Vector {
        &self.vectors[row as usize]
    }

    #[inline]
    pub fn code(&self, row: RowId) -> &[u8] {
        self.codes.get(row)
    }

    /// The rows with their codes. Each code is fetched while the caller reads the one before.
    #[inline]
    pub fn codes(&self, rows: impl Iterator<Item = RowId>) -> impl Iterator<Item = (RowId, &[u8])> {
        one_ahead(rows.map(|row| (row, self.code(row))).inspect(|it| prefetch(it.1)))
    }

    /// Some rows with their vectors, which are fetched in the same way.
    #[inline]
    pub fn vectors(&self, rows: &[RowId]) -> impl Iterator<Item = (RowId, &Vector)> {
        let vectors = rows.iter().map(|&row| (row, self.vector(row)));
        // Each vector lies in other pages. Asking for both ends lets the translations of their
        // addresses overlap.
        for bytes in vectors.clone().map(|(_, vector)| vector.bytes()) {
            prefetch(&bytes[..1]);
            prefetch(&bytes[bytes.len() - 1..]);
        }
        one_ahead(vectors.inspect(|(_, vector)| prefetch(vector.bytes())))
    }

    pub fn options(&self) -> &VectorOptions {
        &self.options
    }

    /// The [`Vector::link_distance`] between two rows.
    #[inline]
    pub fn link_distance(&self, a: RowId, b: RowId) -> f64 {
        self.vector(a).link_distance(self.vector(b), &self.options)
    }

    /// The work of reading one code, in the units of a budget.
    pub fn code_work(&self) -> u64 {
        1 + self.options.dimensions as u64 / BYTES_PER_WORK
    }

    /// The further work of reading its vector.
    pub fn vector_work(&self) -> u64 {
        self.options.blob_len() as u64 / BYTES_PER_WORK
    }

    #[inline]
    pub fn document(&self, row: RowId) -> DocumentId {
        self.owners[row as usize].document
    }

    /// The rows of a document or of [`REMOVED`], the latest first.
    pub fn rows_of(&self, document: DocumentId) -> impl Iterator<Item = RowId> {
        let unless_end = |row: RowId| (row != END).then_some(row);
        let next = move |&row: &RowId| unless_end(self.owners[row as usize].next);
        std::iter::successors(unless_end(self.head(document)), next)
    }

    /// The latest row of a document or of [`REMOVED`].
    pub fn latest_row(&self, document: DocumentId) -> Option<RowId> {
        Some(self.head(document)).filter(|&row| row != END)
    }

    pub fn push(&mut self, document: DocumentId, vector: &Vector) {
        self.push_with_code(document, vector, &quantize(&self.options, vector));
    }

    pub fn push_with_code(&mut self, document: DocumentId, vector: &Vector, code: &[u8]) {
        self.codes.push().copy_from_slice(code);
        self.vector_bytes += vector.memory();
        self.vectors.push(vector.clone());
        self.owners.push(RowOwner { document, previous: END, next: END });
        self.attach(self.len() - 1, document);
    }

    /// Gives a row to another document, or to [`REMOVED`]. `vector` has the elements of its code.
    pub fn transfer(&mut self, row: RowId, document: DocumentId, vector: Vector) {
        self.set_vector(row, vector);
        self.detach(row);
        self.attach(row, document);
    }

    /// Replaces the vector of a row by one for which its code holds.
    pub fn set_vector(&mut self, row: RowId, vector: Vector) {
        self.vector_bytes = self.vector_bytes + vector.memory() - self.vector(row).memory();
        self.vectors[row as usize] = vector;
    }

    /// Overwrites the row `to` with the vector and the owner of the row `from`.
    pub fn copy(&mut self, from: RowId, to: RowId) {
        if from != to {
            self.codes.copy(from, to);
            self.transfer(to, self.document(from), self.vector(from).clone());
        }
    }

    /// Drops a row. The last row takes its place.
    pub fn swap_remove(&mut self, row: RowId) {
        let last = self.len() - 1;
        self.copy(last, row);
        self.detach(last);
        self.codes.pop();
        self.vector_bytes -= self.vectors.pop().map_or(0, |vector| vector.memory());
        self.owners.pop();
    }

    pub fn memory(&self) -> usize {
        (self.codes.memory() + self.vectors.memory() + self.vector_bytes)
            + (self.owners.memory() + self.heads.memory())
    }

    fn head(&self, document: DocumentId) -> RowId {
        if document == REMOVED {
            return self.removed_head;
        }
        self.heads.get(document as usize).copied().flatten().unwrap_or(END)
    }

    fn set_head(&mut self, document: DocumentId, row: RowId) {
        if document == REMOVED {
            self.removed_head = row;
            return;
        }
        let before = self.heads.entry(document as usize).replace(row).unwrap_or(END);
        self.document_count += u32::from(before == END);
        self.document_count -= u32::from(row == END);
    }

    fn attach(&mut self, row: RowId, document: DocumentId) {
        let next = self.head(document);
        if next != END {
            self.owners[next as usize].previous = row;
        }
        self.owners[row as usize] = RowOwner { document, previous: END, next };
        self.set_head(document, row);
        self.removed_count += u32::from(document == REMOVED);
    }

    fn detach(&mut self, row: RowId) {
        let RowOwner { document, previous, next } = self.owners[row as usize];
        if previous == END {
            self.set_head(document, next);
        } else {
            self.owners[previous as usize].next = next;
        }
        if next != END {
            self.owners[next as usize].previous = previous;
        }
        self.removed_count -= u32::from(document == REMOVED);
    }
}

/// Takes each item from `items` one step before it is returned.
#[inline]
fn one_ahead<T>(mut items: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
    // `successors` takes the next item before it returns the current one.
    std::iter::successors(items.next(), move |_| items.next())
}
