//! A key, its value and its version in one piece of memory.
//!
//! A store holds many small records. One allocation for each, behind a pointer of 8 bytes, keeps
//! the store small and a look-up short: the key that it compares stands right before the value. A
//! clone is a pointer and a count, so values and names leave the store without a copy, and a
//! snapshot shares them.
//!
//! Two kinds of values stand apart, behind a pointer, because a small change must not copy all of
//! them: a long text that has been changed, in chunks that its versions share, and any
//! [`Object`] but a small collection. All else in the crate sees the bytes of a text, and the same
//! bytes are equal in either form.
//!
//! With tiering, a value may be on disk instead (`stub.rs`).

mod access;
mod codec;
mod digest;
mod discount;
pub mod huge_loads;
mod logged;
mod relocate;
mod shared;
mod stub;
mod tombstone;

pub use codec::{decode_writes, encode_writes, share_writes};
pub use discount::Discount;
pub use logged::{LoggedWrite, LoggedWrites, ShortWrite};
pub use shared::SharedBytes;
pub use stub::COLD_LEN_MIN;

use std::alloc::{Layout, handle_alloc_error};
use std::fmt;
use std::iter;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, AtomicU16};

use triomphe::{Arc, ThinArc};

use super::{KeyType, UnixTime, Version};
use crate::allocations;
use crate::codec::{ByteForm, Malformed, Reader};
use crate::values::{
    CHUNKED_LEN_MIN, Chunks, Collection, CollectionRef, Content, Kind, Object, ObjectRef, touch,
};
use stub::{Clean, Stub};

/// A key as it is stored: cheap to share between the store, the log and a reply.
pub type Key = SharedBytes;

/// A stored value: cheap to share with a snapshot or a reply.
pub type Value = SharedBytes;

/// A key with its value, or a tombstone if it was deleted, and its version. A value may have a
/// deadline, after which it counts as deleted. Cheap to clone. Only the notes on its use
/// ever change (`access.rs`).
#[derive(Clone)]
pub struct Record(ThinArc<Head, u8>);

impl ByteForm for Record {
    fn put(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Record, Malformed> {
        Record::decode(reader)
    }
}

/// The same as a write on its way to the store. The writes of eventual sessions are stamped with
/// their versions, so that all nodes agree which of two writes to a key is the newer one, in any
/// order of arrival.
pub type Write = Record;

/// Writes that travel together, in any order. Cheap to clone.
pub type Writes = std::sync::Arc<[Write]>;

/// The fields before the key and the value.
enum Head {
    /// Key and value stand behind the head.
    Flat {
        version: Version,
        key_len: u32,
        form: Form,
        accessed_after: AtomicU16,
        frequency: AtomicU8,
    },
    /// The key alone stands behind the head.
    Apart(Box<Apart>),
    /// The key alone stands behind the head, and another record has the value.
    Clean(Box<Clean>),
    /// The key and some metadata stand behind the head, and the value is on disk.
    Stub(Box<Stub>),
}

impl Head {
    /// The head of a new flat record.
    fn flat(version: Version, key: &[u8], form: Form) -> Head {
        let key_len = u32::try_from(key.len()).expect("limits keep keys far below 4 GiB");
        let (accessed_after, frequency) = (0.into(), access::FREQUENCY_OF_NEW.into());
        Head::Flat { version, key_len, form, accessed_after, frequency }
    }
}

/// What stands behind the key in a flat record. It fills the head, so that the compiler
/// tells the forms of a head by it and has no place for a tag in front. There a tag would often be
/// in another cache line than the key, and each look-up would read both.
///
/// Each value has a second form with a deadline behind it, in eight bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
enum Form {
    /// Nothing, or the mark of a deletion that found no key (`tombstone.rs`).
    Tombstone,
    /// A text, which may be empty.
    Text,
    ExpiringText,
    /// A small list, in its flat form, like all collections.
    List,
    ExpiringList,
    Hash,
    ExpiringHash,
    Set,
    ExpiringSet,
    SortedSet,
    ExpiringSortedSet,
    Stream,
    ExpiringStream,
    TimeSeries,
    ExpiringTimeSeries,
}

impl Form {
    /// All forms by their numbers.
    const ALL: [Form; 15] = [
        Form::Tombstone,
        Form::Text,
        Form::ExpiringText,
        Form::List,
        Form::ExpiringList,
        Form::Hash,
        Form::ExpiringHash,
        Form::Set,
        Form::ExpiringSet,
        Form::SortedSet,
        Form::ExpiringSortedSet,
        Form::Stream,
        Form::ExpiringStream,
        Form::TimeSeries,
        Form::ExpiringTimeSeries,
    ];

