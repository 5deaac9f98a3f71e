//! The Raft [`Replica`] is a pure state machine: it knows no clients, and does no I/O. The *shell*
//! wraps it. The shell steps the replica, remembers which client waits for each request, and passes
//! the [`Effects`] of a step to the [`Outside`] (disk, network, apply thread) in a safe order.
//!
//! A node keeps its shell behind one lock (`node/state/core.rs`); the simulator keeps a shell for
//! each of its nodes. Each use of the shell is a *turn*, with three parts:
//!
//! 1. under the lock: [`Shell::begin_turn`], then [`Shell::step`], [`Shell::ask`] and the like;
//! 2. still under the lock: [`Shell::route`]. So two turns can never reorder work for the log, for
//!    a peer or for the store;
//! 3. after the lock: [`AfterStep::complete`], for work that may be reordered or may take long.
//!
//! **Stamped writes.** An *eventual* write is acknowledged before it is in the log. It is *stamped*
//! with a version, and kept in the store's *overlay* until it is *drained* into the log. It must be
//! in the overlay before its client gets the answer, or the client would not read its own write. So
//! only [`AfterStep::complete`] hands out an [`Answer::Stamped`], after it has written the overlay.
//!
//! **Other routes.** A request for keys of another Raft group goes to the `Forwarder`. A follower
//! may *delegate* a script call to the leader, whose shell passes it to the `Delegate`. A script
//! may *claim* keys at the leader, so that other writes to them wait.

pub mod cancellation;
pub mod classifier;
pub mod held_work;
pub mod outside;
pub mod parked_reads;
pub mod request_tickets;
pub mod snapshot_target;

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::groups::SlotRange;
use nodesync_base::types::{
    Index, NodeId, Outcome, Rejected, RequestId, SnapshotMeta, Stamp, Unknown, Version, Write,
    Writes,
};
use nodesync_raft::replica::{
    Alarm, Apply, DelegatedResult, Effects, Event, Input, MemoryPressure, Pull, ReadId, Replica,
    Unusable,
};
use nodesync_store::slot::slot_number;
use nodesync_store::{Snapshot, Store};

use crate::completion::{Answer, Answers, ReplyTo};
use crate::forwarding::forwarded::{ForwardedRequest, Forwarder};
use crate::lease::LeaseRenewal;
use crate::shell::outside::{ApplyWork, Delegate, Outside};

/// The time between two checks for cancelled writes. Each check costs system calls. A check matters
/// only after the node has paused for much longer, so that an operator has turned to another node.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// A client's request to the replicated state.
#[derive(Debug)]
pub enum Request {
    /// Execute these encoded commands in order: [`Answer::Outcomes`]. A leader's own
    /// [claim](nodesync_raft::replica::claims) gets [`Answer::MayRead`] instead, which holds only
    /// for the claimed keys.
    Write(Bytes),
    /// Give versions to eventual writes, here or on another node: [`Answer::Stamped`].
    Stamp(Vec<Write>),
    /// Grant a linearizable read of this node's store: [`Answer::MayRead`].
    Read,
    /// Grant a linearizable read after an entry that carries the present time, unless the log
    /// cannot advance. A read needs this when it meets a key that has expired by the clock, but not
    /// yet by the log's time.
    ReadAfterTick,
    /// Forward this request to the Raft groups that serve it.
    Forwarded(ForwardedRequest),
}

/// The handle of a request, to cancel it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestHandle {
    /// A [`Request::Write`].
    Write(RequestId),
    /// A [`Request::Stamp`].
    Stamp(RequestId),
    /// A [`Request::Read`], a [`Request::ReadAfterTick`], or the wait for a delegated round.
    Read(ReadId),
    /// A [`Request::Forwarded`], which has a time-out of its own.
    Forwarded,
}

