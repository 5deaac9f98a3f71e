//! A command, MULTI or script whose keys are in several Raft groups must still be atomic. The
//! client's node *coordinates* it as an optimistic two-phase commit. Each group's part is a
//! *branch*, and the log of one group, the *decider*, decides the commit. So a dead coordinator
//! blocks nothing.
//!
//! The [`Coordinator`] in this file queues requests, runs their attempts, and retries after
//! conflicts. `docs/internals/groups.md` has the protocol, and `store/groups/transactions.rs`
//! applies its log steps.
//!
//! | file | idea |
//! |---|---|
//! | `batch` | requests that share a transaction |
//! | `queue` | the requests that wait, and which of them become one batch |
//! | `attempt` | one attempt of a batch, from its locks to `finish` |
//! | `attempt/transfer` | it brings a long value to another group in parts |
//! | `exports` | a member of the source cuts that value into parts |
//! | `key_counts` | the keys that attempts have in a phase |
//! | `steps` | the steps of all transactions for one group share an entry |
//! | `participant` | a member executes and validates a branch, outside of the log |
//! | `recovery` | a leader ends the transactions whose coordinators are silent |
//!
//! # Conflicts and failures
//!
//! A command on a locked key becomes a transaction itself. After two conflicts a transaction locks
//! its keys before it executes. Locks queue in log order, and are taken in the order of the groups,
//! so no transaction starves or deadlocks.
//!
//! Eventual writes to a locked key are merged after `finish`, and expiry and eviction skip the key.
//! A flush or a move admits no new lock, and waits for the existing ones. A group that seems to be
//! down must answer a probe before any group locks a key.
//!
//! A decider that was restored from a backup may have lost its decision, so the groups ask each
//! other. A group that has answered this question refuses a late `finish` from the lost log.
//!
//! # Linked keys
//!
//! A compaction rule of a time series lets a command reach keys that it does not name. If one of
//! them is locked or in another group, the command is refused and becomes a transaction. So closing
//! a bucket of another group takes three commits: the refusal, `prepare` and `commit`. An EXEC that
//! creates links by RESTORE, MOVE or TS.LOADCHUNK and may then follow them always becomes a
//! transaction, because the look-up of linked keys cannot see those links.

mod attempt;
mod batch;
pub(super) mod exports;
mod key_counts;
pub(super) mod participant;
mod queue;
mod recovery;
mod steps;

use std::collections::{BTreeMap, BTreeSet};

use nodesync_base::clock::Now;
use nodesync_base::types::groups::TransactionId;
use nodesync_base::types::{Failure, QueuePlace, RequestId, StopReason, Unserved};
use nodesync_script_runs::speculation::{PartResult, Speculation, TransactionPart};
use nodesync_service::retry;

use self::attempt::{Attempt, AttemptResult, IsCancelled};
use self::batch::Batch;
use self::key_counts::KeyCounts;
use self::queue::BatchQueue;
use self::recovery::Recovery;
use self::steps::{StepOwner, Steps};
use crate::calls::{CallResult, Context, TransactionCall};
use crate::node::GroupSettings;
use crate::topology::pauses::PauseWait;

/// Coordinates the transactions of this node's clients, and recovers those that other nodes have
/// abandoned.
pub(super) struct Coordinator {
    queue: BatchQueue,
    /// The requests that a search query has paused to get a consistent result. They enter the queue
    /// afterwards.
    paused: Vec<(Batch, PauseWait)>,
    /// When the first of these waits may end by itself.
    resume_at: Option<Now>,
    /// The requests that wait for working memory. They hold no lock and no memory meanwhile.
    short_of_memory: Vec<(Batch, QueuePlace)>,
    /// The attempts under way, by number.
    attempts: BTreeMap<u64, Attempt>,
    /// The attempts whose calls have all ended.
    due: BTreeSet<u64>,
    /// The keys of the attempts whose clients have their replies, and that still wait for `finish`:
    /// the log step with which the other groups apply a commit.
    finishing: KeyCounts,
    /// The next time to renew the locks of the attempts.
    renew_at: Option<Now>,
    last_number: u64,
    steps: Steps,
    recovery: Recovery,
    /// The results of requests, for the router.
    ended: Vec<(u64, PartResult)>,
}

impl Coordinator {
    pub fn new(settings: &GroupSettings) -> Coordinator {
        Coordinator {
            queue: BatchQueue::new(settings.siblings_min),
            paused: Vec::new(),
            resume_at: None,
            short_of_memory: Vec::new(),
            attempts: BTreeMap::new(),
            due: BTreeSet::new(),
            finishing: KeyCounts::default(),
            renew_at: None,
            last_number: 0,
            steps: Steps::default(),
            recovery: Recovery::default(),
            ended: Vec::new(),
        }
    }