    /// The form of a value, which is a text if it is no collection.
    fn of(kind: Option<Kind>, has_deadline: bool) -> Form {
        let kind = kind.map_or(0, |kind| kind as usize + 1);
        Form::ALL[1 + 2 * kind + usize::from(has_deadline)]
    }

    fn has_deadline(self) -> bool {
        self as u32 > 0 && (self as u32).is_multiple_of(2)
    }

    fn kind(self) -> Option<Kind> {
        Kind::ALL.get((self as usize).checked_sub(3)? / 2).copied()
    }
}

// A longer head would cost every small record memory.
const _: () = assert!(size_of::<Head>() == 16);

/// The fields of a record whose value stands apart.
struct Apart {
    version: Version,
    deadline: Option<UnixTime>,
    value: ApartValue,
    accessed_after: AtomicU16,
    frequency: AtomicU8,
}

enum ApartValue {
    Text(LongText),
    Object(Object),
}

/// A text in chunks.
#[derive(Default)]
struct LongText {
    chunks: Chunks,
    /// The text in one piece, once somebody has asked for it so.
    whole: OnceLock<Box<[u8]>>,
    /// See [`Record::digest`].
    digest: OnceLock<u64>,
}

/// The length of a deadline behind a value.
const DEADLINE_LEN: usize = size_of::<u64>();

/// The most bytes behind the head of a short record.
const SHORT_LEN_MAX: usize = 4 << 10;

static ZEROS: [u8; SHORT_LEN_MAX] = [0; SHORT_LEN_MAX];

/// A debug build copies up to this many zeros from a second block, which no budget counts.
const DEBUG_ZEROS_MAX: usize = 16 << 20;

/// The memory of a record beside its key and its value: the head, a count and a length.
const RECORD_HEAD_BYTES: usize = 32;

impl Record {
    /// The memory of a record beside its key and its value: its head, the allocator's part, and its
    /// share of a table. `store/lib.rs` has the measurement.
    pub const OVERHEAD_BYTES: u64 = 69;

    /// Copies key and value into a new record; without a value it is a tombstone.
    ///
    /// # Panics
    /// On a key of 4 GiB or more, which no byte form can hold.
    pub fn new(version: Version, key: &[u8], value: Option<&[u8]>) -> Record {
        Record::expiring(version, key, value, None)
    }

    /// The same with a deadline, if there is a value.
    pub fn expiring(
        version: Version,
        key: &[u8],
        value: Option<&[u8]>,
        deadline: Option<UnixTime>,
    ) -> Record {
        let Some(value) = value else {
            return Record::build(version, key, Form::Tombstone, 0, None, |_| {});
        };
        Record::filled(version, key, value.len(), deadline, |to| to.copy_from_slice(value))
    }

    /// A record whose value has `len` bytes, which `fill` gets as zeros and writes in place.
    pub fn filled(
        version: Version,
        key: &[u8],
        len: usize,
        deadline: Option<UnixTime>,
        fill: impl FnOnce(&mut [u8]),
    ) -> Record {
        let form = Form::of(None, deadline.is_some());
        Record::build(version, key, form, len, deadline, fill)
    }

    /// A record of a collection; a tombstone if it is empty.
    pub fn of_collection(
        version: Version,
        key: &[u8],
        collection: Collection,
        deadline: Option<UnixTime>,
    ) -> Record {
        match collection.flat_len() {
            _ if collection.is_empty() => Record::new(version, key, None),
            Some(len) => {
                let form = Form::of(Some(collection.as_ref().kind()), deadline.is_some());
                let fill = |to: &mut [u8]| collection.write_flat(to);
                Record::build(version, key, form, len, deadline, fill)
            }
            None => {
                let value = ApartValue::Object(Object::Collection(collection));
                Record::apart(version, key, value, deadline)
            }
        }
    }

    /// A record of an object; a tombstone if that is an empty collection.
    pub fn of_object(
        version: Version,
        key: &[u8],
        mut object: Object,
        deadline: Option<UnixTime>,
    ) -> Record {
        match object.collection_mut().filter(|it| is_flat(it)) {
            Some(small) => Record::of_collection(version, key, small.clone(), deadline),
            None => Record::apart(version, key, ApartValue::Object(object), deadline),
        }
    }