/// The replica with the requests that wait for it.
#[derive(Debug)]
pub struct Shell {
    replica: Replica,
    effects: Effects,
    store: Arc<Store>,
    /// The clients whose requests wait. Ordered, so that a simulated run can be repeated.
    waiting: BTreeMap<RequestHandle, ReplyTo>,
    /// The waiting writes that their clients can cancel.
    cancellable: Vec<RequestHandle>,
    cancel_check_at: Now,
    /// The answers to cancelled writes, until the end of the next turn.
    cancelled: Vec<(ReplyTo, Answer)>,
    /// Passes requests to the router between groups, if the node has one.
    forwarder: Option<Arc<dyn Forwarder>>,
    /// Passes delegated script calls to the node's scripts. Without it, they return after their
    /// time-out.
    delegate: Option<Arc<dyn Delegate>>,
    /// A snapshot that has just arrived, kept for the `Apply::Restore` that the same step may
    /// decide.
    arrived: Option<Box<Snapshot>>,
    lease: LeaseRenewal,
    /// The deadlines of the election and drain alarms (timers), as the threads that watch them know
    /// them.
    election_at: Now,
    drain_at: Now,
    /// True during a turn. If it is still true when a turn begins, the last turn has panicked.
    in_turn: bool,
    /// True once an invariant is broken: no more effects leave the shell.
    has_failed: bool,
    /// The number of refusals for requests without a client. The replica forgets a cancelled
    /// request, so this stays zero until the node ends.
    unclaimed_refusals: u64,
}

/// Stamped eventual writes that must be put into the store's overlay.
#[derive(Debug)]
pub struct StampedWrites {
    /// The writes, stamped.
    pub writes: Writes,
    /// The node that stamped them.
    pub by: Option<NodeId>,
    /// The client that waits for the writes. `None` if a peer has sent them, or if the client has
    /// left.
    pub reply_to: Option<ReplyTo>,
}

/// The part of a turn that needs no lock: overlay writes, wake-ups, log lines.
#[derive(Debug, Default)]
#[must_use = "it holds clients' answers"]
pub struct AfterStep {
    /// Writes for the overlay.
    pub taken: Vec<StampedWrites>,
    /// Answers that are ready.
    pub answers: Answers,
    /// Events for the node's log file.
    pub events: Vec<Event>,
    /// Set if the node must stop.
    pub failure: Option<FatalError>,
}

/// The reason why a node must stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FatalError {
    /// An invariant of the replica is broken.
    Broken(String),
    /// The data directory must not be used as it is.
    Unusable(Unusable),
}

impl AfterStep {
    /// True if nothing is left to do.
    pub fn is_empty(&self) -> bool {
        self.taken.is_empty()
            && self.answers.is_empty()
            && self.events.is_empty()
            && self.failure.is_none()
    }

    /// Writes stamped writes into the overlay, calls `written` with them, then delivers all
    /// answers.
    pub fn complete(mut self, store: &Store, written: impl Fn(&[Write])) {
        for StampedWrites { writes, by, reply_to } in self.taken {
            let existed = store.overlays().put(&writes);
            written(&writes);
            if let Some(reply_to) = reply_to {
                self.answers.push(reply_to, Answer::Stamped { existed, by });
            }
        }
        self.answers.deliver();
    }
}

impl Shell {
    /// Wraps a replica that has not been stepped yet.
    pub fn new(mut replica: Replica, store: Arc<Store>) -> Shell {
        replica.withhold_entries(store.damage.promises().last_index());
        Shell {
            replica,
            effects: Effects::default(),
            store,
            waiting: BTreeMap::new(),
            cancellable: Vec::new(),
            cancel_check_at: Now(0),
            cancelled: Vec::new(),
            forwarder: None,
            delegate: None,
            arrived: None,
            lease: LeaseRenewal::default(),
            election_at: Now(u64::MAX),
            drain_at: Now(u64::MAX),
            in_turn: false,
            has_failed: false,
            unclaimed_refusals: 0,
        }
    }

    /// Gives the requests that this group does not serve to `forwarder`.
    pub fn set_forwarder(&mut self, forwarder: Arc<dyn Forwarder>) {
        self.forwarder = Some(forwarder);
    }

