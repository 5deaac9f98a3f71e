//! One thread, `groups`, serves all *calls* (requests between Raft groups) that reach a node, so it
//! must neither compute for long nor read the disk. This file tries a call's work on that thread,
//! and otherwise gives it to a background *reader* thread. The gateway, the server of calls, then
//! continues with the result.
//!
//! The work is a read, a transaction's commands, or the loading of *cold* values (on disk only) for
//! a write or a response. If it meets a damaged block on disk, it is repeated while the node
//! repairs the block. If the damage stays, a write is proposed with failures in place of the
//! commands that need the block.

use std::mem;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::groups::GroupStep;
use nodesync_base::types::{Failure, Outcome, Rejected, StopReason, UnixTime, Unknown};
use nodesync_base::values::cold;
use nodesync_commands::{Command, Estimate, Foreign, GroupStepExt};
use nodesync_service::{RepairWait, Request, with_bytes, with_damage};
use nodesync_store::{INLINE_WORK_MAX, Pending, ReaderJob, ServedSizes, Store};

use super::reads::{CallReads, ReadVisibility};
use super::{Continuation, Gateway, respond, send_response};
use crate::calls::Context;
use crate::calls::offers::response_bytes_max;
use crate::node::Origin;
use crate::transactions::participant;
use crate::wire::message::{Body, Execute};

/// The part of a call that may need a reader. It changes nothing, so it can be repeated.
#[derive(Clone, Debug)]
pub(super) enum StoreWork {
    Read(Bytes, ReadVisibility),
    Execute(Execute),
    /// Loads the values of an encoded write that is not proposed yet.
    Preload(Bytes),
    /// Tries the prepared writes of the transactions that an encoded request finishes. If they met
    /// a damaged value only in the log, each attempt would stop the group for a vote.
    TryFinish(Bytes),
    /// Loads the cold outcomes of a response. The flag is true if they are outcomes of writes.
    Respond(Body, bool),
}

/// The result of a reader's work.
#[derive(Debug)]
enum ReaderResult {
    Done(Body),
    /// A preload has failed. This request lacks the commands that need the damaged values.
    Reduced(Bytes),
}

/// A call whose work a reader does.
#[derive(Debug)]
pub(super) struct ReaderCall {
    origin: Origin,
    work: StoreWork,
    then: Continuation,
    pending: Pending<ReaderResult>,
    /// True if the work computes for long. Otherwise a delay means that this member's disk is slow.
    is_slow: bool,
    repair: RepairWait,
    /// The time at which to repeat work that has met a damaged block.
    pub retry_at: Option<Now>,
}

impl ReaderCall {
    /// The origin of a call that computes for long.
    pub fn origin_if_slow(&self) -> Option<Origin> {
        self.is_slow.then_some(self.origin)
    }
}

type ReaderWork = Box<dyn FnOnce(&Arc<Store>) -> ReaderResult + Send>;

/// The result of work that was done at once, or the remaining work for a reader.
enum StartedWork {
    Done(Body),
    Later(ReaderWork),
}

impl StartedWork {
    fn later(rest: impl FnOnce(&Arc<Store>) -> ReaderResult + Send + 'static) -> StartedWork {
        StartedWork::Later(Box::new(rest))
    }
}

impl StoreWork {
    /// Does the work at once if it is short and its values are resident.
    fn begin(&self, store: &Arc<Store>, clock: UnixTime) -> StartedWork {
        match self {
            StoreWork::Read(commands, reading) => {
                match CallReads::begin(store, clock, commands, *reading) {
                    Ok(reads) if reads.has_tasks() => {
                        StartedWork::later(|store| ReaderResult::Done(reads.finish(store)))
                    }
                    Ok(reads) => StartedWork::Done(reads.finish(store)),
                    Err(refusal) => StartedWork::Done(refusal),
                }
            }
            StoreWork::Execute(execute) => {
                if !self.is_slow(store)
                    && let Some(body) = cold::without_reads(|| executed(store, clock, execute))
                {
                    return StartedWork::Done(body);
                }
                let execute = execute.clone();
                StartedWork::later(move |store| {
                    ReaderResult::Done(executed(store, clock, &execute))
                })
            }
            StoreWork::Preload(request) => {
                if store.plan_loads(request).is_none() {
                    return StartedWork::Done(Body::Done(true));
                }
                let request = request.clone();
                StartedWork::later(move |store| {
                    match store.plan_loads(&request).map(|loads| loads.run(store)) {
                        Some(Err(damaged)) => {
                            ReaderResult::Reduced(without_commands(&request, damaged))
                        }
                        _ => ReaderResult::Done(Body::Done(true)),
                    }
                })
            }
            StoreWork::TryFinish(request) => {
                let request = request.clone();
                StartedWork::later(move |store| match with_stalls(store, &request) {
                    reduced if reduced != request => ReaderResult::Reduced(reduced),
                    _ => ReaderResult::Done(Body::Done(true)),
                })
            }
            &StoreWork::Respond(ref body, are_writes) => {
                let body = body.clone();
                StartedWork::later(move |store| ReaderResult::Done(loaded(store, body, are_writes)))
            }
        }
    }

