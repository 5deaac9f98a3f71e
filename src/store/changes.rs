//! What an applied entry has changed, key by key: for CHANGES, notifications and clients that
//! cache.
//!
//! Changes depend on the log alone, so every replica notes the same ones in the same order. They
//! are those of the base: eventual writes are noted when the log has brought them, and only if they
//! were the newest of their keys. A snapshot changes the state without a list of changes, so after
//! [`Writer::restore`](super::Writer::restore) a follower has to begin anew.
//!
//! A change of a text has the whole new text. A change of an object has only what was done to
//! its elements, unless all of it is new: a list of a million jobs changes with each job.
//!
//! The writer notes nothing until somebody asks for it
//! ([`Writer::want_changes`](super::Writer::want_changes)), and then keeps the changes of one entry
//! until the next one. A few short commands can make a long value again and again. So if the
//! changes take too much memory, they lose their values.

use super::PopAttempt;
use crate::commands::Event;
use crate::types::{Database, Index, Key, Publication, Record, UnixTime, Value, Version};
use crate::values::Kind;

/// A change of one key, or of all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The entry that made it.
    pub index: Index,
    /// What was done.
    pub event: Event,
    /// The stored name. That of the empty key if the event has cleared a database or all.
    pub key: Key,
    /// The string that the key has now, or an object that is new as a whole. `None` if the key is
    /// gone, or if its object is the former one with other elements or another expiry.
    pub value: Option<Value>,
    /// What was done to the elements of its object: encoded [`Edit`](crate::commands::Edit)s, or
    /// for [`Event::Module`] the commands of a [`Propagation`](crate::commands::Propagation).
    pub edits: Option<Value>,
    /// The deadline that the key has now.
    pub deadline: Option<UnixTime>,
    /// True if the key did not exist before.
    pub is_new: bool,
}

impl Change {
    /// A change that leaves no value.
    pub fn new(index: Index, event: Event, key: Key) -> Change {
        Change { index, event, key, value: None, edits: None, deadline: None, is_new: false }
    }

    /// The text that the key has now.
    pub fn text(&self) -> Option<&Value> {
        self.value.as_ref().filter(|value| value.object().is_none())
    }

    /// True if it keeps an object, which may take long to free.
    pub fn has_object(&self) -> bool {
        self.value.as_ref().is_some_and(|value| value.object().is_some())
    }

    /// The memory that it keeps.
    pub fn bytes(&self) -> usize {
        size_of::<Change>() + self.key.record_bytes()
    }

    /// Gives the value back, and the record that the key shares with it.
    fn strip(&mut self) {
        (self.value, self.edits) = (None, None);
        self.key = Key::from(&self.key[..]);
    }
}

/// The changes of an entry may take this much memory in any case.
const BYTES_MIN: usize = 64 << 20;

/// The changes of the latest entry, if anybody wants them.
#[derive(Debug, Default)]
pub(super) struct Changes {
    pub are_wanted: bool,
    /// The most bytes of changes with their values.
    pub bytes_max: usize,
    bytes: usize,
    /// The values are missing.
    pub are_bare: bool,
    pub list: Vec<Change>,
    /// The edits of the next change, see [`Change::edits`].
    pub edits: Vec<u8>,
    /// See [`Writer::hidden`](super::Writer::hidden).
    pub hidden: Vec<Key>,
    /// See [`Writer::published`](super::Writer::published).
    pub published: Vec<Publication>,
    pub want_filled: bool,
    /// See [`Writer::filled`](super::Writer::filled).
    pub filled: Vec<Key>,
    /// See [`Writer::pop_attempts`](super::Writer::pop_attempts).
    pub pop_attempts: Vec<PopAttempt>,
    /// See [`Writer::has_cleared`](super::Writer::has_cleared).
    pub has_cleared: bool,
    /// The entry that is being applied.
    pub index: Index,
}

