//! The rules of the store, word for word, over a sorted map.

use std::collections::BTreeMap;

use super::*;
use crate::{StateDigest, Stats};

/// A value or a tombstone.
#[derive(Clone, Debug)]
pub(super) struct Held {
    pub(super) value: Option<Bytes>,
    pub(super) version: Version,
    pub(super) deadline: Option<u64>,
}

/// The rules, word for word.
#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub(super) records: BTreeMap<Bytes, Held>,
    pub(super) floor: Version,
    pub(super) latest: Version,
    /// Of the current batch.
    pub(super) version: Version,
    pub(super) time: u64,
    pub(super) late: u64,
}

impl Model {
    /// The record of a key that exists.
    fn held(&self, key: &Bytes) -> Option<&Held> {
        let held = self.records.get(key)?;
        let is_over = held.deadline.is_some_and(|deadline| deadline < self.time);
        (held.value.is_some() && !is_over).then_some(held)
    }

    pub(super) fn get(&self, key: &Bytes) -> Option<&Bytes> {
        self.held(key)?.value.as_ref()
    }

    fn deadline(&self, key: &Bytes) -> Option<u64> {
        self.held(key)?.deadline
    }

    /// Sets a key without a deadline, or deletes it; returns its value before.
    fn set(&mut self, key: &Bytes, value: Option<Bytes>) -> Option<Bytes> {
        self.set_until(key, value, None)
    }

    fn set_until(
        &mut self,
        key: &Bytes,
        value: Option<Bytes>,
        deadline: Option<u64>,
    ) -> Option<Bytes> {
        let old = self.get(key).cloned();
        let value = value.filter(|_| deadline.is_none_or(|deadline| self.time <= deadline));
        let deadline = deadline.filter(|_| value.is_some());
        self.records.insert(key.clone(), Held { value, version: self.version, deadline });
        old
    }

    /// True if it was taken.
    fn merge(&mut self, key: &Bytes, value: &Option<Bytes>, version: Version) -> bool {
        self.latest = self.latest.max(version);
        let known = self.records.get(key).map(|held| held.version);
        let newer = version > known.unwrap_or(self.floor);
        if newer {
            let held = Held { value: value.clone(), version, deadline: None };
            self.records.insert(key.clone(), held);
        }
        self.late += u64::from(!newer && known.is_none());
        newer
    }

    pub(super) fn step(&mut self, step: &Step) -> Applied {
        match step {
            Step::Batch(stamp, time, ops) => {
                self.version = Version(*stamp).max(self.latest.next_of_log());
                self.latest = self.version;
                self.time = self.time.max(*time);
                Applied::Done(ops.iter().filter_map(|op| self.run(op)).collect())
            }
            Step::Merge(writes) => {
                let late = self.late;
                let taken = writes.iter().filter(|(k, v, n)| self.merge(k, v, Version(*n)));
                Applied::Merged { taken: taken.count() as u64, late: self.late - late }
            }
            Step::Checkpoint(floor) => {
                self.floor = self.floor.max(Version(*floor));
                self.latest = self.latest.max(Version(*floor));
                self.records.retain(|_, held| held.value.is_some() || held.version > self.floor);
                Applied::Checkpoint { digest: StateDigest::default() }
            }
        }
    }

    fn is_allowed(&self, key: &Bytes, when: &Condition) -> bool {
        let old = self.get(key);
        match when {
            Condition::Always => true,
            Condition::Absent => old.is_none(),
            Condition::Present => old.is_some(),
            Condition::Equal(value) => old == Some(value),
            Condition::Differs(value) => old != Some(value),
        }
    }

    fn expiry(&self, key: &Bytes, expiry: Expiry) -> Option<u64> {
        match expiry {
            Expiry::Never => None,
            Expiry::Keep => self.deadline(key),
            Expiry::At(UnixTime(deadline)) => Some(deadline),
            Expiry::After(millis) => Some(self.time + millis),
        }
    }

    fn expire(&mut self, key: &Bytes, expiry: Expiry, when: ExpireWhen) -> bool {
        let Some(held) = self.held(key).cloned() else { return false };
        let new = self.expiry(key, expiry);
        let end = |deadline: Option<u64>| deadline.unwrap_or(u64::MAX);
        let is_allowed = match when {
            ExpireWhen::Always => true,
            ExpireWhen::Unset => held.deadline.is_none(),
            ExpireWhen::Set => held.deadline.is_some(),
            ExpireWhen::Later => end(new) > end(held.deadline),
            ExpireWhen::Earlier => end(new) < end(held.deadline),
            ExpireWhen::SetAndEarlier => held.deadline.is_some_and(|old| end(new) < old),
        };
        if is_allowed && new != held.deadline {
            let value = held.value.filter(|_| new.is_none_or(|deadline| self.time < deadline));
            self.set_until(key, value, new);
        }
        is_allowed
    }

    fn move_value(&mut self, from: &Bytes, to: &Bytes, replace: bool, copy: bool) -> Outcome {
        let Some(held) = self.held(from).cloned() else {
            return if copy { Outcome::Integer(0) } else { Outcome::Failed(Failure::NoSuchKey) };
        };
        if !replace && self.get(to).is_some() {
            return Outcome::Integer(0);
        }
        if from != to {
            self.set_until(to, held.value, held.deadline);
            if !copy {
                self.set(from, None);
            }
        }
        Outcome::Integer(1)
    }

    /// The keys that match, in the order of the slots.
    fn names(&self, pattern: &[u8]) -> Vec<Value> {
        let matches = |key: &&Bytes| self.get(key).is_some() && Glob::new(pattern).matches(key);
        let mut keys: Vec<&Bytes> = self.records.keys().filter(matches).collect();
        keys.sort_by_key(|key| (slot_of(key), *key));
        keys.into_iter().map(|key| Value::from(&key[..])).collect()
    }

