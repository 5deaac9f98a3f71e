//! A follower's script on a busy key would keep losing conflicts, so the follower *delegates* it:
//! the leader runs the script, and logs the result with the effects. This file is the follower's
//! side. It chooses the scripts, sends them as a proposal, and takes their results from the
//! leader's entry.
//!
//! A *job* is the scripts of a pipeline with the commands between them, or a MULTI. A *unit* is one
//! script, plain command or MULTI. A *lane* has the jobs of one client, in order. The units that
//! travel in one proposal are a *round*.
//!
//! Only scripts that have ended quickly at this node are delegated. A call is *suspect* until the
//! leader reports on it, because it may have crashed that leader. The file also limits the rounds
//! in flight, so that rounds grow while the leader is busy.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::{Metadata, Outcome, RequestId, Unknown, control};
use nodesync_commands::Command;
use nodesync_protocol::{CrashSuspicion, JobEnd, JobStep, ReadConsistency, ScriptCall};
use nodesync_service::Request;
use nodesync_store::Store;
use xxhash_rust::xxh3::xxh3_64;

use super::{DelegatedCalls, EncodedUnit, LeaderReport, PrecedingRound, UnitResult};
use crate::Scripts;
use crate::host::ScriptNode;
use crate::lane::{LaneId, LaneWait};
use crate::placement::{Delegable, Placement, PlacementEvent, place};
use crate::requests::{
    LaunchedUnit, RequestPurpose, ScriptShell, SentUnit, TentativeResult, lanes_of,
};

/// A proposal takes no further script after this many, because the leader runs them in one go.
const SCRIPTS_MAX: usize = 32;

/// A proposal takes no further script after this many bytes. A longer call is never delegated.
const BYTES_MAX: usize = 256 << 10;

/// A script may be delegated once it has ended at its own node within this time.
const TIME_MAX: Duration = Duration::from_millis(10);

/// A delegated call may be twice as long as the call that has ended here, plus this many bytes.
const SPARE_BYTES: usize = 1 << 10;

/// While this many rounds that are not full are at the leader, the next round waits and grows. The
/// leader runs the scripts of all nodes on one thread, and pays for each round.
const ROUNDS_IN_FLIGHT_MAX: usize = 3;

/// [`ROUNDS_IN_FLIGHT_MAX`] applies only if those rounds have at least this many units in all.
const LOADED_UNITS: usize = 8;

/// One round in flight is enough while rounds spend this share of their round trip at the leader's
/// interpreter. Then processor time limits the throughput more than the network does.
const BUSY_LEADER_PERCENT: u32 = 16;

/// The node forgets all scripts once it knows this many.
const KNOWN_MAX: usize = 1_024;

/// The node delegates nothing for this long after a leader has not taken a round.
const PAUSE: Duration = Duration::from_secs(1);

/// A script that has needed its own node stays there for this long.
const STAY: Duration = Duration::from_secs(10);

/// A follower's knowledge of which scripts it may delegate, and of the leader's load.
#[derive(Default)]
pub(crate) struct Delegator {
    /// The scripts that have run at this node, by [`fingerprint`].
    known: BTreeMap<u64, KnownScript>,
    paused_until: Now,
    /// True while each round takes its own commit at the leader. Then a few large rounds are best.
    sends_one_round: bool,
    /// The moving average of the share of a round trip that is spent at the leader's interpreter.
    leader_percent: u32,
    /// The number of script calls that a leader has run for this node.
    pub delegated: u64,
}

#[derive(Default)]
struct KnownScript {
    /// The size of the longest call that may be delegated.
    bytes_max: usize,
    stays_until: Now,
}

/// A delegated proposal while it is filled.
#[derive(Default)]
struct ProposalDraft {
    calls: DelegatedCalls,
    follows: Vec<RequestId>,
    /// Until the answer, a unit's `outcome` is its position in `sent`.
    ran: Vec<LaunchedUnit>,
    sent: Vec<SentUnit>,
    scripts: usize,
    bytes: usize,
    suspicion: CrashSuspicion,
}

