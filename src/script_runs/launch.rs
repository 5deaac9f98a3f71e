//! Runs the waiting scripts of many clients as one batch, a *round*, and makes the request that
//! lets the round count: a proposal with its writes, or a ReadIndex if it has only read.
//!
//! Each *lane* (the jobs of one client) gets one turn, in which it runs *units* (a script, a plain
//! command or a MULTI) until the round is full. A unit that cannot finish is interrupted, and its
//! lane waits for the cause: a request in flight, a claim, memory or the disk.
//!
//! A *job* is the scripts of a pipeline with the commands between them, or a MULTI. A key is
//! *contended* if other writers keep changing it. A unit on such a key is *delegated* (the leader
//! runs it), or waits for a *claim* (the leader delays other writes). A *local* round only reads
//! this node's state, however old, and needs no request.

use std::collections::BTreeSet;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::ForeignId;
use nodesync_base::types::{
    Database, Key, KeyState, Predecessor, QueuePlace, RequestId, SharedQuotas,
};
use nodesync_protocol::{JobEnd, JobStep, ReadConsistency};
use nodesync_service::{RepairWait, Request, Ticket};
use nodesync_store::{ReadWriteSet, StagedWrites, Store};

use super::Scripts;
use super::claim::Claim;
use super::host::{BlockedKeys, Blocker, Interrupted, ScriptNode};
use super::lane::{Lane, LaneId, LaneWait};
use super::long_runs::RanUnit;
use super::placement::{Placement, PlacementEvent};
use super::requests::{
    InFlightRequest, LaunchedUnit, ReadOnlyRound, RequestPurpose, ScriptShell, TentativeResult,
    lanes_of,
};
use super::round::{Round, RunConditions, SLICE, declared_keys};

/// A round prefetches keys if at least this many lanes wait.
const PREFETCHED_LANES_MIN: usize = 8;

/// The most lanes for which a round prefetches keys.
const PREFETCHED_LANES_MAX: usize = 128;

/// The units that a round has run, and the idle lanes that it has turned down.
#[derive(Default)]
struct RoundBatch {
    ran: Vec<LaunchedUnit>,
    /// The rounds in flight that hold earlier units of the same lanes.
    follows: Vec<RequestId>,
    /// The ids of the round's jobs that other nodes have forwarded to this Raft group.
    forwarded: Vec<ForeignId>,
    /// True if one of the clients has seen a feature level (the version of formats that all members
    /// understand) at which later rounds may build on this one.
    has_pipelines: bool,
    /// True if the store may lack entries that one of the jobs must see.
    lacks_read_index: bool,
    /// True if the log's time may be too old for one of the jobs: a key may be *overdue*, expired
    /// by this node's clock but not yet by the log's. A *tick* entry advances that time.
    lacks_tick: bool,
    /// True if the round's only job wants no invalidations for its own changes (NOLOOP).
    is_no_loop: bool,
    /// The lanes that need a ReadIndex before they run.
    stale: Vec<LaneId>,
    /// The lanes that need a claim of the contended keys.
    claiming: Vec<LaneId>,
    /// The lanes whose next units go to the leader.
    delegating: Vec<LaneId>,
    /// The lanes that need the result of a write in flight.
    unsettled: Vec<LaneId>,
    /// `None` while no database has a quota.
    quotas: Option<SharedQuotas>,
}

impl RoundBatch {
    /// True if the round may fill the database of a lane's next script. The log refuses the writes
    /// of a round together, so a script near its quota gets a round of its own.
    #[inline]
    fn nears_quota<L>(&self, lane: &Lane<L>, round: &Round) -> bool {
        let Some(quotas) = &self.quotas else { return false };
        let (job, at) = lane.next();
        let database = job.steps.iter().skip(at).find_map(|step| match step {
            JobStep::Run(call) => Some(call.database),
            _ => None,
        });
        let headroom = database.and_then(|database| quotas.headroom_of(database));
        headroom.is_some_and(|headroom| round.bytes() as u64 >= headroom)
    }

