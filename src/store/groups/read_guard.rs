//! A check that no thread takes a read lock twice.
//!
//! The second one would queue behind a waiting writer, which waits for the first one. That deadlock
//! needs rare timing, and the simulator has only one thread. So debug builds refuse all nesting.

use std::cell::Cell;
use std::ops::Deref;

/// The locks under which whole commands run.
#[derive(Clone, Copy, Debug)]
pub(super) enum Guarded {
    Layout,
    Locks,
}

thread_local! {
    static IS_HELD: [Cell<bool>; 2] = const { [Cell::new(false), Cell::new(false)] };
}

/// The guard of a read lock that its thread holds only once.
pub(super) struct ReadGuard<G> {
    guard: G,
    guarded: Guarded,
}

impl<G> ReadGuard<G> {
    /// Wraps the guard of a lock that was just taken.
    pub fn new(guarded: Guarded, guard: G) -> ReadGuard<G> {
        if cfg!(debug_assertions) {
            let was_held = IS_HELD.with(|all| all[guarded as usize].replace(true));
            assert!(!was_held, "a thread has taken the read lock of {guarded:?} twice");
        }
        ReadGuard { guard, guarded }
    }
}

impl<G: Deref> Deref for ReadGuard<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.guard
    }
}

impl<G> Drop for ReadGuard<G> {
    fn drop(&mut self) {
        if cfg!(debug_assertions) {
            IS_HELD.with(|all| all[self.guarded as usize].set(false));
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "the read lock of Locks twice")]
    fn a_nested_read_lock_panics_although_no_writer_waits() {
        let store = crate::Writer::new().store();
        let _outer = store.groups.locks.read();
        store.groups.locks.open_transactions();
    }
}
