//! The search in an HNSW graph, for a query and for a new node's neighbours.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use super::codes::{distance_min, estimate, link_distance_min};
use super::distance::Vector;
use super::kernels::prefetch;
use super::links::Adjacency;
use super::rows::RowId;
use super::table::VectorTable;
use crate::{Budget, Error};

/// A node and its distance from some vector. Among equally near nodes the latest comes first.
#[derive(Clone, Copy, PartialEq)]
pub struct Near {
    pub distance: f64,
    pub node: RowId,
}

impl Eq for Near {}

impl Ord for Near {
    #[inline]
    fn cmp(&self, other: &Near) -> Ordering {
        self.distance.total_cmp(&other.distance).then(other.node.cmp(&self.node))
    }
}

impl PartialOrd for Near {
    #[inline]
    fn partial_cmp(&self, other: &Near) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The extent of a search in one layer.
pub struct Beam<'a> {
    /// The search ends when no open node is nearer than this many results: the paper's `ef`.
    pub width: usize,
    /// The search also follows every node within this distance.
    pub reach: f64,
    /// This many nodes may be as near as their predecessor without a place in the beam.
    pub ties_max: usize,
    /// The search gives up after this many distances.
    pub distances_max: usize,
    /// Whether a node may be a result. The search passes through the others.
    pub admits: &'a dyn Fn(RowId) -> bool,
}

/// The distance that a walk follows.
#[derive(Clone, Copy)]
pub enum Measure {
    /// The [`estimate`] of the codes, for the first try of a query.
    Estimate,
    /// [`Vector::distance`], for a query.
    Distance,
    /// [`Vector::link_distance`], for a new node.
    Link,
}

/// A search for one vector.
pub struct GraphWalk<'a> {
    pub table: &'a VectorTable,
    pub links: &'a Adjacency,
    pub query: &'a Vector,
    /// The code of the query.
    pub code: &'a [u8],
    pub measure: Measure,
}

impl GraphWalk<'_> {
    /// Goes greedily through the layers above `layer`. Returns the start for a search in `layer`.
    pub fn descend(
        &self,
        entry: RowId,
        layer: usize,
        budget: &mut Budget<'_>,
    ) -> Result<Near, Error> {
        let mut best = Near { distance: f64::INFINITY, node: entry };
        self.measure(&mut vec![entry], f64::INFINITY, budget, |near| best = near)?;
        for upper in (layer + 1..=self.links.level(entry)).rev() {
            loop {
                let mut neighbours = self.links.neighbours(best.node, upper).to_vec();
                let before = best;
                self.measure(&mut neighbours, before.distance, budget, |near| {
                    if near.distance < best.distance {
                        best = near;
                    }
                })?;
                if best == before {
                    break;
                }
            }
        }
        Ok(best)
    }

    /// Algorithm 2 of the paper. Returns, in no order, every admitted node that was ever in the
    /// beam or within reach, or `None` if the search gave up.
    pub fn search(
        &self,
        start: Near,
        layer: usize,
        beam: &Beam<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<Option<Vec<Near>>, Error> {
        let words = (self.links.len() as usize).div_ceil(64);
        let mut visited = budget.list(words)?;
        visited.resize(words, 0_u64);
        let mut visit = |node: RowId| {
            let (word, bit) = (&mut visited[node as usize / 64], 1 << (node % 64));
            std::mem::replace(word, *word | bit) & bit == 0
        };
        let mut frontier = Frontier::new(beam);
        visit(start.node);
        frontier.consider(start, None);
        let (mut fresh, mut distances) = (Vec::new(), 0);
        while let Some(current) = frontier.next_open() {
            // The next node is the best open one, or a neighbour that turns out better.
            if let Some(Reverse(next)) = frontier.open.peek() {
                self.links.prefetch(next.node);
            }
            let neighbours = self.links.neighbours(current.node, layer);
            fresh.clear();
            fresh.extend(neighbours.iter().filter(|&&node| visit(node)));
            distances += fresh.len();
            if distances > beam.distances_max {
                return Ok(None);
            }
            budget.spend(1)?;
            frontier.reserve(fresh.len(), budget)?;
            self.measure(&mut fresh, frontier.limit(), budget, |near| {
                frontier.consider(near, Some(current.distance));
                if frontier.open.peek() == Some(&Reverse(near)) {
                    self.links.prefetch(near.node);
                }
            })?;
        }
        budget.hold(frontier.found.len() * size_of::<Near>())?;
        Ok(Some(frontier.found))
    }

    /// Hands the nodes to `take` with their distances. It may leave out those beyond `limit`. A
    /// walk mostly waits for memory here.
    #[inline]
    fn measure(
        &self,
        nodes: &mut Vec<RowId>,
        limit: f64,
        budget: &mut Budget<'_>,
        mut take: impl FnMut(Near),
    ) -> Result<(), Error> {
        let (table, options) = (self.table, self.table.options());
        budget.spend(nodes.len() as u64 * table.code_work())?;
        nodes.iter().for_each(|&node| prefetch(table.code(node)));
        nodes.retain(|&node| match self.measure {
            Measure::Estimate => {
                let estimate = estimate(options, self.code, table.code(node));
                estimate.inspect(|&distance| take(Near { distance, node })).is_none()
            }
            Measure::Distance => distance_min(options, self.code, table.code(node)) <= limit,
            Measure::Link => link_distance_min(options, self.code, table.code(node)) <= limit,
        });
        budget.spend(nodes.len() as u64 * table.vector_work())?;
        for (node, vector) in table.vectors(nodes) {
            let distance = match self.measure {
                Measure::Estimate | Measure::Distance => self.query.distance(vector, options),
                Measure::Link => self.query.link_distance(vector, options),
            };
            take(Near { distance, node });
        }
        Ok(())
    }
}

