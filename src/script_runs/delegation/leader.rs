//! A follower's script on a busy key would keep losing conflicts, so the follower *delegates* it to
//! the leader. This file is the leader's side. It runs each delegated *round* (a batch of *units*:
//! scripts, plain commands or MULTIs) among its own rounds, in the order of arrival.
//!
//! The leader logs a report with the replies, followed by the effects, under the id of the
//! follower's proposal. If any unit cannot run here, the leader declines the whole round.
//!
//! A round runs on the uncommitted writes of earlier rounds. Under a *claim* the leader delays
//! other writes to the claimed keys.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::{Level, Predecessor, Proposal, RequestId, UnixTime, control};
use nodesync_commands::{Command, Scripted};
use nodesync_lua::Engine;
use nodesync_protocol::{
    AuditEvent, Job, JobEnd, JobStep, NodeRequest, ReadConsistency, Reply, ServerInfo,
};
use nodesync_raft::replica::delegation::DELEGATION_TIMEOUT;
use nodesync_service::Ticket;
use nodesync_store::{ReadWriteSet, StagedWrites, Store};

use super::{DelegatedCalls, EncodedUnit, LeaderReport, PrecedingRound, UnitResult};
use crate::Scripts;
use crate::claim::Claim;
use crate::fair_queue::UserId;
use crate::host::{Blocker, Interrupted, MEMORY_LIMIT_MIN, ScriptNode};
use crate::lane::Lane;
use crate::requests::{RequestPurpose, ScriptShell, TentativeResult};
use crate::round::{ROUND_TIME, Round, RunConditions, declared_keys};

/// The most memory of a delegated round. Its replies enter the log of every member.
const BYTES_MAX: usize = 2 << 20;

/// No unit begins this long after its round has arrived. Otherwise the replica could time out a
/// proposal that is still running, and return it.
const WAIT_MAX: Duration = Duration::from_millis(DELEGATION_TIMEOUT.as_millis() as u64 * 2 / 3);

/// After this many interrupted runs, a round waits until no request is in flight. After twice as
/// many, the leader declines it.
const RUNS_BEFORE_DRAIN: u32 = 3;

/// A follower's round that waits at the leader.
pub(crate) struct DelegatedRound {
    id: RequestId,
    arrived: Now,
    follows: Vec<PrecedingRound>,
    units: Vec<DelegatedUnit>,
    /// The number of interrupted runs.
    runs: u32,
    /// The request that has interrupted the latest run.
    blocked_by: Option<Ticket>,
    /// True once the round has needed the commit of another round.
    has_waited: bool,
}

enum DelegatedUnit {
    Check(Predecessor),
    /// `None` if the job is malformed, or if its user has other rights at this node.
    Job(Option<Box<Job>>),
}

impl DelegatedRound {
    /// True if the round runs only while none of the scheduler's Raft requests is in flight.
    pub fn needs_drain(&self) -> bool {
        self.runs >= RUNS_BEFORE_DRAIN
    }

    /// Runs all units. After an error, the length of `results` is the position of the failed unit.
    fn run(
        &mut self,
        node: &RestrictedNode,
        engine: &mut Engine,
        round: &mut Round,
        results: &mut Vec<(u32, UnitResult)>,
    ) -> Result<(), Interrupted> {
        for before in &self.follows {
            round.follow(Predecessor { seq: before.seq, part: 0 });
        }
        let deadline = self.arrived + WAIT_MAX;
        let (mut declared, mut units) = (None, &mut self.units[..]);
        while let Some((unit, later)) = units.split_first_mut() {
            let (outcome, result) = match unit {
                DelegatedUnit::Check(predecessor) => {
                    (round.check(*predecessor), TentativeResult::Check)
                }
                DelegatedUnit::Job(Some(job)) if matches!(job.steps[..], [JobStep::Logged(_)]) => {
                    let keys = || declared_keys(&mut later.iter().flat_map(DelegatedUnit::steps));
                    round.log(job, 0, &mut |key| declared.get_or_insert_with(keys).contains(key))?
                }
                DelegatedUnit::Job(Some(job)) => {
                    let conditions = RunConditions { is_fresh: false, is_alone: false };
                    let end = round.run(engine, job, 0, conditions, node.now())?;
                    // Only the client's node learns which run counts, so only it can record audit
                    // events.
                    if !round.take_audited().is_empty() {
                        return Err(Interrupted::Returned);
                    }
                    (round.await_segment(), TentativeResult::Staged(end))
                }
                DelegatedUnit::Job(None) => return Err(Interrupted::Returned),
            };
            if node.was_asked.get() || round.bytes() > BYTES_MAX || node.now() > deadline {
                return Err(Interrupted::Returned);
            }
            let result = match result {
                TentativeResult::Check => UnitResult::Checked,
                TentativeResult::Logged => UnitResult::Logged,
                TentativeResult::Staged(JobEnd::Done { replies, mut outcomes, .. }) => {
                    outcomes.pop().map_or(UnitResult::Replies(replies), UnitResult::Outcome)
                }
                TentativeResult::Staged(_) => return Err(Interrupted::Returned),
            };
            results.push((outcome as u32, result));
            units = later;
        }
        Ok(())
    }
}

