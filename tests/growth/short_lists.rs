//! The lists of changed keys in a process that has no memory for them. Whoever reads a list must
//! learn that it is incomplete.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use nodesync::allocations;
use nodesync::commands::Event;
use nodesync::service::{Feed, stale_after};
use nodesync::store::Writer;
use nodesync::testing::indexes::{by_key, catch_up, scan};
use nodesync::testing::requests::{apply, raise_level};
use nodesync::types::{FreeMemory, Level, MemoryLimit, Outcome};

use crate::shapes::{encoded, run};

/// 30,000 sets with names of 200 bytes, and values of 1,000.
const SETS: &str = "n{SADD $line# @ ;}";

/// A store of the released level that keeps all lists, in a process with these free bytes.
fn writer_with(data: &str, free_bytes: usize) -> Writer {
    let mut writer = Writer::new();
    raise_level(&mut writer, Level::RELEASED);
    run(&mut writer, data);
    writer.want_changes(true);
    writer.want_filled(true);
    writer.let_changes_take(usize::MAX);
    writer.note_changed_keys();
    writer.store().working_memory().set_gauge(Box::new(move || FreeMemory::exactly(free_bytes)));
    writer
}

fn events(writer: &Writer) -> Vec<Event> {
    writer.changes().iter().map(|change| change.event).collect()
}

fn assert_consumers_assume_any_change(writer: &Writer) {
    let before = writer.applied().index - 1;
    let mut feed = Feed::new(usize::MAX, before);
    feed.take_entry(writer);
    assert!(feed.page(Some(before), 1).is_err(), "the feed reports the gap");
    assert!(stale_after(writer.changes(), writer.hidden()).is_none(), "all caches are flushed");
    assert!(writer.has_cleared(), "all blocked clients look again");
}

#[test]
fn swapdb_without_memory_for_its_lists_has_the_same_result() {
    const FREE_BYTES: usize = 10 << 20;
    let (mut short, mut rich) = (writer_with(SETS, FREE_BYTES), writer_with(SETS, usize::MAX));
    let size = short.store().bounded_bytes() + FREE_BYTES as u64;
    let limit = MemoryLimit { process: size, ..MemoryLimit::new(size, 2 * size) };
    let commands = encoded("SET before v ; SWAPDB 0 1 ; SET after v");
    apply(&mut rich, commands.clone(), limit);
    let peak = allocations::measure(|| _ = apply(&mut short, commands, limit)).peak;
    assert!(peak < FREE_BYTES as u64 + (2 << 20), "{peak}");
    assert_eq!((short.digest(), short.store().stats().tombstones), (rich.digest(), 30_001));

    assert_consumers_assume_any_change(&short);
    assert!(short.snapshot_with_changes().take_changed_keys().is_none());
    // The other commands keep their notifications.
    assert_eq!(events(&short), [Event::Set, Event::Load, Event::Set]);
    assert!(!short.has_lost_notifications());
    assert_eq!((rich.changes().len(), rich.filled().len()), (60_004, 30_000));
}

#[test]
fn a_list_that_overflows_says_so_and_the_next_entry_has_a_whole_one() {
    let mut writer = writer_with("SET k v", 1 << 20);
    assert_eq!(run(&mut writer, "MSET n{# v}"), Outcome::Done);
    assert_consumers_assume_any_change(&writer);
    assert!(writer.has_lost_notifications() && writer.changes().len() < 20_000);

    let retained = allocations::measure(|| _ = run(&mut writer, "SET k w")).retained;
    assert!(retained < -(1 << 20), "the long list is freed: {retained}");
    assert_eq!(events(&writer), [Event::Set]);
    assert!(!writer.has_lost_notifications() && !writer.changes_are_bare());
}

/// Runs a command beside ten indexes, with and without free memory. It replaces one document by
/// 30,000, and must save `saved_bytes_min` without that memory.
fn assert_indexes_give_way(data: &str, command: &str, saved_bytes_min: u64) {
    let peaks = [usize::MAX, 1 << 20].map(|free_bytes| {
        let mut writer = Writer::new();
        let (store, free_now) = (writer.store(), Arc::new(AtomicUsize::new(usize::MAX)));
        let measured = Arc::clone(&free_now);
        let free = move || FreeMemory::exactly(measured.load(Ordering::Relaxed));
        store.working_memory().set_gauge(Box::new(free));
        writer.derive_indexes();
        run(&mut writer, data);
        for name in 0..10 {
            run(&mut writer, &format!("FT.CREATE {name} PREFIX 1 doc: SCHEMA n NUMERIC"));
        }
        let version = || catch_up(&store, store.applied(), usize::MAX).unwrap();
        let documents = || by_key(version().index.records());
        assert_eq!(documents().len(), 1);
        while store.work_on_indexes() {}

        free_now.store(free_bytes, Ordering::Relaxed);
        let peak = allocations::measure(|| _ = run(&mut writer, command)).peak;
        free_now.store(usize::MAX, Ordering::Relaxed);
        assert!(documents() == scan(&store) && documents().len() == 30_000);
        peak
    });
    assert!(peaks[1] + saved_bytes_min < peaks[0], "{peaks:?}");
}

#[test]
fn indexes_without_memory_to_list_the_swapped_documents_read_all_slots_anew() {
    let data = "n{HSET doc:# n 1 ;} SWAPDB 0 1 ; HSET doc:old n 1";
    assert_indexes_give_way(data, "SWAPDB 0 1", 2 << 20);
}

#[test]
fn indexes_without_memory_to_list_the_documents_of_an_entry_read_all_slots_anew() {
    assert_indexes_give_way("HSET doc:old n 1", "n{HSET doc:# n 1 ;} DEL doc:old", 1 << 20);
}
