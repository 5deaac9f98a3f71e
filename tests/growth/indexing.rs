//! Indexing a document allocates no more than it has reserved, also in the worst shapes.

use std::sync::Arc;

use nodesync::allocations;
use nodesync::rng::mix;
use nodesync::search::{Budget, Definition, Index, testing};
use nodesync::types::{Consumer, Record, UnixTime, Version, WorkingMemory};
use nodesync::values::Object;
use nodesync::values::json::Json;

/// The memory that needs no reservation.
const SLACK_BYTES: usize = 400 << 10;

/// Just above a power of two, where lists have doubled.
const COUNT: usize = 33_000;

/// Indexes a JSON document without a limit and with a tight one, and measures both.
fn check(field: &str, text: &str) {
    let line = format!("i ON JSON SCHEMA {field}");
    let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    let mut index = Index::new(Arc::new(Definition::parse(&words).unwrap()));
    let object = Object::Json(Json::parse(text.as_bytes()).unwrap());
    let record = Record::of_object(Version(1), b"key", object, None);
    for (bytes_max, documents) in [(128 << 10, 0), (usize::MAX, 1)] {
        let memory = Arc::<WorkingMemory>::default();
        memory.set_max(bytes_max);
        let budget = &mut Budget::unlimited().backed_by(memory.empty(Consumer::Index));
        let counts = allocations::measure(|| {
            assert_eq!(
                index.try_put(&record, UnixTime(1), budget).is_ok(),
                documents > 0,
                "{field}"
            );
        });
        let (held, reserved) = (counts.peak as usize, memory.peak());
        assert!(held <= reserved + SLACK_BYTES, "{field}: {held} bytes, {reserved} reserved");
        assert_eq!(index.records().count(), documents, "{field}");
    }
}

#[test]
fn indexing_reserves_its_memory_first() {
    let list = |item: fn(usize) -> String| Vec::from_iter((0..COUNT).map(item)).join(",");
    let words = list(|n| format!("Walk{n}ing"));
    check("$ AS repeated TEXT", &format!("\"{}\"", "0,1,".repeat(8 * COUNT)));
    check("$ AS different TEXT WITHSUFFIXTRIE", &format!("\"{words}\""));
    check("$ AS long TEXT", &format!("\"{}\"", "X".repeat(1 << 20)));
    check("$ AS tags TAG SEPARATOR ,", &format!("\"{words}\""));
    check("$ AS strings TAG", &format!("[{}]", list(|_| "\"a\"".into())));
    for field in ["$ AS numbers NUMERIC", "$[*] AS matches NUMERIC"] {
        check(field, &format!("[{}]", list(|n| n.to_string())));
    }
    let vectors = "$[*] AS vectors VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
    check(vectors, &format!("[{}]", list(|n| format!("[{n}]"))));
}

/// The documents of an index whose memory is measured.
const DOCUMENTS: usize = 10_000;

/// The memory of an empty index, and of the first pages of its arrays.
const EMPTY_BYTES: usize = 8 << 10;

/// Compares what an index counts with what it holds: when it is full, and after most documents have
/// left. `write` makes the command that writes the document with a number. Returns the misses.
fn compare_memory(schema: &str, write: &dyn Fn(usize) -> String) -> Vec<String> {
    let records = Vec::from_iter((0..DOCUMENTS).map(|number| testing::record(&write(number))));
    let definition = Arc::new(testing::parsed(&format!("i {schema}")).unwrap());
    let mut misses = Vec::with_capacity(2);
    let meter = allocations::Meter::start();
    let mut index = Index::new(definition);
    let mut measure = |index: &mut Index| {
        while index.has_work() {
            index.work();
        }
        misses.push((index.memory(), meter.read().retained as usize));
    };
    records.iter().for_each(|record| index.put(record.clone(), UnixTime(1)));
    measure(&mut index);
    for (_, record) in records.iter().enumerate().filter(|(number, _)| number % 19 != 0) {
        index.remove(record.key(), &mut Budget::unlimited()).unwrap();
    }
    measure(&mut index);
    let is_within = |one: usize, other: usize| one <= other + other / 4 + EMPTY_BYTES;
    misses.retain(|&(counted, held)| !is_within(counted, held) || !is_within(held, counted));
    misses.iter().map(|(counted, held)| format!("{schema}: {held} count as {counted}")).collect()
}

#[test]
fn an_index_counts_its_memory_within_a_quarter() {
    let random = |n: usize, bound: u64| mix(n as u64 + 1) % bound;
    let words = |n, count, bound| {
        Vec::from_iter((0..count).map(|at| format!("w{}ing", random(n * count + at, bound))))
    };
    let vector = |kind| format!("VECTOR {kind} TYPE UINT8 DIM 16 DISTANCE_METRIC L2");
    let [flat, graph] = ["FLAT 6", "HNSW 10 M 4 EF_CONSTRUCTION 8"].map(vector);
    let of_hash: [(&str, &dyn Fn(usize) -> String); 13] = [
        ("TAG NOINDEX", &|_| "a".into()),
        ("TAG", &|n| n.to_string()),
        ("TAG", &|n| format!("{n:040}")),
        ("TAG", &|n| words(n, 8, 40_000).join(",")),
        ("TAG", &|n| words(n, 8, 200).join(",")),
        ("TAG", &|n| words(n, 8, 20).join(",")),
        ("TEXT", &|n| words(n, 8, 1 << 40).join(",")),
        ("TEXT", &|n| words(n, 8, 3_000).join(",")),
        ("TEXT", &|n| words(n, 8, 300).join(",")),
        ("NUMERIC", &|n| random(n, 1 << 20).to_string()),
        ("GEO", &|n| format!("{},{}", random(n, 170), n % 80)),
        (&flat, &|n| format!("{:016}", random(n, 1 << 50))),
        (&graph, &|n| format!("{:016}", random(n, 1 << 50))),
    ];
    let mut misses = Vec::new();
    for (kind, value) in of_hash {
        let write = |n| format!("k:{n} f {}", value(n));
        misses.extend(compare_memory(&format!("SCHEMA f {kind}"), &write));
    }
    misses.extend(compare_memory("SCHEMA f TAG", &|n| format!("{n:060} f a")));
    let array = |n| format!("k:{n} {:?}", Vec::from_iter((0..16).map(|at| random(n + at, 200))));
    for kind in ["NUMERIC", &flat] {
        let write = |n| array(n).replace(", ", ",");
        misses.extend(compare_memory(&format!("ON JSON SCHEMA $ AS f {kind}"), &write));
    }
    assert!(misses.is_empty(), "{misses:#?}");
}