impl DelegatedUnit {
    fn steps(&self) -> &[JobStep] {
        if let DelegatedUnit::Job(Some(job)) = self { &job.steps } else { &[] }
    }
}

/// The leader as delegated scripts see it. The leader's clients can neither monitor nor kill them.
struct RestrictedNode {
    node: Rc<dyn ScriptNode>,
    /// True once a script has needed its own node: for `redis.log`, or for the number of
    /// subscribers.
    was_asked: Cell<bool>,
}

impl ScriptNode for RestrictedNode {
    fn store(&self) -> Arc<Store> {
        self.node.store()
    }

    fn now(&self) -> Now {
        self.node.now()
    }

    fn clock(&self) -> UnixTime {
        self.node.clock()
    }

    fn time_limit(&self) -> Duration {
        self.node.time_limit()
    }

    fn maxmemory(&self) -> Option<usize> {
        // The least memory that any node gives to a script.
        Some(0)
    }

    fn is_killed(&self) -> bool {
        self.was_asked.get()
    }

    fn answer(&self, request: &NodeRequest) -> Option<Reply> {
        if matches!(request, NodeRequest::Time) {
            return self.node.answer(request);
        }
        self.was_asked.set(true);
        None
    }

    fn log(&self, _: u8, _: &[u8]) {
        self.was_asked.set(true);
    }

    /// The client's node runs an aborted script again, and records its denials.
    fn audit(&self, _: AuditEvent) {}
}

impl<L> Scripts<L> {
    /// Queues a proposal that a follower has delegated. A malformed proposal is dropped here, and
    /// the replica returns it when it is overdue.
    pub fn accept(
        &mut self,
        arrived: Now,
        proposal: &Proposal,
        server_info: &Arc<ServerInfo>,
        clock: UnixTime,
    ) {
        let calls = control::delegated_in(&proposal.commands).map(DelegatedCalls::from_bytes);
        let Some(Ok(DelegatedCalls { level, follows, units })) = calls else { return };
        let unit = |call| match call {
            EncodedUnit::Check(predecessor) => DelegatedUnit::Check(predecessor),
            EncodedUnit::Job(job) => {
                DelegatedUnit::Job(job.open(server_info, Level(level), clock).map(Box::new))
            }
        };
        let units: Vec<DelegatedUnit> = units.into_iter().map(unit).collect();
        for unit in &units {
            if let DelegatedUnit::Job(Some(job)) = unit {
                self.long_runs.note_user(arrived, UserId::of(job.caller.user_name()));
            }
        }
        self.delegated_rounds.push_back(DelegatedRound {
            id: proposal.id,
            arrived,
            follows,
            units,
            runs: 0,
            blocked_by: None,
            has_waited: false,
        });
    }

    /// True if the oldest delegated round can run now.
    pub(crate) fn has_delegated_round(&self) -> bool {
        let Some(delegated) = self.delegated_rounds.front() else { return false };
        // A job of this node that waits for all rounds to drain would starve.
        if self.lanes.front().is_some_and(Lane::needs_drain)
            || self.claim.as_ref().is_some_and(Claim::is_long)
        {
            return false;
        }
        if delegated.needs_drain() {
            return self.requests.all.is_empty();
        }
        self.requests.admits_delegated_round()
            && self.requests.all.iter().all(|request| Some(request.ticket) != delegated.blocked_by)
    }

    /// Runs the delegated rounds that can run now.
    pub(crate) fn run_delegated_rounds(
        &mut self,
        node: &Rc<dyn ScriptNode>,
        shell: &mut dyn ScriptShell,
    ) {
        let mut turn_end = None;
        while self.has_delegated_round()
            && let Some(delegated) = self.delegated_rounds.pop_front()
        {
            let now = node.now();
            // Followers get as much time as the leader's own clients. But all rounds that have
            // waited for a claim run under that one claim.
            if now > *turn_end.get_or_insert(now + ROUND_TIME) && self.claim.is_none() {
                return self.delegated_rounds.push_front(delegated);
            }
            if now > delegated.arrived + WAIT_MAX || !node.is_leader() {
                self.requests.finish_delegated(
                    now,
                    shell,
                    delegated.id,
                    control::RETURNED.to_vec(),
                );
            } else if self.follows_failure(&node.store(), &delegated) {
                // No unit is to blame. Later rounds must not build on a round that is bound to
                // fail.
                self.decline(now, shell, &delegated, delegated.units.len(), false);
            } else if let Some(interrupted) = self.run_delegated(node, shell, delegated) {
                return self.delegated_rounds.push_front(interrupted);
            }
        }
    }

