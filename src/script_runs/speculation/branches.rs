//! A transaction across Raft groups runs again and again at its coordinator, with a guess for each
//! outcome that another group has not reported yet, until a run needs no guess. This file remembers
//! the *calls* of all runs (commands whose keys are in one group) and their reported outcomes. From
//! the last run it makes each group's *branch*: the read set and the writes to commit.
//!
//! The outcome of a command depends only on the states of its keys, and on the transaction's
//! earlier writes to them. So a call is identified by its bytes and by the latest of those writes,
//! and its outcome holds in every later run that makes the same call. A *blind write*, such as a
//! plain SET, has an outcome that is known without asking.
//!
//! A group executes calls on a *stage*, a private copy of their keys, and commits nothing yet. The
//! coordinator does so itself for its own group. An *attempt* is all runs of one try to commit.

mod long_values;
#[cfg(test)]
mod tests;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::byte_form;
use nodesync_base::types::groups::{Branch, Owner, SlotMap, TransactionId};
use nodesync_base::types::{
    Expiry, GroupId, Key, KeyState, Level, Outcome, Publication, REQUEST_COPIES, UnixTime,
};
use nodesync_base::values::cold;
use nodesync_commands::{
    COMMAND_WORK_MAX, Command, Estimate, Exec, MSet, MSetEx, Query, Set, When,
};
use nodesync_protocol::Reply;
use nodesync_store::slot::slot_number;
use nodesync_store::{AppliedSizes, OptimisticTransaction, Scratch, ShownExpiries, Store};

use self::long_values::LongValueStaging;
pub use self::long_values::{LongValue, LongWrite, ValueOrigin, ValueSource};
use self::waiting::WaitState;
use super::clock_readings::ClockReadings;
use super::memory::AttemptReservation;
use super::stage::{BranchStage, Effect};

/// The most bytes of the commands and outcomes of all runs.
const BYTES_MAX: usize = 4 * OptimisticTransaction::BYTES_MAX;
/// The approximate memory of a call without its command and its outcome.
const CALL_BYTES: usize = 256;
/// A state that every key matches.
const ANY_STATE: KeyState = KeyState::Until(UnixTime(u64::MAX));

/// A group's report on the commands that it has executed on a stage.
#[derive(Clone, Debug)]
pub struct BranchReport {
    /// The time at which the commands have run.
    pub time: UnixTime,
    /// The outcome and the effect of each command.
    pub results: Vec<(Outcome, Effect)>,
    /// The states in which the commands have found their keys.
    pub read_set: Vec<(Key, KeyState)>,
    /// The wanted keys that are small enough, each with the encoded command that rebuilds it.
    pub copies: Vec<(Key, Bytes)>,
}

byte_form!(struct BranchReport { time, results, read_set, copies });

/// A key has changed between two reports.
#[derive(Debug)]
pub struct KeyChanged;

/// A command whose keys are in one group.
struct BranchCall {
    group: GroupId,
    command: Bytes,
    /// For each key of the command, the position of the latest write before this call.
    writes: Vec<Option<usize>>,
    result: Option<(Outcome, Effect)>,
}

impl BranchCall {
    /// True if a stage must execute the call: for its outcome, or for its writes.
    fn is_needed(&self) -> bool {
        self.result.as_ref().is_none_or(|(_, effect)| *effect != Effect::None)
    }
}

