//! Lua cannot be paused, so one user's endless script would keep the interpreter from all other
//! users until its time limit. While several users run scripts, a script that outlasts its turn is
//! therefore stopped, and begins again as a *long run*: in a further interpreter, a
//! [`LongRunner`], which the node gives a thread of its own.
//!
//! The user's other scripts wait meanwhile, as they would behind the one interpreter. So any number
//! of endless scripts cost the other users one turn for each `script-time-limit`. A user that is
//! alone keeps the interpreter, and its scripts begin again only if another user turns up.
//!
//! A long run is an optimistic transaction like any *round* (a batch of scripts with one log
//! entry), so the log decides between it and the rounds that have run meanwhile. It is a *unit* (a
//! script or a MULTI) of a *lane* (the jobs of one client), or one run of a transaction across
//! groups.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::rc::Rc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Key;
use nodesync_lua::Engine;
use nodesync_protocol::{Job, JobEnd};
use nodesync_service::Ticket;

use super::Scripts;
use super::claim::Claim;
use super::fair_queue::UserId;
use super::host::{BlockedKeys, Blocker, Interrupted, MEMORY_LIMIT_MIN, ScriptNode, Turn};
use super::lane::LaneId;
use super::requests::ScriptShell;
use super::round::{DetachedRound, ROUND_TIME, Round, RunConditions, SLICE};
use super::speculator::Speculator;
use crate::speculation::Speculation;

/// The most long runs at a time. Each takes a processor, and further ones wait.
pub const LONG_RUNNERS: usize = 4;

/// The interpreter counts as shared for this long after it has passed from one user to another.
const SHARED_FOR: Duration = Duration::from_secs(10);

/// A task for a [`LongRunner`].
pub struct LongRun {
    /// The number of the runner that must do it, below [`LONG_RUNNERS`].
    pub runner: usize,
    /// The user whose script runs.
    pub user: UserId,
    task: LongTask,
}

enum LongTask {
    Unit(Box<LongUnit>),
    Speculation(Ticket, Box<Speculation>),
    /// Drops the suspended script of a transaction across groups. This task has no result.
    Abandon(Ticket),
}

/// The next unit of a lane, with the job that the lane has lent.
pub(super) struct LongUnit {
    pub lane: LaneId,
    pub job: Box<Job>,
    /// The unit's first step.
    pub at: usize,
    /// True if the store has every entry that the job must see.
    pub is_fresh: bool,
    pub may_await_repair: bool,
}

/// The result of a [`LongRun`], for [`Scripts::long_run_ended`].
pub struct LongRunEnd {
    runner: usize,
    user: UserId,
    result: LongResult,
}

enum LongResult {
    Unit(Box<RanUnit>),
    Speculation {
        ticket: Ticket,
        speculation: Box<Speculation>,
        /// Set if the runner keeps a suspended script: true for a function.
        suspended: Option<bool>,
    },
}

/// A unit after its long run.
pub(super) struct RanUnit {
    pub unit: LongUnit,
    pub round: DetachedRound,
    pub end: Result<JobEnd, Interrupted>,
    pub took: Duration,
}

/// An interpreter for long runs.
pub struct LongRunner {
    engine: Engine,
    speculator: Speculator,
}

impl Default for LongRunner {
    fn default() -> LongRunner {
        LongRunner { engine: Engine::new(MEMORY_LIMIT_MIN), speculator: Speculator::default() }
    }
}

impl LongRunner {
    /// Does a task, and returns its result if it has one.
    pub fn run(&mut self, node: &Rc<dyn ScriptNode>, run: LongRun) -> Option<LongRunEnd> {
        let LongRun { runner, user, task } = run;
        let result = match task {
            LongTask::Unit(unit) => LongResult::Unit(Box::new(self.run_unit(node, *unit))),
            LongTask::Speculation(ticket, speculation) => {
                let ran = self.speculator.run(node, &mut self.engine, ticket, *speculation, None);
                let suspended = self.speculator.suspended_as(ticket);
                LongResult::Speculation { ticket, speculation: Box::new(ran), suspended }
            }
            LongTask::Abandon(ticket) => {
                self.speculator.abandon(ticket);
                return None;
            }
        };
        Some(LongRunEnd { runner, user, result })
    }

    fn run_unit(&mut self, node: &Rc<dyn ScriptNode>, mut unit: LongUnit) -> RanUnit {
        let begun = node.now();
        // A short claim would end long before the script, so no contended key holds the run up.
        let mut round = Round::new(node, unit.job.consistency, Vec::new());
        round.await_repair(unit.may_await_repair);
        let conditions = RunConditions { is_fresh: unit.is_fresh, is_alone: true };
        let end = round.run(&mut self.engine, &mut unit.job, unit.at, conditions, begun);
        RanUnit { unit, round: round.detach(), end, took: node.now().since(begun) }
    }

