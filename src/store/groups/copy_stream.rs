//! The source's side of a copy: the bytes that bring the destination up to a [`SlotCopy`].
//!
//! A collection that is longer than a chunk travels as its first entry and patches. So neither side
//! works on all of it at once, and a later pass brings only the entries that have changed. Any
//! other long value travels whole, and is encoded one chunk at a time.

use bytes::{BufMut, Bytes};

use super::copy::{SlotCopy, encode_record};
use super::copy_reader::PATCH;
use crate::codec::resumable::Encoder;
use crate::codec::{ByteForm, put_bytes};
use crate::types::{Level, Record, UnixTime, Version};
use crate::values::{Diff, Kind};

/// From this length on, a record that travels whole is encoded one chunk at a time.
const LONG_RECORD_LEN_MIN: usize = 256 << 10;

/// Records on their way into chunks.
#[derive(Debug, Default)]
pub struct CopyStream {
    /// The records that the destination has once it has all of the stream, as of this time.
    copy: SlotCopy,
    time: UnixTime,
    /// The records of this pass, each with the version of it that the destination has.
    records: std::vec::IntoIter<(Record, Option<Record>)>,
    /// The record whose patches are under way.
    patched: Option<(Record, Diff)>,
    /// The long record that is under way, and the number of its remaining bytes.
    streamed: Option<(Encoder, usize)>,
    /// The feature level of the destination.
    level: Level,
    patch_bytes: usize,
    encoded: Bytes,
    /// `encoded` before the latest chunk was taken.
    with_latest: Bytes,
    offset: u64,
}

impl CopyStream {
    /// Begins a pass that brings the destination up to this copy, as far as it matters at `time`.
    /// The previous pass must have ended. Only a destination at level 8 takes patches and
    /// tombstones.
    pub fn renew(&mut self, copy: SlotCopy, time: UnixTime, destination: Level) {
        let with_base = |record: Record| {
            // A record that had expired has left no value at the destination.
            let base = self.copy.get(record.key()).filter(|sent| sent.is_live(self.time));
            (record, base.cloned())
        };
        let mut records = copy.changes_since(&self.copy, time);
        if destination >= Level::TRANSACTIONS {
            records.extend(copy.tombstones_since(&self.copy, time));
        }
        self.records = records.into_iter().map(with_base).collect::<Vec<_>>().into_iter();
        (self.copy, self.time, self.level, self.patch_bytes) = (copy, time, destination, 0);
    }

    /// The copy of the latest pass.
    pub fn copy(&self) -> &SlotCopy {
        &self.copy
    }

    /// The number of bytes that were taken.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// True once all bytes of the pass were taken.
    pub fn has_ended(&self) -> bool {
        let is_between_records = self.patched.is_none() && self.streamed.is_none();
        self.encoded.is_empty() && is_between_records && self.records.len() == 0
    }

    /// True while a long record that travels whole is under way.
    pub fn is_in_long_record(&self) -> bool {
        self.streamed.is_some()
    }

    /// The bytes of the patches of this pass.
    pub fn patch_bytes(&self) -> usize {
        self.patch_bytes
    }

    /// The next bytes, none at the end; `None` for a record that has no byte form.
    pub fn take(&mut self, len_max: usize) -> Option<Bytes> {
        if self.encoded.is_empty() {
            let mut encoded = Vec::new();
            while encoded.len() < len_max {
                if let Some((mut encoder, len)) = self.streamed.take() {
                    let taken = len.min(len_max - encoded.len());
                    encoder.fill(&mut encoded, taken);
                    self.streamed = (taken < len).then_some((encoder, len - taken));
                } else if let Some(patched) = self.patched.take() {
                    self.put_patch(patched, &mut encoded, len_max);
                } else if let Some((record, base)) = self.records.next() {
                    // A snapshot of the destination needs the byte form even after patches.
                    u32::try_from(record.encoded_len()).ok()?;
                    self.begin(record, base.as_ref(), &mut encoded, len_max);
                } else {
                    break;
                }
            }
            self.encoded = encoded.into();
        }
        // The few bytes beyond the limit are not worth an entry of their own.
        let len = if self.encoded.len() < 2 * len_max { self.encoded.len() } else { len_max };
        self.offset += len as u64;
        self.with_latest = self.encoded.clone();
        Some(self.encoded.split_to(len))
    }

    /// Puts the latest chunk back, because the destination has refused it.
    pub fn rewind(&mut self) {
        self.offset -= (self.with_latest.len() - self.encoded.len()) as u64;
        self.encoded = self.with_latest.clone();
    }

    /// Begins a record, or its patches.
    fn begin(&mut self, record: Record, base: Option<&Record>, out: &mut Vec<u8>, len_max: usize) {
        let is_long = record.encoded_len() >= len_max;
        let may_patch = |kind: Kind| {
            self.level >= if kind == Kind::Stream { Level::STREAM_PATCHES } else { Level::BOUNDS }
        };
        let Some(new) = record.collection().filter(|it| is_long && may_patch(it.kind())) else {
            // The destination may have no memory for both versions of a long value.
            if base.is_some_and(|base| base.encoded_len() >= LONG_RECORD_LEN_MIN) {
                self.begin_whole(&Record::new(Version::default(), record.key(), None), out);
            }
            return self.begin_whole(&record, out);
        };
        if let Some(diff) = base.and_then(|base| Diff::between(base.collection()?, new)) {
            self.patched = Some((record, diff));
            return;
        }
        let Some((seed, diff)) = Diff::from_first_entry(new) else {
            return self.begin_whole(&record, out);
        };
        let seed = Record::of_collection(Version::default(), record.key(), seed, None);
        self.patched = Some((record, diff));
        self.begin_whole(&seed, out);
    }

