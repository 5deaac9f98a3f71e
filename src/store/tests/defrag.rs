//! Walks of active defragmentation that move every allocation which they may.

use nodesync_base::rng::Rng;
use nodesync_base::types::{Level, Record, UnixTime};
use nodesync_base::values::{Allocation, Placement};

use super::{checkpoint, snapshot_bytes};
use crate::testing::indexes::catch_up;
use crate::testing::large_values::{ALL_TYPES, edit};
use crate::testing::requests::{raise_level, run};
use crate::{DefragCounts, DefragCursor, DefragStep, IndexVersion, Writer};

/// Adds up the bytes that it has moved.
#[derive(Default)]
struct MoveAll(usize);

impl Placement for MoveAll {
    fn should_move(&mut self, _: Allocation) -> bool {
        true
    }

    fn note_move(&mut self, from: Allocation, to: Allocation) {
        assert!(from.address != to.address && from.len == to.len, "{from:?} {to:?}");
        self.0 += from.len;
    }
}

fn step(writer: &mut Writer, cursor: &mut DefragCursor) -> Option<usize> {
    let mut moved = MoveAll::default();
    match writer.defrag_step(cursor, &mut moved, &mut DefragCounts::default()) {
        DefragStep::Advanced => {}
        DefragStep::Shared => cursor.skip_slot(),
        DefragStep::Busy => while writer.store().work_on_indexes() {},
        DefragStep::Ended => return None,
    }
    Some(moved.0)
}

/// The bytes that each step of a whole walk moves.
fn walk(writer: &mut Writer) -> Vec<usize> {
    let mut cursor = DefragCursor::default();
    Vec::from_iter(std::iter::from_fn(|| step(writer, &mut cursor)))
}

fn moved_bytes(writer: &mut Writer) -> usize {
    walk(writer).iter().sum()
}

/// After a request for each of 2,000 numbers, which replace `#`. `@` is a word of 500 bytes.
fn filled(request: &str) -> Writer {
    let mut writer = Writer::new();
    raise_level(&mut writer, Level::NEWEST);
    for number in 1..=2_000 {
        let request = request.replace('@', &format!("{number:0500}"));
        run(&mut writer, &request.replace('#', &number.to_string()));
    }
    writer
}

#[test]
fn a_store_that_moves_between_its_entries_equals_one_that_does_not() {
    let (mut moving, mut still) = (Writer::new(), Writer::new());
    let (mut rng, mut cursor) = (Rng::new(1), DefragCursor::default());
    for writer in [&mut moving, &mut still] {
        raise_level(writer, Level::NEWEST);
    }
    for _ in 0..3_000 {
        let request = edit(&mut rng, "key", ALL_TYPES, 300);
        assert_eq!(run(&mut moving, &request), run(&mut still, &request), "{request:.40}");
        if step(&mut moving, &mut cursor).is_none() {
            cursor = DefragCursor::default();
        }
    }
    assert_eq!(moving.store().stats(), still.store().stats());
    assert_eq!(moving.digest(), still.digest());
    assert!(snapshot_bytes(&moving) == snapshot_bytes(&still));
}

#[test]
fn a_walk_moves_all_of_each_type_once_and_in_short_steps() {
    for request in [
        "SET k# @",
        "SET {one-slot}# @ PXAT 9999999999999",
        "HSET k# field @",
        "DEL @",
        "JSON.SET k# $ \"@\"",
        "RPUSH k @",
        "HSET k # @",
        "SADD k @",
        // Both trees share these members.
        "ZADD k # @",
        "XADD k #-1 field @",
    ] {
        let steps = walk(&mut filled(request));
        let (sum, longest) = (steps.iter().sum::<usize>(), steps.iter().max().unwrap());
        assert!((1_000_000..1_900_000).contains(&sum), "{request}: {sum}");
        assert!(*longest < 100_000, "{request}: {longest}");
    }
}

/// A store with two indexes of 2,000 documents, and a query's version of the first one.
fn indexed(source: &str, schema: &str, request: &str) -> (Writer, IndexVersion) {
    let mut writer = filled(request);
    writer.derive_indexes();
    for name in ["one", "other"] {
        run(&mut writer, &format!("FT.CREATE {name} ON {source} SCHEMA {schema}"));
    }
    let store = writer.store();
    while store.work_on_indexes() {}
    (writer, catch_up(&store, 0, 1).ok().unwrap())
}