    fn run(&mut self, op: &Op) -> Option<Outcome> {
        Some(match op {
            Op::Get(key) => value_or_nil(self.get(key)),
            Op::GetMany(keys) => {
                Outcome::Values(keys.iter().map(|k| self.get(k).map(|v| v[..].into())).collect())
            }
            Op::Length(key) => Outcome::Integer(self.get(key).map_or(0, Vec::len) as i64),
            Op::Exists(keys) => {
                let found = keys.iter().filter(|key| self.get(key).is_some());
                Outcome::Integer(found.count() as i64)
            }
            Op::Lifetime(key) => self.held(key).map_or(Outcome::Nil, |held| {
                let written = UnixTime(held.version.tick() / HybridClock::TICKS / 1000);
                let deadline = held.deadline.map(UnixTime);
                let now = UnixTime(self.time);
                Outcome::Lifetime(Lifetime { written, deadline, now })
            }),
            Op::Count => Outcome::Integer(self.stats().keys as i64),
            Op::Keys(pattern) => Outcome::Names(self.names(pattern)),
            Op::Merge(key, value, version) => {
                self.merge(key, value, Version(*version));
                if Version(*version) >= self.version {
                    self.version = self.latest.next_of_log();
                    self.latest = self.version;
                }
                return None;
            }
            Op::Transaction(ops, _) => {
                Outcome::All(ops.iter().filter_map(|op| self.run(op)).collect())
            }
            op => self.write(op),
        })
    }

    fn write(&mut self, op: &Op) -> Outcome {
        match op {
            Op::Set(key, value, when, get, expiry) => {
                let old = self.get(key).cloned();
                let is_allowed = self.is_allowed(key, when);
                if is_allowed {
                    let deadline = self.expiry(key, *expiry);
                    self.set_until(key, Some(value.clone()), deadline);
                }
                match (*get, is_allowed) {
                    (true, _) => value_or_nil(old.as_ref()),
                    (false, true) => Outcome::Done,
                    (false, false) => Outcome::Nil,
                }
            }
            Op::SetMany(pairs, only_new) => {
                let blocked = *only_new && pairs.iter().any(|(key, _)| self.get(key).is_some());
                if !blocked {
                    pairs.iter().for_each(|(key, value)| drop(self.set(key, Some(value.clone()))));
                }
                if *only_new { Outcome::Integer(i64::from(!blocked)) } else { Outcome::Done }
            }
            Op::Append(key, value, len_max) => self.append(key, value, *len_max),
            Op::Increment(key, by) => self.increment(key, *by),
            Op::Expire(key, expiry, when, get) => {
                let old = self.get(key).cloned();
                let done = self.expire(key, *expiry, *when);
                if *get { value_or_nil(old.as_ref()) } else { Outcome::Integer(i64::from(done)) }
            }
            Op::Take(key) => match self.get(key) {
                Some(_) => value_or_nil(self.set(key, None).as_ref()),
                None => Outcome::Nil,
            },
            Op::Delete(keys) => {
                let existed = keys.iter().filter_map(|key| self.set(key, None));
                Outcome::Integer(existed.count() as i64)
            }
            Op::DeleteIf(key, when) => {
                let done = self.get(key).is_some() && self.is_allowed(key, when);
                if done {
                    self.set(key, None);
                }
                Outcome::Integer(i64::from(done))
            }
            Op::Move(from, to, replace, copy) => self.move_value(from, to, *replace, *copy),
            Op::Clear => {
                self.records.clear();
                self.floor = self.version;
                Outcome::Done
            }
            Op::Sweep(keys) => self.sweep(keys),
            _ => unreachable!("{op:?} is no write"),
        }
    }

    fn append(&mut self, key: &Bytes, value: &Bytes, len_max: u32) -> Outcome {
        let whole = [self.get(key).map_or(&[][..], |old| &old[..]), value].concat();
        let len = whole.len() as i64;
        if len > i64::from(len_max) {
            return Outcome::Failed(Failure::TooLong);
        }
        self.set_until(key, Some(whole), self.deadline(key));
        Outcome::Integer(len)
    }

    fn increment(&mut self, key: &Bytes, by: i64) -> Outcome {
        let text = self.get(key).map_or(b"0".to_vec(), Clone::clone);
        let number = String::from_utf8(text.clone()).ok().and_then(|text| text.parse().ok());
        let Some(number) = number.filter(|number: &i64| number.to_string().as_bytes() == text)
        else {
            return Outcome::Failed(Failure::NotAnInteger);
        };
        let Some(sum) = number.checked_add(by) else { return Outcome::Failed(Failure::Overflow) };
        self.set_until(key, Some(sum.to_string().into()), self.deadline(key));
        Outcome::Integer(sum)
    }

    fn sweep(&mut self, keys: &[Bytes]) -> Outcome {
        let mut removed = 0;
        for key in keys {
            let is_over = self.get(key).is_none();
            let held = self.records.get_mut(key).filter(|held| held.value.is_some());
            if let Some(held) = held.filter(|_| is_over) {
                (held.value, held.deadline) = (None, None);
                removed += 1;
            }
        }
        Outcome::Integer(removed)
    }

    pub(super) fn stats(&self) -> Stats {
        let mut stats = Stats::default();
        for (key, held) in &self.records {
            match &held.value {
                Some(value) => {
                    stats.keys += 1;
                    stats.bytes += (key.len() + value.len()) as u64;
                }
                None => stats.tombstones += 1,
            }
            if let Some(deadline) = held.deadline {
                stats.expires += 1;
                stats.deadlines += deadline;
            }
        }
        stats
    }
}
