//! One attempt of an optimistic transaction across Raft groups, as a state machine at the client's
//! node, its *coordinator*.
//!
//! The coordinator *runs* the commands or scripts locally, and *guesses* the results that other
//! groups must supply. The groups then *execute* those commands without applying them, and the run
//! is repeated with the real results. A run without a guess can commit: all groups but one check
//! and lock their keys (`prepare`), and the log of that one, the *decider*, decides (`commit`).
//!
//! ```text
//!                 ┌─ guess or wait ─┐
//!                 ▼                 │           ┌─▶ validate, if it has only read
//!  (lock) ─────▶ run ─▶ (merge) ─▶ execute      │
//!                 └──── no guess ───────────────┴─▶ prepare ─▶ commit ─▶ finish ─▶ forget
//! ```
//!
//! The coordinator locks first only after conflicts. `merge` logs this node's eventual writes
//! (acknowledged, but not logged yet) to the keys. `validate` checks that the keys read are
//! unchanged. `finish` lets the prepared groups apply their writes and unlock, and `forget` drops
//! the record of the decision. If a run writes a long value to another group, a transfer and
//! another run follow.
//!
//! A *step* is a command in a group's log, a *call* is any other request to a group, and a *branch*
//! is one group's reads and writes.

mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::groups::{Action, Branch, Participant, TransactionId};
use nodesync_base::types::{
    Failure, GroupId, Key, NoMemory, Outcome, Rejected, Reserved, StopReason, Unknown, Unserved,
};
use nodesync_commands::{Command, Exists};
use nodesync_protocol::JobEnd;
use nodesync_script_runs::speculation::{
    Branches, PartResult, RUNS_BEFORE_COPIES, Speculation, TransactionPart,
};
use nodesync_service::plan;
use nodesync_store::OptimisticTransaction;

use self::transfer::{Transfer, staging_groups};
use super::batch::Batch;
use super::steps::{StepOwner, Steps};
use crate::calls::{CallResult, Context, Purpose, TransactionCall};
use crate::node::TransactionEnd;
use crate::wire::message::{Body, Call, Execute};

/// The time between two renewals at the groups that hold the attempt's locks.
pub(super) const RENEWAL: Duration = Duration::from_millis(120);
/// The longest wait for a group while other requests share the attempt, and for the outcome of
/// `commit`. It leaves time to ask a second member.
const CALL_TIMEOUT: Duration = Duration::from_millis(750);
/// `finish` waits this long to share the log entry of this node's next transaction. An entry of its
/// own would delay that transaction by a sync.
const FINISH_WAIT: Duration = Duration::from_millis(2);
/// `forget` waits this long to share a log entry. No client waits for it.
const FORGET_WAIT: Duration = Duration::from_millis(50);
const COMMITTED: Action = Action::Finish { is_committed: true };
/// A read of nothing, which only a group with a leader and a quorum answers.
const READ_INDEX: Call = Call::Read { commands: Bytes::new(), is_eventual: false };
/// The coordinator copies keys to improve its guesses. The copies may take this many bytes for each
/// run so far, which has cost as much.
const COPY_BYTES_PER_RUN: u64 = 64 << 10;
/// In the first runs of several scripts, a key with this many guesses is copied.
const EARLY_COPY_GUESSES_MIN: usize = 3;
/// Those early copies may take this many bytes for each run so far.
const EARLY_COPY_BYTES_PER_RUN: u64 = 8 << 10;

/// The result of an attempt for its requests.
pub(super) enum AttemptResult {
    /// The results of the latest run count.
    Done(TransactionEnd),
    Aborted(StopReason),
    Unknown(Unknown),
}

impl AttemptResult {
    /// True if the attempt may have waited for a group that is down.
    pub fn suggests_outage(&self) -> bool {
        match self {
            AttemptResult::Done(_) => false,
            AttemptResult::Aborted(StopReason::Failed(failure)) => {
                !matches!(failure, Failure::Unserved(why) if why.is_oom())
            }
            AttemptResult::Aborted(reason) => {
                matches!(reason, StopReason::Stuck | StopReason::Elsewhere)
            }
            AttemptResult::Unknown(_) => true,
        }
    }
}

