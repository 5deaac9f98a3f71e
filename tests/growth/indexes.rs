//! A write pays only for the indexes that cover its key: in the writer, in the thread that indexes,
//! and in the measurements of memory that follow it.

use nodesync::allocations;
use nodesync::store::Writer;
use nodesync::testing::indexes::{catch_up, writer};
use nodesync::testing::requests::{raise_level, run};
use nodesync::types::{Level, TieringMode};
use nodesync::values::steps;

/// The indexes, each on a prefix of its own.
const INDEXES: [usize; 2] = [2, 200];

/// The counts may differ by this much: the tables of names and prefixes are deeper.
const STEPS_NOISE: u64 = 20;
const BYTES_NOISE: u64 = 1 << 10;

/// A store with limits of memory and disk, whose indexes have one document each.
fn writer_with(indexes: usize) -> Writer {
    let mut writer = writer();
    raise_level(&mut writer, Level::NEWEST);
    writer.store().memory.set_max(1 << 30);
    writer.store().value_cache().set_tiering(TieringMode::On, 1 << 40);
    for number in 0..indexes {
        run(&mut writer, &format!("FT.CREATE i{number} PREFIX 1 t{number}: SCHEMA t TEXT"));
        run(&mut writer, &format!("HSET t{number}:first t word"));
    }
    while writer.store().work_on_indexes() {}
    writer
}

/// Applies a write, and does all that a node does for its indexes afterwards.
fn write(writer: &mut Writer, request: &str) {
    run(writer, request);
    let store = writer.store();
    assert!(store.index_write_window().is_some());
    while store.work_on_indexes() {}
    let indexes = store.indexes();
    assert!(!indexes.has_work_left() && indexes.failures().is_empty());
    assert_eq!((indexes.count_building(), store.measure().indexes), (0, indexes.memory()));
}

#[test]
fn a_write_does_not_pay_for_the_indexes_of_other_prefixes() {
    let mut writers = INDEXES.map(writer_with);
    for request in ["HSET t0:new t word", "HSET other t word", "SET t0:string v", "DEL t0:new"] {
        let [small, large] = writers.each_mut().map(|writer| {
            let before = steps::counted();
            let allocated = allocations::measure(|| write(writer, request)).total;
            (steps::counted() - before, allocated)
        });
        println!("{request}: steps and bytes {small:?} → {large:?}");
        assert!(large.0 <= small.0 + STEPS_NOISE, "{request}: {small:?} → {large:?}");
        assert!(large.1 <= small.1 + BYTES_NOISE, "{request}: {small:?} → {large:?}");
    }
}

#[test]
fn a_query_leaves_no_work_for_later_writes() {
    let mut writer = writer_with(INDEXES[0]);
    run(&mut writer, "SET other v");
    let store = writer.store();
    assert_eq!(catch_up(&store, store.applied(), 9).unwrap().index.records().count(), 1);
    let before = steps::counted();
    assert!(store.index_write_window().is_some());
    assert_eq!(steps::counted(), before, "no index is active");
}

#[test]
fn only_indexes_of_the_same_keys_narrow_the_window_of_writes() {
    let window = |writer: &Writer| writer.store().index_write_window().unwrap().bytes;
    let [mut few, many] = INDEXES.map(writer_with);
    let wide = window(&few);
    assert!(window(&many) > wide / 10 * 9);
    write(&mut few, "FT.CREATE all SCHEMA t TEXT");
    assert!(window(&few) < wide / 10 * 6);
}
