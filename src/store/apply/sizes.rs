//! The sizes of stored values, from which the cost of commands is estimated.

use nodesync_base::types::Record;
use nodesync_base::values::cold;
use nodesync_commands::{Records, Size, Sizes};

use super::keyspace::BatchKeyspace;
use crate::Store;

/// The size that a value of another group is taken to have. So a pipeline of BITOPs goes there in
/// short portions, and one BITOP takes up to 1,024 keys. The owner judges by the real sizes.
const FOREIGN: Size = Size { len: 8 << 20, count: 1 << 10, weight: 0 };

/// The sizes of the values that a node has applied, for keys that its group is known to serve. It
/// does not lock the layout, so the caller may hold it. Without a store no key exists.
pub struct ServedSizes<'s>(pub Option<&'s Store>);

impl ServedSizes<'_> {
    fn see<T>(&self, key: &[u8], see: impl FnOnce(Option<&Record>) -> T) -> T {
        let Some(store) = self.0 else { return see(None) };
        store.applied_view(store.time()).see_stored(key, see)
    }
}

impl Sizes for ServedSizes<'_> {
    fn size(&self, key: &[u8]) -> Size {
        self.see(key, Size::of)
    }

    fn measure(&self, key: &[u8], measure: &dyn Fn(&Record) -> u64) -> Option<u64> {
        // A client loop asks, and must not wait for the disk.
        self.see(key, |record| match record {
            Some(stub) if stub.is_stub() => None,
            Some(record) => cold::without_reads(|| measure(record)),
            None => Some(0),
        })
    }

    fn keys(&self) -> u64 {
        self.0.map_or(0, |store| store.stats().keys)
    }
}

/// The sizes of the values that a node has applied, with a guess for the keys of other groups.
pub struct AppliedSizes<'s>(pub Option<&'s Store>);

impl AppliedSizes<'_> {
    /// The real sizes, unless another group has this key.
    fn served(&self, key: &[u8]) -> Option<ServedSizes<'_>> {
        self.0.is_none_or(|store| store.groups.serves_key(key)).then_some(ServedSizes(self.0))
    }
}

impl Sizes for AppliedSizes<'_> {
    fn size(&self, key: &[u8]) -> Size {
        self.served(key).map_or(FOREIGN, |sizes| sizes.size(key))
    }

    fn measure(&self, key: &[u8], measure: &dyn Fn(&Record) -> u64) -> Option<u64> {
        self.served(key)?.measure(key, measure)
    }

    fn keys(&self) -> u64 {
        ServedSizes(self.0).keys()
    }
}

impl Sizes for BatchKeyspace<'_> {
    fn size(&self, key: &[u8]) -> Size {
        self.see_stored(key, Size::of)
    }

    fn measure(&self, key: &[u8], measure: &dyn Fn(&Record) -> u64) -> Option<u64> {
        // It loads the value, because all replicas must admit the same writes.
        Some(self.see(key, |record| record.map_or(0, measure)))
    }

    fn keys(&self) -> u64 {
        self.accounting.totals.stats.keys
    }
}
