//! The index against a naive scan of the same vectors.

use std::collections::BTreeMap;

use nodesync_base::rng::Rng;
use roaring::RoaringBitmap;

use super::*;
use crate::Budget;
use crate::shared::DocumentId;

const K: usize = 10;

fn hnsw(m: usize, ef_construction: usize) -> Algorithm {
    Algorithm::Hnsw(HnswOptions { m, ef_construction, ..HnswOptions::default() })
}

/// An index, and the vectors that it should hold.
#[derive(Clone)]
struct Model {
    options: VectorOptions,
    index: VectorIndex,
    documents: BTreeMap<DocumentId, Vec<Vector>>,
    rng: Rng,
    /// It is added to each element of a new vector.
    offset: f64,
}

impl Model {
    fn new(options: VectorOptions) -> Model {
        let index = VectorIndex::new(&options);
        Model { options, index, documents: BTreeMap::new(), rng: Rng::new(7), offset: 0.0 }
    }

    /// A finished graph over documents with one vector each.
    fn graph(metric: Metric, count: u32) -> Model {
        let (algorithm, element_type) = (hnsw(6, 24), ElementType::Float32);
        let mut model =
            Model::new(VectorOptions { algorithm, element_type, dimensions: 6, metric });
        (0..count).for_each(|document| model.replace(document));
        model.finish_work();
        model
    }

    /// A vector in one of 16 clusters that do not touch.
    fn draw(&mut self) -> Vector {
        let mut centre = Rng::new(self.rng.below(16));
        let shift = if self.options.element_type == ElementType::Uint8 { 0.0 } else { 120.0 };
        let numbers: Vec<f64> = (0..self.options.dimensions)
            .map(|_| (centre.below(200) + self.rng.below(40)) as f64 - shift + self.offset)
            .collect();
        Vector::from_numbers(&self.options, &numbers).unwrap()
    }

    fn add(&mut self, document: DocumentId, vector: Vector) {
        self.index.insert(document, &vector);
        self.documents.entry(document).or_default().push(vector);
    }

    fn remove(&mut self, document: DocumentId) {
        self.index.remove(document);
        self.documents.remove(&document);
    }

    fn replace(&mut self, document: DocumentId) {
        self.remove(document);
        let vector = self.draw();
        self.add(document, vector);
    }

    fn finish_work(&mut self) {
        while self.index.has_work() {
            self.index.work();
        }
        self.index.check();
    }

    /// Every document of the filter, nearest first.
    fn naive(&self, query: &Vector, filter: Option<&RoaringBitmap>) -> Vec<Neighbour> {
        let admitted = self.documents.iter().filter(|it| filter.is_none_or(|f| f.contains(*it.0)));
        let hits = admitted.map(|(&document, vectors)| {
            let distances = vectors.iter().map(|vector| query.distance(vector, &self.options));
            Neighbour { document, distance: distances.min_by(f64::total_cmp).unwrap() }
        });
        sorted(hits.collect())
    }

    fn nearest(&self, query: &Vector, k: usize, filter: Option<&RoaringBitmap>) -> Vec<Neighbour> {
        sorted(self.index.nearest(query, k, filter, None, &mut Budget::unlimited()).unwrap())
    }

    fn within(
        &self,
        query: &Vector,
        radius: f64,
        filter: Option<&RoaringBitmap>,
    ) -> Vec<Neighbour> {
        sorted(self.index.within(query, radius, filter, None, &mut Budget::unlimited()).unwrap())
    }

    /// The recall of 30 queries, and the fraction of a scan's work that they took.
    fn recall(&mut self, filter: Option<&RoaringBitmap>, ef: Option<usize>) -> (f64, f64) {
        let (mut found, mut budget) = (0, Budget::unlimited());
        for _ in 0..30 {
            let query = self.draw();
            let all = self.naive(&query, filter);
            let hits = self.index.nearest(&query, K, filter, ef, &mut budget).unwrap();
            assert!(hits.len() >= K && hits.iter().all(|hit| all.contains(hit)));
            found += hits[..K].iter().filter(|hit| hit.distance <= all[K - 1].distance).count();
        }
        (found as f64 / (30 * K) as f64, budget.work() as f64 / (30 * self.index.len()) as f64)
    }