    fn build(
        version: Version,
        key: &[u8],
        form: Form,
        value_len: usize,
        deadline: Option<UnixTime>,
        fill: impl FnOnce(&mut [u8]),
    ) -> Record {
        let len = flat_len(key, value_len, deadline);
        // Zeros first: that costs no more than joining the parts in a buffer, and saves a second
        // copy.
        let zeros = match ZEROS.get(..len) {
            Some(zeros) => ThinArc::from_header_and_slice(Head::flat(version, key, form), zeros),
            None => long_zeros(version, key, form, len).unwrap_or_else(|| abort_without(len)),
        };
        Record::of_zeros(zeros, key, deadline, fill)
    }

    /// The record of a long string. `None` if the allocator has no block for it.
    fn try_long_string(
        version: Version,
        key: &[u8],
        value: &[u8],
        deadline: Option<UnixTime>,
    ) -> Option<Record> {
        let form = Form::of(None, deadline.is_some());
        let zeros = long_zeros(version, key, form, flat_len(key, value.len(), deadline))?;
        Some(Record::of_zeros(zeros, key, deadline, |to| to.copy_from_slice(value)))
    }

    #[inline]
    fn of_zeros(
        mut zeros: ThinArc<Head, u8>,
        key: &[u8],
        deadline: Option<UnixTime>,
        fill: impl FnOnce(&mut [u8]),
    ) -> Record {
        zeros.with_arc_mut(|arc| {
            let record = Arc::get_mut(arc).expect("a new record is not shared yet");
            fill(lay_out(record.slice_mut(), key, deadline));
        });
        Record(zeros)
    }

    /// True for a short record that is not shared: [`Record::reused`] can take its memory.
    pub fn is_reusable(&self) -> bool {
        matches!(self.head(), Head::Flat { .. })
            && self.0.slice.len() <= SHORT_LEN_MAX
            && !self.is_shared()
    }

    /// A new record of a string in the memory of this one. `None` if this one is shared, or if the
    /// new one has another length.
    pub fn reused(
        mut self,
        version: Version,
        key: &[u8],
        value: &[u8],
        deadline: Option<UnixTime>,
    ) -> Option<Record> {
        if self.0.slice.len() != flat_len(key, value.len(), deadline) {
            return None;
        }
        self.0.with_arc_mut(|arc| {
            let record = Arc::get_mut(arc)?;
            *record.header_mut() = Head::flat(version, key, Form::of(None, deadline.is_some()));
            lay_out(record.slice_mut(), key, deadline).copy_from_slice(value);
            Some(())
        })?;
        Some(self)
    }

    /// A record of a text in chunks.
    pub fn chunked(
        version: Version,
        key: &[u8],
        chunks: Chunks,
        deadline: Option<UnixTime>,
    ) -> Record {
        let text = LongText { chunks, ..LongText::default() };
        Record::apart(version, key, ApartValue::Text(text), deadline)
    }

    fn apart(
        version: Version,
        key: &[u8],
        value: ApartValue,
        deadline: Option<UnixTime>,
    ) -> Record {
        let (accessed_after, frequency) = (0.into(), access::FREQUENCY_OF_NEW.into());
        let apart = Box::new(Apart { version, deadline, value, accessed_after, frequency });
        Record(ThinArc::from_header_and_slice(Head::Apart(apart), key))
    }

    /// A record with the value of this one, which must have one. A large object is shared, and
    /// so is a long text if it is held in chunks already; else it is copied into chunks.
    pub fn with_value_of(
        old: &Record,
        version: Version,
        key: &[u8],
        deadline: Option<UnixTime>,
    ) -> Record {
        if old.is_stub() {
            return Record::with_value_of(&old.load_or_raise(), version, key, deadline);
        }
        let old = old.plain();
        match (old.head(), old.content()) {
            (_, Some(text)) if text.len() >= CHUNKED_LEN_MIN => {
                Record::chunked(version, key, text.to_chunks(), deadline)
            }
            (Head::Flat { form, .. }, _) => {
                let (form, value) = (Form::of(form.kind(), deadline.is_some()), old.flat_value());
                let fill = |to: &mut [u8]| to.copy_from_slice(value);
                Record::build(version, key, form, value.len(), deadline, fill)
            }
            _ => match old.apart_value() {
                Some(ApartValue::Object(object)) => {
                    Record::apart(version, key, ApartValue::Object(object.clone()), deadline)
                }
                // Only tests hold short texts in chunks.
                _ => Record::expiring(version, key, old.value(), deadline),
            },
        }
    }

