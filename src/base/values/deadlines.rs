//! The deadlines of the fields of a hash, in milliseconds since 1970.
//!
//! They stand beside the hash in a sorted set: its members are the fields that have a deadline, and
//! their scores are the deadlines. So the deadline of a field, the number of expired fields and the
//! next ones to expire each cost one search, and a hash without deadlines has nothing beside it.
//!
//! A field exists up to the millisecond of its deadline. An expired field stays among the entries
//! until it is removed: the caller knows the time, and asks.

use super::{Collection, CollectionRef, Entry, Kind, Score};
use crate::codec::Malformed;

/// The latest deadline of a field, as in Redis. A score holds it exactly.
pub const DEADLINE_MAX: u64 = (1 << 46) - 1;

/// The sorted set of a hash's deadlines, for reading.
#[derive(Clone, Copy, Debug)]
pub(super) enum Deadlines<'a> {
    /// Its flat form; no bytes if no field has a deadline.
    Flat(&'a [u8]),
    Apart(&'a Collection),
}

impl<'a> Deadlines<'a> {
    pub fn of(set: Option<&'a Collection>) -> Deadlines<'a> {
        set.map_or(Deadlines::Flat(&[]), Deadlines::Apart)
    }

    /// The sorted set, which is never empty.
    #[inline]
    pub fn get(self) -> Option<CollectionRef<'a>> {
        match self {
            Deadlines::Flat([]) => None,
            Deadlines::Flat(flat) => Some(CollectionRef::from_flat(Kind::SortedSet, flat)),
            Deadlines::Apart(set) => Some(set.as_ref()),
        }
    }
}

fn score(time: u64) -> Score {
    Score::new(time as f64).expect("an integer is a number")
}

fn timed(entry: Entry<'_>) -> (&[u8], u64) {
    (entry.first, Score::unpack(entry.second).get() as u64)
}

impl Collection {
    /// Gives a field that exists this deadline, or none. Returns the one that it had.
    pub fn set_deadline(&mut self, field: &[u8], deadline: Option<u64>) -> Option<u64> {
        let old = match deadline {
            Some(deadline) => {
                let new = || Box::new(Collection::new(Kind::SortedSet));
                let set = self.deadlines.get_or_insert_with(new);
                set.set_score(field, score(deadline.min(DEADLINE_MAX)))
            }
            None => self.deadlines.as_mut()?.remove_member(field),
        };
        self.deadlines.take_if(|set| set.is_empty());
        old.map(|old| old.get() as u64)
    }

    /// Removes all fields that have expired at `now`.
    pub fn remove_expired(&mut self, now: u64) {
        let Some(mut set) = self.deadlines.take() else { return };
        let expired = Collection::as_ref(&set).below(score(now), false);
        set.remove_ranks(0..expired, &mut |entry| _ = self.remove(entry.first));
        self.deadlines = Some(set).filter(|set| !set.is_empty());
    }

    /// Takes the deadlines of a byte form, and checks that they belong to this hash. Cold pages are
    /// not read for that: their fields were checked before they were written.
    pub(super) fn with_deadlines(mut self, set: Collection) -> Result<Collection, Malformed> {
        let is_sound = |entry: Entry<'_>| {
            let (field, deadline) = timed(entry);
            deadline <= DEADLINE_MAX
                && score(deadline) == Score::unpack(entry.second)
                && (self.as_ref().is_partly_cold() || self.as_ref().has(field))
        };
        if !set.as_ref().from(0).all(is_sound) {
            return Err(Malformed("deadline of a field"));
        }
        self.deadlines = Some(Box::new(set));
        Ok(self)
    }
}

impl<'a> CollectionRef<'a> {
    /// True if it is a hash in which a field has a deadline.
    #[inline]
    pub fn has_deadlines(self) -> bool {
        !matches!(self.deadlines, Deadlines::Flat([]))
    }

    /// The deadline of a field, also one that has passed.
    pub fn deadline(self, field: &[u8]) -> Option<u64> {
        self.deadlines.get()?.score(field).map(|deadline| deadline.get() as u64)
    }

    /// The fields that have a deadline, the earliest first, from this number on.
    pub fn deadlines_from(self, number: usize) -> impl Iterator<Item = (&'a [u8], u64)> {
        self.deadlines.get().into_iter().flat_map(move |set| set.from(number)).map(timed)
    }

    /// The earliest deadline, also one that has passed.
    #[inline]
    pub fn first_deadline(self) -> Option<u64> {
        self.deadlines.get()?.get(0).map(|entry| timed(entry).1)
    }

    /// The earliest deadline that has not passed at `now`.
    pub fn next_deadline(self, now: u64) -> Option<u64> {
        self.deadlines.get()?.get(self.expired(now)).map(|entry| timed(entry).1)
    }

    /// The field that expires last, if all fields have a deadline: the hash ends with it.
    pub fn last_field(self) -> Option<(&'a [u8], u64)> {
        let set = self.deadlines.get().filter(|set| set.count() == self.count())?;
        set.get(set.count() - 1).map(timed)
    }

    /// True if a field has expired at `now`.
    #[inline]
    pub fn has_expired(self, now: u64) -> bool {
        self.first_deadline().is_some_and(|deadline| deadline < now)
    }

    /// True if this field has expired at `now`.
    pub fn is_expired(self, field: &[u8], now: u64) -> bool {
        self.has_expired(now) && self.deadline(field).is_some_and(|deadline| deadline < now)
    }

    /// The number of fields that have expired at `now`.
    pub fn expired(self, now: u64) -> usize {
        self.deadlines.get().map_or(0, |set| set.below(score(now), false))
    }

    /// True if all fields have expired at `now`.
    #[inline]
    pub fn has_ended(self, now: u64) -> bool {
        self.has_expired(now) && self.last_field().is_some_and(|(_, deadline)| deadline < now)
    }

    /// The value of a field that exists at `now`.
    pub fn value_at(self, field: &[u8], now: u64) -> Option<&'a [u8]> {
        self.value(field).filter(|_| !self.is_expired(field, now))
    }

    /// The hash without the fields that have expired at `now`. It costs a change for each of them.
    pub fn at_time(self, now: u64) -> Collection {
        let mut hash = self.to_owned();
        hash.remove_expired(now);
        hash
    }
}