    fn follows_failure(&self, store: &Store, delegated: &DelegatedRound) -> bool {
        delegated.follows.iter().filter(|before| before.is_delegated).any(|before| {
            let id = RequestId { seq: before.seq, ..delegated.id };
            match self.requests.all.iter().find(|request| request.id() == Some(id)) {
                Some(request) => request.staged.is_none(),
                None => store.completions.version_of(id).is_none(),
            }
        })
    }

    /// Runs a delegated round. Returns the round if it has to run again.
    fn run_delegated(
        &mut self,
        node: &Rc<dyn ScriptNode>,
        shell: &mut dyn ScriptShell,
        mut delegated: DelegatedRound,
    ) -> Option<DelegatedRound> {
        let view = Rc::new(RestrictedNode { node: Rc::clone(node), was_asked: Cell::new(false) });
        let contended = self.contention.keys(node.now());
        let busy = self.busy(ReadConsistency::Strong, &contended);
        let mut round =
            Round::new(&(Rc::clone(&view) as Rc<dyn ScriptNode>), ReadConsistency::Strong, busy);
        round.build_on(self.requests.staged());
        round.reserve_like(self.latest_size);
        // The follower cannot validate the read set of a round that only reads.
        round.require_entry();
        let mut results = Vec::with_capacity(delegated.units.len());
        let run = || delegated.run(&view, &mut self.engine, &mut round, &mut results);
        // Surviving a panic is safe: the round has changed nothing that other threads see. The
        // follower then runs the script itself.
        let result = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| {
            self.engine = Engine::new(MEMORY_LIMIT_MIN);
            Err(Interrupted::Returned)
        });
        let (now, may_retry) = (node.now(), delegated.runs < 2 * RUNS_BEFORE_DRAIN);
        match result {
            Ok(()) => {
                self.latest_size = round.size();
                self.propose_for(now, shell, &delegated, round.end(), results);
                return None;
            }
            Err(Interrupted::Busy(Blocker::Request(ticket))) if may_retry => {
                delegated.blocked_by = Some(ticket);
                delegated.has_waited |=
                    self.requests.find(ticket).is_some_and(|it| it.staged.is_some());
            }
            Err(Interrupted::Conflict) if may_retry => {
                self.contention.note_lost_entry(now, &node.store(), &round.touched());
            }
            Err(Interrupted::Busy(Blocker::Claim)) if may_retry => {}
            Err(Interrupted::Unsettled) if !self.requests.all.is_empty() => {
                (delegated.runs, delegated.has_waited) = (RUNS_BEFORE_DRAIN, true);
            }
            Err(_) => {
                self.decline(now, shell, &delegated, results.len(), view.was_asked.get());
                return None;
            }
        }
        delegated.runs += 1;
        Some(delegated)
    }

    /// Appends the entry of a delegated round.
    fn propose_for(
        &mut self,
        now: Now,
        shell: &mut dyn ScriptShell,
        delegated: &DelegatedRound,
        set: ReadWriteSet,
        results: Vec<(u32, UnitResult)>,
    ) {
        let ReadWriteSet { read_set, staged, write_set, sources, .. } = set;
        let DelegatedRound { id, has_waited, .. } = *delegated;
        let claimed = self.contention.keys(now);
        let has_rivals = has_waited
            || sources.iter().any(|source| source.node != id.node)
            || read_set.iter().any(|(key, _)| claimed.binary_search(key).is_ok());
        let is_contended = has_rivals && !(staged.is_empty() && write_set.is_empty());
        let took_micros = now.0.saturating_sub(delegated.arrived.0);
        let report = LeaderReport::Ran { results, is_contended, has_waited, took_micros };
        let entry = entry(&report, &set.effects);
        let request = self.requests.finish_delegated(now, shell, id, entry);
        request.purpose = RequestPurpose::Commit(read_set);
        request.staged = Some(Arc::new(StagedWrites { id, records: staged }));
        request._results = set.results;
        (request.keys, request.is_exclusive) = (write_set.into(), set.is_barrier);
        request.sources = sources;
        request
            .sources
            .extend(delegated.follows.iter().map(|before| RequestId { seq: before.seq, ..id }));
    }

    fn decline(
        &mut self,
        now: Now,
        shell: &mut dyn ScriptShell,
        delegated: &DelegatedRound,
        unit: usize,
        needs_node: bool,
    ) {
        let report = LeaderReport::Declined { unit: unit as u32, needs_node };
        self.requests.finish_delegated(
            now,
            shell,
            delegated.id,
            entry(&report, &control::RETURNED),
        );
    }
}

fn entry(report: &LeaderReport, commands: &[u8]) -> Vec<u8> {
    let mut entry = Command::Scripted(Scripted::Replies(&report.to_bytes())).to_vec();
    entry.extend_from_slice(commands);
    entry
}