/// What an attempt waits for.
enum Phase {
    Begin,
    /// Waits until this node's eventual writes are in its group's log, before the locks or the
    /// calls.
    Merge {
        is_before_run: bool,
        _reserved: Reserved,
    },
    /// Waits for a ReadIndex from the groups that seem to be down, before `lock` or `prepare`.
    Probe {
        is_before_run: bool,
    },
    /// Waits until a group has logged `lock` for these keys. The outcome says whether the locks are
    /// queued.
    Lock(GroupId, Vec<Key>),
    /// Waits for the end of a transaction that is ahead in a lock queue.
    AwaitLock,
    Run,
    Transfer(Box<Transfer>),
    /// Waits while each group executes the commands with these numbers.
    Execute(BTreeMap<GroupId, Vec<usize>>),
    Validate,
    /// Waits until all groups but the decider have prepared. The field is the decider's branch.
    Prepare(Branch),
    Commit,
    /// Asks the decider for its decision, because the outcome of `commit` is lost for this reason.
    Resolve(Unknown),
    Finish {
        is_answered: bool,
    },
    Over,
}

/// An attempt under way.
pub(super) struct Attempt {
    id: TransactionId,
    /// The client requests that share this transaction.
    pub batch: Batch,
    /// The commands and scripts with their guesses. `None` while the script thread has them.
    speculation: Option<Box<Speculation>>,
    phase: Phase,
    /// The number of unfinished calls and steps in this phase.
    calls: usize,
    /// The worst failure of this phase.
    stop_reason: Option<StopReason>,
    /// The latest outcome of a step.
    outcome: Option<Outcome>,
    /// The keys that the attempt has yet to lock.
    unlocked: BTreeMap<GroupId, Vec<Key>>,
    /// The groups that the attempt has probed.
    probed: BTreeSet<GroupId>,
    decider: Option<Participant>,
    /// The groups that may hold locks for the attempt.
    holders: BTreeSet<GroupId>,
    prepared: Vec<Participant>,
    renewed_at: Now,
    /// True once a group has taken a part of a long value.
    has_staged: bool,
}

/// Tells whether a client has cancelled the request with this router number.
pub(super) type IsCancelled<'a> = &'a dyn Fn(u64) -> bool;

/// The result of one transition. `Ok(None)` means that the next phase has begun, and an error
/// aborts the attempt.
type PhaseResult = Result<Option<AttemptResult>, StopReason>;

impl Attempt {
    pub fn new(cx: &Context<'_>, id: TransactionId, mut batch: Batch) -> Attempt {
        let store = Arc::clone(cx.node.store());
        let mut branches = Branches::new(store, cx.hints.owners(), cx.node.clock());
        branches.allow_staging(id, cx.settings.short_value_bytes, staging_groups(cx));
        branches.older_groups = cx.hints.older_groups();
        branches.listener_count = cx.node.listener_count();
        branches.memory.set_request_bytes(batch.bytes);
        let mut unlocked = BTreeMap::<_, Vec<_>>::new();
        for key in batch.keys.iter().filter(|_| batch.must_lock()) {
            unlocked.entry(branches.owner(key)).or_default().push(key.clone());
        }
        let scripts_max = if batch.is_alone { 1 } else { plan::SCRIPTS_MAX };
        let speculation =
            Speculation::new(mem::take(&mut batch.client_parts), branches, scripts_max);
        Attempt {
            id,
            batch,
            speculation: Some(Box::new(speculation)),
            phase: Phase::Begin,
            calls: 0,
            stop_reason: None,
            outcome: None,
            unlocked,
            probed: BTreeSet::new(),
            decider: None,
            holders: BTreeSet::new(),
            prepared: Vec::new(),
            renewed_at: cx.node.now(),
            has_staged: false,
        }
    }

    /// Advances the attempt until it has to wait. Call this when none of its calls or steps is
    /// under way.
    pub fn advance(
        &mut self,
        cx: &mut Context<'_>,
        steps: &mut Steps,
        is_cancelled: IsCancelled<'_>,
    ) -> Option<AttemptResult> {
        while self.calls == 0 && !self.is_over() {
            match self.next_phase(cx, steps, is_cancelled) {
                Ok(None) => {}
                Ok(Some(conclusion)) => return Some(conclusion),
                Err(reason) => {
                    if self.speculation().branches.is_waiting() {
                        cx.node.abandon_speculation(self.id.request.seq);
                    }
                    self.unlock(cx, steps);
                    return Some(AttemptResult::Aborted(reason));
                }
            }
        }
        None
    }

