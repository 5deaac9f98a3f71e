//! Indexing a document allocates no more than it has reserved, also in the worst shapes.

use std::sync::Arc;

use nodesync::allocations;
use nodesync::search::{Budget, Definition, Index};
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