/// The calls and the known outcomes of one attempt of a transaction.
pub struct Branches {
    pub(super) store: Arc<Store>,
    owners: SlotMap<Owner>,
    /// The coordinator's group and the transaction's id, once the coordinator may execute calls
    /// itself.
    local: Option<(GroupId, TransactionId)>,
    clock: UnixTime,
    calls: Vec<BranchCall>,
    /// The position of each call, by its command and the latest writes to its keys.
    positions: BTreeMap<(Bytes, Vec<Option<usize>>), usize>,
    states: BTreeMap<Key, Vec<KeyState>>,
    times: BTreeMap<GroupId, UnixTime>,
    /// The encoded commands that rebuild some keys. They only improve the guesses.
    copies: BTreeMap<Key, Bytes>,
    bytes: usize,
    /// The working memory of the attempt.
    pub memory: AttemptReservation,
    staging: Option<LongValueStaging>,
    /// The groups that may lack the newest feature level (the version of commands that all their
    /// members understand), each with its level if that is known.
    pub older_groups: BTreeMap<GroupId, Option<Level>>,
    /// An older group that cannot decode one of the calls. The attempt must end before it sends any
    /// call.
    pub too_old: Option<GroupId>,
    /// The reply to TIME. A script that makes keys of the time must get the same time in each run.
    pub time: Option<Reply>,
    /// The results of `os.clock`, which must also be the same in each run.
    pub clock_readings: ClockReadings,
    /// Counts the subscribers of a message at the coordinator's node.
    pub listener_count: Box<dyn Fn(&Publication) -> usize + Send + Sync>,
    runs: u64,
    waiting: WaitState,
    /// The groups that have executed a long write apart from the rest of their branch. Such writes
    /// share one budget of work, which only one stage can count.
    unbudgeted: BTreeSet<GroupId>,
    pub(super) run: CurrentRun,
}

/// The current run.
pub(super) struct CurrentRun {
    /// The positions of the run's calls in [`Branches::calls`], in order.
    called: Vec<usize>,
    /// The run's keys, each with the position of its latest write.
    keys: BTreeMap<Key, Option<usize>>,
    /// Makes the guesses: the outcomes that the commands would have if their keys were missing.
    pub scratch: Scratch,
    has_guessed: bool,
    /// `None` once a call on the coordinator's group has got a guess, because later calls may
    /// depend on that call.
    local: Option<LocalRun>,
    /// The encoded commands that concern no key.
    pub keyless: Vec<u8>,
    /// The encoded messages that the coordinator sends, each with the number of calls before it.
    messages: Vec<(usize, Vec<u8>)>,
    allows_oom: bool,
    shown_expiries: ShownExpiries,
}

/// The calls of a run that the coordinator has executed itself.
#[derive(Default)]
struct LocalRun {
    stage: Option<BranchStage>,
    /// The number of the run's calls that the stage has executed or skipped.
    calls: usize,
    /// The estimated work of the executed calls.
    work: u64,
}

impl CurrentRun {
    fn new(clock: UnixTime) -> CurrentRun {
        CurrentRun {
            called: Vec::new(),
            keys: BTreeMap::new(),
            scratch: Scratch::new(clock),
            has_guessed: false,
            local: Some(LocalRun::default()),
            keyless: Vec::new(),
            messages: Vec::new(),
            allows_oom: false,
            shown_expiries: ShownExpiries::default(),
        }
    }
}

impl Branches {
    /// Begins an attempt that routes keys by `owners`.
    pub fn new(store: Arc<Store>, owners: SlotMap<Owner>, clock: UnixTime) -> Branches {
        Branches {
            memory: AttemptReservation::new(store.working_memory()),
            staging: None,
            older_groups: BTreeMap::new(),
            too_old: None,
            store,
            owners,
            local: None,
            clock,
            calls: Default::default(),
            positions: Default::default(),
            states: Default::default(),
            times: Default::default(),
            copies: Default::default(),
            bytes: 0,
            time: None,
            clock_readings: ClockReadings::default(),
            listener_count: Box::new(|_| 0),
            runs: 0,
            unbudgeted: BTreeSet::new(),
            waiting: WaitState::default(),
            run: CurrentRun::new(clock),
        }
    }

    /// From now on the runs of transaction `id` execute their calls on the coordinator's group, and
    /// ask no other group for the outcome of a blind write.
    pub fn execute_locally(&mut self, own: GroupId, id: TransactionId) {
        self.local = Some((own, id));
    }

    /// Forgets the latest run, but not the outcomes.
    pub fn begin_run(&mut self) {
        self.runs += 1;
        self.clock_readings.rewind();
        self.waiting = self.waiting.for_next_run();
        self.run = CurrentRun::new(self.clock);
        for command in self.copies.values().flat_map(|copy| Command::decode_all(copy).flatten()) {
            self.run.scratch.run(&self.store, &command);
        }
    }