    /// Adds the next unit of a lane, which has just run. It will travel in the request `ticket`.
    #[inline]
    fn add<L>(&mut self, lane: &mut Lane<L>, unit: LaunchedUnit, is_fresh: bool, ticket: Ticket) {
        let job = lane.next().0;
        self.has_pipelines |= job.caller.level.rules().has_pipelines;
        self.forwarded.extend(job.foreign_id());
        self.is_no_loop |= job.no_loop;
        self.lacks_read_index |= !is_fresh;
        self.lacks_tick |= !lane.has_ticked();
        lane.launch(ticket, unit.bytes);
        self.ran.push(unit);
    }
}

/// The turn of one lane in a round.
struct LaneTurn {
    lane: LaneId,
    /// The time after the lane's latest unit.
    now: Now,
    /// True while no other job waits for its reply.
    is_alone: bool,
    /// True if the client has writes in flight before this round.
    is_successor: bool,
    /// The keys that the lane's nearby scripts declare, once a plain write has needed them.
    declared: Option<BTreeSet<Key>>,
}

impl<L> Scripts<L> {
    /// Runs one round.
    pub(super) fn launch(
        &mut self,
        now: Now,
        node: &Rc<dyn ScriptNode>,
        shell: &mut dyn ScriptShell,
    ) {
        let contended = self.long_runs.unclaimed(self.contention.keys(now));
        let consistency =
            self.lanes.front().map_or(ReadConsistency::Strong, |lane| lane.next().0.consistency);
        let mut round = Round::new(node, consistency, self.busy(consistency, &contended));
        if consistency != ReadConsistency::Local {
            round.build_on(self.requests.staged());
        }
        round.reserve_like(self.latest_size);
        round.reuse_conn(self.spare_conn.take());
        let mut batch = RoundBatch::default();
        batch.ran.reserve(self.lanes.queued().len().min(PREFETCHED_LANES_MAX));
        self.prefetch(&**node);
        self.fill(node, &mut round, &mut batch);
        self.latest_size = round.size();
        self.spare_conn = round.take_conn();

        let begun = now;
        let now = node.now();
        if self.lanes.front().is_none() {
            self.requests.begin_delay(now, now.since(begun));
            // A follower's rounds on contended keys wait for the leader or for a claim already. The
            // leader gets its claims at once, and a job queue's blocking pops keep a key contended.
            if contended.is_empty() || node.is_leader() {
                self.linger.begin(now, now.since(begun), self.lanes.open_jobs);
            }
        }
        self.send_round(node, shell, round, batch, contended);
    }

    /// Makes a round of a unit whose long run has ended.
    pub(super) fn launch_long_unit(
        &mut self,
        node: &Rc<dyn ScriptNode>,
        shell: &mut dyn ScriptShell,
        RanUnit { unit, round, end, took }: RanUnit,
    ) {
        let (now, id) = (node.now(), unit.lane);
        let (mut round, mut batch) = (Round::attach(node, round), RoundBatch::default());
        let lane = &mut self.lanes[id];
        lane.return_next(unit.job);
        lane.took = took;
        match end {
            Ok(end) => {
                let outcome = round.await_segment();
                let launched = round.launched(id, outcome, TentativeResult::Staged(end));
                batch.add(lane, launched, unit.is_fresh, self.requests.next_ticket);
                let awaits = if lane.has_next() { lane.next_turn() } else { LaneWait::Job };
                self.lanes.set(id, awaits);
            }
            Err(Interrupted::Conflict) => {
                self.lose_round(now, &node.store(), id, &round, &mut batch);
            }
            Err(interrupted) => self.interrupt(&**node, now, id, interrupted, &mut batch),
        }
        self.send_round(node, shell, round, batch, Rc::default());
    }

