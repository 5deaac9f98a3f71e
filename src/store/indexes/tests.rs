//! Indexes follow the records of a store through all that can happen to them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nodesync_base::rng::Rng;
use nodesync_base::types::{Consumer, MemoryLimit, UnixTime};
use nodesync_commands::{ChangeCatalog, Command, Event, FtCreate, Put};
use nodesync_search::schema::Source;
use nodesync_search::testing::{check_against_scan, sample};
use nodesync_search::{Budget, IndexFailure};
use proptest::prelude::*;

use super::Lag;
use crate::Writer;
use crate::testing::indexes::{CREATE, by_key, catch_up, fill, scan, through_bytes, writer};
use crate::testing::requests::{apply, encoded, entry_at, run};

/// Applies requests at a time of the log.
fn run_at(writer: &mut Writer, requests: &str, time: u64) {
    apply_at(writer, encoded(requests), time);
}

fn apply_at(writer: &mut Writer, commands: Vec<u8>, time: u64) {
    writer.apply(&entry_at(writer, commands, time), true).unwrap();
}

#[derive(Clone, Debug)]
enum Step {
    Write(String),
    /// A turn of the thread `index`.
    Work,
    Query,
    /// The node restarts from a snapshot.
    Restart,
    /// The node gets a snapshot of its leader, which has done these requests more.
    Restore(String),
}

fn request() -> impl Strategy<Value = String> {
    let templates = vec![
        "HSET doc:A n B",
        "HSET doc:A n B other 1",
        "HSET plain:A n B",
        "HDEL doc:A n",
        "DEL doc:A",
        "SET doc:A text",
        "RENAME doc:A doc:B",
        "RENAME plain:A doc:B",
        "RENAME doc:A plain:B",
        "COPY doc:A doc:B DB 1",
        "PEXPIRE doc:A 1B",
        "HPEXPIRE doc:A 1B FIELDS 1 n",
        "HSET doc:A n 1;DEL doc:A;HSET doc:B n 2",
        "FT.DROPINDEX docs;HSET doc:A n B;FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC",
        "FT.CREATE otherA PREFIX 1 plain: SCHEMA n TAG",
        "FT.ALTER docs SCHEMA ADD fA TAG",
    ];
    // These visit all slots, which takes long without optimization.
    let rare = vec![
        "SWAPDB 0 1",
        "HSET doc:A n 1;FLUSHALL;HSET doc:B n 2;FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC",
    ];
    let template =
        prop_oneof![20 => prop::sample::select(templates), 1 => prop::sample::select(rare)];
    // Commands are in capitals too, so only the letters after a small one or a blank are numbers.
    (template, 0..4, 0..4).prop_map(|(template, a, b)| {
        let numbered = |text: String, before: &&str| {
            let text = text.replace(&format!("{before}A"), &format!("{before}{a}"));
            text.replace(&format!("{before}B"), &format!("{before}{b}"))
        };
        [":", "n ", "1", "other", "f"].iter().fold(template.to_owned(), numbered)
    })
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        30 => request().prop_map(Step::Write),
        4 => Just(Step::Work),
        6 => Just(Step::Query),
        1 => Just(Step::Restart),
        1 => request().prop_map(Step::Restore),
    ]
}

fn restarted(former: &Writer) -> Writer {
    let mut writer = Writer::new();
    drop(writer.restore(through_bytes(former.snapshot())));
    writer.derive_indexes();
    writer
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]
    #[test]
    fn an_index_equals_the_records_and_its_versions_stay(
        steps in prop::collection::vec(step(), 20..50),
    ) {
        let mut writer = writer();
        let mut versions = Vec::new();
        run(&mut writer, CREATE);
        for (time, step) in (1_000..).step_by(3).zip(steps.into_iter().chain([Step::Query])) {
            let store = writer.store();
            match step {
                Step::Write(requests) => run_at(&mut writer, &requests, time),
                Step::Work => _ = store.work_on_indexes(),
                Step::Query => {
                    let version = catch_up(&store, store.applied(), usize::MAX).unwrap();
                    versions.push((version, scan(&store)));
                }
                Step::Restart => writer = restarted(&writer),
                Step::Restore(requests) => {
                    let mut leader = Writer::new();
                    drop(leader.restore(writer.snapshot()));
                    run_at(&mut leader, &requests, time);
                    drop(writer.restore(leader.snapshot()));
                }
            }
        }
        for (version, records) in versions {
            prop_assert_eq!(by_key(version.index.records()), records);
        }
    }
}