    /// The number of runs that have begun.
    pub fn runs(&self) -> u64 {
        self.runs
    }

    /// The group that this attempt takes for the owner of a key.
    pub fn owner(&self, key: &[u8]) -> GroupId {
        self.owners.get(slot_number(key)).group
    }

    /// The outcome of a command whose keys are all in this group, or a guess.
    pub(super) fn call(&mut self, group: GroupId, command: &Command<'_>) -> Outcome {
        // The attempt ends after this run, which must not take more memory.
        if self.memory.refusal().is_some() {
            self.run.has_guessed = true;
            return Outcome::OUT_OF_MEMORY;
        }
        let downgraded = self.downgrade(group, command);
        let command = downgraded.as_ref().unwrap_or(command);
        let mut writes = Vec::new();
        command.for_each_key(&mut |key| writes.push(self.run.keys.get(key).copied().flatten()));
        let encoded = Bytes::from(command.to_vec());
        let next = self.calls.len();
        let position = *self.positions.entry((encoded.clone(), writes.clone())).or_insert(next);
        if position == next {
            self.bytes += encoded.len() + CALL_BYTES;
            self.memory.add(REQUEST_COPIES * encoded.len() + CALL_BYTES);
            self.calls.push(BranchCall { group, command: encoded, writes, result: None });
        }
        self.run.called.push(position);

        let is_watch = matches!(command, Command::Exec(_));
        let is_write = command.is_write() && !is_watch;
        // A second SRANDMEMBER must not get the outcome of the first.
        let is_random = match command {
            Command::QueryCollection(read) => matches!(read.query, Query::Random(_)),
            _ => false,
        };
        let latest = (is_write || is_random).then_some(position);
        command.for_each_key(&mut |key| match self.run.keys.get_mut(key) {
            Some(write) if latest.is_some() => *write = latest,
            Some(_) => {}
            None => _ = self.run.keys.insert(key.into(), latest),
        });

        match self.local.filter(|_| self.calls[position].result.is_none()) {
            // The call will be rolled back, which the local stage cannot do.
            Some(_) if self.is_waiting() => {}
            // The stage executes a blind write only once a later call may need its effect.
            Some((own, id)) if own == group && self.may_skip_stage(command, id) => {
                self.take_blind_write(position, command);
            }
            Some((own, id)) if own == group => {
                self.run.local =
                    self.run.local.take().and_then(|local| self.catch_up(local, own, id));
            }
            Some(_) => self.take_blind_write(position, command),
            None => {}
        }
        if let Some((outcome, _)) = &self.calls[position].result {
            let improves_guesses = !self.copies.is_empty() || self.waiting.is_allowed();
            let is_duplicate = self.waiting.is_duplicate(self.run.called.len() - 1);
            if is_write && improves_guesses && !is_duplicate {
                self.run.scratch.run(&self.store, command);
            }
            return outcome.clone();
        }
        if self.waits_for(position) {
            if is_write && command.may_take_long() {
                self.unbudgeted.insert(group);
            }
            // The script never sees this guess. It only leads to the command's further calls.
            return Scratch::new(self.clock).run(&self.store, command);
        }
        self.run.has_guessed = true;
        // The scratch keyspace lacks the linked key, and the guess of a dead link would remove it.
        if is_watch || matches!(command, Command::LinkStep(_)) {
            Outcome::Done
        } else {
            self.run.scratch.run(&self.store, command)
        }
    }

