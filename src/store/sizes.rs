//! The sizes of stored values, from which the cost of commands is estimated.

use super::Store;
use super::apply::Batch;
use crate::commands::{Records, Size, Sizes};
use crate::types::Record;

/// The size that a value of another group is taken to have. So a pipeline of BITOPs goes there in
/// short portions, and one BITOP takes up to 1,024 keys. The owner judges by the real sizes.
const FOREIGN: Size = Size { len: 8 << 20, count: 1 << 10, weight: 0 };

/// The sizes of the values that a node has applied. Without a store no key exists.
pub struct AppliedSizes<'s>(pub Option<&'s Store>);

impl AppliedSizes<'_> {
    /// Calls `see` with the record of a key; `None` if another group has the key.
    fn see<T>(&self, key: &[u8], see: impl FnOnce(Option<&Record>) -> T) -> Option<T> {
        let Some(store) = self.0 else { return Some(see(None)) };
        store.serves_key(key).then(|| store.applied_view(store.time()).see(key, see))
    }
}

impl Sizes for AppliedSizes<'_> {
    fn size(&self, key: &[u8]) -> Size {
        self.see(key, Size::of).unwrap_or(FOREIGN)
    }

    fn measure(&self, key: &[u8], measure: &dyn Fn(&Record) -> u64) -> Option<u64> {
        self.see(key, |record| record.map_or(0, measure))
    }

    fn keys(&self) -> u64 {
        self.0.map_or(0, |store| store.stats().keys)
    }
}

impl Sizes for Batch<'_> {
    fn size(&self, key: &[u8]) -> Size {
        self.see(key, Size::of)
    }

    fn measure(&self, key: &[u8], measure: &dyn Fn(&Record) -> u64) -> Option<u64> {
        Some(self.see(key, |record| record.map_or(0, measure)))
    }

    fn keys(&self) -> u64 {
        self.ledger.totals.stats.keys
    }
}
