//! FT.INFO. Clients read its reply by position, so it has every entry of Redis in its place. The
//! entries for parts that NodeSync lacks, such as a garbage collector, are zero.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::byte_form;
use nodesync_search::aggregate::CURSORS_MAX;
use nodesync_search::index::{Misfits, Statistics};
use nodesync_search::schema::{Definition, Field, FieldKind, Language, algorithm_name};
use nodesync_search::vector::{Algorithm, HnswOptions};
use nodesync_search::words::Words;
use nodesync_search::{Budget, Error, IndexFailure};

use super::replies::{count, double, map, name};
use super::request::*;
use crate::table::Reply;

#[rustfmt::skip]
pub const ROWS: &[SearchRow] = &[
    read_row("ft.info", 2, FtInfo::HANDLER,
        "Returns the definition and the statistics of an index.")
        .syntax("name"),
];

struct FtInfo {
    definition: Arc<Definition>,
}

impl IndexQuery for FtInfo {
    type Partial = IndexStats;

    const PARTIAL_TAG: u8 = 2;
    const NEEDS_DOCUMENTS: bool = false;

    fn parse(_: Words<'_>, target: SearchTarget<'_>) -> Result<Self, Error> {
        Ok(FtInfo { definition: Arc::clone(target.definition) })
    }

    fn run(&self, shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<Self::Partial, Error> {
        let mut stats =
            IndexStats::of(shard.index.statistics(shard.scope, budget)?, shard.progress);
        if let Some(failure) = shard.failure {
            let reason = match (failure, shard.scope.may_read) {
                (
                    IndexFailure::DocumentTooLarge(key) | IndexFailure::DocumentDamaged(key),
                    Some(may_read),
                ) if !may_read(key) => failure.error(),
                _ => Error::new(format!("The index has failed: {failure}")),
            };
            // The reply shows the error of the lowest key, so an empty key hides all others.
            stats.misfits.push(Misfits { count: 1, first: Some((Bytes::new(), reason)) });
        }
        Ok(stats)
    }

    fn merge(
        &self,
        partials: Vec<Self::Partial>,
        caller: &SearchCaller<'_>,
        _: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        let misfits = vec![Misfits::default(); self.definition.fields.len() + 1];
        let mut sum = IndexStats { misfits, progress: 1.0, ..IndexStats::default() };
        partials.into_iter().for_each(|partial| sum.add(partial));
        for owner in (caller.cursors)().owners() {
            sum.all_cursors += 1;
            sum.cursors += u64::from(owner.index == self.definition.name);
        }
        Ok(SearchResponse::Reply(reply(&self.definition, &sum, caller.is_resp3)))
    }

    fn unknown_index(_: &[u8]) -> Error {
        Error::new("Unknown index name")
    }
}

/// The statistics of FT.INFO. With several groups, the counts are sums over the groups.
#[derive(Clone, Debug, Default, PartialEq)]
struct IndexStats {
    /// The documents in the index.
    documents: u64,
    /// The different words of the TEXT fields.
    terms: u64,
    /// The words, stems, tags, numbers and vectors, each counted once for each document.
    postings: u64,
    /// The bytes of the words, tags, numbers and places.
    inverted_bytes: u64,
    /// The bytes of the vectors and their graphs.
    vector_bytes: u64,
    /// The bytes of the table of documents, without the documents.
    table_bytes: u64,
    /// For each field, the documents that are left out because of their value in it. A further
    /// element is the failure of the whole index, which nodes of older releases ignore.
    misfits: Vec<Misfits>,
    /// The progress of the build, from 0 to 1.
    progress: f64,
    /// The open cursors on this index. The asked node puts in its own.
    cursors: u64,
    /// All open cursors of the asked node.
    all_cursors: u64,
}

byte_form!(struct IndexStats {
    documents, terms, postings, inverted_bytes, vector_bytes, table_bytes, misfits, progress,
    cursors, all_cursors
});

impl IndexStats {
    /// The statistics of one group's index.
    fn of(statistics: Statistics, progress: f64) -> IndexStats {
        IndexStats {
            documents: statistics.documents as u64,
            terms: statistics.terms as u64,
            postings: statistics.records as u64,
            inverted_bytes: statistics.inverted_bytes as u64,
            vector_bytes: statistics.vector_bytes as u64,
            table_bytes: statistics.table_bytes as u64,
            misfits: statistics.misfits,
            progress,
            ..IndexStats::default()
        }
    }

