//! The tombstone of a DEL that finds no key.
//!
//! Such a DEL needs a tombstone with a new version, because an older eventual write may still be on
//! its way. But it changes nothing, so it must not abort a transaction that watches the key. Its
//! tombstone therefore has a *mark*: the version of the key's last real change, or 0 if the store
//! had no record of one.

use super::{Form, Record};
use crate::types::{UnixTime, Version};

pub(super) const MARK_LEN: usize = size_of::<u64>();

impl Record {
    /// The tombstone that a deletion at `now` puts in the place of `held`.
    pub fn deletion_of(
        held: Option<&Record>,
        version: Version,
        key: &[u8],
        now: UnixTime,
    ) -> Record {
        let last_change = held.and_then(Record::last_change).unwrap_or_default();
        // All writes of an entry have one version, so a second DEL there needs no mark.
        if last_change >= version || held.is_some_and(|held| held.is_live(now)) {
            return Record::new(version, key, None);
        }
        Record::marked(version, key, last_change)
    }

    /// The version that WATCH compares: that of the last write which has changed the key. `None`
    /// if the record stems only from deletions that found nothing.
    #[inline]
    pub fn last_change(&self) -> Option<Version> {
        match self.mark() {
            None => Some(self.version()),
            Some(Version(0)) => None,
            mark => mark,
        }
    }

    /// True for the tombstone of a deletion that found no key.
    pub fn is_marked(&self) -> bool {
        self.mark().is_some()
    }

    pub(super) fn marked(version: Version, key: &[u8], mark: Version) -> Record {
        let fill = |to: &mut [u8]| to.copy_from_slice(&mark.0.to_le_bytes());
        Record::build(version, key, Form::Tombstone, MARK_LEN, None, fill)
    }

    #[inline]
    pub(super) fn mark(&self) -> Option<Version> {
        if self.has_value() {
            return None;
        }
        self.flat_value().first_chunk().map(|bytes| Version(u64::from_le_bytes(*bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{Reader, StreamReader};

    fn delete(held: Option<&Record>, version: u64) -> Record {
        Record::deletion_of(held, Version(version), b"k", UnixTime(10))
    }

    #[test]
    fn only_the_deletion_of_a_live_key_is_a_change() {
        let until = |end| Record::expiring(Version(1), b"k", Some(b"v"), Some(UnixTime(end)));
        let deleted = delete(Some(&until(10)), 2);
        assert_eq!(deleted, Record::new(Version(2), b"k", None));
        assert_eq!(delete(Some(&delete(Some(&deleted), 3)), 4).last_change(), Some(Version(2)));
        assert_eq!(delete(Some(&until(9)), 2).last_change(), Some(Version(1)));
        assert_eq!(delete(Some(&delete(None, 2)), 3).last_change(), None);
    }

    #[test]
    fn the_mark_is_in_the_byte_form_and_in_the_digest() {
        let record = Record::marked(Version(2), b"k", Version(1));
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert_eq!(bytes.len(), record.encoded_len());
        let mut resumed = Vec::new();
        record.encoder().fill(&mut resumed, usize::MAX);
        assert_eq!(resumed, bytes);
        assert_eq!(Record::decode(&mut Reader::new(&bytes)).as_ref(), Ok(&record));
        assert_eq!(Record::read(&mut StreamReader::new(&bytes)).as_ref(), Ok(&record));
        assert!(Record::decode(&mut Reader::new(&bytes[..bytes.len() - 1])).is_err());
        assert!(Record::object_type_of(record.code()).is_err(), "no type has its code");
        for other in [delete(None, 2), Record::new(Version(2), b"k", None)] {
            assert!(other != record && other.digest() != record.digest());
        }
    }
}
