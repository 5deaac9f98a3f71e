//! The removal of expired fields, by the one writer.

use std::borrow::Cow;
use std::sync::atomic::Ordering;

use super::{Times, for_each_field};
use crate::store::apply::Batch;
use crate::store::slot::slot_number;
use crate::types::{CollectionEdit, Expiry, FieldAction, FieldEdit, Record};

/// The most fields that one sweep removes, of all its keys together. The store needs some ten
/// milliseconds for them.
const FIELDS_MAX: usize = 4_000;

/// The most bytes of the names that are removed at once, beside one name of any length.
const BYTES_MAX: usize = 1 << 20;

impl Batch<'_> {
    /// The times by which fields are judged.
    pub(in crate::store::collections) fn times(&self) -> Times {
        Times { now: self.ledger.time(), of_fields: self.ledger.time_of_fields() }
    }

    /// Removes expired fields of one of the `count` keys of a sweep. The leader finds the key again
    /// if some are left.
    pub fn sweep_fields(&mut self, key: &[u8], count: usize) {
        // The copy of a slot that is being handed over must stay equal to the slot.
        if self.layout.as_ref().is_none_or(|layout| layout.serves(slot_number(key))) {
            self.remove_expired(key, Vec::new(), (FIELDS_MAX / count).max(1));
        }
    }

    /// Notes that a write has replaced a hash whose fields had all expired.
    pub fn end_hash(&mut self, old: &Record) {
        self.count_expired_fields(old.collection().map_or(0, |hash| hash.count()));
        if self.changes.are_wanted {
            self.changes.end_hash(old.key());
        }
    }

    fn count_expired_fields(&self, count: usize) {
        if self.trial_writes.is_none() {
            self.store.expired_fields.fetch_add(count as u64, Ordering::Relaxed);
        }
    }

    /// Removes the expired fields that a change names, so that it does not find them.
    pub(in crate::store::collections) fn sweep_before(
        &mut self,
        key: &[u8],
        change: &CollectionEdit<'_>,
    ) {
        let mut named = Vec::new();
        for_each_field(change, |name| named.push(name));
        // Clients may set deadlines faster than the sweeper works, so they do its work too.
        let others = if matches!(change, CollectionEdit::Fields(_)) { 2 * named.len() } else { 0 };
        // A trial's own removals would never reach the log.
        let others = if self.trial_writes.is_some() { 0 } else { others };
        self.remove_expired(key, named, others);
    }

    /// Removes those of the `named` fields that have expired, and up to `others` of the earliest.
    fn remove_expired(&mut self, key: &[u8], mut named: Vec<&[u8]>, others: usize) {
        let (held, time) = (self.find(key), self.ledger.time_of_fields().0);
        let Some(hash) = held.as_ref().and_then(Record::timed_hash) else { return };
        named.retain(|name| hash.is_expired(name, time));
        let (mut names, mut bytes): (Vec<_>, _) = (named.into_iter().map(Cow::from).collect(), 0);
        for (name, deadline) in hash.deadlines_from(0).take(others) {
            if deadline >= time || bytes > BYTES_MAX {
                break;
            }
            bytes += name.len();
            names.push(name.to_vec().into());
        }
        if !names.is_empty() {
            let mut names: Vec<&[u8]> = names.iter().map(|name| &**name).collect();
            names.sort_unstable();
            names.dedup();
            self.count_expired_fields(names.len());
            let sweep = FieldEdit { names, expiry: Expiry::Keep, action: FieldAction::Sweep };
            // In a trial it is no reason to log the command: no reader sees a change.
            let writes = self.trial_writes;
            self.edit_found(key, held, &sweep.into());
            self.trial_writes = writes;
        }
    }
}
