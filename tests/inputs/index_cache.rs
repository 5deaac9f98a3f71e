//! The file that caches an index.
//!
//! - A file that differs from a sound one is refused, unless its checksums were repaired.
//! - An accepted file gives an index that answers, links its graph, and can be saved again.

use std::collections::BTreeMap;
use std::sync::Arc;

use nodesync::search::index::Options;
use nodesync::search::testing::{load_index, saved_index};
use nodesync::search::{Budget, Definition, Index, KeyScope, Query};
use nodesync::types::{Record, UnixTime, Version};
use nodesync::values::Listed;
use nodesync::values::json::Json;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Case, Seeds};

const TIME: UnixTime = UnixTime(1);

fn definition() -> Arc<Definition> {
    let line = "i ON JSON SCHEMA $.t TEXT $.t AS g TAG $.x TAG INDEXMISSING $.v AS n NUMERIC \
                $.v VECTOR HNSW 8 TYPE INT8 DIM 2 DISTANCE_METRIC L2 M 2";
    Arc::new(Definition::parse(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()).unwrap())
}

/// The documents from this one on. The last is a misfit.
fn records(first: u8) -> BTreeMap<Vec<u8>, Record> {
    let record = |n: u8| {
        let text = format!(r#"{{"t":"running w{}","v":[{},{}]}}"#, n % 3, n % 4, n * 15);
        let object = Json::parse(text.as_bytes()).unwrap().into_object();
        (vec![n], Record::of_object(Version(1), &[n], object, None))
    };
    (first..10).map(record).collect()
}

fn linked(mut index: Index) -> Index {
    while index.has_work() {
        index.work();
    }
    index
}

pub fn run(case: &Case<'_>) -> bool {
    let (definition, records) = (definition(), records(2));
    let Ok(index) = load_index(&definition, case.bytes, &records, TIME) else { return false };
    assert!(case.origin.is_none_or(|sound| sound == case.bytes));
    let (index, scope, budget) = (linked(index), KeyScope::default(), &mut Budget::unlimited());
    let all = index.find(&Query::All, &Options::default(), &scope, budget).unwrap();
    assert!(all.iter().all(|found| records.contains_key(found.key())));
    let again = load_index(&definition, &saved_index(&index), &records, TIME).unwrap();
    assert_eq!(again.statistics(&scope, budget).unwrap().documents, all.count());
    true
}

pub fn repair(mut bytes: &mut [u8]) {
    let mut checksum = 0;
    while let Some(head) = bytes.split_off_mut(..12) {
        let len = u32::from_le_bytes(head[..4].try_into().unwrap());
        let Some(frame) = bytes.split_off_mut(..len as usize) else { return };
        checksum = xxh3_64_with_seed(frame, checksum);
        head[4..].copy_from_slice(&checksum.to_le_bytes());
    }
}

pub fn seeds() -> Seeds {
    let seed = |(name, first): (&str, u8)| {
        let mut index = Index::new(definition());
        records(first).into_values().for_each(|record| index.put(record, TIME));
        (name.to_owned(), saved_index(&linked(index)))
    };
    [("stale", 0), ("fitting", 2)].map(seed).to_vec()
}
