//! The removal of expired keys and fields, by the one writer.
//!
//! Fields expire by the log's time, like keys. An expired field is gone for every command
//! of that index, whether or not its entry is still there, and so is a hash that has no other
//! fields ([`Record::is_live`](nodesync_base::types::Record::is_live)). A million fields may expire
//! at one moment, so no command removes them all: a write removes those that it names, and the
//! leader's sweeper the others, some at a time. A removal leaves the key its version.

use std::borrow::Cow;

use nodesync_base::types::groups::{Leaving, Stage};
use nodesync_base::types::{Expiry, Outcome, Record};
use nodesync_commands::{Edit, Event, FieldAction, FieldEdit, Keyspace, Records};

use super::keyspace::BatchKeyspace;
use crate::records::slot::slot_number;

/// The most fields that one sweep removes, of all its keys together. The store needs some ten
/// milliseconds for them.
const FIELDS_MAX: usize = 4_000;

/// A sweep of one hash takes no further field once the names have this many bytes.
const BYTES_MAX: usize = 1 << 20;

/// The most fields that a sweep of this many keys removes from each.
pub(crate) fn fields_per_key(keys: usize) -> usize {
    (FIELDS_MAX / keys).max(1)
}

impl BatchKeyspace<'_> {
    /// Makes tombstones of records whose expiries have passed. They keep their versions: a write
    /// that was newer than such a record still is. A live hash loses its expired fields.
    pub(super) fn sweep(&mut self, keys: &[&[u8]]) -> Outcome {
        let mut removed = 0;
        // A prepared transaction must find its keys as they were.
        let store = self.store;
        for key in keys.iter().filter(|key| !store.groups.locks.is_locked(key)) {
            let is_over = |record: &Record| record.has_value() && !record.is_live(self.now());
            if let Some(record) = self.raw(key).filter(|it| is_over(it) && !self.moves_away(it)) {
                self.put(Event::Delete, Record::new(record.version(), key, None));
                removed += 1;
            } else {
                self.sweep_fields(key, keys.len());
            }
        }
        Outcome::Integer(removed)
    }

    /// True if a record was live when its slot froze. The slot's next group expires it, so that its
    /// listeners get one `expired` and not two.
    fn moves_away(&self, record: &Record) -> bool {
        let leaving = self.layout.as_ref().and_then(|layout| layout.leaving);
        let Some(Leaving { slots, stage: Stage::Frozen { time, .. }, .. }) = leaving else {
            return false;
        };
        self.level.rules().spares_frozen_keys
            && slots.contains(slot_number(record.key()))
            && record.is_live(time)
    }

    /// Removes expired fields of one of the `count` keys of a sweep. The leader finds the key again
    /// if some are left.
    fn sweep_fields(&mut self, key: &[u8], count: usize) {
        // The copy of a slot that is being handed over must stay equal to the slot.
        if self.layout.as_ref().is_none_or(|layout| layout.serves(slot_number(key))) {
            self.remove_expired(key, Vec::new(), fields_per_key(count));
        }
    }

    /// Removes the expired fields that a change names, so that it does not find them.
    pub(crate) fn sweep_before(&mut self, key: &[u8], edit: &Edit<'_>) {
        let named = edit.fields();
        // Clients may set expiries faster than the sweeper works, so they do its work too.
        let others = if matches!(edit, Edit::FieldEdit(_)) { 2 * named.len() } else { 0 };
        // A script's own removals would never reach the log.
        let others = if self.purpose.is_apply() { others } else { 0 };
        self.remove_expired(key, named, others);
    }

    /// Removes those of the `named` fields that have expired, and up to `others` of the earliest.
    fn remove_expired(&mut self, key: &[u8], mut named: Vec<&[u8]>, others: usize) {
        let time = self.time_of_fields();
        let held = self.live(key).filter(|held| held.has_expired_fields(time));
        let held = held.map(|held| self.resident(held));
        let time = time.0;
        let Some(hash) = held.as_ref().and_then(Record::timed_hash) else { return };
        named.retain(|name| hash.is_expired(name, time));
        let mut names: Vec<_> = named.into_iter().map(Cow::from).collect();
        let mut bytes = 0;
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
            if self.purpose.is_apply() {
                self.store.counters.count_expired_fields(names.len() as u64);
            }
            let sweep = FieldEdit::new(names, Expiry::Keep, FieldAction::Sweep);
            let swept = self.uncounted(|keys| keys.edit_found(key, held, &sweep.into()));
            swept.expect("a sweep of a hash cannot fail");
        }
    }
}