    /// Makes the requests of a round that has run, and of the lanes that it has turned down.
    #[inline]
    fn send_round(
        &mut self,
        node: &Rc<dyn ScriptNode>,
        shell: &mut dyn ScriptShell,
        round: Round,
        mut batch: RoundBatch,
        contended: Rc<[Key]>,
    ) {
        let (now, first) = (node.now(), self.requests.all.len());
        let is_large = round.is_large();
        let is_full = round.is_out_of_time(now);
        let reserved = round.take_reserved();
        if !batch.ran.is_empty() {
            self.conclude(node, shell, round, &mut batch);
        }
        if let Some(request) = self.requests.all.get_mut(first) {
            request.is_exclusive |= is_large;
            request.is_full = is_full;
            request._reserved = reserved;
        }
        match self.requests.all.last_mut() {
            Some(latest) => latest.blocked_lanes.append(&mut batch.unsettled),
            None => self.lanes.resume(&batch.unsettled),
        }
        self.end_claim(now, shell);
        if !batch.delegating.is_empty() {
            self.delegate(now, &**node, shell, &batch.delegating);
        }
        if !batch.stale.is_empty() {
            self.requests.ask(now, shell, Request::Read, RequestPurpose::Wait).waiting =
                batch.stale;
        }
        if !batch.claiming.is_empty() {
            self.requests.claim(now, shell, Claim::shared(contended), batch.claiming);
        }
    }

    /// The keys that jobs with this read consistency have to wait for.
    pub(super) fn busy(
        &self,
        consistency: ReadConsistency,
        contended: &Rc<[Key]>,
    ) -> Vec<BlockedKeys> {
        if consistency == ReadConsistency::Local {
            return Vec::new();
        }
        let requests = &self.requests.all;
        let keys_of = |request: &InFlightRequest| {
            (Blocker::Request(request.ticket), Rc::clone(&request.keys))
        };
        let mut busy: Vec<BlockedKeys> =
            requests.iter().filter(|request| !request.keys.is_empty()).map(keys_of).collect();
        busy.extend(self.long_runs.claimed());
        if self.claim.is_none() && !contended.is_empty() {
            // A node has one claim at a time.
            let claim =
                requests.iter().find(|request| matches!(request.purpose, RequestPurpose::Claim));
            let blocker = claim.map_or(Blocker::Claim, |claim| Blocker::Request(claim.ticket));
            busy.push((blocker, Rc::clone(contended)));
        }
        busy
    }

    /// Prefetches the first key of each waiting script, so that the cache misses overlap.
    fn prefetch(&self, node: &dyn ScriptNode) {
        let lanes = self.lanes.queued().take(PREFETCHED_LANES_MAX);
        if lanes.len() < PREFETCHED_LANES_MIN {
            return;
        }
        let mut keys = Vec::with_capacity(lanes.len());
        for (job, at) in lanes.map(|lane| lane.next()) {
            // The stored name of a key in another database would need a copy.
            if let Some(JobStep::Run(call)) = job.steps.get(at)
                && call.database == Database::ZERO
            {
                keys.extend(call.keys().next());
            }
        }
        node.store().prefetcher().prefetch_keys(&keys);
    }

