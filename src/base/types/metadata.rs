//! Replicated metadata: state of the whole cluster that belongs to no key, such as its users.
//!
//! A kind of metadata implements [`Metadata`], and has a line in `store/metadata/mod.rs`. The store
//! then keeps it in a [`Replicated`], in snapshots and in digests, and copies it to other groups.

use std::fmt;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};

use super::Level;
use crate::codec::ByteForm;

/// One kind of replicated metadata. Its default value is never written, so a cluster that does not
/// use the kind has the bytes and digests of a program that does not know it.
pub trait Metadata: ByteForm + Clone + Default + PartialEq {
    /// The feature level from which a log may hold this kind.
    const LEVEL: Level;

    /// True if a change starts a round of gossip. False for a kind whose commands deliver the
    /// change to the other groups themselves.
    const TRIGGERS_GOSSIP: bool;

    /// State that a node keeps beside the lock, and does not replicate.
    type Local: Default;

    /// The digest by which replicas and groups compare their values. A new kind must return 0 for
    /// its default value.
    fn digest(&self) -> u64;

    /// The bytes that count against `maxmemory`.
    fn memory(&self) -> usize;

    /// True if this is the value with which a cluster begins.
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Updates the local state after a change, under the write lock.
    fn publish(&self, _local: &Self::Local) {}

    /// Returns an equal value that shares its unchanged parts with the former value.
    fn share_with(self: Arc<Self>, _former: &Arc<Self>) -> Arc<Self> {
        self
    }
}

/// One kind of metadata as of the last applied entry. Any thread reads it, and only the store's
/// writer changes it. A reader must hold no lock of a slot: see [`Replicated::change`].
#[derive(Default)]
pub struct Replicated<M: Metadata> {
    current: RwLock<Arc<M>>,
    revision: AtomicU64,
    /// The revision whose digest was computed last, and that digest.
    digest: Mutex<Option<(u64, u64)>>,
    pub(super) local: M::Local,
}

impl<M: Metadata> Replicated<M> {
    /// The present value. Later changes do not affect it.
    pub fn get(&self) -> Arc<M> {
        Arc::clone(&self.current.read())
    }

    /// A number that grows with each change. Read it before [`Replicated::get`]: a change in
    /// between then shows as a new one.
    #[inline]
    pub fn revision(&self) -> u64 {
        // Pairs with the release in `advance_revision`.
        self.revision.load(Ordering::Acquire)
    }

    pub(super) fn advance_revision(&self) {
        self.revision.fetch_add(1, Ordering::Release);
    }

    /// The digest of the present value. It is computed once for each change, not for each
    /// checkpoint of the log.
    pub fn digest(&self) -> u64 {
        let (revision, mut latest) = (self.revision(), self.digest.lock());
        match *latest {
            Some((known, digest)) if known == revision => digest,
            _ => latest.insert((revision, self.get().digest())).1,
        }
    }

    /// The bytes of the present value that count against `maxmemory`.
    pub fn memory(&self) -> usize {
        self.current.read().memory()
    }

    /// Edits the value, and copies it first if a reader still holds it. Readers wait until `edit`
    /// returns, so it may write keys that must become visible together with the change.
    pub fn change<T>(&self, edit: impl FnOnce(&mut M) -> T) -> T {
        self.write(|current| edit(Arc::make_mut(current)))
    }

    /// Replaces the value.
    pub fn set(&self, next: Arc<M>) {
        // The former value is freed after the lock is released.
        drop(self.write(|current| mem::replace(current, next)));
    }

    /// Replaces the value by one from a snapshot or from another group.
    pub fn restore(&self, next: Arc<M>) {
        let former = self.get();
        let next = next.share_with(&former);
        if !Arc::ptr_eq(&next, &former) {
            self.set(next);
        }
    }

    fn write<T>(&self, edit: impl FnOnce(&mut Arc<M>) -> T) -> T {
        let mut current = self.current.write();
        let result = edit(&mut current);
        // Under the lock: a thread that sees the new local state or revision gets the new value.
        current.publish(&self.local);
        self.advance_revision();
        result
    }
}

/// Shows no value: users have digests of passwords.
impl<M: Metadata> fmt::Debug for Replicated<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replicated").field("revision", &self.revision()).finish_non_exhaustive()
    }
}