    fn next_phase(
        &mut self,
        cx: &mut Context<'_>,
        steps: &mut Steps,
        is_cancelled: IsCancelled<'_>,
    ) -> PhaseResult {
        let reason = self.stop_reason.take();
        let outcome = self.outcome.take();
        let unknown = match reason {
            Some(StopReason::Failed(Failure::Unserved(Unserved::Unknown(unknown)))) => {
                Some(unknown)
            }
            _ => None,
        };
        match (mem::replace(&mut self.phase, Phase::Over), reason) {
            (Phase::Finish { is_answered }, _) => {
                // If a `finish` has failed, the leaders that keep the decision finish the
                // transaction.
                if reason.is_none() {
                    self.forget(cx, steps);
                }
                Ok((!is_answered).then_some(AttemptResult::Done(TransactionEnd::Committed)))
            }
            (Phase::Commit, _) if let Some(unknown) = unknown => {
                let Participant { group, log } = self.decider.expect("it has got `commit`");
                self.step(steps, group, Action::Resolve { log }, cx.deadline());
                self.enter(Phase::Resolve(unknown))
            }
            (Phase::Resolve(unknown), _) => match outcome {
                Some(Outcome::Integer(1)) => Ok(self.finish(cx, steps)),
                Some(Outcome::Integer(_)) => Err(StopReason::Changed),
                _ => Ok(Some(AttemptResult::Unknown(unknown))),
            },
            (Phase::Lock(..), Some(StopReason::Changed)) => Err(StopReason::Elsewhere),
            (Phase::Transfer(transfer), _) => {
                self.continue_transfer(cx, steps, transfer, reason.map_or(Ok(outcome), Err))
            }
            (_, Some(reason)) => Err(reason),
            (Phase::Begin, None) => {
                let keys = self.unlocked.get(&cx.hints.own()).cloned().unwrap_or_default();
                self.merge(cx, &keys, true)
            }
            (Phase::Lock(group, keys), None) if outcome != Some(Outcome::Integer(0)) => {
                let holder = self.id;
                let commands = exists(&keys);
                let execute = Execute { holder, commands, time: None, copies: Default::default() };
                self.call(cx, group, Call::Execute { execute, is_fresh: true })?;
                self.enter(Phase::AwaitLock)
            }
            (Phase::Lock(..) | Phase::AwaitLock, None) => self.lock(cx, steps),
            (Phase::Merge { is_before_run: true, .. }, None) => self.lock(cx, steps),
            (Phase::Probe { is_before_run: true }, None) => self.lock(cx, steps),
            (Phase::Run | Phase::Probe { is_before_run: false }, None) => self.after_run(cx, steps),
            (Phase::Merge { is_before_run: false, .. }, None) => self.execute(cx),
            (Phase::Execute(_), None) if self.speculation().is_complete() => {
                self.after_run(cx, steps)
            }
            (Phase::Execute(_), None) => self.run(cx),
            (Phase::Validate, None) => {
                self.unlock(cx, steps);
                Ok(Some(AttemptResult::Done(TransactionEnd::Validated)))
            }
            // This is the last chance to abort. The other requests of the batch then try alone.
            (Phase::Prepare(_), None)
                if self.batch.requests.iter().any(|(request, _)| is_cancelled(*request)) =>
            {
                Err(StopReason::Failed(Failure::Unserved(Rejected::Busy.into())))
            }
            (Phase::Prepare(branch), None) => {
                let Participant { group, log } =
                    self.decider.expect("it is chosen before `prepare`");
                let commit = Action::Commit { log, prepared: self.prepared.clone(), branch };
                self.step(steps, group, commit, cx.after(CALL_TIMEOUT));
                self.enter(Phase::Commit)
            }
            (Phase::Commit, None) => Ok(self.finish(cx, steps)),
            (Phase::Over, None) => Ok(None),
        }
    }

    fn enter(&mut self, phase: Phase) -> PhaseResult {
        self.phase = phase;
        Ok(None)
    }

    /// Logs this node's eventual writes to these keys, because a connection may have seen them.
    fn merge(&mut self, cx: &mut Context<'_>, keys: &[Key], is_before_run: bool) -> PhaseResult {
        let merges = cx.node.store().overlays().undrained(&exists(keys));
        let encoded = cx.encode_merges(merges, &[]);
        let (commands, _reserved) = encoded.map_err(|rejected| StopReason::of(rejected.into()))?;
        if !commands.is_empty() {
            let write = Call::Write { id: cx.next_id(), commands };
            self.call_any(cx, cx.hints.own(), write);
        }
        self.enter(Phase::Merge { is_before_run, _reserved })
    }