    /// True if the work is too much for the thread `groups`, even on values in memory.
    fn is_slow(&self, store: &Store) -> bool {
        match self {
            StoreWork::Read(commands, _) | StoreWork::Execute(Execute { commands, .. }) => {
                self.is_long()
                    && Estimate::new(ServedSizes(Some(store))).all(commands).work > INLINE_WORK_MAX
            }
            _ => self.is_long(),
        }
    }

    /// True if the work may occupy a reader for long.
    fn is_long(&self) -> bool {
        match self {
            StoreWork::Read(commands, _) | StoreWork::Execute(Execute { commands, .. }) => {
                Command::decode_all(commands).flatten().any(|it| it.may_take_long())
            }
            StoreWork::Respond(body, _) => body.outcomes().any(is_long),
            StoreWork::Preload(_) | StoreWork::TryFinish(_) => false,
        }
    }
}

impl Gateway {
    /// Does the work of a call, here or on a reader thread, and continues with `then`.
    pub(super) fn work_on_store(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        work: StoreWork,
        then: Continuation,
    ) {
        self.attempt(cx, origin, work, then, RepairWait::default());
    }

    fn attempt(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        work: StoreWork,
        then: Continuation,
        repair: RepairWait,
    ) {
        let rest = match work.begin(cx.node.store(), cx.node.clock()) {
            StartedWork::Done(body) => return self.take_result(cx, origin, work, then, body),
            StartedWork::Later(rest) => rest,
        };
        let store = Arc::clone(cx.node.store());
        let is_slow = work.is_slow(&store);
        let (mut job, pending) = ReaderJob::new(move |_: &Store| rest(&store));
        job.is_long = work.is_long();
        cx.node.load(job);
        let call = ReaderCall { origin, work, then, pending, is_slow, repair, retry_at: None };
        self.reader_calls.push(call);
    }

    /// Sends a response once the pages of its outcomes are loaded.
    pub(super) fn respond_loaded(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        body: Body,
        are_writes: bool,
    ) {
        let has_cold = cx.node.store().has_cold();
        if body.outcomes().any(|outcome| is_long(outcome) || has_cold && outcome.is_cold()) {
            self.work_on_store(
                cx,
                origin,
                StoreWork::Respond(body, are_writes),
                Continuation::Done,
            );
        } else {
            // The store keeps the outcomes of writes anyway, so waiting would free no memory.
            send_response(cx, origin, body, !are_writes);
        }
    }

    /// Continues the calls whose readers have finished.
    pub(super) fn tick_reader_calls(&mut self, cx: &mut Context<'_>) {
        let now = cx.node.now();
        // This needs no timer: gossip causes a tick often enough.
        if now >= self.forget_at {
            self.forget_at = now + cx.settings.request_timeout;
            cx.node.store().groups.forget_cold_outcomes();
        }
        for mut call in mem::take(&mut self.reader_calls) {
            if call.retry_at.is_some_and(|at| at <= now) {
                self.attempt(cx, call.origin, call.work, call.then, call.repair);
                continue;
            }
            match call.pending.take() {
                Some(worked) if has_met_damage(&worked) && call.repair.goes_on(now) => {
                    call.retry_at = Some(now + RepairWait::PAUSE);
                    self.reader_calls.push(call);
                }
                Some(ReaderResult::Done(body)) => {
                    self.take_result(cx, call.origin, call.work, call.then, body);
                }
                // A group restored from a backup may have cold values before its feature level
                // allows the reduced request in its log.
                Some(ReaderResult::Reduced(_)) if !self.level.rules().has_tiering => {
                    respond(cx, call.origin, Body::Unserved(Rejected::Unreadable.into()));
                }
                Some(ReaderResult::Reduced(request)) => {
                    self.ask(cx, call.origin, Request::Write(request), call.then);
                }
                None => self.reader_calls.push(call),
            }
        }
        for (origin, call) in mem::take(&mut self.streaming) {
            if let Some(body) = self.stream(cx, origin, call) {
                respond(cx, origin, body);
            }
        }
    }