    /// Gives the calls that followers delegate to `delegate`.
    pub fn set_delegate(&mut self, delegate: Arc<dyn Delegate>) {
        self.delegate = Some(delegate);
    }

    fn forward(&self, request: ForwardedRequest, reply_to: ReplyTo) {
        self.forwarder.as_ref().expect("a node among groups has one").forward(request, reply_to);
    }

    /// True once this node holds no eventual write and no lock for these slots, and will take none,
    /// even after a restart. The entry `freeze` has frozen the slots for a move. Until then, call
    /// again.
    pub fn drain(&mut self, now: Now, freeze: Index, slots: SlotRange) -> bool {
        // `ask` runs under the same lock, and stamps nothing for these slots once `freeze` is
        // applied.
        if self.store.applied() < freeze {
            return false;
        }
        self.step(now, Input::PersistCommit(freeze));
        // A transaction that holds a lock will still write to its keys when it ends.
        !self.store.groups.locks.read().any_in(slots)
            && self.replica.has_drained(freeze, |key| slots.contains(slot_number(key)))
    }

    /// Begins a turn, which [`Shell::route`] ends. If the previous turn has not ended, a step has
    /// panicked. The shell then fails, because the state of the replica and its effects may be
    /// incomplete.
    pub fn begin_turn(&mut self) {
        if mem::replace(&mut self.in_turn, true) && !self.has_failed {
            self.effects = Effects::default();
            self.effects.fatal = Some("a turn has not ended".into());
        }
    }

    /// The replica, for reading.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// True from this node's demotion to a standby until its store has applied a promotion. A
    /// standby takes no eventual writes.
    #[inline]
    pub fn is_standby(&self) -> bool {
        let from = self.replica.stamps_from();
        from > 0 && self.store.applied() < from
    }

    /// The input of the evictor. `None` unless this node leads and may evict now.
    pub fn memory_pressure(&mut self) -> Option<MemoryPressure> {
        self.replica.memory_pressure()
    }

    /// Steps the replica.
    pub fn step(&mut self, now: Now, input: Input) {
        self.drop_cancelled(now);
        if matches!(input, Input::Alarm(Alarm::Heartbeat)) {
            self.lease.renew(now, self.replica.commit_bound(now), &self.store);
        }
        self.replica.step(now, input, &mut self.effects);
    }

    /// Removes from the replica the writes that their clients have cancelled. The replica would
    /// resend them to each new leader, so call this before anything that may send.
    #[inline]
    fn drop_cancelled(&mut self, now: Now) {
        if !self.cancellable.is_empty() && now >= self.cancel_check_at {
            self.check_cancellable(now);
        }
    }

    #[cold]
    fn check_cancellable(&mut self, now: Now) {
        self.cancel_check_at = now + CANCEL_CHECK_INTERVAL;
        for handle in mem::take(&mut self.cancellable) {
            let Some(reply_to) = self.waiting.get(&handle).cloned() else { continue };
            if reply_to.is_cancelled() {
                let answer = self.cancel(now, handle);
                self.cancelled.extend(answer.map(|answer| (reply_to, answer)));
            } else {
                self.cancellable.push(handle);
            }
        }
    }