    /// A scan has full recall too, so this also checks that the graph has answered.
    #[track_caller]
    fn assert_good_graph(&mut self) {
        // The results of an inner product are not near each other, so they need a wider beam.
        let ef = (self.options.metric == Metric::InnerProduct).then_some(25);
        let (recall, work) = self.recall(None, ef);
        assert!(recall >= 0.95 && work < 0.4, "recall {recall} for {work} of a scan's work");
    }

    /// Compares random queries with the naive scan.
    fn assert_exact(&mut self) {
        let (query, k) = (self.draw(), 1 + self.rng.below(40) as usize);
        let density = self.rng.below(11);
        let filter: RoaringBitmap = (0..200).filter(|_| self.rng.chance(density, 10)).collect();
        for filter in [None, Some(&filter)] {
            let mut expected = self.naive(&query, filter);
            let radius = expected.get(k - 1).map_or(f64::INFINITY, |hit| hit.distance);
            expected.retain(|hit| hit.distance <= radius);
            assert_eq!(self.nearest(&query, k, filter), expected);
            assert_eq!(self.within(&query, radius, filter), expected);
        }
        assert_eq!(self.index.len(), self.documents.values().map(Vec::len).sum::<usize>());
    }

    /// Adds, removes or rewrites a document, or does some work.
    fn change(&mut self) {
        let document = self.rng.below(60) as DocumentId;
        match self.rng.below(7) {
            0 => self.remove(document),
            1 => self.replace(document),
            2 => {
                // The same vectors return, perhaps to another document.
                let vectors = self.documents.get(&document).cloned().unwrap_or_default();
                self.remove(document);
                let heir = document + self.rng.below(2) as DocumentId;
                vectors.into_iter().for_each(|vector| self.add(heir, vector));
            }
            3 | 4 => {
                let vector = self.draw();
                self.add(document, vector);
            }
            _ => (0..2).for_each(|_| self.index.work()),
        }
    }
}

/// The hits by distance, and ties by document.
fn sorted(mut hits: Vec<Neighbour>) -> Vec<Neighbour> {
    hits.sort_by(|a, b| a.distance.total_cmp(&b.distance).then(a.document.cmp(&b.document)));
    hits
}

#[test]
fn scans_are_exact_through_changes_and_old_versions_stay() {
    for (at, element_type) in ElementType::ALL.into_iter().enumerate() {
        for metric in Metric::ALL {
            // One dimension gives many ties. A graph this small is always scanned.
            let (algorithm, dimensions) = ([Algorithm::Flat, hnsw(16, 20)][at % 2], 1 + at % 3);
            let mut model =
                Model::new(VectorOptions { algorithm, element_type, dimensions, metric });
            for _ in 0..8 {
                let mut old = model.clone();
                (0..40).for_each(|_| model.change());
                for version in [&mut model, &mut old] {
                    version.index.check();
                    version.assert_exact();
                }
            }
        }
    }
}

#[test]
fn long_vectors_fill_pages_and_free_them() {
    for dimensions in [3000, VectorOptions::DIMENSIONS_MAX] {
        let (algorithm, element_type) = (Algorithm::Flat, ElementType::Float32);
        let options = VectorOptions { algorithm, element_type, dimensions, metric: Metric::Cosine };
        let mut model = Model::new(options);
        let count = 40_000 / dimensions as u32 + 2;
        (0..count).for_each(|document| model.replace(document));
        let bytes = count as usize * (options.blob_len() + dimensions);
        assert!((bytes..bytes * 5 / 4).contains(&model.index.memory()));
        model.remove(0);
        model.assert_exact();
        (0..count).for_each(|document| model.remove(document));
        assert!(model.index.memory() < options.blob_len());
    }
}

#[test]
fn the_narrowest_graphs_stay_sound_and_return_k_results() {
    for m in [1, 2, 3] {
        let (algorithm, element_type) = (hnsw(m, 1), ElementType::Int8);
        let metric = Metric::ALL[m % 3];
        let mut model =
            Model::new(VectorOptions { algorithm, element_type, dimensions: 2, metric });
        for _ in 0..100 {
            (0..20).for_each(|_| model.change());
            model.index.check();
            let query = model.draw();
            let (hits, all) = (model.nearest(&query, 3, None), model.naive(&query, None));
            assert!(hits.len() >= all.len().min(3) && hits.iter().all(|hit| all.contains(hit)));
        }
        (0..=60).for_each(|document| model.remove(document));
        model.finish_work();
        model.replace(0);
        model.finish_work();
        model.assert_exact();
    }
}