fn saved(version: &IndexVersion) -> Vec<u8> {
    let mut bytes = Vec::new();
    version.index.save(0, &mut bytes).unwrap();
    bytes
}

#[test]
fn indexes_and_their_documents_move_beside_a_query() {
    let vector = "VECTOR HNSW 10 TYPE UINT8 DIM 500 DISTANCE_METRIC L2 M 2 EF_CONSTRUCTION 4";
    let of_hash = format!("t TEXT t AS tag TAG n NUMERIC t AS vector {vector}");
    for (source, schema, request) in [
        ("HASH", &of_hash[..], "HSET k# t @ n #"),
        ("HASH", "t TAG", "HSET k# t @ long @@@@@@@@@@@@@@@@@@@@"),
        ("JSON", "$.t TEXT", r#"JSON.SET k# $ {"t":"@","nested":[["@@@@@@@@@@"]]}"#),
    ] {
        let (mut writer, query) = indexed(source, schema, request);
        let (store, digest, before) = (writer.store(), writer.digest(), saved(&query));
        let steps = walk(&mut writer);
        while store.work_on_indexes() {}
        let (sum, longest) = (steps.iter().sum::<usize>() as u64, steps.iter().max().unwrap());
        let held = store.indexes().memory() + store.indexes().document_bytes();
        // The weight of a large document is an upper bound.
        let written = 2_000 * 500 * request.matches('@').count() as u64;
        let least = written + store.indexes().memory() * 3 / 4;
        assert!((least..held * 3 / 2).contains(&sum), "{request}: {sum} of {held}");
        assert!(*longest < 200_000, "{request}: {longest}");

        let moved = catch_up(&store, 0, 1).ok().unwrap();
        assert!(saved(&query) == before && saved(&moved) == before && writer.digest() == digest);
        let originals = Vec::from_iter(query.index.records().cloned());
        drop(query);
        assert!(!originals.iter().any(Record::is_shared), "{request}: an original stays");
        let is_stored = |it: &Record| store.stored(it.key()).unwrap().address() == it.address();
        assert!(moved.index.records().all(is_stored), "{request}");
    }
}

#[test]
fn an_index_that_lags_takes_the_copies_of_its_pending_documents() {
    let (mut writer, _) = indexed("HASH", "t TAG", "HSET k# t @");
    let store = writer.store();
    let mut cursor = DefragCursor::default();
    for round in 0..4_000 {
        let requests = (0..20).map(|at| format!("HSET k{} t {round:0500}", (round * 7 + at) % 900));
        if round % 10 == 0 {
            run(&mut writer, &Vec::from_iter(requests).join(";"));
        }
        if round % 400 == 0 {
            store.work_on_indexes();
        }
        if step(&mut writer, &mut cursor).is_none() {
            cursor = DefragCursor::default();
        }
    }
    while store.work_on_indexes() {}
    let is_stored = |it: &Record| store.stored(it.key()).unwrap().address() == it.address();
    assert!(store.indexes().all().iter().all(|it| it.unfinished().index.records().all(is_stored)));
}

#[test]
fn what_a_snapshot_a_reply_or_another_key_shares_stays() {
    let mut writer = filled("RPUSH k @");
    let snapshot = writer.snapshot();
    assert_eq!(moved_bytes(&mut writer), 0);
    drop(snapshot);
    let reply = writer.store().stored(b"k");
    assert!(moved_bytes(&mut writer) < 1_000);
    drop(reply);
    assert!(moved_bytes(&mut writer) > 1_000_000);
    run(&mut writer, "COPY k other");
    assert!(moved_bytes(&mut writer) < 2_000);
}

#[test]
fn a_moved_key_keeps_its_use_and_a_moved_tombstone_is_purged() {
    let mut writer = Writer::new();
    run(&mut writer, "SET kept 1; SET gone 1; DEL gone");
    let (store, now) = (writer.store(), UnixTime(5_000));
    store.stored(b"kept").unwrap().note_access(now, 77);
    let address = |key| store.stored(key).as_ref().map(Record::address);
    let before = [address(b"kept"), address(b"gone")];
    walk(&mut writer);
    assert!(address(b"kept") != before[0] || address(b"gone") != before[1]);
    let kept = store.stored(b"kept").unwrap();
    assert_eq!((kept.last_access(), kept.frequency(now)), (now, 77));
    checkpoint(&mut writer, store.latest().0);
    assert_eq!((store.stats().tombstones, address(b"gone")), (0, None));
}