    /// The same record at another version; a copy if the record is shared.
    pub fn stamped(mut self, version: Version) -> Record {
        let is_unshared = self.0.with_arc_mut(|arc| match Arc::get_mut(arc) {
            Some(record) => {
                match record.header_mut() {
                    Head::Flat { version: old, accessed_after, .. } => {
                        (*old, *accessed_after) = (version, 0.into());
                    }
                    Head::Apart(apart) => {
                        (apart.version, apart.accessed_after) = (version, 0.into());
                        if let ApartValue::Text(text) = &mut apart.value {
                            text.digest.take();
                        }
                    }
                    Head::Clean(_) | Head::Stub(_) => return false,
                }
                true
            }
            None => false,
        });
        if is_unshared {
            self
        } else if self.is_stub() {
            self.load_or_raise().stamped(version)
        } else if let Some(Content::Whole(value)) = self.content() {
            // Not in chunks: the write-ahead log and the links would copy those again.
            Record::expiring(version, self.key(), Some(value), self.deadline())
        } else if let Some(mark) = self.mark() {
            Record::marked(version, self.key(), mark)
        } else {
            match self.has_value() {
                true => Record::with_value_of(&self, version, self.key(), self.deadline()),
                false => Record::new(version, self.key(), None),
            }
        }
    }

    /// The version at which it was written.
    #[inline]
    pub fn version(&self) -> Version {
        if let Head::Flat { version, .. } = self.head() {
            return *version;
        }
        if let Head::Apart(apart) = self.head() { apart.version } else { self.tiered_version() }
    }

    // The `tiered_` methods keep stubs and clean records out of the code that is inlined.
    #[cold]
    #[inline(never)]
    fn tiered_version(&self) -> Version {
        if let Head::Stub(stub) = self.head() { stub.version } else { self.plain().version() }
    }

    /// The key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        let bytes = &self.0.slice;
        if let Head::Flat { key_len, .. } = self.head() {
            return &bytes[..*key_len as usize];
        }
        let tail_len = if let Head::Stub(stub) = self.head() { stub.tail_len } else { 0 };
        &bytes[..bytes.len().saturating_sub(tail_len.into())]
    }

    /// The text in one piece; a tombstone, which remembers a deletion against older writes, has
    /// none, and neither has an object. A text in chunks is joined for it, and stays so beside
    /// them: whoever may meet a long one asks for [`Record::content`].
    pub fn value(&self) -> Option<&[u8]> {
        self.is_text().then(|| self.whole_text())
    }