    /// Passes a client's request to the replica. The answer comes by an [`AfterStep`] of this turn
    /// or of a later one.
    pub fn ask(&mut self, now: Now, request: Request, reply_to: ReplyTo) -> RequestHandle {
        let (handle, input) = match request {
            Request::Write(_) if reply_to.is_cancelled() => {
                self.cancelled.push((reply_to, Answer::Unserved(Rejected::Busy.into())));
                return RequestHandle::Write(self.replica.next_request());
            }
            Request::Write(commands) => {
                let id = self.replica.next_request();
                (RequestHandle::Write(id), Input::Propose { id, commands })
            }
            Request::Forwarded(request) => {
                self.forward(request, reply_to);
                return RequestHandle::Forwarded;
            }
            Request::Stamp(writes) if !self.store.groups.serves_writes(&writes) => {
                return self.ask(
                    now,
                    Request::Forwarded(ForwardedRequest::Stamp(writes)),
                    reply_to,
                );
            }
            // The connection chose this route just before the node's demotion.
            Request::Stamp(_) if self.is_standby() => {
                let id = self.replica.next_stamp(self.store.latest());
                self.waiting.insert(RequestHandle::Stamp(id), reply_to);
                self.effects.refuse_stamps.push((id, Rejected::Busy.into()));
                return RequestHandle::Stamp(id);
            }
            Request::Stamp(writes) => {
                let id = self.replica.next_stamp(self.store.latest());
                (RequestHandle::Stamp(id), Input::Stamp { id, writes })
            }
            Request::ReadAfterTick => {
                let id = self.replica.next_read();
                (RequestHandle::Read(id), Input::ReadAfterTick(id))
            }
            Request::Read => {
                let id = self.replica.next_read();
                (RequestHandle::Read(id), Input::Read(id))
            }
        };
        let is_cancellable =
            matches!(handle, RequestHandle::Write(_)) && reply_to.inbox.cancel_token().is_some();
        let outlasts_outages = reply_to.inbox.outlasts_outages();
        self.waiting.insert(handle, reply_to);
        self.step(now, input);
        // Only after the step does the replica know the write, and so can cancel or keep it.
        self.cancellable.extend(is_cancellable.then_some(handle));
        if outlasts_outages && let RequestHandle::Write(id) = handle {
            self.replica.keep_through_outages(id);
        }
        handle
    }

    /// Appends `commands` in place of the script call `id`, which a follower has delegated to this
    /// leader. After [`Answer::MayRead`], the store shows whether the commands are done.
    pub fn finish_delegated(
        &mut self,
        now: Now,
        id: RequestId,
        commands: Bytes,
        reply_to: ReplyTo,
    ) -> RequestHandle {
        let read = self.replica.next_read();
        self.waiting.insert(RequestHandle::Read(read), reply_to);
        self.step(now, Input::FinishDelegated(Box::new(DelegatedResult { id, commands, read })));
        RequestHandle::Read(read)
    }

    /// Cancels a request. Returns its answer, which says whether the request may still take effect.
    /// `None` if another answer is already on its way.
    pub fn cancel(&mut self, now: Now, handle: RequestHandle) -> Option<Answer> {
        let waited = self.waiting.remove(&handle).is_some();
        let unserved = match handle {
            RequestHandle::Write(_) | RequestHandle::Stamp(_) if !waited => return None,
            RequestHandle::Forwarded => return None,
            RequestHandle::Write(id) => self.replica.cancel(id).outcome(self.replica.leader()),
            RequestHandle::Stamp(id) => {
                self.replica.cancel_stamp(id).outcome(self.replica.stamper())
            }
            RequestHandle::Read(id) => {
                if waited {
                    self.step(now, Input::CancelRead(id));
                }
                // Refuse the read even if it was granted already, or waits for its index. A read
                // that is not executed has no effect, and its inbox drops a late answer by the
                // ticket.
                Rejected::NoLeader.into()
            }
        };
        Some(Answer::Unserved(unserved))
    }

    /// Reports that the store has applied requests of this node's clients.
    pub fn applied(
        &mut self,
        requests: impl IntoIterator<Item = (RequestId, Answer)>,
        answers: &mut Answers,
    ) {
        // A failed shell has cancelled all requests, so its table is empty here.
        let has_groups = self.store.has_groups();
        let is_elsewhere = |outcome: &Outcome| matches!(outcome, Outcome::Elsewhere(_));
        for (id, answer) in requests {
            let Some(reply_to) = self.waiting.remove(&RequestHandle::Write(id)) else { continue };
            match answer {
                Answer::Outcomes(all, entry)
                    if has_groups
                        && !reply_to.inbox.is_shared()
                        && all.iter().any(is_elsewhere) =>
                {
                    self.forward(ForwardedRequest::Rest(all, entry), reply_to);
                }
                answer => answers.push(reply_to, answer),
            }
        }
    }