    /// Asks those of these groups that seem to be down for a ReadIndex. True if it has asked any.
    ///
    /// A `commit` without an answer leaves the keys of all other groups locked until the decider
    /// returns. So no group locks a key before the doubtful ones have answered.
    fn probe(&mut self, cx: &mut Context<'_>, groups: impl IntoIterator<Item = GroupId>) -> bool {
        for group in groups {
            if cx.hints.seems_down(cx.node.now(), group) && self.probed.insert(group) {
                self.call_any(cx, group, READ_INDEX);
            }
        }
        self.calls > 0
    }

    /// Locks the keys of the next group. All coordinators lock groups in the same order, so none
    /// deadlocks.
    fn lock(&mut self, cx: &mut Context<'_>, steps: &mut Steps) -> PhaseResult {
        let groups: Vec<GroupId> = self.unlocked.keys().copied().collect();
        if self.probe(cx, groups.iter().copied()) {
            return self.enter(Phase::Probe { is_before_run: true });
        }
        let Some((group, keys)) = self.unlocked.pop_first() else { return self.run(cx) };
        let decider = self.decider(cx, groups)?;
        participant(cx, group)?;
        self.hold(cx, group);
        self.step(
            steps,
            group,
            Action::Lock { decider, keys: keys.clone() },
            self.call_deadline(cx),
        );
        self.enter(Phase::Lock(group, keys))
    }

    fn run(&mut self, cx: &mut Context<'_>) -> PhaseResult {
        let now = cx.node.now();
        let has_run = self.speculation().branches.runs() > 0;
        if has_run && self.batch.requests.iter().any(|(_, deadline)| *deadline <= now) {
            return Err(StopReason::Changed);
        }
        let own = cx.hints.own();
        let id = self.id;
        let has_failed = self.batch.conflicts > 0;
        let branches = &mut self.speculation().branches;
        // After a conflict this node may lag, or a key may be locked. Only a call waits for that,
        // so do not execute locally.
        if participant(cx, own).is_ok() && (!has_failed || branches.time_of(own).is_some()) {
            branches.execute_locally(own, id);
        }
        if let Some(speculation) = self.speculation.take_if(|run| !run.run_without_scripts()) {
            self.calls += 1;
            cx.node.speculate(self.id.request.seq, speculation);
        }
        self.enter(Phase::Run)
    }

    /// Takes the transaction back after a run of its scripts.
    pub fn speculated(&mut self, speculation: Box<Speculation>) {
        // The time of the first runs does not count against the deadline.
        if speculation.branches.runs() < RUNS_BEFORE_COPIES && self.batch.conflicts < 4 {
            self.batch.requests.iter_mut().for_each(|(_, deadline)| *deadline += speculation.took);
        }
        self.speculation = Some(speculation);
        self.calls = 0;
    }