    /// The text, in one piece or in chunks.
    ///
    /// # Panics
    /// On the stub of a string.
    #[inline]
    pub fn content(&self) -> Option<Content<'_>> {
        match self.head() {
            Head::Flat { form: Form::Text | Form::ExpiringText, .. } => {
                Some(Content::Whole(self.flat_value()))
            }
            Head::Flat { .. } => None,
            _ if self.apart_object().is_some() => None,
            _ => self.boxed_content(),
        }
    }

    #[inline(never)]
    fn boxed_content(&self) -> Option<Content<'_>> {
        match self.head() {
            Head::Clean(clean) => return clean.plain.content(),
            Head::Stub(_) => self.deny_borrow(true),
            _ => {}
        }
        self.long_text().map(|text| Content::Chunked(&text.chunks))
    }

    /// The value, unless it is a string.
    ///
    /// # Panics
    /// On the stub of an object.
    // A change of a collection asks ten times, and the call would cost more than the answer.
    #[inline(always)]
    pub fn object(&self) -> Option<ObjectRef<'_>> {
        let plain = self.plain();
        match plain.head() {
            Head::Flat { form, .. } => {
                let small = CollectionRef::from_flat(form.kind()?, plain.flat_value());
                Some(ObjectRef::Collection(small))
            }
            Head::Apart(apart) => match &apart.value {
                ApartValue::Text(_) => None,
                ApartValue::Object(object) => Some(object.as_ref()),
            },
            _ => {
                plain.deny_borrow(false);
                None
            }
        }
    }

    /// The collection, if the value is one.
    #[inline(always)] // most callers need one field of it
    pub fn collection(&self) -> Option<CollectionRef<'_>> {
        self.object()?.collection()
    }

    /// The type of its value; `None` for a tombstone.
    #[inline]
    pub fn key_type(&self) -> Option<KeyType> {
        let Head::Flat { form, .. } = self.head() else { return Some(self.boxed_type()) };
        match form.kind() {
            Some(kind) => Some(KeyType::Object(kind.into())),
            None => self.has_value().then_some(KeyType::String),
        }
    }

    #[inline(never)]
    fn boxed_type(&self) -> KeyType {
        if self.is_stub() {
            return self.type_of_stub();
        }
        self.object().map_or(KeyType::String, |object| KeyType::Object(object.object_type()))
    }

    /// Changes a large object: in place, or if others hold the record, in a new one that shares its
    /// memory. Then [`Record::changed`] must follow.
    ///
    /// # Panics
    /// If the value is no large object.
    pub fn change_object<T>(&mut self, change: impl FnOnce(&mut Object) -> T) -> T {
        if self.is_shared() || self.block().is_some() {
            self.unshare();
        }
        self.0.with_arc_mut(|arc| {
            if let Some(Head::Apart(apart)) = Arc::get_mut(arc).map(|record| record.header_mut())
                && let ApartValue::Object(object) = &mut apart.value
            {
                return change(object);
            }
            panic!("only a large object is changed in place")
        })
    }

    /// Becomes a plain record that nobody else holds.
    fn unshare(&mut self) {
        *self = Record::with_value_of(self, self.version(), self.key(), self.deadline());
    }

    /// The record of a changed object at its new version: a tombstone if a collection has become
    /// empty, and flat if it has become small.
    pub fn changed(mut self, version: Version) -> Record {
        match self.change_object(|it| it.collection_mut().filter(|it| is_flat(it)).cloned()) {
            Some(small) => Record::of_collection(version, self.key(), small, self.deadline()),
            None => self.stamped(version),
        }
    }

    /// Reads the pointer, to bring it into the cache. Returns a number of no meaning.
    pub fn touch_pointer(&self) -> usize {
        self.0.as_ptr().addr()
    }

    /// Reads the head, to bring it into the cache. Returns a number of no meaning.
    pub fn touch(&self) -> usize {
        self.0.slice.len()
    }

    /// The same for the count before the head, and for the lines behind it up to a bound: a
    /// processor fetches the rest of a long value by itself.
    pub fn touch_rest(&self) -> usize {
        let apart = match self.head() {
            Head::Flat { .. } => 0,
            _ => self.version().0 as usize,
        };
        ThinArc::strong_count(&self.0) ^ touch(&self.0.slice) ^ apart
    }

    /// True if the value is a text.
    #[inline]
    pub fn is_text(&self) -> bool {
        match self.head() {
            Head::Flat { form, .. } => matches!(form, Form::Text | Form::ExpiringText),
            _ => self.boxed_type() == KeyType::String,
        }
    }

    /// True for any object in memory but a small collection. It stands apart, and is changed in
    /// place.
    #[inline]
    pub fn is_large_object(&self) -> bool {
        matches!(self.apart_value(), Some(ApartValue::Object(_)))
    }

    /// The large object of a plain record.
    #[inline(always)]
    fn apart_object(&self) -> Option<&Object> {
        let Head::Apart(apart) = self.head() else { return None };
        if let ApartValue::Object(object) = &apart.value { Some(object) } else { None }
    }

    #[inline]
    fn apart_value(&self) -> Option<&ApartValue> {
        if matches!(self.head(), Head::Flat { .. }) {
            return None;
        }
        if let Head::Apart(apart) = self.plain().head() { Some(&apart.value) } else { None }
    }

    /// True if there are other clones or shares of it.
    pub fn is_shared(&self) -> bool {
        ThinArc::strong_count(&self.0) > 1
    }

    /// Its address, which all of its clones have. A clean record has that of its plain one. Any
    /// other change of residency changes the address: see [`Record::is_same`].
    pub fn address(&self) -> usize {
        self.plain().0.as_ptr().addr()
    }

    /// The text in one piece, empty if the value is none.
    #[inline]
    fn whole_text(&self) -> &[u8] {
        if let Head::Flat { .. } = self.head() { self.flat_value() } else { self.boxed_text() }
    }

    #[inline(never)]
    fn boxed_text(&self) -> &[u8] {
        if self.is_stub() {
            self.deny_borrow(true);
        }
        match self.long_text() {
            Some(text) => text.whole.get_or_init(|| Content::Chunked(&text.chunks).join().into()),
            None => self.plain().flat_value(),
        }
    }

    /// What stands between the key and the deadline.
    #[inline]
    fn flat_value(&self) -> &[u8] {
        match self.head() {
            Head::Flat { key_len, form, .. } => {
                let behind = if form.has_deadline() { DEADLINE_LEN } else { 0 };
                &self.0.slice[*key_len as usize..self.0.slice.len() - behind]
            }
            _ => &[],
        }
    }

    /// False for a tombstone.
    pub fn has_value(&self) -> bool {
        !matches!(self.head(), Head::Flat { form: Form::Tombstone, .. })
    }

    /// True if its value is a text in chunks.
    #[inline]
    pub fn is_chunked(&self) -> bool {
        self.long_text().is_some()
    }

    #[inline]
    fn long_text(&self) -> Option<&LongText> {
        if let ApartValue::Text(text) = self.apart_value()? { Some(text) } else { None }
    }

    /// About the memory of the value when it is resident, in bytes: exactly its length if it is a
    /// text.
    #[inline]
    pub fn value_weight(&self) -> usize {
        match self.head() {
            Head::Flat { form: Form::Text | Form::ExpiringText, .. } => self.flat_value().len(),
            _ => self.apart_object().map_or_else(|| self.other_weight(), weight_of),
        }
    }

    #[inline(never)]
    fn other_weight(&self) -> usize {
        match self.head() {
            Head::Stub(stub) => self.weight_of_stub(stub),
            _ => match self.object() {
                Some(object) => object.memory(),
                None => self.content().map_or(0, |text| text.len()),
            },
        }
    }

    /// The last moment at which the value is there, if it has one.
    #[inline]
    pub fn deadline(&self) -> Option<UnixTime> {
        match self.head() {
            Head::Flat { form, .. } if !form.has_deadline() => None,
            Head::Flat { .. } => self.trailing_deadline(),
            head => {
                if let Head::Apart(apart) = head {
                    apart.deadline
                } else {
                    self.tiered_deadline()
                }
            }
        }
    }

    #[cold]
    #[inline(never)]
    fn tiered_deadline(&self) -> Option<UnixTime> {
        match self.head() {
            Head::Stub(stub) => self.trailing_deadline().filter(|_| stub.has_deadline()),
            _ => self.plain().deadline(),
        }
    }

    fn trailing_deadline(&self) -> Option<UnixTime> {
        self.0.slice.last_chunk().map(|bytes| UnixTime(u64::from_le_bytes(*bytes)))
    }

    /// True if there is a value whose deadline, if it has one, has not passed at `now`. A hash
    /// also needs a field of which that is true.
    #[inline]
    pub fn is_live(&self, now: UnixTime) -> bool {
        self.is_live_at(now, now)
    }

    /// The same, with another time for the deadlines of fields.
    #[inline]
    pub fn is_live_at(&self, now: UnixTime, of_fields: UnixTime) -> bool {
        matches!(self.head(), Head::Flat { form: Form::Text, .. })
            || self.has_value() && !self.has_ended(now, of_fields)
    }

    /// True if the key has expired, or each of its fields.
    #[inline(never)]
    fn has_ended(&self, now: UnixTime, of_fields: UnixTime) -> bool {
        // Most records have no deadline, and then the bytes behind the value are not touched.
        self.deadline().is_some_and(|deadline| deadline < now)
            || self.has_expired_fields(of_fields)
                && self.last_field_expiry().is_some_and(|last| last < of_fields.0)
    }

    /// The value, if it is a hash in which a field has a deadline.
    ///
    /// # Panics
    /// On the stub of such a hash.
    #[inline]
    pub fn timed_hash(&self) -> Option<CollectionRef<'_>> {
        if self.has_field_expiries() { self.collection() } else { None }
    }

    #[inline(always)] // for a string it is one comparison
    fn may_have_field_expiries(&self) -> bool {
        if let Head::Flat { form, .. } = self.head() {
            return matches!(form, Form::Hash | Form::ExpiringHash)
                && CollectionRef::flat_has_expiries(self.flat_value());
        }
        match self.apart_object() {
            Some(Object::Collection(held)) => held.as_ref().kind() == Kind::Hash,
            other => other.is_none(),
        }
    }

    /// The earliest deadline of the key or of one of its fields.
    #[inline]
    pub fn first_deadline(&self) -> Option<UnixTime> {
        match self.first_field_expiry() {
            None => self.deadline(),
            Some(of_field) => Some(self.deadline().map_or(of_field, |own| own.min(of_field))),
        }
    }

    fn head(&self) -> &Head {
        &self.0.header.header
    }
}

