//! A client may send any command to any node. If this node's Raft group cannot serve a request, the
//! request is *forwarded* to the router, which takes it to the groups that own its keys, and
//! retries until its deadline.
//!
//! A request proceeds in *rounds*: its `FanOut` chooses the next commands (*sub-requests*), which
//! become *calls* to single groups, or a transaction across groups. The commands that several
//! requests have for one group share a call, and so share one log entry or ReadIndex there. A
//! script is a *job*, which `JobForwarding` sends.
//!
//! An *eventual* connection lets its node read locally, and acknowledge writes before the log has
//! them. That works only for the keys of the node's own group.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::{
    Expiry, Failure, GroupId, Index, Outcome, QueuePlace, Rejected, Reserved, StopReason, Unknown,
    Unserved, Write,
};
use nodesync_commands::{Boundary, Command, Del, Set, When};
use nodesync_protocol::JobEnd;
use nodesync_script_runs::speculation::{PartResult, TransactionPart};
use nodesync_service::plan::Plan;
use nodesync_service::retry::RetrySchedule;
use nodesync_service::{Answer, Answers, ForwardedRequest, Rendering, ReplyTo, RoutedCommand};

use super::cached_keys::CachedKeys;
use super::fan_out::{CommandOrder, FanOut, Round, SubRequest};
use super::job_forwarding::{JobForwarding, Unsent, choose_bundle};
use super::script_cache::{CacheChanges, ScriptCache};
use crate::calls::{CallResult, Context, Purpose};
use crate::transactions::Coordinator;
use crate::wire::message::{Body, Call};

/// A call of this many bytes takes the commands of no further request.
const CALL_BYTES: usize = 1 << 20;

/// Once a request's reads have this many bytes of outcomes, they return to their client. The
/// connection asks for the rest when the client has taken the replies.
const READ_BYTES: usize = 4 << 20;

/// The forwarded requests under way.
#[derive(Debug, Default)]
pub(crate) struct Router {
    requests: BTreeMap<u64, RoutedRequest>,
    /// The requests that wait for their next round, by its time.
    agenda: BTreeSet<(Now, u64)>,
    /// The entries of the agenda that become due earlier when they get working memory.
    short_of_memory: Vec<((Now, u64), QueuePlace)>,
    /// The sub-requests of each call, with their requests.
    calls: BTreeMap<u64, Vec<(u64, Vec<SubRequest>)>>,
    /// The sub-requests that the transaction coordinator has, by request.
    transactions: BTreeMap<u64, Vec<SubRequest>>,
    pub scripts: ScriptCache,
    pub cached_keys: CachedKeys,
    last_number: u64,
}

#[derive(Debug)]
struct RoutedRequest {
    reply_to: ReplyTo,
    task: RequestWork,
    schedule: RetrySchedule,
    /// The retries of a listing, such as KEYS, that has lacked memory. Unlike `schedule`, a group's
    /// partial result does not reset them.
    listing_schedule: Option<RetrySchedule>,
    /// The number of unfinished calls in the current round.
    calls: usize,
    /// True once a full group has refused the request because of other commands in its call. The
    /// request then shares no further call.
    is_alone: bool,
    cache_changes: CacheChanges,
    /// The memory of the eventual writes that the request takes along.
    _merges: Reserved,
}

#[derive(Debug)]
enum RequestWork {
    Commands(FanOut, RequestKind),
    Job(JobForwarding),
    /// The transaction coordinator has the job.
    Transaction,
}

/// The kind of request that the commands come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    /// Writes. The index is that of this group's entry that has refused them first, or 0.
    Write(Index),
    Read {
        is_eventual: bool,
    },
    /// Eventual writes, which are forwarded as strong ones.
    Stamp,
}

/// How a group serves a call with commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CallMode {
    Write,
    Read,
    /// An eventual connection's read in another group: after a ReadIndex, but ignoring locks.
    ReadPastLocks,
    EventualRead,
}

/// A call that further requests may join.
#[derive(Default)]
struct JoinedCall {
    commands: Vec<u8>,
    parts: Vec<(u64, Vec<SubRequest>)>,
    deadline: Now,
}

