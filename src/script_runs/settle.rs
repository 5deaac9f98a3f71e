//! A script's reply is tentative until the log has validated its run. This file takes the answers
//! to the requests of *rounds* (batches of scripts that share an entry), and *settles* their
//! *units* (a script, a plain command or a MULTI).
//!
//! The units of a round count up to the first failed unit, and their clients get the replies. That
//! unit and all later units run again, unless the request was [`Unserved`]: refused, or with an
//! unknown fate. Then their clients mostly get an error.
//!
//! The file also counts conflicts, and lets a unit that keeps losing ask for a *long claim*, under
//! which the leader delays other writes. A *lane* holds the *jobs* (pipelines or MULTIs) of one
//! client. A store is *fresh* for a job if it has every entry that was committed when the job
//! arrived.

use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Key, KeyState, Metadata, Outcome, Rejected, Unknown, Unserved};
use nodesync_protocol::{AuditEvent, JobEnd, ReadConsistency};
use nodesync_service::{Answer, Ticket};
use nodesync_store::Store;

use super::Scripts;
use super::claim::Claim;
use super::lane::{Lane, LaneId};
use super::own_writes;
use super::placement::{Delegable, Placement, PlacementEvent, place};
use super::requests::{
    InFlightRequest, LaunchedUnit, ReadOnlyRound, RequestPurpose, TentativeResult, lanes_of,
};

/// For this many long claims, the time of a job's lost run is added to its deadline.
const LONG_CLAIMS_IN_TIME: u32 = 2;

impl<L> Scripts<L> {
    /// Takes the answer to a request.
    pub fn answered(&mut self, now: Now, store: &Store, ticket: Ticket, answer: Answer) {
        // A read that was cancelled may still get an answer.
        let Some(request) = self.requests.find(ticket) else { return };
        request.answer = Some(answer);
        while let Some((mut request, answer)) = self.requests.take_answered() {
            self.lanes.resume(&request.blocked_lanes);
            match answer {
                Answer::Unserved(unserved) => self.take_refusal(&mut request, unserved),
                Answer::Outcomes(all, entry) => {
                    for unit in &mut request.ran {
                        if let TentativeResult::Staged(end) = &mut unit.result {
                            end.note_entry(entry);
                        }
                    }
                    self.take_result(now, store, request, Some(all));
                }
                _ => self.take_result(now, store, request, None),
            }
        }
    }

    /// Takes a request that was served, with its outcomes if it had an entry.
    fn take_result(
        &mut self,
        now: Now,
        store: &Store,
        request: InFlightRequest,
        outcomes: Option<Vec<Outcome>>,
    ) {
        let proposal = request.id();
        let InFlightRequest { ticket, purpose, mut ran, waiting, is_aborted, claim, .. } = request;
        for id in ran.iter().map(|unit| unit.lane).chain(waiting.iter().copied()) {
            let lane = &mut self.lanes[id];
            // An entry of this node follows every entry that was committed before it was proposed,
            // so the store is fresh. A leader's own claim has no entry, and proves nothing.
            if outcomes.is_some() || !matches!(purpose, RequestPurpose::Claim) {
                lane.fresh_at = Some(ticket);
            }
            // The entry counts as a tick: it advances the log's time, by which keys expire. A
            // separate tick would wait for the job's own claim.
            if outcomes.is_some() {
                lane.ticked_at = Some(ticket);
            }
        }
        let is_claim = matches!(purpose, RequestPurpose::Claim);
        match purpose {
            RequestPurpose::Commit(read_set) => {
                if request.is_no_loop
                    && let Some(staged) = &request.staged
                {
                    own_writes::note(store, staged, &read_set, &mut ran);
                }
                let outcomes = outcomes.unwrap_or_default();
                if let Some(id) = proposal.filter(|id| store.completions.version_of(*id).is_none())
                {
                    self.requests.cascade_abort(id);
                    if !is_aborted && request.replaces.is_some() {
                        self.contention.note_lost_entry(now, store, &read_set);
                    }
                }
                if !request.delegated.is_empty() {
                    let round_trip = now.since(request.deadline - self.timeout);
                    self.linger.await_clients(now, round_trip, self.lanes.open_jobs);
                    ran = self.take_report(now, ran, &request.delegated, round_trip, &outcomes);
                }
                let read_set = (!is_aborted).then_some(&read_set[..]);
                self.settle(now, store, ran, outcomes, read_set);
            }
            RequestPurpose::Confirm(reads) => self.confirm(now, store, &reads, ran),
            RequestPurpose::Claim => self.claim = claim,
            RequestPurpose::Wait => {}
        }
        self.lanes.resume(&waiting);
        // The next round uses up the claim, so it must begin with the lane that has asked for it.
        if is_claim && let Some(&id) = waiting.first() {
            let user = self.lanes[id].user;
            self.lanes.queue.pin(user);
        }
    }

