//! One moment for a SORT with patterns beside the writer. Its keys are known only once it has read
//! others, so it cannot take their locks first, as MGET does.
//!
//! A short SORT reads its keys one by one, and then checks under all their locks that none has
//! changed. A long one, or one that a write has met, reads shares of the slots' maps, as a snapshot
//! does. Writers wait only while these shares are taken.

use super::{find, sort, unless_expired};
use crate::store::databases::slots_of;
use crate::store::read::{Records, View};
use crate::store::slot::slot_of;
use crate::types::{Database, Failure, Outcome, Record, Sort};

/// The most bytes of names in a short SORT, each with [`NAME_BYTES`] more: some thousand keys. The
/// shares of all slots cost about as much as their check.
const SHORT_BYTES_MAX: usize = 256 << 10;
const NAME_BYTES: usize = 64;

impl View<'_> {
    /// The outcome of a SORT with patterns, without STORE.
    pub(in crate::store) fn sort(&self, key: &[u8], options: &Sort<'_>) -> Outcome {
        let outcome = self.sort_short(key, options);
        outcome.unwrap_or_else(|| self.sort_shared(key, options)).unwrap_or_else(Outcome::Failed)
    }

    /// `None` if the SORT is long, or if one of its keys has changed meanwhile.
    fn sort_short(&self, key: &[u8], options: &Sort<'_>) -> Option<Result<Outcome, Failure>> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let outcome = sort(key, options, self.headroom(), &mut |name, field| {
            bytes += name.len() + field.map_or(0, <[u8]>::len) + NAME_BYTES;
            if bytes > SHORT_BYTES_MAX {
                return Err(Failure::TooMuchToSort);
            }
            // While this clone exists, no writer changes the record in place or reuses its address.
            let held = find(self, name, field);
            found.push((name.to_vec(), field.map(<[u8]>::to_vec), held.clone()));
            Ok(held)
        });
        if bytes > SHORT_BYTES_MAX {
            return None;
        }
        let names: Vec<_> = found.iter().map(|(name, ..)| &name[..]).collect();
        let (mut found, mut are_same) = (found.iter(), true);
        self.see_all(&names, |now| {
            are_same &= found.next().is_some_and(|(_, field, then)| {
                let now = unless_expired(now, field.as_deref(), self.time_of_fields());
                now.as_ref().map(Record::address) == then.as_ref().map(Record::address)
            });
        });
        are_same.then_some(outcome)
    }

    fn sort_shared(&self, key: &[u8], options: &Sort<'_>) -> Result<Outcome, Failure> {
        let places = match options.stays_in_slot_of(key) {
            true => slot_of(key)..slot_of(key) + 1,
            false => slots_of(Database::of(key)),
        };
        // Lock order: ascending. Each slot is shared and released only once all locks are held.
        let slots: Vec<_> = places.clone().map(|at| (at, self.store.slots[at].read())).collect();
        let now = self.time_of_fields();
        let maps: Vec<_> = slots.into_iter().map(|(at, slot)| self.maps(at, &slot)).collect();
        sort(key, options, self.headroom(), &mut |name, field| {
            let (base, over) = &maps[slot_of(name) - places.start];
            let held = over.get(name).or_else(|| base.get(name)).filter(|it| it.is_live(now));
            Ok(unless_expired(held, field, now))
        })
    }
}