    fn after_run(&mut self, cx: &mut Context<'_>, steps: &mut Steps) -> PhaseResult {
        let is_complete = self.speculation().is_complete();
        // Executing would make all joined requests wait if the key of one is locked.
        if !is_complete && self.batch.is_disjoint() {
            return Err(StopReason::Changed);
        }
        let Speculation { branches, client_parts, .. } = self.speculation();
        if let Some(group) = branches.too_old {
            return Err(match branches.older_groups[&group] {
                Some(_) => StopReason::Failed(Failure::OwnerNotUpgraded),
                // The next attempt may know the group's feature level, which says what its members
                // can read.
                None => StopReason::Elsewhere,
            });
        }
        match branches.memory.refusal() {
            _ if branches.is_too_large() => {
                return Err(StopReason::Failed(Failure::TransactionTooLarge));
            }
            Some(NoMemory::TooLarge) => return Err(StopReason::Failed(Failure::OUT_OF_MEMORY)),
            Some(NoMemory::Busy(_)) => return Err(StopReason::NoMemory),
            None => {}
        }
        if let Some(value) = branches.take_long_value() {
            return self.begin_transfer(cx, value);
        }
        // The other requests of a batch get guesses, so with a nondeterministic script no run would
        // count.
        if branches.is_nondeterministic() && branches.has_guessed() && client_parts.len() > 1 {
            return Err(StopReason::Stuck);
        }
        let own = cx.hints.own();
        if !is_complete || branches.needs_work_check() {
            let has_overlay = cx.node.store().slots.overlaid() > 0;
            let keys = if has_overlay { branches.unread_keys(own) } else { Vec::new() };
            return self.merge(cx, &keys, false);
        }
        let owners: BTreeSet<GroupId> = branches.keys().map(|key| branches.owner(key)).collect();
        if self.probe(cx, owners) {
            return self.enter(Phase::Probe { is_before_run: false });
        }
        let branches = &mut self.speculation().branches;
        let any_owner = branches.keys().next().map(|key| branches.owner(key));
        let mut all = branches.finish(cx.hints.home(any_owner));
        self.note_keys();
        if all.values().any(|branch| branch.effects.len() > OptimisticTransaction::BYTES_MAX) {
            return Err(StopReason::Failed(Failure::TransactionTooLarge));
        }
        // All reads have ended. If each key is unchanged and unlocked at some later moment, then
        // all the states that were read hold together now.
        if all.values().all(|branch| branch.effects.is_empty()) {
            for (group, Branch { read_set, .. }) in all {
                self.call(cx, group, Call::Validate { holder: self.id, read_set })?;
            }
            return self.enter(Phase::Validate);
        }
        let decider = self.decider(cx, all.keys().copied().collect())?;
        let deciding = all.remove(&decider.group).unwrap_or_default();
        self.prepared =
            all.keys().map(|group| participant(cx, *group)).collect::<Result<_, _>>()?;
        for (group, branch) in all {
            let peers = self.prepared.iter().copied().filter(|peer| peer.group != group).collect();
            self.hold(cx, group);
            self.step(
                steps,
                group,
                Action::Prepare { decider, peers, branch },
                self.call_deadline(cx),
            );
        }
        self.enter(Phase::Prepare(deciding))
    }

    /// Asks the groups for the outcomes that the latest run has guessed, or waits for.
    fn execute(&mut self, cx: &mut Context<'_>) -> PhaseResult {
        let holder = self.id;
        let has_failed = self.batch.conflicts > 0;
        let has_staged = self.has_staged;
        let speculation = self.speculation();
        let branches = &speculation.branches;
        let wanted = speculation.branches.wanted();
        let runs = branches.runs();
        // One wrongly guessed write voids the outcomes of all later commands on its key. Without a
        // copy of the key, scripts that share it would need a round trip each.
        let is_early = runs < RUNS_BEFORE_COPIES;
        let wants_copies =
            !branches.is_waiting() && (!is_early || speculation.has_several_scripts());
        let (guesses_min, bytes_per_run) = if is_early {
            (EARLY_COPY_GUESSES_MIN, EARLY_COPY_BYTES_PER_RUN)
        } else {
            (1, COPY_BYTES_PER_RUN)
        };
        let call = |(group, calls): (&GroupId, &Vec<usize>)| {
            let keys =
                if wants_copies { branches.guessed_keys(calls, guesses_min) } else { Vec::new() };
            let commands = branches.commands(calls);
            let time = branches.time_of(*group);
            let execute = Execute { holder, commands, time, copies: (keys, runs * bytes_per_run) };
            // The commit checks the key states, so a member that lags only costs an attempt. After
            // a transfer that is too expensive, so ask for a ReadIndex.
            let is_fresh = has_staged || has_failed && time.is_none();
            (*group, Call::Execute { execute, is_fresh })
        };
        let calls: Vec<_> = wanted.iter().map(call).collect();
        if mem::take(&mut speculation.is_stale) {
            speculation.is_fresh = true;
            self.call_any(cx, cx.hints.own(), READ_INDEX);
        }
        calls.into_iter().try_for_each(|(group, call)| self.call(cx, group, call))?;
        self.enter(Phase::Execute(wanted))
    }

    /// The decider. If there is none yet, this chooses one of `groups`.
    fn decider(
        &mut self,
        cx: &Context<'_>,
        groups: Vec<GroupId>,
    ) -> Result<Participant, StopReason> {
        // Prefer this node's group: it saves a hop, and has applied the writes when the client
        // reads them here. Also, pub/sub messages leave with this group's writes, which no other
        // group's writes may precede.
        let has_messages = || self.speculation.as_ref().is_some_and(|it| it.has_messages());
        let own = Some(cx.hints.own())
            .filter(|own| groups.contains(own) || cx.hints.home(None) == *own && has_messages());
        match self.decider {
            Some(decider) => Ok(decider),
            None => Ok(*self.decider.insert(participant(cx, own.unwrap_or(groups[0]))?)),
        }
    }