    /// Gives the lanes at the front of the queue their turns, for as long as the round takes them.
    fn fill(&mut self, node: &Rc<dyn ScriptNode>, round: &mut Round, batch: &mut RoundBatch) {
        let mut is_first = true;
        let is_drained = self.requests.all.is_empty();
        // The entry may get the time of the long claim, which is too early for a later job.
        let has_long_claim = self.claim.as_ref().is_some_and(Claim::is_long);
        let mut now = node.now();
        let store = node.store();
        let has_cold = store.has_cold();
        batch.quotas = store.has_quotas().then(|| Arc::clone(store.quotas()));
        while let Some(lane) = self.lanes.front() {
            let job = lane.next().0;
            let is_single = lane.is_single() || has_long_claim || batch.nears_quota(lane, round);
            // The log drops a later copy of a forwarded job only if another entry has done it.
            let is_copy = job.foreign_id().is_some_and(|id| batch.forwarded.contains(&id));
            let has_had_turn = lane.in_flight() == Some(self.requests.next_ticket);
            let must_wait = is_single
                || is_copy
                || has_had_turn
                || lane.needs_drain() && !is_drained
                || !round.takes(job, now);
            if !mem::take(&mut is_first) && must_wait {
                break;
            }
            if self.lanes.queue.is_contested() {
                self.long_runs.note_rival(now);
            }
            let id = self.lanes.take_front();
            if has_long_claim {
                // Other writers have waited for this run, so it happens however late the claim was
                // granted.
                let deadline = &mut self.lanes[id].attempts.deadline;
                *deadline = now.max(*deadline);
            }
            if self.ends_without_run(node, id, now)
                || self.contention.is_on(now) && self.awaits_report(id)
            {
                continue;
            }
            if self.contention.is_on(now)
                && self.placement(now, &**node, id, self.turn_of(id)) == Placement::Leader
            {
                self.await_delegation(id, batch);
                continue;
            }
            if has_cold {
                if self.awaits_values(&**node, id) {
                    continue;
                }
                round.await_disk(self.may_await_disk(now, id));
                round.await_repair(!self.lanes[id].attempts.is_repair_overdue);
            }
            let is_alone = is_drained && batch.ran.is_empty();
            let Some(is_successor) = self.order(id, round, batch) else { continue };
            let turn = LaneTurn { lane: id, now, is_alone, is_successor, declared: None };
            now = self.serve(node, round, batch, turn);
            if is_single {
                break;
            }
        }
    }

    /// Gives a lane its turn, and lets the lane wait for its next one. Returns the time afterwards.
    #[inline]
    fn serve(
        &mut self,
        node: &Rc<dyn ScriptNode>,
        round: &mut Round,
        batch: &mut RoundBatch,
        mut turn: LaneTurn,
    ) -> Now {
        let (id, begun) = (turn.lane, turn.now);
        let user = self.lanes[id].user;
        let users_turn = self.long_runs.begin_turn(begun, user);
        if users_turn.is_shared && self.lanes[id].has_slow_script(SLICE) {
            if turn.is_successor {
                // A long run sees only the store, so the client's earlier writes must be there.
                self.lanes.set(id, LaneWait::Answers);
            } else {
                self.begin_long_unit(begun, id);
            }
            return begun;
        }
        round.set_turn(Some(users_turn));
        self.predict(id, &**node, round);
        let result = self.take_turn(node, round, batch, &mut turn);
        let (now, took) = (turn.now, turn.now.since(begun));
        self.lanes[id].took = took;
        match result {
            Ok(awaits) => self.lanes.set(id, awaits),
            Err(Interrupted::Conflict) => self.lose_round(now, &node.store(), id, round, batch),
            Err(Interrupted::Busy(Blocker::Claim))
                if self.placement(now, &**node, id, PlacementEvent::ContendedKey)
                    == Placement::Leader =>
            {
                self.await_delegation(id, batch);
            }
            Err(Interrupted::Cold(at, miss)) => self.take_miss(&**node, id, at, *miss),
            Err(interrupted) => self.interrupt(&**node, now, id, interrupted, batch),
        }
        self.lanes.queue.charge(user, took);
        now
    }

    fn await_delegation(&mut self, id: LaneId, batch: &mut RoundBatch) {
        self.lanes.set(id, LaneWait::Delegation);
        batch.delegating.push(id);
    }