impl ProposalDraft {
    fn is_full(&self) -> bool {
        self.scripts >= SCRIPTS_MAX || self.bytes >= BYTES_MAX
    }

    fn add(&mut self, lane: LaneId, call: EncodedUnit, sent: SentUnit) {
        let outcome = self.sent.len();
        let result = TentativeResult::Check;
        let shown = Vec::new();
        self.ran.push(LaunchedUnit {
            lane,
            outcome,
            result,
            bytes: 0,
            read_set: 0,
            shown,
            audited: Vec::new(),
            is_delegated: true,
        });
        self.scripts += sent.scripts.len();
        self.sent.push(sent);
        self.calls.units.push(call);
    }
}

/// Identifies the code that a call runs.
fn fingerprint(store: &Store, call: &ScriptCall) -> u64 {
    let libraries = if call.is_function { store.libraries().digest() } else { 0 };
    xxh3_64(call.script()) ^ libraries
}

fn size_of_call(call: &ScriptCall) -> usize {
    call.words().map(|word| word.len() + size_of::<u32>()).sum()
}

fn calls_in(steps: &[JobStep]) -> impl Iterator<Item = &ScriptCall> {
    steps.iter().filter_map(|step| if let JobStep::Run(call) = step { Some(call) } else { None })
}

/// The mark that makes all calls of a proposal suspect until the leader reports on them.
fn suspicion_of(sent: &[SentUnit]) -> Option<&CrashSuspicion> {
    sent.iter().find_map(|unit| unit.suspicion.as_ref())
}

impl Delegator {
    /// Notes that these steps have run to their end at this node.
    pub fn note_run(&mut self, store: &Store, steps: &[JobStep], took: Duration) {
        if self.known.len() >= KNOWN_MAX {
            self.known.clear();
        }
        for call in calls_in(steps).filter(|_| took <= TIME_MAX) {
            let known = self.known.entry(fingerprint(store, call)).or_default();
            let bytes = (2 * size_of_call(call) + SPARE_BYTES).min(BYTES_MAX);
            known.bytes_max = known.bytes_max.max(bytes);
        }
    }

    /// Notes that a round has spent `at_leader` of its round trip at the leader's interpreter.
    fn note_round_trip(&mut self, at_leader: Duration, round_trip: Duration) {
        let percent = 100 * at_leader.min(round_trip).as_micros() / round_trip.as_micros().max(1);
        self.leader_percent = (3 * self.leader_percent + percent as u32) / 4;
    }

    fn admits(&self, now: Now, store: &Store, step: &JobStep) -> bool {
        let mut is_served = true;
        if store.has_groups() {
            let mut check = |key: &[u8]| {
                is_served &= store.groups.serves_key(key) && !store.groups.locks.is_locked(key)
            };
            step.for_each_declared_key(&mut Vec::new(), &mut check);
        }
        match step {
            // A suspect call may have crashed one leader already.
            JobStep::Run(call) if call.is_suspect() => false,
            JobStep::Run(call) => self.known.get(&fingerprint(store, call)).is_some_and(|known| {
                is_served && now >= known.stays_until && size_of_call(call) <= known.bytes_max
            }),
            JobStep::Store(queued) => is_served && !queued.command().is_message(),
            JobStep::Logged(encoded) => is_served && !needs_own_node(encoded),
            _ => false,
        }
    }
}

impl<L> Scripts<L> {
    /// True if no round should begin before the leader has answered one.
    pub(crate) fn waits_for_leader(&self) -> bool {
        let sizes = self.requests.all.iter().map(|request| request.delegated.len());
        let sizes = sizes.filter(|size| (1..SCRIPTS_MAX).contains(size));
        let is_busy = self.delegator.leader_percent >= BUSY_LEADER_PERCENT;
        let rounds_max = if is_busy { 1 } else { ROUNDS_IN_FLIGHT_MAX };
        sizes.clone().count() >= rounds_max && sizes.sum::<usize>() >= LOADED_UNITS
    }

