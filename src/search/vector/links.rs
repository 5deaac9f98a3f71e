//! The links of an HNSW graph, layer by layer. Every link goes both ways.

use std::sync::Arc;

use nodesync_base::values::relocatable;

use super::kernels::prefetch;
use super::rows::{ARC_HEADER, RowId, Rows};
use crate::shared::SharedVec;

/// A new node changes the lists of many others, so these pages are small.
const PAGE_BYTES: usize = 4096;

/// The neighbours of each node. A list is its length, followed by space for the most neighbours.
#[derive(Clone)]
pub struct Adjacency {
    m: usize,
    lowest: Rows<RowId>,
    /// The lists of the upper layers, one after another. Only one node in `m` has any.
    upper: SharedVec<Option<Arc<[RowId]>>>,
    upper_bytes: usize,
}

relocatable!(struct Adjacency { lowest, upper });

impl Adjacency {
    pub fn new(m: usize) -> Adjacency {
        let lowest = Rows::new(1 + 2 * m, PAGE_BYTES);
        Adjacency { m, lowest, upper: SharedVec::default(), upper_bytes: 0 }
    }

    /// The most links of a node in an upper layer.
    pub fn m(&self) -> usize {
        self.m
    }

    /// The memory of a node that is only in the lowest layer.
    pub fn node_bytes(&self) -> usize {
        (1 + 2 * self.m) * size_of::<RowId>() + size_of::<Option<Arc<[RowId]>>>()
    }

    /// The number of nodes.
    pub fn len(&self) -> u32 {
        self.lowest.len()
    }

    /// The highest layer of a node.
    pub fn level(&self, node: RowId) -> usize {
        self.upper[node as usize].as_ref().map_or(0, |lists| lists.len() / (1 + self.m))
    }

    #[inline]
    pub fn neighbours(&self, node: RowId, layer: usize) -> &[RowId] {
        let list = self.list(node, layer);
        &list[1..][..list[0] as usize]
    }

    /// Asks for a node's list in the lowest layer. The upper layers are small enough for the cache.
    #[inline]
    pub fn prefetch(&self, node: RowId) {
        prefetch(self.lowest.get(node));
    }

    pub fn degree(&self, node: RowId, layer: usize) -> usize {
        self.neighbours(node, layer).len()
    }

    pub fn is_full(&self, node: RowId, layer: usize) -> bool {
        self.degree(node, layer) == self.degree_max(layer)
    }

    fn degree_max(&self, layer: usize) -> usize {
        if layer == 0 { 2 * self.m } else { self.m }
    }

    pub fn are_linked(&self, a: RowId, b: RowId, layer: usize) -> bool {
        self.neighbours(a, layer).contains(&b)
    }

    /// Links two nodes that are neither full nor linked.
    pub fn connect(&mut self, a: RowId, b: RowId, layer: usize) {
        for (from, to) in [(a, b), (b, a)] {
            let list = self.list_mut(from, layer);
            list[0] += 1;
            list[list[0] as usize] = to;
        }
    }

    pub fn disconnect(&mut self, a: RowId, b: RowId, layer: usize) {
        for (from, to) in [(a, b), (b, a)] {
            if let Some(at) = self.neighbours(from, layer).iter().position(|&it| it == to) {
                let list = self.list_mut(from, layer);
                list[1 + at] = list[list[0] as usize];
                list[0] -= 1;
            }
        }
    }

    /// Adds a node without links.
    pub fn push(&mut self, level: usize) {
        self.lowest.push()[0] = 0;
        self.upper.push((level > 0).then(|| vec![0; level * (1 + self.m)].into()));
        self.upper_bytes += self.upper_bytes_of(self.len() - 1);
    }

    /// Gives a node `len` links, which the caller fills in and adds at their other ends too. `None`
    /// if the layer allows fewer.
    pub fn resize(&mut self, node: RowId, layer: usize, len: u32) -> Option<&mut [RowId]> {
        if len as usize > self.degree_max(layer) {
            return None;
        }
        let list = self.list_mut(node, layer);
        list[0] = len;
        Some(&mut list[1..][..len as usize])
    }

    /// Drops a node that has no links. The last node takes its number.
    pub fn swap_remove(&mut self, node: RowId) {
        self.upper_bytes -= self.upper_bytes_of(node);
        let last = self.len() - 1;
        for layer in 0..=self.level(last) {
            for neighbour in self.neighbours(last, layer).to_vec() {
                let list = &mut self.list_mut(neighbour, layer)[1..];
                if let Some(link) = list.iter_mut().find(|link| **link == last) {
                    *link = node;
                }
            }
        }
        self.lowest.copy(last, node);
        self.lowest.pop();
        self.upper[node as usize] = self.upper[last as usize].clone();
        self.upper.pop();
    }

    pub fn memory(&self) -> usize {
        self.lowest.memory() + self.upper.memory() + self.upper_bytes
    }

    fn upper_bytes_of(&self, node: RowId) -> usize {
        self.upper[node as usize].as_deref().map_or(0, |lists| ARC_HEADER + size_of_val(lists))
    }

    /// The lists of a node from this layer on.
    #[inline]
    fn list(&self, node: RowId, layer: usize) -> &[RowId] {
        if layer == 0 {
            return self.lowest.get(node);
        }
        &self.upper[node as usize].as_deref().unwrap_or_default()[(layer - 1) * (1 + self.m)..]
    }

    fn list_mut(&mut self, node: RowId, layer: usize) -> &mut [RowId] {
        if layer == 0 {
            return self.lowest.get_mut(node);
        }
        let lists = self.upper[node as usize].as_mut().map(Arc::make_mut);
        &mut lists.unwrap_or_default()[(layer - 1) * (1 + self.m)..]
    }
}