#[inline(never)]
fn weight_of(object: &Object) -> usize {
    object.as_ref().memory()
}

/// A flat head with more zeros behind it than [`ZEROS`] has. `None` if the allocator has no such
/// block.
fn long_zeros(version: Version, key: &[u8], form: Form, len: usize) -> Option<ThinArc<Head, u8>> {
    let head = || Head::flat(version, key, form);
    // The iterator is fast only in an optimized build.
    if cfg!(debug_assertions)
        && len <= DEBUG_ZEROS_MAX
        && let Some(zeros) = allocations::uncounted(|| try_zeros(len))
    {
        let arc = ThinArc::try_from_header_and_slice(head(), &zeros);
        allocations::uncounted(|| drop(zeros));
        // Otherwise the second block may have taken the memory that was reserved for this one.
        if let Ok(arc) = arc {
            return Some(arc);
        }
    }
    ThinArc::try_from_header_and_iter(head(), iter::repeat_n(0, len)).ok()
}

fn try_zeros(len: usize) -> Option<Vec<u8>> {
    let mut zeros = Vec::new();
    zeros.try_reserve_exact(len).ok()?;
    while zeros.len() < len {
        zeros.extend_from_slice(&ZEROS[..ZEROS.len().min(len - zeros.len())]);
    }
    Some(zeros)
}