    /// The older form of a command, if its group needs one. Sets `too_old` if there is none.
    fn downgrade<'c>(&mut self, group: GroupId, command: &Command<'c>) -> Option<Command<'c>> {
        let level = *self.older_groups.get(&group)?;
        // No group below `TRANSACTIONS` takes part in a transaction.
        if command.level() <= Level::TRANSACTIONS || Some(command.level()) <= level {
            return None;
        }
        let mut command = command.clone();
        // The name of its user is not worth waiting for the group's level.
        if let Command::Del(del) = &mut command {
            del.by = None;
            return Some(command);
        }
        command.downgrade(level.unwrap_or(Level::NEWEST));
        if Some(command.level()) > level {
            self.too_old = Some(group);
        }
        Some(command)
    }

    /// Gives a call its result if the result does not depend on the keys. The prepare phase still
    /// locks them.
    fn take_blind_write(&mut self, position: usize, command: &Command<'_>) {
        let Some(outcome) = blind_outcome(command) else { return };
        command.for_each_key(&mut |key| {
            self.states.entry(key.into()).or_insert_with(|| vec![ANY_STATE]);
        });
        self.calls[position].result = Some((outcome, Effect::Same));
    }

    /// True for a blind write on this node's group that need not wait for a lock, or for eventual
    /// writes to enter the log.
    fn may_skip_stage(&self, command: &Command<'_>, id: TransactionId) -> bool {
        blind_outcome(command).is_some()
            && self.store.slots.overlaid() == 0
            && self.are_keys_free(command, id)
    }

    /// True if this node's group serves the keys of a command, and no other transaction locks one.
    fn are_keys_free(&self, command: &Command<'_>, id: TransactionId) -> bool {
        let groups = &self.store.groups;
        let mut are_free = true;
        command.for_each_key(&mut |key| {
            are_free &= groups.serves_key(key) && groups.locks.read().ahead_of(id, key).is_empty();
        });
        are_free
    }

    /// Executes the run's latest call on this node's store, after the writes before it. `None` if
    /// the call must go to the group as a request, which can wait for locks, ticks and the disk,
    /// and reports failures.
    fn catch_up(
        &mut self,
        mut local: LocalRun,
        own: GroupId,
        id: TransactionId,
    ) -> Option<LocalRun> {
        // The client may have seen eventual writes, which only this node has. They must enter the
        // log first.
        if self.store.slots.overlaid() > 0 {
            return None;
        }
        let store = &self.store;
        let time = self.time_of(own).unwrap_or(self.clock.max(store.time()));
        let stage = local.stage.get_or_insert_with(|| BranchStage::at(store, time));
        let states = stage.read_set().len();
        let mut latest = None;
        for &position in self.run.called.get(local.calls..)? {
            let BranchCall { group, command: encoded, .. } = &self.calls[position];
            if *group != own || !self.calls[position].is_needed() {
                continue;
            }
            let command = Command::decode_all(encoded).next()?.ok()?;
            if command.may_take_long() {
                local.work += Estimate::best_case(AppliedSizes(Some(store))).all(encoded).work;
            }
            if !self.are_keys_free(&command, id)
                || local.work > COMMAND_WORK_MAX
                || store.overdue().is_read_by(encoded, time)
            {
                return None;
            }
            let result = cold::without_reads(|| stage.execute(command, encoded))?.ok();
            latest = Some((position, result.filter(|(outcome, _)| !outcome.is_cold())?));
        }
        local.calls = self.run.called.len();
        for (key, state) in &stage.read_set()[states..] {
            add_state(self.states.entry(key.clone()).or_default(), *state).ok()?;
        }
        let (position, result) = latest?;
        self.bytes += result.0.weight();
        self.memory.add(result.0.copied_bytes());
        self.calls[position].result = Some(result);
        self.times.insert(own, time);
        Some(local)
    }

    /// Adds encoded commands of scripts that concern no key.
    pub fn add_keyless(&mut self, commands: &[u8], allows_oom: bool) {
        self.run.keyless.extend_from_slice(commands);
        self.run.allows_oom |= allows_oom;
    }

    /// Adds a pub/sub message after the calls so far. Returns its approximate memory.
    pub fn add_message(&mut self, message: &Command<'_>) -> usize {
        let encoded = message.to_vec();
        let bytes = encoded.capacity() + size_of::<(usize, Vec<u8>)>();
        self.run.messages.push((self.run.called.len(), encoded));
        bytes
    }

    /// True once the current run has got a guess.
    pub fn has_guessed(&self) -> bool {
        self.run.has_guessed
    }

    /// True if the transaction must end, because it takes too much memory.
    pub fn is_too_large(&self) -> bool {
        self.bytes > BYTES_MAX
    }

    /// The approximate memory of the calls and their outcomes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The keys of the latest run.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.run.keys.keys()
    }

    /// The keys of the [wanted](Branches::wanted) calls on which this group has not reported yet.
    pub fn unread_keys(&self, group: GroupId) -> Vec<Key> {
        let mut keys = self.guessed_keys(&self.wanted().remove(&group).unwrap_or_default(), 1);
        keys.retain(|key| !self.states.contains_key(key));
        keys
    }

    /// Notes that a script is about to see the expiries in this outcome as points in time.
    pub fn show_expiries(&mut self, outcome: &Outcome) {
        self.run.shown_expiries.add(outcome);
    }

    /// The time at which a group has executed the earlier calls.
    pub fn time_of(&self, group: GroupId) -> Option<UnixTime> {
        self.times.get(&group).copied()
    }

    /// The calls that each group must execute for a suspended script, or for the guesses of the
    /// latest run. A group keeps no stage between two requests, so the known writes go along.
    pub fn wanted(&self) -> BTreeMap<GroupId, Vec<usize>> {
        let mut wanted = BTreeMap::<_, Vec<_>>::new();
        let mut seen = BTreeSet::new();
        let calls = if self.is_waiting() { &self.waiting.awaited } else { &self.run.called };
        for &position in calls {
            let call = &self.calls[position];
            if call.is_needed() && seen.insert(position) {
                wanted.entry(call.group).or_default().push(position);
            }
        }
        wanted.retain(|group, calls| {
            self.has_all_outcomes() && self.unbudgeted.contains(group)
                || calls.iter().any(|position| self.calls[*position].result.is_none())
        });
        wanted
    }

    /// True if the current run has neither guessed nor waits.
    pub(super) fn has_all_outcomes(&self) -> bool {
        !self.has_guessed() && !self.is_waiting()
    }

    /// True if groups must execute the [wanted](Branches::wanted) calls of a run without a guess,
    /// to count their work.
    pub fn needs_work_check(&self) -> bool {
        !self.unbudgeted.is_empty() && !self.wanted().is_empty()
    }

    /// The encoded commands of these calls.
    pub fn commands(&self, calls: &[usize]) -> Bytes {
        calls
            .iter()
            .map(|position| &self.calls[*position].command[..])
            .collect::<Vec<_>>()
            .concat()
            .into()
    }

    /// The keys that have no copy, and on which at least `guesses_min` of these calls have got a
    /// guess.
    pub fn guessed_keys(&self, calls: &[usize], guesses_min: usize) -> Vec<Key> {
        let mut keys = BTreeMap::<&[u8], usize>::new();
        let guessed =
            calls.iter().map(|position| &self.calls[*position]).filter(|it| it.result.is_none());
        for command in guessed.flat_map(|call| Command::decode_all(&call.command).flatten()) {
            command.for_each_key(&mut |key| *keys.entry(key).or_default() += 1);
        }
        keys.retain(|key, guesses| *guesses >= guesses_min && !self.copies.contains_key(*key));
        keys.into_keys().map(Key::from).collect()
    }

    /// Takes a group's report on these calls.
    ///
    /// # Errors
    /// A key has changed since an earlier report, so the outcomes are of no use.
    pub fn take(
        &mut self,
        group: GroupId,
        calls: &[usize],
        report: BranchReport,
    ) -> Result<(), KeyChanged> {
        let BranchReport { time, results, read_set, copies } = report;
        self.times.insert(group, time);
        if self.has_all_outcomes() {
            self.unbudgeted.remove(&group);
        }
        for (key, state) in read_set {
            add_state(self.states.entry(key).or_default(), state)?;
        }
        for (position, result) in calls.iter().zip(results) {
            // An earlier run may have gone on with the first outcome, so keep that outcome.
            if let missing @ None = &mut self.calls[*position].result {
                self.bytes += result.0.weight();
                self.memory.add(result.0.copied_bytes());
                *missing = Some(result);
            }
        }
        let copied: usize = copies.iter().map(|(_, copy)| copy.len()).sum();
        self.bytes += copied;
        self.memory.add(copied);
        self.copies.extend(copies);
        Ok(())
    }

    /// The branch of each group, after a run without a guess. Effects without keys go to `home`.
    pub fn finish(&mut self, home: GroupId) -> BTreeMap<GroupId, Branch> {
        let mut effects = BTreeMap::<GroupId, Vec<u8>>::new();
        let mut messages = &self.run.messages[..];
        for nth in 0..=self.run.called.len() {
            // A message keeps its place among the notifications of that group's writes.
            while let [(calls_before, message), later @ ..] = messages
                && *calls_before <= nth
            {
                effects.entry(home).or_default().extend_from_slice(message);
                messages = later;
            }
            let Some(&position) = self.run.called.get(nth) else { break };
            let BranchCall { group, command, result, .. } = &self.calls[position];
            let effect = match result {
                Some((_, Effect::Same)) => command,
                Some((_, Effect::Rewritten(command))) => command,
                Some((_, Effect::None)) | None => continue,
            };
            // A group that has got only blind writes has no time, and blind writes have no TTL.
            let time = self.time_of(*group).unwrap_or_default();
            let effect = self.run.shown_expiries.pin(effect, time);
            effects.entry(*group).or_default().extend_from_slice(&effect);
        }
        if !self.run.keyless.is_empty() {
            effects.entry(home).or_default().append(&mut self.run.keyless);
        }
        let allows_oom = self.run.allows_oom;
        let branch =
            |effects: Vec<u8>| Branch { read_set: Vec::new(), effects: effects.into(), allows_oom };
        let mut branches: BTreeMap<_, _> =
            effects.into_iter().map(|(group, effects)| (group, branch(effects))).collect();
        for (key, states) in mem::take(&mut self.states) {
            if self.run.keys.contains_key(&key) {
                let branch = branches.entry(self.owner(&key)).or_default();
                branch.read_set.extend(states.into_iter().map(|state| (key.clone(), state)));
            }
        }
        branches
    }
}