    /// Tells the other groups of the commit. The client need not wait for them, because their keys
    /// stay locked until they have finished.
    fn finish(&mut self, cx: &mut Context<'_>, steps: &mut Steps) -> Option<AttemptResult> {
        // But if this node's group has prepared, the client waits: an eventual read here would pass
        // the lock, and miss its connection's write.
        let is_answered = self.prepared.iter().all(|peer| peer.group != cx.hints.own());
        self.decider.iter().for_each(|decider| _ = self.holders.remove(&decider.group));
        for group in mem::take(&mut self.holders) {
            if is_answered && self.batch.conflicts == 0 {
                self.calls += 1;
                let asker = StepOwner::Attempt(self.id.request.seq);
                let at = cx.node.now() + FINISH_WAIT;
                steps.add_later(group, (self.id, COMMITTED), asker, (at, cx.deadline()));
            } else {
                self.step(steps, group, COMMITTED, cx.deadline());
            }
        }
        self.phase = if self.calls == 0 { Phase::Over } else { Phase::Finish { is_answered } };
        is_answered.then_some(AttemptResult::Done(TransactionEnd::Committed))
    }

    fn forget(&self, cx: &Context<'_>, steps: &mut Steps) {
        // A group keeps the decision for its peers, and the decider for all.
        let peers = self.prepared.iter().filter(|_| self.prepared.len() > 1);
        for Participant { group, .. } in peers.chain(&self.decider) {
            let times = (cx.node.now() + FORGET_WAIT, cx.deadline());
            steps.add_later(*group, (self.id, Action::Forget), StepOwner::Nobody, times);
        }
    }

    /// Ends the attempt without a commit.
    fn unlock(&mut self, cx: &Context<'_>, steps: &mut Steps) {
        for group in mem::take(&mut self.holders) {
            let finish = Action::Finish { is_committed: false };
            steps.add(group, (self.id, finish), StepOwner::Nobody, cx.deadline());
        }
        self.phase = Phase::Over;
    }

    fn hold(&mut self, cx: &Context<'_>, group: GroupId) {
        if self.holders.is_empty() {
            self.renewed_at = cx.node.now();
        }
        self.holders.insert(group);
    }

    /// Renews the attempt at the groups that hold its locks, so that their leaders do not abort it.
    pub fn renew(&mut self, cx: &Context<'_>, steps: &mut Steps) {
        let now = cx.node.now();
        if now.since(self.renewed_at) >= RENEWAL && !matches!(self.phase, Phase::Resolve(_)) {
            self.renewed_at = now;
            for group in &self.holders {
                steps.add(*group, (self.id, Action::Renew), StepOwner::Nobody, cx.after(RENEWAL));
            }
        }
    }

    fn call_deadline(&self, cx: &Context<'_>) -> Now {
        let deadline = self.batch.requests.first().map(|(_, deadline)| *deadline);
        let may_wait = self.batch.is_alone || self.has_staged;
        cx.after(CALL_TIMEOUT).max(deadline.filter(|_| may_wait).unwrap_or_default())
    }

    fn step(&mut self, steps: &mut Steps, group: GroupId, action: Action, deadline: Now) {
        self.calls += 1;
        steps.add(group, (self.id, action), StepOwner::Attempt(self.id.request.seq), deadline);
    }

    /// Makes a call that only a group with transactions can read.
    fn call(&mut self, cx: &mut Context<'_>, group: GroupId, call: Call) -> Result<(), StopReason> {
        participant(cx, group).map(|_| self.call_any(cx, group, call))
    }

    fn call_any(&mut self, cx: &mut Context<'_>, group: GroupId, call: Call) {
        self.calls += 1;
        cx.call(group, call, self.purpose(group), self.call_deadline(cx));
    }

    fn purpose(&self, group: GroupId) -> Purpose {
        Purpose::Transaction(TransactionCall::Branch(self.id.request.seq, group))
    }