    /// Makes the round depend on the requests that a lane's client has in flight. Returns whether
    /// there are any, or `None` if the lane has to wait for them.
    fn order(&mut self, id: LaneId, round: &mut Round, batch: &mut RoundBatch) -> Option<bool> {
        let lane = &mut self.lanes[id];
        // A local round has no entry that could keep the order.
        if round.is_local() && (lane.in_flight().is_some() || lane.predecessor().is_some()) {
            self.lanes.stop(id);
            return None;
        }
        if let Some(ticket) = lane.in_flight() {
            let Some(staged) = self.requests.find(ticket).and_then(|it| it.staged.as_ref()) else {
                self.lanes.set(id, LaneWait::Answers);
                return None;
            };
            if !batch.follows.contains(&staged.id) {
                batch.follows.push(staged.id);
                round.follow(Predecessor { seq: staged.id.seq, part: 0 });
            }
            return Some(true);
        }
        let Some(predecessor) = lane.predecessor() else { return Some(false) };
        let outcome = round.check(predecessor);
        // A lane has a predecessor only at a feature level with pipelines.
        batch.has_pipelines = true;
        batch.ran.push(round.launched(id, outcome, TentativeResult::Check));
        lane.launch_check(self.requests.next_ticket);
        Some(true)
    }

    /// Lets the scripts of a lane see the plain writes that its client has in flight.
    fn predict(&mut self, id: LaneId, node: &dyn ScriptNode, round: &mut Round) {
        let lane = &mut self.lanes[id];
        let Some(Predecessor { seq, .. }) = lane.predecessor() else { return };
        let is_applied = |own: RequestId| {
            node.store().completions.version_of(RequestId { seq, ..own }).is_some()
        };
        if !self.requests.latest_own.is_some_and(is_applied) {
            let declared = declared_keys(&mut lane.nearby_steps());
            round.predict(&lane.first().earlier_commands, &declared);
        }
    }

    /// Launches units of a lane. Returns the event that its next unit waits for.
    fn take_turn(
        &mut self,
        node: &Rc<dyn ScriptNode>,
        round: &mut Round,
        batch: &mut RoundBatch,
        turn: &mut LaneTurn,
    ) -> Result<LaneWait, Interrupted> {
        let is_single = self.lanes[turn.lane].is_single();
        loop {
            let result = self.run_unit(round, batch, turn);
            let begun = mem::replace(&mut turn.now, node.now());
            result?;
            let lane = &mut self.lanes[turn.lane];
            lane.attempts.losses.was_declined = false;
            lane.attempts.misses = 0;
            lane.attempts.missed_at = 0;
            if self.contention.is_near(begun) && lane.attempts.elsewhere.is_none() {
                self.delegator.note_run(&node.store(), lane.latest(), turn.now.since(begun));
            }
            if !lane.has_next() {
                return Ok(LaneWait::Job);
            }
            if lane.is_amid_commands() {
                continue;
            }
            if lane.owes_replies(turn.now) {
                return Ok(LaneWait::Stop);
            }
            let (job, at) = lane.next();
            let is_full = !round.takes(job, turn.now) || batch.nears_quota(lane, round);
            if is_full || at == 0 && (is_single || lane.is_single()) {
                return Ok(lane.next_turn());
            }
            turn.is_alone &= at > 0;
        }
    }

    /// Launches the next unit of a lane.
    fn run_unit(
        &mut self,
        round: &mut Round,
        batch: &mut RoundBatch,
        turn: &mut LaneTurn,
    ) -> Result<(), Interrupted> {
        let lane = &mut self.lanes[turn.lane];
        let is_fresh = lane.is_fresh() && !turn.is_successor;
        let elsewhere = lane.attempts.elsewhere;
        let (job, at) = lane.begin_next(turn.now);
        let (outcome, result) = if matches!(job.steps.get(at), Some(JobStep::Logged(_))) {
            let mut is_declared = |key: &[u8]| {
                lane.stages_writes
                    || turn
                        .declared
                        .get_or_insert_with(|| declared_keys(&mut lane.nearby_steps()))
                        .contains(key)
            };
            round.log(lane.next().0, at, &mut is_declared)?
        } else {
            let end = match elsewhere {
                Some(slot) => round.redirect(job, slot),
                None => {
                    let conditions = RunConditions { is_fresh, is_alone: turn.is_alone };
                    round.run(&mut self.engine, job, at, conditions, turn.now)?
                }
            };
            (round.await_segment(), TentativeResult::Staged(end))
        };
        let unit = round.launched(turn.lane, outcome, result);
        batch.add(lane, unit, is_fresh, self.requests.next_ticket);
        Ok(())
    }