    /// Lets a lane wait if the leader still has calls that a failed round has taken back. Until the
    /// leader's report those calls are suspected of a crash, and would run in a child process.
    /// Returns whether the lane waits.
    pub(crate) fn awaits_report(&mut self, id: LaneId) -> bool {
        let lane = &self.lanes[id];
        let has_call = |suspicion: &CrashSuspicion| {
            let is_marked = |call: &ScriptCall| call.suspicion.as_ref() == Some(suspicion);
            lane.upcoming().any(|step| matches!(step, JobStep::Run(call) if is_marked(call)))
        };
        if lane.in_flight().is_some() {
            return false;
        }
        let mut aborted = self.requests.all.iter_mut().filter(|request| request.is_aborted);
        let Some(request) =
            aborted.rfind(|request| suspicion_of(&request.delegated).is_some_and(has_call))
        else {
            return false;
        };
        request.blocked_lanes.push(id);
        true
    }

    /// Decides where the next unit of a lane runs.
    pub(crate) fn placement(
        &self,
        now: Now,
        node: &dyn ScriptNode,
        id: LaneId,
        event: PlacementEvent,
    ) -> Placement {
        place(event, &self.lanes[id].attempts.losses, || self.delegable(now, node, id))
    }

    /// Whether the leader can run the next unit of a lane.
    fn delegable(&self, now: Now, node: &dyn ScriptNode, id: LaneId) -> Delegable {
        let lane = &self.lanes[id];
        let store = node.store();
        let (job, at) = lane.next();
        let steps = &job.steps[job.unit_at(at)];
        let needs_overlay = match job.consistency {
            ReadConsistency::Strong => false,
            // Eventual writes live only at this node until they enter the log, so the leader would
            // miss them. A standby (a member that never votes) has them only from before its
            // demotion.
            ReadConsistency::Update => !node.is_standby() || store.slots.overlaid() > 0,
            ReadConsistency::Local => true,
        };
        // Such jobs need this node's eventual writes, its key versions, or the keys and calls of
        // the run.
        let needs_node = needs_overlay
            || job.is_forwarded()
            || !job.watched.is_empty()
            || job.tracks_keys
            || node.is_monitored();
        let can_run = job.caller.level.rules().has_pipelines
            && !needs_node
            && !lane.is_single()
            && node.is_follower()
            && node.can_isolate()
            && now >= self.delegator.paused_until
            && (1..=SCRIPTS_MAX).contains(&steps.len())
            && steps.iter().all(|step| self.delegator.admits(now, &store, step));
        if !can_run {
            Delegable::No
        } else if node.is_standby() {
            Delegable::Required
        } else {
            Delegable::Yes
        }
    }

    /// Describes the turn of a lane's next unit for [`Scripts::placement`].
    pub(crate) fn turn_of(&self, id: LaneId) -> PlacementEvent {
        let lane = &self.lanes[id];
        let latest = lane
            .in_flight()
            .and_then(|ticket| self.requests.all.iter().find(|request| request.ticket == ticket));
        let follows_delegated = latest.is_some_and(|request| !request.delegated.is_empty());
        let (job, at) = lane.next();
        let is_at_risk = self.contention.is_widespread()
            && self.claim.is_none()
            && calls_in(&job.steps[job.unit_at(at)]).any(|call| !call.is_read_only);
        PlacementEvent::Turn { follows_delegated, is_at_risk }
    }