#[test]
fn the_graph_finds_neighbours_and_ranges_under_every_metric() {
    for metric in Metric::ALL {
        let mut model = Model::graph(metric, 1200);
        model.assert_good_graph();
        let (mut found, mut wanted, mut budget) = (0, 0, Budget::unlimited());
        for _ in 0..20 {
            let query = model.draw();
            let mut expected = model.naive(&query, None);
            let radius = expected[39].distance;
            expected.retain(|hit| hit.distance <= radius);
            let hits = model.index.within(&query, radius, None, None, &mut budget).unwrap();
            assert!(hits.is_sorted_by_key(|hit| hit.distance));
            assert!(hits.iter().all(|hit| expected.contains(hit)));
            (found, wanted) = (found + hits.len(), wanted + expected.len());
        }
        assert!(found * 100 >= wanted * 95 && budget.work() < 20 * 600, "{found} of {wanted}");
    }
}

#[test]
fn estimates_lead_a_walk_only_where_the_codes_fit_the_vectors() {
    let (algorithm, element_type) = (hnsw(6, 24), ElementType::Float32);
    let options = VectorOptions { algorithm, element_type, dimensions: 32, metric: Metric::L2 };
    // Far from zero, one step of a code spans a cluster, and at last all vectors.
    for offset in [0.0, 10_000.0, 1_000_000.0] {
        let mut model = Model { offset, ..Model::new(options) };
        (0..600).for_each(|document| model.replace(document));
        model.finish_work();
        let (recall, work) = model.recall(None, None);
        assert!(recall >= 0.95, "recall {recall} at {offset}");
        assert!(offset > 0.0 || work < 0.2, "{work} of a scan's work");
    }
}

#[test]
fn a_wider_search_takes_more_work() {
    let mut model = Model::graph(Metric::L2, 1200);
    let (narrow, wide) = (model.recall(None, None), model.recall(None, Some(80)));
    assert!(wide.0 == 1.0 && wide.1 > narrow.1 * 1.5, "{narrow:?}, {wide:?}");
    let query = model.draw();
    let radius = model.naive(&query, None)[K].distance;
    let work = |epsilon| {
        let mut budget = Budget::unlimited();
        model.index.within(&query, radius, None, Some(epsilon), &mut budget).unwrap();
        budget.work()
    };
    assert!(work(50.0) > work(0.0));
    assert_eq!(model.within(&query, f64::INFINITY, None).len(), 1200);
    assert_eq!(model.within(&query, f64::NAN, None), []);
    assert_eq!(model.nearest(&query, usize::MAX, None).len(), 1200);
    assert_eq!(model.nearest(&query, 0, None), []);
}

#[test]
fn changes_show_before_any_work() {
    let mut model = Model::graph(Metric::L2, 600);
    for document in 0..100 {
        let old = model.documents[&document][0].clone();
        model.replace(document);
        assert!(model.nearest(&old, 1, None)[0].distance > 0.0);
        let new = &model.documents[&document][0];
        assert_eq!(model.nearest(new, 1, None), [Neighbour { document, distance: 0.0 }]);
        assert_eq!(model.within(new, 0.0, None), [Neighbour { document, distance: 0.0 }]);
    }
}

#[test]
fn unchanged_vectors_keep_their_nodes() {
    let mut model = Model::graph(Metric::L2, 50);
    let vectors = [model.draw(), model.draw(), model.draw()];
    vectors.iter().for_each(|vector| model.add(50, vector.clone()));
    model.finish_work();
    model.remove(50);
    assert!(model.index.has_work());
    vectors.iter().for_each(|vector| model.add(51, vector.clone()));
    assert!(!model.index.has_work());
    model.assert_exact();
}

