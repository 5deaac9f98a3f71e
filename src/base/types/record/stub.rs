//! Records whose values have a copy in a value file.
//!
//! | record | value in memory | value on disk |
//! |---|---|---|
//! | *plain* | yes | not as a whole |
//! | *clean* | yes | yes |
//! | *stub* | no | yes |
//!
//! A clean record wraps a plain one. Each write makes a plain record, so no copy on disk can be
//! taken for a newer value. A large collection stays plain, and goes cold page by page.
//!
//! A stub answers all questions about metadata. Methods that return a value of their own load it,
//! and [raise](cold::raise) a failure. Methods that would borrow the value panic.

use std::sync::atomic::{AtomicU8, AtomicU16};

use bytes::BufMut;
use triomphe::ThinArc;

use super::access::FREQUENCY_OF_NEW;
use super::{Head, RECORD_HEAD_BYTES, Record, huge_loads};
use crate::codec::{Malformed, Reader, StreamReader};
use crate::types::{KeyType, UnixTime, Version};
use crate::values::cold::{self, BlockRef, Unreadable};
use crate::values::{Chunks, CollectionRef, Object, ObjectRef, ObjectType};

/// A shorter value is not worth a stub.
pub const COLD_LEN_MIN: usize = 256;

/// The fields that each stub has. The others stand behind its key, in a *tail* of 64-bit words: two
/// for an object, two more if its fields expire, and last the expiry of the key.
pub(super) struct Stub {
    block: BlockRef,
    pub version: Version,
    pub digest: u64,
    /// The length of the value's encoding.
    pub len: u32,
    pub accessed_after: AtomicU16,
    pub frequency: AtomicU8,
    /// In bytes. Each combination of parts has another length.
    pub tail_len: u8,
}

// With a key of up to 32 bytes and its share of a table, a cold string takes 130 bytes at most.
const _: () = assert!(size_of::<Stub>() == 48);

/// The positions of the words in the tail of an object.
const WEIGHT_AND_TAG: usize = 0;
const LEN_AND_COUNT: usize = 1;
const FIRST_FIELD_EXPIRY: usize = 2;
const LAST_FIELD_EXPIRY: usize = 3;

const WORD_LEN: usize = size_of::<u64>();
const TAIL_LEN_MAX: usize = 5 * WORD_LEN;

/// The fields of a clean record. The notes on its use are those of `plain`.
pub(super) struct Clean {
    pub plain: Record,
    block: BlockRef,
    pub digest: u64,
}

impl Stub {
    /// True if the tail ends with the expiry of the key.
    #[inline]
    pub fn has_deadline(&self) -> bool {
        usize::from(self.tail_len) & WORD_LEN != 0
    }
}

impl Record {
    /// True if its whole value is only on disk.
    #[inline]
    pub fn is_stub(&self) -> bool {
        matches!(self.head(), Head::Stub(_))
    }

    /// True if its whole value is both in memory and on disk.
    #[inline]
    pub fn is_clean(&self) -> bool {
        matches!(self.head(), Head::Clean(_))
    }

    /// True for a large collection of which some pages are only on disk.
    #[inline]
    pub fn is_partly_cold(&self) -> bool {
        matches!(self.apart_object(), Some(Object::Collection(_))) && self.cold_bytes() > 0
    }

