//! The values that have a huge block: a string in one piece, or one element.
//!
//! All else is changed and loaded page by page. Such a block is copied whole: by the first EXPIRE
//! or APPEND of a string, by SPOP, and while a snapshot is loaded. Those copies cannot be refused,
//! because all replicas must apply an entry alike. So a node keeps memory free for the largest one.

use std::collections::BTreeMap;

use nodesync_base::types::{Content, Database, Record, Rules};
use nodesync_base::values::HUGE_LEN_MIN;

/// The part of a second block that the count of its value does not cover.
#[derive(Clone, Copy, Default)]
struct CopyBytes {
    /// While long members count at their weights.
    by_weight: u64,
    /// Once they have their discount. It is never less.
    discounted: u64,
}

impl CopyBytes {
    fn of(record: &Record) -> CopyBytes {
        match (record.content(), record.collection()) {
            (Some(Content::Whole(text)), _) if text.len() >= HUGE_LEN_MIN => {
                CopyBytes { by_weight: text.len() as u64, discounted: text.len() as u64 }
            }
            (_, Some(held)) if held.huge_len() > 0 => {
                // The weight counts on half-empty pages, and a long element has none.
                let len = held.huge_len() as u64;
                let weight = held.kind().weight_bound(len);
                // Beside many short members, a huge one gets less than its own discount.
                let own = held.kind().member_discount(held.huge_len(), 1) as u64;
                let discount = own.min(record.weight_discount().long_members);
                CopyBytes {
                    by_weight: (2 * len).saturating_sub(weight),
                    discounted: (2 * len).saturating_sub(weight - discount),
                }
            }
            _ => CopyBytes::default(),
        }
    }

    fn max(self, other: CopyBytes) -> CopyBytes {
        CopyBytes {
            by_weight: self.by_weight.max(other.by_weight),
            discounted: self.discounted.max(other.discounted),
        }
    }
}

/// The values that need memory for a copy, by their keys.
#[derive(Default)]
pub(crate) struct HugeValues {
    copies: BTreeMap<Vec<u8>, CopyBytes>,
    /// The largest of `copies`.
    largest: CopyBytes,
}

impl HugeValues {
    /// The memory to keep free while these rules count the data.
    #[inline]
    pub fn copy_bytes(&self, rules: Rules) -> u64 {
        if rules.discounts_long_members { self.largest.discounted } else { self.largest.by_weight }
    }

    /// Notes a record that was written.
    #[cold]
    pub fn add(&mut self, record: &Record) {
        // The limit on the loads of an entry covers a cold value.
        if record.is_stub() {
            return;
        }
        let copy = CopyBytes::of(record);
        if copy.discounted > 0 {
            self.copies.insert(record.key().to_vec(), copy);
            self.largest = self.largest.max(copy);
        }
    }

    /// Forgets the value of a key.
    #[inline]
    pub fn remove(&mut self, record: &Record) {
        if self.largest.discounted > 0 && self.copies.remove(record.key()).is_some() {
            self.recount();
        }
    }

    /// Forgets the values of a database.
    pub fn clear(&mut self, database: Database) {
        self.copies.retain(|key, _| Database::of(key) != database);
        self.recount();
    }

    #[cold]
    fn recount(&mut self) {
        self.largest = self.copies.values().copied().fold(CopyBytes::default(), CopyBytes::max);
    }
}
