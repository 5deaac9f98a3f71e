//! The bytes by which the weight of a record is too high.
//!
//! Snapshots verify the sum of all weights, and stubs store theirs, so the formula of
//! [`Record::value_weight`] is frozen. A feature level that counts a value lower subtracts a
//! discount instead. No file holds it: it follows from the figures that even a stub has, so all
//! members compute the same, whatever the history of their copies.

use std::ops::{AddAssign, SubAssign};

use super::{Head, Record};
use crate::types::{KeyType, Rules};
use crate::values::{CollectionRef, Kind, ObjectType};

/// The discount of one record or of many, in bytes. Each part has its feature level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Discount {
    /// For the long values of hashes.
    pub long_fields: u64,
    /// For the long members of sets and sorted sets, and the long names of fields that expire.
    pub long_members: u64,
}

impl Discount {
    /// The bytes that the memory limit leaves out under these rules.
    #[inline]
    pub fn at(self, rules: Rules) -> u64 {
        let fields = if rules.discounts_long_fields { self.long_fields } else { 0 };
        fields + if rules.discounts_long_members { self.long_members } else { 0 }
    }

    /// The discount of a collection with `count` entries of the packed length `len`.
    #[inline]
    fn of(kind: Kind, len: usize, count: usize, is_indexed: bool) -> Discount {
        Discount {
            long_fields: kind.field_discount(len, count, is_indexed) as u64,
            long_members: kind.member_discount(len, count) as u64,
        }
    }
}

impl AddAssign for Discount {
    #[inline]
    fn add_assign(&mut self, other: Discount) {
        self.long_fields += other.long_fields;
        self.long_members += other.long_members;
    }
}

impl SubAssign for Discount {
    #[inline]
    fn sub_assign(&mut self, other: Discount) {
        self.long_fields -= other.long_fields;
        self.long_members -= other.long_members;
    }
}

impl Record {
    /// The part of [`Record::value_weight`] that the value does not need. It is the same for a
    /// stub.
    #[inline]
    pub fn weight_discount(&self) -> Discount {
        // The entries of a small collection are too short for one.
        if matches!(self.head(), Head::Flat { .. }) {
            return Discount::default();
        }
        self.boxed_discount()
    }

    #[inline(never)]
    fn boxed_discount(&self) -> Discount {
        if let Some(held) = self.paged_collection().filter(|held| !held.has_deadlines()) {
            return Discount::of(held.kind(), held.len(), held.count(), held.is_indexed());
        }
        // Each write of a filter or a document asks too, so it must not pay for the weight.
        let Some(KeyType::Object(ObjectType::Collection(kind))) = self.key_type() else {
            return Discount::default();
        };
        let (len, count) = (self.elements_len(), self.element_count());
        // In a stub only the weight tells a large hash from a small one, and expiries add to it.
        if !self.has_field_expiries() {
            return Discount::of(kind, len, count, self.value_weight() > len);
        }
        let encoded_len = self.encoded_value_len().expect("a hash is no tombstone");
        let expiries_len = CollectionRef::expiries_len(encoded_len, len);
        let Discount { long_fields, .. } = Discount::of(kind, len, count, false);
        // A stub lacks the number of expiring fields, so all fields count.
        let of_expiries = Kind::SortedSet.member_discount(expiries_len, count);
        // The discount of long fields leaves too little for the worst size classes. The weight of
        // the expiries has covered that, so the entries now count like those of a set.
        let whole = (of_expiries + Kind::Set.member_discount(len, count)) as u64;
        Discount { long_fields, long_members: whole.saturating_sub(long_fields) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::PageStore;
    use crate::types::{Level, Version};
    use crate::values::{Collection, Entry, Score};

    /// 30 entries, of which the first ones expire.
    fn record(kind: Kind, name_len: usize, value_len: usize, expiring: u8) -> Record {
        let mut collection = Collection::new(kind);
        for number in 0..30 {
            let name = vec![number; name_len];
            match kind {
                Kind::List => collection.insert(0, &name),
                Kind::Set => _ = collection.put(Entry::one(&name)),
                Kind::SortedSet => _ = collection.set_score(&name, Score::default()),
                _ => _ = collection.put(Entry::two(&name, &vec![0; value_len])),
            }
            if number < expiring {
                collection.set_deadline(&name, Some(1 << 40));
            }
        }
        Record::of_collection(Version(1), b"k", collection, None)
    }

    /// The figures decide the results of entries, so those of a released level never change.
    #[test]
    fn a_record_and_its_stub_have_the_discount_of_each_level() {
        for (kind, name_len, value_len, expiring, expected) in [
            (Kind::Hash, 20, 60, 0, [0, 0]),
            (Kind::Hash, 20, 60, 30, [0, 0]),
            (Kind::Hash, 20, 100, 0, [1_245, 1_245]),
            (Kind::Hash, 20, 100, 30, [0, 0]),
            (Kind::Hash, 20, 1_000, 0, [9_589, 9_589]),
            (Kind::Hash, 1_000, 0, 10, [9_364, 12_653]),
            (Kind::Hash, 1_000, 0, 30, [9_364, 47_968]),
            (Kind::List, 1_000, 0, 0, [0, 0]),
            (Kind::Set, 64, 0, 0, [0, 0]),
            (Kind::Set, 1_000, 0, 0, [0, 4_011]),
            (Kind::SortedSet, 64, 0, 0, [0, 0]),
            (Kind::SortedSet, 100, 0, 0, [0, 0]),
            (Kind::SortedSet, 1_000, 0, 0, [0, 43_634]),
        ] {
            let record = record(kind, name_len, value_len, expiring);
            let stub = record.to_stub(PageStore::default().put(b"unread"));
            for discount in [record.weight_discount(), stub.weight_discount()] {
                let [none, found @ ..] = [9, 10, 11].map(|it| discount.at(Level(it).rules()));
                assert_eq!((none, found), (0, expected), "{kind:?} {name_len} {expiring}");
            }
        }
    }
}