    /// The memory of its interpreters between two runs, in bytes.
    pub fn lua_bytes(&self) -> usize {
        self.engine.used_bytes() + self.speculator.lua_bytes()
    }
}

/// The scheduler's record of its long runs. A user has at most one.
#[derive(Default)]
pub(super) struct LongRuns {
    latest_user: Option<UserId>,
    shared_until: Now,
    is_busy: [bool; LONG_RUNNERS],
    /// The tasks that wait for a runner.
    queued: VecDeque<(UserId, LongTask)>,
    /// The tasks that have a runner, until the node takes them.
    begun: Vec<LongRun>,
    ended: Vec<LongRunEnd>,
    /// The transactions across groups that are suspended in a runner: its number, and true for a
    /// function.
    suspended: BTreeMap<Ticket, (usize, bool)>,
    claim: Option<HeldClaim>,
}

/// The long claim of a long run. Under it the leader delays other writes to its keys.
struct HeldClaim {
    lane: LaneId,
    claim: Claim,
    /// Sorted.
    keys: Rc<[Key]>,
    /// The lanes that need one of the keys. Their writes would hold up whole rounds at the leader.
    blocked: Vec<LaneId>,
}

impl LongRuns {
    /// Notes that a script of this user has arrived, or has its turn.
    #[inline]
    pub fn note_user(&mut self, now: Now, user: UserId) {
        if self.latest_user.replace(user).is_some_and(|latest| latest != user) {
            self.note_rival(now);
        }
    }

    /// Notes that two users want the interpreter.
    pub fn note_rival(&mut self, now: Now) {
        self.shared_until = self.shared_until.max(now + SHARED_FOR);
    }

    /// True if slow scripts become long runs.
    pub fn is_shared(&self, now: Now) -> bool {
        now < self.shared_until
    }

    /// Begins a user's turn at the scheduler's own interpreter.
    #[inline]
    pub fn begin_turn(&mut self, now: Now, user: UserId) -> Turn {
        self.note_user(now, user);
        // The last script of a round begins within the round's time, and has a whole slice.
        const TIME: Duration = ROUND_TIME.saturating_add(SLICE);
        Turn { user, end: now + TIME, is_shared: self.is_shared(now) }
    }

    /// True if [`Scripts::end_long_runs`] has work.
    #[inline]
    pub fn has_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    /// True if a runner keeps the suspended script of this transaction.
    pub fn has_suspended(&self, ticket: Ticket) -> bool {
        self.suspended.contains_key(&ticket)
    }

    /// For each script that is suspended in a runner, whether it is a function.
    pub fn suspended(&self) -> impl Iterator<Item = bool> {
        self.suspended.values().map(|(_, is_function)| *is_function)
    }

    /// Drops the script of a transaction, if it is suspended in a runner.
    pub fn abandon(&mut self, ticket: Ticket) {
        if let Some((runner, _)) = self.suspended.remove(&ticket) {
            let task = LongTask::Abandon(ticket);
            self.begun.push(LongRun { runner, user: UserId::default(), task });
        }
    }

    /// True while a long run has the node's long claim.
    pub fn holds_claim(&self) -> bool {
        self.claim.is_some()
    }

    /// The keys of that claim.
    #[inline]
    pub fn claimed(&self) -> Option<BlockedKeys> {
        self.claim.as_ref().map(|held| (Blocker::LongRun, Rc::clone(&held.keys)))
    }

    /// Lets a lane wait for the end of that claim.
    pub fn block(&mut self, lane: LaneId) {
        self.claim.as_mut().expect("only a claim blocks keys").blocked.push(lane);
    }

    /// These sorted keys without those of that claim. A further claim of them would wait for it.
    #[inline]
    pub fn unclaimed(&self, keys: Rc<[Key]>) -> Rc<[Key]> {
        let Some(held) = &self.claim else { return keys };
        keys.iter().filter(|key| held.keys.binary_search(key).is_err()).cloned().collect()
    }

    /// A free runner that can do this task.
    fn runner_for(&self, task: &LongTask) -> Option<usize> {
        let mut free = (0..LONG_RUNNERS).filter(|runner| !self.is_busy[*runner]);
        if let LongTask::Speculation(ticket, _) = task
            && let Some((keeper, _)) = self.suspended.get(ticket)
        {
            return free.find(|runner| runner == keeper);
        }
        // A suspended script can go on only in its own runner, so leave that one free.
        free.min_by_key(|runner| self.suspended.values().any(|(keeper, _)| keeper == runner))
    }