/// Ends the process like any allocation of this length that fails.
#[cold]
fn abort_without(len: usize) -> ! {
    handle_alloc_error(Layout::array::<u8>(len).expect("limits keep records far below 2^63"))
}

/// The number of bytes behind the head of a flat record.
fn flat_len(key: &[u8], value_len: usize, deadline: Option<UnixTime>) -> usize {
    key.len() + value_len + deadline.map_or(0, |_| DEADLINE_LEN)
}

/// Writes key and deadline into the bytes of a flat record. Returns the bytes for its value.
#[inline]
fn lay_out<'a>(bytes: &'a mut [u8], key: &[u8], deadline: Option<UnixTime>) -> &'a mut [u8] {
    let (of_key, rest) = bytes.split_at_mut(key.len());
    of_key.copy_from_slice(key);
    let Some(deadline) = deadline else { return rest };
    let (of_value, of_deadline) = rest.split_at_mut(rest.len() - DEADLINE_LEN);
    of_deadline.copy_from_slice(&deadline.0.to_le_bytes());
    of_value
}

/// True if a collection needs no place apart from its record.
fn is_flat(collection: &Collection) -> bool {
    collection.is_empty() || !collection.is_large()
}

impl PartialEq for Record {
    fn eq(&self, other: &Record) -> bool {
        (self.version(), self.deadline()) == (other.version(), other.deadline())
            && self.key() == other.key()
            && self.mark() == other.mark()
            && self.has_value() == other.has_value()
            && have_equal_values(&self.clone().loaded(), &other.clone().loaded())
    }
}

fn have_equal_values(one: &Record, other: &Record) -> bool {
    one.content() == other.content() && one.object() == other.object()
}