    /// Takes a request that was not served.
    fn take_refusal(&mut self, request: &mut InFlightRequest, unserved: Unserved) {
        if matches!(unserved, Unserved::Unknown(_)) {
            // The later rounds of the same lanes are forgotten below, and may have been applied
            // too.
            let lanes = lanes_of(&request.ran);
            let later = self.requests.all.iter_mut().flat_map(|later| &mut later.ran);
            for unit in
                request.ran.iter_mut().chain(later).filter(|unit| lanes.contains(&unit.lane))
            {
                unit.audited.drain(..).for_each(AuditEvent::record_as_unknown);
            }
        }
        // The leader may still hold the claim, or may have refused the claim's end together with
        // the script's effects.
        if let Some(claim) = request.claim.take().filter(Claim::is_long) {
            self.claim = Some(claim.end());
        }
        if let Some(id) = request.id() {
            self.requests.cascade_abort(id);
        }
        let mut lanes = lanes_of(&request.ran);
        self.requests.forget(&lanes);
        lanes.extend(&request.waiting);
        let unserved = match (&request.purpose, unserved) {
            // The entry was applied, but it may have been a conflict.
            (RequestPurpose::Commit(_), Unserved::Unknown(Unknown::ResultLost)) => {
                Unknown::TimedOut.into()
            }
            (
                RequestPurpose::Commit(_),
                Unserved::Rejected(
                    reason @ (Rejected::OutOfMemory | Rejected::OutOfDisk | Rejected::DiskFull),
                ),
            ) => {
                lanes.iter().for_each(|id| self.lanes.rewind(*id));
                // The cause may be among the units that an earlier round has taken back.
                if request.is_aborted {
                    return self.lanes.resume(&lanes);
                }
                return self.take_growth_refusal(&lanes, request.ran.len(), reason);
            }
            // The leader's next conflict shows whether it still needs claims.
            (RequestPurpose::Claim, _) if lanes.is_empty() => return self.contention.end(),
            // A job that reads only this node's state is served without a leader too.
            (RequestPurpose::Claim, _)
                if self.lanes[lanes[0]].first().consistency == ReadConsistency::Local =>
            {
                self.lanes[lanes[0]].attempts.losses.time = Duration::ZERO;
                return self.lanes.resume(&lanes);
            }
            (RequestPurpose::Commit(_), _) | (_, Unserved::Rejected(_)) => unserved,
            // The request was a claim or a ReadIndex. Whatever its fate, the jobs are certainly not
            // done.
            (_, Unserved::Unknown(_)) => Rejected::NoLeader.into(),
        };
        for id in lanes {
            self.lanes.refuse(id, unserved);
        }
    }

    /// Settles units that have only read, if their read set is unchanged. The store must be fresh
    /// for them.
    pub(super) fn confirm(
        &mut self,
        now: Now,
        store: &Store,
        reads: &ReadOnlyRound,
        ran: Vec<LaunchedUnit>,
    ) {
        let ReadOnlyRound { read_set, libraries, commands, clock } = reads;
        // The read set was valid before the round's plain reads. If it is still valid afterwards,
        // each script has seen the store as it was at the script's position among those reads.
        let outcomes = store.outcomes_without_entry(commands, *clock);
        // Check the locks first: a transaction gives a key its new version before it unlocks the
        // key.
        if !read_set.iter().any(|(key, _)| store.groups.locks.is_locked(key))
            && read_set.iter().all(|(key, state)| store.is_unchanged(key, *state))
            && libraries.is_none_or(|found| found == store.libraries().digest())
        {
            return self.settle(now, store, ran, outcomes, Some(read_set));
        }
        let lanes = self.take_back(&ran);
        self.note_conflict(now, store, read_set, &lanes);
        self.lanes.resume(&lanes);
    }