    /// Adds the statistics of another group. The slowest group decides the progress.
    fn add(&mut self, other: IndexStats) {
        for (sum, more) in [
            (&mut self.documents, other.documents),
            (&mut self.terms, other.terms),
            (&mut self.postings, other.postings),
            (&mut self.inverted_bytes, other.inverted_bytes),
            (&mut self.vector_bytes, other.vector_bytes),
            (&mut self.table_bytes, other.table_bytes),
        ] {
            *sum = sum.saturating_add(more);
        }
        self.misfits.iter_mut().zip(&other.misfits).for_each(|(sum, more)| sum.add(more));
        self.progress = self.progress.min(other.progress);
    }
}

type Pairs = Vec<(&'static str, Reply)>;

fn reply(definition: &Definition, stats: &IndexStats, is_resp3: bool) -> Reply {
    let attributes = definition.fields.iter().map(|field| attribute(field, is_resp3));
    let mut pairs = vec![
        ("index_name", name(&definition.name)),
        ("index_options", flags(definition.flags())),
        ("index_definition", rule(definition)),
        ("attributes", Reply::Array(attributes.collect())),
    ];
    let mut misfits = Misfits::default();
    stats.misfits.iter().for_each(|of_field| misfits.add(of_field));
    pairs.extend(sizes(stats));
    pairs.extend(activity(stats, &misfits));
    if let Some(words) = &definition.stop_words {
        pairs.push((
            "stopwords_list",
            Reply::Array(words.iter().map(|it| Reply::bulk(it)).collect()),
        ));
    }
    let fields = definition.fields.iter().zip(&stats.misfits).map(|(field, misfits)| {
        let (path, alias) = (name(&field.path), name(&field.name));
        map(vec![("identifier", path), ("attribute", alias), ("Index Errors", errors(misfits))])
    });
    let dialects = ["dialect_1", "dialect_2", "dialect_3", "dialect_4"];
    pairs.extend([
        ("dialect_stats", map(dialects.map(|it| (it, count(0))).into())),
        ("Index Errors", errors(&misfits)),
        ("field statistics", Reply::Array(fields.collect())),
    ]);
    map(pairs)
}

/// The keys that the index covers, and their defaults.
fn rule(definition: &Definition) -> Reply {
    let language = Some(definition.language).filter(|it| *it != Language::default());
    let pairs = [
        ("key_type", Some(Reply::Simple(definition.source.name()))),
        ("prefixes", Some(Reply::Array(definition.prefixes.iter().map(|it| name(it)).collect()))),
        ("filter", definition.filter.as_ref().map(|filter| name(filter.text()))),
        ("default_language", language.map(|it| Reply::Simple(it.name()))),
        ("language_field", definition.language_field.as_deref().map(name)),
        ("default_score", Some(double(definition.score))),
        ("score_field", definition.score_field.as_deref().map(name)),
        ("payload_field", definition.payload_field.as_deref().map(name)),
    ];
    map(pairs.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
}

fn attribute(field: &Field, is_resp3: bool) -> Reply {
    let mut pairs = vec![
        ("identifier", name(&field.path)),
        ("attribute", name(&field.name)),
        ("type", Reply::Simple(field.kind.name())),
    ];
    match &field.kind {
        FieldKind::Text(text) => pairs.push(("WEIGHT", double(text.weight))),
        FieldKind::Tag(tag) => pairs.push(("SEPARATOR", name(tag.separator.as_slice()))),
        FieldKind::Vector(vector) => {
            pairs.extend([
                ("algorithm", Reply::Simple(algorithm_name(vector.algorithm))),
                ("data_type", Reply::Simple(vector.element_type.name())),
                ("dim", count(vector.dimensions as u64)),
                ("distance_metric", Reply::Simple(vector.metric.name())),
            ]);
            if let Algorithm::Hnsw(graph) = vector.algorithm {
                pairs.push(("M", count(graph.m as u64)));
                pairs.push(("ef_construction", count(graph.ef_construction as u64)));
                // Redis shows neither. A client that copies a schema from this reply needs them.
                let defaults = HnswOptions::default();
                if (graph.ef_runtime, graph.epsilon) != (defaults.ef_runtime, defaults.epsilon) {
                    pairs.push(("ef_runtime", count(graph.ef_runtime as u64)));
                    pairs.push(("epsilon", double(graph.epsilon)));
                }
            }
        }
        FieldKind::Shape(system) => pairs.push(("coord_system", Reply::Simple(system.name()))),
        FieldKind::Numeric | FieldKind::Geo => {}
    }
    if is_resp3 {
        pairs.push(("flags", flags(field.flags())));
        return map(pairs);
    }
    let items = pairs.into_iter().flat_map(|(name, value)| [Reply::Simple(name), value]);
    Reply::Array(items.chain(field.flags().into_iter().map(Reply::Simple)).collect())
}

fn sizes(stats: &IndexStats) -> Pairs {
    let ratio = |a: u64, b: u64| double(a as f64 / b as f64);
    let megabytes = |bytes: u64| ratio(bytes, 1 << 20);
    let IndexStats { inverted_bytes, vector_bytes, table_bytes, .. } = *stats;
    let bytes = inverted_bytes.saturating_add(vector_bytes).saturating_add(table_bytes);
    let mut pairs = vec![
        ("num_docs", count(stats.documents)),
        // The ids of documents differ between nodes.
        ("max_doc_id", count(stats.documents)),
        ("num_terms", count(stats.terms)),
        ("num_records", count(stats.postings)),
        ("inverted_sz_mb", megabytes(inverted_bytes)),
        ("vector_index_sz_mb", megabytes(vector_bytes)),
        ("total_inverted_index_blocks", count(0)),
        ("offset_vectors_sz_mb", double(0.0)),
        ("doc_table_size_mb", megabytes(table_bytes)),
    ];
    pairs.extend(zeros(&[
        "sortable_values_size_mb",
        "key_table_size_mb",
        "tag_overhead_sz_mb",
        "text_overhead_sz_mb",
    ]));
    pairs.extend([
        ("total_index_memory_sz_mb", megabytes(bytes)),
        ("geoshapes_sz_mb", double(0.0)),
        ("records_per_doc_avg", ratio(stats.postings, stats.documents)),
        ("bytes_per_record_avg", ratio(inverted_bytes, stats.postings)),
    ]);
    pairs.extend(zeros(&["offsets_per_term_avg", "offset_bits_per_record_avg"]));
    pairs
}

fn activity(stats: &IndexStats, misfits: &Misfits) -> Pairs {
    let collector = zeros(&[
        "bytes_collected",
        "total_ms_run",
        "total_cycles",
        "average_cycle_time_ms",
        "last_run_time_ms",
        "gc_numeric_trees_missed",
        "gc_blocks_denied",
    ]);
    let cursors = vec![
        ("global_idle", count(stats.all_cursors)),
        ("global_total", count(stats.all_cursors)),
        ("index_capacity", count(CURSORS_MAX as u64)),
        ("index_total", count(stats.cursors)),
    ];
    vec![
        ("hash_indexing_failures", count(misfits.count as u64)),
        ("total_indexing_time", double(0.0)),
        ("indexing", count((stats.progress < 1.0).into())),
        ("percent_indexed", double(stats.progress)),
        ("number_of_uses", count(0)),
        ("cleaning", count(0)),
        ("gc_stats", map(collector)),
        ("cursor_stats", map(cursors)),
    ]
}

fn errors(misfits: &Misfits) -> Reply {
    let example = misfits.first.as_ref();
    let (key, reason) = example.map_or((&b"N/A"[..], "N/A"), |(key, reason)| (key, &reason.0));
    map(vec![
        ("indexing failures", count(misfits.count as u64)),
        ("last indexing error", name(reason.as_bytes())),
        ("last indexing error key", Reply::bulk(key)),
    ])
}

fn flags(flags: Vec<&'static str>) -> Reply {
    Reply::Array(flags.into_iter().map(Reply::Simple).collect())
}

fn zeros(names: &[&'static str]) -> Pairs {
    names.iter().map(|&name| (name, double(0.0))).collect()
}
