//! A transaction across Raft groups may write a value that is too long for one message or log
//! entry. The coordinator *stages* such a value: it sends the value in parts to the group of its
//! key, which keeps it invisible. The next run of the transaction then calls a short command,
//! `PutStaged`, which publishes the value. This file tracks the wanted and the staged values.
//!
//! The coordinator *runs* a transaction repeatedly, with guesses for the outcomes that other groups
//! have not reported yet, until a run needs no guess. A value's *weight* is its approximate memory.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use nodesync_base::types::groups::{StagedId, TransactionId};
use nodesync_base::types::{GroupId, Key, Outcome, Record, UnixTime};
use nodesync_commands::{Command, DumpUpTo, Event, PutStaged};

use super::Branches;

/// A value that must be staged before the next run.
pub struct LongValue {
    /// The name of the value at its destination.
    pub id: StagedId,
    /// Where the value's bytes come from.
    pub source: ValueSource,
    /// The key that gets the value.
    pub key: Key,
    /// The group of that key.
    pub to: GroupId,
    /// True if the value's command works while memory is full.
    pub allows_oom: bool,
    origin: ValueOrigin,
    write: LongWrite,
}

/// The result of a command that has written a long value, without that value.
#[derive(Clone)]
pub struct LongWrite {
    pub event: Event,
    pub expiry: Option<UnixTime>,
    pub outcome: Outcome,
}

/// Where a [`LongValue`] is.
pub enum ValueSource {
    /// The value is the outcome of the last of some commands, which a group executes without
    /// committing them.
    Stored {
        /// The group that has the value.
        group: GroupId,
        /// The encoded writes of the transaction to that group, followed by a read of the value.
        commands: Bytes,
    },
    /// The coordinator has computed the value.
    Computed(Record),
}

/// Identifies a value in all runs: the same command makes the same value from the same outcomes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ValueOrigin {
    pub command: Vec<u8>,
    pub key: Key,
    /// The positions of the calls that have fetched the command's keys.
    pub reads: Vec<usize>,
}

/// The long values of an attempt.
pub(super) struct LongValueStaging {
    transaction: TransactionId,
    /// A heavier value is long.
    short_bytes_max: usize,
    /// The groups whose members are all new enough to stage values. Empty once values must travel
    /// whole.
    groups: Vec<GroupId>,
    staged: BTreeMap<ValueOrigin, StagedValue>,
    wanted: Option<LongValue>,
}

#[derive(Clone)]
struct StagedValue {
    write: LongWrite,
    id: StagedId,
    len: u64,
    weight: u64,
}

impl Branches {
    /// Lets values above this weight travel in parts between these groups.
    pub fn allow_staging(
        &mut self,
        transaction: TransactionId,
        short_bytes_max: usize,
        groups: Vec<GroupId>,
    ) {
        let (staged, wanted) = (BTreeMap::new(), None);
        self.staging =
            Some(LongValueStaging { transaction, short_bytes_max, groups, staged, wanted });
    }

    /// The weight above which values travel in parts, if the groups of all these keys allow that.
    pub fn short_bytes_max(&self, keys: &[&[u8]]) -> Option<usize> {
        let staging = self.staging.as_ref()?;
        let may_stage = keys.iter().all(|key| staging.groups.contains(&self.owner(key)));
        may_stage.then_some(staging.short_bytes_max)
    }

    /// The positions of the current run's calls.
    pub fn called(&self) -> &[usize] {
        &self.run.called
    }

    /// The source for the value that a key has after the run's writes so far.
    pub fn stored_value(&self, key: &[u8]) -> ValueSource {
        let (group, mut seen, mut commands) = (self.owner(key), BTreeSet::new(), Vec::new());
        for &position in &self.run.called {
            let call = &self.calls[position];
            if call.group == group && call.is_needed() && seen.insert(position) {
                commands.extend_from_slice(&call.command);
            }
        }
        DumpUpTo::of(key, u64::MAX).encode(&mut commands);
        ValueSource::Stored { group, commands: commands.into() }
    }

    /// Writes a value if it is staged, and returns the outcome of the command that has made the
    /// value.
    pub fn put_staged(&mut self, origin: &ValueOrigin) -> Option<Outcome> {
        let StagedValue { write, id, len, weight } =
            self.staging.as_ref()?.staged.get(origin)?.clone();
        let put =
            PutStaged { len, weight, ..PutStaged::new(write.event, &origin.key, write.expiry, id) };
        self.call(self.owner(&origin.key), &put.into());
        Some(write.outcome)
    }

    /// Writes a long value, or asks for its transfer.
    pub fn put_long(&mut self, origin: ValueOrigin, write: LongWrite, source: ValueSource) {
        // A value that rests on a guess is not worth a transfer.
        if self.put_staged(&origin).is_some() || !self.has_all_outcomes() {
            return;
        }
        // The rest of this run lacks the write.
        self.run.has_guessed = true;
        let (key, to) = (origin.key.clone(), self.owner(&origin.key));
        let published = self.published_count();
        let staging = self.staging.as_mut().expect("no value is long without it");
        // A script that makes other calls in each run would stage values until memory is full.
        if published < staging.staged.len() {
            return staging.groups.clear();
        }
        if let ValueSource::Computed(record) = &source {
            self.memory.add(record.value_weight());
        }
        let id = StagedId { transaction: staging.transaction, number: staging.staged.len() as u64 };
        let allows_oom = matches!(write.event, Event::RenameTo | Event::MoveTo);
        staging.wanted = Some(LongValue { id, source, key, to, allows_oom, origin, write });
    }

    /// The number of staged values that the current run has written.
    fn published_count(&self) -> usize {
        let calls = self.run.called.iter().map(|position| &self.calls[*position]);
        let commands = calls.flat_map(|call| Command::decode_all(&call.command).flatten());
        commands.filter(|command| matches!(command, Command::PutStaged(_))).count()
    }

    /// True once a destination has a long value of this attempt.
    pub fn has_staged(&self) -> bool {
        self.staging.as_ref().is_some_and(|staging| !staging.staged.is_empty())
    }

    /// Takes the value that the latest run could not write.
    pub fn take_long_value(&mut self) -> Option<LongValue> {
        let mut value = self.staging.as_mut()?.wanted.take()?;
        value.allows_oom |= self.run.allows_oom;
        Some(value)
    }

    /// Notes that the destination has staged a value: parts of `len` bytes in all, which take
    /// `weight` there.
    pub fn note_staged(&mut self, value: &LongValue, len: u64, weight: u64) {
        if let Some(staging) = &mut self.staging {
            let staged = StagedValue { write: value.write.clone(), id: value.id, len, weight };
            staging.staged.insert(value.origin.clone(), staged);
        }
        if let ValueSource::Computed(record) = &value.source {
            self.memory.remove(record.value_weight());
        }
    }
}
