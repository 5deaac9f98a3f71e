//! A script runs optimistically, and runs again if another writer has changed one of its keys. On a
//! busy key it could lose for ever. This file learns from conflicts which keys are *contended*.
//! `placement.rs` decides whether a script on such a key goes to the leader, or gets a *claim*, for
//! which the leader delays other writes.
//!
//! A *job* is the scripts of one client's pipeline or MULTI. A *round* is a batch of jobs that
//! share a log entry, and may build on the uncommitted writes of earlier rounds.

use std::rc::Rc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Key, KeyState};
use nodesync_store::Store;

/// After this many conflicts of a job, its changed keys are contended. After more, all its keys
/// are.
const CONFLICTS_BEFORE_CLAIM: u32 = 2;

/// Keys stay contended for this long after the latest sign of other writers. That sign comes with
/// a commit, which may be slow.
const LIFE: Duration = Duration::from_secs(1);

/// With this many contended keys, further contended keys are likely.
const WIDESPREAD_KEYS: usize = 8;

/// A longer list of keys is not prolonged, or it could grow for ever.
const KEYS_MAX: usize = 128;

/// The contended keys, and the keys that one more conflict makes contended.
#[derive(Debug, Default)]
pub(super) struct Contention {
    /// Sorted.
    keys: Rc<[Key]>,
    until: Now,
    /// The keys that have lately made one entry fail.
    suspects: Vec<Key>,
    /// The time at which `suspects` is forgotten.
    suspected_until: Now,
}

impl Contention {
    /// The contended keys at this moment, sorted.
    pub fn keys(&mut self, now: Now) -> Rc<[Key]> {
        if now >= self.until && !self.keys.is_empty() {
            self.keys = Rc::default();
        }
        Rc::clone(&self.keys)
    }

    /// True while any key is contended.
    pub fn is_on(&self, now: Now) -> bool {
        now < self.until && !self.keys.is_empty()
    }

    /// True if many keys are contended.
    pub fn is_widespread(&self) -> bool {
        self.keys.len() >= WIDESPREAD_KEYS
    }

    /// True while any key is contended, or will be after one more conflict.
    pub fn is_near(&self, now: Now) -> bool {
        now < self.until.max(self.suspected_until)
    }

    /// Notes that others still write the keys.
    pub fn prolong(&mut self, now: Now) {
        if self.keys.len() <= KEYS_MAX {
            self.until = now + LIFE;
        }
    }

    /// Forgets all keys.
    pub fn end(&mut self) {
        *self = Contention::default();
    }

    /// Notes that an entry with this read set has had a conflict. A conflict also fails the rounds
    /// that build on the entry, so a key is contended from its second conflict on, whichever jobs
    /// have lost.
    pub fn note_lost_entry(&mut self, now: Now, store: &Store, read_set: &[(Key, KeyState)]) {
        if now >= self.suspected_until || self.suspects.len() >= KEYS_MAX {
            self.suspects.clear();
        }
        let changed = read_set.iter().filter(|(key, state)| !store.is_unchanged(key, *state));
        let changed = changed.take(KEYS_MAX).map(|(key, _)| key.clone());
        let (again, new): (Vec<Key>, Vec<Key>) =
            changed.partition(|key| self.suspects.contains(key));
        self.suspects.extend(new);
        self.suspected_until = now + LIFE;
        self.add(now, again);
    }

    /// Notes that a job has had this many conflicts, the latest with this read set.
    pub fn note(&mut self, now: Now, store: &Store, read_set: &[(Key, KeyState)], conflicts: u32) {
        if conflicts < CONFLICTS_BEFORE_CLAIM {
            return;
        }
        let is_wanted = |(key, state): &&(Key, KeyState)| {
            conflicts > CONFLICTS_BEFORE_CLAIM || !store.is_unchanged(key, *state)
        };
        self.add(now, read_set.iter().filter(is_wanted).map(|(key, _)| key.clone()).collect());
    }

    fn add(&mut self, now: Now, more: Vec<Key>) {
        let mut keys = self.keys(now).to_vec();
        if keys.is_empty() {
            self.until = now + LIFE;
        }
        keys.extend(more);
        keys.sort_unstable();
        keys.dedup();
        self.keys = keys.into();
    }
}
