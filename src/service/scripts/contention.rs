//! The keys that others change too often for a script to get through by itself. The node
//! [claims](crate::replica::claims) them before each round that needs one. A job that loses
//! all the same gets a [long claim](crate::replica::claims) of its own.

use std::rc::Rc;
use std::time::Duration;

use crate::clock::Now;
use crate::commands::{Command, Scripted};
use crate::protocol::ReadConsistency;
use crate::store::Store;
use crate::types::{Key, KeyState};

/// After this many conflicts of a job its changed keys are claimed; after more, all its keys.
const CONFLICTS_BEFORE_CLAIM: u32 = 2;

/// Keys are claimed for this long. Then a round tries without a claim, which saves a round trip if
/// the others have gone.
const LIFE: Duration = Duration::from_millis(250);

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
}

impl Contention {
    /// The keys at this moment, sorted.
    pub fn keys(&mut self, now: Now) -> Rc<[Key]> {
        if now >= self.until && !self.keys.is_empty() {
            self.keys = Rc::default();
        }
        Rc::clone(&self.keys)
    }

    /// Notes that a job has had this many conflicts, the latest one with these states.
    pub fn note(&mut self, now: Now, store: &Store, read_set: &[(Key, KeyState)], conflicts: u32) {
        if conflicts < CONFLICTS_BEFORE_CLAIM {
            return;
        }
        let is_wanted = |(key, state): &&(Key, KeyState)| {
            conflicts > CONFLICTS_BEFORE_CLAIM || !store.is_unchanged(key, *state)
        };
        let mut keys = self.keys(now).to_vec();
        // Further keys do not prolong the time, or the list could grow for ever.
        if keys.is_empty() {
            self.until = now + LIFE;
        }
        keys.extend(read_set.iter().filter(is_wanted).map(|(key, _)| key.clone()));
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
