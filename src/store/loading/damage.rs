//! What the writer and repair tell each other about values that this node cannot read.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use nodesync_base::types::{Entry, Index, Key};
use nodesync_base::values::cold::Address;
use parking_lot::RwLock;

use super::promises::{Promise, Promises};
use crate::accounting::published::Published;

/// A page that repair has found unreadable.
#[derive(Debug)]
pub struct DamagedPage {
    /// The stored name of its collection.
    pub key: Vec<u8>,
    /// Its block. A reference would keep the file.
    pub address: Address,
}

/// An entry that needs a value which this node cannot read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocked {
    /// The entry.
    pub index: Index,
    /// The stored names of those values, as far as they are known.
    pub keys: Vec<Key>,
    /// True if a part of the entry may be applied. Each record is intact, but together they are the
    /// state at no index, and only a snapshot helps. Otherwise nothing has changed, and
    /// the entry can be applied once its keys are healed.
    pub is_torn: bool,
}

/// The damaged values of this node, and the entries that need them.
///
/// Invariant: the node promises to skip an entry only if it has neither run a part of that entry
/// nor released it to a copy of the log.
#[derive(Default)]
pub struct Damage {
    is_known: AtomicBool,
    pages: RwLock<Vec<DamagedPage>>,
    /// Its lock comes before that of `fence`.
    blocked: RwLock<Option<Blocked>>,
    fence: RwLock<Fence>,
}

#[derive(Default)]
struct Fence {
    promises: Promises,
    /// The entries up to this one may have left the node unapplied, so they get no new promise.
    released: Index,
}

impl Damage {
    /// Sets whether any key is known to be damaged.
    pub fn set_damaged(&self, has_damage: bool) {
        self.is_known.store(has_damage, Ordering::Relaxed);
    }

    /// True if some block is known to be damaged.
    pub fn is_known(&self) -> bool {
        self.is_known.load(Ordering::Relaxed)
    }

    /// Names one unreadable page of each damaged collection.
    pub fn set_damaged_pages(&self, pages: Vec<DamagedPage>) {
        *self.pages.write() = pages;
    }

    /// The known unreadable pages of a collection.
    pub(super) fn pages_of(&self, key: &[u8]) -> Vec<Address> {
        self.pages.read().iter().filter(|page| page.key == key).map(|page| page.address).collect()
    }

    /// The entry that the writer cannot apply, if there is one.
    pub fn blocked(&self) -> Option<Blocked> {
        self.blocked.read().clone()
    }

    pub(crate) fn set_blocked(&self, blocked: Option<Blocked>) {
        *self.blocked.write() = blocked;
    }

    /// Replaces the promises after [`Promises::set_void`]. Only one thread may change promises.
    pub fn set_promises(&self, promises: Promises) {
        self.fence.write().promises = promises;
    }

    /// Takes the promises of a directory whose log ends at `last`, before any entry is applied.
    pub fn resume(&self, promises: Promises, last: Index, published: &Published) {
        // The writer looks for promises only on its path for cold values.
        if promises.last_index() > published.applied() {
            published.residency.expect_cold();
        }
        *self.fence.write() = Fence { promises, released: last };
    }

    /// All promises of this node.
    pub fn promises(&self) -> Promises {
        self.fence.read().promises.clone()
    }

    /// This node's promise for an entry.
    pub fn promise_for(&self, index: Index) -> Option<Promise> {
        self.fence.read().promises.get(index)
    }

    /// True if the writer is blocked, and nothing of this entry has run or has left the node. With
    /// an `epoch` of the members, it then promises never to run the entry.
    pub fn try_promise(&self, index: Index, epoch: Option<u64>, published: &Published) -> bool {
        // The writer needs this lock to go on, and looks for a promise afterwards.
        let blocked = self.blocked.read();
        let mut fence = self.fence.write();
        // A part of a torn entry has run already.
        let first_unstarted = blocked.as_ref().map(|it| it.index + u64::from(it.is_torn));
        let may_promise = index > fence.released && first_unstarted.is_some_and(|it| it <= index);
        if may_promise && let Some(epoch) = epoch {
            published.residency.expect_cold();
            fence.promises.add(index, epoch);
        }
        may_promise
    }

    /// Prepares committed entries for a copy of the log. Those that may become void stay behind.
    /// The others get no promise from now on.
    ///
    /// # Errors
    /// Those of [`Promises::amend`].
    pub fn release(
        &self,
        mut entries: Vec<Entry>,
        published: &Published,
    ) -> io::Result<Vec<Entry>> {
        let applied = published.applied();
        let mut fence = self.fence.write();
        // Any entry that is not applied yet may still meet a damaged value. Ask under the lock,
        // because a promise sets that flag under it.
        if published.residency.has_cold() {
            let last = applied.max(fence.released);
            entries.truncate(entries.partition_point(|entry| entry.index <= last));
        }
        fence.released = fence.released.max(entries.last().map_or(0, |entry| entry.index));
        fence.promises.amend(entries, applied)
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::Payload;

    use super::*;

    #[test]
    fn only_an_entry_that_has_neither_run_nor_left_gets_a_promise() {
        let damage = Damage::default();
        let resident = Published::default();
        let tiered = Published::default();
        tiered.residency.expect_cold();
        let first = || (1..10).find(|index| damage.try_promise(*index, None, &tiered));
        assert_eq!(first(), None, "the writer is running");
        damage.set_blocked(Some(Blocked { index: 3, keys: Vec::new(), is_torn: false }));
        assert_eq!(first(), Some(3));
        damage.set_blocked(Some(Blocked { index: 3, keys: Vec::new(), is_torn: true }));
        assert_eq!(first(), Some(4));
        let entries = vec![Entry { index: 4, term: 1, payload: Payload::Noop }];
        assert!(damage.release(entries.clone(), &tiered).unwrap().is_empty());
        assert_eq!(damage.release(entries, &resident).unwrap().len(), 1);
        assert_eq!(first(), Some(5));
    }
}