    /// Settles the units of a round by its outcomes. `read_set` is `None` if an earlier round is
    /// the cause of any failure.
    fn settle(
        &mut self,
        now: Now,
        store: &Store,
        mut ran: Vec<LaunchedUnit>,
        mut outcomes: Vec<Outcome>,
        read_set: Option<&[(Key, KeyState)]>,
    ) {
        let counts = |unit: &LaunchedUnit| match (&unit.result, outcomes.get(unit.outcome)) {
            (_, None | Some(Outcome::Elsewhere(_))) => false,
            (TentativeResult::Logged, _) => true,
            (TentativeResult::Check | TentativeResult::Staged(_), Some(outcome)) => {
                *outcome == Outcome::Done
            }
        };
        let failed = ran.split_off(ran.iter().take_while(|unit| counts(unit)).count());
        let is_check = |unit: &&LaunchedUnit| matches!(unit.result, TentativeResult::Check);
        let after_write = ran.iter().rfind(is_check).map(|unit| unit.lane);
        let validated = ran.last().map_or(0, |unit| unit.read_set);
        for unit in ran.iter_mut().filter(|unit| matches!(unit.result, TentativeResult::Logged)) {
            let outcome = mem::replace(&mut outcomes[unit.outcome], Outcome::Nil);
            unit.bytes += outcome.weight();
            unit.result = TentativeResult::Staged(JobEnd::of_outcome(outcome));
        }
        self.settle_all(now, ran);
        let Some(first) = failed.first() else { return };

        // Only the units that share the first failed outcome can be its cause.
        let is_suspect = |unit: &&LaunchedUnit| read_set.is_some() && unit.outcome == first.outcome;
        let units = &failed[..failed.iter().take_while(is_suspect).count()];
        let lanes = self.take_back(&failed);
        let (suspects, others) = lanes.split_at(lanes_of(units).len());
        for &id in others {
            self.lanes[id].attempts.delays += 1;
        }
        self.lanes.resume(others);
        let (Some(read_set), Some(last)) = (read_set, units.last()) else { return };
        let outcome = outcomes.get(first.outcome);
        if !matches!(first.result, TentativeResult::Staged(_)) {
            // The log has sent a plain write back. The client's connection knows what that write
            // needs.
            self.lanes.stop(first.lane);
        } else if let Some(reason) = outcome.and_then(Outcome::oom_reason) {
            self.take_growth_refusal(suspects, units.len(), reason);
        } else if outcome == Some(&Outcome::AWAITS_EVICTION) {
            self.await_eviction(now, suspects);
        } else if first.is_delegated || after_write == Some(first.lane) {
            // Only the leader knows the keys of a delegated unit. And a conflict with the client's
            // own write is no contention: the next run sees that write.
            self.conflicts += suspects.len() as u64;
            lanes.iter().for_each(|id| self.lanes[*id].attempts.losses.failed_delegations += 1);
            self.lanes.resume(suspects);
        } else {
            let read_set = &read_set[validated..last.read_set];
            if self.lanes[first.lane].first().caller.level.rules().has_pipelines {
                self.contention.note_lost_entry(now, store, read_set);
            }
            self.note_conflict(now, store, read_set, suspects);
            self.lanes.resume(suspects);
        }
    }

    /// Lets these units count: records their audit events, and gives their results to their lanes.
    pub(super) fn settle_all(&mut self, now: Now, ran: Vec<LaunchedUnit>) {
        for LaunchedUnit { lane, result, bytes, shown: mut lines, audited, .. } in ran {
            audited.into_iter().for_each(AuditEvent::record);
            match result {
                TentativeResult::Check => self.lanes[lane].settle_check(),
                TentativeResult::Staged(mut end) => {
                    match &mut end {
                        JobEnd::Done { shown, .. } => *shown = lines,
                        _ => self.shown.append(&mut lines),
                    }
                    self.lanes.settle(lane, end, bytes, now + self.timeout);
                }
                TentativeResult::Logged => unreachable!("its outcome has taken its place"),
            }
            self.lanes.wake_if_idle(lane);
        }
    }

