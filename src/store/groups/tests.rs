//! Copies from their source to their destination.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::rng::Rng;
use nodesync_base::types::{Level, Record, Spill, UnixTime, Version};
use nodesync_base::values::{Collection, Entry, Head, Kind, Score, StreamId};

use super::arrived::{Arrived, SpillRule};
use super::copy::{SlotCopy, StubDigests};
use super::copy_stream::{CopyError, CopyStream};
use crate::records::slot::slot_of;
use crate::tests::stubs::DeviceSpill;

const CHUNK: usize = 4 << 10;
const ENTRIES: u64 = 20_000;

fn copy_of(collection: &Collection, deadline: Option<u64>) -> SlotCopy {
    let collection = collection.clone();
    let deadline = deadline.map(UnixTime);
    let record = Record::of_collection(Version(1), b"key", collection, deadline);
    SlotCopy(BTreeMap::from([(slot_of(b"key"), [record].into_iter().collect())]))
}

fn add(collection: &mut Collection, number: u64, value: u64) {
    let name = format!("name-{number}").into_bytes();
    let count = collection.as_ref().count();
    match collection.as_ref().kind() {
        Kind::List => collection.insert(if value.is_multiple_of(2) { 0 } else { count }, &name),
        Kind::Set => _ = collection.put(Entry::one(&name)),
        Kind::SortedSet => _ = collection.set_score(&name, Score::new(value as f64).unwrap()),
        Kind::TimeSeries => {
            collection.put_row(&[0], &value.to_le_bytes());
            collection.put_row(&(0xf0 << 56 | number).to_be_bytes(), &name);
        }
        Kind::Stream => {
            let mut stream = collection.stream_mut();
            stream.set_head(Head { added: value, ..Head::default() });
            stream.add(StreamId { ms: number, seq: 0 }, &[&b"field"[..], &name[..]]);
        }
        Kind::Hash => {
            collection.put(Entry::two(&name, &value.to_le_bytes()));
            collection.set_deadline(&name, (value.is_multiple_of(3)).then_some(1_000 + value));
        }
    }
}

fn remove(collection: &mut Collection, number: u64) {
    let name = format!("name-{number}").into_bytes();
    let count = collection.as_ref().count();
    match collection.as_ref().kind() {
        Kind::List if number.is_multiple_of(2) => collection.remove_range(0..1),
        Kind::List => collection.remove_range(count - 1..count),
        Kind::SortedSet => _ = collection.remove_member(&name),
        Kind::Stream => _ = collection.stream_mut().remove_entry(StreamId { ms: number, seq: 0 }),
        Kind::TimeSeries => _ = collection.remove_row(&(0xf0 << 56 | number).to_be_bytes()),
        _ => _ = collection.remove(&name),
    }
}

/// Sends a pass at this time, and checks the result. Returns the number of its bytes.
fn pass(stream: &mut CopyStream, arrived: &mut Arrived, copy: SlotCopy, time: u64) -> u64 {
    let time = UnixTime(time);
    let before = stream.offset();
    stream.renew(copy.clone(), time, Level::NEWEST);
    for number in 0_u32.. {
        let chunk = stream.take(CHUNK).unwrap();
        if chunk.is_empty() {
            break;
        }
        arrived.take(&chunk, Some(Version(2)), None).unwrap();
        assert!(arrived.is_whole(), "no entry may have to decode more than its own bytes");
        // The destination restarts from a snapshot.
        if number.is_power_of_two() {
            let mut restored = Arrived::default();
            arrived.write_pieces(Level::NEWEST, |piece| restored.take(piece, None, None)).unwrap();
            assert_eq!(restored.memory(), arrived.memory());
            *arrived = restored;
            let offset = stream.offset();
            stream.rewind();
            assert_eq!((stream.take(CHUNK), stream.offset()), (Ok(chunk), offset));
        }
    }
    assert_eq!(arrived.digest(time), copy.digest(time, &StubDigests::default()));
    stream.offset() - before
}

#[test]
fn a_large_collection_comes_in_parts_and_then_only_its_changes() {
    for kind in Kind::ALL {
        let mut rng = Rng::new(1);
        let mut collection = Collection::new(kind);
        (0..ENTRIES).for_each(|number| add(&mut collection, number, number));
        let (stream, arrived) = &mut (CopyStream::default(), Arrived::default());
        // A key that has expired comes as a tombstone, so no patch may build on it.
        let tombstone = size_of::<u64>() + Record::new(Version(1), b"key", None).encoded_len();
        assert_eq!(pass(stream, arrived, copy_of(&collection, Some(1)), 2), tombstone as u64);
        assert_eq!(arrived.copy.tombstones_since(&SlotCopy::default(), UnixTime(0)).len(), 1);
        assert!(pass(stream, arrived, copy_of(&collection, None), 2) > 10 * ENTRIES);
        for writes in [0, 1, 50, 1_000] {
            for _ in 0..writes {
                add(&mut collection, rng.below(2 * ENTRIES), rng.below(100));
                remove(&mut collection, rng.below(ENTRIES));
            }
            let bytes = pass(stream, arrived, copy_of(&collection, Some(9 + writes)), 2);
            assert!(bytes < 4_000 + 80 * writes, "{kind:?}: {bytes} for {writes} writes");
        }
        // Another value has taken the key, and has no entry in common.
        let mut other = Collection::new(kind);
        (2 * ENTRIES..2 * ENTRIES + 1_000).for_each(|number| add(&mut other, number, 1));
        pass(stream, arrived, copy_of(&other, None), 2);
    }
}