    /// Reports that a leader's snapshot has replaced the store. `latest` is the snapshot's highest
    /// version and time. A snapshot holds no outcomes, so each request that it covers is answered
    /// with its `lost_result`.
    pub fn restored(
        &mut self,
        latest: Stamp,
        lost_result: impl Fn(RequestId) -> Option<Unknown>,
        answers: &mut Answers,
    ) {
        self.replica.restored(latest);
        self.waiting.retain(|handle, reply_to| {
            let RequestHandle::Write(id) = *handle else { return true };
            let Some(unknown) = lost_result(id) else { return true };
            self.replica.cancel(id);
            answers.push(reply_to.clone(), Answer::Unserved(unknown.into()));
            false
        });
    }

    /// Reports that a peer's snapshot is verified and durable on this node.
    pub fn snapshot_arrived(&mut self, now: Now, from: NodeId, snapshot: Box<Snapshot>) {
        let (meta, founding, members) =
            (snapshot.meta(), snapshot.founding(), snapshot.members().cloned());
        self.arrived = Some(snapshot);
        self.step(now, Input::SnapshotArrived { from, meta, founding, members });
    }

    /// Answers every waiting request as `Unserved`, because the node stops. Other nodes may still
    /// commit a write, so its result is unknown. A read is certainly not done.
    pub fn cancel_all(&mut self, answers: &mut Answers) {
        for (handle, reply_to) in mem::take(&mut self.waiting) {
            let unserved = match handle {
                RequestHandle::Read(_) => Rejected::Stopping.into(),
                _ => Unknown::Stopped.into(),
            };
            answers.push(reply_to, Answer::Unserved(unserved));
        }
    }

    /// The next message or snapshot for `peer`, from [`Replica::pull`].
    pub fn pull(&mut self, now: Now, peer: NodeId, bytes_max: usize) -> Option<Pull> {
        // After a failure, no message may leave the node this way either.
        if self.has_failed || self.in_turn {
            return None;
        }
        self.in_turn = true;
        self.drop_cancelled(now);
        let pulled = self.replica.pull(now, peer, bytes_max);
        self.in_turn = false;
        pulled
    }

    /// Checks whether `len` bytes of undrained writes, up to the version `newest`, may enter the
    /// log together with a command that depends on them.
    ///
    /// # Errors
    /// The version is too far ahead of this node's clock, or the writes do not fit.
    pub fn admit_merges(&self, now: Now, newest: Version, len: usize) -> Result<(), Rejected> {
        // A version from a wrong clock would win for ever.
        self.replica.trust(now, newest)?;
        self.store.memory.admit_merges(len)
    }

    /// Returns the deadline of the alarm. The caller becomes the alarm's *watcher*, and
    /// [`Outside::poke`] wakes it if the deadline becomes earlier.
    pub fn watch(&mut self, alarm: Alarm) -> Now {
        let at = self.replica.deadline(alarm);
        match alarm {
            Alarm::Heartbeat => {}
            Alarm::Election => self.election_at = at,
            Alarm::Drain => self.drain_at = at,
        }
        at
    }

    /// The requests that wait for an answer.
    pub fn waiting(&self) -> impl ExactSizeIterator<Item = &RequestHandle> {
        self.waiting.keys()
    }

    /// The number of refusals for requests without a client. The simulator checks that it is zero.
    pub fn unclaimed_refusals(&self) -> u64 {
        self.unclaimed_refusals
    }

    /// True if a client waits for this request.
    pub fn waits_for(&self, handle: RequestHandle) -> bool {
        self.waiting.contains_key(&handle)
    }