    /// Sends the next units of these lanes to the leader.
    pub(crate) fn delegate(
        &mut self,
        now: Now,
        node: &dyn ScriptNode,
        shell: &mut dyn ScriptShell,
        lanes: &[LaneId],
    ) {
        let mut draft = ProposalDraft::default();
        let mut left = Vec::new();
        for &id in lanes {
            // A failed round has rewound the lane.
            if self.lanes[id].awaits != LaneWait::Delegation {
                continue;
            }
            if draft.is_full() {
                left.push(id);
            } else {
                let awaits = self.draft_lane(now, node, id, &mut draft);
                self.lanes.set(id, awaits);
            }
        }
        self.lanes.resume(&left);
        if draft.ran.is_empty() {
            return;
        }
        let mut commands = control::DELEGATED.to_vec();
        draft.calls.put(&mut commands);
        let request = Request::Write(commands.into());
        let request = self.requests.ask(now, shell, request, RequestPurpose::Commit(Vec::new()));
        request.ran = draft.ran;
        request.follows = draft.follows;
        request.delegated = draft.sent;
    }

    /// Adds the units of a lane to the draft. Returns the event that the lane's next unit waits
    /// for.
    fn draft_lane(
        &mut self,
        now: Now,
        node: &dyn ScriptNode,
        id: LaneId,
        draft: &mut ProposalDraft,
    ) -> LaneWait {
        if let Err(awaits) = self.draft_order(id, draft) {
            return awaits;
        }
        let store = node.store();
        loop {
            let lane = &mut self.lanes[id];
            let (job, at) = lane.begin_next(now);
            let scripts = calls_in(&job.steps[job.unit_at(at)]);
            let scripts = scripts.map(|call| fingerprint(&store, call)).collect();
            let (unit, shapes) = job.delegate(at);
            draft.calls.level = draft.calls.level.max(job.caller.level.0);
            draft.bytes += unit.bytes();
            let steps = job.unit_at(at);
            let suspicion = Some(draft.suspicion.clone());
            for step in &mut job.steps[steps] {
                if let JobStep::Run(call) = step {
                    call.suspicion.clone_from(&suspicion);
                }
            }
            draft.add(id, EncodedUnit::Job(unit), SentUnit { scripts, shapes, suspicion });
            lane.launch(self.requests.next_ticket, 0);
            if !lane.has_next() {
                return LaneWait::Job;
            }
            let turn = PlacementEvent::Turn { follows_delegated: true, is_at_risk: false };
            if !lane.is_amid_commands()
                && (draft.is_full()
                    || lane.owes_replies(now)
                    || self.placement(now, node, id, turn) != Placement::Leader)
            {
                return LaneWait::Turn;
            }
        }
    }

    /// Makes the draft depend on the requests that a lane's client has in flight.
    ///
    /// # Errors
    /// The lane has to wait for this event.
    fn draft_order(&mut self, id: LaneId, draft: &mut ProposalDraft) -> Result<(), LaneWait> {
        let lane = &mut self.lanes[id];
        let sends_one_round = self.delegator.sends_one_round;
        if let Some(ticket) = lane.in_flight() {
            let before =
                self.requests.find(ticket).filter(|round| !round.is_aborted && !sends_one_round);
            let before = before.ok_or(LaneWait::Answers)?;
            let proposal = before.id().filter(|_| !before.is_exclusive).ok_or(LaneWait::Answers)?;
            if !draft.follows.contains(&proposal) {
                let is_delegated = !before.delegated.is_empty();
                draft.follows.push(proposal);
                draft.calls.follows.push(PrecedingRound { seq: proposal.seq, is_delegated });
            }
        } else if sends_one_round
            && let Some(before) =
                self.requests.all.iter_mut().rfind(|round| !round.delegated.is_empty())
        {
            before.blocked_lanes.push(id);
            return Err(LaneWait::Holder);
        } else if let Some(predecessor) = lane.predecessor() {
            draft.add(id, EncodedUnit::Check(predecessor), SentUnit::default());
            lane.launch_check(self.requests.next_ticket);
        }
        Ok(())
    }