impl Eq for Record {}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Record");
        fields.field("version", &self.version()).field("key", &self.key());
        if self.is_stub() {
            fields.field("stub", &self.key_type()).field("digest", &self.digest());
        } else {
            fields.field("value", &self.value()).field("collection", &self.object());
        }
        if let Some(mark) = self.mark() {
            fields.field("mark", &mark);
        }
        fields.field("deadline", &self.deadline()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Reader;

    const VERSION: Version = Version(7);

    #[test]
    fn a_record_gives_back_what_it_was_made_of() {
        let long = vec![7; 100_000];
        for key in [&b""[..], b"k", b"key of some length", &long] {
            let tombstone = Record::new(VERSION, key, None);
            assert_eq!((tombstone.key(), tombstone.value()), (key, None));
            assert_eq!(tombstone.share_value(), None);
            for value in [&b""[..], b"v", &long] {
                let record = Record::new(VERSION, key, Some(value));
                assert_eq!(record.version(), VERSION);
                assert_eq!((record.key(), record.value()), (key, Some(value)));
                assert_eq!(&*record.share_key(), key);
                assert_eq!(record.share_value().as_deref(), Some(value));
                let fill = |bytes: &mut [u8]| bytes.copy_from_slice(value);
                assert_eq!(Record::filled(VERSION, key, value.len(), None, fill), record);
                assert_ne!(tombstone, record);
            }
        }
    }

    #[test]
    fn a_record_costs_32_bytes_beside_its_key_and_value_and_a_share_16() {
        assert_eq!(2 * size_of::<usize>() + size_of::<Head>(), RECORD_HEAD_BYTES);
        assert_eq!(size_of::<Option<Record>>(), 8);
        assert_eq!(size_of::<Option<SharedBytes>>(), 16);
    }

    #[test]
    fn a_new_version_does_not_change_a_shared_record() {
        let record = Record::new(VERSION, b"k", Some(b"v"));
        let held = record.clone();
        let later = record.stamped(Version(8));
        assert_eq!(held, Record::new(VERSION, b"k", Some(b"v")));
        assert_eq!(later, Record::new(Version(8), b"k", Some(b"v")));
        let place = later.key().as_ptr();
        assert_eq!(later.stamped(Version(9)).key().as_ptr(), place);
    }

    #[test]
    fn only_an_unshared_record_of_the_same_length_is_reused() {
        let old = || Record::new(VERSION, b"key", Some(b"old value"));
        let deadline = Some(UnixTime(5));
        let reuse = |old: Record, value| old.reused(Version(8), b"k", value, deadline);
        let spare = old();
        spare.set_frequency(99);
        let address = spare.address();
        let new = reuse(spare, b"new").unwrap();
        assert_eq!(new, Record::expiring(Version(8), b"k", Some(b"new"), deadline));
        assert_eq!(new.address(), address);
        assert_eq!(new.frequency(UnixTime(0)), access::FREQUENCY_OF_NEW);
        assert_eq!(reuse(old(), b"longer"), None);

        let shared = old();
        let value = shared.share_value().unwrap();
        assert!(old().is_reusable() && !shared.is_reusable());
        assert_eq!(reuse(shared, b"new"), None);
        assert_eq!(&*value, b"old value");
    }

    #[test]
    fn a_deadline_is_kept_beside_the_value_and_its_moment_still_counts() {
        let deadline = UnixTime(1_000);
        let record = Record::expiring(VERSION, b"k", Some(b"v"), Some(deadline));
        let longer = Record::new(VERSION, b"k", Some(b"v\xe8\x03\0\0\0\0\0\0"));
        assert_eq!((record.key(), record.value()), (&b"k"[..], Some(&b"v"[..])));
        assert_eq!((record.deadline(), longer.deadline()), (Some(deadline), None));
        assert_ne!(record, longer, "the deadline is not a part of the value");
        assert_eq!(record.share_value().as_deref(), Some(&b"v"[..]));
        assert!(record.is_live(deadline) && !record.is_live(UnixTime(1_001)));
        assert!(longer.is_live(UnixTime(u64::MAX)));
        let held = record.clone();
        assert_eq!(record.stamped(Version(8)).deadline(), held.deadline());
        let tombstone = Record::expiring(VERSION, b"k", None, Some(deadline));
        assert_eq!(tombstone, Record::new(VERSION, b"k", None));
    }

    #[test]
    fn a_large_collection_changes_in_place_unless_it_is_shared_and_shrinks_to_a_tombstone() {
        let mut list = Collection::new(Kind::List);
        (0..2_000).for_each(|_| list.insert(0, b"element"));
        let mut record = Record::of_collection(VERSION, b"k", list, None);
        let cut = |mut record: Record, count| {
            record.change_object(|list| list.collection_mut().unwrap().remove_range(0..count));
            record.changed(Version(8))
        };
        let (address, count) = (record.address(), |it: &Record| it.collection().unwrap().count());
        record = cut(record, 1);
        assert_eq!((record.address(), record.version()), (address, Version(8)));
        let held = record.clone();
        record = cut(record, 1_998);
        assert_eq!((count(&held), count(&record)), (1_999, 1));
        assert!(!record.is_large_object() && !cut(held, 1_999).has_value());
    }

    #[test]
    fn a_collection_of_any_size_is_a_value_like_others() {
        for (kind, count) in Kind::PLAIN.into_iter().flat_map(|kind| [(kind, 3), (kind, 2_000)]) {
            let mut collection = Collection::new(kind);
            for number in 0..count {
                let name = format!("entry {number}");
                match kind {
                    Kind::List => collection.insert(0, name.as_bytes()),
                    Kind::SortedSet => {
                        collection.set_score(name.as_bytes(), Default::default());
                    }
                    _ => _ = collection.put(crate::values::Entry::one(name.as_bytes())),
                }
            }
            for deadline in [None, Some(UnixTime(5))] {
                let record = Record::of_collection(VERSION, b"k", collection.clone(), deadline);
                assert_eq!(record.is_large_object(), count > 3);
                assert_eq!((record.key(), record.deadline()), (&b"k"[..], deadline));
                assert!(record.has_value() && record.value().is_none() && !record.is_text());
                assert_eq!(record.collection(), Some(collection.as_ref()));
                let mut bytes = Vec::new();
                record.encode(&mut bytes);
                assert_eq!(bytes.len(), record.encoded_len());
                assert_eq!(Record::decode(&mut Reader::new(&bytes)).as_ref(), Ok(&record));
                let moved = Record::with_value_of(&record, Version(9), b"other", None);
                assert_eq!((moved.collection(), moved.deadline()), (record.collection(), None));
                let later = record.clone().stamped(Version(8));
                assert_eq!(
                    (later.collection(), later.version()),
                    (record.collection(), Version(8))
                );
            }
        }
    }
}
