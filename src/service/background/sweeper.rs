//! Active expiry: the leader's *sweeper* brings the time into the log, and removes expired keys.
//!
//! All replicas must expire a key at the same entry, so the store's time is that of the latest log
//! entry (`store/lib.rs`). An idle cluster has no new entries, so the leader proposes one as soon
//! as a key has expired. The same proposal names the records to remove. Applying it checks each
//! expiry again, so a late, lost or repeated proposal does no harm, even from a former leader.
//!
//! One proposal is under way at a time, and its number of keys is bounded. A million keys that
//! expire together are invisible at once, and their records disappear within seconds.
//!
//! A follower's sweeper proposes nothing. It only refreshes its store's lower bounds on expiries.

use std::time::Duration;

use bytes::Bytes;
use nodesync_base::types::{Key, UnixTime};
use nodesync_commands::{Command, DeleteExpired};
use nodesync_store::Store;

/// The pause if no key can expire soon, or if this node does not lead.
const IDLE: Duration = Duration::from_millis(100);

/// The pause after a proposal with few keys, so that keys that expire shortly after each other
/// share the next proposal.
const INTERVAL: Duration = Duration::from_millis(5);

/// The pause between searches while other entries bring the time into the log. Expired keys are
/// then invisible without the sweeper, and only their memory and their notifications wait.
const BUSY_INTERVAL: Duration = Duration::from_millis(25);

/// The most keys of a proposal. The store applies it within two milliseconds.
const KEYS_MAX: usize = 1_000;

/// The most bytes of keys in a proposal, not counting the last key. Even a full node must hold them
/// in its log.
const BYTES_MAX: usize = 256 << 10;

/// The most bytes of cold hashes (those on disk) that a proposal makes each replica load to remove
/// their expired fields, not counting the last hash.
const LOADED_BYTES_MAX: u64 = 1 << 20;

/// The most records that one search visits, which takes some 0.2 ms.
const RECORDS_MAX: usize = 20_000;

/// The longest wait for the answer to a proposal.
pub const SWEEP_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of the leader's sweeper.
#[derive(Debug, Default)]
pub struct Sweeper {
    /// The slot where the next search begins.
    cursor: usize,
    /// True if the latest proposal had few keys.
    was_small: bool,
    /// The time of the latest search, if that has found few keys.
    searched: Option<UnixTime>,
}

/// The next step of the sweeper, or of the evictor.
#[derive(Debug, PartialEq, Eq)]
pub enum BackgroundStep {
    /// Propose these commands, wait for the answer, and call again.
    Ask(Bytes),
    /// Call again after this time, or as soon as a key gets an earlier expiry than all others.
    Sleep(Duration),
}

impl BackgroundStep {
    /// This step if it is a proposal. Otherwise the proposal of `other`, or the shorter of the two
    /// sleeps.
    pub fn or_else(self, other: impl FnOnce() -> BackgroundStep) -> BackgroundStep {
        let BackgroundStep::Sleep(own) = self else { return self };
        match other() {
            BackgroundStep::Sleep(time) => BackgroundStep::Sleep(time.min(own)),
            proposal => proposal,
        }
    }
}

/// Keeps the keys that need no load from disk, and some cold hashes with expired fields. A damaged
/// hash would block the log, so its fields stay until it is repaired. Readers do not see the
/// expired fields anyway.
fn keep_loadable(keys: &mut Vec<Key>, time: UnixTime, store: &Store) {
    let mut loaded = 0;
    keys.retain(|key| {
        loaded < LOADED_BYTES_MAX
            && store.load_for_sweep(key, time).map(|bytes| loaded += bytes).is_some()
    });
}

