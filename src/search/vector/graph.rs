//! An HNSW graph: how nodes enter and leave it.
//!
//! It follows Malkov and Yashunin, "Efficient and robust approximate nearest neighbor search using
//! Hierarchical Navigable Small World graphs", with one change: every link goes both ways. So a
//! node knows all nodes that lead to it, and they are few. It can leave the graph or change its
//! number in a bounded step, and no tombstone or gap remains.

use nodesync_base::rng::{Rng, mix};
use nodesync_base::values::relocatable;

use super::distance::Vector;
use super::layer::Layer;
use super::links::Adjacency;
use super::options::HnswOptions;
use super::rows::RowId;
use super::table::VectorTable;
use super::walk::{Beam, GraphWalk, Measure, Near};
use crate::cache_file::{ItemReader, ItemWriter, MALFORMED, require};
use crate::{Budget, Error};

/// No graph of 2^32 nodes needs more layers.
const LEVEL_MAX: usize = 32;

/// The graph over the first rows of a table.
#[derive(Clone)]
pub struct HnswGraph {
    options: HnswOptions,
    links: Adjacency,
    /// The node at which searches start. It is in the highest layer.
    entry: RowId,
    rng: Rng,
    /// The sum of the hashes of the links that a load has seen at only one end.
    unpaired_links: u64,
}

relocatable!(struct HnswGraph { links });

impl HnswGraph {
    pub fn new(options: &HnswOptions) -> HnswGraph {
        // With an M of 1 every node would be in every layer, and a layer could hold only pairs.
        let m = options.m.max(2);
        // A narrower search could find nothing but full nodes.
        let ef_construction = options.ef_construction.max(2 * m);
        let options = HnswOptions { m, ef_construction, ..*options };
        HnswGraph {
            options,
            links: Adjacency::new(m),
            entry: 0,
            rng: Rng::new(0),
            unpaired_links: 0,
        }
    }

    pub fn options(&self) -> &HnswOptions {
        &self.options
    }

    pub fn links(&self) -> &Adjacency {
        &self.links
    }

