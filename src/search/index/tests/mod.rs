//! An index against a scan of its documents.
//!
//! | file | holds |
//! |---|---|
//! | `cases` | single cases, and scores as Redis has answered them |
//! | `cache` | an index that comes out of a file |

mod cache;
mod cases;

use std::collections::{BTreeMap, BTreeSet};

use nodesync_base::rng::Rng;
use nodesync_base::types::groups::{SlotRange, key_slot};
use nodesync_base::types::{Record, UnixTime, Version};

use super::*;
use crate::schema::Source;
use crate::testing::{check_against_scan, sample};
use crate::{Budget, Query};

/// Lets keys and fields expire.
fn advance(index: &mut Index, time: UnixTime) {
    while let Some(record) = index.due(time).cloned() {
        index.put(record, time);
    }
}

/// Writes, expiries and lost slots. Each round keeps its version, and all are checked at the end.
fn run(seed: u64, source: Source, key_count: u64, rounds: usize, query_count: usize) {
    let (rng, mut time) = (&mut Rng::new(seed), UnixTime(0));
    let mut index = Index::new(sample::definition(source));
    let (mut records, mut versions) = (BTreeMap::<Vec<u8>, Record>::new(), Vec::new());
    for _ in 0..rounds {
        for _ in 0..key_count {
            time.0 += u64::from(rng.chance(30, key_count));
            let key = sample::key(rng, key_count);
            let changed = records.get(&key).filter(|_| rng.chance(1, 2));
            let record = changed.and_then(|old| sample::changed(rng, old));
            let record = record.unwrap_or_else(|| sample::record(rng, source, &key, time));
            index.put(record.clone(), time);
            records.insert(key, record);
        }
        if rng.chance(1, 4) {
            let first = rng.below(14_000) as u16;
            let slots = SlotRange { first, last: first + 2_000 };
            let dropped: Vec<_> = index.in_slots(slots).cloned().collect();
            dropped.iter().for_each(|it| index.remove(it.key(), &mut Budget::unlimited()).unwrap());
            records.retain(|key, _| !slots.contains(key_slot(key)));
        }
        advance(&mut index, time);
        assert!(index.due(time).is_none());
        versions.push((index.clone(), records.clone(), time));
    }
    let mut match_count = 0;
    for (index, records, time) in &versions {
        match_count += check_against_scan(index, records.values(), *time, rng, query_count);
    }
    assert!(match_count > rounds * query_count * key_count as usize / 30, "{match_count} matches");

    // With one misfit left, so that the index is not simply replaced by an empty one.
    index.put(cases::document(source, "k", r#"{"n": "misfit"}"#), time);
    records.keys().for_each(|key| index.put(Record::new(Version(2), key, None), time));
    let left = index.statistics(&KeyScope::default(), &mut Budget::unlimited()).unwrap();
    assert_eq!((left.documents, left.terms, left.records, index.words.memory()), (0, 0, 0, 0));
    assert!(index.due(UnixTime(u64::MAX)).is_none());
    let all = index.find(
        &Query::All,
        &Options::default(),
        &KeyScope::default(),
        &mut Budget::unlimited(),
    );
    assert_eq!(all.unwrap().count(), 0);
}

#[test]
fn every_version_of_an_index_of_hashes_answers_as_a_scan() {
    run(1, Source::Hash, 50, 12, 60);
}

#[test]
fn every_version_of_an_index_of_json_answers_as_a_scan() {
    run(1, Source::Json, 50, 12, 60);
}

/// Posting lists have several blocks, sets are bitmaps, and a selection drops candidates early.
#[test]
fn a_larger_index_answers_as_a_scan() {
    run(1, Source::Hash, 1_200, 3, 20);
}

#[test]
fn a_refused_block_leaves_the_index_unchanged() {
    use crate::MemoryRefusal;
    use crate::testing::{index, record};

    let mut index = index("i SCHEMA n NUMERIC g TAG t TEXT", ["first n 1 g x t x"]);
    let long = "X".repeat(Budget::LONG_BLOCK_BYTES);
    let figures = |index: &Index| index.statistics(&KeyScope::default(), &mut Budget::unlimited());
    for line in [
        format!("first n 2 g y,{long} t y,{long}"),
        format!("repeats n 3 t {}", "x,".repeat(Budget::LONG_BLOCK_BYTES)),
        // Its posting follows the long one, in the same block.
        "short n 4 t b,x".into(),
    ] {
        let (record, before) = (record(&line), figures(&index));
        for blocks in 0.. {
            let mut budget = Budget::unlimited().backed_by(Default::default());
            Budget::limit_long_blocks(blocks);
            if index.try_put(&record, UnixTime(1), &mut budget).is_ok() {
                assert!(blocks > 0 && figures(&index) != before, "{}", &line[..9]);
                break;
            }
            assert_eq!(budget.refusal(), Some(MemoryRefusal::NoBlock));
            assert_eq!(figures(&index), before, "{} after {blocks} blocks", &line[..9]);
        }
    }
}