impl Changes {
    /// Notes that `record` was written. The key may have `existed` before, or its former value may
    /// only now turn out to have `expired`.
    pub fn note(&mut self, event: Event, record: &Record, existed: bool, expired: bool) {
        let (key, value, edits) = self.news(event, record);
        self.edits.clear();
        if expired {
            self.push(Event::Expired, key.clone());
        }
        match event {
            _ if record.has_value() => {
                let change = Change::new(self.index, event, key);
                let (deadline, is_new) = (record.deadline(), !existed);
                self.add(Change { value, edits, deadline, is_new, ..change });
            }
            // A tombstone for a key that did not exist changes nothing.
            _ if !existed => {}
            Event::RenameTo => self.push(Event::RenameFrom, key),
            Event::MoveTo => self.push(Event::MoveFrom, key),
            Event::SwapTo => self.push(Event::SwapFrom, key),
            // Its last entry has gone.
            Event::Collection(..) => {
                self.push(event, key.clone());
                self.push(Event::Delete, key);
            }
            _ => self.push(Event::Delete, key),
        }
    }

    /// Notes that all fields of a hash have turned out to be expired.
    pub fn end_hash(&mut self, key: &[u8]) {
        self.push(Event::Collection(Kind::Hash, "hexpired"), key.into());
        self.push(Event::Delete, key.into());
    }

    /// The key of a record, with its value or with the edits that have made it.
    fn news(&self, event: Event, record: &Record) -> (Key, Option<Value>, Option<Value>) {
        let is_new = self.edits.is_empty() && !matches!(event, Event::Expire | Event::Persist);
        if is_new || record.is_text() || !record.has_value() {
            let value = record.share_value().or_else(|| record.share_object());
            return (record.share_key(), value, None);
        }
        // A share of the record would keep all elements, and the next change would have to copy
        // some of them.
        let edits = (!self.edits.is_empty()).then_some(&self.edits[..]);
        let edited = Record::new(Version::default(), record.key(), edits);
        (edited.share_key(), None, edited.share_value())
    }

    /// Notes that an eventual write, which only this node may have shown, has given way to a
    /// tombstone.
    pub fn hide(&mut self, eventual: Option<&Record>, is_deletion: bool) {
        let shown = eventual.filter(|record| self.are_wanted && is_deletion && record.has_value());
        self.hidden.extend(shown.map(Record::share_key));
    }

    /// Notes the key of a collection that has entries.
    pub fn fill(&mut self, record: &Record) {
        if self.want_filled && record.has_value() && !record.is_text() {
            // A share of the record would keep its entries.
            self.filled.push(Key::from(record.key()));
        }
    }

    /// Notes that all keys of a database are gone, or those of all databases.
    pub fn clear(&mut self, database: Option<Database>) {
        self.has_cleared = true;
        if self.are_wanted {
            let event = if database.is_some() { Event::ClearDatabase } else { Event::Clear };
            self.push(event, database.unwrap_or_default().qualify(b"").into());
        }
    }

    /// Notes a move of slots.
    pub fn hand_over(&mut self, event: Event, words: String) {
        if self.are_wanted {
            let value = Some(words.into_bytes().into());
            self.add(Change { value, ..Change::new(self.index, event, Key::from([])) });
        }
    }

    /// Forgets the changes of the former entry.
    pub fn begin(&mut self, index: Index) {
        self.list.clear();
        self.hidden.clear();
        self.filled.clear();
        self.pop_attempts.clear();
        self.published.clear();
        (self.index, self.bytes, self.are_bare, self.has_cleared) = (index, 0, false, false);
    }

    /// Notes that a key, or all of them, are gone.
    fn push(&mut self, event: Event, key: Key) {
        self.add(Change::new(self.index, event, key));
    }

    fn add(&mut self, mut change: Change) {
        self.bytes += change.bytes();
        if self.are_bare {
            change.strip();
        }
        self.list.push(change);
        if self.bytes > self.bytes_max.max(BYTES_MIN) && !self.are_bare {
            self.are_bare = true;
            self.list.iter_mut().for_each(Change::strip);
        }
    }
}