    /// Takes the result of a call. True if the attempt can advance.
    pub fn call_ended(&mut self, group: GroupId, ended: CallResult) -> bool {
        let reason = match (ended, &mut self.phase, &mut self.speculation) {
            (Ok(body @ (Body::Exporter(_) | Body::Part(_))), Phase::Transfer(transfer), _) => {
                transfer.response = Some(body);
                None
            }
            (Ok(Body::BranchReport(report)), Phase::Execute(wanted), Some(speculation)) => {
                let taken = speculation.branches.take(group, &wanted[&group], *report);
                taken.err().map(|_| StopReason::Changed)
            }
            (Ok(Body::BranchReport(_) | Body::Outcomes(_) | Body::Done(_)), ..) => None,
            (Ok(Body::Stopped(reason)), ..) => Some(reason),
            (Ok(_), ..) => Some(StopReason::of(Unknown::Forgotten.into())),
            (Err(unserved), ..) => Some(StopReason::of(unserved)),
        };
        self.one_ended(reason)
    }

    /// Takes the outcome of a log step. True if the attempt can advance.
    pub fn step_ended(&mut self, result: Result<Outcome, Unserved>) -> bool {
        let reason = match &result {
            Ok(Outcome::Done | Outcome::Integer(_)) => None,
            Ok(Outcome::Failed(failure)) => Some(StopReason::Failed(*failure)),
            Ok(_) => Some(StopReason::Changed),
            Err(unserved) => Some(StopReason::of(*unserved)),
        };
        self.outcome = result.ok();
        self.one_ended(reason)
    }

    fn one_ended(&mut self, reason: Option<StopReason>) -> bool {
        let is_worse = self.stop_reason.is_none()
            || matches!(reason, Some(StopReason::Failed(_) | StopReason::Stuck));
        if is_worse {
            self.stop_reason = reason;
        }
        self.calls -= 1;
        self.calls == 0
    }

    fn speculation(&mut self) -> &mut Speculation {
        self.speculation.as_mut().expect("the attempt waits while its scripts run")
    }

    /// Adds the keys of the latest run to those of the batch.
    fn note_keys(&mut self) {
        let found = self.speculation.iter().flat_map(|run| run.branches.keys());
        self.batch.keys.extend(found.cloned());
    }

    /// Takes the results of the requests, after [`AttemptResult::Done`].
    pub fn take_ends(&mut self) -> Vec<(u64, PartResult)> {
        let Speculation { client_parts, mut ends, .. } =
            *self.speculation.take().expect("it has run");
        for (work, end) in client_parts.into_iter().zip(&mut ends) {
            if let (TransactionPart::Job(mut job), PartResult::Job(end)) = (work, end) {
                job.unbundle(end);
            }
        }
        self.batch.requests.iter().map(|(request, _)| *request).zip(ends).collect()
    }

    /// Takes the requests back, after [`AttemptResult::Unknown`]. Each job's bundle shrinks to the
    /// steps of the latest run, because exactly those may be done.
    pub fn take_doubtful_batch(&mut self) -> Batch {
        let Speculation { client_parts, ends, .. } = self.speculation();
        for pair in client_parts.iter_mut().zip(ends.iter()) {
            if let (TransactionPart::Job(job), PartResult::Job(JobEnd::Done { replies, .. })) = pair
            {
                job.bundle_len = replies.len();
            }
        }
        self.take_batch()
    }

    /// Takes the requests back, after [`AttemptResult::Aborted`].
    pub fn take_batch(&mut self) -> Batch {
        self.note_keys();
        self.batch.client_parts = mem::take(&mut self.speculation().client_parts);
        self.batch.shortage = self.speculation().branches.memory.shortage();
        mem::take(&mut self.batch)
    }

    /// True if the attempt has nothing more to do.
    pub fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Over)
    }
}

/// A group with its present log, if it can take part in a transaction.
fn participant(cx: &Context<'_>, group: GroupId) -> Result<Participant, StopReason> {
    match (cx.hints.has_transactions(group), cx.hints.log_of(group)) {
        (Some(true), Some(log)) => Ok(Participant { group, log }),
        (Some(false), _) => Err(StopReason::Failed(Failure::SeveralGroups)),
        // This node has not heard from the group yet.
        _ => Err(StopReason::Elsewhere),
    }
}

/// An encoded EXISTS: a cheap command that names these keys.
fn exists(keys: &[Key]) -> Bytes {
    Command::from(Exists { keys: keys.iter().map(|key| &key[..]).collect() }).to_vec().into()
}
