//! The values that have a huge block: a string in one piece, or one element.
//!
//! All else is changed and loaded page by page. Such a block is copied whole: by the first EXPIRE
//! or APPEND of a string, by SPOP, and while a snapshot is loaded. Those copies cannot be refused,
//! because all replicas must apply an entry alike. So a node keeps memory free for the largest one.

use std::collections::BTreeMap;

use nodesync_base::types::{Content, Database, Record};
use nodesync_base::values::HUGE_LEN_MIN;

/// For each such value, the part of a second block that its weight does not count already.
#[derive(Default)]
pub(crate) struct HugeValues {
    copies: BTreeMap<Vec<u8>, u64>,
    /// The largest of `copies`.
    pub copy_bytes: u64,
}

impl HugeValues {
    /// Notes a record that was written.
    #[cold]
    pub fn add(&mut self, record: &Record) {
        // The limit on the loads of an entry covers a cold value.
        if record.is_stub() {
            return;
        }
        let bytes = match (record.content(), record.collection()) {
            (Some(Content::Whole(text)), _) if text.len() >= HUGE_LEN_MIN => text.len() as u64,
            (_, Some(held)) => {
                // The weight counts on half-empty pages, and a long element has none.
                let len = held.huge_len() as u64;
                (2 * len).saturating_sub(held.kind().weight_bound(len))
            }
            _ => 0,
        };
        if bytes > 0 {
            self.copies.insert(record.key().to_vec(), bytes);
            self.copy_bytes = self.copy_bytes.max(bytes);
        }
    }

    /// Forgets the value of a key.
    #[inline]
    pub fn remove(&mut self, record: &Record) {
        if self.copy_bytes > 0 && self.copies.remove(record.key()).is_some() {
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
        self.copy_bytes = self.copies.values().copied().max().unwrap_or(0);
    }
}
