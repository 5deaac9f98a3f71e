//! This node hears of no change in another group. So a client that caches keys (CLIENT TRACKING)
//! gets an invalidation right after each reply about such a key. But a client with NOLOOP relies on
//! not hearing of its own script's writes: a lock that is extended at each invalidation would be
//! extended for ever.
//!
//! For such a script, the owning group returns the versions that the script has left. This file
//! polls those keys, and invalidates each one once it has another version. In any doubt it
//! invalidates too, because only a missing invalidation does harm.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{GroupId, Key, Outcome, Version};
use nodesync_commands::{Command, Watch};
use nodesync_protocol::{JobEnd, KeyVersions};
use nodesync_store::slot::slot_number;

use crate::calls::{CallResult, Context, Purpose};
use crate::wire::message::{Body, Call};

/// The pause between two polls, and so about the delay of an invalidation.
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// A group that does not answer within this time may have changed any key.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// A key is invalidated this long after its latest script. Its client may have left.
const LIFE: Duration = Duration::from_secs(60);

/// The most keys that are polled. Further keys are invalidated at once.
const KEYS_MAX: usize = 2_048;

/// The longest name of a polled key.
const KEY_BYTES_MAX: usize = 512;

/// The keys of other groups that clients of this node cache.
#[derive(Debug, Default)]
pub(crate) struct CachedKeys {
    keys: BTreeMap<Key, CachedKey>,
    /// The keys of each call under way, with the versions that they should have.
    polls: BTreeMap<GroupId, Vec<(Key, Version)>>,
    next_at: Option<Now>,
}

#[derive(Debug)]
struct CachedKey {
    client: u64,
    version: Version,
    until: Now,
}

impl CachedKeys {
    /// Polls the keys of a client's job, and takes them out of those that its end invalidates. The
    /// client's connection has registered for them before it sent the job.
    pub fn watch(
        &mut self,
        cx: &mut Context<'_>,
        client: u64,
        versions: Vec<KeyVersions>,
        end: &mut JobEnd,
    ) {
        let JobEnd::Done { read, .. } = end else { return };
        let (now, mut stale) = (cx.node.now(), Vec::new());
        for KeyVersions { key, before, after } in versions {
            let fits = self.keys.len() < KEYS_MAX || self.keys.contains_key(&key);
            if !fits || key.len() > KEY_BYTES_MAX || read.iter().all(|(name, _)| *name != key) {
                continue;
            }
            read.retain(|(name, _)| *name != key);
            let cached = CachedKey { client, version: after, until: now + LIFE };
            // No poll will show a change that the job has overwritten. And to another client, the
            // job's write is a change.
            if let Some(earlier) = self.keys.insert(key.clone(), cached)
                && (earlier.client, earlier.version) != (client, before)
            {
                stale.push(key);
            }
            self.next_at.get_or_insert(now + POLL_PAUSE);
        }
        invalidate(cx, &stale);
    }

    /// Begins the polls that are due.
    #[inline]
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        if self.next_at.is_some_and(|at| at <= cx.node.now()) {
            self.poll(cx);
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) {
        let now = cx.node.now();
        let old = self.keys.extract_if(.., |_, cached| cached.until <= now);
        invalidate(cx, &old.map(|(key, _)| key).collect::<Vec<_>>());
        self.next_at = (!self.keys.is_empty()).then_some(now + POLL_PAUSE);
        let mut due = BTreeMap::<GroupId, Vec<_>>::new();
        for (key, cached) in &self.keys {
            let group = cx.hints.owner(slot_number(key));
            if !self.polls.contains_key(&group) {
                due.entry(group).or_default().push((key.clone(), cached.version));
            }
        }
        for (group, polled) in due {
            let keys = polled.iter().map(|(key, _)| &key[..]).collect();
            let commands = Command::Watch(Watch { keys, id: None }).to_vec().into();
            let call = Call::Read { commands, is_eventual: false };
            cx.call(group, call, Purpose::CachedKeys(group), cx.after(POLL_TIMEOUT));
            self.polls.insert(group, polled);
        }
    }

    /// Takes the result of a poll.
    pub fn ended(&mut self, cx: &mut Context<'_>, group: GroupId, ended: CallResult) {
        let states = match &ended {
            Ok(Body::Outcomes(outcomes)) if let [Outcome::States(states)] = &outcomes[..] => {
                &states[..]
            }
            _ => &[],
        };
        let mut stale = Vec::new();
        for (at, (key, version)) in self.polls.remove(&group).into_iter().flatten().enumerate() {
            let found = states.get(at).and_then(|state| state.version_of_value());
            // If a later job has left another version, it has compared the earlier one itself.
            let is_current = self.keys.get(&key).is_some_and(|cached| cached.version == version);
            if is_current && found != Some(version) {
                self.keys.remove(&key);
                stale.push(key);
            }
        }
        invalidate(cx, &stale);
    }

    /// The time at which [`CachedKeys::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        self.next_at
    }
}

fn invalidate(cx: &mut Context<'_>, keys: &[Key]) {
    if !keys.is_empty() {
        cx.node.invalidate(keys);
    }
}