#[test]
fn queries_equal_a_scan_through_writes_expiries_snapshots_and_restarts() {
    for source in [Source::Hash, Source::Json] {
        let mut writer = writer();
        let rng = &mut Rng::new(source as u64);
        let mut matches = 0;
        let words = sample::definition(source).words();
        let words = words.iter().map(Vec::as_slice).collect();
        let create = Command::from(ChangeCatalog::new(FtCreate { words }));
        for step in 1..=600 {
            let time = 1_000 + step;
            let key = sample::key(rng, 60);
            let record = sample::record(rng, source, &key, UnixTime(time));
            let value = record.share_value().or_else(|| record.share_object());
            let put = Put::encoded(Event::Restore, &key, value.as_ref(), record.deadline());
            apply_at(&mut writer, put, time);
            match step {
                50 => apply_at(&mut writer, create.to_vec(), time),
                250 => drop(writer.restore(through_bytes(writer.snapshot()))),
                450 => writer = restarted(&writer),
                _ if step % 100 == 0 => {
                    let store = writer.store();
                    let version = catch_up(&store, store.applied(), usize::MAX).unwrap();
                    let records = store.slots.base_records();
                    matches += check_against_scan(&version.index, &records, store.time(), rng, 40);
                }
                _ if rng.chance(1, 10) => _ = writer.store().work_on_indexes(),
                _ => {}
            }
        }
        assert!(matches > 300, "{matches}");
    }
}

#[test]
fn a_query_gets_no_version_before_the_build_has_all_keys_and_all_later_writes() {
    let mut writer = writer();
    fill(&mut writer, 2_000, 1);
    run(&mut writer, CREATE);
    let store = writer.store();
    let mut fractions = Vec::new();
    let version = loop {
        match catch_up(&store, store.applied(), 1) {
            Ok(version) => break version,
            Err(Lag::Building(done)) => fractions.push(done),
            Err(lag) => assert_eq!(lag, Lag::Behind),
        }
        if fractions.len() == 2 {
            run(&mut writer, "DEL doc:1 doc:1999;HSET doc:2 n 2;HSET doc:new n 3");
        }
    };
    assert!(fractions.len() > 3 && fractions.is_sorted() && fractions[0] < 0.5, "{fractions:?}");
    assert_eq!(by_key(version.index.records()), scan(&store));
}

#[test]
fn a_waiting_query_gets_a_version_although_the_index_never_rests() {
    let mut writer = writer();
    run(&mut writer, CREATE);
    let store = writer.store();
    fill(&mut writer, 1_000, 1);
    let applied = store.applied();
    let wanted = scan(&store);
    assert!(catch_up(&store, applied, 1).is_err());
    fill(&mut writer, 1_000, 2);
    // These turns end the first thousand writes, and begin with the second.
    (0..5).for_each(|_| assert!(store.work_on_indexes()));
    assert!(catch_up(&store, store.applied(), 0).is_err());
    assert_eq!(by_key(catch_up(&store, applied, 0).unwrap().index.records()), wanted);
}

#[test]
fn keys_that_expire_together_leave_in_several_turns() {
    let mut writer = writer();
    run(&mut writer, CREATE);
    let writes = (0..1_000).map(|key| format!("HSET doc:{key} n 1;PEXPIREAT doc:{key} 5000"));
    run_at(&mut writer, &writes.collect::<Vec<_>>().join(";"), 1_000);
    let store = writer.store();
    assert_eq!(catch_up(&store, store.applied(), 99).unwrap().index.records().count(), 1_000);
    run_at(&mut writer, "SET other 1", 6_000);
    assert_eq!(catch_up(&store, store.applied(), 1).err(), Some(Lag::Behind));
    assert_eq!(catch_up(&store, store.applied(), 99).unwrap().index.records().count(), 0);
}

