//! Point-in-time reads beside the writer for a command that learns its keys from values, as SORT
//! with patterns does. It cannot take their locks first, as MGET does.
//!
//! A short read gets its keys one by one, and then checks under all their locks that none has
//! changed. A long one, or one that a write has met, reads shares of the slots' maps, as a snapshot
//! does. Writers wait only while these shares are taken.

use std::ops::Range;

use nodesync_base::types::{Failure, Record, UnixTime};
use nodesync_commands::{Find, Ran, Records, unless_expired};

use crate::records::slot::slot_of;
use crate::records::view::View;

/// The most bytes of names in a short read, each with [`NAME_BYTES`] more: some thousand keys. The
/// shares of all slots cost about as much as their check.
const SHORT_BYTES_MAX: usize = 256 << 10;
const NAME_BYTES: usize = 64;

impl View<'_> {
    /// `None` if the read is long, or if one of its keys has changed meanwhile.
    pub(crate) fn read_optimistically(&self, read: &dyn Fn(Find<'_>) -> Ran) -> Option<Ran> {
        let mut found = Vec::new();
        let mut bytes = 0;
        let outcome = read(&mut |name, field| {
            bytes += name.len() + field.map_or(0, <[u8]>::len) + NAME_BYTES;
            if bytes > SHORT_BYTES_MAX {
                return Err(Failure::TooMuchToSort);
            }
            // While this clone exists, no writer changes the record in place or reuses its address.
            let (stored, time) = self.see_stored(name, |it| (it.cloned(), self.time_of_fields()));
            found.push((name.to_vec(), time, stored.clone()));
            self.load_live(stored, field, time)
        });
        if bytes > SHORT_BYTES_MAX {
            return None;
        }
        let names: Vec<_> = found.iter().map(|(name, ..)| &name[..]).collect();
        let mut found = found.iter();
        let mut are_same = true;
        self.see_all_stored(&names, |now| {
            are_same &= found.next().is_some_and(|(_, seen_at, then)| {
                let time = self.time_of_fields();
                let has_expired = |it: &Record| it.first_deadline().is_some_and(|at| at < time);
                now.map(Record::address) == then.as_ref().map(Record::address)
                    && (time == *seen_at || !now.is_some_and(has_expired))
            });
        });
        are_same.then_some(outcome)
    }

    /// Reads shares of these slots.
    pub(crate) fn read_shares(&self, places: Range<usize>, read: &dyn Fn(Find<'_>) -> Ran) -> Ran {
        // Lock order: ascending. Each slot is shared and released only once all locks are held.
        let slots: Vec<_> = places.clone().map(|at| (at, self.store.slots[at].read())).collect();
        let now = self.time_of_fields();
        let maps: Vec<_> = slots.into_iter().map(|(at, slot)| self.maps(at, &slot)).collect();
        read(&mut |name, field| {
            let (base, over) = &maps[slot_of(name) - places.start];
            let held = over.get(name).or_else(|| base.get(name)).filter(|it| it.is_live(now));
            self.load_live(held.cloned(), field, now)
        })
    }

    /// Loads a record, unless its `field` has expired at `time`.
    fn load_live(
        &self,
        stored: Option<Record>,
        field: Option<&[u8]>,
        time: UnixTime,
    ) -> Result<Option<Record>, Failure> {
        let held = stored.map(|it| self.load(it).ok_or(Failure::Unreadable)).transpose()?;
        Ok(unless_expired(held.as_ref(), field, time))
    }
}