/// The outcome of a write that depends neither on the states of its keys nor on the time.
fn blind_outcome(command: &Command<'_>) -> Option<Outcome> {
    match command {
        Command::Set(set) if *set == Set::new(set.key, set.value) => Some(Outcome::Done),
        Command::MSet(MSet { only_new: false, .. }) => Some(Outcome::Done),
        Command::MSetEx(MSetEx { when: When::Always, expiry: Expiry::Never, .. }) => {
            Some(Outcome::Integer(1))
        }
        _ => None,
    }
}

/// True if no group needs to be asked for the outcome of this command or MULTI.
pub fn is_blind_write(command: &Command<'_>) -> bool {
    match command {
        Command::Exec(Exec { watched, commands }) => {
            watched.is_empty()
                && Command::decode_all(commands)
                    .flatten()
                    .all(|inner| blind_outcome(&inner).is_some())
        }
        command => blind_outcome(command).is_some(),
    }
}

/// Adds a state of a key to the states that must hold at the commit.
fn add_state(known: &mut Vec<KeyState>, state: KeyState) -> Result<(), KeyChanged> {
    let version = |state: &KeyState| match *state {
        KeyState::Present(version) | KeyState::PresentUntil(version, _) => Some(Some(version)),
        KeyState::Absent(_) => Some(None),
        KeyState::Until(_)
        | KeyState::WrittenBy(..)
        | KeyState::Pending(..)
        | KeyState::Content(..) => None,
    };
    let implies = |earlier: &KeyState| match (*earlier, state) {
        (KeyState::Absent(earlier), KeyState::Absent(later)) => earlier <= later,
        (earlier, state) => earlier == state,
    };
    if version(&state).is_some_and(|new| known.iter().filter_map(version).any(|old| old != new)) {
        return Err(KeyChanged);
    }
    if !known.iter().any(implies) {
        known.push(state);
    }
    Ok(())
}