impl Router {
    /// Takes a request. The next [`Router::tick`] sends its first round.
    pub fn take(&mut self, cx: &mut Context<'_>, request: ForwardedRequest, reply_to: ReplyTo) {
        let mut cache_changes = CacheChanges::default();
        let mut _merges = Reserved::default();
        let (request, piggybacked) = match request {
            ForwardedRequest::Piggybacked(request, positions) => (*request, Some(positions)),
            request => (request, None),
        };
        let mut task = match request {
            ForwardedRequest::Piggybacked(..) => {
                unreachable!("the connection wraps a request once")
            }
            ForwardedRequest::Write(commands) => RequestWork::Commands(
                FanOut::of_commands(commands, CommandOrder::Kept),
                RequestKind::Write(0),
            ),
            ForwardedRequest::Read { commands, is_eventual } => {
                let order = if is_eventual { CommandOrder::ByKey } else { CommandOrder::Kept };
                RequestWork::Commands(
                    FanOut::of_commands(commands, order),
                    RequestKind::Read { is_eventual },
                )
            }
            ForwardedRequest::Rest(outcomes, entry) => RequestWork::Commands(
                FanOut::of_outcomes(outcomes, cx.hints.own()),
                RequestKind::Write(entry),
            ),
            ForwardedRequest::Stamp(writes) => match as_strong_writes(cx, &writes) {
                Ok((fan_out, reserved)) => {
                    _merges = reserved;
                    RequestWork::Commands(fan_out, RequestKind::Stamp)
                }
                Err(reason) => return cx.answers.push(reply_to, Answer::Unserved(reason.into())),
            },
            ForwardedRequest::Listen(_)
            | ForwardedRequest::Search(_)
            | ForwardedRequest::Window(..) => {
                unreachable!("`Groups` gives these to other parts")
            }
            ForwardedRequest::Job(job) => {
                let Some(mut job) = self.scripts.search(cx, job, &reply_to) else { return };
                choose_bundle(cx, &mut job);
                cache_changes = CacheChanges::of(cx, &job);
                let mut job = JobForwarding::new(job);
                if let Some(end) = job.refusal(cx) {
                    return cx.answers.push(reply_to, Answer::Job(Box::new(end)));
                }
                RequestWork::Job(job)
            }
        };
        if let (RequestWork::Commands(fan_out, _), Some(positions)) = (&mut task, piggybacked) {
            fan_out.set_piggybacked(cx, positions);
        }
        let number = self.next_number();
        let schedule = RetrySchedule::until(cx.deadline());
        let request = RoutedRequest {
            reply_to,
            task,
            schedule,
            listing_schedule: None,
            calls: 0,
            is_alone: false,
            cache_changes,
            _merges,
        };
        self.requests.insert(number, request);
        self.agenda.insert((cx.node.now(), number));
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Begins the rounds that are due.
    pub fn tick(&mut self, cx: &mut Context<'_>, coordinator: &mut Coordinator) {
        self.cached_keys.tick(cx);
        for (number, end) in coordinator.take_ended() {
            self.transaction_ended(cx, number, end);
        }
        let now = cx.node.now();
        let is_due =
            |((at, _), place): &mut ((Now, u64), QueuePlace)| *at <= now || place.has_turn();
        for ((at, number), _) in self.short_of_memory.extract_if(.., is_due) {
            self.agenda.remove(&(at, number));
            self.agenda.insert((now, number));
        }
        let mut gathered = BTreeMap::new();
        while let Some(&(at, number)) = self.agenda.first().filter(|(at, _)| *at <= now) {
            self.agenda.remove(&(at, number));
            self.begin_round(cx, coordinator, number, &mut gathered);
        }
        gathered.into_iter().for_each(|((group, mode), call)| self.send(cx, group, mode, call));
    }

    fn begin_round(
        &mut self,
        cx: &mut Context<'_>,
        coordinator: &mut Coordinator,
        number: u64,
        gathered: &mut BTreeMap<(GroupId, CallMode), JoinedCall>,
    ) {
        let Some(request) = self.requests.get_mut(&number) else { return };
        debug_assert_eq!(request.calls, 0, "a round must not overtake the one before it");
        if request.reply_to.is_cancelled() {
            // The request's earlier rounds may be done, so its result is unknown.
            cx.answers.push(request.reply_to.clone(), Answer::Unserved(Unknown::TimedOut.into()));
            self.requests.remove(&number);
            return;
        }
        let deadline = request.schedule.deadline();
        let fan_out = match &mut request.task {
            RequestWork::Commands(fan_out, _) => fan_out,
            RequestWork::Transaction => return,
            RequestWork::Job(job) => {
                if job.plan(cx) {
                    if let RequestWork::Job(job) =
                        mem::replace(&mut request.task, RequestWork::Transaction)
                    {
                        coordinator.take(
                            cx,
                            number,
                            TransactionPart::Job(job.into_job()),
                            deadline,
                        );
                    }
                    return;
                }
                return match job.call(cx, Purpose::Route(number), deadline) {
                    Ok(()) => {}
                    Err(Unsent::LevelIsUnknown) => self.round_ended(cx, number),
                    Err(Unsent::Refused(end)) => self.end_job(cx, number, *end),
                };
            }
        };
        if fan_out.settle(cx) {
            return self.finish(cx, number);
        }
        let len = match fan_out.plan(cx.hints) {
            Plan::Call(len) => len,
            Plan::Transaction(len) => {
                let parts = fan_out.next_transaction(len);
                let commands = parts.iter().map(|part| fan_out.for_transaction(part)).collect();
                let earlier = self.transactions.insert(number, parts);
                debug_assert!(earlier.is_none(), "a request has one transaction at a time");
                return coordinator.take(cx, number, TransactionPart::Commands(commands), deadline);
            }
        };
        // A flush drops the search indexes at the metadata group, which owns their definitions.
        // That group may have no slots, and be stopped before it is removed. Without indexes, a
        // flush does not need it.
        let keeper = cx.hints.metadata_group();
        let is_unheard = keeper != cx.hints.own() && cx.hints.heard(keeper).is_none();
        if (is_unheard || cx.hints.seems_down(cx.node.now(), keeper))
            && cx.node.store().catalog().is_empty()
            && cx.node.store().catalog().dictionaries().is_empty()
        {
            fan_out.skip_indexes();
        }
        let round = fan_out.next_round(cx.hints, len, Rng::new(cx.node.now().0 ^ number).bits());
        if round.is_empty() {
            return self.round_ended(cx, number);
        }
        request.calls = round.len();
        self.gather(cx, coordinator, number, round, gathered);
    }

    /// Adds the sub-requests of a request's round to the calls.
    fn gather(
        &mut self,
        cx: &mut Context<'_>,
        coordinator: &Coordinator,
        number: u64,
        round: Round,
        gathered: &mut BTreeMap<(GroupId, CallMode), JoinedCall>,
    ) {
        let RoutedRequest { schedule, is_alone, ref task, .. } = self.requests[&number];
        let &RequestWork::Commands(ref fan_out, form) = task else {
            unreachable!("a job has no rounds")
        };
        let merges = fan_out.merges.clone();
        let is_finishing = |part: &SubRequest| match part.slots() {
            Some(_) => coordinator.is_finishing_any(),
            None => part.any_key(|key| coordinator.is_finishing(key)),
        };
        for (group, parts) in round {
            let has_transactions = cx.hints.has_transactions(group) == Some(true);
            let is_own = group == cx.hints.own();
            let mode = match form {
                _ if parts.iter().any(|part| part.command.is_write) => CallMode::Write,
                _ if is_own && !merges.is_empty() && parts[0].slots().is_none() => CallMode::Write,
                RequestKind::Read { is_eventual: true } if is_own => CallMode::EventualRead,
                // A connection must see its own transaction, so it reads past locks only if no such
                // transaction is finishing.
                RequestKind::Read { is_eventual: true }
                    if has_transactions && !parts.iter().any(is_finishing) =>
                {
                    CallMode::ReadPastLocks
                }
                _ => CallMode::Read,
            };
            let is_scatter_read = mode != CallMode::Write && parts[0].slots().is_some();
            // A call has one response, so other clients' reads would wait for a slow one.
            let may_be_slow =
                mode != CallMode::Write && parts.iter().any(|it| it.command.is_long_read);
            let is_alone = is_alone || is_scatter_read || may_be_slow;
            let mut alone = JoinedCall::default();
            let call =
                if is_alone { &mut alone } else { gathered.entry((group, mode)).or_default() };
            if mode == CallMode::Write && has_transactions && !call.parts.is_empty() {
                call.commands.extend_from_slice(Boundary::ENCODED);
            }
            if is_own && mode == CallMode::Write {
                call.commands.extend_from_slice(&merges);
            }
            parts.iter().for_each(|part| call.commands.extend_from_slice(&part.for_log()));
            call.parts.push((number, parts));
            call.deadline = call.deadline.max(schedule.deadline());
            if is_alone || call.commands.len() >= CALL_BYTES {
                self.send(cx, group, mode, mem::take(call));
            }
        }
    }

    fn send(&mut self, cx: &mut Context<'_>, group: GroupId, mode: CallMode, call: JoinedCall) {
        let JoinedCall { commands, parts, deadline } = call;
        let Some((_, first)) = parts.first() else { return };
        let number = self.next_number();
        let commands = Bytes::from(commands);
        let may_stream = group != cx.hints.own() && cx.hints.rules(group).has_long_responses;
        let renderings = || -> Vec<Rendering> {
            let all = parts.iter().flat_map(|(_, parts)| parts);
            all.map(|part| part.command.rendering.clone()).collect()
        };
        let call = match (mode, first[0].slots()) {
            (CallMode::Write, _) if may_stream => {
                Call::RenderedWrite { id: cx.next_id(), commands, renderings: renderings() }
            }
            (_, None) if may_stream => {
                let is_past_locks = mode == CallMode::ReadPastLocks;
                Call::RenderedRead { commands, is_past_locks, renderings: renderings() }
            }
            (CallMode::Write, _) => Call::Write { id: cx.next_id(), commands },
            (CallMode::Read, Some(slots)) => {
                Call::Survey { slots: slots.clone(), command: commands }
            }
            (_, Some(slots)) => {
                Call::ScatterReadPastLocks { slots: slots.clone(), command: commands }
            }
            (CallMode::ReadPastLocks, None) => Call::ReadPastLocks(commands),
            (_, None) => Call::Read { commands, is_eventual: mode == CallMode::EventualRead },
        };
        cx.call(group, call, Purpose::Route(number), deadline);
        self.calls.insert(number, parts);
    }

    /// The working memory that a scatter read (such as KEYS) holds for the results of earlier
    /// groups. `None` for other calls.
    pub fn listed_bytes(&self, purpose: Purpose) -> Option<usize> {
        let Purpose::Route(number) = purpose else { return None };
        let (request, parts) = self.calls.get(&number)?.first()?;
        let RequestWork::Commands(fan_out, _) = &self.requests.get(request)?.task else {
            return None;
        };
        let is_scatter_read = parts[0].slots().is_some() && !parts[0].command.is_write;
        is_scatter_read.then(|| fan_out.listed_bytes())
    }

    /// Takes the result of a call, and distributes its outcomes to the requests.
    pub fn ended(&mut self, cx: &mut Context<'_>, number: u64, ended: CallResult) {
        let Some(requests) = self.calls.remove(&number) else {
            return self.own_call_ended(cx, number, ended);
        };
        let (mut outcomes, covered, unserved) = match ended {
            Ok(Body::Outcomes(outcomes)) => (outcomes.into_iter(), None, None),
            Ok(Body::Surveyed { slots, outcome }) => (vec![outcome].into_iter(), Some(slots), None),
            Ok(_) => (Vec::new().into_iter(), None, Some(Unknown::Forgotten.into())),
            Err(unserved) => (Vec::new().into_iter(), None, Some(unserved)),
        };
        // A group whose memory or disk is full refuses a whole call, but the call's reads and
        // deletions must be done.
        let is_refused_for_growth = unserved.is_some_and(Unserved::is_lack_of_space)
            && requests.iter().flat_map(|(_, parts)| parts).any(SubRequest::grows);
        for (number, parts) in requests {
            let Some(request) = self.requests.get_mut(&number) else { continue };
            let RequestWork::Commands(fan_out, _) = &mut request.task else { continue };
            // The outcomes of earlier requests have filled the response. That is progress for this
            // request too.
            if unserved.is_none() && outcomes.as_slice().is_empty() {
                request.schedule.extend_to(cx.deadline());
            }
            let mut has_progress = false;
            let mut has_stopped = false;
            for part in parts {
                // A read must not overtake an earlier command that is sent again.
                let outcome = outcomes.next().filter(|_| !has_stopped || part.command.is_write);
                match (unserved, &covered, outcome) {
                    _ if is_refused_for_growth && !part.grows() => {
                        request.is_alone = true;
                        fan_out.take(part, None);
                    }
                    (Some(unserved), ..) => has_progress |= fan_out.fail(&part, unserved),
                    (_, Some(slots), Some(outcome)) => {
                        let memory = cx.node.store().working_memory();
                        let is_local = part.was_sent_to(cx.hints.own());
                        has_progress |= fan_out.take_share(part, slots, outcome, is_local, memory);
                    }
                    (.., outcome) => {
                        let is_done = fan_out.take(part, outcome);
                        has_progress |= is_done;
                        has_stopped |= !is_done;
                    }
                }
            }
            if has_progress {
                request.schedule = RetrySchedule::until(cx.deadline());
            }
            request.calls -= 1;
            if request.calls == 0 {
                self.round_ended(cx, number);
            }
        }
    }

    /// Takes the end of a request's transaction.
    fn transaction_ended(&mut self, cx: &mut Context<'_>, number: u64, end: PartResult) {
        let outcomes = match end {
            PartResult::Job(JobEnd::Elsewhere(job)) => {
                let Some(request) = self.requests.get_mut(&number) else { return };
                request.task = RequestWork::Job(JobForwarding::new(job));
                return self.round_ended(cx, number);
            }
            PartResult::Job(end) => return self.end_job(cx, number, end),
            PartResult::Outcomes(outcomes) => outcomes,
        };
        let parts = self.transactions.remove(&number).unwrap_or_default();
        if let Some(request) = self.requests.get_mut(&number)
            && let RequestWork::Commands(fan_out, _) = &mut request.task
        {
            // Only progress renews the deadline. Otherwise each later command of the pipeline would
            // wait out its own time-out.
            if fan_out.take_transaction(cx.hints, parts, outcomes) {
                request.schedule = RetrySchedule::until(cx.deadline());
            }
            self.round_ended(cx, number);
        }
    }

    /// Takes the result of a job's call, which has the number of its request.
    fn own_call_ended(&mut self, cx: &mut Context<'_>, number: u64, ended: CallResult) {
        let Some(request) = self.requests.get_mut(&number) else { return };
        let RequestWork::Job(job) = &mut request.task else { return };
        match job.ended(cx, ended) {
            Some(mut end) => {
                if let Some((client, versions)) = job.take_versions() {
                    self.cached_keys.watch(cx, client, versions, &mut end);
                }
                self.end_job(cx, number, end);
            }
            None => self.round_ended(cx, number),
        }
    }

    /// Answers a request whose round has ended, or schedules its next round.
    fn round_ended(&mut self, cx: &mut Context<'_>, number: u64) {
        let Some(request) = self.requests.get_mut(&number) else { return };
        let now = cx.node.now();
        let next_at = match &mut request.task {
            RequestWork::Commands(fan_out, form) => {
                let has_enough = matches!(form, RequestKind::Read { .. })
                    && (fan_out.weight >= READ_BYTES || fan_out.has_remote_reply);
                if fan_out.settle(cx) || has_enough && fan_out.has_first() {
                    return self.finish(cx, number);
                }
                let reason = fan_out.note_stop();
                let mut schedule = &mut request.schedule;
                if reason == StopReason::NoMemory {
                    // The calls of the last attempt need their time too.
                    schedule.extend_to(cx.deadline() + cx.settings.request_timeout);
                    let first = RetrySchedule::until(cx.deadline());
                    schedule = request.listing_schedule.get_or_insert(first);
                }
                let deadline = schedule.deadline();
                if let Some(shortage) = fan_out.shortage.take().filter(|_| now < deadline) {
                    self.short_of_memory.push(((deadline, number), cx.queue_for_memory(shortage)));
                    self.agenda.insert((deadline, number));
                    return;
                }
                match schedule.next_attempt(now, reason) {
                    Ok(at) => at,
                    Err(error) => {
                        fan_out.fail_pending(error);
                        // The messages after the failed commands are due now.
                        fan_out.settle(cx);
                        return self.finish(cx, number);
                    }
                }
            }
            // A job is retried only to find its owner. Waiting for locks is the coordinator's task.
            RequestWork::Job(job) => {
                match request.schedule.next_attempt(now, StopReason::Elsewhere) {
                    Ok(at) => at,
                    Err(error) => {
                        let end = job.overdue(error);
                        return self.end_job(cx, number, end);
                    }
                }
            }
            RequestWork::Transaction => return,
        };
        self.agenda.insert((next_at, number));
    }

    fn end_job(&mut self, cx: &mut Context<'_>, number: u64, end: JobEnd) {
        if let Some(RoutedRequest { reply_to, cache_changes, .. }) = self.requests.remove(&number) {
            self.scripts.spread(cx, cache_changes, end, reply_to);
        }
    }

    fn finish(&mut self, cx: &mut Context<'_>, number: u64) {
        if let Some(RoutedRequest {
            reply_to, task: RequestWork::Commands(fan_out, form), ..
        }) = self.requests.remove(&number)
        {
            let answer = match form {
                // Return the outcomes one by one: a failure of the first commands must not stand
                // for the pending ones.
                RequestKind::Write(entry) if fan_out.has_pending() => {
                    Answer::Outcomes(fan_out.into_outcomes(), entry)
                }
                _ => answer_of(fan_out.into_outcomes(), form),
            };
            cx.answers.push(reply_to, answer);
        }
    }

    /// True if the client of this request has cancelled it.
    pub fn is_cancelled(&self, number: u64) -> bool {
        self.requests.get(&number).is_some_and(|request| request.reply_to.is_cancelled())
    }

    /// The time at which [`Router::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        self.agenda.first().map(|(at, _)| *at).into_iter().chain(self.cached_keys.next_at()).min()
    }