    /// The large collection of a plain record, which may go cold page by page.
    #[inline]
    pub fn paged_collection(&self) -> Option<CollectionRef<'_>> {
        if let Object::Collection(held) = self.apart_object()? { Some(held.as_ref()) } else { None }
    }

    /// True if a read of its value may need the disk.
    #[inline]
    pub fn is_cold(&self) -> bool {
        !matches!(self.head(), Head::Flat { .. }) && (self.is_stub() || self.is_partly_cold())
    }

    /// False for a plain record that is certainly too short to go cold.
    #[inline]
    pub fn may_go_cold(&self) -> bool {
        self.0.slice.len() >= COLD_LEN_MIN || !matches!(self.head(), Head::Flat { .. })
    }

    /// The part of [`Record::value_weight`] that is only on disk.
    pub fn cold_bytes(&self) -> usize {
        match self.head() {
            Head::Stub(_) => self.value_weight(),
            Head::Apart(_) => self.collection().map_or(0, CollectionRef::cold_bytes),
            Head::Flat { .. } | Head::Clean(_) => 0,
        }
    }

    /// The part of [`Record::value_weight`] that is in memory.
    pub fn resident_weight(&self) -> usize {
        self.value_weight().saturating_sub(self.cold_bytes())
    }

    /// The memory that a stub or a clean record takes beyond that of a plain record.
    pub fn stub_bytes(&self) -> usize {
        match self.head() {
            Head::Stub(stub) => size_of::<Stub>() + usize::from(stub.tail_len),
            Head::Clean(_) => RECORD_HEAD_BYTES + self.0.slice.len() + size_of::<Clean>(),
            Head::Flat { .. } | Head::Apart(_) => 0,
        }
    }

    /// The block of a stub or a clean record. It holds the string, or the encoding of the object.
    #[inline]
    pub fn block(&self) -> Option<&BlockRef> {
        match self.head() {
            Head::Stub(stub) => Some(&stub.block),
            Head::Clean(clean) => Some(&clean.block),
            Head::Flat { .. } | Head::Apart(_) => None,
        }
    }

    /// Calls `visit` with each block that a read of the whole value may need. It reads none.
    pub fn cold_blocks(&self, visit: &mut dyn FnMut(&BlockRef)) {
        if let Head::Stub(stub) = self.head() {
            visit(&stub.block);
        } else if let Some(collection) = self.collection() {
            collection.cold_blocks(visit);
        }
    }

    /// The plain record inside a clean one. Any other record is returned as it is.
    #[inline(always)]
    pub fn plain(&self) -> &Record {
        if let Head::Clean(clean) = self.head() { &clean.plain } else { self }
    }

    /// Reads the plain record of a stub from the disk. Any other record is cloned.
    pub fn load(&self) -> Result<Record, Unreadable> {
        let Head::Stub(stub) = self.head() else { return Ok(self.clone()) };
        if huge_loads::covers(self) {
            let read = || self.read_in_parts(stub).map_or_else(|| self.read_whole(stub), Ok);
            return huge_loads::load(self, &read);
        }
        self.read_whole(stub)
    }

    /// Builds the value without holding its encoding. After `None`, a whole read tells the cause.
    fn read_in_parts(&self, stub: &Stub) -> Option<Record> {
        let (version, key, expiry) = (stub.version, self.key(), self.deadline());
        let (len, mut loaded) = (stub.len as usize, None);
        let decode = |input: &mut StreamReader<'_>| -> Result<Record, Malformed> {
            Ok(match self.type_of_stub() {
                KeyType::String => {
                    Record::chunked(version, key, Chunks::take(input, len, "value")?, expiry)
                }
                KeyType::Object(of) => Record::of_object(version, key, of.read(input)?, expiry),
            })
        };
        let is_sound = stub.block.stream(&mut |input| loaded = decode(input).ok());
        loaded.filter(|_| is_sound).inspect(|loaded| loaded.copy_access_of(self))
    }

    fn read_whole(&self, stub: &Stub) -> Result<Record, Unreadable> {
        let decoded = self.decode_block(stub, &stub.block.read()?);
        let loaded = decoded.map_err(|malformed| stub.block.damaged(&malformed.to_string()))?;
        loaded.copy_access_of(self);
        Ok(loaded)
    }

    /// Loads the stubs among these records, with one read for neighbours in a file. After a failure
    /// some stay stubs, and [`Record::load`] finds the damaged one. Huge ones stay stubs too.
    pub fn load_together(records: &mut [Record]) {
        let is_wanted = |record: &Record| record.is_stub() && !huge_loads::covers(record);
        let stubs = records.iter().filter(|record| is_wanted(record));
        let blocks: Vec<BlockRef> = stubs.filter_map(Record::block).cloned().collect();
        let contents = cold::read_all(&blocks).unwrap_or_default();
        for (record, content) in records.iter_mut().filter(|it| is_wanted(it)).zip(contents) {
            if let Head::Stub(stub) = record.head()
                && let Ok(loaded) = record.decode_block(stub, &content)
            {
                *record = loaded;
            }
        }
    }

    fn decode_block(&self, stub: &Stub, bytes: &[u8]) -> Result<Record, Malformed> {
        let (version, key, expiry) = (stub.version, self.key(), self.deadline());
        match self.type_of_stub() {
            _ if bytes.len() != stub.len as usize => Err(Malformed("length of a cold value")),
            KeyType::String => Ok(Record::expiring(version, key, Some(bytes), expiry)),
            KeyType::Object(of) => Ok(Record::of_object(version, key, of.decode(bytes)?, expiry)),
        }
    }

    /// The record itself, or the loaded record of a stub. A failure is [raised](cold::raise).
    #[inline]
    pub fn loaded(self) -> Record {
        if self.is_stub() { self.load_or_raise() } else { self }
    }

    /// The same record with its whole value in memory, all pages included. A failure is
    /// [raised](cold::raise).
    pub fn fully_loaded(&self) -> Record {
        let mut record = self.clone().loaded();
        if record.is_partly_cold() {
            record.change_object(|it| it.collection_mut().map(|pages| pages.promote()));
        }
        record
    }

    /// A clone for a holder that may keep it for hours, and must not keep the value in memory after
    /// the store has demoted it: the stub of a clean record, unless that would save little. A
    /// partly cold collection does not share the pages that readers load later.
    pub fn for_long_hold(&self) -> Record {
        match self.block() {
            Some(block) if self.is_clean() && self.value_weight() >= 2 * COLD_LEN_MIN => {
                self.to_stub(block.clone())
            }
            _ if self.is_partly_cold() => {
                let mut copy = self.clone();
                copy.change_object(|it| it.collection_mut().map(|pages| pages.detach_cold()));
                copy
            }
            _ => self.clone(),
        }
    }

    #[cold]
    pub(super) fn load_or_raise(&self) -> Record {
        self.load().unwrap_or_else(|failure| cold::raise(failure))
    }

    /// The stub of a record whose value lies in `block`. It reads no disk.
    ///
    /// # Panics
    /// On a tombstone, and on a value whose encoding has 4 GiB or more.
    pub fn to_stub(&self, block: BlockRef) -> Record {
        let mut bytes = Vec::with_capacity(self.key().len() + TAIL_LEN_MAX);
        bytes.extend_from_slice(self.key());
        let tail_len = self.put_tail(&mut bytes);
        let (version, digest, len) = (self.version(), self.digest(), self.stub_len());
        let (accessed_after, frequency) = Default::default();
        let stub = Stub { block, version, digest, len, accessed_after, frequency, tail_len };
        let stub = Record(ThinArc::from_header_and_slice(Head::Stub(Box::new(stub)), &bytes));
        stub.copy_access_of(self);
        stub
    }

    /// The clean record with the block of this one and the value of `resident`. Both must be the
    /// [same](Record::is_same) record.
    ///
    /// # Panics
    /// If this record is plain, or if `resident` is a stub.
    pub fn with_resident(&self, resident: Record) -> Record {
        assert!(!resident.is_stub(), "a clean record has its value in memory");
        let block = self.block().expect("a plain record has no block").clone();
        let clean = Clean { plain: resident.plain().clone(), block, digest: self.digest() };
        Record(ThinArc::from_header_and_slice(Head::Clean(Box::new(clean)), self.key()))
    }

    /// True if both have the same key, version, expiry and value, wherever the values live. It
    /// reads no disk.
    pub fn is_same(&self, other: &Record) -> bool {
        // The version alone is not enough: the removal of expired fields keeps it.
        self.address() == other.address()
            || self.version() == other.version() && self.digest() == other.digest()
    }

    /// Appends the metadata of its stub, without version, code, key and block: digest u64, length
    /// of the value u32, and the tail behind its length u8.
    pub fn encode_stub(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.digest());
        out.put_u32_le(self.stub_len());
        let at = out.len();
        out.put_u8(0);
        out[at] = self.put_tail(out);
    }

    /// Reads the bytes of [`Record::encode_stub`].
    pub fn decode_stub(
        version: Version,
        key: &[u8],
        code: u8,
        block: BlockRef,
        reader: &mut Reader<'_>,
    ) -> Result<Record, Malformed> {
        let (digest, len, tail_len) =
            (reader.u64("stub")?, reader.u32("stub")?, reader.u8("stub")?);
        let tail = reader.take(tail_len.into(), "stub")?;
        let has_known_type = tail.len() <= WORD_LEN || ObjectType::of_tag(tail[0]).is_some();
        if !has_known_type || tail.len() > TAIL_LEN_MAX || !tail.len().is_multiple_of(WORD_LEN) {
            return Err(Malformed("stub"));
        }
        let (accessed_after, frequency) = (0.into(), FREQUENCY_OF_NEW.into());
        let stub = Stub { block, version, digest, len, accessed_after, frequency, tail_len };
        let bytes = if tail.is_empty() { key } else { &[key, tail].concat() };
        let record = Record(ThinArc::from_header_and_slice(Head::Stub(Box::new(stub)), bytes));
        if record.code() == code { Ok(record) } else { Err(Malformed("type of a stub")) }
    }

    fn stub_len(&self) -> u32 {
        let len = self.encoded_value_len().expect("a tombstone has no stub");
        u32::try_from(len).expect("a longer value has no stub")
    }

    /// Appends the tail of its stub, and returns the length of that.
    fn put_tail(&self, out: &mut Vec<u8>) -> u8 {
        let start = out.len();
        if let Some(KeyType::Object(of)) = self.key_type() {
            out.put_u64_le((self.value_weight() as u64) << u8::BITS | u64::from(of.tag()));
            // Neither exceeds the length of the encoding.
            out.put_u64_le((self.elements_len() as u64) << u32::BITS | self.element_count() as u64);
        }
        if let Some(first) = self.first_field_expiry() {
            out.put_u64_le(first.0);
            out.put_u64_le(self.last_field_expiry().unwrap_or(u64::MAX));
        }
        if let Some(expiry) = self.deadline() {
            out.put_u64_le(expiry.0);
        }
        (out.len() - start) as u8
    }

    /// A word in the tail of a stub, if it has that word.
    fn word(&self, position: usize) -> Option<u64> {
        let (words, _) = self.0.slice[self.key().len()..].as_chunks::<WORD_LEN>();
        // An odd word at the end is the expiry of the key.
        words[..words.len() & !1].get(position).copied().map(u64::from_le_bytes)
    }

    #[cold]
    pub(super) fn type_of_stub(&self) -> KeyType {
        let of_word = |word| ObjectType::of_tag(word as u8).expect("a stub has a known type");
        self.word(WEIGHT_AND_TAG).map(of_word).map_or(KeyType::String, KeyType::Object)
    }

    #[cold]
    pub(super) fn weight_of_stub(&self, stub: &Stub) -> usize {
        self.word(WEIGHT_AND_TAG).map_or(stub.len.into(), |word| word >> u8::BITS) as usize
    }

    /// Panics if a caller has asked a stub for a string or an object that it stands for. The answer
    /// `None` would mean another type.
    #[cold]
    pub(super) fn deny_borrow(&self, wants_string: bool) {
        assert!(self.is_text() != wants_string, "the value of a stub was used without loading it");
    }

    /// The [count](ObjectRef::count) of its object; 0 for a string.
    #[inline]
    pub fn element_count(&self) -> usize {
        if self.is_stub() {
            return self.word(LEN_AND_COUNT).map_or(0, |word| word as u32 as usize);
        }
        self.object().map_or(0, ObjectRef::count)
    }

    /// The [length](CollectionRef::len) of its collection; 0 for any other value.
    #[inline]
    pub fn elements_len(&self) -> usize {
        if self.is_stub() {
            return self.word(LEN_AND_COUNT).map_or(0, |word| (word >> u32::BITS) as usize);
        }
        self.collection().map_or(0, CollectionRef::len)
    }

    /// True for a hash in which a field has an expiry.
    #[inline]
    pub fn has_field_expiries(&self) -> bool {
        self.first_field_expiry().is_some()
    }

    /// The earliest expiry of a field, also one that has passed.
    #[inline]
    pub fn first_field_expiry(&self) -> Option<UnixTime> {
        if self.may_have_field_expiries() {
            self.find_first_field_expiry().map(UnixTime)
        } else {
            None
        }
    }

    #[inline(never)]
    fn find_first_field_expiry(&self) -> Option<u64> {
        if self.is_stub() {
            return self.word(FIRST_FIELD_EXPIRY);
        }
        self.collection()?.first_deadline()
    }

    /// The time at which the hash ends with its last field.
    #[cold]
    pub(super) fn last_field_expiry(&self) -> Option<u64> {
        if self.is_stub() {
            return self.word(LAST_FIELD_EXPIRY);
        }
        Some(self.collection()?.last_field()?.1)
    }

    /// True if a field has expired at `now`, and is not removed yet.
    #[inline]
    pub fn has_expired_fields(&self, now: UnixTime) -> bool {
        self.first_field_expiry().is_some_and(|first| first < now)
    }

    /// The earliest expiry of a field that has not passed at `now`. It loads a stub that
    /// [has expired fields](Record::has_expired_fields).
    pub fn next_field_expiry(&self, now: UnixTime) -> Option<UnixTime> {
        match self.first_field_expiry()? {
            first if first >= now => Some(first),
            _ => self.clone().loaded().collection()?.next_deadline(now.0).map(UnixTime),
        }
    }
}