    /// Gives delegated units the results that the leader has logged. Returns the units whose
    /// outcomes have yet to decide whether they count.
    pub(crate) fn take_report(
        &mut self,
        now: Now,
        mut ran: Vec<LaunchedUnit>,
        sent: &[SentUnit],
        round_trip: Duration,
        outcomes: &[Outcome],
    ) -> Vec<LaunchedUnit> {
        // Any report shows that the leader has outlived these calls.
        if matches!(outcomes.first(), Some(Outcome::Value(_)))
            && let Some(suspicion) = suspicion_of(sent)
        {
            suspicion.clear();
        }
        let report = match outcomes.first() {
            // An earlier round has failed, and has taken back all these units.
            _ if ran.is_empty() => return ran,
            Some(Outcome::Value(report)) => Some(LeaderReport::from_bytes(report)),
            _ => None,
        };
        match report {
            Some(Ok(LeaderReport::Ran { mut results, is_contended, has_waited, took_micros }))
                if results.len() == sent.len() =>
            {
                self.delegator.sends_one_round = has_waited;
                self.delegator.note_round_trip(Duration::from_micros(took_micros), round_trip);
                if is_contended {
                    self.contention.prolong(now);
                }
                let bytes = outcomes[0].weight() / sent.len();
                for unit in &mut ran {
                    let at = unit.outcome;
                    let taken = (0, UnitResult::Checked);
                    let (outcome, result) = mem::replace(&mut results[at], taken);
                    unit.outcome = outcome as usize + 1;
                    unit.bytes = bytes;
                    unit.result = self.tentative(unit.lane, result, &sent[at]);
                }
                return ran;
            }
            Some(Ok(LeaderReport::Declined { unit, needs_node })) => {
                if let Some(unit) = ran.iter().find(|ran_unit| ran_unit.outcome == unit as usize) {
                    self.lanes[unit.lane].attempts.losses.was_declined = true;
                    let stays_until = if needs_node { now + STAY } else { now };
                    for script in &sent[unit.outcome].scripts {
                        let known = KnownScript { bytes_max: 0, stays_until };
                        self.delegator.known.insert(*script, known);
                    }
                }
            }
            // No correct leader logs such a report, and the entry's effects may have been applied.
            Some(_) => {
                let lanes = lanes_of(&ran);
                self.requests.forget(&lanes);
                lanes.into_iter().for_each(|id| self.lanes.refuse(id, Unknown::Forgotten.into()));
                return Vec::new();
            }
            None => {
                // There is no report, so one of the scripts may have crashed the former leader.
                // Each must run here again first.
                self.delegator.known.clear();
                ran.iter()
                    .for_each(|unit| self.lanes[unit.lane].attempts.losses.was_declined = true);
                self.delegator.paused_until = now + PAUSE;
            }
        }
        let lanes = self.take_back(&ran);
        lanes.iter().for_each(|id| self.lanes[*id].attempts.losses.failed_delegations += 1);
        self.lanes.resume(&lanes);
        Vec::new()
    }

    fn tentative(&mut self, lane: LaneId, result: UnitResult, sent: &SentUnit) -> TentativeResult {
        self.delegator.delegated += sent.scripts.len() as u64;
        match result {
            UnitResult::Checked => TentativeResult::Check,
            UnitResult::Logged => TentativeResult::Logged,
            UnitResult::Outcome(outcome) => TentativeResult::Staged(JobEnd::of_outcome(outcome)),
            UnitResult::Replies(mut replies) => {
                sent.shapes.apply(&mut replies, &self.lanes[lane].first().caller);
                TentativeResult::Staged(JobEnd::of_replies(replies, Vec::new()))
            }
        }
    }
}

/// True for an EXEC that cannot be delegated. Only the client's node can count the subscribers for
/// a PUBLISH, and only that node knows whether an earlier run has assumed the watched keys
/// unchanged.
fn needs_own_node(encoded: &[u8]) -> bool {
    let Some(Ok(Command::Exec(exec))) = Command::decode_all(encoded).next() else { return false };
    let has_any = |are_messages| {
        Command::decode_all(exec.commands)
            .flatten()
            .any(|command| command.is_message() == are_messages)
    };
    !exec.watched.is_empty() || has_any(true) && has_any(false)
}
