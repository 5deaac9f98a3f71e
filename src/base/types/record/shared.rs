//! Shares in a record: its key or its value as bytes that are cheap to clone.
//!
//! A share keeps the whole record: a name on its way to a client keeps its value in memory.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use super::{Apart, Form, Head, RECORD_HEAD_BYTES, Record};
use crate::codec::sharing::LONG_LEN;
use crate::types::{Content, Version};
use crate::values::{COPIED_SLICE_LEN_MAX, Chunks, CollectionRef, ObjectRef};

/// A key or a value that shares its record's memory: bytes that are cheap to clone.
#[derive(Clone)]
pub struct SharedBytes {
    record: Record,
    field: Field,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Key,
    Value,
    /// The name in the only entry of a collection.
    EntryName,
    /// The value in that entry.
    EntryValue,
}

impl Record {
    /// A share of it that is its key.
    pub fn share_key(&self) -> SharedBytes {
        SharedBytes { record: self.clone(), field: Field::Key }
    }

    /// A share of it that is its value, if that is a text. It loads a stub.
    #[inline]
    pub fn share_value(&self) -> Option<SharedBytes> {
        self.is_text().then(|| self.share_plain())
    }

    /// A share of it for its object, if it has one: see [`SharedBytes::object`].
    pub fn share_object(&self) -> Option<SharedBytes> {
        let is_one = self.has_value() && !self.is_text();
        is_one.then(|| self.share_plain())
    }

    /// A reply holds the plain record, so that it keeps no value file from being removed.
    #[inline]
    fn share_plain(&self) -> SharedBytes {
        let plain = if self.block().is_none() { self.clone() } else { self.tiered_plain() };
        plain.into_value()
    }

    #[cold]
    #[inline(never)]
    fn tiered_plain(&self) -> Record {
        self.plain().clone().loaded()
    }

    /// The share of it that is its value, empty for a tombstone.
    fn into_value(self) -> SharedBytes {
        SharedBytes { record: self, field: Field::Value }
    }
}

impl SharedBytes {
    /// `len` bytes in a record with an empty key, which `fill` gets as zeros and writes in place.
    pub fn filled(len: usize, fill: impl FnOnce(&mut [u8])) -> SharedBytes {
        Record::filled(Version::default(), &[], len, None, fill).into_value()
    }

    /// A copy of the bytes. `None` if they are long, and the allocator has no block for them.
    #[inline]
    pub fn try_copy(bytes: &[u8]) -> Option<SharedBytes> {
        if bytes.len() < LONG_LEN {
            return Some(bytes.into());
        }
        Record::try_long_string(Version::default(), &[], bytes, None).map(Record::into_value)
    }

    /// An element of a list, if there is one with this number. A long one is not copied.
    #[inline]
    pub fn of_element(list: CollectionRef<'_>, number: usize) -> Option<SharedBytes> {
        list.get(number).map(|entry| match entry.first.len() {
            ..=COPIED_SLICE_LEN_MAX => entry.first.into(),
            _ => SharedBytes::of_entry(list, number, Field::EntryName),
        })
    }

    /// The same for a member or a field that a collection has.
    pub fn of_name(held: CollectionRef<'_>, name: &[u8]) -> SharedBytes {
        match name.len() {
            ..=COPIED_SLICE_LEN_MAX => name.into(),
            _ => SharedBytes::of_entry(held, held.number_of(name), Field::EntryName),
        }
    }

    /// The same for the value that a hash has in this field.
    #[inline]
    pub fn of_field(hash: CollectionRef<'_>, name: &[u8], value: &[u8]) -> SharedBytes {
        match value.len() {
            ..=COPIED_SLICE_LEN_MAX => value.into(),
            _ => SharedBytes::of_entry(hash, hash.number_of(name), Field::EntryValue),
        }
    }

    #[cold]
    fn of_entry(held: CollectionRef<'_>, number: usize, field: Field) -> SharedBytes {
        let slice = held.slice(number..number + 1);
        SharedBytes { record: Record::of_collection(Version::default(), &[], slice, None), field }
    }