    /// Lets a lane wait for the cause that has interrupted its next unit.
    fn interrupt(
        &mut self,
        node: &dyn ScriptNode,
        now: Now,
        id: LaneId,
        why: Interrupted,
        batch: &mut RoundBatch,
    ) {
        if matches!(why, Interrupted::Preempted) {
            self.long_runs.note_rival(now);
        }
        let lane = &mut self.lanes[id];
        let is_idle = lane.in_flight().is_none();
        lane.attempts.is_slow |= matches!(why, Interrupted::Slow | Interrupted::Preempted);
        match why {
            Interrupted::Conflict | Interrupted::Cold(..) | Interrupted::Suspended(_) => {
                unreachable!("the caller takes those, and this engine suspends no script")
            }
            Interrupted::Failed(_) => {
                // The failed script must not use up the time of the job's other steps.
                lane.attempts.deadline += lane.took;
                self.lanes.resume(&[id]);
            }
            Interrupted::Elsewhere(slot) if lane.next().0.is_forwarded() => {
                lane.attempts.elsewhere = Some(slot);
                self.lanes.resume(&[id]);
            }
            // The job has a client of this node, and goes on to the other group.
            Interrupted::Elsewhere(_) if is_idle => {
                self.lanes.stop_with(id, JobEnd::Elsewhere);
            }
            Interrupted::Elsewhere(_) | Interrupted::Returned => self.lanes.stop(id),
            // The lane's own rounds may be the cause, and their answers may rewind the lane.
            _ if !is_idle => {
                lane.stages_writes |=
                    matches!(why, Interrupted::Unsettled | Interrupted::Busy(Blocker::Request(_)));
                self.lanes.set(id, LaneWait::Answers);
            }
            Interrupted::Busy(Blocker::Claim) => batch.claiming.push(id),
            Interrupted::Busy(Blocker::LongRun) => self.long_runs.block(id),
            Interrupted::Busy(Blocker::Request(ticket)) => {
                let request = self.requests.find(ticket).expect("no answer comes during a round");
                // Later rounds may write the key again before this request is answered.
                lane.attempts.delays += u32::from(request.staged.is_some());
                request.blocked_lanes.push(id);
            }
            Interrupted::Unsettled => {
                lane.attempts.delays += 1;
                batch.unsettled.push(id);
            }
            Interrupted::Stale => batch.stale.push(id),
            Interrupted::Shortage(shortage) => {
                let mut place = QueuePlace::default();
                node.store().working_memory().wait(shortage, &mut place, &node.waker());
                self.short_of_memory.push((id, place));
            }
            Interrupted::Damaged => {
                lane.attempts.is_repair_overdue = !lane.attempts.repair.goes_on(now);
                self.awaiting_repair.push((id, now + RepairWait::PAUSE));
            }
            Interrupted::Slow | Interrupted::Preempted => self.lanes.resume(&[id]),
        }
    }

    /// Lets the units of a round run again, because the lane `last` has found a key changed.
    fn lose_round(
        &mut self,
        now: Now,
        store: &Store,
        last: LaneId,
        round: &Round,
        batch: &mut RoundBatch,
    ) {
        let mut lanes = lanes_of(&mem::take(&mut batch.ran));
        if lanes.last() != Some(&last) {
            lanes.push(last);
        }
        self.note_conflict(now, store, &round.touched(), &lanes);
        lanes.retain(|id| self.lanes.leave_round(*id));
        if round.is_local() {
            self.lanes.resume(&lanes);
        } else {
            // The store is in the middle of applying an entry. A ReadIndex ends after that entry.
            batch.stale.append(&mut lanes);
        }
    }