    fn take_result(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        work: StoreWork,
        then: Continuation,
        body: Body,
    ) {
        let body = match (work, then, body) {
            (StoreWork::Respond(_, are_writes), _, body) => {
                return send_response(cx, origin, body, !are_writes);
            }
            (StoreWork::Preload(request) | StoreWork::TryFinish(request), then, _) => {
                self.ask(cx, origin, Request::Write(request), then);
                return;
            }
            (_, Continuation::Read(_, _, renderings), Body::Outcomes(all))
                if !renderings.is_empty() =>
            {
                self.replies.keep_long(cx, all, &renderings, true)
            }
            (_, Continuation::Export(id, _), Body::BranchReport(report)) => {
                self.exports.begin(cx, id, *report)
            }
            (.., body) => body,
        };
        self.respond_loaded(cx, origin, body, false);
    }
}

/// Rewrites a request so that the `damaged` commands fail. Their error must come from the log:
/// another member may propose or answer another copy of the call, and the first copy counts.
fn without_commands(request: &[u8], damaged: Vec<Range<usize>>) -> Bytes {
    let Foreign { id, commands } = decode_request(request);
    let failure = GroupStep::Unreadable.command();
    let mut reduced = Vec::<u8>::new();
    for (command, bytes, is_damaged) in with_damage(commands, damaged) {
        let fails = is_damaged && command.has_outcome();
        reduced.extend_from_slice(if fails { &failure[..] } else { bytes });
    }
    Command::Foreign(Foreign { id, commands: &reduced }).to_vec().into()
}

/// Replaces each `finish` step of a request, which applies a transaction's prepared writes, with
/// `stall`, if the step needs a damaged value.
fn with_stalls(store: &Arc<Store>, request: &[u8]) -> Bytes {
    let Foreign { id, commands } = decode_request(request);
    let mut reduced = Vec::<u8>::new();
    for (command, bytes) in with_bytes(commands) {
        reduced
            .extend_from_slice(participant::stall_for(store, &command).as_deref().unwrap_or(bytes));
    }
    Command::Foreign(Foreign { id, commands: &reduced }).to_vec().into()
}

fn decode_request(request: &[u8]) -> Foreign<'_> {
    let Some((Command::Foreign(foreign), _)) = with_bytes(request).next() else {
        unreachable!("the gateway has encoded it")
    };
    foreign
}

/// Executes a transaction's commands, which no lock blocks, and returns the response.
fn executed(store: &Arc<Store>, clock: UnixTime, execute: &Execute) -> Body {
    match participant::execute(store, clock, execute) {
        Ok(report) => Body::BranchReport(Box::new(report)),
        Err(reason) => Body::Stopped(reason),
    }
}

/// True if an outcome has a deferred read that may keep its reader for long.
fn is_long(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Deferred(read) => read.is_long() || read.item_count().is_some(),
        Outcome::All(all) => all.iter().any(is_long),
        _ => false,
    }
}

/// Loads the cold values of a response's outcomes. An outcome that cannot be loaded becomes an
/// error.
fn loaded(store: &Store, mut body: Body, are_writes: bool) -> Body {
    let mut bytes_left = response_bytes_max(store.working_memory());
    let mut load = |outcome: &mut Outcome| {
        outcome
            .load_pages(bytes_left)
            .inspect(|()| bytes_left = bytes_left.saturating_sub(outcome.quick_weight()))
    };
    match &mut body {
        Body::Outcomes(all) => {
            for outcome in all {
                let is_write = are_writes && !matches!(outcome, Outcome::Deferred(_));
                if let Err(failure) = load(outcome) {
                    // No error may invite a client to repeat a write that is done.
                    let dropped = Failure::Unserved(Unknown::Dropped.into());
                    *outcome = Outcome::Failed(if is_write { dropped } else { failure });
                }
            }
        }
        Body::Surveyed { outcome, .. } => {
            if let Err(failure) = load(outcome) {
                *outcome = Outcome::Failed(failure);
            }
        }
        Body::BranchReport(report) => {
            if let Err(failure) =
                report.results.iter_mut().try_for_each(|result| load(&mut result.0))
            {
                return Body::Stopped(StopReason::Failed(failure));
            }
        }
        _ => {}
    }
    body
}

fn has_met_damage(worked: &ReaderResult) -> bool {
    let ReaderResult::Done(body) = worked else { return true };
    matches!(body, Body::Stopped(StopReason::Failed(Failure::Unreadable)))
        || body.outcomes().any(Outcome::has_unreadable)
}