#[test]
fn a_dropped_index_is_freed_beside_the_writer_and_others_stay() {
    let mut writer = writer();
    fill(&mut writer, 100, 1);
    run(&mut writer, CREATE);
    let store = writer.store();
    while store.work_on_indexes() {}
    let first = store.indexes().all().remove(0);
    let memory = store.indexes().memory();
    run(&mut writer, "FT.CREATE more SCHEMA n TAG");
    while store.work_on_indexes() {}
    run(&mut writer, "FT.DROPINDEX more");
    assert!(store.indexes().memory() > memory && memory > 0);
    while store.work_on_indexes() {}
    assert_eq!(store.indexes().memory(), memory);
    assert!(Arc::ptr_eq(&first, &store.indexes().all()[0]));
}

#[test]
fn synonyms_rebuild_no_index() {
    let mut writer = writer();
    run(&mut writer, "FT.CREATE words SCHEMA t TEXT");
    let store = writer.store();
    let built = writer.store().indexes().all().remove(0);
    run(&mut writer, "FT.SYNUPDATE words group boy child");
    let definition = Arc::clone(store.catalog().get(b"words").unwrap());
    assert_eq!(definition.synonyms.len(), 2);
    assert!(Arc::ptr_eq(&built, &store.indexes().get(&definition).unwrap()));
}

#[test]
fn a_write_outside_of_all_indexes_leaves_no_work() {
    let mut writer = writer();
    run(&mut writer, CREATE);
    let store = writer.store();
    assert!(store.indexes().take_news());
    run(&mut writer, "HSET other n 1;SET doc:text 1;RPUSH doc:list 1");
    assert!(!store.indexes().take_news());
    run(&mut writer, "HSET doc:1 n 1");
    assert!(store.indexes().take_news());
}

#[test]
fn a_panic_fails_one_index_until_it_is_created_anew() {
    let mut writer = writer();
    let store = writer.store();
    let has_bug = AtomicBool::new(true);
    run(&mut writer, &format!("{CREATE};FT.CREATE more SCHEMA n TAG"));
    while store.work_on_indexes() {}
    store.indexes().observe(Box::new(move |name, _| {
        assert!(name != b"docs" || !has_bug.swap(false, Ordering::Relaxed), "a planted bug");
    }));
    for n in 0..2 {
        fill(&mut writer, 10, n);
        while store.work_on_indexes() {}
        assert!(matches!(catch_up(&store, store.applied(), 9), Err(Lag::Failed(_))));
        assert_eq!(store.indexes().failures().len(), 1);
        assert_eq!(
            (store.indexes().count_building(), store.indexes().count_behind(store.applied())),
            (0, 0)
        );
        assert!(store.indexes().backlogs.lock().indexes.values().all(|it| it.1.is_empty()));
        assert_eq!(by_key(store.indexes().all()[1].unfinished().index.records()), scan(&store));
    }
    run(&mut writer, "FT.DROPINDEX docs");
    run(&mut writer, CREATE);
    assert_eq!(by_key(catch_up(&store, store.applied(), 9).unwrap().index.records()), scan(&store));
}

#[test]
fn the_documents_of_a_backlog_count_before_they_are_indexed() {
    let mut writer = writer();
    let store = writer.store();
    store.memory.set_max(8 << 20);
    assert!(store.index_write_window().is_none());
    run(&mut writer, "FT.CREATE docs PREFIX 1 doc: SCHEMA g TAG");
    let window = || store.index_write_window().unwrap().bytes;
    run(&mut writer, &format!("HSET other g {}", "x".repeat(1 << 20)));
    assert!(window() > 0, "no index takes that key");
    run(&mut writer, &tagging("first", 1_000));
    while store.work_on_indexes() {}

    let mut written = 0;
    while window() > 0 {
        written += 1;
        assert!(written < 1_000, "the writes are never held back");
        run(&mut writer, &tagging(&written.to_string(), 1_000));
    }
    assert!(store.measure().indexes > store.indexes().memory());
    assert_eq!(
        by_key(catch_up(&store, store.applied(), 999).unwrap().index.records()),
        scan(&store)
    );
    assert!(window() > 0 && store.measure().indexes == store.indexes().memory());
}