#[test]
fn every_filter_gives_k_good_results() {
    let mut model = Model::graph(Metric::L2, 1500);
    let query = model.draw();
    let by_distance = model.naive(&query, None);
    let half: RoaringBitmap = (0..1500).step_by(2).collect();
    let (recall, work) = model.recall(Some(&half), None);
    assert!(recall >= 0.95 && work < 0.4, "{recall}, {work}");
    let few: RoaringBitmap = (0..1500).step_by(50).collect();
    let (recall, work) = model.recall(Some(&few), None);
    assert!(recall == 1.0 && work < 0.1, "{recall}, {work}");
    // The walk gives up before it reaches these documents.
    let far: RoaringBitmap = by_distance[750..].iter().map(|hit| hit.document).collect();
    assert_eq!(model.nearest(&query, K, Some(&far)), by_distance[750..][..K]);
    // Most of these documents have no vector.
    let sparse: RoaringBitmap = (1497..5000).collect();
    assert_eq!(model.nearest(&query, K, Some(&sparse)), model.naive(&query, Some(&sparse)));
    // While the graph lacks most vectors, a scan of the filter's documents is cheaper.
    (1500..6000).for_each(|document| model.replace(document));
    let third: RoaringBitmap = (0..6000).step_by(3).collect();
    let mut budget = Budget::unlimited();
    let hits = model.index.nearest(&query, K, Some(&third), None, &mut budget).unwrap();
    assert_eq!(hits[..K], model.naive(&query, Some(&third))[..K]);
    assert!(budget.work() < 4500, "{}", budget.work());
}

#[test]
fn a_document_with_many_vectors_counts_once_with_its_nearest() {
    let mut model = Model::graph(Metric::L2, 0);
    for at in 0..1200 {
        let vector = model.draw();
        model.add(at % 30, vector);
    }
    (0..1100).for_each(|_| model.index.work());
    assert!(model.recall(None, None).0 >= 0.95);
}

#[test]
fn recall_holds_and_memory_returns_after_most_vectors_are_removed() {
    let mut model = Model::graph(Metric::L2, 3000);
    let full = model.index.memory();
    (0..3000).filter(|document| document % 5 != 0).for_each(|document| model.remove(document));
    assert!(model.recall(None, None).0 >= 0.95);
    model.finish_work();
    model.assert_good_graph();
    assert!(model.index.memory() < full / 2, "{} of {full}", model.index.memory());
}

#[test]
fn recall_and_memory_hold_under_churn() {
    let mut model = Model::graph(Metric::Cosine, 700);
    let before = model.index.memory();
    for at in 0..2800 {
        model.replace(at % 700);
        (0..2).for_each(|_| model.index.work());
    }
    assert!(!model.index.has_work());
    model.index.check();
    model.assert_good_graph();
    assert!(model.index.memory() <= before * 21 / 20);
}

#[test]
fn copies_and_odd_vectors_do_not_spoil_the_graph() {
    let mut model = Model::graph(Metric::Cosine, 0);
    let odd = [0.0, f64::NAN].map(|it| Vector::from_numbers(&model.options, &[it; 6]).unwrap());
    let copied = model.draw();
    for document in 0..1500 {
        match document % 10 {
            0 | 1 => model.add(document, odd[document as usize % 10].clone()),
            2 => model.add(document, copied.clone()),
            _ => model.replace(document),
        }
    }
    model.finish_work();
    model.assert_good_graph();
    assert_eq!(model.nearest(&copied, 1, None).len(), 150);
    // The first copies are those that the others hang on.
    (0..300).for_each(|document| model.remove(document));
    model.finish_work();
    model.assert_good_graph();
    assert_eq!(model.nearest(&copied, 1, None).len(), 120);
}

#[test]
fn a_search_ends_with_its_budget() {
    let (algorithm, element_type) = (Algorithm::Flat, ElementType::Int8);
    let options = VectorOptions { algorithm, element_type, dimensions: 1, metric: Metric::L2 };
    let mut model = Model::new(options);
    let query = model.draw();
    (0..25_000).for_each(|document| model.index.insert(document, &query));
    let nearest = |mut budget| model.index.nearest(&query, 1, None, None, &mut budget);
    assert_eq!(nearest(Budget::new(&|| true, usize::MAX)).unwrap_err().0, Budget::TIMED_OUT);
    assert!(nearest(Budget::new(&|| false, 10_000)).unwrap_err().0.starts_with("OOM"));
}
