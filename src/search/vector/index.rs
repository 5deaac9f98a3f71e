//! The index of one VECTOR field.

use std::io;

use bytes::Bytes;
use nodesync_base::values::relocatable;
use roaring::RoaringBitmap;
use xxhash_rust::xxh3::xxh3_64;

use super::codes::{approximate, code_len, quantize};
use super::distance::Vector;
use super::graph::HnswGraph;
use super::neighbours::Neighbour;
use super::options::{Algorithm, VectorOptions};
use super::rows::RowId;
use super::search::VectorSearch;
use super::table::{REMOVED, VectorTable};
use crate::cache_file::{ItemReader, ItemWriter, MALFORMED, Section, require};
use crate::shared::{CompactBytes, DocumentId, SharedMap};
use crate::{Budget, Error};

/// The vectors of one field. A clone is cheap and shares all pages.
///
/// Under HNSW the graph holds the first rows of the table, and the others wait for
/// [`work`](VectorIndex::work). A search scans those, so it misses no vector for being new. FLAT
/// is the same without a graph.
///
/// Every [`Vector`] that it is given must have been made with the index's options.
#[derive(Clone)]
pub struct VectorIndex {
    table: VectorTable,
    graph: Option<HnswGraph>,
    /// The loaded nodes that no document has taken yet, by the hash of their vector and their row.
    /// So a node keeps its links also if its document has changed in another field, or its key.
    unclaimed: SharedMap<CompactBytes, RowId>,
}

relocatable!(struct VectorIndex { table, graph, unclaimed });

impl VectorIndex {
    /// An empty index.
    pub fn new(options: &VectorOptions) -> VectorIndex {
        let graph = match &options.algorithm {
            Algorithm::Flat => None,
            Algorithm::Hnsw(options) => Some(HnswGraph::new(options)),
        };
        VectorIndex { table: VectorTable::new(options), graph, unclaimed: SharedMap::default() }
    }

    /// The number of vectors.
    pub fn len(&self) -> usize {
        self.table.live_count() as usize
    }

    /// Whether the index has no vector.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes that the index has allocated.
    pub fn memory(&self) -> usize {
        self.table.memory()
            + self.unclaimed.memory()
            + self.graph.as_ref().map_or(0, |graph| graph.links().memory())
    }

    /// About the bytes that the links of the vectors outside its graph will take.
    pub fn unlinked_bytes(&self) -> usize {
        let unlinked = self.table.len().saturating_sub(self.linked()) as usize;
        self.graph.as_ref().map_or(0, |graph| unlinked * graph.links().node_bytes())
    }

    /// Adds a vector to a document, which may have others.
    pub fn insert(&mut self, document: DocumentId, vector: &Vector) {
        if let Some(row) = self.claim(vector) {
            return self.table.transfer(row, document, vector.clone());
        }
        match self.table.latest_row(REMOVED) {
            // A write to another field of a document removes its vector and adds it again. The
            // node keeps its links, which would take a thousand times longer to find anew.
            Some(row) if self.table.vector(row) == vector => {
                self.table.transfer(row, document, vector.clone());
            }
            _ => self.table.push(document, vector),
        }
    }

    /// Removes all vectors of a document, if it has any.
    pub fn remove(&mut self, document: DocumentId) {
        while let Some(row) = self.table.latest_row(document) {
            if row < self.linked() {
                // Searches pass through the node until `work` has repaired the graph around it.
                // Its record is no longer counted anywhere, so the node must not keep it.
                self.table.transfer(row, REMOVED, self.table.vector(row).unshared());
            } else {
                self.table.swap_remove(row);
            }
        }
    }

    /// Lets the vector of a hash share the record's copy, whose field `blob` returns. It would keep
    /// the old record otherwise. The vectors of a JSON document share nothing.
    pub fn follow_record(&mut self, document: DocumentId, blob: impl FnOnce() -> Bytes) {
        let row = self.table.latest_row(document);
        if let Some(row) = row.filter(|row| self.table.vector(*row).is_shared()) {
            self.table.set_vector(row, self.table.vector(row).with_elements(blob()));
        }
    }

    /// Whether the graph lacks a vector, or still holds a removed one.
    pub fn has_work(&self) -> bool {
        self.graph.is_some() && (self.linked() < self.table.len() || self.has_removed())
    }

    /// Whether the graph still holds a removed vector.
    pub fn has_removed(&self) -> bool {
        self.table.latest_row(REMOVED).is_some()
    }

    /// Links or unlinks one vector, if there is work.
    pub fn work(&mut self) {
        let Some(graph) = &mut self.graph else { return };
        // Removals come first: they free memory, and no new node links to a removed one.
        if let Some(row) = self.table.latest_row(REMOVED) {
            // The rows change their numbers.
            self.unclaimed = SharedMap::default();
            graph.unlink(&self.table, row);
            // The graph's last node fills the gap, and the table's last row fills that node's.
            let last_node = graph.links().len();
            self.table.copy(last_node, row);
            self.table.swap_remove(last_node);
        } else if graph.links().len() < self.table.len() {
            graph.link_next(&self.table);
        }
    }

