//! Long members count lower from feature level 11 on, on every copy of the state.

use nodesync_base::types::{Database, Level, MemoryLimit, Outcome};

use super::{Writer, snapshot_bytes};
use crate::Snapshot;
use crate::testing::requests::{apply, encoded, raise_level, run};

/// A store at level 10 with a sorted set of 100 members of 400 bytes.
fn at_level_10() -> Writer {
    let mut writer = Writer::new();
    raise_level(&mut writer, Level(10));
    for number in 0..100 {
        run(&mut writer, &format!("ZADD scores {number} {number:0400}"));
    }
    writer
}

fn restored(writer: &Writer) -> Writer {
    let mut restored = Writer::new();
    drop(restored.restore(Snapshot::read(&mut &snapshot_bytes(writer)[..]).unwrap()));
    restored
}

#[test]
fn the_entry_that_raises_the_level_lowers_the_count_on_each_copy() {
    let built = at_level_10();
    let limit = MemoryLimit::new(100_000, 130_000);
    for mut writer in [restored(&built), built] {
        // The figure of 0.4.0.
        assert_eq!(writer.store().data_bytes(), 121_272);
        assert_eq!(apply(&mut writer, encoded("SET k v"), limit), Outcome::OUT_OF_MEMORY);
        let (digest, stats) = (writer.digest(), writer.store().stats());

        raise_level(&mut writer, Level(11));
        assert_eq!(writer.store().data_bytes(), 79_757);
        assert_eq!(restored(&writer).store().data_bytes(), 79_757);
        assert_eq!(writer.snapshot().counted_bytes(), 79_757);
        assert_eq!((writer.digest(), writer.store().stats()), (digest, stats));
        assert_ne!(apply(&mut writer, encoded("SET k v"), limit), Outcome::OUT_OF_MEMORY);
    }
}

#[test]
fn a_copy_is_admitted_by_the_count_of_its_level() {
    let mut writer = at_level_10();
    let limit = MemoryLimit::new(150_000, 200_000);
    assert_eq!(apply(&mut writer, encoded("COPY scores twin"), limit), Outcome::OUT_OF_MEMORY);
    raise_level(&mut writer, Level(11));
    assert_ne!(apply(&mut writer, encoded("COPY scores twin"), limit), Outcome::OUT_OF_MEMORY);
    let long_member = format!("ZADD flushed 1 {}", "m".repeat(9_000));
    for request in ["DEL twin", "SWAPDB 0 1", &long_member, "FLUSHDB"] {
        run(&mut writer, request);
    }
    assert_eq!(writer.store().data_bytes(), restored(&writer).store().data_bytes());
    assert_eq!(writer.store().data_bytes(), 79_757 + Database::PREFIX_LEN as u64);
}

#[test]
fn the_discount_of_a_huge_member_leaves_memory_for_its_copy() {
    const LEN: u64 = 16 << 20;
    for (command, reserve_at_10) in [("ZADD key 1", 0), ("SADD key", LEN / 2)] {
        let mut writer = Writer::new();
        raise_level(&mut writer, Level(10));
        let store = writer.store();
        store.working_memory().set_max(1 << 20);
        run(&mut writer, &format!("{command} {}", "m".repeat(LEN as usize)));
        assert_eq!(store.copy_reserve() >> 20, reserve_at_10 >> 20);
        let before = store.data_bytes() + store.copy_reserve();
        raise_level(&mut writer, Level(11));
        assert!((2 * LEN..=before).contains(&(store.data_bytes() + store.copy_reserve())));
    }
}
