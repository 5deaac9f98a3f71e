//! The source's side of a copy: the bytes that bring the destination up to a [`SlotCopy`].
//!
//! A collection that is longer than a chunk travels as its first entry and patches. So neither side
//! works on all of it at once, and a later pass brings only the entries that have changed. Any
//! other long value travels whole, and is encoded one chunk at a time.
//!
//! A cold value is loaded when its turn comes, so a reader thread encodes the chunks of its pass.

use bytes::{BufMut, Bytes};
use nodesync_base::codec::resumable::Encoder;
use nodesync_base::codec::{ByteForm, put_bytes};
use nodesync_base::types::{Level, Record, UnixTime, Version};
use nodesync_base::values::{Diff, Kind, cold};

use super::copy::{SlotCopy, StubDigests, encode_record};
use super::copy_reader::{LENGTH_LEN, PATCH};

/// From this length on, a record that travels whole is encoded one chunk at a time.
const LONG_RECORD_LEN_MIN: usize = 256 << 10;

/// Why a copy cannot go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyError {
    /// A value that must travel whole has 4 GiB or more.
    TooLong,
    /// A cold value is damaged.
    Unreadable,
}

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
    /// True if this pass has cold values.
    has_cold: bool,
    digests: StubDigests,
    error: Option<CopyError>,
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
        if destination.rules().has_transactions {
            records.extend(copy.tombstones_since(&self.copy, time));
        }
        self.records = records.into_iter().map(with_base).collect::<Vec<_>>().into_iter();
        let is_cold = |(record, base): &(Record, Option<Record>)| {
            record.is_cold() || base.as_ref().is_some_and(Record::is_partly_cold)
        };
        self.has_cold = self.records.as_slice().iter().any(is_cold);
        // These values were demoted after an earlier pass had sent them.
        for stub in copy.records().filter(|record| record.is_stub()) {
            let sent = self.copy.get(stub.key());
            if let Some(sent) = sent.filter(|sent| !sent.is_stub() && sent.is_same(stub)) {
                self.digests.note(stub, sent);
            }
        }
        self.copy = copy;
        self.time = time;
        self.level = destination;
        self.patch_bytes = 0;
    }

    /// The digest of the keys that exist at `time`, whatever their versions. The pass must have
    /// ended, and `time` must be its own: then no value has to be loaded.
    pub fn digest(&self, time: UnixTime) -> u64 {
        self.copy.digest(time, &self.digests)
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

    /// True if [`CopyStream::prepare`] may read the disk.
    pub fn needs_disk(&self) -> bool {
        self.has_cold && self.encoded.is_empty() && self.error.is_none() && !self.has_ended()
    }

    /// Encodes the bytes for the next [`CopyStream::take`].
    pub fn prepare(&mut self, len_max: usize) {
        if self.encoded.is_empty() && self.error.is_none() {
            match cold::catch(|| self.encode(len_max)).unwrap_or(Err(CopyError::Unreadable)) {
                Ok(encoded) => self.encoded = encoded.into(),
                Err(error) => self.error = Some(error),
            }
        }
    }

    fn encode(&mut self, len_max: usize) -> Result<Vec<u8>, CopyError> {
        let mut encoded = Vec::new();
        while encoded.len() < len_max {
            if let Some((mut encoder, len)) = self.streamed.take() {
                let taken = len.min(len_max - encoded.len());
                encoder.fill(&mut encoded, taken);
                self.streamed = (taken < len).then_some((encoder, len - taken));
            } else if let Some((record, mut diff)) = self.patched.take() {
                let start = encoded.len();
                if !put_patch(&record, &mut diff, &mut encoded, len_max) {
                    self.patched = Some((record, diff));
                }
                self.patch_bytes += encoded.len() - start - LENGTH_LEN;
            } else if let Some((stored, base)) = self.records.next() {
                let record = stored.clone().loaded();
                if stored.is_stub() {
                    self.digests.note(&stored, &record);
                }
                // The snapshot of an older destination needs the byte form even after patches.
                let needs_length =
                    !self.level.rules().has_key_files || record.collection().is_none();
                if needs_length && u32::try_from(record.encoded_len()).is_err() {
                    return Err(CopyError::TooLong);
                }
                self.begin(record, base.as_ref(), &mut encoded, len_max);
            } else {
                break;
            }
        }
        Ok(encoded)
    }

    /// The next bytes, none at the end. After an error the stream is of no further use.
    pub fn take(&mut self, len_max: usize) -> Result<Bytes, CopyError> {
        self.prepare(len_max);
        if let Some(error) = self.error {
            return Err(error);
        }
        // The few bytes beyond the limit are not worth an entry of their own.
        let len = if self.encoded.len() < 2 * len_max { self.encoded.len() } else { len_max };
        self.offset += len as u64;
        self.with_latest = self.encoded.clone();
        Ok(self.encoded.split_to(len))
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
            let rules = self.level.rules();
            if kind == Kind::Stream { rules.has_stream_patches } else { rules.has_patches }
        };
        let Some(new) = record.collection().filter(|it| is_long && may_patch(it.kind())) else {
            // The destination may have no memory for both versions of a long value.
            if base.is_some_and(|base| base.encoded_len() >= LONG_RECORD_LEN_MIN) {
                self.begin_whole(&Record::new(Version::default(), record.key(), None), out);
            }
            return self.begin_whole(&record, out);
        };
        // Only a short collection has a stub, so a diff would save little.
        let base = base.filter(|base| !base.is_stub());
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
}

/// Appends the next patch of a record, until `out` has about this length. True after the last one.
fn put_patch(record: &Record, diff: &mut Diff, out: &mut Vec<u8>, len_max: usize) -> bool {
    let mut patch = Vec::new();
    put_bytes(&mut patch, record.key());
    record.deadline().put(&mut patch);
    let is_last = diff.write(&mut patch, len_max - out.len());
    out.put_u64_le(PATCH | patch.len() as u64);
    out.put_slice(&patch);
    is_last
}

/// Calls `put` with a collection as its first entry and patches of about this length, or with any
/// other record whole.
pub(super) fn encode_in_patches(record: &Record, len: usize, put: &mut dyn FnMut(&[u8])) {
    let record = record.clone().loaded();
    let Some((seed, mut diff)) = record.collection().and_then(Diff::from_first_entry) else {
        return encode_record(&record, put);
    };
    encode_record(&Record::of_collection(record.version(), record.key(), seed, None), put);
    let mut patch = Vec::new();
    let mut has_ended = false;
    while !has_ended {
        patch.clear();
        has_ended = put_patch(&record, &mut diff, &mut patch, len);
        put(&patch);
    }
}
