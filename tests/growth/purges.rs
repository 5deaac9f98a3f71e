//! The removal of a tombstone copies the table of its slot if a snapshot shares that. Such a copy
//! is as large as the table, however few records it still has.

use std::cell::Cell;

use nodesync::commands::{Command, Evict, SetEvictionPolicy};
use nodesync::store::{WaitFor, Writer};
use nodesync::testing::requests::{apply, entry_at, raise_level};
use nodesync::types::{Entry, FreeMemory, Level, MemoryLimit, Payload, Purge, Version, Write};

const TOMBSTONES: u64 = 150_000;

/// Applies an entry, and returns whether the writer waited for snapshots.
fn waits(writer: &mut Writer, payload: Payload) -> bool {
    let (entry, has_waited) =
        (Entry { index: writer.applied().index + 1, term: 1, payload }, Cell::new(false));
    let throttle = |reason: WaitFor<'_>| {
        has_waited.update(|before| before || matches!(reason, WaitFor::Snapshots));
    };
    writer.apply_throttled(&entry, false, Some(&throttle)).unwrap();
    has_waited.get()
}

fn checkpoint(_: &Writer, floor: Version) -> Payload {
    Payload::Checkpoint { floor, purge: Purge::Unbounded }
}

fn eviction(writer: &Writer, floor: Version) -> Payload {
    entry_at(writer, Command::from(Evict { victims: Vec::new(), floor }).to_vec(), 0).payload
}

/// A cache whose sparse tables hold 15,000 tombstones. They take 1.8 MB.
fn purged_cache(free_bytes: usize) -> Writer {
    let mut writer = Writer::new();
    raise_level(&mut writer, Level::NEWEST);
    let policy = SetEvictionPolicy { change: "allkeys-lru".parse().unwrap(), is_initial: false };
    apply(&mut writer, Command::from(policy).to_vec(), MemoryLimit::NONE);
    for first in (1..=TOMBSTONES).step_by(500) {
        let deletion = |n| Write::new(Version(n), format!("job-{n}").as_bytes(), None);
        waits(&mut writer, Payload::Merge((first..first + 500).map(deletion).collect()));
    }
    let purge = checkpoint(&writer, Version(TOMBSTONES - 15_000));
    waits(&mut writer, purge);
    writer.store().working_memory().set_max(4 << 20);
    writer.store().working_memory().set_gauge(Box::new(move || FreeMemory::exactly(free_bytes)));
    writer
}

#[test]
fn a_purge_waits_for_a_snapshot_only_if_the_copies_of_its_tables_do_not_fit() {
    for purge in [checkpoint, eviction] {
        for (has_snapshot, free_bytes, must_wait) in
            [(true, 1 << 20, true), (true, 3 << 20, false), (false, 0, false)]
        {
            let mut writer = purged_cache(free_bytes);
            let _snapshot = has_snapshot.then(|| writer.snapshot());
            let payload = purge(&writer, Version(TOMBSTONES));
            assert_eq!(waits(&mut writer, payload), must_wait, "{free_bytes} bytes are free");
            assert_eq!(writer.store().stats().tombstones, 0);
        }
    }
}
