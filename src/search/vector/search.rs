//! One query's search: the choice between the graph and a scan, and the scans.

use roaring::RoaringBitmap;

use super::codes::distance_min;
use super::distance::Vector;
use super::graph::HnswGraph;
use super::neighbours::{Neighbour, Neighbours};
use super::rows::RowId;
use super::table::{REMOVED, VectorTable};
use super::walk::{Beam, Measure, Near};
use crate::shared::DocumentId;
use crate::{Budget, Error};

/// A distance in a walk through the graph takes about as long as this many in a scan.
const WALK_COST: usize = 2;

/// A walk by estimates needs a beam of this width, so that its results can check the estimates.
const ESTIMATED_WIDTH_MIN: usize = 8;

/// Shorter vectors are read as fast as their codes.
const ESTIMATED_DIMENSIONS_MIN: usize = 32;

/// The errors of the estimates in a beam may differ by this fraction of what its distances do.
const ERROR_PER_SPREAD_MAX: f64 = 0.25;

/// A search for one vector among the documents of a filter.
pub struct VectorSearch<'a> {
    pub table: &'a VectorTable,
    pub graph: Option<&'a HnswGraph>,
    pub query: &'a Vector,
    /// The code of the query.
    pub code: Vec<u8>,
    pub filter: Option<&'a RoaringBitmap>,
}

