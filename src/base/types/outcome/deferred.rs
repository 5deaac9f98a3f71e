//! A read that has captured its records, and whose outcome still needs the disk.
//!
//! Captured records never change. So the read has the outcome of its place among the writes,
//! however late a reader thread evaluates it.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use super::Outcome;
use crate::types::Value;

/// The store's side of a [`DeferredRead`]. A failed load is an outcome, and may be tried again.
pub trait CapturedRead: Send + Sync {
    /// Reads the disk, and returns the whole outcome, which is not deferred.
    fn outcome(&self) -> Outcome;

    /// The number of its items, if the outcome is a list that should be loaded in windows.
    fn item_count(&self) -> Option<usize> {
        None
    }

    /// Reads the disk, and returns at least one item of that list from this position on.
    fn items(&self, _first: usize) -> Vec<Outcome> {
        Vec::new()
    }

    /// For MGET, the numbers of the found and of the missing keys.
    fn lookups(&self) -> (u64, u64) {
        (0, 0)
    }

    /// The length of the strings in its outcome, as far as the stubs tell.
    fn known_len(&self) -> usize;

    /// About the memory of the whole values that it loads at a time.
    fn load_bytes(&self) -> usize;

    /// About its memory without the records.
    fn own_bytes(&self) -> usize;

    /// True if it may scan a large value.
    fn is_long(&self) -> bool;

    /// Calls a function with a share of each record.
    fn for_each_share(&self, visit: &mut dyn FnMut(&Value));
}

/// A counted handle of a [`CapturedRead`].
#[derive(Clone)]
pub struct DeferredRead(pub Arc<dyn CapturedRead>);

impl Deref for DeferredRead {
    type Target = dyn CapturedRead;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl PartialEq for DeferredRead {
    fn eq(&self, other: &DeferredRead) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for DeferredRead {}

impl fmt::Debug for DeferredRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeferredRead")
    }
}