    /// True if no request is under way.
    pub fn is_idle(&self) -> bool {
        self.requests.is_empty() && self.scripts.is_idle()
    }

    /// Answers all requests, because the node ends.
    pub fn refuse_all(&mut self, answers: &mut Answers) {
        self.scripts.refuse_all(answers);
        for RoutedRequest { reply_to, task, .. } in mem::take(self).requests.into_values() {
            let unserved = match task {
                RequestWork::Commands(_, RequestKind::Read { .. }) => Rejected::Stopping.into(),
                _ => Unknown::Stopped.into(),
            };
            answers.push(reply_to, Answer::Unserved(unserved));
        }
    }
}

/// Turns eventual writes into strong ones, ordered after this node's earlier writes to their keys.
fn as_strong_writes(cx: &Context<'_>, writes: &[Write]) -> Result<(FanOut, Reserved), Rejected> {
    let mut commands = Vec::new();
    for write in writes {
        let key = write.key();
        let expiry = write.deadline().map_or(Expiry::Never, Expiry::At);
        match write.value() {
            Some(value) => Command::Set(Set { key, value, when: When::Always, get: false, expiry }),
            None => Command::Del(Del { keys: vec![key], by: None }),
        }
        .encode(&mut commands);
    }
    let merges = cx.node.store().overlays().undrained(&commands);
    let (commands, reserved) = cx.encode_merges(merges, &commands)?;
    Ok((FanOut::of_commands(RoutedCommand::decode_all(&commands), CommandOrder::ByKey), reserved))
}

/// The answer of a request with these outcomes.
fn answer_of(outcomes: Vec<Outcome>, form: RequestKind) -> Answer {
    let unserved = |outcome: &Outcome| match outcome {
        Outcome::Failed(Failure::Unserved(unserved)) => Some(*unserved),
        _ => None,
    };
    let first: Option<Unserved> = outcomes.iter().find_map(unserved);
    match (first, form) {
        (Some(first), _) if outcomes.iter().all(|outcome| unserved(outcome) == Some(first)) => {
            Answer::Unserved(first)
        }
        (Some(_), RequestKind::Stamp) => Answer::Unserved(Unknown::Partly.into()),
        (None, RequestKind::Stamp) => {
            let existed = outcomes.iter().map(|it| Some(*it == Outcome::Integer(1))).collect();
            Answer::Stamped { existed, by: None }
        }
        (_, RequestKind::Write(entry)) => Answer::Outcomes(outcomes, entry),
        (_, RequestKind::Read { .. }) => Answer::Outcomes(outcomes, 0),
    }
}