#[test]
fn the_member_with_the_least_memory_narrows_the_window() {
    let mut writer = writer();
    let store = writer.store();
    run(&mut writer, CREATE);
    while store.work_on_indexes() {}
    let mut window_at = |hard: u64| {
        apply(&mut writer, encoded("SET key 1"), MemoryLimit::new(hard, hard));
        store.index_write_window().map(|window| window.bytes)
    };
    let narrow = window_at(32 << 20).unwrap();
    assert!(window_at(320 << 20).unwrap() > 9 * narrow);
    assert_eq!(window_at(u64::MAX), None);
}

#[test]
fn an_index_that_lags_far_counts_with_all_its_documents() {
    let mut writer = writer();
    let store = writer.store();
    let options = "VECTOR FLAT 6 TYPE UINT8 DIM 4096 DISTANCE_METRIC L2";
    run(&mut writer, &format!("FT.CREATE docs SCHEMA v {options}"));
    let write = |number| format!("HSET doc:{number} v {number:04096}");
    (0..300).for_each(|number| _ = run(&mut writer, &write(number)));
    while store.work_on_indexes() {}
    (300..1_800).for_each(|number| _ = run(&mut writer, &write(number)));
    let expected = store.measure().indexes;
    while store.work_on_indexes() {}
    assert!(expected.abs_diff(store.indexes().memory()) < expected / 4, "{expected}");
}

#[test]
fn the_links_of_a_graph_count_before_they_exist() {
    let mut writer = writer();
    let store = writer.store();
    let options = "TYPE UINT8 DIM 4 DISTANCE_METRIC L2 M 256 EF_CONSTRUCTION 4";
    run(&mut writer, &format!("FT.CREATE docs SCHEMA v VECTOR HNSW 10 {options}"));
    (0..100).for_each(|number| _ = run(&mut writer, &format!("HSET doc:{number} v {number:04}")));
    assert_eq!(catch_up(&store, store.applied(), 99).unwrap().index.node_count(), 0);
    let expected = store.indexes().memory();
    while store.work_on_indexes() {}
    assert!(expected.abs_diff(store.indexes().memory()) < expected / 4, "{expected}");
}

/// A store with 1 MB for indexing a document, and an index of the tags in the field `g`.
fn writer_with_little_memory() -> Writer {
    let mut writer = writer();
    writer.store().working_memory().set_max(512 << 10);
    writer.store().working_memory().set_spare(512 << 10);
    run(&mut writer, "FT.CREATE docs PREFIX 1 doc: SCHEMA g TAG");
    writer
}

/// The request that gives a document this many different tags. About 7,500 fit.
fn tagging(key: &str, count: u64) -> String {
    format!("HSET doc:{key} g {}", Vec::from_iter((0..count).map(|n| n.to_string())).join(","))
}

#[test]
fn an_oversized_document_fails_its_index_until_there_is_more_memory() {
    let mut writer = writer_with_little_memory();
    let store = writer.store();
    run(&mut writer, &tagging("large", 9_000));
    let failure = IndexFailure::DocumentTooLarge("doc:large".into());
    assert_eq!(catch_up(&store, store.applied(), 9).err(), Some(Lag::Failed(failure)));
    assert!(!store.work_on_indexes() && store.indexes().has_work_left());
    store.working_memory().set_max(2 << 20);
    assert_eq!(by_key(catch_up(&store, store.applied(), 9).unwrap().index.records()), scan(&store));
    assert_eq!((store.indexes().failures().len(), store.working_memory().used()), (0, 0));
}