    /// Takes back the units of a round that gets no request. Returns the lanes that are idle now.
    fn abandon_round(&mut self, batch: &RoundBatch) -> Vec<LaneId> {
        let mut lanes = lanes_of(&batch.ran);
        lanes.retain(|id| self.lanes.leave_round(*id));
        lanes
    }

    /// Makes the request that the units of a round need before they count, if they need one.
    fn conclude(
        &mut self,
        node: &Rc<dyn ScriptNode>,
        shell: &mut dyn ScriptShell,
        round: Round,
        batch: &mut RoundBatch,
    ) {
        let now = node.now();
        let store = node.store();
        let is_local = round.is_local();
        if is_local && round.is_current() {
            return self.settle_all(now, mem::take(&mut batch.ran));
        }
        let set = round.end();
        let admit = |newest| shell.admit_merges(newest, set.effects.len());
        if is_local {
            let lanes = self.abandon_round(batch);
            self.note_loss(&store, &set.read_set, &lanes);
            self.lanes.resume(&lanes);
        } else if let Some(Err(rejected)) = set.newest.map(admit) {
            for id in self.abandon_round(batch) {
                self.lanes.refuse(id, rejected.into());
            }
        } else if batch.lacks_tick && set.has_listed_overdue {
            let lanes = self.abandon_round(batch);
            self.note_tick(&lanes);
            self.requests.ask(now, shell, Request::ReadAfterTick, RequestPurpose::Wait).waiting =
                lanes;
        } else if !set.effects.is_empty() {
            // The entry needs no tick: it advances the log's time, and is validated at that time.
            self.propose(now, shell, set, batch);
        } else {
            let ReadWriteSet { read_set, libraries, reads: commands, .. } = set;
            let ran = mem::take(&mut batch.ran);
            let clock = node.clock();
            let is_overdue = |(key, _): &(Key, KeyState)| store.overdue().contains(key, clock);
            let needs_tick = batch.lacks_tick && read_set.iter().any(is_overdue);
            let has_read = !read_set.is_empty() || libraries.is_some() || !commands.is_empty();
            let reads = ReadOnlyRound { read_set, libraries, commands, clock };
            let request = if needs_tick {
                self.note_tick(&lanes_of(&ran));
                Request::ReadAfterTick
            } else if batch.lacks_read_index && has_read {
                Request::Read
            } else {
                return self.confirm(now, &store, &reads, ran);
            };
            self.requests.ask(now, shell, request, RequestPurpose::Confirm(reads)).ran = ran;
        }
    }

    /// Records that the next request waits for an entry with the present time.
    fn note_tick(&mut self, lanes: &[LaneId]) {
        for &id in lanes {
            self.lanes[id].ticked_at = Some(self.requests.next_ticket);
        }
    }

    /// Proposes the entry of a round.
    fn propose(
        &mut self,
        now: Now,
        shell: &mut dyn ScriptShell,
        set: ReadWriteSet,
        batch: &mut RoundBatch,
    ) {
        let ReadWriteSet { read_set, staged, mut write_set, mut effects, .. } = set;
        let claim = self.claim.take();
        if let Some(claim) = &claim {
            effects = [claim.end().encoded(), effects].concat();
            batch.ran.iter_mut().for_each(|unit| unit.outcome += 1);
        }
        let request = Request::Write(effects.into());
        let request = self.requests.ask(now, shell, request, RequestPurpose::Commit(read_set));
        if let Some(id) = request.id().filter(|_| batch.has_pipelines) {
            request.staged = Some(Arc::new(StagedWrites { id, records: staged }));
            request._results = set.results;
            request.is_exclusive = set.is_barrier;
        } else {
            write_set.extend(staged.iter().map(|write| Key::from(write.record.key())));
            write_set.sort_unstable();
        }
        if !write_set.is_empty() {
            request.keys = write_set.into();
        }
        request.ran = mem::take(&mut batch.ran);
        request.follows = mem::take(&mut batch.follows);
        request.sources = set.sources;
        request.claim = claim;
        request.is_no_loop = batch.is_no_loop;
    }
}