    #[cold]
    fn field_of_entry(&self) -> &[u8] {
        let entry = self.record.collection().and_then(|held| held.get(0));
        let entry = entry.expect("the record is a slice of one entry");
        if self.field == Field::EntryName { entry.first } else { entry.second }
    }

    /// True if it is a key, which keeps its value in memory.
    pub fn is_key(&self) -> bool {
        self.field == Field::Key
    }

    /// True if its record has a key. That of a copy has none.
    pub fn has_key(&self) -> bool {
        !self.record.key().is_empty()
    }

    /// The object that it shares; as bytes it is empty then.
    pub fn object(&self) -> Option<ObjectRef<'_>> {
        // Only the share of a key can have a stub.
        let has_object = matches!(self.field, Field::Key | Field::Value) && !self.record.is_stub();
        if has_object { self.record.object() } else { None }
    }

    /// The object that it shares, if that is a collection.
    pub fn collection(&self) -> Option<CollectionRef<'_>> {
        self.object()?.collection()
    }

    /// True if the store, or anybody else, has its record too.
    pub fn is_shared(&self) -> bool {
        self.record.is_shared()
    }

    /// The record that it shares.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// The address of its record, which tells shares of one record.
    pub fn record_address(&self) -> usize {
        self.record.address()
    }

    /// The memory of its record, which this share keeps: key, value and head. Chunks that other
    /// records share count in each of them.
    pub fn record_bytes(&self) -> usize {
        let apart = match self.record.head() {
            Head::Flat { .. } => 0,
            _ => size_of::<Apart>() + self.record.resident_weight(),
        };
        RECORD_HEAD_BYTES + self.record.0.slice.len() + apart
    }

    /// The number of bytes.
    pub fn len(&self) -> usize {
        self.content().len()
    }

    /// True if there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes, in one piece or in chunks. As a slice a value in chunks is joined first:
    /// see [`Record::value`].
    #[inline(always)] // the reply to a GET asks three times
    pub fn content(&self) -> Content<'_> {
        match (self.field, self.record.head()) {
            (Field::Value, Head::Flat { form: Form::Text | Form::ExpiringText, .. }) => {
                Content::Whole(self.record.flat_value())
            }
            _ => self.other_content(),
        }
    }

    #[inline(never)]
    fn other_content(&self) -> Content<'_> {
        match self.field {
            Field::Value => self.record.content().unwrap_or_default(),
            _ => Content::Whole(self),
        }
    }
}

impl Deref for SharedBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self.field {
            Field::Key => self.record.key(),
            Field::Value => self.record.whole_text(),
            Field::EntryName | Field::EntryValue => self.field_of_entry(),
        }
    }
}

impl From<&[u8]> for SharedBytes {
    /// Copies the bytes into a record with an empty key.
    fn from(bytes: &[u8]) -> SharedBytes {
        Record::new(Version::default(), &[], Some(bytes)).into_value()
    }
}

impl<const N: usize> From<[u8; N]> for SharedBytes {
    fn from(bytes: [u8; N]) -> SharedBytes {
        SharedBytes::from(&bytes[..])
    }
}

impl From<Vec<u8>> for SharedBytes {
    fn from(bytes: Vec<u8>) -> SharedBytes {
        SharedBytes::from(&bytes[..])
    }
}

impl From<Chunks> for SharedBytes {
    fn from(chunks: Chunks) -> SharedBytes {
        Record::chunked(Version::default(), &[], chunks, None).into_value()
    }
}

impl AsRef<[u8]> for SharedBytes {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Borrow<[u8]> for SharedBytes {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl PartialEq for SharedBytes {
    fn eq(&self, other: &SharedBytes) -> bool {
        **self == **other
    }
}

impl Eq for SharedBytes {}

impl PartialOrd for SharedBytes {
    fn partial_cmp(&self, other: &SharedBytes) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for SharedBytes {
    fn cmp(&self, other: &SharedBytes) -> Ordering {
        (**self).cmp(&**other)
    }
}

impl Hash for SharedBytes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl fmt::Debug for SharedBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}