/// The state of a search in one layer.
struct Frontier<'a> {
    beam: &'a Beam<'a>,
    /// The nodes whose neighbours are still to be seen.
    open: BinaryHeap<Reverse<Near>>,
    /// The nearest results, at most as many as the beam is wide.
    best: BinaryHeap<Near>,
    found: Vec<Near>,
    ties_left: usize,
}

impl<'a> Frontier<'a> {
    fn new(beam: &'a Beam<'a>) -> Frontier<'a> {
        let (open, best) = (BinaryHeap::new(), BinaryHeap::new());
        Frontier { beam, open, best, found: Vec::new(), ties_left: beam.ties_max }
    }

    /// The distance of the farthest result, once the beam is full.
    #[inline]
    fn bound(&self) -> Option<f64> {
        self.best.peek().filter(|_| self.best.len() == self.beam.width).map(|it| it.distance)
    }

    /// The search has no use for a node beyond this distance.
    #[inline]
    fn limit(&self) -> f64 {
        self.bound().map_or(f64::INFINITY, |bound| bound.max(self.beam.reach))
    }

    #[inline]
    fn next_open(&mut self) -> Option<Near> {
        let Reverse(next) = self.open.pop()?;
        (next.distance <= self.limit()).then_some(next)
    }

    /// Allocates for this many more nodes: a wide beam makes the lists long.
    #[inline]
    fn reserve(&mut self, nodes: usize, budget: &mut Budget<'_>) -> Result<(), Error> {
        if self.open.try_reserve(nodes).is_err() || self.best.try_reserve(nodes).is_err() {
            budget.refuse_block()?;
        }
        budget.allocate(&mut self.found, nodes)
    }

    /// Takes a node that was reached from one at the distance `predecessor`.
    #[inline]
    fn consider(&mut self, near: Near, predecessor: Option<f64>) {
        let improves = self.bound().is_none_or(|bound| near.distance < bound);
        // Copies of one vector would fill the beam and end the search among themselves. They pass
        // without a place in it, which also finds all of them if they tie for the last result.
        let is_tie = predecessor == Some(near.distance) && self.ties_left > 0;
        if !(improves || is_tie || near.distance <= self.beam.reach) {
            return;
        }
        self.ties_left -= usize::from(is_tie);
        self.open.push(Reverse(near));
        if (self.beam.admits)(near.node) {
            self.found.push(near);
            if improves && !is_tie {
                if self.best.len() == self.beam.width {
                    self.best.pop();
                }
                self.best.push(near);
            }
        }
    }
}