    /// The `k` nearest documents that `filter` holds, and all that tie with the last of them,
    /// nearest first. There are fewer only if fewer match. `ef` replaces `EF_RUNTIME`.
    ///
    /// # Errors
    /// The budget has ended.
    pub fn nearest(
        &self,
        query: &Vector,
        k: usize,
        filter: Option<&RoaringBitmap>,
        ef: Option<usize>,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Neighbour>, Error> {
        self.search(query, filter).nearest(k, ef, budget)
    }

    /// The documents that `filter` holds and that are at most `radius` away, nearest first.
    /// `epsilon` replaces `EPSILON`.
    ///
    /// # Errors
    /// The budget has ended.
    pub fn within(
        &self,
        query: &Vector,
        radius: f64,
        filter: Option<&RoaringBitmap>,
        epsilon: Option<f64>,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Neighbour>, Error> {
        self.search(query, filter).within(radius, epsilon, budget)
    }

    fn search<'a>(
        &'a self,
        query: &'a Vector,
        filter: Option<&'a RoaringBitmap>,
    ) -> VectorSearch<'a> {
        VectorSearch {
            table: &self.table,
            graph: self.graph.as_ref(),
            query,
            code: quantize(self.table.options(), query),
            filter,
        }
    }

    /// The number of rows that the graph holds.
    pub fn linked(&self) -> u32 {
        self.graph.as_ref().map_or(0, |graph| graph.links().len())
    }
}

/// The graph in a file. A load adds the codes, then the vectors of the documents, then the links.
///
/// The only node of an unchanged document stays with it. Any other node counts as removed until an
/// equal vector claims it, which takes a hash and a search.
impl VectorIndex {
    pub(crate) fn save_codes(&self, at: usize, out: &mut ItemWriter<'_>) -> io::Result<()> {
        for row in 0..self.linked() {
            out.item(Section::Codes, at)?;
            let document = self.table.document(row);
            let is_only_row = self.table.rows_of(document).nth(1).is_none();
            out.number(if is_only_row { document } else { REMOVED }.into());
            out.hash(xxh3_64(self.table.vector(row).bytes()));
            out.bytes(self.table.code(row))?;
        }
        Ok(())
    }

    pub(crate) fn save_links(&self, at: usize, out: &mut ItemWriter<'_>) -> io::Result<()> {
        let Some(graph) = &self.graph else { return Ok(()) };
        for node in 0..self.linked() {
            out.item(Section::Links, at)?;
            graph.save_node(node, out);
        }
        Ok(())
    }

    pub(crate) fn load_code(
        &mut self,
        item: &mut ItemReader<'_>,
        is_kept: impl Fn(DocumentId) -> bool,
    ) -> Result<(), Error> {
        let (mut document, hash, code) = (item.small()?, item.hash()?, item.bytes()?);
        require(self.graph.is_some() && code.len() == code_len(self.table.options()))?;
        if !is_kept(document) {
            let row = self.table.len();
            let key = u128::from(hash) << 64 | u128::from(row);
            self.unclaimed.insert(key.to_be_bytes()[..].into(), row);
            document = REMOVED;
        }
        self.table.push_with_code(document, &Vector::default(), code);
        Ok(())
    }

    /// Adds all vectors of an unchanged document.
    pub(crate) fn load_vectors(&mut self, document: DocumentId, vectors: Vec<Vector>) {
        let mut own_row = self.table.latest_row(document);
        for vector in vectors {
            match own_row.take() {
                Some(row) => self.table.set_vector(row, vector),
                None => self.insert(document, &vector),
            }
        }
    }

    pub(crate) fn load_links(
        &mut self,
        item: &mut ItemReader<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let node = self.linked();
        require(node < self.table.len())?;
        // Its vector is gone, but searches pass through the node until `work` unlinks it.
        if self.table.document(node) == REMOVED {
            let vector = approximate(self.table.options(), self.table.code(node))?;
            budget.spend(vector.bytes().len() as u64)?;
            self.table.set_vector(node, vector);
        }
        self.graph.as_mut().ok_or(MALFORMED)?.load_node(item)
    }

    /// True if a load has given each row a vector, and each link both ends.
    pub(crate) fn is_whole(&self) -> bool {
        (0..self.table.len()).all(|row| !self.table.vector(row).bytes().is_empty())
            && self.graph.as_ref().is_none_or(HnswGraph::is_symmetric)
    }

    /// Takes the loaded node of a vector, if there is one.
    fn claim(&mut self, vector: &Vector) -> Option<RowId> {
        if self.unclaimed.is_empty() {
            return None;
        }
        let hash = xxh3_64(vector.bytes()).to_be_bytes();
        let (key, _) = self.unclaimed.ceiling(&hash[..].into())?;
        let key = key.starts_with(&hash).then(|| key.clone())?;
        self.unclaimed.remove(&key).filter(|row| self.table.document(*row) == REMOVED)
    }
}

#[cfg(test)]
impl VectorIndex {
    /// Panics unless every row is in its owner's list, and every link goes both ways.
    pub(super) fn check(&self) {
        for row in 0..self.table.len() {
            assert!(self.table.rows_of(self.table.document(row)).any(|listed| listed == row));
        }
        assert!(self.table.rows_of(REMOVED).all(|row| row < self.linked()));
        let Some(links) = self.graph.as_ref().map(HnswGraph::links) else { return };
        for node in 0..links.len() {
            for layer in 0..=links.level(node) {
                for &other in links.neighbours(node, layer) {
                    let back = links.neighbours(other, layer).iter().filter(|&&it| it == node);
                    assert!(other != node && other < links.len() && back.count() == 1);
                }
            }
        }
    }
}
