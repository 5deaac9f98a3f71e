//! Walks of active defragmentation that move every allocation which they may.

use nodesync_base::rng::Rng;
use nodesync_base::types::{Level, Record, UnixTime};
use nodesync_base::values::{Allocation, Placement};

use super::{checkpoint, snapshot_bytes};
use crate::testing::large_values::{ALL_TYPES, edit};
use crate::testing::requests::{raise_level, run};
use crate::{DefragCounts, DefragCursor, DefragStep, Writer};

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