    /// Takes back units that have had no effect, and all later units of their lanes. Returns the
    /// lanes.
    pub(super) fn take_back(&mut self, ran: &[LaunchedUnit]) -> Vec<LaneId> {
        let lanes = lanes_of(ran);
        self.requests.forget(&lanes);
        lanes.iter().for_each(|id| self.lanes.rewind(*id));
        lanes
    }

    /// Handles the refusal of this many units of these lanes for lack of memory or disk space.
    fn take_growth_refusal(&mut self, lanes: &[LaneId], units: usize, reason: Rejected) {
        match *lanes {
            [only] if units <= self.lanes[only].units_of_first() => {
                let caller = &mut self.lanes[only].first().caller;
                if caller.memory_is_full() || caller.growth_refusal == Some(reason) {
                    return self.lanes.refuse_scripts(only, reason.into());
                }
                // The next run does not store its script, so a job that only deletes gets through.
                // At `maxmemory`, Redis's rules may let other jobs through too.
                caller.growth_refusal = Some(reason);
            }
            // Only one of the jobs may be the cause, so each runs again alone.
            _ => lanes.iter().for_each(|id| self.lanes[*id].attempts.is_slow = true),
        }
        self.lanes.resume(lanes);
    }

    /// Retries lanes whose entry has outrun eviction. The leader holds back their next entry until
    /// it has evicted. This counts as no conflict, because a claim would hold up the evictions.
    fn await_eviction(&mut self, now: Now, lanes: &[LaneId]) {
        for &id in lanes.iter().rev() {
            if now > self.lanes[id].attempts.deadline {
                self.lanes.refuse_scripts(id, Rejected::OutOfMemory.into());
            } else {
                self.lanes.resume(&[id]);
            }
        }
    }

    /// Counts a conflict of these lanes on this read set, and finds the keys to claim.
    pub(super) fn note_conflict(
        &mut self,
        now: Now,
        store: &Store,
        read_set: &[(Key, KeyState)],
        lanes: &[LaneId],
    ) {
        self.note_loss(store, read_set, lanes);
        let conflicts = lanes.iter().map(|id| self.lanes[*id].attempts.losses.conflicts).max();
        self.contention.note(now, store, read_set, conflicts.unwrap_or(0));
    }

    /// Counts the lost run of these lanes, and lets one lane that keeps losing ask for a long
    /// claim.
    pub(super) fn note_loss(
        &mut self,
        store: &Store,
        read_set: &[(Key, KeyState)],
        lanes: &[LaneId],
    ) {
        self.conflicts += lanes.len() as u64;
        let has_expired_field = read_set.iter().any(|(key, state)| {
            matches!(state, KeyState::Until(_)) && !store.is_unchanged(key, *state)
        });
        // Only one lane at a time: a long claim costs two round trips that no other job shares.
        let mut may_claim = true;
        for &id in lanes {
            let job = self.lanes[id].first();
            let conflict = PlacementEvent::Conflict {
                may_claim: may_claim && job.caller.level.rules().has_long_claims,
                is_local: job.consistency == ReadConsistency::Local,
                has_expired_field,
            };
            let Lane { attempts, took, .. } = &mut self.lanes[id];
            attempts.losses.conflicts += 1;
            attempts.losses.time += *took;
            // Delegation is considered only at the lane's next turn.
            let keys = match place(conflict, &attempts.losses, || Delegable::No) {
                Placement::ClaimOfOwnKeys => read_set.iter().map(|(key, _)| key.clone()).collect(),
                Placement::ClaimOfAll => Vec::new(),
                Placement::Here | Placement::Leader | Placement::SharedClaim => continue,
            };
            may_claim = false;
            attempts.long_claim = Some(keys);
            attempts.is_slow = true;
            attempts.losses.long_claims += 1;
            if attempts.losses.long_claims <= LONG_CLAIMS_IN_TIME {
                attempts.deadline += *took;
            }
        }
    }
}