    /// Gives the queued tasks to free runners.
    fn dispatch(&mut self) {
        for (user, task) in mem::take(&mut self.queued) {
            match self.runner_for(&task) {
                Some(runner) => {
                    self.is_busy[runner] = true;
                    self.begun.push(LongRun { runner, user, task });
                }
                None => self.queued.push_back((user, task)),
            }
        }
    }
}

impl<L> Scripts<L> {
    /// Takes the tasks for the node's [`LongRunner`]s. Each runner must do its tasks in order.
    #[inline]
    pub fn take_long_runs(&mut self) -> Vec<LongRun> {
        mem::take(&mut self.long_runs.begun)
    }

    /// Takes the result of a long run. The next [`Scripts::work`] goes on with it.
    pub fn long_run_ended(&mut self, end: LongRunEnd) {
        self.long_runs.ended.push(end);
    }

    /// Makes a long run of the next unit of an idle lane, which the caller holds.
    pub(super) fn begin_long_unit(&mut self, now: Now, id: LaneId) {
        let lane = &mut self.lanes[id];
        let (user, is_fresh) = (lane.user, lane.is_fresh());
        let may_await_repair = !lane.attempts.is_repair_overdue;
        let (job, at) = lane.lend_next(now);
        if let Some(claim) = self.claim.take_if(|claim| claim.is_long()) {
            let keys = claim.sorted_keys();
            self.long_runs.claim = Some(HeldClaim { lane: id, claim, keys, blocked: Vec::new() });
        }
        let unit = LongUnit { lane: id, job, at, is_fresh, may_await_repair };
        self.begin_long_run(user, LongTask::Unit(Box::new(unit)));
    }

    /// Makes a long run of the next run of a transaction across groups.
    pub(super) fn begin_long_speculation(
        &mut self,
        user: UserId,
        ticket: Ticket,
        speculation: Box<Speculation>,
    ) {
        // A suspended script cannot leave its interpreter, so the runner begins anew.
        self.speculator.abandon(ticket);
        self.begin_long_run(user, LongTask::Speculation(ticket, speculation));
    }

    fn begin_long_run(&mut self, user: UserId, task: LongTask) {
        self.lanes.queue.pause(user);
        self.speculations.pause(user);
        self.long_runs.queued.push_back((user, task));
        self.long_runs.dispatch();
    }

    /// Goes on with the long runs that have ended, and begins those that have waited for a runner.
    #[cold]
    pub(super) fn end_long_runs(&mut self, node: &Rc<dyn ScriptNode>, shell: &mut dyn ScriptShell) {
        for LongRunEnd { runner, user, result } in mem::take(&mut self.long_runs.ended) {
            self.long_runs.is_busy[runner] = false;
            self.lanes.queue.unpause(user);
            self.speculations.unpause(user);
            match result {
                LongResult::Unit(ran) => self.end_long_unit(node, shell, *ran),
                LongResult::Speculation { ticket, speculation, suspended } => {
                    match suspended {
                        Some(kind) => _ = self.long_runs.suspended.insert(ticket, (runner, kind)),
                        None => _ = self.long_runs.suspended.remove(&ticket),
                    }
                    self.speculated.push((ticket, speculation));
                }
            }
        }
        self.long_runs.dispatch();
    }

    fn end_long_unit(
        &mut self,
        node: &Rc<dyn ScriptNode>,
        shell: &mut dyn ScriptShell,
        ran: RanUnit,
    ) {
        let held = self.long_runs.claim.take_if(|held| held.lane == ran.unit.lane);
        let (claim, blocked) = held.map(|held| (held.claim, held.blocked)).unzip();
        // The round ends its own claim, and leaves that of the next round alone.
        let of_next_round = mem::replace(&mut self.claim, claim);
        self.launch_long_unit(node, shell, ran);
        self.claim = of_next_round;
        self.lanes.resume(&blocked.unwrap_or_default());
    }

    /// Returns all lent jobs to their lanes, because the node stops. No long run may be under way.
    pub(super) fn return_lent_jobs(&mut self) {
        let LongRuns { queued, begun, ended, .. } = mem::take(&mut self.long_runs);
        let tasks = queued.into_iter().map(|(_, task)| task);
        for task in tasks.chain(begun.into_iter().map(|run| run.task)) {
            if let LongTask::Unit(unit) = task {
                self.lanes[unit.lane].return_next(unit.job);
            }
        }
        for LongRunEnd { result, .. } in ended {
            if let LongResult::Unit(ran) = result {
                self.lanes[ran.unit.lane].return_next(ran.unit.job);
            }
        }
    }
}
