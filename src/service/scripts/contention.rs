//! The keys that others change too often for a script to get through by itself. A follower
//! delegates the scripts that need one. Otherwise the node [claims](nodesync_raft::replica::claims)
//! them before each round. A job that loses all the same gets a long claim of its own.

use std::rc::Rc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Key, KeyState};
use nodesync_commands::{Command, Scripted};
use nodesync_protocol::ReadConsistency;
use nodesync_store::Store;

/// After this many conflicts of a job its changed keys are claimed; after more, all its keys.
const CONFLICTS_BEFORE_CLAIM: u32 = 2;

/// Keys stay contended for this long after the latest sign of other writers. That sign comes with
/// a commit, which may be slow.
const LIFE: Duration = Duration::from_secs(1);

/// With this many contended keys, further ones are likely.
const WIDESPREAD_KEYS: usize = 8;

/// The time of a longer list is not prolonged, or the list could grow for ever.
const KEYS_MAX: usize = 128;

/// A job gets a long claim after this many conflicts, …
const CONFLICTS_BEFORE_LONG_CLAIM: u32 = 4;

/// … or once its lost runs have taken this long: it would hardly fit into a plain claim.
const LOST_BEFORE_LONG_CLAIM: Duration = Duration::from_millis(20);

/// The keys that need a claim.
#[derive(Debug, Default)]
pub(super) struct Contention {
    /// Sorted.
    keys: Rc<[Key]>,
    until: Now,
    /// The keys that have cost one entry lately, …
    suspects: Vec<Key>,
    /// … and the time at which that is forgotten.
    suspected_until: Now,
}

impl Contention {
    /// The keys at this moment, sorted.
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

    /// Notes that an entry with these states has had a conflict. That also fails the rounds which
    /// build on it, so a key counts from its second one on, whichever jobs have lost.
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

    /// Notes that a job has had this many conflicts, the latest one with these states.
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

/// The runs of one job that have not counted.
#[derive(Debug, Default)]
pub(super) struct Losses {
    pub conflicts: u32,
    /// Their time in the interpreter.
    pub time: Duration,
    /// The number of long claims that the job has asked for.
    pub long_claims: u32,
}

impl Losses {
    /// True if a job with this read consistency needs a long claim.
    pub fn need_long_claim(&self, consistency: ReadConsistency) -> bool {
        // A local job runs again at once, so it has many conflicts within one entry of the log.
        let are_many =
            consistency != ReadConsistency::Local && self.conflicts >= CONFLICTS_BEFORE_LONG_CLAIM;
        are_many || self.time >= LOST_BEFORE_LONG_CLAIM
    }

    /// The keys of the next long claim, after a conflict with these states. No keys claim
    /// everything.
    pub fn next_long_claim(&mut self, store: &Store, read_set: &[(Key, KeyState)]) -> Vec<Key> {
        self.long_claims += 1;
        // Only a claim of everything stops the log's time.
        let has_expired = |(key, state): &(Key, KeyState)| {
            matches!(state, KeyState::Until(_)) && !store.is_unchanged(key, *state)
        };
        if self.long_claims > 1 || read_set.iter().any(has_expired) {
            return Vec::new();
        }
        read_set.iter().map(|(key, _)| key.clone()).collect()
    }
}

/// The claim that a node has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClaimKind {
    Plain,
    /// For the job at the front of the queue alone.
    Long,
    /// A long claim without a job. The leader may still hold it.
    Abandoned,
}

impl ClaimKind {
    /// The encoded command that ends such a claim.
    pub fn end(self) -> Vec<u8> {
        match self {
            ClaimKind::Plain => claim(&[]),
            ClaimKind::Long | ClaimKind::Abandoned => long_claim(&[], Duration::ZERO),
        }
    }
}

/// The encoded claim of these keys.
pub(super) fn claim(keys: &[Key]) -> Vec<u8> {
    let (keys, mut encoded) = (keys.iter().map(|key| &key[..]).collect(), Vec::new());
    Command::Scripted(Scripted::Claim { keys }).encode(&mut encoded);
    encoded
}

/// The encoded long claim of these keys.
pub(super) fn long_claim(keys: &[Key], time: Duration) -> Vec<u8> {
    let (keys, mut encoded) = (keys.iter().map(|key| &key[..]).collect(), Vec::new());
    let millis = time.as_millis().try_into().unwrap_or(u32::MAX);
    Command::Scripted(Scripted::LongClaim { keys, millis }).encode(&mut encoded);
    encoded
}