    fn begin_whole(&mut self, record: &Record, out: &mut Vec<u8>) {
        let len = record.encoded_len();
        if len < LONG_RECORD_LEN_MIN {
            return encode_record(record, &mut |piece| out.put_slice(piece));
        }
        out.put_u64_le(len as u64);
        self.streamed = Some((record.encoder(), len));
    }

    fn put_patch(&mut self, patched: (Record, Diff), out: &mut Vec<u8>, len_max: usize) {
        let ((record, mut diff), mut patch) = (patched, Vec::new());
        put_bytes(&mut patch, record.key());
        record.deadline().put(&mut patch);
        if !diff.write(&mut patch, len_max - out.len()) {
            self.patched = Some((record, diff));
        }
        self.patch_bytes += patch.len();
        out.put_u64_le(PATCH | patch.len() as u64);
        out.put_slice(&patch);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::rng::Rng;
    use crate::store::groups::copy::Arrived;
    use crate::store::slot::slot_of;
    use crate::values::{Collection, Entry, Head, Score, StreamId};

    const CHUNK: usize = 4 << 10;
    const ENTRIES: u64 = 20_000;

    fn copy_of(collection: &Collection, deadline: Option<u64>) -> SlotCopy {
        let (collection, deadline) = (collection.clone(), deadline.map(UnixTime));
        let record = Record::of_collection(Version(1), b"key", collection, deadline);
        SlotCopy(BTreeMap::from([(slot_of(b"key"), [record].into_iter().collect())]))
    }

    fn add(collection: &mut Collection, number: u64, value: u64) {
        let (name, count) = (format!("name-{number}").into_bytes(), collection.as_ref().count());
        match collection.as_ref().kind() {
            Kind::List => collection.insert(if value.is_multiple_of(2) { 0 } else { count }, &name),
            Kind::Set => _ = collection.put(Entry::one(&name)),
            Kind::SortedSet => _ = collection.set_score(&name, Score::new(value as f64).unwrap()),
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
        let (name, count) = (format!("name-{number}").into_bytes(), collection.as_ref().count());
        match collection.as_ref().kind() {
            Kind::List if number.is_multiple_of(2) => collection.remove_range(0..1),
            Kind::List => collection.remove_range(count - 1..count),
            Kind::SortedSet => _ = collection.remove_member(&name),
            Kind::Stream => {
                _ = collection.stream_mut().remove_entry(StreamId { ms: number, seq: 0 })
            }
            _ => _ = collection.remove(&name),
        }
    }

    /// Sends a pass at this time, and checks the result. Returns the number of its bytes.
    fn pass(stream: &mut CopyStream, arrived: &mut Arrived, copy: SlotCopy, time: u64) -> u64 {
        let (time, before) = (UnixTime(time), stream.offset());
        stream.renew(copy.clone(), time, Level::NEWEST);
        for number in 0_u32.. {
            let chunk = stream.take(CHUNK).unwrap();
            if chunk.is_empty() {
                break;
            }
            arrived.take(&chunk, Some(Version(2))).unwrap();
            assert!(arrived.is_whole(), "no entry may have to decode more than its own bytes");
            // The destination restarts from a snapshot.
            if number.is_power_of_two() {
                let mut restored = Arrived::default();
                arrived.write_pieces(|piece| restored.take(piece, None)).unwrap();
                assert_eq!(restored.memory(), arrived.memory());
                *arrived = restored;
                let offset = stream.offset();
                stream.rewind();
                assert_eq!((stream.take(CHUNK), stream.offset()), (Some(chunk), offset));
            }
        }
        assert_eq!(arrived.copy.digest(time), copy.digest(time));
        stream.offset() - before
    }

    #[test]
    fn a_large_collection_comes_in_parts_and_then_only_its_changes() {
        for kind in Kind::ALL {
            let (mut rng, mut collection) = (Rng::new(1), Collection::new(kind));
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
        let (mut stream, mut arrived) = (CopyStream::default(), Arrived::default());
        for number in [ENTRIES, ENTRIES + 1] {
            add(&mut collection, number, number);
            stream.renew(copy_of(&collection, None), UnixTime(0), Level::BOUNDS);
            while !stream.has_ended() {
                arrived.take(&stream.take(CHUNK).unwrap(), Some(Version(2))).unwrap();
                assert_eq!(arrived.copy.get(b"key").is_some(), stream.has_ended());
            }
            assert_eq!(stream.patch_bytes(), 0);
            assert_eq!(arrived.copy.digest(UnixTime(0)), stream.copy().digest(UnixTime(0)));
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
}