impl Sweeper {
    /// The next step. `time` is the timestamp that a new entry would get now. `None` if this node
    /// does not lead.
    pub fn next(&mut self, time: Option<UnixTime>, store: &Store) -> BackgroundStep {
        let (Some(time), Some(earliest)) = (time, store.due.earliest()) else {
            // A follower searches too. That raises the lower bounds on expiries, by which its reads
            // rule out expired keys.
            let is_stale = store.due.earliest().is_some_and(|earliest| earliest < store.time());
            if is_stale {
                store.due.search(
                    &store.slots,
                    &store.groups.locks,
                    store.time(),
                    &mut self.cursor,
                    (KEYS_MAX, RECORDS_MAX),
                );
            }
            return BackgroundStep::Sleep(IDLE);
        };
        if earliest >= time {
            // A key still exists in the millisecond of its expiry.
            let left = Duration::from_millis(earliest.0 - time.0 + 1);
            // After a longer pause, the next key need not wait for others.
            self.was_small &= left < INTERVAL;
            return BackgroundStep::Sleep(left.min(IDLE));
        }
        if std::mem::take(&mut self.was_small) {
            return BackgroundStep::Sleep(if store.following.refuses_writes() {
                IDLE
            } else {
                INTERVAL
            });
        }
        let since = |earlier: UnixTime| Duration::from_millis(time.0.saturating_sub(earlier.0));
        let is_recent = |searched| searched < store.time() && since(searched) < BUSY_INTERVAL;
        let log_is_busy = since(store.time()) < INTERVAL;
        if log_is_busy && self.searched.is_some_and(is_recent) {
            return BackgroundStep::Sleep(INTERVAL);
        }
        let mut keys = store.due.search(
            &store.slots,
            &store.groups.locks,
            time,
            &mut self.cursor,
            (KEYS_MAX, RECORDS_MAX),
        );
        self.was_small = keys.len() < KEYS_MAX;
        self.searched = self.was_small.then_some(time);
        if keys.is_empty() {
            // The key with the earliest expiry was written again. The search has corrected the
            // store's lower bound.
            return BackgroundStep::Sleep(INTERVAL);
        }
        // With REPLICAOF, only the source (the Redis that the cluster follows) removes keys. But
        // the log's time must advance, so that readers do not see expired keys.
        if store.following.refuses_writes() {
            keys = Vec::new();
            self.was_small = true;
        } else if store.has_cold() {
            keep_loadable(&mut keys, time, store);
            if keys.is_empty() {
                return BackgroundStep::Sleep(IDLE);
            }
        }
        let mut commands = Vec::new();
        let mut bytes = 0;
        let fits = |key: &&Key| {
            let has_capacity = bytes < BYTES_MAX;
            bytes += key.len();
            has_capacity
        };
        let keys = keys.iter().take_while(fits).map(|key| &key[..]).collect();
        Command::DeleteExpired(DeleteExpired { keys }).encode(&mut commands);
        BackgroundStep::Ask(commands.into())
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::{
        Entry, Expiry, NodeId, Outcome, Payload, Proposal, RequestId, Stamp, Version,
    };
    use nodesync_commands::{Get, Set, When};
    use nodesync_store::Writer;

    use super::*;

    /// Applies commands as the next entry, at `time`.
    fn apply(writer: &mut Writer, time: u64, commands: Bytes) {
        let index = writer.applied().index + 1;
        let id = RequestId { node: NodeId(1), boot: 1, seq: index };
        let proposal = Proposal { id, floor: index, commands };
        let stamp = Stamp::new(Version(index << 8), UnixTime(time));
        let payload = Payload::Batch { stamp, proposal };
        writer.apply(&Entry { index, term: 1, payload }, true).unwrap();
    }

    fn set(key: &[u8], millis: u64) -> Bytes {
        let when = When::Always;
        let expiry = Expiry::After(millis);
        let mut commands = Vec::new();
        Command::Set(Set { key, value: b"v", when, get: false, expiry }).encode(&mut commands);
        commands.into()
    }

    /// Runs the sweeper of a leader from `time` on until there is nothing to do. Returns its
    /// proposals.
    fn sweep(sweeper: &mut Sweeper, writer: &mut Writer, time: u64) -> usize {
        let mut proposals = 0;
        for _ in 0..10_000 {
            match sweeper.next(Some(UnixTime(time)), &writer.store()) {
                BackgroundStep::Ask(commands) => {
                    apply(writer, time, commands);
                    proposals += 1;
                }
                BackgroundStep::Sleep(INTERVAL) => {}
                BackgroundStep::Sleep(_) => return proposals,
            }
        }
        panic!("the sweeper never rests");
    }

    #[test]
    fn only_an_expired_key_is_overdue_and_only_until_the_log_has_its_time() {
        let mut writer = Writer::new();
        let store = writer.store();
        apply(&mut writer, 1_000, set(b"{k}short", 50));
        apply(&mut writer, 1_000, set(b"{k}long", 5_000));
        let overdue = |clock| {
            ["{k}short", "{k}long", "{k}none"]
                .map(|key| store.overdue().contains(key.as_bytes(), UnixTime(clock)))
        };
        assert_eq!(overdue(1_050), [false; 3]);
        assert_eq!(overdue(1_051), [true, false, false]);
        apply(&mut writer, 1_051, Bytes::new());
        assert_eq!(overdue(2_000), [false; 3]);

        apply(&mut writer, 1_052, set(b"{k}short", 5_000));
        assert!(store.overdue().is_possible(UnixTime(2_000)));
        assert_eq!(Sweeper::default().next(None, &store), BackgroundStep::Sleep(IDLE));
        assert!(!store.overdue().is_possible(UnixTime(2_000)), "a follower raises its bounds too");
    }

    #[test]
    fn it_sleeps_until_the_earliest_deadline_and_then_removes_the_key() {
        let mut sweeper = Sweeper::default();
        let mut writer = Writer::new();
        let store = writer.store();
        assert_eq!(sweeper.next(Some(UnixTime(9)), &store), BackgroundStep::Sleep(IDLE));
        apply(&mut writer, 1_000, set(b"k", 50));
        let sleep = |millis| BackgroundStep::Sleep(Duration::from_millis(millis));
        assert_eq!(sweeper.next(Some(UnixTime(1_010)), &store), sleep(41));
        assert_eq!(sweeper.next(Some(UnixTime(1_050)), &store), sleep(1));
        assert_eq!(
            sweeper.next(None, &store),
            BackgroundStep::Sleep(IDLE),
            "a follower proposes nothing"
        );
        assert_eq!(store.stats().keys, 1);
        assert_eq!(sweep(&mut sweeper, &mut writer, 1_051), 1);
        assert_eq!(
            (store.stats().keys, store.stats().expires, store.counters.expired()),
            (0, 0, 1)
        );
        assert_eq!(store.read(&Command::Get(Get { key: b"k" })), Outcome::Nil);
        assert_eq!(store.due.earliest(), None);
    }

    #[test]
    fn only_keys_that_expire_one_after_the_other_wait_for_each_other() {
        let mut sweeper = Sweeper::default();
        let mut writer = Writer::new();
        let store = writer.store();
        for (key, millis) in [(b"a", 10), (b"b", 12), (b"c", 50)] {
            apply(&mut writer, 1_000, set(key, millis));
        }
        let mut next = |time| match sweeper.next(Some(UnixTime(time)), &store) {
            BackgroundStep::Sleep(left) => left.as_millis(),
            BackgroundStep::Ask(commands) => {
                apply(&mut writer, time, commands);
                0
            }
        };
        // The second key waits for others. The third one does not.
        let times = [1_011, 1_011, 1_016, 1_016, 1_021, 1_026, 1_051];
        assert_eq!(times.map(&mut next), [0, 5, 0, 5, 5, 25, 0]);
    }

    #[test]
    fn while_other_entries_bring_the_time_it_searches_seldom_and_afterwards_soon() {
        let mut sweeper = Sweeper::default();
        let mut writer = Writer::new();
        let store = writer.store();
        let mut asked_at = Vec::new();
        for time in (1_000..1_075).step_by(5) {
            if time <= 1_060 {
                apply(&mut writer, time, set(&time.to_le_bytes(), 1));
            }
            while let BackgroundStep::Ask(commands) = sweeper.next(Some(UnixTime(time)), &store) {
                apply(&mut writer, time, commands);
                asked_at.push(time);
            }
        }
        assert_eq!(asked_at, [1_005, 1_030, 1_055, 1_065]);
        assert_eq!(store.stats().keys, 0);
    }

    #[test]
    fn long_keys_go_in_short_proposals() {
        let mut sweeper = Sweeper::default();
        let mut writer = Writer::new();
        for key in 0..48 {
            apply(&mut writer, 1_000, set(&vec![key; BYTES_MAX / 8], 10));
        }
        let proposals = sweep(&mut sweeper, &mut writer, 2_000);
        assert_eq!((proposals, writer.store().counters.expired()), (6, 48));
    }

    #[test]
    fn many_keys_go_in_bounded_parts_and_those_with_time_left_stay() {
        let mut sweeper = Sweeper::default();
        let mut writer = Writer::new();
        for key in 0..3_500_u32 {
            let millis = if key % 7 == 0 { 90_000 } else { 10 };
            apply(&mut writer, 1_000, set(&key.to_le_bytes(), millis));
        }
        // Written again without an expiry.
        apply(&mut writer, 1_000, {
            let mut commands = Vec::new();
            Command::set(&1_u32.to_le_bytes(), b"v").encode(&mut commands);
            commands.into()
        });
        let proposals = sweep(&mut sweeper, &mut writer, 2_000);
        assert!((3..10).contains(&proposals), "{proposals}");
        assert_eq!((writer.store().stats().keys, writer.store().stats().expires), (501, 500));
        assert_eq!(sweep(&mut sweeper, &mut writer, 2_000), 0);
        sweep(&mut sweeper, &mut writer, 100_000);
        assert_eq!((writer.store().stats().keys, writer.store().counters.expired()), (1, 3_499));
    }
}
