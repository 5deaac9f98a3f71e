//! When a store writes the files of its indexes, and when it uses them.

use std::sync::Arc;

use nodesync_base::clock::Now;
use nodesync_raft::testing::MemoryDisk;
use nodesync_raft::wal::Disk;
use nodesync_store::testing::indexes::{
    CREATE, by_key, catch_up, fill, scan, through_bytes, writer,
};
use nodesync_store::testing::requests::run;
use nodesync_store::{CacheSaver, SaveContext, Store, Writer};

use crate::IndexFiles;

fn writer_with_cache(disk: &Arc<MemoryDisk>, is_suspect: bool) -> Writer {
    let mut writer = writer();
    writer.store().indexes().open_cache(Box::new(IndexFiles(Arc::clone(disk))), is_suspect);
    run(&mut writer, CREATE);
    writer
}

/// Completes the indexes. True if the saver then writes a file at this second.
fn saves(saver: &mut CacheSaver, store: &Store, second: u64, headroom: u64) -> bool {
    while store.work_on_indexes() {}
    let now = Now(second * 1_000_000);
    let context = SaveContext {
        now,
        disk_headroom: &|| headroom,
        is_stopping: false,
        is_cancelled: &|| false,
    };
    saver.tend(store, &context)
}

#[test]
fn a_file_is_written_rarely_and_gives_way() {
    let (disk, saver) = (Arc::<MemoryDisk>::default(), &mut CacheSaver::default());
    let mut writer = writer_with_cache(&disk, false);
    let (store, ample) = (writer.store(), u64::MAX);
    for (writes, second, headroom, is_saved, files, why) in [
        (100, 0, ample, false, 0, "a small index"),
        (2_500, 1, ample, true, 1, "many changes"),
        (2_500, 1, ample, false, 1, "the pause"),
        (1, 2, ample, true, 1, "the end of the pause"),
        (100, 3, ample, false, 1, "few changes"),
        (1, 3_600, ample, true, 1, "an hour"),
        (1, 3_601, 1 << 20, false, 0, "a full disk"),
        (1, 3_602, ample, true, 1, "free space"),
    ] {
        fill(&mut writer, writes, store.applied() as usize);
        assert_eq!(saves(saver, &store, second, headroom), is_saved, "{why}");
        assert_eq!(disk.list().unwrap().len(), files, "{why}");
    }
    fill(&mut writer, 2_500, 0);
    disk.fail_next_write();
    assert!(!saves(saver, &store, 3_603, ample) && disk.list().unwrap().len() == 1);
    run(&mut writer, &format!("FLUSHALL;{CREATE}"));
    assert!(!saves(saver, &store, 3_604, ample) && disk.list().unwrap().is_empty());
}

#[test]
fn a_file_lacks_a_smaller_part_of_a_graph_than_of_other_indexes() {
    let (disk, saver) = (Arc::<MemoryDisk>::default(), &mut CacheSaver::default());
    let mut writer = writer_with_cache(&disk, false);
    let store = writer.store();
    store.indexes().shorten_turns();
    run(&mut writer, "FT.CREATE graph SCHEMA v VECTOR HNSW 6 TYPE INT8 DIM 3 DISTANCE_METRIC L2");
    for (second, keys) in [(0, 100..300), (1, 300..302)] {
        for key in keys {
            run(&mut writer, &format!("HSET {key} v {key}"));
        }
        assert!(saves(saver, &store, second, u64::MAX), "{second}");
    }
}

#[test]
fn a_file_serves_after_the_replay_and_after_a_snapshot_but_not_in_a_crash_loop() {
    let disk = Arc::<MemoryDisk>::default();
    for (is_suspect, reused) in [(false, 0), (false, 2_500), (true, 0)] {
        let (mut writer, saver) =
            (writer_with_cache(&disk, is_suspect), &mut CacheSaver::default());
        let store = writer.store();
        fill(&mut writer, 10, 0);
        assert!(!saves(saver, &store, 0, u64::MAX));
        fill(&mut writer, 2_500, 1);
        store.indexes().end_replay();
        assert_eq!(saves(saver, &store, 1, u64::MAX), reused == 0);
        assert_eq!(store.indexes().cache_stats().reused_documents, reused);

        fill(&mut writer, 10, 2);
        drop(writer.restore(through_bytes(writer.snapshot())));
        // These writes meet the load.
        assert!(catch_up(&store, store.applied(), 1).is_err());
        run(&mut writer, "DEL doc:20;HSET doc:21 n 3");
        let version = catch_up(&store, store.applied(), usize::MAX).unwrap();
        assert!(by_key(version.index.records()) == scan(&store));
        assert_eq!(store.indexes().cache_stats().reused_documents, reused + 2_490);
    }
}