#[test]
fn a_destination_of_the_last_release_gets_a_stream_whole_and_never_holds_two_versions() {
    let mut collection = Collection::new(Kind::Stream);
    (0..ENTRIES).for_each(|number| add(&mut collection, number, number));
    let mut stream = CopyStream::default();
    let mut arrived = Arrived::default();
    for number in [ENTRIES, ENTRIES + 1] {
        add(&mut collection, number, number);
        stream.renew(copy_of(&collection, None), UnixTime(0), Level::BOUNDS);
        while !stream.has_ended() {
            arrived.take(&stream.take(CHUNK).unwrap(), Some(Version(2)), None).unwrap();
            assert_eq!(arrived.copy.get(b"key").is_some(), stream.has_ended());
        }
        assert_eq!(stream.patch_bytes(), 0);
        assert_eq!(arrived.digest(UnixTime(0)), stream.digest(UnixTime(0)));
    }
}

#[test]
fn a_patch_that_does_not_fit_is_refused() {
    let mut hash = Collection::new(Kind::Hash);
    add(&mut hash, 0, 1);
    for steps in [&b"\x00\x09"[..], b"\x05\x01a\x00", b"\x02\x01a\x00", b"\x01\x06name-0\x00"] {
        assert!(hash.clone().patch(steps).is_err(), "{steps:?}");
    }
}

#[test]
fn a_cold_value_arrives_cold_and_its_digest_needs_no_read() {
    let device = Arc::new(DeviceSpill(Arc::default()));
    let rule = SpillRule { spill: device.clone(), step_bytes: 0 };
    let collections = Kind::ALL.map(|kind| {
        let mut collection = Collection::new(kind);
        (0..ENTRIES).for_each(|number| add(&mut collection, number, 3 * number + 1));
        Record::of_collection(Version(1), b"key", collection, None)
    });
    for record in collections.iter().chain([&Record::new(Version(1), b"key", Some(&[7; 999]))]) {
        let time = UnixTime(0);
        let what = record.key_type();
        let cold = SlotCopy::of_record(device.spill(record).unwrap());
        let mut stream = CopyStream::default();
        let mut arrived = Arrived::default();
        stream.renew(cold.clone(), time, Level::NEWEST);
        assert!(stream.needs_disk(), "{what:?}");
        while !stream.has_ended() {
            arrived.take(&stream.take(16 * CHUNK).unwrap(), Some(Version(2)), Some(&rule)).unwrap();
        }
        let mut restored = Arrived::default();
        arrived.write_pieces(Level::NEWEST, |it| restored.take(it, None, Some(&rule))).unwrap();
        assert_eq!(restored.copy.get(b"key"), Some(&record.clone().stamped(Version(2))));

        device.0.is_broken.store(true, Relaxed);
        for arrived in [arrived, restored] {
            assert!(arrived.cold_bytes > arrived.memory() / 2, "{what:?}: {}", arrived.cold_bytes);
            assert_eq!(arrived.digest(time), stream.digest(time), "{what:?}");
        }
        let mut failing = CopyStream::default();
        failing.renew(cold, time, Level::NEWEST);
        let error = (0..99).find_map(|_| failing.take(16 * CHUNK).err());
        assert_eq!(error, Some(CopyError::Unreadable), "{what:?}");
        device.0.is_broken.store(false, Relaxed);
    }
}

#[test]
fn a_value_that_is_demoted_during_a_move_is_neither_sent_again_nor_read() {
    let device = DeviceSpill(Arc::default());
    let time = UnixTime(0);
    let record = Record::new(Version(1), b"key", Some(&[7; 999]));
    let (stream, arrived) = &mut (CopyStream::default(), Arrived::default());
    pass(stream, arrived, SlotCopy::of_record(record.clone()), 0);
    stream.renew(SlotCopy::of_record(device.spill(&record).unwrap()), time, Level::NEWEST);
    assert!(stream.has_ended());
    assert_eq!((stream.digest(time), device.0.reads.load(Relaxed)), (arrived.digest(time), 0));
}