    /// Takes the work of a request. No attempt for it begins after `deadline`.
    pub fn take(&mut self, cx: &Context<'_>, request: u64, work: TransactionPart, deadline: Now) {
        let now = cx.node.now();
        let pauses = &cx.hints.pauses;
        let mut batch = Batch::of(now, request, work, deadline);
        // With eventual writes (acknowledged, but not logged yet), this node's group must be asked
        // first, which would split a joined batch.
        batch.joins_disjoint &= cx.node.store().slots.overlaid() == 0;
        let mut wait =
            pauses.wait(now, cx.settings.request_timeout, &|prefixes| batch.may_write(prefixes));
        match wait.next_at(now, pauses) {
            Some(_) => self.paused.push((batch, wait)),
            None => self.queue.push(batch),
        }
    }

    /// Queues the requests whose pauses have ended.
    fn resume(&mut self, cx: &Context<'_>) {
        let now = cx.node.now();
        let mut resume_at = None;
        let is_over = |(_, wait): &mut (Batch, PauseWait)| {
            let next_at = wait.next_at(now, &cx.hints.pauses);
            resume_at = next_at.into_iter().chain(resume_at).min();
            next_at.is_none()
        };
        for (batch, _) in self.paused.extract_if(.., is_over) {
            self.queue.push(batch.resumed(now));
        }
        self.resume_at = resume_at;
    }

    /// Queues the requests whose turn for working memory has come, and refuses the overdue ones.
    fn end_memory_waits(&mut self, cx: &mut Context<'_>) {
        let now = cx.node.now();
        let mut woken = Vec::new();
        for (mut batch, place) in std::mem::take(&mut self.short_of_memory) {
            self.refuse_overdue(cx, &mut batch, StopReason::NoMemory);
            // A shortage is an estimate that ignores the spare memory, so try again after the pause
            // even without a turn.
            let is_due = batch.next_at() <= now;
            // An attempt may wait for another group, so it gives up its place in the memory queue.
            if batch.requests.is_empty() || is_due || place.has_turn() {
                woken.push(batch);
            } else {
                self.short_of_memory.push((batch, place));
            }
        }
        // The oldest one begins first.
        woken.sort_by_key(Batch::deadline);
        for batch in woken.into_iter().rev() {
            self.queue.push_front(batch.woken(now));
        }
    }

    /// Takes the results of the finished requests.
    pub fn take_ended(&mut self) -> Vec<(u64, PartResult)> {
        std::mem::take(&mut self.ended)
    }

    /// True if [`Coordinator::tick`] has work now, which no timer or input will trigger.
    pub fn has_work(&self) -> bool {
        self.queue.has_news() || !self.due.is_empty() || !self.ended.is_empty()
    }

    /// True if this node has acknowledged a write to this key that the key's owner may not have
    /// applied yet.
    pub fn is_finishing(&self, key: &[u8]) -> bool {
        self.finishing.contains(key)
    }

    /// True if [`Coordinator::is_finishing`] holds for any key.
    pub fn is_finishing_any(&self) -> bool {
        !self.finishing.is_empty()
    }

    /// Takes a transaction back from the thread that runs scripts.
    pub fn speculated(&mut self, number: u64, speculation: Box<Speculation>) {
        if let Some(attempt) = self.attempts.get_mut(&number) {
            attempt.speculated(speculation);
            self.due.insert(number);
        }
    }

    /// Takes the result of a call.
    pub fn ended(&mut self, cx: &mut Context<'_>, call: TransactionCall, ended: CallResult) {
        let results = match call {
            TransactionCall::Steps(number) => self.steps.ended(number, ended),
            TransactionCall::Branch(number, group) => {
                let attempt = self.attempts.get_mut(&number);
                let is_due = attempt.is_some_and(|attempt| attempt.call_ended(group, ended));
                return self.due.extend(is_due.then_some(number));
            }
        };
        for (asker, result) in results {
            match asker {
                StepOwner::Attempt(number) => {
                    let attempt = self.attempts.get_mut(&number);
                    let is_due = attempt.is_some_and(|attempt| attempt.step_ended(result));
                    self.due.extend(is_due.then_some(number));
                }
                StepOwner::Recovery(id) => self.recovery.ended(cx, &mut self.steps, id, result),
                StepOwner::Nobody => {}
            }
        }
    }

    /// Does all that is due.
    pub fn tick(&mut self, cx: &mut Context<'_>, is_cancelled: IsCancelled<'_>) {
        let now = cx.node.now();
        self.advance(cx, is_cancelled);
        self.resume(cx);
        self.end_memory_waits(cx);
        for batch in self.queue.take_ready(now, |slot| cx.hints.owner(slot)) {
            if batch.keys.iter().any(|key| self.is_finishing(key)) {
                self.steps.hurry();
            }
            self.last_number += 1;
            let node = cx.settings.id;
            let boot = cx.settings.boot;
            let seq = self.last_number;
            let id = TransactionId { log: cx.own_log(), request: RequestId { node, boot, seq } };
            self.steps.undecided.insert(seq);
            self.attempts.insert(seq, Attempt::new(cx, id, batch));
            self.due.insert(seq);
        }
        self.advance(cx, is_cancelled);
        if self.renew_at.is_none_or(|at| at <= now) {
            for attempt in self.attempts.values_mut() {
                attempt.renew(cx, &mut self.steps);
                attempt.repeat_part(now, &mut self.steps);
            }
            self.renew_at = (!self.attempts.is_empty()).then_some(now + attempt::RENEWAL / 3);
        }
        self.recovery.tick(cx, &mut self.steps);
        self.steps.send(cx);
    }

