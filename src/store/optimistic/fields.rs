//! The fields with deadlines on which a transaction relies.
//!
//! A field expires without a new version of its key, so the state of the key does not say whether
//! the log will still have the field that a script has seen. The transaction therefore finds the
//! earliest deadline among the fields that its commands have concerned, and its entry holds only up
//! to that time ([`KeyState::Until`](nodesync_base::types::KeyState::Until)). Other fields may
//! expire meanwhile: in a large hash some field always does.

use std::collections::HashMap;

use nodesync_base::types::{Key, Record, UnixTime};

/// The hashes with deadlines that a transaction has taken from the store.
#[derive(Debug, Default)]
pub(crate) struct TimedHashes {
    /// As the store had them. The deadlines that a script sets stay ahead by themselves.
    found: HashMap<Key, Record>,
    /// The earliest deadline on which the transaction relies.
    pub end: Option<UnixTime>,
}

impl TimedHashes {
    /// True if the transaction has no such hash.
    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Notes a hash with deadlines that has come from the store.
    pub fn add(&mut self, record: &Record) {
        self.found.insert(record.share_key(), record.clone());
    }

    /// Notes that a command concerns these fields of the `staged` record, or all. Returns the
    /// transaction's end if that is earlier now. Fields that expire before `time` are gone.
    pub fn meet(
        &mut self,
        fields: Option<&[&[u8]]>,
        staged: &Record,
        time: UnixTime,
    ) -> Option<UnixTime> {
        let found = self.found.get(staged.key())?.timed_hash()?;
        let staged = staged.timed_hash()?;
        // The key exists as long as its last field.
        let last = staged.last_field().map(|(name, _)| name);
        let of_any = if fields.is_none() { found.next_deadline(time.0) } else { None };
        let named = last.iter().chain(fields.unwrap_or_default());
        let deadlines = named.filter_map(|name| found.deadline(name));
        self.rely_on(deadlines.filter(|deadline| *deadline >= time.0).chain(of_any).min()?)
    }

    /// Notes a deadline on which the transaction relies. Returns the transaction's end if that is
    /// earlier now.
    pub fn rely_on(&mut self, deadline: u64) -> Option<UnixTime> {
        let end = UnixTime(deadline);
        self.end.is_none_or(|known| end < known).then(|| *self.end.insert(end))
    }
}