#[test]
fn an_index_that_cannot_remove_a_document_is_built_anew() {
    for request in ["DEL doc:large", "HSET doc:large g short"] {
        let mut writer = writer_with_little_memory();
        let store = writer.store();
        run(&mut writer, &format!("{};{}", tagging("large", 7_000), tagging("small", 9)));
        catch_up(&store, store.applied(), 9).unwrap();
        store.working_memory().set_spare(0);
        run(&mut writer, request);
        let failure = IndexFailure::DocumentTooLarge("doc:large".into());
        assert_eq!(catch_up(&store, store.applied(), 9).err(), Some(Lag::Failed(failure)));
        let version = (0..99).find_map(|_| {
            writer.retry_indexes();
            catch_up(&store, store.applied(), 9).ok()
        });
        assert_eq!(by_key(version.expect(request).index.records()), scan(&store));
        assert_eq!(store.indexes().failures(), []);
    }
}

#[test]
fn other_deletions_do_not_put_off_that_build() {
    let mut writer = writer_with_little_memory();
    let store = writer.store();
    run(&mut writer, &tagging("large", 7_000));
    (0..40).for_each(|key| _ = run(&mut writer, &tagging(&key.to_string(), 1)));
    catch_up(&store, store.applied(), 9).unwrap();
    store.working_memory().set_spare(0);
    // An index that may not grow takes each new deletion before the one that is stuck.
    store.indexes().lower_reserve(0);
    store.memory.set_max(1);
    assert!(!store.indexes_may_grow());
    run(&mut writer, "DEL doc:large");
    for key in 0..40 {
        store.work_on_indexes();
        run(&mut writer, &format!("DEL doc:{key}"));
    }
    assert!(store.indexes().awaits_rebuild(), "{:?}", store.indexes().failures());
}

#[test]
fn a_lack_of_memory_delays_a_version_and_never_changes_it() {
    let mut writer = writer_with_little_memory();
    let mut rng = Rng::new(3);
    let store = writer.store();
    let mut counts = [0; 3];
    let mut waits = 0;
    let mut failures = 0;
    for step in 0..60 {
        // Two versions of 4,000 tags do not fit at once.
        let key = rng.below(3);
        let count = [0, 1, 600, 4_000, 4_001, 9_000][rng.below(6) as usize];
        counts[key as usize] = count;
        let request =
            if count == 0 { format!("DEL doc:{key}") } else { tagging(&key.to_string(), count) };
        run(&mut writer, &request);
        if step % 25 == 24 {
            drop(writer.restore(writer.snapshot()));
        }
        let others =
            rng.chance(1, 2).then(|| store.working_memory().force(Consumer::Reply, 1 << 20));
        match catch_up(&store, store.applied(), 99) {
            Ok(version) => assert!(by_key(version.index.records()) == scan(&store), "step {step}"),
            Err(Lag::Failed(_)) if counts.contains(&9_000) => failures += 1,
            Err(Lag::Behind | Lag::Building(_)) if others.is_some() => waits += 1,
            Err(lag) => panic!("step {step}: {lag:?} with {counts:?} tags"),
        }
    }
    assert!(waits > 0 && failures > 0, "{waits} waits, {failures} failures");
}

#[test]
fn an_index_without_a_long_block_fails_until_one_is_free() {
    let mut writer = writer();
    let tag = "x".repeat(Budget::LONG_BLOCK_BYTES);
    let store = writer.store();
    run(&mut writer, "FT.CREATE docs PREFIX 1 doc: SCHEMA g TAG");
    for request in [format!("HSET doc:long g {tag}"), "DEL doc:long".into()] {
        run(&mut writer, &request);
        Budget::limit_long_blocks(0);
        let failure = IndexFailure::DocumentTooLarge("doc:long".into());
        assert_eq!(catch_up(&store, store.applied(), 9).err(), Some(Lag::Failed(failure)));
        assert!(!store.work_on_indexes() && store.indexes().has_work_left());
        Budget::limit_long_blocks(usize::MAX);
        let version = (0..99).find_map(|_| catch_up(&store, store.applied(), 9).ok()).unwrap();
        assert!(by_key(version.index.records()) == scan(&store));
        assert_eq!(store.indexes().failures(), []);
    }
}