    /// Runs [`GraphWalk::search`] in the lowest layer. The graph must have a node.
    pub fn search(
        &self,
        table: &VectorTable,
        query: &Vector,
        code: &[u8],
        measure: Measure,
        beam: &Beam<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<Option<Vec<Near>>, Error> {
        let walk = GraphWalk { table, links: &self.links, query, code, measure };
        walk.search(walk.descend(self.entry, 0, budget)?, 0, beam, budget)
    }

    /// Adds the first row that the graph lacks: algorithm 1 of the paper.
    pub fn link_next(&mut self, table: &VectorTable) {
        let node = self.links.len();
        let level =
            (0..LEVEL_MAX).take_while(|_| self.rng.chance(1, self.options.m as u64)).count();
        if node == 0 {
            self.links.push(level);
            self.entry = node;
            return;
        }
        // An unlimited budget never fails.
        let layers = self.candidates(table, node, level).unwrap_or_default();
        if let Some(twin) = layers.first().and_then(|lowest| self.twin(table, node, lowest)) {
            // A copy of a vector opens no new path, and many copies would crowd out the links of
            // their neighbours. So it only hangs on another copy.
            self.links.push(0);
            self.links.connect(node, twin, 0);
            return;
        }
        self.links.push(level);
        for (layer, candidates) in layers.iter().enumerate() {
            Layer { table, links: &mut self.links, layer }.link(node, candidates);
        }
        if level > self.links.level(self.entry) {
            self.entry = node;
        }
    }

    /// Takes a node out, and repairs the paths that led through it. The last node takes its number.
    pub fn unlink(&mut self, table: &VectorTable, node: RowId) {
        let level = self.links.level(node);
        if self.entry == node {
            // A neighbour takes over, from the highest layer in which the node has one.
            let mut layers = (0..=level).rev().map(|layer| self.links.neighbours(node, layer));
            self.entry = layers.find_map(|neighbours| neighbours.first().copied()).unwrap_or(0);
        }
        for layer in 0..=level {
            Layer { table, links: &mut self.links, layer }.unlink(node);
        }
        self.links.swap_remove(node);
        if self.entry == self.links.len() {
            self.entry = node;
        }
    }

    /// Writes a node. The file has each link at both ends: otherwise a load would visit the other
    /// end, which is a cache miss.
    pub fn save_node(&self, node: RowId, out: &mut ItemWriter<'_>) {
        out.number((node == self.entry).into());
        out.number(self.links.level(node) as u64);
        for layer in 0..=self.links.level(node) {
            let neighbours = self.links.neighbours(node, layer);
            out.number(neighbours.len() as u64);
            neighbours.iter().for_each(|other| out.number((*other).into()));
        }
    }

    /// Adds the next node as [`HnswGraph::save_node`] has written it.
    pub fn load_node(&mut self, item: &mut ItemReader<'_>) -> Result<(), Error> {
        let (node, links) = (self.links.len(), &mut self.links);
        let (is_entry, level) = (item.small()? == 1, item.small()? as usize);
        require(level <= LEVEL_MAX)?;
        links.push(level);
        for layer in 0..=level {
            let seed = mix(1 + layer as u64);
            let hash = |from: RowId, to: RowId| mix(seed ^ (u64::from(from) << 32 | u64::from(to)));
            for other in links.resize(node, layer, item.small()?).ok_or(MALFORMED)? {
                *other = item.small()?;
                require(*other != node)?;
                // The other end adds the opposite.
                let difference = hash(node, *other).wrapping_sub(hash(*other, node));
                self.unpaired_links = self.unpaired_links.wrapping_add(difference);
            }
        }
        if is_entry {
            self.entry = node;
        }
        // Otherwise the new nodes would get the same levels after each start.
        self.rng = Rng::new(node.into());
        Ok(())
    }

    /// True if each loaded link goes both ways, and so leads to a node of its layer.
    pub fn is_symmetric(&self) -> bool {
        self.unpaired_links == 0
    }

    /// The nodes near a row, nearest first, in each layer from the lowest up to `level`.
    fn candidates(
        &self,
        table: &VectorTable,
        row: RowId,
        level: usize,
    ) -> Result<Vec<Vec<Near>>, Error> {
        let width = self.options.ef_construction;
        let beam = Beam {
            width,
            reach: f64::NEG_INFINITY,
            ties_max: width,
            distances_max: usize::MAX,
            admits: &|_| true,
        };
        let (query, code) = (table.vector(row), table.code(row));
        let walk = GraphWalk { table, links: &self.links, query, code, measure: Measure::Link };
        let budget = &mut Budget::unlimited();
        let mut start = walk.descend(self.entry, level, budget)?;
        let mut layers = Vec::new();
        for layer in (0..=level.min(self.links.level(self.entry))).rev() {
            let mut found = walk.search(start, layer, &beam, budget)?.unwrap_or_default();
            // The paper keeps only the `width` nearest. The others mark the way that the search
            // came, and offer the links out of a cluster with more nodes than that.
            found.sort_unstable();
            start = found.first().copied().unwrap_or(start);
            layers.insert(0, found);
        }
        Ok(layers)
    }

    /// The candidate with the fewest links among those that have the same vector as `node`.
    fn twin(&self, table: &VectorTable, node: RowId, candidates: &[Near]) -> Option<RowId> {
        let vector = table.vector(node);
        // Zero, unless the vector has no norm or holds NaN.
        let to_itself = table.link_distance(node, node);
        let equally_near =
            candidates.iter().filter(|it| it.distance == to_itself).map(|it| it.node);
        equally_near
            .filter(|&other| table.vector(other) == vector && !self.links.is_full(other, 0))
            .min_by_key(|&other| self.links.degree(other, 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_notices_a_link_without_its_other_end() {
        // An item is the mark of the entry, the level, and a counted list for each layer.
        let first = [1, 0, 1, 1];
        for (second, is_symmetric) in [
            (&[0, 0, 1, 0][..], true),
            (&[0, 0, 0], false),
            (&[0, 0, 2, 0, 0], false),
            (&[0, 0, 2, 0, 7], false),
            (&[0, 1, 0, 1, 0], false),
        ] {
            let mut graph = HnswGraph::new(&HnswOptions::default());
            graph.load_node(&mut ItemReader(&first)).unwrap();
            graph.load_node(&mut ItemReader(second)).unwrap();
            assert_eq!(graph.is_symmetric(), is_symmetric, "{second:?}");
        }
    }
}