    fn advance(&mut self, cx: &mut Context<'_>, is_cancelled: IsCancelled<'_>) {
        while let Some(number) = self.due.pop_first() {
            let Some(attempt) = self.attempts.get_mut(&number) else { continue };
            let conclusion = attempt.advance(cx, &mut self.steps, is_cancelled);
            if let Some(conclusion) = &conclusion {
                self.steps.undecided.remove(&number);
                self.queue.release(&mut attempt.batch);
                if !attempt.batch.successors.is_empty() {
                    // During an outage the successors run at once, so that their time-outs do not
                    // add up.
                    let successors = attempt.batch.take_successors(cx.deadline());
                    self.queue.push_split(successors, !conclusion.suggests_outage());
                }
            }
            match conclusion {
                None if attempt.is_over() => self.finishing.remove(&attempt.batch.keys),
                None => {}
                Some(AttemptResult::Done(end)) => {
                    if !attempt.is_over() {
                        self.finishing.add(&attempt.batch.keys);
                    }
                    attempt.batch.report(cx, end);
                    self.ended.extend(attempt.take_ends());
                }
                Some(AttemptResult::Unknown(unknown)) => {
                    attempt.take_doubtful_batch().fail(
                        cx,
                        Failure::Unserved(unknown.into()),
                        &mut self.ended,
                    );
                }
                Some(AttemptResult::Aborted(reason)) => {
                    let batch = attempt.take_batch();
                    self.try_again(cx, batch, reason);
                }
            }
            if self.attempts.get(&number).is_some_and(Attempt::is_over) {
                self.attempts.remove(&number);
            }
        }
    }

    /// Queues a batch whose attempt is not done, or refuses its requests.
    fn try_again(&mut self, cx: &mut Context<'_>, mut batch: Batch, reason: StopReason) {
        let now = cx.node.now();
        let may_pass =
            matches!(reason, StopReason::Failed(Failure::Unserved(Unserved::Unknown(_))));
        match reason {
            // One request may be the cause, and must not fail the others. Split the batch.
            StopReason::Failed(_) | StopReason::Stuck | StopReason::NoMemory if !batch.is_alone => {
                // The requests share keys, and each conflict between them would repeat a transfer.
                let is_serial = batch.has_long_value;
                let mut batches = batch.split();
                for plain in batches.extract_if(.., |it| it.is_lone_command_of_job()) {
                    plain.hand_back(&mut self.ended);
                }
                return self.queue.push_split(batches, is_serial);
            }
            StopReason::Failed(Failure::SeveralGroups)
                if batch.is_job_of_one_old_group(cx.hints) =>
            {
                return batch.hand_back(&mut self.ended);
            }
            StopReason::Failed(failure) if !may_pass => {
                return batch.fail(cx, failure, &mut self.ended);
            }
            // The key of one request is locked, has changed or has moved. Only that one must wait.
            _ if batch.is_disjoint() => {
                self.refuse_overdue(cx, &mut batch, reason);
                return self.queue.push_apart(batch);
            }
            _ => batch.note(now, reason),
        }
        self.refuse_overdue(cx, &mut batch, reason);
        match batch.shortage.take() {
            Some(shortage) if !batch.requests.is_empty() => {
                self.short_of_memory.push((batch, cx.queue_for_memory(shortage)));
            }
            _ => self.queue.push_front(batch),
        }
    }

    /// Takes the requests whose time is over out of a batch, and refuses them.
    fn refuse_overdue(&mut self, cx: &mut Context<'_>, batch: &mut Batch, reason: StopReason) {
        for overdue in batch.take_overdue(cx.node.now()) {
            let error = retry::policy(reason).final_error;
            overdue.fail(cx, Failure::Unserved(error.into()), &mut self.ended);
        }
    }

    /// True if recovery will check the store's locks soon, even if they do not change.
    pub fn will_look_at_locks(&self) -> bool {
        self.recovery.next_at().is_some()
    }

    /// True if the store's locks have changed since the latest [`Coordinator::tick`].
    pub fn lags(&self, locks_revision: u64) -> bool {
        self.recovery.revision != locks_revision
    }

    /// The time at which [`Coordinator::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        let times = [self.queue.next_at(), self.renew_at, self.recovery.next_at()];
        let looks = self.short_of_memory.iter().map(|(batch, _)| Some(batch.next_at()));
        times.into_iter().chain([self.steps.next_at(), self.resume_at]).chain(looks).flatten().min()
    }
}

impl std::fmt::Debug for Coordinator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} attempts", self.attempts.len())
    }
}