impl VectorSearch<'_> {
    pub fn nearest(
        &self,
        k: usize,
        ef: Option<usize>,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Neighbour>, Error> {
        if k == 0 {
            return Ok(Vec::new());
        }
        if let Some(graph) = self.graph {
            let mut width = ef.unwrap_or(graph.options().ef_runtime).max(k);
            loop {
                let mut hits = self.hits(k, f64::INFINITY);
                if !self.walk(graph, width, f64::NEG_INFINITY, &mut hits, budget)? {
                    break;
                }
                if hits.select(budget)?.len() >= k {
                    return self.complete(graph, hits, budget);
                }
                // The vectors of a few documents have filled the beam. It widens until it holds
                // enough documents, or until a scan is cheaper.
                width = width.saturating_mul(4);
            }
        }
        self.scan(self.hits(k, f64::INFINITY), budget)
    }

    pub fn within(
        &self,
        radius: f64,
        epsilon: Option<f64>,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Neighbour>, Error> {
        let mut hits = self.hits(usize::MAX, radius);
        if let Some(graph) = self.graph {
            let options = graph.options();
            // A path between two results may lead through nodes just outside of the radius. Under
            // IP the radius can be negative.
            let reach = radius.max(radius + radius.abs() * epsilon.unwrap_or(options.epsilon));
            if self.walk(graph, options.ef_runtime.max(1), reach, &mut hits, budget)? {
                return self.complete(graph, hits, budget);
            }
        }
        self.scan(hits, budget)
    }

    fn hits(&self, k: usize, radius: f64) -> Neighbours {
        Neighbours::new(k, radius, self.has_repeats())
    }

    /// Whether some document has several vectors.
    fn has_repeats(&self) -> bool {
        self.table.live_count() > self.table.document_count()
    }

    #[inline]
    fn admits(&self, document: DocumentId) -> bool {
        document != REMOVED && self.filter.is_none_or(|filter| filter.contains(document))
    }

    /// An estimate of the rows that pass the filter.
    fn admitted_rows(&self) -> usize {
        let rows = u64::from(self.table.live_count());
        let documents = u64::from(self.table.document_count()).max(1);
        self.filter.map_or(rows, |filter| filter.len().min(documents) * rows / documents) as usize
    }

    /// Offers the results of a walk through the graph. Returns false, and offers nothing, if an
    /// exact scan is cheaper.
    fn walk(
        &self,
        graph: &HnswGraph,
        width: usize,
        reach: f64,
        hits: &mut Neighbours,
        budget: &mut Budget<'_>,
    ) -> Result<bool, Error> {
        let admitted = self.admitted_rows();
        // A walk takes about M distances for each place in its beam. If only one node in n may
        // take a place, it takes n times as many.
        let nodes_per_result = self.table.len() as f64 / admitted as f64;
        let expected = width as f64 * graph.options().m as f64 * nodes_per_result;
        // The estimate fails if the filter's documents lie far from the query, or if a range is
        // wide. So the walk also stops once it has taken as long as the scan will.
        let distances_max = admitted / WALK_COST;
        // The rows that the graph lacks are scanned in full, whatever the filter.
        let unlinked = (self.table.len() - graph.links().len()) as usize;
        if graph.links().len() == 0 || unlinked >= admitted || expected > distances_max as f64 {
            return Ok(false);
        }
        // Finding a node's owner costs a cache miss.
        let admits_all = self.filter.is_none() && self.table.latest_row(REMOVED).is_none();
        let admits = &|node| admits_all || self.admits(self.table.document(node));
        let beam = Beam { width, reach, ties_max: usize::MAX, distances_max, admits };
        let search = |measure, beam: &Beam<'_>, budget: &mut Budget<'_>| {
            graph.search(self.table, self.query, &self.code, measure, beam, budget)
        };
        let mut found = None;
        // The estimates of a range would need a margin, and those of a narrow beam have no check.
        if reach == f64::NEG_INFINITY
            && width >= ESTIMATED_WIDTH_MIN
            && self.table.options().dimensions >= ESTIMATED_DIMENSIONS_MIN
        {
            // Vectors with one code all tie, and the walk would visit them all.
            let distances_max = distances_max.min(8 * expected as usize);
            let estimated = search(Measure::Estimate, &Beam { distances_max, ..beam }, budget)?;
            found = estimated.map(|it| self.rescore(it, width, budget)).transpose()?.flatten();
        }
        if found.is_none() {
            found = search(Measure::Distance, &beam, budget)?;
        }
        let Some(found) = found else { return Ok(false) };
        for near in found {
            if hits.wants(near.distance) {
                let document = self.table.document(near.node);
                hits.offer(Neighbour { document, distance: near.distance }, budget)?;
            }
        }
        Ok(true)
    }

    /// The best `width` nodes of a walk by estimates, with their true distances. `None` if the
    /// errors of the estimates are so large that they may have misled the walk.
    fn rescore(
        &self,
        mut found: Vec<Near>,
        width: usize,
        budget: &mut Budget<'_>,
    ) -> Result<Option<Vec<Near>>, Error> {
        if found.len() > width {
            let last = found.select_nth_unstable(width - 1).1.distance;
            found.retain(|near| near.distance <= last);
        }
        budget.spend(found.len() as u64 * self.table.vector_work())?;
        let rows: Vec<RowId> = budget.collect(found.iter().map(|near| near.node))?;
        let mut errors = budget.list(rows.len())?;
        for (near, (_, vector)) in found.iter_mut().zip(self.table.vectors(&rows)) {
            let distance = self.query.distance(vector, self.table.options());
            errors.push(distance - near.distance);
            near.distance = distance;
        }
        // An error that all estimates share changes no order.
        let allowed = ERROR_PER_SPREAD_MAX * spread(found.iter().map(|near| near.distance));
        Ok((spread(errors.into_iter()) <= allowed).then_some(found))
    }

    /// Adds to the results of a walk the vectors that the walk could not see.
    fn complete(
        &self,
        graph: &HnswGraph,
        mut hits: Neighbours,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Neighbour>, Error> {
        self.scan_rows(graph.links().len()..self.table.len(), &mut hits, budget)?;
        if self.has_repeats() {
            // The walk may have missed a document's nearest vector. Only recall is approximate:
            // the distance of a document must be the same at every node.
            let selected = hits.select(budget)?;
            for hit in budget.collect(selected.iter().copied())? {
                self.scan_rows(self.table.rows_of(hit.document), &mut hits, budget)?;
            }
        }
        hits.finish(budget)
    }

    fn scan(&self, mut hits: Neighbours, budget: &mut Budget<'_>) -> Result<Vec<Neighbour>, Error> {
        match self.filter {
            // Jumping to a row takes longer than reading the next, so it pays only if many rows
            // are left out.
            Some(filter) if filter.len() < u64::from(self.table.document_count() / 4 * 3) => {
                budget.spend(filter.len())?;
                let rows = filter.iter().flat_map(|document| self.table.rows_of(document));
                self.scan_rows(rows, &mut hits, budget)?;
            }
            _ => self.scan_rows(0..self.table.len(), &mut hits, budget)?,
        }
        hits.finish(budget)
    }

    fn scan_rows(
        &self,
        rows: impl Iterator<Item = RowId>,
        hits: &mut Neighbours,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let (options, work) = (self.table.options(), self.table.code_work());
        for (row, code) in self.table.codes(rows) {
            budget.spend(work)?;
            // Few codes are near enough, so the owner and the filter are asked after them.
            if hits.wants(distance_min(options, &self.code, code)) {
                let document = self.table.document(row);
                if self.admits(document) {
                    budget.spend(self.table.vector_work())?;
                    let distance = self.query.distance(self.table.vector(row), options);
                    hits.offer(Neighbour { document, distance }, budget)?;
                }
            }
        }
        Ok(())
    }
}

/// The difference between the largest and the least of the finite numbers.
fn spread(numbers: impl Iterator<Item = f64>) -> f64 {
    let widen = |(least, largest): (f64, f64), number| (least.min(number), largest.max(number));
    let finite = numbers.filter(|number| number.is_finite());
    let (least, largest) = finite.fold((f64::INFINITY, f64::NEG_INFINITY), widen);
    (largest - least).max(0.0)
}
