//! An index that comes out of a file, with the records of another time.

use std::collections::BTreeMap;

use nodesync_base::rng::Rng;
use nodesync_base::types::{Record, UnixTime};
use xxhash_rust::xxh3::xxh3_64;

use super::{advance, check_against_scan, sample};
use crate::index::save::FORMAT;
use crate::schema::Source;
use crate::testing::{index, load_index, record, saved_index};
use crate::vector::Vector;
use crate::{Budget, Index};

type Records = BTreeMap<Vec<u8>, Record>;

/// Loads the file of an index, and puts in the other records. Returns the number of kept ones too.
fn restored(former: &Index, records: &Records, time: UnixTime) -> (Index, usize) {
    let mut index = load_index(former.definition(), &saved_index(former), records, time).unwrap();
    let kept = index.record_count();
    for record in records.values() {
        if !index.holds(record, time) {
            index.put(record.clone(), time);
        }
    }
    (index, kept)
}

fn by_key(lines: impl Iterator<Item = String>) -> Records {
    lines.map(|line| record(&line)).map(|it| (it.key().to_vec(), it)).collect()
}

#[test]
fn an_older_or_a_newer_file_gives_the_answers_of_a_scan() {
    for (source, keys) in [(Source::Hash, 700), (Source::Json, 60)] {
        let (rng, mut index) = (&mut Rng::new(keys), Index::new(sample::definition(source)));
        let mut records = Records::new();
        let states = [(UnixTime(0), 2 * keys), (UnixTime(50), keys / 3)].map(|(time, writes)| {
            for _ in 0..writes {
                let key = sample::key(rng, keys);
                let record = sample::record(rng, source, &key, time);
                index.put(record.clone(), time);
                records.insert(key, record);
            }
            advance(&mut index, time);
            (index.clone(), records.clone(), time)
        });
        for (saved, loaded) in [(0, 1), (1, 0), (1, 1)] {
            let (built, records, time) = &states[loaded];
            let (mut index, kept) = restored(&states[saved].0, records, *time);
            assert_eq!(kept == built.record_count(), saved == loaded);
            assert!(kept > built.record_count() / 3);
            check_against_scan(&index, records.values(), *time, rng, 20);
            // One misfit stays, so that the index is not simply replaced by an empty one.
            index.put(super::cases::document(source, "k", r#"{"n": "misfit"}"#), *time);
            records.keys().for_each(|key| index.remove(key, &mut Budget::unlimited()).unwrap());
            assert_eq!((index.words.memory(), index.total_len), (0, 0));
            assert!(index.fields.iter().all(|field| field.value_count() == 0));
        }
    }
}

#[test]
fn a_graph_keeps_the_nodes_of_all_vectors_that_still_exist() {
    let blob = |n: u64| format!("{:016x}", nodesync_base::rng::mix(n + 1));
    let (time, budget) = (UnixTime(1), &mut Budget::unlimited());
    for metric in ["L2", "COSINE"] {
        let schema =
            format!("i SCHEMA v VECTOR HNSW 8 TYPE INT8 DIM 16 DISTANCE_METRIC {metric} M 6");
        let mut former = index(&schema, ["0 other 1"]);
        let before = by_key((0..200).map(|n| format!("{n} v {}", blob(n % 190))));
        before.values().for_each(|record| former.put(record.clone(), time));
        while former.has_work() {
            former.work();
        }
        assert!(!restored(&former, &before, time).0.has_work());

        let line = |n| format!("{n} v {}{}", blob(n), if n < 100 { " other 1" } else { "" });
        let (mut index, kept) = restored(&former, &by_key((20..205).map(line)), time);
        let finds_all = |index: &Index, budget: &mut Budget<'_>| {
            let options = index.definition().fields[0].vector().unwrap();
            (0..205).all(|n| {
                let query = Vector::from_blob(options, blob(n).as_bytes()).unwrap();
                let vectors = index.fields[0].vectors.as_ref().unwrap();
                let nearest =
                    vectors.nearest(&query, 1, None, Some(40), budget).unwrap()[0].document;
                (index.table.record(nearest).key() == n.to_string().as_bytes()) == (n >= 20)
            })
        };
        assert!(finds_all(&index, budget));
        let steps = std::iter::from_fn(|| index.has_work().then(|| index.work())).count();
        // 30 vectors have left, and 15 are new.
        assert_eq!((kept, steps), (90, 45));
        assert!(finds_all(&index, budget));
    }
}

#[test]
fn a_loaded_graph_equals_the_saved_one_also_with_several_vectors_in_a_document() {
    let schema = "i ON JSON SCHEMA $[*] VECTOR HNSW 8 TYPE INT8 DIM 2 DISTANCE_METRIC L2 M 2";
    let (mut former, mut records, time) = (index(schema, [""; 0]), Records::new(), UnixTime(1));
    for n in 0..60 {
        let vectors: Vec<_> = (0..n % 4).map(|at| [n, at]).collect();
        let record = super::cases::document(Source::Json, &n.to_string(), &format!("{vectors:?}"));
        former.put(record.clone(), time);
        records.insert(record.key().to_vec(), record);
    }
    // A file may be written between two vectors of one document.
    while former.has_work() {
        former.work();
        let (loaded, _) = restored(&former, &records, time);
        assert_eq!(loaded.fields[0].vectors.as_ref().unwrap().len(), 90);
        assert!(saved_index(&loaded) == saved_index(&former));
    }
    assert_eq!(former.node_count(), 90);
}

#[test]
fn other_terms_need_another_format() {
    let schema = "i LANGUAGE_FIELD l SCHEMA t TEXT WEIGHT 2 PHONETIC dm:en g TAG n NUMERIC p GEO \
                  s GEOSHAPE v VECTOR HNSW 6 TYPE INT8 DIM 2 DISTANCE_METRIC COSINE";
    let signs: String = (b'!'..=b'~').flat_map(|sign| ['x', sign.into()]).collect();
    let first = format!("a t The,Running,İÉß,{signs} g Ä,b,, n -1e3 p 13.4,52.5 v ab");
    let mut index = index(
        schema,
        [&*first, "b l german t Häuser v ba s POINT(1␣2)", "c l chinese t 你好,世界"],
    );
    while index.has_work() {
        index.work();
    }
    let advice = "a node would load the terms of an older program: raise FORMAT";
    let hash = xxh3_64(&saved_index(&index));
    assert_eq!((FORMAT, hash), (2, 3_583_901_631_419_954_751), "{advice}");
}
