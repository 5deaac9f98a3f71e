//! The choice of links in one layer of an HNSW graph.

use super::links::Adjacency;
use super::rows::RowId;
use super::table::VectorTable;
use super::walk::Near;

/// The links of a full node that are checked for a detour.
const DETOUR_CHECKS_MAX: usize = 8;

/// One layer of a graph while its links change.
pub struct Layer<'a> {
    pub table: &'a VectorTable,
    pub links: &'a mut Adjacency,
    pub layer: usize,
}

impl Layer<'_> {
    /// Links a new node to some of the candidates, which are sorted.
    pub fn link(&mut self, node: RowId, candidates: &[Near]) {
        // Algorithm 4: skip a candidate that is nearer to a chosen neighbour than to the node. The
        // links then point in all directions, also out of the node's cluster.
        for &candidate in candidates {
            let chosen = self.links.neighbours(node, self.layer);
            if chosen.len() == self.links.m() {
                break;
            }
            if !self.has_detour(chosen.iter().copied(), candidate) {
                self.try_connect(node, candidate);
            }
        }
        // Its `keepPrunedConnections`, up to the fewest links that keep a node easy to reach.
        for &candidate in candidates {
            if self.has_spare_link(node) {
                break;
            }
            if !self.links.are_linked(node, candidate.node, self.layer) {
                self.try_connect(node, candidate);
            }
        }
    }

    /// Cuts a node's links, and links its neighbours among each other instead.
    pub fn unlink(&mut self, node: RowId) {
        let orphans = self.links.neighbours(node, self.layer).to_vec();
        for &orphan in &orphans {
            self.links.disconnect(node, orphan, self.layer);
        }
        // Orphans with the same label are connected without the node.
        let mut labels: Vec<usize> = (0..orphans.len()).collect();
        let mut pairs = Vec::new();
        for (a, &first) in orphans.iter().enumerate() {
            for (b, &second) in orphans[..a].iter().enumerate() {
                if self.links.are_linked(first, second, self.layer) {
                    join(&mut labels, a, b);
                } else {
                    pairs.push((self.table.link_distance(first, second), a, b));
                }
            }
        }
        pairs.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
        let mut lacks_link = vec![true; orphans.len()];
        for (_, a, b) in pairs {
            let (first, second) = (orphans[a], orphans[b]);
            // Without these links the graph would thin out as nodes leave.
            let replaces_lost_links = lacks_link[a] && lacks_link[b];
            // Without these it would fall apart, as the node may have been the only bridge.
            let restores_path = labels[a] != labels[b];
            let has_free_link = |orphan| !self.links.is_full(orphan, self.layer);
            if (replaces_lost_links || restores_path)
                && has_free_link(first)
                && has_free_link(second)
            {
                self.links.connect(first, second, self.layer);
                (lacks_link[a], lacks_link[b]) = (false, false);
                join(&mut labels, a, b);
            }
        }
    }

    /// Whether one of the nodes `via` is nearer to the target than the target's distance says.
    fn has_detour(&self, mut via: impl Iterator<Item = RowId>, target: Near) -> bool {
        via.any(|node| self.table.link_distance(target.node, node) < target.distance)
    }

    fn has_spare_link(&self, node: RowId) -> bool {
        self.links.degree(node, self.layer) > (self.links.m() / 4).max(1)
    }

    /// Links a node that is not full to another one. If that is full, it gives up its least useful
    /// link, or refuses.
    fn try_connect(&mut self, node: RowId, other: Near) {
        if self.links.is_full(other.node, self.layer) {
            match self.least_useful(other.node, Near { node, ..other }) {
                Some(loser) if loser != node => {
                    self.links.disconnect(other.node, loser, self.layer);
                }
                _ => return,
            }
        }
        self.links.connect(node, other.node, self.layer);
    }

    /// The node that `full` misses least, among its neighbours and an applicant.
    fn least_useful(&self, full: RowId, applicant: Near) -> Option<RowId> {
        let near = |&node: &RowId| Near { distance: self.table.link_distance(full, node), node };
        let mut all: Vec<Near> = self.links.neighbours(full, self.layer).iter().map(near).collect();
        all.push(applicant);
        all.sort_unstable();
        // The other end loses the link too, and must not be cut off.
        let mut spare = (0..all.len()).rev().filter(|&at| self.has_spare_link(all[at].node));
        // A far link may be the only one out of a cluster, so one with a detour goes first. Only
        // the farthest links are checked for that: each check takes many distances.
        let redundant = |&at: &usize| self.has_detour(all[..at].iter().map(|it| it.node), all[at]);
        let at = spare.clone().take(DETOUR_CHECKS_MAX).find(redundant).or_else(|| spare.next())?;
        Some(all[at].node)
    }
}

/// Gives all items with the label of `b` the label of `a`.
fn join(labels: &mut [usize], a: usize, b: usize) {
    let (kept, replaced) = (labels[a], labels[b]);
    if kept != replaced {
        labels.iter_mut().filter(|label| **label == replaced).for_each(|label| *label = kept);
    }
}