    /// True if this node has no unfinished work.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.replica.is_idle()
    }

    /// The snapshot that the log relies on, once all decisions so far are durable. `None` if some
    /// decisions may never reach the disk, where the log may then rely on an older snapshot.
    pub fn snapshot(&self) -> Option<SnapshotMeta> {
        let reaches_log = !self.has_failed && !self.in_turn;
        reaches_log.then(|| self.replica.snapshot())
    }

    /// Ends a turn: carries out its effects in the order that [`Effects`] needs.
    pub fn route(&mut self, outside: &mut impl Outside, after: &mut AfterStep) {
        while let Some((reply_to, answer)) = self.cancelled.pop() {
            after.answers.push(reply_to, answer);
        }
        if let Some(failure) = self.failure() {
            self.has_failed = true;
            after.failure.get_or_insert(failure);
        }
        if self.has_failed {
            // Decisions of a broken replica must reach neither the disk nor a peer. The node stops
            // at once and answers no client.
            after.events.append(&mut self.effects.events);
            self.effects = Effects::default();
            self.cancel_all(&mut after.answers);
            self.in_turn = false;
            return;
        }
        let effects = &mut self.effects;
        // Persist first: a message in `send` may depend on a record. A leader's own append counts
        // only once the disk has reported this job.
        if effects.job != 0 {
            let records = mem::take(&mut effects.persist);
            let messages = mem::take(&mut effects.after_persist);
            outside.persist(records, messages, mem::take(&mut effects.job));
        }
        // Most turns have one kind of effect, and draining an empty list is not free.
        if !effects.send.is_empty() {
            effects.send.drain(..).for_each(|envelope| outside.post(envelope));
        }
        if !effects.pull.is_empty() {
            effects.pull.sort_unstable();
            effects.pull.dedup();
            effects.pull.drain(..).for_each(|peer| outside.pull(peer));
        }
        if !effects.apply.is_empty() {
            self.route_to_store(outside);
        }
        // Without a Restore the replica had no use for the snapshot: its log is already beyond it.
        self.arrived = None;
        self.route_answers(outside, after);
        self.route_alarms(outside);
        if !self.effects.events.is_empty() {
            after.events.append(&mut self.effects.events);
        }
        self.in_turn = false;
    }

    /// Passes committed entries and snapshots to the apply thread.
    fn route_to_store(&mut self, outside: &mut impl Outside) {
        for work in self.effects.apply.drain(..) {
            let work = match work {
                Apply::Entries(entries) => ApplyWork::Entries(entries),
                Apply::Stored(entries) => ApplyWork::Stored(entries),
                Apply::Snapshot(meta) => ApplyWork::Snapshot(meta),
                Apply::RefuseReads(reason) => ApplyWork::RefuseReads(reason),
                Apply::Report => ApplyWork::Report,
                Apply::Restore(_) => match self.arrived.take() {
                    Some(snapshot) => ApplyWork::Restore(snapshot),
                    None => continue, // `failure` has checked that there is one.
                },
            };
            outside.apply(work);
        }
    }

    /// The reason why the effects of this turn must not leave the shell, if there is one.
    fn failure(&mut self) -> Option<FatalError> {
        if let Some(broken) = self.effects.fatal.take() {
            return Some(FatalError::Broken(broken));
        }
        if let Some(unusable) = self.effects.unusable.take() {
            return Some(FatalError::Unusable(unusable));
        }
        // A Restore needs its snapshot. Without it, later entries would be applied to a state that
        // lacks earlier ones.
        let arrived = self.arrived.as_ref().map(|snapshot| snapshot.meta());
        self.effects.apply.iter().find_map(|work| match work {
            Apply::Restore(meta) if arrived != Some(*meta) => {
                Some(FatalError::Broken(format!("{meta:?} is to be restored from {arrived:?}")))
            }
            _ => None,
        })
    }

    /// Matches the answers in the effects with the clients that wait.
    fn route_answers(&mut self, outside: &mut impl Outside, after: &mut AfterStep) {
        if !self.effects.reads.is_empty() {
            self.route_reads(outside, after);
        }
        if !self.effects.stamped.is_empty() || !self.effects.spread.is_empty() {
            self.route_stamped(after);
        }
        let Effects { refuse, refuse_stamps, refuse_reads, .. } = &self.effects;
        if !refuse.is_empty() || !refuse_stamps.is_empty() || !refuse_reads.is_empty() {
            self.route_refusals(after);
        }
        if !self.effects.claimed.is_empty() || !self.effects.delegated.is_empty() {
            self.route_to_scripts(outside, after);
        }
    }

    fn route_reads(&mut self, outside: &mut impl Outside, after: &mut AfterStep) {
        let Shell { effects, store, waiting, .. } = self;
        for (id, index) in effects.reads.drain(..) {
            let Some(reply_to) = waiting.remove(&RequestHandle::Read(id)) else { continue };
            // ReadIndex (thesis §6.4): the read may go ahead once the store has reached the index.
            if store.applied() >= index {
                after.answers.push(reply_to, Answer::MayRead);
            } else {
                outside.apply(ApplyWork::Read(index, reply_to));
            }
        }
    }

    fn route_stamped(&mut self, after: &mut AfterStep) {
        let Shell { replica, effects, waiting, .. } = self;
        for (id, writes) in effects.stamped.drain(..) {
            let by = writes.first().and_then(|write| replica.origin(write.version()));
            // Even if the client has left: the writes are stamped, so the overlay must have them.
            let reply_to = waiting.remove(&RequestHandle::Stamp(id));
            after.taken.push(StampedWrites { writes, by, reply_to });
        }
        for writes in effects.spread.drain(..) {
            after.taken.push(StampedWrites { writes, by: None, reply_to: None });
        }
    }

    #[cold]
    fn route_refusals(&mut self, after: &mut AfterStep) {
        let Shell { effects, waiting, unclaimed_refusals, .. } = self;
        let writes = effects.refuse.drain(..).map(|(id, why)| (RequestHandle::Write(id), why));
        let stamps =
            effects.refuse_stamps.drain(..).map(|(id, why)| (RequestHandle::Stamp(id), why));
        let reads =
            effects.refuse_reads.drain(..).map(|(id, why)| (RequestHandle::Read(id), why.into()));
        for (handle, unserved) in writes.chain(stamps).chain(reads) {
            match waiting.remove(&handle) {
                Some(reply_to) => after.answers.push(reply_to, Answer::Unserved(unserved)),
                None => *unclaimed_refusals += 1,
            }
        }
    }

    /// Answers the granted claims of scripts, and passes on the calls that followers have
    /// delegated.
    #[cold]
    fn route_to_scripts(&mut self, outside: &mut dyn Outside, after: &mut AfterStep) {
        for claim in self.effects.claimed.drain(..) {
            let Some(reply_to) = self.waiting.remove(&RequestHandle::Write(claim.id)) else {
                continue;
            };
            let applied = self.store.applied();
            let index = self.replica.index_for_claim(&claim, applied);
            if index <= applied {
                after.answers.push(reply_to, Answer::MayRead);
            } else {
                // The write has left `waiting` and cannot be cancelled, so its answer must never be
                // dropped as overdue.
                let reply_to = ReplyTo { deadline: Now(u64::MAX), ..reply_to };
                outside.apply(ApplyWork::Read(index, reply_to));
            }
        }
        for (arrived, proposal) in self.effects.delegated.drain(..) {
            if let Some(delegate) = &self.delegate {
                delegate.accept(arrived, proposal);
            }
        }
    }

    /// Wakes the watchers whose deadlines have become earlier. The watcher of heartbeats needs no
    /// wake-up: it reads the deadline each time.
    fn route_alarms(&mut self, outside: &mut impl Outside) {
        if self.replica.deadline(Alarm::Election) < self.election_at {
            outside.poke(Alarm::Election);
        }
        let drain_at = self.replica.deadline(Alarm::Drain);
        if drain_at < self.drain_at {
            // Remember the deadline now, to poke only once: every eventual write of a burst brings
            // the same one.
            self.drain_at = drain_at;
            outside.poke(Alarm::Drain);
        }
    }
}

#[cfg(test)]
mod tests;
